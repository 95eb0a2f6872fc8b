//! Plain patch files.

use ichor_api::MachineRole;
use ichor_import::Options;
use ichor_machine_config::admit;
use ichor_machine_config::patch_text::documents;
use serde_json::json;

use crate::support::{Files, Outcome, options, run};

fn import(text: &str) -> Outcome {
    Files::new(&[("p.yaml", text)]).import("p.yaml")
}

fn import_with_variables(text: &str) -> Outcome {
    let files = Files::new(&[("p.yaml", text), ("env", "schematic=abc")]);
    run(
        Options {
            files: &[files.path("p.yaml")],
            env_files: &[files.path("env")],
            ..options()
        },
        "",
    )
}

#[test]
fn a_placeholder_is_named_and_fails_with_an_env_file() {
    let text =
        "machine:\n  install:\n    image: images.example.test/installer/{{ schematic }}:v1.14.1";
    import_with_variables(text).assert_fails(&["machine.install.image", "--rendered"]);
    for text in [
        text,
        "machine: {install: {image: '${A}'}}",
        "machine: {sysctls: {'${A}': b}}",
    ] {
        let outcome = import(text);
        outcome.manifests();
        assert!(outcome.messages.contains("kept literally"), "{text}");
    }
    let escaped = import_with_variables("machine: {sysctls: {a: '$${A} ${schematic}'}}");
    assert_eq!(
        escaped.patches()[0].1[0]["machine"]["sysctls"]["a"],
        "${A} abc"
    );
}

