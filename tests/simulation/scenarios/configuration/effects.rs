//! Patches whose paths look harmless, and whose effect on the machines is not.

use ichor_fake_talos::TalosVersion::{V1_13, V1_14};
use ichor_fake_talos::installer::ImageFault;
use serde_json::json;

use super::fixture::on_cluster;
use super::late_damage::{MACHINES, plans, rule};
use super::{
    WORKERS, allow, create, create_from_secret, delete, document, having, replace, until,
    until_unpatched,
};
use crate::clock;
use crate::scenarios::steps::{assert_mentions, on_workers, prints, without_workers};
use crate::world::Topology::{AllPurpose, Single};

const WHY: &str = "kubectl ichor why";

fn address(address: impl std::fmt::Display) -> String {
    document(
        "LinkConfig",
        &format!("name: eth0\naddresses: [{{address: {address}/24}}]"),
    )
}

#[test]
fn an_address_reaches_a_second_machine_only_with_consent() {
    on_cluster(AllPurpose, 0, V1_14, async |world| {
        let shared = address("192.0.2.50");
        let cause = ["would also have the address 192.0.2.50", "[sharedIdentity]"];
        plans(world, &shared, &[&cause[..], &["Held"]].concat()).await;
        create(world, "address", "controlplane", &shared);
        assert_mentions(&until(world, "address", "Refused").await, &cause);
        clock::minutes(5).await;
        assert!(world.trials().is_empty());

        create(world, "single", "cp-2", &address("192.0.2.51"));
        allow(world, "address", "sharedIdentity");
        until(world, "address", "Applied").await;
        until(world, "single", "Applied").await;
        assert_eq!(having(world, "192.0.2.50").len(), 3);
    });
}

#[test]
fn the_host_name_of_one_machine_stays_there_even_when_another_joins() {
    without_workers(async |world| {
        let name = "machine: {network: {hostname: cp-1}}\n---\n".to_owned()
            + &document("HostnameConfig", "$patch: delete");
        create(world, "name", "controlplane", &name);
        let guards = json!(["machine.network.hostname", "HostnameConfig"]);
        world.edit(
            crate::api::resources::PATCH,
            "name",
            json!({"spec": {"allow": guards}}),
        );
        assert_mentions(
            &until(world, "name", "Refused").await,
            &["the host name cp-1"],
        );
        clock::minutes(15).await;
        world.declare("cp-4", false);
        clock::minutes(1).await;
        prints(
            world,
            "kubectl ichor approve cp-4 --yes",
            4,
            &["[sharedIdentity]"],
        )
        .await;
        clock::minutes(10).await;
        assert_eq!(having(world, "hostname: cp-1"), ["cp-1"]);
        prints(
            world,
            "kubectl ichor why cp-4",
            4,
            &["TalosConfigPatch name", "[sharedIdentity]"],
        )
        .await;
        world.edit(
            crate::api::resources::PATCH,
            "name",
            json!({"spec": {"target": {"role": null, "machines": ["cp-1"]}}}),
        );
        crate::scenarios::steps::joined(world, "cp-4").await;
    });
}

#[test]
fn a_shared_address_from_a_secret_is_not_shown() {
    on_workers(2, async |world| {
        create_from_secret(world, "address", &address("192.0.2.50"));
        let message = until(world, "address", "Refused").await;
        assert_mentions(&message, &["would also have the same address"]);
        assert!(!message.contains("192.0.2.50"), "{message}");
    });
}

#[test]
fn a_firewall_keeps_the_api_server_and_the_talos_api_open() {
    on_cluster(AllPurpose, 1, V1_14, async |world| {
        let members =
            ["cp-1", "cp-2", "cp-3"].map(|name| format!("{}/32", world.machine(name).address()));
        let wrong = rule("api", "6443", &members.join("}, {subnet: "));
        let cause = ["port 6443 to worker-1", "[firewall.apiServer]"];
        plans(world, &wrong, &cause).await;
        create(world, "api", "controlplane", &wrong);
        assert_mentions(&until(world, "api", "Refused").await, &cause);
        create(world, "apid", "worker", &rule("apid", "50000", &members[0]));
        let cause = ["port 50000 to cp-2", "[firewall.apid]"];
        assert_mentions(&until(world, "apid", "Refused").await, &cause);
        assert!(world.trials().is_empty());

        replace(world, "api", &rule("api", "6443", MACHINES));
        replace(world, "apid", &rule("apid", "50000", MACHINES));
        until(world, "api", "Applied").await;
        until(world, "apid", "Applied").await;
    });
}

