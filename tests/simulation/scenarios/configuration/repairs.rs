//! A correction reaches the machine that its patch has broken, without another command.
//!
//! The shard `repairs` corrects each class of setting at each phase.

use ichor_fake_talos::Fault;
use ichor_fake_talos::TalosVersion::V1_14;
use serde_json::json;

use super::fixture::{on_cluster, until_unlocked};
use super::late_damage::{MACHINES, NOBODY, link, mirror, rule};
use super::{allow, create, delete, document, entries, having, machine, replace, until};
use crate::cases::procedures::reboot;
use crate::clock;
use crate::scenarios::steps::{assert_mentions, holder, prints};
use crate::scenarios::{closed_window, is_long};
use crate::world::Topology::{AllPurpose, Single};
use crate::world::World;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Class {
    Live,
    Restarting,
    Install,
    ClusterWide,
    Service,
    Unclassified,
    Network,
    Reboot,
}

impl Class {
    const ALL: [Self; 8] = [
        Self::Live,
        Self::Restarting,
        Self::Install,
        Self::ClusterWide,
        Self::Service,
        Self::Unclassified,
        Self::Network,
        Self::Reboot,
    ];

    fn patch(self, value: &str) -> String {
        let text = match self {
            Self::Live => "machine: {sysctls: {kernel.domainname: VALUE}}".to_owned(),
            Self::Restarting => {
                document("ContainerConfig", "name: tool\nimage: example.com/VALUE:1")
            }
            Self::Install => document(
                "VolumeConfig",
                "name: IMAGECACHE\nprovisioning: {diskSelector: {match: disk.model == 'VALUE'}}",
            ),
            Self::ClusterWide => {
                "cluster: {externalCloudProvider: {manifests: ['https://example.com/VALUE']}}"
                    .to_owned()
            }
            Self::Service => "machine: {kubelet: {extraArgs: {provider-id: VALUE}}}".to_owned(),
            Self::Unclassified => document("EtcFileConfig", "name: tool.conf\ncontents: VALUE"),
            Self::Network => document("StaticHostConfig", "name: 192.0.2.9\nhostnames: [VALUE]"),
            Self::Reboot => "machine: {env: {BOOT_TOOL: VALUE}}".to_owned(),
        };
        text.replace("VALUE", value)
    }
}

/// When the machine breaks.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Onset {
    Immediately,
    AtReboot,
    AtPowerCycle,
}

#[derive(Clone, Copy, Debug)]
struct Case {
    class: Class,
    onset: Onset,
    /// The seconds until the correction: before, during and after the waits of a trial or a reboot.
    delay: u64,
    boots_in_between: bool,
    is_deletion: bool,
    target: &'static str,
}

async fn power_cycle(world: &World, name: &str) {
    world.cut_power(name).await;
    world.restore_power(name).await;
}

async fn until_repaired(world: &World, name: &str, broken: &str) {
    let node = world.machine(name);
    let is_done = || {
        world.is_healthy(node)
            && !(node.config() + &node.active_config()).contains(broken)
            && entries(world, name).iter().all(|entry| !entry.is_open())
            && world.unfinished_operations().is_empty()
    };
    world
        .until(
            if is_boot_time(broken) { 25 } else { 12 },
            "the repair",
            is_done,
        )
        .await;
}

fn is_boot_time(broken: &str) -> bool {
    broken == "breaks-whole-boot"
}

