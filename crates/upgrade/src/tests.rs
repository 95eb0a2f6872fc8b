//! Tests the order of hops, the choice of images, and every blocker.

use ichor_api::conditions::UpgradeReason as Reason;
use ichor_api::upgrade::Component;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_fake_kubernetes::merge;
use proptest::prelude::*;
use serde_json::{Value, from_value, json};

use crate::{Installer, Plan, check_install, check_kubernetes, plan};

/// Expands `RUNNING` and `OTHER` to schematic IDs.
fn ids(text: &str) -> String {
    text.replace("RUNNING", &"a".repeat(64))
        .replace("OTHER", &"b".repeat(64))
}

pub(crate) fn merged<T: serde::de::DeserializeOwned>(mut base: Value, changes: &Value) -> T {
    merge(&mut base, changes);
    serde_json::from_str(&ids(&base.to_string())).unwrap()
}

pub(crate) fn machine(name: &str, status: &Value) -> TalosMachine {
    let role = if name.starts_with("cp") {
        "controlplane"
    } else {
        "worker"
    };
    let base = json!({
        "metadata": {"name": name, "namespace": "default"},
        "spec": {"clusterRef": {"name": "demo"}, "role": role, "approved": true, "address": "192.0.2.1"},
        "status": {"talosVersion": "v1.13.9", "kubernetesVersion": "v1.36.3", "platform": "metal", "installer": {"schematic": "RUNNING"}},
    });
    merged(base, &json!({"status": status}))
}

/// A cluster whose target is Talos v1.14.1, unless `spec` says otherwise.
pub(crate) fn cluster(spec: &Value) -> TalosCluster {
    let base = json!({"metadata": {}, "spec": {
        "controlPlane": {"count": 1}, "upgrades": {"backup": "Skip"},
        "talos": {"credentialsSecretRef": {"name": "t"}, "version": "v1.14.1"},
    }});
    merged(base, &json!({"spec": spec}))
}

fn planned(spec: &Value, status: &Value) -> Plan {
    plan(&cluster(spec), &[machine("cp-1", status)])
}

fn hops(plan: &Plan) -> Vec<String> {
    assert_eq!(plan.blockers, []);
    let hops = plan.hops.iter().map(|hop| {
        let names: Vec<_> = hop.machines.iter().map(|m| m.name.as_str()).collect();
        format!("{} [{}]", hop.to, names.join(" "))
    });
    hops.collect()
}

fn reasons(plan: &Plan) -> Vec<Reason> {
    plan.blockers
        .iter()
        .map(|blocker| ichor_api::conditions::UpgradeReason::of(blocker.reason).unwrap())
        .collect()
}

fn image(status: &Value) -> String {
    planned(&json!({}), status).hops[0].machines[0]
        .image
        .clone()
        .unwrap()
}

fn installers(repository: &str) -> Value {
    json!({"upgrades": {"installers": [{"target": {"role": "controlplane"}, "repository": repository}]}})
}

#[test]
fn talos_never_outruns_the_kubernetes_versions_that_it_supports() {
    let old = json!({"kubernetesVersion": "v1.31.2"});
    assert_eq!(
        reasons(&planned(&json!({}), &old)),
        [Reason::UnsupportedPair]
    );
    let spec = json!({"kubernetes": {"version": "1.33.1"}, "upgrades": {"via": {"kubernetes": ["v1.35.0", "v1.32.9", "v1.30.1"]}}});
    assert_eq!(
        hops(&planned(&spec, &old)),
        ["v1.32.9 [cp-1]", "v1.14.1 [cp-1]", "v1.33.1 [cp-1]"]
    );
}

#[test]
fn the_installer_keeps_the_running_platform_and_secure_boot() {
    let status = json!({"platform": "hcloud", "installer": {"secureBoot": true, "configuredImage": "factory.talos.dev/metal-installer/RUNNING:v1.12.0"}});
    assert_eq!(
        image(&status),
        ids("factory.talos.dev/hcloud-installer-secureboot/RUNNING:v1.14.1")
    );
}

