use ichor_api::config_record::HeldReason;
use ichor_api::machine::EntryState::{Applied, Conflict, Failed, Sending};
use proptest::prelude::*;
use serde_json::json;

use super::machine::{
    KEY, Machine, allowing, assert_equivalent, document, from_secret, inline, object,
};
use crate::Effect::{AtBoot, Live, Tried};
use crate::{Context, merge_all, wanted};

#[test]
fn foreign_edits_conflict_only_on_paths_that_patches_name() {
    let original = "machine: {certSANs: [old], install: {disk: old}, network: {interfaces: [{interface: a, cidr: old}]}}";
    let patches = [inline(
        "p",
        "machine: {certSANs: [ours], install: {image: ours}, network: {interfaces: [{interface: a, addresses: [ours]}]}}",
    )];
    let mut machine = Machine::new(original);
    machine.apply(&patches);
    for (from, to, state) in [
        ("old", "new", Applied),
        ("ours", "theirs", Conflict),
        ("theirs", "ours", Applied),
    ] {
        machine.edit(from, to);
        assert_eq!(
            (machine.apply(&patches), machine.states()),
            (vec![], vec![state; 3]),
            "{to}"
        );
    }
    machine.assert_restores(&original.replace("old", "new"));
}

#[test]
fn a_failed_change_stays_failed_after_an_unrelated_edit() {
    let mut machine = Machine::new(&document("KubeletConfig", "image: old"));
    let patches = [inline("p", &document("KubeletConfig", "clusterDNS: [a]"))];
    machine.fail_trial(&patches);
    machine.edit("old", "new");
    assert_eq!(
        (machine.apply(&patches), machine.states()),
        (vec![], vec![Failed])
    );
    machine.assert_restores(&document("KubeletConfig", "image: new"));
}

#[test]
fn a_configuration_that_talos_has_rewritten_has_not_drifted() {
    let patch = "machine: {time: {bootTimeout: 120s}, disks: [{device: a, partitions: [{size: 1000MB}]}], files: [{path: a, permissions: 420}]}".to_owned()
        + &document("LinkConfig", "name: a, mtu: 0, addresses: [], routes: [{gateway: '2001:DB8:0::1', table: 100}]");
    let rewritten = "machine: {time: {bootTimeout: 2m0s}, disks: [{device: a, partitions: [{size: 1.0 GB}]}], files: [{path: a, permissions: 0o644, op: ''}]}".to_owned()
        + &document("LinkConfig", "name: a, routes: [{gateway: '2001:db8::1', table: '100'}]");
    let (mut machine, patches) = (Machine::new("machine: {}"), [inline("p", &patch)]);
    machine.apply(&patches);
    machine.text = rewritten;
    machine.reboot(&patches);
    assert_eq!(machine.states(), [Applied; 4]);
}

#[test]
fn reordering_a_list_in_the_patch_reorders_it_on_the_machine() {
    let mut machine = Machine::new("machine: {}");
    for servers in [["b", "a"], ["a", "b"], ["c", "b"]] {
        assert_eq!(
            machine.apply(&[inline(
                "p",
                &format!("machine: {{time: {{servers: {servers:?}}}}}")
            )]),
            [Tried]
        );
        assert_eq!(machine.get("machine.time", "")["servers"], json!(servers));
    }
}

#[test]
fn a_live_change_is_planned_without_the_changes_that_restart_something() {
    let mut machine = Machine::new("machine: {}");
    machine.apply(&[inline("p", "machine: {kubelet: {extraArgs: {a: b}}}")]);
    let plan = machine
        .plan(&[inline(
            "p",
            "machine: {sysctls: {c: d}, kubelet: {extraArgs: {e: f}}}",
        )])
        .unwrap();
    let states: Vec<_> = plan
        .entries
        .iter()
        .map(|own| (own.key.as_str(), own.state))
        .collect();
    assert_eq!(states, [("a", Applied), ("c", Sending)]);
    assert_equivalent(
        &plan.text.unwrap(),
        "machine: {sysctls: {c: d}, kubelet: {extraArgs: {a: b}}}",
    );
}

