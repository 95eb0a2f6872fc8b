//! Tests the views with fixed objects at a fixed time.

mod suggestions;

use ichor_api::cluster::{
    AbandonedRemoval, AlarmKind, EtcdAlarm, LockStatus, NotWiped, RemovalOutcome, RemovalRecord,
    RoleCounts,
};
use ichor_api::common::set_condition;
use ichor_api::conditions::{CONFIG_APPLIED, HEALTHY, READY, TRANSITIONING};
use ichor_api::machine::{BudgetStatus, DrainPodStatus, DrainStatus, RemovalStepStatus};
use ichor_api::{ConditionStatus, TalosCluster, TalosMachine, TalosOperation};
use ichor_diagnosis::{advice, findings};
use serde_json::json;

use super::{drain, history, removal, status, why};
use crate::testing::{
    ago, clock, cluster, control_plane, deleted, format, removal_condition, worker,
};
use crate::ui::format::Format;

fn joined(lines: &[String]) -> String {
    lines.join("\n")
}

/// Renders a machine's status when no other objects can be read.
fn story(machine: &TalosMachine) -> Vec<String> {
    let groups = ichor_diagnosis::group(None, [machine], None);
    removal::lines(machine, &groups[0], &format())
}

fn drain_text(machine: &TalosMachine) -> String {
    let groups = ichor_diagnosis::group(None, [machine], None);
    joined(&drain::lines(machine, &groups[0], &format()))
}

/// A busy cluster: cp-1 is draining, cp-4 has joined, and worker-2 is unreachable.
fn busy() -> (TalosCluster, Vec<TalosMachine>) {
    let names = ["cp-2", "cp-1", "cp-3", "cp-4"];
    let mut cluster = cluster(&names);
    let status = cluster.status.as_mut().unwrap();
    status.workers = Some(RoleCounts {
        declared: None,
        approved: 2,
        healthy: 1,
    });
    status.lock = Some(LockStatus {
        holder: "0f7d".into(),
        operation: "removal of TalosMachine cp-1".into(),
        since: Some(ago(185)),
        until: None,
    });
    let set = |conditions: &mut Vec<_>, type_, state, reason: &str, message: &str| {
        set_condition(
            conditions,
            type_,
            state,
            ichor_api::reason::Reason::named(reason),
            message,
            None,
            ago(240).0,
        );
    };
    set(
        &mut status.conditions,
        TRANSITIONING,
        ConditionStatus::True,
        "EvenControlPlaneCount",
        "4 control planes are approved, an even number",
    );
    set(
        &mut status.conditions,
        HEALTHY,
        ConditionStatus::False,
        "AbandonedRemoval",
        "the removal of cp-0 was abandoned",
    );
    status.not_wiped.push(NotWiped {
        machine: "worker-9".into(),
        hardware_uuid: "4c4c4544-0051".into(),
        address: "192.0.2.9".into(),
        since: Some(ago(90_000)),
        seen_again_at: Some(ago(60)),
    });
    status.abandoned.push(AbandonedRemoval {
        machine: "cp-0".into(),
        step: "Drain".into(),
        node: Some("cp-0".into()),
        hardware_uuid: Some("4c4c4544-0052".into()),
        since: Some(ago(7200)),
        message: "see whether it is still a member".into(),
        ..AbandonedRemoval::default()
    });
    let mut leaving = deleted(control_plane("cp-1"));
    removal_condition(
        &mut leaving,
        ConditionStatus::False,
        "DrainFailed",
        "pod default/web-1 is blocked by PodDisruptionBudget web (allows 0; 3 healthy, 3 needed)",
    );
    let mut away = worker("worker-2");
    set(
        &mut away.status.as_mut().unwrap().conditions,
        READY,
        ConditionStatus::False,
        "NodeUnreachable",
        "the Talos API is unreachable at 192.0.2.1:50000",
    );
    let mut machines = vec![worker("worker-10"), away, leaving];
    machines.extend(["cp-2", "cp-3", "cp-4"].map(control_plane));
    (cluster, machines)
}

