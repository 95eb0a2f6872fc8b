//! Reads the boot IDs and the raft index from the control planes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use ichor_api::conditions::IntentStep;
use ichor_api::{MachineRole, TalosCluster, TalosMachine, TalosOperation};
use ichor_k8s::reader::ReadError;
use ichor_talos::{CallError, TalosClient};
use kube::ResourceExt as _;

use super::decide::{Assessment, Evidence, Suspicion, compare};
use crate::probe::etcd::{self, History};
use crate::runtime::context::Context;

/// A leader that was just elected needs a moment to reach its predecessor's index.
const ELECTION: Duration = Duration::from_secs(1);

/// How long to wait for control planes that do not respond.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wait {
    ForAll,
    UntilRuledOut,
}

/// Compares every control plane among `machines` with the cluster's record.
pub(crate) async fn assess(
    ctx: &Context,
    cluster: &TalosCluster,
    machines: &[TalosMachine],
) -> Result<Assessment, ReadError> {
    examine(ctx, cluster, machines, Wait::ForAll).await
}

/// Like [`assess`], but a dead control plane does not delay the result.
pub(super) async fn suspicion(
    ctx: &Context,
    cluster: &TalosCluster,
) -> Result<Option<Suspicion>, ReadError> {
    let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
    // The cache supplies only addresses, and a stale address can only raise a suspicion.
    let mut machines: Vec<TalosMachine> = ctx
        .watched_in(cluster)
        .iter()
        .filter(|m| m.is_control_plane())
        .map(|m| m.as_ref().clone())
        .collect();
    let mut recorded = cluster
        .restore_detection()
        .into_iter()
        .flat_map(|r| &r.boots);
    if !recorded.all(|boot| machines.iter().any(|m| m.name_any() == boot.machine)) {
        let role = MachineRole::ControlPlane;
        machines = ctx
            .reader
            .machines_with_role(&namespace, &name, role)
            .await?
            .to_vec();
    }
    Ok(examine(ctx, cluster, &machines, Wait::UntilRuledOut)
        .await?
        .suspicion)
}

async fn examine(
    ctx: &Context,
    cluster: &TalosCluster,
    machines: &[TalosMachine],
    wait: Wait,
) -> Result<Assessment, ReadError> {
    let record = cluster.restore_detection().cloned().unwrap_or_default();
    let is_enough = |evidence: &Evidence| {
        wait == Wait::UntilRuledOut
            && evidence.raft_index.is_some()
            && compare(&record, evidence).is_none()
    };
    let mut evidence = read(ctx, cluster, machines, &is_enough).await;
    if compare(&record, &evidence) == Some(Suspicion::IndexDecreased) {
        tokio::time::sleep(ELECTION).await;
        let again = read(ctx, cluster, machines, &is_enough).await;
        evidence.raft_index = evidence.raft_index.max(again.raft_index);
    }
    if compare(&record, &evidence).is_some() {
        evidence.excused = ended_by_ichor(ctx, cluster, machines).await?;
    }
    evidence.read_at = Some(crate::runtime::time::stamp());
    // A teardown makes the control planes unreachable itself.
    let suspicion = compare(&record, &evidence)
        .filter(|suspicion| *suspicion != Suspicion::Unreachable || !cluster.is_torn_down());
    Ok(Assessment {
        evidence,
        suspicion,
    })
}

async fn read(
    ctx: &Context,
    cluster: &TalosCluster,
    machines: &[TalosMachine],
    is_enough: &(impl Fn(&Evidence) -> bool + Sync),
) -> Evidence {
    let config = ctx.credentials.talos(cluster).await.ok();
    let mut evidence = Evidence::default();
    let mut responses = FuturesUnordered::new();
    for machine in etcd::asked(machines) {
        evidence.boots.insert(machine.name_any(), None);
        if let Some(config) = &config
            && let Ok(client) = ctx.connect(config, &machine.spec.address)
        {
            let name = machine.name_any();
            responses.push(async move { (name, read_one(client).await) });
        }
    }
    let history = History::of(Some(cluster));
    let mut leaders = BTreeMap::new();
    while let Some((machine, (boot_id, leader))) = responses.next().await {
        if boot_id == Ok(None) {
            // The machine responds, but the talosconfig's roles cannot read its boot ID.
            evidence.boots.remove(&machine);
        } else {
            evidence.boots.insert(machine, boot_id.ok().flatten());
        }
        leaders.extend(leader);
        evidence.raft_index = leaders
            .first_key_value()
            .filter(|(id, _)| leaders.len() == 1 && !history.has_discarded(**id))
            .map(|(_, index)| *index);
        if is_enough(&evidence) {
            break;
        }
    }
    // A leader may belong to another etcd cluster, whose index is unrelated.
    if let Some(config) = &config
        && !leaders.is_empty()
        && evidence.raft_index.is_none()
    {
        let observation = Box::pin(etcd::observe(ctx, config, machines, history, None)).await;
        let members = observation.members().into_iter().flat_map(|m| &m.all);
        evidence.raft_index = members
            .filter_map(|m| leaders.get(&m.listed.id).copied())
            .max();
    }
    evidence
}

/// Returns the machine's boot ID, and its member ID and raft index if it is the leader.
async fn read_one(client: TalosClient) -> (Result<Option<String>, CallError>, Option<(u64, i64)>) {
    let raft_index = async {
        // Talos does not respond to a status request while etcd is down.
        let service = client.service("etcd").await.ok()??;
        if service.state != "Running" || service.healthy == Some(false) {
            return None;
        }
        let status = client.etcd_status().await.ok()?;
        let index = i64::try_from(status.raft_index).ok()?;
        (status.leader == Some(status.member_id)).then_some((status.member_id.0, index))
    };
    tokio::join!(client.readable_boot_id(), raft_index)
}

/// The boot IDs to which Ichor has sent a reboot or shutdown.
async fn ended_by_ichor(
    ctx: &Context,
    cluster: &TalosCluster,
    machines: &[TalosMachine],
) -> Result<BTreeSet<String>, ReadError> {
    let namespace = cluster.namespace().unwrap_or_default();
    let operations: Vec<TalosOperation> = ctx.reader.list(&namespace, None).await?;
    let recorded = operations
        .into_iter()
        .filter_map(|operation| operation.status)
        .flat_map(|status| status.machines)
        .flat_map(|machine| [machine.boot_id, machine.earlier_boot_id])
        .flatten();
    let in_flight = machines
        .iter()
        .filter_map(|machine| machine.intent())
        .filter(|intent| intent.reboot || intent.call() == IntentStep::Shutdown)
        .filter_map(|intent| intent.boot_id.clone());
    Ok(recorded.chain(in_flight).collect())
}