impl Case {
    async fn play(self, world: &World) {
        let Self { class, target, .. } = self;
        world.note(format_args!("{self:?}"));
        world.edit_cluster(json!({"configuration": {"settle": "2m"}}));
        let broken = match self.onset {
            Onset::Immediately => "breaks-now",
            _ if class == Class::Reboot => "breaks-whole-boot",
            _ => "breaks-after-boot",
        };
        create(world, "tool", target, &class.patch(broken));
        let node = world.machine(target);
        world
            .until(5, "the patch is sent", || {
                (node.config() + &node.active_config()).contains(broken)
            })
            .await;
        if self.onset != Onset::Immediately {
            // The record of the change itself has ended by then.
            clock::minutes(10).await;
            let boot = node.now().boot_id;
            match self.onset {
                Onset::AtReboot => reboot(world, "reboot", target),
                _ => power_cycle(world, target).await,
            }
            world
                .until(10, "the boot", || node.now().boot_id != boot)
                .await;
        }
        clock::seconds(self.delay).await;
        if self.boots_in_between {
            power_cycle(world, target).await;
        }
        if self.is_deletion {
            delete(world, "tool");
        } else {
            replace(world, "tool", &class.patch("corrected"));
        }
        until_repaired(world, target, broken).await;
        if !self.is_deletion {
            if class == Class::Reboot {
                world
                    .machine_with(target, "ConfigApplied", "RebootPending")
                    .await;
                world.follow_advice("RebootPending").await;
            }
            until(world, "tool", "Applied").await;
        }
        until_unlocked(world).await;
    }
}

fn every_case(target: &'static str) {
    let mut cases = Vec::new();
    for class in Class::ALL {
        for onset in [Onset::Immediately, Onset::AtReboot, Onset::AtPowerCycle] {
            for delay in [5, 150, 1200] {
                for [boots_in_between, is_deletion] in
                    [[false; 2], [false, true], [true, false], [true; 2]]
                {
                    cases.push(Case {
                        class,
                        onset,
                        delay,
                        boots_in_between,
                        is_deletion,
                        target,
                    });
                }
            }
        }
    }
    cases.retain(|case| (case.class, case.onset) != (Class::Reboot, Onset::Immediately));
    let (topology, workers) = if target == "cp-2" {
        (AllPurpose, 0)
    } else {
        (Single, 2)
    };
    let sample = cases
        .into_iter()
        .step_by(if is_long() { 1 } else { 29 + workers });
    let fails = |case: &Case| {
        std::panic::catch_unwind(|| {
            on_cluster(topology, workers, V1_14, async |world| {
                case.play(world).await;
            });
        })
        .is_err()
    };
    let failed: Vec<_> = sample.filter(fails).collect();
    assert!(failed.is_empty(), "{failed:?}");
}

#[test]
fn every_class_is_corrected_at_every_phase_on_a_control_plane() {
    every_case("cp-2");
}

#[test]
fn every_class_is_corrected_at_every_phase_on_a_worker() {
    every_case("worker-1");
}

/// Gives all control planes a setting with which `name` does not recover from its reboot.
async fn strand(world: &World, name: &str, patch: &str, consent: &str) {
    create(world, "net", "controlplane", patch);
    allow(world, "net", consent);
    until(world, "net", "Applied").await;
    clock::minutes(10).await;
    reboot(world, "reboot", name);
    clock::minutes(5).await;
    assert!(!world.is_healthy(world.machine(name)));
}

#[test]
fn a_stuck_reboot_names_the_patch_and_lends_its_lock_to_the_repair_alone() {
    let etcd = |subnet| rule("etcd", "2379-2380", subnet);
    for (wrong, right, consent, broken) in [
        (link(9216), Some(link(1500)), "mtu", "9216"),
        (etcd(NOBODY), Some(etcd(MACHINES)), "firewall.etcd", NOBODY),
        (link(9216), None, "mtu", "9216"),
    ] {
        on_cluster(AllPurpose, 0, V1_14, async |world| {
            let leader = world.leader().unwrap();
            let name = crate::api::text(&leader["spec"]["nodeName"]);
            strand(world, name, &wrong, consent).await;
            prints(
                world,
                "kubectl ichor why",
                0,
                &["last healthy boot", "TalosConfigPatch net"],
            )
            .await;
            world.edit_cluster(json!({"rollout": closed_window()}));
            create(
                world,
                "other",
                "controlplane",
                &Class::Service.patch("unrelated"),
            );
            let service = "name: tool\nenvironment: [TOOL=unrelated]";
            create(
                world,
                "service",
                "controlplane",
                &document("ExtensionServiceConfig", service),
            );
            match &right {
                Some(right) => replace(world, "net", right),
                None => delete(world, "net"),
            }
            world
                .until(4, "the trial", || world.machine(name).is_on_trial())
                .await;
            assert_mentions(&holder(world), &["reboot"]);
            if right.is_none() {
                power_cycle(world, name).await;
            }
            until_repaired(world, name, broken).await;
            assert_mentions(&world.end_of("reboot").await, &["Complete"]);
            assert_eq!(
                (
                    having(world, broken).len(),
                    having(world, "unrelated").len()
                ),
                (2, 0)
            );
        });
    }
}

