//! Finds the settings that would keep a component of a newer Kubernetes from starting.
//!
//! To add a release, compare these files of `k8s.io/kubernetes` with the previous one:
//! `versioned_feature_list.yaml`, `pkg/kubeapiserver/options/plugins.go`,
//! `pkg/controlplane/instance.go` and `cmd/*/app/options`. The first also has the data for `locked-gates.txt`.

use serde_json::Value;

use super::Component;
use crate::Version;

/// What one minor version removes. Each list is separated by spaces.
struct Release {
    minor: u64,
    feature_gates: &'static str,
    flags: &'static [(Component, &'static str)],
    admission_plugins: &'static str,
    api_versions: &'static str,
    /// The resources whose stored objects become unreadable, as `group/version/plural`.
    resources: &'static str,
}

const RELEASES: &[Release] = &[
    Release {
        minor: 32,
        feature_gates: "CloudDualStackNodeIPs DRAControlPlaneController HPAContainerMetrics KMSv2 KMSv2KDF \
            LegacyServiceAccountTokenCleanUp MinDomainsInPodTopologySpread NewVolumeManagerReconstruction \
            NodeOutOfServiceVolumeDetach PodHostIPs ServerSideApply ServerSideFieldValidation \
            StableLoadBalancerNodeSet ValidatingAdmissionPolicy ZeroLimitedNominalConcurrencyShares",
        flags: &[],
        admission_plugins: "",
        api_versions: "coordination.k8s.io/v1alpha1",
        resources: "resource.k8s.io/v1alpha3/podschedulingcontexts",
    },
    Release {
        minor: 33,
        feature_gates: "APIListChunking AdmissionWebhookMatchConditions AggregatedDiscoveryEndpoint AppArmor \
            AppArmorFields CPUManager DisableCloudProviders DisableKubeletCloudCredentialProviders \
            EfficientWatchResumption JobPodFailurePolicy KubeProxyDrainingTerminatingNodes \
            PDBUnhealthyPodEvictionPolicy PersistentVolumeLastPhaseTransitionTime RemainingItemCount \
            VolumeCapacityPriority WatchBookmark",
        flags: &[(Component::ApiServer, "cloud-config cloud-provider")],
        admission_plugins: "",
        api_versions: "",
        resources: "",
    },
    Release {
        minor: 34,
        feature_gates: "DevicePluginCDIDevices ElasticIndexedJob LegacySidecarContainers \
            PodDisruptionConditions StatefulSetStartOrdinal",
        flags: &[(Component::Kubelet, "cloud-config register-schedulable")],
        admission_plugins: "",
        api_versions: "networking.k8s.io/v1alpha1",
        resources: "",
    },
    Release {
        minor: 35,
        feature_gates: "AllowServiceLBStatusOnNonLB ComponentSLIs CronJobsScheduledAnnotation LoadBalancerIPMode \
            PodIndexLabel ProbeHostPodSecurityStandards SizeMemoryBackedVolumes StatefulSetAutoDeletePVC \
            StrictCostEnforcementForVAP StrictCostEnforcementForWebhooks UserNamespacesPodSecurityStandards",
        flags: &[(Component::Kubelet, "pod-infra-container-image")],
        admission_plugins: "",
        api_versions: "storagemigration.k8s.io/v1alpha1",
        resources: "storagemigration.k8s.io/v1alpha1/storageversionmigrations",
    },
    Release {
        minor: 36,
        feature_gates: "CSIMigrationPortworx HonorPVReclaimPolicy InPlacePodVerticalScalingAllocatedStatus \
            InTreePluginPortworxUnregister MemoryManager ServiceTrafficDistribution \
            StructuredAuthorizationConfiguration TopologyAwareHints WatchFromStorageWithoutResourceVersion",
        flags: &[],
        admission_plugins: "",
        api_versions: "scheduling.k8s.io/v1alpha1",
        resources: "scheduling.k8s.io/v1alpha1/workloads",
    },
    Release {
        minor: 37,
        feature_gates: "APIServerTracing AnonymousAuthConfigurableEndpoints AnyVolumeDataSource \
            AuthorizeNodeWithSelectors AuthorizeWithSelectors BtreeWatchCache ConsistentListFromCache \
            GangScheduling JobBackoffLimitPerIndex JobPodReplacementPolicy JobSuccessPolicy \
            LogarithmicScaleDown OrderedNamespaceDeletion PodLifecycleSleepAction \
            PodLifecycleSleepActionAllowZero PreventStaticPodAPIReferences RelaxedDNSSearchValidation \
            ResilientWatchCacheInitialization RetryGenerateName SchedulerQueueingHints SidecarContainers \
            StreamingCollectionEncodingToJSON StreamingCollectionEncodingToProtobuf \
            StructuredAuthenticationConfiguration WorkloadAwarePreemption",
        flags: &[(
            Component::Kubelet,
            "application-metrics-count-limit boot-id-file container-hints containerd containerd-namespace \
            enable-load-reader event-storage-age-limit event-storage-event-limit global-housekeeping-interval \
            log-cadvisor-usage machine-id-file storage-driver-buffer-duration storage-driver-db \
            storage-driver-host storage-driver-password storage-driver-secure storage-driver-table \
            storage-driver-user",
        )],
        admission_plugins: "JobValidation PodGroupWorkloadExists",
        api_versions: "scheduling.k8s.io/v1alpha2",
        resources: "scheduling.k8s.io/v1alpha2/podgroups scheduling.k8s.io/v1alpha2/workloads",
    },
    // Only the feature gates of this version are known.
    Release {
        minor: 38,
        feature_gates: "AggregatedDiscoveryRemoveBetaType AllowOverwriteTerminationGracePeriodSeconds \
            CRDValidationRatcheting CustomResourceFieldSelectors DisableAllocatorDualWrite \
            DynamicResourceAllocation ExecProbeTimeout InPlacePodVerticalScaling JobManagedBy KubeletTracing \
            MatchLabelKeysInPodAffinity MultiCIDRServiceAllocator NFTablesProxyMode NodeSwap \
            PodGroupPreemptionPolicy PodSchedulingReadiness PreferSameTrafficDistribution \
            RecoverVolumeExpansionFailure RecursiveReadOnlyMounts RelaxedEnvironmentVariableValidation \
            SeparateTaintEvictionController ServiceAccountTokenJTI ServiceAccountTokenNodeBinding \
            ServiceAccountTokenNodeBindingValidation ServiceAccountTokenPodNodeInfo SupplementalGroupsPolicy \
            SystemdWatchdog WinDSR WinOverlay WindowsHostNetwork",
        flags: &[],
        admission_plugins: "",
        api_versions: "",
        resources: "",
    },
];

