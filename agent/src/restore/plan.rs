//! The steps before any machine is changed: inspect, rescue, check, and show the loss.

use std::collections::BTreeSet;

use ichor_backup::bump;
use ichor_backup::contents::Objects;
use ichor_backup::encryption_at_rest::Keys;
use ichor_talos::TalosConfig;
use ichor_text::count;
use ichor_text::shell::Command;
use itertools::Itertools as _;
use jiff::{SignedDuration, Timestamp};

use super::args::{Check, RestoreArgs};
use super::copies::{self, Redundant, Saved};
use super::database::{Database, SOURCE};
use super::error::{Error, Refusal, Result};
use super::journal::{Plan, Target};
use super::observe::connect;
use super::survey::Survey;
use super::{checks, heading, loss, members, source};
use crate::runtime::failpoint;
use crate::workstation::output::{detail, line, types};

impl RestoreArgs {
    pub(super) fn require(&self, check: Check, result: Result<(), Refusal>) -> Result<(), Refusal> {
        match result {
            Err(refusal) if self.skip_check.contains(&check) => {
                detail(format_args!("Warning: skipping a failed check: {refusal}"));
                Ok(())
            }
            result => result,
        }
    }
}

/// Returns the plan once the user has confirmed it, or `None` after a dry run.
pub(super) async fn prepare(args: &RestoreArgs, config: &TalosConfig) -> Result<Option<Plan>> {
    heading(1, "Inspecting the control planes");
    let survey = Survey::take(config, &args.nodes).await?;
    let witness = survey.quorum_witness();
    if let Some(machine) = witness.filter(|_| !args.rollback && !args.dry_run) {
        return Err(Refusal::HasQuorum(machine.name.clone()).into());
    }

    heading(2, "Rescuing their data");
    let (earlier, mut redundant) = (copies::list(&args.state), Redundant::default());
    let rescued = rescue_all(args, config, &survey, &earlier, &mut redundant).await?;
    let usable = rescued
        .iter()
        .filter(|copy| !copy.contents.has_corruption_alarm);
    let newest = usable.max_by_key(|copy| copy.summary.revision);
    failpoint::hit("restore-after-rescue");

    heading(3, "Checking the snapshot");
    let from = args
        .from
        .clone()
        .or_else(|| Some(newest?.path.display().to_string()));
    let Some(from) = from else {
        offer_earlier_copies(earlier, &rescued, None);
        return Err(Refusal::NoSource.into());
    };
    let (source, location) = source::fetch(args, &from).await?;
    let source = source.keep_as(SOURCE)?;
    let keys = Keys::of_machine(&survey.machines[0].configurations[0]);
    let objects = source.contents.objects(&keys);
    let survivors: Vec<_> = rescued
        .iter()
        .map(|copy| copy.contents.objects(&keys))
        .collect();
    let stored = &source.contents.members;
    let identity = checks::identity(&survey.machines, &objects, stored, &survivors);
    args.require(Check::Identity, identity)?;
    let bumped_revision = bump::target(&source.summary, Timestamp::now()).filter(|_| !args.no_bump);
    let machines = targets(args, &survey, &source, bumped_revision.is_some())?;
    detail(format_args!(
        "Verified revision {} with {}",
        source.summary.revision,
        count(source.contents.keys(), "key")
    ));
    let stored = rescued
        .iter()
        .chain([&source])
        .flat_map(|copy| &copy.contents.members);
    let mut offline = members::absent(&survey, stored);
    members::find_in_maintenance(&mut offline).await;
    // Replacement hardware may wait at the address of a machine that is declared offline.
    for peer in &mut offline {
        peer.in_maintenance &= !args.offline.iter().any(|name| peer.matches(name));
    }
    members::account(&survey, &offline, &args.offline)?;
    let mut plan = Plan {
        confirmed_at: 0,
        from: args.from.clone(),
        source_sha256: source.summary.sha256.clone(),
        upload_sha256: source.prepare_upload(bumped_revision)?.summary.sha256,
        bumped_revision,
        rollback: args.rollback,
        machines,
        offline,
    };
    members::check_offline(config, &plan).await?;

    heading(4, "Plan");
    describe(&plan, &location, &objects);
    if source.contents.has_corruption_alarm {
        detail("Warning: etcd had reported corruption when this snapshot was taken.");
    }
    if let Some(newer) = newest.filter(|copy| copy.summary.revision > source.summary.revision) {
        detail(format_args!(
            "Warning: {} has a later revision. To restore it instead, omit --from.",
            newer.path.display()
        ));
    }
    let highest = newest.iter().copied().chain([&source]);
    let highest = highest.map(|copy| copy.summary.revision).max();
    offer_earlier_copies(earlier, &rescued, highest);
    let databases: Vec<_> = survivors.iter().chain([&objects]).collect();
    let mut unaccepted = describe_wipes(config, &survey, &plan, &databases).await?;
    unaccepted.retain(|name| {
        !args
            .accept_data_loss
            .iter()
            .any(|accepted| accepted == "*" || accepted == name)
    });
    let accept = (!unaccepted.is_empty())
        .then(|| Command::new("").flag("--accept-data-loss", unaccepted.iter().join(",")));

    if args.dry_run {
        line("Dry run: no machine was changed. To restore, repeat the command without --dry-run.");
        if witness.is_some() && !args.rollback {
            line("etcd has quorum, so that also requires --rollback.");
        }
        if let Some(flag) = accept {
            line(format_args!(
                "Copy the data that you need first, then add{flag}"
            ));
        }
        return Ok(None);
    }
    if let Some(flag) = accept {
        return Err(Refusal::LocalData(flag).into());
    }
    if !args.yes {
        ask()?;
    }
    redundant.0.clear();
    plan.confirmed_at = Timestamp::now().as_second();
    Ok(Some(plan))
}

