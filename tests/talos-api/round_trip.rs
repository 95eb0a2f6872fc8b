//! Imports random clusters with `--rendered` and renders them again. Talos' library creates the
//! configurations, and compares the results with them.

mod changes;

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Stdio;

use ichor_api::TalosMachine;
use ichor_import::{Env, Manifests, Options};
use ichor_machine_config::yaml::{self, Node};
use ichor_machine_config::{Context, ParsedPatch, admit, patch_text, plan, secrets, wanted};
use rand::prelude::*;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;

use self::changes::Changes;
use crate::conformance::{conformance, program};
use crate::merge::Unencrypted;

const HOSTS: [(&str, &str); 4] = [
    ("cp-1", "controlplane"),
    ("cp-2", "controlplane"),
    ("w-1", "worker"),
    ("w-2", "worker"),
];

#[derive(Deserialize)]
struct Patched {
    config: String,
    applied: usize,
    invalid: String,
}

struct Machine {
    name: &'static str,
    role: &'static str,
    config: String,
}

pub async fn talos<T: DeserializeOwned>(command: &str, stacks: &[Value]) -> Vec<T> {
    let mut talos = program(&[command]).await;
    let talos = talos.env("GOGC", "800").stdin(Stdio::piped());
    let mut talos = talos.stdout(Stdio::piped()).spawn().unwrap();
    let (mut stdin, input) = (talos.stdin.take().unwrap(), json!(stacks).to_string());
    stdin.write_all(input.as_bytes()).await.unwrap();
    drop(stdin);
    let output = talos.wait_with_output().await.unwrap();
    let results: Vec<T> = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(results.len(), stacks.len());
    results
}

fn directory<'a>(files: impl IntoIterator<Item = (&'a str, &'a String)>) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    for (name, text) in files {
        std::fs::write(directory.path().join(format!("{name}.yaml")), text).unwrap();
    }
    directory
}

fn import(machines: &[Machine]) -> Result<Manifests, String> {
    let input = directory(machines.iter().map(|own| (own.name, &own.config)));
    let names = machines
        .iter()
        .map(|own| (own.name.into(), own.name.into()));
    let options = Options {
        default_cluster: None,
        files: &[],
        rendered: Some(input.path()),
        bases: true,
        cluster: Some("main"),
        role: None,
        machines: &[],
        rename: &names.collect::<Vec<_>>(),
        env_files: &[],
        public: &[],
        against: None,
        priority: -100,
        prefix: None,
        taken: &[],
        partial: false,
        layout: ichor_import::Layout::Stream,
    };
    let env = Env::new();
    let conversion = ichor_import::convert(options, &env, &mut |_| Ok(Vec::new()))
        .map_err(|error| error.to_string())?;
    let omitted = conversion.omitted().clone();
    conversion
        .manifests()
        .map_err(|error| format!("{error:?} {omitted:?}"))
}

