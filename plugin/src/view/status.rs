//! Renders `status`: a summary of each cluster and its machines.

mod report;
mod summary;

use anstyle::AnsiColor;
use ichor_api::cluster::{EtcdStatus, RoleCounts};
use ichor_api::conditions::{
    BlockedReason, ClusterReason, READY, REMOVAL, SCHEDULABLE, SchedulableReason, TRANSITIONING,
};
use ichor_api::operation::NodeAction;
use ichor_api::upgrade::Component;
use ichor_api::{ConditionStatus, MachineRole, TalosCluster, TalosMachine, TalosOperation};
use ichor_diagnosis::advice::{self, Advice, Advisor};
use ichor_diagnosis::age::{Clock, seconds_between};
use ichor_diagnosis::objects::member_of;
use ichor_diagnosis::operation::{action, is_between_machines, running_operation, single_machine};
use ichor_diagnosis::progress::{running_version, running_versions};
use ichor_diagnosis::{ETCD_STALE_AFTER, Finding, Group, Subject, findings, reachability};
use ichor_rules::availability::is_off;
use ichor_rules::count::counts_as_approved;
use ichor_rules::etcd::database::{Fullness, percent};
use ichor_text::shell::Command;
use ichor_text::{abridged, count};
use itertools::Itertools as _;

use crate::client::resources::{name_of, node_of};
use crate::plan::judge::lock_line;
use crate::ui::error::ichor;
use crate::ui::format::{Format, add_paragraph, escaped};
use crate::ui::table::Table;
use crate::view::backup::size;
use crate::view::rollout;

pub use self::report::report;

/// The maximum number of issues to show for each cluster.
const MATTERS: usize = 10;
/// While the workers' versions differ, the table lists them all in a cluster of up to this size.
const ROWS: usize = 6;

/// The state of a machine's etcd member, in one word.
pub fn etcd_word(machine: &TalosMachine, etcd: Option<&EtcdStatus>) -> &'static str {
    if machine.spec.role != MachineRole::ControlPlane {
        return "<none>";
    }
    let Some(etcd) = etcd else {
        return "<unknown>";
    };
    let Some(member) = member_of(machine, etcd) else {
        return "<none>";
    };
    let leads = etcd.leader.as_deref() == Some(member.name.as_str()) && !member.name.is_empty();
    match (member.started, member.learner, member.healthy) {
        (false, _, _) => "unstarted",
        (true, true, _) => "learner",
        (true, false, true) if leads => "leader",
        (true, false, true) => "voter",
        (true, false, false) => "unhealthy",
    }
}

fn ready_word(machine: &TalosMachine) -> String {
    match machine.condition(READY) {
        None if !machine.spec.approved => "NotApproved".to_owned(),
        None => "Unknown".to_owned(),
        Some(_) if is_off(machine) => "PoweredOff".to_owned(),
        Some(ready) if ready.status == ConditionStatus::True => "True".to_owned(),
        Some(ready) => ready.reason.to_string(),
    }
}

fn removal_word(machine: &TalosMachine) -> Option<String> {
    let removal = || machine.condition(REMOVAL).map(|c| c.reason.to_string());
    machine
        .is_being_deleted()
        .then(|| removal().unwrap_or_else(|| "Deleting".to_owned()))
}

/// The STATE column of a machine without a running operation.
pub fn state(machine: &TalosMachine) -> String {
    match removal_word(machine) {
        Some(state) => state,
        None if !machine.spec.approved && machine.is(READY) => "NotApproved".to_owned(),
        None if !is_ready(machine) => ready_word(machine),
        None => match machine.unready_control_plane() {
            Some(pods) => pods.reason.to_string(),
            None if findings::damage(machine).is_some() => "NotRecovered".to_owned(),
            None => restriction(machine)
                .map_or("Ready", SchedulableReason::as_str)
                .to_owned(),
        },
    }
}

/// Why the machine's Node accepts no pods for now. A taint is usually permanent, and does not count.
fn restriction(machine: &TalosMachine) -> Option<SchedulableReason> {
    use SchedulableReason::{Cordoned, UnderPressure};
    SchedulableReason::of(machine.condition(SCHEDULABLE)?.reason)
        .filter(|reason| matches!(reason, Cordoned | UnderPressure))
}

