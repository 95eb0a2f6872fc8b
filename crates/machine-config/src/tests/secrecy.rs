use ichor_api::config_record::HeldReason;
use ichor_api::machine::EntryState;
use serde_json::json;

use super::machine::{KEY, Key, Machine, adopting, document, from_secret, inline};
use crate::record::codec;
use crate::{Effect, Wanted, shown, undecryptable};

fn manifest(content: &str) -> String {
    json!({"cluster": {"inlineManifests": [{"name": "cilium", "contents": format!("{content}\n").repeat(10_000)}]}}).to_string()
}

#[test]
fn neither_a_secret_nor_its_hash_is_recorded() {
    let settings = |secret: &str| {
        format!(
            "machine: {{sysctls: {{a: {secret}, b: {}}}}}",
            secret.repeat(200)
        ) + &document(
            "RegistryAuthConfig",
            &format!("name: a, password: {secret}"),
        )
    };
    let mut machine = Machine::new(&settings("hunter1"));
    let is_clean = |text: String| {
        assert!(
            !text.contains("hunter") && !text.contains("sha256"),
            "{text}"
        );
    };
    for patch in [
        from_secret("p", &settings("hunter2")),
        inline("p", "machine: {sysctls: {a: public}}"),
        from_secret("p", &settings("hunter3")),
    ] {
        let patches = [patch];
        is_clean(format!("{patches:?} {:?}", machine.plan(&patches)));
        assert_eq!(machine.apply(&patches), [Effect::Live]);
        is_clean(machine.status());
    }
    machine.edit("hunter3", "hunter4");
    machine.apply(&[from_secret("p", &settings("hunter3"))]);
    assert_eq!(machine.states(), [EntryState::Conflict; 3]);
    is_clean(machine.status());
    machine.edit("hunter4", "hunter3");
    machine.assert_restores(&settings("hunter1"));
}

#[test]
fn a_former_value_that_may_be_secret_is_encrypted_or_the_change_is_held() {
    for (field, value) in [
        ("env", "{A: hunter2}"),
        ("files", "[{content: hunter2}]"),
        (
            "registries",
            "{mirrors: {a: {endpoints: ['https://me:hunter2@a']}}}",
        ),
        (
            "network",
            "{interfaces: [{wireguard: {privateKey: hunter2}}]}",
        ),
        ("time", "{fieldOfANewerTalos: hunter2}"),
    ] {
        let original = format!("machine: {{type: worker, {field}: {value}}}");
        let patches = [inline(
            "p",
            &format!("machine: {{{field}: {{$patch: delete}}}}"),
        )];
        let mut machine = Machine::new(&original);
        machine.key = None;
        assert_eq!(
            (machine.apply(&patches), machine.held()),
            (vec![], vec![HeldReason::KeyUnavailable])
        );
        machine.key = Some(KEY);
        machine.apply(&patches);
        assert!(
            !(machine.status() + &machine.text).contains("hunter"),
            "{field}"
        );

        // Another key cannot restore the value, and does not destroy it.
        machine.reboot(&patches);
        assert_eq!(
            undecryptable(&machine.record, &Wanted::new(), &Key("other")).len(),
            1
        );
        machine.key = Some(Key("other"));
        assert_eq!(
            (machine.apply(&patches), machine.apply(&[])),
            (vec![], vec![])
        );
        machine.key = Some(KEY);
        machine.assert_restores(&original);
    }
    assert!(!shown("machine.env", "", r#"{"A":"hunter2"}"#).contains("hunter"));
}

#[test]
fn text_that_looks_like_a_recorded_form_is_never_interpreted() {
    let hash = codec::LongStrings::default().add(&"hunter2\n".repeat(10_000));
    for text in [
        codec::sealed("hunter2", &KEY),
        hash,
        codec::ABSENT.to_owned(),
        r#"{"patches":[]}"#.to_owned(),
        r#"{"$value":1}"#.to_owned(),
    ] {
        let original = json!({"machine": {"sysctls": {"a": text}}}).to_string();
        let patch = json!({"machine": {"sysctls": {"a": "x", "b": text}}}).to_string();
        let mut machine = Machine::new(&original);
        machine.apply(&[inline("p", &patch), from_secret("q", &manifest("hunter2"))]);
        assert_eq!(machine.get("machine.sysctls", "b"), text);
        machine.assert_restores(&original);
    }
}

#[test]
fn a_large_manifest_is_not_copied_into_the_record() {
    let (first, second) = (manifest("a: first"), manifest("a: other"));
    for original in ["debug: false", &first] {
        for parse in [inline, adopting, from_secret] {
            let mut machine = Machine::new(original);
            for text in [&first, &second] {
                let patches = [parse("p", text)];
                assert!(
                    json!(machine.plan(&patches).unwrap().entries)
                        .to_string()
                        .len()
                        < 1000
                );
                machine.apply(&patches);
                assert!(machine.status().len() < 1000 && machine.text.len() > 90_000);
            }
            assert!(machine.text.contains("a: other"));
        }
    }
}

#[test]
fn a_large_former_value_is_kept_whole_or_the_change_is_held() {
    let patches = [inline(
        "p",
        "cluster: {inlineManifests: [{name: cilium, $patch: delete}]}",
    )];
    let mut machine = Machine::new(&manifest("a: first"));
    assert_eq!(machine.apply(&patches), [Effect::Live]);
    assert!(!(machine.status() + &machine.text).contains("a: first"));
    machine.assert_restores(&manifest("a: first"));

    let mut machine = Machine::new(&manifest(&"x".repeat(100)));
    assert_eq!(
        (machine.apply(&patches), machine.held()),
        (vec![], vec![HeldReason::Unsupported])
    );
}
