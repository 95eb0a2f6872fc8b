//! Reports the world to the core, as the agent does. A correction is disabled by hiding the fact that
//! it depends on, so the core has no switches.

use std::hash::{Hash as _, Hasher};
use std::sync::LazyLock;
use std::time::Duration;

use ichor_api::TalosMachine;
use ichor_api::recovery::Recovery;
use ichor_api::rollout::AwaitedDaemonSet;
use ichor_rollout::queue::{Edit, Open, Peer};
use ichor_rollout::standing::{self, Check, Node, PodState, Standing, Step, Timing};
use ichor_rollout::{Change, FailedCheck, Fleet, Health, Kind, Machine, State, Work};
use ichor_schedule::window::Closed;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;

use super::world::{Type, World};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Correction {
    CanaryForEachRole,
    FailedPodIsLost,
    DamageOutlastsPowerLoss,
    DamageOutlastsApproval,
    NoProofWhileDown,
    UnprovenChangeIsKept,
    UnrelatedEntriesStayOut,
    UpgradeRecordsTarget,
    LateCheckBlocksRelease,
    RollbackPausesUpgrade,
    RollbackPassesLosses,
    RollbackPassesAwaitedPods,
}

/// What the agent stores about a machine.
#[derive(Clone, Default)]
pub struct Memory {
    record: Option<Box<Recovery>>,
    /// The change whose reboot awaits the pod, whether as an undo, and since which minute.
    awaited_by: Option<(usize, bool, i64)>,
    is_rolled_back: bool,
}

const CHECK: &str = "check";

/// The name of a machine, or the entry or version of a change.
fn name(index: usize) -> String {
    ["1.1.0", "1.1.1", "1.1.2", "1.1.3", "1.1.4", "1.1.5"][index].to_owned()
}

pub fn closed_window() -> Closed {
    Closed::Until(jiff::Zoned::default())
}

pub fn failed_check() -> FailedCheck {
    let mut stored = ichor_api::health::HealthCheckFailure::default();
    CHECK.clone_into(&mut stored.digest);
    FailedCheck {
        reason: ichor_api::conditions::RolloutReason::HealthCheckFailed,
        stored,
    }
}

pub fn admits(fleet: &Fleet, at: usize) -> bool {
    let assessment = fleet.assess(at);
    assessment.waits.is_empty() && assessment.unchecked.is_empty()
}

impl Memory {
    pub fn hash(&self, minute: i64, key: &mut impl Hasher) {
        let age = |time: &Time| minute * 60 - time.0.as_second();
        let awaited = self
            .awaited_by
            .map(|(id, undo, at)| (id, undo, (minute - at).min(60)));
        (awaited, self.is_rolled_back, self.record.is_some()).hash(key);
        let Some(r) = &self.record else { return };
        (
            age(&r.changed_at),
            r.healthy_since.as_ref().map(age),
            r.daemon_sets.len(),
        )
            .hash(key);
        (
            &r.entries,
            &r.talos_target,
            &r.kubernetes_target,
            &r.health_checks,
            &r.recovered_checks,
        )
            .hash(key);
        r.losses
            .iter()
            .for_each(|l| (&l.name, age(&l.since), l.absent_since.as_ref().map(age)).hash(key));
        r.later_entries
            .iter()
            .for_each(|(entry, at)| (entry, age(at)).hash(key));
        r.shared
            .iter()
            .for_each(|part| (&part.entries, &part.machines).hash(key));
    }
}

impl World {
    pub fn has(&self, correction: Correction) -> bool {
        self.disabled != Some(correction)
    }

    fn timing(&self, second: i64) -> Timing {
        Timing {
            now: Time(jiff::Timestamp::from_second(self.minute * 60 + second).unwrap()),
            watch: Duration::from_mins(5),
            grace: Duration::from_mins(5),
        }
    }

    fn node(&self, at: usize) -> Option<Node> {
        let state = match self.hosts[at].pod_broken_since {
            None => Some(PodState::Steady),
            Some(_) if self.pods_fail && !self.has(Correction::FailedPodIsLost) => None,
            Some(_) => Some(PodState::NotReady),
        };
        let [namespace, name, revision, containers] = [const { String::new() }; 4];
        let set = AwaitedDaemonSet {
            namespace,
            name,
            revision,
            containers,
        };
        self.hosts[at].powered.then(|| Node {
            pods: Vec::from_iter(state.map(|state| (set, state))),
            ..Node::default()
        })
    }

