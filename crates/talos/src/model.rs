//! Typed forms of the Talos API's responses.

use std::fmt;
use std::str::FromStr;

use derive_more::Display;

use crate::proto::{machine, specs};

/// An etcd member ID, formatted as in etcd and Talos: 16 lower-case hex digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Display)]
#[display("{_0:016x}")]
pub struct MemberId(pub u64);

/// A string that is not a valid member ID.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid etcd member ID {0:?}: expected up to 16 hexadecimal digits")]
pub struct BadMemberId(pub String);

impl FromStr for MemberId {
    type Err = BadMemberId;

    /// Parses hex digits. Leading zeros are optional, because etcd's own tools omit them.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let hex = !text.is_empty()
            && text.len() <= 16
            && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        match u64::from_str_radix(text, 16) {
            Ok(id) if hex && id != 0 => Ok(Self(id)),
            _ => Err(BadMemberId(text.to_owned())),
        }
    }
}

/// A machine's lifecycle stage.
pub use specs::MachineStage as Stage;

impl fmt::Display for Stage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unknown => "unknown",
            Self::Booting => "booting",
            Self::Installing => "installing",
            Self::Maintenance => "maintenance",
            Self::Running => "running",
            Self::Rebooting => "rebooting",
            Self::ShuttingDown => "shutting down",
            Self::Resetting => "resetting",
            Self::Upgrading => "upgrading",
        })
    }
}

/// A machine's stage and readiness.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MachineStatus {
    /// The current stage.
    pub stage: Stage,
    /// Whether all conditions of the stage are met.
    pub ready: bool,
    /// The name and reason of each unmet condition.
    pub unmet: Vec<(String, String)>,
}

/// A machine's configured type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum MachineType {
    /// Not configured.
    Unknown,
    /// Runs etcd and the Kubernetes control plane. (Talos' older `init` counts as this.)
    ControlPlane,
    /// Runs workloads only.
    Worker,
}

/// A disk of a machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Disk {
    /// Such as `/dev/sda`.
    pub path: String,
    /// In bytes.
    pub size: u64,
    /// The manufacturer's model name.
    pub model: String,
    /// Whether Talos is installed on this disk.
    pub system: bool,
}

/// A release of Talos and the platform it runs on.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Version {
    /// Such as `v1.14.1`.
    pub tag: String,
    /// Such as `metal`, `nocloud`, `aws`; empty if not reported.
    pub platform: String,
    /// `metal`, `cloud`, `container`, `metal-agent`; empty if not reported.
    pub mode: String,
}

/// Whether a wiped machine fetches a configuration from an external source. If it does, it rejoins
/// its cluster instead of staying in maintenance mode.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PlatformConfig {
    /// Yes: this kernel argument names its source.
    Present(String),
    /// The named platform may supply one, but the machine does not report whether it does.
    Possible(String),
    /// No: bare metal, and the kernel command line names none.
    Absent,
    /// The machine does not report enough to determine this.
    Untold,
}

/// The platform that a machine reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Platform {
    /// Such as `metal`, `nocloud`, `aws`.
    pub name: String,
    /// `metal`, `cloud`, `container` or `metal-agent`.
    pub mode: String,
    /// Whether the platform supplies a configuration.
    pub config: PlatformConfig,
}

/// One entry of an etcd member list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EtcdMember {
    /// The member ID.
    pub id: MemberId,
    /// The member's name, which is the host name; empty until the member first starts.
    pub name: String,
    /// The URLs for other members.
    pub peer_urls: Vec<String>,
    /// The URLs for clients; empty until the member first starts.
    pub client_urls: Vec<String>,
    /// Whether the member is a learner, which does not vote.
    pub learner: bool,
}

impl From<machine::EtcdMember> for EtcdMember {
    fn from(member: machine::EtcdMember) -> Self {
        Self {
            id: MemberId(member.id),
            name: member.hostname,
            peer_urls: member.peer_urls,
            client_urls: member.client_urls,
            learner: member.is_learner,
        }
    }
}

/// The status that a node's etcd member reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EtcdStatus {
    /// The member's ID.
    pub member_id: MemberId,
    /// The leader according to this member; `None` if it has no leader.
    pub leader: Option<MemberId>,
    /// Raft's term.
    pub term: u64,
    /// The index of the last committed entry.
    pub raft_index: u64,
    /// The index of the last applied entry.
    pub applied_index: u64,
    /// Whether the member is a learner, which does not vote.
    pub learner: bool,
    /// The errors that the member reports (alarms, corruption, no leader).
    pub errors: Vec<String>,
    /// Bytes on disk.
    pub db_size: i64,
    /// The bytes that a defragmentation would keep.
    pub db_size_in_use: i64,
    /// The version of its data format. An older etcd cannot read the data.
    pub storage_version: String,
    /// etcd's version.
    pub version: String,
}

