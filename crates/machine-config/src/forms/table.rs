//! The forms that Talos rejects together. `make talos-api` compares this table with Talos' library,
//! except for the etcd documents of Talos 1.15.

use crate::risk::{covers, is_before_1_14};

/// A document, and the v1alpha1 fields that Talos rejects beside it. Spaces separate the fields.
pub struct Rule {
    /// A kind, optionally followed by a name.
    pub document: &'static str,
    /// The rule applies only if the document sets this field.
    pub with: Option<&'static str>,
    /// Fields that conflict even if they are empty.
    pub present: &'static str,
    /// Fields that conflict unless they have their zero value.
    pub nonzero: &'static str,
}

const fn rule(document: &'static str, present: &'static str, nonzero: &'static str) -> Rule {
    Rule {
        document,
        with: None,
        present,
        nonzero,
    }
}

impl Rule {
    const fn only_with(self, field: &'static str) -> Self {
        Self {
            with: Some(field),
            ..self
        }
    }
}

pub const RULES: [Rule; 34] = [
    rule("UnattendedInstallConfig", "machine.install", ""),
    rule("KubeletConfig", "machine.kubelet", ""),
    rule("KubeCredentialProviderConfig", "machine.kubelet", ""),
    rule(
        "KubeNodeConfig",
        "cluster.allowSchedulingOnControlPlanes cluster.allowSchedulingOnMasters \
         machine.kubelet.skipNodeRegistration machine.kubelet.registerWithFQDN machine.kubelet.nodeIP \
         machine.nodeLabels machine.nodeAnnotations machine.nodeTaints",
        "",
    ),
    rule("KubePrismConfig", "machine.features.kubePrism", ""),
    rule(
        "KubeTalosAPIAccessConfig",
        "machine.features.kubernetesTalosAPIAccess",
        "",
    ),
    rule(
        "KubeClusterConfig",
        "cluster.controlPlane.endpoint",
        "cluster.clusterName",
    ),
    rule("KubeNetworkConfig", "cluster.network", ""),
    rule("KubeFlannelCNIConfig", "cluster.network", ""),
    rule("KubeCoreDNSConfig", "cluster.coreDNS", ""),
    rule("KubeProxyConfig", "cluster.proxy", ""),
    rule(
        "KubeAPIServerConfig",
        "cluster.apiServer",
        "cluster.controlPlane.localAPIServerPort",
    ),
    rule(
        "KubeAdmissionControlConfig",
        "",
        "cluster.apiServer.admissionControl",
    ),
    rule(
        "KubeAuthorizerConfig",
        "",
        "cluster.apiServer.admissionControl",
    ),
    rule("KubeAuditPolicyConfig", "", "cluster.apiServer.auditPolicy"),
    rule(
        "KubeControllerManagerConfig",
        "cluster.controllerManager machine.controlPlane.controllerManager",
        "",
    ),
    rule(
        "KubeSchedulerConfig",
        "cluster.scheduler machine.controlPlane.scheduler",
        "",
    ),
    rule("EtcdMemberConfig", "cluster.etcd", ""),
    rule("EtcdCAConfig", "cluster.etcd", ""),
    rule("KubeAPIServerCAConfig", "cluster.ca", ""),
    rule("KubeAggregatorCAConfig", "cluster.aggregatorCA", ""),
    rule("KubeServiceAccountConfig", "cluster.serviceAccount", ""),
    rule(
        "KubeEtcdEncryptionConfig",
        "",
        "cluster.secretboxEncryptionSecret cluster.aescbcEncryptionSecret",
    ),
    rule("DiscoveryIdentityConfig", "", "cluster.id cluster.secret"),
    rule("DiscoveryServiceConfig", "cluster.discovery", ""),
    rule(
        "HostnameConfig",
        "",
        "machine.network.hostname machine.features.stableHostname",
    ),
    rule(
        "ResolverConfig",
        "machine.network.searchDomains",
        "machine.network.nameservers machine.network.disableSearchDomain",
    ),
    rule(
        "TimeSyncConfig",
        "",
        "machine.time.disabled machine.time.servers machine.time.bootTimeout",
    ),
    rule("KubeSpanConfig", "machine.network.kubespan", ""),
    rule(
        "CRIBaseRuntimeSpecConfig",
        "machine.baseRuntimeSpecOverrides",
        "",
    ),
    rule("ImageCacheConfig", "machine.features.imageCache", ""),
    rule("ResolverConfig", "machine.features.hostDNS", "").only_with("hostDNS"),
    rule(
        "VolumeConfig STATE",
        "machine.systemDiskEncryption.state",
        "",
    )
    .only_with("encryption"),
    rule(
        "VolumeConfig EPHEMERAL",
        "machine.systemDiskEncryption.ephemeral",
        "",
    )
    .only_with("encryption"),
];

/// Groups of kinds whose documents must have different names.
pub const SHARED_NAMES: [&str; 3] = [
    "BondConfig BridgeConfig DummyLinkConfig LinkConfig VLANConfig VRFConfig VethConfig WireguardConfig",
    "HCloudVIPConfig Layer2VIPConfig",
    "ExistingVolumeConfig UserVolumeConfig",
];

/// The fields of the rules that Talos generated before 1.14, and that a patch may delete.
pub const GENERATED_FIELDS: &str = "machine.install machine.kubelet machine.features.kubePrism machine.features.hostDNS \
    cluster.apiServer cluster.clusterName cluster.controlPlane.endpoint cluster.controllerManager \
    cluster.discovery cluster.network cluster.proxy cluster.scheduler";

/// Whether `talos_version` generates documents of `kind`.
pub fn is_generated(kind: &str, talos_version: Option<&str>) -> bool {
    let since_1_14 = "DiscoveryServiceConfig KubeAPIServerConfig KubeClusterConfig KubeControllerManagerConfig \
        KubeCoreDNSConfig KubeNetworkConfig KubeNodeConfig KubePrismConfig KubeProxyConfig \
        KubeSchedulerConfig KubeletConfig ResolverConfig UnattendedInstallConfig";
    kind == "HostnameConfig" || (!is_before_1_14(talos_version) && covers(since_1_14, kind))
}