#[test]
fn busy_cluster_status_fits_each_width() {
    let (cluster, machines) = busy();
    let clusters = [cluster];
    let groups = ichor_diagnosis::group(&clusters, &machines, None);
    let at = |width, colour| Format {
        width: Some(width),
        colour,
        ..format()
    };
    for width in [80, 120, 200] {
        let lines = status::lines(&groups, &at(width, false), false);
        let text = ichor_text::wrap::wrap(&joined(&lines), width);
        assert!(
            text.lines().all(|line| line.chars().count() <= width),
            "{text}"
        );
        insta::assert_snapshot!(text);
    }
    let coloured = joined(&status::lines(&groups, &at(80, true), false));
    assert!(
        coloured.starts_with("\u{1b}[1m\u{1b}[33mdemo: needs action\u{1b}[0m"),
        "{coloured:?}"
    );
}

#[test]
fn healthy_workers_take_one_line_however_many_there_are() {
    let names = ["cp-1", "cp-2", "cp-3"];
    for workers in [1, 47, 997] {
        let clusters = [cluster(&names)];
        let mut machines = names.map(control_plane).to_vec();
        machines.extend((1..=workers).map(|n| worker(&format!("worker-{n}"))));
        let groups = ichor_diagnosis::group(&clusters, &machines, None);
        let lines = status::lines(&groups, &format(), false);
        assert_eq!(lines.len(), 11, "{lines:#?}");
        assert!(
            lines[0].starts_with("demo: healthy, 3 control planes, "),
            "{lines:#?}"
        );
    }
}

#[test]
fn first_line_reports_the_most_severe_problem() {
    type Change = fn(&mut TalosCluster, &mut Vec<TalosMachine>);
    let names = ["cp-1", "cp-2", "cp-3"];
    let silent = |machine: &mut TalosMachine| {
        let conditions = &mut machine.status.as_mut().unwrap().conditions;
        let status = ConditionStatus::False;
        set_condition(
            conditions,
            READY,
            status,
            ichor_api::reason::Reason::NodeUnreachable,
            "",
            None,
            ago(60).0,
        );
    };
    let without_etcd = |cluster: &mut TalosCluster| {
        let conditions = &mut cluster.status.as_mut().unwrap().conditions;
        let status = ConditionStatus::False;
        set_condition(
            conditions,
            READY,
            status,
            ichor_api::reason::Reason::EtcdUnreachable,
            "",
            None,
            ago(60).0,
        );
    };
    let first = |change: &dyn Fn(&mut TalosCluster, &mut Vec<TalosMachine>)| {
        let (mut cluster, mut machines) = (cluster(&names), names.map(control_plane).to_vec());
        change(&mut cluster, &mut machines);
        let clusters = [cluster];
        let groups = ichor_diagnosis::group(&clusters, &machines, None);
        status::lines(&groups, &format(), false).swap_remove(0)
    };
    let one_down = first(&|_, machines| silent(&mut machines[0]));
    let two_down = first(&|cluster, machines| {
        without_etcd(cluster);
        machines[1..].iter_mut().for_each(silent);
    });
    let old: Change = |cluster, _| {
        let etcd = cluster.status.as_mut().unwrap().etcd.as_mut();
        etcd.unwrap().observed_at = Some(ago(240));
    };
    let remote = first(&|cluster, machines| {
        *cluster = {
            let mut remote = serde_json::json!(cluster);
            remote["spec"]["kubernetes"]["credentialsSecretRef"]["name"] = "site".into();
            serde_json::from_value(remote).unwrap()
        };
        without_etcd(cluster);
        machines.iter_mut().for_each(silent);
    });
    assert!(remote.starts_with("demo: UNREACHABLE"), "{remote}");
    insta::assert_snapshot!(joined(&[one_down, two_down, first(&old)]));
}

