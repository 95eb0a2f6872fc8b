//! Lists the settings that are in effect in a configuration, by their v1alpha1 paths, whichever form
//! the configuration uses. `make talos-api` compares the result with Talos' library.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use crate::config::{Config, leaves};
use crate::entry::is_within;
use crate::network::items;
use crate::risk::{covers, table::IMAGES};
use crate::schema::{self, LEGACY, Shape, Type};

const ADMISSION: &str = "cluster.apiServer.admissionControl";
const AUDIT: &str = "cluster.apiServer.auditPolicy";
const AUTHORIZERS: &str = "cluster.apiServer.authorizationConfig";
const FLANNEL: &str = "cluster.network.cni.flannel";
const SCHEDULING: &str = "cluster.allowSchedulingOnControlPlanes";
const ROLE: &str = "node-role.kubernetes.io/control-plane";

/// On each line, a kind with a path, and the v1alpha1 path of the same setting. The longest match wins.
const COUNTERPARTS: &str = "\
    CRIBaseRuntimeSpecConfig.overrides machine.baseRuntimeSpecOverrides
    DiscoveryServiceConfig.endpoint cluster.discovery.registries.service.endpoint
    ImageCacheConfig.local.enabled machine.features.imageCache.localEnabled
    KubeAPIServerConfig cluster.apiServer
    KubeAPIServerConfig.apiPort cluster.controlPlane.localAPIServerPort
    KubeAPIServerConfig.certExtraSANs cluster.apiServer.certSANs
    KubeAuditPolicyConfig.configuration cluster.apiServer.auditPolicy
    KubeControllerManagerConfig cluster.controllerManager
    KubeControllerManagerConfig.enabled machine.controlPlane.controllerManager.disabled
    KubeCoreDNSConfig cluster.coreDNS
    KubeCoreDNSConfig.enabled cluster.coreDNS.disabled
    KubeCredentialProviderConfig.configuration machine.kubelet.credentialProviderConfig
    KubeExternalManifestConfig.url cluster.network.cni.urls
    KubeFlannelCNIConfig cluster.network.cni.flannel
    KubeNetworkConfig cluster.network
    KubeNodeConfig.annotations machine.nodeAnnotations
    KubeNodeConfig.labels machine.nodeLabels
    KubeNodeConfig.nodeIP machine.kubelet.nodeIP
    KubeNodeConfig.registerWithFQDN machine.kubelet.registerWithFQDN
    KubeNodeConfig.skipNodeRegistration machine.kubelet.skipNodeRegistration
    KubeNodeConfig.taints machine.nodeTaints
    KubePrismConfig machine.features.kubePrism
    KubeProxyConfig cluster.proxy
    KubeProxyConfig.enabled cluster.proxy.disabled
    KubeSchedulerConfig cluster.scheduler
    KubeSchedulerConfig.enabled machine.controlPlane.scheduler.disabled
    KubeSpanConfig machine.network.kubespan
    KubeTalosAPIAccessConfig machine.features.kubernetesTalosAPIAccess
    KubeletConfig machine.kubelet
    KubeletConfig.config machine.kubelet.extraConfig
    ResolverConfig.hostDNS machine.features.hostDNS
    ResolverConfig.nameservers machine.network.nameservers
    ResolverConfig.searchDomains.disableDefault machine.network.disableSearchDomain
    ResolverConfig.searchDomains.domains machine.network.searchDomains
    TimeSyncConfig.bootTimeout machine.time.bootTimeout
    TimeSyncConfig.enabled machine.time.disabled
    TimeSyncConfig.ntp.servers machine.time.servers
    TimeSyncConfig.ptp.devices machine.time.servers
    UnattendedInstallConfig.installer.image machine.install.image
    UnattendedInstallConfig.provisioning.diskSelector.match machine.install.disk
    UnattendedInstallConfig.provisioning.wipe machine.install.wipe";

/// The settings that a document turns on by existing.
const IMPLIED: [(&str, &str); 6] = [
    ("DiscoveryServiceConfig", "cluster.discovery.enabled"),
    ("KubeFlannelCNIConfig", FLANNEL),
    ("KubePrismConfig", "machine.features.kubePrism.enabled"),
    (
        "KubeTalosAPIAccessConfig",
        "machine.features.kubernetesTalosAPIAccess.enabled",
    ),
    ("KubeletConfig", "machine.kubelet.disableManifestsDirectory"),
    (
        "UnattendedInstallConfig",
        "machine.install.grubUseUKICmdline",
    ),
];

