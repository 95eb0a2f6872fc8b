//! Rendering manifests into complete configurations.

use ichor_import::{Env, Options, RenderError, render};
use ichor_machine_config::patch_text::documents;
use serde_json::{Value, json};

use crate::support::{Files, options, run};

const HOSTS: [(&str, &str); 2] = [("cp-1", "controlplane"), ("w-1", "worker")];

pub fn generated(minor: u8, role: &str) -> String {
    std::fs::read_to_string(format!(
        "../../tests/support/fake-talos/src/config/v1.{minor}-{role}.yaml"
    ))
    .unwrap()
}

fn base(minor: u8) -> Files {
    Files::new(&[
        ("controlplane.yaml", &generated(minor, "controlplane")),
        ("worker.yaml", &generated(minor, "worker")),
    ])
}

pub fn object(kind: &str, name: &str, spec: Value) -> Value {
    json!({"apiVersion": "ichor.maesh.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec})
}

pub fn cluster(minor: u8) -> Vec<Value> {
    let installers = HOSTS
        .map(|(_, role)| json!({"target": {"role": role}, "repository": "example.test/installer"}));
    let spec = json!({
        "controlPlane": {"count": 1},
        "talos": {"version": format!("v1.{minor}.1"), "credentialsSecretRef": {"name": "a"}},
        "kubernetes": {"version": "v1.36.4"},
        "upgrades": {"installers": installers},
    });
    let machines = HOSTS.map(|(name, role)| {
        object(
            "TalosMachine",
            name,
            json!({"clusterRef": {"name": "main"}, "role": role, "address": "192.0.2.1"}),
        )
    });
    [object("TalosCluster", "main", spec)]
        .into_iter()
        .chain(machines)
        .collect()
}

pub fn parsed(text: &str) -> Vec<Value> {
    documents(text)
        .unwrap()
        .into_iter()
        .map(|(_, document)| document)
        .collect()
}

#[test]
fn an_import_renders_to_its_input_at_the_versions_of_the_cluster() {
    for minor in [13, 14] {
        let originals = HOSTS.map(|(name, role)| {
            generated(minor, role)
                .replacen(
                    "\nmachine:\n",
                    "\nmachine:\n    env: {TOKEN: hidden}\n    sysctls: {a: b}\n",
                    1,
                )
                .replace("auto: stable", &format!("auto: \"off\"\nhostname: {name}"))
                .replace("10.244.0.0/16", "10.42.0.0/16")
        });
        let input = Files::new(&[("cp-1.yaml", &originals[0]), ("w-1.yaml", &originals[1])]);
        let outcome = run(
            Options {
                rendered: Some(&input.path("")),
                ..options()
            },
            "",
        );
        let (patches, secrets) = (
            outcome.manifests().patches.clone(),
            outcome.manifests().secrets.clone(),
        );
        let (base, mut objects) = (base(minor), [cluster(minor), patches].concat());
        assert!(matches!(
            render(&objects, &base.path(""), &Env::new()),
            Err(RenderError::Secret(_))
        ));
        objects.extend(secrets);
        let rendered = render(&objects, &base.path(""), &Env::new()).unwrap();
        assert!(rendered.unused.is_empty());
        for ((name, _), original) in HOSTS.iter().zip(originals) {
            let mut expected = parsed(&original.replace("v1.36.3", "v1.36.4"));
            let image = json!(format!("example.test/installer:v1.{minor}.1"));
            match expected
                .iter()
                .position(|document| document["kind"] == "UnattendedInstallConfig")
            {
                Some(index) => expected[index]["installer"]["image"] = image,
                None => expected[0]["machine"]["install"]["image"] = image,
            }
            assert_eq!(parsed(&rendered.configurations[*name]), expected);
        }
    }
}

#[test]
fn a_deleted_component_gets_no_image() {
    let patch = "{apiVersion: v1alpha1, kind: KubeProxyConfig, enabled: false}";
    let spec =
        json!({"clusterRef": {"name": "main"}, "target": {"role": "controlplane"}, "patch": patch});
    let objects = [cluster(14), vec![object("TalosConfigPatch", "a", spec)]].concat();
    let base = base(14);
    assert!(
        render(&objects, &base.path(""), &Env::new())
            .unwrap()
            .configurations["cp-1"]
            .contains("enabled: false")
    );
    let text = generated(14, "controlplane");
    let without: Vec<_> = text
        .split("---\n")
        .filter(|document| !document.contains("kind: KubeProxyConfig"))
        .collect();
    std::fs::write(base.path("cp-1.yaml"), without.join("---\n")).unwrap();
    assert!(
        !render(&cluster(14), &base.path(""), &Env::new())
            .unwrap()
            .configurations["cp-1"]
            .contains("kube-proxy:")
    );
}

#[test]
fn a_label_that_only_the_agent_sets_is_named() {
    let patch = "machine: {nodeLabels: {node-role.kubernetes.io/worker: '', rack: a, old: {$patch: delete}}}";
    let spec = json!({"clusterRef": {"name": "main"}, "target": {"machines": ["cp-1", "w-1"]}, "patch": patch});
    let objects = [cluster(14), vec![object("TalosConfigPatch", "a", spec)]].concat();
    let rendered = render(&objects, &base(14).path(""), &Env::new()).unwrap();
    assert_eq!(
        Vec::from_iter(rendered.node_labels),
        [(
            "w-1".to_owned(),
            "node-role.kubernetes.io/worker".to_owned()
        )]
    );
}

#[test]
fn incomplete_manifests_are_refused() {
    let base = base(14);
    for (pointer, value, words) in [
        ("/0/spec/talos/version", Value::Null, "spec.talos.version"),
        ("/0/spec/kubernetes", json!({}), "spec.kubernetes.version"),
        ("/0/spec/upgrades", json!({}), "spec.upgrades.installers"),
        (
            "/0/spec/talos/version",
            json!("v1.13.1"),
            "invalid for spec.talos.version",
        ),
        ("/0/metadata/name", json!("other"), "no TalosMachine"),
        (
            "/1/metadata/name",
            json!("../a"),
            "TalosMachine ../a is invalid",
        ),
        ("/1/metadata/name", json!("w-1"), "defined twice"),
        ("/1/metadata/name", json!("worker"), "machine.type"),
    ] {
        let mut objects = json!(cluster(14));
        *objects.pointer_mut(pointer).unwrap() = value;
        let error = render(objects.as_array().unwrap(), &base.path(""), &Env::new())
            .map(drop)
            .unwrap_err();
        assert!(error.to_string().contains(words), "{error}");
    }
}

#[test]
fn no_patch_is_dropped_silently() {
    let base = base(14);
    let render_with = |pointer: &str, value: Value| {
        let spec = json!({"clusterRef": {"name": "main"}, "target": {"machines": ["w-1"]}, "patch": "machine: {sysctls: {a: b}}"});
        let mut patch = object("TalosConfigPatch", "tuning", spec);
        patch["metadata"]["namespace"] = json!("own");
        *patch.pointer_mut(pointer).unwrap() = value;
        let mut objects = cluster(14);
        objects[0]["metadata"]["namespace"] = json!("own");
        objects.push(patch);
        render(&objects, &base.path(""), &Env::new()).map(|rendered| rendered.unused)
    };
    for (pointer, words) in [
        ("/spec/clusterRef/name", "spec.clusterRef.name"),
        ("/metadata/namespace", "metadata.namespace"),
        ("/kind", "does not define"),
    ] {
        let error = render_with(pointer, json!("other"))
            .unwrap_err()
            .to_string();
        assert!(error.contains(words) && error.contains("tuning"), "{error}");
    }
    assert!(
        render_with("/metadata/namespace", Value::Null)
            .unwrap()
            .is_empty()
    );
    let unused = render_with("/spec/target/machines/0", json!("w-9")).unwrap();
    assert!(unused.contains("tuning"));
}

#[test]
fn stale_values_unnamed_disks_and_ignored_fields_are_reported_until_they_are_fixed() {
    for minor in [13, 14] {
        let (base, mut objects) = (base(minor), cluster(minor));
        let old = generated(minor, "worker").replacen(
            "\nmachine:\n",
            "\nmachine:\n    sysctls: {kept: a, dropped: b}\n",
            1,
        );
        std::fs::write(base.path("worker.yaml"), &old).unwrap();
        let patch = |name, text: &str| {
            object(
                "TalosConfigPatch",
                name,
                json!({"clusterRef": {"name": "main"}, "target": {"machines": ["cp-1", "w-1"]}, "patch": text}),
            )
        };
        objects.push(patch("a", "machine: {sysctls: {kept: a}}"));
        objects[2]["spec"]["nodeName"] = json!("other");
        objects[3]["spec"]["priorty"] = json!(1);
        let rendered = render(&objects, &base.path(""), &Env::new()).unwrap();
        let audit = rendered.audit().unwrap();
        assert_eq!(
            rendered.unknown_fields,
            ["spec.priorty of TalosConfigPatch a"]
        );
        assert_eq!(Vec::from_iter(rendered.unnamed), ["w-1"]);
        assert_eq!(Vec::from_iter(audit.stale), ["machine.sysctls[dropped]"]);
        assert_eq!(audit.disks.len(), 2);

        objects.push(patch("disk", &audit.disks[0].patch.replace("DISK", "sda")));
        std::fs::write(
            base.path("worker.yaml"),
            ichor_import::clean_base(&old).unwrap().text,
        )
        .unwrap();
        let audit = render(&objects, &base.path(""), &Env::new())
            .unwrap()
            .audit()
            .unwrap();
        assert!(
            audit.stale.is_empty() && audit.disks.is_empty(),
            "{audit:?}"
        );
    }
}
