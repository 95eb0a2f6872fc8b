//! Reads the objects that a plan needs, builds the plan and suggests the next command.

use std::collections::BTreeMap;

use futures::future::{OptionFuture, join_all};
use ichor_api::conditions::BlockedReason;
use ichor_api::machine::DrainPodStatus;
use ichor_api::operation::NodeAction;
use ichor_api::reason::Reason;
use ichor_api::{MachineRole, TalosCluster, TalosMachine, TalosOperation, names};
use ichor_diagnosis::advice::{self, Advice, Advisor};
use ichor_diagnosis::{Group, findings};
use ichor_fleet::requests;
use ichor_k8s::conditions::is_cordoned;
use ichor_k8s::kubevirt;
use ichor_k8s::reader::{DirectReader, ReadError};
use ichor_rules::belonging::{Belonging, belonging};
use ichor_rules::count::{Basis, count};
use ichor_rules::drain::workloads::outline;
use ichor_rules::drain::{DrainPolicy, Operator, budgets_of, controller, pod_name};
use ichor_rules::nodes::foreign_worker;
use ichor_rules::peers::{Concern, is_peer};
use ichor_rules::{Check, Rule};
use ichor_storage as local_data;
use ichor_storage::{PathUse, Seen as Kept};
use ichor_text::shell::Command;
use itertools::Itertools as _;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{Api, DeleteParams, EvictParams, ListParams, PostParams};

use crate::client::access;
use crate::client::percent::encode;
use crate::client::resources::{name_of, node_of};
use crate::client::session::Session;
use crate::plan::hold::{hold, last_replicas};
use crate::plan::judge::{self, Facts, Lock};
use crate::plan::pods::{self, BudgetKey, Seen, Tried};
use crate::plan::reset::Reset;
use crate::plan::snapshot::Snapshot;
use crate::plan::{Plan, PlanPod, storage};
use crate::ui::error::{Error, Request, ichor};
use crate::ui::format::Format;

/// How many machines are planned at a time. An API server accepts this many requests on one connection.
pub const CONCURRENCY: usize = 100;
/// How long a preview reads the machines' pods. A large cluster must not delay a fix.
pub const PATIENCE: std::time::Duration = std::time::Duration::from_secs(15);

/// Repeats `read` once if it took more than a minute. After an outage of the API server, the first
/// objects that were read would look like a stale status.
pub async fn recently<T>(read: impl AsyncFn() -> Result<T, Error>) -> Result<T, Error> {
    let started = tokio::time::Instant::now();
    let result = read().await?;
    if started.elapsed() > std::time::Duration::from_mins(1) {
        return read().await;
    }
    Ok(result)
}

/// Plans the removal of `machine`, or its part of `request` if one is given.
pub async fn plan_for(
    session: &Session,
    machine: &TalosMachine,
    request: Option<&TalosOperation>,
) -> Result<Plan, Error> {
    let read = async || {
        let snapshot = Box::pin(Snapshot::read(session, &machine.spec.cluster_ref.name)).await?;
        Box::pin(plan_in(session, &snapshot, machine, request)).await
    };
    recently(read).await
}

