use ichor_api::config_record::HeldReason;
use serde_json::json;

use super::machine::{Machine, adopting, allowing, assert_equivalent, document, inline};
use crate::Effect::{AtBoot, Live, Tried};

#[test]
fn adopted_values_can_be_edited_and_dropped_and_outlive_the_patch() {
    let settings = |n: u8, more: &str| {
        format!(
            "machine: {{certSANs: [n{n}], kernel: {{modules: [{{name: zfs, parameters: [a={n}]}}]}}, {more}}}"
        ) + &document(
            "LinkConfig",
            &format!("name: eth0, addresses: [{{address: 10.0.0.{n}/24}}]"),
        )
    };
    let (first, second) = (settings(1, "sysctls: {a: b}"), settings(2, ""));
    let mut machine = Machine::new(&first);
    assert_eq!(machine.apply(&[adopting("p", &first)]), []);
    let edited = [adopting("p", &second)];
    assert_eq!(machine.apply(&edited), [Live, Tried, AtBoot]);
    assert_equivalent(&machine.text, &second);
    machine.reboot(&edited);
    machine.assert_restores(&second);
    assert_eq!(machine.released.len(), 3);
}

#[test]
fn only_adopted_values_stay_when_the_patch_is_retargeted() {
    let original = "machine: {sysctls: {a: x, b: x}}";
    let mut machine = Machine::new(original);
    let mut patches = [adopting("p", "machine: {sysctls: {a: x, b: z, c: z}}")];
    machine.apply(&patches);
    patches[0].patch.spec.target = serde_json::from_value(json!({"role": "worker"})).unwrap();
    machine.apply(&patches);
    assert_equivalent(&machine.text, original);
}

#[test]
fn adopting_and_releasing_parts_of_a_list_sends_nothing() {
    let mut machine = Machine::new("machine: {certSANs: [c, b, foreign, a, b]}");
    let patch = |name: char| {
        adopting(
            &name.to_string(),
            &format!("machine: {{certSANs: [{name}]}}"),
        )
    };
    for names in ["a", "ab", "abc", "ac", "b", ""] {
        assert_eq!(
            machine.apply(&names.chars().map(patch).collect::<Vec<_>>()),
            [],
            "{names}"
        );
    }
}

#[test]
fn an_adopted_value_survives_being_moved_renamed_or_overridden() {
    let text = "machine: {sysctls: {a: x}, certSANs: [a]}";
    let other = || inline("z", "machine: {sysctls: {a: z}, certSANs: [z]}");
    for steps in [
        vec![vec![adopting("p", "machine: {}"), adopting("q", text)]],
        vec![vec![adopting("q", text)]],
        vec![vec![inline("p", text)]],
        vec![vec![adopting("p", text), other()], vec![other()]],
    ] {
        let mut machine = Machine::new(text);
        machine.apply(&[adopting("p", text)]);
        for patches in steps {
            machine.apply(&patches);
        }
        machine.assert_restores(text);
    }
}

#[test]
fn deleting_the_patch_discards_a_failed_or_staged_edit() {
    let text = "machine: {time: {servers: [old]}, env: {A: old}}";
    let edited = [adopting("p", &text.replace("old", "new"))];
    let mut machine = Machine::new(text);
    machine.apply(&[adopting("p", text)]);
    machine.fail_trial(&edited);
    assert_eq!(machine.apply(&edited), [AtBoot]);
    machine.assert_restores(text);
}

#[test]
fn dropping_an_adopted_guarded_value_needs_consent() {
    let text = "machine: {network: {hostname: a}, kubelet: {extraArgs: {v: '2'}}}";
    let mut machine = Machine::new(&format!("debug: false\n{text}"));
    machine.apply(&[adopting("p", text)]);
    assert_eq!(machine.apply(&[adopting("p", "machine: {}")]), [Tried]);
    assert_eq!(machine.held(), [HeldReason::Guarded]);
    assert_eq!(
        machine.apply(&[allowing(
            adopting("p", "machine: {}"),
            "machine.network.hostname"
        )]),
        [Tried]
    );
    assert_equivalent(&machine.text, "debug: false");
}

