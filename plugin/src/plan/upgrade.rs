//! Plans an upgrade: its steps, its start and everything that would block it.

pub mod availability;
pub mod clients;
pub mod differences;
pub mod obstacles;
pub mod untested;

use std::collections::{BTreeMap, BTreeSet};

use ichor_api::conditions::READY;
use ichor_api::migration::HOLD_CAUSE;
use ichor_api::obstacle::Obstacle;
use ichor_api::upgrade::{Component, UpgradeHold};
use ichor_api::{TalosCluster, TalosMachine};
use ichor_diagnosis::age::{Clock, about};
use ichor_diagnosis::history::Pace;
use ichor_machine_config::on_record;
use ichor_rollout::{Gate, Wait};
use ichor_rules::availability::is_off;
use ichor_rules::drain::workloads::Interruption;
use ichor_rules::membership::may_be_member;
use ichor_rules::nodes::{NodeSummary, foreign};
use ichor_schedule::window::Closed;
use ichor_text::abridged;
use ichor_upgrade::{Plan, keeps_kubelet, without_skipped};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::Serialize;

use crate::client::factory::Factories;
use crate::client::resources::{self, name_of, names_of};
use crate::client::session::Session;
use crate::plan::snapshot::Snapshot;
use crate::ui::error::{Error, ichor};

/// How many machines and blockers are listed without `-o wide`.
pub const SHOWN: usize = 8;

/// The result of `plan upgrade`.
#[derive(Debug, Default, Serialize)]
pub struct Preview {
    pub cluster: String,
    /// The planner's result.
    #[serde(flatten)]
    pub plan: Plan,
    pub reboots: usize,
    /// Why an empty plan may be incomplete.
    #[serde(rename = "notChecked", skip_serializing_if = "Option::is_none")]
    pub not_checked: Option<String>,
    #[serde(skip)]
    pub extensions: Option<String>,
    /// Holds and safety rules that stop the upgrade until somebody acts.
    pub(crate) holds: Vec<String>,
    /// Where the upgrade would stop if the cluster stayed as it is. These do not prevent setting the versions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub obstacles: Vec<Obstacle>,
    /// Everything that the next machine would wait for. Only a loss or a failing health check changes the exit code.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub waits: Vec<Obstacle>,
    /// The pause or the window among them.
    #[serde(skip)]
    pub closed: Option<Closed>,
    /// When the next machine starts, if that is known.
    #[serde(rename = "startsAt", skip_serializing_if = "Option::is_none")]
    pub starts_at: Option<Time>,
    /// Set if earlier upgrades cover every hop.
    #[serde(rename = "estimatedSeconds", skip_serializing_if = "Option::is_none")]
    pub estimated_seconds: Option<i64>,
    /// Both of these, as text.
    #[serde(skip)]
    pub timing: Vec<String>,
    /// What the upgrade may wait for.
    pub notes: Vec<String>,
    /// The workloads that the drains interrupt.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub interruptions: BTreeMap<Interruption, BTreeSet<String>>,
    /// Why the Kubernetes API is interrupted, if it is.
    #[serde(rename = "apiInterruption", skip_serializing_if = "Option::is_none")]
    pub api_interruption: Option<ApiInterruption>,
}

/// Whether `wait` is for a loss or a failing health check.
pub fn is_failure(wait: &Obstacle) -> bool {
    use ichor_api::reason::Reason::{HealthCheckFailed, HealthCheckForbidden, NotRecovered};
    matches!(
        wait.reason,
        NotRecovered | HealthCheckFailed | HealthCheckForbidden
    )
}

/// Why an upgrade interrupts the Kubernetes API.
#[derive(Clone, Copy, Debug, Serialize)]
pub enum ApiInterruption {
    /// The cluster has one control plane.
    SoleControlPlane,
    /// `spec.rollout.moveVirtualIP` is false.
    HandoverDisabled,
    /// Ichor cannot move the cluster's virtual IP.
    HandoverUnsupported,
}

/// The plan, and what it leaves out. An agent without `os:admin` cannot see a machine's installer,
/// which the planner would take for a reason to install it.
fn known_plan(cluster: &TalosCluster, machines: &[TalosMachine]) -> (Plan, Option<String>) {
    // Just after `init`, the cluster's status does not have the roles yet.
    let is_unread = |m: &TalosMachine| may_be_member(m) && m.installer_facts().is_none();
    let is_early = cluster.is_observed() && machines.iter().any(is_unread);
    let cause = ichor_rules::mode::unknown_effect(cluster)
        .or(is_early.then_some("the agent has not read them"));
    if let Some(cause) = cause.filter(|_| !cluster.installers().is_empty()) {
        let mut versions = cluster.clone();
        if let Some(upgrades) = &mut versions.spec.upgrades {
            upgrades.installers.clear();
        }
        let plan = ichor_upgrade::plan(&versions, machines);
        if plan.is_up_to_date() {
            let subject = format!("whether the machines run their installers, because {cause}");
            return (plan, Some(subject));
        }
    }
    (ichor_upgrade::plan(cluster, machines), None)
}

