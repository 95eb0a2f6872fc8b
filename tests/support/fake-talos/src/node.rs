//! One simulated machine: its disk, power, network and services, and the faults that tests inject.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use ichor_talos::ApplyMode;
use ichor_talos::proto::{machine, specs};
use ichor_test_host::error::{BedError, Result};
use ichor_test_host::wait;
use serde::Serialize;
use tokio::sync::{broadcast, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::apid;
use super::etcd::Member;
use super::etcd_service::{EtcdService, Start};
use super::events::{EventBus, Payload};
use super::options::{TalosVersion, Timings};
use super::{Shared, TALOS_PORT, kubelet, lock, network, static_pods, wire};

/// A machine's role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Runs etcd.
    ControlPlane,
    /// Does not run etcd.
    Worker,
}

/// The externally visible state of a machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeState {
    /// Its host name, and that of its Kubernetes node.
    pub name: String,
    /// The machine's role.
    pub role: Role,
    /// The address of the Talos API.
    pub address: Ipv4Addr,
    /// Whether the machine is powered on.
    pub powered: bool,
    /// Whether the machine is partitioned from the network.
    pub cut: bool,
    /// The Talos machine stage.
    pub stage: ichor_talos::Stage,
    /// Whether the machine has a configuration for this cluster.
    pub configured: bool,
    /// Whether the kubelet is running and can reach the API server.
    pub in_cluster: bool,
    /// The kubelet exits because of its configuration. Running pods are unaffected.
    pub kubelet_crashes: bool,
    /// The version in the kubelet's image.
    pub kubelet_version: String,
    /// How often a reboot or shutdown has terminated the machine's pods.
    pub graceful_shutdowns: u32,
    /// The kernel's boot ID.
    pub boot_id: String,
    /// The Talos node ID of this installation; `None` if unconfigured.
    pub node_id: Option<String>,
}

/// A fault to inject into a single call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The call runs, but the response is sent only after the caller's deadline.
    AnswerLate,
    /// The call runs after this delay, even if the caller has disconnected.
    ActLate(Duration),
    /// The call does not run, and fails with etcd's error for lost peer connections: `etcdserver:
    /// unhealthy cluster`.
    UnhealthyCluster,
    /// The call fails with `etcdserver: server stopped`, but still takes effect shortly afterward,
    /// because the other members already had the proposal.
    ServerStopped,
}

/// A machine's address after its configuration is wiped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterWipe {
    /// The same address, from DHCP.
    Same,
    /// A different address, because the previous one was static.
    At(Ipv4Addr),
    /// No address, because there is no DHCP.
    Lost,
}

/// A sequence in progress.
#[derive(Clone, Debug)]
pub(super) struct Running {
    pub(super) name: &'static str,
    pub(super) cancel: CancellationToken,
    pub(super) done: CancellationToken,
}

#[derive(Debug)]
pub(super) struct Disk {
    /// The disk returns I/O errors.
    pub(super) broken: bool,
    /// The disk contains an operating system.
    pub(super) os: bool,
    /// Talos was installed on it, as opposed to booted from an ISO.
    pub(super) installed: bool,
    /// The node ID in the STATE partition, if the machine is configured.
    pub(super) node_id: Option<String>,
    /// The applied configuration that the machine boots with.
    pub(super) config: Option<String>,
    /// The EPHEMERAL partition exists.
    pub(super) ephemeral: bool,
    /// The system volumes that were created with encryption.
    pub(super) encrypted: Vec<&'static str>,
    /// The types of the keys with which each volume was opened.
    pub(super) key_types: BTreeMap<String, Vec<String>>,
    /// The partitions of user volumes, by label.
    pub(super) partitions: BTreeMap<String, super::encryption::Partition>,
    /// The paths of the workloads' files on EPHEMERAL.
    pub(super) files: std::collections::BTreeSet<String>,
}

