//! Random changes to generated configurations: common ones, any field, and deleted defaults.

use ichor_api::MachineRole;
use ichor_machine_config::patch_text::documents;
use ichor_machine_config::read;
use ichor_machine_config::schema::{self, LEGACY};
use rand::prelude::*;
use serde_json::{Value, json};

use crate::merge::generator::{Generator, leaves, text};

/// The start of the address that only one machine has.
pub const OWN_SUBNET: &str = "198.51.100.";

/// Keys and tokens of a generated configuration.
pub const KEYS: [&str; 6] = [
    "/machine/token",
    "/machine/ca/key",
    "/cluster/token",
    "/cluster/secret",
    "/cluster/secretboxEncryptionSecret",
    "/clusterSecret",
];

/// The sections and documents whose `image` comes from the TalosCluster.
pub const IMAGE_OWNERS: [&str; 12] = [
    "install",
    "installer",
    "kubelet",
    "apiServer",
    "controllerManager",
    "scheduler",
    "proxy",
    "KubeletConfig",
    "KubeAPIServerConfig",
    "KubeControllerManagerConfig",
    "KubeSchedulerConfig",
    "KubeProxyConfig",
];

/// Fields and documents that an import leaves to the base, or whose absence means their default.
const OF_THE_BASE: [&str; 12] = [
    "clusterName",
    "controlPlane",
    "KubeClusterConfig",
    "KubeServiceAccountConfig",
    "version",
    "debug",
    "persist",
    "wipe",
    "rbac",
    "apidCheckExtKeyUsage",
    "disablePodSecurityPolicy",
    "image",
];

/// What public repositories change. Talos rejects those that do not suit the version or role.
const COMMON: [&str; 23] = [
    "{apiVersion: v1alpha1, kind: LinkAliasConfig, name: own, selector: {match: 'link.driver == \"HOST\"'}}\n---\n{apiVersion: v1alpha1, kind: LinkAliasConfig, name: 'net%d', selector: {match: link.type == 1}}",
    "{apiVersion: v1alpha1, kind: KubeAuthorizerConfig, name: node, $patch: delete}",
    "{apiVersion: v1alpha1, kind: KubeAuthorizerConfig, name: node, type: Node}",
    "machine: {sysctls: {vm.swappiness: '7'}}",
    "{apiVersion: v1alpha1, kind: SysctlConfig, params: {vm.max_map_count: '262144'}}",
    "machine: {nodeLabels: {firmware: '1.10'}}",
    "{apiVersion: v1alpha1, kind: KubeNodeConfig, labels: {rack: HOST}}",
    "machine: {certSANs: [a.example.test, OWN]}",
    "machine: {kubelet: {extraConfig: {maxPods: 200}}}",
    "cluster: {apiServer: {extraArgs: {v: '2'}}}",
    "{apiVersion: v1alpha1, kind: LinkConfig, name: eth0, addresses: [{address: OWN/24}]}",
    "machine: {network: {interfaces: [{deviceSelector: {physical: true}, addresses: [OWN/24]}]}}",
    "{apiVersion: v1alpha1, kind: HostnameConfig, auto: 'off', hostname: HOST}",
    "machine: {network: {hostname: HOST}}\n---\n{apiVersion: v1alpha1, kind: HostnameConfig, $patch: delete}",
    "machine: {install: {disk: {$patch: delete}, diskSelector: {serial: HOST}}}",
    "cluster: {proxy: {disabled: true}, network: {cni: {name: none}, podSubnets: [10.42.0.0/16]}}",
    "cluster: {apiServer: {admissionControl: {$patch: delete}}}",
    "{apiVersion: v1alpha1, kind: KubeFlannelCNIConfig, $patch: delete}",
    "{apiVersion: v1alpha1, kind: KubeAdmissionControlConfig, name: PodSecurity, configuration: {exemptions: {namespaces: [storage]}}}",
    "{apiVersion: v1alpha1, kind: RegistryAuthConfig, name: example.test, username: a, password: b}",
    "{apiVersion: v1alpha1, kind: KubeletConfig, $patch: delete}\n---\nmachine: {kubelet: {image: 'ghcr.io/siderolabs/kubelet:v1.36.3', extraMounts: [{destination: /var/a, type: bind, source: /var/a, options: [bind]}]}}",
    "machine: {kubelet: {$patch: delete}}\n---\n{apiVersion: v1alpha1, kind: KubeletConfig, image: 'ghcr.io/siderolabs/kubelet:v1.36.3', config: {maxPods: 150}}",
    "{apiVersion: v1alpha1, kind: KubeNodeConfig, $patch: delete}\n---\nmachine: {nodeLabels: {rack: a}}",
];

