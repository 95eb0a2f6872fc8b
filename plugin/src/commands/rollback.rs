//! `kubectl ichor rollback`: returns machines to the Talos image before their last upgrade.

use ichor_api::conditions::UpgradeReason;
use ichor_api::installation::InstallationState;
use ichor_api::operation::{NodeAction, RollbackOperation};
use ichor_api::{TalosCluster, TalosMachine, TalosOperationSpec};
use ichor_rollout::Kind;
use ichor_text::{count, printable};
use ichor_upgrade::rollback::{blocker, image, is_rolled_back, is_selectable, is_unchanged};
use ichor_upgrade::{Installer, Version};

use super::operate::Selection;
use super::operation::Submission;
use crate::cli::{DryRun, Output, RollbackArgs};
use crate::error::Error;
use crate::io::Io;
use crate::output;
use crate::plan::gather::{Snapshot, plans_in};
use crate::plan::render;
use crate::resources::{self, name_of};
use crate::session::Session;

/// How many machines an operation can name.
const MOST_NAMES: usize = 256;

/// Lists the machines and their images, asks for confirmation, and requests the operation.
pub async fn run(
    session: &Session,
    args: &RollbackArgs,
    output: Option<Output>,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    output::only(output, &output::CHANGES, "rollback")?;
    io.lines_to_stderr = output.is_some();
    let asks = !args.yes && args.dry_run == DryRun::None;
    if asks && !io.in_is_terminal {
        return Err(Error::Usage("a rollback requires confirmation, but stdin is not a terminal. To skip the prompt, add --yes".to_owned()));
    }
    let selection = args.selection();
    let selection = Selection::new(&selection)?;
    let mut machines = selection.machines(session, Kind::Rollback).await?;
    machines.retain(|m| {
        args.of
            .as_ref()
            .is_none_or(|of| m.spec.cluster_ref.name == *of)
    });
    let cluster = cluster_of(session, &machines).await?;
    let selected = machines.clone();
    let is_named = matches!(selection, Selection::Names(_));
    machines.retain(|m| is_selectable(&cluster, m) || (is_named && image(m).is_some()));
    // A selector would also reach machines that are upgraded while the user reads the prompt.
    let target = if machines.len() <= MOST_NAMES {
        Selection::Names(&[])
    } else {
        selection
    }
    .target(&machines);
    let submission = Submission {
        session,
        spec: TalosOperationSpec {
            cluster_ref: selected[0].spec.cluster_ref.clone(),
            rollback: Some(RollbackOperation { target }),
            ..TalosOperationSpec::default()
        },
        machines: &machines,
        watch: args.watch,
        dry_run: args.dry_run,
        output,
    };
    if let Some(existing) = submission.existing().await? {
        if args.dry_run != DryRun::None {
            io.out_lines(preview(&machines));
        }
        return Box::pin(submission.attach(existing, io)).await;
    }
    if let Some(machine) = selected.iter().find(|m| is_named && image(m).is_none()) {
        return Err(no_image(session, machine));
    }
    for advice in selected.iter().filter_map(|m| unbooted(session, m)) {
        if machines.is_empty() {
            return Err(Error::Refused(advice));
        }
        io.note(&format!("Warning: {advice}"));
    }
    if machines.is_empty() {
        return Err(Error::Refused(format!(
            "no selected machine runs the last upgrade by Ichor. To undo an earlier upgrade, name its machines. To list the upgrades:\n  kubectl ichor history{}",
            session.given.at(&session.namespace)
        )));
    }
    submission.check_admission(io).await?;
    io.out_lines(preview(&machines));
    warn_of_blockers(&machines, io);
    let question = format!(
        "Drain, roll back and reboot {} in TalosCluster {}/{} ({})?",
        count(machines.len(), "machine"),
        session.namespace,
        name_of(&cluster.metadata),
        printable(&session.place)
    );
    if asks {
        let plans = async {
            let snapshot = Snapshot::read(session, name_of(&cluster.metadata)).await?;
            plans_in(session, &snapshot, &machines, NodeAction::Reboot).await
        };
        for line in render::warnings("rollback", Box::pin(plans).await.as_deref()) {
            io.note(&line);
        }
        if !io.confirm(&question) {
            return Err(Error::declined());
        }
    }
    Box::pin(submission.submit(std::future::ready(Ok(())), io)).await
}