#[test]
fn a_watched_deletion_ends_after_its_last_trial() {
    on_cluster(AllPurpose, 0, V1_14, async |world| {
        strand(world, "cp-2", &link(9216), "mtu").await;
        let delete = "kubectl ichor config delete-patch net --yes -w";
        prints(world, delete, 0, &["(3 of 3 machines done)"]).await;
        for name in ["cp-1", "cp-2", "cp-3"] {
            assert_eq!(entries(world, name), [], "{name}");
        }
    });
}

#[test]
fn each_of_several_suspects_has_its_command() {
    on_cluster(AllPurpose, 0, V1_14, async |world| {
        create(world, "other", "cp-2", &Class::Live.patch("harmless"));
        let broken = Class::Network.patch("breaks-after-boot");
        create(world, "tool", "cp-2", &broken);
        until(world, "tool", "Applied").await;
        clock::minutes(10).await;
        reboot(world, "reboot", "cp-2");
        clock::minutes(5).await;
        let commands = ["undo tcp/other", "undo tcp/tool"];
        prints(world, "kubectl ichor why", 0, &commands).await;
        world.types("kubectl ichor undo tcp/tool --yes").await;
        until_repaired(world, "cp-2", "breaks-after-boot").await;
    });
}

#[test]
fn a_rolling_reboot_continues_after_the_advised_undo() {
    on_cluster(AllPurpose, 0, V1_14, async |world| {
        world.edit_cluster(json!({"configuration": {"settle": "2m"}}));
        create(
            world,
            "net",
            "cp-2",
            &Class::Network.patch("breaks-after-boot"),
        );
        until(world, "net", "Applied").await;
        world.types("kubectl ichor reboot --all --yes").await;
        world.reach("call-Reboot", "cp-2").await;
        clock::minutes(5).await;
        assert_mentions(&world.follow_advice("ComingBack").await, &["undo tcp/net"]);
        world.settle().await;
        assert_eq!(world.calls("Reboot").len(), 3);
    });
}

#[test]
fn a_repair_passes_a_peer_whose_trial_waits_for_that_repair() {
    on_cluster(AllPurpose, 0, V1_14, async |world| {
        create(
            world,
            "net",
            "controlplane",
            &Class::Network.patch("breaks-after-boot"),
        );
        until(world, "net", "Applied").await;
        replace(world, "net", &Class::Network.patch("corrected"));
        world
            .until(10, "the trial", || world.trials().len() == 4)
            .await;
        power_cycle(
            world,
            if world.trials()[3] == "cp-3" {
                "cp-2"
            } else {
                "cp-3"
            },
        )
        .await;
        until(world, "net", "Applied").await;
    });
}

#[test]
fn a_repair_waits_for_quorum_and_for_manage_mode() {
    on_cluster(AllPurpose, 0, V1_14, async |world| {
        super::fixture::pin_agents(world).await;
        create(world, "net", "cp-2", &Class::Network.patch("harmless"));
        until(world, "net", "Applied").await;
        world
            .faults()
            .hung_boots
            .insert(world.machine("cp-2").now().boot_id);
        world.cut_power("cp-3").await;
        replace(world, "net", &Class::Network.patch("corrected"));
        clock::minutes(10).await;
        assert_mentions(
            &world.machine_with("cp-2", "ConfigApplied", "Waiting").await,
            &["etcd would lose quorum"],
        );
        world.edit_cluster(json!({"mode": "Observe"}));
        world.restore_power("cp-3").await;
        clock::minutes(10).await;
        assert_eq!(world.trials().len(), 1);
        world.edit_cluster(json!({"mode": "Manage"}));
        world
            .until(5, "the repair", || world.trials().len() == 2)
            .await;
    });
}

