//! The cluster that the tests start from, and builders for reviews.
#![allow(dead_code, clippy::expect_used, clippy::missing_panics_doc)] // each test uses a part of it

pub mod tls;

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body as AxumBody;
use http::{Request, StatusCode};
use http_body_util::BodyExt;
pub use ichor_fake_kubernetes::RequestFault as Fault;
pub use ichor_fake_kubernetes::objects::{
    cluster, config_patch, control_plane, object, object_in, operation, patched, worker,
};
use ichor_fake_kubernetes::resources::{
    APPLICATION, CLUSTER, CONFIG_MAP, EVENT, HELM_RELEASE, KUSTOMIZATION, MACHINE, NAMESPACE,
    OPERATION, PATCH,
};
use ichor_fake_kubernetes::{Api, Stored};
use ichor_webhook::metrics::Metrics;
use ichor_webhook::paths::Entry;
use ichor_webhook::users::GITOPS;
use ichor_webhook::{Judge, Limits, Users, WebhookConfig, router};
use serde_json::{Value, json};
use tower::ServiceExt;

pub const AGENT: &str = "system:serviceaccount:ichor-system:ichor-agent";
pub const GARBAGE_COLLECTOR: &str = "system:serviceaccount:kube-system:generic-garbage-collector";
pub const NAMESPACE_CONTROLLER: &str = "system:serviceaccount:kube-system:namespace-controller";
pub const CONTROLLER_MANAGER: &str = "system:kube-controller-manager";
pub const ARGOCD: &str = "system:serviceaccount:argocd:argocd-application-controller";
pub const EVE: &str = "eve";
/// A user with the verb `override`.
pub const OTTO: &str = "otto";

pub const ARGOCD_CM: &str = "/api/v1/namespaces/argocd/configmaps/argocd-cm";
pub const REVIEWS: &str = "/apis/authorization.k8s.io/v1/subjectaccessreviews";

/// The fault for a watch. It makes the webhook poll for an admitted write.
pub fn expire_watch(request: &Request<Value>) -> Option<Fault> {
    let is_watch = request.uri().query()?.contains("watch=true");
    is_watch.then(Fault::expired_watch)
}

/// An API server, with shortcuts for the objects in namespace `default`.
#[derive(Clone, Default)]
pub struct FakeApi(Api);

impl std::ops::Deref for FakeApi {
    type Target = Api;

    fn deref(&self) -> &Api {
        &self.0
    }
}

impl FakeApi {
    /// Cluster `demo` in namespace `default` with three approved, adopted control planes
    /// and one worker; OTTO holds `override`. Watches expire.
    pub fn demo() -> Self {
        let api = Self::default();
        api.put(object(NAMESPACE, "default", json!({})));
        api.put(cluster("demo"));
        for n in 1..=3 {
            api.put(control_plane(&format!("cp-{n}"), n));
        }
        api.put(worker("worker-1", 21));
        let resources = [CLUSTER, MACHINE, OPERATION, PATCH].map(|resource| resource.plural);
        api.grant_all(OTTO, &resources, &[]);
        api.uninstall(KUSTOMIZATION.group());
        api.intercept(expire_watch);
        api
    }

    pub fn serve_watches(&self) {
        self.intercept(|_| None);
    }

    /// Grants `user` the verbs `override` and `update` on one object.
    pub fn grant(&self, user: &str, resource: &str, name: &str) {
        self.grant_all(user, &[resource], &[name]);
    }

    fn grant_all(&self, user: &str, resources: &[&str], names: &[&str]) {
        let rule = json!({"apiGroups": [CLUSTER.group()], "verbs": ["override", "update"],
            "resources": resources, "resourceNames": names});
        self.0.grant(user, rule);
    }

    /// ConfigMap `argocd-cm` in namespace `argocd`.
    pub fn argocd(&self, data: &Value) {
        let fields = json!({"data": data});
        self.put(object_in(CONFIG_MAP, "argocd", "argocd-cm", fields));
    }

    /// An Application in namespace `argocd`.
    pub fn application(&self, name: &str, spec: &Value) {
        let fields = json!({"spec": spec});
        self.put(object_in(APPLICATION, "argocd", name, fields));
    }

