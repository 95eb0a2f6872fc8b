//! Orders the hops from the running versions to the targets.

use std::collections::{BTreeSet, VecDeque};

use ichor_api::conditions::UpgradeReason as Reason;
use ichor_api::upgrade::{Component, UpgradeOutcome};
use ichor_api::{TalosCluster, TalosMachine};
use ichor_rollout::{Change, Kind};
use ichor_rules::availability::is_off;
use serde::Serialize;

use crate::checks::{check_backup, check_kubernetes, check_machine, check_range, requires_backup};
use crate::compatibility::{Range, release, releases};
use crate::running::{self, name};
use crate::{Blocker, Minor, Version, etcd, extensions, installer, needs_install, undo, untested};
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
    pub blockers: Vec<Blocker>,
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
            Component::Talos => Kind::Talos(cluster.target_id(Component::Talos)),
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
}

impl Plan {
    /// Whether every machine is known to run its targets.
    pub fn is_up_to_date(&self) -> bool {
        self.hops.is_empty() && self.blockers.is_empty()
    }

    /// The total number of reboots. Kubernetes upgrades need none.
    pub fn reboots(&self) -> usize {
        let talos = self
            .hops
            .iter()
            .filter(|hop| hop.component == Component::Talos);
        self.staged_reboots.len() + talos.map(|hop| hop.machines.len()).sum::<usize>()
    }

    /// Whether every hop supports the `kubelet` of a Node that the plan does not upgrade.
    pub fn check_kubelet(&self, node: &str, kubelet: &Version) -> Result<(), Blocker> {
        let mut hops = self
            .hops
            .iter()
            .filter(|hop| hop.component == Component::Kubernetes);
        hops.try_for_each(|hop| crate::check_kubelet(node, kubelet, &hop.from, &hop.to))
    }