#[test]
fn a_move_of_the_api_server_waits_for_its_companions_and_for_pod_security() {
    on_cluster(Single, 0, V1_13, async |world| {
        world.edit_cluster(json!({"talos": {"version": "v1.14.1"}, "rollout": {"allowDowntime": true}, "upgrades": {"backup": "Skip"}}));
        world.up_to_date("VersionsMatch").await;
        let example = include_str!("../../../../deploy/examples/moves/api-server.yaml");
        let whole = ichor_fake_talos::documents(example)[0]["spec"]["patch"]
            .as_str()
            .unwrap()
            .to_owned();
        let parts: Vec<_> = whole.split("---\n").collect();
        let pod_security = "cluster.apiServer.admissionControl.PodSecurity";
        let companions = "without KubeAuthenticationConfig and KubeAuthorizerConfig";
        let cases = [(2, companions), (5, pod_security)];
        let cases = cases.map(|(count, cause)| (parts[..count].join("---\n"), cause));
        for (text, cause) in &cases {
            plans(world, text, &[cause, "Held"]).await;
        }
        create(world, "move", "controlplane", "machine: {}");
        for (text, cause) in cases {
            replace(world, "move", &text);
            clock::minutes(3).await;
            assert_mentions(&until(world, "move", "Refused").await, &[cause]);
            assert!(world.trials().is_empty() && having(world, "kind: Kube").is_empty());
        }
        replace(world, "move", &whole);
        world
            .until(10, "the trial", || !world.trials().is_empty())
            .await;
        until(world, "move", "Applied").await;
        assert_eq!(having(world, "KubeAdmissionControlConfig"), ["cp-1"]);
        delete(world, "move");
        until_unpatched(world).await;
        assert_eq!(having(world, "admissionControl"), ["cp-1"]);
    });
}

#[test]
fn with_consent_a_taken_address_and_a_closed_api_port_do_their_damage() {
    on_cluster(Single, 2, V1_14, async |world| {
        let server = world.machine("cp-1").address();
        let mistakes = [
            ("worker-1", address(server), "sharedIdentity"),
            (
                "cp-1",
                rule("api", "6443", &format!("{server}/32")),
                "firewall.apiServer",
            ),
        ];
        for ((target, patch, consent), worker) in mistakes.into_iter().zip(WORKERS) {
            create(world, target, target, &patch);
            assert_mentions(&until(world, target, "Refused").await, &[consent]);
            allow(world, target, consent);
            until(world, target, "Applied").await;
            assert!(world.is_healthy(world.machine(worker)));
            world.cut_power(worker).await;
            world.restore_power(worker).await;
            clock::minutes(5).await;
            assert!(!world.is_healthy(world.machine(worker)));
        }
        assert_eq!(world.machine("worker-1").node_address(), server);
    });
}

#[test]
fn a_plan_names_what_restarts() {
    on_cluster(Single, 0, V1_13, async |world| {
        let patch = "machine: {kubelet: {extraArgs: {v: '1'}}}\ncluster: {scheduler: {extraArgs: {v: '1'}}}";
        plans(world, patch, &["Restarts: the kubelet, the scheduler."]).await;
    });
}

#[test]
fn a_slow_first_build_of_an_installer_is_a_wait() {
    on_workers(1, async |world| {
        let registry = world.sim.registry();
        registry.set_fault("v1.14.2", Some(ImageFault::Building));
        world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
        world.operation_with("PullingInstaller").await;
        clock::minutes(8).await;
        prints(world, WHY, 0, &[]).await;
        world.operation_with("InstallerUnavailable").await;
        registry.set_fault("v1.14.2", None);
        world.up_to_date("VersionsMatch").await;
    });
}