#[test]
fn a_secure_boot_image_is_kept_although_the_firmware_does_not_enforce_it() {
    let status = json!({"installer": {"signedImage": true}});
    let signed = "factory.talos.dev/metal-installer-secureboot/RUNNING";
    assert_eq!(image(&status), ids(&format!("{signed}:v1.14.1")));
    assert_eq!(reasons(&planned(&installers(signed), &status)), []);
    let unsigned = installers("factory.talos.dev/metal-installer/RUNNING");
    assert_eq!(
        reasons(&planned(&unsigned, &status)),
        [Reason::InstallerMismatch]
    );
}

#[test]
fn listed_extensions_are_verified_once_the_machine_runs_the_installer() {
    let blockers = |schematic: &str, listed: &str, facts: Value| {
        let mut spec = installers(&format!("factory.test/metal-installer/{schematic}"));
        let unlisted = cluster(&spec).target_id(Component::Talos);
        spec["upgrades"]["installers"][0]["extensions"] = json!([listed]);
        assert_eq!(cluster(&spec).target_id(Component::Talos), unlisted);
        reasons(&planned(&spec, &json!({"installer": facts})))
    };
    let facts = || json!({"signedImage": false, "extensions": ["i915", "modules.dep"]});
    assert_eq!(
        blockers("RUNNING", "siderolabs/zfs", facts()),
        [Reason::ExtensionMissing]
    );
    for listed in ["siderolabs/i915", "i915", "siderolabs/i915-ucode"] {
        assert_eq!(blockers("RUNNING", listed, facts()), [], "{listed}");
    }
    assert_eq!(blockers("OTHER", "siderolabs/zfs", facts()), []);
    // An earlier release recorded these facts.
    assert_eq!(blockers("RUNNING", "siderolabs/zfs", json!({})), []);
}

#[test]
fn the_older_factory_name_fits_only_metal() {
    let spec = installers("factory.talos.dev/installer/RUNNING");
    assert_eq!(reasons(&planned(&spec, &json!({}))), []);
    let blockers = planned(&spec, &json!({"platform": "nocloud"})).blockers;
    assert_eq!(blockers[0].reason, Reason::InstallerMismatch);
    assert!(
        blockers[0]
            .message
            .ends_with(&ids("/nocloud-installer/RUNNING"))
    );
}

#[test]
fn etcd_3_7_needs_a_recent_predecessor_and_current_arguments() {
    let first = json!({"talosVersion": "v1.13.0"});
    let arguments = json!({"installer": {"outdatedEtcdArgs": ["cipher-suites"]}});
    let installer = Installer::parse("registry.test/installer:v1.14.1");
    for status in [&first, &arguments] {
        assert_eq!(
            reasons(&planned(&json!({}), status)),
            [Reason::EtcdIncompatible]
        );
        let refusal = check_install(&machine("cp-1", status), &installer).unwrap_err();
        assert_eq!(refusal.reason, Reason::EtcdIncompatible);
        check_install(&machine("worker-1", status), &installer).unwrap();
    }
    let via = json!({"upgrades": {"via": {"talos": ["v1.13.1"]}}});
    assert_eq!(
        hops(&planned(&via, &first)),
        ["v1.13.1 [cp-1]", "v1.14.1 [cp-1]"]
    );
}

#[test]
fn kubernetes_is_not_upgraded_on_a_talos_that_cannot_pull_images() {
    let old = machine(
        "cp-1",
        &json!({"talosVersion": "v1.12.4", "kubernetesVersion": "v1.34.1"}),
    );
    let refusal = check_kubernetes([&old], &"v1.35.0".parse().unwrap()).unwrap_err();
    assert_eq!(refusal.reason, Reason::NotUpgradable);
}