/// Like [`plan_for`], in a cluster that has already been read.
pub async fn plan_in(
    session: &Session,
    snapshot: &Snapshot,
    machine: &TalosMachine,
    request: Option<&TalosOperation>,
) -> Result<Plan, Error> {
    let Snapshot {
        cluster,
        machines,
        operations,
        lock,
        ..
    } = snapshot;
    let node_action = request.and_then(|o| Some(o.spec.node.as_ref()?.action));
    let action = request.map(|_| node_action.unwrap_or(NodeAction::Reboot));
    let reboot = action.is_some();
    let cluster_name = &machine.spec.cluster_ref.name;
    let reader = session.reader();
    let node = node_of(machine);
    let name = name_of(&machine.metadata);
    let has_peers =
        machine.is_control_plane() && cluster.as_ref().is_some_and(TalosCluster::is_local);
    let (seen, kept, cordons, _) = tokio::join!(
        node_pods(session, snapshot, node.as_deref()),
        // Only a removal can lose data.
        kept(
            &reader,
            cluster.as_ref(),
            machine,
            node.as_deref().filter(|_| !reboot)
        ),
        OptionFuture::from(has_peers.then(|| cordoned(&reader, machines, name))),
        OptionFuture::from(reboot.then(|| Box::pin(snapshot.read_shared(session, request)))),
    );
    let (mut seen, mut unseen) = seen?;
    seen.is_dead = !reboot && judge::is_dead(machine);
    let (mut kept, mut uses) = kept?;
    if judge::is_dead(machine) || machine.consents(names::JOIN_AGAIN) {
        kept.excuse_pools();
    }
    let counted = count(machines, name, Basis::Admission);
    let cordons = match cordons.transpose() {
        Err(error) if error.is_forbidden() => {
            unseen.push(
                "cordons on the other control planes: you do not have permission to get Nodes"
                    .to_owned(),
            );
            Some(Vec::new())
        }
        read => read?,
    };
    let nodes = match action {
        Some(_) => snapshot.nodes(session).await.unwrap_or_default(),
        None => &[],
    };
    let foreign = foreign_worker(nodes, machines).filter(|_| action == Some(NodeAction::Reboot));
    let mut facts = Facts {
        foreign_worker: foreign.as_deref(),
        cordons: cordons.as_deref(),
        machine,
        cluster: cluster.as_ref(),
        machines,
        operations,
        counted: &counted,
        lock,
        request,
        may_override: false,
        clock: session.clock(),
    };
    if matches!(lock, Lock::Reported) {
        unseen.push(format!(
            "Lease {}: permission denied, so the lock state comes from the TalosCluster's status",
            names::lease_name(cluster_name)
        ));
    }
    let mut checks = judge::checks(&facts);
    let refused_as_last_worker = machine.spec.role == MachineRole::Worker
        && checks
            .iter()
            .any(|c| c.rule == Rule::LastWorker && c.verdict == ichor_rules::Verdict::Refuse);
    let review = access::override_of(session, "talosmachines", name);
    // The verb alone waives the rule for a deletion. A reboot or shutdown also needs --allow-downtime.
    if !reboot && refused_as_last_worker && access::may(session, &review).await.unwrap_or(false) {
        facts.may_override = true;
        checks = judge::checks(&facts);
    }
    let last_node = node
        .as_deref()
        .filter(|_| machine.is_control_plane())
        .and_then(|own| super::nodes::last_node(nodes, own));
    let allows_downtime = request.is_some_and(|o| requests::allows_downtime(o, cluster.as_ref()));
    let downtime = allows_downtime.then(|| judge::downtime(&facts)).flatten();
    checks.extend(last_node);
    let is_managed = belonging(machine, cluster.as_ref()) == Belonging::Governed
        && !judge::is_unadopted(machine);
    let mut pods = Vec::new();
    let (mut lost, mut volumes) = (Vec::new(), Vec::new());
    if let Some(cluster) = cluster.as_ref().filter(|_| is_managed) {
        let options = cluster.drain_options(machine);
        let elsewhere = !cluster.is_local();
        let undrained = reboot
            && !elsewhere
            && nodes.len() < 2
            && is_only_node(session, node.as_deref(), machines.len()).await;
        if elsewhere {
            // The Node belongs to another API server. A local Node with the same name is unrelated.
            (seen, kept, uses) = Default::default();
            unseen =
                vec!["pods, PodDisruptionBudgets and volumes: they are in the remote cluster that spec.kubernetes refers to".to_owned()];
        } else if !undrained && let Ok(policy) = DrainPolicy::new(&options) {
            (seen.tried, seen.immovable) = tokio::join!(
                try_budgets(session, &seen, &policy),
                immovable(&reader, &seen)
            );
        }
        kept.add_wiped(name, machine.wiped_volumes().unwrap_or_default());
        match machine.directories().filter(|_| !judge::is_dead(machine)) {
            Some(found) => kept.add_directories(name, found, &uses),
            None => kept.add_unscanned(name, "the agent looks for files there before the drain"),
        }
        if !reboot && (!elsewhere || !kept.kept.is_empty()) {
            unseen.extend_from_slice(&kept.unseen);
            let (check, claims) = judge::local_data(machine, &kept);
            checks.push(check);
            (lost, volumes) = (claims, kept.volumes());
        }
        let (check, judged) = if undrained {
            let message = format!(
                "{name} is the only Node, so it is neither cordoned nor drained: its pods stop until it boots again"
            );
            (Check::proceed(Rule::Drain, None, message), Vec::new())
        } else {
            pods::judge(&seen, &options)
        };
        checks.push(check);
        pods = judged;
    } else {
        unseen.clear();
    }
    let groups = ichor_diagnosis::group(cluster.as_ref(), machines.iter(), None);
    let group = groups.first();
    if let Some(lasting) = group.and_then(|g| g.agents_silence(facts.clock))
        && is_managed
    {
        unseen.push(format!(
            "the current health of the machines: the agent has not reported{lasting}"
        ));
    }
    let restored = group.and_then(findings::restore_hold);
    let restored = restored.map(|hold| (BlockedReason::Restored, hold.wait.message));
    let untrusted = cluster
        .as_ref()
        .and_then(|cluster| cluster.untrusted_etcd());
    let untrusted = untrusted.map(|why| (BlockedReason::MultipleEtcdClusters, why.to_owned()));
    if let Some((reason, message)) = restored.or(untrusted)
        && is_managed
    {
        checks.insert(0, Check::wait(Rule::Restored, reason, None, message));
    }
    let is_refused = |cluster: &&TalosCluster| match action {
        Some(_) => cluster.is_observed(),
        None => ichor_rules::mode::refuses_removal(cluster, machine),
    };
    if let Some(cluster) = cluster.as_ref().filter(is_refused) {
        let reason = BlockedReason::ObserveMode;
        let cause = ichor_rules::mode::cause(cluster);
        checks.insert(0, Check::refuse(Rule::ObserveMode, reason, None, cause));
    }
    let accepted = machine.annotation(names::ACCEPT_DATA_LOSS);
    let staged = group.filter(|_| reboot);
    let staged = staged.and_then(|group| group.staged_damage(machine, &group.machines));
    let staged = staged.map(|risk| risk.to_string());
    let mut plan = Plan {
        action,
        reset: Reset::of(machine).filter(|_| !reboot && is_managed),
        volumes,
        lost,
        keeps_data: kept.open(accepted.unwrap_or_default()).is_empty(),
        warnings: kept.warnings().chain(staged).collect(),
        downtime,
        ..Plan::new(name, checks, pods, unseen)
    };
    let format = Format::plain(session.clock(), session.given.clone());
    let next = match blocked_pod(&plan) {
        Some(pod) => Some(unblock(session, pod, &format).await),
        None => group.map(|group| next(&plan, machine, group, &format)),
    };
    let evacuations = if plan.is_blocked_by_data() {
        &kept.evacuations[..]
    } else {
        &[]
    };
    plan.next =
        next.map(|next| next.after_evacuations(evacuations, cluster.as_ref(), &session.given));
    if let Some(request) = request.filter(|_| is_managed) {
        let volumes = storage::add_to(&mut plan, session, snapshot, machine, request);
        Box::pin(volumes).await;
    }
    Ok(plan)
}

