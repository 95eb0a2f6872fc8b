//! Settings that decide whether new pods can pull their images.

use ichor_fake_talos::TalosVersion::{V1_13, V1_14};
use ichor_talos::ApplyMode;
use serde_json::json;

use super::fixture::on_cluster;
use super::late_damage::mirror;
use super::{
    SYSCTL, create, create_from_secret, delete, document, encode, having, machine, replace, until,
    until_unpatched,
};
use crate::api::resources::{PATCH, SECRET};
use crate::clock;
use crate::scenarios::steps::{assert_mentions, on_workers, prints};
use crate::world::Topology::{AllPurpose, Single};
use crate::world::World;

const WHY: &str = "kubectl ichor why";

fn roots() -> String {
    document("TrustedRootsConfig", "name: ca\ncertificates: abc")
}

fn login(password: &str) -> String {
    document(
        "RegistryAuthConfig",
        &format!("name: private.example\nusername: abc\npassword: {password}"),
    )
}

fn store(world: &World, text: &str) {
    world.edit(SECRET, "pulls", json!({"data": {"patch": encode(text)}}));
}

fn reboot_automatically(world: &World) {
    world.edit_cluster(json!({"configuration": {"reboots": "Automatic"}}));
}

#[test]
fn a_setting_that_containerd_reads_at_its_start_is_applied_and_needs_a_reboot() {
    for (version, text, needs_reboot) in [
        (V1_14, roots(), true),
        (V1_13, login("abc"), true),
        (V1_14, login("abc"), false),
    ] {
        on_cluster(AllPurpose, 3, version, async |world| {
            create_from_secret(world, "pulls", &text);
            if needs_reboot {
                until(world, "pulls", "RebootPending").await;
                assert_eq!(having(world, "abc").len(), 3);
                let nodes = world.sim.nodes().iter();
                assert!(nodes.into_iter().all(|m| m.active_config() == m.config()));
                world.types("kubectl ichor reboot --pending -w").await;
            }
            until(world, "pulls", "Applied").await;
            assert_eq!(
                world.calls("Reboot").len(),
                if needs_reboot { 3 } else { 0 }
            );

            reboot_automatically(world);
            delete(world, "pulls");
            clock::minutes(60).await;
            assert_eq!(
                world.calls("Reboot").len(),
                if needs_reboot { 6 } else { 0 }
            );
            prints(world, WHY, 0, &[]).await;
        });
    }
}

#[test]
fn a_return_to_the_loaded_value_needs_no_reboot() {
    on_cluster(Single, 1, V1_13, async |world| {
        create(world, "roots", "worker", &roots());
        until(world, "roots", "RebootPending").await;
        delete(world, "roots");
        until_unpatched(world).await;

        create_from_secret(world, "pulls", &login("first"));
        until(world, "pulls", "RebootPending").await;
        world
            .types("kubectl ichor reboot worker-1 --allow-downtime -w")
            .await;
        until(world, "pulls", "Applied").await;
        for password in ["second", "third", "first"] {
            store(world, &login(password));
            clock::minutes(6).await;
            assert_eq!(having(world, password), ["worker-1"]);
            assert_eq!(
                machine(world, "worker-1").waits_for_boot(),
                password != "first"
            );
        }
        until(world, "pulls", "Applied").await;
    });
}

#[test]
fn a_canary_is_not_rebooted_with_a_password_that_has_failed() {
    on_cluster(AllPurpose, 2, V1_13, async |world| {
        reboot_automatically(world);
        let patch = |password| format!("{}---\n{}", mirror("private.example"), login(password));
        create_from_secret(world, "pulls", &patch("misspelled"));
        clock::minutes(30).await;
        assert_eq!(having(world, "misspelled").len(), 1);
        let operations = world.unfinished_operations();
        assert_eq!((world.calls("Reboot").len(), operations.len()), (0, 0));
        store(world, &patch("right-secret"));
        clock::minutes(10).await;
        until(world, "pulls", "Applied").await;
        assert_eq!(world.calls("Reboot").len(), 2);
    });
}

#[test]
fn a_wrong_ca_stays_on_its_canary_and_withholds_no_other_patch() {
    on_workers(3, async |world| {
        let patch = |ca| {
            let tls = document(
                "RegistryTLSConfig",
                &format!("name: private.example\nca: {ca}"),
            );
            format!("{}---\n{tls}", mirror("private.example"))
        };
        create(world, "sysctl", "worker", SYSCTL);
        create(world, "mirror", "worker", &patch("another-ca"));
        clock::minutes(20).await;
        assert_eq!(having(world, "another-ca").len(), 1);
        assert_eq!(having(world, "vm.swappiness").len(), 3);
        prints(world, WHY, 4, &["TLS connection", "undo tcp/mirror"]).await;
        replace(world, "mirror", &patch("right-secret"));
        until(world, "mirror", "Applied").await;
        assert_eq!(world.calls("Reboot"), [""; 0]);
    });
}