#[test]
fn the_running_schematic_counts_and_not_the_configured_one() {
    let status = json!({"installer": {"factory": "https://own.example/", "configuredImage": "factory.talos.dev/installer/OTHER:v1.13.9"}});
    assert_eq!(
        image(&status),
        ids("own.example/metal-installer/RUNNING:v1.14.1")
    );
}

#[test]
fn mirrors_and_custom_repositories_are_kept_and_the_generic_installer_is_replaced() {
    for (facts, start) in [
        (
            json!({"factory": "own.example", "configuredImage": "mirror.example:5000/f/installer/RUNNING"}),
            "mirror.example:5000/f/metal-installer/RUNNING:",
        ),
        (
            json!({"installedImage": "own.example/talos:v1.13.9@sha256:00"}),
            "own.example/talos:v1.14.1",
        ),
        (
            json!({"installedImage": "own.example/talos:v1.13.9-nvidia@sha256:00"}),
            "own.example/talos:v1.14.1-nvidia",
        ),
        (
            json!({"schematic": null, "configuredImage": "example.com/siderolabs/installer:v1.13.9"}),
            "factory.talos.dev/metal-installer/376567988a",
        ),
    ] {
        let image = image(&json!({"installer": facts}));
        assert!(image.starts_with(&ids(start)), "{image}");
    }
}

#[test]
fn a_variant_is_added_once() {
    let installer = Installer::parse("own.example/talos:v1.14.1-nvidia");
    for version in ["v1.14.2", "v1.14.2-nvidia"] {
        let version = version.parse().unwrap();
        let next = installer.at("own.example/talos", &version);
        assert_eq!(next.image, "own.example/talos:v1.14.2-nvidia");
        assert!(next.installs(&version) && !installer.installs(&version));
    }
}

#[test]
fn a_new_schematic_is_an_upgrade_that_changes_no_version() {
    let mut spec = installers("factory.talos.dev/metal-installer/OTHER");
    spec["talos"] = json!({"version": null});
    let machines = [
        machine("cp-1", &json!({"talosVersion": "v1.14.1"})),
        machine("cp-2", &json!({})),
        machine("cp-3", &json!({"installer": {"schematic": "OTHER"}})),
        machine("w-1", &json!({})),
    ];
    assert_eq!(
        hops(&plan(&cluster(&spec), &machines)),
        ["v1.13.9 [cp-2]", "v1.14.1 [cp-1]"]
    );
}

#[test]
fn endangered_kernel_arguments_block_and_are_named() {
    let plan = planned(
        &json!({}),
        &json!({"installer": {"endangeredKernelArgs": ["net.ifnames"]}}),
    );
    assert_eq!(reasons(&plan), [Reason::KernelArgsEndangered]);
    assert!(plan.blockers[0].message.contains("net.ifnames"));
}

#[test]
fn the_etcd_conversion_is_announced_and_then_prevents_going_back() {
    assert!(
        planned(&json!({}), &json!({})).hops[0]
            .point_of_no_return
            .is_some()
    );
    assert!(
        planned(&json!({}), &json!({"talosVersion": "v1.14.0"})).hops[0]
            .point_of_no_return
            .is_none()
    );
    for (name, storage, kubernetes, expected) in [
        ("cp-1", Some("3.7.0"), "v1.36.3", Err(Reason::EtcdDowngrade)),
        ("cp-1", None, "v1.36.3", Err(Reason::MachineUnknown)),
        ("cp-1", Some("3.6.0"), "v1.36.3", Ok(())),
        ("w-1", None, "v1.36.3", Ok(())),
        ("w-1", None, "v1.37.0", Err(Reason::UnsupportedPair)),
    ] {
        let status = json!({"talosVersion": "v1.14.1", "kubernetesVersion": kubernetes, "installer": {"etcdStorageVersion": storage}});
        let checked = check_install(
            &machine(name, &status),
            &Installer::parse("example.com/i:v1.13.9"),
        );
        assert_eq!(
            checked.map_err(
                |blocker| ichor_api::conditions::UpgradeReason::of(blocker.reason).unwrap()
            ),
            expected,
            "{name} {status}"
        );
    }
}

