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
fn an_address_that_answers_as_another_machine_stops_the_removal_until_it_is_corrected() {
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

        // Nothing was written over: the record is still the machine that was adopted.
        let recorded = stage.machine("worker-1").await.identity().hardware_uuid;
        assert_eq!(recorded.as_ref(), Some(&one.hardware_uuid));

        // Corrected, even while it is being deleted, it goes on with the right machine.
        let moved = one.address().to_string();
        stage
            .patch("worker-1", json!({"spec": {"address": moved}}))
            .await;
        stage.gone("worker-1").await;
        assert_eq!(stage.changing_calls(), ["Reset of worker-1"]);
        stage
            .patch("worker-2", json!({"spec": {"address": old.to_string()}}))
            .await;
        stage
            .until_condition("worker-2", READY, ConditionStatus::True, "Healthy")
            .await;
    });
}

#[test]
#[ignore = "make proof: additional scenario"]
fn a_machine_of_another_role_than_declared_is_never_adopted_and_let_go_untouched() {
    on_stage(&BED, async |stage| {
        // The object goes, its machine stays as it is.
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

/// A second TalosCluster over the same machines, as an administrator makes by mistake.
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

/// A TalosMachine of that cluster, with the address of `name`.
fn ghost(stage: &Stage, name: &str) -> Value {
    let mut object = stage.object(name, true);
    object["metadata"]["name"] = json!(format!("ghost-of-{name}"));
    object["spec"]["clusterRef"]["name"] = json!("other");
    object
}

#[test]
#[ignore = "make proof: additional scenario"]
fn what_a_machine_of_another_cluster_has_recorded_is_sent_nothing_for_a_second_one() {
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

/// An address of its own that leads to `name`.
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
fn a_machine_that_nobody_approved_is_not_had_by_another_way_to_it() {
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
            // An age is in whole seconds.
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
        // The other way round: its own TalosMachine names it by a way that is not its Node's.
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
fn a_machine_of_gits_is_given_up_by_whoever_had_it_before() {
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

        // An age is in whole seconds.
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
fn what_git_names_by_another_way_is_neither_drained_nor_wiped_for_another_object() {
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
fn a_reset_reaches_the_machine_that_was_looked_at_wherever_its_address_leads_by_then() {
    on_stage(&BED, async |stage| {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let way = listener.local_addr().unwrap().to_string();
        let [own, other] = ["worker-1", "worker-2"]
            .map(|name| SocketAddr::from((stage.machine_of(name).address(), TALOS_PORT)));
        let (machines, sim) = (stage.machines(), stage.bed.sim());
        let before = sim.calls().len();
        // The last look, the first one after the intent, is the last to reach the machine itself.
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
fn of_two_that_adopt_a_machine_at_the_same_moment_one_has_it() {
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
fn two_machines_with_one_hardware_uuid_are_two_once_both_have_answered() {
    on_stage(&BED, async |stage| {
        let (one, two) = (stage.machine_of("worker-1"), stage.machine_of("worker-2"));
        one.power_off().await;
        two.tell_hardware_uuid(Some(&one.hardware_uuid));
        stage
            .annotate("worker-2", names::ACCEPT_HARDWARE, Some(&one.hardware_uuid))
            .await;
        // It could be worker-1, wiped and installed anew.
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
fn a_machine_that_tells_no_hardware_uuid_says_so_and_is_removed_once_it_has_one() {
    on_stage(&BED, async |stage| {
        let node = stage.machine_of("worker-1");
        node.tell_hardware_uuid(Some("00000000-0000-0000-0000-000000000000"));
        // As it was adopted.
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
        // What `talosctl meta write` does.
        node.tell_hardware_uuid(Some("11111111-2222-3333-4444-555555555555"));
        stage.gone("worker-1").await;
        assert_eq!(stage.changing_calls(), ["Reset of worker-1"]);
    });
}

#[test]
#[ignore = "make proof: additional scenario"]
fn a_node_name_that_is_another_machines_or_nobodys_is_found_out() {
    on_stage(&BED, async |stage| {
        let to = |node: Option<&str>| json!({"spec": {"nodeName": node}});
        let refused = denied(stage.try_patch("worker-1", to(Some("worker-2"))).await);
        assert!(
            refused.contains("spec.nodeName") && refused.contains("TalosMachine worker-2"),
            "{refused}"
        );

        // A Node of no machine's: only Talos can tell that it is another one.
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
