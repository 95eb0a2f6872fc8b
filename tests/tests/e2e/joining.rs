//! Joining and replacing machines: the configuration is applied once, and only with permission.

use ichor_agent::failpoint::POINTS;
use ichor_api::conditions::{JOINING, NODE_READY, READY};
use ichor_api::{ConditionStatus, TalosMachine};
use ichor_talos::ApplyMode;
use ichor_tests::shared::SharedBed;
use ichor_tests::sim::Fault;
use kube::Api;
use kube::api::{Patch, PatchParams};
use serde_json::json;

use crate::common;
use crate::common::{Stage, denied, on_stage};

mod base;
mod fit;
mod patches;

static BED: SharedBed = SharedBed::new(common::options);

/// Waits for the unapproved spare's certificate fingerprint.
async fn fingerprint(stage: &Stage) -> String {
    let seen = |m: &TalosMachine| {
        let status = m.status.as_ref().and_then(|s| s.maintenance.as_ref());
        status
            .map(|shown| shown.fingerprint.clone())
            .ok_or_else(|| "not seen".to_owned())
    };
    stage
        .until_machine(&stage.spare, "be seen in maintenance mode", seen)
        .await
}

async fn until_joining(stage: &Stage, reason: &str) -> String {
    stage
        .until_machine(&stage.spare, &format!("be Joining/{reason}"), |m| {
            match m.condition(JOINING) {
                Some(joining) if joining.reason == reason => Ok(joining.message.clone()),
                other => Err(format!("{other:?}")),
            }
        })
        .await
}

async fn until_healthy(stage: &Stage) {
    stage
        .until_machine(&stage.spare, "be well", |m| {
            let ready = m.condition(READY).map(|c| c.reason.clone());
            let done = ready.as_deref() == Some("Healthy") && m.condition(JOINING).is_none();
            done.then_some(()).ok_or_else(|| format!("{:?}", m.status))
        })
        .await;
}

fn given(stage: &Stage) -> usize {
    let calls = stage.calls_of("ApplyConfiguration").into_iter();
    calls.filter(|call| call.code == "OK").count()
}

#[test]
fn confirming_the_fingerprint_joins_a_fourth_control_plane() {
    on_stage(&BED, async |stage| {
        let shown = fingerprint(stage).await;
        let asked = stage
            .types(&format!("kubectl ichor approve {}", stage.spare), "y\n", "")
            .await;
        assert_eq!(asked.code, 0, "{asked:?}");
        for part in [shown.as_str(), "/dev/sda"] {
            assert!(asked.stdout.contains(part), "{part}: {asked:?}");
        }
        assert_eq!(stage.etcd_voters().await.len(), 4);
        assert_eq!(given(stage), 1);
        until_healthy(stage).await;
        stage.until_unlocked().await;
    });
}

#[test]
fn a_booting_control_plane_joins_with_one_approval_and_inherits_talos_api_access() {
    on_stage(&BED, async |stage| {
        let access = "---\napiVersion: v1alpha1\nkind: KubeTalosAPIAccessConfig\nallowedRoles: [os:admin]\nallowedKubernetesNamespaces: [default]\n";
        let voters = stage.voters.each_ref().map(|name| stage.machine_of(name));
        let original = voters.each_ref().map(|node| node.config());
        for node in &voters {
            node.reconfigure(node.config() + access, ApplyMode::Now);
        }
        let (name, spare) = (stage.spare.as_str(), stage.machine_of(&stage.spare));
        spare.power_off().await;
        let unseen = |m: &TalosMachine| match m.status.as_ref().map(|s| &s.maintenance) {
            Some(None) => Ok(()),
            other => Err(format!("{other:?}")),
        };
        stage
            .until_machine(name, "have no fingerprint", unseen)
            .await;

        let approve = ["ichor", "approve", name, "--yes"];
        let (ran, ()) = tokio::join!(stage.kubectl(&approve), async {
            stage.until_machine(name, "be approved", is_missed).await;
            spare.power_on().await;
        });
        assert_eq!(ran.code, 0, "{ran:?}");
        assert_eq!(stage.etcd_voters().await.len(), 4, "{ran:?}");
        let joined = spare.config();
        assert!(
            joined.contains("KubeTalosAPIAccessConfig") && joined.contains("os:admin"),
            "{joined}"
        );

        spare.reconfigure(original[0].clone(), ApplyMode::Now);
        for (node, config) in voters.iter().zip(original) {
            node.reconfigure(config, ApplyMode::Now);
        }
    });
}

