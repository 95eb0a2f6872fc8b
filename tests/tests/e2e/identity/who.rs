//! Tests machines whose identity or role differs from their TalosMachine.

use std::net::SocketAddr;
use std::time::Duration;

use ichor_api::conditions::READY;
use ichor_api::{ConditionStatus, TalosOperation, names};
use ichor_tests::bed::AGENT_NODE;
use ichor_tests::bed::objects::{CLUSTER, NAMESPACE};
use ichor_tests::sim::TALOS_PORT;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt as _;
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::task::AbortOnDropHandle;

use super::BED;
use crate::common::{Stage, denied, on_stage};

#[test]
fn identity_mismatch_blocks_the_removal_until_the_address_is_corrected() {
    on_stage(&BED, async |stage| {
        // DHCP gave worker-1 another address, and its old one to worker-2.
        let (one, two) = (stage.machine_of("worker-1"), stage.machine_of("worker-2"));
        let old = one.address();
        one.change_address(stage.bed.sim().spare_address())
            .await
            .unwrap();
        two.change_address(old).await.unwrap();
        let message = stage
            .until_condition(
                "worker-1",
                READY,
                ConditionStatus::False,
                "IdentityMismatch",
            )
            .await;
        assert!(message.contains(&two.hardware_uuid), "{message}");
        assert!(message.contains(&one.hardware_uuid), "{message}");

        stage.delete("worker-1").await;
        let message = stage.stands("worker-1", "IdentityMismatch").await;
        assert!(message.contains(&two.hardware_uuid), "{message}");
        assert!(message.contains("spec.address"), "{message}");
        stage.until_unlocked().await;
        stage.until_cordoned("worker-1", false).await;
        assert_eq!(stage.changing_calls(), [""; 0]);

        // The recorded identity is still that of the adopted machine.
        let recorded = stage.machine("worker-1").await.identity().hardware_uuid;
        assert_eq!(recorded.as_ref(), Some(&one.hardware_uuid));

        // The address can be corrected during deletion, and the right machine is then removed.
        let moved = one.address().to_string();
        stage
            .patch("worker-1", json!({"spec": {"address": moved}}))
            .await;
        // While worker-2 is unreachable, worker-1 is the last worker.
        stage
            .patch("worker-2", json!({"spec": {"address": old.to_string()}}))
            .await;
        stage.gone("worker-1").await;
        assert_eq!(stage.changing_calls(), ["Reset of worker-1"]);
        stage
            .until_condition("worker-2", READY, ConditionStatus::True, "Healthy")
            .await;
    });
}

#[test]
#[ignore = "make proof: additional scenario"]
fn machine_with_the_wrong_role_is_neither_adopted_nor_wiped() {
    on_stage(&BED, async |stage| {
        // Delete the object without changing the machine.
        stage.unmanage("worker-2").await;
        let mut object = stage.object("worker-2", true);
        object["spec"]["role"] = json!("controlplane");
        stage.create(object).await;
        let message = stage
            .until_condition("worker-2", READY, ConditionStatus::False, "RoleMismatch")
            .await;
        assert!(message.contains("worker"), "{message}");
        stage.delete("worker-2").await;
        stage.gone("worker-2").await;
        assert_eq!(stage.changing_calls(), [""; 0]);
        assert_eq!(
            stage.machine_of("worker-2").now().stage,
            ichor_talos::Stage::Running
        );
    });
}