#[test]
fn problem_shared_by_all_machines_is_reported_once() {
    let names = ["cp-1", "cp-2", "cp-3"];
    let (mut cluster, mut machines) = (cluster(&names), names.map(control_plane));
    let all = machines
        .iter_mut()
        .filter_map(|machine| machine.status.as_mut());
    let all = all.map(|status| &mut status.conditions);
    let status = cluster.status.as_mut().unwrap();
    for conditions in all.chain([&mut status.conditions]) {
        let status = ConditionStatus::False;
        let (reason, why) = ("CredentialsInvalid", "the talosconfig has expired");
        set_condition(
            conditions,
            READY,
            status,
            ichor_api::reason::Reason::named(reason),
            why,
            None,
            ago(60).0,
        );
    }
    let clusters = [cluster];
    let groups = ichor_diagnosis::group(&clusters, &machines, None);
    let said = joined(&status::lines(&groups, &format(), false));
    assert_eq!(said.matches("has expired").count(), 1, "{said}");
    assert!(
        said.starts_with("demo: needs action: CredentialsInvalid\n"),
        "{said}"
    );
}

#[test]
fn why_shows_a_cause_and_a_command_for_each_issue() {
    let (cluster, machines) = busy();
    let clusters = [cluster];
    let groups = ichor_diagnosis::group(&clusters, &machines, None);
    let explained = findings::matters(&groups[0]).into_iter().map(|matter| {
        let advice = advice::of(&matter, &groups[0], &format());
        (matter, advice)
    });
    let told = why::paragraphs(&explained.collect::<Vec<_>>(), &format()).join(&String::new());
    insta::assert_snapshot!(joined(&told));
}

#[test]
fn a_control_plane_that_etcd_no_longer_lists_must_be_wiped_before_it_returns() {
    let mut machine = control_plane("cp-3");
    let status = machine.status.as_mut().unwrap();
    status.identity.get_or_insert_default().etcd_member_id = Some("c3".into());
    set_condition(
        &mut status.conditions,
        READY,
        ConditionStatus::False,
        ichor_api::reason::Reason::NodeUnreachable,
        "no response",
        None,
        ago(240).0,
    );
    for (members, warns) in [(&["cp-1", "cp-2", "cp-3"][..], false), (&["cp-1"], true)] {
        let clusters = [cluster(members)];
        let groups = ichor_diagnosis::group(&clusters, [&machine], None);
        let explained = findings::matters(&groups[0]).into_iter().map(|matter| {
            let advice = advice::of(&matter, &groups[0], &format());
            (matter, advice)
        });
        let text = joined(&why::paragraphs(&explained.collect::<Vec<_>>(), &format()).concat());
        assert_eq!(text.contains("undo the restore"), warns, "{text}");
    }
}

#[test]
fn foreign_finalizer_is_named() {
    let mut machine = deleted(control_plane("cp-1"));
    machine.metadata.finalizers = Some(vec!["example.com/never".into()]);
    let groups = ichor_diagnosis::group(None, [&machine], None);
    let found = findings::matters(&groups[0]);
    assert!(found[0].cause().contains("example.com/never"));
    let command = advice::of(&found[0], &groups[0], &format()).command;
    let expected = r#"kubectl patch tm cp-1 --type merge -p '{"metadata":{"finalizers":null}}'"#;
    assert_eq!(command.as_deref(), Some(expected));
}

#[test]
fn wide_status_of_a_healthy_cluster() {
    let names = ["cp-1", "cp-2", "cp-3"];
    let clusters = [cluster(&names)];
    let machines = names.map(control_plane);
    let groups = ichor_diagnosis::group(&clusters, &machines, Some("demo"));
    insta::assert_snapshot!(joined(&status::lines(&groups, &format(), true)));
}

#[test]
fn wide_status_moves_columns_below_their_row_on_a_narrow_terminal() {
    let clusters = [cluster(&["cp-1"])];
    let machines = [control_plane("cp-1")];
    let groups = ichor_diagnosis::group(&clusters, &machines, Some("demo"));
    let narrow = Format {
        width: Some(30),
        ..format()
    };
    let lines = status::lines(&groups, &narrow, true);
    let header = lines.iter().find(|line| line.starts_with("NAME")).unwrap();
    assert!(header.len() <= 30, "{header}");
    assert!(joined(&lines).contains("address: 192.0.2.1"), "{lines:?}");
}

