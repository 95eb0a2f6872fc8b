//! The labels and taints of workers.

use ichor_api::MachineRole;
use ichor_api::config_record::HeldReason;
use serde_json::json;

use super::examples::read;
use super::machine::{Machine, adopting, document, from_secret, inline};
use crate::Effect::Live;

const KEY: &str = "node-role.kubernetes.io/worker";
const LABEL: &str = "machine: {nodeLabels: {node-role.kubernetes.io/worker: ''}}\n";

fn worker(text: &str) -> Machine {
    let mut machine = Machine::new(text);
    machine.object.spec.role = MachineRole::Worker;
    machine
}

fn last_label(machine: &Machine) -> Option<&str> {
    machine.node.last().unwrap().labels[KEY].as_deref()
}

#[test]
fn a_restricted_label_goes_to_the_node_and_not_to_talos() {
    for make in [inline, from_secret] {
        let mut machine = worker(&read("support/fake-talos/src/config/v1.14-worker"));
        assert_eq!(machine.apply(&[make("p", LABEL)]), []);
        assert_eq!(last_label(&machine), Some(""));
        assert_eq!(machine.apply(&[]), []);
        assert_eq!((last_label(&machine), machine.record.len()), (None, 0));
    }
}

#[test]
fn an_adopted_label_leaves_the_configuration_only_when_it_changes() {
    let mut machine = worker(&LABEL.replace("machine: {", "machine: {type: worker, "));
    assert_eq!(machine.apply(&[adopting("p", LABEL)]), []);
    assert_eq!(machine.apply(&[]), []);
    assert_eq!(
        (last_label(&machine), machine.released.len()),
        (Some(""), 1)
    );
    assert_eq!(
        machine.apply(&[inline("p", &LABEL.replace("''", "a"))]),
        [Live]
    );
    assert!(last_label(&machine) == Some("a") && !machine.text.contains(KEY));
}

#[test]
fn taints_go_to_talos_and_to_the_node_except_for_no_execute() {
    let taint = |value: &str| {
        [inline(
            "p",
            &format!("machine: {{nodeTaints: {{a: '{value}'}}}}"),
        )]
    };
    let mut machine = worker(&read("support/fake-talos/src/config/v1.13-worker"));
    assert_eq!(machine.apply(&taint("b:NoSchedule")), [Live]);
    assert_eq!(machine.node[0].added_taints[0].value, "b");
    assert_eq!(machine.apply(&taint("NoExecute")), []);
    assert_eq!(machine.held(), [HeldReason::Unsupported]);
    assert_eq!(machine.apply(&[]), [Live]);
    assert_eq!(machine.node[1].removed_taints, machine.node[0].added_taints);
    assert_eq!(machine.node.len(), 2);
}

#[test]
fn the_expected_hold_is_the_actual_one() {
    let taints = |map: &str| format!("machine: {{nodeTaints: {map}}}");
    let node = |fields: &str| document("KubeNodeConfig", fields);
    let evicts = taints("{a: 'b:NoExecute'}");
    let no_labels = "machine: {nodeLabels: {$patch: delete}}".to_owned();
    for (version, texts, is_held) in [
        ("v1.13", vec![taints("{a: NoSchedule}")], false),
        ("v1.13", vec![evicts.clone()], true),
        ("v1.13", vec![evicts, taints("{a: NoSchedule}")], false),
        ("v1.14", vec![node("taints: {a: NoExecute}")], true),
        ("v1.13", vec![no_labels, LABEL.to_owned()], true),
        ("v1.13", vec![LABEL.to_owned()], false),
    ] {
        let mut machine = worker(&read(&format!(
            "support/fake-talos/src/config/{version}-worker"
        )));
        let named = ["a", "b"].into_iter().zip(&texts);
        let patches: Vec<_> = named.map(|(name, text)| inline(name, text)).collect();
        let expected = crate::wanted(&patches, &machine.object)
            .iter()
            .find_map(|(entry, (value, _))| crate::expected_hold(&machine.object, entry, value));
        machine.apply(&patches);
        assert_eq!(expected.is_some(), is_held, "{texts:?}");
        assert_eq!(expected, machine.held.pop().map(|held| held.message));
    }
}

#[test]
fn changes_that_the_previous_release_held_wait_for_a_new_spec() {
    let taints = "machine: {nodeTaints: {a: NoSchedule}}";
    for (text, map, key, value, verb) in [
        (LABEL, "machine.nodeLabels", KEY, "", "label"),
        (
            taints,
            "machine.nodeTaints",
            "",
            r#"{"a":"NoSchedule"}"#,
            "taint",
        ),
    ] {
        let mut machine = worker(&read("support/fake-talos/src/config/v1.13-worker"));
        let message = format!("not permitted. Use kubectl {verb} node");
        let held = json!([{"map": map, "key": key, "value": value, "patch": "p", "reason": "Unsupported", "message": message, "generation": 3}]);
        machine.held = serde_json::from_value(held).unwrap();
        for (generation, is_readable, is_set) in [
            (3, true, false),
            (3, false, false),
            (3, true, false),
            (4, true, true),
        ] {
            let mut patch = inline("p", text);
            patch.patch.metadata.generation = Some(generation);
            if !is_readable {
                patch.entries = crate::entries("machine: [", &crate::Consent::default());
            }
            machine.object.status.get_or_insert_default().held_changes = machine.held.clone();
            machine.apply(&[patch]);
            assert_eq!(
                (machine.held.is_empty(), !machine.node.is_empty()),
                (is_set, is_set)
            );
        }
    }
}

#[test]
fn a_new_worker_gets_its_taints_even_if_it_registers_without_them() {
    let mut machine = worker(&read("support/fake-talos/src/config/v1.13-worker"));
    let patches = [inline("p", "machine: {nodeTaints: {a: NoSchedule}}")];
    let context = crate::Context::new(&patches, &machine.object);
    let wanted = crate::wanted(&patches, &machine.object);
    let first = crate::merge_all(&context, &[], &wanted, &machine.text).unwrap();
    (machine.record, machine.text) = (first.entries, first.text.unwrap());
    machine.boot();
    assert_eq!(machine.apply(&patches), []);
    assert_eq!(machine.node[0].added_taints[0].key, "a");
}
