//! Orders the hops from the running versions to the targets.

use ichor_api::obstacle::Obstacle;
use ichor_api::reason::Reason;
use ichor_api::upgrade::{Component, UpgradeHold, UpgradeOutcome};
use ichor_api::{TalosCluster, TalosMachine};
use ichor_rollout::{Change, Kind};
use ichor_rules::availability::is_off;
use serde::Serialize;

use crate::checks::{check_backup, check_change, check_kubelet, check_kubernetes, check_machine};
use crate::route::{self, Route, keeps_kubelet};
use crate::running::{self, name};
use crate::{Difference, Version, compatibility, etcd, extensions, installer, obstacle};
use ichor_rules::membership::may_be_member;

/// The work that brings a cluster to its targets. Nothing starts while it has a blocker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Plan {
    /// The machines that first reboot to apply the configuration that Ichor has staged.
    pub staged_reboots: Vec<String>,
    /// The upgrades, in order.
    pub hops: Vec<Hop>,
    /// What prevents the upgrade.
    pub blockers: Vec<Obstacle>,
    /// What prevents the upgrade of single workers. The other machines continue. Once they have
    /// finished, these are the `blockers`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub blocked_workers: Vec<Obstacle>,
    /// Whether the first hop is a Talos patch release that can run, because only a later hop is blocked.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub talos_is_independent: bool,
    /// Whether the first hop is a Kubernetes patch release that can run, because only Talos is blocked.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub kubernetes_is_independent: bool,
    /// The workers that are upgraded only when they are powered on again.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub powered_off: Vec<String>,
}

/// One upgrade of one component, which becomes one TalosOperation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Hop {
    /// The software that changes.
    pub component: Component,
    /// The lowest version before the hop.
    pub from: Version,
    /// The version after the hop.
    pub to: Version,
    /// Whether the hop waits for verified backups.
    pub backup: bool,
    /// When and why the hop becomes irreversible.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub point_of_no_return: Option<String>,
    /// The machines that change, control planes first.
    pub machines: Vec<PlannedMachine>,
}

impl Hop {
    /// The hop as the rollout's rules see it.
    pub fn change(&self, cluster: &TalosCluster) -> Change {
        let kind = match self.component {
            Component::Talos => {
                let id = cluster.target_id(Component::Talos);
                Kind::Talos(cluster.release_id(&id, Some(&self.to.to_string())))
            }
            Component::Kubernetes => Kind::Kubernetes(self.to.to_string()),
        };
        Change::new(kind, true)
    }
}

/// One machine in a hop.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PlannedMachine {
    /// The name of the TalosMachine.
    pub name: String,
    /// Its version before the hop.
    pub from: Version,
    /// Its installer, in a Talos hop.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// How that installer differs from the one in the machine configuration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub configured: Option<Difference>,
}

impl Plan {
    /// Whether every machine is known to run its targets.
    pub fn is_up_to_date(&self) -> bool {
        self.hops.is_empty() && self.blockers.is_empty()
    }

    /// The hops that upgrade `component`, in order.
    pub fn hops_of(&self, component: Component) -> impl Iterator<Item = &Hop> {
        let hops = self.hops.iter();
        hops.filter(move |hop| hop.component == component)
    }

    /// The total number of reboots. Kubernetes upgrades need none.
    pub fn reboots(&self) -> usize {
        let talos = self.hops_of(Component::Talos);
        self.staged_reboots.len() + talos.map(|hop| hop.machines.len()).sum::<usize>()
    }

    /// Whether every hop supports the `kubelet` of a Node that the plan does not upgrade.
    pub fn check_kubelet(&self, node: &str, kubelet: &Version) -> Result<(), Obstacle> {
        let mut hops = self.hops_of(Component::Kubernetes);
        hops.try_for_each(|hop| check_kubelet(node, kubelet, &hop.from, &hop.to))
    }

