//! Complete machine configurations.

use std::fmt::Write as _;
use std::path::Path;

use ichor_api::{MachineRole, TalosMachine};
use ichor_import::Options;
use ichor_machine_config::patch_text::documents;
use ichor_machine_config::{Context, Said, admit, merge_all, wanted};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};

use crate::support::{Files, Outcome, options, run};

/// The start of every key and token in the generated configurations.
const KEY: &str = "c2ltdWxhdGVk";

fn generated(minor: u8, host: &str) -> String {
    let path = format!(
        "../../tests/src/sim/config/v1.{minor}-{}.yaml",
        role(host).as_str()
    );
    std::fs::read_to_string(path).unwrap()
}

fn role(host: &str) -> MachineRole {
    if host.starts_with("cp") {
        MachineRole::ControlPlane
    } else {
        MachineRole::Worker
    }
}

/// The configuration that `patches` give a machine, if they change it.
fn apply(config: &str, host: &str, patches: &[Value]) -> Option<String> {
    let spec = json!({"clusterRef": {"name": "main"}, "role": role(host), "address": ""});
    let machine = TalosMachine::new(host, serde_json::from_value(spec).unwrap());
    let said = |patch: &Value| {
        let mut patch = patch.clone();
        patch["spec"]["allow"] = ichor_machine_config::guarded_paths().collect();
        let said = Said::by(serde_json::from_value(patch).unwrap());
        said.entries.as_ref().unwrap();
        said
    };
    let patches: Vec<_> = patches.iter().map(said).collect();
    let plan = merge_all(
        &Context::new(&patches, &machine),
        &[],
        &wanted(&patches, &machine),
        config,
    )
    .unwrap();
    assert!(plan.held.is_empty(), "{:?}", plan.held);
    plan.text
}

fn configured(minor: u8, host: &str, texts: &[&str]) -> String {
    texts.iter().fold(generated(minor, host), |config, text| {
        let patch = json!({
            "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosConfigPatch", "metadata": {"name": "a"},
            "spec": {"clusterRef": {"name": "main"}, "target": {"role": role(host)}, "patch": text},
        });
        apply(&config, host, &[patch]).unwrap_or(config)
    })
}

fn import(machines: &[(&str, String)]) -> Outcome {
    let files = Files::new(&[]);
    for (host, config) in machines {
        std::fs::write(files.path(&format!("{host}.yaml")), config).unwrap();
    }
    run(
        Options {
            rendered: Some(&files.path("")),
            ..options()
        },
        "",
    )
}

fn sorted(config: &str) -> Vec<Value> {
    let mut all: Vec<_> = documents(config)
        .unwrap()
        .into_iter()
        .map(|(_, document)| document)
        .collect();
    all.sort_by_key(|document| format!("{}{}", document["kind"], document["name"]));
    all
}

#[test]
fn settings_are_divided_into_shared_role_and_host_patches() {
    let (shared, workers) = ("machine: {sysctls: {a: b}}", "machine: {sysctls: {c: d}}");
    let link = "{apiVersion: v1alpha1, kind: LinkConfig, name: eth0, addresses: [{address: 192.0.2.11/24}]}";
    for minor in [13, 14] {
        let outcome = import(&[
            ("cp-1", configured(minor, "cp-1", &[shared, link])),
            ("w-1", configured(minor, "w-1", &[shared, workers])),
            ("w-2", configured(minor, "w-2", &[shared, workers])),
        ]);
        assert_eq!(
            outcome.patches(),
            [
                (
                    json!({"selector": {"matchExpressions": [{"key": "no-shared-patch", "operator": "DoesNotExist"}]}}),
                    sorted(shared)
                ),
                (json!({"role": "worker"}), sorted(workers)),
                // The only control plane's address must not reach the next one.
                (json!({"machines": ["cp-1"]}), sorted(link)),
            ]
        );
        assert_eq!(outcome.manifests().checked, Some(3));
        assert!(outcome.left_out.contains("machine.token") && outcome.left_out.contains(".image"));
    }
}

#[test]
fn the_output_of_talosctl_is_read_from_standard_input() {
    let mut text = String::new();
    for (node, id, value) in [
        ("192.0.2.1", "persistent", "staged"),
        ("192.0.2.1", "v1alpha1", "1"),
        ("192.0.2.2", "v1alpha1", "2"),
    ] {
        let config = configured(
            14,
            "w",
            &[&format!("machine: {{sysctls: {{a: '{value}'}}}}")],
        );
        let config = config.replace(
            "auto: stable",
            if value == "1" {
                "hostname: w-1"
            } else {
                "auto: stable"
            },
        );
        let spec = config.replace('\n', "\n    ");
        writeln!(text, "---\nnode: {node}\nmetadata:\n    type: MachineConfigs.config.talos.dev\n    id: {id}\nspec: |\n    {spec}").unwrap();
    }
    let options = Options {
        rendered: Some(Path::new("-")),
        cluster: None,
        ..options()
    };
    run(options, &text).assert_fails(&["--rename 192.0.2.2=MACHINE"]);
    let outcome = run(
        Options {
            rename: &[("192.0.2.2".to_owned(), "w-2".to_owned())],
            ..options
        },
        &text,
    );
    let targets: Vec<_> = outcome
        .patches()
        .into_iter()
        .map(|(target, _)| target)
        .collect();
    assert_eq!(
        targets,
        [json!({"machines": ["w-1"]}), json!({"machines": ["w-2"]})]
    );
    assert_eq!(outcome.manifests().cluster, "demo");
    assert!(
        outcome
            .messages
            .contains("192.0.2.1 has a different configuration for its next boot")
    );
    run(options, "").assert_fails(&["talosctl get machineconfig"]);
}