/// Whether the machine's Node was cordoned at the agent's last probe.
pub fn is_cordoned(machine: &TalosMachine) -> bool {
    restriction(machine) == Some(SchedulableReason::Cordoned)
}

/// Whether the machine's Node reported a pressure condition at the agent's last probe.
pub fn is_under_pressure(machine: &TalosMachine) -> bool {
    restriction(machine) == Some(SchedulableReason::UnderPressure)
}

fn is_ready(machine: &TalosMachine) -> bool {
    !machine.is_being_deleted() && machine.spec.approved && machine.is(READY)
}

/// Counts the listed machines, because the counts in the cluster's status lag behind them.
fn role_counts(group: &Group<'_>, role: MachineRole) -> RoleCounts {
    let cluster = group.cluster.filter(|_| role == MachineRole::ControlPlane);
    let mut counts = RoleCounts {
        declared: cluster.map(|cluster| cluster.spec.control_plane.count),
        ..RoleCounts::default()
    };
    for machine in &group.machines {
        if machine.spec.role == role && (machine.spec.approved || counts_as_approved(machine)) {
            let ready = machine.is(READY);
            counts.approved += 1;
            counts.healthy += i32::from(ready && machine.unready_control_plane().is_none());
        }
    }
    counts
}

fn counts(group: &Group<'_>, role: MachineRole) -> String {
    let found = role_counts(group, role);
    let numbers = format!("{} approved, {} healthy", found.approved, found.healthy);
    match found.declared {
        Some(declared) => format!("{declared} declared, {numbers}"),
        None => numbers,
    }
}

fn etcd_line(etcd: Option<&EtcdStatus>, clock: Clock) -> String {
    let Some(etcd) = etcd else {
        return "not yet reported by the agent".to_owned();
    };
    let mut parts = vec![
        count(etcd.voters, "voter"),
        format!("{} healthy", etcd.healthy),
    ];
    if etcd.learners > 0 {
        parts.push(count(etcd.learners, "learner"));
    }
    parts.push(match &etcd.leader {
        Some(leader) => format!("leader {leader}"),
        None => "no leader".to_owned(),
    });
    parts.push(if etcd.alarms.is_empty() {
        "no alarms".to_owned()
    } else {
        let mut alarms = etcd.alarms.iter().map(|alarm| {
            let member = etcd.members.iter().find(|m| m.id == alarm.member_id);
            let name = member.map_or(&alarm.member_id, |m| &m.name);
            format!("{name}: {}", alarm.alarm)
        });
        format!("ALARMS: {}", alarms.join("; "))
    });
    let line = parts.join(", ") + &as_of(etcd, clock);
    match etcd.message.as_str() {
        "" => line,
        message => format!("{line}: {message}"),
    }
}

/// Formats the age of the etcd status. Piped output omits it, because every etcd probe would
/// otherwise print a new line.
fn as_of(etcd: &EtcdStatus, clock: Clock) -> String {
    match &etcd.observed_at {
        _ if clock.absolute => String::new(),
        None => " (age unknown)".to_owned(),
        Some(at) if seconds_between(at, clock.now) > ETCD_STALE_AFTER => {
            format!(" (stale: last updated {})", clock.ago(at))
        }
        Some(at) => format!(" (as of {})", clock.ago(at)),
    }
}

fn transition_line(cluster: &TalosCluster, clock: Clock) -> String {
    match cluster.condition(TRANSITIONING) {
        None => "unknown".to_owned(),
        Some(c) if c.status == ConditionStatus::True => format!(
            "{}{}: {}",
            c.reason,
            clock.lasting(Some(&c.last_transition_time)),
            c.message
        ),
        Some(c) if c.status == ConditionStatus::False => "none".to_owned(),
        Some(c) => format!("unknown: {}", c.message),
    }
}

