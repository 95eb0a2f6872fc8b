//! Settings whose damage shows only in new connections or new pods.

use ichor_fake_talos::TalosVersion::{V1_13, V1_14};
use ichor_talos::ApplyMode;
use serde_json::json;

use super::fixture::on_cluster;
use super::{
    CONTROL_PLANES, SYSCTL, allow, create, delete, document, having, machine, replace, until,
    until_not_applied, until_unpatched,
};
use crate::api::RequestFault;
use crate::api::resources::PATCH;
use crate::clock;
use crate::scenarios::steps::{
    assert_mentions, assert_unchanged, fail_requests, prints, without_workers,
};
use crate::world::Topology::{AllPurpose, Single};
use crate::world::World;

pub(super) const MACHINES: &str = "127.0.0.0/8";
pub(super) const NOBODY: &str = "198.51.100.0/24";
const WHY: &str = "kubectl ichor why";

pub(super) fn rule(name: &str, ports: &str, subnet: &str) -> String {
    let selector = format!("{{ports: [{ports}], protocol: tcp}}");
    document(
        "NetworkRuleConfig",
        &format!("name: {name}\nportSelector: {selector}\ningress: [{{subnet: {subnet}}}]"),
    )
}

pub(super) fn link(mtu: u32) -> String {
    document("LinkConfig", &format!("name: eth0\nmtu: {mtu}"))
}

pub(super) fn mirror(host: &str) -> String {
    document(
        "RegistryMirrorConfig",
        &format!("name: ghcr.io\nskipFallback: true\nendpoints: [{{url: 'https://{host}'}}]"),
    )
}

pub(super) async fn plans(world: &World, patch: &str, parts: &[&str]) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, patch).unwrap();
    let command = format!(
        "kubectl ichor config plan --role controlplane -f {} --context viewer",
        file.path().display()
    );
    prints(world, &command, 0, parts).await;
}

#[test]
fn a_firewall_is_held_whole_until_it_admits_the_peers() {
    on_cluster(AllPurpose, 1, V1_14, async |world| {
        let block = document("NetworkDefaultActionConfig", "ingress: block");
        let half = format!(
            "{block}---\n{}",
            rule("apis", "6443, 10250, 50000", MACHINES)
        );
        let causes = [
            "ports 2379 and 2380",
            "port 50001 to worker-1",
            "[firewall.etcd, firewall.trustd]",
        ];
        plans(world, &half, &[&causes[..], &["Held"]].concat()).await;
        create(world, "half", "controlplane", &half);
        create(world, "sysctl", "controlplane", SYSCTL);
        until(world, "sysctl", "Applied").await;
        until(world, "half", "Refused").await;
        prints(world, WHY, 4, &causes).await;
        create(world, "jumbo", "controlplane", &link(9000));
        until(world, "jumbo", "Refused").await;
        prints(world, WHY, 4, &[causes[0], "spec.allow: [mtu]"]).await;
        delete(world, "jumbo");
        assert!(world.trials().is_empty());

        create(
            world,
            "peers",
            "controlplane",
            &rule("peers", "2379-2380, 50001", MACHINES),
        );
        until(world, "half", "Applied").await;
        assert_eq!(world.trials().len(), 3);
        assert_eq!(world.events("FirewallNotChecked"), [""; 0]);

        delete(world, "peers");
        until_not_applied(world, "cp-1", "Refused").await;
        assert_eq!(having(world, "2379-2380"), CONTROL_PLANES);
        delete(world, "half");
        delete(world, "sysctl");
        until_unpatched(world).await;
    });
}