/// Runs `test` with a second TalosCluster for the same machines, a plausible user mistake.
async fn with_another_cluster(stage: &Stage, test: impl AsyncFnOnce()) {
    let mut other = stage.cluster().await;
    other.metadata = ObjectMeta {
        name: Some("other".into()),
        ..ObjectMeta::default()
    };
    other.status = None;
    let clusters = stage.clusters();
    let params = PostParams::default();
    clusters.create(&params, &other).await.unwrap();
    test().await;
    let allow = Patch::Merge(json!({"metadata": {"annotations": {names::ALLOW_DELETE: "true"}}}));
    let params = PatchParams::default();
    clusters.patch("other", &params, &allow).await.unwrap();
    let params = DeleteParams::default();
    clusters.delete("other", &params).await.unwrap();
    stage
        .wait("the other cluster to be gone", async || {
            match clusters.get_opt("other").await {
                Ok(None) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await;
}

/// A TalosMachine in the second cluster with the address of `name`.
fn ghost(stage: &Stage, name: &str) -> Value {
    let mut object = stage.object(name, true);
    object["metadata"]["name"] = json!(format!("ghost-of-{name}"));
    object["spec"]["clusterRef"]["name"] = json!("other");
    object
}

#[test]
#[ignore = "make proof: additional scenario"]
fn duplicate_in_another_cluster_does_not_change_the_machine() {
    on_stage(&BED, async |stage| {
        with_another_cluster(stage, async || {
            for name in ["worker-1", &stage.voters[0]] {
                let ghost = stage.create(ghost(stage, name)).await.name_any();
                let message = stage
                    .until_condition(&ghost, READY, ConditionStatus::False, "DuplicateMachine")
                    .await;
                assert!(message.contains(&format!("default/{name} ")), "{message}");
                stage.delete(&ghost).await;
                stage.gone(&ghost).await;
                stage.until_cordoned(name, false).await;
                stage
                    .until_condition(name, READY, ConditionStatus::True, "Healthy")
                    .await;
            }
            assert_eq!(stage.changing_calls(), [""; 0]);
            assert_eq!(stage.etcd_voters().await, stage.voters);
        })
        .await;
    });
}

/// Starts a TCP forwarder to `name` and returns its address.
async fn another_way(stage: &Stage, name: &str) -> (String, AbortOnDropHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let way = listener.local_addr().unwrap().to_string();
    let to = SocketAddr::from((stage.machine_of(name).address(), TALOS_PORT));
    let forwarder = tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut server = TcpStream::connect(to).await?;
                tokio::io::copy_bidirectional(&mut client, &mut server).await
            });
        }
    });
    (way, AbortOnDropHandle::new(forwarder))
}

#[test]
#[ignore = "make proof: additional scenario"]
fn unapproved_machine_cannot_be_claimed_through_another_address() {
    on_stage(&BED, async |stage| {
        stage.join(&stage.spare).await;
        let (way, _forwarder) = another_way(stage, &stage.spare).await;
        let object = |name: &str, approved, address: &Value| {
            let mut object = stage.object(&stage.spare, approved);
            object["metadata"]["name"] = json!(name);
            object["spec"]["address"] = address.clone();
            object
        };
        let refused = async |owner: &str, address: &Value| {
            // Creation timestamps have a resolution of one second.
            tokio::time::sleep(Duration::from_secs(1)).await;
            stage.create(object("thief", true, address)).await;
            let claimed = stage
                .until_condition("thief", READY, ConditionStatus::False, "DuplicateMachine")
                .await;
            assert!(claimed.contains(owner), "{claimed}");
            stage.delete("thief").await;
            stage.gone("thief").await;
        };
        refused(&stage.spare, &json!(way)).await;
        // The reverse case: the legitimate TalosMachine uses an address that is not its Node's.
        let own = stage.object(&stage.spare, false)["spec"]["address"].clone();
        stage.delete(&stage.spare).await;
        stage.gone(&stage.spare).await;
        stage.create(object("renamed", false, &json!(way))).await;
        refused("renamed", &own).await;
        stage.delete("renamed").await;
        assert_eq!(stage.changing_calls(), [""; 0]);
    });
}

/// The spare's TalosMachine, as Argo CD applies it.
fn gits(stage: &Stage, approved: bool) -> Value {
    let mut object = stage.object(&stage.spare, approved);
    let id = format!(
        "machines:ichor.maesh.dev/TalosMachine:default/{}",
        stage.spare
    );
    object["metadata"]["annotations"] = json!({"argocd.argoproj.io/tracking-id": id});
    object
}

#[test]
#[ignore = "make proof: additional scenario"]
fn git_managed_object_takes_over_an_already_claimed_machine() {
    on_stage(&BED, async |stage| {
        stage.join(&stage.spare).await;
        stage.delete(&stage.spare).await;
        stage.gone(&stage.spare).await;
        let (way, _forwarder) = another_way(stage, &stage.spare).await;
        let mut other = stage.object(&stage.spare, true);
        other["metadata"]["name"] = json!("other");
        other["spec"]["address"] = json!(way);
        let other = stage.create(other).await.name_any();
        let healthy = async |name: &str| {
            let status = ConditionStatus::True;
            stage.until_condition(name, READY, status, "Healthy").await
        };
        healthy(&other).await;

        // Creation timestamps have a resolution of one second.
        tokio::time::sleep(Duration::from_secs(1)).await;
        stage.create(gits(stage, true)).await;
        stage
            .until_condition(&other, READY, ConditionStatus::False, "DuplicateMachine")
            .await;
        healthy(&stage.spare).await;
        stage.delete(&other).await;
        stage.gone(&other).await;
        healthy(&stage.spare).await;
        assert_eq!(stage.changing_calls(), [""; 0]);
    });
}