/// Renders the cluster details that help with troubleshooting.
fn details(group: &Group<'_>, cluster: &TalosCluster, clock: Clock) -> Vec<String> {
    let control_planes = counts(group, MachineRole::ControlPlane);
    let workers = counts(group, MachineRole::Worker);
    let etcd = etcd_line(group.etcd(), clock);
    let lock = lock_line(group.status().and_then(|s| s.lock.as_ref()), clock);
    vec![
        format!("Control planes:  {control_planes}"),
        format!("Workers:         {workers}"),
        format!("etcd:            {etcd}"),
        format!("Lock:            {lock}"),
        format!("Transition:      {}", transition_line(cluster, clock)),
    ]
}

/// The size of each etcd database, if `wide` or if one is close to its quota.
fn databases(etcd: &EtcdStatus, here: &str, format: &Format, wide: bool) -> Vec<String> {
    let members = etcd.members.iter();
    let sizes: Vec<_> = members
        .filter_map(|member| Some((&member.name, member.database?)))
        .collect();
    let is_full = sizes
        .iter()
        .any(|(_, database)| Fullness::of(database.size, database.quota) > Fullness::Normal);
    let mut lines = Vec::new();
    // A log would get new lines at each probe.
    if (wide || is_full) && !format.is_log() {
        for (name, database) in sizes {
            let label = if lines.is_empty() {
                "etcd database:"
            } else {
                ""
            };
            let share = percent(database.size, database.quota);
            let share = share.map_or_else(String::new, |share| format!(", {share}% of the quota"));
            lines.push(format!(
                "{label:17}{name}: {} ({} in use){share}",
                size(database.size),
                size(database.size_in_use)
            ));
        }
    }
    if is_full {
        let text = "etcd is close to its quota. For the steps to free space:";
        lines.extend(Advice::run(text, Command::new("kubectl ichor doctor"), here).lines());
    }
    escaped(lines)
}

/// The components of which the machines run several versions.
fn mixed_versions(group: &Group<'_>) -> Vec<Component> {
    Component::ALL
        .into_iter()
        .filter(|component| running_versions(group, *component).len() > 1)
        .collect()
}

/// Builds the table of `machines`. `wide` adds more columns.
fn machine_table(
    group: &Group<'_>,
    machines: &[&TalosMachine],
    format: &Format,
    wide: bool,
) -> Table {
    const SHORT: [&str; 7] = ["NAME", "ROLE", "STATE", "ETCD", "AGE", "ADDRESS", "NODE"];
    const WIDE: [&str; 4] = ["MEMBER", "TALOS", "KUBERNETES", "HARDWARE"];
    let mixed = if wide {
        Vec::new()
    } else {
        mixed_versions(group)
    };
    let versions = mixed.iter().map(|component| match component {
        Component::Talos => "TALOS",
        Component::Kubernetes => "KUBERNETES",
    });
    let mut headers = [&SHORT[..], if wide { &WIDE } else { &[] }].concat();
    headers.splice(3..3, versions);
    let mut table = Table::new(headers);
    for machine in machines {
        let mut state = match running_operation(machine, group) {
            Some(operation) if !machine.is_being_deleted() => {
                operation_words(operation).0.to_owned()
            }
            _ => state(machine),
        };
        if is_cordoned(machine) && state != SchedulableReason::Cordoned.as_str() {
            state.push_str(",Cordoned");
        }
        let version = |component| {
            running_version(machine, component)
                .unwrap_or_default()
                .to_owned()
        };
        let created = machine.metadata.creation_timestamp.as_ref();
        let mut row = vec![
            name_of(&machine.metadata).to_owned(),
            machine.spec.role.as_str().to_owned(),
            state,
            etcd_word(machine, group.etcd()).to_owned(),
            format.clock.age(created),
            machine.spec.address.clone(),
            node_of(machine).unwrap_or_default(),
        ];
        row.splice(3..3, mixed.iter().copied().map(version));
        if wide {
            let identity = machine.identity();
            row.extend([
                identity.etcd_member_id.unwrap_or_default(),
                version(Component::Talos),
                version(Component::Kubernetes),
                identity.hardware_uuid.unwrap_or_default(),
            ]);
        }
        table.row(row);
    }
    table
}