#[derive(Debug)]
pub(super) struct Inner {
    pub(super) address: Ipv4Addr,
    pub(super) powered: bool,
    pub(super) boot_id: String,
    /// The host name in the configuration that it joined with.
    pub(super) host_name: Option<String>,
    renames: Vec<String>,
    pub(super) boot_time: u64,
    pub(super) booted: Instant,
    pub(super) stage: specs::MachineStage,
    pub(super) ready: bool,
    pub(super) kubelet: bool,
    pub(super) sequence: Option<Running>,
    pub(super) reset_signal: bool,
    pub(super) disk: Disk,
    /// The active configuration, if it differs from the one on disk.
    pub(super) active: Option<String>,
    /// When a trial last began or ended, in Unix seconds.
    pub(super) tried_at: Option<i64>,
    /// Whether a configuration was written since the last boot.
    pub(super) is_written: bool,
    /// What another client writes just before the next configuration is applied.
    pub(super) racing_write: Option<String>,
    /// The machine's own configuration makes it unreachable.
    pub(super) cut_off: bool,
    /// Canceling this token cancels the automatic rollback of try mode.
    pub(super) trial: CancellationToken,
    pub(super) defects: super::defects::Defects,
    pub(super) kubelet_crashes: bool,
    pub(super) graceful_shutdowns: u32,
    pub(super) events: EventBus,
    pub(super) slow: Duration,
    pub(super) platform_config: bool,
    pub(super) told_uuid: Option<String>,
    pub(super) after_wipe: AfterWipe,
    pub(super) lying_list: Option<Vec<machine::EtcdMember>>,
    pub(super) lock_next_reset: bool,
    pub(super) faults: BTreeMap<String, Fault>,
    pub(super) unreadable: Option<&'static str>,
    pub(super) snapshot_file: Option<std::path::PathBuf>,
    /// Canceled when this boot ends.
    pub(super) life: CancellationToken,
    /// Canceled when the current API listener closes.
    pub(super) api: CancellationToken,
    /// The last external power request was "on".
    pub(super) wanted: bool,
    /// Drops connection attempts instead of refusing them while the machine is off.
    pub(super) hole: Option<wire::Hole>,
    /// How etcd starts the next time that it has no data.
    pub(super) start: Start,
}

/// A simulated machine.
#[derive(Debug)]
pub struct Node {
    /// Its name in the simulator, and its host name unless it joined with another one.
    pub name: String,
    /// The machine's current or intended role.
    pub role: Role,
    /// The SMBIOS UUID.
    pub hardware_uuid: String,
    pub(super) inner: Mutex<Inner>,
    pub(super) etcd: Arc<EtcdService>,
    pub(super) static_pods: Mutex<static_pods::StaticPods>,
    pub(super) kubernetes: Mutex<super::kubernetes::Kubernetes>,
    pub(super) cut: watch::Sender<bool>,
    /// While set, a boot stops before the Talos API starts.
    pub(super) boot_held: watch::Sender<bool>,
    /// The number of HTTP/2 pings that the API has received.
    pub(super) pings: Arc<AtomicUsize>,
    /// Held while the machine starts or stops.
    pub(super) power: tokio::sync::Mutex<()>,
    /// The configured address. etcd always uses it, even if the API's address changes.
    pub(super) home: Ipv4Addr,
    shared: Weak<Shared>,
    state: watch::Sender<NodeState>,
    /// Broadcasts each configuration that is written to disk.
    pub(super) written: broadcast::Sender<String>,
    timings: Timings,
    pub(super) boot: Mutex<super::installer::Boot>,
    etcd_partition: bool,
}