#[test]
fn credentials_reach_only_secrets() {
    let config = generated(13, "cp-1");
    let token = documents(&config).unwrap()[0].1["machine"]["token"].clone();
    let more = format!(
        "\nmachine:
    registries: {{config: {{example.test: {{auth: {{username: me, password: hidden}}}}}}}}
    env: {{A: hidden0123456789abcdefgh}}
    nodeAnnotations: {{copy: {token}}}
    sysctls: {{a: b}}\n"
    );
    let outcome = import(&[("cp-1", config.replacen("\nmachine:\n", &more, 1))]);
    let public = format!(
        "{:?}{}{}",
        outcome.manifests().patches,
        outcome.messages,
        outcome.left_out
    );
    assert!(
        !public.contains("hidden") && !public.contains(KEY) && public.contains("sysctls"),
        "{public}"
    );
    assert_eq!(
        format!("{:?}", outcome.manifests().secrets)
            .matches("hidden")
            .count(),
        2
    );
}

/// A generated configuration with more fields in `machine`, one on each line.
fn with_fields(host: &str, fields: &[&str]) -> String {
    let more = format!("\nmachine:\n    {}\n", fields.join("\n    "));
    generated(13, host).replacen("\nmachine:\n", &more, 1)
}

#[test]
fn random_words_are_recognized_with_separators_and_outside_free_text() {
    let config = with_fields(
        "cp-1",
        &[
            "env: {S3_ACCESS: hiddenXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLE}",
            "logging: {destinations: [{endpoint: 'tcp://example.test:514/?token=hidden-0123-4567-89ab-cdef', format: json_lines}]}",
            "nodeAnnotations: {token: hidden1123456789abcdefgh, commit: shown0123456789abcdefgh, token-file: /shown/k8s/credentials/file}",
        ],
    );
    let more = "\n    apiServer:\n        extraArgs: {some-token: hidden2123456789abcdefgh}\n";
    let outcome = import(&[("cp-1", config.replacen("\n    apiServer:\n", more, 1))]);
    let public = format!("{:?}{}", outcome.manifests().patches, outcome.messages);
    assert!(!public.contains("hidden"), "{public}");
    assert_eq!(public.matches("shown").count(), 2, "{public}");
    let secrets = format!("{:?}", outcome.manifests().secrets);
    assert_eq!(secrets.matches("hidden").count(), 4, "{secrets}");
}

#[test]
fn a_partial_import_omits_only_the_entry_with_a_reference() {
    let config = with_fields("w-1", &["env: {A: 'op://a/b', B: c}", "sysctls: {a: b}"]);
    let files = Files::new(&[("w-1.yaml", &config), ("w-2.yaml", &config)]);
    let outcome = run(
        Options {
            rendered: Some(&files.path("")),
            partial: true,
            ..options()
        },
        "",
    );
    assert_eq!(
        outcome.patches(),
        [(
            json!({"role": "worker"}),
            sorted("machine: {sysctls: {a: b}}")
        )]
    );
    assert!(outcome.messages.contains("machine.env (at machine.env.A)"));
}

#[test]
fn a_file_without_a_host_name_is_not_named_after_its_cluster_or_role() {
    let config = with_fields("w-1", &["nodeLabels: {rack: a}"]);
    let target = json!({"machines": ["w-1"]});
    let outcome = import(&[("demo-w-1", config.clone())]);
    assert_eq!(outcome.patches()[0].0, target);
    assert!(outcome.messages.contains("--rename demo-w-1=MACHINE"));
    import(&[("worker", config.clone())]).assert_fails(&["--rename worker=MACHINE"]);
    for host in ["worker", "demo-w-2"] {
        let files = Files::new(&[(&format!("{host}.yaml"), &config)]);
        let outcome = run(
            Options {
                rendered: Some(&files.path("")),
                rename: &[(host.to_owned(), "w-1".to_owned())],
                ..options()
            },
            "",
        );
        assert_eq!(outcome.patches()[0].0, target);
        assert_eq!(outcome.messages, "");
    }
}

