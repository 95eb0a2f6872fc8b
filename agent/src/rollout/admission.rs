//! Reads what the gates need, asks `ichor_rollout` whether a machine may start, and words its waits.

use ichor_api::obstacle::Obstacle;
use ichor_api::reason::Reason;
use ichor_api::recovery::Recovery;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_fleet::{Facts, Request, requests};
use ichor_k8s::DirectReader;
use ichor_lock::Operation;
use ichor_rollout::{Assessment, Fact, Fleet, Gate, Purpose, Wait, standing};
use kube::{Client, ResourceExt as _};

use super::gates;
use super::progress::{self, is_active};
use super::stages::Stages;
use super::survey::{Reads, Survey, unreadable};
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
    request: Request<'a>,
}

impl<'a> Admission<'a> {
    pub async fn read(
        ctx: &'a Context,
        cluster: &'a TalosCluster,
        request: Request<'a>,
        reads: Reads,
    ) -> Result<Self, Obstacle> {
        let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
        let mut survey = Survey::watched(ctx, &namespace, &name);
        let managed = survey
            .read_nodes(ctx, cluster, request.operation(), reads)
            .await?;
        Ok(Self {
            survey,
            managed,
            ctx,
            reads,
            cluster,
            request,
        })
    }

    pub fn fleet(&self) -> Facts {
        self.survey.fleet(self.request, Some(self.cluster))
    }

    /// Whether the machine at index `at` may start now.
    pub async fn check(
        &mut self,
        stages: &dyn Stages,
        operation: &TalosOperation,
        at: usize,
    ) -> Result<Purpose, Obstacle> {
        // Each machine heeds other losses, which are read together with the storage.
        (self.survey.live.rival, self.survey.live.storage) = (None, None);
        let (ctx, cluster, mut fleet) = (self.ctx, self.cluster, self.fleet());
        if self.reads == Reads::Cached && matches!(fleet.assess(at).waits[..], [Wait::LastNode(_)])
        {
            self.read_nodes().await?;
            fleet = self.fleet();
        }
        let ticket = Ticket {
            operation: &lock_operation(operation),
            cluster: &cluster.name_any(),
            priority: match fleet.purpose(at) {
                Purpose::Repair => Priority::Repair,
                _ => priority(operation),
            },
            now: ctx.clock.now(),
        };
        let start = self.decide(at, |fleet| fleet.assess(at)).await;
        // A machine that waits only for the lock needs a place in the queue, so that a blocked
        // drain can yield to it. It keeps the place until it starts under the lock.
        let name = &fleet.machines[at].name;
        {
            let (mut waiters, place) = (ctx.waiters(), format!("start/{name}"));
            let rival = waiters.ahead(ticket);
            if start.is_err() || (rival.is_none() && self.reads == Reads::Direct) {
                waiters.leave(ticket.operation, &place);
            } else if rival.is_some() {
                waiters.join(ticket, &place);
            }
            self.survey.live.rival = rival;
        }
        let purpose = start?;
        self.fleet()
            .may_start(at)
            .map_err(|wait| refusal(Some(operation), &wait))?;
        // A new minor version is irreversible on a broken control plane too.
        if purpose != Purpose::Repair || fleet.machines[at].control_plane {
            stages
                .before_machine(ctx, operation, cluster, name, self.reads)
                .await?;
        }
        Ok(purpose)
    }

    /// Reads the facts that `assess` lacks for the machine `at`, until it finds a wait or lacks none.
    pub async fn decide(
        &mut self,
        at: usize,
        assess: impl Fn(&Fleet) -> Assessment,
    ) -> Result<Purpose, Obstacle> {
        loop {
            let fleet = self.fleet();
            let Assessment {
                purpose,
                waits,
                unchecked,
            } = assess(&fleet);
            // Most waits, and all repairs, need no further read.
            let reaches = |gate| waits.first().is_none_or(|wait| wait.gate() >= gate);
            match (unchecked.first(), waits.first()) {
                (Some(Fact::HealthChecks | Fact::Storage), _) if reaches(Gate::Losses) => {
                    Box::pin(self.read_health(&fleet, at)).await?;
                }
                (Some(Fact::Workloads), _) if reaches(Gate::Workloads) => {
                    let pods = Pods::new(self.ctx, &self.managed);
                    let census = Box::pin(pods.census(&fleet.machines)).await;
                    self.survey.live.census = Some(census.map_err(|e| unreadable(&e))?);
                }
                (_, Some(wait)) => return Err(refusal(self.request.operation(), wait)),
                (Some(_), None) => self.read_nodes().await?,
                (None, None) => return Ok(purpose),
            }
        }
    }

    async fn read_nodes(&mut self) -> Result<(), Obstacle> {
        let direct = Self::read(self.ctx, self.cluster, self.request, Reads::Direct);
        self.survey = Box::pin(direct).await?.survey;
        Ok(())
    }

