//! `check` refuses what a real API server and the webhook refuse from a GitOps account, and nothing else.
//! It may pass only an empty field, which it lists as not checked because client-side apply accepts it.
//!
//! Needs kube-apiserver: its schemas and server-side apply are the reference for `check`.

use std::path::Path;

use ichor_bed::assets::workspace_root;
use ichor_bed::bed::BedOptions;
use ichor_bed::shared::SharedBed;
use ichor_test_env::TestEnv;
use ichor_test_inputs::damage::damaged;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};

const KEY: &str = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";

static BED: SharedBed = SharedBed::own(|| BedOptions {
    control_planes: 1,
    workers: 0,
    ..ichor_test_env::options()
});

/// The files of the Argo CD example, with names that the bed does not use.
fn example_files() -> [String; 3] {
    let read = |file| {
        std::fs::read_to_string(
            workspace_root().join(format!("deploy/examples/argocd/talos/demo/{file}.yaml")),
        )
    };
    ["cluster", "machines", "patches"].map(|file| {
        read(file)
            .unwrap()
            .replace("PUBLIC_KEY", KEY)
            .replace("name: demo", "name: other")
            .replace("name: cp-", "name: other-")
    })
}

/// The objects of that example, with the rarer fields.
fn example() -> Vec<Value> {
    let text = example_files().join("---\n");
    let mut all: Vec<Value> = serde_saphyr::from_multiple(&text).unwrap();
    let selector = json!({"selector": {"matchLabels": {"a": "b"}, "matchExpressions": [{"key": "c", "operator": "In", "values": ["d"]}]}});
    all[0]["spec"]["upgrades"] = json!({"via": {"talos": ["v1.14.0"]}, "installers": [{"target": selector, "repository": "example.com/installer"}]});
    all[0]["spec"]["deletionPolicy"] = "Orphan".into();
    all[0]["spec"]["backup"]["s3"]["prefix"] = "a/b".into();
    all[1]["metadata"]["labels"] = json!({"example.com/rack": "a"});
    all[1]["metadata"]["annotations"] = json!({"Example.com/note": "a b"});
    all[1]["spec"]["nodeName"] = "first".into();
    all[6]["spec"]["target"] = json!({"machines": ["other-1"]});
    all[6]["spec"]["allow"] = json!(["mtu"]);
    all[6]["spec"]["priority"] = 1.into();
    all.push(json!({"apiVersion": all[0]["apiVersion"], "kind": "TalosOperation", "metadata": {"name": "reboot"},
        "spec": {"clusterRef": {"name": "other"}, "reboot": {"target": {"role": "worker"}}}}));
    all
}

/// Each variant of `value` with one mistake at any depth, and a description of it.
fn mistakes(value: &Value) -> Vec<(String, Value)> {
    let others = match value {
        Value::String(_) => json!([7, "", "x", "Not valid!"]),
        Value::Number(_) => json!(["3", -1, 1, 2, 5]),
        Value::Bool(own) => json!(["true", !own]),
        Value::Array(items) => json!([{}, [], [items[0], items[0]]]),
        _ => json!([[], {}]),
    };
    let others = others.as_array().unwrap().iter().chain([&Value::Null]);
    let mut all: Vec<_> = others
        .map(|other| (format!("={other}"), other.clone()))
        .collect();
    for (key, own) in value.as_object().into_iter().flatten() {
        let mut without = value.clone();
        without.as_object_mut().unwrap().remove(key);
        all.push((format!("/{key} is missing"), without.clone()));
        without[format!("{key} x")] = own.clone();
        all.push((format!("/{key} is misspelled"), without));
        for (what, wrong) in mistakes(own) {
            let mut changed = value.clone();
            changed[key] = wrong;
            all.push((format!("/{key}{what}"), changed));
        }
    }
    let nested = value.get(0).into_iter().flat_map(mistakes);
    all.extend(nested.map(|(what, wrong)| (format!("/0{what}"), json!([wrong]))));
    all
}

