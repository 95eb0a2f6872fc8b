//! Writes the result of a probe to a TalosMachine's status.

use ichor_api::api_server::ApiServerStatus;
use ichor_api::common::one_line;
use ichor_api::conditions::{
    CONTROL_PLANE_READY, JOINED, MachineReadyReason, NotJoinedReason, READY, SchedulableReason,
};
use ichor_api::machine::{MachineIdentity, MaintenanceStatus, TalosMachineStatus};
use ichor_api::migration::RULES_VERSION;
use ichor_api::reason::Reason;
use ichor_api::recovery::{BootWait, Recovery};
use ichor_api::{ConditionStatus, TalosMachine};
use ichor_rules::unique::Same;

use crate::probe::control_plane;
use crate::probe::installation::System;
use crate::probe::node;
use crate::probe::owner::{self, Owner};
use crate::procedures::join;
use crate::runtime::time::stamp;
use crate::status::Conditions;

/// The status, reason and message of the condition `Joined`.
pub type Joined = (ConditionStatus, Reason, String);

pub fn not_joined(reason: NotJoinedReason, message: &str) -> Joined {
    (ConditionStatus::False, reason.into(), message.to_owned())
}

/// The result of probing a machine, before it is written to status.
pub struct Found {
    pub ready: bool,
    pub reason: MachineReadyReason,
    pub message: String,
    pub joined: Option<Joined>,
    pub identity: Option<MachineIdentity>,
    /// The values of `status.foundAt` and `status.unexpectedHardwareUUID`.
    pub elsewhere: Option<String>,
    pub unexpected_uuid: Option<String>,
    pub talos_version: Option<String>,
    pub kubernetes_version: Option<String>,
    pub api_server_version: Option<String>,
    /// `None`: unchanged or unreadable.
    pub api_server: Option<ApiServerStatus>,
    /// Whether extension services keep the machine from finishing its boot. `None`: unknown.
    pub awaits_services: Option<bool>,
    /// The talosconfig's roles cannot read the API server's version, so an earlier one would go stale.
    pub lacks_admin: bool,
    pub maintenance: Option<MaintenanceStatus>,
    pub platform: Option<String>,
    pub powers_off: Option<bool>,
    /// `None`: unchanged or unreadable.
    pub system: Option<System>,
    /// `None`: not scanned.
    pub directories: Option<Vec<String>>,
    /// `None`: the Node was not read.
    pub node_ready: Option<bool>,
    pub schedulable: Option<SchedulableReason>,
    /// `None`: a worker, or a machine that was not reached.
    pub control_plane: Option<Result<(), control_plane::NotReady>>,
}

impl Found {
    pub fn not_ready(reason: MachineReadyReason, message: impl Into<String>) -> Self {
        Self {
            ready: false,
            reason,
            message: message.into(),
            joined: None,
            identity: None,
            elsewhere: None,
            unexpected_uuid: None,
            talos_version: None,
            kubernetes_version: None,
            api_server_version: None,
            api_server: None,
            awaits_services: None,
            lacks_admin: false,
            maintenance: None,
            platform: None,
            powers_off: None,
            system: None,
            directories: None,
            node_ready: None,
            schedulable: None,
            control_plane: None,
        }
    }

    /// Another TalosMachine manages the machine. This one drops the shared identity so that it
    /// cannot be mistaken for the owner.
    pub fn duplicate(machine: &TalosMachine, other: Owner) -> Self {
        let message = match other.same {
            Same::Machine => format!(
                "TalosMachine {} already manages the machine at this address, so Ichor ignores this duplicate. \
                 Correct spec.address, or delete this TalosMachine, which does not affect the machine",
                other.name
            ),
            Same::Hardware => format!(
                "TalosMachine {} has the same hardware UUID and is unreachable. \
                 If that machine was reinstalled, remove its old TalosMachine first. \
                 If the machines are different, bring the other one online, or give this one a unique UUID: {}",
                other.name,
                owner::uuid_override(&machine.spec.address)
            ),
        };
        // The recorded identity belongs to the other TalosMachine, so this is not a voter.
        let why = "another TalosMachine manages this machine";
        let joined = (other.left.node_id.is_none() && machine.is_control_plane())
            .then(|| not_joined(NotJoinedReason::NeverVoter, why));
        Self {
            joined,
            identity: Some(other.left),
            ..Self::not_ready(MachineReadyReason::DuplicateMachine, message)
        }
    }
}

pub fn apply(status: &mut TalosMachineStatus, generation: Option<i64>, found: Found) {
    if let Some(identity) = found.identity {
        let before = status.identity.as_ref().and_then(|i| i.node_id.as_ref());
        let is_reinstalled =
            before.is_some() && identity.node_id.is_some() && before != identity.node_id.as_ref();
        // A join has already replaced the record with that of the new installation.
        if is_reinstalled && !join::has_sent_configuration(status) {
            join::clear_record(status);
        }
        let registered = status
            .identity
            .as_ref()
            .filter(|old| old.node_uid.is_some());
        if let Some(old) = registered.and_then(|old| old.node_name.clone())
            && identity.node_name.as_ref().is_some_and(|new| *new != old)
            && !join::has_sent_configuration(status)
        {
            // Local volumes are pinned to the old name, also if Ichor did not cause the reboot.
            let mut record = Box::new(Recovery::new(old, stamp()));
            if let Some(stored) = status.recovery.take_if(|stored| stored.proven) {
                record.workloads = stored.workloads;
                record.since_healthy_boot = stored.since_healthy_boot;
            }
            status.recovery.get_or_insert(record);
        }
        status.identity = Some(identity);
    }
    if let Some(waits) = found.awaits_services {
        let rules_version = RULES_VERSION;
        let wait = status.boot_wait.take();
        status.boot_wait = waits.then(|| wait.unwrap_or(BootWait { rules_version }));
    }
    let plain = |version: String| one_line(&version, 64);
    if let Some(version) = found.talos_version {
        status.set_talos_version(&plain(version));
    }
    if found.platform.is_some() {
        status.platform = found.platform.map(plain);
    }
    if let Some(system) = &found.system {
        system.store(status);
    }
    status.directories = found.directories.or(status.directories.take());
    status.powers_off_after_reset = found.powers_off.or(status.powers_off_after_reset);
    status.found_at = found.elsewhere;
    status.unexpected_hardware_uuid = found.unexpected_uuid.map(plain);
    status.maintenance = found.maintenance;
    if found.api_server_version.is_some() || found.lacks_admin {
        status.api_server_version = found.api_server_version.map(plain);
    }
    if found.api_server.is_some() || found.lacks_admin {
        status.api_server = found.api_server;
    } else if let Some(server) = &mut status.api_server {
        server.holds_virtual_ip = false;
    }
    if found.kubernetes_version.is_some() {
        status.kubernetes_version = found.kubernetes_version.map(plain);
    }
    status.api_server_ready = found
        .control_plane
        .as_ref()
        .and_then(control_plane::is_api_server_ready);
    let all = &mut status.conditions;
    Conditions(all, generation).set(READY, found.ready.into(), found.reason, &found.message);
    if let Some((joined, reason, message)) = found.joined {
        Conditions(all, generation).set(JOINED, joined, reason, &message);
    }
    node::set_conditions(all, generation, found.node_ready, found.schedulable);
    if let Some(checked) = &found.control_plane {
        let (ready, reason, message) = control_plane::condition(checked);
        Conditions(all, generation).set(CONTROL_PLANE_READY, ready, reason, &message);
    } else {
        all.retain(|c| c.type_ != CONTROL_PLANE_READY);
    }
}
