//! The hand-kept facts about Talos' settings. Review them when you add a Talos version.
//!
//! Paths are separated by spaces. A path covers everything below it, and the longest match wins.

use super::Class::{self, ClusterWide, Install, Live, Network, Reboot, Service, Unclassified};
use super::Risk;

const fn quiet(class: Class, note: &'static str) -> Risk {
    Risk {
        class,
        note,
        restarts: false,
        awaits_boot: false,
    }
}

const fn restarts(class: Class, note: &'static str) -> Risk {
    Risk {
        class,
        note,
        restarts: true,
        awaits_boot: false,
    }
}

pub const DEFAULT: Risk = quiet(Unclassified, "the change may need a reboot to take effect");
pub const AT_BOOT: Risk = quiet(Reboot, "");

pub const READ_AT_START: Risk = Risk {
    awaits_boot: true,
    ..quiet(
        Live,
        "applied at once, but the image pulls of pods use the change only after a reboot",
    )
};

/// A kind or field that only a newer Talos can have.
pub const UNKNOWN: Risk = Risk {
    awaits_boot: true,
    ..restarts(
        Unclassified,
        "Ichor does not know this setting, so one machine of each role must reboot with it before the others get it",
    )
};

/// Before Talos 1.14, containerd reads these registry credentials only when it starts.
pub const CREDENTIALS: &str = "machine.registries.config RegistryAuthConfig";

pub const RISKS: [(Risk, &str); 17] = [
    (
        quiet(Live, ""),
        "machine.sysctls machine.sysfs machine.nodeLabels machine.nodeAnnotations \
        machine.certSANs machine.kernel machine.logging machine.registries machine.seccompProfiles \
        machine.udev cluster.adminKubeconfig cluster.allowSchedulingOnControlPlanes \
        cluster.allowSchedulingOnMasters EventSinkConfig ExistingVolumeConfig ExternalVolumeConfig \
        FilesystemScrubConfig FilesystemTrimConfig KernelModuleConfig KmsgLogConfig KubeNodeConfig.taints \
        OOMConfig RawVolumeConfig RegistryMirrorConfig RegistryTLSConfig \
        SwapVolumeConfig SysctlConfig SysfsConfig UdevRulesConfig UserVolumeConfig \
        WatchdogTimerConfig ZswapConfig",
    ),
    (READ_AT_START, "TrustedRootsConfig"),
    (
        quiet(
            Live,
            "Talos restarts containerd, whose containers keep running",
        ),
        "RegistryAuthConfig",
    ),
    // Talos 1.14 copies the taints into the kubelet's configuration.
    (
        restarts(Live, ""),
        "machine.nodeTaints ContainerConfig ExtensionServiceConfig",
    ),
    (
        quiet(
            Install,
            "the change takes effect at the next installation or upgrade",
        ),
        "machine.install UnattendedInstallConfig",
    ),
    (
        quiet(
            Install,
            "the change takes effect when the volume is provisioned; an existing volume does not shrink or move",
        ),
        "VolumeConfig LVMLogicalVolumeConfig LVMVolumeGroupConfig RAIDArrayConfig",
    ),
    (
        quiet(
            ClusterWide,
            "Talos creates missing objects in Kubernetes, but does not update or remove existing ones",
        ),
        "cluster.extraManifests cluster.extraManifestHeaders cluster.inlineManifests \
        cluster.externalCloudProvider.manifests KubeExternalManifestConfig KubeInlineManifestConfig",
    ),
    (
        quiet(
            ClusterWide,
            "Talos does not update or remove an existing kube-proxy DaemonSet",
        ),
        "cluster.proxy KubeProxyConfig",
    ),
    (
        quiet(
            ClusterWide,
            "Talos does not update or remove an existing CoreDNS Deployment",
        ),
        "cluster.coreDNS KubeCoreDNSConfig",
    ),
    (
        quiet(
            ClusterWide,
            "Talos does not update or remove a CNI that is already installed",
        ),
        "cluster.network.cni KubeFlannelCNIConfig",
    ),
    (
        restarts(
            Service,
            "Talos does not update or remove a CNI that is already installed, and existing pods and Services keep their addresses",
        ),
        "cluster.network KubeNetworkConfig",
    ),
    (
        restarts(Service, ""),
        "machine.kubelet machine.controlPlane machine.pods machine.baseRuntimeSpecOverrides \
        cluster.apiServer cluster.controllerManager cluster.scheduler cluster.externalCloudProvider \
        CRIBaseRuntimeSpecConfig CRICustomizationConfig KubeAPIServerConfig KubeAdmissionControlConfig \
        KubeAuditPolicyConfig KubeAuthenticationConfig KubeAuthorizerConfig KubeControllerManagerConfig \
        KubeCredentialProviderConfig KubeSchedulerConfig KubeServiceAccountConfig KubeStaticPodConfig \
        KubeletConfig",
    ),
    (
        restarts(Network, ""),
        "machine.kubelet.nodeIP machine.features.kubePrism cluster.clusterName cluster.controlPlane \
        KubeClusterConfig KubeNodeConfig KubePrismConfig",
    ),
    (
        quiet(Network, ""),
        "machine.network machine.time machine.features.hostDNS machine.features.kubernetesTalosAPIAccess \
        machine.features.nodeAddressSortAlgorithm cluster.discovery BGPInstanceConfig BlackholeRouteConfig \
        BondConfig BridgeConfig DHCPv4Config DHCPv6Config DiscoveryServiceConfig DummyLinkConfig \
        EthernetConfig HCloudVIPConfig HTTPProbeConfig HostnameConfig KubeSpanConfig \
        KubeSpanEndpointsConfig KubeTalosAPIAccessConfig Layer2VIPConfig LinkAliasConfig LinkConfig \
        NetworkDefaultActionConfig NetworkRuleConfig ResolverConfig RoutingRuleConfig StaticHostConfig \
        TCPProbeConfig TimeSyncConfig VLANConfig VRFConfig VethConfig WireguardConfig",
    ),
    (
        AT_BOOT,
        "persist machine.disks machine.env machine.features machine.files cluster.etcd EnvironmentConfig EtcdMemberConfig \
        SecurityProfileConfig VolumeConfig.mount",
    ),
    (
        quiet(
            Reboot,
            "a change that encrypts or decrypts an existing volume is never applied; only replace applies it",
        ),
        "machine.systemDiskEncryption VolumeConfig.encryption",
    ),
    (
        DEFAULT,
        "debug machine.features.imageCache EtcFileConfig ImageCacheConfig ImageVerificationConfig PCIDriverRebindConfig",
    ),
];

