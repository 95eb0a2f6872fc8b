//! A fake API server for one generated request.

use std::sync::{Arc, Mutex};

use http::{Request, Response};
use http_body_util::BodyExt;
use kube::Client;
use kube::client::Body;
use serde_json::{Value, json};

use super::case::{ArgoCd, Case, Op, There};

#[derive(Default)]
struct Inside {
    case: Option<Case>,
    calls: usize,
    events: Vec<Value>,
    strange: Option<String>,
}

#[derive(Clone, Default)]
pub struct World(Arc<Mutex<Inside>>);

fn failure(code: u16) -> (u16, Value) {
    let reason = if code == 404 { "NotFound" } else { "Fault" };
    (
        code,
        json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": code, "reason": reason, "message": "made up"}),
    )
}

fn object(kind: &str, version: &str, namespace: &str, name: &str, more: Value) -> (u16, Value) {
    let mut object = json!({"apiVersion": version, "kind": kind, "metadata": {"name": name, "namespace": namespace}});
    for (key, value) in more.as_object().expect("a map") {
        object[key] = value.clone();
    }
    (200, object)
}

impl World {
    pub fn become_of(&self, case: &Case) {
        *self.0.lock().expect("lock") = Inside {
            case: Some(case.clone()),
            ..Inside::default()
        };
    }

    /// Calls that were made; the Events; and a call that should not have been.
    pub fn seen(&self) -> (usize, Vec<Value>, Option<String>) {
        let inside = self.0.lock().expect("lock");
        (inside.calls, inside.events.clone(), inside.strange.clone())
    }

    pub fn client(&self) -> Client {
        let world = self.clone();
        let service = tower::service_fn(move |request: Request<Body>| {
            let world = world.clone();
            async move {
                let (parts, body) = request.into_parts();
                let body = body.collect().await.expect("a body").to_bytes();
                let body: Value = serde_json::from_slice(&body).unwrap_or_default();
                let mut inside = world.0.lock().expect("lock");
                inside.calls += 1;
                let (code, answer) = inside.answer(parts.uri.path(), body);
                Ok::<_, std::convert::Infallible>(
                    Response::builder()
                        .status(code)
                        .body(Body::from(answer.to_string().into_bytes()))
                        .expect("a response"),
                )
            }
        });
        Client::new(service, "default")
    }
}

impl Inside {
    fn answer(&mut self, path: &str, body: Value) -> (u16, Value) {
        let case = self.case.clone().expect("a case");
        let (kind, resource) = case.kind.names();
        let own = format!("/apis/ichor.maesh.dev/v1alpha1/namespaces/default/{resource}/m1");
        match path {
            "/apis/authorization.k8s.io/v1/subjectaccessreviews" => self.access(&case, body),
            "/api/v1/namespaces/argocd/configmaps/argocd-cm" => Self::argocd(&case),
            "/apis/argoproj.io/v1alpha1/namespaces/argocd/applications/infra" => Self::there(
                case.application,
                "Application",
                "argoproj.io/v1alpha1",
                "argocd",
                "infra",
                kind,
            ),
            "/apis/argoproj.io/v1alpha1/namespaces/teams/applications/infra" => Self::there(
                case.application,
                "Application",
                "argoproj.io/v1alpha1",
                "teams",
                "infra",
                kind,
            ),
            "/apis/kustomize.toolkit.fluxcd.io/v1/namespaces/flux-system/kustomizations/fleet" => {
                let version = "kustomize.toolkit.fluxcd.io/v1";
                Self::there(
                    case.kustomization,
                    "Kustomization",
                    version,
                    "flux-system",
                    "fleet",
                    kind,
                )
            }
            "/apis/helm.toolkit.fluxcd.io/v2/namespaces/apps/helmreleases/talos" => {
                let version = "helm.toolkit.fluxcd.io/v2";
                Self::there(case.release, "HelmRelease", version, "apps", "talos", kind)
            }
            // Discovery requests, which check whether the kind of a missing object is served.
            "/apis/argoproj.io" => failure(404),
            "/apis/kustomize.toolkit.fluxcd.io" => Self::group(case.kustomization, "v1"),
            "/apis/helm.toolkit.fluxcd.io" => Self::group(case.release, "v2"),
            path if path.contains("/appprojects/") => failure(404),
            "/apis/events.k8s.io/v1/namespaces/default/events" => {
                self.events.push(body.clone());
                (201, body)
            }
            // The write is already persisted when the webhook reads the object back.
            path if path == own && case.op == Op::Delete => failure(404),
            path if path == own => {
                let mut object = case.wanted();
                if case.op == Op::Create {
                    // A new object never has a deletion timestamp.
                    object["metadata"]["deletionTimestamp"] = Value::Null;
                }
                (200, object)
            }
            // The cluster's own list of overrides.
            path if path.strip_suffix("/status") == Some(&own) => (200, case.wanted()),
            // This test covers GitOps ownership, not the cluster's state.
            path if path.ends_with("/talosclusters/demo") => failure(404),
            path if path.ends_with("/talosclusters") => (
                200,
                json!({"kind": "List", "apiVersion": "v1", "metadata": {}, "items": []}),
            ),
            "/api/v1/namespaces/default" => failure(404),
            "/apis/ichor.maesh.dev/v1alpha1/namespaces/default/talosmachines"
            | "/apis/ichor.maesh.dev/v1alpha1/namespaces/default/talosconfigpatches" => (
                200,
                json!({"kind": "List", "apiVersion": "v1", "metadata": {}, "items": []}),
            ),
            path => {
                self.strange = Some(format!("{path} is nobody's to read here"));
                failure(404)
            }
        }
    }

