//! Reads the facts on which a machine's standing is judged.

use std::collections::BTreeMap;

use ichor_api::machine::ConfigurationEntry;
use ichor_api::recovery::Recovery;
use ichor_api::rollout::AwaitedDaemonSet;
use ichor_api::{TalosCluster, TalosMachine, TalosMachineStatus};
use ichor_k8s::DirectReader;
use ichor_k8s::conditions::{has_terminated, pod_condition};
use ichor_rollout::standing::{self, PodState, Step, Timing, is_lasting, is_same};
use ichor_rollout::stored;
use ichor_rollout::workloads::{self, Census};
use ichor_rules::drain::{controller, workloads::is_serving};
use ichor_rules::nodes::pressure;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::ListParams;
use kube::{Client, ResourceExt as _};
use sha2::{Digest as _, Sha256};

use super::node;
use super::workloads::{Pods, owner, resources};
use crate::drain::{DrainLimits, pods_on};
use crate::error::PassError;
use crate::runtime::context::Context;
use crate::runtime::time::{elapsed, now, stamp};

pub fn timing(ctx: &Context) -> Timing {
    Timing {
        now: stamp(),
        watch: ctx.settings.recovery_watch,
        grace: ctx.settings.daemon_set_grace,
    }
}

/// Reads the Node `name` of `machine`. Returns `None` if the Node is missing or not Ready.
pub async fn read(
    ctx: &Context,
    client: &Client,
    machine: &TalosMachine,
    name: &str,
) -> Result<Option<standing::Node>, PassError> {
    let reader = DirectReader::new(client.clone());
    let limit = DrainLimits::default().read;
    let (node, pods) = tokio::join!(
        Box::pin(reader.get_cluster::<Node>(name)),
        Box::pin(pods_on(client, name, limit))
    );
    let Some(node) = node?.filter(node::is_ready) else {
        return Ok(None);
    };
    let facts = |pod: &Pod| daemon_pod(ctx, pod);
    let (pods, _) = pods?;
    let owners = pods
        .iter()
        .filter(|pod| is_running(pod))
        .filter_map(owner)
        .collect();
    let mut pods: Vec<_> = pods.iter().filter_map(facts).collect();
    let mut expected = machine.recovery().into_iter().flat_map(|r| &r.daemon_sets);
    if expected.any(|set| !pods.iter().any(|(pod, _)| is_same(pod, set))) {
        // The missing pod may wait to be scheduled, for example because it no longer fits.
        let unbound = ListParams::default().fields("spec.nodeName=");
        let mut add =
            |pod: Pod| pods.extend(facts(&pod).filter(|_| intended_node(&pod) == Some(name)));
        Box::pin(reader.scan(None, unbound, &mut add)).await?;
    }
    Ok(Some(standing::Node {
        name: name.to_owned(),
        is_expected: machine.spec.node_name.as_deref() == Some(name),
        conditions: pressure(&node).map(str::to_owned).collect(),
        resources: resources(&node),
        owners,
        boot_id: node.status.and_then(|s| Some(s.node_info?.boot_id)),
        pods,
    }))
}

/// The record to store with the intent of `step`. `node` is the Node's name, and the client of its cluster.
pub async fn baseline(
    ctx: &Context,
    machine: &TalosMachine,
    node: Option<(&Client, &String)>,
    step: Step,
) -> Result<Option<Box<Recovery>>, PassError> {
    let (client, timing) = (node.map(|(client, _)| client), timing(ctx));
    let node = match node {
        Some((client, name)) => Box::pin(read(ctx, client, machine, name)).await?,
        None => None,
    };
    let mut followed = machine.workload_record().cloned().map(Box::new);
    if !step.is_live {
        let (record, mut resources) = (followed.get_or_insert_default(), Vec::new());
        // After a drain, these are only the pods that it has skipped.
        if let Some((client, node)) = client.zip(node.as_ref()) {
            let census = Pods::new(ctx, client)
                .count(Census::of(node.owners.clone()))
                .await?;
            workloads::expect(record, census.baseline());
            resources.clone_from(&node.resources);
        }
        workloads::begin(record, &step, resources, &timing.now);
    }
    let unproven = standing::begin(machine.recovery(), step, node.as_ref(), &timing);
    Ok(stored::recovery(machine, unproven, followed, &timing.now))
}

