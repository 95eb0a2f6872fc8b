//! The settings that patches support: their location, their valid values and when they take effect.

use Holds::{
    Annotations, Arguments, Documents, EtcdArguments, Hosts, Items, KubeletFields, Labels, Secrets,
    Switches, Texts,
};
use ichor_api::MachineRole;
use serde_json::Value;

use super::{documents, etcd_arguments};

/// A map in the configuration whose entries patches set.
pub(super) struct Setting {
    /// Where it stands in Talos' first document.
    pub path: &'static str,
    /// The document that has it from Talos 1.14 on, and where in there.
    pub moved: Option<(&'static str, &'static str)>,
    pub effect: Effect,
    holds: Holds,
}

/// When a machine runs with a change. What comes first is sent first, and by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// At once.
    Live,
    /// At once, for a few minutes: it goes back by itself unless it is told to keep the change.
    Tried,
    /// With its next boot.
    AtBoot,
}

/// What a map has in it.
enum Holds {
    Texts,
    Labels,
    Annotations,
    /// Of a program that Talos starts.
    Arguments,
    EtcdArguments,
    /// `true` or `false` each.
    Switches,
    /// The kubelet's own fields.
    KubeletFields,
    /// It is a list of hosts, and each is an entry without a value.
    Hosts,
    /// The same of texts, or of maps of texts.
    Items,
    /// It is a kind of documents, and each of them an entry.
    Documents,
    /// The same, and they hold secrets.
    Secrets,
}

/// Taints are none of them: the API server lets no kubelet change those of a Node that is registered.
pub(super) const SETTINGS: [Setting; 58] = [
    live("machine.sysctls", "SysctlConfig", "params", Texts),
    live("machine.sysfs", "SysfsConfig", "params", Texts),
    live("machine.nodeLabels", "KubeNodeConfig", "labels", Labels),
    live(
        "machine.nodeAnnotations",
        "KubeNodeConfig",
        "annotations",
        Annotations,
    ),
    kubelet("machine.kubelet.extraArgs", "extraArgs", Arguments),
    kubelet("machine.kubelet.extraConfig", "config", KubeletFields),
    kubelet(
        "machine.kubelet.extraConfig.featureGates",
        "config.featureGates",
        Switches,
    ),
    kubelet(
        "machine.kubelet.extraConfig.evictionHard",
        "config.evictionHard",
        Texts,
    ),
    kubelet(
        "machine.kubelet.extraConfig.evictionSoft",
        "config.evictionSoft",
        Texts,
    ),
    kubelet(
        "machine.kubelet.extraConfig.evictionSoftGracePeriod",
        "config.evictionSoftGracePeriod",
        Texts,
    ),
    kubelet(
        "machine.kubelet.extraConfig.evictionMinimumReclaim",
        "config.evictionMinimumReclaim",
        Texts,
    ),
    kubelet(
        "machine.kubelet.extraConfig.systemReserved",
        "config.systemReserved",
        Texts,
    ),
    kubelet(
        "machine.kubelet.extraConfig.kubeReserved",
        "config.kubeReserved",
        Texts,
    ),
    unmoved("machine.kubelet.extraMounts", Effect::Tried, Items),
    unmoved("machine.kernel.modules", Effect::Live, Items),
    unmoved("machine.certSANs", Effect::Live, Hosts),
    tried(
        "cluster.apiServer.certSANs",
        "KubeAPIServerConfig",
        "certExtraSANs",
        Hosts,
    ),
    tried(
        "cluster.apiServer.extraArgs",
        "KubeAPIServerConfig",
        "extraArgs",
        Arguments,
    ),
    tried(
        "cluster.controllerManager.extraArgs",
        "KubeControllerManagerConfig",
        "extraArgs",
        Arguments,
    ),
    tried(
        "cluster.scheduler.extraArgs",
        "KubeSchedulerConfig",
        "extraArgs",
        Arguments,
    ),
    unmoved("cluster.etcd.extraArgs", Effect::AtBoot, EtcdArguments),
    network("BlackholeRouteConfig"),
    network("BondConfig"),
    network("BridgeConfig"),
    network("DHCPv4Config"),
    network("DHCPv6Config"),
    network("DummyLinkConfig"),
    network("EthernetConfig"),
    network("Layer2VIPConfig"),
    network("LinkAliasConfig"),
    network("LinkConfig"),
    network("NetworkDefaultActionConfig"),
    network("NetworkRuleConfig"),
    network("ResolverConfig"),
    network("RoutingRuleConfig"),
    network("StaticHostConfig"),
    network("TimeSyncConfig"),
    network("VLANConfig"),
    network("VRFConfig"),
    network("VethConfig"),
    unmoved("EnvironmentConfig", Effect::AtBoot, Secrets),
    unmoved("EventSinkConfig", Effect::Live, Documents),
    unmoved("ExistingVolumeConfig", Effect::Live, Documents),
    unmoved("FilesystemTrimConfig", Effect::Live, Documents),
    unmoved("KernelModuleConfig", Effect::Live, Documents),
    unmoved("KmsgLogConfig", Effect::Live, Documents),
    unmoved("OOMConfig", Effect::Live, Documents),
    unmoved("RawVolumeConfig", Effect::Live, Documents),
    unmoved("RegistryMirrorConfig", Effect::Live, Documents),
    unmoved("SwapVolumeConfig", Effect::Live, Documents),
    unmoved("UdevRulesConfig", Effect::Live, Documents),
    unmoved("UserVolumeConfig", Effect::Live, Documents),
    unmoved("WatchdogTimerConfig", Effect::Live, Documents),
    unmoved("ZswapConfig", Effect::Live, Documents),
    unmoved("ExtensionServiceConfig", Effect::Live, Secrets),
    unmoved("RegistryAuthConfig", Effect::Live, Secrets),
    unmoved("RegistryTLSConfig", Effect::Live, Secrets),
    unmoved("WireguardConfig", Effect::Tried, Secrets),
];

