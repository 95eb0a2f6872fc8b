//! What a plan stands on, read in as few round trips as it takes.

use std::collections::BTreeMap;

use futures::future::join_all;
use ichor_api::conditions::BlockedReason;
use ichor_api::machine::{BudgetStatus, DrainPodStatus};
use ichor_api::{MachineRole, TalosCluster, TalosMachine, names};
use ichor_rules::belonging::{Belonging, belonging};
use ichor_rules::count::{Basis, count, counts_as_approved};
use ichor_rules::drain::DrainPolicy;
use ichor_rules::etcd::nobody_else_leaves;
use ichor_rules::local_data::{self, Seen as Kept};
use ichor_rules::reader::{DirectReader, ReadError};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{Api, DeleteParams, EvictParams, ListParams, PostParams};

use crate::access;
use crate::error::{Error, Request};
use crate::format::Format;
use crate::hold::hold;
use crate::percent::encode;
use crate::plan::judge::{self, Facts, Lock};
use crate::plan::pods::{self, BudgetKey, Seen, Tried};
use crate::plan::{DRAIN, Plan, PlanCheck};
use crate::resources::{name_of, node_of};
use crate::session::Session;
use crate::view::advice::{self, Advice};
use crate::view::status::{self, Group};

/// Plans the removal of `machine`, or its reboot.
pub async fn plan_for(
    session: &Session,
    machine: &TalosMachine,
    reboot: bool,
) -> Result<Plan, Error> {
    let namespace = &session.namespace;
    let cluster_name = &machine.spec.cluster_ref.name;
    let reader = session.reader();
    let node = node_of(machine);
    let (cluster, machines, lock, seen, kept) = tokio::join!(
        reader.get::<TalosCluster>(namespace, cluster_name),
        reader.machines_of(namespace, cluster_name),
        lock(session, cluster_name),
        node_pods(session, node.as_deref()),
        kept(&reader, node.as_deref()),
    );
    let (cluster, machines) = (cluster?, machines?);
    let lock = lock?;
    let (mut seen, mut unseen) = seen?;
    let kept = kept?;
    let name = name_of(&machine.metadata);
    let counted = count(&machines, name, Basis::Admission);
    let mut facts = Facts {
        machine,
        cluster: cluster.as_ref(),
        machines: &machines,
        counted: &counted,
        lock: &lock,
        reboot,
        may_override: false,
        clock: session.clock(),
    };
    if matches!(lock, Lock::Reported) {
        unseen.push(format!(
            "the Lease {} (what the agent reports of the lock is shown)",
            names::lease_name(cluster_name)
        ));
    }
    let mut checks = judge::checks(&facts);
    let refused_as_last_worker = machine.spec.role == MachineRole::Worker
        && checks
            .iter()
            .any(|c| c.rule == "last-worker" && c.verdict == ichor_rules::Verdict::Refuse);
    let review = access::override_of(session, "talosmachines", name);
    // "Cannot tell" is no.
    if refused_as_last_worker && access::may(session, &review).await.unwrap_or(false) {
        facts.may_override = true;
        checks = judge::checks(&facts);
    }
    let governed = belonging(machine, cluster.as_ref()) == Belonging::Governed;
    let touched = machine.spec.approved || machine.has_finalizer();
    let mut pods = Vec::new();
    let mut lost = Vec::new();
    if let Some(cluster) = cluster.as_ref().filter(|_| governed && touched) {
        let options = cluster.drain_options(machine);
        let elsewhere = cluster
            .spec
            .kubernetes
            .as_ref()
            .is_some_and(|k| k.credentials_secret_ref.is_some());
        let undrained =
            reboot && !elsewhere && is_only_node(session, node.as_deref(), machines.len()).await;
        if elsewhere {
            // The Node is another API server's: a Node of that name here is not it.
            seen = Seen::default();
            unseen = vec![
                "pods, budgets and volumes: spec.kubernetes names another cluster, whose Nodes these machines are".to_owned(),
            ];
        } else if !undrained {
            if let Ok(policy) = DrainPolicy::new(&options) {
                seen.tried = try_budgets(session, &seen, &policy).await;
            }
            if machine.is_control_plane() {
                let leaving = cordoned(&reader, &machines, name).await;
                checks.push(nobody_else_leaves(name, &leaving).into());
            }
            if !reboot {
                unseen.extend_from_slice(&kept.unseen);
                let (check, claims) = judge::local_data(machine, &kept);
                checks.push(check);
                lost = claims;
            }
        }
        let (check, judged) = if undrained {
            let message = format!(
                "{name} is the only Node, so it is neither cordoned nor drained: its pods stop until it is back"
            );
            (
                PlanCheck::own(DRAIN, ichor_rules::Verdict::Proceed, message),
                Vec::new(),
            )
        } else {
            pods::judge(&seen, &options)
        };
        checks.push(check);
        pods = judged;
    } else {
        unseen.clear();
    }
    let plan = Plan {
        reboot,
        ..Plan::new(name, checks, pods, unseen)
    };
    let groups = status::group(cluster.as_ref(), machines.iter(), None);
    let format = Format::plain(session.clock(), session.given.clone());
    let next = match blocked_pod(&plan) {
        Some(pod) => Some(advice::drain(&pod, &hold(session, &pod).await, &format)),
        None => groups
            .first()
            .map(|group| next(&plan, machine, group, &format)),
    };
    Ok(Plan { lost, next, ..plan })
}