/// Whether the cluster has no Node but `node`. If Nodes cannot be listed, its machines are counted.
async fn is_only_node(session: &Session, node: Option<&str>, machines: usize) -> bool {
    let nodes = Api::<Node>::all(session.client());
    let two = ListParams::default().limit(2);
    let request = Request::many("list", "nodes", None);
    match session.bounded(request, nodes.list_metadata(&two)).await {
        Ok(listed) => matches!(&listed.items[..], [only] if only.metadata.name.as_deref() == node),
        Err(_) => machines == 1,
    }
}

/// The first pod that a PodDisruptionBudget blocks, if the drain is the first thing to fix. The
/// lock is ignored, because the operation whose drain is blocked holds it.
fn blocked_pod(plan: &Plan) -> Option<&PlanPod> {
    let mut blocking = plan.blocking().into_iter();
    blocking
        .find(|check| check.reason() != Some(BlockedReason::ClusterLockHeld))
        .filter(|check| check.rule == Rule::Drain)?;
    plan.pods.iter().find(|pod| {
        pod.blocked_by
            .as_ref()
            .is_some_and(|by| pod.action == "Evict" || Reason::named(by) == Reason::NotMigratable)
    })
}

async fn unblock(session: &Session, pod: &PlanPod, format: &Format) -> Advice {
    if pod.overlapping_budgets {
        return Advice::run(
            "Change the PodDisruptionBudgets so that only one selects each pod. To list them:",
            Command::new("kubectl get pdb"),
            &format.given.named(&pod.namespace),
        );
    }
    let mut status = DrainPodStatus {
        namespace: pod.namespace.clone(),
        name: pod.name.clone(),
        ..DrainPodStatus::default()
    };
    match pod.blocked_by.clone() {
        Some(budget) if pod.action == "Evict" => {
            status.budget.get_or_insert_default().name = budget;
        }
        Some(reason) => status.reason = Reason::named(&reason),
        None => {}
    }
    advice::drain(&status, &hold(session, &status).await, format)
}