#[test]
fn status_reports_unhealthy_etcd() {
    let names = ["cp-1", "cp-2", "cp-3"];
    let mut cluster = cluster(&names);
    let etcd = cluster.status.as_mut().unwrap().etcd.as_mut().unwrap();
    etcd.leader = None;
    etcd.healthy = 1;
    etcd.learners = 1;
    etcd.alarms = vec![EtcdAlarm {
        member_id: etcd.members[1].id.clone(),
        alarm: AlarmKind::NoSpace,
    }];
    etcd.message = "no node reports a leader".into();
    etcd.observed_at = Some(ago(200));
    etcd.members[0].learner = true;
    etcd.members[1].healthy = false;
    etcd.members[2].started = false;
    let clusters = [cluster];
    let machines = names.map(control_plane);
    let groups = ichor_diagnosis::group(&clusters, &machines, None);
    insta::assert_snapshot!(joined(&status::lines(&groups, &format(), false)));
}

#[test]
fn status_shows_the_size_of_etcd_when_it_nears_the_quota() {
    let shown = |mebibytes: i64, format: &Format, wide| {
        let mut cluster = cluster(&["cp-1"]);
        let etcd = cluster.status.as_mut().unwrap().etcd.as_mut().unwrap();
        etcd.members[0].database = Some(ichor_api::cluster::EtcdDatabase {
            size: mebibytes << 20,
            size_in_use: 100 << 20,
            quota: Some(1000 << 20),
        });
        let groups = ichor_diagnosis::group([&cluster], [], None);
        let text = joined(&status::lines(&groups, format, wide));
        let sizes = format!("cp-1: {mebibytes}Mi (100Mi in use), {}%", mebibytes / 10);
        (text.contains(&sizes), text.contains("close to its quota"))
    };
    let log = Format {
        clock: clock().for_lines(),
        ..format()
    };
    assert_eq!(shown(200, &format(), false), (false, false));
    assert_eq!(shown(200, &format(), true), (true, false));
    assert_eq!(shown(750, &format(), false), (true, true));
    assert_eq!(shown(750, &log, true), (false, true));
}

#[test]
fn a_log_gets_no_filler_between_the_machines_of_a_rollout() {
    let names = ["cp-1", "cp-2", "cp-3"];
    let (cluster, machines) = (cluster(&names), names.map(control_plane));
    let filler = "checking the remaining machines";
    let operation: TalosOperation = serde_json::from_value(json!({
        "metadata": {"name": "rolling", "namespace": "default", "creationTimestamp": ago(9)},
        "spec": {"clusterRef": {"name": "demo"}, "reboot": {"target": {"role": "controlplane"}}},
        "status": {
            "phase": "Running", "message": filler,
            "conditions": [{"type": "Progressing", "status": "True", "reason": "Running", "message": filler, "lastTransitionTime": ago(1)}],
            "machines": [{"name": "cp-1", "phase": "Complete", "message": "rebooted"}, {"name": "cp-2", "phase": "Pending"}],
        },
    }))
    .unwrap();
    let log = Format {
        clock: clock().for_lines(),
        ..format()
    };
    let groups = ichor_diagnosis::group_all([&cluster], &machines, [&operation], None);
    let text = joined(&status::lines(&groups, &log, false));
    assert!(
        text.starts_with("Versions:")
            && text.contains("] 50%, 1 of 2 machines done")
            && !text.contains(filler),
        "{text}"
    );
    assert_eq!(
        crate::view::progress::Display::default().lines(
            &operation,
            &ichor_diagnosis::progress::Progress::of(&operation, &groups[0]),
            &groups[0],
            &log
        ),
        ["demo: reboot requested", "[ 50%] cp-1: reboot done"]
    );

    let mut starting = operation;
    starting.status.as_mut().unwrap().conditions[0].reason = ichor_api::reason::Reason::Pending;
    assert_eq!(crate::view::rollout::own_message(&starting), None);
}

#[test]
fn machines_of_a_missing_cluster_are_shown() {
    let machines = [control_plane("cp-1")];
    let groups = ichor_diagnosis::group(&[], &machines, None);
    insta::assert_snapshot!(joined(&status::lines(&groups, &format(), false)));
}