#[test]
fn a_join_waits_for_the_api_server_until_its_deadline() {
    on_stage(&BED, async |stage| {
        // The default of 15 minutes, divided by 60.
        let deadline = std::time::Duration::from_secs(15);
        let spare = stage.machine_of(&stage.spare);
        spare.hold_api_server(true);
        let started = std::time::Instant::now();
        let ran = stage
            .kubectl(&["ichor", "approve", &stage.spare, "--yes"])
            .await;
        assert_eq!(ran.code, 4, "{ran:?}");
        assert!(started.elapsed() >= deadline, "{ran:?}");
        until_healthy(stage).await;
        let plan = stage
            .kubectl(&["ichor", "plan", "remove", &stage.voters[0]])
            .await;
        assert_eq!(plan.code, 4, "{plan:?}");
        assert!(plan.stdout.contains("kube-apiserver"), "{plan:?}");
        spare.hold_api_server(false);
        stage
            .until_condition(
                &stage.spare,
                "ControlPlaneReady",
                ConditionStatus::True,
                "StaticPodsReady",
            )
            .await;
    });
}

#[test]
fn a_machine_whose_talos_api_is_unreachable_still_reports_its_ready_node() {
    on_stage(&BED, async |stage| {
        let node = stage.machine_of("worker-1");
        node.slow(std::time::Duration::from_mins(5));
        stage
            .until_machine("worker-1", "be unreachable", is_missed)
            .await;
        let why = stage.kubectl(&["ichor", "why", "worker-1"]).await;
        let machine = stage.machine("worker-1").await;
        node.slow(std::time::Duration::ZERO);
        let node_ready = machine.condition(NODE_READY).map(|c| c.status);
        assert_eq!(node_ready, Some(ConditionStatus::True));
        assert!(why.stdout.contains("kubectl ichor doctor"), "{why:?}");
    });
}

fn is_missed(machine: &TalosMachine) -> Result<(), String> {
    match machine.condition(READY) {
        Some(ready) if ready.reason == "NodeUnreachable" => Ok(()),
        ready => Err(format!("{ready:?}")),
    }
}

/// Asserts that `first` was called before `second`, and each exactly once.
fn in_order(stage: &Stage, first: &str, second: &str) {
    let calls = stage.changing_calls();
    let at = |call: &str| {
        let at: Vec<usize> = (0..calls.len()).filter(|at| calls[*at] == call).collect();
        assert_eq!(at.len(), 1, "{call}: {calls:?}");
        at[0]
    };
    assert!(at(first) < at(second), "{calls:?}");
}

#[test]
fn one_command_replaces_a_running_control_plane() {
    on_stage(&BED, async |stage| {
        fingerprint(stage).await;
        let (old, new) = (&stage.voters[1], &stage.spare);
        // An existing voter cannot be the replacement.
        let with = format!("--with={}", stage.voters[0]);
        let refused = ["ichor", "replace", old, &with, "--yes"];
        let refused = stage.kubectl(&refused).await;
        assert_eq!(refused.code, 3, "{refused:?}");
        assert!(!stage.machine(old).await.is_being_deleted());

        let line = format!("kubectl ichor replace {old} --with {new}");
        let ran = stage.types(&line, &format!("{old}\ny\n"), "").await;
        assert_eq!(ran.code, 0, "{ran:?}");
        stage
            .until_voters(&[&stage.voters[0], new, &stage.voters[2]])
            .await;
        let configured = format!("ApplyConfiguration of {new}");
        in_order(stage, &configured, &format!("EtcdLeaveCluster of {old}"));
    });
}

