//! Moving a component between its section and its document, and the merge of interfaces.

use ichor_api::config_record::HeldReason;
use ichor_api::machine::EntryState;
use serde_json::json;

use super::examples::read;
use super::machine::{Machine, adopting, allowing, assert_equivalent, document, object};
use crate::Effect::Tried;
use crate::forms::{Component, conflicts, predict};
use crate::{ParsedPatch, validate, wanted};

const MOUNT: &str =
    "machine: {kubelet: {extraMounts: [{destination: /var/a, type: bind, source: /var/a}]}}";
const NO_SECTION: &str = "machine: {kubelet: {$patch: delete}}";

/// A patch that accepts every loss of its move.
fn inline(name: &str, text: &str) -> ParsedPatch {
    let sections = Component::ALL.map(|component| component.section);
    sections
        .into_iter()
        .fold(super::machine::inline(name, text), allowing)
}

/// The documents without which the API server does not start from its document.
fn companions() -> String {
    document("KubeAuthenticationConfig", "configuration: {jwt: []}")
        + &document("KubeAuthorizerConfig", "name: rbac, type: RBAC")
}

fn generated(version: &str) -> Machine {
    Machine::new(&read(&format!(
        "support/fake-talos/src/config/{version}-controlplane"
    )))
}

fn to_section() -> String {
    MOUNT.to_owned() + &document("KubeletConfig", "$patch: delete")
}

#[test]
fn every_component_moves_in_one_request_and_back_with_its_current_image() {
    for component in Component::ALL {
        let (top, name) = component.section.split_once('.').unwrap();
        let section = |value: &str| format!("{top}: {{{name}: {{{value}}}}}");
        let own = if name == "proxy" {
            "mode: ipvs"
        } else {
            "extraArgs: {v: '2'}"
        };
        let more = if name == "apiServer" {
            companions()
        } else {
            String::new()
        };
        let moves = [
            (
                "v1.13",
                section("$patch: delete") + &document(component.kind, own) + &more,
            ),
            (
                "v1.14",
                section(own) + &document(component.kind, "$patch: delete"),
            ),
        ];
        for ((version, text), manages) in moves.iter().flat_map(|own| [(own, false), (own, true)]) {
            let mut machine = generated(version);
            machine.manages_kubernetes = manages;
            let (original, patches) = (machine.text.clone(), [inline("p", text)]);
            let sent = machine.apply(&patches);
            assert!(
                sent.len() == 1 && (name == "proxy" || sent == [Tried]),
                "{text}: {sent:?} {:?}",
                machine.held
            );
            validate(&machine.text, "v1.14.1").unwrap();
            let has_document = machine.text.contains(component.kind);
            assert_eq!(has_document, *version == "v1.13", "{}", machine.text);
            assert_eq!(
                machine.text.matches(":v1.36.3").count(),
                5,
                "{}",
                machine.text
            );

            machine.edit(":v1.36.3", ":v1.37.0");
            assert_eq!(machine.apply(&patches), []);
            assert!(
                machine
                    .states()
                    .iter()
                    .all(|state| *state == EntryState::Applied)
            );
            assert_eq!(machine.apply(&[]).len(), 1, "{text}");
            machine.assert_restores(&original.replace(":v1.36.3", ":v1.37.0"));
        }
    }
}

#[test]
fn a_restored_proxy_document_takes_the_image_of_the_section_that_remained() {
    let proxy = |text| document("KubeProxyConfig", text);
    let original = generated("v1.13").text;
    let mut machine = Machine::new(&(original.clone() + &proxy("image: kube-proxy:v1.35.0")));
    machine.apply(&[inline("p", &proxy("$patch: delete"))]);
    assert_equivalent(&machine.text, &original);
    machine.assert_restores(&(original + &proxy("image: registry.k8s.io/kube-proxy:v1.36.3")));
}

#[test]
fn a_restored_proxy_section_takes_the_image_of_the_document_that_remained() {
    let both = generated("v1.13").text + &document("KubeProxyConfig", "image: kube-proxy:v1.35.0");
    let mut machine = Machine::new(&both);
    machine.apply(&[inline("p", "cluster: {proxy: {$patch: delete}}")]);
    assert!(!machine.text.contains("kube-proxy:v1.36.3"));
    machine
        .assert_restores(&both.replace("registry.k8s.io/kube-proxy:v1.36.3", "kube-proxy:v1.35.0"));
}