#[test]
fn control_planes_sort_first_and_names_sort_numerically() {
    let machines = ["cp-10", "cp-9", "cp-1"].map(control_plane);
    let mut all = vec![worker("a-1")];
    all.extend(machines);
    let groups = ichor_diagnosis::group(&[], &all, None);
    let names: Vec<_> = groups[0]
        .machines
        .iter()
        .map(|m| m.metadata.name.clone().unwrap())
        .collect();
    assert_eq!(names, ["cp-1", "cp-9", "cp-10", "a-1"]);
}

#[test]
fn piped_output_does_not_change_as_time_passes() {
    let (cluster, machines) = busy();
    let clusters = [cluster];
    let groups = ichor_diagnosis::group(&clusters, &machines, None);
    let at = |seconds| {
        let later = crate::testing::now() + k8s_openapi::jiff::SignedDuration::from_secs(seconds);
        let clock = ichor_diagnosis::age::Clock::relative(later).for_lines();
        status::lines(&groups, &Format { clock, ..format() }, false)
    };
    assert_eq!(at(0), at(60));
}

#[test]
fn status_serializes_to_json() {
    let (cluster, machines) = busy();
    let clusters = [cluster];
    let groups = ichor_diagnosis::group(&clusters, &machines, None);
    let text =
        serde_json::to_string_pretty(&status::report(&groups, crate::testing::clock())).unwrap();
    insta::assert_snapshot!(text);
}

fn draining() -> TalosMachine {
    let mut machine = deleted(control_plane("cp-1"));
    removal_condition(
        &mut machine,
        ConditionStatus::True,
        "Drain",
        "draining Node cp-1",
    );
    let pod =
        |name: &str, reason: &str, budget: Option<BudgetStatus>, message: &str| DrainPodStatus {
            namespace: "default".into(),
            name: name.into(),
            since: Some(ago(75)),
            reason: ichor_api::reason::Reason::named(reason),
            budget,
            message: message.into(),
        };
    machine.status.as_mut().unwrap().drain = Some(DrainStatus {
        total: 40,
        evicted: 12,
        remaining: 28,
        started_at: Some(ago(180)),
        last_pass_at: Some(ago(4)),
        rules_version: None,
        pods: vec![
            pod(
                "batch-1",
                "Terminating",
                None,
                "ends within its grace period of 300 s",
            ),
            pod(
                "web-1",
                "Budget",
                Some(BudgetStatus {
                    name: "web".into(),
                    allowed: 0,
                    current: 3,
                    desired: 3,
                }),
                "",
            ),
        ],
    });
    machine
}

#[test]
fn blocked_drain_lists_pods_with_pdb_counts_first() {
    insta::assert_snapshot!(drain_text(&draining()));
}

#[test]
fn drain_status_reports_when_no_drain_is_running() {
    insta::assert_snapshot!(drain_text(&control_plane("cp-1")));
}

fn resetting() -> TalosMachine {
    let mut machine = draining();
    removal_condition(
        &mut machine,
        ConditionStatus::False,
        "OutcomeUnknown",
        "the response to the reset was lost",
    );
    let status = machine.status.as_mut().unwrap();
    status.drain.as_mut().unwrap().remaining = 0;
    let removal = status.removal.get_or_insert_default();
    removal.step = Some("Reset".into());
    let step = |name: &str, started: i64, finished: Option<i64>| RemovalStepStatus {
        name: name.into(),
        started_at: ago(started),
        finished_at: finished.map(ago),
    };
    removal.steps = vec![
        step("Lock", 300, Some(299)),
        step("Drain", 299, Some(119)),
        step("LeaveEtcd", 119, Some(110)),
        step("Reset", 110, None),
    ];
    removal.wiped = vec!["STATE".into(), "EPHEMERAL".into()];
    status.intent = serde_json::from_value(serde_json::json!({
        "step": "Reset", "operation": "removal", "instance": "0f7d",
        "deadline": ago(50), "deadlineSeconds": 60,
    }))
    .unwrap();
    machine
}