impl Node {
    pub(super) fn new(shared: &Weak<Shared>, plan: Plan) -> Arc<Self> {
        // A saved cluster finds its hardware again.
        let hardware_uuid = match plan.etcd_model {
            Some(_) => format!("5f0c9a1e-7b42-4d63-9e18-{:012x}", plan.address.to_bits()),
            None => uuid(),
        };
        let no_trial = CancellationToken::new();
        no_trial.cancel();
        let inner = Inner {
            address: plan.address,
            powered: false,
            boot_id: String::new(),
            host_name: None,
            renames: Vec::new(),
            boot_time: 0,
            booted: Instant::now(),
            stage: specs::MachineStage::Unknown,
            ready: false,
            kubelet: false,
            sequence: None,
            reset_signal: false,
            disk: Disk {
                broken: false,
                os: true,
                installed: plan.configured,
                node_id: plan.configured.then(node_id),
                config: None,
                ephemeral: plan.configured,
                encrypted: Vec::new(),
                key_types: BTreeMap::new(),
                partitions: BTreeMap::new(),
                files: std::collections::BTreeSet::new(),
            },
            active: None,
            tried_at: None,
            is_written: false,
            racing_write: None,
            cut_off: false,
            trial: no_trial,
            defects: super::defects::Defects::default(),
            kubelet_crashes: false,
            graceful_shutdowns: 0,
            events: EventBus::default(),
            slow: Duration::ZERO,
            platform_config: false,
            told_uuid: Some(hardware_uuid.clone()),
            after_wipe: AfterWipe::Same,
            lying_list: None,
            lock_next_reset: false,
            faults: BTreeMap::new(),
            unreadable: None,
            snapshot_file: None,
            life: CancellationToken::new(),
            api: CancellationToken::new(),
            wanted: false,
            hole: None,
            start: plan.start,
        };
        let state = NodeState {
            name: plan.name.clone(),
            role: plan.role,
            address: plan.address,
            powered: false,
            cut: false,
            stage: ichor_talos::Stage::Unknown,
            configured: plan.configured,
            in_cluster: false,
            kubelet_version: String::new(),
            kubelet_crashes: false,
            graceful_shutdowns: 0,
            boot_id: String::new(),
            node_id: inner.disk.node_id.clone(),
        };
        let etcd = Arc::new(EtcdService::new(
            plan.dir.join("etcd"),
            plan.etcd_model.map(|model| (model, plan.address)),
        ));
        Arc::new(Self {
            name: plan.name,
            role: plan.role,
            hardware_uuid,
            inner: Mutex::new(inner),
            etcd,
            static_pods: Mutex::default(),
            kubernetes: Mutex::default(),
            cut: watch::Sender::new(false),
            boot_held: watch::Sender::new(false),
            pings: Arc::default(),
            power: tokio::sync::Mutex::new(()),
            home: plan.address,
            shared: shared.clone(),
            state: watch::Sender::new(state),
            written: broadcast::Sender::new(16),
            timings: plan.timings,
            boot: Mutex::new(super::installer::Boot::new(plan.version)),
            etcd_partition: plan.etcd_partition,
        })
    }

    pub(super) fn cluster(&self) -> Option<Arc<Shared>> {
        self.shared.upgrade()
    }

    pub(super) fn timings(&self) -> Timings {
        self.timings
    }

    pub(super) fn version(&self) -> TalosVersion {
        self.system().release()
    }

    /// Whether etcd's data is on a dedicated partition.
    pub(super) fn has_etcd_partition(&self) -> bool {
        self.etcd_partition && self.role == Role::ControlPlane
    }

    pub(super) fn peer_url(&self) -> String {
        format!("http://{}:2380", self.home)
    }

    /// The client URL of this machine's etcd.
    pub fn client_url(&self) -> String {
        format!("http://{}:2379", self.home)
    }

    /// Whether its disk has failed.
    pub fn disk_is_broken(&self) -> bool {
        lock(&self.inner).disk.broken
    }

    pub(super) fn is_configured(&self) -> bool {
        lock(&self.inner).disk.node_id.is_some()
    }

    /// Whether the machine is configured as a control plane.
    pub(super) fn is_control_plane(&self) -> bool {
        self.role == Role::ControlPlane && self.is_configured()
    }

    pub(super) fn is_cut(&self) -> bool {
        *self.cut.borrow()
    }

