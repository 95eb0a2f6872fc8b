//! `kubectl ichor rollback`: returns machines to the Talos image before their last upgrade.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use ichor_api::conditions::UpgradeReason;
use ichor_api::installation::InstallationState;
use ichor_api::machine::MachineRole;
use ichor_api::upgrade::Component;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_rollout::Kind;
use ichor_text::shell::Command;
use ichor_text::{count, printable};
use ichor_upgrade::rollback::{blocker, image, is_rolled_back, is_selectable, is_unchanged};
use ichor_upgrade::{Installer, Version};
use itertools::Itertools as _;

use crate::actions::rollback::{MOST_NAMES, ignore, ignored_checks, rollback_spec, warn_of_waits};
use crate::actions::start;
use crate::actions::submit::{self, Submission};
use crate::args::cluster::OfFlag;
use crate::args::machines::SelectionArgs;
use crate::args::write::{WatchFlag, WriteFlags};
use crate::args::{complete, examples, parse};
use crate::client::consent::Consent;
use crate::client::kinds::{self, Named};
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::client::target::Found;
use crate::plan::grouped;
use crate::plan::selection::Selection;
use crate::ui::error::{Error, ichor};
use crate::ui::io::Io;

/// Return machines to their previous Talos image
///
/// Drains and reboots each machine. Requires the RBAC verb override.
///
/// Each machine installs the image that it ran before its last upgrade. Automatic upgrades are then held until the target version changes or the TalosCluster is resumed. To take back a whole upgrade, use undo.
#[derive(Args, Clone, Debug)]
#[command(
    after_help = examples!("rollback worker-1", "rollback --role worker --dry-run")
)]
#[command(mut_arg("of", |of| of.conflicts_with("machines")))]
pub struct RollbackArgs {
    /// TalosMachines, by name, Node or address
    ///
    /// A TalosCluster or its last upgrade selects all of its upgraded machines
    #[arg(value_name = "MACHINE", required_unless_present_any = ["all", "role", "selector"], value_parser = parse::named(kinds::PAUSE), add = complete::of(kinds::MACHINE))]
    pub machines: Vec<Named>,
    /// Pass the health checks that fail now
    #[arg(long)]
    pub ignore_checks: bool,
    /// Select all machines that run the last upgrade
    #[arg(long, conflicts_with_all = ["machines", "role", "selector"])]
    pub all: bool,
    /// Select the machines with this role that run the last upgrade
    #[arg(long, value_parser = parse::role(), conflicts_with = "machines")]
    pub role: Option<MachineRole>,
    /// Select the machines with these TalosMachine labels that run the last upgrade
    #[arg(short = 'l', long, value_name = "LABELS", conflicts_with = "machines", value_parser = NonEmptyStringValueParser::new())]
    pub selector: Option<String>,
    #[command(flatten)]
    pub scope: OfFlag,
    #[command(flatten)]
    pub follow: WatchFlag,
    #[command(flatten)]
    pub write: WriteFlags,
}

const HOLD: &str = "An upgrade to the current image stops if it is still running. Automatic upgrades are then held until the target version changes or you resume them.";

/// Lists the machines and their images, asks for confirmation, and requests the operation.
pub async fn run(session: &Session, args: &RollbackArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    session.require_terminal(io)?;
    let mut selection = SelectionArgs {
        machines: args.machines.iter().map(|m| m.name.clone()).collect(),
        all: args.all,
        pending: false,
        role: args.role,
        selector: args.selector.clone(),
        scope: args.scope.clone(),
    };
    let whole = Box::pin(named_cluster(session, args)).await?;
    if whole.is_some() {
        (selection.machines, selection.all, selection.scope.of) = (Vec::new(), true, whole);
    }
    let selection = selection.selection()?;
    let mut machines = selection.machines(session, Kind::Rollback).await?;
    let cluster = cluster_of(session, &machines).await?;
    let selected = machines.clone();
    let is_named = matches!(selection, Selection::Names(_));
    let name = name_of(&cluster.metadata);
    let all = resources::machines(session, Some(&session.namespace), Some(name)).await?;
    let all = Vec::from_iter(&all);
    machines.retain(|m| is_selectable(&cluster, m, &all) || (is_named && image(m).is_some()));
    // A selector would also reach machines that are upgraded while the user reads the prompt.
    let selection = if machines.len() <= MOST_NAMES {
        Selection::Names(&[])
    } else {
        selection
    };
    let submission = Submission {
        session,
        spec: rollback_spec(name, selection, &machines),
        machines: &machines,
    };
    if let Some(existing) = submission.existing().await? {
        if session.is_dry() {
            io.out_lines(preview(&machines));
            io.out_lines([HOLD]);
        }
        let ignored = ignored_checks(session, &cluster, args.ignore_checks, io).await?;
        if args.ignore_checks && session.is_dry() {
            start::check_unpaused(&existing)?;
        } else if args.ignore_checks {
            session.obtain(Consent::Required("Continue the rollback?"), io)?;
            Box::pin(ignore(session, &cluster, &existing, &ignored, io)).await?;
            return Box::pin(submit::report(session, existing, "continues", io)).await;
        }
        return Box::pin(submit::report(session, existing, submit::EXISTS, io)).await;
    }
    if let Some(machine) = selected.iter().find(|m| is_named && image(m).is_none()) {
        return Err(no_image(session, machine));
    }
    for advice in selected.iter().filter_map(|m| unbooted(session, m)) {
        if machines.is_empty() {
            return Err(Error::refused(advice));
        }
        io.note(&format!("Warning: {advice}"));
    }
    if machines.is_empty() {
        return Err(Error::refused("no selected machine runs the last upgrade by Ichor. To undo an earlier upgrade, name its machines.").hint("To list the upgrades:", Command::new("kubectl ichor history")));
    }
    submission.check_admission(io).await?;
    io.out_lines(preview(&machines));
    io.out_lines([HOLD]);
    warn_of_blockers(&machines, io);
    let ignored = ignored_checks(session, &cluster, args.ignore_checks, io).await?;
    Box::pin(warn_of_waits(
        session,
        submission.operation(),
        (&cluster, &machines),
        (&ignored, &[]),
        io,
    ))
    .await;
    let question = format!(
        "Drain, roll back and reboot {} in {}?",
        count(machines.len(), "machine"),
        session.locate(name)
    );
    session.obtain(Consent::Required(&question), io)?;
    if session.is_dry() {
        return Box::pin(submission.report_dry_run(io)).await;
    }
    let operation = submission.request(io).await?;
    Box::pin(ignore(session, &cluster, &operation, &ignored, io)).await?;
    Box::pin(submit::report(session, operation, "created", io)).await
}