#[test]
fn a_lower_target_names_the_upgrade_to_undo() {
    let suggested = |spec: Value, to: &str| {
        let mut cluster = cluster(&spec);
        cluster.metadata = from_value(json!({"name": "demo", "namespace": "default"})).unwrap();
        let record = json!({"operation": "up", "uid": "u", "component": "Talos", "to": to, "requestedAt": "2026-01-01T00:00:00Z"});
        cluster.status = from_value(json!({"upgrade": {"history": [record]}})).unwrap();
        let plan = plan(
            &cluster,
            &[machine("cp-1", &json!({"talosVersion": "v1.14.2"}))],
        );
        assert_eq!(reasons(&plan), [Reason::Downgrade]);
        let (_, arguments) = plan.blockers[0].message.split_once("ichor undo")?;
        Some(arguments.to_owned())
    };
    assert_eq!(suggested(json!({}), "v1.14.2").unwrap(), " up -n default");
    assert_eq!(suggested(json!({}), "v1.14.1"), None);
    assert_eq!(suggested(json!({"mode": "Observe"}), "v1.14.2"), None);
    let to = |version: &str| suggested(json!({"talos": {"version": version}}), "v1.14.2");
    assert!(to("v1.13.9").is_some() && to("v1.12.9").is_none());
}

#[test]
fn an_explicit_operation_may_name_the_next_unknown_minor_version() {
    let on = |talos: &str| {
        machine(
            "cp-1",
            &json!({"talosVersion": talos, "kubernetesVersion": "v1.37.0"}),
        )
    };
    check_install(&on("v1.14.1"), &Installer::parse("example.com/i:v1.15.0")).unwrap();
    assert_eq!(
        check_install(&on("v1.14.1"), &Installer::parse("example.com/i:v1.16.0"))
            .unwrap_err()
            .reason,
        Reason::MinorSkipped
    );
    for (to, expected) in [
        ("v1.38.0", Ok(())),
        ("v1.39.0", Err(Reason::MinorSkipped)),
        ("v1.36.9", Err(Reason::Downgrade)),
    ] {
        assert_eq!(
            check_kubernetes([&on("v1.16.0")], &to.parse().unwrap())
                .map_err(|b| ichor_api::conditions::UpgradeReason::of(b.reason).unwrap()),
            expected
        );
    }
}

#[test]
fn a_lagging_machine_or_an_unfinished_hop_comes_before_the_next_hop() {
    let mut cluster =
        cluster(&json!({"talos": {"version": null}, "kubernetes": {"version": "v1.36.3"}}));
    let on = |name, version: &str| machine(name, &json!({"kubernetesVersion": version}));
    assert_eq!(
        hops(&plan(
            &cluster,
            &[on("w-1", "v1.33.0"), on("cp-1", "v1.35.2")]
        )),
        ["v1.35.2 [w-1]", "v1.36.3 [cp-1 w-1]"]
    );
    assert!(plan(&cluster, &[on("cp-1", "v1.36.3")]).is_up_to_date());
    let record = json!({"operation": "o", "uid": "1", "component": "Kubernetes", "to": "v1.36.3", "requestedAt": "2026-01-01T00:00:00Z", "outcome": "Canceled"});
    cluster.status = from_value(json!({"upgrade": {"history": [record]}})).unwrap();
    assert_eq!(
        hops(&plan(&cluster, &[on("cp-1", "v1.36.3")])),
        ["v1.36.3 []"]
    );
}