const fn unmoved(path: &'static str, effect: Effect, holds: Holds) -> Setting {
    Setting {
        path,
        moved: None,
        effect,
        holds,
    }
}

const fn network(kind: &'static str) -> Setting {
    unmoved(kind, Effect::Tried, Documents)
}

const fn live(path: &'static str, kind: &'static str, map: &'static str, holds: Holds) -> Setting {
    Setting {
        path,
        moved: Some((kind, map)),
        effect: Effect::Live,
        holds,
    }
}

/// A kubelet that does not start takes the admission webhook on its Node out of service, so that the
/// patch could not be deleted. Its settings are therefore applied on trial.
const fn kubelet(path: &'static str, map: &'static str, holds: Holds) -> Setting {
    tried(path, "KubeletConfig", map, holds)
}

const fn tried(path: &'static str, kind: &'static str, map: &'static str, holds: Holds) -> Setting {
    Setting {
        effect: Effect::Tried,
        ..live(path, kind, map, holds)
    }
}

/// Arguments that Talos sets by itself: with one of them it gives the component none at all.
const KEPT_ARGUMENTS: &str = "authentication-config authentication-kubeconfig authorization-config \
    authorization-kubeconfig bootstrap-kubeconfig cert-dir client-ca-file cluster-signing-cert-file \
    cluster-signing-key-file config container-runtime container-runtime-endpoint encryption-provider-config \
    etcd-cafile etcd-certfile etcd-keyfile etcd-servers kubeconfig kubelet-client-certificate kubelet-client-key \
    proxy-client-cert-file proxy-client-key-file requestheader-client-ca-file root-ca-file \
    service-account-key-file service-account-private-key-file service-account-signing-key-file tls-cert-file \
    tls-private-key-file";

/// The same of the API server alone: with another of these it is well, and nobody reaches it or is known to it.
const API_SERVER_ARGUMENTS: &str = "advertise-address api-audiences bind-address etcd-prefix secure-port \
    service-account-issuer service-cluster-ip-range tls-min-version";

