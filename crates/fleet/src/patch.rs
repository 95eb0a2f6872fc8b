//! Decodes which configuration changes a machine is about to receive, and when.

use std::time::Duration;

use ichor_api::conditions::MachineReadyReason::NodeNotReady;
use ichor_api::conditions::{CONFIG_APPLIED, ConfigurationReason, JOINING, READY};
use ichor_api::machine::ConfigurationEntry;
use ichor_api::reason::Reason;
use ichor_api::start::Start;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_machine_config::disruption::{
    affects_network, is_restarting, precedes_boot, restarts_api_server,
};
use ichor_machine_config::repair::{corrections, only_fixes};
use ichor_machine_config::{
    Change, Effect, ParsedPatch, Wanted, boot, changes, due, is_held, is_of, on_record, risk,
};
use ichor_rollout::stored::{name_of, undoes};
use ichor_rollout::{State, Wait};
use ichor_schedule::window;
use jiff::{SignedDuration, Timestamp};

use crate::queue::{ahead, behind, reported_reason, reports_held_change};
use crate::requests::is_delaying;

/// The agent's default settle time.
pub const SETTLE: &str = "120s";
/// The same after the last patch was deleted. The CRD may have been recreated, and Git will then bring the patches back.
pub const SETTLE_WITHOUT_PATCHES: &str = "900s";

/// The patches and the machines of one cluster.
#[derive(Clone, Copy)]
pub struct Patching<'a> {
    pub cluster: &'a TalosCluster,
    /// Those of other clusters are ignored.
    pub patches: &'a [ParsedPatch],
    pub all: &'a [&'a TalosMachine],
    pub now: Timestamp,
}

impl<'a> Patching<'a> {
    /// The changes without a reboot that `machine` is about to receive. Empty if they are blocked.
    pub fn imminent(self, machine: &TalosMachine) -> Vec<Change> {
        use ConfigurationReason::{Conflict, NotWell, Refused};
        let (cluster, patches, all) = (self.cluster, self.patches, self.all);
        let is_stopped = |m: &TalosMachine| {
            m.damage().is_some()
                || !m.is(READY)
                || m.is_being_deleted()
                || (matches!(reported_reason(m), Some(Conflict | NotWell | Refused))
                    && !reports_held_change(m))
        };
        // The record of a closed window or a pause stays until the machine's next pass.
        let has_ended = |reason| match reason {
            Reason::WindowClosed | Reason::RolloutPaused => is_open(cluster, self.now),
            // The upgrade that was started with these patches has just passed the same checks.
            Reason::HealthCheckFailed => Start::of(&cluster.metadata, cluster, self.now)
                .is_some_and(|start| start.operation.is_some()),
            _ => false,
        };
        let is_blocked = is_stopped(machine)
            || machine
                .configuration_obstacle()
                .is_some_and(|stored| !has_ended(stored.reason))
            || machine
                .installer_facts()
                .is_some_and(|facts| facts.staged_configuration && !machine.waits_for_boot());
        if is_blocked || !is_managed(machine) {
            return Vec::new();
        }
        let mut changes = outstanding(&due(patches, machine, all), on_record(machine), machine);
        changes.retain(|change| precedes_boot(change, machine));
        if ahead(machine, &changes, patches, all).is_some_and(is_stopped) {
            changes.clear();
        }
        changes
    }

    /// The machine that the next change of `machine` is queued behind, and the entries of that change
    /// that pass the gates. `None` if the machine cannot receive a change.
    pub fn next(self, machine: &TalosMachine) -> Option<(Option<Wait>, Vec<String>)> {
        let (due, recorded) = (due(self.patches, machine, self.all), on_record(machine));
        let changes = outstanding(&only_fixes(&due, machine).unwrap_or(due), recorded, machine);
        let is_recorded = |(entry, _): &Change| recorded.iter().any(|old| is_of(old, entry));
        let is_repair = (machine.ready_reason() == Some(NodeNotReady)
            && changes.iter().all(is_recorded))
            || !corrections(machine, &changes).is_empty();
        if changes.is_empty() || !is_managed(machine) || !(machine.is(READY) || is_repair) {
            return None;
        }
        let is_gated = |(entry, _): &&Change| {
            let risk = risk(&entry.map, &entry.key, None);
            let effect = risk.class.effect();
            (effect == Effect::Tried || (effect == Effect::Live && risk.restarts))
                && !(is_repair || is_restarting(machine))
        };
        let gated = changes.iter().filter(is_gated).map(|(e, _)| e.title());
        let first = ahead(machine, &changes, self.patches, self.all);
        Some((first.map(behind), gated.collect()))
    }

    fn changes(self, machine: &TalosMachine, is_so: fn(&str, &str) -> bool) -> bool {
        let changes = self.imminent(machine);
        changes
            .iter()
            .any(|(entry, _)| is_so(&entry.map, &entry.key))
    }