/// Adds the new ones of `entries` to the possible causes of a loss, if they follow a step that is still
/// open. Such a step, as the trial after a removal, shares the baseline of the first step.
pub fn continue_change(
    machine: &TalosMachine,
    entries: &[ConfigurationEntry],
    status: &mut TalosMachineStatus,
) {
    let sent = ichor_machine_config::on_record(machine);
    let is_continued = sent.iter().any(ConfigurationEntry::is_open);
    let Some(record) = status
        .recovery
        .as_mut()
        .filter(|r| is_continued && !r.proven)
    else {
        return;
    };
    let new = entries.iter().filter(|entry| {
        entry.is_open() && !sent.iter().any(|old| old.is_open() && old.is_of(entry))
    });
    let new: BTreeMap<_, _> = new.map(step_entry).collect();
    standing::suspect(record, new.keys().cloned(), &stamp());
    if let Some(workloads) = &mut record.workloads {
        workloads.entries.extend(new);
    }
}

/// An item of [`Step::entries`].
pub fn step_entry(entry: &ConfigurationEntry) -> (String, String) {
    let value = if entry.patch.is_empty() {
        ""
    } else {
        &entry.value
    };
    (
        stored::title(&entry.map, &entry.key),
        format!("{:.16x}", Sha256::digest(value)),
    )
}

/// The health checks that a rollout has just seen pass. It may have ignored those that were lost earlier,
/// and those in the marker on `started`, which is its operation or else the cluster.
pub fn passed_checks(
    ctx: &Context,
    cluster: &TalosCluster,
    started: &kube::api::ObjectMeta,
) -> Vec<String> {
    let all = ctx.watched_in(cluster);
    let losses = || {
        all.iter()
            .filter_map(|m| m.damage())
            .flat_map(|r| &r.losses)
    };
    let mut passed: Vec<_> = cluster
        .rollout()
        .health_checks
        .iter()
        .map(ichor_api::rollout::HealthCheck::digest)
        .collect();
    passed.retain(|check| !losses().any(|loss| loss.name == *check && is_lasting(loss, now())));
    if let Some(start) = ichor_api::start::Start::stored(started) {
        passed.retain(|check| !start.ignored_checks.contains(check));
    }
    passed
}

/// The Node to which the DaemonSet controller has pinned the pod.
fn intended_node(pod: &Pod) -> Option<&str> {
    let affinity = pod.spec.as_ref()?.affinity.as_ref()?;
    let affinity = affinity.node_affinity.as_ref()?;
    let required = &affinity.required_during_scheduling_ignored_during_execution;
    let term = required.as_ref()?.node_selector_terms.first()?;
    let field = term.match_fields.as_ref()?.first()?;
    Some(field.values.as_ref()?.first()?)
}

pub fn is_running(pod: &Pod) -> bool {
    is_serving(pod) && !has_terminated(pod)
}

/// The DaemonSet and the state of `pod`, if a DaemonSet owns the pod.
pub fn daemon_pod(ctx: &Context, pod: &Pod) -> Option<(AwaitedDaemonSet, PodState)> {
    let state = match pod_condition(pod, "Ready").and_then(|c| c.last_transition_time.as_ref()) {
        _ if pod.metadata.deletion_timestamp.is_some() => PodState::Terminating,
        _ if !is_running(pod) => PodState::NotReady,
        Some(since) if elapsed(since) < ctx.settings.daemon_set_steady => PodState::JustReady,
        _ => PodState::Steady,
    };
    Some((describe(pod)?, state))
}

/// The DaemonSet of a pod, if it has one.
pub fn describe(pod: &Pod) -> Option<AwaitedDaemonSet> {
    let owner = controller(pod).filter(|owner| owner.kind == "DaemonSet")?;
    let status = pod.status.clone().unwrap_or_default();
    let mut digest = Sha256::new_with_prefix(pod.uid().unwrap_or_default());
    for container in status.container_statuses.into_iter().flatten() {
        digest.update(container.container_id.unwrap_or_default());
    }
    let revision = pod.labels().get("controller-revision-hash");
    Some(AwaitedDaemonSet {
        namespace: pod.namespace().unwrap_or_default(),
        // Kubernetes does not limit the length of this field.
        name: owner.name.chars().take(253).collect(),
        revision: revision.cloned().unwrap_or_default(),
        containers: format!("{:.16x}", digest.finalize()),
    })
}
