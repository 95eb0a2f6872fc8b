//! Kinds and fields that only a newer Talos has.

use ichor_api::config_record::HeldReason;
use ichor_failpoint::{HIDE_NEWEST_TALOS, hides_newest_talos};
use serde_json::{Value, json};

use super::machine::{Machine, assert_equivalent, document};
use crate::risk::{self, Sensitivity, table};
use crate::schema::{self, Shape, Type};
use crate::{Class, Effect, Entry, ParsedPatch, admit};

const BASE: &str = "version: v1alpha1\nmachine:\n    type: controlplane\n";

fn allowed(name: &str, text: &str, allow: &[&str]) -> ParsedPatch {
    let mut patch = super::patch(name, 0, text).patch;
    patch.spec.allow = allow.iter().map(|&name| name.to_owned()).collect();
    ParsedPatch::new(patch)
}

fn on_1_15(text: &str) -> Machine {
    let mut machine = Machine::new(text);
    machine.version = "v1.15.0";
    machine
}

#[test]
fn only_named_kinds_and_fields_pass_their_guards() {
    let future = |fields| document("FutureConfig", fields);
    let prism = document("KubePrismConfig", "readinessCheck: true");
    let feature = "machine: {features: {checkUsage: true}}".to_owned();
    for (text, allow, expected) in [
        (future("a: 1"), "FutureConfig", ""),
        (
            future("a: 1"),
            "FutureConfg",
            "add FutureConfig to spec.allow",
        ),
        (prism.clone(), "KubePrismConfig.readinessCheck", ""),
        (
            prism,
            "KubePrismConfig",
            "add KubePrismConfig.readinessCheck to spec.allow",
        ),
        (feature, "machine.features.checkUsage", ""),
        (
            future("version: 1.10"),
            "FutureConfig",
            "Put a string in quotes",
        ),
        (
            future("login: {password: a}"),
            "FutureConfig",
            "contains secrets",
        ),
        (
            future("a: '-----BEGIN EC PRIVATE KEY-----'"),
            "FutureConfig",
            "contains secrets",
        ),
        (
            future("disks: [sda]"),
            "FutureConfig",
            "spec.target.machines",
        ),
        (
            future("extraArgs: {force-new-cluster: 'true'}"),
            "FutureConfig",
            "etcd's membership",
        ),
        (
            document("EtcdCAConfig", "$patch: delete"),
            "EtcdCAConfig",
            "certificate authority",
        ),
        // The name stays valid once Ichor knows the kind.
        (
            document("SysctlConfig", "params: {a: b}"),
            "SysctlConfig",
            "",
        ),
    ] {
        let spec = allowed("p", &text, &[allow]).patch.spec;
        let error = admit(&spec, false).err().map(|error| error.to_string());
        assert_eq!(error.is_none(), expected.is_empty(), "{text}: {error:?}");
        assert!(
            error.clone().unwrap_or_default().contains(expected),
            "{text}: {error:?}"
        );
    }
}

#[test]
fn an_unknown_document_waits_for_a_newer_talos_and_is_restored() {
    let original = format!(
        "{BASE}{}",
        document("FutureConfig", "items: [a], kept: 1.10")
    );
    let patch = [allowed(
        "p",
        &document("FutureConfig", "items: [b]"),
        &["FutureConfig"],
    )];
    let mut old = Machine::new(BASE);
    assert_eq!(
        (old.apply(&patch), old.held()),
        (vec![], vec![HeldReason::NeedsUpgrade])
    );

    let original = original.replace(
        "{apiVersion: v1alpha1, kind: FutureConfig, items: [a], kept: 1.10}",
        "apiVersion: v1alpha1\nkind: FutureConfig\nitems: [former]\nkept: 1.10",
    );
    let mut machine = on_1_15(&original);
    assert_eq!(machine.plan(&patch).unwrap().newly_awaiting_boot.len(), 1);
    assert_eq!(machine.apply(&patch), [Effect::Tried]);
    assert_eq!(machine.get("FutureConfig", "")["items"], json!(["b"]));
    assert!(machine.text.contains("kept: 1.10"), "{}", machine.text);
    assert!(!machine.status().contains("former"), "{}", machine.status());
    let recorded = &machine.record[0];
    assert_eq!(
        crate::shown(&recorded.map, "", &recorded.value),
        "<redacted>"
    );
    machine.assert_restores(&original);
}

#[test]
fn an_unknown_field_in_a_live_setting_is_tried_too() {
    let mirror = "name: a.test, endpoints: [{url: 'https://b.test', weight: 2}]";
    let allow = ["RegistryMirrorConfig.endpoints.weight"];
    let patch = [allowed(
        "p",
        &document("RegistryMirrorConfig", mirror),
        &allow,
    )];
    let mut machine = on_1_15(BASE);
    assert_eq!(machine.apply(&patch), [Effect::Tried]);
    assert!(machine.text.contains("weight: 2"), "{}", machine.text);
    machine.assert_restores(BASE);
}