fn object(kind: &str, name: &str, spec: &Value) -> Value {
    json!({"apiVersion": "ichor.maesh.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec})
}

fn machine_object(machine: &Machine) -> Value {
    let spec =
        json!({"clusterRef": {"name": "main"}, "role": machine.role, "address": "192.0.2.1"});
    object("TalosMachine", machine.name, &spec)
}

/// Plans as the agent does, and checks that it neither sends nor holds a change.
fn check_adoption(manifests: &Manifests, machine: &Machine) -> Result<(), String> {
    let mut patches = Vec::new();
    for patch in &manifests.patches {
        let mut said = ParsedPatch::new(serde_json::from_value(patch.clone()).unwrap());
        admit(&said.patch.spec, true).map_err(|error| error.to_string())?;
        let is_own = |secret: &&Value| secret["metadata"]["name"] == patch["metadata"]["name"];
        if let Some(secret) = manifests.secrets.iter().find(is_own) {
            let text = secret["stringData"]["patch"].as_str().unwrap();
            said.entries = secrets(
                text,
                &ichor_machine_config::Consent::default(),
                &Unencrypted,
            );
        }
        said.entries.as_ref().map_err(ToString::to_string)?;
        patches.push(said);
    }
    let object: TalosMachine = serde_json::from_value(machine_object(machine)).unwrap();
    let context = Context {
        talos_version: Some("v1.14.1"),
        seal: Some(&Unencrypted),
        ..Context::new(&patches, &object)
    };
    let (wanted, config) = (wanted(&patches, &object), &machine.config);
    match plan(&context, &[], &wanted, config, config, "boot") {
        Ok(plan) if plan.text.is_none() && plan.held.is_empty() => Ok(()),
        other => Err(format!("{} would change: {other:?}", machine.name)),
    }
}

fn render(
    manifests: &Manifests,
    machines: &[Machine],
    base: &Path,
) -> Result<BTreeMap<String, String>, String> {
    let installers = ["controlplane", "worker"]
        .map(|role| json!({"target": {"role": role}, "repository": "example.test/installer"}));
    let spec = json!({
        "controlPlane": {"count": 1},
        "talos": {"version": "v1.14.1", "credentialsSecretRef": {"name": "a"}},
        "kubernetes": {"version": "v1.36.4"},
        "upgrades": {"installers": installers},
    });
    let mut objects = vec![object("TalosCluster", "main", &spec)];
    objects.extend(machines.iter().map(machine_object));
    objects.extend(manifests.patches.iter().chain(&manifests.secrets).cloned());
    let rendered = ichor_import::render(&objects, base, &Env::new());
    Ok(rendered.map_err(|error| error.to_string())?.configurations)
}

/// The configuration without the installer and the Kubernetes images, which the TalosCluster sets.
fn without_images(config: &str) -> String {
    fn strip(node: &mut Node, owner: &str) {
        let Node::Map(fields) = node else {
            return;
        };
        let has_image = changes::IMAGE_OWNERS.contains(&owner);
        fields.retain_mut(|(key, value)| {
            strip(value, key);
            let is_emptied =
                changes::IMAGE_OWNERS.contains(&key.as_str()) && *value == Node::Map(Vec::new());
            !(is_emptied || has_image && key == "image")
        });
    }
    let documents = yaml::parse(config)
        .unwrap()
        .into_iter()
        .map(|mut document| {
            let kind = document.get("kind").and_then(Node::text).map(str::to_owned);
            strip(&mut document, &kind.unwrap_or_default());
            yaml::render(&document)
        });
    documents.collect::<Vec<_>>().join("---\n")
}

/// Writes sysctls and sysfs values in one form, because Talos combines both and Ichor uses the base's.
fn normalized(config: &str) -> String {
    let documents = patch_text::documents(&without_images(config)).unwrap();
    let mut documents: Vec<_> = documents.into_iter().map(|(_, own)| own).collect();
    for (kind, field) in [("SysctlConfig", "sysctls"), ("SysfsConfig", "sysfs")] {
        if let Some(index) = documents.iter().position(|own| own["kind"] == kind) {
            let document = documents.remove(index);
            for (key, value) in document["params"].as_object().into_iter().flatten() {
                documents[0]["machine"][field][key] = value.clone();
            }
        }
    }
    // An import shares single documents of the kinds that Talos looks up by name.
    documents.sort_by_cached_key(|own| {
        (!ichor_machine_config::ORDERED_KINDS
            .iter()
            .any(|kind| own["kind"] == *kind))
        .then(|| own["name"].to_string())
    });
    let texts: Vec<_> = documents
        .iter()
        .map(|own| yaml::render(&own.into()))
        .collect();
    texts.join("---\n")
}

/// Imports and renders one cluster. Returns what Talos must find equal, and what it must accept.
fn round_trip(machines: &[Machine], generated: &Path) -> Result<(Vec<Value>, Vec<Value>), String> {
    let manifests = import(machines)?;
    let public = json!(manifests.patches).to_string();
    for (_, document) in patch_text::documents(&machines[0].config).unwrap() {
        for path in changes::KEYS {
            let key = document.pointer(path).and_then(Value::as_str);
            if key.is_some_and(|key| !key.is_empty() && public.contains(key)) {
                return Err(format!("a manifest contains {path}"));
            }
        }
    }
    for machine in machines {
        check_adoption(&manifests, machine)?;
    }
    let (mut pairs, mut valid) = (Vec::new(), Vec::new());
    for (_, base) in &manifests.bases {
        if base.contains(changes::OWN_SUBNET)
            || HOSTS
                .iter()
                .any(|host| base.contains(&format!("hostname: {}", host.0)))
        {
            return Err("a base has the address or host name of a machine".to_owned());
        }
    }
    let bases = manifests.bases.iter();
    let derived = directory(bases.map(|(role, text)| (role.as_str(), text)));
    for base in [generated, derived.path()] {
        let rendered = render(&manifests, machines, base)?;
        for machine in machines {
            let ours = &rendered[machine.name];
            pairs.push(json!({"config": normalized(&machine.config), "ours": normalized(ours)}));
            valid.push(json!({"config": ours}));
        }
    }
    Ok((pairs, valid))
}

async fn round_trips(seeds: impl Iterator<Item = u64>) {
    let generated: BTreeMap<String, Vec<String>> = conformance(&["configurations"]).await;
    let (mut failures, mut applied, mut count) = (Vec::new(), 0, 0);
    for seed in seeds {
        let mut random = StdRng::seed_from_u64(seed);
        let version = random.random_range(0..4).min(2);
        let bases = generated
            .iter()
            .map(|(role, all)| (role.as_str(), &all[version]));
        let bases = directory(bases);
        let changes = Changes::new(seed, &generated["controlplane"][version]);
        let mut hosts: Vec<_> = HOSTS.into_iter().enumerate().collect();
        let mask = random.random_range(1..16_u8);
        hosts.retain(|(index, _)| mask >> index & 1 == 1);
        let stacks = hosts.iter().map(|(index, (name, role))| {
            json!({"config": generated[*role][version], "patches": changes.of(*index, name, serde_json::from_value(json!(role)).unwrap())})
        });
        let results: Vec<Patched> = talos("patch", &stacks.collect::<Vec<_>>()).await;
        let mut machines = Vec::new();
        for ((_, (name, role)), result) in hosts.into_iter().zip(results) {
            assert_eq!(result.invalid, "");
            (applied, count) = (applied + result.applied, count + 1);
            let config = result.config;
            machines.push(Machine { name, role, config });
        }
        let mut errors = match round_trip(&machines, bases.path()) {
            Ok((pairs, valid)) => {
                let results: Vec<Patched> = talos("patch", &valid).await;
                let invalid = results.into_iter().map(|result| result.invalid);
                invalid.chain(talos("merge", &pairs).await).collect()
            }
            Err(error) => vec![error],
        };
        errors.retain(|error| !error.is_empty());
        failures.extend(errors.first().map(|error| format!("seed {seed}: {error}")));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    assert!(
        applied > 4 * count,
        "Talos accepts only {applied} patches for {count} machines"
    );
    println!("proof: {count} machines with {applied} patches imported and rendered: 0 differ");
}

#[tokio::test]
async fn imported_clusters_are_adopted_and_render_to_their_originals() {
    let is_long = std::env::var_os("ICHOR_LONG").is_some();
    let seeds = if is_long { 0..312 } else { 0..10 };
    // Labels in their older form, an empty audit policy, and a base from the one machine that has no installation settings.
    round_trips(seeds.chain([13, 24, 294])).await;
}

/// Talos appends a list item that the base already has, and Ichor does not.
fn without_repeated_items(value: &mut Value) {
    match value {
        Value::Object(fields) => fields.values_mut().for_each(without_repeated_items),
        Value::Array(items) => {
            let mut seen = std::collections::BTreeSet::new();
            items.retain(|item| seen.insert(item.to_string()));
            items.iter_mut().for_each(without_repeated_items);
        }
        _ => {}
    }
}

#[tokio::test]
async fn after_a_history_machines_equal_what_talos_merges_from_the_base_and_the_patches() {
    use proptest::strategy::{Strategy as _, ValueTree as _};

    let count = if std::env::var_os("ICHOR_LONG").is_some() {
        500
    } else {
        6
    };
    let mut runner = proptest::test_runner::TestRunner::deterministic();
    let generated: BTreeMap<String, Vec<String>> = conformance(&["configurations"]).await;
    let mut stacks = Vec::new();
    for minor in [13, 14].into_iter().cycle().take(count) {
        let history = ichor_test_histories::histories(minor)
            .new_tree(&mut runner)
            .unwrap()
            .current();
        let cluster = ichor_test_histories::Cluster::run(&history, |minor, role| {
            generated[role][usize::from(minor - 12)].clone()
        })
        .unwrap();
        let mut patches = cluster.parsed();
        patches.sort_by_key(|own| (own.patch.spec.priority, own.patch.metadata.name.clone()));
        for machine in cluster
            .machines
            .iter()
            .filter(|own| own.left_behind().is_empty())
        {
            let own = patches.iter().filter(|own| own.reaches(&machine.object));
            // One patch for each entry, because Talos refuses a whole patch that deletes something absent.
            let mut texts = Vec::new();
            for entries in own.flat_map(|own| &own.entries) {
                for entry in entries.keys() {
                    let mut one = entries.clone();
                    one.retain(|other| other == entry);
                    texts.extend(ichor_machine_config::patch(&one, machine.object.spec.role));
                }
            }
            stacks.push(json!({"config": machine.base, "patches": texts, "ours": machine.text}));
        }
    }
    let merged: Vec<Patched> = talos("patch", &stacks).await;
    for (stack, merged) in stacks.iter_mut().zip(merged) {
        let documents = patch_text::documents(&merged.config)
            .unwrap()
            .into_iter()
            .map(|(_, mut own)| {
                without_repeated_items(&mut own);
                own.to_string()
            });
        *stack = json!({"config": normalized(&documents.collect::<Vec<_>>().join("\n---\n")), "ours": normalized(stack["ours"].as_str().unwrap())});
    }
    let mut errors: Vec<String> = talos("merge", &stacks).await;
    errors.retain(|error| !error.is_empty());
    assert!(errors.is_empty() && stacks.len() > count, "{errors:#?}");
    println!(
        "proof: {} machines of {count} histories equal Talos' own merge",
        stacks.len()
    );
}
