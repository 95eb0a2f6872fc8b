//! Renders the labeled lines of `status`: Versions, Next, Last, Backups and the current changes.

use ichor_api::history::{ChangeResult, ChangeType};
use ichor_api::reason::Reason;
use ichor_api::start::Start;
use ichor_api::upgrade::Component;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_diagnosis::age::Clock;
use ichor_diagnosis::change::{Change, describe, exception, title};
use ichor_diagnosis::findings::patch::awaits_schedule;
use ichor_diagnosis::history::Pace;
use ichor_diagnosis::progress::{Progress, running_version, running_versions};
use ichor_diagnosis::{Finding, Group, State, Subject, findings};
use ichor_rules::membership::may_be_member;
use ichor_schedule::window::{self, Closed};
use ichor_text::{abridged, count, printable};
use ichor_upgrade::{Plan, Version, extensions, list_pins};
use itertools::Itertools as _;
use kube::api::ObjectMeta;

use super::MATTERS;
use crate::client::resources::{is_active_rollout, name_of};
use crate::plan::upgrade;
use crate::view::{backup, progress, rollout};

pub(super) fn lines(
    group: &Group<'_>,
    matters: &[Finding<'_>],
    clock: Clock,
    wide: bool,
) -> Vec<String> {
    let mut rows = Vec::new();
    if let Some(cluster) = group.cluster {
        let changes = group.changes(clock.now);
        let backups = backup::summary(cluster, clock);
        let backups = backups.unwrap_or("off, because spec.backup is not set".to_owned());
        rows.extend([
            ("Versions", versions(group)),
            ("Next", next(cluster, group, &changes, clock)),
            ("Last", last(&changes, clock)),
            ("Backups", backups),
        ]);
        rows.extend(list_pins(cluster, &group.machines).map(|text| ("Pins", text)));
        let pace = Pace::of(changes.iter().map(|change| &change.record));
        let bars = changes
            .iter()
            .filter_map(|change| bar(change, group, pace, clock));
        rows.extend(bars.map(|bar| ("Progress", bar)));
    }
    let shown = if wide { matters.len() } else { MATTERS };
    let window = group.cluster.map(|c| window::check(c, clock.now));
    let has_opening = matches!(window, Some(Err(Closed::Until(_))));
    let roots: Vec<_> = matters.iter().take(shown).filter(|m| m.is_root()).collect();
    let mut told: Vec<String> = Vec::new();
    for matter in matters.iter().take(shown) {
        let (on, cause) = (&matter.wait, matter.bare_cause());
        let is_explained = roots.iter().any(|root| matter.follows_from(root));
        let cause = match (on.reason, matter.subject) {
            _ if wide => &on.message,
            (Reason::AwaitingDaemonSets, _) if is_explained => continue,
            // The line `Next` has the time.
            (Reason::WindowClosed, _) if has_opening => "",
            (_, Subject::Configuration(machine)) if matter.moving && awaits_schedule(machine) => "",
            _ if is_explained || told.contains(&cause) => "",
            _ => &cause,
        };
        let colon = if cause.is_empty() { "" } else { ": " };
        let state = matter.state(group).as_str();
        let title = if matches!(on.reason, Reason::Running | Reason::Waiting) {
            matter.name.clone() + &clock.lasting(on.since.as_ref())
        } else {
            matter.title(clock)
        };
        rows.push((state, format!("{title}{colon}{cause}")));
        told.push(cause.to_owned());
    }
    if let more @ 1.. = matters.len().saturating_sub(shown) {
        rows.push(("Omitted", format!("{more} more, which -o wide lists")));
    }
    let held: Vec<_> = group.held().iter().map(ToString::to_string).collect();
    if !held.is_empty() {
        rows.push(("Held", abridged(&held, MATTERS)));
    }
    let width = rows
        .iter()
        .map(|(label, _)| label.len() + 1)
        .max()
        .unwrap_or_default();
    rows.iter()
        .map(|(label, text)| format!("{:width$}  {}", format!("{label}:"), printable(text)))
        .collect()
}

fn versions(group: &Group<'_>) -> String {
    let describe = |component| {
        let versions = running_versions(group, component).keys().join(" and ");
        match versions.as_str() {
            "" => format!("{component} unknown"),
            all => format!("{component} {all}"),
        }
    };
    Component::ALL.map(describe).join(", ")
}

/// The work that is planned or unfinished, each with the time that it waits for.
fn next(cluster: &TalosCluster, group: &Group<'_>, changes: &[Change<'_>], clock: Clock) -> String {
    let is_started = |marked: Option<&ObjectMeta>| {
        marked.is_some_and(|own| Start::of(own, cluster, clock.now).is_some())
    };
    let when =
        |marked: Option<&ObjectMeta>, is_scheduled: bool| match window::check(cluster, clock.now) {
            _ if cluster.is_observed() => ", after Observe mode ends".to_owned(),
            Err(_) if is_started(marked) => ", started outside the schedule".to_owned(),
            Err(closed) if is_scheduled => format!(", {}", upgrade::opening(&closed, clock)),
            _ => String::new(),
        };
    let when_for = |change: &Change<'_>| match (change.state, change.wait.as_ref()) {
        (State::NeedsAction, _) => ", blocked".to_owned(),
        (State::Paused, _) if !cluster.is_observed() => ", paused".to_owned(),
        (State::Waiting, Some(wait)) if wait.reason.is_wait() && !wait.is_schedule() => {
            let marked = change.operation.map(|operation| &operation.metadata);
            format!("{}, waiting ({})", when(marked, false), wait.reason)
        }
        (_, wait) => when(
            change.operation.map(|operation| &operation.metadata),
            wait.is_some_and(|wait| wait.reason == Reason::WindowClosed),
        ),
    };
    let (mut items, mut patches, mut planned) = (Vec::new(), Vec::new(), None);
    let (mut is_rolling_back, mut patch_wait) = (false, None);
    for change in changes.iter().filter(|change| change.is_open()) {
        let mut item = title(&change.record);
        is_rolling_back |= change.record.type_ == ChangeType::Rollback;
        match (change.record.type_, change.operation) {
            (ChangeType::Backup | ChangeType::Restore, _) => {}
            (_, Some(operation)) if operation.planned_for().is_some() => planned = Some(change),
            (_, Some(operation)) => {
                let machines = rollout::Machines::of(operation);
                let left = [machines.in_flight, machines.remaining].concat();
                if operation.is_rollout() && !left.is_empty() {
                    let word = operation.spec.reboot.as_ref().map_or(" on ", |_| " of ");
                    item.extend([word, &abridged(&left, 2)]);
                }
                items.push(item + &when_for(change));
            }
            _ if change.record.is_patch() => {
                patches.push(item);
                if change.state == State::NeedsAction || patch_wait.is_none() {
                    let is_stopped = change.wait.iter().any(|wait| wait.reason.is_obstacle());
                    patch_wait = (is_stopped || change.state == State::NeedsAction)
                        .then(|| when_for(change));
                }
            }
            _ => items.push(item),
        }
    }
    let machines = || group.machines.iter().copied();
    let mut unsent = machines().filter(|m| findings::configuration(m).is_some_and(|f| f.moving));
    if patches.is_empty()
        && (unsent.clone().next().is_some() || machines().any(TalosMachine::waits_for_boot))
    {
        patches.push("configuration changes".to_owned());
    }
    if !patches.is_empty() {
        let time = when(Some(&cluster.metadata), machines().any(awaits_schedule));
        let time = match window::check(cluster, clock.now) {
            _ if let Some(wait) = patch_wait => wait,
            // The agent reports a closed window only after the settle time. An undo of damage passes it.
            Err(closed) if time.is_empty() && unsent.any(|m| m.damage().is_none()) => {
                format!(", with any restarts {}", upgrade::opening(&closed, clock))
            }
            _ => time,
        };
        items.push(abridged(&patches, 2) + &time);
    }
    let plan = findings::upgrade_plan(group);
    if !plan.is_up_to_date() && !is_rolling_back {
        let time = match planned {
            _ if cluster.upgrade_hold().is_some_and(|hold| !hold.continues) => ", held".to_owned(),
            Some(change) => when_for(change),
            None if !plan.blockers.is_empty() || cluster.upgrade_hold().is_some() => {
                ", blocked".to_owned()
            }
            None => when(None, true),
        };
        let reboots =
            (plan.reboots() > 0).then(|| format!(", {}", count(plan.reboots(), "reboot")));
        let targets = targets(cluster, group, &plan).unwrap_or("upgrade".to_owned());
        items.push(format!("{targets}{}{time}", reboots.unwrap_or_default()));
    } else if let Some(change) = planned.filter(|_| !is_rolling_back) {
        items.push(format!(
            "the last checks of the upgrade{}",
            when_for(change)
        ));
    }
    if let more @ 1.. = items.len().saturating_sub(3) {
        items.splice(3.., [format!("and {more} more")]);
    }
    match window::check_windows(cluster, clock.now) {
        _ if !items.is_empty() => items.join("; "),
        Err(closed @ Closed::Until(_)) => format!(
            "nothing planned; window opens {}",
            upgrade::opening(&closed, clock)
        ),
        _ => "nothing planned".to_owned(),
    }
}