#[test]
fn two_patches_cannot_share_an_unknown_document() {
    let patch = |name| {
        allowed(
            name,
            &document("FutureConfig", &format!("{name}: 1")),
            &["FutureConfig"],
        )
    };
    let mut machine = on_1_15(BASE);
    assert_eq!(machine.apply(&[patch("a"), patch("b")]), []);
    assert!(
        machine.held[0].message.contains("the patches a and b"),
        "{:?}",
        machine.held
    );
}

#[test]
fn etcd_settings_are_written_in_the_form_of_the_machine() {
    let new_form = format!("{BASE}---\napiVersion: v1alpha1\nkind: EtcdMemberConfig\n");
    let arguments = "extraArgs: {listen-metrics-urls: 'http://0.0.0.0:2381'}";
    let field = format!("cluster: {{etcd: {{{arguments}}}}}");
    let in_document = document("EtcdMemberConfig", arguments);
    for text in [&field, &in_document] {
        for (base, expected) in [
            (BASE, format!("{BASE}{field}")),
            (&new_form, format!("{BASE}{in_document}")),
        ] {
            let (mut machine, patch) = (on_1_15(base), [allowed("p", text, &[])]);
            assert_eq!(machine.apply(&patch), [Effect::AtBoot]);
            machine.reboot(&patch);
            assert_equivalent(&machine.text, &expected);
            assert_eq!(crate::validate(&machine.text, "v1.15.0"), Ok(()));
            machine.assert_restores(base);
        }
    }
    assert!(crate::validate(&format!("{BASE}{field}{in_document}"), "v1.15.0").is_err());
    let subnets = document("EtcdMemberConfig", "advertisedSubnets: [192.0.2.0/24]");
    let mut machine = on_1_15(&new_form);
    machine.apply(&[allowed("p", &subnets, &[])]);
    assert_eq!(machine.held(), [HeldReason::Guarded]);
}