#[test]
fn approve_warns_of_rules_that_exclude_the_new_machine() {
    without_workers(async |world| {
        let members = CONTROL_PLANES.map(|name| format!("{}/32", world.machine(name).address()));
        create(
            world,
            "etcd",
            "controlplane",
            &rule("etcd", "2379-2380", &members.join("}, {subnet: ")),
        );
        until(world, "etcd", "Applied").await;
        world.declare("cp-4", false);
        world
            .until(2, "cp-4 is seen", || {
                machine(world, "cp-4").maintenance().is_some()
            })
            .await;
        let approve = "kubectl ichor approve cp-4 --yes --dry-run";
        prints(world, approve, 0, &["ports 2379 and 2380 to cp-4"]).await;
        replace(world, "etcd", &rule("etcd", "2379-2380", MACHINES));
        assert!(!world.run_command(approve).await.text().contains("firewall"));
    });
}

#[test]
fn jumbo_frames_need_consent_unless_the_machine_has_them() {
    on_cluster(Single, 2, V1_14, async |world| {
        let first = world.machine("cp-1");
        first.reconfigure(
            format!("{}---\n{}", first.config(), link(9000)),
            ApplyMode::Now,
        );
        plans(
            world,
            &link(9000),
            &["Held", "withheld without mtu in spec.allow"],
        )
        .await;
        world.create(
            PATCH,
            "adopted",
            json!({"target": {"role": "controlplane"}, "adopt": true, "patch": link(9000)}),
        );
        until(world, "adopted", "Applied").await;

        world
            .machine("worker-1")
            .set_unreadable(Some("LinkStatuses.net.talos.dev"));
        create(world, "jumbo", "worker", &link(9000));
        until(world, "jumbo", "Refused").await;
        clock::minutes(5).await;
        prints(
            world,
            WHY,
            4,
            &[
                "LinkConfig eth0",
                "ping -M do",
                "spec.allow: [mtu]",
                "kubectl edit tcp jumbo",
            ],
        )
        .await;
        assert_unchanged(world);
        world.machine("worker-1").set_unreadable(None);
        world
            .types(r#"kubectl patch tcp jumbo --type merge -p '{"spec":{"allow":["mtu"]}}'"#)
            .await;
        until(world, "jumbo", "Applied").await;
        assert_eq!(having(world, "mtu: 9000").len(), 3);
    });
}

#[test]
fn a_silent_cluster_dns_fails_its_first_trial_and_keeps_the_cause() {
    for (topology, version) in [(AllPurpose, V1_14), (Single, V1_13)] {
        let dns = |address| match version {
            V1_13 => format!("machine: {{kubelet: {{clusterDNS: [{address}]}}}}"),
            V1_14 => document("KubeletConfig", &format!("clusterDNS: [{address}]")),
        };
        on_cluster(topology, 0, version, async |world| {
            plans(world, &dns("10.96.0.100"), &["queries the new address"]).await;
            create(world, "dns", "controlplane", &dns("10.96.0.100"));
            world
                .until(5, "the trial", || !world.trials().is_empty())
                .await;
            clock::minutes(1).await;
            prints(world, "kubectl ichor status", 0, &["trying a patch"]).await;
            // Talos ends this trial, so no Event has the cause.
            if version == V1_13 {
                world.stop_agents();
                clock::minutes(7).await;
                world.start_agents(crate::world::Resumed::BySamePod);
            }
            until(world, "dns", "Refused").await;
            clock::minutes(5).await;
            assert_eq!(
                (world.trials().len(), having(world, "10.96.0.100").len()),
                (1, 0)
            );
            prints(
                world,
                WHY,
                4,
                &["no DNS server responds at the new clusterDNS"],
            )
            .await;

            for (address, is_checked) in [("10.96.0.53", true), ("169.254.20.10", false)] {
                replace(world, "dns", &dns(address));
                until(world, "dns", "Applied").await;
                assert_eq!(world.events("ClusterDNSNotChecked").is_empty(), is_checked);
            }
            prints(
                world,
                "kubectl ichor history",
                0,
                &["clusterDNS did not respond"],
            )
            .await;
            assert!(machine(world, "cp-1").condition("TrialUnhealthy").is_none());
            replace(world, "dns", &dns("10.96.0.100"));
            allow(world, "dns", "clusterDNS");
            until(world, "dns", "Applied").await;
        });
    }
}

#[test]
fn a_dead_mirror_stays_on_its_canary_until_it_is_fixed() {
    for (topology, is_undone) in [(AllPurpose, false), (AllPurpose, true), (Single, false)] {
        let version = if topology == Single { V1_13 } else { V1_14 };
        on_cluster(topology, 2, version, async |world| {
            world.edit_cluster(json!({"configuration": {"settle": "1s"}}));
            world.create(PATCH, "mirror", json!({"target": {"selector": {"matchExpressions": [{"key": "none", "operator": "DoesNotExist"}]}}, "patch": mirror("203.0.113.5")}));
            world
                .until(5, "the canary", || !having(world, "203.0.113.5").is_empty())
                .await;
            if is_undone {
                // The agent stops between its two test pulls.
                clock::seconds(8).await;
                world.stop_agents();
                clock::minutes(10).await;
                world.start_agents(crate::world::Resumed::ByAnotherPod);
            }
            clock::minutes(20).await;
            assert_eq!(having(world, "203.0.113.5").len(), 1);
            prints(
                world,
                WHY,
                4,
                &[
                    "cannot pull images from ghcr.io",
                    "RegistryMirrorConfig ghcr.io",
                ],
            )
            .await;
            if is_undone {
                assert_mentions(
                    &world.follow_advice("NotRecovered").await,
                    &["undo tcp/mirror"],
                );
                until_unpatched(world).await;
            } else {
                replace(world, "mirror", &mirror("203.0.113.6"));
                clock::minutes(10).await;
                assert_eq!(having(world, "203.0.113.6").len(), 1);
                replace(world, "mirror", &mirror("mirror.example"));
                until(world, "mirror", "Applied").await;
            }
            clock::minutes(2).await;
            prints(world, WHY, 0, &[]).await;
            assert!(world.trials().is_empty() && world.events("RegistryNotChecked").is_empty());
        });
    }
}

#[test]
fn only_registry_settings_are_blamed_for_failed_pulls() {
    on_cluster(Single, 0, V1_14, async |world| {
        create(world, "sysctl", "controlplane", SYSCTL);
        create(world, "mirror", "controlplane", &mirror("203.0.113.5"));
        clock::minutes(20).await;
        assert_mentions(
            &world.follow_advice("NotRecovered").await,
            &["undo tcp/mirror"],
        );
        clock::minutes(5).await;
        prints(world, WHY, 0, &[]).await;
    });
}

#[test]
fn a_registry_that_cannot_be_checked_stops_nothing() {
    on_cluster(Single, 3, V1_14, async |world| {
        create(world, "sysctl", "worker", SYSCTL);
        create(
            world,
            "mirror",
            "worker",
            &mirror("203.0.113.5").replace("ghcr.io", "unused.example"),
        );
        until(world, "mirror", "Applied").await;
        assert_eq!(
            (world.pulls(), world.events("RegistryNotChecked").len()),
            (0, 1)
        );
        create(world, "limited", "worker", &mirror("limited.example"));
        until(world, "limited", "Applied").await;
        assert_eq!(
            (world.pulls(), world.events("RegistryNotChecked").len()),
            (2, 2)
        );
    });
}

#[test]
fn why_suggests_a_restore_only_after_several_failed_requests() {
    on_cluster(Single, 0, V1_14, async |world| {
        world.stop_agents();
        for (times, is_suggested) in [(1, false), (usize::MAX, true)] {
            let failed = fail_requests(
                world,
                &["GET .*/talosclusters"],
                RequestFault::Status(503),
                times,
            );
            let output = world.run_command(WHY).await;
            assert_eq!(
                (output.text().contains("restore"), output.code == 1),
                (is_suggested, is_suggested)
            );
            assert!(failed() > 0);
        }
    });
}
