//! `kubectl ichor resume tcl/NAME`: releases the work that is held after an etcd restore.

use ichor_api::common::find_condition;
use ichor_api::conditions::{RESTORED, RestoredReason};
use ichor_api::restore::{HeldWork, HeldWorkKind};
use ichor_api::{TalosCluster, names};
use ichor_rules::shell::Command;
use ichor_rules::text::printable;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;

use crate::cli::Output;
use crate::error::{Error, Request, exit};
use crate::io::Io;
use crate::output;
use crate::resources::CLUSTERS;
use crate::session::Session;

/// Lists the held work, asks for confirmation, and acknowledges this hold's token.
pub async fn run(
    session: &Session,
    name: &str,
    yes: bool,
    format: Option<Output>,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let namespace = &session.namespace;
    let here = session.given.at(namespace);
    let api: Api<TalosCluster> = Api::namespaced(session.client(), namespace);
    let get = Request::one("get", CLUSTERS, namespace, name);
    let cluster = session.bounded(get, api.get(name)).await?;
    session.tell(io);
    let Some(token) = cluster.restore_hold() else {
        return Err(Error::Failed {
            what: format!("TalosCluster {name} has no held work to resume"),
            next: format!(
                "To see what is blocked: {}{here}",
                Command::new("kubectl ichor why")
            ),
        });
    };
    io.note(&summary(&cluster, &here).join("\n"));
    if !yes {
        if !io.in_is_terminal {
            return Err(Error::Usage(
                "the held work was not resumed: confirmation needs a terminal. To resume it without a prompt, add --yes".to_owned(),
            ));
        }
        if io.ask(&format!("Type {name} to resume: ")).as_deref() != Some(name) {
            return Err(Error::Failed {
                what: "not confirmed: the work remains held".to_owned(),
                next: String::new(),
            });
        }
    }
    let patch = json!({"metadata": {"annotations": {names::RESUME: token}}});
    let (params, patch) = (PatchParams::default(), Patch::Merge(patch));
    let request = Request::one("patch", CLUSTERS, namespace, name);
    let cluster = session
        .bounded(request, api.patch(name, &params, &patch))
        .await?;
    session.tell(io);
    if cluster
        .restore_hold()
        .is_some_and(|current| current != token)
    {
        return Err(Error::Failed {
            what: format!("TalosCluster {name} was not resumed: the cause of the hold has changed"),
            next: "Run the command again to review the new hold.".to_owned(),
        });
    }
    let line = format!("TalosCluster {name} resumed.");
    output::changed(session, format, "resume", &cluster, &line, io).await?;
    Ok(exit::DONE)
}

fn summary(cluster: &TalosCluster, here: &str) -> Vec<String> {
    let status = cluster.status.as_ref();
    let condition = status.and_then(|status| find_condition(&status.conditions, RESTORED));
    let mut lines = match condition.and_then(|c| RestoredReason::parse(&c.reason)) {
        Some(RestoredReason::RaftIndexDecreased) => vec![
            "etcd was restored from a snapshot. Requests that were canceled or completed since then are pending again.".to_owned(),
            "Ichor has no record of settings that it applied since then, so deleting their patches will not revert them.".to_owned(),
        ],
        _ => vec![
            "etcd may have been restored. If so, requests that were canceled or completed are pending again.".to_owned(),
        ],
    };
    let held = cluster
        .restore_detection()
        .map_or(&[][..], |record| &record.held);
    lines.push(
        if held.is_empty() {
            "No work is pending."
        } else {
            "Resuming starts this work:"
        }
        .to_owned(),
    );
    for work in held {
        let (purpose, command) = alternative(work);
        lines.push(format!("  {}", printable(&work.to_string())));
        lines.push(
            if cluster.is_torn_down() && work.kind == HeldWorkKind::Removal {
                "    This removal cannot be canceled, because the TalosCluster is being deleted."
                    .to_owned()
            } else {
                format!("    To {purpose} it first: {command}{here}")
            },
        );
    }
    lines
}

fn alternative(work: &HeldWork) -> (&'static str, Command) {
    let (purpose, words) = match work.kind {
        HeldWorkKind::Removal => ("cancel", "kubectl ichor remove --cancel"),
        HeldWorkKind::Operation => ("cancel", "kubectl delete talosoperation"),
        HeldWorkKind::Join => ("review", "kubectl ichor status"),
        HeldWorkKind::Configuration => ("review", "kubectl ichor config diff"),
    };
    (purpose, Command::new(words).arg(&work.name))
}