/// Describes the whole pending upgrade.
fn targets(cluster: &TalosCluster, group: &Group<'_>, plan: &Plan) -> Option<String> {
    let extensions = extensions::request(cluster, group.machines.iter().copied());
    let each = Component::ALL.into_iter().filter_map(|component| {
        let members = group.machines.iter().filter(|m| may_be_member(m));
        let following = members.filter(|m| cluster.pinned_version(m).is_none());
        let running: Vec<Version> = following
            .filter_map(|m| running_version(m, component)?.parse().ok())
            .collect();
        let mut hops = plan.hops.iter().filter(|hop| hop.component == component);
        let hop = hops.clone().next_back();
        let target = cluster
            .target_version(component)
            .and_then(|target| target.parse().ok())
            .filter(|target| running.iter().any(|version| version != target));
        let to = target.as_ref().or(hop.map(|hop| &hop.to))?.to_string();
        let first = hops.next().filter(|_| target.is_none());
        let from = first
            .map(|hop| &hop.from)
            .or(running.iter().min())
            .map(ToString::to_string);
        let extensions = extensions
            .as_deref()
            .filter(|_| component == Component::Talos);
        Some(describe(component, from.as_deref(), &to, extensions))
    });
    each.reduce(|talos, kubernetes| format!("{talos} and {kubernetes}"))
}