#[test]
fn an_ordinary_reboot_lets_no_edit_pass_and_ends_the_record() {
    on_cluster(AllPurpose, 0, V1_14, async |world| {
        create(world, "net", "cp-2", &Class::Network.patch("harmless"));
        until(world, "net", "Applied").await;
        world.edit_cluster(json!({"rollout": closed_window()}));
        replace(world, "net", &Class::Network.patch("edited"));
        clock::minutes(10).await;
        assert_eq!(machine(world, "cp-2").since_healthy_boot().len(), 1);
        reboot(world, "reboot", "cp-2");
        world
            .until(15, "the record ends", || {
                machine(world, "cp-2").unaccepted_recovery().is_none()
            })
            .await;
        assert_eq!(world.trials().len(), 1);
    });
}

#[test]
fn a_pod_that_fails_after_a_reboot_makes_the_earlier_patch_a_suspect() {
    on_cluster(AllPurpose, 0, V1_14, async |world| {
        world.edit_cluster(json!({"configuration": {"settle": "2m"}}));
        create(world, "net", "cp-2", &Class::Network.patch("new-pods"));
        clock::minutes(15).await;
        reboot(world, "reboot", "cp-2");
        world.reach("call-Reboot", "cp-2").await;
        world.faults().network_fails_with = Some("new-pods");
        clock::minutes(15).await;
        assert_mentions(
            &world.follow_advice("NotRecovered").await,
            &["undo tcp/net"],
        );
        until_repaired(world, "cp-2", "new-pods").await;
    });
}

#[test]
fn a_repair_whose_request_is_lost_is_repeated_during_the_reboot() {
    for class in [Class::Live, Class::Network] {
        on_cluster(AllPurpose, 0, V1_14, async |world| {
            strand(world, "cp-2", &class.patch("breaks-after-boot"), "mtu").await;
            // With a saved configuration, the trial is the first request.
            let node = world.machine("cp-2");
            node.reconfigure(node.config(), ichor_talos::ApplyMode::Now);
            replace(world, "net", &class.patch("corrected"));
            world.stop_at("configure-after-intent").await;
            world.start_agents(crate::world::Resumed::BySamePod);
            until_repaired(world, "cp-2", "breaks-after-boot").await;
            let versions = world.versions(crate::api::resources::OPERATION);
            assert!(
                versions
                    .iter()
                    .all(|reboot| reboot["status"]["phase"] != "Paused")
            );
        });
    }
}

#[test]
fn a_repair_is_not_repeated_after_a_lost_response_and_waits_for_manage_mode() {
    on_cluster(AllPurpose, 0, V1_14, async |world| {
        strand(world, "cp-2", &link(9216), "mtu").await;
        let node = world.machine("cp-2");
        node.reconfigure(node.config(), ichor_talos::ApplyMode::Now);
        world.edit_cluster(json!({"mode": "Observe", "rollout": closed_window()}));
        replace(world, "net", &link(1500));
        clock::minutes(4).await;
        assert_eq!(world.trials().len(), 3);
        node.fault("ApplyConfiguration", Fault::AnswerLate);
        world.edit_cluster(json!({"mode": "Manage"}));
        until_repaired(world, "cp-2", "9216").await;
        assert_eq!(world.trials().len(), 4);
    });
}

#[test]
fn a_dead_mirror_in_a_repair_reaches_no_second_machine() {
    on_cluster(AllPurpose, 0, V1_14, async |world| {
        strand(world, "cp-2", &link(9216), "mtu").await;
        let patch = format!("{}---\n{}", link(1500), mirror("203.0.113.5"));
        replace(world, "net", &patch);
        clock::minutes(30).await;
        assert_eq!(having(world, "203.0.113.5"), ["cp-2"]);
        prints(world, "kubectl ichor why", 4, &["cannot pull images"]).await;
        replace(world, "net", &link(1500));
        until(world, "net", "Applied").await;
    });
}