#[test]
fn removal_shows_steps_blocker_and_next_action() {
    insta::assert_snapshot!(joined(&story(&resetting())));
    insta::assert_snapshot!(joined(&story(&draining())));
    insta::assert_snapshot!(joined(&story(&control_plane("cp-1"))));
}

#[test]
fn removal_without_steps_prints_no_table_header() {
    let has_header = |machine: &TalosMachine| joined(&story(machine)).contains("STEP");
    let mut machine = resetting();
    assert!(has_header(&machine));
    let status = machine.status.as_mut().unwrap();
    status.removal.as_mut().unwrap().steps.clear();
    assert!(!has_header(&machine));
}

#[test]
fn removal_is_reversible_until_the_leave_intent_is_recorded() {
    assert!(!draining().is_past_return());
    assert!(resetting().is_past_return());
    let mut machine = draining();
    let status = machine.status.as_mut().unwrap();
    status.removal.get_or_insert_default().step = Some("LeaveEtcd".into());
    assert!(
        !machine.is_past_return(),
        "the step alone, without its intent"
    );
    let mut intent = resetting().status.unwrap().intent.unwrap();
    intent.step = "LeaveEtcd".into();
    machine.status.as_mut().unwrap().intent = Some(intent);
    assert!(machine.is_past_return());
    // A worker does not leave etcd, so its reset is the point of no return.
    let mut machine = deleted(worker("worker-1"));
    machine
        .status
        .as_mut()
        .unwrap()
        .removal
        .get_or_insert_default()
        .step = Some("Reset".into());
    assert!(!machine.is_past_return());
    machine.status.as_mut().unwrap().intent = resetting().status.unwrap().intent;
    assert!(machine.is_past_return());
    // The intent was withdrawn: the request was not sent, or had no effect.
    let status = machine.status.as_mut().unwrap();
    status.intent = None;
    let removal = status.removal.get_or_insert_default();
    removal.step = Some("Confirm".into());
    removal.wiped = vec!["STATE".into()];
    assert!(!machine.is_past_return());
    machine.status.as_mut().unwrap().removal = resetting().status.unwrap().removal;
    assert!(machine.is_past_leave(), "its leave is recorded");
}

#[test]
fn counts_of_a_finished_drain_are_hidden() {
    let mut machine = draining();
    assert!(drain_text(&machine).contains("28"));
    let removal = machine
        .status
        .as_mut()
        .unwrap()
        .removal
        .get_or_insert_default();
    removal.steps = resetting().status.unwrap().removal.unwrap().steps;
    let said = drain_text(&machine);
    insta::assert_snapshot!(said);
    let all = said + &joined(&story(&machine));
    assert!(!all.contains("28"), "{all}");
    let report = serde_json::to_value(drain::report(
        &machine,
        &ichor_diagnosis::group(None, [&machine], None)[0],
    ))
    .unwrap();
    assert_eq!(report["draining"], false);
}

#[test]
fn finished_removals_are_listed_most_recent_first() {
    let record = |machine: &str, requested_by: Option<&str>, finished, outcome| RemovalRecord {
        machine: machine.into(),
        uid: format!("uid-{machine}"),
        requested_by: requested_by.map(str::to_owned),
        requested_at: ago(finished + 192),
        finished_at: ago(finished),
        outcome,
        operation: None,
        rules_version: None,
    };
    let mut clusters = [cluster(&[]), cluster(&[])];
    clusters[1].metadata.name = Some("edge".into());
    let mut set = |at: usize, removals| {
        let status = clusters[at].status.as_mut().unwrap();
        status.removals = removals;
    };
    set(
        0,
        vec![
            record("cp-1", Some("alice"), 90_000, RemovalOutcome::Wiped),
            record("cp-2", None, 60, RemovalOutcome::TakenBack),
        ],
    );
    set(
        1,
        vec![record("w-1", Some("bob"), 7200, RemovalOutcome::NotWiped)],
    );
    let groups = ichor_diagnosis::group(&clusters, [], None);
    let timelines: Vec<_> = groups
        .iter()
        .flat_map(|group| group.changes(clock().now))
        .collect();
    let removals = history::report::entries(&clusters, &[], &timelines);
    let zone = k8s_openapi::jiff::tz::TimeZone::get("Europe/Berlin").unwrap();
    let piped = history::table::lines(&removals, &zone, &format(), false);
    let narrow = history::table::lines(
        &removals[..1],
        &zone,
        &Format {
            width: Some(80),
            ..format()
        },
        false,
    );
    insta::assert_snapshot!(joined(&[piped, narrow].concat()));
    let document = serde_json::to_value(&removals).unwrap();
    assert_eq!(document[2]["cluster"], "demo");
    assert_eq!(document[2]["requestedBy"], "alice");
}

