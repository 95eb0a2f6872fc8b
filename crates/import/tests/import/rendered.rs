//! Complete machine configurations.

use std::fmt::Write as _;
use std::path::Path;

use ichor_api::{MachineRole, TalosMachine};
use ichor_import::Options;
use ichor_machine_config::patch_text::documents;
use ichor_machine_config::{Context, ParsedPatch, merge_all, wanted};
use serde_json::{Value, json};

use crate::support::{Files, Outcome, options, run};

/// The start of every key and token in the generated configurations.
const KEY: &str = "c2ltdWxhdGVk";

fn generated(minor: u8, host: &str) -> String {
    let path = format!(
        "../../tests/support/fake-talos/src/config/v1.{minor}-{}.yaml",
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
        let said = ParsedPatch::new(serde_json::from_value(patch).unwrap());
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
                    crate::render::parsed(if minor == 13 {
                        "machine: {sysctls: {a: b}, install: {disk: /dev/sda}}"
                    } else {
                        "machine: {sysctls: {a: b}}\n---\n{apiVersion: v1alpha1, kind: UnattendedInstallConfig, provisioning: {diskSelector: {match: disk.dev_path == \"/dev/sda\"}}}"
                    })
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
        [
            json!({"role": "worker"}),
            json!({"machines": ["w-1"]}),
            json!({"machines": ["w-2"]})
        ]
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
            sorted("machine: {sysctls: {a: b}, install: {disk: /dev/sda}}")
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
    // The third has the install disk.
    assert_eq!(outcome.patches().len(), 3);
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

#[test]
fn a_default_that_the_machine_lacks_is_deleted_from_new_machines() {
    for (minor, from, to) in [
        // Talos rejects a host name beside `auto: stable`.
        (14, "auto: stable", "hostname: cp-1"),
        (
            14,
            "kind: FilesystemTrimConfig\ninterval: 168h0m0s",
            "kind: LinkConfig\nname: eth0",
        ),
        (14, "        warn: restricted\n", ""),
        (13, "disk: /dev/sda", "diskSelector: {type: ssd}"),
        (13, "- name: PodSecurity", "- name: Other"),
        (13, "            forwardKubeDNSToHost: true\n", ""),
    ] {
        let config = generated(minor, "cp-1").replace(from, to);
        let outcome = import(&[("cp-1", config.clone())]);
        let patches = &outcome.manifests().patches;
        assert_eq!(apply(&config, "cp-1", patches), None, "{from}");
        let rebuilt = apply(&generated(minor, "cp-1"), "cp-1", patches).unwrap();
        assert_eq!(sorted(&rebuilt), sorted(&config), "{from}");
    }
}

#[test]
fn a_configuration_that_was_rewritten_with_documents_deletes_the_defaults_of_both_versions() {
    let rewrite = "cluster: {network: {$patch: delete}}\n---\n{apiVersion: v1alpha1, kind: KubeNetworkConfig, dnsDomain: cluster.local}";
    let outcome = import(&[("cp-1", configured(13, "cp-1", &[rewrite]))]);
    let documents = &outcome.patches()[0].1;
    assert_eq!(documents[0]["cluster"]["network"]["$patch"], "delete");
    let find = |kind: &str| documents.iter().find(|own| own["kind"] == kind).unwrap();
    assert_eq!(find("KubeFlannelCNIConfig")["$patch"], "delete");
    assert_eq!(find("KubeNetworkConfig")["dnsDomain"], "cluster.local");
}

#[test]
fn a_default_that_no_patch_can_delete_is_named() {
    let config = generated(14, "cp-1").replace("- kube-system", "- storage");
    let messages = import(&[("cp-1", config)]).messages;
    assert!(messages.contains("exemptions.namespaces"), "{messages}");
}

#[test]
fn a_file_without_keys_deletes_no_default() {
    let patch = "machine: {type: controlplane, sysctls: {a: b}}";
    let outcome = import(&[("cp-1", patch.to_owned())]);
    assert_eq!(outcome.patches()[0].1, sorted("machine: {sysctls: {a: b}}"));
    assert!(outcome.messages.contains("may be a patch"));
}

fn with_bases(config: &str) -> Outcome {
    let files = Files::new(&[("w-1.yaml", config)]);
    run(
        Options {
            rendered: Some(&files.path("")),
            bases: true,
            ..options()
        },
        "",
    )
}

#[test]
fn a_base_has_the_keys_and_the_choice_of_network_but_no_other_settings_and_no_disk() {
    let shared = "cluster: {network: {cni: {name: none}, podSubnets: [10.42.0.0/16]}}";
    let own = [
        "machine: {sysctls: {a: b}}",
        "{apiVersion: v1alpha1, kind: LinkConfig, name: eth0, addresses: [{address: 192.0.2.11/24}]}",
        "{apiVersion: v1alpha1, kind: HostnameConfig, auto: 'off', hostname: w-1}",
        "machine: {certSANs: [192.0.2.11], kubelet: {extraArgs: {node-ip: 192.0.2.11}}}",
        shared,
    ];
    let outcome = with_bases(&configured(13, "w-1", &own));
    let [(MachineRole::Worker, base)] = &outcome.manifests().bases[..] else {
        panic!("expected one base")
    };
    assert_eq!(
        sorted(base),
        without_disk(&configured(13, "w-1", &[shared]))
    );
}

fn without_disk(config: &str) -> Vec<Value> {
    let lines = config
        .split_inclusive('\n')
        .filter(|line| !line.contains("/dev/sda") && !line.contains("diskSelector"));
    sorted(&lines.collect::<String>())
}

#[test]
fn a_base_keeps_the_generated_form_if_only_one_machine_uses_another() {
    let to_field = "{apiVersion: v1alpha1, kind: KubeletConfig, $patch: delete}\n---\nmachine: {kubelet: {clusterDNS: [192.0.2.53]}}";
    let to_document = "machine: {kubelet: {$patch: delete}}\n---\n{apiVersion: v1alpha1, kind: KubeletConfig, clusterDNS: [192.0.2.53]}";
    for (minor, patch) in [(14, to_field), (13, to_document)] {
        let first = configured(minor, "w-1", &[patch]).replace("auto: stable", "hostname: w-1");
        let files = Files::new(&[("w-1.yaml", &first), ("w-2.yaml", &generated(minor, "w-2"))]);
        let outcome = run(
            Options {
                rendered: Some(&files.path("")),
                bases: true,
                ..options()
            },
            "",
        );
        let base = &outcome.manifests().bases[0].1;
        assert_eq!(sorted(base), without_disk(&generated(minor, "w-2")));
    }
}

#[test]
fn a_base_needs_the_real_keys() {
    with_bases("machine: {type: worker}").assert_fails(&["the cluster's keys"]);
    let config = generated(13, "w-1").replacen("token: ", "token: op://vault/", 1);
    with_bases(&config).assert_fails(&["machine.token", "secret manager"]);
}

#[test]
fn an_absent_wipe_is_imported_only_where_it_means_true() {
    for (minor, is_imported) in [(13, false), (14, true)] {
        let original = configured(minor, "w-1", &["machine: {sysctls: {a: b}}"]);
        let lines = original.split_inclusive('\n');
        let config: String = lines.filter(|line| !line.contains("wipe: false")).collect();
        assert_ne!(config, original);
        let patches = json!(import(&[("w-1", config)]).patches()).to_string();
        assert_eq!(
            patches.contains(r#""wipe":{"$patch":"delete"}"#),
            is_imported,
            "{patches}"
        );
    }
}

/// Imports the machines, and builds each again on the derived base.
fn rebuilt(machines: &[(&str, String)]) -> Vec<String> {
    let files = Files::new(&[]);
    for (host, config) in machines {
        std::fs::write(files.path(&format!("{host}.yaml")), config).unwrap();
    }
    let outcome = run(
        Options {
            rendered: Some(&files.path("")),
            bases: true,
            ..options()
        },
        "",
    );
    let manifests = outcome.manifests();
    machines
        .iter()
        .map(|(host, _)| apply(&manifests.bases[0].1, host, &manifests.patches).unwrap())
        .collect()
}

#[test]
fn each_machine_keeps_its_own_endpoint_and_disk() {
    for minor in [13, 14] {
        let own = generated(minor, "w")
            .replace("192.0.2.1:", "192.0.2.9:")
            .replace("sda", "vdb");
        let machines = [
            ("w-1", own),
            ("w-2", generated(minor, "w")),
            ("w-3", generated(minor, "w")),
        ];
        for (new, (_, old)) in rebuilt(&machines).iter().zip(&machines) {
            assert_eq!(sorted(new), sorted(old));
        }
    }
}

#[test]
fn aliases_and_authorizers_keep_their_order() {
    let machines = ["cp-1", "cp-2"].map(|host| {
        let guard = "name: guard\ntype: Webhook\n---\napiVersion: v1alpha1\nkind: KubeAuthorizerConfig\nname: rbac";
        let mut config = generated(14, host).replace("name: rbac", guard);
        for (name, rule) in [("own", host), ("net%d", "any")] {
            writeln!(config, "---\n{{apiVersion: v1alpha1, kind: LinkAliasConfig, name: {name}, selector: {{match: {rule}}}}}").unwrap();
        }
        (host, config)
    });
    for config in rebuilt(&machines) {
        let all = documents(&config).unwrap();
        let names = |kind: &str| {
            all.iter()
                .filter(|own| own.1["kind"] == kind)
                .map(|own| own.1["name"].clone())
                .collect::<Vec<_>>()
        };
        assert_eq!(names("KubeAuthorizerConfig"), ["node", "guard", "rbac"]);
        assert_eq!(names("LinkAliasConfig"), ["own", "net%d"]);
    }
}

#[test]
fn both_modes_find_the_same_credentials_and_name_the_remaining_free_text() {
    for content in [
        r#"{"auths": {"example.test": {"auth": "hidden"}}}"#,
        "client-key-data: hidden",
        "PrivateKey = hidden",
        "Authorization = Basic hidden",
        "DB_PASS=hidden",
        "bgp_peerpass: hidden",
        "MONITOR ups@host 1 admin hidden primary",
        "hidden0123456789abcdefgh",
    ] {
        let fields = [
            &format!(
                "files: [{{path: /var/a, op: create, content: {}}}]",
                json!(content)
            ),
            "env: {TZ: UTC}",
            "pods: [{metadata: {name: vip}}]",
        ];
        let patch = Files::new(&[("a.yaml", &format!("machine: {{{}}}", fields.join(", ")))]);
        for outcome in [
            patch.import("a.yaml"),
            import(&[("w-1", with_fields("w-1", &fields))]),
        ] {
            let manifests = outcome.manifests();
            assert!(
                !json!(manifests.patches).to_string().contains("hidden"),
                "{content}"
            );
            assert_eq!(
                Vec::from_iter(&manifests.plain_text),
                ["machine.env: TZ", "machine.pods: vip"]
            );
        }
    }
}

#[test]
fn a_setting_that_is_too_large_is_named() {
    let more = format!(
        "\ncluster:\n    inlineManifests: [{{name: a, contents: {}}}]\n",
        "a".repeat(300_000)
    );
    import(&[(
        "cp-1",
        generated(13, "cp-1").replacen("\ncluster:\n", &more, 1),
    )])
    .assert_fails(&["cluster.inlineManifests exceeds"]);
}

#[test]
fn the_output_of_talosctl_in_another_place_points_to_rendered() {
    let files = Files::new(&[(
        "a.yaml",
        "{node: a, metadata: {type: MachineConfigs.config.talos.dev}}",
    )]);
    files.import("a.yaml").assert_fails(&["--rendered"]);
    for path in ["", "a.yaml"] {
        run(
            Options {
                against: Some(&files.path(path)),
                ..options()
            },
            "",
        )
        .assert_fails(&["--rendered"]);
    }
}
