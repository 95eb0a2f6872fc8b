//! The mTLS client for one machine's Talos API, and its read-only calls.

use std::future::Future;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use prost::Message;
use rustls::ClientConfig;
use tokio::time::timeout;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::address::NodeAddress;
use crate::config::TalosConfig;
use crate::error::{CallError, Kind, classify, late};
use crate::model::{
    AlarmKind, Disk, EtcdAlarm, EtcdMember, EtcdStatus, MachineStatus, MachineType, MemberId,
    Platform, PlatformConfig, Service, Snapshot, Version, Volume,
};
use crate::proto::cosi::state_client::StateClient;
use crate::proto::cosi::{GetRequest, ListRequest, WatchRequest};
use crate::proto::machine::machine_service_client::MachineServiceClient;
use crate::proto::storage::storage_service_client::StorageServiceClient;
use crate::proto::time::TimeRequest;
use crate::proto::time::time_service_client::TimeServiceClient;
use crate::proto::{common, cosi, machine, specs};
use crate::transport::{Channel, MAX_MESSAGE, Network};

const MACHINE_CONFIGS: &str = "MachineConfigs.config.talos.dev";

/// Client timeouts. Irreversible calls have their own deadlines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientOptions {
    /// The timeout for connecting, including TLS. Shorter than `read_deadline`, so that an error
    /// can distinguish the two.
    pub connect_timeout: Duration,
    /// The deadline for each read, including connecting. A node that misses it is unhealthy.
    pub read_deadline: Duration,
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(4),
            read_deadline: Duration::from_secs(5),
        }
    }
}

/// A client for one node. It uses a single connection, opened by the first call, so later calls
/// reach the same machine as earlier reads even if the address is reassigned. Cheap to clone.
#[derive(Debug, Clone)]
pub struct TalosClient {
    address: NodeAddress,
    pub(crate) channel: Channel,
    options: ClientOptions,
    network: Network,
}

