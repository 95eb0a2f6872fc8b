//! Predicts what a drain does with each pod on a Node, and which pods block it.

use std::collections::BTreeMap;

use ichor_api::common::DrainOptions;
use ichor_api::reason::Reason;
use ichor_rules::drain::{
    Disposition, DrainContext, DrainPolicy, Forecast, Operator, blocked_by, budgets_of, classify,
    controller, describe_budget, explain_for, forecast, is_agent_pod, is_ready, pod_name,
};
use ichor_rules::{Check, Rule, Verdict};
use ichor_storage::{User, host_paths, top_directory};
use ichor_text as text;
use itertools::Itertools as _;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;

use crate::plan::PlanPod;

const AGENT_MOVES: &str =
    "agent replica: moves after the other pods, the standby before the leader";

/// The namespace and name of a PodDisruptionBudget.
pub type BudgetKey = (String, String);

/// The result of a dry-run eviction of one pod that a PodDisruptionBudget covers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Tried {
    /// The eviction would be admitted.
    Allowed,
    /// It would not, but this operator allows it once the Node is cordoned.
    UntilCordon(Operator),
}

/// The data that could be read for the Node's drain.
#[derive(Debug, Default)]
pub struct Seen {
    /// The Node's pods, or `None` if they could not be read.
    pub pods: Option<Vec<Pod>>,
    /// The PodDisruptionBudgets in all namespaces, or `None` if they could not be read.
    pub budgets: Option<Vec<PodDisruptionBudget>>,
    /// The machine is dead, so a PodDisruptionBudget protects no pod there that is not Ready.
    pub is_dead: bool,
    /// The dry-run result for each PodDisruptionBudget that blocks less than its status says.
    pub tried: BTreeMap<BudgetKey, Tried>,
    /// By pod, why its virtual machine cannot leave the Node.
    pub immovable: BTreeMap<String, String>,
}

fn key(budget: &PodDisruptionBudget) -> BudgetKey {
    (
        budget.metadata.namespace.clone().unwrap_or_default(),
        budget.metadata.name.clone().unwrap_or_default(),
    )
}

/// Picks one pod to evict in a dry run for each PodDisruptionBudget that appears to block. The
/// status can be stale, so the API server's response takes precedence.
pub fn worth_trying<'p>(
    pods: &'p [Pod],
    budgets: &[PodDisruptionBudget],
    policy: &DrainPolicy,
) -> BTreeMap<BudgetKey, &'p Pod> {
    let mut found = BTreeMap::new();
    for pod in pods {
        if classify(pod, policy, DrainContext::default()) != Disposition::Evict {
            continue;
        }
        if let Forecast::Blocked(budget) = forecast(pod, budgets) {
            found.entry(key(budget)).or_insert(pod);
        }
    }
    found
}

/// Evaluates the drain as a whole and each pod on the Node. Blocked pods are listed first.
pub fn judge(seen: &Seen, options: &DrainOptions) -> (Check, Vec<PlanPod>) {
    let unjudged = |verdict, message: &str| (Check::new(Rule::Drain, verdict, message), Vec::new());
    let policy = match DrainPolicy::new(options) {
        Ok(policy) => policy,
        Err(error) => {
            let message = format!(
                "the drain cannot start because spec.drain.skipSelector is invalid: {error}"
            );
            return unjudged(Verdict::Wait, &message);
        }
    };
    let Some(pods) = &seen.pods else {
        let message = "The Node's pods could not be listed, so the drain might still be blocked";
        return unjudged(Verdict::Proceed, message);
    };
    let mut judged: Vec<_> = pods.iter().map(|p| judge_pod(p, seen, &policy)).collect();
    judged.sort_by_cached_key(|pod| {
        let name = (pod.namespace.clone(), pod.name.clone());
        (pod.blocked_by.is_none(), pod.action == "Skip", name)
    });
    (summary(&judged, seen.budgets.is_some()), judged)
}