#[test]
fn a_reference_to_a_secret_is_never_imported_silently() {
    for value in [
        "op://a/hidden",
        "KEY=ref+vault://hidden",
        "ENC[AES256_GCM,data:hidden]",
        "<path:hidden#b>",
    ] {
        let outcome = import(&format!("machine: {{env: {{A: '{value}'}}}}"));
        outcome.assert_fails(&["machine.env.A", "secret manager"]);
        assert!(!outcome.messages.contains("hidden"));
    }
    let embedded =
        import(r#"cluster: {inlineManifests: [{name: a, contents: "a: b\nc: op://d"}]}"#);
    embedded.manifests();
    assert!(embedded.messages.contains("kept literally"));
    assert_eq!(import("machine: {env: {A: 'noop://a'}}").messages, "");
}

#[test]
fn only_a_reference_in_a_firewall_rule_omits_the_default_action() {
    let block = "{apiVersion: v1alpha1, kind: NetworkDefaultActionConfig, ingress: block}";
    let rule = "{apiVersion: v1alpha1, kind: NetworkRuleConfig, name: 'op://a', portSelector: {ports: [80], protocol: tcp}, ingress: [{subnet: 192.0.2.0/24}]}";
    import(&format!("{block}\n---\n{rule}")).assert_fails(&["could block traffic"]);
    let outcome = import(&format!("{block}\n---\nmachine: {{env: {{A: 'op://a'}}}}"));
    outcome.assert_fails(&["machine.env.A"]);
    assert!(!outcome.messages.contains("could block traffic"));
}

#[test]
fn jinja_and_terraform_templates_must_be_rendered_first() {
    for text in [
        "machine:\n  {% if a %}\n  type: worker\n  {% endif %}\n",
        "machine:\n  token: {{ token }}\n",
        "machine:\n  certSANs:\n%{ for a in b ~}\n    - ${a}\n%{ endfor ~}\n",
        "machine:\n  certSANs: [${a}]\n",
    ] {
        import(text).assert_fails(&["must be rendered first", "--rendered"]);
    }
    assert!(!import("machine: [").messages.contains("--rendered"));
}

#[test]
fn component_images_are_left_out() {
    let outcome = import(
        "machine: {kubelet: {image: 'kubelet:{{ version }}'}}\ncluster: {proxy: {image: p, disabled: true}}\n---\n{apiVersion: v1alpha1, kind: KubeSchedulerConfig, image: s}",
    );
    assert_eq!(
        outcome.patches(),
        [(
            json!({"role": "controlplane"}),
            vec![json!({"cluster": {"proxy": {"disabled": true}}})]
        )]
    );
    assert_eq!(
        outcome.left_out,
        "KubeSchedulerConfig.image cluster.proxy.image machine.kubelet.image"
    );
}

#[test]
fn the_type_selects_the_role_and_is_left_out_with_keys_and_tokens() {
    let files = Files::new(&[(
        "p.yaml",
        "machine: {type: worker, token: 'op://a/b', sysctls: {a: b}}",
    )]);
    let outcome = files.import("p.yaml");
    assert_eq!(
        outcome.patches(),
        [(
            json!({"role": "worker"}),
            vec![json!({"machine": {"sysctls": {"a": "b"}}})]
        )]
    );
    assert_eq!(outcome.left_out, "machine.token machine.type");
    let role = Some(MachineRole::ControlPlane);
    run(
        Options {
            files: &[files.path("p.yaml")],
            role,
            ..options()
        },
        "",
    )
    .assert_fails(&["machine.type"]);
    import("machine: {token: {$patch: delete}, sysctls: {a: b}}").assert_fails(&["machine.token"]);
}

#[test]
fn settings_stay_in_their_documents() {
    for text in [
        "{apiVersion: v1alpha1, kind: KubeletConfig, defaultRuntimeSeccompProfileEnabled: true, config: {maxPods: 200}}
---
{apiVersion: v1alpha1, kind: KubeNodeConfig, labels: {rack: left}, nodeIP: {validSubnets: [192.0.2.0/24]}}",
        "{apiVersion: v1alpha1, kind: SysctlConfig, params: {a: b}}\n---\nmachine: {sysctls: {a: c}}",
        "{apiVersion: v1alpha1, kind: SysctlConfig, $patch: delete}",
    ] {
        let expected: Vec<_> = documents(text).unwrap().into_iter().map(|(_, document)| document).collect();
        assert_eq!(import(text).patches()[0].1, expected);
    }
}

#[test]
fn a_document_is_replaced_by_its_older_form() {
    let mounts = json!([{"destination": "/var/lib/a", "type": "bind", "source": "/var/lib/a", "options": ["bind"]}]);
    let deletion = json!({"apiVersion": "v1alpha1", "kind": "KubeletConfig", "$patch": "delete"});
    let fields =
        json!({"machine": {"kubelet": {"image": "kubelet:v1.36.3", "extraMounts": mounts}}});
    let outcome = import(&format!("{deletion}\n---\n{fields}"));
    assert_eq!(
        outcome.patches()[0].1,
        [
            deletion,
            json!({"machine": {"kubelet": {"extraMounts": mounts}}})
        ]
    );
    for patch in &outcome.manifests().patches {
        admit(
            &serde_json::from_value(patch["spec"].clone()).unwrap(),
            true,
        )
        .unwrap();
    }
}

#[test]
fn two_interfaces_with_the_same_selector_change_no_machine() {
    let items = [
        "{deviceSelector: {physical: true}, mtu: 1400}",
        "{deviceSelector: {physical: true}, dhcp: true}",
    ];
    let [a, b] = items.map(|item| format!("machine: {{network: {{interfaces: [{item}]}}}}"));
    let config = format!(
        "machine: {{type: worker, network: {{interfaces: [{}]}}}}",
        items.join(", ")
    );
    let files = Files::new(&[("a.yaml", &a), ("b.yaml", &b), ("all/w-1.yaml", &config)]);
    let (patches, machines) = (
        ["a.yaml", "b.yaml"].map(|name| files.path(name)),
        files.path("all"),
    );
    for options in [
        Options {
            files: &patches,
            against: Some(&machines),
            ..options()
        },
        Options {
            rendered: Some(&machines),
            ..options()
        },
    ] {
        assert_eq!(run(options, "").manifests().checked, Some(1));
    }
}

#[test]
fn a_generator_that_replaces_the_default_labels_deletes_them() {
    let expected = json!({"rack": "a", "node.kubernetes.io/exclude-from-external-load-balancers": {"$patch": "delete"}});
    for text in [
        "[{op: add, path: /machine/nodeLabels, value: {rack: a}}]",
        "{clusterName: demo, nodes: [{hostname: a, controlPlane: true, nodeLabels: {rack: a}}]}",
        "{clusterName: demo, nodes: [], controlPlane: {nodeLabels: {rack: a}}}",
    ] {
        let patches = import(text).patches();
        assert_eq!(patches[0].1[0]["machine"]["nodeLabels"], expected, "{text}");
    }
}

#[test]
fn an_omni_template_finds_its_patches_from_the_working_directory() {
    let template =
        "{kind: Cluster, name: a, patches: [{file: ../../tests/patches/20-list-order.yaml}]}";
    assert!(import(template).patches()[0].1[0]["machine"]["kernel"].is_object());
}

#[test]
fn a_substituted_value_is_secret_unless_it_is_harmless_or_declared_public() {
    let text = "machine: {sysctls: {a: 'x${VALUE}'}}";
    for (value, public, is_secret) in [
        ("dXNlcjpodW50ZXIy", "", true),
        ("hunter2", "OTHER", true),
        ("12345678901234567890", "", true),
        ("hunter2", "VALUE", false),
        ("192.0.2.1", "", false),
        ("2001:db8::/64,192.0.2.0/24", "", false),
        ("9000", "", false),
        ("v1.14.1", "", false),
    ] {
        let files = Files::new(&[("p.yaml", text), ("env", &format!("VALUE={value}"))]);
        let options = Options {
            files: &[files.path("p.yaml")],
            env_files: &[files.path("env")],
            public: &[public.to_owned()],
            ..options()
        };
        let outcome = run(options, "");
        let for_git = json!(outcome.manifests().patches).to_string();
        assert_eq!(for_git.contains(value), !is_secret, "{value}");
        assert_eq!(
            outcome.messages.contains("--public VALUE"),
            is_secret,
            "{value}"
        );
    }
}

#[test]
fn a_public_name_without_effect_is_reported() {
    let text = "machine: {sysctls: {a: '${SSH_KEY}', b: '${ZONE}'}}";
    let files = Files::new(&[("p.yaml", text), ("env", "SSH_KEY=hunter2\nZONE=north")]);
    let options = Options {
        files: &[files.path("p.yaml")],
        env_files: &[files.path("env")],
        public: &["SSH_KEY", "ZONE", "ZOEN"].map(str::to_owned),
        ..options()
    };
    let outcome = run(options, "");
    assert!(
        !json!(outcome.manifests().patches)
            .to_string()
            .contains("hunter2")
    );
    for (start, is_reported) in [
        ("SSH_KEY has no effect, because the variable's name", true),
        ("ZOEN has no effect, because no setting", true),
        ("ZONE", false),
    ] {
        let is_there = outcome.messages.contains(&format!("--public {start}"));
        assert_eq!(is_there, is_reported, "{}", outcome.messages);
    }
}
