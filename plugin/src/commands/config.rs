//! `kubectl ichor config diff` and `config apply`: report and overwrite configuration drift.

pub(crate) mod clean_base;
pub(crate) mod patch;
pub(crate) mod plan;
mod proposed;

use ichor_api::upgrade::Component;
use ichor_api::{TalosCluster, TalosMachine, names};
use ichor_diagnosis::advice::Advice;
use ichor_machine_config::{ParsedPatch, differences};
use ichor_text::shell::Command;
use serde_json::json;

use super::removal::find;
use crate::error::{Error, exit};
use crate::io::Io;
use crate::output;
use crate::resources::{self, name_of};
use crate::session::Session;
use crate::view::config::{Machine, Report, Setting, Unchecked};

/// The parsed patches of the session's namespace.
pub(super) async fn patches(session: &Session) -> Result<Vec<ParsedPatch>, Error> {
    let namespace = &session.namespace;
    let list = resources::patches(session, Some(namespace)).await?;
    // The rest works without permission to list clusters.
    let clusters = resources::clusters(session, Some(namespace), None)
        .await
        .unwrap_or_default();
    let parsed = list.into_iter().map(ParsedPatch::new).map(|mut said| {
        let name = &said.patch.spec.cluster_ref.name;
        if clusters
            .iter()
            .any(|cluster| name_of(&cluster.metadata) == name && manages_kubernetes(cluster))
        {
            said.entries = said.entries.map(|entries| entries.without_images(None));
        }
        said
    });
    Ok(parsed.collect())
}

/// Whether upgrades own the Kubernetes images, so that the agent ignores them in patches.
fn manages_kubernetes(cluster: &TalosCluster) -> bool {
    cluster.target_version(Component::Kubernetes).is_some()
}

/// Warns if the agent has stopped reporting on the cluster of one of `machines`, or cannot read them.
async fn warn_if_stale(session: &Session, machines: &[TalosMachine], io: &mut Io<'_>) -> bool {
    let clusters = resources::clusters(session, Some(&session.namespace), None)
        .await
        .unwrap_or_default();
    let mut is_stale = false;
    let leaderless_since = resources::leaderless_since(session).await;
    for mut group in ichor_diagnosis::group(&clusters, machines, None) {
        group.leaderless_since.clone_from(&leaderless_since);
        if let Some(lasting) = group.agents_silence(session.clock())
            && !group.machines.is_empty()
        {
            is_stale = true;
            io.note(&format!(
                "Warning: the agent has not reported on TalosCluster {}{lasting}, so this report may be stale.",
                group.name
            ));
        }
        if let Some(cause) = group.cluster.and_then(ichor_rules::mode::unknown_effect) {
            is_stale = true;
            io.note(&format!(
                "Warning: the values on the machines of TalosCluster {} are unknown, because {cause}.",
                group.name
            ));
        }
    }
    is_stale
}

/// Exits with 4 if a machine differs from its patches.
pub async fn diff(session: &Session, name: Option<&str>, io: &mut Io<'_>) -> Result<u8, Error> {
    output::only(io.output, &output::DOCUMENTS, "config diff")?;
    let namespace = &session.namespace;
    let one = match name {
        Some(name) => Some(find(session, name).await?),
        None => None,
    };
    let all = resources::machines(session, Some(namespace), None).await?;
    if all.is_empty()
        && resources::clusters(session, Some(namespace), None)
            .await?
            .is_empty()
    {
        return Err(resources::no_cluster(session, "config diff").await);
    }
    let patches = patches(session).await;
    session.tell(io);
    let patches = patches?;
    let mut report = Report::default();
    let (mut theirs, mut waits) = (None, false);
    let others: Vec<&TalosMachine> = all.iter().collect();
    let asked = one.as_ref().map_or(all.as_slice(), std::slice::from_ref);
    // Configuration is never applied to unapproved machines.
    for machine in asked.iter().filter(|machine| machine.has_finalizer()) {
        report.unchecked.extend(Unchecked::of(machine));
        report.add_left_behind(machine);
        let all = differences(&patches, machine, &others);
        if all.is_empty() {
            continue;
        }
        let name = name_of(&machine.metadata);
        let differences = all.into_iter().map(|d| Setting::new(d, machine)).collect();
        report.machines.push(Machine { name, differences });
        waits |= machine.waits_for_boot();
        theirs = theirs.or_else(|| machine.conflict().map(|_| name));
    }
    report.stale = warn_if_stale(session, asked, io).await;
    let code = if report.machines.is_empty() {
        exit::DONE
    } else {
        exit::WAIT
    };
    if let Some(form) = io.output {
        output::document(io, form, &report)?;
        return Ok(code);
    }
    if report.machines.is_empty() {
        io.out_lines(report.lines());
    } else {
        io.out_verbatim(&report.lines().join("\n"));
    }
    for note in report.age(session.clock()) {
        io.note(&note);
    }
    let here = session.given.at(namespace);
    if waits {
        let text = "To reboot the machines that require it:";
        let command =
            ichor_machine_config::boot::reboot_command(&others, TalosMachine::waits_for_boot);
        io.out_lines(Advice::run(text, command, &here).lines());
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
pub async fn apply(session: &Session, name: &str, io: &mut Io<'_>) -> Result<u8, Error> {
    output::only(io.output, &output::CHANGES, "config apply")?;
    let machine = find(session, name).await;
    session.tell(io);
    let machine = machine?;
    let name = name_of(&machine.metadata);
    let Some(conflict) = machine.conflict() else {
        let message = format!("{name} is unchanged: the agent has reported no drift to overwrite.");
        output::changed(session, "config-apply", &machine, &message, io).await?;
        return Ok(exit::DONE);
    };
    let patch = json!({"metadata": {
        "resourceVersion": machine.metadata.resource_version,
        "annotations": {names::OVERWRITE_CONFIGURATION: conflict},
    }});
    resources::patch(session, &machine, patch).await?;
    session.tell(io);
    let message = format!("Overwrite requested: the agent will reapply the patches to {name}.");
    output::changed(session, "config-apply", &machine, &message, io).await?;
    Ok(exit::DONE)
}
