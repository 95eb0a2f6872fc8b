//! The Talos calls that cannot be undone.
//!
//! Each consumes a [`Permit`], so one renewal of the cluster lock authorizes one call. No call is
//! retried: a lost response returns [`CallError::UnknownOutcome`], and the caller must then inspect
//! the machine.

use std::future::Future;
use std::time::Duration;

use ichor_lock::{DisruptiveLock, Permit};
use itertools::Itertools as _;
use tokio::time::timeout;
use tonic::{Request, Status};

use crate::client::TalosClient;
use crate::error::{CallError, Kind, classify, late};
use crate::model::{MemberId, Volume};
use crate::proto::machine;

/// The partitions that a reset wipes. Never empty, because Talos interprets an empty list as "every
/// disk that holds a system volume". Each is sent with `wipe` set, because Talos wipes nothing
/// otherwise.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Partitions(Vec<String>);

/// When an applied configuration takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApplyMode {
    /// Immediately.
    Now,
    /// Immediately, and reverted after this time. Applying another configuration ends the trial.
    Try(Duration),
    /// At the next boot.
    Staged,
}

/// Why a list of partitions cannot be wiped.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PartitionsError {
    /// The list is empty, so Talos would wipe the whole disk.
    #[error("a reset must name at least one partition, or Talos would wipe the whole disk")]
    Empty,
    /// A partition name is invalid.
    #[error("invalid partition name {0:?}")]
    BadName(String),
    /// The machine does not report a partition that must be wiped.
    #[error(
        "the machine reports no {0} partition. Check its volumes: talosctl -n NODE get volumestatus"
    )]
    NotShown(&'static str),
}

impl Partitions {
    /// Creates the list from volume names, removing duplicates.
    pub fn new(
        names: impl IntoIterator<Item = impl Into<String>>,
    ) -> Result<Self, PartitionsError> {
        let list: Vec<String> = names
            .into_iter()
            .map(Into::<String>::into)
            .unique()
            .collect();
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        let is_invalid = |name: &&String| name.is_empty() || !name.bytes().all(is_plain);
        if let Some(name) = list.iter().find(is_invalid) {
            return Err(PartitionsError::BadName(name.clone()));
        }
        if list.is_empty() {
            Err(PartitionsError::Empty)
        } else {
            Ok(Self(list))
        }
    }

    /// The partitions to wipe so that the machine returns to maintenance mode and keeps its OS:
    /// STATE, EPHEMERAL and, from Talos 1.14, any of ETCD, CRI, KUBELET and LOG that has its own
    /// partition (etcd's data then survives a wipe of EPHEMERAL).
    pub fn for_maintenance(volumes: &[Volume]) -> Result<Self, PartitionsError> {
        let has = |name: &str| {
            volumes
                .iter()
                .any(|volume| volume.id == name && volume.is_partition())
        };
        for needed in ["STATE", "EPHEMERAL"] {
            if !has(needed) {
                return Err(PartitionsError::NotShown(needed));
            }
        }
        Self::new(
            ["STATE", "EPHEMERAL"].into_iter().chain(
                ["ETCD", "CRI", "KUBELET", "LOG"]
                    .into_iter()
                    .filter(|name| has(name)),
            ),
        )
    }

    /// The partition names.
    pub fn names(&self) -> &[String] {
        &self.0
    }
}

/// A reset of named partitions. Never graceful: the node is already drained and out of etcd, and a
/// graceful reset of a node without an etcd member reboots it without wiping it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResetRequest {
    /// What to wipe.
    pub partitions: Partitions,
    /// Whether the machine reboots afterwards, instead of powering off.
    pub reboot: bool,
}

impl From<&ResetRequest> for machine::ResetRequest {
    fn from(request: &ResetRequest) -> Self {
        Self {
            graceful: false,
            reboot: request.reboot,
            system_partitions_to_wipe: request
                .partitions
                .names()
                .iter()
                .map(|label| machine::ResetPartitionSpec {
                    label: label.clone(),
                    wipe: true,
                })
                .collect(),
            user_disks_to_wipe: Vec::new(),
            mode: machine::reset_request::WipeMode::All.into(),
        }
    }
}

