//! Proposes changes to random repositories, and checks with an independent build that only the
//! intended field changes.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Map, Value, json};

use super::*;

struct Repository {
    files: BTreeMap<String, String>,
    source: Source,
    names: Vec<String>,
}

fn document(random: &mut StdRng, name: &str) -> String {
    let mut text = String::new();
    if random.random_bool(0.3) {
        text.push_str("# about this one\n");
    }
    text.push_str("apiVersion: ichor.maesh.dev/v1alpha1\nkind: TalosMachine\n");
    let metadata = [
        format!("metadata: {{name: {name}}}\n"),
        format!("metadata:\n  name: {name} # its name\n  namespace: default\n"),
        format!("metadata:\n    name: \"{name}\"\n    annotations:\n      a: 'b' # why\n"),
        format!("metadata:\n  annotations:\n  name: {name}\n"),
        format!("metadata:\n  annotations: {{}}\n  name: {name}\n"),
    ];
    text.push_str(metadata.choose(random).unwrap());
    let approved = [
        "approved: false",
        "approved: false # wait",
        "approved: 'false'",
        "approved: ${APPROVED}",
        "role: worker",
        "approved: &no false\n  paused: *no",
        "paused: &no false\n  approved: *no",
    ];
    let patch = [
        "patch: |\n    machine:\n      a: 1\n\n",
        "patch: |- # by hand\n      x\n",
        "patch: \"a: 1\\n\"\n",
        "patch: >\n    folded\n",
        "patch:\n",
    ];
    if random.random_bool(0.3) {
        let _ = writeln!(text, "spec: {{{}, address: 1.2.3.4}}", approved[0]);
    } else {
        let _ = write!(
            text,
            "spec:\n  {}\n  {}  address: 1.2.3.4\n",
            approved.choose(random).unwrap(),
            patch.choose(random).unwrap()
        );
    }
    if random.random_bool(0.05) {
        text.push_str("sops: {mac: x}\n");
    }
    text
}

const PATCH: &str = "- target: {kind: TalosMachine}\n  patch: |\n    - {op: add, path: /spec/address, value: 9.9.9.9}\n";
const SETS: &str = "- target: {kind: TalosMachine, name: m1}\n  patch: |\n    - {op: add, path: /spec/approved, value: false}\n";

fn repository(random: &mut StdRng) -> Repository {
    let mut files = BTreeMap::new();
    let mut names: Vec<String> = Vec::new();
    let mut listed = String::new();
    let base = if random.random_bool(0.5) {
        "base"
    } else {
        "apps"
    };
    for file in 0..random.random_range(1..3) {
        let mut documents = Vec::new();
        for _ in 0..random.random_range(1..4) {
            names.push(format!("m{}", names.len() + 1));
            documents.push(document(random, names.last().unwrap()));
        }
        let mut text = documents.join("---\n");
        if random.random_bool(0.2) {
            text = text.replace('\n', "\r\n");
        }
        if random.random_bool(0.1) {
            text.truncate(text.trim_end().len());
        }
        files.insert(format!("{base}/f{file}.yaml"), text);
        let dot = ["", "./"].choose(random).unwrap();
        let _ = writeln!(listed, "- {dot}f{file}.yaml");
    }
    let has_layers = base == "base" || random.random_bool(0.5);
    let mut prefix = String::new();
    if has_layers {
        let mut own = format!("resources:\n{listed}");
        if random.random_bool(0.2) {
            let _ = write!(
                own,
                "patches:\n{}",
                if random.random_bool(0.5) { PATCH } else { SETS }
            );
        }
        files.insert(format!("{base}/kustomization.yaml"), own);
    }
    if base == "base" {
        let mut own = "resources: [../base]\n".to_owned();
        if random.random_bool(0.4) {
            prefix = "x-".to_owned();
            own.push_str("namePrefix: x-\n");
        }
        if random.random_bool(0.3) {
            own.push_str("components: [../c]\n");
            let patch = if random.random_bool(0.5) { PATCH } else { SETS };
            files.insert("c/kustomization.yaml".to_owned(), format!("apiVersion: kustomize.config.k8s.io/v1alpha1\nkind: Component\npatches:\n{patch}"));
        }
        if random.random_bool(0.2) {
            own = own.replace("resources: [../base]", "resources: [a, b]");
            for name in ["a", "b"] {
                files.insert(
                    format!("apps/{name}/kustomization.yaml"),
                    format!("nameSuffix: -{name}\nresources: [../../base]\n"),
                );
            }
            names = names
                .iter()
                .flat_map(|n| [format!("{n}-a"), format!("{n}-b")])
                .collect();
        }
        files.insert("apps/kustomization.yaml".to_owned(), own);
    }
    let is_flux = random.random_bool(0.5);
    let mut overlay = Map::new();
    if is_flux && random.random_bool(0.3) {
        prefix = format!("y-{}", if base == "base" { "" } else { &prefix });
        overlay.insert("namePrefix".to_owned(), "y-".into());
    }
    Repository {
        files,
        names: names.iter().map(|name| format!("{prefix}{name}")).collect(),
        source: Source {
            overlay,
            variables: (is_flux && random.random_bool(0.5)).then(Variables::default),
            ..source(
                "apps",
                if is_flux {
                    Files::Generated
                } else {
                    Files::default()
                },
            )
        },
    }
}

