//! How the agent applies, verifies and reports each risk class.

use std::collections::BTreeSet;

use ichor_api::TalosMachine;
use ichor_api::machine::EntryState;
use ichor_fake_talos::TalosVersion::{V1_13, V1_14};
use ichor_talos::ApplyMode;
use serde_json::json;

use super::fixture::{History, changes, crash_agents, on_cluster, stays, until_unlocked};
use super::{
    CONTROL_PLANES, SYSCTL, WORKERS, configs, create, delete, document, entries, example,
    has_entry, having, replace, until, until_not_applied, until_unpatched,
};
use crate::api::resources::{MACHINE, NODE, PATCH};
use crate::scenarios::steps::on_workers;
use crate::world::Topology::{AllPurpose, Single};
use crate::world::World;

/// Creates the patch `wrong`, which must fail one trial and leave every machine unchanged.
async fn assert_reverted(world: &World, role: &str, patch: &str) {
    let all_configs = || {
        let nodes = world.sim.nodes().iter();
        let both = nodes.map(|node| (node.config(), node.active_config()));
        both.collect::<Vec<_>>()
    };
    let (before, earlier) = (all_configs(), world.trials().len());
    create(world, "wrong", role, patch);
    until(world, "wrong", "Refused").await;
    let tried = world.trials().split_off(earlier);
    assert_eq!(tried.len(), 1, "{tried:?}");
    assert!(has_entry(world, &tried[0], EntryState::Failed));
    assert_eq!(all_configs(), before);
}

async fn remove(world: &World, name: &str) {
    delete(world, name);
    until_unpatched(world).await;
}

#[test]
fn argument_that_breaks_the_api_server_is_reverted_by_its_trial() {
    on_cluster(AllPurpose, 0, V1_14, async |world| {
        let before = configs(world, CONTROL_PLANES);
        let argument = |name| format!("cluster: {{apiServer: {{extraArgs: {{{name}: \"1\"}}}}}}");
        assert_reverted(world, "controlplane", &argument("no-such-argument")).await;
        replace(world, "wrong", &argument("max-requests-inflight"));
        until(world, "wrong", "Applied").await;
        assert_eq!(
            having(world, "max-requests-inflight: \"1\""),
            CONTROL_PLANES
        );
        remove(world, "wrong").await;
        assert_eq!(configs(world, CONTROL_PLANES), before);
    });
}

#[test]
fn broken_network_dns_or_ntp_config_is_reverted_and_valid_config_stays() {
    on_cluster(Single, 2, V1_14, async |world| {
        let (before, workers) = (
            configs(world, WORKERS),
            WORKERS.map(|name| world.machine(name)),
        );
        let gateway = |name| format!("name: {name}\nroutes: [{{gateway: 203.0.113.1}}]");
        for wrong in [
            document("LinkConfig", &gateway("eth0")),
            document("LinkConfig", &gateway("lost")),
            document("ResolverConfig", "nameservers: [{address: 203.0.113.53}]"),
            document("TimeSyncConfig", "ntp: {servers: [time.invalid]}"),
        ] {
            if wrong.contains("lost") {
                // The response is lost, so unreachability is the only sign of the change.
                for worker in workers {
                    worker.answer_after_deadline("ApplyConfiguration");
                }
            }
            assert_reverted(world, "worker", &wrong).await;
            for worker in workers {
                worker.clear_faults();
            }
            remove(world, "wrong").await;
        }
        let right = document("LinkConfig", "name: eth0\nmtu: 9000");
        create(world, "mtu", "worker", &right);
        super::allow(world, "mtu", "mtu");
        until(world, "mtu", "Applied").await;
        assert_eq!(having(world, "mtu: 9000"), WORKERS);
        remove(world, "mtu").await;
        assert_eq!(configs(world, WORKERS), before);
    });
}