    fn require<T>(&mut self, result: Result<T, Blocker>) -> Option<T> {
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

/// The plan of a Kubernetes patch release that only the Talos target blocks.
fn independent_kubernetes(
    cluster: &TalosCluster,
    machines: &[&TalosMachine],
    plan: &Plan,
) -> Option<Plan> {
    // These also appear briefly during a Talos upgrade or a rollback, which must finish first.
    let is_passing = |blocker: &Blocker| {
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
        plan.blockers.push(Blocker::new(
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
        })
    });
    let mut planner = Planner {
        cluster,
        members: members.collect(),
        plan,
    };
    let (talos, kubernetes) = (planner.talos_route(), planner.kubernetes_route());
    // An unusable Kubernetes target is reported last, because the Talos hops may not depend on it.
    let (kubernetes, mut unusable) = match kubernetes {
        Ok(route) => (route, None),
        Err(blocker) => (VecDeque::new(), Some(blocker)),
    };
    if let Some(talos) = planner.plan.require(talos) {
        let ordered = planner.order(talos, kubernetes);
        unusable = unusable.or(ordered.err());
    }
    let mut plan = planner.plan;
    for machine in off {
        let checked = running::kubernetes(machine)
            .ok()
            .and_then(|(kubelet, _)| plan.check_kubelet(name(machine), &kubelet).err());
        unusable = unusable.or(checked.map(|blocker| {
            Blocker::new(
                blocker.reason,
                format!("{blocker}. Ichor upgrades the Node when you power it on"),
            )
        }));
    }
    let is_unknown = |blocker: &Blocker| blocker.reason == Reason::MachineUnknown;
    if let Some(cause) = ichor_rules::mode::unknown_effect(cluster)
        && plan.blockers.iter().any(is_unknown)
    {
        plan.blockers.retain(|blocker| !is_unknown(blocker));
        let message = format!("whether the machines can be upgraded is unknown, because {cause}");
        plan.blockers
            .push(Blocker::new(Reason::ObserveMode, message));
    }
    let Some(first) = plan.hops.first() else {
        plan.blockers.extend(unusable);
        return plan;
    };
    if first.component == Component::Kubernetes {
        let checked = check_kubernetes(machines.iter().copied(), &first.to);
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
                Reason::UnsupportedPair | Reason::UnknownVersion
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
    /// The component's target, unless a machine is ahead of it.
    fn target(&self, component: Component) -> Result<Option<Version>, Blocker> {
        let Some(target) = self.cluster.target_version(component) else {
            return Ok(None);
        };
        let target: Version = target.parse()?;
        let versions = self.members.iter().rev().map(|m| match component {
            Component::Talos => (m.machine, &m.talos),
            Component::Kubernetes => (m.machine, &m.kubernetes.1),
        });
        match versions.max_by_key(|(_, version)| *version) {
            Some((machine, newest)) if *newest > target => {
                let undo = undo::command(self.cluster, component, (machine, newest), &target)
                    .map(|command| format!(", or undo that upgrade: {command}"))
                    .unwrap_or_default();
                Err(Blocker::new(
                    Reason::Downgrade,
                    format!(
                        "{} runs {component} {newest}, which is newer than {target}, and Ichor never downgrades automatically. Set spec.{}.version to {newest}{undo}",
                        name(machine),
                        component.key()
                    ),
                ))
            }
            _ => Ok(Some(target)),
        }
    }

    /// The entries of `via` after `from`, then `target`.
    fn route(
        &self,
        component: Component,
        from: &Version,
        target: &Version,
    ) -> Result<VecDeque<Version>, Blocker> {
        let via = self
            .cluster
            .via(component)
            .iter()
            .map(|text| text.parse::<Version>());
        let mut stops = via.collect::<Result<BTreeSet<_>, _>>()?;
        stops.retain(|stop| from < stop && stop < target);
        stops.insert(target.clone());
        let missing: Vec<String> = (from.minor().next().1..target.minor().1)
            .map(|number| Minor(target.minor().0, number))
            .filter(|minor| stops.iter().all(|stop| stop.minor() != *minor))
            .map(|minor| format!("v{minor}.PATCH"))
            .collect();
        if missing.is_empty() {
            return Ok(stops.into_iter().collect());
        }
        Err(Blocker::new(
            Reason::MinorSkipped,
            format!(
                "{component} cannot skip a minor version between {from} and {target}. Add the latest patch release of each to spec.upgrades.via.{}: [{}]",
                component.key(),
                missing.join(", ")
            ),
        ))
    }

    fn talos_route(&self) -> Result<VecDeque<Version>, Blocker> {
        let target = self.target(Component::Talos)?;
        let outdated = self.members.iter().filter(|m| {
            needs_install(self.cluster, m.machine, target.as_ref().unwrap_or(&m.talos))
        });
        let versions: BTreeSet<Version> = outdated.map(|m| m.talos.clone()).collect();
        match (&target, versions.first()) {
            (Some(target), Some(lowest)) => {
                self.check_known(target)?;
                self.route(Component::Talos, lowest, target)
            }
            // Without a target, a new installer keeps each machine's version.
            _ => Ok(versions.into_iter().collect()),
        }
    }

    fn kubernetes_route(&self) -> Result<VecDeque<Version>, Blocker> {
        let control_planes = self.members.iter().filter(|m| m.machine.is_control_plane());
        let (Some(target), Some(lowest), Some(reached)) = (
            self.target(Component::Kubernetes)?,
            self.members.iter().map(|m| &m.kubernetes.0).min(),
            control_planes.map(|m| &m.kubernetes.1).max(),
        ) else {
            return Ok(VecDeque::new());
        };
        let is_unfinished = self.is_unfinished(reached);
        if *lowest == target && !is_unfinished {
            return Ok(VecDeque::new());
        }
        if lowest.minor() != target.minor()
            && untested::permitted(self.cluster)
                .is_none_or(|next| !next.kubernetes.contains(target.minor()))
            && !releases()
                .iter()
                .any(|r| r.kubernetes.contains(target.minor()))
        {
            return Err(untested::blocker(Component::Kubernetes, target.minor()));
        }
        let mut route = self.route(Component::Kubernetes, reached, &target)?;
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
                && record
                    .to
                    .as_deref()
                    .and_then(|to| to.parse::<Version>().ok())
                    .as_ref()
                    == Some(version)
        });
        last.is_some_and(|record| record.outcome != Some(UpgradeOutcome::Complete))
    }