    /// Updates the machine's state and notifies subscribers.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut Inner) -> T) -> T {
        let result = change(&mut lock(&self.inner));
        self.touch();
        result
    }

    /// Publishes the current state to subscribers.
    pub(super) fn touch(&self) {
        let kubelet_version = self.kubelet_version();
        let has_broken_kubelet = self.has_broken_kubelet();
        let state = {
            let inner = lock(&self.inner);
            let configured = inner.disk.node_id.is_some();
            NodeState {
                name: inner.host_name.as_ref().unwrap_or(&self.name).clone(),
                role: self.role,
                address: inner.address,
                powered: inner.powered,
                cut: self.is_cut(),
                stage: inner.stage,
                configured,
                in_cluster: inner.powered && configured && inner.kubelet && !self.is_cut(),
                kubelet_crashes: inner.kubelet_crashes || has_broken_kubelet,
                kubelet_version,
                graceful_shutdowns: inner.graceful_shutdowns,
                boot_id: inner.boot_id.clone(),
                node_id: inner.disk.node_id.clone(),
            }
        };
        self.campaign(state.in_cluster);
        self.state.send_if_modified(|before| {
            let changed = *before != state;
            *before = state;
            changed
        });
    }

    pub(super) fn publish<P: Payload>(&self, actor: &str, payload: &P) {
        lock(&self.inner).events.publish(actor, payload);
    }

    pub(super) fn set_stage(&self, stage: specs::MachineStage, ready: bool) {
        self.update(|inner| {
            inner.stage = stage;
            inner.ready = ready;
        });
        self.publish(
            "",
            &machine::MachineStatusEvent {
                stage: stage.into(),
                status: Some(machine::machine_status_event::MachineStatus {
                    ready,
                    unmet_conditions: Vec::new(),
                }),
            },
        );
    }

    /// Starts the API in the mode that matches the machine's state: configured or maintenance.
    pub(super) async fn open_api(self: &Arc<Self>) -> Result<()> {
        let Some(cluster) = self.cluster() else {
            return Ok(());
        };
        let (address, configured, token) = {
            let mut inner = lock(&self.inner);
            inner.api.cancel();
            inner.api = inner.life.child_token();
            (
                inner.address,
                inner.disk.node_id.is_some(),
                inner.api.clone(),
            )
        };
        let tls = if configured {
            let Some(tls) = super::trust::server(self, &cluster, address)? else {
                return Ok(());
            };
            tls
        } else {
            super::certs::TalosCa::maintenance(&self.name, address)?
        };
        apid::serve(self, address, tls, configured, token).await
    }

    pub(super) fn close_api(&self) {
        lock(&self.inner).api.cancel();
    }

    // --- Controls for tests

    /// Subscribes to the machine's state.
    pub fn state(&self) -> watch::Receiver<NodeState> {
        self.state.subscribe()
    }

    /// The machine's current state.
    pub fn now(&self) -> NodeState {
        self.state.borrow().clone()
    }

    /// The name of its host, its etcd member and its Node.
    pub fn host_name(&self) -> String {
        self.state.borrow().name.clone()
    }

    /// The host names that [`Self::rename`] has given the machine.
    pub fn renames(&self) -> Vec<String> {
        lock(&self.inner).renames.clone()
    }

    /// Changes the host name as a DHCP server can. Call it while the machine reboots.
    pub fn rename(&self, name: &str) {
        let mut inner = lock(&self.inner);
        inner.host_name = Some(name.to_owned());
        inner.renames.push(name.to_owned());
    }

    /// Keeps the machine from finishing a boot while `hold` is set.
    pub fn hold_boot(&self, hold: bool) {
        self.boot_held.send_replace(hold);
    }

    /// The current address of the Talos API.
    pub fn address(&self) -> Ipv4Addr {
        lock(&self.inner).address
    }

    /// Powers off the machine.
    pub async fn power_off(self: &Arc<Self>) {
        lock(&self.inner).wanted = false;
        let _power = self.power.lock().await;
        self.go_down(false).await;
    }

    /// Powers off the machine and drops connection attempts instead of refusing them, as a routed
    /// network does. Fails if the machine's address cannot be bound.
    pub async fn vanish(self: &Arc<Self>) -> Result<()> {
        self.power_off().await;
        let hole = wire::swallow(self.address(), TALOS_PORT).await?;
        lock(&self.inner).hole = Some(hole);
        Ok(())
    }

    /// Raises or clears an etcd alarm (`NOSPACE`, `CORRUPT`) on this machine.
    pub async fn etcd_alarm(&self, alarm: &str, raise: bool) -> Result<()> {
        let Some(cluster) = self.cluster() else {
            return Ok(());
        };
        let url = self.client_url();
        let raised = async {
            let member = cluster.etcd.status(&url).await?.member_id;
            cluster.etcd.alarm(&url, member, alarm, raise).await
        };
        let failed = |error| BedError::Refused(format!("{}: {error}", self.name));
        raised.await.map_err(failed)
    }

    /// Powers on the machine, which boots from its disk. Does not wait for the boot.
    pub async fn power_on(self: &Arc<Self>) {
        {
            let mut inner = lock(&self.inner);
            inner.wanted = true;
            inner.hole = None;
        }
        let _power = self.power.lock().await;
        if !lock(&self.inner).powered {
            self.boot();
        }
    }

    /// Power-cycles the machine, interrupting any operation.
    pub async fn power_cycle(self: &Arc<Self>) {
        self.power_off().await;
        self.power_on().await;
    }

    /// Partitions the machine, including its etcd. Connections stay open but carry no traffic.
    pub fn cut(&self) {
        self.cut.send_replace(true);
        self.etcd.cut(true);
        self.touch();
    }

    /// Ends the partition. Pending traffic is delivered.
    pub fn heal(&self) {
        self.cut.send_replace(false);
        self.etcd.cut(false);
        self.touch();
    }

    /// The number of HTTP/2 pings that the API has received.
    pub fn pings(&self) -> usize {
        self.pings.load(Ordering::Relaxed)
    }

    /// Delays every call by this duration.
    pub fn slow(&self, by: Duration) {
        lock(&self.inner).slow = by;
    }

    /// Transfers the leadership of etcd to another member, and returns that member's name.
    pub async fn etcd_forfeit(&self) -> std::result::Result<String, tonic::Status> {
        apid::answers::forfeit(self).await
    }

    /// Kills its etcd and keeps it from being started again.
    pub fn etcd_stop(&self) {
        self.etcd.hold(true);
    }

    /// Lets its etcd start again.
    pub fn etcd_start(&self) {
        self.etcd.hold(false);
    }

    /// Suspends etcd (SIGSTOP). Unlike a killed process, it keeps its connections open, so its
    /// peers consider it alive for a while.
    pub fn etcd_freeze(&self) {
        self.etcd.freeze(true);
    }

    /// Blocks or opens the peer port of a modeled etcd member, which still responds to Talos. A real one stops.
    pub fn isolate_etcd(&self, is_isolated: bool) {
        self.etcd.isolate(is_isolated);
    }

    /// Resumes a frozen etcd.
    pub fn etcd_thaw(&self) {
        self.etcd.freeze(false);
    }

    /// A member that joins stays a learner while this is set.
    pub fn hold_learner(&self, hold: bool) {
        self.etcd.hold_learner(hold);
    }

    /// Fails the disk: etcd dies, wipes fail, and the machine cannot boot again.
    pub fn disk_gone(&self) {
        self.update(|inner| inner.disk.broken = true);
        self.etcd.hold(true);
        self.etcd.hold(false);
        self.etcd.wipe();
    }

    /// Replaces a failed disk. The machine next boots into maintenance mode.
    pub fn disk_replaced(&self) {
        self.update(|inner| {
            inner.disk = Disk {
                broken: false,
                os: true,
                installed: false,
                node_id: None,
                config: None,
                ephemeral: false,
                encrypted: Vec::new(),
                key_types: BTreeMap::new(),
                partitions: BTreeMap::new(),
                files: std::collections::BTreeSet::new(),
            };
        });
    }

    /// Sets whether the platform supplies a configuration. If so, the machine skips maintenance
    /// mode after a wipe.
    pub fn set_platform_config(&self, present: bool) {
        lock(&self.inner).platform_config = present;
    }

    /// Sets the hardware UUID that Talos reports. `None` simulates firmware without SMBIOS.
    pub fn tell_hardware_uuid(&self, uuid: Option<&str>) {
        lock(&self.inner).told_uuid = uuid.map(str::to_owned);
    }

    /// Sets the machine's address after a wipe.
    pub fn set_after_wipe(&self, after_wipe: AfterWipe) {
        lock(&self.inner).after_wipe = after_wipe;
    }

    /// Moves the API to another address, as after a new DHCP lease. etcd keeps the address that is
    /// in the member list. If the new address is in use, this fails and the API keeps the old one.
    pub async fn change_address(self: &Arc<Self>, address: Ipv4Addr) -> Result<()> {
        let old = self.address();
        let open = self.update(|inner| {
            inner.address = address;
            !inner.api.is_cancelled()
        });
        if !open {
            return Ok(());
        }
        let moved = self.open_api().await;
        if moved.is_err() {
            self.update(|inner| inner.address = old);
            self.open_api().await?;
        }
        moved
    }

    /// Overrides the response to EtcdMemberList. `None` restores the real response.
    pub fn lie_member_list(&self, members: Option<Vec<Member>>) {
        let members = members.map(|members| {
            members
                .into_iter()
                .map(|member| machine::EtcdMember {
                    id: member.number,
                    hostname: member.name,
                    peer_urls: member.peer_urls,
                    client_urls: member.client_urls,
                    is_learner: member.learner,
                })
                .collect()
        });
        lock(&self.inner).lying_list = members;
    }

    /// Makes the next reset be accepted but not run, as if another sequence held the lock.
    pub fn lock_next_reset(&self) {
        lock(&self.inner).lock_next_reset = true;
    }

    /// Injects a fault into the next call of `method`.
    pub fn fault(&self, method: &str, fault: Fault) {
        lock(&self.inner).faults.insert(method.to_owned(), fault);
    }

    /// Makes every read of the resources of one type, or of one directory, fail.
    pub fn set_unreadable(&self, kind: Option<&'static str>) {
        lock(&self.inner).unreadable = kind;
    }

    /// Clears all pending faults.
    pub fn clear_faults(&self) {
        lock(&self.inner).faults.clear();
    }

    /// Makes the next call of `method` run, but respond only after the caller's deadline.
    pub fn answer_after_deadline(&self, method: &str) {
        self.fault(method, Fault::AnswerLate);
    }

    /// Applies a configuration to a machine in maintenance mode, as a user does with talosctl.
    /// Waits until the machine is running and, if it is a control plane, is an etcd voter.
    pub async fn join(self: &Arc<Self>) -> Result<()> {
        let stage = self.now().stage;
        if stage != ichor_talos::Stage::Maintenance {
            return Err(BedError::Refused(format!(
                "{} cannot join: it is at stage {stage}, not in maintenance mode",
                self.name
            )));
        }
        self.configure(None);
        wait::until(
            Duration::from_secs(90),
            &format!("{} to join the cluster", self.name),
            async || self.joined().await,
        )
        .await
    }

    /// The configuration that the machine boots with: the applied one, or the cluster's initial
    /// one.
    pub fn config(&self) -> String {
        let given = super::lock(&self.inner).disk.config.clone();
        let initial = self
            .cluster()
            .map_or(TalosVersion::V1_14, |c| c.options.version);
        given.unwrap_or_else(|| super::configuration_for(self.role, initial))
    }

    /// The active configuration.
    pub fn active_config(&self) -> String {
        let active = super::lock(&self.inner).active.clone();
        active.unwrap_or_else(|| self.config())
    }

    /// Whether the machine runs a configuration that Talos will revert unless it is kept.
    pub fn is_on_trial(&self) -> bool {
        !lock(&self.inner).trial.is_cancelled()
    }

    /// Simulates a dry run in another mode than `try`. On Talos 1.13, it cancels the automatic rollback of a trial.
    pub fn dry_run(&self) {
        if self.version() < TalosVersion::V1_14 {
            lock(&self.inner).trial.cancel();
        }
    }

    /// Simulates another client that writes `config` just before the next configuration is applied.
    pub fn write_before_next_apply(&self, config: String) {
        lock(&self.inner).racing_write = Some(config);
    }

    /// Applies a new configuration.
    pub fn reconfigure(self: &Arc<Self>, config: String, mode: ApplyMode) {
        let racing = lock(&self.inner).racing_write.take();
        if let Some(racing) = racing {
            self.reconfigure(racing, ApplyMode::Now);
        }
        let active = self.active_config();
        let changes_trust = mode == ApplyMode::Now
            && super::trust::authorities(&active) != super::trust::authorities(&config);
        let mut inner = super::lock(&self.inner);
        inner.trial.cancel();
        match mode {
            ApplyMode::Now => {
                inner.active = None;
                inner.disk.config = Some(config.clone());
                inner.is_written = true;
                let _ = self.written.send(config);
            }
            ApplyMode::Staged => {
                inner.active = Some(active);
                inner.disk.config = Some(config.clone());
                inner.is_written = true;
                let _ = self.written.send(config);
            }
            ApplyMode::Try(time) => {
                inner.active = Some(config);
                inner.tried_at = Some(ichor_clock::now().as_second());
                inner.trial = inner.life.child_token();
                let (node, trial) = (Arc::clone(self), inner.trial.clone());
                tokio::spawn(async move {
                    if tokio::time::timeout(time, trial.cancelled()).await.is_err() {
                        trial.cancel();
                        node.update(|inner| {
                            (inner.active, inner.tried_at) =
                                (Some(active), Some(ichor_clock::now().as_second()));
                        });
                        node.rewire();
                    }
                });
            }
        }
        drop(inner);
        self.provision_volumes();
        let node = Arc::clone(self);
        tokio::spawn(async move {
            // Let the response be sent before the network changes.
            tokio::time::sleep(Duration::from_millis(100)).await;
            node.rewire();
            if changes_trust && !lock(&node.inner).api.is_cancelled() {
                let _ = node.open_api().await;
            }
        });
    }

    /// Puts the active configuration into effect: static pods, kubelet and network.
    pub(super) fn rewire(&self) {
        self.provision_volumes();
        self.sync_static_pods();
        self.sync_kubernetes();
        let crashes = self.sync_defects() || kubelet::crashes(&self.active_config());
        self.update(|inner| inner.kubelet_crashes = crashes);
        let is_cut_off = network::is_cut_off(&self.active_config());
        let was = self.update(|inner| std::mem::replace(&mut inner.cut_off, is_cut_off));
        match (was, is_cut_off) {
            (false, true) => self.cut(),
            (true, false) => self.heal(),
            _ => {}
        }
    }

    pub(super) async fn joined(&self) -> Result<(), String> {
        let state = self.now();
        if state.stage != ichor_talos::Stage::Running {
            let (etcd, _, events) = self.etcd.view();
            return Err(format!(
                "stage {}, etcd {}: {}",
                state.stage,
                etcd.name(),
                events.last().map_or("", |(_, message)| message)
            ));
        }
        if self.role == Role::Worker {
            return Ok(());
        }
        let Some(cluster) = self.cluster() else {
            return Err("the simulator has stopped".to_owned());
        };
        match cluster.etcd.status(&self.client_url()).await {
            Ok(status) if status.learner => Err("the etcd member is still a learner".to_owned()),
            Ok(status) if status.leader == 0 => Err("the etcd member has no leader".to_owned()),
            Ok(_) => Ok(()),
            Err(error) => Err(error.to_string()),
        }
    }
}