/// Summarizes the cluster's state in one line.
fn verdict(group: &Group<'_>, matters: &[Finding<'_>], format: &Format) -> String {
    let name = group.title(&format.given);
    let told =
        |colour, word: &str, rest: &str| format.headline(colour, &format!("{name}: {word}"), rest);
    let Some(cluster) = group.cluster else {
        let rest = ": the agent does not manage these machines.";
        return told(AnsiColor::Red, "TALOSCLUSTER NOT FOUND", rest);
    };
    let of_role = |role| {
        let all = group
            .machines
            .iter()
            .filter(|m| m.spec.role == role && m.spec.approved);
        let ready = all.clone().filter(|m| is_ready(m)).count();
        let plural = if all.clone().count() == 1 { "" } else { "s" };
        match all.count() {
            all if all == ready => format!("{all} {role}{plural}"),
            all => format!("{ready} of {all} {role}{plural}"),
        }
    };
    let size = format!(
        "{}, {}",
        of_role(MachineRole::ControlPlane),
        of_role(MachineRole::Worker)
    );
    if let Some(since) = group.agents_silence(format.clock) {
        let word = format!("NO CONTACT WITH THE AGENT{since}");
        return told(AnsiColor::Red, &word, ". The information below is stale.");
    }
    let is_unchecked = |m: &&TalosMachine| m.spec.approved && m.condition(READY).is_none();
    let is_adopting = matters.is_empty()
        && !group.machines.iter().any(|m| is_ready(m))
        && group.machines.iter().any(is_unchecked);
    if cluster.status.is_none() || is_adopting {
        let rest = ": waiting for the agent's first report.";
        return told(AnsiColor::Yellow, "new", rest);
    }
    if reachability::is_site_cut_off(group) {
        let rest = ": the agent cannot reach any machine, so the state of etcd is unknown.";
        return told(AnsiColor::Red, "UNREACHABLE", rest);
    }
    if let Some(rest) = without_quorum(group, matters) {
        return told(AnsiColor::Red, "NO QUORUM", &rest);
    }
    let (of_cluster, of_machines): (Vec<_>, Vec<_>) = matters
        .iter()
        .filter(|matter| matter.needs_action(group))
        .partition(|matter| matches!(matter.subject, Subject::Cluster));
    let mut names: Vec<&str> = of_machines.iter().map(|m| m.name.as_str()).collect();
    if names.is_empty() {
        names.extend(of_cluster.iter().map(|m| m.wait.reason.as_str()));
    }
    let names = names.into_iter().unique().collect_vec();
    let quorum = if reachability::are_most_cut_off(group.machines.iter().copied()) {
        ". The agent cannot reach most machines, although their Nodes are Ready".to_owned()
    } else if let Some(running) =
        reachability::cut_off_control_plane(group).filter(|m| running_operation(m, group).is_none())
    {
        format!(
            ". The agent cannot check the etcd member of {}",
            name_of(&running.metadata)
        )
    } else {
        still_has_quorum(group.etcd())
    };
    if !names.is_empty() {
        let rest = format!(": {}{quorum}", abridged(&names, 3));
        return told(AnsiColor::Yellow, "needs action", &rest);
    }
    if let Some(damaged) = matters.iter().find(|matter| matter.is_urgent(group)) {
        let rest = format!(": {} has not recovered yet{quorum}", damaged.name);
        told(AnsiColor::Yellow, "waiting", &rest)
    } else if let Some(activity) = activity(group) {
        told(AnsiColor::Green, &activity, &quorum)
    } else if let Some(machine) = group
        .machines
        .iter()
        .find(|m| m.is(ichor_api::conditions::TRIAL_UNHEALTHY))
    {
        let rest = format!(
            ": {} has not passed its checks{quorum}",
            name_of(&machine.metadata)
        );
        told(AnsiColor::Yellow, "trying a patch", &rest)
    } else {
        let rollout = unfinished_rollout(group, format.clock).unwrap_or_default();
        told(AnsiColor::Green, "healthy", &format!(", {size}{rollout}"))
    }
}