#[test]
fn component_images_are_released_to_upgrades_and_never_reverted() {
    let images = |tag: &str| {
        format!(
            "machine: {{kubelet: {{image: {tag}}}}}\ncluster: {{proxy: {{image: {tag}, mode: ipvs}}}}"
        ) + &document("KubeSchedulerConfig", &format!("image: {tag}"))
    };
    for (original, patch) in [
        ("old", inline("p", &images("ours"))),
        ("ours", adopting("p", &images("ours"))),
    ] {
        let (mut machine, mut patches) = (Machine::new(&images(original)), [patch]);
        machine.apply(&patches);
        crate::admit(&patches[0].patch.spec, true).unwrap_err();
        machine.manages_kubernetes = true;
        patches[0].entries = Ok(patches[0].entries.as_ref().unwrap().without_images(None));
        assert_eq!(machine.apply(&patches), []);
        machine.edit("ours", "upgraded");
        assert_eq!(machine.apply(&patches), []);
        machine.assert_restores(&images("upgraded"));
    }
}

fn left(machine: &Machine) -> Vec<&str> {
    crate::left_behind(&machine.object)
        .map(|left| left.key.as_str())
        .collect()
}

#[test]
fn a_rename_reports_only_the_values_that_the_new_patch_lacks() {
    let (both, one) = (
        "machine: {sysctls: {a: x, b: x}}",
        "machine: {sysctls: {a: x}}",
    );
    for (new, after_drop) in [
        (adopting as fn(_, _) -> _, &["b"][..]),
        (inline, &["a", "b"]),
    ] {
        let mut machine = Machine::new(both);
        machine.apply(&[adopting("p", both)]);
        assert_eq!(machine.apply(&[new("q", one)]), []);
        assert_eq!((left(&machine), machine.released.len()), (vec!["b"], 1));
        machine.apply(&[new("q", "machine: {}")]);
        assert_eq!(left(&machine), after_drop);

        machine.apply(&[adopting("r", both)]);
        machine.apply(&[adopting("r", "machine: {}")]);
        assert!(left(&machine).is_empty() && !machine.text.contains("sysctls"));
    }
}

#[test]
fn a_record_without_defaults_gets_them_without_a_call_and_earlier_drops_stay() {
    let text = "machine: {features: {kubePrism: {enabled: false}}}";
    let mut machine = Machine::new(text);
    machine.apply(&[adopting("p", text)]);
    machine.record[0].before = None;
    assert_eq!(machine.apply(&[adopting("p", text)]), []);
    assert_eq!(
        crate::defaults::restored(&machine.record[0], None),
        [("enabled".to_owned(), json!(true))]
    );
    assert_eq!(machine.apply(&[adopting("p", "machine: {}")]), [Tried]);
    assert_equivalent(&machine.text, &text.replace("false", "true"));
}

#[test]
fn a_guarded_default_returns_only_with_consent_and_no_disk_is_supplied() {
    let flannel = document("KubeFlannelCNIConfig", "$patch: delete");
    let disk = document(
        "UnattendedInstallConfig",
        "provisioning: {diskSelector: {match: own}}",
    );
    let mut machine = Machine::new(&format!(
        "debug: false{}{disk}",
        document("KubeAPIServerCAConfig", "")
    ));
    assert_eq!(machine.apply(&[adopting("p", &(flannel + &disk))]), []);
    assert_eq!(machine.apply(&[adopting("p", "machine: {}")]), []);
    assert_eq!(machine.held(), [HeldReason::Guarded]);
    machine.apply(&[allowing(
        adopting("p", "machine: {}"),
        "KubeFlannelCNIConfig",
    )]);
    assert!(machine.text.contains("vxlan") && machine.text.contains("match: own"));
}

#[test]
fn a_new_alias_takes_its_place_in_the_patch() {
    let [own, rest] = ["own", "rest"].map(|name| {
        document(
            "LinkAliasConfig",
            &format!("name: {name}, selector: {{match: a}}"),
        )
    });
    let mut machine = Machine::new(&format!("debug: false{rest}"));
    machine.apply(&[adopting("p", &rest)]);
    assert_eq!(machine.apply(&[adopting("p", &(own + &rest))]), [Tried]);
    assert!(machine.text.find("own").unwrap() < machine.text.find("rest").unwrap());
}

#[test]
fn adding_defaults_to_a_record_reorders_nothing() {
    let text = "cluster: {apiServer: {admissionControl: [{name: Other}, {name: PodSecurity, configuration: {exemptions: {namespaces: [a, kube-system]}}}]}}";
    let mut machine = Machine::new(text);
    assert_eq!(machine.apply(&[adopting("p", text)]), []);
    machine.record[0].before = None;
    assert_eq!(machine.apply(&[adopting("p", text)]), []);
}