#[test]
fn talos_1_13_never_receives_a_staged_file_in_a_live_change() {
    let mut machine = Machine::new("machine: {type: worker}");
    machine.version = "v1.13.4";
    let file = || inline("a", "machine: {files: [{path: /var/staged}]}");
    machine.apply(&[file()]);
    assert_eq!(
        machine.apply(&[
            file(),
            inline("b", "machine: {sysctls: {a: b}, time: {servers: [a]}}")
        ]),
        [Live, Tried, AtBoot]
    );
    assert!(machine.text.contains("staged") && !machine.active.contains("staged"));
}

#[test]
fn fields_of_a_newer_talos_wait_for_the_upgrade() {
    let text = "machine: {sysctls: {a: b}}".to_owned()
        + &document("ResolverConfig", "hostDNS: {enabled: true}")
        + &document("KubePrismConfig", "port: 1");
    let (mut machine, patches) = (Machine::new("machine: {}"), [inline("p", &text)]);
    machine.version = "v1.13.4";
    assert_eq!(
        (machine.apply(&patches), machine.held()),
        (vec![Live], vec![HeldReason::NeedsUpgrade; 2])
    );
    machine.version = "v1.14.0";
    assert_eq!(
        (machine.apply(&patches), machine.held()),
        (vec![Tried], vec![])
    );
}

#[test]
fn a_guard_is_not_bypassed_by_deletion_or_by_the_consent_of_another_patch() {
    let consenting = || {
        allowing(
            inline("a", "cluster: {network: {cni: {name: none}}}"),
            "cluster.network.cni",
        )
    };
    for text in [
        "machine: {network: {$patch: delete}}",
        "cluster: {network: {$patch: delete}}",
        "cluster: {network: {cni: {name: flannel}}}",
    ] {
        let mut machine = Machine::new(
            "machine: {network: {hostname: a}}\ncluster: {network: {cni: {name: none}}}",
        );
        assert_eq!(
            (
                machine.apply(&[consenting(), inline("b", text)]),
                machine.held()
            ),
            (vec![], vec![HeldReason::Guarded]),
            "{text}"
        );
    }
}

#[test]
fn a_document_and_its_older_form_are_exchanged_in_one_change() {
    let original = "machine: {type: controlplane}".to_owned()
        + &document(
            "KubeNodeConfig",
            "labels: {a: b}, nodeIP: {validSubnets: [a]}",
        );
    let older = "machine: {nodeLabels: {c: d}}\ncluster: {allowSchedulingOnControlPlanes: true}";
    let patches = [inline(
        "p",
        &(older.to_owned() + &document("KubeNodeConfig", "$patch: delete")),
    )];
    let mut machine = Machine::new(&original);
    assert_eq!(machine.apply(&patches), []);
    let lost = ["machine.kubelet.nodeIP", "machine.nodeLabels.a"];
    let patches = patches.map(|patch| lost.into_iter().fold(patch, super::machine::allowing));
    assert_eq!(machine.apply(&patches), [Tried]);
    assert_equivalent(
        &machine.text,
        &older.replace("{node", "{type: controlplane, node"),
    );
    assert_eq!(machine.apply(&[]), [Tried]);
    assert_equivalent(&machine.text, &original);

    let mut without = Machine::new("machine: {nodeLabels: {a: b}}");
    without.apply(&patches);
    assert_eq!(without.get("machine.nodeLabels", "a"), "b");
}

#[test]
fn an_unusable_patch_keeps_its_own_part_of_a_document() {
    let link =
        |name, field: &str| inline(name, &document("LinkConfig", &format!("name: a, {field}")));
    let mut machine = Machine::new("machine: {}");
    machine.apply(&[link("a", "up: true"), link("b", "mtu: 1")]);
    machine.apply(&[super::patch("a", 0, "machine: 1"), link("b", "mtu: 2")]);
    assert_eq!(
        machine.get("LinkConfig", "a"),
        json!({"up": true, "mtu": 2})
    );
}

