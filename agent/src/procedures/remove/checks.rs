//! Evaluates the safety rules for a removal.

use ichor_api::{TalosCluster, TalosMachine, names};
use ichor_rules::Check;
use ichor_rules::belonging::duplicate_of;
use ichor_rules::count::{Basis, count};
use ichor_rules::deletion::{self, TargetHealth};
use ichor_rules::etcd::{LiveEtcd, Target, live_etcd, member_owners};
use ichor_rules::owners::member_id_of;
use ichor_rules::reader::{FreshMachines, ReadError};

use crate::cluster::etcd::{self, Observation};
use crate::cluster::last_worker;
use crate::cluster::owner::{self, duplicate_cluster};
use crate::runtime::context::Context;

pub(super) async fn checks(
    ctx: &Context,
    machine: &TalosMachine,
    machines: &FreshMachines,
    cluster: &TalosCluster,
    observation: Option<&Observation>,
    lock_held: bool,
) -> Result<Vec<Check>, ReadError> {
    let name = machine.metadata.name.as_deref().unwrap_or_default();
    if !machine.is_control_plane() {
        let waived = machine.is_past_leave()
            || machine.consents(names::ALLOW_LAST_WORKER)
            || machine
                .status
                .as_ref()
                .and_then(|s| s.removal.as_ref())
                .is_some_and(|r| r.last_worker_waived_by.is_some());
        let last = Box::pin(last_worker::check(ctx, cluster, machines, machine, waived)).await;
        let uid = machine.metadata.uid.as_deref().unwrap_or_default();
        let last = last_worker::or_queued(ctx, cluster, uid, last);
        return Ok(std::iter::once(last)
            .chain(duplicate_cluster(cluster))
            .collect());
    }
    let no_list = LiveEtcd::NoList {
        endpoints: vec![("Talos".into(), "the credentials cannot be used".into())],
        no_leader_for_long: false,
    };
    let (live, contested) = match observation {
        Some(observation) => (&observation.live, observation.contested.as_slice()),
        None => (&no_list, [].as_slice()),
    };
    let member_id = member_id_of(machine);
    let cluster_uid = cluster.metadata.uid.as_deref().unwrap_or_default();
    let unhealthy_long = match member_id {
        Some(id) => etcd::has_failed(ctx, cluster_uid, id).await,
        None => false,
    };
    let voters = match live {
        LiveEtcd::Listed(members) => Some(members.voting_machines()),
        LiveEtcd::NoList { .. } => None,
    };
    let counted = count(
        machines,
        name,
        Basis::UnderLock {
            voters: voters.as_ref(),
        },
    );
    let declared = cluster.spec.control_plane.count;
    let target = Target {
        machine: name,
        member_id,
        unhealthy_long,
    };
    let health = if unhealthy_long {
        TargetHealth::UnhealthyLong
    } else {
        TargetHealth::Healthy
    };
    let mut checks = vec![deletion::quorum(&counted, name)];
    // Check owners before live etcd. A member without a machine cannot be probed, so that rule
    // would report it as unhealthy and suggest the wrong fix.
    if let LiveEtcd::Listed(members) = live {
        checks.push(member_owners(members, target, contested));
    }
    checks.extend([
        live_etcd(live, target, declared),
        deletion::declared_count(&counted, name, declared, health),
    ]);
    // The cluster's condition may lag behind a newly created duplicate, so check directly. The
    // final check before a call also appears to have no lock.
    let members = observation.and_then(Observation::members);
    if let Some(members) = members.filter(|_| !lock_held) {
        let clusters = ctx.reader.list_all::<TalosCluster>().await?;
        checks.extend(duplicate_of(&clusters, cluster, members).map(owner::duplicate));
    }
    Ok(checks)
}
