//! Each command that rewrites a configuration keeps the documents and fields of a newer Talos, or refuses.

use ichor_api::MachineRole;
use ichor_import::{Env, Options, RenderError, clean_base, render};
use ichor_machine_config::yaml::{self, Node};
use proptest::prelude::*;
use proptest::sample::Index;
use serde_json::{Value, json};

use crate::render::{cluster, generated, object};
use crate::support::{Files, Outcome, options, run};

/// Scalars that a typed copy would respell, and a secret.
const VALUES: [&str; 6] = [
    "hidden",
    "1.10",
    "0o755",
    "true",
    "{a: [hidden, 1.10]}",
    "'7'",
];

/// Settings that belong in patches, so that each command has something to rewrite.
const OWN: &str = "---\napiVersion: v1alpha1\nkind: LinkConfig\nname: eth0\nmtu: 1400\naddresses:\n  - address: 192.0.2.11/24\n";

/// The mappings whose keys are fields, by the key that holds them.
const STRUCTS: [&str; 9] = [
    "machine",
    "cluster",
    "etcd",
    "features",
    "kubelet",
    "install",
    "apiServer",
    "ca",
    "addresses",
];

#[derive(Clone, Debug)]
enum Addition {
    Field(Index, &'static str),
    /// Its `apiVersion`, and the value of its field, if it has one.
    Document(&'static str, Option<&'static str>),
}

fn additions() -> impl Strategy<Value = Vec<Addition>> {
    let value = || prop::sample::select(&VALUES[..]);
    let version = prop::sample::select(&["v1alpha1", "v1alpha2"][..]);
    let field = (any::<Index>(), value()).prop_map(|(at, value)| Addition::Field(at, value));
    let document =
        (version, prop::option::of(value())).prop_map(|(v, own)| Addition::Document(v, own));
    prop::collection::vec(prop_oneof![field, document], 1..4)
}

/// Calls `visit` on each mapping whose keys are fields.
fn each_struct(node: &mut Node, visit: &mut impl FnMut(&mut Node)) {
    match node {
        Node::List(items) => items.iter_mut().for_each(|item| each_struct(item, visit)),
        Node::Map(fields) => {
            let inner = fields
                .iter_mut()
                .filter(|(key, _)| STRUCTS.contains(&key.as_str()));
            inner.for_each(|(_, value)| each_struct(value, visit));
            visit(node);
        }
        Node::Null | Node::Scalar { .. } => {}
    }
}

fn configuration(minor: u8, additions: &[Addition]) -> String {
    let mut documents = yaml::parse(&(generated(minor, "controlplane") + OWN)).unwrap();
    let (mut places, mut further) = (0, String::new());
    for document in &mut documents {
        each_struct(document, &mut |_| places += 1);
    }
    for (number, addition) in additions.iter().enumerate() {
        match addition {
            Addition::Field(at, value) => {
                let (mut left, value) =
                    (at.index(places) + 1, yaml::parse(value).unwrap().remove(0));
                for document in &mut documents {
                    each_struct(document, &mut |node| {
                        if left == 1 {
                            *node.slot(&format!("future{number}")) = value.clone();
                        }
                        left = left.saturating_sub(1);
                    });
                }
            }
            Addition::Document(version, value) => {
                let field =
                    value.map_or(String::new(), |value| format!("future{number}: {value}\n"));
                further.extend([
                    "---\napiVersion: ",
                    version,
                    "\nkind: FutureConfig\n",
                    &field,
                ]);
            }
        }
    }
    yaml::render_all(&documents) + &further
}

/// Each added field and document in `text`, with its path and the spelling of its value.
fn added(text: &str) -> Vec<String> {
    fn collect(path: &str, node: &Node, found: &mut Vec<String>) {
        match node {
            Node::List(items) => items.iter().for_each(|item| collect(path, item, found)),
            Node::Map(fields) => {
                for (key, value) in fields {
                    if key.starts_with("future") {
                        found.push(format!("{path}.{key}: {}", yaml::render(value)));
                    }
                    collect(&format!("{path}.{key}"), value, found);
                }
            }
            Node::Null | Node::Scalar { .. } => {}
        }
    }
    let mut found = Vec::new();
    for document in yaml::parse(text).unwrap() {
        let text = |key| document.get(key).and_then(Node::text).unwrap_or_default();
        found.extend((text("kind") == "FutureConfig").then(|| text("apiVersion").to_owned()));
        collect(text("kind"), &document, &mut found);
    }
    found.sort();
    found
}

fn import(texts: [&str; 2], bases: bool) -> Outcome {
    let input = Files::new(&[("cp-1.yaml", texts[0]), ("cp-2.yaml", texts[1])]);
    let directory = input.path("");
    let rendered = Some(directory.as_path());
    run(
        Options {
            rendered,
            bases,
            ..options()
        },
        "",
    )
}

/// The configuration of `cp-1`.
fn rendered(base: &str, minor: u8, patches: Vec<Value>) -> Result<String, RenderError> {
    let files = Files::new(&[("controlplane.yaml", base)]);
    let objects = [&cluster(minor)[..2], &patches[..]].concat();
    let mut all = render(&objects, &files.path(""), &Env::new())?.configurations;
    Ok(all.remove("cp-1").unwrap())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn clean_base_keeps_them_and_names_them(minor in 13..=14_u8, additions in additions()) {
        let text = configuration(minor, &additions);
        let clean = clean_base(&text).unwrap();
        prop_assert_eq!(added(&clean.text), added(&text));
        prop_assert!(!clean.text.contains("mtu: 1400"));
        let names = format!("{:?} {:?}", clean.unknown, clean.changed);
        prop_assert!(!clean.unknown.is_empty() && !names.contains("hidden"), "{}", names);
        prop_assert_eq!(clean.warnings.is_empty(), !clean.text.contains("192.0.2.11"));
        prop_assert!(clean_base(&clean.text).unwrap().changed.is_empty());
    }

    #[test]
    fn an_import_keeps_them_in_the_base_if_the_machines_agree(minor in 13..=14_u8, additions in additions()) {
        let text = configuration(minor, &additions);
        let outcome = import([&text, &text], true);
        let manifests = outcome.manifests();
        let [(MachineRole::ControlPlane, base)] = &manifests.bases[..] else { unreachable!() };
        let objects = [&manifests.patches[..], &manifests.secrets[..]].concat();
        prop_assert_eq!(added(&rendered(base, 15, objects).unwrap()), added(&text));
        let printed = format!("{} {:?}", outcome.left_out, manifests.patches);
        prop_assert!(!printed.contains("hidden"));

        let plain = configuration(minor, &[]);
        let refused = import([&plain, &text], true);
        refused.assert_fails(&["cp-2", "base"]);
        // Without a base, a field of a key is left out with that key.
        let without_base = import([&text, &text], false);
        let is_in_key = added(&text).iter().all(|own| own.contains(".ca.") || own.starts_with("Kube") || own.starts_with("Discovery"));
        prop_assert!(without_base.result.is_err() || is_in_key);
        prop_assert!(without_base.messages.contains("--base-dir"));
        prop_assert!(!(refused.messages + &without_base.messages).contains("hidden"));
    }

    #[test]
    fn a_patch_keeps_them_or_is_refused(minor in 13..=14_u8, additions in additions()) {
        let text = configuration(minor, &additions);
        let settings = "machine: {sysctls: {a: b}, features: {diskQuotaSupport: false}}\n---\n\
            {apiVersion: v1alpha1, kind: LinkConfig, name: eth0, addresses: [{address: 192.0.2.12/24}]}";
        let spec = json!({"clusterRef": {"name": "main"}, "target": {"role": "controlplane"}, "patch": settings});
        let patch = || vec![object("TalosConfigPatch", "a", spec.clone())];
        match rendered(&text, 15, patch()) {
            Ok(result) => prop_assert_eq!(added(&result), added(&text)),
            // Only an edited list is written again.
            Err(error) => prop_assert!(added(&text).concat().contains(".addresses."), "{}", error),
        }
        prop_assert!(rendered(&text, 14, patch()).is_err());
    }
}

#[test]
fn an_import_names_the_nested_fields_of_a_talconfig_that_it_does_not_convert() {
    let talconfig = "clusterName: main\ntalosVersion: v1.14.1\nnodes:\n- hostname: w-1\n  ipAddress: 192.0.2.1\n  \
        userVolumes: [{name: a, volumeType: directory, futureA: x}]\n  \
        networkInterfaces: [{deviceSelector: {driver: e, futureB: x}, routes: [{gateway: 192.0.2.9, futureC: x}]}]\n";
    let outcome = Files::new(&[("talconfig.yaml", talconfig)]).import("talconfig.yaml");
    for path in [
        "userVolumes.futureA",
        "deviceSelector.futureB",
        "routes.futureC",
    ] {
        assert!(outcome.left_out.contains(path), "{}", outcome.left_out);
    }
    assert!(!outcome.left_out.contains("gateway"));
}