#[test]
fn a_wrong_proxy_stays_on_its_canary() {
    for is_undone in [false, true] {
        on_workers(3, async |world| {
            let proxy = |host| format!("machine: {{env: {{https_proxy: 'http://{host}:3128'}}}}");
            reboot_automatically(world);
            create(world, "proxy", "worker", &proxy("203.0.113.5"));
            clock::minutes(40).await;
            assert_eq!(having(world, "203.0.113.5").len(), 1);
            assert_eq!(world.calls("ApplyConfiguration").len(), 1);
            prints(world, WHY, 4, &["cannot pull images", "machine.env"]).await;
            if is_undone {
                assert_mentions(
                    &world.follow_advice("NotRecovered").await,
                    &["undo tcp/proxy"],
                );
                until_unpatched(world).await;
                assert_eq!(world.calls("Reboot").len(), 2);
            } else {
                replace(world, "proxy", &proxy("proxy.example"));
                clock::minutes(15).await;
                until(world, "proxy", "Applied").await;
                assert_eq!(having(world, "proxy.example").len(), 3);
            }
        });
    }
}

#[test]
fn a_variable_that_is_no_proxy_needs_no_test_pull() {
    on_workers(2, async |world| {
        reboot_automatically(world);
        create(world, "env", "worker", "machine: {env: {BOOT_a: b}}");
        until(world, "env", "Applied").await;
        assert_eq!((world.calls("Reboot").len(), world.pulls()), (2, 0));
    });
}

#[test]
fn a_rate_limit_on_talos_1_13_and_an_image_cache_are_reported_as_unchecked() {
    for (version, host, cause) in [
        (V1_13, "limited.example", "rate limit"),
        (V1_14, "mirror.example", "image cache"),
    ] {
        on_cluster(Single, 2, version, async |world| {
            for node in world.sim.nodes().iter().filter(|_| version == V1_14) {
                let cache = document("ImageCacheConfig", "local: {enabled: true}");
                node.reconfigure(format!("{}---\n{cache}", node.config()), ApplyMode::Now);
            }
            create(world, "mirror", "worker", &mirror(host));
            until(world, "mirror", "Applied").await;
            assert_mentions(&world.events("RegistryNotChecked").concat(), &[cause]);
        });
    }
}

#[test]
fn a_dead_mirror_in_the_repair_of_an_unready_node_reaches_no_second_machine() {
    on_cluster(Single, 2, V1_14, async |world| {
        let sysctl = |value| format!("machine: {{sysctls: {{kernel.domainname: {value}}}}}\n");
        create(world, "tool", "worker", &sysctl("breaks-after-boot"));
        until(world, "tool", "Applied").await;
        clock::minutes(10).await;
        for worker in super::WORKERS {
            world.cut_power(worker).await;
            world.restore_power(worker).await;
        }
        clock::minutes(5).await;
        replace(
            world,
            "tool",
            &format!("{}---\n{}", sysctl("corrected"), mirror("203.0.113.5")),
        );
        clock::minutes(30).await;
        assert_eq!(having(world, "203.0.113.5").len(), 1);
        assert_eq!(having(world, "corrected").len(), 2);
        prints(world, WHY, 4, &["cannot pull images"]).await;
        replace(world, "tool", &sysctl("corrected"));
        until(world, "tool", "Applied").await;
    });
}

#[test]
fn the_status_names_the_version_of_the_secret_that_it_describes() {
    on_workers(2, async |world| {
        create_from_secret(world, "pulls", &login("first"));
        until(world, "pulls", "Applied").await;
        store(world, &login("second"));
        let version = world.object(SECRET, "pulls").unwrap()["metadata"]["resourceVersion"].clone();
        let is_done = || {
            let patch = world.object(PATCH, "pulls").unwrap();
            patch["status"]["observedSecretVersion"] == version
                && patch.reason("Ready") == "Applied"
        };
        world
            .until(10, "the new password is reported", is_done)
            .await;
        assert_eq!(having(world, "second").len(), 2);
    });
}

#[test]
fn a_pending_reboot_for_new_roots_hides_no_refusal() {
    on_workers(2, async |world| {
        create(world, "roots", "worker", &roots());
        create(world, "jumbo", "worker", &super::late_damage::link(9000));
        until(world, "roots", "RebootPending").await;
        clock::minutes(3).await;
        prints(
            world,
            "kubectl ichor why worker-1",
            4,
            &["spec.allow: [mtu]"],
        )
        .await;
    });
}

#[test]
fn in_an_air_gap_a_wrong_proxy_and_a_dead_mirror_stay_on_their_canary() {
    let proxy = "machine: {env: {https_proxy: 'http://203.0.113.5:3128'}}".to_owned();
    for mistake in [proxy, mirror("203.0.113.5")] {
        on_workers(3, async |world| {
            let slow = document(
                "RegistryMirrorConfig",
                "name: '*'\nendpoints: [{url: 'https://airgap.example'}]",
            );
            for node in world
                .sim
                .nodes()
                .iter()
                .filter(|node| node.now().in_cluster)
            {
                node.reconfigure(format!("{}---\n{slow}", node.config()), ApplyMode::Now);
            }
            reboot_automatically(world);
            create(world, "mistake", "worker", &mistake);
            clock::minutes(30).await;
            assert_eq!(world.calls("ApplyConfiguration").len(), 1);
            prints(world, WHY, 4, &["cannot pull images"]).await;
        });
    }
}