    fn machine(&self, at: usize) -> Machine {
        static UNAPPROVED: LazyLock<TalosMachine> = LazyLock::new(|| {
            let spec = json!({"clusterRef": {"name": ""}, "role": "worker", "address": "", "approved": false});
            serde_json::from_value(json!({"metadata": {}, "spec": spec})).unwrap()
        });
        let host = &self.hosts[at];
        let mut record = host.memory.record.clone();
        record.take_if(|_| !host.powered && !self.has(Correction::DamageOutlastsPowerLoss));
        record.take_if(|_| !host.approved && !self.has(Correction::DamageOutlastsApproval));
        let mut machine = if host.approved {
            let health = if host.powered {
                Health::Available
            } else {
                Health::Unavailable
            };
            Machine {
                record,
                health,
                node_ready: Some(host.powered),
                ..Machine::default()
            }
        } else {
            let mut stored = UNAPPROVED.clone();
            stored.status.get_or_insert_default().recovery = record;
            Machine::of(&stored, Some(host.powered), [])
        };
        (machine.name, machine.control_plane) = (name(at), host.control_plane);
        machine.work = match host.memory.awaited_by {
            None => Work::Idle,
            Some((.., since)) if self.minute < since + 60 => Work::AwaitsPods,
            Some(_) => Work::PodsOverdue,
        };
        if machine.work == Work::AwaitsPods && !self.has(Correction::RollbackPassesAwaitedPods) {
            machine.health = Health::Disrupted;
        }
        let mut releases =
            (0..self.changes.len()).filter(|&id| self.changes[id].kind == Type::Talos);
        machine.talos_version = releases.find(|&id| host.has[id].is_some()).map(name);
        if !self.has(Correction::RollbackPassesLosses) {
            machine.talos_version = Some(name(at));
        }
        machine.is_last_node = Some(false);
        machine.is_rolled_back = host.memory.is_rolled_back;
        machine
    }

    fn others(&self, at: usize) -> impl Iterator<Item = usize> + use<> {
        (0..self.hosts.len()).filter(move |&other| other != at)
    }

    fn has_same_value(&self, id: usize, a: usize, b: usize) -> bool {
        self.hosts[a].has[id].is_some() == self.hosts[b].has[id].is_some()
    }

    fn is_canary(&self, id: usize, at: usize) -> bool {
        let others = self.others(at).map(|other| {
            let mut witness = self.machine(other);
            if !self.has(Correction::CanaryForEachRole) {
                witness.control_plane = self.hosts[at].control_plane;
            }
            (witness, move |&id: &usize| {
                !self.has_same_value(id, at, other)
            })
        });
        let removal = self.changes[id].is_undone.then(|| name(id));
        self.machine(at).is_canary(vec![(id, removal)], others)
    }

    /// The first of `targets` that the core lets get the change `id`, or its undo.
    pub fn admitted(&self, id: usize, targets: &[usize]) -> Option<usize> {
        targets.first()?;
        let own = self.changes[id];
        let mut machines: Vec<_> = (0..self.hosts.len()).map(|at| self.machine(at)).collect();
        let is_queued = |at: usize| {
            let damaged = self
                .others(at)
                .filter(|&other| machines[other].standing() == Standing::Damaged);
            let peers = damaged.map(|other| Peer {
                machine: machines[other].clone(),
                open: Open::None,
                failure: None,
                rejects_edits: false,
                edits: vec![Edit {
                    title: name(id),
                    is_gated: own.kind == Type::Restart,
                    has_same_value: self.has_same_value(id, at, other),
                }],
            });
            matches!(own.kind, Type::Live | Type::Restart)
                && machines[at]
                    .ahead(&peers.collect::<Vec<_>>(), false, || self.is_canary(id, at))
                    .is_some()
        };
        let mut reachable = targets.to_vec();
        reachable.retain(|&at| self.hosts[at].powered && !is_queued(at));
        let mut reachable = reachable.into_iter();
        let kind = match own.kind {
            Type::Live => return reachable.next(),
            Type::Talos if own.is_undone => Kind::Rollback,
            Type::Talos => Kind::Talos(name(id)),
            Type::Kubelet => Kind::Kubernetes(name(id)),
            Type::Restart => Kind::Patch,
            Type::Boot => Kind::PendingReboot,
            Type::Reboot => Kind::Reboot,
        };
        for (machine, host) in machines.iter_mut().zip(&self.hosts) {
            machine
                .entries
                .extend(machine.record.is_some().then(|| name(id)));
            if host
                .memory
                .awaited_by
                .is_some_and(|by| (by.0, by.1) == (id, own.is_undone))
            {
                let is_late = host
                    .memory
                    .awaited_by
                    .is_some_and(|by| self.minute > by.2 + 5);
                machine.state = if is_late {
                    State::Stalled
                } else {
                    State::Recovering
                };
            }
        }
        let mut fleet = Fleet {
            change: Change::new(kind, self.is_automatic(id)),
            machines,
            limit: 1,
            closed: self
                .paused
                .then(|| Closed::Paused(String::new()))
                .or(self.window_closed.then(closed_window)),
            failing_checks: Some(Vec::from_iter(
                self.check_fails_since.map(|_| failed_check()),
            )),
            now: self.timing(0).now.0,
            hold: None,
            rival: None,
            storage: Some(Ok(())),
            census: None,
        };
        fleet.change.start = self
            .started
            .filter(|(own, _)| *own == id)
            .map(|(_, ignores)| ichor_rollout::Started {
                ignored_checks: Vec::from_iter(ignores.then(|| CHECK.to_owned())),
            });
        let keeps_quorum = |at: usize| {
            !self.hosts[at].control_plane
                || self.hosts.iter().all(|h| h.powered || !h.control_plane)
        };
        if own.kind == Type::Restart {
            // Each machine asks for itself.
            return reachable.find(|&at| {
                fleet.machines[at].state = State::Waiting;
                let is_admitted = admits(&fleet, at);
                fleet.machines[at].state = State::Outside;
                is_admitted && keeps_quorum(at)
            });
        }
        for &at in targets {
            fleet.machines[at].state = State::Waiting;
        }
        fleet
            .machines
            .sort_by_key(|m| (m.state == State::Outside, fleet.change.rank(m)));
        let admitted = fleet
            .candidates()
            .into_iter()
            .filter(|&at| admits(&fleet, at));
        let names: Vec<_> = admitted.map(|at| &fleet.machines[at].name).collect();
        names.first()?;
        reachable.find(|&at| names.contains(&&name(at)) && keeps_quorum(at))
    }