fn last(changes: &[Change<'_>], clock: Clock) -> String {
    let ended = changes.iter().filter(|Change { record, .. }| {
        record.type_ != ChangeType::Backup && record.result != Some(ChangeResult::Unknown)
    });
    let ended = ended.filter_map(|c| Some((c.record.finished_at.as_ref()?, &c.record, c.state)));
    let Some((end, change, state)) = ended.max_by_key(|(end, ..)| *end) else {
        return "no change recorded".to_owned();
    };
    let machines = match (change.done, change.total) {
        (0, _) | (_, ..=1) => String::new(),
        (done, total) if done == total => format!(" on {total} machines"),
        (done, total) => format!(" on {done} of {total} machines"),
    };
    let damage = (state == State::NeedsAction).then_some("needs action");
    let result = damage.or(exception(change));
    let result = result.map(|result| format!(" ({result})"));
    format!(
        "{}{machines}{}, {}",
        title(change),
        result.unwrap_or_default(),
        clock.ago(end)
    )
}

/// The bar of a rollout that has begun.
fn bar<'a>(change: &Change<'a>, group: &Group<'a>, pace: Pace, clock: Clock) -> Option<String> {
    let operation = change.operation.filter(|o| is_active_rollout(o))?;
    let (own, state) = (Progress::whole(operation, group), change.state);
    // In a log, the line must change only when a step ends.
    let left = (state == State::Running && !clock.absolute)
        .then(|| progress::time_left(&own, group, pace, clock));
    let is_alone = group.rollouts().count() == 1;
    let name = (!is_alone).then(|| format!(" ({})", name_of(&operation.metadata)));
    (!own.steps.is_empty() && (own.percent() > 0 || state == State::Running)).then(|| {
        format!(
            "{}, {}{}{}",
            progress::bar(own.percent()),
            progress::tally(&own, group),
            left.unwrap_or_default(),
            name.unwrap_or_default()
        )
    })
}