/// Whether the table has the feature gates that `version` removes or locks.
pub fn knows_gates(version: &Version) -> bool {
    RELEASES
        .iter()
        .any(|release| release.minor >= version.minor().1)
}

fn crossed(from: &Version, to: &Version) -> impl Iterator<Item = &'static Release> {
    RELEASES
        .iter()
        .filter(move |release| from.minor().1 < release.minor && release.minor <= to.minor().1)
}

/// The resources that must have no objects, as `group/version/plural`.
pub fn resources(from: &Version, to: &Version) -> Vec<&'static str> {
    crossed(from, to)
        .flat_map(|release| release.resources.split_whitespace())
        .collect()
}

/// Describes each removed setting of `component` in a machine configuration. The arguments that
/// Talos adds itself follow the image's version, so they need no check.
pub fn settings(
    documents: &[Value],
    component: Component,
    from: &Version,
    to: &Version,
) -> Vec<String> {
    let Some(settings) = component.settings(documents) else {
        return Vec::new();
    };
    let arguments = &settings["extraArgs"];
    let mut found = Vec::new();
    let mut check = |what: &str, names: &str, is_used: &dyn Fn(&str) -> bool| {
        let used = names.split_whitespace().filter(|name| is_used(name));
        found.extend(used.map(|name| format!("{component} {what} {name}")));
    };
    for release in crossed(from, to) {
        for (_, flags) in release.flags.iter().filter(|(of, _)| *of == component) {
            check("flag", flags, &|flag| {
                arguments
                    .get(flag)
                    .or(arguments.get(flag.replace('-', "_")))
                    .is_some()
            });
        }
        check("feature gate", release.feature_gates, &|gate| {
            lists(&arguments["feature-gates"], gate)
                || ["config", "extraConfig"]
                    .iter()
                    .any(|key| settings[key]["featureGates"].get(gate).is_some())
        });
        check("admission plugin", release.admission_plugins, &|plugin| {
            lists(&arguments["enable-admission-plugins"], plugin)
                || lists(&arguments["disable-admission-plugins"], plugin)
        });
        check("runtime-config", release.api_versions, &|api| {
            lists(&arguments["runtime-config"], api)
        });
    }
    for (gate, only) in crossed(from, to).flat_map(|release| locked_gates(release.minor)) {
        let configured = ["config", "extraConfig"]
            .iter()
            .find_map(|key| settings[key]["featureGates"][gate].as_bool());
        if [configured, assigned(&arguments["feature-gates"], gate)].contains(&Some(!only)) {
            found.push(format!(
                "{component} feature gate {gate}={} (locked to {only})",
                !only
            ));
        }
    }
    found
}

