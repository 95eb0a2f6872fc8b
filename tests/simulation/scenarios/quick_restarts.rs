//! The patch that shortens the restarts of control planes is offered, and added only on request.

use ichor_fake_talos::TalosVersion::{V1_13, V1_14};
use serde_json::json;

use super::configuration::fixture::on_cluster;
use super::steps::{assert_mentions, prints};
use crate::api::resources::PATCH;
use crate::clock;
use crate::world::Topology::{AllPurpose, Single};

const PLAN: &str = "kubectl ichor plan upgrade --kubernetes v1.36.4";
const ADD: &str = "kubectl ichor config add-patch api-server-shutdown";
const FLAG: &str = "shutdown-watch-termination-grace-period";

#[test]
fn the_offered_command_adds_the_patch_and_ends_the_offer() {
    for (topology, version) in [(AllPurpose, V1_13), (AllPurpose, V1_14), (Single, V1_14)] {
        on_cluster(topology, 0, version, async |world| {
            world.edit_cluster(json!({"rollout": {"allowDowntime": true}}));
            let plan = world.types(PLAN).await;
            assert_mentions(&plan, &["saves about", "restarts the API server"]);
            let offered = plan[plan.find(ADD).expect(&plan)..].lines().next().unwrap();
            let arguments = offered.split(' ').skip(2).collect::<Vec<_>>();
            assert_eq!(world.run_unconfirmed(&arguments).await.code, 2);
            assert!(world.api.list(PATCH).is_empty());

            let parts = [FLAG, "httpCheckFrequency", "created"];
            prints(world, &format!("{offered} --yes -w"), 0, &parts).await;
            for machine in world.sim.nodes() {
                let config = machine.active_config();
                assert_mentions(&config, &[FLAG, r#"httpCheckFrequency: "2s""#]);
            }
            clock::minutes(1).await;
            assert!(!world.types(PLAN).await.contains("add-patch"));
            prints(world, offered, 0, &["already exists"]).await;
        });
    }
}

#[test]
fn no_second_patch_is_added_for_the_same_settings() {
    on_cluster(AllPurpose, 0, V1_14, async |world| {
        let settings = json!({
            "machine": {"kubelet": {"extraConfig": {"httpCheckFrequency": "2s"}}},
            "cluster": {"apiServer": {"extraArgs": {FLAG: "2s"}}},
        });
        world.create_patch("api-server-shutdown", "controlplane", &settings);
        world.settle().await;
        prints(world, ADD, 0, &["Other patches already set"]).await;
        assert_eq!(world.api.list(PATCH).len(), 1);
    });
}

#[test]
fn the_patch_is_added_again_while_its_undo_is_pending() {
    on_cluster(AllPurpose, 0, V1_14, async |world| {
        let add = format!("{ADD} --yes -w");
        prints(world, &add, 0, &["created"]).await;
        let patch = world.api.list(PATCH).remove(0);
        let name = patch["metadata"]["name"].as_str().unwrap();
        let undo = format!("kubectl ichor undo tcp/{name} --yes");
        prints(world, &undo, 0, &["deleted"]).await;
        prints(world, &add, 0, &["created"]).await;
        clock::minutes(30).await;
        for machine in world.sim.nodes() {
            assert_mentions(&machine.active_config(), &[FLAG]);
        }
    });
}

#[test]
fn another_patch_keeps_its_value() {
    on_cluster(AllPurpose, 0, V1_14, async |world| {
        let slower = json!({"machine": {"kubelet": {"extraConfig": {"httpCheckFrequency": "5s"}}}});
        world.create_patch("a-kubelet", "controlplane", &slower);
        world.settle().await;
        prints(world, &format!("{ADD} --yes -w"), 0, &["Overridden"]).await;
        for machine in world.sim.nodes() {
            let config = machine.active_config();
            assert_mentions(&config, &[FLAG, r#"httpCheckFrequency: "5s""#]);
        }
    });
}