#[test]
#[ignore = "make proof: additional scenario"]
fn machine_declared_in_git_is_not_drained_or_wiped_for_a_duplicate() {
    on_stage(&BED, async |stage| {
        stage.join(&stage.spare).await;
        stage.delete(&stage.spare).await;
        stage.gone(&stage.spare).await;
        let mut other = stage.object(&stage.spare, true);
        other["metadata"]["name"] = json!("other");
        let other = stage.create(other).await.name_any();
        stage
            .until_condition(&other, READY, ConditionStatus::True, "Healthy")
            .await;
        let (way, _forwarder) = another_way(stage, &stage.spare).await;
        let mut gits = gits(stage, false);
        gits["spec"]["address"] = json!(way);
        stage.create(gits).await;
        let reboot = json!({
            "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosOperation",
            "metadata": {"name": "theirs"},
            "spec": {
                "clusterRef": {"name": CLUSTER},
                "node": {"machineRef": {"name": other}, "action": "Reboot"},
            },
        });
        let operations: Api<TalosOperation> = Api::namespaced(stage.admin.clone(), NAMESPACE);
        let reboot = serde_json::from_value(reboot).unwrap();
        let created = operations.create(&PostParams::default(), &reboot).await;
        created.unwrap();
        stage
            .wait("the reboot to be refused", async || {
                let status = operations.get("theirs").await.map_err(|e| e.to_string())?;
                let status = status.status.unwrap_or_default();
                let refused = status.message.contains(&stage.spare);
                refused.then_some(()).ok_or(format!("{status:?}"))
            })
            .await;
        stage.until_cordoned(&stage.spare, false).await;
        stage.delete(&other).await;
        let message = stage.stands(&other, "DuplicateMachine").await;
        assert!(message.contains(&stage.spare), "{message}");
        stage.until_unlocked().await;
        stage.until_cordoned(&stage.spare, false).await;
        assert_eq!(stage.changing_calls(), [""; 0]);
        stage.unmanage(&other).await;
    });
}

#[test]
#[ignore = "make proof: additional scenario"]
fn reset_reaches_the_verified_machine_even_if_its_address_is_rerouted() {
    on_stage(&BED, async |stage| {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let way = listener.local_addr().unwrap().to_string();
        let [own, other] = ["worker-1", "worker-2"]
            .map(|name| SocketAddr::from((stage.machine_of(name).address(), TALOS_PORT)));
        let (machines, sim) = (stage.machines(), stage.bed.sim());
        let before = sim.calls().len();
        // After the intent is recorded, only the first connection reaches the right machine.
        let _balancer = AbortOnDropHandle::new(tokio::spawn(async move {
            let mut looks = 0;
            while let Ok((mut client, _)) = listener.accept().await {
                let machine = machines.get_opt("worker-1").await.unwrap();
                let intended = machine.is_some_and(|m| m.status.unwrap().intent.is_some());
                let sent = sim.calls()[before..].iter().any(|c| c.method == "Reset");
                looks = if intended && !sent { looks + 1 } else { 0 };
                let to = if looks > 1 { other } else { own };
                tokio::spawn(async move {
                    let mut server = TcpStream::connect(to).await?;
                    tokio::io::copy_bidirectional(&mut client, &mut server).await
                });
            }
        }));
        stage
            .patch("worker-1", json!({"spec": {"address": way}}))
            .await;
        stage.delete("worker-1").await;
        stage.gone("worker-1").await;
        assert_eq!(stage.changing_calls(), ["Reset of worker-1"]);
    });
}

#[test]
#[ignore = "make proof: additional scenario"]
fn concurrent_adoption_has_one_winner() {
    on_stage(&BED, async |stage| {
        stage.join(&stage.spare).await;
        with_another_cluster(stage, async || {
            let ghost = ghost(stage, &stage.spare);
            let approved = json!({"spec": {"approved": true}});
            let (ghost, _) = tokio::join!(stage.create(ghost), stage.patch(&stage.spare, approved));
            let both = [stage.spare.clone(), ghost.name_any()];
            let ready = stage
                .wait("one to be Ready and the other to say why not", async || {
                    let mut reasons = Vec::new();
                    for name in &both {
                        let machine = stage.machine(name).await;
                        let ready = machine.condition(READY).map(|c| c.reason.clone());
                        reasons.push(ready.unwrap_or_default());
                    }
                    let has = |reason: &str| reasons.iter().position(|r| r == reason);
                    match (has("Healthy"), has("DuplicateMachine")) {
                        (Some(one), Some(_)) => Ok(one),
                        _ => Err(format!("{reasons:?}")),
                    }
                })
                .await;
            let loser = &both[1 - ready];
            assert_eq!(stage.machine(loser).await.identity().node_id, None);
            stage.delete(loser).await;
            stage.gone(loser).await;
            assert_eq!(stage.changing_calls(), [""; 0]);
        })
        .await;
    });
}