#[test]
fn name_servers_that_were_silent_do_not_revert_a_trial_after_an_agent_restart() {
    on_cluster(Single, 1, V1_14, async |world| {
        let worker = world.machine("worker-1");
        let silent = document("ResolverConfig", "nameservers: [{address: 203.0.113.53}]");
        let config = format!("{}\n---\n{silent}", worker.config());
        worker.reconfigure(config, ApplyMode::Now);
        let host = document("StaticHostConfig", "name: 192.0.2.9\nhostnames: [nas]");
        create(world, "host", "worker-1", &host);
        world.reach("after-Trial", "worker-1").await;
        crash_agents(world);
        until(world, "host", "Applied").await;
        assert_eq!(having(world, "192.0.2.9"), ["worker-1"]);
        remove(world, "host").await;
    });
}

#[test]
fn trials_of_v1alpha1_fields_keep_only_working_values() {
    on_cluster(AllPurpose, 2, V1_13, async |world| {
        let audit = "cluster: {apiServer: {auditPolicy: {apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{levle: None}]}}}";
        for (role, wrong) in [
            ("controlplane", audit),
            ("worker", "machine: {time: {servers: [time.invalid]}}"),
            (
                "worker",
                "machine: {network: {nameservers: [203.0.113.53]}}",
            ),
        ] {
            assert_reverted(world, role, wrong).await;
            remove(world, "wrong").await;
        }
        let right = example("02-kubelet-node-ip").replace("192.0.2.0/24", "127.0.0.0/8");
        create(world, "right", "worker-1", &right);
        until(world, "right", "Applied").await;
        remove(world, "right").await;
    });
}

#[test]
fn talos_refuses_the_argument_if_a_document_configures_authentication() {
    on_cluster(AllPurpose, 0, V1_14, async |world| {
        let argument =
            "cluster: {apiServer: {extraArgs: {authentication-config: /etc/oidc/config.yaml}}}";
        create(world, "oidc", "controlplane", argument);
        let message = until(world, "oidc", "Refused").await;
        assert!(message.contains("KubeAuthenticationConfig"), "{message}");
        remove(world, "oidc").await;
    });
}

#[test]
fn volume_patch_is_applied_only_once_the_volume_exists() {
    on_cluster(Single, 2, V1_14, async |world| {
        let before = configs(world, WORKERS);
        let volume = |disk| {
            let selector = format!("{{match: 'disk.dev_path == \"{disk}\"'}}");
            let fields =
                format!("name: data\nprovisioning: {{diskSelector: {selector}, minSize: 9GB}}");
            document("UserVolumeConfig", &fields)
        };
        create(world, "data", "worker", &volume("/dev/sdb"));
        let is_explained = || {
            let status = world.object(PATCH, "data").unwrap()["status"].to_string();
            status.contains("no disks matched selector for volume")
        };
        world
            .until(10, "the status has the cause", is_explained)
            .await;
        assert_eq!(having(world, "UserVolumeConfig").len(), 1);
        replace(world, "data", &volume("/dev/sda"));
        until(world, "data", "Applied").await;
        remove(world, "data").await;
        assert_eq!(configs(world, WORKERS), before);
    });
}

#[test]
fn an_unrelated_patch_does_not_mark_a_failed_change_as_applied() {
    on_cluster(Single, 2, V1_14, async |world| {
        create(
            world,
            "data",
            "worker",
            &example("27-failed-volume-stays-failed"),
        );
        let arrives = async |part| {
            world
                .until(10, part, || !having(world, part).is_empty())
                .await;
            having(world, part)[0]
        };
        let first = arrives("UserVolume").await;
        until_not_applied(world, first, "NotWell").await;
        create(world, "unrelated", first, SYSCTL);
        arrives("swappiness").await;
        stays(world, "the volume is unverified", || {
            let entries = entries(world, first);
            entries
                .iter()
                .any(|own| own.key == "scratch" && own.is_open())
                && having(world, "UserVolume") == [first]
        })
        .await;
        delete(world, "data");
        until(world, "unrelated", "Applied").await;
        remove(world, "unrelated").await;
    });
}

