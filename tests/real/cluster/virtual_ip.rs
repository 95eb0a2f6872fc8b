//! The configuration trial of a handover on real Talos, in each form that the agent uses.

use std::time::Duration;

use ichor_bed::cluster::{Cluster, Layout, MINUTE, VIRTUAL_IP};
use ichor_bed::real_talos::address;
use ichor_bed::wait::until;
use ichor_machine_config::virtual_ip::withdraw;
use serde_json::json;

use super::probes::holds_virtual_ip;
use super::{run, scenario_with};

async fn until_held_by(candidates: &[usize]) -> usize {
    let sole_holder = async || match (holds_virtual_ip(1).await, holds_virtual_ip(2).await) {
        (true, false) if candidates.contains(&1) => Ok(1),
        (false, true) if candidates.contains(&2) => Ok(2),
        held => Err(format!("{held:?}")),
    };
    until(MINUTE / 2, "the address to move", sole_holder)
        .await
        .unwrap()
}

async fn hand_over(cluster: &Cluster) {
    let holder = until_held_by(&[1, 2]).await;
    let talos = cluster.nodes.client(holder).unwrap();
    let talosctl = format!("talosctl -e {0} -n {0}", address(holder));
    // The tables include each resource's version, which counts even a change that was undone.
    let identities = format!(
        "for kind in nodeips kubeletspecs etcdspecs; do {talosctl} get $kind; done; {talosctl} etcd members"
    );
    let (before, original) = (
        run(cluster, &identities).await,
        talos.configuration().await.unwrap(),
    );
    let [held] = talos.virtual_ips().await.unwrap()[..] else {
        panic!("Talos reports no virtual IP")
    };
    std::fs::write(
        cluster.terminal.home().join("trial.yaml"),
        withdraw(&original, held).unwrap().text,
    )
    .unwrap();

    run(
        cluster,
        &format!("{talosctl} apply-config --mode try --timeout 3s --file trial.yaml"),
    )
    .await;
    until_held_by(&[3 - holder]).await;
    let is_reverted = async || {
        (talos.configuration().await.unwrap() == original)
            .then_some(())
            .ok_or_else(String::new)
    };
    until(MINUTE / 2, "the trial to end", is_reverted)
        .await
        .unwrap();
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(talos.virtual_ips().await.unwrap().is_empty());
    assert_eq!(run(cluster, &identities).await, before);
}

fn moves_only_the_address(previous_talos: bool) {
    scenario_with(
        Layout {
            previous_talos,
            ..Layout::control_planes(2)
        },
        async |cluster| {
            let (one, two) = (address(1), address(2));
            let talosctl = format!("talosctl -n {one},{two} patch machineconfig --mode no-reboot");
            // Each form moves twice, to show that the first holder has rejoined the election.
            hand_over(cluster).await;
            hand_over(cluster).await;
            let mut former = json!({"apiVersion": "v1alpha1", "kind": "Layer2VIPConfig", "name": VIRTUAL_IP, "$patch": "delete"});
            for mut device in [
                json!({"interface": "eth0"}),
                json!({"deviceSelector": {"hardwareAddr": "02:00:00:77:*"}}),
            ] {
                device["vip"] = json!({"ip": VIRTUAL_IP});
                let patch = json!({"machine": {"network": {"interfaces": [device]}}});
                run(
                    cluster,
                    &format!("{talosctl} -p '{former}' -p '{patch}'; sleep 5"),
                )
                .await;
                hand_over(cluster).await;
                hand_over(cluster).await;
                former = json!({"machine": {"network": {"interfaces": [{"interface": "eth0", "$patch": "delete"}]}}});
            }
        },
    );
}

#[test]
fn the_kubelet_and_etcd_keep_their_addresses_on_talos_1_13() {
    moves_only_the_address(true);
}

#[test]
fn the_kubelet_and_etcd_keep_their_addresses_on_talos_1_14() {
    moves_only_the_address(false);
}
