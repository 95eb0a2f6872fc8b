use ichor_api::config_record::RECORD_VERSION;
use ichor_api::machine::EntryState::{Applied, Failed, Staged};
use serde_json::{Value, json};

use super::machine::{KEY, Machine, document, from_secret, inline};
use crate::record::codec::sealed;
use crate::{ParsedPatch, PlanError, had_other_meaning, secrets};

fn entry(map: &str, key: &str, value: &str, before: Option<&str>, patch: &str) -> Value {
    json!({"map": map, "key": key, "value": value, "before": before, "patch": patch, "state": "Applied"})
}

fn with_record(text: &str, record: &[Value]) -> Machine {
    let mut machine = Machine::new(text);
    machine.record = serde_json::from_value(json!(record)).unwrap();
    machine
}

/// A machine in the first record format, its patches, and its configuration without them. That format
/// sorted list items, let zero values win and replaced documents from Secrets.
fn released() -> (Machine, Vec<ParsedPatch>, String) {
    let long = "x".repeat(2000);
    let original = format!(
        "machine: {{certSANs: [own, had], nodeLabels: {{a: b}}, sysctls: {{a: {long}}}, kubelet: {{extraConfig: {{maxPods: 110}}}}}}"
    ) + &document("NetworkDefaultActionConfig", "ingress: block")
        + &document("RegistryAuthConfig", "name: a, auth: old");
    let common = format!(
        "nodeLabels: {{a: ''}}, sysctls: {{a: z{long}}}, kubelet: {{extraConfig: {{maxPods: 250, systemReserved: {{cpu: '1'}}}}}}"
    );
    let (accept, auth) = (
        document("NetworkDefaultActionConfig", "ingress: accept"),
        document("RegistryAuthConfig", "name: a, password: new"),
    );
    let patches = vec![
        inline(
            "a",
            &(format!(
                "machine: {{certSANs: [z, had, b], kernel: {{modules: [{{name: z}}, {{name: b}}]}}, {common}}}{accept}"
            ) + &document("LinkConfig", "name: a, mtu: 1")),
        ),
        inline(
            "b",
            &("machine: {certSANs: [a]}".to_owned()
                + &document("LinkConfig", "name: a, routes: [{table: 100}]")),
        ),
        from_secret("c", &auth),
    ];
    let text = format!(
        "machine: {{certSANs: [own, had, a, b, z], kernel: {{modules: [{{name: b}}, {{name: z}}]}}, {common}}}{accept}{auth}"
    ) + &document("LinkConfig", "name: a, mtu: 1, routes: [{table: 100}]");
    #[rustfmt::skip]
    let record = [
        entry("machine.sysctls", "a", &format!("z{long}"), Some(&long), "a"),
        entry("machine.nodeLabels", "a", "", Some("b"), "a"),
        entry("machine.kubelet.extraConfig", "maxPods", "250", Some("110"), "a"),
        entry("machine.kubelet.extraConfig.systemReserved", "cpu", "1", None, "a"),
        entry("machine.kernel.modules", r#"{"name":"b"}"#, "", None, "a"),
        entry("machine.kernel.modules", r#"{"name":"z"}"#, "", None, "a"),
        entry("machine.certSANs", "a", "", None, "b"),
        entry("machine.certSANs", "b", "", None, "a"),
        entry("machine.certSANs", "had", "", Some(""), "a"),
        entry("machine.certSANs", "z", "", None, "a"),
        entry("LinkConfig", "a", r#"{"mtu":1,"routes":[{"table":100}]}"#, None, "b"),
        entry("NetworkDefaultActionConfig", "", r#"{"ingress":"accept"}"#, Some(r#"{"ingress":"block"}"#), "a"),
        entry("RegistryAuthConfig", "a", &sealed(r#"{"password":"new"}"#, &KEY), Some(&sealed(r#"{"auth":"old"}"#, &KEY)), "c"),
    ];
    (with_record(&text, &record), patches, original)
}

#[test]
fn migration_sends_nothing_and_keeps_every_former_value() {
    for unusable in [None, Some(0), Some(1), Some(2)] {
        let (mut machine, mut patches, original) = released();
        if let Some(index) = unusable {
            patches[index].entries = Err(crate::patch_text::PatchError::Empty);
        }
        for key in [None, Some(KEY)] {
            machine.key = key;
            assert_eq!(
                machine.apply(&patches),
                [],
                "{unusable:?}: {}",
                machine.text
            );
        }
        assert!(
            machine
                .record
                .iter()
                .all(|own| (own.state, own.version) == (Applied, Some(RECORD_VERSION))),
            "{}",
            machine.status()
        );
        machine.assert_restores(&original);
    }
}

#[test]
fn patches_that_were_deleted_before_the_migration_are_reverted() {
    let (mut machine, _, original) = released();
    machine.assert_restores(&original);
}

#[test]
fn failed_and_staged_entries_keep_their_state() {
    let mut record = [
        entry("cluster.apiServer.certSANs", "good", "", None, "p"),
        entry("cluster.apiServer.certSANs", "bad", "", None, "p"),
        entry("cluster.etcd.extraArgs", "max-wals", "7", None, "p"),
    ];
    record[1]["state"] = "Failed".into();
    (record[2]["state"], record[2]["bootID"]) = ("Staged".into(), "0".into());
    let text = "cluster: {apiServer: {certSANs: [good]}, etcd: {extraArgs: {max-wals: '7'}}}";
    let mut machine = with_record(text, &record);
    assert_eq!(
        machine.apply(&[inline("p", &text.replace("good", "bad, good"))]),
        []
    );
    assert_eq!(machine.states(), [Failed, Staged]);
}

#[test]
fn a_newer_record_stops_all_changes() {
    let (mut machine, ..) = released();
    machine.record[3].version = Some(RECORD_VERSION + 1);
    assert_eq!(machine.plan(&[]), Err(PlanError::NewerRecord));
}

#[test]
fn a_line_break_that_the_first_format_added_is_kept() {
    let record = [entry("machine.nodeAnnotations", "a", "x\n", None, "p")];
    let mut machine = with_record(
        r#"machine: {type: worker, nodeAnnotations: {a: "x\n"}}"#,
        &record,
    );
    assert_eq!(
        machine.apply(&[inline(
            "p",
            "machine:\n  nodeAnnotations:\n    a: |\n      x"
        )]),
        []
    );
    assert_eq!(machine.states(), [Applied]);
    machine.assert_restores("machine: {type: worker}");
}

#[test]
fn a_patch_that_an_earlier_release_rejected_changes_nothing_until_it_is_edited() {
    let (mut machine, mut patches, _) = released();
    let mut patch = inline("a", "machine: {time: {servers: [a.example]}}").patch;
    patch.metadata.generation = Some(2);
    patch.status = serde_json::from_value(json!({"inactive": {"generation": 2}})).unwrap();
    patches[0] = ParsedPatch::new(patch.clone());
    assert_eq!(machine.apply(&patches), []);
    patch.metadata.generation = Some(3);
    assert!(ParsedPatch::new(patch).entries.is_ok());
}

/// `text` in generation `generation`, after the migration of generation 1.
fn applied_earlier(text: &str, generation: i64) -> ParsedPatch {
    let mut patch = inline("p", text).patch;
    patch.metadata.generation = Some(generation);
    let inactive = had_other_meaning(text).then(|| json!({"generation": 1}));
    patch.status = serde_json::from_value(json!({"inactive": inactive})).unwrap();
    ParsedPatch::new(patch)
}

#[test]
fn documents_that_an_earlier_release_ignored_change_nothing_until_the_patch_is_edited() {
    let base = "machine: {type: controlplane}";
    let link = document("LinkConfig", "name: a, mtu: 1");
    let kept = link.clone() + &document("ZswapConfig", "") + &document("DHCPv4Config", "name: a");
    let record = [
        entry("DHCPv4Config", "a", "{}", None, "p"),
        entry("LinkConfig", "a", r#"{"mtu":1}"#, None, "p"),
        entry("ZswapConfig", "", "{}", None, "p"),
    ];
    for ignored in [
        document("KubeCoreDNSConfig", ""),
        document("KubeCoreDNSConfig", "enabled: null"),
        document("LinkConfig", "name: a, up: false"),
    ] {
        let text = ignored.clone() + &kept;
        let mut machine = with_record(&(base.to_owned() + &kept), &record);
        assert_eq!(machine.apply(&[applied_earlier(&text, 1)]), [], "{ignored}");
        assert_eq!(machine.states(), [Applied; 3]);
        assert_eq!(machine.apply(&[applied_earlier(&text, 2)]).len(), 1);
        machine.assert_restores(base);
    }
}

#[test]
fn values_that_an_earlier_release_misread_change_only_when_the_patch_is_edited() {
    for (kind, is_secret) in [("UdevRulesConfig", false), ("EnvironmentConfig", true)] {
        let fields = |value: &str| match kind {
            "UdevRulesConfig" => format!(r#""rules":[{value}]"#),
            _ => format!(r#""variables":{{"A":{value}}}"#),
        };
        let config = |value: &str| "machine: {}".to_owned() + &document(kind, &fields(value));
        let stored = |value: &str| {
            let text = format!("{{{}}}", fields(value));
            if is_secret { sealed(&text, &KEY) } else { text }
        };
        let text = document(kind, &fields(" 1.10"));
        let patch = |generation| {
            let mut parsed = applied_earlier(&text, generation);
            if is_secret && parsed.patch.inactive().is_none() {
                parsed.entries = secrets(&text, &crate::Consent::default(), &KEY);
            }
            [parsed]
        };
        // The former value is the string "1.1" too, which that release stored as a number.
        let record = [entry(kind, "", &stored("1.1"), Some(&stored("1.1")), "p")];
        let mut machine = with_record(&config(" 1.1"), &record);
        assert_eq!(machine.apply(&patch(1)), [], "{kind}");
        assert_eq!(machine.states(), [Applied]);
        machine.apply(&patch(2));
        assert!(machine.text.contains("1.10"), "{}", machine.text);
        machine.assert_restores(&config(" 1.1"));
    }
}

#[test]
fn a_former_value_that_was_stored_without_its_type_is_restored() {
    for (kind, shape) in [
        ("EnvironmentConfig", r#""variables": {"A": VALUE}"#),
        ("UdevRulesConfig", r#""rules": [VALUE]"#),
    ] {
        for former in ["1", "1.5", "true"] {
            let fields = |value: &str| shape.replace("VALUE", value);
            let config = |value: &str| "machine: {}".to_owned() + &document(kind, &fields(value));
            let stored = |value| format!("{{{}}}", fields(value));
            let now = if shape.contains('[') {
                format!("{former}, new")
            } else {
                "new".to_owned()
            };
            let record = [entry(
                kind,
                "",
                &stored(r#""new""#),
                Some(&stored(former)),
                "p",
            )];
            let mut machine = with_record(&config(&now), &record);
            let patch = applied_earlier(&document(kind, &fields("new")), 1);
            assert_eq!(machine.apply(&[patch]), [], "{kind} {former}");
            machine.assert_restores(&config(&format!("'{former}'")));
        }
    }
}