/// The settings that decide how a machine reaches registries.
pub const REGISTRIES: &str = "machine.registries RegistryAuthConfig RegistryMirrorConfig RegistryTLSConfig TrustedRootsConfig";

/// The variables of Talos' services.
pub const ENVIRONMENT: &str = "machine.env EnvironmentConfig";

/// The note for proxy variables in the machine's environment.
pub const PROXY: &str = "the canary tests an image pull through the proxy after its reboot";

/// The settings whose effect shows only in new pods or new connections, with their note in a plan.
pub const UNTESTED: [(&str, &str); 5] = [
    (
        "the trial queries the new address, if the address is in the Service subnet of the agent's cluster",
        "machine.kubelet.clusterDNS machine.kubelet.extraConfig.clusterDNS \
        machine.kubelet.extraArgs.cluster-dns KubeletConfig.clusterDNS",
    ),
    (
        "the canary tests an image pull; not checked: registries that the cluster does not use yet, and whether a mirror has the right path and every image",
        REGISTRIES,
    ),
    (
        "the ports between machines are checked; not checked: clients outside the cluster, the ports of applications, and port 50000 from workers, on which the agent may run",
        "NetworkDefaultActionConfig NetworkRuleConfig",
    ),
    (
        "not checked: the effect on new pods",
        "machine.baseRuntimeSpecOverrides machine.features.hostDNS machine.kubelet.credentialProviderConfig \
        machine.kubelet.defaultRuntimeSeccompProfileEnabled machine.kubelet.extraMounts machine.seccompProfiles \
        cluster.apiServer.admissionControl CRIBaseRuntimeSpecConfig CRICustomizationConfig \
        ImageVerificationConfig KubeAdmissionControlConfig KubeCredentialProviderConfig \
        KubeletConfig.defaultRuntimeSeccompProfileEnabled ResolverConfig.hostDNS",
    ),
    (
        "not checked: the effect on new connections",
        "machine.network.extraHostEntries StaticHostConfig",
    ),
];

