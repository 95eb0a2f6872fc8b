//! Compares the generated types, and the result of applying and deleting patches, with Talos' library.

pub mod generator;

use std::collections::{BTreeMap, BTreeSet};
use std::process::Stdio;

use ichor_api::TalosMachine;
use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_bed::assets::build_script;
use ichor_machine_config::patch_text::documents;
use ichor_machine_config::schema::{self, LEGACY};
use ichor_machine_config::{
    Context, MOVED, ParsedPatch, Seal, guarded_paths, plan, read, secrets, wanted,
};
use rand::prelude::*;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;

use self::generator::{Generator, Path, leaves, text};
use crate::conformance::{conformance, program};

pub struct Unencrypted;

impl Seal for Unencrypted {
    fn seal(&self, text: &str) -> String {
        text.to_owned()
    }

    fn open(&self, sealed: &str) -> Option<String> {
        Some(sealed.to_owned())
    }
}

/// Accepts every guarded change, and every loss by a move between two forms, so that each patch is merged.
fn consents() -> Vec<&'static str> {
    guarded_paths().chain(["cluster", "machine"]).collect()
}

fn said(name: usize, text: &str) -> ParsedPatch {
    let patch = json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosConfigPatch", "metadata": {"name": name.to_string()},
        "spec": {"clusterRef": {"name": "demo"}, "target": {"machines": ["m"]}, "patch": text, "allow": consents()},
    });
    let mut said = ParsedPatch::new(serde_json::from_value(patch).unwrap());
    said.entries = said.entries.or_else(|_| {
        secrets(
            text,
            &ichor_machine_config::Consent::default(),
            &Unencrypted,
        )
    });
    said
}

/// Sends plans until there is nothing to send, which also shows that applying twice changes nothing.
fn converge(patches: &[ParsedPatch], record: &mut Vec<ConfigurationEntry>, config: &mut String) {
    let machine: TalosMachine = serde_json::from_value(json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosMachine", "metadata": {"name": "m"},
        "spec": {"clusterRef": {"name": "demo"}, "role": "controlplane", "address": "192.0.2.1"},
        "status": {"talosVersion": "v1.14.1"},
    }))
    .unwrap();
    let context = Context {
        seal: Some(&Unencrypted),
        ..Context::new(patches, &machine)
    };
    let wanted = wanted(patches, &machine);
    let texts = || {
        patches
            .iter()
            .map(|said| said.patch.spec.patch.as_str())
            .collect::<String>()
    };
    for _ in 0..5 {
        let next = plan(&context, record, &wanted, config, config, "boot")
            .unwrap_or_else(|error| panic!("{error}: {}", texts()));
        assert!(
            next.held.is_empty()
                && next
                    .entries
                    .iter()
                    .all(|own| own.state != EntryState::Conflict),
            "{next:?}\n{}",
            texts()
        );
        *record = next.entries;
        match next.text {
            Some(text) => *config = text,
            None => return,
        }
    }
    panic!("the plans do not converge: {record:?}\n{}", texts());
}

/// The accepted and the refused fields among `kinds`.
fn fields(kinds: &schema::Type) -> (Vec<Path>, Vec<Path>) {
    leaves(kinds, &[]).into_iter().partition(|path| {
        read(&text(&Generator::new(0, 0.0).document(path)))
            .unwrap()
            .1
            .is_empty()
    })
}

/// The forms of moved settings that `config` does not use. Ichor translates them, and Talos does not.
fn other_forms(config: &str) -> Vec<Path> {
    let each = MOVED.iter().map(|(path, kind, _)| {
        if config.contains(&format!("kind: {kind}\n")) {
            [LEGACY].into_iter().chain(path.split('.')).collect()
        } else {
            vec![*kind]
        }
    });
    each.collect()
}

/// For each Kubernetes component image in `config`, a patch that sets it.
/// A document that `original` lacks is deleted together with its image.
fn images(config: &str, original: &str) -> Vec<(String, String)> {
    let mut patches = Vec::new();
    for (_, document) in documents(config).unwrap() {
        let sections = "machine/kubelet cluster/apiServer cluster/controllerManager cluster/scheduler cluster/proxy";
        for section in sections.split(' ') {
            let (top, name) = section.split_once('/').unwrap();
            if let Some(image) = document[top][name]
                .get("image")
                .filter(|image| *image != "")
            {
                let patch = json!({top: {name: {"image": image}}});
                patches.push((section.to_owned(), patch.to_string()));
            }
        }
        let kinds = "KubeletConfig KubeAPIServerConfig KubeControllerManagerConfig KubeSchedulerConfig KubeProxyConfig";
        if let Some(kind) = kinds.split(' ').find(|kind| document["kind"] == *kind)
            && let Some(image) = document.get("image").filter(|image| *image != "")
            && documents(original)
                .unwrap()
                .iter()
                .any(|(_, d)| d["kind"] == kind)
        {
            let patch = json!({"apiVersion": "v1alpha1", "kind": kind, "image": image});
            patches.push((kind.to_owned(), patch.to_string()));
        }
    }
    patches
}