/// The values that Talos also supplies without the setting.
const DEFAULTS: [(&str, &str); 6] = [
    (
        "cluster.apiServer.auditPolicy.rules",
        r#"[{"level":"Metadata"}]"#,
    ),
    ("cluster.apiServer.startupProbes", "true"),
    ("cluster.controlPlane.localAPIServerPort", "6443"),
    (
        "cluster.discovery.registries.service.endpoint",
        r#""https://discovery.talos.dev/""#,
    ),
    ("cluster.network.cni.flannel.backendType", r#""vxlan""#),
    ("machine.features.kubePrism.port", "7445"),
];

/// Paths without an effect, guarded paths that both forms require, and paths that are read separately.
const SKIPPED: &str = "cluster.allowSchedulingOnControlPlanes cluster.allowSchedulingOnMasters \
    cluster.apiServer.admissionControl cluster.apiServer.authorizationConfig \
    cluster.apiServer.auditPolicy.apiVersion cluster.apiServer.auditPolicy.kind \
    cluster.apiServer.disablePodSecurityPolicy cluster.clusterName cluster.controlPlane.endpoint \
    cluster.discovery.registries.kubernetes cluster.network.cni.name machine.features.stableHostname \
    machine.network.hostname machine.systemDiskEncryption";

fn counterparts() -> impl Iterator<Item = (&'static str, &'static str)> {
    COUNTERPARTS
        .lines()
        .filter_map(|line| line.trim().split_once(' '))
}

/// The v1alpha1 paths that documents of `kind` replace.
pub(super) fn replaced_by(kind: &str) -> impl Iterator<Item = &'static str> {
    let rows = counterparts().filter(move |(path, _)| is_within(path, kind));
    let authorizers = (kind == "KubeAuthorizerConfig").then_some(AUTHORIZERS);
    rows.map(|(_, field)| field).chain(authorizers)
}

/// The v1alpha1 path of `path`, which starts with a kind.
fn field_of(path: &str) -> Option<String> {
    if is_within(path, "v1alpha1.machine.install.diskSelector") {
        return Some("machine.install.disk".to_owned());
    }
    let rows = counterparts().chain([(LEGACY, "")]);
    let rows = rows.filter(|(prefix, _)| is_within(path, prefix));
    let (prefix, field) = rows.max_by_key(|(prefix, _)| prefix.len())?;
    let whole = format!("{field}{}", &path[prefix.len()..]);
    Some(whole.trim_start_matches('.').to_owned())
}

/// Adds each setting in `value`, which is at `path`. A list is one setting.
fn collect(ty: &Type, path: &str, value: &Value, found: &mut Vec<(String, Value)>) {
    if let Value::Object(fields) = value {
        for (key, value) in fields {
            collect(ty.child(key), &format!("{path}.{key}"), value, found);
        }
    } else if let Some(field) = field_of(path) {
        let is_inverted = field.ends_with(".disabled") && path.ends_with(".enabled");
        let is_set = match value {
            Value::Bool(is_on) if ty.shape == Shape::Bool => *is_on != is_inverted,
            Value::Array(list) => !list.is_empty(),
            other => !other.is_null(),
        };
        found.extend(is_set.then(|| (field, value.clone())));
    }
}

/// The settings of a configuration that differ from what Talos does without them.
pub(super) struct Settings {
    paths: BTreeSet<String>,
    /// The settings that are written out, with their values.
    values: Vec<(String, Value)>,
}

impl Settings {
    /// The settings that `new` lacks, and the lists of which `new` lacks an item. Another value is no loss.
    pub fn lost_in<'s>(&'s self, new: &'s Self) -> BTreeSet<&'s String> {
        let lists = self.values.iter().filter(|(_, value)| value.is_array());
        // The two forms often wrap the same scalars differently.
        let shortened = lists.filter(|(path, list)| {
            let kept = new.values.iter().filter(|(other, _)| other == path);
            let kept: Vec<_> = kept.flat_map(|(_, value)| leaves(value)).collect();
            leaves(list).iter().any(|item| !kept.contains(item))
        });
        let missing = self.paths.difference(&new.paths);
        missing.chain(shortened.map(|(path, _)| path)).collect()
    }
}

/// Whether `path` is an argument of the API server for which `config` has the document that Talos requires instead.
pub(super) fn has_replacement(config: &Config, path: &str) -> bool {
    let Some(argument) = path.strip_prefix("cluster.apiServer.extraArgs.") else {
        return false;
    };
    let authentication = config.field("KubeAuthenticationConfig", "configuration");
    let mut authorizers = config
        .iter()
        .filter(|(document, _)| document.map == "KubeAuthorizerConfig");
    match argument {
        _ if argument.starts_with("oidc-") || argument == "authentication-config" => {
            authentication.is_some_and(|all| all["jwt"].get(0).is_some())
        }
        _ if argument.starts_with("authorization-webhook-") => {
            authorizers.any(|(_, content)| content["type"] == "Webhook")
        }
        "anonymous-auth" => authentication.is_some(),
        "authorization-mode" => authorizers.next().is_some(),
        _ => false,
    }
}

