//! `kubectl ichor export`: prints a cluster's objects as manifests for Git.

use std::collections::BTreeSet;

use clap::Args;
use ichor_api::names;
use ichor_gitops::tracking::{FluxKind, Subject};
use itertools::Itertools as _;
use serde_json::Value;

use crate::actions::write::gitops::declared;
use crate::args::cluster::ClusterArg;
use crate::args::examples;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::git::items;
use crate::ui::error::{Error, exit};
use crate::ui::io::Io;

/// Print a cluster's objects as manifests for Git
///
/// Prints the TalosCluster with its TalosMachines and TalosConfigPatches, without status, tracking labels and one-time consents. Secrets are not included, and neither are the objects that Argo CD or Flux applies.
///
/// Omits objects that are being deleted, and `paused: false`, with which a sync would end an emergency pause. Of Ichor's
/// annotations, keeps only `skip-reset`, `skip-storage-wait`, `ignore-storage` and `may-be-off`.
#[derive(Args, Clone, Debug)]
#[command(after_help = examples!("export demo --only machines,patches"))]
pub struct ExportArgs {
    /// Print only the objects of these kinds
    #[arg(long, value_name = "KIND", value_delimiter = ',')]
    pub only: Vec<Exported>,
    /// Also print the objects that Argo CD or Flux applies, with any values that were substituted or decrypted
    #[arg(long)]
    pub include_managed: bool,
    #[command(flatten)]
    pub cluster: ClusterArg,
}

/// The objects that `export` prints.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Exported {
    Cluster,
    Machines,
    Patches,
}

/// The annotations that are settings. Without the first, a removal would wipe the machine.
const LASTING: [&str; 4] = [
    names::SKIP_RESET,
    names::SKIP_STORAGE_WAIT,
    names::IGNORE_STORAGE,
    names::MAY_BE_OFF,
];

const TRACKING_LABELS: [&str; 3] = [
    "app.kubernetes.io/instance",
    "app.kubernetes.io/managed-by",
    "argocd.argoproj.io/instance",
];

pub async fn run(session: &Session, args: &ExportArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let (cluster, only) = (args.cluster.name(), &args.only);
    let cluster = resources::named_or_only_cluster(session, cluster, "export").await?;
    let (name, namespace) = (name_of(&cluster.metadata), Some(session.namespace.as_str()));
    let (mut objects, mut selected) = (Vec::new(), BTreeSet::new());
    for (kind, plural, cluster_name) in [
        (Exported::Cluster, "talosclusters", "/metadata/name"),
        (Exported::Machines, "talosmachines", "/spec/clusterRef/name"),
        (
            Exported::Patches,
            "talosconfigpatches",
            "/spec/clusterRef/name",
        ),
    ] {
        // Untyped, so that the fields of a newer release are kept.
        let is_wanted = only.is_empty() || only.contains(&kind);
        if !is_wanted && !only.contains(&Exported::Machines) {
            continue;
        }
        let mut all = match session
            .list::<Value>(&resources::path(plural, namespace), "")
            .await
        {
            Err(_) if !is_wanted => {
                io.note(&format!("Warning: {plural} could not be listed, so a label that they select may be missing."));
                continue;
            }
            listed => listed?,
        };
        all.retain(|object| object.pointer(cluster_name).is_some_and(|of| of == name));
        selected.extend(
            all.iter()
                .flat_map(|object| selected_labels(&object["spec"])),
        );
        if is_wanted {
            objects.extend(all);
        }
    }
    // A sync would recreate an object that is being deleted.
    objects.retain(|object| object["metadata"]["deletionTimestamp"].is_null());
    let mut managed = Vec::new();
    objects.retain(|object| {
        let subject = Subject::from_json(object).ok().filter(Subject::is_marked);
        let is_printed = args.include_managed || subject.is_none();
        managed.extend(subject.map(|subject| subject.name));
        is_printed
    });
    if !managed.is_empty() {
        let managed = ichor_text::abridged(&managed, 5);
        let omitted = format!(
            "{managed}, which Argo CD or Flux applies and may have filled with secrets. To print such objects, add --include-managed."
        );
        if objects.is_empty() {
            // An empty manifest in Git would delete the objects.
            return Err(Error::failed(format!(
                "nothing was exported, because the only objects are {omitted}"
            )));
        }
        io.note(&if args.include_managed {
            format!("Warning: Argo CD or Flux already applies {managed}. Do not commit a second copy, or any secret that was substituted or decrypted in a patch.")
        } else {
            format!("Omitted {omitted}")
        });
    }
    let mut annotations = objects.iter().map(|o| &o["metadata"]["annotations"]);
    if annotations.any(|all| all.get(names::ACCEPT_CLOSED_PORT).is_some()) {
        io.note("Warning: the annotation accept-closed-port is omitted, because only a user with override can set it.");
    }
    let items: Vec<_> = objects
        .into_iter()
        .map(|object| clean(object, &selected))
        .collect();
    if io.json_list(&items)? {
        return Ok(exit::DONE);
    }
    // The manifests escape unprintable characters themselves.
    io.out(&items.iter().map(ichor_yaml_edit::manifest).join("---\n"));
    Ok(exit::DONE)
}