impl From<machine::EtcdMemberStatus> for EtcdStatus {
    fn from(status: machine::EtcdMemberStatus) -> Self {
        Self {
            member_id: MemberId(status.member_id),
            leader: Some(status.leader)
                .filter(|leader| *leader != 0)
                .map(MemberId),
            term: status.raft_term,
            raft_index: status.raft_index,
            applied_index: status.raft_applied_index,
            learner: status.is_learner,
            errors: status.errors,
            db_size: status.db_size,
            db_size_in_use: status.db_size_in_use,
            storage_version: status.storage_version,
            version: status.protocol_version,
        }
    }
}

/// An alarm that etcd has raised; the whole cluster stops writing until it is cleared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EtcdAlarm {
    /// The member that raised the alarm.
    pub member_id: MemberId,
    /// The alarm's type.
    pub kind: AlarmKind,
}

/// The type of an etcd alarm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AlarmKind {
    /// The database has reached its quota.
    NoSpace,
    /// The data of this member differs from the others'.
    Corrupt,
    /// An alarm type that Ichor does not know, identified by its number.
    Other(i32),
}

/// A service of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Service {
    /// Such as `etcd`, `kubelet`.
    pub id: String,
    /// `Initialized`, `Starting`, `Preparing`, `Waiting`, `Running`, `Stopping`, `Finished`, `Failed` or `Skipped`.
    pub state: String,
    /// Whether the health check passes; `None` if there is no check or it has not run yet.
    pub healthy: Option<bool>,
    /// The health check's last message if there is one, otherwise the last event's message.
    pub message: String,
    /// Whether the process has exited since the service was last prepared, and Talos keeps
    /// restarting it without it becoming healthy. Talos prepares a service (for etcd, joins the
    /// cluster) only before the first start, not on restarts.
    pub crash_loops: bool,
}

impl From<machine::ServiceInfo> for Service {
    fn from(service: machine::ServiceInfo) -> Self {
        let health = service.health.unwrap_or_default();
        let events = service.events.unwrap_or_default().events;
        let crash_loops = match service.state.as_str() {
            "Waiting" => ended_since_prepared(&events),
            "Running" => !health.healthy && ended_since_prepared(&events),
            _ => false,
        };
        let message = match (
            health.unknown || health.last_message.is_empty(),
            events.into_iter().next_back(),
        ) {
            (true, Some(event)) => event.msg,
            _ => health.last_message,
        };
        Self {
            id: service.id,
            state: service.state,
            healthy: (!health.unknown).then_some(health.healthy),
            message,
            crash_loops,
        }
    }
}

/// Whether the process has exited since the service was last prepared.
///
/// The event of an exit reads `Error running …, going to restart forever: …` or `Runner … exited
/// without error, going to restart it`. Talos reports such a service as `Waiting` (briefly `Running`
/// at each start), never as `Failed`. A service that waits for its dependencies is also `Waiting`,
/// so only the message distinguishes them.
fn ended_since_prepared(events: &[machine::ServiceEvent]) -> bool {
    events
        .iter()
        .rev()
        .take_while(|event| matches!(event.state.as_str(), "Waiting" | "Running"))
        .any(|event| event.state == "Waiting" && event.msg.contains("going to restart"))
}

/// A volume of a node, named as in a reset request (`STATE`, `EPHEMERAL`, `ETCD`, …).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Volume {
    /// The volume's name.
    pub id: String,
    /// The provisioning phase.
    pub phase: specs::VolumePhase,
    /// The type of backing storage.
    pub kind: specs::VolumeType,
    /// Why the volume is unavailable; empty if it is available.
    pub error: String,
    /// The device; empty if there is none.
    pub location: String,
    /// The volume that contains this directory volume; empty for partitions and disks.
    pub parent: String,
    /// Whether Talos has opened the volume with a key.
    pub is_encrypted: bool,
    /// The types of the keys that were configured at that time, such as `tpm`.
    pub key_types: Vec<String>,
    /// The slot of the key that opened the volume, if Talos then failed to enroll another key.
    pub only_slot: Option<i64>,
}

impl Volume {
    /// Whether the volume has its own partition.
    pub fn is_partition(&self) -> bool {
        self.kind == specs::VolumeType::Partition
            && !matches!(
                self.phase,
                specs::VolumePhase::Missing
                    | specs::VolumePhase::Waiting
                    | specs::VolumePhase::Failed
            )
    }
}