#[test]
fn every_blocker_names_its_fix() {
    let (none, talos) = (
        || json!({}),
        |version: &str| json!({"talos": {"version": version}}),
    );
    let kubernetes =
        |version: &str| json!({"talos": {"version": null}, "kubernetes": {"version": version}});
    let facts = |facts: Value| json!({"installer": facts});
    let cases = [
        (talos("v1.13.8"), none(), Reason::Downgrade),
        (
            kubernetes("v1.36.3"),
            json!({"apiServerVersion": "v1.36.4"}),
            Reason::Downgrade,
        ),
        (talos("v2.0.0"), none(), Reason::UnknownVersion),
        (talos("v1.14.0-01"), none(), Reason::UnknownVersion),
        (kubernetes("v2.0.0"), none(), Reason::UnknownVersion),
        (kubernetes("v1.37.0"), none(), Reason::UnsupportedPair),
        (
            kubernetes("v1.36.3"),
            json!({"kubernetesVersion": "v1.33.0"}),
            Reason::MinorSkipped,
        ),
        (
            none(),
            json!({"talosVersion": "v1.12.3"}),
            Reason::MinorSkipped,
        ),
        (
            talos("v1.13.9"),
            json!({"talosVersion": "v1.12.3"}),
            Reason::NotUpgradable,
        ),
        (
            none(),
            json!({"platform": "container"}),
            Reason::NotUpgradable,
        ),
        (
            none(),
            json!({"talosVersion": null}),
            Reason::MachineUnknown,
        ),
        (none(), facts(Value::Null), Reason::MachineUnknown),
        (
            none(),
            facts(json!({"schematic": null, "extensions": ["zfs"]})),
            Reason::InstallerUnknown,
        ),
        (
            none(),
            facts(json!({"schematic": null, "secureBoot": true})),
            Reason::InstallerUnknown,
        ),
        (
            none(),
            facts(json!({"schematic": null, "configuredImage": "own.example/talos:v1"})),
            Reason::InstallerUnknown,
        ),
        (
            none(),
            facts(json!({"factory": "not a host"})),
            Reason::InstallerUnknown,
        ),
        (
            installers("own.example/installer/OTHER"),
            facts(json!({"secureBoot": true})),
            Reason::InstallerMismatch,
        ),
        (
            installers("own.example/aws-installer/OTHER"),
            none(),
            Reason::InstallerMismatch,
        ),
        (
            none(),
            facts(json!({"stagedConfiguration": true})),
            Reason::ConfigurationStaged,
        ),
        (json!({"upgrades": null}), none(), Reason::BackupRequired),
    ];
    let mut in_trial = facts(json!({"stagedConfiguration": true}));
    in_trial["conditions"] = json!([{"type": "ConfigApplied", "status": "False", "reason": "Sending", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}]);
    assert_eq!(
        reasons(&planned(&none(), &in_trial)),
        [Reason::UpgradeWaiting]
    );
    let messages = cases.map(|(spec, status, reason)| {
        let plan = planned(&spec, &status);
        assert_eq!(reasons(&plan), [reason], "{spec} {status}");
        format!("{reason}: {}", plan.blockers[0])
    });
    insta::assert_snapshot!(messages.join("\n"));
}

