//! The order in which a change reaches its machines.

use std::borrow::Borrow;

use ichor_api::rollout::natural_order;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_rules::drain::workloads::primaries;
use k8s_openapi::api::core::v1::Pod;

use crate::purpose::minor;
use crate::stored::{name_of, staged};
use crate::{Change, Kind, Machine};

/// The lowest rank goes first. Earlier fields decide before later ones.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    /// Any other machine would wait for the losses that an undo ends.
    is_no_undo: bool,
    /// Workers reboot first, and control planes get a version first.
    has_later_role: bool,
    /// The canary is a machine that the last release damaged, or on which the change is staged.
    is_no_canary: bool,
    /// A database primary, etcd's leadership and the virtual IP then move only once.
    primaries: usize,
    leads: bool,
}

impl Change {
    /// The part of the order that the gates depend on. A user's order yields only to an undo.
    pub fn rank(&self, machine: &Machine) -> Rank {
        let (damage, lost) = (machine.damage(), machine.lost_workloads());
        let (is_version, is_canary) = match self.kind {
            Kind::Talos(_) | Kind::Rollback => (
                true,
                damage.is_some_and(|r| r.talos_target.is_some())
                    || lost.is_some_and(|r| r.talos_target.is_some()),
            ),
            Kind::Kubernetes(_) => (true, damage.is_some() || lost.is_some()),
            Kind::Patch | Kind::Reboot | Kind::PendingReboot => (false, false),
        };
        Rank {
            is_no_undo: !self.undoes(machine),
            has_later_role: !self.named && machine.control_plane != is_version,
            is_no_canary: !self.named && !is_canary,
            ..Rank::default()
        }
    }

    /// Sorts the machines of `cluster`. `pods` include the database primaries, if those are known.
    pub fn sort<M: Borrow<TalosMachine>>(
        &self,
        machines: &mut [M],
        cluster: Option<&TalosCluster>,
        pods: &[Pod],
    ) {
        let leader = cluster.and_then(etcd_leader);
        if !self.named {
            machines.sort_by(|a, b| natural_order(name_of(a.borrow()), name_of(b.borrow())));
        }
        machines.sort_by_cached_key(|machine| {
            let machine: &TalosMachine = machine.borrow();
            let mut rank = self.rank(&Machine::reported(machine));
            let primaries = primaries(pods, machine);
            (rank.primaries, rank.leads) = match self.kind {
                _ if self.named => return rank,
                Kind::Kubernetes(_) => (0, machine.holds_virtual_ip()),
                Kind::Talos(_) | Kind::Rollback => (primaries, leader == Some(name_of(machine))),
                Kind::Patch | Kind::Reboot | Kind::PendingReboot => (primaries, false),
            };
            if let Kind::Kubernetes(target) = &self.kind {
                rank.is_no_canary &= !fails_on_newer_release(machine, target);
            }
            if self.automatic && self.kind == Kind::PendingReboot {
                rank.is_no_canary = !staged(machine).any(|own| !own.is_open());
            }
            rank
        });
    }
}

/// Whether a return to `target` may repair the control plane, for which all others would wait.
fn fails_on_newer_release(machine: &TalosMachine, target: &str) -> bool {
    let patch = |version: &str| version.rsplit('.').next()?.parse::<u32>().ok();
    // The controllers return together with the kubelet, after the API server.
    let mut running = (machine.status.iter()).flat_map(|status| {
        status
            .api_server_version
            .iter()
            .chain(&status.kubernetes_version)
    });
    machine.unready_control_plane().is_some()
        && running.any(|version| minor(version).eq(minor(target)) && patch(version) > patch(target))
}

fn etcd_leader(cluster: &TalosCluster) -> Option<&str> {
    let etcd = cluster.status.as_ref()?.etcd.as_ref()?;
    let leader = etcd.leader.as_ref()?;
    let member = etcd.members.iter().find(|m| m.name == *leader)?;
    member.machine.as_deref()
}