impl Preview {
    /// Plans the upgrade. `here` holds the flags for suggested commands.
    pub fn new(cluster: &TalosCluster, machines: &[TalosMachine], here: &str) -> Self {
        let (plan, not_checked) = known_plan(cluster, machines);
        let mut hold = current_hold(cluster);
        let partial = hold.and_then(|hold| without_skipped(cluster, machines, hold));
        let skipped = hold.take_if(|_| partial.is_some());
        let plan = partial.unwrap_or(plan);
        let members: Vec<_> = machines.iter().filter(|m| may_be_member(m)).collect();
        let (mut held_by, mut remarks) = (Vec::new(), Vec::new());
        if !plan.hops.is_empty() {
            held_by = holds(cluster, hold, &members, &plan, here);
            remarks = notes(cluster, &members, &plan);
        }
        remarks.extend(skipped.map(|hold| {
            format!(
                "These machines are left out, because an upgrade skipped them: {}.",
                abridged(&hold.machines, SHOWN)
            )
        }));
        Self {
            cluster: name_of(&cluster.metadata).to_owned(),
            reboots: plan.reboots(),
            extensions: ichor_upgrade::extensions::request(cluster, members.iter().copied()),
            plan,
            not_checked,
            holds: held_by,
            notes: remarks,
            ..Self::default()
        }
    }

    pub(crate) fn add_wait(&mut self, wait: &Wait) {
        if let Wait::Closed(closed) = wait {
            self.closed = Some(closed.clone());
        } else if wait.gate() == Gate::Pause && matches!(self.closed, Some(Closed::Paused(_))) {
            // The pause of the cluster also holds its operation.
            return;
        }
        self.waits.push(wait.into());
    }

    /// Adds the start, which follows from the waits, and the duration.
    pub fn add_timing(&mut self, cluster: &TalosCluster, pace: Pace, clock: Clock) {
        let is_independent = self.plan.talos_is_independent || self.plan.kubernetes_is_independent;
        let start;
        (self.starts_at, start) = match &self.closed {
            _ if cluster.is_observed() => (None, "after Observe mode ends".to_owned()),
            _ if self.is_blocked() && !(is_independent && self.holds.is_empty()) => {
                (None, "when the upgrade is no longer blocked".to_owned())
            }
            closed if self.waits.len() > closed.iter().len() => {
                (None, "when the upgrade no longer has to wait".to_owned())
            }
            Some(Closed::Until(next)) => {
                let at = Time(next.timestamp());
                let text = format!(
                    "{} ({}), in the next maintenance window",
                    next.strftime("%a %F %R %Q"),
                    clock.until(&at)
                );
                (Some(at), text)
            }
            Some(closed) => (None, opening(closed, clock)),
            None => (Some(Time(clock.now)), "now".to_owned()),
        };
        self.timing.push(format!("Start:     {start}"));
        let each = self.plan.hops.iter().map(|hop| {
            pace.seconds(hop.component, hop.machines.len())
                .ok_or(hop.component)
        });
        let known = each.clone().flatten().reduce(i64::saturating_add);
        let unknown = each.clone().find_map(Result::err);
        self.estimated_seconds = known.filter(|_| unknown.is_none());
        let without = unknown
            .map(|component| format!(" without {component}"))
            .unwrap_or_default();
        self.timing.extend(known.map(|seconds| {
            format!(
                "Duration:  {}{without}, estimated from this cluster's earlier upgrades",
                about(seconds)
            )
        }));
    }

    /// Checks the version skew of the Nodes that have no TalosMachine, if the `nodes` are known.
    pub fn add_foreign_nodes(&mut self, nodes: Option<&[NodeSummary]>, machines: &[TalosMachine]) {
        let Some(nodes) = nodes else {
            return self.notes.push("The Nodes could not be listed, so only the agent checks those without a TalosMachine.".to_owned());
        };
        let mut names = Vec::new();
        for node in foreign(nodes, machines) {
            let kubelet = node.kubelet.parse().ok();
            let blocker =
                kubelet.and_then(|kubelet| self.plan.check_kubelet(&node.name, &kubelet).err());
            self.plan.blockers.extend(blocker);
            names.push(format!("{} ({})", node.name, node.kubelet));
        }
        if !names.is_empty() {
            self.notes.push(format!(
                "These Nodes have no TalosMachine, and keep their kubelet: {}.",
                abridged(&names, SHOWN)
            ));
        }
    }