/// The command that carries out the plan, or that removes its first obstacle.
fn next(plan: &Plan, machine: &TalosMachine, group: &Group<'_>, format: &Format) -> Advice {
    let here = format.given.at(group.namespace);
    let (subcommand, noun, watch) = match plan.action {
        None => ("remove", "removal", ""),
        Some(NodeAction::Shutdown) => ("shutdown", "shutdown", "-w"),
        Some(_) => ("reboot", "reboot", "-w"),
    };
    let run = |text: &str, flag| {
        let command = Command::new("kubectl ichor")
            .words(subcommand)
            .arg(&plan.machine);
        Advice::run(text, command.words(flag).words(watch), &here)
    };
    let Some(check) = plan.blocking().into_iter().next() else {
        return run(&format!("To start the {noun}:"), "");
    };
    if check.rule == Rule::Installation {
        return run(
            "To boot that image outside an upgrade, which requires the RBAC verb override:",
            "--allow-downtime",
        );
    }
    if plan.action.is_some() && check.prevents_downtime() {
        return run(
            "To accept the downtime, which requires the RBAC verb override:",
            "--allow-downtime",
        );
    }
    match check
        .reason()
        .filter(|reason| *reason != BlockedReason::ClusterLockHeld)
    {
        Some(reason) => Advisor::new(group, format.into()).blocked(reason, machine),
        None if machine.is_being_deleted() => Advisor::new(group, format.into()).removal(machine),
        None if group.agents_silence(format.clock).is_some() => Advice::run(
            "Check whether the agent is running:",
            Command::new("kubectl ichor doctor"),
            &here,
        ),
        None if plan.verdict == ichor_rules::Verdict::Refuse => Advice::run(
            "To see the state of the machine:",
            ichor("why", &plan.machine),
            &here,
        ),
        None => run(
            &format!("To queue the {noun}, which continues when it is no longer blocked:"),
            "--queue",
        ),
    }
}

/// The control planes other than `name` that were cordoned outside Ichor.
async fn cordoned(
    reader: &DirectReader,
    machines: &[TalosMachine],
    name: &str,
) -> Result<Vec<Concern>, ReadError> {
    let others = machines.iter().filter(|m| is_peer(m, name));
    let each = others.map(async |machine| {
        let Some(node_name) = node_of(machine) else {
            return Ok::<_, ReadError>(None);
        };
        let node = reader.get_cluster::<Node>(&node_name).await?;
        let node = node.unwrap_or_default();
        Ok(Concern::cordon(name_of(&machine.metadata), &node))
    });
    join_all(each).await.into_iter().flatten_ok().collect()
}

/// Reads the data that is stored only on the Node, and what uses the machine's directories.
async fn kept(
    reader: &DirectReader,
    cluster: Option<&TalosCluster>,
    machine: &TalosMachine,
    node: Option<&str>,
) -> Result<(Kept, Vec<PathUse>), ReadError> {
    let (identity, mut kept) = (machine.identity(), Kept::default());
    let Some(node) = node else {
        kept.unseen = vec!["volumes (the Node name is unknown)".to_owned()];
        return Ok((kept, Vec::new()));
    };
    let uses = async {
        machine.directories()?.first()?;
        // Without permission, the plan names a directory that the agent may find explained.
        Box::pin(local_data::uses(reader, node, &identity))
            .await
            .ok()
    };
    let (kept, uses) = tokio::join!(local_data::read(reader, cluster, node, &identity), uses);
    Ok((kept?, uses.unwrap_or_default()))
}

/// By pod, why KubeVirt can neither migrate nor stop its virtual machine.
async fn immovable(reader: &DirectReader, seen: &Seen) -> BTreeMap<String, String> {
    let each = seen.pods.iter().flatten().map(async |pod| {
        let cause = kubevirt::why_immovable(reader, pod).await.ok()??;
        Some((pod_name(pod), cause))
    });
    join_all(each).await.into_iter().flatten().collect()
}