    fn require<T>(&mut self, result: Result<T, Obstacle>) -> Option<T> {
        match result {
            Ok(value) => return Some(value),
            Err(blocker) if !self.blockers.contains(&blocker) => self.blockers.push(blocker),
            Err(_) => {}
        }
        None
    }
}

/// A machine, with the versions that it has after the hops planned so far.
struct Member<'m> {
    machine: &'m TalosMachine,
    talos: Version,
    /// The lowest and the highest version among its components.
    kubernetes: (Version, Version),
    /// The Talos versions that it has yet to install.
    route: Route,
}

impl Member<'_> {
    fn allows_talos(&self, to: &Version) -> Result<(), Obstacle> {
        let (lowest, highest) = (self.kubernetes.0.minor(), self.kubernetes.1.minor());
        check_change((self.talos.minor(), lowest), (to.minor(), lowest))?;
        check_change((self.talos.minor(), highest), (to.minor(), highest))
    }
}

struct Planner<'a> {
    cluster: &'a TalosCluster,
    members: Vec<Member<'a>>,
    plan: Plan,
}

/// Plans the upgrade of `cluster`, whose TalosMachines are `machines`. Talos goes first, unless its
/// next version does not support the running Kubernetes. No version is ever lowered.
pub fn plan<'a>(
    cluster: &'a TalosCluster,
    machines: impl IntoIterator<Item = &'a TalosMachine>,
) -> Plan {
    let machines: Vec<_> = machines.into_iter().collect();
    let mut plan = plan_in_order(cluster, &machines);
    if let Some(alone) = independent_kubernetes(cluster, &machines, &plan) {
        plan.staged_reboots = alone.staged_reboots;
        plan.hops.retain(|hop| hop.component == Component::Talos);
        plan.hops.splice(..0, alone.hops);
        plan.kubernetes_is_independent = true;
    }
    plan
}

/// The plan for the other machines, if `hold` is only about skipped workers whose versions allow that.
pub fn without_skipped<'a>(
    cluster: &'a TalosCluster,
    machines: &'a [TalosMachine],
    hold: &UpgradeHold,
) -> Option<Plan> {
    let members = machines.iter().filter(|m| may_be_member(m));
    let (skipped, others): (Vec<_>, Vec<_>) =
        members.partition(|m| hold.machines.iter().any(|held| held == name(m)));
    if !hold.continues || skipped.is_empty() {
        return None;
    }
    let plan = plan(cluster, others);
    let hop = plan.hops.first()?;
    let may_stay_behind = |m: &&TalosMachine| {
        let kubelet = running::version(m, Component::Kubernetes);
        let is_supported = hop.component == Component::Talos
            || kubelet.is_some_and(|v| crate::is_within_skew(&v, &hop.to));
        !m.is_control_plane() && is_supported
    };
    (skipped.iter().all(may_stay_behind) && plan.blockers.is_empty()).then_some(plan)
}

/// The plan of a Kubernetes patch release that only the Talos target blocks.
fn independent_kubernetes(
    cluster: &TalosCluster,
    machines: &[&TalosMachine],
    plan: &Plan,
) -> Option<Plan> {
    // These also appear briefly during a Talos upgrade or a rollback, which must finish first.
    let is_passing = |blocker: &Obstacle| {
        matches!(
            blocker.reason,
            Reason::MachineUnknown
                | Reason::ConfigurationStaged
                | Reason::UpgradeWaiting
                | Reason::Downgrade
                | Reason::ObserveMode
        )
    };
    if plan.blockers.is_empty() || plan.blockers.iter().any(is_passing) {
        return None;
    }
    let mut without_talos = cluster.clone();
    without_talos.spec.talos.version.take()?;
    let alone = plan_in_order(&without_talos, machines);
    let [hop] = &alone.hops[..] else { return None };
    let is_patch = hop.component == Component::Kubernetes && hop.from.minor() == hop.to.minor();
    (is_patch && alone.blockers.is_empty()).then_some(alone)
}