/// The selector of the UnattendedInstallConfig, if `config` has that document.
fn disk_selector(config: &str) -> Option<Value> {
    let mut all = documents(config).unwrap().into_iter();
    let (_, document) = all.find(|(_, d)| d["kind"] == "UnattendedInstallConfig")?;
    Some(document["provisioning"]["diskSelector"].clone())
}

/// Whether `patch` deletes a whole form of a component whose image Ichor keeps, unlike Talos.
/// kube-proxy keeps its image only if the other form remains in `config`.
fn deletes_component(patch: &Value, config: &str) -> bool {
    let sections =
        "/machine/kubelet /cluster/apiServer /cluster/controllerManager /cluster/scheduler";
    let kinds = "KubeletConfig KubeAPIServerConfig KubeControllerManagerConfig KubeSchedulerConfig";
    let is_document = kinds.split(' ').any(|kind| patch["kind"] == kind);
    let mut places = sections.split(' ').chain(is_document.then_some(""));
    let deletes = |at: &str| patch.pointer(&format!("{at}/$patch")).is_some();
    let has_both_proxies = || {
        let all = documents(config).unwrap();
        all.iter().any(|(_, d)| d["kind"] == "KubeProxyConfig")
            && all.iter().any(|(_, d)| d["cluster"]["proxy"].is_object())
    };
    let deletes_proxy =
        deletes("/cluster/proxy") || (patch["kind"] == "KubeProxyConfig" && deletes(""));
    places.any(deletes) || (deletes_proxy && has_both_proxies())
}

/// Two cases for Talos: a stack of patches around `focus`, and their deletion, which keeps each
/// component's last image, and the first disk selector of a document that had none.
fn stack(seed: u64, focus: &Path, refused: &[Path], configs: &[(String, Vec<Path>)]) -> [Value; 2] {
    let mut generator = Generator::new(seed, 0.3);
    let usable = configs
        .iter()
        .filter(|(_, others)| !others.iter().any(|path| focus.starts_with(path)));
    let (base, others) = usable.choose(&mut generator.random).unwrap();
    generator.excluded = [refused, others].concat();
    let (mut config, mut original) = (base.clone(), base.clone());
    let (mut texts, mut patches, mut record) = (Vec::new(), Vec::new(), Vec::new());
    let mut kept = BTreeMap::new();
    for index in 0..generator.random.random_range(2..5) {
        let mut document = generator.document(focus);
        let mut patch = said(index, &text(&document));
        assert!(patch.entries.is_ok(), "{patch:?}");
        if generator.random.random_bool(0.3) {
            let is_target = |(_, other): &(u64, Value)| {
                other["kind"] == document["kind"] && other["name"] == document["name"]
            };
            if let Some((_, current)) = documents(&config).unwrap().into_iter().find(is_target) {
                generator.delete(
                    schema::newest_tested().child(focus[0]),
                    &mut document,
                    &current,
                    &focus[1..],
                );
                // Deleting an ancestor of a refused path is refused.
                patch = Some(said(index, &text(&document)))
                    .filter(|said| said.entries.is_ok() && !deletes_component(&document, &config))
                    .unwrap_or(patch);
            }
        }
        let deletes_document = document.get("$patch").is_some();
        texts.push(patch.patch.spec.patch.clone());
        patches.push(patch);
        converge(&patches, &mut record, &mut config);
        // In half of the stacks, the first patch stands for the machine's own configuration.
        if index == 0 && !deletes_document && generator.random.random() {
            (patches, record, original) = (Vec::new(), Vec::new(), config.clone());
        }
        if texts.iter().any(|text| text.contains("\"image\"")) {
            kept.extend(images(&config, &original));
        }
        if disk_selector(&original) == Some(Value::Null)
            && let Some(selector) = disk_selector(&config).filter(Value::is_object)
        {
            let patch = json!({"apiVersion": "v1alpha1", "kind": "UnattendedInstallConfig", "provisioning": {"diskSelector": selector}});
            kept.entry("disk".to_owned()).or_insert(patch.to_string());
        }
    }
    let applied = json!({"config": base, "patches": texts, "ours": config});
    converge(&[], &mut record, &mut config);
    [
        applied,
        json!({"config": original, "patches": kept.values().collect::<Vec<_>>(), "ours": config}),
    ]
}

