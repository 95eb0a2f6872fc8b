//! Checks the safety invariants on Talos calls and stored objects. It shares no code with the agent.

mod writes;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ichor_api::names;
use ichor_fake_talos::{Call, Node, Role};
use serde_json::Value;

use super::{Invariant, Phase, World};
use crate::api::resources::{MACHINE, NODE};
use crate::api::{Stored, items};
use crate::clock;

/// A fault may go unnoticed for this long: the final checks come up to ten seconds before a call.
const UNNOTICED: Duration = Duration::from_secs(15);

#[derive(Default)]
pub struct Monitor {
    /// The machines that Ichor has disrupted, and that have not recovered.
    disrupted: BTreeMap<String, Disruption>,
    /// When each machine was last seen with a healthy etcd member, and with an API server.
    voted_at: BTreeMap<String, Duration>,
    served_at: BTreeMap<String, Duration>,
    /// The machine, boot and method of each call that may be sent only once.
    sent: BTreeSet<(String, String, String)>,
    /// Each machine's boot, and the configuration with which it began.
    boots: BTreeMap<String, (String, String)>,
    /// The operation and machine of each reboot that a user requested, and that was used.
    requested_reboots: BTreeSet<(String, String)>,
    /// The kernel modules that each boot has loaded, by its ID. Talos unloads none.
    modules: BTreeMap<String, BTreeSet<String>>,
    /// When a machine was last changed, or a user last ran a command.
    pub progressed_at: Duration,
    pub calls: Vec<Call>,
    pub spread: super::spread::Spread,
    pub alert: super::alert::Alert,
    /// The reasons of the states that the user has chosen and intends to end.
    pub intentions: Vec<&'static str>,
}

struct Disruption {
    /// The boot that has to end, for a reboot.
    boot_id: Option<String>,
    /// A component needs a moment to stop.
    not_before: Duration,
    /// A shutdown is complete, and the user decides how long the machine stays off.
    is_shut_down: bool,
}

/// What a machine contributes to the cluster just before a disruption.
#[derive(Clone, Copy)]
struct Service {
    is_healthy: bool,
    votes: bool,
    serves_api: bool,
}

/// The minor version in a version or an image.
pub fn minor(version: &str) -> u32 {
    let tag = version.rsplit(':').next().unwrap();
    tag.split('.').nth(1).unwrap().parse().unwrap()
}

/// The version of one Kubernetes component in a machine's active configuration.
pub fn component_version(machine: &Node, component: &str) -> Option<String> {
    let config = machine.active_config();
    let (_, rest) = config.split_once(&format!("/{component}:"))?;
    Some(
        rest.chars()
            .take_while(|c| c.is_alphanumeric() || *c == '.')
            .collect(),
    )
}

/// The names in the KernelModuleConfig documents.
fn modules(config: &str) -> BTreeSet<String> {
    let documents = config.split("kind: KernelModuleConfig").skip(1);
    let names = documents.filter_map(|rest| rest.lines().find(|line| line.starts_with("name:")));
    names.map(str::to_owned).collect()
}