#[test]
fn a_patch_can_set_the_image_of_the_new_form() {
    let mut machine = generated("v1.14");
    let text = to_section().replace("extraMounts", "image: kubelet:v1.36.4, extraMounts");
    assert_eq!(machine.apply(&[inline("p", &text)]), [Tried]);
    assert_eq!(machine.get("machine.kubelet.image", ""), "kubelet:v1.36.4");
    assert_eq!(
        machine.get("machine.kubelet.extraMounts", "")[0]["source"],
        "/var/a"
    );
    assert!(!machine.text.contains("KubeletConfig"));
}

#[test]
fn a_deletion_removes_the_earlier_values_of_its_own_form_only() {
    let field = "machine: {kubelet: {extraConfig: {maxPods: 200}}}";
    let in_document = document("KubeletConfig", "config: {podsPerCore: 20}");
    let to_document = NO_SECTION.to_owned() + &document("KubeletConfig", "");
    for (version, text, kept) in [
        ("v1.14", to_section(), json!({"maxPods": 200})),
        ("v1.13", to_document, json!({"podsPerCore": 20})),
    ] {
        let mut machine = generated(version);
        let mut patches = vec![inline("a", field), inline("b", &in_document)];
        machine.apply(&patches);
        patches.push(inline("c", &text));
        assert_eq!(machine.apply(&patches), [Tried]);
        assert_eq!(machine.get("machine.kubelet.extraConfig", ""), kept);
        validate(&machine.text, "v1.14.1").unwrap();
    }
}

#[test]
fn a_move_is_held_as_a_whole() {
    let text = NO_SECTION.to_owned() + &document("KubeletConfig", "clusterDNS: [10.96.0.10]");
    let mut older = generated("v1.13");
    older.version = "v1.13.4";
    let mut protected = generated("v1.13");
    protected.edit(
        "    kubelet:\n",
        "    kubelet:\n        extraArgs: {cert-dir: /a}\n",
    );
    for (mut machine, reason) in [
        (older, HeldReason::NeedsUpgrade),
        (protected, HeldReason::Unsupported),
    ] {
        assert_eq!(machine.apply(&[inline("p", &text)]), []);
        assert_eq!(machine.held(), [reason; 2]);
    }
}

#[test]
fn a_machine_that_has_the_new_form_keeps_its_own_values() {
    let mut machine = generated("v1.13");
    let text = to_section().replace("extraMounts", "extraConfig: {maxPods: 200}, extraMounts");
    assert_eq!(machine.apply(&[inline("p", &text)]), [Tried]);

    let mut machine = generated("v1.13");
    machine.edit(
        "    kubelet:\n",
        "    kubelet:\n        extraConfig: {podsPerCore: 9}\n",
    );
    assert_eq!(machine.apply(&[inline("p", &text)]), []);
    assert!(
        machine.held[0].message.contains("other form"),
        "{:?}",
        machine.held
    );
}

#[test]
fn labels_change_beside_the_deletion_of_a_document_that_the_machine_lacks() {
    let mut machine = Machine::new("machine: {nodeLabels: {a: b}}\n");
    let deletion = document("KubeNodeConfig", "$patch: delete");
    let text = "machine: {nodeLabels: {a: b, c: d}}".to_owned() + &deletion;
    machine.apply(&[inline("p", &text)]);
    assert_eq!(
        machine.get("machine.nodeLabels", ""),
        json!({"a": "b", "c": "d"})
    );
}

#[test]
fn conflicts_are_predicted_from_the_patches() {
    let dns = document("KubeletConfig", "clusterDNS: [10.96.0.10]");
    let counts = |texts: &[&str]| {
        let patches: Vec<_> = texts.iter().map(|text| inline("p", text)).collect();
        let found = predict(&wanted(&patches, &object()), Some("v1.14.1"));
        [
            found.certain,
            found.if_generated_earlier,
            found.if_generated_now,
        ]
        .map(|all| all.len())
    };
    assert_eq!(counts(&[MOUNT, &dns])[0], 1);
    assert_eq!(counts(&[&dns]), [0, 1, 0]);
    assert_eq!(counts(&[MOUNT]), [0, 0, 1]);
    assert_eq!(counts(&[&to_section()]), [0; 3]);
    assert_eq!(counts(&[NO_SECTION, &dns]), [0; 3]);
    assert_eq!(
        counts(&["machine: {kubelet: {extraConfig: {maxPods: 200}}}"]),
        [0; 3]
    );

    let mut machine = generated("v1.13");
    machine.apply(&[inline("p", &dns)]);
    assert_eq!(conflicts(&machine.text)[0].other.map, "machine.kubelet");
}