    /// Records the change `id`, or its undo, just before it reaches the machine.
    pub fn begin(&mut self, id: usize, at: usize) {
        let (change, mut own) = (self.changes[id], self.machine(at));
        let is_damaged = own.standing() == Standing::Damaged;
        if change.kind == Type::Live && own.record.is_none() && !self.is_canary(id, at) {
            return;
        }
        let is_patch = matches!(change.kind, Type::Live | Type::Restart | Type::Boot);
        let target = |kind| {
            (change.kind == kind && (!is_damaged || self.has(Correction::UpgradeRecordsTarget)))
                .then(|| name(id))
        };
        let step = Step {
            entries: is_patch
                .then(|| (name(id), change.is_undone.to_string()))
                .into_iter()
                .collect(),
            talos_target: target(Type::Talos),
            kubernetes_target: target(Type::Kubelet),
            is_live: change.kind == Type::Live,
            checks: Vec::from_iter(self.check_fails_since.is_none().then(|| CHECK.to_owned())),
        };
        own.record
            .take_if(|_| !is_damaged && !self.has(Correction::UnprovenChangeIsKept));
        let mut record = standing::begin(
            own.record.as_deref(),
            step,
            self.node(at).as_ref(),
            &self.timing(0),
        )
        .unwrap();
        if is_damaged
            && record.entries.contains(&name(id))
            && record.shared_with(&name(id)).is_none()
        {
            let equal = self
                .others(at)
                .filter(|&other| self.has_same_value(id, at, other));
            record.share(name(id), equal.map(name).collect());
        }
        if !self.has(Correction::UnrelatedEntriesStayOut) {
            record
                .entries
                .extend(std::mem::take(&mut record.later_entries).into_keys());
        }
        let memory = &mut self.hosts[at].memory;
        if matches!(change.kind, Type::Talos | Type::Boot | Type::Reboot)
            && !record.daemon_sets.is_empty()
        {
            memory.awaited_by = Some((id, change.is_undone, self.minute));
        }
        if change.kind == Type::Talos {
            memory.is_rolled_back = change.is_undone;
        }
        memory.record = Some(record);
    }

    /// Observes the machine, at this `second` of the current minute.
    pub fn follow(&mut self, at: usize, second: i64) {
        let host = &mut self.hosts[at];
        host.memory.awaited_by.take_if(|&mut (id, is_undo, since)| {
            let is_replaced =
                !is_undo && self.changes[id].is_superseded && self.minute >= since + 60;
            is_replaced || (host.powered && host.pod_broken_since.is_none())
        });
        let Some(mut record) = host.memory.record.take() else {
            return;
        };
        let (timing, node, passes) = (
            self.timing(second),
            self.node(at),
            self.check_fails_since.is_none(),
        );
        let is_suspect = || {
            let others: Vec<_> = self.others(at).map(|other| self.machine(other)).collect();
            standing::is_suspect(
                &record,
                self.minute - record.changed_at.0.as_second() / 60 < 15,
                &others,
            )
        };
        let is_lost = record.losses.iter().any(|loss| loss.name == CHECK);
        let is_watched = is_lost || (!record.health_checks.is_empty() && (passes || is_suspect()));
        let check = is_watched.then(|| Check {
            digest: CHECK.to_owned(),
            passes: Some(passes),
            message: String::new(),
        });
        // Without the correction, a Node that is down shows no loss.
        let shows_nothing = record.losses.is_empty() && !self.has(Correction::NoProofWhileDown);
        let check = check.filter(|_| node.is_some());
        let node = node.or_else(|| shows_nothing.then(Node::default));
        let has_returned = self.has(Correction::LateCheckBlocksRelease);
        if standing::observe(
            &mut record,
            node.as_ref(),
            check.as_slice(),
            has_returned,
            &timing,
        ) != Standing::Proven
        {
            self.hosts[at].memory.record = Some(record);
        }
    }
}