fn judge_pod(pod: &Pod, seen: &Seen, policy: &DrainPolicy) -> PlanPod {
    let is_protected = !seen.is_dead || is_ready(pod);
    let budgets = seen.budgets.as_deref().filter(|_| is_protected);
    let budgets = budgets.unwrap_or_default();
    let mut has_note = false;
    let refuse =
        |reason: Reason, cause: &str| ("Refuse", Some(reason.to_string()), cause.to_owned());
    let (action, blocked_by_name, detail) = match classify(pod, policy, DrainContext::default()) {
        Disposition::Skip(why) => ("Skip", None, format!("not evicted: {}", why.as_str())),
        Disposition::Gone => ("Skip", None, "already deleted".to_owned()),
        Disposition::Terminating => ("Wait", None, "already terminating".to_owned()),
        Disposition::Refuse(why) => refuse(why.into(), why.explain()),
        Disposition::Evict
            if let Some(cause) = seen.immovable.get(&pod_name(pod)).filter(|_| !seen.is_dead) =>
        {
            refuse(Reason::NotMigratable, cause)
        }
        Disposition::Evict => {
            let (blocked, detail) = eviction(pod, budgets, &seen.tried);
            let mut notes =
                Vec::from_iter(own_directory(pod).map(|path| {
                    format!("its files in hostPath {path} do not move to another Node")
                }));
            if let Some(job) = controller(pod).filter(|owner| owner.kind == "Job") {
                notes.push(format!(
                    "the eviction interrupts Job {}, which fails if it has reached its backoffLimit",
                    job.name
                ));
            }
            has_note = !notes.is_empty() || (Operator::of(pod).is_some() && !detail.is_empty());
            if !detail.is_empty() {
                notes.insert(0, detail);
            }
            ("Evict", blocked, notes.join("; "))
        }
    };
    let agent = is_agent_pod(pod, ichor_api::names::AGENT_NAMESPACE);
    PlanPod {
        namespace: pod.metadata.namespace.clone().unwrap_or_default(),
        name: pod.metadata.name.clone().unwrap_or_default(),
        action,
        has_note,
        overlapping_budgets: action == "Evict"
            && blocked_by_name.is_some()
            && budgets_of(pod, budgets).len() > 1,
        blocked_by: blocked_by_name,
        detail: match (agent, detail.is_empty()) {
            (false, _) => detail,
            (true, true) => AGENT_MOVES.to_owned(),
            (true, false) => format!("{AGENT_MOVES}; {detail}"),
        },
    }
}

/// A hostPath directory in which `pod` stores files that last.
fn own_directory(pod: &Pod) -> Option<String> {
    let mut written = host_paths(pod).filter(|used| used.user == User::Pod);
    written.find_map(|used| top_directory(&used.path).is_some().then_some(used.path))
}

fn eviction(
    pod: &Pod,
    budgets: &[PodDisruptionBudget],
    tried: &BTreeMap<BudgetKey, Tried>,
) -> (Option<String>, String) {
    match forecast(pod, budgets) {
        Forecast::Free if Operator::of(pod) == Some(Operator::KubeVirt) => {
            (None, Operator::KubeVirt.action().to_owned())
        }
        Forecast::Free => (None, String::new()),
        Forecast::Allowed(budget) => {
            let described = describe_budget(&blocked_by(budget));
            (None, format!("covered by PodDisruptionBudget {described}"))
        }
        Forecast::Blocked(budget) => match tried.get(&key(budget)) {
            Some(Tried::Allowed) => (None, String::new()),
            Some(Tried::UntilCordon(operator)) => (None, operator.action().to_owned()),
            None => (
                Some(key(budget).1),
                format!("blocked by {}", explain_for(pod, budget)),
            ),
        },
        Forecast::SeveralBudgets(covering) => {
            let names = covering.iter().map(|b| key(b).1).join(", ");
            let detail = format!(
                "covered by {} PodDisruptionBudgets ({names}); Kubernetes cannot evict a pod that has more than one",
                covering.len()
            );
            (Some(names), detail)
        }
    }
}

fn summary(pods: &[PlanPod], budgets_seen: bool) -> Check {
    let count = |wanted: &dyn Fn(&PlanPod) -> bool| {
        i64::try_from(pods.iter().filter(|p| wanted(p)).count()).unwrap_or(i64::MAX)
    };
    let must_go = count(&|p| p.action != "Skip");
    let blocked = count(&|p| p.blocked_by.is_some());
    let total = text::count(must_go, "pod");
    let message = match (blocked, budgets_seen) {
        (0, true) => format!("{total} to evict, none blocked"),
        (0, false) => {
            format!("{total} to evict, none blocked (PodDisruptionBudgets were not checked)")
        }
        _ => format!("{blocked} of {total} cannot be evicted"),
    };
    // `before` counts the pods that must leave, and `after` those that are currently blocked.
    let mut check = Check::proceed(Rule::Drain, Some((must_go, blocked)), message);
    if blocked > 0 {
        check.verdict = Verdict::Wait;
    }
    check
}