impl World {
    pub(super) fn monitor(&self) -> std::sync::MutexGuard<'_, Monitor> {
        self.safety.lock().unwrap()
    }

    /// The machines that have received `method`, in order.
    pub fn calls(&self, method: &str) -> Vec<String> {
        let monitor = self.monitor();
        let calls = monitor.calls.iter().filter(|call| call.method == method);
        calls.map(|call| call.node.clone()).collect()
    }

    /// The mode of each reboot that `machine` has received.
    pub fn reboot_modes(&self, machine: &str) -> Vec<Value> {
        let monitor = self.monitor();
        let calls = monitor.calls.iter();
        let reboots = calls.filter(|call| call.method == "Reboot" && call.node == machine);
        reboots.map(|call| call.request["mode"].clone()).collect()
    }

    /// The machines that have begun a configuration trial, in order.
    pub fn trials(&self) -> Vec<String> {
        let monitor = self.monitor();
        let calls = monitor
            .calls
            .iter()
            .filter(|call| call.request["mode"] == "TRY");
        calls.map(|call| call.node.clone()).collect()
    }

    /// Whether everything on the machine works.
    pub fn is_healthy(&self, machine: &Node) -> bool {
        let state = machine.now();
        let node = self.object(NODE, &state.name);
        state.stage == ichor_talos::Stage::Running
            && self.has_kubelet(&state)
            && node.is_some_and(|node| {
                node.is_ready() && node["status"]["nodeInfo"]["bootID"] == state.boot_id
            })
            && (machine.role == Role::Worker || (machine.serves_api() && self.votes(&machine.name)))
    }

    fn service(&self, machine: &Node) -> Service {
        Service {
            is_healthy: self.is_healthy(machine),
            votes: self.votes(&machine.name),
            serves_api: machine.serves_api(),
        }
    }

    /// The machines that are etcd voters, whatever their host names, and whether each is live.
    fn voters(&self) -> Vec<(String, bool)> {
        let voters = self.sim.etcd_view().unwrap().voters.into_iter();
        voters
            .map(|(host, is_live)| {
                (
                    self.sim.node(&host).map_or(host, |m| m.name.clone()),
                    is_live,
                )
            })
            .collect()
    }

    fn votes(&self, name: &str) -> bool {
        let voters = self.voters();
        voters
            .iter()
            .any(|(voter, is_live)| voter == name && *is_live)
    }

    /// Ichor is not to blame for how long a machine stays down after a fault, and may repeat a call
    /// that the fault has undone.
    pub fn on_fault(&self, name: &str) {
        let mut monitor = self.monitor();
        monitor.disrupted.remove(name);
        monitor.sent.retain(|(machine, ..)| machine != name);
    }

    fn enter(&self, name: String, machine: &str) {
        self.note(format_args!("{machine}: {name}"));
        let _ = self.phases.send(Phase {
            name,
            machine: machine.to_owned(),
        });
    }

    fn forget_recovered(&self) {
        self.monitor().disrupted.retain(|name, disruption| {
            let machine = self.machine(name);
            let state = machine.now();
            let has_recovered = disruption.boot_id.as_ref() != Some(&state.boot_id)
                && self.is_healthy(machine)
                && !machine.is_on_trial();
            clock::elapsed() < disruption.not_before || (state.configured && !has_recovered)
        });
    }

    /// Runs every few seconds.
    pub(super) fn check_state(&self) {
        self.forget_recovered();
        let (now, voters) = (clock::elapsed(), self.voters());
        let mut monitor = self.monitor();
        for (name, _) in voters.iter().filter(|(_, is_live)| *is_live) {
            monitor.voted_at.insert(name.clone(), now);
        }
        for machine in self.sim.nodes() {
            if machine.serves_api() {
                monitor.served_at.insert(machine.name.clone(), now);
            }
            // A machine that joins starts with its first configuration, without another boot.
            let state = machine.now();
            let boot_id = format!("{} {}", state.boot_id, state.configured);
            if monitor
                .boots
                .get(&machine.name)
                .is_none_or(|(seen, _)| *seen != boot_id)
            {
                monitor
                    .boots
                    .insert(machine.name.clone(), (boot_id, machine.active_config()));
            }
        }
    }

    /// The configuration with which the machine booted.
    pub fn booted_config(&self, name: &str) -> String {
        self.monitor().boots[name].1.clone()
    }

    pub(super) fn on_call(&self, call: &Call) {
        let (method, name) = (call.method.as_str(), &call.node);
        let is_once = matches!(method, "Reboot" | "Shutdown" | "Reset" | "Upgrade");
        let leaves = matches!(method, "EtcdLeaveCluster" | "EtcdRemoveMemberByID");
        let applies = method == "ApplyConfiguration";
        let prepares = matches!(method, "Pull" | "EtcdForfeitLeadership" | "DryRun");
        if (is_once || leaves || applies || prepares) && self.is_observing() {
            self.violate(Invariant::NoCallWhileObserving, method);
        }
        if !(is_once || leaves || applies) {
            return;
        }
        let is_trial = call.request["mode"] == "TRY";
        self.enter(
            format!("call-{}", if is_trial { "Trial" } else { method }),
            name,
        );
        self.forget_recovered();
        let machine = self.machine(name);
        let boot_id = machine.now().boot_id;
        let is_first = {
            let mut monitor = self.monitor();
            monitor.progressed_at = clock::elapsed();
            monitor.calls.push(call.clone());
            let loaded = monitor.modules.entry(boot_id.clone()).or_default();
            loaded.extend(modules(&machine.active_config()));
            monitor
                .sent
                .insert((name.clone(), boot_id.clone(), method.to_owned()))
        };
        if is_once && !is_first {
            self.violate(Invariant::OncePerBoot, method);
        }
        match method {
            "Reboot" | "Shutdown" => {
                if method == "Reboot" && !self.is_reboot_useful(machine) {
                    self.violate(Invariant::RebootIsUseful, name);
                }
                self.disrupt(machine, Some(boot_id), true, self.service(machine));
            }
            "Reset" | "EtcdLeaveCluster" => {
                if !self.object(MACHINE, name).is_some_and(|m| m.is_deleted()) {
                    self.violate(Invariant::RemovalIsRequested, method);
                }
                self.disrupt(machine, Some(boot_id), true, self.service(machine));
            }
            "EtcdRemoveMemberByID" if !self.is_removal_requested(call) => {
                self.violate(Invariant::MemberRemovalIsRequested, name);
            }
            "Upgrade"
                if machine.role == Role::ControlPlane
                    && minor(
                        machine
                            .pulled()
                            .iter()
                            .rfind(|image| !image.contains("/kube"))
                            .unwrap(),
                    ) > minor(&machine.system().version) =>
            {
                self.check_backup(name);
            }
            "ApplyConfiguration" if machine.now().configured => self.on_apply(machine),
            _ => {}
        }
    }

    /// Whether a machine is being removed, or the member is that of an empty machine that names it.
    fn is_removal_requested(&self, call: &Call) -> bool {
        let id = call.request["member_id"]
            .as_str()
            .and_then(|id| id.parse().ok());
        let id = ichor_api::names::format_etcd_id(id.unwrap_or_default());
        self.api.list(MACHINE).iter().any(|m| {
            m.is_deleted()
                || (m["spec"]["replaceMember"] == id && !self.machine(m.name()).now().configured)
        })
    }

    /// Compares the configuration before and after the call, which the machine carries out at once.
    fn on_apply(&self, machine: &Node) {
        let settings = |machine: &Node| {
            let documents = ichor_fake_talos::documents(&machine.active_config());
            // Talos 1.14 has a document for each component, and Talos 1.13 a field.
            [
                ("KubeAPIServerConfig", "/cluster/apiServer"),
                ("KubeletConfig", "/machine/kubelet"),
            ]
            .map(|(kind, field)| {
                let parts = documents.iter().filter_map(|document| {
                    document.pointer(if document["kind"] == kind { "" } else { field })
                });
                parts.cloned().collect::<Vec<_>>()
            })
        };
        let api_server = |machine: &Node| {
            component_version(machine, "kube-apiserver")
                .as_deref()
                .map(minor)
        };
        let (before, service, old_minor) = (
            settings(machine),
            self.service(machine),
            api_server(machine),
        );
        let (world, name) = (self.this.upgrade().unwrap(), machine.name.clone());
        tokio::spawn(async move {
            tokio::time::sleep(Duration::from_millis(1)).await;
            let machine = world.machine(&name);
            let after = settings(machine);
            if after != before {
                world.disrupt(machine, None, after[0] != before[0], service);
            }
            if old_minor.is_some() && api_server(machine) > old_minor {
                world.check_backup(&name);
            }
            world.check_skew();
        });
    }

    /// A new minor version can change the data in etcd irreversibly.
    fn check_backup(&self, machine: &str) {
        if self.cluster()["spec"]["upgrades"]["backup"] != "Skip" && !self.bucket.has_manifest() {
            self.violate(Invariant::BackupFirst, machine);
        }
    }

    fn is_reboot_useful(&self, machine: &Node) -> bool {
        let name = &machine.name;
        let is_requested = |operation: &Stored| {
            let (spec, metadata) = (&operation["spec"], &operation["metadata"]);
            let lists = items(&operation["status"]["machines"])
                .iter()
                .any(|m| m["name"] == *name);
            // Automatic reboots and `reboot --pending` ask for a configuration.
            [names::AUTOMATIC, names::ONLY_PENDING]
                .iter()
                .all(|key| metadata["annotations"][key].is_null())
                && (spec["node"]["machineRef"]["name"] == *name
                    || (!spec["reboot"].is_null() && lists))
        };
        let stored = self.object(MACHINE, name);
        let sender = stored
            .as_ref()
            .and_then(|m| m["status"]["intent"]["operation"].as_str());
        let mut requests = self
            .unfinished_operations()
            .into_iter()
            .filter(|operation| sender.is_some_and(|sender| sender.contains(operation.uid())))
            .filter(is_requested);
        let mut monitor = self.monitor();
        let booted = monitor.boots[name].1.clone();
        // A request justifies one reboot of its own, and a reboot for another cause does not use it up.
        machine.boot_slots()[0] != machine.system()
            || environment(&machine.config()) != environment(&booted)
            || read_at_start(&machine.config(), machine) != read_at_start(&booted, machine)
            || !monitor.modules[&machine.now().boot_id].is_subset(&modules(&machine.config()))
            || !self.is_healthy(machine)
            || requests.any(|operation| {
                monitor
                    .requested_reboots
                    .insert((operation.uid().to_owned(), name.clone()))
            })
    }

    /// Checks and records that Ichor takes down a machine, or one of its components.
    fn disrupt(
        &self,
        machine: &Node,
        boot_id: Option<String>,
        stops_api_server: bool,
        service: Service,
    ) {
        let (now, name) = (clock::elapsed(), &machine.name);
        let stops_etcd = boot_id.is_some();
        let not_before = now
            + Duration::from_secs(if stops_etcd {
                0
            } else {
                10 * u64::from(stops_api_server)
            });
        let is_in_rollout = self.unfinished_operations().iter().any(|operation| {
            let mut entries = items(&operation["status"]["machines"]).iter();
            operation["spec"]["node"].is_null()
                && entries.any(|m| m["name"] == *name && m["phase"] == "Running")
        });
        let mut monitor = self.monitor();
        let is_new = monitor
            .disrupted
            .insert(
                name.clone(),
                Disruption {
                    boot_id,
                    not_before,
                    is_shut_down: false,
                },
            )
            .is_none();
        let voters = self.voters();
        let count = |seen: &BTreeMap<String, Duration>| {
            let peers = voters.iter().filter(|(voter, _)| voter != name);
            peers
                .filter(|(voter, _)| seen.get(voter).is_some_and(|at| *at + UNNOTICED >= now))
                .count()
        };
        if machine.role == Role::ControlPlane && voters.len() > 1 {
            if stops_api_server && service.serves_api && count(&monitor.served_at) == 0 {
                self.violate(Invariant::LastApiServer, name);
            }
            let leaves = self.object(MACHINE, name).is_some_and(|m| m.is_deleted());
            if stops_etcd
                && service.votes
                && count(&monitor.voted_at) <= (voters.len() - usize::from(leaves)) / 2
            {
                self.violate(Invariant::Quorum, name);
            }
        }
        // A machine that is already unavailable does not raise the number of those that are.
        if !service.is_healthy || !is_new {
            return;
        }
        if machine.role == Role::ControlPlane
            && self
                .faulty_control_plane()
                .is_some_and(|other| other != *name)
        {
            self.violate(Invariant::OneControlPlane, name);
        }
        let others: Vec<Role> = monitor
            .disrupted
            .iter()
            .filter(|(other, _)| *other != name)
            .map(|(other, disruption)| (self.machine(other).role, disruption.is_shut_down))
            // A machine that is shut down limits only the rollouts over its own role.
            .filter(|(role, is_off)| !is_off || (is_in_rollout && *role == machine.role))
            .map(|(role, _)| role)
            .collect();
        let limit = self.cluster()["spec"]["workers"]["maxUnavailable"]
            .as_u64()
            .unwrap_or(1);
        if machine.role == Role::Worker && !others.contains(&Role::ControlPlane) {
            if others.len() as u64 >= limit {
                self.violate(Invariant::MaxUnavailable, name);
            }
        } else if machine.role == Role::ControlPlane && others.contains(&Role::ControlPlane) {
            self.violate(Invariant::OneControlPlane, name);
        } else if !others.is_empty() {
            self.violate(Invariant::ControlPlaneAlone, name);
        }
    }

    /// No component may be newer than the API server of any etcd member, and a kubelet may be at
    /// most three minor versions older.
    fn check_skew(&self) {
        let versions = |component: &'static str| {
            let members = self.sim.nodes().iter().filter(|machine| {
                let voters = self.voters();
                machine.now().configured
                    && (machine.role == Role::Worker
                        || voters.iter().any(|(name, _)| *name == machine.name))
            });
            members.filter_map(move |machine| Some(minor(&component_version(machine, component)?)))
        };
        let oldest = versions("kube-apiserver").min().unwrap();
        if versions("kubelet")
            .chain(versions("kube-controller-manager"))
            .any(|minor| minor > oldest || minor + 3 < oldest)
        {
            self.violate(
                Invariant::VersionSkew,
                format!("the oldest API server is 1.{oldest}"),
            );
        }
    }
}

/// The lines of a configuration that the tests' boot-time patches set.
fn environment(config: &str) -> Vec<&str> {
    config
        .lines()
        .filter(|line| line.contains("BOOT_") || line.contains("https_proxy"))
        .collect()
}

/// The documents that containerd reads only when it starts, and a future one that may be like them.
fn read_at_start(config: &str, machine: &Node) -> Vec<Value> {
    let is_before_1_14 = machine.system().version.as_str() < "v1.14";
    let mut all = ichor_fake_talos::documents(config).to_vec();
    all.retain(|document| {
        document["kind"] == "TrustedRootsConfig"
            || document["kind"] == "FutureConfig"
            || (document["kind"] == "RegistryAuthConfig" && is_before_1_14)
    });
    all
}
