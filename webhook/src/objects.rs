//! Inspects and compares the untyped objects of an admission request.

use std::collections::BTreeSet;

use ichor_api::{TalosCluster, TalosConfigPatch, TalosMachine, TalosOperation, names};
use ichor_k8s::json::items;
pub(crate) use ichor_k8s::json::text;
use kube::core::ApiResource;
use serde_json::Value;

/// The kinds that the webhook validates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Machine,
    Cluster,
    Patch,
    Operation,
}

impl Kind {
    /// Looks up a kind by its plural resource name.
    pub(crate) fn of_resource(resource: &str) -> Option<Self> {
        match resource {
            "talosmachines" => Some(Self::Machine),
            "talosclusters" => Some(Self::Cluster),
            "talosconfigpatches" => Some(Self::Patch),
            "talosoperations" => Some(Self::Operation),
            _ => None,
        }
    }

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Machine => "TalosMachine",
            Self::Cluster => "TalosCluster",
            Self::Patch => "TalosConfigPatch",
            Self::Operation => "TalosOperation",
        }
    }

    pub(crate) fn api_resource(self) -> ApiResource {
        match self {
            Self::Machine => ApiResource::erase::<TalosMachine>(&()),
            Self::Cluster => ApiResource::erase::<TalosCluster>(&()),
            Self::Patch => ApiResource::erase::<TalosConfigPatch>(&()),
            Self::Operation => ApiResource::erase::<TalosOperation>(&()),
        }
    }

    /// Whether writes to this kind are checked for GitOps ownership. Operations run once, so they
    /// are not kept in Git.
    pub(crate) fn is_tracked(self) -> bool {
        self != Self::Operation
    }
}

/// Whether the object is being deleted.
pub(crate) fn is_being_deleted(object: &Value) -> bool {
    !text(object, "/metadata/deletionTimestamp").is_empty()
}

/// Ichor's finalizers on the object.
pub(crate) fn our_finalizers(object: &Value) -> BTreeSet<&str> {
    items(object, "/metadata/finalizers")
        .filter_map(Value::as_str)
        .filter(|finalizer| finalizer.starts_with(names::FINALIZER_PREFIX))
        .collect()
}

/// UIDs of the object's owners.
fn owners(object: &Value) -> BTreeSet<&str> {
    items(object, "/metadata/ownerReferences")
        .map(|owner| text(owner, "/uid"))
        .collect()
}

/// Whether `new` has an owner that `old` does not have.
pub(crate) fn gains_an_owner(old: Option<&Value>, new: &Value) -> bool {
    let before = old.map(owners).unwrap_or_default();
    owners(new).difference(&before).next().is_some()
}

/// JSON pointers to the fields that differ between `old` and `new`. Maps are compared by key, and
/// lists as a whole. Ignores the status and the metadata that the API server maintains.
pub(crate) fn changes(old: &Value, new: &Value) -> Vec<String> {
    fn compare(old: &Value, new: &Value, at: &str, found: &mut Vec<String>) {
        if old == new {
            return;
        }
        // Compare an added or removed map by its fields, so that an empty map equals a missing one.
        let is_map = |value: &Value| value.is_object() || value.is_null();
        if !is_map(old) || !is_map(new) {
            found.push(at.to_owned());
            return;
        }
        let maps = [old, new].into_iter().filter_map(Value::as_object);
        let keys: BTreeSet<&String> = maps.flat_map(serde_json::Map::keys).collect();
        for key in keys {
            let at = format!("{at}/{}", key.replace('~', "~0").replace('/', "~1"));
            compare(&old[key], &new[key], &at, found);
        }
    }
    let written = |object: &Value| {
        let mut object = as_written(object);
        if let Some(object) = object.as_object_mut() {
            object.remove("status");
        }
        object
    };
    let mut found = Vec::new();
    compare(&written(old), &written(new), "", &mut found);
    found
}

