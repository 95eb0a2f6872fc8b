//! The patches in `tests/patches`, on configurations that Talos generated. Each file states its
//! expected result. The plugin's and the agent's tests cover the files about import and rollouts.

use ichor_api::MachineRole;
use ichor_api::config_record::HeldReason;
use ichor_api::machine::EntryState;
use serde_json::json;

use super::machine::{Machine, adopting, allowing, inline};
use crate::Effect::{AtBoot, Live, Tried};
use crate::{Class, admit, entries, risk, validate};

pub(super) fn read(path: &str) -> String {
    std::fs::read_to_string(format!(
        "{}/../../tests/{path}.yaml",
        env!("CARGO_MANIFEST_DIR")
    ))
    .unwrap()
}

/// A patch, and a control plane of the Talos version that the patch names.
fn example(name: &str) -> (String, Machine) {
    let text = read(&format!("patches/{name}"));
    let version = if text.contains("(Talos 1.14)") {
        "v1.14"
    } else {
        "v1.13"
    };
    let mut machine = Machine::new(&read(&format!(
        "support/fake-talos/src/config/{version}-controlplane"
    )));
    machine.version = version;
    (text, machine)
}

/// Puts a value on the machine that Ichor does not own.
fn preset(machine: &mut Machine, text: &str) {
    machine.apply(&[inline("setup", text)]);
    machine.record.clear();
}

#[test]
fn each_example_has_its_effect_and_is_undone() {
    let label = "node.kubernetes.io/exclude-from-external-load-balancers";
    let file = json!({
        "op": "create", "path": "/etc/cri/conf.d/20-customization.part", "permissions": 0o644,
        "content": "[plugins.\"io.containerd.cri.v1.images\"]\n  max_concurrent_downloads = 7\n",
    });
    let access = json!({"enabled": true, "allowedRoles": ["os:reader"], "allowedKubernetesNamespaces": ["inventory"]});
    #[rustfmt::skip]
    let cases = [
        ("01-machine-files", AtBoot, "machine.files", "", "", json!([file])),
        ("02-kubelet-node-ip", Tried, "machine.kubelet.nodeIP", "", "/validSubnets", json!(["192.0.2.0/24"])),
        ("03-proxy-disabled", Live, "cluster.proxy", "", "/disabled", json!(true)),
        ("04-cni-none", Live, "cluster.network", "", "/cni/name", json!("none")),
        ("04-cni-none", Live, "cluster.network", "", "/podSubnets", json!(["10.244.0.0/16"])),
        ("05-talos-api-access", Tried, "machine.features.kubernetesTalosAPIAccess", "", "", access),
        ("06-etcd-subnets", AtBoot, "cluster.etcd.advertisedSubnets", "", "", json!(["192.0.2.0/24"])),
        ("07-time-servers", Tried, "machine.time", "", "/servers", json!(["time-b.example.test", "time-a.example.test"])),
        ("08-interfaces", Tried, "machine.network.interfaces", "", "/0/mtu", json!(8800)),
        ("09-install", Live, "machine.install", "", "/image", json!("registry.example.test/installer:v1.13.4")),
        ("10-delete-key", Live, "machine.nodeLabels", label, "", json!(null)),
        ("11-delete-document", Live, "KubeFlannelCNIConfig", "", "", json!(null)),
        ("13-alias", Live, "machine.sysctls", "net.core.rmem_max", "", json!("6291456")),
        ("13-alias", Live, "machine.sysctls", "net.core.wmem_max", "", json!("6291456")),
        ("14-kubelet-field", Tried, "machine.kubelet.extraConfig", "crashLoopBackOff", "/maxContainerRestartPeriod", json!("45s")),
        ("15-argument-list", Tried, "cluster.apiServer.extraArgs", "oidc-required-claim", "", json!(["team=platform", "tier=staff"])),
        ("16-control-plane-label", Live, "machine.nodeLabels", "node-role.kubernetes.io/storage", "", json!("")),
        ("17-system-volume", Live, "VolumeConfig", "EPHEMERAL", "/provisioning/maxSize", json!("70GiB")),
        ("18-extra-manifests", Live, "cluster.extraManifests", "", "", json!(["https://manifests.example.test/approver.yaml"])),
        ("19-on-is-a-word", Tried, "BondConfig", "bond7", "/adLACPActive", json!("on")),
        ("20-list-order", Live, "machine.kernel.modules", "", "", json!([{"name": "vfio_pci"}, {"name": "amdgpu"}])),
    ];
    for (name, effect, map, key, pointer, expected) in cases {
        let (text, mut machine) = example(name);
        let original = machine.text.clone();
        let preview = entries(&text, &crate::Consent::default())
            .unwrap()
            .preview(MachineRole::ControlPlane, Some(machine.version))
            .remove(0);
        assert_eq!(preview.risk.class.effect(), effect, "{name}");
        assert_eq!(
            !preview.guards.is_empty(),
            ["04", "06", "11"].contains(&&name[..2]),
            "{name}"
        );
        let mut patch = inline("p", &text);
        for guard in &preview.guards {
            assert_eq!(machine.apply(std::slice::from_ref(&patch)), [], "{name}");
            assert_eq!(machine.held(), [HeldReason::Guarded], "{name}");
            patch = allowing(patch, guard);
        }
        let patches = [patch];
        assert_eq!(machine.apply(&patches), [effect], "{name}");
        assert_eq!(
            machine.get(map, key).pointer(pointer),
            Some(&expected),
            "{name}"
        );
        assert_eq!(
            machine.states().contains(&EntryState::Staged),
            effect == AtBoot,
            "{name}"
        );
        machine.reboot(&patches);
        assert!(
            machine
                .states()
                .iter()
                .all(|state| *state == EntryState::Applied),
            "{name}"
        );

        // A machine that already has the value needs neither a change nor spec.allow.
        for patch in [inline("p", &text), adopting("p", &text)] {
            let mut other = Machine::new(&machine.text);
            assert_eq!(
                (other.apply(&[patch]), other.held()),
                (vec![], vec![]),
                "{name}"
            );
            assert_eq!(other.states(), machine.states(), "{name}");
            other.assert_restores(&machine.text);
        }
        machine.assert_restores(&original);
    }
}

