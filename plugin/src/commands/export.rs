//! `kubectl ichor export`: prints a cluster's objects as manifests for Git.

use ichor_api::names;
use ichor_gitops::tracking::{FluxKind, Subject};
use serde_json::{Value, json};

use crate::cli::{Exported, Output};
use crate::error::{Error, Request, exit};
use crate::io::Io;
use crate::output;
use crate::resources::{self, name_of};
use crate::session::Session;
use crate::write::git::declared;

/// The annotations that are settings. Without the first, a removal would wipe the machine.
const LASTING: [&str; 3] = [
    names::SKIP_RESET,
    names::SKIP_STORAGE_WAIT,
    names::IGNORE_STORAGE,
];

/// Runs `export`.
pub async fn run(
    session: &Session,
    cluster: Option<&str>,
    only: &[Exported],
    output: Option<Output>,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    output::only(output, &output::DOCUMENTS, "export")?;
    let cluster = resources::named_or_only_cluster(session, cluster, "export").await?;
    let (name, namespace) = (name_of(&cluster.metadata), Some(session.namespace.as_str()));
    let mut objects = Vec::new();
    for (kind, plural, cluster_name) in [
        (Exported::Cluster, "talosclusters", "/metadata/name"),
        (Exported::Machines, "talosmachines", "/spec/clusterRef/name"),
        (
            Exported::Patches,
            "talosconfigpatches",
            "/spec/clusterRef/name",
        ),
    ] {
        if only.is_empty() || only.contains(&kind) {
            // Untyped, so that the fields of a newer release are kept.
            let request = Request::many("list", resources::rbac_name(plural), namespace);
            let all = session
                .list::<Value, Value>(request, &resources::path(plural, namespace), "")
                .await?;
            objects.extend(
                all.into_iter()
                    .filter(|object| object.pointer(cluster_name).is_some_and(|of| of == name)),
            );
        }
    }
    session.tell(io);
    // A sync would recreate an object that is being deleted.
    objects.retain(|object| object["metadata"]["deletionTimestamp"].is_null());
    let managed = objects
        .iter()
        .filter_map(|object| Subject::from_json(object).ok())
        .filter(Subject::is_marked);
    let managed: Vec<_> = managed.map(|subject| subject.name).collect();
    if !managed.is_empty() {
        io.note(&format!("Warning: Argo CD or Flux already applies {}. Do not commit a second copy, or any secret that was substituted or decrypted in a patch.", ichor_text::abridged(&managed, 5)));
    }
    let items: Vec<_> = objects.into_iter().map(clean).collect();
    if output == Some(Output::Json) {
        output::document(
            io,
            Output::Json,
            &json!({"apiVersion": "v1", "kind": "List", "items": items}),
        )?;
        return Ok(exit::DONE);
    }
    let manifests: Vec<_> = items.iter().map(ichor_yaml_edit::manifest).collect();
    io.lines_to_stderr = false;
    io.out_verbatim(&manifests.join("---\n"));
    Ok(exit::DONE)
}

fn clean(mut object: Value) -> Value {
    let prefix = |key: &str| key.split('/').next().unwrap_or_default().to_owned();
    if let Some(labels) = object
        .pointer_mut("/metadata/labels")
        .and_then(Value::as_object_mut)
    {
        labels.retain(|key, _| {
            ![
                "app.kubernetes.io/instance",
                "app.kubernetes.io/managed-by",
                "argocd.argoproj.io/instance",
            ]
            .contains(&key.as_str())
                && FluxKind::ALL
                    .iter()
                    .all(|kind| kind.label_prefix() != prefix(key))
        });
    }
    // Most of Ichor's annotations and these fields answer one situation, and must not outlive it.
    if let Some(annotations) = object
        .pointer_mut("/metadata/annotations")
        .and_then(Value::as_object_mut)
    {
        annotations.retain(|key, _| {
            ![names::GROUP, "meta.helm.sh"].contains(&prefix(key).as_str())
                || LASTING.contains(&key.as_str())
        });
    }
    if let Some(spec) = object["spec"].as_object_mut() {
        // With `paused: false` in Git, a sync would end an emergency pause.
        if let Some(rollout) = spec.get_mut("rollout").and_then(Value::as_object_mut) {
            rollout.retain(|_, value| value != false);
        }
        spec.retain(|key, value| match key.as_str() {
            "join" => value == "Any",
            "replaceMember" => false,
            _ => value != false,
        });
    }
    declared(&object)
}
