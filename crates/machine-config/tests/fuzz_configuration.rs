//! Seeded mutation fuzzing of patch text and of the configuration record.
//!
//! `ICHOR_FUZZ_CASES` and `ICHOR_FUZZ_SEED` select a longer or a different run.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "test helpers")]

use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_api::{MachineRole, TalosMachine};
use ichor_machine_config::patch_text::{PatchError, documents};
use ichor_machine_config::{
    Context, ParsedPatch, Seal, Wanted, boot, differences, entries, is_in_between, is_secret,
    on_record, patch, plan, secrets, undecryptable, wanted,
};
use ichor_text::is_unprintable;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;
use serde_json::json;

const MACHINE: &str = "version: v1alpha1\nmachine:\n  token: kept\n  sysctls:\n    a: \"1\"\n  certSANs: [a]\ncluster:\n  token: kept\n---\napiVersion: v1alpha1\nkind: LinkConfig\nname: a\nmtu: 1\n";

const PATCHES: &[&str] = &[
    "machine:\n  sysctls:\n    a: \"2\"\n    vm.swappiness: 10\n  nodeAnnotations:\n    note: |\n      two\n      lines\n",
    "machine: {certSANs: [a, b.example], kernel: {modules: [{name: zfs, parameters: ['x=1']}]}}",
    "cluster:\n  etcd:\n    extraArgs: {max-wals: 5}\n  apiServer:\n    extraArgs:\n      v: '2'\n",
    "machine: {kubelet: {extraConfig: {maxPods: 250, featureGates: {A: true}}}}",
    "apiVersion: v1alpha1\nkind: LinkConfig\nname: a\nmtu: 9000\nroutes:\n- &r {gateway: 192.0.2.1}\n- {<<: *r, metric: 2}\n",
    "machine: {}\n---\napiVersion: v1alpha1\nkind: UdevRulesConfig\nrules: [\"a b\"]\n",
    "machine:\n  certSANs: {$patch: delete}\n  sysctls:\n    $patch: delete\n---\nmachine: {sysctls: {b: c}}\n",
    "machine:\n  network:\n    interfaces:\n    - interface: a\n      vlans: [{vlanId: 0x10, dhcp: on}]\n",
    "cluster:\n  apiServer:\n    auditPolicy:\n      rules:\n      - level: None\n        x: [1.5, ~, [a], {}]\n",
    "apiVersion: v1alpha1\nkind: RegistryAuthConfig\nname: a\npassword: \"b\"\n",
];

const FRAGMENTS: &[&str] = &[
    "", " ", "\n", "\r\n", "\r", "\t", ": ", "- ", "? ", ",", "#", "'", "\"", "[", "]", "{", "}",
    "|", "|+\n", ">-\n", "&r ", "*r", "<<", "!!str ", "!x ", "\n---\n", "\n...\n", "~", "null",
    "on", "0", "1e9", ".", "$patch", "\\e", "\\n", "\\0", "\0", "ä", "\u{85}", "\u{2028}",
    "\u{202e}", "\u{feff}",
];

struct Plain;

impl Seal for Plain {
    fn seal(&self, text: &str) -> String {
        text.to_owned()
    }

    fn open(&self, _: &str) -> Option<String> {
        None
    }
}

fn config() -> ProptestConfig {
    let number =
        |name, default: u32| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    ProptestConfig {
        cases: number("ICHOR_FUZZ_CASES", 3000),
        rng_seed: RngSeed::Fixed(number("ICHOR_FUZZ_SEED", 1).into()),
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

/// One of `seeds` with fewer than `edits` ranges replaced by YAML syntax.
fn mutated(seeds: &'static [&'static str], edits: usize) -> impl Strategy<Value = String> {
    let edits = prop::collection::vec((any::<Index>(), 0..4_usize, select(FRAGMENTS)), 0..edits);
    (select(seeds), edits).prop_map(|(seed, edits)| {
        let mut text: Vec<char> = seed.chars().collect();
        for (at, length, fragment) in edits {
            let at = at.index(text.len() + 1);
            text.splice(at..text.len().min(at + length), fragment.chars());
        }
        text.into_iter().collect()
    })
}

fn entry() -> impl Strategy<Value = serde_json::Value> {
    let value = || {
        mutated(
            &[
                "1",
                "",
                "[]",
                r#"{"mtu":1}"#,
                r#"{"sealed":"x"}"#,
                r#"{"$patch":"delete"}"#,
                r#"{"patches":[{"name":"p","at":["machine",""],"value":"{}"}]}"#,
            ],
            2,
        )
    };
    let maps = &[
        "machine.sysctls",
        "machine.certSANs",
        "cluster.etcd.extraArgs",
        "LinkConfig",
        "KernelModuleConfig",
        "EnvironmentConfig",
        "Unknown",
        "machine.network",
        "machine.token",
        "machine",
    ];
    let states = &[
        "Sending",
        "Tried",
        "Failed",
        "Applied",
        "Staged",
        "Conflict",
        "TakenBack",
    ];
    let values = (
        value(),
        prop::option::of(Just(2)),
        prop::option::of(value()),
        prop::option::of((value(), any::<bool>())),
    );
    (select(maps), mutated(&["a"], 2), select(states), select(&["", "p"]), select(&[None, Some("old"), Some("boot")]), values).prop_map(
        |(map, key, state, patch, boot, (value, version, before, previous))| {
            let previous = previous.map(|(value, superseded)| json!({"value": value, "patch": "p", "superseded": superseded}));
            json!({
                "map": map, "key": key, "state": state, "patch": patch, "bootID": boot, "version": version,
                "value": value, "before": before, "replaces": [r#"{"mtu":1}"#], "previous": previous,
            })
        },
    )
}

fn machine(record: &[serde_json::Value]) -> TalosMachine {
    serde_json::from_value(json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosMachine", "metadata": {"name": "m"},
        "spec": {"clusterRef": {"name": "demo"}, "role": "controlplane", "address": "192.0.2.1"},
        "status": {"configuration": record},
    }))
    .unwrap()
}

