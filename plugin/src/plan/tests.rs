//! Tests plans with fixed objects at a fixed time.

use std::collections::BTreeMap;

use ichor_api::cluster::{LockStatus, Schedulable, TeardownStatus};
use ichor_api::common::{DrainOptions, set_condition};
use ichor_api::conditions::{BlockedReason, HEALTHY, JOINED};
use ichor_api::{ConditionStatus, TalosCluster, TalosMachine, names};
use ichor_rules::Check;
use ichor_rules::Verdict;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use serde_json::json;

use super::Plan;
use super::judge::{Facts, Lock, checks};
use super::pods::{Seen, Tried, judge, worth_trying};
use crate::testing::{
    ago, clock, cluster, control_plane, counted, deleted, format, member, now, removal_condition,
    worker,
};
use crate::view::render;

/// Four control planes with a declared count of three, so one can be removed safely.
fn four() -> (TalosCluster, Vec<TalosMachine>) {
    let names = ["cp-1", "cp-2", "cp-3", "cp-4"];
    (cluster(&names), names.map(control_plane).to_vec())
}

struct Scene {
    cluster: Option<TalosCluster>,
    machines: Vec<TalosMachine>,
    lock: Lock,
    may_override: bool,
}

impl Scene {
    fn of((cluster, machines): (TalosCluster, Vec<TalosMachine>)) -> Self {
        Self {
            cluster: Some(cluster),
            machines,
            lock: Lock::Lease(None),
            may_override: false,
        }
    }

    fn cluster(&mut self) -> &mut TalosCluster {
        self.cluster.as_mut().unwrap()
    }

    fn etcd(&mut self) -> &mut ichor_api::cluster::EtcdStatus {
        self.cluster()
            .status
            .as_mut()
            .unwrap()
            .etcd
            .as_mut()
            .unwrap()
    }

    fn machine(&mut self, name: &str) -> &mut TalosMachine {
        self.machines
            .iter_mut()
            .find(|m| m.metadata.name.as_deref() == Some(name))
            .unwrap()
    }

    fn plan(&self, target: &str) -> Plan {
        let machine = self
            .machines
            .iter()
            .find(|m| m.metadata.name.as_deref() == Some(target))
            .unwrap();
        let counted = counted(&self.machines, target);
        let checks = checks(&Facts {
            foreign_worker: None,
            machine,
            cluster: self.cluster.as_ref(),
            machines: &self.machines,
            operations: &[],
            counted: &counted,
            cordons: None,
            lock: &self.lock,
            request: None,
            may_override: self.may_override,
            clock: clock(),
        });
        Plan::new(target, checks, Vec::new(), Vec::new())
    }
}

fn check<'p>(plan: &'p Plan, rule: &str) -> &'p Check {
    plan.checks
        .iter()
        .find(|c| c.rule.as_str() == rule)
        .unwrap_or_else(|| panic!("{rule} is not among {:?}", plan.checks))
}

fn verdict(plan: &Plan, rule: &str) -> Verdict {
    check(plan, rule).verdict
}

#[test]
fn surplus_control_plane_can_be_removed() {
    let plan = Scene::of(four()).plan("cp-1");
    assert_eq!(plan.verdict, Verdict::Proceed, "{plan:#?}");
    assert_eq!(plan.exit_code(), 0);
    let rules: Vec<_> = plan.checks.iter().map(|c| c.rule.as_str()).collect();
    assert_eq!(
        rules,
        [
            "adopted",
            "allow-delete",
            "quorum",
            "member-owners",
            "live-etcd",
            "declared-count",
            "transitioning",
            "lock"
        ]
    );
    assert_eq!(check(&plan, "quorum").before, Some(4));
    assert_eq!(check(&plan, "quorum").after, Some(3));
    assert!(check(&plan, "live-etcd").cause.message.contains("12s"));
}

#[test]
fn missing_allow_delete_passes_because_remove_sets_it() {
    let mut scene = Scene::of(four());
    let plan = scene.plan("cp-1");
    assert_eq!(verdict(&plan, "allow-delete"), Verdict::Proceed);
    assert!(
        check(&plan, "allow-delete")
            .cause
            .message
            .contains("kubectl ichor remove")
    );
    scene.machine("cp-1").metadata.annotations =
        Some([(names::ALLOW_DELETE.to_owned(), "true".to_owned())].into());
    assert!(
        !check(&scene.plan("cp-1"), "allow-delete")
            .cause
            .message
            .contains("kubectl ichor remove")
    );
}