/// Compares `stacks` stacks that Talos can merge.
async fn compare_with_talos(seed: u64, stacks: usize) {
    let generated: BTreeMap<String, Vec<String>> = conformance(&["configurations"]).await;
    let mut configs: Vec<String> = generated.into_values().flatten().collect();
    configs.push(configs[2].clone() + "---\napiVersion: v1alpha1\nkind: SysctlConfig\n---\napiVersion: v1alpha1\nkind: SysfsConfig\n");
    let forms: Vec<_> = configs.iter().map(|config| other_forms(config)).collect();
    let configs: Vec<_> = configs.into_iter().zip(forms).collect();
    let (accepted, refused) = fields(schema::newest_tested());
    let outermost = |path: &Path| {
        (1..=path.len())
            .map(|length| path[..length].to_vec())
            .find(|prefix| !accepted.iter().any(|path| path.starts_with(prefix)))
    };
    let refused: Vec<_> = refused.iter().filter_map(outermost).collect();
    // Each stack focuses on another field. A short run spreads its stacks over the whole schema.
    let step = (accepted.len() / stacks).max(1);
    let mut focuses = (seed << 32..).zip(accepted.iter().cycle().step_by(step));
    let (mut compared, mut rejected) = (0, 0);
    let (mut causes, mut different) = (BTreeSet::new(), Vec::new());
    while compared < stacks && different.len() < 20 {
        let batch = focuses.by_ref().take((stacks - compared).min(1000));
        let cases: Vec<_> = batch
            .flat_map(|(seed, focus)| stack(seed, focus, &refused, &configs))
            .collect();
        let mut talos = program(&["merge"])
            .await
            .env("GOGC", "800")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        talos
            .stdin
            .take()
            .unwrap()
            .write_all(&serde_json::to_vec(&cases).unwrap())
            .await
            .unwrap();
        let errors: Vec<String> =
            serde_json::from_slice(&talos.wait_with_output().await.unwrap().stdout).unwrap();
        assert_eq!(errors.len(), cases.len());
        for (errors, cases) in errors.chunks(2).zip(cases.chunks(2)) {
            if errors[0].starts_with("Talos cannot merge") && errors[1].is_empty() {
                causes.insert(errors[0].clone());
                rejected += 1;
            } else if errors.concat().is_empty() {
                compared += 1;
            } else {
                different.push(format!(
                    "{}\napplied: {}\ndeleted: {}",
                    cases[0]["patches"], errors[0], errors[1]
                ));
            }
        }
        assert!(
            rejected < stacks / 20,
            "Talos cannot merge {rejected} stacks: {causes:#?}\nOthers differ: {different:#?}"
        );
    }
    assert!(
        different.is_empty(),
        "{} stacks differ:\n{}",
        different.len(),
        different.join("\n\n")
    );
    println!("{compared} stacks merge as in Talos; Talos cannot merge {rejected} others");
}

#[tokio::test]
async fn the_generated_types_are_current() {
    for (minor, _) in schema::versions() {
        let generator = build_script(&format!("types-v1.{minor}"), |line| eprintln!("{line}"))
            .await
            .unwrap();
        let output = tokio::process::Command::new(generator)
            .output()
            .await
            .unwrap();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        let path = format!(
            "{}/../crates/machine-config/types/v1.{minor}.txt",
            env!("CARGO_MANIFEST_DIR")
        );
        if std::env::var_os("UPDATE").is_some() {
            std::fs::write(&path, &output.stdout).unwrap();
        }
        assert!(
            std::fs::read(&path).unwrap() == output.stdout,
            "{path} is outdated: run this test with UPDATE=1"
        );
    }
}

#[test]
fn every_field_is_accepted_unless_it_is_documented_as_refused() {
    let page = std::fs::read_to_string(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../docs/reference/configuration.md"
    ))
    .unwrap();
    let section = page
        .split("\n## ")
        .find(|section| section.starts_with("Refused"))
        .unwrap();
    for (minor, kinds) in schema::versions() {
        let (accepted, refused) = fields(kinds);
        let total = accepted.len() + refused.len();
        println!(
            "Talos 1.{minor}: {} of {total} fields are accepted ({}%)",
            accepted.len(),
            100 * accepted.len() / total
        );
        for path in refused {
            let path = path.strip_prefix(&[LEGACY]).unwrap_or(&path);
            assert!(
                (1..=path.len())
                    .any(|length| section.contains(&format!("`{}`", path[..length].join(".")))),
                "{path:?}"
            );
        }
    }
}

#[tokio::test]
async fn random_patches_merge_as_in_talos_and_are_undone() {
    let (accepted, _) = fields(schema::newest_tested());
    compare_with_talos(7, accepted.len() / 4).await;
    if std::env::var_os("ICHOR_LONG").is_some() {
        compare_fifty_thousand_stacks();
    }
}

fn compare_fifty_thousand_stacks() {
    // Planning never yields, so each half needs a runtime of its own.
    std::thread::scope(|scope| {
        for seed in [10, 11] {
            scope.spawn(move || {
                let runtime = tokio::runtime::Runtime::new().unwrap();
                runtime.block_on(compare_with_talos(seed, 25_000));
            });
        }
    });
    println!("proof: 50000 stacks of patches against Talos' library: 0 differ");
}