    async fn read_health(&mut self, fleet: &Fleet, at: usize) -> Result<(), Obstacle> {
        let (managed, cluster) = (&self.managed, self.cluster);
        let checks = fleet
            .applies(Gate::HealthChecks, at)
            .then(|| Box::pin(health::failures(managed, cluster)));
        let (records, failed, storage, agents) = tokio::join!(
            Box::pin(self.read_losses(fleet, at)),
            futures::future::OptionFuture::from(checks),
            Box::pin(read_storage(managed)),
            Box::pin(gates::agent_nodes(self.ctx, cluster)),
        );
        let live = &mut self.survey.live;
        live.records.extend(records?);
        live.agent_nodes = agents.map_err(|e| unreadable(&e))?;
        (live.failing_checks, live.storage) = (failed, Some(storage));
        Ok(())
    }

    /// The status of a machine can be a minute old, which matters most for the last one that changed.
    async fn read_losses(
        &self,
        fleet: &Fleet,
        at: usize,
    ) -> Result<Vec<(String, Box<Recovery>)>, Obstacle> {
        let mut records = Vec::new();
        for (age, other) in fleet.heeded(at).into_iter().enumerate() {
            let facts = &fleet.machines[other];
            if let Some((machine, mut record)) =
                self.survey.machine(&facts.name).zip(facts.record.clone())
                && (age == 0 || record.healthy_since.is_none())
                && let Some(name) = machine.identity().node_name
                && let node = recovery::read(self.ctx, &self.managed, machine, &name).await
                && let Some(node) = node.map_err(|e| unreadable(&e))?
            {
                standing::compare(&mut record, &node, &recovery::timing(self.ctx));
                if !record.losses.is_empty() && machine.damage().is_none() {
                    self.ctx.wake(machine);
                }
                records.push((facts.name.clone(), record));
            }
        }
        Ok(records)
    }
}

pub async fn read_storage(managed: &Client) -> ichor_storage::Recovery {
    let read = ichor_storage::Recovery::read(&DirectReader::new(managed.clone())).await;
    read.unwrap_or_else(|error| ichor_storage::Recovery::unknown(&error))
}

/// Refuses without any request while a pause or the window blocks all machines of the rollout.
pub fn check_time(
    ctx: &Context,
    operation: &TalosOperation,
    cluster: &TalosCluster,
    survey: &Survey,
) -> Result<(), Obstacle> {
    let fleet = survey.fleet(Request::Stored(operation), Some(cluster));
    let Some(closed) = fleet.closed.clone() else {
        return Ok(());
    };
    // A machine whose Node is unknown may need a repair.
    let may_pass = |at| fleet.check_time(at).is_ok() || fleet.machines[at].node_ready.is_none();
    let mut all = operation.entries().iter().enumerate();
    if all.any(|(at, m)| is_active(m) || (!m.phase.is_over() && may_pass(at))) {
        return Ok(());
    }
    ctx.waiters().forget(&operation.uid().unwrap_or_default());
    Err(refusal(Some(operation), &Wait::Closed(closed)))
}

/// The reason and message for a wait of `operation`, or else of a patch.
pub fn refusal(operation: Option<&TalosOperation>, wait: &Wait) -> Obstacle {
    let mut blocked = Obstacle::from(wait);
    let Some(operation) = operation else {
        if matches!(blocked.reason, Reason::Queued | Reason::Delay) {
            blocked.reason = Reason::Waiting;
        }
        return blocked;
    };
    if matches!(wait, Wait::Full(_)) && operation.entries().iter().any(is_active) {
        blocked.reason = Reason::MaxUnavailable;
    }
    missed_windows(operation, blocked)
}

/// A drain that was still blocked at the end of two windows needs a person.
fn missed_windows(operation: &TalosOperation, closed: Obstacle) -> Obstacle {
    let mut entries = operation.entries().iter();
    match entries.find(|m| !m.phase.is_over() && m.missed_windows >= Some(2)) {
        Some(machine) if closed.reason == Reason::WindowClosed => Obstacle::new(
            Reason::DrainFailed,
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
        || requests::pause(operation, Some(cluster), time::now()).is_some()
        || gates::check_schedule(operation, cluster).is_err();
    let mut entries = operation.entries().iter();
    let next = entries.find(|m| !m.phase.is_over() && !progress::is_active(m))?;
    let installation = machine(&next.name)?.pending_installation()?;
    let is_own = operation.metadata.uid.as_ref() == Some(&installation.operation_uid);
    (is_own && !is_held).then_some(next.name.as_str())
}

/// The operation's place in the queue for the cluster lock.
pub fn priority(operation: &TalosOperation) -> Priority {
    if operation.upgrade_request().is_some() || operation.planned_for().is_some() {
        Priority::Upgrade
    } else if requests::obeys_schedule(operation) && operation.is_rollout() {
        Priority::Configuration
    } else {
        Priority::Reboot
    }
}

pub(super) fn lock_operation(operation: &TalosOperation) -> Operation {
    let meta = &operation.metadata;
    Operation {
        kind: "TalosOperation".into(),
        namespace: meta.namespace.clone().unwrap_or_default(),
        name: meta.name.clone().unwrap_or_default(),
        uid: meta.uid.clone().unwrap_or_default(),
        purpose: operation.spec.operation().unwrap_or("none").to_lowercase(),
    }
}