proptest! {
    /// Runs each plan hop by hop, with the checks of the procedures and Talos' published ranges.
    #[test]
    fn every_intermediate_pair_is_supported_and_replanning_changes_nothing(
        running in prop::collection::vec((13..=14_u64, 0..3_u64, 0..=1_u64), 1..5),
        base in 32..=36_u64, talos in 13..=14_u64, raise in 0..5_u64,
    ) {
        let supports = |talos: u64, kubernetes| (talos + 18..=talos + 23).contains(&kubernetes);
        let mut machines: Vec<_> = running.iter().zip(["cp-1", "w-1", "cp-2", "w-2"]).map(|(&(minor, patch, lag), name)| {
            let kubelet = (base - lag).max(minor + 18);
            machine(name, &json!({"talosVersion": format!("v1.{minor}.{patch}"), "kubernetesVersion": format!("v1.{kubelet}.{patch}")}))
        }).collect();
        let via: Vec<_> = (30..40).map(|minor| format!("v1.{minor}.2")).collect();
        let cluster = cluster(&json!({
            "talos": {"version": format!("v1.{talos}.2")}, "kubernetes": {"version": format!("v1.{}.2", base + raise)},
            "upgrades": {"via": {"kubernetes": via}},
        }));
        let first = plan(&cluster, &machines);
        let has_old_etcd = talos == 14 && running.iter().step_by(2).any(|cp| (cp.0, cp.1) == (13, 0));
        let is_possible = !has_old_etcd && supports(talos, base + raise) && running.iter().step_by(2).all(|cp| cp.0 <= talos);
        let ahead = running.iter().skip(1).step_by(2).filter(|worker| worker.0 > talos).count();
        if is_possible {
            // Workers that are ahead block the plan once no other machine has work.
            let expected = if first.hops.is_empty() { (ahead, 0) } else { (0, ahead) };
            prop_assert_eq!((first.blockers.len(), first.blocked_workers.len()), expected, "{:?}", first);
        } else {
            prop_assert!(!first.blockers.is_empty(), "{:?}", first);
        }
        for (index, hop) in first.hops.iter().enumerate().filter(|_| is_possible) {
            if hop.component == Component::Kubernetes {
                prop_assert_eq!(check_kubernetes(&machines, &hop.to), Ok(()));
            }
            for step in &hop.machines {
                prop_assert!(step.from < hop.to);
                let machine = machines.iter_mut().find(|m| m.metadata.name.as_ref() == Some(&step.name)).unwrap();
                if let Some(image) = &step.image {
                    prop_assert_eq!(check_install(machine, &Installer::parse(image)), Ok(()));
                    machine.status.as_mut().unwrap().set_talos_version(&hop.to.to_string());
                } else {
                    machine.status.as_mut().unwrap().kubernetes_version = Some(hop.to.to_string());
                }
                let [talos, kubernetes] = Component::ALL.map(|c| crate::running::version(machine, c).unwrap().minor().1);
                prop_assert!(supports(talos, kubernetes));
            }
            let mut rest = Plan { hops: first.hops[index + 1..].to_vec(), ..Plan::default() };
            let blocked = if rest.hops.is_empty() { &mut rest.blockers } else { &mut rest.blocked_workers };
            blocked.clone_from(&first.blocked_workers);
            prop_assert_eq!(plan(&cluster, &machines), rest);
        }
    }
}

#[test]
fn untested_versions_follow_the_formula() {
    let running = json!({"talosVersion": "v1.14.1", "kubernetesVersion": "v1.37.0"});
    for (talos, kubernetes, expected) in [
        ("v1.15.0", "v1.38.0", None),
        ("v1.14.1", "v1.38.0", Some(Reason::UnsupportedPair)),
        ("v1.16.0", "v1.37.0", Some(Reason::MinorSkipped)),
        ("v2.0.0", "v1.37.0", Some(Reason::UnknownVersion)),
    ] {
        let spec = json!({"talos": {"version": talos}, "kubernetes": {"version": kubernetes}});
        assert_eq!(
            reasons(&planned(&spec, &running)),
            Vec::from_iter(expected),
            "{spec}"
        );
    }
    let spec = json!({
        "talos": {"version": "v1.16.2"}, "kubernetes": {"version": "v1.39.1"},
        "upgrades": {"via": {"talos": ["v1.15.9"], "kubernetes": ["v1.38.5"]}},
    });
    let plan = planned(&spec, &running);
    assert_eq!(
        hops(&plan),
        [
            "v1.15.9 [cp-1]",
            "v1.16.2 [cp-1]",
            "v1.38.5 [cp-1]",
            "v1.39.1 [cp-1]"
        ]
    );
    assert!(plan.hops.iter().all(|hop| hop.point_of_no_return.is_some()));
}