fn wanted_by(text: &str) -> Wanted {
    let patch = json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosConfigPatch", "metadata": {"name": "p"},
        "spec": {"clusterRef": {"name": "demo"}, "target": {"role": "controlplane"}, "patch": text},
    });
    wanted(
        &[ParsedPatch::new(serde_json::from_value(patch).unwrap())],
        &machine(&[]),
    )
}

/// Sends plans until there is nothing to send. Returns the record, or `None` if a plan is refused.
fn converge(
    mut record: Vec<ConfigurationEntry>,
    wanted: &Wanted,
    text: &mut String,
) -> Option<Vec<ConfigurationEntry>> {
    let machine = machine(&[]);
    for round in 0.. {
        assert!(round < 10, "the plans do not converge: {record:?}\n{text}");
        let next = plan(
            &Context::new(&[], &machine),
            &record,
            wanted,
            text,
            text,
            "boot",
        )
        .ok()?;
        if next.text.is_none() && next.entries == record {
            break;
        }
        record = next.entries;
        if let Some(new) = next.text {
            assert_eq!(documents(&new).unwrap()[0].1["machine"]["token"], "kept");
            *text = new;
        }
    }
    Some(record)
}

/// A patch is rejected with a short printable message, or it applies and is removed without a trace.
fn check_patch(text: &str) {
    let check_error = |error: PatchError| {
        let message = error.to_string();
        assert!(
            message.len() < 2000 && !message.contains(is_unprintable),
            "{message:?}"
        );
    };
    secrets(text, &ichor_machine_config::Consent::default(), &Plain).map_or_else(check_error, drop);
    let parsed = match entries(text, &ichor_machine_config::Consent::default()) {
        Ok(parsed) => parsed,
        Err(error) => return check_error(error),
    };
    if let Some(imported) = patch(&parsed, MachineRole::ControlPlane) {
        assert_eq!(
            entries(&imported, &ichor_machine_config::Consent::default()).as_ref(),
            Ok(&parsed),
            "{imported}"
        );
    }
    let mut config = MACHINE.to_owned();
    if let Some(record) = converge(Vec::new(), &wanted_by(text), &mut config) {
        assert!(
            record.iter().all(|own| own.state != EntryState::Conflict),
            "{record:?}"
        );
        converge(record, &Wanted::new(), &mut config).unwrap();
        assert!(!is_in_between(MACHINE, &config, &[]), "{config}");
    }
}

#[test]
fn a_damaged_original_value_is_refused_instead_of_being_sent() {
    for (map, value, before) in [
        ("machine.certSANs", r#"["a"]"#, "1"),
        ("LinkConfig", r#"{"mtu":1}"#, "[]"),
    ] {
        let record = json!([{"map": map, "key": "a", "value": value, "before": before, "patch": "p", "state": "Applied", "version": 2}]);
        let record = serde_json::from_value(record).unwrap();
        assert_eq!(
            converge(record, &Wanted::new(), &mut MACHINE.to_owned()),
            None,
            "{map}"
        );
    }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn mutated_patches_are_rejected_or_round_trip(text in mutated(PATCHES, 5)) {
        check_patch(&text);
    }

    #[test]
    fn mutated_records_converge_or_are_refused(record in prop::collection::vec(entry(), 1..4), text in select(PATCHES)) {
        let machine = machine(&record);
        let (record, wanted) = (on_record(&machine), wanted_by(text));
        let gated = boot::gate(&wanted, record, &machine, &[&machine], &boot::Reboots::default());
        converge(record.to_vec(), &gated.wanted, &mut MACHINE.to_owned());
        for lost in undecryptable(record, &wanted, &Plain) {
            prop_assert!(is_secret(lost));
        }
        for difference in differences(&[], &machine, &[&machine]) {
            prop_assert!(!difference.title.contains(is_unprintable));
        }
    }
}