#[test]
fn a_repair_whose_trial_fails_can_be_resumed() {
    on_cluster(AllPurpose, 0, V1_14, async |world| {
        super::fixture::pin_agents(world).await;
        create(world, "net", "cp-2", &Class::Network.patch("harmless"));
        until(world, "net", "Applied").await;
        let node = world.machine("cp-2");
        world.faults().hung_boots.insert(node.now().boot_id);
        clock::minutes(3).await;
        replace(world, "net", &Class::Network.patch("corrected"));
        super::until_not_applied(world, "cp-2", "Refused").await;
        assert_mentions(&world.follow_advice("Refused").await, &["resume tcp/net"]);
        world.until(5, "the trial", || node.is_on_trial()).await;
        world.faults().hung_boots.clear();
        until(world, "net", "Applied").await;
        assert_eq!(world.trials().len(), 3);
    });
}

#[test]
fn a_removal_whose_trial_fails_can_be_resumed() {
    on_cluster(AllPurpose, 0, V1_14, async |world| {
        super::fixture::pin_agents(world).await;
        create(world, "net", "cp-2", &Class::Network.patch("harmless"));
        create(world, "other", "cp-2", &Class::Live.patch("kept"));
        until(world, "net", "Applied").await;
        let node = world.machine("cp-2");
        world.faults().hung_boots.insert(node.now().boot_id);
        clock::minutes(3).await;
        delete(world, "net");
        super::until_not_applied(world, "cp-2", "Refused").await;
        assert_mentions(&world.follow_advice("Refused").await, &["resume cp-2"]);
        world.until(5, "the trial", || node.is_on_trial()).await;
        world.faults().hung_boots.clear();
        until_repaired(world, "cp-2", "harmless").await;
    });
}

#[test]
fn an_edit_of_a_damaging_firewall_is_checked_again() {
    on_cluster(AllPurpose, 0, V1_14, async |world| {
        world.faults().network_fails_with = Some("8472");
        create(
            world,
            "net",
            "controlplane",
            &rule("etcd", "2379-2380, 8472", MACHINES),
        );
        world
            .until(20, "the loss", || {
                super::CONTROL_PLANES
                    .iter()
                    .any(|name| machine(world, name).damage().is_some())
            })
            .await;
        replace(world, "net", &rule("etcd", "2379-2380", NOBODY));
        clock::minutes(15).await;
        assert_eq!((having(world, NOBODY).len(), world.trials().len()), (0, 1));
        replace(world, "net", &rule("etcd", "2379-2380", MACHINES));
        until(world, "net", "Applied").await;
    });
}

#[test]
fn the_trial_of_a_late_repair_is_not_reported_as_overdue() {
    on_cluster(AllPurpose, 0, V1_14, async |world| {
        create(world, "net", "cp-2", &Class::Network.patch("harmless"));
        until(world, "net", "Applied").await;
        world.edit_cluster(json!({"configuration": {"settle": "2m"}}));
        create(world, "tool", "cp-2", &Class::Live.patch("breaks-now"));
        super::until_not_applied(world, "cp-2", "NotWell").await;
        replace(world, "net", &Class::Network.patch("edited"));
        let node = world.machine("cp-2");
        world.until(5, "the trial", || node.is_on_trial()).await;
        clock::minutes(1).await;
        let machine = machine(world, "cp-2");
        let applied = machine.condition("ConfigApplied").unwrap();
        assert_mentions(&applied.message, &["trial in progress"]);
    });
}

#[test]
fn a_machine_that_is_ready_only_briefly_after_a_boot_gets_its_repair() {
    on_cluster(AllPurpose, 0, V1_14, async |world| {
        super::fixture::pin_agents(world).await;
        create(world, "net", "cp-2", &Class::Network.patch("harmless"));
        until(world, "net", "Applied").await;
        clock::minutes(10).await;
        world.cut_power("cp-2").await;
        clock::minutes(3).await;
        world.restore_power("cp-2").await;
        world
            .until(5, "the boot", || machine(world, "cp-2").is("Ready"))
            .await;
        let boot = world.machine("cp-2").now().boot_id;
        world.faults().hung_boots.insert(boot);
        clock::minutes(5).await;
        prints(
            world,
            "kubectl ichor why",
            4,
            &["last healthy boot", "TalosConfigPatch net"],
        )
        .await;
    });
}