    /// A Kustomization in namespace `flux-system`, with these entries in its inventory.
    pub fn kustomization(&self, name: &str, inventory: Option<&[&str]>) {
        let entry = |id| json!({"id": id, "v": "v1alpha1"});
        let inventory =
            inventory.map(|ids| json!({"entries": ids.iter().map(entry).collect::<Value>()}));
        let fields = json!({"spec": {"interval": "10m"}, "status": {"inventory": inventory}});
        self.put(object_in(KUSTOMIZATION, "flux-system", name, fields));
    }

    /// A HelmRelease in namespace `apps`.
    pub fn helm_release(&self, name: &str) {
        self.put(object_in(HELM_RELEASE, "apps", name, json!({})));
    }

    pub fn get_machine(&self, name: &str) -> Value {
        Value::clone(&self.get(MACHINE, "default", name).expect(name))
    }

    pub fn get_cluster(&self) -> Value {
        Value::clone(&self.get(CLUSTER, "default", "demo").expect("the cluster"))
    }

    pub fn change_machine(&self, name: &str, change: impl FnOnce(&mut Value)) {
        self.edit(MACHINE, "default", name, change);
    }

    pub fn change_cluster(&self, change: impl FnOnce(&mut Value)) {
        self.edit(CLUSTER, "default", "demo", change);
    }

    pub fn remove_cluster(&self) {
        self.clear(CLUSTER);
    }

    pub fn remove_machine(&self, name: &str) {
        self.remove(MACHINE, "default", name);
    }

    pub fn events(&self) -> Vec<Stored> {
        self.list(EVENT)
    }

    /// The spec of the latest SubjectAccessReview.
    pub fn last_access_review(&self) -> Value {
        let requests = self.requests();
        let review = requests.iter().rfind(|r| r.uri().path() == REVIEWS);
        review.expect("a review").body()["spec"].clone()
    }

    pub fn has_only_reads(&self) -> bool {
        self.requests().iter().all(|r| r.method() == "GET")
    }

    pub fn judge(&self) -> Arc<Judge> {
        self.judge_within(Limits {
            lookup: Duration::from_millis(500),
            ..Limits::default()
        })
    }

    pub fn judge_within(&self, limits: Limits) -> Arc<Judge> {
        let users = Users::new("ichor-system", "ichor-agent", "argocd", GITOPS);
        let config = WebhookConfig {
            limits,
            ..WebhookConfig::new("ichor-system", "ichor-agent-0", users)
        };
        Judge::new(&config, self.client(), Metrics::default())
    }

    /// Sends `review` as the API server does, and returns the `response` field of the result.
    pub async fn ask(&self, review: &Value) -> Value {
        ask(&self.judge(), review).await
    }
}

/// The webhook entry that receives `review`. Mirrors the configuration's matchConditions.
pub fn entry(review: &Value) -> Entry {
    let request = &review["request"];
    let user = request["userInfo"]["username"].as_str().expect("a user");
    let holder = user == OTTO || GITOPS.split(',').any(|exempt| exempt == user);
    match request["resource"]["resource"].as_str() {
        Some("namespaces") => Entry::Namespace,
        Some("talosoperations") if request["operation"] == "CREATE" => Entry::Gate,
        Some("talosoperations") => Entry::Holders,
        Some("talosconfigpatches") if user == OTTO => Entry::Holders,
        _ if holder && request["operation"] != "DELETE" => Entry::Holders,
        _ => Entry::Gate,
    }
}

pub async fn post(
    judge: &Arc<Judge>,
    path: &str,
    body: impl Into<AxumBody>,
) -> (StatusCode, Vec<u8>) {
    let request = Request::post(path)
        .header("content-type", "application/json")
        .body(body.into())
        .expect("a request");
    let response = router(judge.clone())
        .oneshot(request)
        .await
        .expect("infallible");
    let code = response.status();
    let body = response
        .into_body()
        .collect()
        .await
        .expect("a body")
        .to_bytes();
    (code, body.to_vec())
}

pub async fn ask(judge: &Arc<Judge>, review: &Value) -> Value {
    ask_at(judge, entry(review), review).await
}

