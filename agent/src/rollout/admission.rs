//! Reads what the gates need, asks `ichor_rollout` whether a machine may start, and words its waits.

use ichor_api::conditions::BlockedReason;
use ichor_api::reason::Reason;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_rollout::{Fleet, Gate, Purpose, Wait, standing};
use kube::{Client, ResourceExt as _};

use super::progress::{self, is_active};
use super::stages::Stages;
use super::survey::{Reads, Survey, unreadable};
use super::{gates, requests};
use crate::engine::Blocked;
use crate::probe::workloads::Pods;
use crate::probe::{health, recovery};
use crate::runtime::context::Context;
use crate::runtime::time;
use crate::runtime::waiters::{Priority, Ticket};

/// The live facts on which machines are started.
pub struct Admission<'a> {
    pub survey: Survey,
    /// The client of the managed cluster.
    pub managed: Client,
    ctx: &'a Context,
    reads: Reads,
    cluster: &'a TalosCluster,
    /// `None` for a patch.
    operation: Option<&'a TalosOperation>,
}

impl<'a> Admission<'a> {
    pub async fn read(
        ctx: &'a Context,
        cluster: &'a TalosCluster,
        operation: Option<&'a TalosOperation>,
        reads: Reads,
    ) -> Result<Self, Blocked> {
        let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
        let mut survey = Survey::watched(ctx, &namespace, &name);
        let managed = survey.read_nodes(ctx, cluster, operation, reads).await?;
        Ok(Self {
            survey,
            managed,
            ctx,
            reads,
            cluster,
            operation,
        })
    }

    pub fn fleet(&self, operation: &TalosOperation) -> Fleet {
        self.survey.fleet(operation, Some(self.cluster))
    }

    /// Whether the machine at index `at` may start now.
    pub async fn check(
        &mut self,
        stages: &dyn Stages,
        operation: &TalosOperation,
        at: usize,
    ) -> Result<Purpose, Blocked> {
        let (ctx, cluster, mut fleet) = (self.ctx, self.cluster, self.fleet(operation));
        if self.reads == Reads::Cached && matches!(fleet.admit(at), Err(Wait::LastNode(_))) {
            let direct = Self::read(ctx, cluster, self.operation, Reads::Direct).await?;
            self.survey = direct.survey;
            fleet = self.fleet(operation);
        }
        let ticket = Ticket {
            operation: &requests::lock_operation(operation),
            cluster: &cluster.name_any(),
            priority: match fleet.purpose(at) {
                Purpose::Repair => Priority::Repair,
                _ => requests::priority(operation),
            },
            now: ctx.clock.now(),
        };
        let start = self.admit(&mut fleet, at).await;
        // A machine that waits only for the lock needs a place in the queue, so that a blocked
        // drain can yield to it. It keeps the place until it starts under the lock.
        let name = &fleet.machines[at].name;
        {
            let (mut waiters, place) = (ctx.waiters(), format!("start/{name}"));
            fleet.rival = waiters.ahead(ticket);
            if start.is_err() || (fleet.rival.is_none() && self.reads == Reads::Direct) {
                waiters.leave(ticket.operation, &place);
            } else if fleet.rival.is_some() {
                waiters.join(ticket, &place);
            }
        }
        let purpose = start.and(fleet.may_start(at).map_err(|wait| self.refusal(&wait)))?;
        // A new minor version is irreversible on a broken control plane too.
        if purpose != Purpose::Repair || fleet.machines[at].control_plane {
            stages
                .before_machine(ctx, operation, cluster, name, self.reads)
                .await?;
        }
        Ok(purpose)
    }

    /// Checks everything except the queue for the lock and the backup.
    pub async fn admit(&mut self, fleet: &mut Fleet, at: usize) -> Result<Purpose, Blocked> {
        // Most waits, and all repairs, need no further read.
        match fleet.check_time(at).and_then(|()| fleet.may_start(at)) {
            Ok(Purpose::Repair) => fleet.admit(at).map_err(|wait| self.refusal(&wait)),
            Ok(_) => self.decide(fleet, at, |fleet| fleet.admit(at)).await,
            Err(wait) => Err(self.refusal(&wait)),
        }
    }

    /// Adds the current losses, health checks and storage to `fleet`, and then calls `decision`.
    pub async fn decide(
        &mut self,
        fleet: &mut Fleet,
        at: usize,
        decision: impl FnOnce(&mut Fleet) -> Result<Purpose, Wait>,
    ) -> Result<Purpose, Blocked> {
        let (managed, cluster) = (&self.managed, self.cluster);
        let node = self.survey.node_of(&fleet.machines[at].name);
        let checks = fleet
            .applies(Gate::HealthChecks, at)
            .then(|| Box::pin(health::failures(managed, cluster)));
        let storage = gates::Storage::read(managed, cluster, self.operation, node.as_deref());
        let (losses, failed, storage, agents) = tokio::join!(
            Box::pin(self.read_losses(fleet, at)),
            futures::future::OptionFuture::from(checks),
            Box::pin(storage),
            Box::pin(gates::agent_nodes(self.ctx, cluster)),
        );
        let agents = losses.and(agents.map_err(|e| unreadable(&e)))?;
        for machine in &mut fleet.machines {
            let node = self.survey.node_of(&machine.name);
            if node.is_some_and(|node| agents.contains(&node) || storage.holds_data(&node)) {
                machine.alone = true;
                self.survey.alone.insert(machine.name.clone());
            }
        }
        let failed = failed.unwrap_or_default();
        fleet.failing_checks = failed.iter().map(|c| c.stored.digest.clone()).collect();
        fleet.storage = storage.state;
        if fleet.needs_census(at) && fleet.check_health(at).is_ok() {
            let census = Box::pin(Pods::new(self.ctx, managed).census(&fleet.machines)).await;
            fleet.census = census.map_err(|e| unreadable(&e))?;
        }
        decision(fleet).map_err(|wait| match (&wait, storage.closed) {
            (Wait::HealthCheck(index), _) => Blocked::from(&failed[*index]),
            (Wait::Storage, Some(closed)) => closed,
            _ => self.refusal(&wait),
        })
    }