    fn group(there: There, version: &str) -> (u16, Value) {
        if there == There::NoKind {
            return failure(404);
        }
        let version = json!({"version": version});
        (
            200,
            json!({"versions": [version], "preferredVersion": version}),
        )
    }

    fn access(&mut self, case: &Case, mut review: Value) -> (u16, Value) {
        if let Some(code) = case.review {
            return failure(code);
        }
        let asked = &review["spec"]["resourceAttributes"];
        let expected = json!({"verb": "override", "group": "ichor.maesh.dev", "version": "v1alpha1",
            "resource": case.kind.names().1, "name": "m1", "namespace": "default"});
        if *asked != expected {
            self.strange = Some(format!("the review asks of {asked}"));
        }
        let spec = &review["spec"];
        if spec["user"].as_str().unwrap_or_default() != case.person.name {
            self.strange = Some(format!("the review asks of user {}", spec["user"]));
        }
        let has = |list: &Value, word: &str| {
            list.as_array()
                .is_some_and(|all| all.iter().any(|one| one == word))
        };
        let allowed = spec["uid"] == "u-holder"
            || has(&spec["groups"], "incident")
            || has(&spec["extra"]["scope"], "override");
        review["status"] = json!({"allowed": allowed, "evaluationError": "a role that is gone"});
        (201, review)
    }

    fn argocd(case: &Case) -> (u16, Value) {
        let method = match case.argocd {
            ArgoCd::Absent => return failure(404),
            ArgoCd::Failing(code) => return failure(code),
            ArgoCd::NoMap => {
                return object(
                    "ConfigMap",
                    "v1",
                    "argocd",
                    "argocd-cm",
                    json!({"data": ["?"]}),
                );
            }
            ArgoCd::NoMethod => None,
            ArgoCd::Label => Some("label"),
            ArgoCd::Annotation => Some("annotation"),
            ArgoCd::AnnotationAndLabel => Some("annotation+label"),
            ArgoCd::Strange => Some("magic"),
        };
        let mut data = json!({"url": "https://argocd.example"});
        if let Some(method) = method {
            data["application.resourceTrackingMethod"] = json!(method);
        }
        if case.custom_key {
            data["application.instanceLabelKey"] = json!("team/app");
        }
        if case.installation {
            data["installationID"] = json!("one");
        }
        object(
            "ConfigMap",
            "v1",
            "argocd",
            "argocd-cm",
            json!({"data": data}),
        )
    }

    fn there(
        there: There,
        kind: &str,
        version: &str,
        namespace: &str,
        name: &str,
        of: &str,
    ) -> (u16, Value) {
        let inventory = match there {
            There::Absent | There::NoKind => return failure(404),
            There::Failing(code) => return failure(code),
            There::Plain => Value::Null,
            There::Listing => json!({"entries": [
                {"id": "apps_settings__ConfigMap", "v": "v1"},
                {"id": format!("default_m1_ichor.maesh.dev_{of}"), "v": "v1alpha1"},
            ]}),
            There::NotListing => {
                json!({"entries": [{"id": format!("default_m2_ichor.maesh.dev_{of}"), "v": "v1alpha1"}]})
            }
            There::Garbled => json!({"entries": [{"v": "v1alpha1"}]}),
        };
        object(
            kind,
            version,
            namespace,
            name,
            json!({"spec": {}, "status": {"inventory": inventory}}),
        )
    }
}