/// Lower-cases a hardware UUID. Returns `None` for all zeros or all ones, which many machines
/// share, and for unsafe text, because the value appears in commands that users run.
pub(crate) fn hardware_uuid(told: &str) -> Option<String> {
    let uuid = told.to_lowercase();
    if uuid.len() > 64 || !uuid.chars().all(|c| c.is_ascii_alphanumeric() || c == '-') {
        return None;
    }
    let says_nothing = |filler| uuid.chars().all(|c| c == filler || c == '-');
    (!says_nothing('0') && !says_nothing('f')).then_some(uuid)
}

/// Truncates a reported version to the characters that a version can contain, because a machine in
/// maintenance mode is unauthenticated.
pub(crate) fn version(told: &str) -> String {
    let is_plain = |c: &char| c.is_ascii_alphanumeric() || ".-+_".contains(*c);
    told.chars().take_while(is_plain).take(64).collect()
}

/// A machine's identity and state, read together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    /// The hardware UUID in lower case; `None` if the firmware reports none or a placeholder.
    pub hardware_uuid: Option<String>,
    /// The Talos node ID, which changes when STATE is wiped.
    pub node_id: String,
    /// The kernel's boot ID.
    pub boot_id: String,
    /// Stage and readiness.
    pub status: MachineStatus,
    /// The configured machine type.
    pub machine_type: MachineType,
    /// The Kubernetes node's name, once it is known.
    pub node_name: Option<String>,
    /// The ID of the machine's etcd member, while that member is healthy.
    pub member_id: Option<MemberId>,
    /// The Talos version and platform.
    pub version: Version,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholder_and_unsafe_uuids_are_ignored() {
        for filler in [
            "",
            "00000000-0000-0000-0000-000000000000",
            "FFFFFFFF-ffff-FFFF-FFFF-FFFFFFFFFFFF",
        ] {
            assert_eq!(hardware_uuid(filler), None, "{filler}");
        }
        assert_eq!(hardware_uuid("$(touch /tmp/x)"), None);
        assert_eq!(version("v1.14.1\x1b[2J\nx"), "v1.14.1");
        let uuid = "4C4C4544-0000-0000-0000-000000000001";
        assert_eq!(hardware_uuid(uuid), Some(uuid.to_lowercase()));
    }

    /// A service with these events. The last event determines its state.
    fn service(healthy: bool, events: &[(&str, &str)]) -> Service {
        Service::from(machine::ServiceInfo {
            id: "etcd".into(),
            state: events.last().expect("an event").0.into(),
            events: Some(machine::ServiceEvents {
                events: events
                    .iter()
                    .map(|(state, msg)| machine::ServiceEvent {
                        msg: (*msg).into(),
                        state: (*state).into(),
                        ts: None,
                    })
                    .collect(),
            }),
            health: Some(machine::ServiceHealth {
                unknown: false,
                healthy,
                last_message: "service not running".into(),
                last_change: None,
            }),
        })
    }

    #[test]
    fn crash_loops_are_distinguished_from_waiting_and_preparing() {
        const ENDED: (&str, &str) = (
            "Waiting",
            "Error running Containerd(etcd), going to restart forever: task \"etcd\" failed: exit code 1",
        );
        const STARTED: (&str, &str) =
            ("Running", "Started task etcd (PID 2104) for container etcd");
        const PREPARED: (&str, &str) = ("Preparing", "Creating service runner");
        assert!(service(false, &[PREPARED, STARTED, ENDED]).crash_loops);
        assert!(service(false, &[PREPARED, STARTED, ENDED, STARTED]).crash_loops);
        // The service recovered.
        assert!(!service(true, &[PREPARED, STARTED, ENDED, STARTED]).crash_loops);
        assert!(!service(false, &[PREPARED, STARTED]).crash_loops);
        let waits = ("Waiting", "Waiting for service \"cri\" to be \"up\"");
        assert!(!service(false, &[("Starting", "Starting service"), waits]).crash_loops);
        // Exits before the last preparation do not count.
        assert!(!service(false, &[STARTED, ENDED, PREPARED]).crash_loops);
        assert!(!service(false, &[STARTED, ENDED, PREPARED, STARTED]).crash_loops);
        assert!(
            !service(
                false,
                &[STARTED, ENDED, ("Stopping", "Aborting restart sequence")]
            )
            .crash_loops
        );
    }

    #[test]
    fn member_ids_round_trip_as_sixteen_hex_digits() {
        let id: MemberId = "8e9e05c52164694d".parse().expect("an ID");
        assert_eq!(id, MemberId(10_276_657_743_932_975_437));
        assert_eq!(MemberId(0xab).to_string(), "00000000000000ab");
        assert_eq!("ab".parse(), Ok(MemberId(0xab)));
        for text in ["", "0", "0x1", "+1", "8e9e05c52164694d0", "zz"] {
            assert!(
                text.parse::<MemberId>().is_err(),
                "{text:?} was taken for an ID"
            );
        }
    }
}
