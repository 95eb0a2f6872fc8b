//! Adds to an upgrade's plan its timing, and the checks that the agent makes before each reboot.
//!
//! The agent does not repeat the passing health checks of an idle cluster, so a plan can report them as `Not checked`.

use std::collections::BTreeSet;

use futures::{StreamExt as _, stream};
use ichor_api::conditions::{ConfigurationReason, MachineReadyReason};
use ichor_api::history::TalosHistoryStatus;
use ichor_api::names::AUTOMATIC;
use ichor_api::obstacle::Obstacle;
use ichor_api::operation::OperationPhase;
use ichor_api::reason::Reason;
use ichor_api::upgrade::Component;
use ichor_api::{TalosCluster, TalosOperation, TalosOperationSpec};
use ichor_diagnosis::history::{self, Pace};
use ichor_diagnosis::objects::is_paused_by_user;
use ichor_diagnosis::{State, group_all};
use ichor_fleet::Request;
use ichor_fleet::patch::Patching;
use ichor_fleet::queue::reported_reason;
use ichor_machine_config::ParsedPatch;
use ichor_rollout::{Gate, Wait};
use ichor_rules::verdict::Rule;
use ichor_text::{abridged, count};
use ichor_upgrade::predecessor;
use tokio::time::sleep;

use crate::client::resources::{self, is_active_rollout, name_of};
use crate::client::session::Session;
use crate::plan::snapshot::Snapshot;
use crate::plan::upgrade::{Preview, SHOWN};
use crate::plan::{Plan, gather};
use crate::ui::error::{Error, ichor};

const REBOOTS: &str = "drains and the last worker";

/// A read that fails becomes a note, because the plan must not prevent setting a corrected version.
pub async fn check(
    session: &Session,
    preview: &mut Preview,
    cluster: &TalosCluster,
    snapshot: Result<Snapshot, Error>,
    mut past: TalosHistoryStatus,
) {
    let name = name_of(&cluster.metadata);
    let mut unseen = BTreeSet::new();
    match snapshot {
        Ok(snapshot) => {
            let rebooted = rebooted(&preview.plan);
            let mut check = Check {
                session,
                cluster,
                snapshot: &snapshot,
                preview,
                unseen: &mut unseen,
            };
            let ((), plans) = tokio::join!(
                Box::pin(check.start(&mut past)),
                Box::pin(plan_reboots(session, &snapshot, &rebooted))
            );
            Box::pin(check.reboots(&rebooted, plans)).await;
        }
        Err(error) => {
            unseen.insert(format!("what may block the upgrade: {error}"));
            if let Err(closed) = ichor_schedule::window::check(cluster, session.clock().now) {
                preview.add_wait(&Wait::Closed(closed));
            }
        }
    }
    preview.add_timing(cluster, Pace::of(&past.changes), session.clock());
    if cluster.rollout().paused {
        let resume = ichor("resume", format_args!("tcl/{name}"));
        let note = format!("To continue automatic rollouts: {resume}{}", session.here());
        preview.notes.insert(0, note);
    }
    let notes = unseen.iter().map(|what| format!("Not checked: {what}"));
    preview.notes.extend(notes);
}

struct Check<'a> {
    session: &'a Session,
    /// With the planned versions.
    cluster: &'a TalosCluster,
    snapshot: &'a Snapshot,
    preview: &'a mut Preview,
    unseen: &'a mut BTreeSet<String>,
}