    fn order(
        &mut self,
        mut talos: VecDeque<Version>,
        mut kubernetes: VecDeque<Version>,
    ) -> Result<(), Blocker> {
        loop {
            let allowed = talos.front().map_or(Ok(()), |to| self.allows_talos(to));
            if allowed.is_ok()
                && let Some(to) = talos.pop_front()
            {
                self.add_talos(to, talos.is_empty());
            } else if let Some(to) = kubernetes.pop_front() {
                for member in &self.members {
                    if member.kubernetes.0.minor() != to.minor() {
                        self.known_talos(&member.talos)?;
                    }
                    self.check_pair(member.talos.minor(), to.minor())?;
                }
                self.add_kubernetes(to);
            } else {
                return allowed;
            }
        }
    }

    /// The Kubernetes versions of a known or permitted Talos version.
    fn supported(&self, talos: Minor) -> Option<Range> {
        let next = untested::permitted(self.cluster).filter(|next| next.talos == talos);
        release(talos)
            .map(|r| r.kubernetes)
            .or(next.map(|next| next.kubernetes))
    }

    fn known_talos(&self, version: &Version) -> Result<(), Blocker> {
        self.supported(version.minor())
            .map(drop)
            .ok_or_else(|| untested::blocker(Component::Talos, version.minor()))
    }

    fn check_pair(&self, talos: Minor, kubernetes: Minor) -> Result<(), Blocker> {
        self.supported(talos)
            .map_or(Ok(()), |range| check_range(talos, range, kubernetes))
    }

    /// A patch release of the Talos version that every machine runs needs no compatibility data.
    fn check_known(&self, to: &Version) -> Result<(), Blocker> {
        if self.members.iter().all(|m| m.talos.minor() == to.minor()) {
            return Ok(());
        }
        self.known_talos(to)
    }

    fn allows_talos(&self, to: &Version) -> Result<(), Blocker> {
        self.check_known(to)?;
        self.members.iter().try_for_each(|member| {
            self.check_pair(to.minor(), member.kubernetes.0.minor())?;
            self.check_pair(to.minor(), member.kubernetes.1.minor())
        })
    }

    fn add_talos(&mut self, to: Version, is_last: bool) {
        let has_target = self.cluster.target_version(Component::Talos).is_some();
        let (mut machines, mut point_of_no_return) = (Vec::new(), None);
        for member in &mut self.members {
            let is_included = if has_target {
                is_last || member.talos < to
            } else {
                member.talos == to
            };
            if !is_included || !needs_install(self.cluster, member.machine, &to) {
                continue;
            }
            let image = self
                .plan
                .require(installer(self.cluster, member.machine, &to));
            if let Some(image) = &image {
                self.plan.require(check_machine(member.machine, image));
                self.plan
                    .require(crate::check_planned(self.cluster, member.machine, image));
            }
            self.plan
                .require(etcd::check(member.machine, &member.talos, &to));
            if member.machine.is_control_plane()
                && let (Some(old), Some(new)) = (release(member.talos.minor()), release(to.minor()))
                && old.etcd < new.etcd
            {
                point_of_no_return = Some(format!(
                    "when the last control plane boots, etcd converts its data to {}, which Talos {} cannot read",
                    new.etcd, old.talos
                ));
            } else if member.machine.is_control_plane()
                && member.talos.minor() < to.minor()
                && untested::includes(Component::Talos, to.minor())
            {
                point_of_no_return = Some("when the last control plane boots, a newer etcd may convert its data, which prevents a rollback".to_owned());
            }
            machines.push(PlannedMachine {
                name: name(member.machine).to_owned(),
                from: std::mem::replace(&mut member.talos, to.clone()),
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
            .filter(|m| m.kubernetes.0 < to)
            .map(|member| PlannedMachine {
                name: name(member.machine).to_owned(),
                from: std::mem::replace(&mut member.kubernetes, (to.clone(), to.clone())).0,
                image: None,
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
        let from = machines
            .iter()
            .map(|m| &m.from)
            .min()
            .unwrap_or(&to)
            .clone();
        let backup = from.minor() < to.minor() && requires_backup(self.cluster);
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