#[test]
fn the_status_explains_changes_that_have_no_immediate_effect() {
    on_cluster(Single, 0, V1_13, async |world| {
        for (name, note) in [
            (
                "03-proxy-disabled",
                "Talos does not update or remove an existing kube-proxy DaemonSet",
            ),
            (
                "09-install",
                "the change takes effect at the next installation or upgrade",
            ),
            (
                "17-system-volume",
                "the change takes effect when the volume is provisioned; an existing volume does not shrink or move",
            ),
        ] {
            create(world, name, "cp-1", &example(name));
            let message = until(world, name, "Applied").await;
            assert!(message.contains(note), "{message}");
            delete(world, name);
        }
        until_unpatched(world).await;
        assert_eq!(world.trials(), [""; 0]);
    });
}

#[test]
fn guarded_and_too_recent_changes_wait_without_blocking_others() {
    on_cluster(Single, 2, V1_13, async |world| {
        let recent = document("FilesystemTrimConfig", "interval: 24h");
        create(world, "recent", "worker", &recent);
        until_not_applied(world, "worker-1", "NeedsUpgrade").await;
        create(world, "cni", "cp-1", &example("04-cni-none"));
        let message = until(world, "cni", "Refused").await;
        for part in ["spec.allow", "cluster.network.cni"] {
            assert!(message.contains(part), "{message}");
        }
        assert_eq!(changes(world), [""; 0]);
        for role in ["worker", "controlplane"] {
            create(world, role, role, SYSCTL);
            until(world, role, "Applied").await;
        }
        assert_eq!(having(world, "cni:"), [""; 0]);

        world.edit(
            PATCH,
            "cni",
            json!({"spec": {"allow": ["cluster.network.cni"]}}),
        );
        until(world, "cni", "Applied").await;
        assert_eq!(having(world, "cni:"), ["cp-1"]);
        for name in ["recent", "cni", "worker", "controlplane"] {
            delete(world, name);
        }
        until_unpatched(world).await;
    });
}

#[test]
fn a_pause_holds_only_trials_which_then_keep_the_worker_limit_and_zones() {
    on_cluster(Single, 4, V1_13, async |world| {
        let workers = ["worker-1", "worker-2", "worker-3", "worker-4"];
        let history = History::record(world, MACHINE).await;
        world.edit_cluster(json!({"workers": {"maxUnavailable": 2}, "rollout": {"paused": true}}));
        for (name, zone) in workers.into_iter().zip(["a", "b", "a", "a"]) {
            let labels = json!({"topology.kubernetes.io/zone": zone});
            world.edit(NODE, name, json!({"metadata": {"labels": labels}}));
        }
        let mixed = "machine: {sysctls: {vm.swappiness: \"10\"}, kubelet: {extraMounts: [{destination: /var/mnt/data, type: bind, source: /var/mnt/data, options: [bind, rshared, rw]}]}}";
        create(world, "mixed", "worker", mixed);
        for name in workers {
            let is_held = || {
                let machine = world.object(MACHINE, name).unwrap();
                has_entry(world, name, EntryState::Applied)
                    && machine.reason("ConfigApplied") == "Waiting"
            };
            world
                .until(10, "only the live change is applied", is_held)
                .await;
        }
        for name in workers {
            assert!(
                !world
                    .machine(name)
                    .active_config()
                    .contains("/var/mnt/data")
            );
        }
        until_unlocked(world).await;

        world.edit_cluster(json!({"rollout": null}));
        until(world, "mixed", "Applied").await;
        let mut restarting = BTreeSet::new();
        for version in history.versions() {
            let machine: TalosMachine = serde_json::from_value(version).unwrap();
            let (name, entries) = (
                machine.metadata.name.unwrap(),
                machine.status.unwrap().configuration,
            );
            if entries
                .iter()
                .any(|own| own.is_open() && own.map == "machine.kubelet.extraMounts")
            {
                restarting.insert(name);
            } else {
                restarting.remove(&name);
            }
            let most = if restarting.contains("worker-2") {
                1
            } else {
                2
            };
            assert!(restarting.len() <= most, "{restarting:?}");
        }
        remove(world, "mixed").await;
    });
}

#[test]
fn a_wrong_node_ip_subnet_is_reverted_although_the_node_stays_ready() {
    on_workers(2, async |world| {
        let patch = document("KubeNodeConfig", "nodeIP: {validSubnets: [192.0.2.0/24]}");
        assert_reverted(world, "worker", &patch).await;
        remove(world, "wrong").await;
    });
}