/// Mistakes that depend on other objects or on the earlier state.
fn conflicts(all: &[Value]) -> Vec<(usize, String, Value)> {
    let edits = [
        (0, "/spec/deletionPolicy", json!("Reset")),
        (0, "/spec/backup/s3/prefix", json!("a/../b")),
        (
            0,
            "/metadata",
            json!({"name": "other", "finalizers": ["ichor.maesh.dev/x"]}),
        ),
        (1, "/spec/role", json!("worker")),
        (2, "/spec/address", all[1]["spec"]["address"].clone()),
        (
            2,
            "/spec",
            json!({"clusterRef": {"name": "other"}, "role": "controlplane", "address": "a", "approved": true, "nodeName": "first"}),
        ),
        (
            6,
            "/spec/patch",
            json!("machine: {kubelet: {image: example.com/kubelet:v1.36.3}}"),
        ),
        (6, "/spec/patch", json!("machine: {token: secret}")),
        (
            7,
            "/metadata",
            json!({"name": "reboot", "annotations": {"ichor.maesh.dev/automatic": "true"}}),
        ),
        (
            7,
            "/metadata",
            json!({"name": "reboot", "annotations": {"ichor.maesh.dev/return-to": "v1.14.0"}}),
        ),
    ];
    let apply = |(index, field, value): (usize, &str, Value)| {
        let (mut object, what) = (all[index].clone(), format!("{field}={value}"));
        *object.pointer_mut(field).unwrap() = value;
        (index, what, object)
    };
    edits.map(apply).to_vec()
}

fn write(file: &Path, objects: &[Value]) {
    std::fs::write(
        file,
        objects
            .iter()
            .map(Value::to_string)
            .collect::<Vec<_>>()
            .join("\n---\n"),
    )
    .unwrap();
}

/// Applies `object` as Flux does, and returns the refusal.
async fn apply(env: &TestEnv, object: &impl ToString, dry_run: &str) -> Option<String> {
    let account = "--as=system:serviceaccount:flux-system:kustomize-controller";
    let args = [
        "apply",
        "--server-side",
        "--force-conflicts",
        account,
        "--as-group=system:masters",
        dry_run,
        "-f-",
    ];
    let ran = env.kubectl_with("admin", &args, &object.to_string()).await;
    (ran.code != 0).then_some(ran.stderr)
}