/// Fields of the kubelet's configuration, by what they take. Where Talos cannot read one, the kubelet keeps the
/// whole configuration of before, and nobody hears of it.
const KUBELET_FIELDS: [(Takes, &str); 4] = [
    (
        Takes::Switch,
        "cpuCFSQuota failSwapOn mergeDefaultEvictionSettings serializeImagePulls serverTLSBootstrap",
    ),
    (
        Takes::Number,
        "containerLogMaxFiles eventBurst eventRecordQPS evictionMaxPodGracePeriod imageGCHighThresholdPercent \
        imageGCLowThresholdPercent kubeAPIBurst kubeAPIQPS maxOpenFiles maxParallelImagePulls maxPods \
        nodeStatusMaxImages podPidsLimit podsPerCore registryBurst registryPullQPS",
    ),
    (
        Takes::Duration,
        "evictionPressureTransitionPeriod imageMaximumGCAge imageMinimumGCAge nodeStatusReportFrequency \
        nodeStatusUpdateFrequency runtimeRequestTimeout shutdownGracePeriod shutdownGracePeriodCriticalPods",
    ),
    (Takes::Text, "containerLogMaxSize"),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Takes {
    Switch,
    Number,
    Duration,
    Text,
}

fn has(names: &str, name: &str) -> bool {
    names.split_whitespace().any(|known| known == name)
}

impl Setting {
    /// Workers have nothing of the cluster's.
    pub fn is_of(&self, role: MachineRole) -> bool {
        !self.path.starts_with("cluster.") || role == MachineRole::ControlPlane
    }

    /// When a machine runs without an entry again. The programs of a control plane were well without theirs; what
    /// a network was like before is no more than a guess.
    pub fn taken_back(&self) -> Effect {
        match self.effect {
            Effect::Tried if !self.is_document() => Effect::Live,
            effect => effect,
        }
    }

    /// What stands there once a patch has set `value` where `before` stood.
    pub fn laid(&self, before: Option<&str>, value: &str) -> String {
        if self.is_document() {
            documents::merged(before, value)
        } else {
            value.to_owned()
        }
    }

    /// The machine's value if patches set `value`, or nothing, on top of `original`.
    pub fn merged(&self, original: Option<&str>, value: Option<&str>) -> Option<String> {
        match value {
            Some(value) => Some(self.laid(original, value)),
            None => original.map(str::to_owned),
        }
    }

    /// The way to it in a document of `kind`; none: it is not in there.
    pub fn way(&self, kind: Option<&str>) -> Option<Vec<&'static str>> {
        let way = match (kind, self.moved) {
            _ if self.is_document() => return None,
            (None, _) => self.path,
            (Some(kind), Some((own, way))) if own == kind => way,
            _ => return None,
        };
        Some(way.split('.').collect())
    }

    /// Whether its entries are documents.
    pub fn is_document(&self) -> bool {
        matches!(self.holds, Documents | Secrets)
    }

    /// Whether they hold secrets.
    pub fn is_secret(&self) -> bool {
        matches!(self.holds, Secrets)
    }

    /// Whether its entries are items of a list.
    pub fn is_list(&self) -> bool {
        matches!(self.holds, Hosts | Items)
    }

    /// None: there is no such field.
    fn takes(&self, key: &str) -> Option<Takes> {
        match self.holds {
            Switches => Some(Takes::Switch),
            KubeletFields => {
                let mut all = KUBELET_FIELDS.iter();
                all.find_map(|(takes, names)| has(names, key).then_some(*takes))
            }
            _ => Some(Takes::Text),
        }
    }

    /// Why no patch may set `key` to `text`.
    pub fn refusal(&self, key: &str, text: &str) -> Option<String> {
        const UNKNOWN: &str = "the key or value is not valid for a Kubernetes label or annotation";
        let only = |known: &str| {
            format!(
                "unsupported kubelet field. Supported fields: {}. Set others with talosctl patch machineconfig",
                known.replace(' ', ", ")
            )
        };
        let is_of_api_server = self.path.starts_with("cluster.apiServer.");
        let why = match self.holds {
            Labels if !kubelet_may_set(key) => {
                "a kubelet is not permitted to set this label on its own Node. Use kubectl label node"
            }
            Labels if !is_name(key) || !(text.is_empty() || is_word(text)) => UNKNOWN,
            Annotations if !is_name(key) => UNKNOWN,
            Arguments
                if has(KEPT_ARGUMENTS, key)
                    || (is_of_api_server && has(API_SERVER_ARGUMENTS, key)) =>
            {
                "Talos manages this argument. Remove it from the patch"
            }
            Arguments if !key.starts_with(|c: char| c.is_ascii_lowercase()) => {
                "the argument name must start with a lowercase letter, without the leading --"
            }
            EtcdArguments => return etcd_arguments::refusal(key, text),
            Hosts
                if !key
                    .chars()
                    .all(|c| c.is_ascii_alphanumeric() || "-.:*".contains(c)) =>
            {
                "items must be IP addresses or host names"
            }
            Items if key.is_empty() => {
                "items must be strings or mappings of strings. Quote numbers and booleans"
            }
            _ if key.is_empty() => "the key or item must be a non-empty string",
            _ => match self.takes(key) {
                None => return Some(only(&KUBELET_FIELDS.map(|(_, names)| names).join(" "))),
                Some(Takes::Switch) if !matches!(text, "true" | "false") => "must be true or false",
                Some(Takes::Number)
                    if text.parse().ok().map(|n: i32| n.to_string()).as_deref() != Some(text) =>
                {
                    "must be a whole number"
                }
                Some(Takes::Duration) if !is_duration(text) => "must be a duration, such as 1m30s",
                Some(_) => return None,
            },
        };
        Some(why.to_owned())
    }

    /// `text` as it is written for `key`.
    pub fn value(&self, key: &str, text: &str) -> Value {
        let typed = match self.takes(key) {
            Some(Takes::Switch) => text.parse().map(Value::Bool).ok(),
            Some(Takes::Number) => text.parse::<i32>().map(Value::from).ok(),
            _ => None,
        };
        typed.unwrap_or_else(|| Value::String(text.to_owned()))
    }
}