/// The cluster of all of `machines`. Fails if there are none.
async fn cluster_of(session: &Session, machines: &[TalosMachine]) -> Result<TalosCluster, Error> {
    let Some(first) = machines.first() else {
        let namespace = &session.namespace;
        return Err(Error::Failed {
            what: format!(
                "no approved TalosMachine in namespace {namespace} matches the selection"
            ),
            next: format!(
                "To list the machines:\n  kubectl get talosmachines --show-labels{}",
                session.given.at(namespace)
            ),
        });
    };
    let cluster = &first.spec.cluster_ref;
    if let Some(other) = machines.iter().find(|m| m.spec.cluster_ref != *cluster) {
        return Err(Error::Usage(format!(
            "{} and {} belong to different clusters; roll back one cluster at a time, by machine names or with --of",
            name_of(&first.metadata),
            name_of(&other.metadata)
        )));
    }
    resources::cluster(session, &cluster.name).await
}

/// The machine's Talos version, if a rollback changes only its schematic.
fn kept_version(machine: &TalosMachine) -> Option<Version> {
    let current = Installer::parse(&machine.installation()?.image);
    let previous = Installer::parse(image(machine)?);
    let is_kept = previous.version == current.version && previous.schematic != current.schematic;
    previous.version.filter(|_| is_kept)
}

/// Why a machine with an unfinished upgrade has to boot before its rollback.
fn unbooted(session: &Session, machine: &TalosMachine) -> Option<String> {
    let pending = machine
        .pending_installation()
        .filter(|next| !next.rollback && next.previous_image.is_some())?;
    let name = name_of(&machine.metadata);
    if pending.state == InstallationState::Installing {
        return Some(format!(
            "cannot roll back {name} yet: its installer is still running. To follow it:\n  {}",
            session.suggest("kubectl ichor status", name, "-w")
        ));
    }
    // After a failed installation, it is unknown which boot entry `talosctl rollback` would select.
    let discard = if pending.state == InstallationState::Installed {
        " To discard the image, drain the Node and run \"talosctl rollback\" on it."
    } else {
        ""
    };
    Some(format!(
        "cannot roll back {name} yet: the machine has not booted since the installer {} ran, and a second installation can erase its working boot entry. Delete the unfinished upgrade, if there is one.{discard} To boot the new image once, even if that causes downtime, and then roll back:\n  {} && {}",
        printable(&pending.image),
        session.suggest("kubectl ichor reboot", name, "--override -w"),
        session.suggest("kubectl ichor rollback", name, ""),
    ))
}

fn no_image(session: &Session, machine: &TalosMachine) -> Error {
    if let Some(advice) = unbooted(session, machine) {
        return Error::Refused(advice);
    }
    let name = name_of(&machine.metadata);
    let cause = if is_rolled_back(machine) {
        "it has already been rolled back"
    } else if is_unchanged(machine) {
        "the installation failed, and the machine still runs the last image that worked"
    } else {
        "Ichor did not install the machine's current image, so no previous image is recorded"
    };
    Error::Refused(format!(
        "cannot roll back {name}: {cause}. To see its state:\n  {}",
        session.suggest("kubectl ichor status", name, "")
    ))
}

/// Machines usually share an image, which is too long for a table.
fn preview(machines: &[TalosMachine]) -> Vec<String> {
    let mut groups: Vec<((&str, _), Vec<&str>)> = Vec::new();
    for machine in machines {
        let name = name_of(&machine.metadata);
        let change = (image(machine).unwrap_or_default(), kept_version(machine));
        match groups.iter_mut().find(|(other, _)| *other == change) {
            Some((_, names)) => names.push(name),
            None => groups.push((change, vec![name])),
        }
    }
    let mut lines = Vec::new();
    for ((image, kept), names) in groups {
        lines.push(format!("{} will return to:", names.join(", ")));
        lines.push(format!("  {}", printable(image)));
        lines.extend(kept.map(|version| {
            format!("  Talos stays at {version}. This undoes only the last change of the schematic, such as an added extension.")
        }));
    }
    lines.push(
        "An upgrade to the current image stops if it is still running. Automatic upgrades are then held until the target version changes or you resume them."
            .to_owned(),
    );
    lines
}

/// Warns once for each reason. The status can be outdated, and the agent reads the facts again.
fn warn_of_blockers(machines: &[TalosMachine], io: &mut Io<'_>) {
    let mut reported = vec![UpgradeReason::MachineUnknown];
    for found in machines.iter().filter_map(blocker) {
        if reported.contains(&found.reason) {
            continue;
        }
        reported.push(found.reason);
        io.note(&format!("Warning: the rollback may be blocked: {found}"));
        if found.reason == UpgradeReason::EtcdDowngrade {
            io.note("If you have already downgraded etcd, continue. The agent reads the storage version again.");
        }
    }
}