#[test]
fn a_control_plane_without_its_finalizer_is_refused() {
    let mut scene = Scene::of(four());
    scene.machine("cp-1").metadata.finalizers = None;
    assert_eq!(verdict(&scene.plan("cp-1"), "adopted"), Verdict::Refuse);
}

#[test]
fn unapproved_machine_can_always_be_removed() {
    let mut scene = Scene::of(four());
    let machine = scene.machine("cp-4");
    machine.metadata.finalizers = None;
    machine.spec.approved = false;
    scene.cluster().status = None;
    let plan = scene.plan("cp-4");
    assert_eq!(plan.verdict, Verdict::Proceed, "{plan:#?}");
    assert_eq!(plan.checks.len(), 2);
}

#[test]
fn etcd_status_is_stale_after_two_minutes() {
    let mut scene = Scene::of(four());
    scene.etcd().observed_at = Some(ago(120));
    assert_eq!(scene.plan("cp-1").verdict, Verdict::Proceed);
    scene.etcd().observed_at = Some(ago(121));
    let plan = scene.plan("cp-1");
    assert_eq!(verdict(&plan, "live-etcd"), Verdict::Wait);
    assert!(
        check(&plan, "live-etcd").cause.message.contains("2m1s"),
        "{plan:#?}"
    );
    scene.etcd().observed_at = None;
    assert_eq!(verdict(&scene.plan("cp-1"), "live-etcd"), Verdict::Wait);
    scene.cluster().status = None;
    assert_eq!(verdict(&scene.plan("cp-1"), "live-etcd"), Verdict::Wait);
}

#[test]
fn worker_removal_waits_on_stale_etcd_status() {
    let mut scene = Scene::of(four());
    scene.machines = vec![
        control_plane("cp-1"),
        worker("worker-1"),
        worker("worker-2"),
    ];
    assert_eq!(
        scene.plan("worker-1").verdict,
        Verdict::Wait,
        "four voters are transitioning"
    );
    let names = ["cp-1", "cp-2", "cp-3"];
    scene.cluster = Some(cluster(&names));
    scene.machines.extend(["cp-2", "cp-3"].map(control_plane));
    assert_eq!(scene.plan("worker-1").verdict, Verdict::Proceed);
    scene.etcd().observed_at = Some(ago(600));
    assert_eq!(
        verdict(&scene.plan("worker-1"), "transitioning"),
        Verdict::Wait
    );
}

#[test]
fn unhealthy_voter_must_be_removed_first() {
    let mut scene = Scene::of(four());
    let sick = &mut scene.etcd().members[3];
    sick.healthy = false;
    sick.message = "its node did not answer".into();
    sick.unhealthy_since = Some(ago(600));
    let plan = scene.plan("cp-1");
    assert_eq!(verdict(&plan, "live-etcd"), Verdict::Wait);
    assert!(check(&plan, "live-etcd").cause.message.contains("cp-4"));
    // The unhealthy voter itself can be removed, because that repairs the cluster.
    assert_eq!(verdict(&scene.plan("cp-4"), "live-etcd"), Verdict::Proceed);
    assert_eq!(
        verdict(&scene.plan("cp-4"), "declared-count"),
        Verdict::Proceed
    );
}

#[test]
fn declared_count_exempts_a_voter_unhealthy_for_five_minutes() {
    let names = ["cp-1", "cp-2", "cp-3"];
    let mut scene = Scene::of((cluster(&names), names.map(control_plane).to_vec()));
    let sick = &mut scene.etcd().members[2];
    sick.healthy = false;
    sick.unhealthy_since = Some(ago(299));
    assert_eq!(
        verdict(&scene.plan("cp-3"), "declared-count"),
        Verdict::Wait
    );
    scene.etcd().members[2].unhealthy_since = Some(ago(300));
    assert_eq!(
        verdict(&scene.plan("cp-3"), "declared-count"),
        Verdict::Proceed
    );
}