pub(super) fn in_effect(config: &Config, is_control_plane: bool) -> Settings {
    let mut written = Vec::new();
    for (document, content) in config.iter() {
        let ty = schema::newest().child(&document.map);
        collect(ty, &document.map, content, &mut written);
    }
    let endpoint = config.field(LEGACY, "cluster.controlPlane.endpoint");
    let endpoint = endpoint.or(config.field("KubeClusterConfig", "endpoint"));
    let endpoint = endpoint.and_then(Value::as_str).unwrap_or_default();
    // Talos adds the endpoint's host to the API server's certificate.
    let is_endpoint = |host: &str| {
        endpoint
            .split(['/', '[', ']'])
            .any(|part| part == host || part.starts_with(&format!("{host}:")))
    };
    written.retain_mut(|(field, value)| {
        if let Some(names) = value
            .as_array_mut()
            .filter(|_| field == "cluster.apiServer.certSANs")
        {
            names.retain(|name| !name.as_str().is_some_and(is_endpoint));
            return !names.is_empty();
        }
        !(covers(SKIPPED, field)
            || covers(IMAGES, field)
            || DEFAULTS.contains(&(field, &value.to_string())))
    });
    let kinds: BTreeSet<_> = config.documents().into_iter().map(|d| d.map).collect();
    if is_control_plane {
        add_plugins(config, &kinds, &mut written);
    } else {
        written.retain(|(field, _)| !is_within(field, "cluster.network.cni"));
    }
    let mut all: BTreeSet<_> = written.iter().map(|(field, _)| field.clone()).collect();
    let implied = IMPLIED.iter().filter(|(kind, _)| kinds.contains(*kind));
    all.extend(implied.map(|(_, field)| (*field).to_owned()));
    let discovery = config
        .field(LEGACY, "cluster.discovery")
        .unwrap_or(&Value::Null);
    if discovery["enabled"] == true && discovery["registries"]["kubernetes"]["disabled"] != true {
        all.insert("cluster.discovery.registries.kubernetes".to_owned());
    }
    if is_control_plane {
        all.extend(supplied(config, &kinds));
        if !all.contains(&format!("machine.nodeTaints.{ROLE}")) {
            all.insert(SCHEDULING.to_owned());
        }
    } else {
        all.remove(FLANNEL);
    }
    Settings {
        paths: all,
        values: written,
    }
}

/// Adds each admission plugin and authorizer, and the settings in its configuration.
fn add_plugins(config: &Config, kinds: &BTreeSet<String>, found: &mut Vec<(String, Value)>) {
    for (kind, list, member) in [
        ("KubeAdmissionControlConfig", ADMISSION, "configuration"),
        ("KubeAuthorizerConfig", AUTHORIZERS, "webhook"),
    ] {
        let documents = config.iter().filter(|(document, _)| document.map == kind);
        let documents = documents.map(|(document, content)| (document.key, content));
        // One document hides the whole list.
        let listed = config.field(LEGACY, list).filter(|_| !kinds.contains(kind));
        let listed = listed.into_iter().flat_map(items);
        let listed =
            listed.map(|item| (item["name"].as_str().unwrap_or_default().to_owned(), item));
        for (name, item) in documents.chain(listed) {
            let built_in = item["type"].as_str().filter(|ty| *ty != "Webhook");
            let path = format!("{list}.{}", built_in.unwrap_or(&name));
            let ty = schema::newest().child(kind).child(member);
            for (key, value) in item[member].as_object().into_iter().flatten() {
                if !["apiVersion", "kind"].contains(&key.as_str()) {
                    let path = format!("{LEGACY}.{path}.{key}");
                    collect(ty.child(key), &path, value, found);
                }
            }
            found.push((path, Value::Null));
        }
    }
}

/// What Talos adds to the v1alpha1 fields of a control plane.
fn supplied(config: &Config, kinds: &BTreeSet<String>) -> Vec<String> {
    let field = |path| config.field(LEGACY, path).unwrap_or(&Value::Null);
    let mut all = Vec::new();
    if !kinds.contains("KubeAPIServerConfig") {
        all.extend(["Node", "RBAC"].map(|ty| format!("{AUTHORIZERS}.{ty}")));
    }
    if !kinds.contains("KubeNodeConfig") {
        all.push(format!("machine.nodeLabels.{ROLE}"));
        let older = || field("cluster.allowSchedulingOnMasters").as_bool();
        let is_tainted = field(SCHEDULING).as_bool().or_else(older) != Some(true);
        all.extend(is_tainted.then(|| format!("machine.nodeTaints.{ROLE}")));
    }
    let network = field("cluster.network");
    if network.is_object()
        && network["cni"]["name"]
            .as_str()
            .is_none_or(|name| name == "flannel")
    {
        // Without this port, the document leaves Flannel at the kernel's default.
        all.extend([FLANNEL.to_owned(), format!("{FLANNEL}.backendPort")]);
    }
    // Talos supplies its rule only if there is no policy at all.
    let policy = config.field("KubeAuditPolicyConfig", "configuration");
    let policy = policy.unwrap_or(field(AUDIT));
    if policy.as_object().is_none_or(Map::is_empty) || items(&policy["rules"]).next().is_some() {
        all.push(AUDIT.to_owned());
    }
    all
}