#[test]
#[ignore = "make proof: needs a terminal"]
fn replace_without_a_spare_wipes_and_rejoins_the_same_machine() {
    on_stage(&BED, async |stage| {
        let before = stage.machine("worker-1").await;
        let line = "kubectl ichor replace worker-1";
        let ran = stage.types(line, "worker-1\ny\n", "").await;
        assert_eq!(ran.code, 0, "{ran:?}");
        in_order(stage, "Reset of worker-1", "ApplyConfiguration of worker-1");
        let now = stage.machine("worker-1").await;
        assert_ne!(now.metadata.uid, before.metadata.uid);
        assert_ne!(now.identity().node_id, before.identity().node_id);
        assert_eq!(
            now.identity().hardware_uuid,
            before.identity().hardware_uuid
        );
        assert_eq!(now.spec.address, before.spec.address);
        // Repeat the command, as after a lost connection.
        let again = ["ichor", "replace", "worker-1", "--yes"];
        let again = stage.kubectl(&again).await;
        assert_eq!(again.code, 0, "{again:?}");
        assert!(!stage.machine("worker-1").await.is_being_deleted());
        assert_eq!(stage.calls_of("Reset").len(), 1);
    });
}

#[test]
#[ignore = "make proof: needs a TLS server that is not Talos"]
fn config_is_not_sent_to_a_non_talos_server_or_for_a_taken_etcd_name() {
    on_stage(&BED, async |stage| {
        fingerprint(stage).await;
        // A TLS and HTTP/2 server that does not implement the Talos API.
        let (_, server) = stage.bed.proxy().url().split_once("://").unwrap();
        let address = stage.machine_of(&stage.spare).address().to_string();
        let join = json!({"spec": {"approved": true, "join": "Any", "address": server}});
        stage.patch(&stage.spare, join).await;
        let told = stage
            .until_condition(
                &stage.spare,
                READY,
                ConditionStatus::False,
                "NodeUnreachable",
            )
            .await;
        assert!(told.contains("gRPC"), "{told}");
        let status = stage.machine(&stage.spare).await.status.unwrap();
        assert_eq!(status.maintenance, None);
        let requests = stage.requests();
        assert!(
            !requests
                .iter()
                .any(|r| r.path.contains("ApplyConfiguration"))
        );

        // A dead machine whose etcd member was never removed.
        let other = &stage.voters[0];
        stage.unmanage(other).await;
        stage.machine_of(other).power_off().await;
        let there = json!({"spec": {"address": address, "nodeName": other}});
        stage.patch(&stage.spare, there).await;
        let message = until_joining(stage, "NameTaken").await;
        assert!(message.contains("talosctl etcd remove-member"), "{message}");
        assert_eq!(given(stage), 0);
        stage.until_unlocked().await;
    });
}

#[test]
fn join_requires_the_approve_verb_and_a_matching_fingerprint() {
    on_stage(&BED, async |stage| {
        let shown = fingerprint(stage).await;
        let editor: Api<TalosMachine> =
            Api::default_namespaced(stage.bed.client("editor").await.unwrap());
        for join in ["Any", shown.as_str()] {
            let patch = Patch::Merge(json!({"spec": {"join": join}}));
            let refused = denied(
                editor
                    .patch(&stage.spare, &PatchParams::default(), &patch)
                    .await,
            );
            assert!(refused.contains("needs-approve"), "{refused}");
        }
        let other = format!("{}=", "A".repeat(43));
        stage
            .patch(
                &stage.spare,
                json!({"spec": {"approved": true, "join": other}}),
            )
            .await;
        let message = until_joining(stage, "FingerprintChanged").await;
        assert!(message.contains(&shown), "{message}");
        // Changing the address also requires `approve`, because it redirects the configuration.
        stage
            .patch(&stage.spare, json!({"spec": {"join": "Any"}}))
            .await;
        let patch = Patch::Merge(json!({"spec": {"address": "127.0.0.99"}}));
        let refused = denied(
            editor
                .patch(&stage.spare, &PatchParams::default(), &patch)
                .await,
        );
        assert!(refused.contains("needs-approve"), "{refused}");
        until_healthy(stage).await;
        assert_eq!(given(stage), 1);
    });
}