    /// Whether the upgrade cannot finish until somebody acts.
    pub fn is_blocked(&self) -> bool {
        !self.plan.blockers.is_empty() || !self.holds.is_empty()
    }
}

/// The hold on automatic upgrades, unless the targets of `cluster` end that hold.
fn current_hold(cluster: &TalosCluster) -> Option<&UpgradeHold> {
    cluster.upgrade_hold().filter(|hold| {
        let has_target = |c: &Component| hold.targets.contains(&cluster.target_id(*c));
        Component::ALL.iter().any(has_target)
    })
}

fn holds(
    cluster: &TalosCluster,
    hold: Option<&UpgradeHold>,
    members: &[&TalosMachine],
    plan: &Plan,
    here: &str,
) -> Vec<String> {
    let resume = ichor("resume", format_args!("tcl/{}", name_of(&cluster.metadata)));
    let causes = [
        cluster.restore_hold().map(|_| cluster.restore_cause()),
        cluster
            .holds_upgrade_after_migration()
            .then_some(HOLD_CAUSE),
        hold.map(|hold| hold.message.as_str()),
    ];
    let mut holds: Vec<_> = causes
        .iter()
        .flatten()
        .map(|cause| {
            format!("Automatic upgrades are held, because {cause}. To continue: {resume}{here}")
        })
        .collect();
    if hold.is_some_and(|hold| hold.continues) {
        holds.push("The upgrades of other machines continue without skipped workers, within the kubelet's version skew".to_owned());
    }
    let control_planes = names_of(members.iter().copied().filter(|m| m.is_control_plane()));
    let upgraded = plan.hops.iter().flat_map(|hop| &hop.machines);
    let is_upgraded = |name: &str| upgraded.clone().any(|m| m.name == name);
    holds.extend(downtime_hold(cluster, &control_planes, is_upgraded));
    holds
}

/// Why automatic work that `stops` the API server of some of the `control_planes` cannot start.
pub fn downtime_hold(
    cluster: &TalosCluster,
    control_planes: &[&str],
    stops: impl Fn(&str) -> bool,
) -> Option<String> {
    let [only] = control_planes else { return None };
    (!cluster.rollout().allow_downtime && stops(only)).then(|| {
        format!("{only} is the only control plane, so the Kubernetes API would be down. To allow that, set spec.rollout.allowDowntime")
    })
}

fn notes(cluster: &TalosCluster, members: &[&TalosMachine], plan: &Plan) -> Vec<String> {
    let rollout = cluster.rollout();
    let unready = members.iter().filter(|m| !m.is(READY) && !is_off(m));
    let unready = names_of(unready.copied());
    let waits = format!(
        "The upgrade waits for machines that are not ready: {}.",
        abridged(&unready, SHOWN)
    );
    let has_kubernetes = plan
        .hops
        .iter()
        .any(|hop| hop.component == Component::Kubernetes);
    let ignoring = members.iter().filter(|m| {
        m.installer_facts()
            .is_some_and(|facts| facts.ignores_schematic_kernel_args)
            && cluster.installer_for(m).is_some()
    });
    let ignoring = names_of(ignoring.copied());
    let ignores = format!(
        "Warning: kernel arguments from the schematics in spec.upgrades.installers have no effect on {}. To apply them, set machine.install.grubUseUKICmdline to true first.",
        abridged(&ignoring, SHOWN)
    );
    let notes = [
        (!ignoring.is_empty() && plan.reboots() > 0, ignores.as_str()),
        (!unready.is_empty(), waits.as_str()),
        (
            !rollout.windows.is_empty(),
            "Machines start only within a maintenance window.",
        ),
        (
            true,
            "Before each step, the agent checks that its images can be pulled.",
        ),
        (
            has_kubernetes && untested::hop(plan, Component::Kubernetes).is_none(),
            "It also checks for Kubernetes APIs and flags that the new version removes.",
        ),
        (
            !rollout.health_checks.is_empty(),
            "Machines start only while the health checks pass.",
        ),
    ];
    let patched = members.iter().flat_map(|m| on_record(m)).cloned();
    let unchecked = untested::unchecked(plan, patched).into_iter();
    let notes = notes.iter().filter(|(applies, _)| *applies);
    unchecked
        .map(|subject| format!("Not checked: {subject}."))
        .chain(exceptions(cluster, members, plan))
        .chain(notes.map(|(_, note)| (*note).to_owned()))
        .collect()
}