/// The object without the metadata that the API server maintains, so that a comparison shows only a
/// user's changes.
fn as_written(object: &Value) -> Value {
    let mut object = object.clone();
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        for bookkeeping in ["managedFields", "resourceVersion", "generation"] {
            metadata.remove(bookkeeping);
        }
    }
    object
}

/// Whether `new` differs from `old` only in Ichor's consent annotations or in the address of a
/// machine that is being deleted. A wipe can change that address when the machine's manifest is no
/// longer in Git. The agent identifies the machine by its hardware.
pub(crate) fn changes_only_consent(old: &Value, new: &Value) -> bool {
    let without_consent = |object: &Value| {
        let leaves = !object["metadata"]["deletionTimestamp"].is_null();
        let mut object = as_written(object);
        if leaves && let Some(spec) = object.get_mut("spec").and_then(Value::as_object_mut) {
            spec.remove("address");
        }
        if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
            if let Some(Value::Object(annotations)) = metadata.get_mut("annotations") {
                annotations.retain(|key, _| !names::CONSENT_ANNOTATIONS.contains(&key.as_str()));
            }
            // The API treats missing annotations and an empty map alike.
            metadata.retain(|key, value| {
                key != "annotations" || value.as_object().is_some_and(|a| !a.is_empty())
            });
        }
        object
    };
    as_written(old) != as_written(new) && without_consent(old) == without_consent(new)
}