#[test]
fn a_configuration_with_more_entries_than_a_patch_may_have_is_divided() {
    let sysctls: serde_json::Map<_, _> = (0..150).map(|n| (format!("a{n}"), json!("b"))).collect();
    let more = format!("\nmachine:\n    sysctls: {}\n", json!(sysctls));
    let outcome = import(&[(
        "w-1",
        generated(13, "w-1").replacen("\nmachine:\n", &more, 1),
    )]);
    assert_eq!(outcome.patches().len(), 2);
}

#[test]
fn configurations_of_different_clusters_are_refused() {
    let other = generated(13, "w-2").replace("clusterName: demo", "clusterName: other");
    import(&[("w-1", generated(13, "w-1")), ("w-2", other)]).assert_fails(&["only one cluster"]);
}

#[test]
fn the_configurations_that_talhelper_generates_are_imported() {
    for version in ["v1.11", "v1.13", "v1.14"] {
        let path = Path::new("../../plugin/tests/plugin/import/talhelper").join(version);
        let outcome = run(
            Options {
                rendered: Some(&path),
                ..options()
            },
            "",
        );
        assert_eq!(outcome.manifests().checked, Some(2));
        assert!(!format!("{:?}", outcome.manifests().patches).contains("ZXhhbXBsZQ"));
    }
}

/// Changes to a generated configuration, each with the only minor version that it suits, if any.
const CHANGES: [(Option<u8>, &str); 16] = [
    (None, "machine: {sysctls: {vm.swappiness: '7'}}"),
    (None, "machine: {sysctls: {vm.swappiness: '8', a: b}}"),
    (None, "machine: {nodeLabels: {firmware: '1.10'}}"),
    (
        None,
        "machine: {nodeLabels: {node.kubernetes.io/exclude-from-external-load-balancers: {$patch: delete}}}",
    ),
    (
        None,
        "machine: {certSANs: [a.example.test, b.example.test]}",
    ),
    (None, "machine: {kubelet: {extraConfig: {maxPods: 200}}}"),
    (None, "cluster: {apiServer: {extraArgs: {v: '2'}}}"),
    (
        None,
        "{apiVersion: v1alpha1, kind: LinkConfig, name: eth0, mtu: 9000}",
    ),
    (
        None,
        "{apiVersion: v1alpha1, kind: HostnameConfig, auto: 'off', hostname: HOST}",
    ),
    (
        Some(13),
        "machine: {install: {disk: /dev/vda}, features: {hostDNS: {forwardKubeDNSToHost: false}}}",
    ),
    (
        Some(13),
        "cluster: {proxy: {disabled: true}, network: {cni: {name: none}, podSubnets: [10.42.0.0/16]}}",
    ),
    (
        Some(13),
        "cluster: {apiServer: {admissionControl: {$patch: delete}}}",
    ),
    (
        Some(14),
        "{apiVersion: v1alpha1, kind: KubeFlannelCNIConfig, $patch: delete}",
    ),
    (
        Some(14),
        "{apiVersion: v1alpha1, kind: KubeProxyConfig, enabled: false}",
    ),
    (
        Some(14),
        "{apiVersion: v1alpha1, kind: KubeAdmissionControlConfig, name: PodSecurity, configuration: {defaults: {enforce: privileged}}}",
    ),
    (
        Some(14),
        "{apiVersion: v1alpha1, kind: ResolverConfig, nameservers: [{address: 192.0.2.53}]}",
    ),
];

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 24, max_shrink_iters: 0, rng_seed: RngSeed::Fixed(40), failure_persistence: None, ..ProptestConfig::default()
    })]

    #[test]
    fn an_import_changes_no_machine_and_rebuilds_each_from_a_generated_configuration(
        minor in 13..=14_u8,
        hosts in prop::sample::subsequence(vec!["cp-1", "cp-2", "w-1", "w-2"], 1..=4),
        // Each change reaches no machine, all, a role or a random set.
        masks in prop::collection::vec(prop_oneof![Just(0_u8), Just(15), Just(3), Just(12), 0..16_u8], CHANGES.len()),
    ) {
        let each = hosts.iter().enumerate().map(|(index, host)| {
            let texts: Vec<_> = CHANGES.iter().zip(&masks)
                .filter(|((only, _), mask)| only.is_none_or(|only| only == minor) && *mask >> index & 1 == 1)
                .map(|((_, text), _)| text.replace("HOST", host))
                .collect();
            let texts: Vec<_> = texts.iter().map(String::as_str).chain(["machine: {sysfs: {a: b}}"]).collect();
            (*host, configured(minor, host, &texts))
        });
        let machines: Vec<_> = each.collect();
        let outcome = import(&machines);
        let patches = &outcome.manifests().patches;
        let text = json!(patches).to_string();
        assert!(!text.contains(KEY) && !text.contains("image"), "{text}");
        for patch in patches {
            admit(&serde_json::from_value(patch["spec"].clone()).unwrap(), true).unwrap();
        }
        for (host, config) in &machines {
            assert_eq!(apply(config, host, patches), None);
            assert_eq!(sorted(&apply(&generated(minor, host), host, patches).unwrap()), sorted(config));
        }
    }
}