/// Replaces a control plane while the agent is killed at `point` and a call optionally fails.
fn replaced_killed_at(index: usize, point: &str, dead: bool, fault: Option<(&str, Fault)>) {
    on_stage(&BED, async |stage| {
        println!("-- {point}, dead: {dead}, {fault:?}");
        fingerprint(stage).await;
        let (old, new) = (&stage.voters[1], &stage.spare);
        if dead {
            stage.machine_of(old).power_off().await;
            stage.until_machine(old, "be missed", is_missed).await;
        }
        if let Some((call, fault)) = fault {
            for node in stage.bed.sim().nodes() {
                node.fault(call, fault);
            }
        }
        let agents = stage.bed.agents().unwrap();
        agents.failpoint(point, None).await.unwrap();
        agents.wait_ready(1, common::SOON).await.unwrap();
        let with = format!("--with={new}");
        let arguments = ["ichor", "replace", old, &with, "--yes"];
        let (mut ran, ()) = tokio::join!(stage.kubectl(&arguments), async {
            stage.until_stopped(point).await;
            if index.is_multiple_of(2) {
                agents.start_again(None).await.unwrap();
            } else {
                agents.start_new_pods(None, common::SOON).await.unwrap();
            }
        });
        // Rerunning an interrupted command resumes the replacement.
        for _ in 0..5 {
            if ran.code == 0 {
                break;
            }
            println!("{}{}", ran.stdout, ran.stderr);
            ran = stage.kubectl(&arguments).await;
        }
        assert_eq!(ran.code, 0, "{ran:?}");
        if dead {
            stage.machine_of(old).power_on().await;
        }
        stage.gone(old).await;
        stage
            .until_voters(&[&stage.voters[0], new, &stage.voters[2]])
            .await;
        assert_eq!(given(stage), 1, "{point}");
        let resets = stage.calls_of("Reset").into_iter();
        assert_eq!(resets.filter(|call| call.code == "OK").count(), 1);
        stage.until_unlocked().await;
    });
}

#[test]
#[ignore = "make proof: at every named point, living and dead, it takes half an hour"]
fn control_plane_is_replaced_once_despite_a_crash_at_any_failpoint() {
    let faults = [
        ("Reset", Fault::AnswerLate),
        ("ApplyConfiguration", Fault::AnswerLate),
        ("EtcdLeaveCluster", Fault::ServerStopped),
    ];
    let mut killed = 0;
    for (index, point) in POINTS.iter().enumerate() {
        let other = [
            "taken-back",
            "reboot",
            "configure",
            "after-finalizer",
            "before-forfeit",
        ];
        if other.iter().any(|other| point.starts_with(other)) && *point != "after-finalizer-cleared"
        {
            continue;
        }
        // If the reset's response is lost, the agent never sees the services stop.
        let seen = *point == "reset-after-services-stopped";
        let fault = if seen { 1 } else { index % 3 };
        replaced_killed_at(index, point, false, None);
        replaced_killed_at(index, point, false, Some(faults[fault]));
        killed += 2;
        // A dead machine skips the graceful leave, and its wipe waits for power.
        if point.starts_with("join") || point.starts_with("leave") || *point == "after-acquire" {
            replaced_killed_at(index, point, true, None);
            killed += 1;
        }
    }
    println!("proof: {killed} replacements with the agent killed in their middle: 0 failed");
}

fn killed_at(index: usize, point: &str) {
    on_stage(&BED, async |stage| {
        fingerprint(stage).await;
        let agents = stage.bed.agents().unwrap();
        agents.failpoint(point, None).await.unwrap();
        agents.wait_ready(1, common::SOON).await.unwrap();
        stage
            .patch(
                &stage.spare,
                json!({"spec": {"approved": true, "join": "Any"}}),
            )
            .await;
        stage.until_stopped(point).await;
        if index.is_multiple_of(2) {
            agents.start_again(None).await.unwrap();
        } else {
            agents.start_new_pods(None, common::SOON).await.unwrap();
        }
        until_healthy(stage).await;
        assert_eq!(given(stage), 1, "{point}");
        assert_eq!(stage.etcd_voters().await.len(), 4, "{point}");
        stage.until_unlocked().await;
    });
}

#[test]
fn config_is_applied_once_despite_a_crash_after_the_call() {
    killed_at(0, "join-after-call");
}

#[test]
#[ignore = "make proof: at every named point it takes minutes"]
fn machine_joins_once_despite_a_crash_at_any_failpoint() {
    let points = POINTS.iter().filter(|p| p.starts_with("join"));
    let mut killed = 0;
    for (index, point) in points.enumerate() {
        killed_at(index, point);
        killed += 1;
    }
    println!("proof: killed at {killed} points of a join: 0 failed");
}