fn interfaces(items: &[&str]) -> String {
    let items = items
        .iter()
        .map(|item| format!("{{deviceSelector: {{physical: true}}, {item}}}"));
    format!(
        "machine: {{network: {{interfaces: [{}]}}}}\n",
        items.collect::<Vec<_>>().join(", ")
    )
}

fn two_interfaces(make: fn(&str, &str) -> ParsedPatch) -> [ParsedPatch; 2] {
    [
        make("a", &interfaces(&["mtu: 1400"])),
        make("b", &interfaces(&["dhcp: true"])),
    ]
}

#[test]
fn interfaces_that_select_physical_links_are_not_merged() {
    let both = interfaces(&["mtu: 1400", "dhcp: true"]);
    assert_eq!(Machine::new(&both).apply(&two_interfaces(adopting)), []);
    let mut machine = Machine::new("machine: {}\n");
    assert_eq!(machine.apply(&two_interfaces(inline)), [Tried]);
    assert_equivalent(&machine.text, &both);
}

#[test]
fn interfaces_that_the_previous_release_merged_stay_merged_until_a_patch_changes() {
    let mut machine = Machine::new("machine: {}\n");
    let mut patches = two_interfaces(inline);
    machine.apply(&patches);
    machine.text = interfaces(&["mtu: 1400, dhcp: true"]);
    machine.active.clone_from(&machine.text);
    assert_eq!(machine.apply(&patches), []);
    assert_eq!(machine.states(), [EntryState::Applied]);
    patches[0] = inline("a", &interfaces(&["mtu: 9000"]));
    assert_eq!(machine.apply(&patches), [Tried]);
    assert_equivalent(&machine.text, &interfaces(&["mtu: 9000", "dhcp: true"]));
}

#[test]
fn only_a_name_server_with_an_address_conflicts_with_the_resolver_document() {
    let counts = ["dns.example", "dns.example, 192.0.2.1", "'fe80::1%eth0'"].map(|servers| {
        let main = format!("version: v1alpha1\nmachine: {{network: {{nameservers: [{servers}]}}}}");
        conflicts(&(main + &document("ResolverConfig", ""))).len()
    });
    assert_eq!(counts, [0, 1, 1]);
}

#[test]
fn a_move_names_the_values_of_other_patches_whether_or_not_they_are_applied() {
    use super::machine::inline;
    let text = NO_SECTION.to_owned()
        + &document("KubeletConfig", "defaultRuntimeSeccompProfileEnabled: true");
    let mut patches = vec![inline("a", MOUNT), inline("b", &text)];
    for is_applied in [false, true] {
        let mut machine = generated("v1.13");
        machine.apply(&patches[..usize::from(is_applied)]);
        assert_eq!(machine.apply(&patches), []);
        let message = &machine.held[0].message;
        assert!(
            message.contains("would drop machine.kubelet.extraMounts. "),
            "{message}"
        );
    }
    let loss = crate::forms::predicted_loss(&patches[1], &patches, &object());
    assert!(
        loss.unwrap()
            .to_string()
            .contains("would drop machine.kubelet.extraMounts. ")
    );
    patches[1].patch.spec.allow = vec!["machine.kubelet.extraMounts".to_owned()];
    crate::admit(&patches[1].patch.spec, false).unwrap();
    assert_eq!(generated("v1.13").apply(&patches), [Tried]);
}

#[test]
fn a_node_document_must_keep_the_role_of_a_control_plane() {
    let role = "node-role.kubernetes.io/control-plane";
    for (fields, sent) in [
        ("taints: {a: 'b:NoSchedule'}".to_owned(), 0),
        (
            format!("labels: {{{role}: ''}}, taints: {{{role}: NoSchedule}}"),
            2,
        ),
    ] {
        let mut machine = generated("v1.13");
        let patch = super::machine::inline("p", &document("KubeNodeConfig", &fields));
        assert_eq!(machine.apply(&[patch]).len(), sent, "{:?}", machine.held);
        let held = &machine.held;
        assert!(
            held.iter().all(|held| held.message.contains(role)),
            "{held:?}"
        );
    }
}

#[test]
fn deleting_a_component_names_no_guard() {
    let patch = inline("p", "cluster: {apiServer: {$patch: delete}}");
    let previews = patch
        .entries
        .unwrap()
        .preview(ichor_api::MachineRole::ControlPlane, None);
    assert!(previews.iter().all(|preview| preview.guards.is_empty()));
}