pub async fn ask_at(judge: &Arc<Judge>, entry: Entry, review: &Value) -> Value {
    let (code, body) = post(judge, entry.path(), review.to_string()).await;
    assert_eq!(code, StatusCode::OK);
    let answer: Value = serde_json::from_slice(&body).expect("JSON");
    assert_eq!(answer["apiVersion"], "admission.k8s.io/v1");
    for warning in answer["response"]["warnings"]
        .as_array()
        .into_iter()
        .flatten()
    {
        let text = warning.as_str().expect("a text");
        assert!(
            !text.contains(char::is_control),
            "the API server drops {text:?}"
        );
    }
    assert_eq!(answer["kind"], "AdmissionReview");
    assert_eq!(answer["response"]["uid"], review["request"]["uid"]);
    answer["response"].clone()
}

/// Adds an Argo CD tracking annotation that names this object.
pub fn tracked_by_argocd(mut object: Value, application: &str) -> Value {
    let id = format!(
        "{application}:ichor.maesh.dev/{}:default/{}",
        object["kind"].as_str().expect("a kind"),
        object["metadata"]["name"].as_str().expect("a name")
    );
    object["metadata"]["annotations"]["argocd.argoproj.io/tracking-id"] = json!(id);
    object
}

pub fn labelled(mut object: Value, labels: &[(&str, &str)]) -> Value {
    for (key, value) in labels {
        object["metadata"]["labels"][key] = json!(value);
    }
    object
}

/// Adds the owner labels of a Kustomization in `flux-system`.
pub fn tracked_by_flux(object: Value, kustomization: &str) -> Value {
    labelled(
        object,
        &[
            ("kustomize.toolkit.fluxcd.io/name", kustomization),
            ("kustomize.toolkit.fluxcd.io/namespace", "flux-system"),
        ],
    )
}

pub fn annotated(mut object: Value, annotations: &[(&str, &str)]) -> Value {
    for (key, value) in annotations {
        object["metadata"]["annotations"][format!("ichor.maesh.dev/{key}")] = json!(value);
    }
    object
}

/// Asserts that the response has exactly one warning, which contains all `parts`.
#[track_caller]
pub fn assert_warns(response: &Value, parts: &[&str]) {
    assert_eq!(
        response["warnings"].as_array().map(Vec::len),
        Some(1),
        "{response}"
    );
    let warning = response["warnings"][0].as_str().expect("a text");
    for part in parts {
        assert!(warning.contains(part), "{part:?} is not in {warning:?}");
    }
}

pub fn deletable(object: Value) -> Value {
    annotated(object, &[("allow-delete", "true")])
}

pub fn being_deleted(mut object: Value) -> Value {
    object["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    object
}

/// A review as an API server sends it.
pub fn review(
    operation: &str,
    resource: &str,
    user: &str,
    old: Option<&Value>,
    new: Option<&Value>,
) -> Value {
    let any = new.or(old).expect("an object");
    let (group, namespace) = if resource == "namespaces" {
        ("", "")
    } else {
        ("ichor.maesh.dev", "default")
    };
    let group_of_users = ["people", "system:authenticated"];
    json!({
        "apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview",
        "request": {
            "uid": "0c9a8d74-9cb7-44dd-b98e-09fd62def2f4",
            "kind": {"group": group, "version": "v1alpha1", "kind": any["kind"]},
            "resource": {"group": group, "version": "v1alpha1", "resource": resource},
            "requestKind": {"group": group, "version": "v1alpha1", "kind": any["kind"]},
            "name": any["metadata"]["name"], "namespace": namespace, "operation": operation,
            "userInfo": {"username": user, "uid": "u-1", "groups": group_of_users, "extra": {"scopes.example/x": ["a", "b"]}},
            "object": new, "oldObject": old, "dryRun": false, "options": {"kind": "Options"},
        },
    })
}

#[track_caller]
pub fn assert_allowed(case: &str, response: &Value) {
    assert_eq!(response["allowed"], true, "{case}: {response:#}");
}

#[track_caller]
pub fn assert_refused(case: &str, response: &Value, code: u16, parts: &[&str]) {
    assert_eq!(response["allowed"], false, "{case}: {response:#}");
    assert_eq!(response["status"]["code"], code, "{case}: {response:#}");
    let reason = match code {
        403 => "Forbidden",
        503 => "ServiceUnavailable",
        _ => "BadRequest",
    };
    assert_eq!(response["status"]["reason"], reason, "{case}");
    let message = response["status"]["message"].as_str().unwrap_or_default();
    for part in parts {
        assert!(
            message.contains(part),
            "{case}: {part:?} is not in {message:?}"
        );
    }
}
