//! Sets the labels and taints that a worker's kubelet is not permitted to set.
//!
//! Such a label is not sent to Talos. A taint is sent too, so that a new Node registers with it.

use std::collections::BTreeSet;

use ichor_api::TalosMachine;
use ichor_api::names::OWNED_LABELS;
use ichor_machine_config::NodeChanges;
use k8s_openapi::api::core::v1::{Node, Taint};
use kube::api::{Api, Patch, PatchParams};
use kube::{Client, ResourceExt as _};
use serde_json::{Map, Value, json};

use crate::runtime::context::Context;
use crate::safeguards::mode::{self, Work};
use crate::safeguards::restore::Hold;

/// The Node annotation in which Talos lists its labels, as JSON.
const TALOS_LABELS: &str = "talos.dev/owned-labels";

/// Why a Node lacks its changes.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(transparent)]
    Api(#[from] kube::Error),
    #[error(transparent)]
    Held(#[from] Hold),
}

/// Applies `changes`. Repeating it changes nothing, so a lost response needs no record.
pub(super) async fn update(
    ctx: &Context,
    machine: &TalosMachine,
    client: Client,
    name: &str,
    changes: &NodeChanges,
) -> Result<(), Error> {
    let nodes = Api::<Node>::all(client);
    if let Some(patch) = patch(&nodes.get(name).await?, changes) {
        let namespace = machine.namespace().unwrap_or_default();
        let cluster = &machine.spec.cluster_ref.name;
        let _admitted = mode::admit(ctx, &namespace, cluster, Work::on(machine)).await?;
        nodes
            .patch(name, &PatchParams::default(), &Patch::Merge(patch))
            .await?;
    }
    Ok(())
}

fn patch(node: &Node, changes: &NodeChanges) -> Option<Value> {
    let owned = node.annotations().get(OWNED_LABELS).into_iter();
    let mut owned: BTreeSet<_> = owned.flat_map(|list| list.split(',')).collect();
    let of_talos = node.annotations().get(TALOS_LABELS);
    let of_talos = of_talos.and_then(|list| serde_json::from_str::<Vec<String>>(list).ok());
    let mut of_talos = of_talos.unwrap_or_default();
    let (mut labels, mut annotations) = (Map::new(), Map::new());
    for (key, value) in &changes.labels {
        let needs_change = match value {
            Some(_) => node.labels().get(key) != value.as_ref(),
            None => owned.remove(key.as_str()) || of_talos.contains(key),
        };
        if needs_change {
            owned.extend(value.as_ref().map(|_| key.as_str()));
            labels.insert(key.clone(), json!(value));
            // Talos claims a label that it finds with its value, and would fail to remove it forever.
            if of_talos.contains(key) {
                of_talos.retain(|other| other != key);
                annotations.insert(TALOS_LABELS.to_owned(), json!(of_talos).to_string().into());
            }
        }
    }
    let before = node.spec.iter().flat_map(|spec| &spec.taints).flatten();
    let before: Vec<_> = before.cloned().collect();
    let mut taints = before.clone();
    let is_in_place_of = |taint: &Taint, own: &ichor_machine_config::Taint| {
        (&taint.key, &taint.effect) == (&own.key, &own.effect)
    };
    taints.retain(|taint| {
        let value = taint.value.as_deref().unwrap_or_default();
        let mut removed = changes.removed_taints.iter();
        !removed.any(|own| is_in_place_of(taint, own) && own.value == value)
    });
    for own in &changes.added_taints {
        let value = Some(own.value.clone()).filter(|value| !value.is_empty());
        match taints.iter_mut().find(|taint| is_in_place_of(taint, own)) {
            Some(taint) => taint.value = value,
            None => taints.push(Taint {
                key: own.key.clone(),
                effect: own.effect.clone(),
                value,
                time_added: None,
            }),
        }
    }
    let owned = Some(Vec::from_iter(owned).join(",")).filter(|list| !list.is_empty());
    annotations.insert(OWNED_LABELS.to_owned(), json!(owned));
    // A merge patch replaces the list of taints, so the Node must not have changed since the read.
    let metadata = json!({
        "resourceVersion": node.resource_version(), "labels": labels, "annotations": annotations,
    });
    if taints != before {
        return Some(json!({"metadata": metadata, "spec": {"taints": taints}}));
    }
    (!labels.is_empty()).then(|| json!({"metadata": metadata}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dropped_label_that_talos_has_claimed_leaves_its_list() {
        let metadata =
            json!({"labels": {"a": "", "b": ""}, "annotations": {TALOS_LABELS: r#"["a","b"]"#}});
        let node = serde_json::from_value(json!({"metadata": metadata})).unwrap();
        let changes = NodeChanges {
            labels: [("a".to_owned(), None)].into(),
            ..NodeChanges::default()
        };
        let metadata = &patch(&node, &changes).unwrap()["metadata"];
        assert_eq!(metadata["labels"], json!({"a": null}));
        assert_eq!(metadata["annotations"][TALOS_LABELS], r#"["b"]"#);
    }
}