    /// The status of a machine can be a minute old, which matters most for the last one that changed.
    async fn read_losses(&self, fleet: &mut Fleet, at: usize) -> Result<(), Blocked> {
        for (age, other) in fleet.heeded(at).into_iter().enumerate() {
            let facts = &mut fleet.machines[other];
            if let Some((machine, record)) =
                self.survey.machine(&facts.name).zip(facts.record.as_mut())
                && (age == 0 || record.healthy_since.is_none())
                && let Some(name) = machine.identity().node_name
                && let node = recovery::read(self.ctx, &self.managed, machine, &name).await
                && let Some(node) = node.map_err(|e| unreadable(&e))?
            {
                standing::compare(record, &node, &recovery::timing(self.ctx));
                if !record.losses.is_empty() && machine.damage().is_none() {
                    self.ctx.wake(machine);
                }
            }
        }
        Ok(())
    }

    fn refusal(&self, wait: &Wait) -> Blocked {
        refusal(self.cluster, self.operation, wait)
    }
}

/// Refuses without any request while a pause or the window blocks all machines of the rollout.
pub fn check_time(
    ctx: &Context,
    operation: &TalosOperation,
    cluster: &TalosCluster,
    survey: &Survey,
) -> Result<(), Blocked> {
    let fleet = survey.fleet(operation, Some(cluster));
    let mut all = operation.entries().iter().enumerate();
    if all.any(|(at, m)| is_active(m) || (!m.phase.is_over() && fleet.check_time(at).is_ok())) {
        return Ok(());
    }
    ctx.waiters().forget(&operation.uid().unwrap_or_default());
    Err(refusal(cluster, Some(operation), &Wait::Closed))
}

/// The reason and message for a wait of `operation`, or else of a patch.
pub fn refusal(cluster: &TalosCluster, operation: Option<&TalosOperation>, wait: &Wait) -> Blocked {
    let reason = match (wait, operation) {
        (Wait::Closed, _) if let Err(closed) = gates::schedule(cluster, time::now()) => {
            return missed_windows(operation, closed);
        }
        (Wait::Loss { .. }, _) => Reason::NotRecovered,
        (Wait::Workload { .. }, _) => Reason::WorkloadsNotReady,
        (Wait::LastNode(_), _) => Reason::LastWorker,
        (Wait::ZeroLimit | Wait::Unavailable(_), _) => Reason::MaxUnavailable,
        (_, None) => Reason::Waiting,
        (Wait::Held(_), _) => Reason::RolloutPaused,
        (Wait::Yielded(_), _) => Reason::Yielded,
        (Wait::Delay(_), _) => Reason::Delay,
        (Wait::Full(_), Some(own)) if own.entries().iter().any(is_active) => Reason::MaxUnavailable,
        _ => Reason::Queued,
    };
    Blocked::new(reason, wait.to_string())
}

/// A drain that was still blocked at the end of two windows needs a person.
fn missed_windows(operation: Option<&TalosOperation>, closed: Blocked) -> Blocked {
    let mut entries = operation.into_iter().flat_map(TalosOperation::entries);
    match entries.find(|m| !m.phase.is_over() && m.missed_windows >= Some(2)) {
        Some(machine) if closed.reason == Reason::WindowClosed => Blocked::new(
            BlockedReason::DrainFailed,
            format!(
                "the drain of {} was blocked when the last maintenance windows closed; {}",
                machine.name, closed.message
            ),
        ),
        _ => closed,
    }
}

/// The waiting machine that an upgrade still boots in `Observe` mode, because its installer has run.
pub fn next_to_boot<'o, 'm>(
    operation: &'o TalosOperation,
    cluster: &TalosCluster,
    machine: impl Fn(&str) -> Option<&'m TalosMachine>,
) -> Option<&'o str> {
    let is_held = cluster.is_at_rest()
        || operation.phase().is_over()
        || operation.is_being_deleted()
        || requests::pause(operation, Some(cluster)).is_some()
        || (requests::heeds(Gate::Window, operation, cluster)
            && gates::schedule(cluster, time::now()).is_err());
    let mut entries = operation.entries().iter();
    let next = entries.find(|m| !m.phase.is_over() && !progress::is_active(m))?;
    let installation = machine(&next.name)?.pending_installation()?;
    let is_own = operation.metadata.uid.as_ref() == Some(&installation.operation_uid);
    (is_own && !is_held).then_some(next.name.as_str())
}