/// A machine's initial settings.
pub(super) struct Plan {
    pub(super) name: String,
    pub(super) role: Role,
    pub(super) address: Ipv4Addr,
    pub(super) configured: bool,
    pub(super) start: Start,
    pub(super) dir: PathBuf,
    pub(super) timings: Timings,
    pub(super) version: TalosVersion,
    pub(super) etcd_partition: bool,
    pub(super) etcd_model: Option<Arc<super::etcd_model::Model>>,
}

/// A random UUID.
pub(super) fn uuid() -> String {
    let mut bytes = fastrand::u128(..).to_le_bytes();
    bytes[6] = (bytes[6] & 0x0f) | 0x40;
    bytes[8] = (bytes[8] & 0x3f) | 0x80;
    let hex = bytes.map(|byte| format!("{byte:02x}")).concat();
    format!(
        "{}-{}-{}-{}-{}",
        &hex[..8],
        &hex[8..12],
        &hex[12..16],
        &hex[16..20],
        &hex[20..]
    )
}

/// A random node ID in the Talos format.
pub(super) fn node_id() -> String {
    std::iter::repeat_with(fastrand::alphanumeric)
        .take(44)
        .collect()
}

pub(super) fn now_seconds() -> u64 {
    u64::try_from(ichor_clock::now().as_second()).unwrap_or_default()
}
