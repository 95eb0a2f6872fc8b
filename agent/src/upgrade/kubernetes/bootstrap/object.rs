//! Inspects the objects of bootstrap manifests. No I/O.

use ichor_api::kubernetes::UnappliedReason;
use ichor_gitops::tracking::TRACKING_ID;
use kube::ResourceExt as _;
use kube::api::DynamicObject;

use super::{INVENTORY, OWNING_INVENTORY};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("{kind} {namespace}{}{name}", if namespace.is_empty() { "" } else { "/" })]
pub struct Id {
    pub namespace: String,
    pub name: String,
    pub group: String,
    pub kind: String,
}

impl Id {
    /// Parses an inventory key, `NAMESPACE_NAME_GROUP_KIND`, in which `__` encodes a name's colon.
    pub fn parse(key: &str) -> Option<Self> {
        let (namespace, rest) = key.split_once('_')?;
        let (rest, kind) = rest.rsplit_once('_')?;
        let (name, group) = rest.rsplit_once('_')?;
        Some(Self {
            namespace: namespace.to_owned(),
            name: name.replace("__", ":"),
            group: group.to_owned(),
            kind: kind.to_owned(),
        })
    }
}

/// The tool that has marked `live` as its own. A mark is enough, even if its controller is gone.
pub fn foreign_manager(live: &DynamicObject, wanted: &DynamicObject) -> Option<UnappliedReason> {
    let has_label = |suffix| {
        live.labels()
            .keys()
            .any(|key| key.ends_with(suffix) && !wanted.labels().contains_key(key))
    };
    let has_manager = |name| {
        live.managed_fields()
            .iter()
            .any(|f| f.manager.as_deref() == Some(name))
    };
    let annotations = live.annotations();
    if has_label(".toolkit.fluxcd.io/name")
        || has_label(".fluxcd.controlplane.io/name")
        || has_manager("kustomize-controller")
    {
        Some(UnappliedReason::Flux)
    } else if annotations.contains_key(TRACKING_ID) || has_manager("argocd-controller") {
        Some(UnappliedReason::ArgoCd)
    } else if annotations.contains_key("meta.helm.sh/release-name") {
        Some(UnappliedReason::Helm)
    } else if has_label("argocd.argoproj.io/instance") || has_label("app.kubernetes.io/instance") {
        Some(UnappliedReason::ArgoCd)
    } else {
        annotations
            .get(OWNING_INVENTORY)
            .filter(|name| *name != INVENTORY)
            .map(|_| UnappliedReason::OtherInventory)
    }
}

pub fn has_same_content(mut live: DynamicObject, mut new: DynamicObject) -> bool {
    for object in [&mut live, &mut new] {
        object.data["status"].take();
    }
    live.data == new.data && live.labels() == new.labels()
}

pub fn is_workload(object: &DynamicObject) -> bool {
    object
        .types
        .as_ref()
        .is_some_and(|types| matches!(types.kind.as_str(), "DaemonSet" | "Deployment"))
}

/// The progress of a Deployment or DaemonSet, unless all of its pods are updated and available.
/// It omits availability, so that a crashing pod does not look like progress.
pub fn rollout(workload: &DynamicObject) -> Option<String> {
    let status = |field: &str| workload.data["status"][field].as_i64().unwrap_or_default();
    let (wanted, updated, available) = match workload.data["spec"]["replicas"].as_i64() {
        Some(replicas) => (
            replicas,
            status("updatedReplicas"),
            status("availableReplicas"),
        ),
        None => (
            status("desiredNumberScheduled"),
            status("updatedNumberScheduled"),
            status("numberAvailable"),
        ),
    };
    if Some(status("observedGeneration")) < workload.metadata.generation {
        return Some("its rollout has not started".to_owned());
    }
    (updated.min(available) < wanted || status("replicas") > updated)
        .then(|| format!("{updated} of {wanted} updated"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn object(value: Value) -> DynamicObject {
        serde_json::from_value(value).unwrap()
    }

    #[test]
    fn inventory_keys_are_decoded() {
        let name = |key| Id::parse(key).unwrap().to_string();
        assert_eq!(
            name("kube-system_coredns__ConfigMap"),
            "ConfigMap kube-system/coredns"
        );
        assert_eq!(
            name("_system__coredns_rbac.authorization.k8s.io_ClusterRole"),
            "ClusterRole system:coredns"
        );
    }

    #[test]
    fn every_kind_of_tracking_protects_an_object() {
        use UnappliedReason::{ArgoCd, Flux, Helm, OtherInventory};
        for (metadata, expected) in [
            (
                json!({"labels": {"helm.toolkit.fluxcd.io/name": "dns"}}),
                Some(Flux),
            ),
            (
                json!({"labels": {"resourceset.fluxcd.controlplane.io/name": "dns"}}),
                Some(Flux),
            ),
            (
                json!({"labels": {"app.kubernetes.io/instance": "dns"}}),
                Some(ArgoCd),
            ),
            (json!({"annotations": {TRACKING_ID: "dns"}}), Some(ArgoCd)),
            (
                json!({"managedFields": [{"manager": "argocd-controller"}]}),
                Some(ArgoCd),
            ),
            (
                json!({"annotations": {"meta.helm.sh/release-name": "dns"}}),
                Some(Helm),
            ),
            (
                json!({"annotations": {OWNING_INVENTORY: "other"}}),
                Some(OtherInventory),
            ),
            (json!({"annotations": {OWNING_INVENTORY: INVENTORY}}), None),
        ] {
            assert_eq!(
                foreign_manager(
                    &object(json!({"metadata": metadata})),
                    &object(json!({"metadata": {}}))
                ),
                expected,
                "{metadata}"
            );
        }
    }

    #[test]
    fn old_pods_and_stale_status_do_not_finish_a_rollout() {
        let is_done = |observed: i64, replicas: i64| {
            rollout(&object(json!({"metadata": {"generation": 2}, "spec": {"replicas": 1}, "status": {
                "observedGeneration": observed, "replicas": replicas, "updatedReplicas": 1, "availableReplicas": 1,
            }}))).is_none()
        };
        assert_eq!(
            [is_done(1, 1), is_done(2, 2), is_done(2, 1)],
            [false, false, true]
        );
    }
}