#[test]
fn missing_leader_waits_and_lost_quorum_refuses() {
    let mut scene = Scene::of(four());
    scene.etcd().leader = None;
    assert_eq!(verdict(&scene.plan("cp-1"), "live-etcd"), Verdict::Wait);
    for member in &mut scene.etcd().members[1..] {
        member.healthy = false;
        member.unhealthy_since = Some(ago(299));
    }
    assert_eq!(verdict(&scene.plan("cp-1"), "live-etcd"), Verdict::Wait);
    for member in &mut scene.etcd().members[1..] {
        member.unhealthy_since = Some(ago(300));
    }
    let plan = scene.plan("cp-1");
    assert_eq!(verdict(&plan, "live-etcd"), Verdict::Refuse);
    assert_eq!(
        check(&plan, "live-etcd").reason(),
        Some(BlockedReason::QuorumLost)
    );
}

#[test]
fn quorum_loss_reported_by_the_agent_is_trusted() {
    let mut scene = Scene::of(four());
    scene.etcd().leader = None;
    scene.etcd().message = "no member list with a leader could be had: 192.0.2.1: silent".into();
    let plan = scene.plan("cp-1");
    assert_eq!(verdict(&plan, "live-etcd"), Verdict::Wait);
    assert!(
        check(&plan, "live-etcd")
            .cause
            .message
            .contains("192.0.2.1: silent")
    );
    scene.etcd().message = String::new();
    let status = scene.cluster().status.as_mut().unwrap();
    set_condition(
        &mut status.conditions,
        HEALTHY,
        ConditionStatus::False,
        ichor_api::reason::Reason::QuorumLost,
        "",
        None,
        now(),
    );
    assert_eq!(verdict(&scene.plan("cp-1"), "live-etcd"), Verdict::Refuse);
}

#[test]
fn unowned_and_doubly_owned_members_are_reported() {
    let mut scene = Scene::of(four());
    let mut stray = member("cp-9");
    stray.machine = None;
    scene.etcd().members.push(stray);
    let plan = scene.plan("cp-1");
    assert_eq!(verdict(&plan, "member-owners"), Verdict::Wait);
    assert!(check(&plan, "member-owners").cause.message.contains("cp-9"));

    let mut scene = Scene::of(four());
    let twice = scene.machine("cp-2").identity();
    scene.machine("cp-3").status.as_mut().unwrap().identity = Some(twice);
    let plan = scene.plan("cp-1");
    assert!(
        check(&plan, "member-owners")
            .cause
            .message
            .contains("cp-2 and cp-3"),
        "{plan:#?}"
    );
}

#[test]
fn machine_that_never_joined_etcd_can_be_removed() {
    let mut scene = Scene::of((cluster(&[]), vec![control_plane("cp-1")]));
    scene.etcd().leader = None;
    let machine = scene.machine("cp-1");
    let status = machine.status.as_mut().unwrap();
    status.identity.as_mut().unwrap().etcd_member_id = None;
    set_condition(
        &mut status.conditions,
        JOINED,
        ConditionStatus::False,
        ichor_api::reason::Reason::NeverVoter,
        "",
        None,
        now(),
    );
    let plan = scene.plan("cp-1");
    assert_eq!(plan.verdict, Verdict::Proceed, "{plan:#?}");
}

fn lease(holder: &str) -> Lock {
    Lock::Lease(Some(Box::new(Lease {
        spec: Some(LeaseSpec {
            holder_identity: Some(holder.into()),
            acquire_time: Some(MicroTime(ago(90).0)),
            renew_time: Some(MicroTime(ago(30).0)),
            ..LeaseSpec::default()
        }),
        ..Lease::default()
    })))
}

#[test]
fn held_lock_waits_and_reports_holder_and_age() {
    let mut scene = Scene::of(four());
    scene.lock = lease("removal/TalosMachine/cp-4/uid-cp-4@pod-1");
    let plan = scene.plan("cp-1");
    let check = check(&plan, "lock");
    assert_eq!(check.verdict, Verdict::Wait);
    assert!(
        check
            .cause
            .message
            .contains("while TalosMachine cp-4 is being removed")
            && check.cause.message.contains("agent pod-1")
            && check.cause.message.contains("for 90s")
            && check.cause.message.contains("renewed 30s ago"),
        "{}",
        check.cause.message
    );
    // A holder identity in an unknown format still holds the lock.
    scene.lock = lease("somebody");
    assert!(
        super::tests::check(&scene.plan("cp-1"), "lock")
            .cause
            .message
            .contains("somebody")
    );
    scene.lock = lease("removal/TalosMachine/cp-4/uid-cp-4@pod-1");
    // A lock held by the machine's own removal does not block.
    *scene.machine("cp-4") = deleted(control_plane("cp-4"));
    assert_eq!(verdict(&scene.plan("cp-4"), "lock"), Verdict::Proceed);
    scene.lock = lease("");
    assert_eq!(verdict(&scene.plan("cp-1"), "lock"), Verdict::Proceed);
}