impl Check<'_> {
    /// Finds everything that the next machine would wait for.
    async fn start(&mut self, past: &mut TalosHistoryStatus) {
        let (session, cluster, snapshot) = (self.session, self.cluster, self.snapshot);
        let (plan, mut planned) = (self.preview.plan.clone(), automatic());
        plan.request(&plan.hops[0], &snapshot.machines, &mut planned.spec);
        let mut names: Vec<_> = plan.staged_reboots.iter().map(String::as_str).collect();
        if names.is_empty() {
            names.extend(plan.hops[0].machines.iter().map(|m| m.name.as_str()));
        }
        let current = snapshot.operations.iter().find(|o| {
            is_active_rollout(o) && o.planned_for().is_some() && !o.is_superseded(cluster)
        });
        if current.is_none()
            && let Some(cause) = predecessor(&snapshot.machines, &snapshot.operations)
        {
            let wait = Obstacle::new(Reason::UpgradeWaiting, format!("waiting {cause}"));
            self.preview.waits.push(wait);
        }
        let operation = current.unwrap_or(&planned);
        let request = match operation.entries() {
            [] => Request::Planned(operation, &names),
            _ => Request::Stored(operation),
        };
        let fleet = snapshot.fleet(session, request).await;
        if let Some(Err(problem)) = &fleet.storage {
            let obstacle = Obstacle::new(problem.reason, problem.cause.clone());
            self.preview.obstacles.push(obstacle);
        }
        if let Some((at, next)) = fleet.assess_next() {
            self.unseen
                .extend(next.unchecked.iter().map(|&f| snapshot.unchecked(f)));
            // The machine in flight causes most other waits itself.
            let is_running = operation.phase() == OperationPhase::Running;
            let lasts = |wait: &&Wait| !is_running || wait.gate() <= Gate::Window;
            for wait in next.waits.iter().filter(lasts) {
                self.preview.add_wait(wait);
            }
            if !is_running {
                self.preflight(operation);
                Box::pin(self.machine(operation, &fleet.machines[at].name)).await;
            }
        }
        if let Some(current) = current {
            names.retain(|name| current.skips(name));
            if !names.is_empty() {
                let (operation, names) = (name_of(&current.metadata), abridged(&names, SHOWN));
                let note = format!(
                    "TalosOperation {operation} skips {names}, until the target changes. To keep a worker on its version, pin it."
                );
                self.preview.notes.insert(0, note);
            }
            self.reported(current, past);
        }
    }

    /// Before a Kubernetes upgrade, the agent inspects every machine that is not skipped.
    fn preflight(&mut self, request: &TalosOperation) {
        let planned = &self.preview.plan.hops[0].machines;
        for machine in self.snapshot.machines.iter() {
            let name = name_of(&machine.metadata);
            if request.kubernetes_target().is_some()
                && machine.ready_reason() == Some(MachineReadyReason::NodeUnreachable)
                && planned.iter().any(|m| m.name == name)
                && !request.skips(name)
            {
                let message = format!("{name}: the Talos API is unreachable");
                let wait = Obstacle::new(Reason::NodeUnreachable, message).on(name);
                self.preview.waits.push(wait);
            }
        }
    }

    /// Adds the patches, the lock and the safety rules that the machine `name` would wait for.
    async fn machine(&mut self, request: &TalosOperation, name: &str) {
        let (session, snapshot) = (self.session, self.snapshot);
        let all = &snapshot.machines.iter().collect::<Vec<_>>();
        let Some(machine) = all.iter().find(|m| name_of(&m.metadata) == name) else {
            return;
        };
        if reported_reason(machine) == Some(ConfigurationReason::Waiting) {
            let patches = resources::patches(session, Some(&session.namespace)).await;
            self.unseen
                .extend(patches.as_ref().err().map(|e| format!("patches: {e}")));
            let patches = &patches
                .into_iter()
                .flatten()
                .map(ParsedPatch::new)
                .collect::<Vec<_>>();
            let patching = Patching {
                cluster: self.cluster,
                patches,
                all,
                now: session.clock().now,
            };
            if let Some(wait) = patching.before_upgrade(request, name) {
                self.preview.add_wait(&wait);
            }
        }
        match gather::plan_in(session, snapshot, machine, Some(request)).await {
            // The holds have better messages for the same causes.
            Ok(_) if !self.preview.holds.is_empty() => {}
            Ok(plan) => {
                let drains = request.kubernetes_target().is_none();
                let applies = |c: &&ichor_rules::Check| drains || c.rule != Rule::Drain;
                for check in plan.blocking().into_iter().filter(applies) {
                    let reason = check.reason().map_or(Reason::Waiting, Reason::from);
                    let wait = Obstacle::new(reason, check.cause.message.clone()).on(name);
                    self.preview.waits.push(wait);
                }
            }
            Err(error) => _ = self.unseen.insert(format!("{REBOOTS}: {error}")),
        }
    }

    /// Adds the waits of the running upgrade whose facts only the agent reads.
    fn reported(&mut self, current: &TalosOperation, past: &mut TalosHistoryStatus) {
        let (session, snapshot) = (self.session, self.snapshot);
        let machines = snapshot.machines.iter();
        for group in group_all([self.cluster], machines, &snapshot.operations, None) {
            let all = history::update(past, &group, None, session.clock().now);
            let change = all
                .iter()
                .find(|c| Some(&c.record.id) == current.metadata.uid.as_ref());
            let Some((change, cause)) = change.and_then(|c| Some((c, c.wait.as_ref()?))) else {
                continue;
            };
            if change.state != State::Running && self.preview.waits.is_empty() {
                self.preview.waits.push(cause.clone());
            }
            if is_paused_by_user(current) {
                let resume = ichor("resume", &change.record.name);
                let note = format!("To continue the paused upgrade: {resume}{}", session.here());
                self.preview.notes.insert(0, note);
            }
            if change.state == State::NeedsAction
                || change.finding.iter().any(|f| f.is_urgent(&group))
            {
                let here = session.here();
                let message = format!(
                    "this upgrade has stopped. For the cause and the fix: kubectl ichor why{here}"
                );
                self.preview
                    .obstacles
                    .insert(0, Obstacle::new(cause.reason, message).on(&cause.machine));
            }
        }
    }

    /// Finds the machines at whose reboot the upgrade would stop.
    async fn reboots(&mut self, names: &BTreeSet<String>, plans: Vec<Result<Plan, Error>>) {
        let (session, snapshot) = (self.session, self.snapshot);
        if names.is_empty() {
            return;
        }
        let (request, here) = (automatic(), session.here());
        let names = names.iter().map(String::as_str).collect::<Vec<_>>();
        let fleet = snapshot
            .fleet(session, Request::Planned(&request, &names))
            .await;
        let obstacles = &mut self.preview.obstacles;
        let waits: Vec<_> = (0..names.len())
            .flat_map(|at| fleet.forecast(at).waits)
            .collect();
        let limit = waits.iter().find(|wait| **wait == Wait::ZeroLimit);
        obstacles.extend(limit.map(Obstacle::from));
        let last_replicas = fleet
            .machines
            .iter()
            .filter_map(|m| m.last_replicas.clone());
        obstacles.extend(last_replicas.map(|problem| Obstacle::from(&Wait::Storage(problem))));
        self.preview.notes.extend(snapshot.storage_warnings());

        if let Some(busy) = in_flight(snapshot) {
            self.unseen
                .insert(format!("{REBOOTS}, while {busy} is being changed"));
            return;
        }
        let mut unseen = Vec::new();
        if let left @ 1.. = names.len() - plans.len() {
            let left = count(left, "machine");
            unseen.push(format!("the drains of {left}, for lack of time. To check them: kubectl ichor plan reboot --all{here}"));
        }
        for plan in plans {
            match plan {
                Ok(plan) => {
                    obstacles.extend(last_worker(&plan, &waits));
                    obstacles.extend(drain(&plan, &here));
                    unseen.extend(plan.unseen);
                }
                Err(error) => unseen.push(format!("{REBOOTS}: {error}")),
            }
        }
        if unseen.is_empty() && fleet.storage.is_some() && obstacles.is_empty() {
            let note = "No drain or replicated storage would block the upgrade now.";
            self.preview.notes.push(note.to_owned());
        }
        self.unseen.extend(unseen);
    }
}