/// The namespace, type and ID of a Talos resource.
type Coordinates = (&'static str, &'static str, &'static str);

impl TalosClient {
    /// Creates a client for the node at `address` (`host[:port]`, default port 50000) without
    /// connecting. The node's certificate must be valid for that host.
    pub fn connect(config: &TalosConfig, address: &str) -> Result<Self, CallError> {
        Self::connect_with(config, address, ClientOptions::default())
    }

    /// Like [`Self::connect`], with custom timeouts.
    pub fn connect_with(
        config: &TalosConfig,
        address: &str,
        options: ClientOptions,
    ) -> Result<Self, CallError> {
        Self::connect_via(&Network::default(), config, address, options)
    }

    /// Like [`Self::connect_with`], over `network`.
    pub fn connect_via(
        network: &Network,
        config: &TalosConfig,
        address: &str,
        options: ClientOptions,
    ) -> Result<Self, CallError> {
        Self::over(network, config.tls(), address, options)
    }

    /// The network over which the machine is reached.
    pub fn network(&self) -> &Network {
        &self.network
    }

    pub(crate) fn over(
        network: &Network,
        tls: ClientConfig,
        address: &str,
        options: ClientOptions,
    ) -> Result<Self, CallError> {
        let address = NodeAddress::parse(address)
            .map_err(|error| CallError::Unreachable(error.to_string()))?;
        let channel = network.channel(&address, tls, options.connect_timeout)?;
        Ok(Self {
            address,
            channel,
            options,
            network: network.clone(),
        })
    }

    /// The node's address.
    pub fn address(&self) -> &NodeAddress {
        &self.address
    }

    pub(crate) fn machine(&self) -> MachineServiceClient<Channel> {
        MachineServiceClient::new(self.channel.clone()).max_decoding_message_size(MAX_MESSAGE)
    }

    fn state(&self) -> StateClient<Channel> {
        StateClient::new(self.channel.clone()).max_decoding_message_size(MAX_MESSAGE)
    }

    /// The method name and node address, for error messages.
    pub(crate) fn label(&self, method: &str) -> String {
        format!("{method} on {}", self.address)
    }

    /// Runs a call that is safe to repeat, within `deadline`.
    pub(crate) fn within<T>(
        &self,
        method: &str,
        deadline: Duration,
        call: impl Future<Output = Result<T, Status>>,
    ) -> impl Future<Output = Result<T, CallError>> {
        let label = self.label(method);
        timeout(deadline, call).map(move |response| match response {
            Ok(response) => response.map_err(|status| classify(Kind::Read, &label, &status)),
            Err(_) => Err(late(Kind::Read, &label, deadline)),
        })
    }

    /// Runs a read with the read deadline.
    pub(crate) async fn read<T>(
        &self,
        method: &str,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, CallError> {
        self.within(method, self.options.read_deadline, call)
            .await
            .map(Response::into_inner)
    }

    /// Starts a download within the read deadline. The chunks have no deadline.
    pub(crate) async fn download(
        &self,
        method: &str,
        call: impl Future<Output = Result<Response<Streaming<common::Data>>, Status>>,
    ) -> Result<BoxStream<'static, Result<Bytes, CallError>>, CallError> {
        let label = self.label(method);
        let chunks = self.read(method, call).await?;
        Ok(chunks
            .map_ok(|chunk| Bytes::from(chunk.bytes))
            .map_err(move |status| classify(Kind::Read, &label, &status))
            .boxed())
    }

    /// Downloads within the read deadline, until the stream ends or `limit` bytes have arrived.
    pub(crate) async fn read_bytes(
        &self,
        method: &str,
        limit: usize,
        call: impl Future<Output = Result<Response<Streaming<common::Data>>, Status>>,
    ) -> Result<Vec<u8>, CallError> {
        let read = async {
            let mut chunks = call.await?.into_inner();
            let mut content = Vec::new();
            while content.len() < limit
                && let Some(chunk) = chunks.message().await?
            {
                content.extend_from_slice(&chunk.bytes);
            }
            Ok(content)
        };
        self.within(method, self.options.read_deadline, read).await
    }

    /// Reads a resource's spec, and preserves the gRPC status of a failure.
    async fn get_raw<M: Message + Default>(
        &self,
        (namespace, kind, id): Coordinates,
    ) -> Result<Result<M, Status>, CallError> {
        let request = GetRequest {
            namespace: namespace.to_owned(),
            r#type: kind.to_owned(),
            id: id.to_owned(),
            options: None,
        };
        let mut state = self.state();
        let call = state.get(request).map(Ok);
        match self.within(kind, self.options.read_deadline, call).await? {
            Ok(answer) => self.decode(kind, answer.into_inner().resource).map(Ok),
            Err(status) => Ok(Err(status)),
        }
    }

    /// Reads a resource's spec; `None` if the resource does not exist.
    pub(crate) async fn get<M: Message + Default>(
        &self,
        coordinates @ (_, kind, _): Coordinates,
    ) -> Result<Option<M>, CallError> {
        match self.get_raw(coordinates).await? {
            Ok(spec) => Ok(Some(spec)),
            Err(status) if is_from_node(&status) && status.code() == Code::NotFound => Ok(None),
            Err(status) => Err(classify(Kind::Read, &self.label(kind), &status)),
        }
    }

    pub(crate) fn decode<M: Message + Default>(
        &self,
        kind: &str,
        resource: Option<cosi::Resource>,
    ) -> Result<M, CallError> {
        let spec = resource
            .and_then(|resource| resource.spec)
            .unwrap_or_default();
        M::decode(spec.proto_spec.as_slice())
            .map_err(|error| self.odd(kind, &format!("failed to decode the resource: {error}")))
    }

    /// The error for a response that is invalid and must not be acted on.
    pub(crate) fn odd(&self, method: &str, why: &str) -> CallError {
        CallError::Refused {
            code: Code::DataLoss,
            message: format!("{}: {why}", self.label(method)),
        }
    }

    /// Extracts the single element of a response that Talos returns as a list.
    fn one<T>(&self, method: &str, mut messages: Vec<T>) -> Result<T, CallError> {
        match (messages.pop(), messages.is_empty()) {
            (Some(message), true) => Ok(message),
            (Some(_), false) => Err(self.odd(
                method,
                "expected a response from one machine, but received several",
            )),
            (None, _) => Err(self.odd(method, "the response is empty")),
        }
    }

    /// The Talos version and platform.
    pub async fn version(&self) -> Result<Version, CallError> {
        let mut machine = self.machine();
        let answer = self.read("Version", machine.version(())).await?;
        let answer = self.one("Version", answer.messages)?;
        let platform = answer.platform.unwrap_or_default();
        Ok(Version {
            tag: answer.version.unwrap_or_default().tag,
            platform: platform.name,
            mode: platform.mode,
        })
    }

    /// The Talos version, also available in maintenance mode; empty if not reported.
    pub(crate) async fn release(&self) -> Result<String, CallError> {
        let coordinates = ("runtime", "Versions.runtime.talos.dev", "version");
        let version: specs::Version = self.get(coordinates).await?.unwrap_or_default();
        Ok(crate::model::version(&version.version))
    }

    /// The machine's disks.
    pub async fn disks(&self) -> Result<Vec<Disk>, CallError> {
        let mut storage = StorageServiceClient::new(self.channel.clone());
        let answer = self.read("Disks", storage.disks(())).await?;
        let all = answer.messages.into_iter().flat_map(|list| list.disks);
        Ok(all
            .map(|disk| Disk {
                path: disk.device_name,
                size: disk.size,
                model: disk.model,
                system: disk.system_disk,
            })
            .collect())
    }

    /// The machine's full active configuration, which contains the cluster's keys.
    pub async fn configuration(&self) -> Result<String, CallError> {
        let coordinates = ("config", MACHINE_CONFIGS, "v1alpha1");
        let missing = || self.odd(MACHINE_CONFIGS, "the machine reports no configuration");
        self.text(self.get(coordinates).await?.ok_or_else(missing)?)
    }

    /// The active configuration and the persistent one, which is used at the next boot. The latter
    /// is `None` if no configuration has been written since the last boot.
    pub async fn configurations(&self) -> Result<(String, Option<String>), CallError> {
        let coordinates = ("config", MACHINE_CONFIGS, "persistent");
        let (active, persistent) = tokio::try_join!(
            self.configuration(),
            self.get::<specs::MachineConfig>(coordinates)
        )?;
        let persistent = persistent.map(|found| self.text(found)).transpose()?;
        Ok((active, persistent))
    }

    /// Whether the active configuration has changed since boot, within the last ten minutes. If the
    /// machine reports no persistent configuration, this indicates a configuration trial.
    pub async fn has_changed(&self) -> Result<bool, CallError> {
        let request = GetRequest {
            namespace: "config".to_owned(),
            r#type: MACHINE_CONFIGS.to_owned(),
            id: "v1alpha1".to_owned(),
            options: None,
        };
        let mut state = self.state();
        let found = self.read("Get", state.get(request)).await?.resource;
        let about = found.and_then(|found| found.metadata).unwrap_or_default();
        let now = ichor_clock::now().as_second();
        let is_new = about.updated.is_some_and(|at| now - at.seconds < 600);
        Ok(about.version != "1" && is_new)
    }

    /// Watches the persistent configuration: yields the current version, then each new one.
    pub(crate) async fn watch_configuration(
        &self,
    ) -> Result<Streaming<cosi::WatchResponse>, CallError> {
        let request = WatchRequest {
            namespace: "config".to_owned(),
            r#type: MACHINE_CONFIGS.to_owned(),
            id: Some("persistent".to_owned()),
            options: None,
            api_version: 1,
        };
        let mut state = self.state();
        self.read("Watch", state.watch(request)).await
    }

    /// The next version from [`Self::watch_configuration`].
    pub(crate) async fn next_configuration(
        &self,
        versions: &mut Streaming<cosi::WatchResponse>,
    ) -> Result<String, CallError> {
        let next = async {
            while let Some(answer) = versions.message().await? {
                let resource = answer.event.into_iter().find_map(|event| event.resource);
                if resource.is_some() {
                    return Ok(Response::new(resource));
                }
            }
            Err(Status::unavailable("the watch closed unexpectedly"))
        };
        let resource = self.read("Watch", next).await?;
        self.text(self.decode(MACHINE_CONFIGS, resource)?)
    }

    fn text(&self, config: specs::MachineConfig) -> Result<String, CallError> {
        let text = String::from_utf8(config.yaml_marshalled);
        text.map_err(|_| {
            self.odd(
                MACHINE_CONFIGS,
                "the machine configuration is not valid UTF-8",
            )
        })
    }

    /// The Talos node ID. It is stored on STATE, so it changes after a wipe and reconfiguration.
    pub async fn identity(&self) -> Result<String, CallError> {
        let coordinates = ("cluster", "Identities.cluster.talos.dev", "local");
        let identity: specs::Identity = self.get(coordinates).await?.unwrap_or_default();
        if identity.node_id.is_empty() {
            Err(self.odd("Identity", "the machine has no Talos node ID yet"))
        } else {
            Ok(identity.node_id)
        }
    }

    /// The kernel's boot ID, from a resource or, before Talos 1.14, a file that needs `os:admin`.
    pub async fn boot_id(&self) -> Result<String, CallError> {
        self.readable_boot_id()
            .await?
            .ok_or_else(|| self.unreadable_boot_id())
    }

    /// The error for work that needs the boot ID, if the caller's roles cannot read it.
    pub fn unreadable_boot_id(&self) -> CallError {
        CallError::Credentials(format!(
            "{}: before Talos 1.14, reading the boot ID needs the role os:admin",
            self.label("Read")
        ))
    }

    /// Like [`Self::boot_id`], but `None` if the caller's roles cannot read it.
    pub async fn readable_boot_id(&self) -> Result<Option<String>, CallError> {
        let coordinates = ("runtime", "BootIDs.runtime.talos.dev", "boot-id");
        let id = match self.get_raw::<specs::BootId>(coordinates).await? {
            Ok(boot) => boot.boot_id,
            // Versions without this resource type return these codes, whatever the caller's roles.
            Err(status)
                if is_from_node(&status)
                    && matches!(status.code(), Code::NotFound | Code::PermissionDenied) =>
            {
                match self.read_file("/proc/sys/kernel/random/boot_id").await {
                    // The machine has just accepted the certificate, so only the role is missing.
                    Err(CallError::Credentials(_)) => return Ok(None),
                    content => String::from_utf8_lossy(&content?).trim().to_owned(),
                }
            }
            Err(status) => return Err(classify(Kind::Read, &self.label("BootID"), &status)),
        };
        if id.is_empty() {
            Err(self.odd("BootID", "the boot ID is empty"))
        } else {
            Ok(Some(id))
        }
    }

    /// When the machine booted, by its clock.
    pub async fn boot_time(&self) -> Result<jiff::Timestamp, CallError> {
        let mut machine = self.machine();
        let answer = self.read("SystemStat", machine.system_stat(())).await?;
        let seconds = self.one("SystemStat", answer.messages)?.boot_time;
        let seconds = i64::try_from(seconds).ok().filter(|seconds| *seconds > 0);
        let time = seconds.and_then(|seconds| jiff::Timestamp::from_second(seconds).ok());
        time.ok_or_else(|| self.odd("SystemStat", "the boot time is invalid"))
    }

    /// The time since the machine booted, which does not depend on its wall clock. Needs `os:admin`.
    pub async fn uptime(&self) -> Result<Duration, CallError> {
        let content = self.read_file("/proc/uptime").await?;
        let content = String::from_utf8_lossy(&content);
        let seconds = content
            .split_whitespace()
            .next()
            .and_then(|s| s.parse().ok());
        let uptime = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
        uptime.ok_or_else(|| self.odd("Read", "/proc/uptime does not start with a number"))
    }

    /// Reads a small file from the node. Needs `os:admin`.
    pub(crate) async fn read_file(&self, path: &str) -> Result<Vec<u8>, CallError> {
        let request = machine::ReadRequest {
            path: path.to_owned(),
        };
        let mut machine = self.machine();
        self.read_bytes("Read", usize::MAX, machine.read(request))
            .await
    }

    /// The hardware UUID in lower case; `None` if the firmware reports none or a placeholder.
    pub async fn hardware_uuid(&self) -> Result<Option<String>, CallError> {
        let coordinates = (
            "hardware",
            "SystemInformations.hardware.talos.dev",
            "systeminformation",
        );
        let information: Option<specs::SystemInformation> = self.get(coordinates).await?;
        Ok(information.and_then(|information| crate::model::hardware_uuid(&information.uuid)))
    }

    /// Stage and readiness.
    pub async fn machine_status(&self) -> Result<MachineStatus, CallError> {
        let coordinates = ("runtime", "MachineStatuses.runtime.talos.dev", "machine");
        let status: specs::MachineStatus = self.get(coordinates).await?.unwrap_or_default();
        let stage = status.stage();
        let readiness = status.status.unwrap_or_default();
        Ok(MachineStatus {
            stage,
            ready: readiness.ready,
            unmet: readiness
                .unmet_conditions
                .into_iter()
                .map(|unmet| (unmet.name, unmet.reason))
                .collect(),
        })
    }

    /// The configured machine type.
    pub async fn machine_type(&self) -> Result<MachineType, CallError> {
        let coordinates = ("config", "MachineTypes.config.talos.dev", "machine-type");
        let kind: specs::MachineType = self.get(coordinates).await?.unwrap_or_default();
        Ok(match kind.machine_type() {
            specs::MachineRole::MachineUnknown => MachineType::Unknown,
            specs::MachineRole::Init | specs::MachineRole::ControlPlane => {
                MachineType::ControlPlane
            }
            specs::MachineRole::Worker => MachineType::Worker,
        })
    }

    /// The Kubernetes Node name; `None` if Talos does not know it yet or registers no Node.
    pub async fn node_name(&self) -> Result<Option<String>, CallError> {
        let coordinates = ("k8s", "Nodenames.kubernetes.talos.dev", "nodename");
        let name: Option<specs::Nodename> = self.get(coordinates).await?;
        Ok(name
            .map(|name| name.nodename)
            .filter(|name| !name.is_empty()))
    }

    /// The host name, which is also the name of its etcd member.
    pub async fn hostname(&self) -> Result<String, CallError> {
        let mut machine = self.machine();
        let answer = self.read("Hostname", machine.hostname(())).await?;
        Ok(self.one("Hostname", answer.messages)?.hostname)
    }

    /// The ID of the node's etcd member. Talos reports it only while that member is healthy.
    pub async fn etcd_member_id_local(&self) -> Result<Option<MemberId>, CallError> {
        let coordinates = ("etcd", "EtcdMembers.etcd.talos.dev", "local");
        let Some(member) = self.get::<specs::EtcdMember>(coordinates).await? else {
            return Ok(None);
        };
        let id = member
            .member_id
            .parse::<MemberId>()
            .map_err(|error| self.odd("EtcdMembers", &error.to_string()))?;
        Ok(Some(id))
    }

    /// Lists etcd's members, as reported by this node's member (`query_local`; stale if that member
    /// was removed) or by any member that has a leader.
    pub async fn etcd_members(&self, query_local: bool) -> Result<Vec<EtcdMember>, CallError> {
        let mut machine = self.machine();
        let request = machine::EtcdMemberListRequest { query_local };
        let answer = self
            .read("EtcdMemberList", machine.etcd_member_list(request))
            .await?;
        let list = self.one("EtcdMemberList", answer.messages)?;
        Ok(list.members.into_iter().map(EtcdMember::from).collect())
    }

    /// The status of this node's etcd member.
    pub async fn etcd_status(&self) -> Result<EtcdStatus, CallError> {
        let mut machine = self.machine();
        let answer = self.read("EtcdStatus", machine.etcd_status(())).await?;
        let status = self.one("EtcdStatus", answer.messages)?;
        status
            .member_status
            .map(EtcdStatus::from)
            .ok_or_else(|| self.odd("EtcdStatus", "the response is empty"))
    }

    /// The alarms that this node's etcd member reports.
    pub async fn etcd_alarms(&self) -> Result<Vec<EtcdAlarm>, CallError> {
        use machine::etcd_member_alarm::AlarmType;
        let mut machine = self.machine();
        let answer = self
            .read("EtcdAlarmList", machine.etcd_alarm_list(()))
            .await?;
        let alarms = answer
            .messages
            .into_iter()
            .flat_map(|message| message.member_alarms);
        Ok(alarms
            .filter_map(|alarm| {
                let kind = match AlarmType::try_from(alarm.alarm) {
                    Ok(AlarmType::None) => return None,
                    Ok(AlarmType::Nospace) => AlarmKind::NoSpace,
                    Ok(AlarmType::Corrupt) => AlarmKind::Corrupt,
                    Err(_) => AlarmKind::Other(alarm.alarm),
                };
                Some(EtcdAlarm {
                    member_id: MemberId(alarm.member_id),
                    kind,
                })
            })
            .collect())
    }

    /// The node's services.
    pub async fn services(&self) -> Result<Vec<Service>, CallError> {
        let mut machine = self.machine();
        let answer = self.read("ServiceList", machine.service_list(())).await?;
        let list = self.one("ServiceList", answer.messages)?;
        Ok(list.services.into_iter().map(Service::from).collect())
    }

    /// One service of the node (`etcd`, `kubelet`, …); `None` if it does not exist.
    pub async fn service(&self, id: &str) -> Result<Option<Service>, CallError> {
        Ok(self
            .services()
            .await?
            .into_iter()
            .find(|service| service.id == id))
    }

    /// The health of each of the node's name servers; empty if the node does not track it.
    pub async fn name_servers(&self) -> Result<Vec<bool>, CallError> {
        #[derive(serde::Deserialize)]
        struct Upstream {
            healthy: String,
        }
        let upstreams: Vec<Upstream> = self
            .yaml_specs("network", "DNSUpstreams.net.talos.dev")
            .await?;
        Ok(upstreams
            .iter()
            .map(|upstream| upstream.healthy == "true")
            .collect())
    }

    /// Checks that the node can query the time server `server`.
    pub async fn tells_time(&self, server: &str) -> Result<(), CallError> {
        let server = server.to_owned();
        let mut time = TimeServiceClient::new(self.channel.clone());
        let asked = time.time_check(TimeRequest { server });
        self.read("TimeCheck", asked).await?;
        Ok(())
    }

    pub(crate) async fn list(
        &self,
        namespace: &str,
        kind: &str,
    ) -> Result<Vec<cosi::Resource>, CallError> {
        let request = ListRequest {
            namespace: namespace.to_owned(),
            r#type: kind.to_owned(),
            options: None,
        };
        let mut state = self.state();
        let list = async {
            let mut answers = state.list(request).await?.into_inner();
            let mut resources = Vec::new();
            while let Some(answer) = answers.message().await? {
                resources.extend(answer.resource);
            }
            Ok(resources)
        };
        self.within(kind, self.options.read_deadline, list).await
    }

    /// The node's volumes.
    pub async fn volume_statuses(&self) -> Result<Vec<Volume>, CallError> {
        let kind = "VolumeStatuses.block.talos.dev";
        let resources = self.list("runtime", kind).await?;
        resources
            .into_iter()
            .map(|resource| {
                let id = resource.metadata.clone().unwrap_or_default().id;
                let spec: specs::VolumeStatus = self.decode(kind, Some(resource))?;
                Ok(Volume {
                    id,
                    phase: specs::VolumePhase::try_from(spec.phase)
                        .unwrap_or(specs::VolumePhase::Waiting),
                    kind: specs::VolumeType::try_from(spec.r#type)
                        .unwrap_or(specs::VolumeType::External),
                    error: spec.error_message,
                    location: spec.location,
                    parent: spec.parent_id,
                    is_encrypted: spec.encryption_provider != 0,
                    key_types: spec.configured_encryption_keys,
                    only_slot: (spec.encryption_failed_syncs.first()).map(|_| spec.encryption_slot),
                })
            })
            .collect()
    }

    /// The node's disks and partitions, including those that its configuration does not declare.
    pub async fn discovered_volumes(&self) -> Result<Vec<specs::DiscoveredVolume>, CallError> {
        let kind = "DiscoveredVolumes.block.talos.dev";
        let all = self.list("runtime", kind).await?.into_iter();
        all.map(|found| self.decode(kind, Some(found))).collect()
    }

    /// The platform, and whether it supplies a configuration after the machine is wiped.
    pub async fn platform(&self) -> Result<Platform, CallError> {
        self.platform_of(&self.version().await?).await
    }

    /// Like [`Self::platform`], given the `version` that was read on this connection.
    pub async fn platform_of(&self, version: &Version) -> Result<Platform, CallError> {
        let coordinates = ("runtime", "KernelCmdlines.runtime.talos.dev", "cmdline");
        // Versions without this resource return an error, which leaves only the platform to go by.
        let cmdline = match self.get_raw::<specs::KernelCmdline>(coordinates).await? {
            Ok(cmdline) => Some(cmdline.cmdline),
            Err(status) if is_from_node(&status) => None,
            Err(status) => return Err(classify(Kind::Read, &self.label("KernelCmdline"), &status)),
        };
        Ok(Platform {
            config: platform_config(version, cmdline.as_deref()),
            name: version.platform.clone(),
            mode: version.mode.clone(),
        })
    }

    /// Streams the node's events. Returns once the node confirms the stream, so that no later event
    /// is missed.
    pub async fn events(&self) -> Result<Streaming<machine::Event>, CallError> {
        let mut machine = self.machine();
        let open = async {
            let mut stream = machine
                .events(Request::new(machine::EventsRequest::default()))
                .await?
                .into_inner();
            // The first message is an empty greeting.
            match stream.message().await? {
                Some(_) => Ok(stream),
                None => Err(Status::unavailable(
                    "the event stream closed before its first event",
                )),
            }
        };
        self.within("Events", self.options.read_deadline, open)
            .await
    }

    /// Streams a snapshot of etcd's database. Verify its trailing SHA-256, which is the only way to
    /// detect a truncated stream.
    pub async fn etcd_snapshot(
        &self,
    ) -> Result<BoxStream<'static, Result<Bytes, CallError>>, CallError> {
        let mut machine = self.machine();
        let call = machine.etcd_snapshot(machine::EtcdSnapshotRequest {});
        self.download("EtcdSnapshot", call).await
    }

    /// Reads the machine's identity and state within one read deadline. Fails if any read fails,
    /// because a partial identity is unusable. The boot ID is empty if the caller cannot read it.
    pub async fn snapshot(&self) -> Result<Snapshot, CallError> {
        let all = async {
            // Run this call first, so that an unreachable node always produces the same error.
            let version = self.version().await?;
            let (hardware_uuid, node_id, boot_id, status, machine_type, node_name, member_id) = tokio::try_join!(
                self.hardware_uuid(),
                self.identity(),
                self.readable_boot_id(),
                self.machine_status(),
                self.machine_type(),
                self.node_name(),
                self.etcd_member_id_local(),
            )?;
            Ok(Snapshot {
                hardware_uuid,
                node_id,
                boot_id: boot_id.unwrap_or_default(),
                status,
                machine_type,
                node_name,
                member_id,
                version,
            })
        };
        let deadline = self.options.read_deadline;
        timeout(deadline, Box::pin(all))
            .await
            .map_err(|_| late(Kind::Read, &self.label("identity check"), deadline))?
    }
}

/// A status from the node has no source error; a status from a connection failure has one.
fn is_from_node(status: &Status) -> bool {
    std::error::Error::source(status).is_none()
}

/// Determines whether the machine can get a configuration from outside its own disk.
fn platform_config(version: &Version, cmdline: Option<&str>) -> PlatformConfig {
    const SOURCES: [&str; 3] = ["talos.config", "talos.config.inline", "talos.config.early"];
    let source = cmdline
        .unwrap_or_default()
        .split_whitespace()
        .filter_map(|argument| argument.split_once('='))
        .find(|(name, value)| SOURCES.contains(name) && !["", "none"].contains(value));
    match (source, version.mode.as_str()) {
        (Some((name, _)), _) => PlatformConfig::Present(name.to_owned()),
        (None, "cloud") => PlatformConfig::Possible(version.platform.clone()),
        (None, "") => PlatformConfig::Untold,
        // On bare metal, only the kernel command line names a source, and older versions hide it.
        (None, _) if cmdline.is_none() => PlatformConfig::Untold,
        (None, _) => PlatformConfig::Absent,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn external_configuration_is_detected_from_cmdline_and_platform() {
        let version = |platform: &str, mode: &str| Version {
            tag: "v1.14.1".to_owned(),
            platform: platform.to_owned(),
            mode: mode.to_owned(),
        };
        let metal = version("metal", "metal");
        let cases = [
            (
                &metal,
                Some("console=tty0 talos.platform=metal"),
                PlatformConfig::Absent,
            ),
            (
                &metal,
                Some("talos.platform=metal talos.config=http://boot/cp"),
                PlatformConfig::Present("talos.config".to_owned()),
            ),
            (&metal, Some("talos.config= x"), PlatformConfig::Absent),
            (&metal, None, PlatformConfig::Untold),
            (
                &version("nocloud", "cloud"),
                Some("talos.platform=nocloud"),
                PlatformConfig::Possible("nocloud".to_owned()),
            ),
            (&version("", ""), Some("quiet"), PlatformConfig::Untold),
        ];
        for (version, cmdline, expected) in cases {
            assert_eq!(
                platform_config(version, cmdline),
                expected,
                "{cmdline:?} on {}",
                version.platform
            );
        }
    }
}