#[test]
fn unreadable_lease_falls_back_to_the_reported_lock() {
    let mut scene = Scene::of(four());
    scene.lock = Lock::Reported;
    assert_eq!(verdict(&scene.plan("cp-1"), "lock"), Verdict::Proceed);
    scene.cluster().status.as_mut().unwrap().lock = Some(LockStatus {
        holder: "pod-1".into(),
        operation: "removal of TalosMachine cp-4".into(),
        since: Some(ago(60)),
        until: None,
    });
    let plan = scene.plan("cp-1");
    assert_eq!(verdict(&plan, "lock"), Verdict::Wait);
    assert!(
        check(&plan, "lock")
            .cause
            .message
            .contains("while TalosMachine cp-4 is being removed")
    );
    *scene.machine("cp-4") = deleted(control_plane("cp-4"));
    assert_eq!(verdict(&scene.plan("cp-4"), "lock"), Verdict::Proceed);
}

#[test]
fn removing_the_last_worker_requires_override() {
    let names = ["cp-1", "cp-2", "cp-3"];
    let mut machines = names.map(control_plane).to_vec();
    machines.push(worker("worker-1"));
    let mut scene = Scene::of((cluster(&names), machines));
    scene.cluster().spec.schedulable = Schedulable::False;
    assert_eq!(
        verdict(&scene.plan("worker-1"), "last-worker"),
        Verdict::Refuse
    );
    scene.may_override = true;
    let plan = scene.plan("worker-1");
    assert_eq!(verdict(&plan, "last-worker"), Verdict::Proceed);
    assert!(
        check(&plan, "last-worker")
            .cause
            .message
            .contains("override")
    );
}

#[test]
fn missing_or_replaced_cluster_blocks_removal() {
    let mut scene = Scene::of(four());
    scene.cluster().metadata.uid = Some("another".into());
    let status = scene.machine("cp-1").status.as_mut().unwrap();
    // The member belongs to a different etcd cluster than the one in the status.
    let identity = status.identity.as_mut().unwrap();
    identity.etcd_member_id = Some("00000000000000ff".into());
    let plan = scene.plan("cp-1");
    assert_eq!(verdict(&plan, "cluster"), Verdict::Wait);
    assert_eq!(
        check(&plan, "cluster").reason(),
        Some(BlockedReason::ClusterReplaced)
    );
    scene.cluster = None;
    let plan = scene.plan("cp-1");
    assert_eq!(
        check(&plan, "cluster").reason(),
        Some(BlockedReason::ClusterMissing)
    );
}

#[test]
fn cluster_teardown_allows_removing_its_machines() {
    let names = ["cp-1"];
    let mut scene = Scene::of((cluster(&names), names.map(control_plane).to_vec()));
    scene.cluster().metadata.deletion_timestamp = Some(ago(5));
    // The deletion does not count as consent until the agent starts the teardown.
    assert_eq!(scene.plan("cp-1").verdict, Verdict::Refuse);
    scene.cluster().status.get_or_insert_default().teardown = Some(TeardownStatus::default());
    let plan = scene.plan("cp-1");
    assert_eq!(plan.verdict, Verdict::Proceed, "{plan:#?}");
}

#[test]
fn removal_in_progress_reports_its_reason() {
    let mut scene = Scene::of(four());
    *scene.machine("cp-1") = deleted(control_plane("cp-1"));
    removal_condition(
        scene.machine("cp-1"),
        ConditionStatus::False,
        "Held",
        "for a person",
    );
    let plan = scene.plan("cp-1");
    assert_eq!(verdict(&plan, "removal"), Verdict::Wait);
    assert!(check(&plan, "removal").cause.message.contains("Held"));
}

// --- pods -------------------------------------------------------------------------