/// Mentions a rollout while none of its machines is in flight.
fn unfinished_rollout(group: &Group<'_>, clock: Clock) -> Option<String> {
    let operation = group.rollouts().next()?;
    let change = group.change_of(operation, clock.now)?;
    let state = change.state.as_str().to_lowercase();
    Some(format!("; {} {state}", action(operation)))
}

/// The STATE column and the verb for a running operation.
fn operation_words(operation: &TalosOperation) -> (&'static str, &'static str) {
    match &operation.spec.node {
        Some(node) if node.action == NodeAction::Shutdown => ("ShuttingDown", "shutting down"),
        Some(node) if node.action == NodeAction::Reset => ("Resetting", "resetting"),
        None if operation.spec.upgrade.is_some() => ("Upgrading", "upgrading"),
        None if operation.spec.rollback.is_some() => ("RollingBack", "rolling back"),
        _ => ("Rebooting", "rebooting"),
    }
}

/// The running operation and its machines in flight.
fn activity(group: &Group<'_>) -> Option<String> {
    let operation = group
        .machines
        .iter()
        .find_map(|m| running_operation(m, group))?;
    let names = match single_machine(operation) {
        Some(machine) => vec![machine],
        None => rollout::Machines::of(operation).in_flight,
    };
    let (_, verb) = operation_words(operation);
    Some(format!("{verb} {}", abridged(&names, 3)))
}

/// Describes how many more voter failures etcd tolerates, if a voter is unhealthy.
fn still_has_quorum(etcd: Option<&EtcdStatus>) -> String {
    let Some(etcd) = etcd.filter(|etcd| etcd.healthy < etcd.voters && etcd.leader.is_some()) else {
        return String::new();
    };
    let more = match etcd.healthy - (etcd.voters / 2 + 1) {
        ..=0 => "another failure would lose quorum".to_owned(),
        more => format!("etcd tolerates {}", count(more, "more failure")),
    };
    let (healthy, voters) = (etcd.healthy, etcd.voters);
    format!(". {healthy} of {voters} etcd voters are healthy; {more}")
}

/// Reports lost etcd quorum, and how to restore it.
fn without_quorum(group: &Group<'_>, matters: &[Finding<'_>]) -> Option<String> {
    if reachability::cut_off_control_plane(group).is_some() {
        return None;
    }
    let says = |reason: ClusterReason| {
        let mut matters = matters.iter();
        matters.any(|m| matches!(m.subject, Subject::Cluster) && m.wait.reason == reason)
    };
    let all = group.control_planes().count();
    let silent = advice::silent(group);
    let answering = all.saturating_sub(silent.len());
    let lost = says(ClusterReason::QuorumLost)
        || (says(ClusterReason::EtcdUnreachable) && answering <= all / 2);
    let back = if silent.is_empty() {
        "Check etcd and its peer port 2380 before you restore a snapshot".to_owned()
    } else if let needed @ 2.. = (all / 2 + 1).saturating_sub(answering) {
        format!("Bring {needed} of {} back online", silent.join(", "))
    } else {
        format!("Bring {} back online", silent.join(" or "))
    };
    lost.then(|| {
        format!(
            ": {answering} of {} reachable. {back}.",
            count(all, "control plane")
        )
    })
}

