//! Talos' resources on a simulated machine.

use futures::StreamExt as _;
use ichor_talos::proto::cosi::state_server::State;
use ichor_talos::proto::cosi::{
    Event, GetRequest, GetResponse, ListRequest, ListResponse, Metadata, Resource, Spec,
    WatchRequest, WatchResponse,
};
use ichor_talos::proto::specs::{self, VolumePhase, VolumeType};
use prost::Message;
use tokio_stream::wrappers::BroadcastStream;
use tonic::{Request, Response, Status, async_trait};

use super::{Access, Answers, Apid, Caller, requests};
use crate::documents;
use crate::node::{Node, Role};
use crate::options::TalosVersion;
use crate::{config, lock, network};

#[async_trait]
impl State for Apid {
    async fn get(&self, request: Request<GetRequest>) -> Result<Response<GetResponse>, Status> {
        let wanted = request.get_ref().clone();
        let written = requests::get(&wanted);
        self.call(
            "Get",
            Access::Read,
            &request,
            written,
            |caller| async move {
                let resource = resources(&caller, &wanted.namespace, &wanted.r#type)?
                    .into_iter()
                    .find(|resource| {
                        resource
                            .metadata
                            .as_ref()
                            .is_some_and(|metadata| metadata.id == wanted.id)
                    });
                match resource {
                    Some(resource) => Ok(GetResponse {
                        resource: Some(resource),
                    }),
                    None => Err(Status::not_found(format!(
                        "resource {}({}/{}) doesn't exist",
                        wanted.r#type, wanted.namespace, wanted.id
                    ))),
                }
            },
        )
        .await
    }

    type ListStream = Answers<ListResponse>;

    async fn list(
        &self,
        request: Request<ListRequest>,
    ) -> Result<Response<Self::ListStream>, Status> {
        let wanted = request.get_ref().clone();
        let written = requests::list(&wanted);
        self.call(
            "List",
            Access::Read,
            &request,
            written,
            |caller| async move {
                let answers = resources(&caller, &wanted.namespace, &wanted.r#type)?
                    .into_iter()
                    .map(|resource| {
                        Ok(ListResponse {
                            resource: Some(resource),
                        })
                    });
                let stream: Self::ListStream =
                    Box::pin(futures::stream::iter(answers.collect::<Vec<_>>()));
                Ok(stream)
            },
        )
        .await
    }

    type WatchStream = Answers<WatchResponse>;

    async fn watch(
        &self,
        request: Request<WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let wanted = request.get_ref().clone();
        let written = requests::watch(&wanted);
        self.call(
            "Watch",
            Access::Read,
            &request,
            written,
            |caller| async move {
                authorize(&caller, &wanted.r#type)?;
                if (wanted.r#type.as_str(), wanted.id())
                    != ("MachineConfigs.config.talos.dev", "persistent")
                {
                    return Err(Status::unimplemented(
                        "the simulator supports watches only on the machine configuration",
                    ));
                }
                let later = BroadcastStream::new(caller.node.written.subscribe());
                let node = &caller.node;
                let is_written = lock(&node.inner).is_written;
                let now = if is_written {
                    node.config()
                } else {
                    String::new()
                };
                let later = later.filter_map(async |config| config.ok());
                let all = futures::stream::iter([now]).chain(later);
                let answers = all.map(|config| {
                    let resource = machine_config("persistent", config);

                    let event = Event {
                        resource: Some(resource),
                        ..Event::default()
                    };
                    Ok(WatchResponse { event: vec![event] })
                });
                // An empty first response signals that the watch is established.
                let first = futures::stream::iter([Ok(WatchResponse::default())]);
                let stream: Self::WatchStream = Box::pin(first.chain(answers));
                Ok(stream)
            },
        )
        .await
    }
}

/// The simulated resources that Talos marks as sensitive, which only `os:admin` may read.
const SENSITIVE: [&str; 3] = [
    "APIServerConfigs.kubernetes.talos.dev",
    "KubeletConfigs.kubernetes.talos.dev",
    "MachineConfigs.config.talos.dev",
];

fn authorize(caller: &Caller, kind: &str) -> Result<(), Status> {
    if SENSITIVE.contains(&kind) && !caller.admin {
        return Err(Status::permission_denied("not authorized"));
    }
    Ok(())
}

/// Lists the current resources of a type. Like Talos, rejects an unknown type.
fn resources(caller: &Caller, namespace: &str, kind: &str) -> Result<Vec<Resource>, Status> {
    authorize(caller, kind)?;
    let node = &caller.node;
    if lock(&node.inner).unreadable == Some(kind) {
        return Err(Status::unavailable("the read failed"));
    }
    let make = |id: &str, proto: Vec<u8>, yaml: String| resource(namespace, kind, id, proto, yaml);
    let one = |id: &str, proto: Vec<u8>, yaml: String| Ok(vec![make(id, proto, yaml)]);
    let none = || Ok(Vec::new());
    match (namespace, kind) {
        ("hardware", "SystemInformations.hardware.talos.dev") => {
            let Some(uuid) = lock(&node.inner).told_uuid.clone() else {
                return none();
            };
            let spec = specs::SystemInformation {
                manufacturer: "Simulated".to_owned(),
                product_name: "Machine".to_owned(),
                serial_number: node.name.clone(),
                uuid,
                ..specs::SystemInformation::default()
            };
            let yaml = format!(
                "manufacturer: Simulated\nproductName: Machine\nserialnumber: {}\nuuid: {}\n",
                spec.serial_number, spec.uuid
            );
            one("systeminformation", spec.encode_to_vec(), yaml)
        }
        ("runtime", "MachineStatuses.runtime.talos.dev") => {
            let (stage, ready) = {
                let inner = lock(&node.inner);
                (inner.stage, inner.ready)
            };
            let etcd_down = caller.configured && node.is_control_plane() && !node.etcd.is_healthy();
            let mut unmet = Vec::new();
            let mut lacks = |name: &str, reason: String| {
                let name = name.to_owned();
                unmet.push(specs::UnmetCondition { name, reason });
            };
            if etcd_down {
                let runs = node.etcd.view().0.name() == "Running";
                let is = if runs { "healthy" } else { "running" };
                lacks("services", format!("etcd not {is}"));
            }
            if node.now().kubelet_crashes {
                lacks("services", "kubelet not healthy".to_owned());
            }
            for program in node.reported_unready_pods() {
                let pod = format!("kube-system/{program}-{}", node.host_name());
                lacks("staticPods", format!("{pod} not ready"));
            }
            let ready = ready && unmet.is_empty();
            let spec = specs::MachineStatus {
                stage: stage.into(),
                status: Some(specs::MachineReadiness {
                    ready,
                    unmet_conditions: unmet,
                }),
            };
            let yaml =
                format!("stage: {stage}\nstatus:\n    ready: {ready}\n    unmetConditions: []\n");
            one("machine", spec.encode_to_vec(), yaml)
        }
        ("runtime", _) if let Some(all) = super::lifecycle::resources(node, kind) => Ok(all
            .into_iter()
            .map(|(id, spec)| make(&id, spec, String::new()))
            .collect()),
        ("runtime", "Versions.runtime.talos.dev") => {
            let version = node.system().version;
            let spec = specs::Version {
                version: version.clone(),
                name: "Talos".to_owned(),
            };
            one(
                "version",
                spec.encode_to_vec(),
                format!("version: {version}\nname: Talos\n"),
            )
        }
        ("runtime", "BootIDs.runtime.talos.dev") if node.version() >= TalosVersion::V1_14 => {
            let boot_id = lock(&node.inner).boot_id.clone();
            let yaml = format!("bootID: {boot_id}\n");
            one("boot-id", specs::BootId { boot_id }.encode_to_vec(), yaml)
        }
        ("runtime", "KernelCmdlines.runtime.talos.dev") => {
            let mut cmdline = "talos.platform=metal console=ttyS0 init_on_alloc=1".to_owned();
            if lock(&node.inner).platform_config {
                cmdline.push_str(" talos.config=https://boot.invalid/config.yaml");
            }
            let yaml = format!("cmdline: {cmdline}\n");
            one(
                "cmdline",
                specs::KernelCmdline { cmdline }.encode_to_vec(),
                yaml,
            )
        }
        ("runtime", "PlatformMetadatas.talos.dev") => {
            let spec = specs::PlatformMetadata {
                platform: "metal".to_owned(),
                hostname: node.name.clone(),
                ..specs::PlatformMetadata::default()
            };
            let yaml = format!("platform: metal\nhostname: {}\n", node.name);
            one("platformmetadata", spec.encode_to_vec(), yaml)
        }
        ("runtime", "SystemDisks.block.talos.dev") => {
            if lock(&node.inner).disk.broken {
                return none();
            }
            let spec = specs::SystemDisk {
                disk_id: "sda".to_owned(),
                dev_path: "/dev/sda".to_owned(),
            };
            one(
                "system-disk",
                spec.encode_to_vec(),
                "diskID: sda\ndevPath: /dev/sda\n".to_owned(),
            )
        }
        ("runtime", "VolumeStatuses.block.talos.dev") => Ok(volumes(node)
            .into_iter()
            .map(|volume| {
                let yaml = format!(
                    "phase: {}\ntype: {}\nlocation: {}\nparentID: {}\n",
                    volume.spec.phase().as_str_name().to_lowercase(),
                    volume.spec.r#type().as_str_name().to_lowercase(),
                    volume.spec.location,
                    volume.spec.parent_id
                );
                make(&volume.id, volume.spec.encode_to_vec(), yaml)
            })
            .collect()),
        ("runtime", "DiscoveredVolumes.block.talos.dev") => {
            let partitions = lock(&node.inner).disk.partitions.clone().into_iter();
            let each = partitions.map(|(partition_label, found)| {
                let spec = specs::DiscoveredVolume {
                    name: if found.is_encrypted { "luks" } else { "xfs" }.to_owned(),
                    partition_label,
                    dev_path: format!("/dev/{}", found.device),
                };
                make(&found.device, spec.encode_to_vec(), String::new())
            });
            Ok(each.collect())
        }
        ("runtime", "Services.v1alpha1.talos.dev") => {
            Ok(super::answers::services(node, caller.configured)
                .into_iter()
                .filter(|service| service.state == "Running")
                .map(|service| {
                    let health = service.health.unwrap_or_default();
                    let spec = specs::Service {
                        running: true,
                        healthy: health.healthy,
                        unknown: health.unknown,
                    };
                    let yaml = format!(
                        "running: true\nhealthy: {}\nunknown: {}\n",
                        spec.healthy, spec.unknown
                    );
                    make(&service.id, spec.encode_to_vec(), yaml)
                })
                .collect())
        }
        ("network", "HostnameStatuses.net.talos.dev") => {
            let spec = specs::HostnameStatus {
                hostname: node.host_name(),
                domainname: String::new(),
            };
            one(
                "hostname",
                spec.encode_to_vec(),
                format!("hostname: {}\ndomainname: \"\"\n", node.host_name()),
            )
        }
        ("network-config", "AddressSpecs.net.talos.dev") => match node.virtual_ip() {
            Some(ip) => one(
                &format!("vip/eth0/eth0/{ip}/32"),
                Vec::new(),
                format!("address: {ip}/32\nlinkName: eth0\n"),
            ),
            None => none(),
        },
        ("network", "LinkStatuses.net.talos.dev") => {
            let mtu = network::mtu(&node.active_config());
            one("eth0", Vec::new(), format!("index: 2\nmtu: {mtu}\n"))
        }
        ("network", "AddressStatuses.net.talos.dev") => {
            let address = format!("{}/24", node.address());
            one(
                &format!("eth0/{address}"),
                Vec::new(),
                format!("address: {address}\nlinkName: eth0\n"),
            )
        }
        ("network", "DNSUpstreams.net.talos.dev") => {
            let healthy = network::finds_names(&node.active_config());
            let yaml = format!("addr: 192.0.2.53:53\nhealthy: \"{healthy}\"\n");
            one("#000 udp 192.0.2.53", Vec::new(), yaml)
        }
        ("config", "MachineTypes.config.talos.dev") => {
            let (role, yaml) = match node.role {
                _ if !caller.configured => (specs::MachineRole::MachineUnknown, "unknown"),
                Role::ControlPlane => (specs::MachineRole::ControlPlane, "controlplane"),
                Role::Worker => (specs::MachineRole::Worker, "worker"),
            };
            let spec = specs::MachineType {
                machine_type: role.into(),
            };
            one("machine-type", spec.encode_to_vec(), format!("{yaml}\n"))
        }
        ("cluster", "Members.cluster.talos.dev") => {
            let members = super::recovery::discovered(node).into_iter();
            Ok(members
                .map(|(id, yaml)| make(&id, Vec::new(), yaml))
                .collect())
        }
        // The image is the version that the simulator runs, whichever Talos version it reports.
        ("etcd", "EtcdSpecs.etcd.talos.dev") if caller.configured && node.is_control_plane() => {
            let mut arguments = std::collections::BTreeMap::<_, Vec<_>>::new();
            let config = node.active_config();
            for (name, value) in crate::static_pods::extra_args(&config, "/cluster/etcd", "") {
                arguments.entry(name).or_default().push(value);
            }
            let arguments: serde_json::Map<_, _> = arguments
                .into_iter()
                .map(|(name, values)| (name, serde_json::json!({"values": values})))
                .collect();
            let yaml = serde_json::json!({"image": "etcd:v3.6.16", "extraArgs": arguments});
            one("etcd", Vec::new(), yaml.to_string())
        }
        ("cluster", "Identities.cluster.talos.dev") => {
            let Some(node_id) = lock(&node.inner).disk.node_id.clone() else {
                return none();
            };
            let yaml = format!("nodeId: {node_id}\n");
            one("local", specs::Identity { node_id }.encode_to_vec(), yaml)
        }
        ("k8s", "NodeIPConfigs.kubernetes.talos.dev") => one(
            "kubelet",
            Vec::new(),
            config::node_ip_filter(&node.active_config()),
        ),
        ("k8s", "NodeIPs.kubernetes.talos.dev") => {
            one("kubelet", Vec::new(), config::node_ip(node.address()))
        }
        ("k8s", "Nodenames.kubernetes.talos.dev") => {
            if !caller.configured {
                return none();
            }
            let spec = specs::Nodename {
                nodename: node.host_name(),
                hostname_version: "1".to_owned(),
                skip_node_registration: false,
            };
            let yaml = format!(
                "nodename: {}\nhostnameVersion: \"1\"\nskipNodeRegistration: false\n",
                node.host_name()
            );
            one("nodename", spec.encode_to_vec(), yaml)
        }
        // Exists only while the local etcd is healthy, which is the main hazard of a graceful
        // reset.
        ("etcd", "EtcdMembers.etcd.talos.dev") => match node.etcd.member_id() {
            Some(id) if caller.configured => {
                let member_id = format!("{id:016x}");
                let yaml = format!("memberID: {member_id}\n");
                one(
                    "local",
                    specs::EtcdMember { member_id }.encode_to_vec(),
                    yaml,
                )
            }
            _ => none(),
        },
        ("config", "MachineConfigs.config.talos.dev") if caller.configured => {
            let mut all = vec![machine_config("v1alpha1", node.active_config())];
            let inner = lock(&node.inner);
            let (is_written, active) = (inner.is_written, inner.active.clone());
            drop(inner);
            // The revert of a trial is another change.
            let is_other = active.is_some_and(|active| !is_written || active != node.config());
            if let Some(metadata) = all[0].metadata.as_mut().filter(|_| is_other) {
                "2".clone_into(&mut metadata.version);
                if let (Some(updated), Some(at)) =
                    (&mut metadata.updated, lock(&node.inner).tried_at)
                {
                    updated.seconds = at;
                }
            }
            // After a boot, Talos does not expose the configuration that it loaded from disk.
            if is_written {
                all.push(machine_config("persistent", node.config()));
            }
            Ok(all)
        }
        ("etcd", "EtcdSpecs.etcd.talos.dev") | ("config", "MachineConfigs.config.talos.dev") => {
            none()
        }
        _ if let Some(found) = super::kubernetes::resources(node, namespace, kind) => Ok(found),
        _ => Err(Status::permission_denied(format!(
            "no access is permitted to resource {kind} in namespace {namespace}"
        ))),
    }
}

/// Builds a machine configuration resource. Empty `yaml` means that none has this ID.
fn machine_config(id: &str, yaml: String) -> Resource {
    let kind = "MachineConfigs.config.talos.dev";
    let spec = specs::MachineConfig {
        yaml_marshalled: yaml.clone().into_bytes(),
    };
    resource("config", kind, id, spec.encode_to_vec(), yaml)
}

/// A volume of a machine.
pub(super) struct Volume {
    pub(super) id: String,
    pub(super) spec: specs::VolumeStatus,
}

/// The volumes currently on the machine's disk.
pub(super) fn volumes(node: &Node) -> Vec<Volume> {
    let (state, ephemeral, broken) = {
        let inner = lock(&node.inner);
        (
            inner.disk.node_id.is_some(),
            inner.disk.ephemeral,
            inner.disk.broken,
        )
    };
    let partition = |id: &'static str, index: i64, there: bool| {
        let phase = match (broken, there) {
            (true, _) => VolumePhase::Failed,
            (false, true) => VolumePhase::Ready,
            (false, false) => VolumePhase::Missing,
        };
        let located = phase == VolumePhase::Ready;
        Volume {
            id: id.to_owned(),
            spec: specs::VolumeStatus {
                phase: phase.into(),
                location: if located {
                    format!("/dev/sda{index}")
                } else {
                    String::new()
                },
                parent_location: if located {
                    "/dev/sda".to_owned()
                } else {
                    String::new()
                },
                partition_index: if located { index } else { 0 },
                encryption_provider: (located && node.is_encrypted(id)).into(),
                r#type: VolumeType::Partition.into(),
                ..specs::VolumeStatus::default()
            },
        }
    };
    let mut volumes = vec![partition("META", 3, true), partition("STATE", 4, state)];
    if !state {
        // An unconfigured machine has no other volumes.
        return volumes;
    }
    volumes.push(partition("EPHEMERAL", 5, ephemeral));
    if node.version() >= TalosVersion::V1_14 {
        for id in ["ETCD", "CRI", "KUBELET", "LOG"] {
            if id == "ETCD" && node.has_etcd_partition() {
                volumes.push(partition(id, 6, ephemeral || node.etcd.has_data()));
                continue;
            }
            volumes.push(Volume {
                id: id.to_owned(),
                spec: specs::VolumeStatus {
                    phase: if ephemeral {
                        VolumePhase::Ready
                    } else {
                        VolumePhase::Waiting
                    }
                    .into(),
                    r#type: VolumeType::Directory.into(),
                    ..specs::VolumeStatus::default()
                },
            });
        }
    }
    for document in documents(&node.active_config()).iter() {
        let Some(id) = crate::encryption::volume_id(document) else {
            continue;
        };
        let is_directory = document["volumeType"] == "directory";
        let partition = lock(&node.inner).disk.partitions.get(&id).cloned();
        let partition = partition.filter(|_| !is_directory);
        let has_keys = document["encryption"].is_object();
        let error = match partition.as_ref().map(|found| found.is_encrypted) {
            None if !is_directory => "no disks matched selector for volume",
            Some(false) if has_keys => "block dev type mismatch: xfs != luks",
            Some(true) if !has_keys => "filesystem type mismatch: luks != xfs",
            _ => "",
        };
        let phase = match error {
            "" => VolumePhase::Ready,
            _ => VolumePhase::Failed,
        };
        volumes.push(Volume {
            id,
            spec: specs::VolumeStatus {
                phase: phase.into(),
                error_message: error.to_owned(),
                location: partition.map_or(String::new(), |p| format!("/dev/{}", p.device)),
                encryption_provider: (has_keys && error.is_empty()).into(),
                r#type: if is_directory {
                    VolumeType::Directory
                } else {
                    VolumeType::Partition
                }
                .into(),
                ..specs::VolumeStatus::default()
            },
        });
    }
    let key_types = &lock(&node.inner).disk.key_types;
    for volume in &mut volumes {
        let types = key_types.get(&volume.id).cloned();
        volume.spec.configured_encryption_keys = types.unwrap_or_default();
    }
    volumes
}

pub(super) fn resource(
    namespace: &str,
    kind: &str,
    id: &str,
    proto_spec: Vec<u8>,
    yaml_spec: String,
) -> Resource {
    let now = prost_types::Timestamp {
        seconds: ichor_clock::now().as_second(),
        nanos: 0,
    };
    Resource {
        metadata: Some(Metadata {
            namespace: namespace.to_owned(),
            r#type: kind.to_owned(),
            id: id.to_owned(),
            version: "1".to_owned(),
            phase: "running".to_owned(),
            created: Some(now),
            updated: Some(now),
            ..Metadata::default()
        }),
        spec: Some(Spec {
            proto_spec,
            yaml_spec,
        }),
    }
}
