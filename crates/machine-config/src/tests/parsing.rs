use ichor_api::MachineRole;

use super::machine::{Machine, allowing, assert_equivalent, document, inline};
use crate::{admit, entries, patch};

#[test]
fn refusals_name_every_path_and_no_value() {
    let fields = [
        "machine: {token: hunter2, type: hunter2, sysctl: {a: hunter2}}\ncluster: {id: hunter2, etcd: {ca: {key: hunter2}}}",
        "machine: {$patch: delete}\ncluster: {etcd: {$patch: delete}, apiServer: {extraArgs: {$patch: delete}}}",
        "machine: {sysctls: {a: [hunter2]}, sysfs: hunter2, nodeLabels: {zone: hunter2 west}, time: {bootTimeout: hunter2}}",
        "cluster: {apiServer: {extraArgs: {client-ca-file: hunter2, etcd_servers: hunter2}}, etcd: {extraArgs: {data-dir: hunter2}}}",
        "machine: {kubelet: {extraConfig: {maxPods: hunter2, featureGates: hunter2}}}",
        "machine: {network: {interfaces: [{interface: a, mtu: hunter2, vip: {$patch: delete}}]}}",
        "machine: {registries: {config: {a: {auth: {password: hunter2}}}}, env: {https_proxy: 'http://a:hunter2@b'}}",
    ];
    let documents = [
        document("LinkConfig", "name: a, mut: hunter2, $$patch: delete"),
        document("NoSuchConfig", "")
            + &document("HostNameConfig", "")
            + &document("LinkConfig", ""),
        document("KubeServiceAccountConfig", "$patch: delete") + &document("SideroLinkConfig", ""),
        document("KubeServiceAccountConfig", "issuer: {privateKey: hunter2}"),
        document("KubeAPIServerConfig", "extraArgs: {etcd-servers: hunter2}"),
    ];
    let texts = fields
        .into_iter()
        .chain(documents.iter().map(String::as_str));
    let mut messages: Vec<_> = texts
        .map(|text| {
            entries(text, &crate::Consent::default())
                .unwrap_err()
                .to_string()
        })
        .collect();
    let image = allowing(
        inline("p", "cluster: {proxy: {image: hunter2}}"),
        "cluster.network.CNI",
    );
    messages.push(admit(&image.patch.spec, true).unwrap_err().to_string());
    assert!(!messages.concat().contains("hunter2"), "{messages:?}");
    insta::assert_snapshot!(messages.join("\n"));
}

#[test]
fn scalars_are_read_by_the_type_of_their_field() {
    let text = "machine: {sysctls: &s {a: 1.10, b: 010, c: no}, sysfs: {<<: *s, b: 0x1f}, time: {disabled: yes}, files: [{permissions: 0644}], kubelet: {extraConfig: {serializeImagePulls: FALSE, a: on}}}\n---\nnull\n";
    let typed = "machine: {sysctls: {a: '1.10', b: '010', c: 'no'}, sysfs: {a: '1.10', b: '0x1f', c: 'no'}, time: {disabled: true}, files: [{permissions: 420}], kubelet: {extraConfig: {serializeImagePulls: false, a: 'on'}}}";
    let mut machine = Machine::new("machine: {}");
    machine.apply(&[inline("p", text)]);
    let untyped = |text| crate::patch_text::documents(text).unwrap().remove(0).1;
    assert_eq!(untyped(&machine.text), untyped(typed));
}

#[test]
fn documents_keep_their_order_and_form() {
    let text = ["z", "a"]
        .map(|name| document("KubeAuthorizerConfig", &format!("name: {name}")))
        .concat()
        + &document("SysctlConfig", "params: {a: b}");
    assert_equivalent(
        &patch(
            &entries(&text, &crate::Consent::default()).unwrap(),
            MachineRole::ControlPlane,
        )
        .unwrap(),
        &text,
    );
    let mut machine = Machine::new("machine: {}");
    machine.apply(&[inline("p", &text)]);
    assert!(machine.text.find("name: z").unwrap() < machine.text.find("name: a").unwrap());
}

#[test]
fn a_block_scalar_has_a_final_line_break_only_if_the_text_does() {
    for (text, expected) in [
        ("|\n  x", "x"),
        (">+\n  x", "x"),
        ("|\n  x\n", "x\n"),
        ("|\n  x\n# note", "x\n"),
        ("|\n  x\nb: c", "x\n"),
    ] {
        let documents = crate::yaml::parse(&format!("a: {text}")).unwrap();
        assert_eq!(
            documents[0].get("a").unwrap().text(),
            Some(expected),
            "{text:?}"
        );
    }
}