#[test]
#[ignore = "make proof: additional scenario"]
fn machines_sharing_a_hardware_uuid_are_distinct_once_both_respond() {
    on_stage(&BED, async |stage| {
        let (one, two) = (stage.machine_of("worker-1"), stage.machine_of("worker-2"));
        one.power_off().await;
        two.tell_hardware_uuid(Some(&one.hardware_uuid));
        stage
            .annotate("worker-2", names::ACCEPT_HARDWARE, Some(&one.hardware_uuid))
            .await;
        // worker-2 could be worker-1 after a wipe and reinstall.
        let message = stage
            .until_condition(
                "worker-2",
                READY,
                ConditionStatus::False,
                "DuplicateMachine",
            )
            .await;
        assert!(
            message.contains("default/worker-1 ") && message.contains("meta write 0x0f"),
            "{message}"
        );
        one.power_on().await;
        for name in ["worker-1", "worker-2"] {
            stage
                .until_condition(name, READY, ConditionStatus::True, "Healthy")
                .await;
        }
        stage.delete("worker-1").await;
        stage.gone("worker-1").await;
        assert_eq!(stage.changing_calls(), ["Reset of worker-1"]);
    });
}

#[test]
#[ignore = "make proof: additional scenario"]
fn missing_hardware_uuid_is_reported_and_blocks_the_removal() {
    on_stage(&BED, async |stage| {
        let node = stage.machine_of("worker-1");
        node.tell_hardware_uuid(Some("00000000-0000-0000-0000-000000000000"));
        // As if the machine had been adopted without a UUID.
        let unrecorded = Patch::Merge(json!({"status": {"identity": {"hardwareUUID": null}}}));
        stage
            .machines()
            .patch_status("worker-1", &PatchParams::default(), &unrecorded)
            .await
            .unwrap();
        let message = stage
            .until_condition("worker-1", READY, ConditionStatus::True, "NoHardwareUUID")
            .await;
        assert!(message.contains("talosctl -n"), "{message}");
        stage.delete("worker-1").await;
        let message = stage.stands("worker-1", "NoHardwareUUID").await;
        assert!(message.contains("meta write 0x0f"), "{message}");
        stage.until_cordoned("worker-1", false).await;
        assert_eq!(stage.changing_calls(), [""; 0]);
        // Simulate `talosctl meta write`.
        node.tell_hardware_uuid(Some("11111111-2222-3333-4444-555555555555"));
        stage.gone("worker-1").await;
        assert_eq!(stage.changing_calls(), ["Reset of worker-1"]);
    });
}

#[test]
#[ignore = "make proof: additional scenario"]
fn wrong_node_name_is_detected() {
    on_stage(&BED, async |stage| {
        let to = |node: Option<&str>| json!({"spec": {"nodeName": node}});
        let refused = denied(stage.try_patch("worker-1", to(Some("worker-2"))).await);
        assert!(
            refused.contains("spec.nodeName") && refused.contains("TalosMachine worker-2"),
            "{refused}"
        );

        // No TalosMachine claims this Node, so only the Talos API reveals the mismatch.
        stage.patch("worker-1", to(Some(AGENT_NODE))).await;
        let message = stage
            .until_condition(
                "worker-1",
                READY,
                ConditionStatus::False,
                "IdentityMismatch",
            )
            .await;
        assert!(
            message.contains("spec.nodeName") && message.contains("worker-1"),
            "{message}"
        );
        stage.delete("worker-1").await;
        let message = stage.stands("worker-1", "NodeUnknown").await;
        assert!(
            message.contains("spec.nodeName") && message.contains("--cancel"),
            "{message}"
        );
        stage.until_cordoned(AGENT_NODE, false).await;
        assert_eq!(stage.changing_calls(), [""; 0]);

        let before = stage.machine("worker-1").await;
        stage
            .annotate("worker-1", names::CANCEL_REMOVAL, Some("true"))
            .await;
        stage.created_again(&before).await;
        assert!(stage.nodes().get_opt(AGENT_NODE).await.unwrap().is_some());
    });
}
