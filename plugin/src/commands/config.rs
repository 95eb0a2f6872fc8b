//! `kubectl ichor config diff` and `config apply`: report and overwrite configuration drift.

use ichor_api::{TalosConfigPatch, TalosMachine, names};
use ichor_machine_config::{Said, differences};
use ichor_rules::shell::Command;
use kube::api::{Api, ListParams, Patch, PatchParams};
use serde_json::json;

use super::removal::find;
use crate::cli::Output;
use crate::error::{Error, Request, exit};
use crate::io::Io;
use crate::output;
use crate::resources::{self, MACHINES, PATCHES, name_of};
use crate::session::Session;
use crate::view::advice::Advice;
use crate::view::config::{Machine, Report, Setting};
use crate::view::status;

/// Exits with 4 if a machine differs from its patches.
pub async fn diff(
    session: &Session,
    name: Option<&str>,
    output: Option<Output>,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    output::only(output, &output::DOCUMENTS, "config diff")?;
    let namespace = &session.namespace;
    let one = match name {
        Some(name) => Some(find(session, name).await?),
        None => None,
    };
    let all = resources::machines(session, Some(namespace), None).await?;
    let api: Api<TalosConfigPatch> = Api::namespaced(session.client(), namespace);
    let request = Request::many("list", PATCHES, Some(namespace));
    let patches = session
        .bounded(request, api.list(&ListParams::default()))
        .await;
    session.tell(io);
    let patches: Vec<Said> = patches?.items.into_iter().map(Said::by).collect();
    let mut report = Report::default();
    let (mut theirs, mut waits) = (None, false);
    let others: Vec<&TalosMachine> = all.iter().collect();
    let asked = one.as_ref().map_or(all.as_slice(), std::slice::from_ref);
    // Nobody gives anything to one that is not approved.
    for machine in asked.iter().filter(|machine| machine.has_finalizer()) {
        let all = differences(&patches, machine, &others);
        if all.is_empty() {
            continue;
        }
        let name = name_of(&machine.metadata);
        let pending = machine.pending_boot_changes();
        let differences = all.into_iter().map(|d| Setting::new(d, pending)).collect();
        report.machines.push(Machine { name, differences });
        waits |= machine.waits_for_boot();
        theirs = theirs.or_else(|| machine.conflict().map(|_| name));
    }
    // The comparison works without permission to list clusters.
    let clusters = resources::clusters(session, Some(namespace), None)
        .await
        .unwrap_or_default();
    for group in status::group(&clusters, asked, None) {
        if let Some(lasting) = group.agents_silence(session.clock())
            && !group.machines.is_empty()
        {
            report.stale = true;
            io.note(&format!(
                "Warning: the agent has not reported on TalosCluster {}{lasting}, so this comparison may be stale.",
                group.name
            ));
        }
    }
    let code = if report.machines.is_empty() {
        exit::DONE
    } else {
        exit::WAIT
    };
    if let Some(form) = output {
        output::document(io, form, &report)?;
        return Ok(code);
    }
    io.out_lines(report.lines());
    let here = session.given.at(namespace);
    if waits {
        let text = "To reboot the machines that require it:";
        io.out_lines(
            Advice::run(text, Command::new("kubectl ichor reboot --pending"), &here).lines(),
        );
    }
    if let Some(name) = theirs {
        let text = format!("To overwrite the changes made outside Ichor on {name}:");
        io.out_lines(
            Advice::run(
                text,
                Command::new("kubectl ichor config apply").arg(name),
                &here,
            )
            .lines(),
        );
    }
    Ok(code)
}

/// Asks the agent to overwrite settings that were changed outside Ichor.
pub async fn apply(
    session: &Session,
    name: &str,
    output: Option<Output>,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    output::only(output, &output::CHANGES, "config apply")?;
    let machine = find(session, name).await;
    session.tell(io);
    let machine = machine?;
    let (name, namespace) = (name_of(&machine.metadata), &session.namespace);
    let Some(conflict) = machine.conflict() else {
        let message = format!("{name} is unchanged: the agent has reported no drift to overwrite.");
        output::changed(session, output, "config-apply", &machine, &message, io).await?;
        return Ok(exit::DONE);
    };
    let patch = json!({"metadata": {
        "resourceVersion": machine.metadata.resource_version,
        "annotations": {names::OVERWRITE_CONFIGURATION: conflict},
    }});
    let api: Api<TalosMachine> = Api::namespaced(session.client(), namespace);
    let (params, patch) = (PatchParams::default(), Patch::Merge(patch));
    let request = Request::one("patch", MACHINES, namespace, name);
    session
        .bounded(request, api.patch(name, &params, &patch))
        .await?;
    session.tell(io);
    let message = format!("Overwrite requested: the agent will reapply the patches to {name}.");
    output::changed(session, output, "config-apply", &machine, &message, io).await?;
    Ok(exit::DONE)
}