/// Returns a directory's objects by name, from `kubectl kustomize` or the plain manifests.
fn deployed(root: &Path, source: &Source) -> BTreeMap<String, Value> {
    let folder = root.join("apps");
    let mut prefix = "";
    let text = if folder.join("kustomization.yaml").exists() {
        let kubectl = Path::new(ichor_git_hosts::kubectl()).join("kubectl");
        let built = std::process::Command::new(kubectl)
            .arg("kustomize")
            .arg(&folder)
            .output()
            .unwrap();
        assert!(
            built.status.success(),
            "{}",
            String::from_utf8_lossy(&built.stderr)
        );
        String::from_utf8(built.stdout).unwrap()
    } else {
        let files = std::fs::read_dir(&folder).unwrap();
        let texts = files.map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap());
        texts.collect::<Vec<_>>().join("\n---\n")
    };
    if source.overlay.contains_key("namePrefix") {
        prefix = "y-";
    }
    let all: Vec<Value> = serde_saphyr::from_multiple(&text).unwrap();
    let named = all
        .into_iter()
        .filter(|value| !value.is_null())
        .map(|value| {
            let name = value["metadata"]["name"].as_str().unwrap();
            // Flux replaces the kustomization's prefix with its own.
            let name = if prefix.is_empty() {
                name
            } else {
                name.trim_start_matches("x-")
            };
            (format!("{prefix}{name}"), value)
        });
    named.collect()
}

async fn one(setup: &Setup, seed: u64) -> bool {
    let mut random = StdRng::seed_from_u64(seed);
    let Repository {
        files,
        source,
        names,
    } = repository(&mut random);
    let name = names.choose(&mut random).unwrap();
    let text = [
        "a: 2\nb: yes\n",
        "one line",
        "x\n\n",
        "  led\n",
        "é: \"q\"\n---\nz: 1",
    ]
    .choose(&mut random)
    .unwrap();
    let (path, value): (&'static [&'static str], Value) = match random.random_range(0..4) {
        0 => (&["spec", "patch"], (*text).into()),
        1 => (
            &["metadata", "annotations", "ichor.maesh.dev/allow-delete"],
            "true".into(),
        ),
        2 => (&[], Value::Null),
        _ => (&["spec", "approved"], true.into()),
    };
    let change = Change { path, value };
    let work = match path {
        [] => Work::Remove,
        _ => Work::Set(vec![change.clone()], None),
    };
    let files: Vec<_> = files
        .iter()
        .map(|(path, text)| (path.as_str(), text.as_str()))
        .collect();
    let checkout = setup.checkout(&format!("random-{seed}"), &files).await;
    let prepared = match checkout
        .prepare(std::slice::from_ref(&source), &object(name), &work)
        .await
    {
        Ok(prepared) => prepared,
        Err(Error::Manual { file, .. }) if files.iter().any(|(path, _)| *path == file) => {
            return false;
        }
        Err(error) => panic!("seed {seed}, {name}: {error}"),
    };
    assert!(
        !prepared.patch.is_empty(),
        "seed {seed}: {name} is in Git and needs the change"
    );
    let folder = tempfile::tempdir().unwrap();
    let git = |args: &[&str]| {
        let mut git = std::process::Command::new("git");
        assert!(
            git.current_dir(checkout.folder())
                .args(args)
                .status()
                .unwrap()
                .success()
        );
    };
    let (before, after) = (folder.path().join("before"), folder.path().join("after"));
    std::fs::create_dir(&before).unwrap();
    git(&[
        "checkout-index",
        "--all",
        &format!("--prefix={}/", after.display()),
    ]);
    git(&["reset", "--quiet", "HEAD"]);
    git(&[
        "checkout-index",
        "--all",
        &format!("--prefix={}/", before.display()),
    ]);
    let (mut before, mut after) = (deployed(&before, &source), deployed(&after, &source));
    let said = format!("seed {seed}, {name}, {work:?}:\n{}", prepared.patch);
    let mut wanted = before.remove(name).unwrap_or_else(|| panic!("{said}"));
    match (&work, after.remove(name)) {
        (Work::Remove, None) => {}
        (Work::Set(..), Some(mut new)) => {
            change.make(&mut wanted);
            // Treat an empty map as absent.
            for object in [&mut wanted, &mut new] {
                let metadata = object["metadata"].as_object_mut().unwrap();
                metadata.retain(|_, v| !v.is_null() && *v != json!({}));
            }
            assert_eq!(new, wanted, "{said}");
        }
        other => panic!("{other:?}: {said}"),
    }
    assert_eq!(before, after, "{said}");
    true
}

async fn many(seeds: std::ops::Range<u64>) {
    let count = seeds.end - seeds.start;
    let setup = Setup::new(Kind::Gitea).await;
    let mut proposed = 0;
    for seed in seeds {
        proposed += u64::from(one(&setup, seed).await);
    }
    println!(
        "proof: {count} random repositories, {proposed} proposals, each of one field: 0 failed"
    );
    assert!(
        proposed * 3 > count,
        "only {proposed} of {count} were proposed to"
    );
}

#[tokio::test]
async fn proposals_to_random_repositories_change_only_the_target_field() {
    let is_long = std::env::var_os("ICHOR_LONG").is_some();
    if is_long {
        tokio::join!(many(12..700), many(700..1400), many(1400..2100));
    } else {
        many(0..12).await;
    }
}