fn locked_gates(minor: u64) -> impl Iterator<Item = (&'static str, bool)> {
    include_str!("locked-gates.txt")
        .lines()
        .filter_map(move |line| {
            let (version, rest) = line.split_once(' ')?;
            let (gate, value) = rest.split_once(' ')?;
            (version.parse() == Ok(minor)).then_some((gate, value == "true"))
        })
}

/// The last value that an argument such as `A=true,kube:B=0` gives `gate`.
fn assigned(argument: &Value, gate: &str) -> Option<bool> {
    match argument {
        Value::Array(values) => values.iter().rev().find_map(|value| assigned(value, gate)),
        Value::String(text) => text.rsplit([',', ':']).find_map(|pair| {
            let (name, value) = pair.split_once('=')?;
            (name.trim() == gate).then(|| value.trim().starts_with(['t', 'T', '1']))
        }),
        _ => None,
    }
}

/// Whether an argument such as `A=true,kube:B=false` names `name`. It may be a list of such values.
fn lists(argument: &Value, name: &str) -> bool {
    match argument {
        Value::Array(values) => values.iter().any(|value| lists(value, name)),
        Value::String(text) => text.split([',', '=', ':']).any(|word| {
            word.trim()
                .strip_prefix(name)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        }),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_table_covers_the_newest_supported_kubernetes() {
        let newest = crate::compatibility::newest_tested(ichor_api::upgrade::Component::Kubernetes);
        assert!(RELEASES.iter().any(|release| release.minor == newest.1));
        assert!(
            RELEASES
                .iter()
                .all(|release| locked_gates(release.minor).next().is_some())
        );
    }

    #[test]
    fn a_locked_gate_is_refused_only_with_the_wrong_value() {
        let find = |mut kubelet: Value, to: &str| {
            kubelet["kind"] = json!("KubeletConfig");
            settings(
                &[kubelet],
                Component::Kubelet,
                &"1.36.0".parse().unwrap(),
                &to.parse().unwrap(),
            )
        };
        let flag = |value: &str| json!({"extraArgs": {"feature-gates": value.replace("GATE", "DisableCPUQuotaWithExclusiveCPUs")}});
        for wrong in [
            flag("A=true, GATE=False"),
            flag("kube:GATE=0"),
            json!({"config": {"featureGates": {"DisableCPUQuotaWithExclusiveCPUs": false}}}),
        ] {
            assert_eq!(
                find(wrong.clone(), "1.37.0"),
                ["kubelet feature gate DisableCPUQuotaWithExclusiveCPUs=false (locked to true)"]
            );
            assert!(find(wrong, "1.36.1").is_empty());
        }
        for right in ["GATE=true,A=false", "GATEV2=false", "GATE=false,GATE=1"] {
            assert!(find(flag(right), "1.37.0").is_empty(), "{right}");
        }
    }

    #[test]
    fn removed_settings_are_found_in_both_layouts() {
        let documents = [
            json!({"cluster": {"apiServer": {"extraArgs": {
                "feature-gates": ["SidecarContainersV2=true", "A=true, kube:GangScheduling=false"],
                "disable-admission-plugins": "JobValidation",
                "runtime-config": "scheduling.k8s.io/v1alpha2/workloads=true",
                "containerd": "only the kubelet has lost this flag",
            }}}}),
            json!({"kind": "KubeletConfig", "extraArgs": {"boot_id_file": "/id"},
                "config": {"featureGates": {"SidecarContainers": true}}}),
        ];
        let find = |to: &str| {
            Component::ALL
                .map(|c| {
                    settings(
                        &documents,
                        c,
                        &"1.36.0".parse().unwrap(),
                        &to.parse().unwrap(),
                    )
                })
                .concat()
        };
        assert_eq!(
            find("1.37.0"),
            [
                "kube-apiserver feature gate GangScheduling",
                "kube-apiserver admission plugin JobValidation",
                "kube-apiserver runtime-config scheduling.k8s.io/v1alpha2",
                "kubelet flag boot-id-file",
                "kubelet feature gate SidecarContainers",
            ]
        );
        assert!(find("1.36.1").is_empty());
    }
}