fn plan_in_order(cluster: &TalosCluster, machines: &[&TalosMachine]) -> Plan {
    let mut plan = Plan::default();
    if !cluster.manages_versions() {
        return plan;
    }
    let (off, mut machines): (Vec<_>, Vec<_>) = machines
        .iter()
        .copied()
        .filter(|m| may_be_member(m))
        .partition(|m| is_off(m));
    plan.powered_off = off.iter().map(|m| name(m).to_owned()).collect();
    Change::new(Kind::Talos(String::new()), true).sort(&mut machines, Some(cluster), &[]);
    if !machines.iter().any(|m| m.is_control_plane()) {
        plan.blockers.push(obstacle(
            Reason::MachineUnknown,
            "no running control plane is approved. To list the machines: kubectl ichor status",
        ));
    }
    for machine in &machines {
        plan.require(extensions::check(cluster, machine, &machines));
    }
    let members = machines.iter().filter_map(|&machine| {
        Some(Member {
            machine,
            talos: plan.require(running::talos(machine))?,
            kubernetes: plan.require(running::kubernetes(machine))?,
            route: Route::new(),
        })
    });
    let mut planner = Planner {
        cluster,
        members: members.collect(),
        plan,
    };
    let (talos, kubernetes) = (planner.find_talos_routes(), planner.kubernetes_route());
    // An unusable Kubernetes target is reported last, because the Talos hops may not depend on it.
    let (kubernetes, mut unusable) = match kubernetes {
        Ok(route) => (route, None),
        Err(blocker) => (Route::new(), Some(blocker)),
    };
    if planner.plan.require(talos).is_some() {
        let ordered = planner.order(kubernetes);
        unusable = unusable.or(ordered.err());
    }
    let mut plan = planner.plan;
    for machine in off {
        if let Ok((kubelet, _)) = running::kubernetes(machine)
            && let Err(blocker) = plan.check_kubelet(name(machine), &kubelet)
        {
            let message = format!("{blocker}. Ichor upgrades the Node when you power it on");
            unusable.get_or_insert(obstacle(blocker.reason, message));
        }
    }
    let is_unknown = |blocker: &Obstacle| blocker.reason == Reason::MachineUnknown;
    if let Some(cause) = ichor_rules::mode::unknown_effect(cluster)
        && plan.blockers.iter().any(is_unknown)
    {
        plan.blockers.retain(|blocker| !is_unknown(blocker));
        let message = format!("whether the machines can be upgraded is unknown, because {cause}");
        plan.blockers.push(obstacle(Reason::ObserveMode, message));
    }
    let Some(first) = plan.hops.first() else {
        plan.blockers.append(&mut plan.blocked_workers);
        plan.blockers.extend(unusable);
        return plan;
    };
    if first.component == Component::Kubernetes {
        let included = (machines.iter().copied()).filter(|m| !keeps_kubelet(cluster, m, &first.to));
        let checked = check_kubernetes(included, &first.to);
        plan.require(checked);
    }
    if plan.hops.iter().any(|hop| hop.backup) {
        plan.require(check_backup(cluster));
    }
    plan.talos_is_independent = plan.blockers.is_empty()
        && plan.hops[0].component == Component::Talos
        && unusable.as_ref().is_some_and(|blocker| {
            matches!(
                blocker.reason,
                Reason::UnsupportedPair | Reason::UnknownVersion | Reason::MinorSkipped
            )
        })
        && plan.hops[0].from.minor() == plan.hops[0].to.minor();
    plan.blockers.extend(unusable);
    // As in any reboot for configuration, workers go first.
    machines.retain(|m| running::has_own_staged(m));
    machines.sort_by_key(|m| m.is_control_plane());
    plan.staged_reboots = machines.iter().map(|m| name(m).to_owned()).collect();
    plan
}