/// Patches, each with a bit for every machine that receives it.
pub struct Changes(Vec<(u8, String)>);

impl Changes {
    pub fn new(seed: u64, generated: &str) -> Self {
        let mut generator = Generator::new(seed, 0.1);
        let is_usable = |patch: &String| read(patch).is_ok_and(|(_, refused)| refused.is_empty());
        let (fields, excluded): (Vec<_>, Vec<_>) = leaves(schema::newest_tested(), &[])
            .into_iter()
            .partition(|path| !path.iter().any(|key| OF_THE_BASE.contains(key)));
        generator.excluded = excluded;
        let mut patches = Vec::new();
        for _ in 0..10 {
            let focus = fields.choose(&mut generator.random).unwrap();
            patches.push(text(&generator.document(focus)));
        }
        let (random, defaults) = (&mut generator.random, documents(generated).unwrap());
        for index in 0..4 {
            // The main document has about half of the defaults.
            let candidates = if index < 2 { &defaults[..1] } else { &defaults };
            let (_, document) = candidates.choose(random).unwrap();
            patches.extend(delete_from(document, random));
        }
        patches.retain(is_usable);
        let common = COMMON.iter().filter(|_| random.random_bool(0.4));
        patches.splice(..0, common.map(|patch| (*patch).to_owned()));
        // A patch reaches all machines, one role or a random set.
        let each = patches.into_iter().map(|patch| {
            let masks = [15, 15, 3, 12, random.random_range(0..16)];
            (*masks.choose(random).unwrap(), patch)
        });
        Self(each.collect())
    }

    /// The patches of the machine with this number and name. An import leaves out what a role does not use.
    pub fn of(&self, index: usize, name: &str, role: MachineRole) -> Vec<String> {
        let is_used = |patch: &str| {
            read(patch)
                .unwrap()
                .0
                .keys()
                .all(|entry| entry.applies_to(role))
        };
        let own = self
            .0
            .iter()
            .filter(|(mask, patch)| mask >> index & 1 == 1 && is_used(patch));
        let address = format!("{OWN_SUBNET}{}", index + 1);
        own.map(|(_, patch)| patch.replace("HOST", name).replace("OWN", &address))
            .collect()
    }
}

/// A patch that deletes `document` or a random value in it.
fn delete_from(document: &Value, random: &mut StdRng) -> Option<String> {
    let kind = document["kind"].as_str().unwrap_or(LEGACY);
    let mut patch = json!({});
    for key in ["apiVersion", "kind", "name"] {
        if let Some(value) = document.get(key) {
            patch[key] = value.clone();
        }
    }
    let (mut value, mut place, mut path) = (document, &mut patch, vec![kind]);
    while let Some(fields) = value.as_object()
        && ((kind == LEGACY && path.len() < 3) || random.random_bool(0.7))
    {
        let settings = fields.iter().filter(|(key, _)| {
            !["apiVersion", "kind", "name", "version", "debug", "persist"].contains(&key.as_str())
        });
        let (key, next) = settings.choose(random)?;
        (value, place) = (next, &mut place[key]);
        path.push(key);
    }
    place["$patch"] = "delete".into();
    let is_empty = *value == json!([]) || *value == json!({});
    let is_setting = !is_empty && !path.iter().any(|key| OF_THE_BASE.contains(key));
    is_setting.then(|| patch.to_string())
}