/// Describes the workers that do not follow the other machines.
fn exceptions(cluster: &TalosCluster, members: &[&TalosMachine], plan: &Plan) -> Vec<String> {
    let blocked = plan.blocked_workers.iter().take(SHOWN);
    let mut notes: Vec<_> = blocked
        .map(|blocker| format!("Warning: {blocker}"))
        .collect();
    notes.extend(
        ichor_upgrade::list_pins(cluster, members).map(|pins| format!("Talos pins: {pins}.")),
    );
    let last = plan
        .hops
        .iter()
        .rfind(|hop| hop.component == Component::Kubernetes);
    let mut keeping = members.to_vec();
    keeping.retain(|m| last.is_some_and(|hop| keeps_kubelet(cluster, m, &hop.to)));
    if !keeping.is_empty() {
        notes.push(format!(
            "These workers keep an older kubelet, because their Talos supports no newer one: {}.",
            abridged(&names_of(keeping), SHOWN)
        ));
    }
    notes
}

/// When automatic work may start again.
pub fn opening(closed: &Closed, clock: Clock) -> String {
    match closed {
        Closed::Paused(_) => "after spec.rollout.paused is unset".to_owned(),
        Closed::Invalid(..) => "after the maintenance windows are corrected".to_owned(),
        Closed::Until(next)
            if clock.absolute
                || next.timestamp().duration_since(clock.now).as_hours() >= 7 * 24 =>
        {
            next.strftime("%a %F %R %Q").to_string()
        }
        Closed::Until(next) => format!(
            "{} ({})",
            next.strftime("%a %R %Q"),
            clock.until(&Time(next.timestamp()))
        ),
    }
}

/// Plans the upgrade of `cluster`, which may differ from the stored one.
pub async fn preview(
    session: &Session,
    cluster: &TalosCluster,
    factories: Factories<'_>,
) -> Result<Preview, Error> {
    let name = name_of(&cluster.metadata);
    let machines = resources::machines(session, Some(&session.namespace), Some(name)).await?;
    let here = session.here();
    let mut preview = Preview::new(cluster, &machines, &here);
    let checked = availability::check(&mut preview.plan, cluster, &machines, factories, &here);
    let unchecked = Box::pin(checked).await;
    preview.notes.extend(unchecked);
    let checked = differences::check(&mut preview.plan, cluster, &machines, factories);
    let differences = Box::pin(checked).await;
    preview.notes.extend(differences);
    if preview.plan.hops.is_empty() {
        Box::pin(clients::describe(session, &mut preview, cluster, &machines)).await;
        return Ok(preview);
    }
    let (snapshot, past, ()) = tokio::join!(
        Box::pin(Snapshot::for_upgrade(session, cluster)),
        resources::history(session, name),
        Box::pin(clients::describe(session, &mut preview, cluster, &machines)),
    );
    let mut hops = preview.plan.hops.iter();
    if hops.any(|hop| hop.component == Component::Kubernetes) {
        let nodes = match &snapshot {
            Ok(snapshot) => snapshot.nodes(session).await.map(<[_]>::to_vec),
            Err(_) => super::nodes::read(session, Some(cluster)).await,
        };
        preview.add_foreign_nodes(nodes.as_deref(), &machines);
    }
    let checked = obstacles::check(session, &mut preview, cluster, snapshot, past);
    Box::pin(checked).await;
    Ok(preview)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::{cluster, control_plane};

    #[test]
    fn an_installer_that_an_observing_agent_has_not_read_is_not_checked() {
        let mut machine = control_plane("cp-1");
        let status = machine.status.get_or_insert_default();
        status.talos_version = Some("v1.14.1".to_owned());
        status.kubernetes_version = Some("v1.36.3".to_owned());
        status.api_server_version = Some("v1.36.3".to_owned());
        let mut cluster = cluster(&["cp-1"]);
        cluster.spec.talos.version = Some("v1.14.1".to_owned());
        let entry = json!({"target": {"role": "controlplane"}, "repository": "own.example/talos"});
        cluster.spec.upgrades = serde_json::from_value(json!({"installers": [entry]})).unwrap();
        for (mode, is_listed) in [("Observe", true), ("Manage", false)] {
            cluster.spec.mode = serde_json::from_value(json!(mode)).unwrap();
            let preview = Preview::new(&cluster, std::slice::from_ref(&machine), "");
            assert_eq!(preview.not_checked.is_some(), is_listed, "{preview:?}");
            assert_eq!(preview.plan.is_up_to_date(), is_listed, "{preview:?}");
        }
    }
}