fn pod(name: &str, over: serde_json::Value) -> k8s_openapi::api::core::v1::Pod {
    let mut pod = json!({
        "metadata": {
            "namespace": "default", "name": name, "labels": {"app": "web"},
            "ownerReferences": [{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "r", "uid": "r", "controller": true}],
        },
        "spec": {"containers": []},
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
    });
    for (key, value) in over.as_object().unwrap() {
        pod["metadata"][key] = value.clone();
    }
    serde_json::from_value(pod).unwrap()
}

fn budget(name: &str, allowed: i32) -> k8s_openapi::api::policy::v1::PodDisruptionBudget {
    serde_json::from_value(json!({
        "metadata": {"namespace": "default", "name": name, "generation": 1},
        "spec": {"selector": {"matchLabels": {"app": "web"}}, "minAvailable": 3},
        "status": {"observedGeneration": 1, "disruptionsAllowed": allowed, "currentHealthy": 3 + allowed, "desiredHealthy": 3, "expectedPods": 5},
    }))
    .unwrap()
}

fn seen(budgets: Vec<k8s_openapi::api::policy::v1::PodDisruptionBudget>) -> Seen {
    let daemon = json!({"labels": {}, "ownerReferences": [{"apiVersion": "apps/v1", "kind": "DaemonSet", "name": "d", "uid": "d", "controller": true}]});
    Seen {
        is_dead: false,
        immovable: std::collections::BTreeMap::new(),
        pods: Some(vec![
            pod("cni", daemon),
            pod("bare", json!({"labels": {}, "ownerReferences": []})),
            pod("web-2", json!({})),
            pod("web-1", json!({})),
        ]),
        budgets: Some(budgets),
        tried: BTreeMap::new(),
    }
}

#[test]
fn exhausted_pdb_blocks_removal_and_is_named() {
    let (check, pods) = judge(&seen(vec![budget("web", 0)]), &DrainOptions::default());
    assert_eq!(check.verdict, Verdict::Wait);
    assert_eq!((check.before, check.after), (Some(3), Some(3)));
    let found: Vec<_> = pods
        .iter()
        .map(|p| (p.name.as_str(), p.action, p.blocked_by.as_deref()))
        .collect();
    assert_eq!(
        found,
        [
            ("bare", "Refuse", Some("Unmanaged")),
            ("web-1", "Evict", Some("web")),
            ("web-2", "Evict", Some("web")),
            ("cni", "Skip", None),
        ]
    );
    assert!(
        pods[1].detail.matches(char::is_numeric).eq(["0", "3", "3"]),
        "{}",
        pods[1].detail
    );
}

#[test]
fn pdb_that_allows_a_disruption_does_not_block() {
    let options = DrainOptions {
        unmanaged: Some(ichor_api::common::UnmanagedPolicy::Evict),
        ..DrainOptions::default()
    };
    let (check, _) = judge(&seen(vec![budget("web", 1)]), &options);
    assert_eq!(check.verdict, Verdict::Proceed, "{}", check.cause.message);
}

#[test]
fn one_dry_run_per_pdb_overrides_its_status() {
    let mut seen = seen(vec![budget("web", 0)]);
    let policy = ichor_rules::drain::DrainPolicy::default();
    let tries = worth_trying(
        seen.pods.as_ref().unwrap(),
        seen.budgets.as_ref().unwrap(),
        &policy,
    );
    assert_eq!(tries.len(), 1);
    let key = ("default".to_owned(), "web".to_owned());
    seen.tried = [(key.clone(), Tried::Allowed)].into();
    let (_, pods) = judge(&seen, &DrainOptions::default());
    assert!(pods.iter().all(|p| p.blocked_by.as_deref() != Some("web")));
    seen.tried.remove(&key);
    let (_, pods) = judge(&seen, &DrainOptions::default());
    assert_eq!(pods[1].blocked_by.as_deref(), Some("web"));
}

#[test]
fn writable_non_system_host_paths_are_noted() {
    let detail = |path: &str, read_only: bool| {
        let mut pod = pod("web", json!({}));
        pod.spec = serde_json::from_value(json!({
            "containers": [{"name": "main", "volumeMounts": [
                {"name": "files", "mountPath": "/files", "readOnly": read_only}]}],
            "volumes": [{"name": "files", "hostPath": {"path": path}}],
        }))
        .unwrap();
        let seen = Seen {
            pods: Some(vec![pod]),
            ..Seen::default()
        };
        judge(&seen, &DrainOptions::default()).1[0].detail.clone()
    };
    assert!(detail("/var/mnt/media", false).contains("/var/mnt/media"));
    for (path, read_only) in [
        ("/var/mnt/media", true),
        ("/var/run/docker.sock", false),
        ("/var/lib/kubelet/plugins", false),
        ("/dev", false),
    ] {
        assert_eq!(detail(path, read_only), "", "{path}");
    }
}