#[test]
fn both_patches_contribute_an_equal_value() {
    let patches = [("a", "x"), ("b", "z"), ("c", "x")]
        .map(|(name, value)| inline(name, &format!("machine: {{sysctls: {{a: {value}}}}}")));
    let (entry, (value, _)) = wanted(&patches, &object()).pop_first().unwrap();
    assert_eq!(
        patches.map(|said| said.contributes(&entry, &value)),
        [true, false, true]
    );
}

const ORIGINAL: &str = "machine:\n  type: worker\n  sysctls: {a: x, b: x}\n  kernel: {modules: [{name: a}]}\n  network:\n    nameservers: [a]\n    interfaces: [{interface: a}, {interface: b}]\n  kubelet: {extraConfig: {a: 1, featureGates: {A: true}}}\n";

const OVERLAPPING: [&str; 13] = [
    "sysctls: {a: z, c: z}",
    "sysctls: {$patch: delete}",
    "sysctls: {b: {$patch: delete}, d: z}",
    "network: {nameservers: [b], interfaces: [{interface: a, mtu: 1}]}",
    "network: {$patch: delete}",
    "network: {nameservers: [c], interfaces: [{interface: a, $patch: delete}]}",
    "kubelet: {extraConfig: {featureGates: {$patch: delete}}}",
    "kubelet: {extraConfig: {$patch: delete}}",
    "kubelet: {extraConfig: {b: {c: [1]}, featureGates: {B: true}}}",
    "kernel: {modules: [{name: b}]}",
    "kernel: {$patch: delete}",
    "kernel: {modules: [{name: c}]}",
    "files: [{path: a}]",
];

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::with_cases(128) })]

    #[test]
    fn the_result_depends_only_on_the_current_patches(rounds in prop::collection::vec(any::<([bool; 13], bool, bool)>(), 1..6)) {
        let mut machine = Machine::new(ORIGINAL);
        for (chosen, is_secret, reboots) in rounds {
            let parse = if is_secret { from_secret } else { inline };
            let chosen = (0..13).filter(|index| chosen[*index]);
            let patches: Vec<_> = chosen.map(|index| parse(&format!("{index:02}"), &format!("machine: {{{}}}", OVERLAPPING[index]))).collect();
            machine.apply(&patches);
            if reboots {
                machine.reboot(&patches);
            }
            let new = object();
            let context = Context { seal: Some(&KEY), ..Context::new(&patches, &new) };
            let joined = merge_all(&context, &[], &wanted(&patches, &new), ORIGINAL).unwrap();
            assert_equivalent(&machine.text, joined.text.as_deref().unwrap_or(ORIGINAL));
        }
        machine.assert_restores(ORIGINAL);
    }
}

#[test]
fn a_preview_knows_that_a_listed_module_changes_only_at_boot() {
    let modules = |list: &str| {
        [inline(
            "p",
            &format!("machine: {{kernel: {{modules: {list}}}}}"),
        )]
    };
    let mut machine = Machine::new("machine: {type: controlplane}");
    machine.apply(&modules("[{name: a}]"));
    for (list, reboots) in [
        (Some("[{name: a}, {name: b}]"), false),
        (Some("[{name: a, parameters: [x=1]}]"), true),
        (None, true),
    ] {
        let value = list.and_then(|list| wanted(&modules(list), &object()).into_values().next());
        let value = value.as_ref().map(|(value, _)| value.as_str());
        let risk = crate::risk_of_replacing(&machine.record[0], value, Some("v1.14.1"));
        assert_eq!(risk.class == crate::Class::Reboot, reboots, "{list:?}");
    }
}

#[test]
fn a_patch_below_a_deleted_section_still_contributes() {
    let patches = [
        inline("a", "machine: {nodeLabels: {$patch: delete}}"),
        inline("b", "machine: {nodeLabels: {rack: r1}}"),
    ];
    let wanted = wanted(&patches, &object());
    let label = crate::Entry::new("machine.nodeLabels", "rack");
    let (section, (value, _)) = crate::governing(&wanted, &label).unwrap();
    assert!(patches[1].contributes(section, value));
}