/// A reboot or shutdown of worker-1, as the agent writes it.
fn operation(action: &str, phase: &str, reason: &str) -> TalosOperation {
    let at = ago(60);
    serde_json::from_value(json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosOperation",
        "metadata": {"name": "op-1", "namespace": "default"},
        "spec": {"clusterRef": {"name": "demo"},
            "node": {"machineRef": {"name": "worker-1"}, "action": action}},
        "status": {"phase": phase, "finishedAt": at, "conditions": [{"type": "Progressing",
            "status": "True", "reason": reason, "message": "why", "lastTransitionTime": at}]},
    }))
    .unwrap()
}

#[test]
fn machine_status_shows_configuration_changes_and_operations() {
    let names = ["cp-1", "cp-2", "cp-3"];
    let clusters = [cluster(&names)];
    let well = worker("worker-1");
    let mut off = worker("worker-1");
    let conditions = &mut off.status.as_mut().unwrap().conditions;
    conditions.clear();
    let silent = ConditionStatus::False;
    set_condition(
        conditions,
        READY,
        silent,
        ichor_api::reason::Reason::NodeUnreachable,
        "",
        None,
        ago(50).0,
    );
    for (reason, says, does) in [
        ("RebootPending", "demo: healthy", "ichor reboot --pending"),
        ("Sending", "demo: healthy", advice::AUTOMATIC),
        ("NotWell", "demo: needs action: worker-1", "get tcp"),
        (
            "Conflict",
            "demo: needs action: worker-1",
            "ichor config diff",
        ),
    ] {
        let mut machine = well.clone();
        let all = &mut machine.status.as_mut().unwrap().conditions;
        let no = ConditionStatus::False;
        set_condition(
            all,
            CONFIG_APPLIED,
            no,
            ichor_api::reason::Reason::named(reason),
            "a word",
            None,
            ago(50).0,
        );
        let machines = names.map(control_plane).into_iter().chain([machine]);
        let machines: Vec<TalosMachine> = machines.collect();
        let groups = ichor_diagnosis::group(&clusters, &machines, None);
        let lines = status::lines(&groups, &format(), false);
        assert!(lines[0].starts_with(says), "{lines:#?}");
        let story = joined(&removal::lines(&machines[3], &groups[0], &format()));
        assert!(story.contains("a word") && story.contains(does), "{story}");
    }
    for (machine, operation, says, does) in [
        (
            &well,
            operation("Reboot", "Running", "Drain"),
            "demo: rebooting worker-1",
            "ichor cancel op-1",
        ),
        (
            &well,
            operation("Reboot", "Running", "DrainFailed"),
            "demo: needs action: worker-1",
            "ichor plan reboot worker-1",
        ),
        (
            &well,
            operation("Reboot", "Paused", "NodeUnreachable"),
            "demo: needs action: worker-1",
            "ichor resume op-1",
        ),
        (
            &off,
            operation("Shutdown", "Complete", "Complete"),
            "demo: healthy",
            "PoweredOff",
        ),
        (
            &well,
            operation("Reboot", "Complete", "Complete"),
            "demo: healthy",
            "worker-1 is healthy",
        ),
    ] {
        let mut machines = names.map(control_plane).to_vec();
        machines.push(machine.clone());
        let groups = ichor_diagnosis::group_all(&clusters, &machines, [&operation], None);
        let lines = status::lines(&groups, &format(), false);
        assert!(lines[0].starts_with(says), "{lines:#?}");
        let story = joined(&removal::lines(&machines[3], &groups[0], &format()));
        assert!(story.contains(does), "{story}");
    }
}