/// Renders each group: the summary, the issues, the machines, and the commands to run next.
pub fn lines(groups: &[Group<'_>], format: &Format, wide: bool) -> Vec<String> {
    let mut lines = Vec::new();
    let mut trouble_in: Vec<&str> = Vec::new();
    let mut is_agent_silent = false;
    for group in groups {
        if !lines.is_empty() {
            lines.push(String::new());
        }
        let mut all = findings::all(group, format.clock);
        // The first line reports a silent agent.
        all.retain(|matter| !matches!(matter.subject, Subject::Agent));
        let mut matters = findings::merged(&all, group);
        // The progress bar already shows the rollout.
        matters.retain(|m| {
            !matches!(m.subject, Subject::Operation(o) if is_between_machines(o))
                || m.is_urgent(group)
        });
        // A log would call the cluster healthy again after each machine of a rollout.
        let is_filler = format.is_log()
            && group.operations.iter().any(|o| is_between_machines(o))
            && !matters.iter().any(|matter| matter.needs_action(group));
        if !is_filler {
            lines.push(verdict(group, &matters, format));
        }
        lines.extend(summary::lines(group, &matters, format.clock, wide));
        let silent = group.agents_silence(format.clock).is_some();
        is_agent_silent |= silent;
        if silent || matters.iter().any(|matter| matter.is_urgent(group)) {
            trouble_in.push(group.namespace);
        }
        let here = format.given.at(group.namespace);
        if findings::restore_hold(group).is_some() {
            let resume = ichor("resume", format_args!("tcl/{}", group.name));
            lines.push(format!(
                "Cancel any unwanted work, then let the rest run: {resume}{here}"
            ));
        }
        if wide && let Some(cluster) = group.cluster {
            add_paragraph(&mut lines, escaped(details(group, cluster, format.clock)));
        }
        if let Some(etcd) = group.etcd() {
            lines.extend(databases(etcd, &here, format, wide));
        }
        let mut workers = Group::default();
        workers
            .machines
            .extend(group.machines.iter().filter(|m| !m.is_control_plane()));
        let lists_all =
            wide || (group.machines.len() <= ROWS && !mixed_versions(&workers).is_empty());
        let is_quiet = |machine: &&TalosMachine| {
            let name = name_of(&machine.metadata);
            !lists_all
                && machine.spec.role == MachineRole::Worker
                && is_ready(machine)
                && restriction(machine).is_none()
                && !all.iter().any(|matter| {
                    matter.name == name
                        && (matter.needs_action(group)
                            || !matches!(matter.subject, Subject::Configuration(_)))
                })
        };
        let (quiet, telling): (Vec<_>, Vec<_>) = group.machines.iter().partition(|m| is_quiet(m));
        if !telling.is_empty() {
            let table = machine_table(group, &telling, format, wide);
            let fit = if wide { Table::folded } else { Table::fitting };
            add_paragraph(&mut lines, fit(&table, format.width));
        }
        match quiet.as_slice() {
            [] => {}
            [one] => lines.push(format!("{} is a healthy worker.", name_of(&one.metadata))),
            all => lines.push(format!("{} workers are healthy.", all.len())),
        }
        let step = first_step(&matters, group, format);
        add_paragraph(&mut lines, step.into_iter().flat_map(Advice::lines));
    }
    if trouble_in.is_empty() {
        let waits = |group: &Group<'_>| {
            let roles = [MachineRole::ControlPlane, MachineRole::Worker];
            let machine = roles
                .iter()
                .find_map(|role| advice::pending(*role, group))?;
            Some(Advisor::new(group, format.into()).approve(machine).lines())
        };
        if let Some(told) = groups.iter().find_map(waits) {
            add_paragraph(&mut lines, told);
        }
    }
    trouble_in.dedup();
    let command = match trouble_in.as_slice() {
        [] => return lines,
        _ if is_agent_silent => format!("  kubectl ichor doctor{}", format.given.flags()),
        [one] => format!("  kubectl ichor why{}", format.given.at(one)),
        _ => format!("  kubectl ichor why -A{}", format.given.flags()),
    };
    if lines
        .last()
        .is_none_or(|line| !line.starts_with("  kubectl"))
    {
        lines.push(String::new());
    }
    lines.extend(["For causes and fixes:".to_owned(), command]);
    lines
}

/// The first step that `why` advises, unless the summary already has it.
fn first_step(matters: &[Finding<'_>], group: &Group<'_>, format: &Format) -> Option<Advice> {
    let first = matters.iter().find(|matter| matter.is_urgent(group))?;
    // Only `why` reads the storage, and so knows whether the data can be moved instead of lost.
    let needs_storage = first.wait.reason == BlockedReason::LocalData;
    if needs_storage || first.is_held(group) || group.agents_silence(format.clock).is_some() {
        return None;
    }
    let is_why = |command: &String| command.starts_with("kubectl ichor why");
    let advice = advice::of(first, group, format).first();
    advice.filter(|advice| !advice.command.iter().any(is_why))
}
