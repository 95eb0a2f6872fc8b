//! The state of the API server for one generated request, and the requests that it may receive.

use http::Request;
use ichor_fake_kubernetes::objects::object_in;
use ichor_fake_kubernetes::resources::{
    APPLICATION, CLUSTER, CONFIG_MAP, EVENT, HELM_RELEASE, KUSTOMIZATION, MACHINE, PATCH, Resource,
};
use ichor_fake_kubernetes::{Api, items};
use serde_json::{Value, json};

use super::case::{ArgoCd, Case, Op, There};
use crate::support::{ARGOCD_CM, Fault, REVIEWS, expire_watch};

/// The GitOps objects that a case can name.
const OWNERS: [(Resource, &str, &str); 4] = [
    (APPLICATION, "argocd", "infra"),
    (APPLICATION, "teams", "infra"),
    (KUSTOMIZATION, "flux-system", "fleet"),
    (HELM_RELEASE, "apps", "talos"),
];

/// Replaces the previous case with `case`.
pub fn prepare(api: &Api, case: &Case) {
    api.heal();
    api.requests().clear();
    for resource in [CLUSTER, MACHINE, PATCH, EVENT, CONFIG_MAP] {
        api.clear(resource);
    }
    for (resource, ..) in OWNERS {
        api.clear(resource);
        api.uninstall(resource.group());
    }
    let states = [
        case.application,
        case.application,
        case.kustomization,
        case.release,
    ];
    for (owner, there) in OWNERS.into_iter().zip(states) {
        put_owner(api, owner, there, case.kind.names().0);
    }
    put_argocd(api, case);
    // The write is already persisted when the webhook reads the object back.
    if case.op != Op::Delete {
        let mut object = case.wanted();
        if case.op == Op::Create {
            // A new object never has a deletion timestamp.
            object["metadata"]["deletionTimestamp"] = Value::Null;
        }
        api.put(object);
    }
    if let Some(code) = case.review {
        api.fail(REVIEWS, Fault::Status(code));
    }
    api.intercept(|request| expire_watch(request).or_else(|| authorize(request)));
}

/// Grants the verb by the user's UID, group or scope, which RBAC rules of the server cannot.
fn authorize(request: &Request<Value>) -> Option<Fault> {
    (request.uri().path() == REVIEWS).then(|| {
        let mut review = request.body().clone();
        let spec = &review["spec"];
        let allowed = spec["uid"] == "u-holder"
            || items(&spec["groups"]).contains(&json!("incident"))
            || items(&spec["extra"]["scope"]).contains(&json!("override"));
        review["status"] = json!({"allowed": allowed, "evaluationError": "a role that is gone"});
        Fault::Respond(201, review.to_string())
    })
}

/// Whether the webhook has a reason to send `request` for `case`.
pub fn is_expected(case: &Case, request: &Request<Value>) -> bool {
    let (path, spec) = (request.uri().path(), &request.body()["spec"]);
    let resource = case.kind.names().1;
    if path == REVIEWS {
        let expected = json!({"verb": "override", "group": "ichor.maesh.dev", "version": "v1alpha1",
            "resource": resource, "name": "m1", "namespace": "default"});
        return spec["resourceAttributes"] == expected
            && spec["user"].as_str().unwrap_or_default() == case.person.name;
    }
    let is_owner = |(resource, namespace, name): (Resource, &str, &str)| {
        path == format!("{}/{name}", resource.path(namespace))
            || path == format!("/apis/{}", resource.group())
    };
    let is_collection = |resource: Resource| path == resource.path("default");
    OWNERS.into_iter().any(is_owner)
        || [CLUSTER, MACHINE, PATCH, EVENT]
            .into_iter()
            .any(is_collection)
        || [ARGOCD_CM, "/api/v1/namespaces/default"].contains(&path)
        || path.contains("/appprojects/")
        || path.ends_with("/default/talosclusters/demo")
        || (path.trim_end_matches("/status")).ends_with(&format!("/default/{resource}/m1"))
}

fn put_argocd(api: &Api, case: &Case) {
    let mut data = json!({"url": "https://argocd.example"});
    if case.custom_key {
        data["application.instanceLabelKey"] = json!("team/app");
    }
    if case.installation {
        data["installationID"] = json!("one");
    }
    let method = "application.resourceTrackingMethod";
    match case.argocd {
        ArgoCd::Absent => return,
        ArgoCd::Failing(code) => return api.fail(ARGOCD_CM, Fault::Status(code)),
        ArgoCd::NoMap => data = json!(["?"]),
        ArgoCd::NoMethod => {}
        ArgoCd::Label => data[method] = json!("label"),
        ArgoCd::Annotation => data[method] = json!("annotation"),
        ArgoCd::AnnotationAndLabel => data[method] = json!("annotation+label"),
        ArgoCd::Strange => data[method] = json!("magic"),
    }
    let fields = json!({"data": data});
    api.put(object_in(CONFIG_MAP, "argocd", "argocd-cm", fields));
}

/// `kind` is that of the reviewed object.
fn put_owner(api: &Api, owner: (Resource, &str, &str), there: There, kind: &str) {
    let (resource, namespace, name) = owner;
    let entry =
        |name| json!({"id": format!("default_{name}_ichor.maesh.dev_{kind}"), "v": "v1alpha1"});
    let inventory = match there {
        There::NoKind => return,
        There::Absent => return api.serve(resource),
        There::Failing(code) => return api.fail(resource.plural, Fault::Status(code)),
        There::Plain => Value::Null,
        There::Listing => {
            json!({"entries": [{"id": "apps_settings__ConfigMap", "v": "v1"}, entry("m1")]})
        }
        There::NotListing => json!({"entries": [entry("m2")]}),
        There::Garbled => json!({"entries": [{"v": "v1alpha1"}]}),
    };
    let mut object = object_in(resource, namespace, name, json!({"spec": {}}));
    object["status"] = json!({"inventory": inventory});
    api.put(object);
}