/// Runs `work` on `input` in a process from which Talos 1.14 is hidden. In that process, returns `None`.
fn without_1_14(input: impl FnOnce() -> Value, work: impl FnOnce(Value) -> Value) -> Option<Value> {
    if hides_newest_talos() {
        let input = serde_json::from_reader(std::io::stdin()).unwrap();
        println!("\nresult: {}", work(input));
        return None;
    }
    let mut child = std::process::Command::new(std::env::current_exe().unwrap())
        .args([
            "--exact",
            "--nocapture",
            std::thread::current().name().unwrap(),
        ])
        .env(HIDE_NEWEST_TALOS, "1")
        .stdin(std::process::Stdio::piped())
        .stdout(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    serde_json::to_writer(child.stdin.take().unwrap(), &input()).unwrap();
    let output = String::from_utf8(child.wait_with_output().unwrap().stdout).unwrap();
    let result = output
        .lines()
        .find_map(|line| line.strip_prefix("result: "));
    Some(serde_json::from_str(result.expect(&output)).unwrap())
}

/// For each scalar below `ty`: its path, whether Talos marks it as secret, and a value that sets only it.
fn samples(ty: &Type, path: &str) -> Vec<(String, bool, Value)> {
    let below = |child: &Type, path: &str, wrap: &dyn Fn(Value) -> Value| -> Vec<_> {
        let all = samples(child, path).into_iter();
        all.map(|(path, is_secret, value)| (path, is_secret || ty.is("secret"), wrap(value)))
            .collect()
    };
    let scalar = match ty.shape {
        Shape::Struct => {
            let each = ty.children.iter().flat_map(|child| {
                below(
                    child,
                    &format!("{path}.{}", child.name),
                    &|value| json!({child.name: value}),
                )
            });
            return each.collect();
        }
        Shape::Map => return below(ty.element(), path, &|value| json!({"a": value})),
        Shape::List => return below(ty.element(), path, &|value| json!([value])),
        Shape::Bool => json!(true),
        Shape::Int | Shape::Uint | Shape::Port => json!(1),
        _ => json!("a"),
    };
    vec![(path.to_owned(), ty.is("secret"), scalar)]
}

#[test]
fn each_kind_of_1_14_is_treated_at_least_as_strictly_while_it_is_hidden() {
    // The name of the kind in spec.allow replaces these guards.
    const GUARDED: [&str; 6] = [
        "KubeAPIServerConfig",
        "KubeClusterConfig",
        "KubeFlannelCNIConfig",
        "KubeNetworkConfig",
        "KubeNodeConfig",
        "KubeServiceAccountConfig",
    ];
    // Talos reads this kind only at a boot. It is applied at once instead of staged, and the canary's boot still tests it.
    const STAGED: [&str; 1] = ["SecurityProfileConfig"];
    let cases = || -> Vec<_> {
        let versions: Vec<_> = schema::versions().map(|(_, kinds)| kinds).collect();
        let mut kinds: Vec<_> = versions[1].children.iter().collect();
        kinds.retain(|kind| versions[0].field(kind.name).is_none());
        assert_eq!(kinds.len(), 45);
        kinds
            .iter()
            .flat_map(|kind| samples(kind, kind.name))
            .collect()
    };
    let treat = |cases: Value| {
        let each = cases.as_array().unwrap().iter().map(|case| {
            let (kind, mut content) = (
                case[0].as_str().unwrap().split('.').next().unwrap(),
                case[2].clone(),
            );
            (content["apiVersion"], content["kind"]) = (json!("v1alpha1"), json!(kind));
            let text = content.to_string();
            assert!(allowed("p", &text, &[]).entries.is_err(), "{text}");
            let mut patch = allowed("p", &text, &[kind]).patch;
            let for_role = ParsedPatch::new(patch.clone())
                .entries
                .map_err(|e| e.to_string());
            patch.spec.target = serde_json::from_value(json!({"machines": ["cp-1"]})).unwrap();
            match ParsedPatch::new(patch).entries {
                Err(error) if error.to_string().contains("contains secrets") => json!("secret"),
                Err(_) => json!("refused"),
                Ok(entries) => {
                    let preview = &entries.preview(ichor_api::MachineRole::ControlPlane, None)[0];
                    assert_eq!(preview.risk, table::UNKNOWN, "{text}");
                    assert_eq!(
                        entries.sensitivity(&preview.entry),
                        Sensitivity::Possible,
                        "{text}"
                    );
                    json!(if for_role.is_err() {
                        "named machines"
                    } else {
                        "trial and canary"
                    })
                }
            }
        });
        each.collect()
    };
    let Some(treatments) = without_1_14(|| json!(cases()), treat) else {
        return;
    };
    let (mut guarded, mut staged, mut secrets) = (Vec::new(), Vec::new(), 0);
    let (cases, treatments) = (cases(), treatments.as_array().unwrap());
    assert_eq!(cases.len(), treatments.len());
    for ((path, is_secret, _), hidden) in cases.iter().zip(treatments) {
        let kind = path.split('.').next().unwrap();
        secrets += usize::from(*is_secret);
        if risk::refusal(path, false).is_some() {
            assert_eq!(hidden, "refused", "{path}");
        } else if *is_secret {
            assert!(
                hidden == "secret" || hidden == "refused",
                "{path}: {hidden}"
            );
        } else if [
            "RAIDArrayConfig.provisioning",
            "LVMVolumeGroupConfig.provisioning",
            "UnattendedInstallConfig.provisioning",
        ]
        .iter()
        .any(|formats| path.starts_with(formats))
        {
            assert_eq!(hidden, "named machines", "{path}");
        }
        guarded.extend(
            risk::guarded_paths()
                .any(|guard| risk::covers(guard, path))
                .then_some(kind),
        );
        staged.extend((crate::risk(path, "", None).class == Class::Reboot).then_some(kind));
    }
    guarded.dedup();
    staged.dedup();
    assert_eq!((guarded, staged), (GUARDED.to_vec(), STAGED.to_vec()));
    assert!(secrets > 0);
}

#[test]
fn a_release_that_learns_a_kind_changes_no_machine() {
    let base = format!("{BASE}---\napiVersion: v1alpha1\nkind: UdevRulesConfig\nrules: [former]\n");
    let base =
        format!("{base}---\napiVersion: v1alpha1\nkind: SysctlConfig\nparams: {{c: former}}\n");
    let patches = || {
        let text = document("UdevRulesConfig", "rules: [new]")
            + &document("SysctlConfig", "params: {a: b, c: d}");
        [allowed("p", &text, &["SysctlConfig", "UdevRulesConfig"])]
    };
    let apply = |_| {
        let mut machine = Machine::new(&base);
        assert_eq!(machine.apply(&patches()), [Effect::Tried]);
        json!([machine.text, machine.record])
    };
    let Some(stored) = without_1_14(|| Value::Null, apply) else {
        return;
    };
    let mut machine = Machine::new(stored[0].as_str().unwrap());
    machine.record = serde_json::from_value(stored[1].clone()).unwrap();
    assert_eq!(machine.apply(&patches()), []);
    assert_eq!(machine.get("UdevRulesConfig", "")["rules"], json!(["new"]));
    assert!(
        machine
            .record
            .iter()
            .any(|entry| Entry::of(entry) == Entry::new("machine.sysctls", "a"))
    );
    machine.apply(&[]);
    assert_eq!(
        machine.get("UdevRulesConfig", "")["rules"],
        json!(["former"])
    );
    assert_eq!(machine.get("machine.sysctls", "a"), Value::Null);
    assert_eq!(machine.get("machine.sysctls", "c"), "former");
}

#[test]
fn messages_name_a_misspelled_kind_and_a_guessed_secret() {
    for (kind, fields, said) in [
        ("FutureConfg", "a: b", "did you mean FutureConfig?"),
        ("FutureConfig", "credential: b", "by the names of its keys"),
    ] {
        let parsed = allowed("p", &document(kind, fields), &["FutureConfig"]);
        let error = parsed.entries.err().unwrap().to_string();
        assert!(error.contains(said), "{error}");
    }
    let parsed = allowed("p", &document("FutureConfig", "a: b"), &["FutureConfig"]);
    assert!(crate::wait_for_boot(&parsed.entries.unwrap()));
}
