//! A network trial checks the connections between pods.

use ichor_fake_talos::TalosVersion::V1_14;

use super::fixture::on_cluster;
use super::{create, document, having, replace, until};
use crate::api::resources::{DEPLOYMENT, EVENT, PATCH};
use crate::api::text;
use crate::clock;
use crate::scenarios::steps::assert_mentions;
use crate::world::Topology::{AllPurpose, Dedicated, Single};
use crate::world::World;

const WRONG: &str = "10.244.0.0/17";
const RIGHT: &str = "192.0.2.0/24";

const DELETE: &str =
    "kubectl ichor config delete-patch firewall --override --start --context responder";

fn firewall(subnet: &str) -> String {
    document(
        "NetworkRuleConfig",
        &format!(
            "name: vxlan\nportSelector: {{ports: [4789], protocol: udp}}\ningress: [{{subnet: {subnet}}}]"
        ),
    )
}

fn break_tunnel(world: &World, target: &str) {
    world.faults().tunnel_fails_with = Some(WRONG);
    create(world, "firewall", target, &firewall(WRONG));
}

async fn is_reverted(world: &World) {
    until(world, "firewall", "Refused").await;
    clock::minutes(5).await;
    assert_eq!((world.trials().len(), having(world, WRONG).len()), (1, 0));
    assert_mentions(&world.events("TrialReverted")[0], &["pod network"]);
}

#[test]
fn a_wrong_rule_is_reverted_on_the_first_machine_and_its_correction_passes() {
    on_cluster(AllPurpose, 0, V1_14, async |world| {
        break_tunnel(world, "controlplane");
        is_reverted(world).await;
        replace(world, "firewall", &firewall(RIGHT));
        until(world, "firewall", "Applied").await;
        assert_eq!(having(world, RIGHT).len(), 3);
        assert_eq!(world.events("PodNetworkNotChecked"), [""; 0]);
    });
}

#[test]
fn the_next_leader_reverts_it_on_any_node() {
    for target in ["cp-1", "cp-2", "cp-3"] {
        on_cluster(AllPurpose, 0, V1_14, async |world| {
            break_tunnel(world, target);
            world.reach("after-Trial", target).await;
            world.agents.crash(world.leader().unwrap().uid());
            is_reverted(world).await;
        });
    }
}

#[test]
fn a_machine_whose_pods_can_be_reached_goes_first() {
    on_cluster(Dedicated, 3, V1_14, async |world| {
        let database = world.object(DEPLOYMENT, "db").unwrap();
        world.api.patch(
            DEPLOYMENT,
            &database,
            &serde_json::json!({"spec": {"replicas": 0}}),
        );
        let mut dns = crate::world::workload("coredns", Some(1));
        dns["spec"]["template"]["metadata"]["labels"]["k8s-app"] = "kube-dns".into();
        dns["spec"]["template"]["spec"]["nodeSelector"]["kubernetes.io/hostname"] =
            "worker-2".into();
        world.api.create(DEPLOYMENT, "kube-system", dns);
        clock::minutes(1).await;
        break_tunnel(world, "worker");
        is_reverted(world).await;
        assert_eq!(world.trials(), ["worker-2"]);
    });
}

#[test]
fn pods_that_leave_during_the_trial_do_not_fail_it() {
    on_cluster(Dedicated, 3, V1_14, async |world| {
        create(world, "firewall", "worker-1", &firewall(RIGHT));
        world.reach("after-Trial", "worker-1").await;
        world.edit(
            DEPLOYMENT,
            "db",
            serde_json::json!({"spec": {"replicas": 0}}),
        );
        until(world, "firewall", "Applied").await;
        assert_eq!(world.trials(), ["worker-1"]);
    });
}

#[test]
fn without_a_path_the_event_of_the_patch_says_so() {
    on_cluster(Single, 0, V1_14, async |world| {
        create(world, "firewall", "cp-1", &firewall(RIGHT));
        until(world, "firewall", "Applied").await;
        let events = world.api.list(EVENT);
        let events = events
            .iter()
            .filter(|e| e["reason"] == "PodNetworkNotChecked");
        assert_eq!(
            events
                .map(|e| text(&e["regarding"]["name"]))
                .collect::<Vec<_>>(),
            ["firewall"]
        );
    });
}

#[test]
fn only_a_patch_can_be_deleted_without_the_webhook() {
    on_cluster(AllPurpose, 0, V1_14, async |world| {
        create(world, "firewall", "controlplane", &firewall(WRONG));
        until(world, "firewall", "Applied").await;
        world.faults().tunnel_fails_with = Some(WRONG);
        world.annotate(
            crate::api::resources::MACHINE,
            "cp-3",
            ichor_api::names::ALLOW_DELETE,
            "true",
        );
        assert_mentions(
            &world.run_command("kubectl delete tm cp-3").await.stderr,
            &["failed calling webhook"],
        );
        world.types(DELETE).await;
        assert!(world.object(PATCH, "firewall").is_none());
        world
            .until(15, "the rule is gone", || having(world, WRONG).is_empty())
            .await;
    });
}