/// Paths that need a reboot before Talos 1.14.
pub const REBOOT_BEFORE_1_14: &str = "machine.udev machine.baseRuntimeSpecOverrides";

pub const CERTIFICATE_AUTHORITIES: &str = "machine.ca machine.acceptedCAs cluster.ca cluster.acceptedCAs cluster.aggregatorCA cluster.etcd.ca \
    KubeAPIServerCAConfig KubeAggregatorCAConfig";

/// The cluster's identity, tokens and keys.
pub const CLUSTER_KEYS: &str = "machine.token cluster.id cluster.secret cluster.token cluster.aescbcEncryptionSecret \
    cluster.secretboxEncryptionSecret cluster.serviceAccount DiscoveryIdentityConfig \
    KubeEtcdEncryptionConfig KubeServiceAccountConfig.issuer.privateKey \
    KubeServiceAccountConfig.accepted.publicKeys";

/// Paths that no patch may set or delete, with the reason.
pub const REFUSED: [(&str, &str); 4] = [
    (
        "the machine type must match the immutable spec.role of the TalosMachine",
        "machine.type",
    ),
    (
        "a patch cannot change certificate authorities. Use kubectl ichor rotate-ca for the Talos CA, or talosctl rotate-ca for the Kubernetes CA",
        CERTIFICATE_AUTHORITIES,
    ),
    (
        "a patch cannot change the cluster's identity, tokens or keys",
        CLUSTER_KEYS,
    ),
    (
        "the document would hand the machine over to Omni",
        "SideroLinkConfig",
    ),
];

/// A change to a module that these paths already list needs a reboot.
pub const KERNEL_MODULES: &str = "machine.kernel KernelModuleConfig";

/// Arguments that no patch may set or delete: the reason, the maps and the names.
pub const REFUSED_ARGUMENTS: [(&str, &str, &str); 2] = [
    (
        "Talos manages this argument",
        "machine.kubelet.extraArgs cluster.apiServer.extraArgs cluster.controllerManager.extraArgs \
        cluster.scheduler.extraArgs",
        "authentication-kubeconfig authorization-config authorization-kubeconfig \
        bootstrap-kubeconfig cert-dir client-ca-file cluster-signing-cert-file cluster-signing-key-file \
        config container-runtime container-runtime-endpoint encryption-provider-config etcd-cafile \
        etcd-certfile etcd-keyfile etcd-servers kubeconfig kubelet-client-certificate kubelet-client-key \
        proxy-client-cert-file proxy-client-key-file requestheader-client-ca-file root-ca-file \
        service-account-key-file service-account-private-key-file service-account-signing-key-file \
        tls-cert-file tls-private-key-file",
    ),
    (
        "this argument changes etcd's membership, identity or storage",
        "cluster.etcd.extraArgs",
        "advertise-client-urls auto-tls cert-file client-cert-auth config-file data-dir discovery \
        discovery-endpoints discovery-srv discovery-token force-new-cluster initial-advertise-peer-urls \
        initial-cluster initial-cluster-state initial-cluster-token key-file listen-client-urls \
        listen-peer-urls name peer-auto-tls peer-cert-file peer-client-cert-auth peer-key-file \
        peer-trusted-ca-file strict-reconfig-check trusted-ca-file unsafe-no-fsync wal-dir",
    ),
];