impl Planner<'_> {
    /// Gives each member its route. A worker without one blocks only itself.
    fn find_talos_routes(&mut self) -> Result<(), Obstacle> {
        let mut failed = Vec::new();
        for member in &mut self.members {
            match route::talos(self.cluster, member.machine) {
                Ok(route) => member.route = route,
                Err(blocker) => failed.push((member.machine, &member.talos, blocker)),
            }
        }
        if failed.iter().any(|(m, ..)| m.is_control_plane()) {
            // The machine that is farthest from the target shows the whole correction.
            failed.retain(|(m, ..)| self.cluster.pinned_version(m).is_none());
            let ahead = failed
                .iter()
                .rev()
                .filter(|f| f.2.reason == Reason::Downgrade);
            let farthest = (ahead.max_by_key(|f| f.1)).or(failed.iter().min_by_key(|f| f.1));
            return farthest.map_or(Ok(()), |(.., blocker)| Err(blocker.clone()));
        }
        let each = failed.into_iter().map(|(machine, _, blocker)| {
            if blocker.reason == Reason::Downgrade {
                return blocker;
            }
            let message = format!("{} is not upgraded: {blocker}", name(machine));
            obstacle(blocker.reason, message)
        });
        self.plan.blocked_workers = each.collect();
        Ok(())
    }

    fn kubernetes_route(&self) -> Result<Route, Obstacle> {
        let (cluster, component) = (self.cluster, Component::Kubernetes);
        let Some(target) = cluster.target_version(component) else {
            return Ok(Route::new());
        };
        let target: Version = target.parse()?;
        if let Some(newest) = self.members.iter().rev().max_by_key(|m| &m.kubernetes.1)
            && newest.kubernetes.1 > target
        {
            let running = (newest.machine, &newest.kubernetes.1);
            return Err(route::ahead(cluster, component, running, &target));
        }
        let members = self.members.iter();
        let following = (members.clone()).filter(|m| !keeps_kubelet(cluster, m.machine, &target));
        let control_planes = members.filter(|m| m.machine.is_control_plane());
        let (Some(lowest), Some(reached)) = (
            following.map(|m| &m.kubernetes.0).min(),
            control_planes.map(|m| &m.kubernetes.1).max(),
        ) else {
            return Ok(Route::new());
        };
        let is_unfinished = self.is_unfinished(reached);
        if *lowest == target && !is_unfinished {
            return Ok(Route::new());
        }
        let mut route = route::stops(cluster, component, reached, &target)?;
        // A stop within the current minor version must not lower a kubelet that is ahead.
        route.retain(|stop| {
            stop.minor() > reached.minor() || self.members.iter().all(|m| m.kubernetes.1 <= *stop)
        });
        // Every machine completes one minor version before any starts the next.
        if (is_unfinished || lowest.minor() < reached.minor())
            && route
                .front()
                .is_some_and(|next| next.minor() > reached.minor())
        {
            route.push_front(reached.clone());
        }
        Ok(route)
    }

    /// The manifests follow the last kubelet, so the versions alone do not show that a hop is complete.
    fn is_unfinished(&self, version: &Version) -> bool {
        let mut history = self.cluster.upgrade_history().iter();
        let last = history.rfind(|record| {
            record.component == Component::Kubernetes
                && running::parse(record.to.as_deref()).as_ref() == Some(version)
        });
        last.is_some_and(|record| record.outcome != Some(UpgradeOutcome::Complete))
    }

    fn order(&mut self, mut kubernetes: Route) -> Result<(), Obstacle> {
        loop {
            let next = self.members.iter().filter_map(|m| m.route.front()).min();
            let mut installing = (self.members.iter()).filter(|m| m.route.front() == next);
            let allowed = next.map_or(Ok(()), |to| installing.try_for_each(|m| m.allows_talos(to)));
            if let Some(to) = next.filter(|_| allowed.is_ok()) {
                self.add_talos(to.clone());
            } else if let Some(to) = kubernetes.pop_front() {
                self.allows_kubernetes(&to)?;
                self.add_kubernetes(to);
            } else {
                return allowed;
            }
        }
    }

    fn allows_kubernetes(&self, to: &Version) -> Result<(), Obstacle> {
        let control_planes = self.members.iter().filter(|m| m.machine.is_control_plane());
        let from = control_planes.map(|m| &m.kubernetes.0).min().unwrap_or(to);
        self.members.iter().try_for_each(|member| {
            let (talos, kubelet) = (member.talos.minor(), &member.kubernetes.0);
            if !keeps_kubelet(self.cluster, member.machine, to) {
                return check_change((talos, kubelet.minor()), (talos, to.minor()));
            }
            check_kubelet(name(member.machine), kubelet, from, to).map_err(|blocker| {
                let message = format!("{blocker}. Its Talos {talos} supports no newer kubelet");
                obstacle(blocker.reason, message)
            })
        })
    }

    fn add_talos(&mut self, to: Version) {
        let (mut machines, mut point_of_no_return) = (Vec::new(), None);
        for member in &mut self.members {
            if member.route.pop_front_if(|next| *next == to).is_none() {
                continue;
            }
            let (cluster, machine, plan) = (self.cluster, member.machine, &mut self.plan);
            let image = plan.require(installer(cluster, machine, &to));
            if let Some(image) = &image {
                plan.require(check_machine(machine, image));
                plan.require(crate::check_planned(cluster, machine, image));
            }
            plan.require(etcd::check(machine, &member.talos, &to));
            let (from, is_member) = (member.talos.minor(), machine.is_control_plane());
            match (compatibility::etcd(from), compatibility::etcd(to.minor())) {
                (Some(old), Some(new)) if is_member && old < new => {
                    point_of_no_return = Some(format!(
                        "when the last control plane boots, etcd converts its data to {new}, which Talos {from} cannot read"
                    ));
                }
                (_, None) if is_member && from < to.minor() => {
                    point_of_no_return = Some("when the last control plane boots, a newer etcd may convert its data, which prevents a rollback".to_owned());
                }
                _ => {}
            }
            machines.push(PlannedMachine {
                name: name(member.machine).to_owned(),
                from: std::mem::replace(&mut member.talos, to.clone()),
                configured: image.as_ref().and_then(|image| image.difference(machine)),
                image: image.map(|installer| installer.image),
            });
        }
        self.add(Component::Talos, to, machines, point_of_no_return);
    }

    fn add_kubernetes(&mut self, to: Version) {
        let is_new_minor = self
            .members
            .iter()
            .all(|m| !m.machine.is_control_plane() || m.kubernetes.1.minor() < to.minor());
        let point_of_no_return = is_new_minor.then(|| {
            format!("when the first API server runs {}, it may store data that older versions cannot read", to.minor())
        });
        let machines = self
            .members
            .iter_mut()
            .filter(|m| m.kubernetes.0 < to && !keeps_kubelet(self.cluster, m.machine, &to))
            .map(|member| PlannedMachine {
                name: name(member.machine).to_owned(),
                from: std::mem::replace(&mut member.kubernetes, (to.clone(), to.clone())).0,
                image: None,
                configured: None,
            });
        let machines = machines.collect();
        self.add(Component::Kubernetes, to, machines, point_of_no_return);
    }

    fn add(
        &mut self,
        component: Component,
        to: Version,
        machines: Vec<PlannedMachine>,
        point_of_no_return: Option<String>,
    ) {
        let lowest = machines.iter().map(|m| &m.from).min();
        let from = lowest.unwrap_or(&to).clone();
        let backup = from.minor() < to.minor() && self.cluster.requires_upgrade_backup();
        self.plan.hops.push(Hop {
            component,
            from,
            to,
            backup,
            point_of_no_return,
            machines,
        });
    }
}