/// The label keys in every selector within `value`.
fn selected_labels(value: &Value) -> Vec<String> {
    match value {
        Value::Array(list) => list.iter().flat_map(selected_labels).collect(),
        Value::Object(fields) => {
            let labels = value["matchLabels"].as_object().into_iter().flatten();
            let expressions = items(&value["matchExpressions"]).iter();
            let mut keys: Vec<_> = labels.map(|(key, _)| key.clone()).collect();
            keys.extend(expressions.filter_map(|term| Some(term["key"].as_str()?.to_owned())));
            keys.extend(fields.values().flat_map(selected_labels));
            keys
        }
        _ => Vec::new(),
    }
}

/// Filters the entries of the map at `pointer`.
fn retain(object: &mut Value, pointer: &str, keep: impl Fn(&str, &Value) -> bool) {
    if let Some(Value::Object(map)) = object.pointer_mut(pointer) {
        map.retain(|key, value| keep(key, value));
    }
}

fn clean(mut object: Value, selected: &BTreeSet<String>) -> Value {
    let is_machine = object["kind"] == "TalosMachine";
    let prefix = |key: &str| key.split('/').next().unwrap_or_default().to_owned();
    retain(&mut object, "/metadata/labels", |key, _| {
        let is_tracking = TRACKING_LABELS.contains(&key)
            || FluxKind::ALL
                .iter()
                .any(|kind| kind.label_prefix() == prefix(key));
        !is_tracking || (is_machine && selected.contains(key))
    });
    // Most of Ichor's annotations and these fields answer one situation, and must not outlive it.
    retain(&mut object, "/metadata/annotations", |key, _| {
        ![names::GROUP, "meta.helm.sh"].contains(&prefix(key).as_str()) || LASTING.contains(&key)
    });
    retain(&mut object, "/spec", |key, value| match key {
        "join" => value == "Any",
        "replaceMember" => false,
        // These have defaults. Omitting another field would count as an edit of the spec.
        "approved" | "rejected" => value != false,
        _ => true,
    });
    // With `paused: false` in Git, a sync would end an emergency pause.
    retain(&mut object, "/spec/rollout", |key, value| {
        key != "paused" || value != false
    });
    declared(&object)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use serde_json::json;

    use super::*;

    fn text() -> impl Strategy<Value = String> {
        prop_oneof![
            any::<String>(),
            "[a1 :#'\"\\\\|\t\r\n\u{200b}\u{2028}\u{1b}-]{0,12}",
            "no|~|1e3|---\n"
        ]
    }

    proptest! {
        #[test]
        fn exported_objects_read_back_equal(note in text(), check in text(), patch in text(), by_expression: bool) {
            let key = "app.kubernetes.io/instance";
            let selector = if by_expression { json!({"matchExpressions": [{"key": key, "values": [note]}]}) } else { json!({"matchLabels": {key: "a"}}) };
            let object = |kind, spec| json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": "a", "annotations": {"note": note}}, "spec": spec});
            let mut objects = [
                object("TalosMachine", json!({"approved": true})),
                object("TalosCluster", json!({"rollout": {"healthChecks": [{"expression": check, "name": note}, {"name": patch}]}})),
                object("TalosConfigPatch", json!({"patch": patch, "target": {"selector": selector}})),
            ];
            objects[0]["metadata"]["labels"] = json!({key: "a"});
            let selected = objects.iter().flat_map(selected_labels).collect();
            let yaml = objects.clone().map(|own| ichor_yaml_edit::manifest(&clean(own, &selected))).join("---\n");
            prop_assert_eq!(ichor_yaml_edit::File::read(&yaml).unwrap().values(), objects, "{}", yaml);
            prop_assert!(yaml.contains("- expression: ") && !yaml.contains(['\u{200b}', '\u{1b}']), "{}", yaml);
        }
    }
}