/// Whether the cluster has no Node but `node`. If Nodes cannot be listed, its machines are counted.
async fn is_only_node(session: &Session, node: Option<&str>, machines: usize) -> bool {
    let (nodes, two) = (
        Api::<Node>::all(session.client()),
        ListParams::default().limit(2),
    );
    let request = Request::many("list", "nodes", None);
    match session.bounded(request, nodes.list_metadata(&two)).await {
        Ok(listed) => matches!(&listed.items[..], [only] if only.metadata.name.as_deref() == node),
        Err(_) => machines == 1,
    }
}

/// The first pod that a budget keeps, where nothing but the drain is in the way.
fn blocked_pod(plan: &Plan) -> Option<DrainPodStatus> {
    plan.blocking()
        .first()
        .filter(|check| check.rule == DRAIN)?;
    let mut pods = plan.pods.iter().filter(|pod| pod.action == "Evict");
    let pod = pods.find(|pod| pod.blocked_by.is_some())?;
    Some(DrainPodStatus {
        namespace: pod.namespace.clone(),
        name: pod.name.clone(),
        budget: Some(BudgetStatus {
            name: pod.blocked_by.clone()?,
            ..BudgetStatus::default()
        }),
        ..DrainPodStatus::default()
    })
}

/// What to do with this answer.
fn next(plan: &Plan, machine: &TalosMachine, group: &Group<'_>, format: &Format) -> Advice {
    let here = format.given.at(group.namespace);
    let run = |text: &str, command: &str, flag: &str| Advice {
        text: text.to_owned(),
        command: Some(format!(
            "kubectl ichor {command} {}{flag}{here}",
            plan.machine
        )),
    };
    let Some(check) = plan.blocking().into_iter().next() else {
        return if plan.reboot {
            run("To reboot it:", "reboot", " -w")
        } else {
            run("To remove it:", "remove", "")
        };
    };
    match check.reason {
        // `before` is the number of etcd voters.
        Some(BlockedReason::EtcdUnhealthy) if plan.reboot && check.before == Some(1) => run(
            "To accept the downtime, which requires the override verb:",
            "reboot",
            " --override -w",
        ),
        Some(reason) => advice::standstill(reason, machine, group, format),
        None if machine.is_being_deleted() => advice::removal(machine, group, format),
        None if group.agents_silence(format.clock).is_some() => Advice {
            text: "See whether the agent runs:".to_owned(),
            command: Some(format!("kubectl ichor doctor{here}")),
        },
        None if plan.reboot => run("To ask for it all the same, and wait:", "reboot", " -w"),
        None => run(
            "To begin all the same, and wait there:",
            "remove",
            " --wait",
        ),
    }
}