#[test]
fn local_data_on_a_dead_machine_does_not_block() {
    let kept = ichor_storage::Kept {
        claim: "work/db".into(),
        what: "PersistentVolume pv-db".into(),
        pods: Vec::new(),
        copying: false,
    };
    let seen = ichor_storage::Seen {
        kept: vec![kept],
        ..Default::default()
    };
    let mut machine = worker("worker-1");
    let (check, lost) = super::judge::local_data(&machine, &seen);
    assert_eq!((check.verdict, lost.len()), (Verdict::Wait, 1));
    let conditions = &mut machine.status.get_or_insert_default().conditions;
    let status = ConditionStatus::False;
    set_condition(
        conditions,
        "Ready",
        status,
        ichor_api::reason::Reason::NodeUnreachable,
        "",
        None,
        now(),
    );
    let (check, lost) = super::judge::local_data(&machine, &seen);
    assert_eq!((check.verdict, lost.len()), (Verdict::Proceed, 0));
    insta::assert_snapshot!(check.cause.message);
}

#[test]
fn overlapping_pdbs_are_both_named() {
    let (check, pods) = judge(
        &seen(vec![budget("a", 1), budget("b", 1)]),
        &DrainOptions::default(),
    );
    assert_eq!(check.verdict, Verdict::Wait);
    assert_eq!(pods[1].blocked_by.as_deref(), Some("a, b"));
}

#[test]
fn unreadable_pods_are_noted_without_failing_the_plan() {
    let (check, pods) = judge(&Seen::default(), &DrainOptions::default());
    assert_eq!(check.verdict, Verdict::Proceed);
    assert_eq!(check.before, None);
    assert!(pods.is_empty());
    // The output must not promise that the removal would complete.
    let concluded = |unseen| {
        let plan = Plan::new("cp-1", vec![check.clone()], Vec::new(), unseen);
        render::answer(&plan, &format(), false).swap_remove(0)
    };
    let blind = concluded(vec!["pods".into()]);
    insta::assert_snapshot!([blind, concluded(Vec::new())].join("\n"));
}

#[test]
fn invalid_skip_selector_blocks_every_drain() {
    let options = DrainOptions {
        skip_selector: Some("a in b".into()),
        ..DrainOptions::default()
    };
    assert_eq!(judge(&seen(vec![]), &options).0.verdict, Verdict::Wait);
}

#[test]
fn json_plan_has_exactly_the_expected_keys() {
    let (check, pods) = judge(&seen(vec![budget("web", 0)]), &DrainOptions::default());
    let plan = Plan::new("cp-1", vec![check], pods, vec!["x".into()]);
    let value = serde_json::to_value(&plan).unwrap();
    let keys = |value: &serde_json::Value| {
        let mut keys: Vec<String> = value.as_object().unwrap().keys().cloned().collect();
        keys.sort();
        keys.join(" ")
    };
    assert_eq!(keys(&value), "checks machine pods verdict");
    assert_eq!(
        keys(&value["checks"][0]),
        "after before message rule verdict"
    );
    assert_eq!(keys(&value["pods"][0]), "action blockedBy name namespace");
    assert_eq!(value["verdict"], "Wait");
    assert_eq!(value["pods"][3]["blockedBy"], serde_json::Value::Null);
}

#[test]
fn plan_renders_in_short_and_wide_form() {
    let mut plan = Scene::of(four()).plan("cp-1");
    let (check, pods) = judge(&seen(vec![budget("web", 0)]), &DrainOptions::default());
    plan.checks.push(check);
    let plan = Plan::new(
        "cp-1",
        plan.checks,
        pods,
        vec!["PodDisruptionBudgets in other namespaces".into()],
    );
    for wide in [false, true] {
        insta::assert_snapshot!(render::lines(&plan, &format(), wide).join("\n"));
    }
}