fn ask() -> Result<()> {
    let is_confirmed =
        types("This cannot be undone.", "restore").ok_or(Error::NeedsConfirmation)?;
    is_confirmed.then_some(()).ok_or(Error::Declined)
}

fn offer_earlier_copies(mut earlier: Vec<Saved>, rescued: &[Database], revision: Option<i64>) {
    earlier.retain(|saved| rescued.iter().all(|copy| copy.path != saved.path));
    copies::offers(&earlier, revision).for_each(detail);
}

async fn rescue_all(
    args: &RestoreArgs,
    config: &TalosConfig,
    survey: &Survey,
    earlier: &[Saved],
    redundant: &mut Redundant,
) -> Result<Vec<Database>> {
    let (mut rescued, mut failures) = (Vec::new(), Vec::new());
    for machine in &survey.machines {
        let place = (machine.name.as_str(), machine.address.as_str());
        match source::rescue(config, place, &machine.observed, &args.state).await {
            Ok(None) => {}
            Ok(Some(copy)) => {
                let is_new = earlier.iter().all(|saved| saved.path != copy.path);
                // A copy with a CORRUPT alarm is used only if a later run names it.
                let is_sound = !copy.contents.has_corruption_alarm;
                if is_new && is_sound && machine.observed.role.is_some() {
                    redundant.0.push(copy.path.clone());
                }
                rescued.push(copy);
            }
            Err(error) => failures.push(Refusal::Rescue(machine.name.clone(), Box::new(error))),
        }
    }
    for copy in rescued
        .iter()
        .filter(|copy| copy.contents.has_corruption_alarm)
    {
        detail(format_args!(
            "{} has a CORRUPT alarm, and is used only if --from names it",
            copy.path.display()
        ));
    }
    failures
        .into_iter()
        .try_for_each(|failure| args.require(Check::Rescue, Err(failure)))?;
    Ok(rescued)
}