/// The control planes beside `name` that somebody else has cordoned, as far as the caller may see
/// their Nodes.
async fn cordoned(reader: &DirectReader, machines: &[TalosMachine], name: &str) -> Vec<String> {
    let others = machines
        .iter()
        .filter(|m| counts_as_approved(m) && name_of(&m.metadata) != name);
    let each = others.map(async |machine| {
        let node_name = node_of(machine)?;
        let node = reader.get_cluster::<Node>(&node_name).await.ok()??;
        let by_us = node.metadata.annotations.unwrap_or_default();
        let cordoned = node.spec?.unschedulable == Some(true);
        (cordoned && !by_us.contains_key(names::CORDONED_BY)).then(|| {
            let name = name_of(&machine.metadata);
            format!("{name} is cordoned (if for nothing: kubectl uncordon {node_name})")
        })
    });
    join_all(each).await.into_iter().flatten().collect()
}

/// What the Node alone keeps.
async fn kept(reader: &DirectReader, node: Option<&str>) -> Result<Kept, ReadError> {
    match node {
        Some(node) => local_data::read(reader, node).await,
        None => Ok(Kept::default()),
    }
}

async fn lock(session: &Session, cluster: &str) -> Result<Lock, Error> {
    let lease = session
        .reader()
        .get::<Lease>(&session.namespace, &names::lease_name(cluster))
        .await;
    match lease {
        Ok(lease) => Ok(Lock::Lease(lease.map(Box::new))),
        Err(error) if error.is_forbidden() => Ok(Lock::Reported),
        Err(error) => Err(error.into()),
    }
}

/// The Node's pods and all budgets. What the caller may not see is said, not failed at.
async fn node_pods(session: &Session, node: Option<&str>) -> Result<(Seen, Vec<String>), Error> {
    let Some(node) = node else {
        return Ok((
            Seen::default(),
            vec!["pods: which Node is this machine's is not known yet".to_owned()],
        ));
    };
    let selector = format!(
        "&fieldSelector={}",
        encode(&format!("spec.nodeName={node}"))
    );
    let (pods, budgets) = tokio::join!(
        session.list::<Pod, Pod>(
            Request::many("list", "pods", None),
            "/api/v1/pods",
            &selector
        ),
        session.list::<PodDisruptionBudget, PodDisruptionBudget>(
            Request::many("list", "poddisruptionbudgets.policy", None),
            "/apis/policy/v1/poddisruptionbudgets",
            "",
        ),
    );
    let mut unseen = Vec::new();
    let mut allowed = |found: Error, what: &str, resource: &str| {
        if found.is_forbidden() {
            unseen.push(format!(
                "{what}: you may not list them in all namespaces (kubectl auth can-i list {resource} --all-namespaces)"
            ));
            Ok(())
        } else {
            Err(found)
        }
    };
    let pods = match pods {
        Ok(pods) => Some(pods),
        Err(error) => {
            allowed(error, "pods", "pods")?;
            None
        }
    };
    let budgets = match budgets {
        Ok(budgets) => Some(budgets),
        Err(error) => {
            allowed(error, "budgets", "poddisruptionbudgets")?;
            None
        }
    };
    let seen = Seen {
        pods,
        budgets,
        tried: BTreeMap::new(),
    };
    Ok((seen, unseen))
}

/// One dry-run eviction for each budget that seems to refuse. A caller who may not
/// evict, or an API server that does not answer, leaves the budget's status to speak.
async fn try_budgets(
    session: &Session,
    seen: &Seen,
    policy: &DrainPolicy,
) -> BTreeMap<BudgetKey, Tried> {
    let (Some(pods), Some(budgets)) = (&seen.pods, &seen.budgets) else {
        return BTreeMap::new();
    };
    let tries = pods::worth_trying(pods, budgets, policy)
        .into_iter()
        .map(|(budget, pod)| async move { Some((budget, try_eviction(session, pod).await?)) });
    join_all(tries).await.into_iter().flatten().collect()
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
    let answer = session
        .bounded(
            Request::one("create", "pods/eviction", namespace, name),
            pods.evict(name, &params),
        )
        .await;
    let Err(error) = answer else {
        return Some(Tried::Allowed);
    };
    let status = error.status().filter(|status| status.code == 429)?;
    let mut causes = status.details.as_ref()?.causes.iter();
    // Without that cause it is the server that is busy, not the budget.
    causes.find(|cause| cause.reason == "DisruptionBudget")?;
    Some(Tried::Refused)
}