/// The Event action for an update: `approve` or `reject` if the update only approves or rejects the
/// machine, otherwise `update`.
pub(crate) fn verb_of(old: &Value, new: &Value) -> &'static str {
    let without = |fields: &[&str], object: &Value| {
        let mut object = as_written(object);
        if let Some(spec) = object.get_mut("spec").and_then(Value::as_object_mut) {
            spec.retain(|field, _| !fields.contains(&field.as_str()));
        }
        object
    };
    // An approval may also set `join` and withdraw a rejection.
    for (fields, verb) in [
        (
            &["approved", "join", "replaceMember", "rejected"][..],
            "approve",
        ),
        (&["rejected"], "reject"),
    ] {
        let sets = |field: &&str| {
            let (old, new) = (&old["spec"][field], &new["spec"][field]);
            old != new && (*new == Value::Bool(true) || new.is_string())
        };
        let is_rejected = new["spec"]["rejected"] == Value::Bool(true);
        let is_set =
            new["spec"][fields[0]] == Value::Bool(true) && is_rejected == (verb == "reject");
        if is_set && fields.iter().any(sets) && without(fields, old) == without(fields, new) {
            return verb;
        }
    }
    "update"
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn object() -> Value {
        json!({
            "metadata": {
                "name": "cp-1", "resourceVersion": "1", "generation": 1,
                "managedFields": [{"manager": "a"}],
                "annotations": {"team": "infra"},
            },
            "spec": {"approved": false, "address": "192.0.2.1"},
        })
    }

    fn with(change: impl FnOnce(&mut Value)) -> Value {
        let mut object = object();
        change(&mut object);
        object
    }

    #[test]
    fn server_maintained_metadata_is_not_a_change() {
        let stored = object();
        let new = with(|o| {
            o["metadata"]["resourceVersion"] = json!("2");
            o["metadata"]["managedFields"] = json!([]);
            o["metadata"]["generation"] = json!(2);
            o["metadata"]["annotations"]["ichor.maesh.dev/skip-reset"] = json!("true");
        });
        assert!(changes_only_consent(&stored, &new));
        assert!(
            !changes_only_consent(&stored, &stored),
            "nothing changed at all"
        );
    }

    #[test]
    fn consent_with_another_change_is_not_only_consent() {
        let stored = object();
        for change in [
            ("/metadata/annotations/team", json!("other")),
            ("/spec/address", json!("192.0.2.2")),
        ] {
            let new = with(|o| {
                o["metadata"]["annotations"]["ichor.maesh.dev/allow-delete"] = json!("true");
                *o.pointer_mut(change.0).expect("there") = change.1.clone();
            });
            assert!(!changes_only_consent(&stored, &new), "{}", change.0);
        }
        // These annotations require the verb `override`, so they do not count as consent.
        for annotation in names::OVERRIDE_ANNOTATIONS {
            let new = with(|o| o["metadata"]["annotations"][annotation] = json!("true"));
            assert!(!changes_only_consent(&stored, &new), "{annotation}");
        }
    }

    #[test]
    fn address_change_during_deletion_counts_as_consent() {
        let moved = |mut object: Value| {
            object["spec"]["address"] = json!("192.0.2.9");
            object
        };
        let leaves = with(|o| o["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z"));
        assert!(changes_only_consent(&leaves, &moved(leaves.clone())));
        assert!(!changes_only_consent(&object(), &moved(object())));
    }

    #[test]
    fn first_consent_annotation_counts_as_only_consent() {
        let stored = with(|o| {
            o["metadata"]
                .as_object_mut()
                .expect("map")
                .remove("annotations");
        });
        let new = with(|o| o["metadata"]["annotations"] = json!({names::ALLOW_DELETE: "true"}));
        assert!(changes_only_consent(&stored, &new));
        assert!(
            changes_only_consent(&new, &stored),
            "taking it off is consent too"
        );
    }

    #[test]
    fn verb_is_approve_or_reject_only_without_other_changes() {
        let approved = with(|o| o["spec"]["approved"] = json!(true));
        assert_eq!(verb_of(&object(), &approved), "approve");
        assert_eq!(verb_of(&approved, &object()), "update");
        let joins = with(|o| {
            o["spec"]["approved"] = json!(true);
            o["spec"]["join"] = json!("Any");
        });
        for old in [&object(), &approved] {
            assert_eq!(verb_of(old, &joins), "approve");
        }
        let rejected = with(|o| o["spec"]["rejected"] = json!(true));
        assert_eq!(verb_of(&object(), &rejected), "reject");
        assert_eq!(verb_of(&rejected, &approved), "approve");
        let both = with(|o| {
            o["spec"]["approved"] = json!(true);
            o["spec"]["address"] = json!("192.0.2.9");
        });
        assert_eq!(verb_of(&object(), &both), "update");
    }

    #[test]
    fn changes_are_listed_as_json_pointers() {
        let stored = object();
        assert_eq!(changes(&stored, &stored), Vec::<String>::new());
        let new = with(|o| {
            o["metadata"]["resourceVersion"] = json!("2");
            o["metadata"]["managedFields"] = json!([]);
            o["metadata"]["annotations"]["ichor.maesh.dev/skip-reset"] = json!("true");
            o["metadata"]["labels"] = json!({});
            o["metadata"]["finalizers"] = json!(["a", "b"]);
            o["spec"]["approved"] = json!(true);
            o["spec"].as_object_mut().expect("map").remove("address");
            o["spec"]["drain"] = json!({"timeout": 5});
            o["status"] = json!({"step": "Drain"});
        });
        let expected = [
            "/metadata/annotations/ichor.maesh.dev~1skip-reset",
            "/metadata/finalizers",
            "/spec/address",
            "/spec/approved",
            "/spec/drain/timeout",
        ];
        assert_eq!(changes(&stored, &new), expected);
        let mut back = changes(&new, &stored);
        back.sort();
        assert_eq!(back, expected, "what is taken away is a change too");
    }

    #[test]
    fn new_owners_are_detected_by_uid() {
        let owned = with(|o| o["metadata"]["ownerReferences"] = json!([{"uid": "a"}]));
        let twice =
            with(|o| o["metadata"]["ownerReferences"] = json!([{"uid": "a"}, {"uid": "b"}]));
        assert!(gains_an_owner(None, &owned));
        assert!(gains_an_owner(Some(&object()), &owned));
        assert!(gains_an_owner(Some(&owned), &twice));
        assert!(!gains_an_owner(Some(&twice), &owned));
        assert!(!gains_an_owner(Some(&owned), &owned));
        assert!(!gains_an_owner(None, &object()));
    }
}
