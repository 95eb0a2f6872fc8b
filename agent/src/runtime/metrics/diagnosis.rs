//! Exports the findings that make `kubectl ichor why` exit with 4, and the versions, progress,
//! restarts and window that `kubectl ichor status` shows.

use std::fmt;

use ichor_api::history::ChangeRecord;
use ichor_api::upgrade::Component;
use ichor_diagnosis::age::Clock;
use ichor_diagnosis::change::{Change, title};
use ichor_diagnosis::objects::{is_active_rollout, name_of};
use ichor_diagnosis::progress::{Progress, running_versions};
use ichor_diagnosis::{Group, findings, group_all, restarts};
use ichor_schedule::window::{Closed, check_windows};
use prometheus_client::encoding::DescriptorEncoder;

use super::objects::{self, Label, count};
use crate::runtime::context::{Cache, in_order};
use crate::runtime::table::locked;
use crate::runtime::time;

pub(super) fn encode(encoder: &mut DescriptorEncoder<'_>, cache: &Cache) -> fmt::Result {
    let clusters = in_order(&cache.clusters);
    let machines = in_order(&cache.machines);
    let operations = in_order(&cache.operations);
    let patches = locked(&cache.blocked_patches).clone();
    let mut groups = group_all(
        clusters.iter().map(AsRef::as_ref),
        machines.iter().map(AsRef::as_ref),
        operations.iter().map(AsRef::as_ref),
        None,
    );

    for group in &mut groups {
        group.patches = &patches;
    }
    for (name, help, read) in OF_GROUPS {
        objects::encode(encoder, (name, help), &groups, of_group, read)?;
    }
    let all = locked(&cache.finished_changes);
    let read = |group: &Group<'_>| -> Vec<_> {
        let changes = group.cluster.and_then(|c| all.get(&c.metadata.uid));
        changes.into_iter().flatten().rev().map(finished).collect()
    };
    objects::encode(encoder, FINISHED, &groups, of_group, read)
}

fn of_group(group: &Group<'_>) -> Labels {
    vec![
        ("namespace", group.namespace.to_owned()),
        ("cluster", group.name.to_owned()),
    ]
}

const FINISHED: (&str, &str) = (
    "change_finished_timestamp_seconds",
    "Unix time at which each of the cluster's last ten changes ended, with its title and result as in kubectl ichor history",
);

fn finished(change: &ChangeRecord) -> (i64, Labels) {
    let result = change.result.map(|r| r.to_string()).unwrap_or_default();
    let labels = vec![
        ("type", change.type_.to_string()),
        // The encoder does not escape label values.
        ("change", title(change).replace(['"', '\\', '\n'], " ")),
        ("result", result),
    ];
    let end = change.finished_at.as_ref().map_or(0, |at| at.0.as_second());
    (end, labels)
}

type Labels = Vec<Label>;
type OfGroup = fn(&Group<'_>) -> Vec<(i64, Labels)>;

const OF_GROUPS: [(&str, &str, OfGroup); 5] = [
    (
        "needs_action",
        "1 for each finding of kubectl ichor why that needs action; otherwise absent",
        needing_action,
    ),
    (
        "machines_by_version",
        "Machines that run a version of Talos or of the kubelet",
        versions,
    ),
    (
        "rollout_progress_percent",
        "The finished share of a whole upgrade, a rollback or a rolling reboot that has not ended. The state is Running, Waiting, Paused or NeedsAction",
        rollouts,
    ),
    (
        "next_window_timestamp_seconds",
        "Unix time at which the next maintenance window opens, or 0 while one is open; absent without valid windows",
        window,
    ),
    (
        "node_restarting",
        "1 for each Node that Ichor is draining, rebooting or restarting a service on, until that work ends or needs action; otherwise absent",
        restarting,
    ),
];

fn needing_action(group: &Group<'_>) -> Vec<(i64, Labels)> {
    let all = findings::all(group, Clock::relative(time::now())).into_iter();
    let labeled = all.filter(|f| f.needs_action(group)).map(|finding| {
        let labels = vec![
            ("kind", finding.subject.kind().to_owned()),
            ("name", finding.name),
            ("reason", finding.wait.reason.to_string()),
        ];
        (1, labels)
    });
    labeled.collect()
}

fn versions(group: &Group<'_>) -> Vec<(i64, Labels)> {
    let mut readings = Vec::new();
    for component in Component::ALL {
        for (version, machines) in running_versions(group, component) {
            let labels = vec![
                ("component", component.to_string()),
                ("version", version.to_string()),
            ];
            readings.push((count(machines), labels));
        }
    }
    readings
}

fn rollouts(group: &Group<'_>) -> Vec<(i64, Labels)> {
    let rollout = |change: Change<'_>| {
        let operation = change.operation.filter(|o| is_active_rollout(o))?;
        let labels = vec![
            ("operation", change.record.name),
            ("state", format!("{:?}", change.state)),
        ];
        Some((count(Progress::whole(operation, group).percent()), labels))
    };
    group
        .changes(time::now())
        .into_iter()
        .filter_map(rollout)
        .collect()
}

fn window(group: &Group<'_>) -> Vec<(i64, Labels)> {
    let cluster = group
        .cluster
        .filter(|cluster| !cluster.rollout().windows.is_empty());
    match cluster.map(|cluster| check_windows(cluster, time::now())) {
        Some(Ok(())) => vec![(0, Vec::new())],
        Some(Err(Closed::Until(next))) => vec![(next.timestamp().as_second(), Vec::new())],
        _ => Vec::new(),
    }
}

fn restarting(group: &Group<'_>) -> Vec<(i64, Labels)> {
    let named = restarts::expected(group).into_iter().filter_map(|machine| {
        let name = name_of(&machine.metadata).to_owned();
        let labels = vec![("machine", name), ("node", machine.identity().node_name?)];
        Some((1, labels))
    });
    named.collect()
}