/// The cluster whose upgraded machines are all meant, if `names` is that cluster or its last upgrade.
async fn named_cluster(session: &Session, args: &RollbackArgs) -> Result<Option<String>, Error> {
    let names = &args.machines[..];
    let is_whole = |own: &Named| {
        matches!(
            own.kind,
            Some(kinds::Kind::Cluster | kinds::Kind::Operation)
        )
    };
    let found = match names {
        [only] if is_whole(only) => Some(Found::named(session, only).await?),
        [only] if resources::find_machine(session, &only.name).await.is_err() => {
            Found::named(session, only).await.ok()
        }
        _ if names.iter().any(is_whole) => {
            return Err(Error::usage(
                "name either machines, one TalosCluster or one TalosOperation",
            ));
        }
        _ => None,
    };
    match found {
        Some(Found::Cluster(cluster)) => Ok(cluster.metadata.name),
        Some(Found::Operation(own)) => {
            let cluster = resources::cluster(session, &own.spec.cluster_ref.name).await?;
            let mut history = cluster.upgrade_history().iter();
            let last =
                history.rfind(|record| record.component == Component::Talos && record.to.is_some());
            if last.map(|record| &record.uid) != own.metadata.uid.as_ref() {
                return Err(Error::refused(format!(
                    "cannot roll back TalosOperation {}, because it is not the cluster's last Talos upgrade",
                    name_of(&own.metadata)
                )));
            }
            Ok(cluster.metadata.name)
        }
        _ => Ok(None),
    }
}

/// The cluster of all of `machines`. Fails if there are none.
async fn cluster_of(session: &Session, machines: &[TalosMachine]) -> Result<TalosCluster, Error> {
    let Some(first) = machines.first() else {
        let namespace = &session.namespace;
        return Err(Error::failed(format!(
            "no approved TalosMachine in namespace {namespace} matches the selection"
        ))
        .hint(
            "To list the machines:",
            Command::new("kubectl get talosmachines --show-labels"),
        ));
    };
    let cluster = &first.spec.cluster_ref;
    if let Some(other) = machines.iter().find(|m| m.spec.cluster_ref != *cluster) {
        return Err(Error::usage(format!(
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
        "cannot roll back {name} yet: the machine has not booted since the installer {} ran, and a second installation can erase its working boot entry. Cancel the unfinished upgrade, if there is one.{discard} To boot the new image once, even if that causes downtime, and then roll back:\n  {} && {}",
        printable(&pending.image),
        session.suggest("kubectl ichor reboot", name, "--allow-downtime -w"),
        session.suggest("kubectl ichor rollback", name, ""),
    ))
}

fn no_image(session: &Session, machine: &TalosMachine) -> Error {
    if let Some(advice) = unbooted(session, machine) {
        return Error::refused(advice);
    }
    let name = name_of(&machine.metadata);
    let cause = if is_rolled_back(machine) {
        "it has already been rolled back"
    } else if is_unchanged(machine) {
        "the installation failed, and the machine still runs the last image that worked"
    } else {
        "Ichor did not install the machine's current image, so no previous image is recorded"
    };
    Error::refused(format!("cannot roll back {name}: {cause}."))
        .hint("To see its state:", ichor("status", name))
}

/// Machines usually share an image, which is too long for a table.
fn preview(machines: &[TalosMachine]) -> Vec<String> {
    let groups = grouped(machines.iter().map(|machine| {
        let change = (image(machine).unwrap_or_default(), kept_version(machine));
        (change, name_of(&machine.metadata))
    }));
    let mut lines = Vec::new();
    for ((image, kept), names) in groups {
        lines.push(format!("{} will return to:", names.join(", ")));
        lines.push(format!("  {}", printable(image)));
        lines.extend(kept.map(|version| {
            format!("  Talos stays at {version}. This undoes only the last change of the schematic, such as an added extension.")
        }));
    }
    lines
}

/// Warns once for each reason. The status can be outdated, and the agent reads the facts again.
fn warn_of_blockers(machines: &[TalosMachine], io: &mut Io<'_>) {
    let blockers = machines.iter().filter_map(blocker);
    let known = blockers.filter(|found| found.reason != UpgradeReason::MachineUnknown);
    for found in known.unique_by(|found| found.reason) {
        io.note(&format!("Warning: the rollback may be blocked: {found}"));
        if found.reason == UpgradeReason::EtcdDowngrade {
            io.note("If you have already downgraded etcd, continue. The agent reads the storage version again.");
        }
    }
}