/// Paths that change only with `spec.allow`. A machine can look healthy with a wrong value.
pub const GUARDED: [(&str, &str); 7] = [
    (
        "Cluster name and endpoint",
        "cluster.clusterName cluster.controlPlane.endpoint KubeClusterConfig",
    ),
    (
        "Subnets and CNI",
        "cluster.network.podSubnets cluster.network.serviceSubnets cluster.network.dnsDomain \
        cluster.network.cni KubeNetworkConfig KubeFlannelCNIConfig",
    ),
    (
        "Host and Node name",
        "machine.network.hostname machine.features.stableHostname machine.kubelet.registerWithFQDN \
        HostnameConfig KubeNodeConfig.registerWithFQDN",
    ),
    (
        "API server address and token issuer",
        "cluster.apiServer.extraArgs.advertise-address cluster.apiServer.extraArgs.api-audiences \
        cluster.apiServer.extraArgs.bind-address cluster.apiServer.extraArgs.etcd-prefix \
        cluster.apiServer.extraArgs.etcd-servers-overrides cluster.apiServer.extraArgs.secure-port \
        cluster.apiServer.extraArgs.service-account-issuer \
        cluster.apiServer.extraArgs.service-cluster-ip-range cluster.apiServer.extraArgs.tls-min-version \
        cluster.controlPlane.localAPIServerPort KubeAPIServerConfig.apiPort KubeServiceAccountConfig",
    ),
    (
        "etcd",
        "cluster.etcd.image cluster.etcd.advertisedSubnets cluster.etcd.listenSubnets cluster.etcd.subnet",
    ),
    (
        "System disk encryption",
        "machine.systemDiskEncryption VolumeConfig.encryption",
    ),
    ("Encryption of an existing volume", VOLUME_ENCRYPTION),
];

/// Guarded, except when the whole volume is added or removed.
pub const VOLUME_ENCRYPTION: &str =
    "RawVolumeConfig.encryption SwapVolumeConfig.encryption UserVolumeConfig.encryption";

/// The images that Kubernetes upgrades set.
pub const IMAGES: &str = "machine.kubelet.image cluster.apiServer.image cluster.controllerManager.image \
    cluster.scheduler.image cluster.proxy.image KubeletConfig.image KubeAPIServerConfig.image \
    KubeControllerManagerConfig.image KubeSchedulerConfig.image KubeProxyConfig.image";

/// Paths that usually hold credentials, although Talos does not redact them.
pub const SECRET: &str = "ExtensionServiceConfig";

/// Free text that may hold credentials.
pub const POSSIBLY_SECRET: &str = "machine.files machine.env machine.pods machine.install.extraKernelArgs \
    machine.baseRuntimeSpecOverrides machine.kubelet.credentialProviderConfig machine.registries.config \
    cluster.inlineManifests cluster.extraManifests cluster.extraManifestHeaders cluster.apiServer.env \
    cluster.controllerManager.env cluster.scheduler.env CRIBaseRuntimeSpecConfig CRICustomizationConfig \
    ContainerConfig EnvironmentConfig EtcFileConfig KubeAPIServerConfig.env \
    KubeControllerManagerConfig.env KubeCredentialProviderConfig KubeExternalManifestConfig \
    KubeInlineManifestConfig KubeSchedulerConfig.env KubeStaticPodConfig RegistryAuthConfig";

/// The settings that restart the API server when they change.
pub const API_SERVER: &str = "cluster.apiServer cluster.controlPlane cluster.network KubeAPIServerConfig \
    KubeAdmissionControlConfig KubeAuditPolicyConfig KubeAuthenticationConfig KubeAuthorizerConfig \
    KubeClusterConfig KubeNetworkConfig KubeServiceAccountConfig";

/// What a change restarts, for plans. The first match wins.
pub const RESTARTED: [(&str, &str); 5] = [
    ("the API server", API_SERVER),
    (
        "the kubelet",
        "machine.kubelet machine.nodeTaints machine.features.kubePrism KubeCredentialProviderConfig \
        KubeNodeConfig KubePrismConfig KubeletConfig",
    ),
    (
        "the controller manager",
        "cluster.controllerManager KubeControllerManagerConfig",
    ),
    ("the scheduler", "cluster.scheduler KubeSchedulerConfig"),
    (
        "containerd",
        "machine.baseRuntimeSpecOverrides CRIBaseRuntimeSpecConfig CRICustomizationConfig",
    ),
];