#[test]
fn check_agrees_with_the_api_server_and_the_webhook() {
    BED.run(async |bed| {
        let (env, all) = (&TestEnv::unrestored(bed).await, example());
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("all.yaml");
        let generated = [0, 1, 6, 7].into_iter().flat_map(|index| {
            let each = mistakes(&all[index]).into_iter();
            each.map(move |(what, object)| (index, what, object))
        });
        // Without these two fields, nothing identifies an object as Ichor's.
        let generated: Vec<_> = generated.filter(|(.., object)| object["kind"].is_string() || object["apiVersion"].is_string()).collect();
        let (mut disagreements, mut invalid, mut counts) = (Vec::new(), Vec::new(), [0, 0]);
        for is_update in [false, true] {
            let mut cases = generated.clone();
            let mut args = vec!["ichor", "check", "-ojson", file.to_str().unwrap()];
            if is_update {
                for object in &all {
                    assert_eq!(apply(env, object, "--dry-run=none").await, None);
                }
                write(&file, &all);
                let commit = "git init -q && git add -A && git -c user.name=a -c user.email=a@example.com commit -qm Start";
                assert!(std::process::Command::new("sh").args(["-c", commit]).current_dir(&folder).status().unwrap().success());
                // Another name makes another object, which the first pass has created.
                cases.retain(|(index, _, object)| object["metadata"]["name"] == all[*index]["metadata"]["name"]);
                cases.extend(conflicts(&all));
                args.push("--from=HEAD");
            }
            for (index, what, object) in cases {
                let mut objects = if is_update { all.clone() } else { vec![object.clone()] };
                objects[if is_update { index } else { 0 }] = object.clone();
                write(&file, &objects);
                let (server, checked) = tokio::join!(apply(env, &object, "--dry-run=server"), env.kubectl(&args));
                let report: Value = serde_json::from_str(&checked.stdout).unwrap_or_else(|_| panic!("{what}: {checked:?}"));
                let refusal = report["findings"].as_array().unwrap().iter().find(|own| own["severity"] == "Refused");
                counts[usize::from(server.is_some())] += 1;
                // Server-side apply turns an emptied map into null, and so can accept an invalid manifest as an update.
                if !is_update && server.is_some() {
                    invalid.push(object);
                } else if server.is_none() && invalid.contains(&object) && refusal.is_some() {
                    continue;
                }
                let is_listed = report["notChecked"].to_string().contains("accepts this empty field");
                if server.is_some() != refusal.is_some() && (refusal.is_some() || !is_listed) {
                    disagreements.push(format!("update: {is_update}, {} {what}\n  server: {server:?}\n  check: {refusal:?}", all[index]["kind"]));
                }
            }
        }
        println!("proof: {} accepted and {} refused manifests, {} disagreements", counts[0], counts[1], disagreements.len());
        assert!(disagreements.is_empty(), "{}", disagreements.join("\n"));
        assert!(counts.iter().all(|count| *count > 100), "{counts:?}");
    });
}

static UNCHANGED: SharedBed = SharedBed::own(|| BedOptions {
    control_planes: 1,
    workers: 0,
    ..ichor_test_env::options()
});

#[test]
fn check_passes_no_damaged_file_that_kustomize_or_the_api_server_refuses() {
    UNCHANGED.run(async |bed| {
        let (env, folder) = (
            &TestEnv::unrestored(bed).await,
            tempfile::tempdir().unwrap(),
        );
        let directory = folder.path().to_str().unwrap();
        let names = [
            "cluster.yaml",
            "machines.yaml",
            "patches.yaml",
            "kustomization.yaml",
        ];
        let listing = "resources:\n- cluster.yaml\n- machines.yaml\n- patches.yaml\n".to_owned();
        let files: Vec<_> = names
            .into_iter()
            .zip(example_files().into_iter().chain([listing]))
            .collect();
        let (mut passed, mut counts) = (Vec::new(), [0; 3]);
        for seed in 0..400 {
            let mut random = StdRng::seed_from_u64(seed);
            // Most damage to the short kustomization has the same result.
            let changed = [0, 1, 2, 0, 1, 2, 0, 3][usize::try_from(seed % 8).unwrap()];
            for (name, text) in &files {
                std::fs::write(folder.path().join(name), text).unwrap();
            }
            let text = damaged(&files[changed].1, &mut random);
            std::fs::write(folder.path().join(names[changed]), &text).unwrap();
            let (kustomize, check) = (["kustomize", directory], ["ichor", "check", directory]);
            let (built, checked) = tokio::join!(env.kubectl(&kustomize), env.kubectl(&check));
            let refusal = match built.code {
                0 if built.stdout.is_empty() => None,
                0 => apply(env, &built.stdout, "--dry-run=server").await,
                _ => Some(built.stderr),
            };
            counts[usize::from(refusal.is_some()) + usize::from(built.code != 0)] += 1;
            if let Some(refusal) = refusal.filter(|_| checked.code == 0) {
                passed.push(format!("seed {seed}: {refusal}\n{}", checked.stdout));
            }
        }
        println!(
            "proof: accepted, refused by the API server, and refused by Kustomize: {counts:?}"
        );
        assert!(passed.is_empty(), "{}", passed.join("\n"));
        assert!(counts.iter().all(|count| *count > 20), "{counts:?}");
    });
}