/// Checks each machine against the snapshot, and selects the partition to wipe.
fn targets(
    args: &RestoreArgs,
    survey: &Survey,
    source: &Database,
    is_bumped: bool,
) -> Result<Vec<Target>, Refusal> {
    if source.contents.keys() == 0 {
        return Err(Refusal::Empty);
    }
    let mut targets = Vec::new();
    for machine in &survey.machines {
        checks::configuration(machine)?;
        let version = checks::version(machine, source.summary.storage_version.as_deref());
        args.require(Check::Version, version)?;
        let encryption = checks::encryption(machine, &source.contents);
        args.require(Check::Encryption, encryption)?;
        // While the old cluster has quorum, an empty machine can join it at any moment. Otherwise,
        // data that appears later was not rescued, and stops the restore.
        let needs_wipe = machine.observed.has_data || survey.quorum_witness().is_some();
        let partition = needs_wipe.then(|| checks::partition(machine)).transpose()?;
        let quota = checks::quota(machine, source.contents.bytes())?;
        // Only the raised revision makes etcd compact the snapshot.
        let uncompacted = source.contents.uncompacted_bytes;
        if !is_bumped && uncompacted >= quota {
            let name = machine.name.clone();
            return Err(match bump::target(&source.summary, Timestamp::now()) {
                Some(_) => Refusal::Uncompacted(name, uncompacted),
                None => Refusal::Quota(name, uncompacted),
            });
        }
        targets.push(Target {
            name: machine.name.clone(),
            address: machine.address.clone(),
            node_id: machine.observed.node_id.clone(),
            boot_id: machine.observed.boot_id.clone(),
            partition: partition.map(str::to_owned),
            quota,
        });
    }
    Ok(targets)
}

fn describe(plan: &Plan, location: &str, objects: &Objects) {
    detail(format_args!(
        "Restore {location} on {}.",
        plan.machines[0].name
    ));
    match objects.last_write {
        Some(time) => {
            let age =
                SignedDuration::from_secs(Timestamp::now().duration_since(time).as_secs().max(0));
            detail(format_args!(
                "Changes to Kubernetes objects after about {time} ({age:#} ago) will be lost."
            ));
        }
        None => detail(
            "The snapshot's age is unknown. All later changes to Kubernetes objects will be lost.",
        ),
    }
    for machine in &objects.pending_removals {
        detail(format_args!(
            "The removal of {machine} will be pending again."
        ));
    }
    if plan.bumped_revision.is_none() {
        detail("The revision will not be raised, so you must reboot the workers afterwards.");
    }
}

/// Prints what happens to each machine, and returns the names of the local data that is erased.
async fn describe_wipes(
    config: &TalosConfig,
    survey: &Survey,
    plan: &Plan,
    databases: &[&Objects],
) -> Result<BTreeSet<String>> {
    let mut erased = BTreeSet::new();
    for (machine, target) in survey.machines.iter().zip(&plan.machines) {
        let name = &machine.name;
        match target.partition.as_deref() {
            None => detail(format_args!("{name}: nothing to wipe.")),
            Some("ETCD") => detail(format_args!("{name}: wipe ETCD and reboot.")),
            Some(partition) => {
                detail(format_args!(
                    "{name}: wipe {partition}, including images and logs, and reboot."
                ));
                let losses =
                    loss::find(&connect(config, &machine.address)?, machine, databases).await;
                for (data, kind) in losses.map_err(|error| Error::Inspect(name.clone(), error))? {
                    detail(format_args!("  Erases {data} ({kind})"));
                    erased.insert(data);
                }
            }
        }
    }
    for peer in &plan.offline {
        let state = if peer.in_maintenance {
            "in maintenance mode, and not restored. Join it afterwards"
        } else {
            "offline. You must wipe it before it is reconnected"
        };
        detail(format_args!("{}: {state}.", peer.name));
    }
    Ok(erased)
}