fn pinned(version: &str, kubernetes: &str) -> TalosCluster {
    let pins = json!([{"target": {"machines": ["w-1", "cp-1"]}, "version": version}]);
    let via =
        json!({"kubernetes": ["v1.37.0", "v1.38.0", "v1.39.0"], "talos": ["v1.15.0", "v1.16.0"]});
    let talos = if kubernetes < "v1.38" {
        "v1.14.1"
    } else {
        "v1.17.0"
    };
    cluster(
        &json!({"talos": {"pins": pins, "version": talos}, "kubernetes": {"version": kubernetes}, "upgrades": {"via": via}}),
    )
}

#[test]
fn a_pinned_worker_takes_its_version_and_the_kubelets_that_fit() {
    let machines = [
        machine("cp-1", &json!({"talosVersion": "v1.14.1"})),
        machine("w-1", &json!({})),
    ];
    for (pin, kubernetes, expected) in [
        ("v1.13.9", "v1.36.4", &["v1.36.4 [cp-1 w-1]"][..]),
        ("v1.13.9", "v1.37.0", &["v1.37.0 [cp-1]"]),
        (
            "v1.14.2",
            "v1.37.0",
            &["v1.14.2 [w-1]", "v1.37.0 [cp-1 w-1]"],
        ),
    ] {
        assert_eq!(hops(&plan(&pinned(pin, kubernetes), &machines)), expected);
    }
    assert_eq!(reasons(&plan(&pinned("v1.13.9", "v1.39.0"), &machines)), []);
    assert_eq!(
        reasons(&plan(&pinned("v1.13.9", "v1.40.0"), &machines)),
        [Reason::UnsupportedPair]
    );
}

#[test]
fn a_worker_that_cannot_reach_its_target_blocks_only_itself() {
    let cluster = cluster(&json!({"talos": {"version": "v1.15.1"}}));
    for (version, reason) in [
        ("v1.15.2", Reason::Downgrade),
        ("v1.13.9", Reason::MinorSkipped),
    ] {
        let worker = machine("w-1", &json!({"talosVersion": version}));
        let before = plan(
            &cluster,
            [
                &machine("cp-1", &json!({"talosVersion": "v1.15.0"})),
                &worker,
            ],
        );
        assert_eq!(
            (hops(&before), before.blocked_workers.len()),
            (vec!["v1.15.1 [cp-1]".to_owned()], 1)
        );
        let after = plan(
            &cluster,
            [
                &machine("cp-1", &json!({"talosVersion": "v1.15.1"})),
                &worker,
            ],
        );
        assert_eq!(reasons(&after), [reason]);
    }
}

#[test]
fn the_plan_names_each_difference_from_the_configured_installer() {
    for (configured, expected) in [
        ("factory.talos.dev/installer/RUNNING:v1.12.0", &[][..]),
        (
            "mirror.test/siderolabs/installer:v1.13.9",
            &["registry", "image name"],
        ),
        (
            "mirror.test/aws-installer/OTHER:v1.13.9",
            &["registry", "platform", "schematic"],
        ),
    ] {
        let plan = planned(
            &json!({}),
            &json!({"installer": {"configuredImage": configured}}),
        );
        let difference = plan.hops[0].machines[0].configured.clone();
        assert_eq!(difference.map(|d| d.differs).unwrap_or_default(), expected);
    }
}

#[test]
fn a_blocked_talos_target_lets_only_kubernetes_patch_releases_pass() {
    for (talos, kubernetes, passes) in [
        ("v1.16.0", "v1.36.4", true),
        ("v1.16.0", "v1.37.0", false),
        ("v1.14.0", "v1.36.4", false),
    ] {
        let plan = planned(
            &json!({"talos": {"version": talos}, "kubernetes": {"version": kubernetes}}),
            &json!({"talosVersion": "v1.14.1"}),
        );
        assert_eq!(
            (
                plan.kubernetes_is_independent,
                plan.hops.len(),
                plan.blockers.len()
            ),
            (passes, usize::from(passes), 1)
        );
    }
}