/// The machines that the upgrade reboots.
pub(super) fn rebooted(plan: &ichor_upgrade::Plan) -> BTreeSet<String> {
    let talos = plan.hops.iter().filter(|h| h.component == Component::Talos);
    let names = talos.flat_map(|hop| &hop.machines).map(|m| &m.name);
    names.chain(&plan.staged_reboots).cloned().collect()
}

/// A machine whose drain uses up the PodDisruptionBudgets for now.
fn in_flight(snapshot: &Snapshot) -> Option<&str> {
    let unfinished = snapshot.operations.iter().filter(|o| !o.phase().is_over());
    let mut entries = unfinished.flat_map(TalosOperation::entries);
    let running = entries.find(|entry| entry.phase == OperationPhase::Running)?;
    Some(&running.name)
}

/// Plans the reboots of the machines `names`, as far as time permits.
async fn plan_reboots(
    session: &Session,
    snapshot: &Snapshot,
    names: &BTreeSet<String>,
) -> Vec<Result<Plan, Error>> {
    if in_flight(snapshot).is_some() {
        return Vec::new();
    }
    let (request, machines) = (automatic(), snapshot.machines.iter());
    let each = stream::iter(machines.filter(|m| names.contains(name_of(&m.metadata))))
        .map(|machine| gather::plan_in(session, snapshot, machine, Some(&request)))
        .buffered(gather::CONCURRENCY);
    each.take_until(sleep(gather::PATIENCE)).collect().await
}

/// A reboot that the agent requests itself.
fn automatic() -> TalosOperation {
    let mut operation = TalosOperation::new("", TalosOperationSpec::default());
    operation.metadata.annotations = Some([(AUTOMATIC.to_owned(), String::new())].into());
    operation
}

fn last_worker(plan: &Plan, waits: &[Wait]) -> Option<Obstacle> {
    let (name, mut failed) = (&plan.machine, plan.checks.iter().filter(|c| !c.passes()));
    let is_last = failed.any(|check| check.rule == Rule::LastWorker)
        || waits.contains(&Wait::LastNode(name.clone()));
    let message = format!(
        "no other Node can take the workloads of {name}. To accept that downtime, set spec.rollout.allowDowntime to true"
    );
    is_last.then(|| Obstacle::new(Reason::LastWorker, message).on(name))
}

fn drain(plan: &Plan, here: &str) -> Option<Obstacle> {
    let (name, mut failed) = (&plan.machine, plan.checks.iter().filter(|c| !c.passes()));
    let check = failed.find(|check| check.rule == Rule::Drain)?;
    let pods = plan.pods.iter().filter(|pod| pod.blocked_by.is_some());
    let pods = pods
        .map(|p| format!("{}/{}: {}", p.namespace, p.name, p.detail))
        .collect::<Vec<_>>();
    let cause = match pods[..] {
        [] => check.cause.message.clone(),
        _ => abridged(&pods, 2),
    };
    let details = ichor("plan reboot", name);
    let message = format!("on {name}, {cause}. For the fix: {details}{here}");
    Some(Obstacle::new(Reason::DrainFailed, message).on(name))
}