    /// A control plane that goes first, so that the virtual IP moves only once, and to a healthy API server.
    pub fn before_holder(self, machine: &TalosMachine) -> Option<&'a TalosMachine> {
        let restarts = |m: &TalosMachine| self.changes(m, |map, _| restarts_api_server(map));
        if !machine.holds_virtual_ip() || !restarts(machine) {
            return None;
        }
        let mut all = self.all.iter().copied();
        all.find(|m| m.is_control_plane() && !m.holds_virtual_ip() && restarts(m))
    }

    /// Whether the trial of `entries` should check the pod network.
    pub fn needs_pod_path(self, machine: &TalosMachine, entries: &[String]) -> bool {
        self.cluster.is_local()
            && !undoes(machine, entries.to_vec())
            && self.changes(machine, affects_network)
    }

    /// A machine whose trial would notice a broken pod network, if that of `machine` would not.
    pub fn with_pod_path(
        self,
        machine: &TalosMachine,
        has_path: impl Fn(&TalosMachine) -> bool,
    ) -> Option<&'a TalosMachine> {
        if has_path(machine) {
            return None;
        }
        self.all.iter().copied().find(|m| {
            has_path(m) && self.changes(m, affects_network) && self.before_holder(m).is_none()
        })
    }

    /// A machine's patches go before its Talos upgrade, because a new extension may need them to boot.
    pub fn before_upgrade(self, operation: &TalosOperation, name: &str) -> Option<Wait> {
        let machine = self.all.iter().find(|m| name_of(m) == name)?;
        let installs = operation.installs_talos()
            && operation.spec.rollback.is_none()
            && machine.pending_installation().is_none();
        (installs && !self.imminent(machine).is_empty()).then(|| Wait::Patches(name.to_owned()))
    }
}

/// How long patches must stay unchanged. The defaults apply with and without remaining patches.
pub fn settle_time(
    cluster: &TalosCluster,
    patches: &[ParsedPatch],
    [with, without]: [Duration; 2],
) -> Duration {
    let configuration = cluster.spec.configuration.as_ref();
    let settle = configuration.and_then(|c| c.settle.as_ref()?.parse().ok());
    let has_patches = patches.iter().any(|ParsedPatch { patch, .. }| {
        patch.metadata.namespace == cluster.metadata.namespace
            && Some(&patch.spec.cluster_ref.name) == cluster.metadata.name.as_ref()
    });
    let default = if has_patches { with } else { without };
    settle.map_or(default, SignedDuration::unsigned_abs)
}

/// Whether the schedule, or a user's start, lets patches restart services now.
pub fn is_open(cluster: &TalosCluster, now: Timestamp) -> bool {
    window::check(cluster, now).is_ok() || Start::of(&cluster.metadata, cluster, now).is_some()
}

/// Whether the machine has been adopted and has joined.
pub fn is_managed(machine: &TalosMachine) -> bool {
    let is_joined = machine.identity().node_id.is_some() && machine.condition(JOINING).is_none();
    machine.has_finalizer() && is_joined
}

/// The changes that `machine` has neither received nor recorded as held or as waiting for a reboot.
pub fn outstanding(
    wanted: &Wanted,
    recorded: &[ConfigurationEntry],
    machine: &TalosMachine,
) -> Vec<Change> {
    let mut changes = changes(wanted, recorded);
    changes.retain(|change| {
        !boot::contains(machine.pending_boot_changes(), change) && !is_held(machine, change)
    });
    changes
}

/// The waiting `machine`, and then the progress of the others.
pub(crate) fn states<'m>(
    machine: &'m TalosMachine,
    all: &[&'m TalosMachine],
    delay: Duration,
    now: Timestamp,
) -> Vec<(&'m str, State)> {
    let first = (name_of(machine), State::Waiting);
    let others = all
        .iter()
        .filter(|m| name_of(m) != first.0 && !m.is_being_deleted());
    let states = others.map(|m| (name_of(m), state(m, delay, now)));
    std::iter::once(first).chain(states).collect()
}

fn state(machine: &TalosMachine, delay: Duration, now: Timestamp) -> State {
    if reported_reason(machine) == Some(ConfigurationReason::NotWell) {
        return State::Failed;
    }
    if is_restarting(machine) {
        return State::Booting;
    }
    // The transition time changes with the reason, so it marks the end of the last trial.
    let applied = machine.condition(CONFIG_APPLIED).filter(|_| {
        !matches!(
            reported_reason(machine),
            None | Some(ConfigurationReason::Waiting | ConfigurationReason::Sending)
        )
    });
    State::Healthy {
        // `ahead` requires a canary for each value.
        proves: true,
        delaying: is_delaying(applied.map(|c| &c.last_transition_time), delay, now),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn the_delay_also_follows_a_change_on_a_machine_that_awaits_a_reboot() {
        let (delay, now) = (Duration::from_mins(10), Timestamp::UNIX_EPOCH);
        for (status, reason, expected) in [
            ("True", "Applied", true),
            ("False", "RebootPending", true),
            ("False", "NeedsUpgrade", true),
            ("False", "Waiting", false),
        ] {
            let condition = json!({"type": CONFIG_APPLIED, "status": status, "reason": reason, "message": "", "lastTransitionTime": now});
            let spec =
                json!({"clusterRef": {"name": "demo"}, "role": "worker", "address": "node.test"});
            let machine =
                json!({"metadata": {}, "spec": spec, "status": {"conditions": [condition]}});
            let found = state(&from_value(machine).unwrap(), delay, now);
            assert!(
                matches!(found, State::Healthy { delaying, .. } if delaying == expected),
                "{reason}"
            );
        }
    }
}
