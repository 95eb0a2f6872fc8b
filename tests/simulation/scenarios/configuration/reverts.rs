//! The wait between a trial, or its revert, and the changes before and after it.

use serde_json::json;

use super::{SYSCTL, create, document, replace, until};
use crate::api::text;
use crate::scenarios::scenario;
use crate::world::Topology;

#[test]
fn a_worker_waits_for_the_api_server_that_a_revert_restarts() {
    scenario(Topology::Dedicated, async |world| {
        let api_server =
            json!({"cluster": {"apiServer": {"extraArgs": {"max-requests-inflight": "127"}}}});
        world.create_patch("api-server", "cp-1", &api_server);
        let is_on_trial = || world.machine("cp-1").is_on_trial();
        world.until(5, "cp-1 is on trial", is_on_trial).await;

        // The failure of a peer ends the trial, although cp-1 stays healthy.
        let leader = world.leader().unwrap();
        let is_bystander = |name: &&str| *name != text(&leader["spec"]["nodeName"]);
        let peer = ["cp-2", "cp-3"].into_iter().find(is_bystander).unwrap();
        world.cut_power(peer).await;
        let kubelet = json!({"machine": {"kubelet": {"extraArgs": {"max-pods": "128"}}}});
        world.create_patch("kubelet", "worker-1", &kubelet);
        let has_followed = || world.trials() == ["cp-1", "worker-1"];
        world.until(15, "worker-1 is on trial", has_followed).await;

        world.restore_power(peer).await;
        world.settle().await;
    });
}

#[test]
fn a_trial_follows_a_change_that_is_still_being_monitored() {
    scenario(Topology::Dedicated, async |world| {
        let sysctl = json!({"machine": {"sysctls": {"vm.swappiness": "10"}}});
        world.create_patch("sysctl", "worker-1", &sysctl);
        let is_sent = || world.machine("worker-1").config().contains("vm.swappiness");
        world.until(5, "worker-1 has the sysctl", is_sent).await;

        let kubelet = json!({"machine": {"kubelet": {"extraArgs": {"max-pods": "128"}}}});
        world.create_patch("kubelet", "worker-1", &kubelet);
        let has_followed = || world.trials() == ["worker-1"];
        world.until(2, "worker-1 is on trial", has_followed).await;
        world.settle().await;
    });
}

#[test]
fn a_correction_repeats_the_whole_trial_although_a_live_change_goes_first() {
    let vlan = document("VLANConfig", "name: net0\nvlanID: 1");
    let resolver = document("ResolverConfig", "nameservers: [{address: 203.0.113.1}]");
    for bad in [
        format!("{vlan}routes: [{{gateway: 203.0.113.1}}]"),
        resolver,
    ] {
        scenario(Topology::Dedicated, async |world| {
            create(
                world,
                "net",
                "worker-1",
                &document("LinkConfig", "name: net0\nmtu: 1400"),
            );
            until(world, "net", "Applied").await;
            replace(world, "net", &bad);
            until(world, "net", "Refused").await;

            // Talos rejects the VLAN unless the link with the same name is removed together with it.
            replace(world, "net", &vlan);
            create(world, "sysctl", "worker-1", SYSCTL);
            until(world, "sysctl", "Applied").await;
            until(world, "net", "Applied").await;
            assert!(!world.machine("worker-1").config().contains("mtu: 1400"));
        });
    }
}