/// Lists the Node's pods and their PodDisruptionBudgets. Missing permissions are noted, not fatal.
async fn node_pods(
    session: &Session,
    snapshot: &Snapshot,
    node: Option<&str>,
) -> Result<(Seen, Vec<String>), Error> {
    let Some(node) = node else {
        let unseen = "pods: the agent has not identified the machine's Node yet";
        return Ok((Seen::default(), vec![unseen.to_owned()]));
    };
    let on_node = encode(&format!("spec.nodeName={node}"));
    let selector = format!("&fieldSelector={on_node}");
    let (pods, budgets) = tokio::join!(
        session.list::<Pod>("/api/v1/pods", &selector),
        snapshot.budgets(session)
    );
    let covers = |budget: &&PodDisruptionBudget| {
        pods.iter()
            .flatten()
            .any(|pod| !budgets_of(pod, std::slice::from_ref(*budget)).is_empty())
    };
    let budgets = budgets.map(|all| all.iter().filter(covers).cloned().collect());
    let mut unseen = Vec::new();
    let pods = permitted(pods, "pods", &mut unseen)?;
    let budgets = permitted(budgets, "PodDisruptionBudgets", &mut unseen)?;
    let seen = Seen {
        pods,
        budgets,
        ..Seen::default()
    };
    Ok((seen, unseen))
}

/// Turns a forbidden list of `kinds` into an entry of `unseen`.
fn permitted<T>(
    listed: Result<T, Error>,
    kinds: &str,
    unseen: &mut Vec<String>,
) -> Result<Option<T>, Error> {
    if !listed.as_ref().is_err_and(Error::is_forbidden) {
        return listed.map(Some);
    }
    let check = Command::new("kubectl auth can-i list")
        .arg(kinds.to_lowercase())
        .words("--all-namespaces");
    unseen.push(format!(
        "{kinds}: you do not have permission to list them in all namespaces ({check})"
    ));
    Ok(None)
}

/// Tries one dry-run eviction for each PodDisruptionBudget that appears to block. Its status is
/// used if the eviction is rejected, the caller cannot evict, or the API server does not respond.
async fn try_budgets(
    session: &Session,
    seen: &Seen,
    policy: &DrainPolicy,
) -> BTreeMap<BudgetKey, Tried> {
    let (Some(pods), Some(budgets)) = (&seen.pods, &seen.budgets) else {
        return BTreeMap::new();
    };
    let blocked = pods::worth_trying(pods, budgets, policy);
    let tries = blocked.into_iter().map(|(budget, pod)| async move {
        let tried = match releasing_operator(session, pod).await {
            Some(operator) => Tried::UntilCordon(operator),
            None => try_eviction(session, pod).await?,
        };
        Some((budget, tried))
    });
    join_all(tries).await.into_iter().flatten().collect()
}

/// The operator that will allow the eviction of `pod` in response to the cordon. On a Node that is
/// already cordoned, it has had its chance.
async fn releasing_operator(session: &Session, pod: &Pod) -> Option<Operator> {
    let (operator, reader) = (Operator::of(pod)?, session.reader());
    let (node, others) = tokio::join!(
        reader.get_cluster::<Node>(pod.spec.as_ref()?.node_name.as_deref()?),
        reader.select(Some(pod.metadata.namespace.as_deref()?), |other| {
            (controller(&other) == controller(pod)).then(|| outline(other))
        }),
    );
    let had_chance = node.ok().flatten().is_some_and(|node| is_cordoned(&node));
    if operator == Operator::Longhorn && !last_replicas(session, pod).await.is_empty() {
        return None;
    }
    // KubeVirt reacts to the eviction itself.
    let may_react = !had_chance || operator == Operator::KubeVirt;
    (may_react && operator.can_release(pod, &others.unwrap_or_default())).then_some(operator)
}

async fn try_eviction(session: &Session, pod: &Pod) -> Option<Tried> {
    let namespace = pod.metadata.namespace.as_deref()?;
    let name = pod.metadata.name.as_deref()?;
    let pods: Api<Pod> = Api::namespaced(session.client(), namespace);
    let params = EvictParams {
        delete_options: Some(DeleteParams::default().dry_run()),
        post_options: PostParams {
            dry_run: true,
            field_manager: None,
        },
    };
    let request = Request::one("create", "pods/eviction", namespace, name);
    let answer = session.bounded(request, pods.evict(name, &params)).await;
    answer.is_ok().then_some(Tried::Allowed)
}