/// As Go reads them: numbers, each with its unit.
pub(super) fn is_duration(text: &str) -> bool {
    let mut rest = text;
    while !rest.is_empty() {
        let unit = rest.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
        let number = &rest[..rest.len() - unit.len()];
        let units = ["ms", "us", "ns", "h", "m", "s"];
        let Some(next) = units.iter().find_map(|known| unit.strip_prefix(known)) else {
            return false;
        };
        if number.parse::<f64>().is_err() {
            return false;
        }
        rest = next;
    }
    !text.is_empty()
}

/// Whether a kubelet may set the label `key` on its own Node (the admission plugin `NodeRestriction`). Talos
/// writes all labels at once, so one that is refused keeps the others away too.
fn kubelet_may_set(key: &str) -> bool {
    let Some((domain, _)) = key.split_once('/') else {
        return true;
    };
    let is_in = |of: &str| domain == of || domain.ends_with(&format!(".{of}"));
    !(is_in("kubernetes.io") || is_in("k8s.io"))
        || is_in("node.kubernetes.io")
        || is_in("kubelet.kubernetes.io")
        || [
            "topology.kubernetes.io/zone",
            "topology.kubernetes.io/region",
        ]
        .contains(&key)
}

/// Whether it is a label's value, or the last part of its key.
fn is_word(text: &str) -> bool {
    let ends = |c: Option<char>| c.is_some_and(|c| c.is_ascii_alphanumeric());
    text.len() <= 63
        && ends(text.chars().next())
        && ends(text.chars().last())
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}

/// Whether it is the key of a label or an annotation.
fn is_name(key: &str) -> bool {
    match key.split_once('/') {
        Some((domain, name)) => ichor_rules::reader::is_object_name(domain) && is_word(name),
        None => is_word(key),
    }
}