impl TalosClient {
    /// Sends one call under a permit, exactly once. The node also receives the deadline, so that
    /// Talos stops trying at that time even if this process has exited.
    ///
    /// A read precedes the call. As a result, the connection is already open at the permit's final
    /// check, the call is sent without delay, and an unreachable node is detected before the call
    /// is sent.
    pub(crate) async fn once<T, Q, F>(
        &self,
        permit: Permit<'_>,
        (kind, method): (Kind, &str),
        deadline: Duration,
        message: Q,
        call: impl FnOnce(Request<Q>) -> F,
    ) -> Result<T, CallError>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let label = self.label(method);
        let mut request = Request::new(message);
        request.set_timeout(deadline);
        self.version().await?;
        let sending = permit
            .begin()
            .map_err(|stale| CallError::PermitStale(stale.to_string()))?;
        let answer = timeout(deadline, call(request)).await;
        if let Some(lost) = sending.finish() {
            // Another operation may have started since, so no response is conclusive.
            return Err(CallError::UnknownOutcome(format!(
                "{label}: the cluster lock was lost during the request: {lost}"
            )));
        }
        match answer {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(status)) => Err(classify(kind, &label, &status)),
            Err(_) => Err(late(kind, &label, deadline)),
        }
    }

    /// Transfers this node's etcd leadership. Returns the new leader's name, or `None` if the node
    /// was not the leader. This is reversible (elections can occur at any time), so needs no
    /// permit.
    pub async fn forfeit_leadership(
        &self,
        _lock: &DisruptiveLock,
        deadline: Duration,
    ) -> Result<Option<String>, CallError> {
        let mut machine = self.machine();
        let call = machine.etcd_forfeit_leadership(machine::EtcdForfeitLeadershipRequest {});
        let answer = self.within("EtcdForfeitLeadership", deadline, call).await?;
        let first = answer.into_inner().messages.into_iter().next();
        Ok(first
            .map(|message| message.member)
            .filter(|member| !member.is_empty()))
    }

    /// Makes this node remove its own etcd member, stop etcd and delete etcd's data. Talos retries
    /// for five minutes, so allow at least nine.
    pub async fn leave_etcd(
        &self,
        permit: Permit<'_>,
        deadline: Duration,
    ) -> Result<(), CallError> {
        let mut machine = self.machine();
        let message = machine::EtcdLeaveClusterRequest {};
        self.once(
            permit,
            (Kind::Removes, "EtcdLeaveCluster"),
            deadline,
            message,
            async |request| machine.etcd_leave_cluster(request).await.map(drop),
        )
        .await
    }

    /// Makes this control plane node remove *another* node's etcd member. `id` must never be this
    /// node's own member.
    pub async fn remove_member(
        &self,
        permit: Permit<'_>,
        id: MemberId,
        deadline: Duration,
    ) -> Result<(), CallError> {
        let mut machine = self.machine();
        let message = machine::EtcdRemoveMemberByIdRequest { member_id: id.0 };
        self.once(
            permit,
            (Kind::Removes, "EtcdRemoveMemberByID"),
            deadline,
            message,
            async |request| machine.etcd_remove_member_by_id(request).await.map(drop),
        )
        .await
    }

    /// Requests a reset. Returns an actor ID that identifies the reset's events. Success means only
    /// that the request was accepted: see [`crate::ResetWatch`].
    pub async fn reset(
        &self,
        permit: Permit<'_>,
        reset: &ResetRequest,
        deadline: Duration,
    ) -> Result<String, CallError> {
        let mut machine = self.machine();
        let message = machine::ResetRequest::from(reset);
        let answer = self.once(
            permit,
            (Kind::Begins, "Reset"),
            deadline,
            message,
            async |request| machine.reset(request).await,
        );
        let first = answer.await?.into_inner().messages.into_iter().next();
        Ok(first.map(|reset| reset.actor_id).unwrap_or_default())
    }

    /// Requests a reboot; Talos does not drain. Success means only "accepted".
    pub async fn reboot(&self, permit: Permit<'_>, deadline: Duration) -> Result<(), CallError> {
        self.restart(machine::reboot_request::Mode::Default, permit, deadline)
            .await
    }

    /// Like [`Self::reboot`], but restarts through the firmware instead of using kexec.
    pub async fn power_cycle(
        &self,
        permit: Permit<'_>,
        deadline: Duration,
    ) -> Result<(), CallError> {
        self.restart(machine::reboot_request::Mode::Powercycle, permit, deadline)
            .await
    }

    async fn restart(
        &self,
        mode: machine::reboot_request::Mode,
        permit: Permit<'_>,
        deadline: Duration,
    ) -> Result<(), CallError> {
        let mut machine = self.machine();
        let message = machine::RebootRequest { mode: mode.into() };
        self.once(
            permit,
            (Kind::Begins, "Reboot"),
            deadline,
            message,
            async |request| machine.reboot(request).await.map(drop),
        )
        .await
    }

    /// Requests a shutdown without Talos' own drain, because Ichor drains first. Success means only
    /// "accepted".
    pub async fn shutdown(&self, permit: Permit<'_>, deadline: Duration) -> Result<(), CallError> {
        let mut machine = self.machine();
        let message = machine::ShutdownRequest { force: true };
        self.once(
            permit,
            (Kind::Begins, "Shutdown"),
            deadline,
            message,
            async |request| machine.shutdown(request).await.map(drop),
        )
        .await
    }

    /// Applies a configuration to a machine in maintenance mode, over the connection that
    /// [`meet`](crate::maintenance::meet) opened. The machine continues to boot, and installs Talos
    /// if the configuration specifies that.
    pub async fn configure(
        &self,
        permit: Permit<'_>,
        configuration: String,
        deadline: Duration,
    ) -> Result<(), CallError> {
        let message = machine::ApplyConfigurationRequest {
            data: configuration.into_bytes(),
            mode: machine::apply_configuration_request::Mode::Auto.into(),
            ..machine::ApplyConfigurationRequest::default()
        };
        self.apply(permit, message, deadline).await
    }

    /// Asks a running machine whether it would accept `configuration`, and changes nothing. Only in the
    /// mode `try` does a dry run leave the revert of a trial in place. The response is dropped, because
    /// it quotes the differences with their secrets.
    pub async fn dry_run(&self, configuration: &str) -> Result<(), CallError> {
        let request = machine::ApplyConfigurationRequest {
            data: configuration.as_bytes().to_vec(),
            mode: machine::apply_configuration_request::Mode::Try.into(),
            dry_run: true,
            ..machine::ApplyConfigurationRequest::default()
        };
        let mut machine = self.machine();
        let call = machine.apply_configuration(request);
        match self.read("ApplyConfiguration", call).await {
            // Talos 1.13 reports this only after the configuration has passed its validation.
            Err(CallError::Refused { message, .. })
                if message.starts_with("this config change can't be applied in immediate mode") =>
            {
                Ok(())
            }
            result => result.map(drop),
        }
    }

    /// Replaces the whole configuration of a machine whose persistent configuration is `base`.
    /// Talos supports no precondition, so this returns any configuration that another client wrote
    /// just before and that this call overwrote. Never reboots the machine.
    pub async fn reconfigure(
        &self,
        permit: Permit<'_>,
        base: &str,
        configuration: &str,
        mode: ApplyMode,
        deadline: Duration,
    ) -> Result<Option<String>, CallError> {
        use machine::apply_configuration_request::Mode;
        let mut versions = self.watch_configuration().await?;
        let first = self.next_configuration(&mut versions).await?;
        // No persistent configuration is reported until the first write after a boot.
        let now = if first.is_empty() {
            self.configuration().await?
        } else {
            first
        };
        if now != base {
            let why = "the machine configuration changed after Ichor read it";
            return Err(CallError::PermitStale(why.to_owned()));
        }
        let (mode, within) = match mode {
            ApplyMode::Now => (Mode::NoReboot, None),
            ApplyMode::Try(time) => (Mode::Try, prost_types::Duration::try_from(time).ok()),
            ApplyMode::Staged => (Mode::Staged, None),
        };
        let message = machine::ApplyConfigurationRequest {
            data: configuration.as_bytes().to_vec(),
            mode: mode.into(),
            try_mode_timeout: within,
            ..machine::ApplyConfigurationRequest::default()
        };
        self.apply(permit, message, deadline).await?;
        if mode == Mode::Try {
            return Ok(None);
        }
        let mut theirs = None;
        // Bound the wait: the lock is held, and the machine could send versions indefinitely.
        let _ = timeout(deadline, async {
            while let Ok(version) = self.next_configuration(&mut versions).await
                && version != configuration
            {
                theirs = Some(version);
            }
        })
        .await;
        Ok(theirs)
    }

    /// Bootstraps the cluster's etcd on this node. Calling it on two nodes creates two clusters.
    pub async fn bootstrap(&self, permit: Permit<'_>, deadline: Duration) -> Result<(), CallError> {
        let mut machine = self.machine();
        let message = machine::BootstrapRequest::default();
        self.once(
            permit,
            (Kind::Works, "Bootstrap"),
            deadline,
            message,
            async |request| machine.bootstrap(request).await.map(drop),
        )
        .await
    }

    async fn apply(
        &self,
        permit: Permit<'_>,
        message: machine::ApplyConfigurationRequest,
        deadline: Duration,
    ) -> Result<(), CallError> {
        let mut machine = self.machine();
        self.once(
            permit,
            (Kind::Works, "ApplyConfiguration"),
            deadline,
            message,
            async |request| machine.apply_configuration(request).await.map(drop),
        )
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::specs::{VolumePhase, VolumeType};

    fn volume(id: &str, kind: VolumeType, phase: VolumePhase) -> Volume {
        Volume {
            id: id.to_owned(),
            phase,
            kind,
            error: String::new(),
            location: String::new(),
            parent: String::new(),
            is_encrypted: false,
            key_types: Vec::new(),
            only_slot: None,
        }
    }

    #[test]
    fn reset_always_names_partitions_and_wipes_them() {
        assert_eq!(
            Partitions::new(Vec::<String>::new()),
            Err(PartitionsError::Empty)
        );
        assert_eq!(
            Partitions::new([""]),
            Err(PartitionsError::BadName(String::new()))
        );
        let partitions = Partitions::new(["STATE", "EPHEMERAL", "STATE"]).expect("two partitions");
        let request = machine::ResetRequest::from(&ResetRequest {
            partitions,
            reboot: true,
        });
        assert!(!request.graceful && request.reboot);
        assert_eq!(request.system_partitions_to_wipe.len(), 2);
        assert!(
            request
                .system_partitions_to_wipe
                .iter()
                .all(|partition| partition.wipe && !partition.label.is_empty())
        );
    }

    /// The agent runs these calls on a multithreaded runtime.
    #[test]
    fn call_futures_are_send() {
        fn is_send<T: Send>(_: impl FnOnce() -> T) {}
        fn client() -> TalosClient {
            unreachable!("only typed, never called")
        }
        fn permit() -> Permit<'static> {
            unreachable!("only typed, never called")
        }
        is_send(|| async { client().leave_etcd(permit(), Duration::ZERO).await });
        is_send(|| async {
            client()
                .remove_member(permit(), MemberId(1), Duration::ZERO)
                .await
        });
        is_send(|| async { client().snapshot().await });
        is_send(|| async { crate::maintenance::probe("").await });
    }

    #[test]
    fn dedicated_partitions_are_wiped_but_directories_are_not() {
        use VolumePhase::{Missing, Ready};
        let volumes = [
            volume("META", VolumeType::Partition, Ready),
            volume("STATE", VolumeType::Partition, Ready),
            volume("EPHEMERAL", VolumeType::Partition, Ready),
            volume("ETCD", VolumeType::Partition, Ready),
            volume("CRI", VolumeType::Directory, Ready),
            volume("LOG", VolumeType::Partition, Missing),
        ];
        let partitions = Partitions::for_maintenance(&volumes).expect("partitions");
        assert_eq!(partitions.names(), ["STATE", "EPHEMERAL", "ETCD"]);
        assert_eq!(
            Partitions::for_maintenance(&volumes[..2]),
            Err(PartitionsError::NotShown("EPHEMERAL"))
        );
    }
}