#[test]
fn an_interface_is_merged_into_the_item_with_its_name() {
    let (text, mut machine) = example("08-interfaces");
    preset(
        &mut machine,
        "machine: {network: {interfaces: [{interface: eth1, dhcp: true}]}}",
    );
    machine.apply(&[inline("p", &text)]);
    assert_eq!(
        machine.get("machine.network.interfaces", ""),
        json!([{"interface": "eth1", "dhcp": true, "mtu": 8800}])
    );
}

#[test]
fn installation_settings_have_a_note() {
    for risk in [
        risk("machine.install", "", None),
        risk("VolumeConfig", "EPHEMERAL", None),
    ] {
        assert!(risk.class == Class::Install && !risk.note.is_empty());
    }
}

#[test]
fn a_role_label_is_sent_only_to_control_planes() {
    let (text, mut machine) = example("16-control-plane-label");
    let mut spec = super::patch("p", 0, &text).patch.spec;
    spec.target.role = Some(MachineRole::Worker);
    admit(&spec, false).unwrap();
    assert_eq!(machine.apply(&[inline("p", &text)]), [Live]);
    let (_, mut worker) = example("16-control-plane-label");
    worker.object.spec.role = MachineRole::Worker;
    assert_eq!(worker.apply(&[inline("p", &text)]), []);
    assert_eq!(worker.states(), [EntryState::Applied]);
}

#[test]
fn a_document_without_fields_is_created() {
    let (text, mut machine) = example("22-document-without-fields");
    preset(&mut machine, &format!("{text}$patch: delete\n"));
    assert_eq!(machine.apply(&[inline("p", &text)]), [Live]);
    assert_eq!(machine.get("KubeCoreDNSConfig", ""), json!({}));
    assert!(validate(&text, "v1.14.1").is_ok() && validate(&text, "v1.13.4").is_err());
}

#[test]
fn editing_an_adopted_item_replaces_it() {
    let (text, mut machine) = example("23-edit-after-import");
    preset(&mut machine, &text);
    assert_eq!(machine.apply(&[adopting("p", &text)]), []);
    assert_eq!(
        machine.apply(&[adopting("p", &text.replace(".53", ".54"))]),
        [Tried]
    );
    assert_eq!(
        machine.get("ResolverConfig", "")["nameservers"],
        json!([{"address": "192.0.2.54"}])
    );
}
