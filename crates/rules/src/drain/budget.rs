//! Predicts and explains the Eviction API's response from a pod's PodDisruptionBudgets.

use ichor_api::machine::BudgetStatus;
use ichor_k8s::conditions::pod_condition;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::ResourceExt as _;
use kube::core::{Selector, SelectorExt as _};

use super::Operator;
use ichor_text::{count, printable};

/// Whether the pod is Ready, which a PodDisruptionBudget counts as healthy.
pub fn is_ready(pod: &Pod) -> bool {
    pod_condition(pod, "Ready").is_some_and(|c| c.status == "True")
}

/// Whether the eviction API skips PodDisruptionBudgets for this pod, because it is finished,
/// pending or terminating.
pub fn ignores_budgets(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_some()
        || matches!(
            pod.status.as_ref().and_then(|s| s.phase.as_deref()),
            Some("Succeeded" | "Failed" | "Pending")
        )
}

/// In policy/v1, an empty selector matches every pod in the namespace. A missing or invalid
/// selector matches none.
fn selects(selector: Option<&LabelSelector>, pod: &Pod) -> bool {
    let Some(selector) = selector else {
        return false;
    };
    let readable = selector.match_expressions.iter().flatten().all(|e| {
        let values = e.values.as_ref().is_some_and(|v| !v.is_empty());
        match e.operator.as_str() {
            "In" | "NotIn" => values,
            _ => !values,
        }
    });
    let Ok(query) = Selector::try_from(selector.clone()) else {
        return false;
    };
    readable && query.matches(pod.labels())
}

/// The PodDisruptionBudgets that cover `pod`, in the order given.
pub fn budgets_of<'b>(
    pod: &Pod,
    budgets: &'b [PodDisruptionBudget],
) -> Vec<&'b PodDisruptionBudget> {
    budgets
        .iter()
        .filter(|b| b.metadata.namespace == pod.metadata.namespace)
        .filter(|b| selects(b.spec.as_ref().and_then(|s| s.selector.as_ref()), pod))
        .collect()
}

/// The PodDisruptionBudget's counts, for `status.drain`.
pub fn blocked_by(budget: &PodDisruptionBudget) -> BudgetStatus {
    let status = budget.status.clone().unwrap_or_default();
    BudgetStatus {
        name: budget.metadata.name.clone().unwrap_or_default(),
        allowed: status.disruptions_allowed,
        current: status.current_healthy,
        desired: status.desired_healthy,
    }
}

/// Formats a PodDisruptionBudget with its counts.
pub fn describe_budget(budget: &BudgetStatus) -> String {
    let (name, allowed) = (&budget.name, count(budget.allowed, "disruption"));
    let (current, desired) = (budget.current, budget.desired);
    format!("{name} ({allowed} allowed; {current} healthy, {desired} required)")
}

/// Whether the PodDisruptionBudget's status reflects its current generation.
fn is_settled(budget: &PodDisruptionBudget) -> bool {
    let observed = budget.status.as_ref().and_then(|s| s.observed_generation);
    observed.unwrap_or(0) >= budget.metadata.generation.unwrap_or(0)
}

/// Whether the PodDisruptionBudget requires all of its pods.
pub(super) fn never_allows(budget: &PodDisruptionBudget) -> bool {
    let status = budget.status.as_ref().filter(|_| is_settled(budget));
    status.is_some_and(|s| s.expected_pods > 0 && s.desired_healthy >= s.expected_pods)
}

fn releases_unready_pods(budget: &PodDisruptionBudget) -> bool {
    let spec = budget.spec.as_ref();
    spec.and_then(|s| s.unhealthy_pod_eviction_policy.as_deref()) == Some("AlwaysAllow")
}

/// The predicted response of the eviction API.
#[derive(Clone, Debug, PartialEq)]
pub enum Forecast<'b> {
    /// Allowed without using any PodDisruptionBudget's allowance.
    Free,
    /// Allowed, using one disruption of this PodDisruptionBudget.
    Allowed(&'b PodDisruptionBudget),
    /// This PodDisruptionBudget refuses.
    Blocked(&'b PodDisruptionBudget),
    /// More than one PodDisruptionBudget covers the pod, so the API always returns 500.
    SeveralBudgets(Vec<&'b PodDisruptionBudget>),
}

/// Predicts the eviction API's response for `pod` from the last status of `budgets`, without a
/// request. Plans use it, and a drain uses it to skip evictions that would cause a server error.
pub fn forecast<'b>(pod: &Pod, budgets: &'b [PodDisruptionBudget]) -> Forecast<'b> {
    if ignores_budgets(pod) {
        return Forecast::Free;
    }
    let covering = budgets_of(pod, budgets);
    let budget = match covering.as_slice() {
        [] => return Forecast::Free,
        [one] => *one,
        _ => return Forecast::SeveralBudgets(covering),
    };
    let status = budget.status.clone().unwrap_or_default();
    if !is_ready(pod) {
        let healthy =
            status.current_healthy >= status.desired_healthy && status.desired_healthy > 0;
        if releases_unready_pods(budget) || healthy {
            return Forecast::Free;
        }
    }
    if is_settled(budget) && status.disruptions_allowed > 0 {
        Forecast::Allowed(budget)
    } else {
        Forecast::Blocked(budget)
    }
}

/// Whether `budget` allows the eviction of `pod` because it requires less than `before`. More healthy
/// pods do not count, because the end of a drain can cause them.
pub fn is_relaxed(budget: &PodDisruptionBudget, before: &BudgetStatus, pod: &Pod) -> bool {
    let requires_less = blocked_by(budget).desired < before.desired
        || (releases_unready_pods(budget) && !is_ready(pod));
    requires_less
        && !matches!(
            forecast(pod, std::slice::from_ref(budget)),
            Forecast::Blocked(_)
        )
}

/// Like [`explain`], but also names an operator that the pod reveals.
pub fn explain_for(pod: &Pod, budget: &PodDisruptionBudget) -> String {
    let Some(operator) = Operator::of(pod) else {
        return explain_cause(budget, is_ready(pod), is_rook(pod));
    };
    let namespace = budget.metadata.namespace.as_deref().unwrap_or_default();
    let name = blocked_by(budget).name;
    format!(
        "PodDisruptionBudget {namespace}/{}. {}",
        printable(&name),
        operator.action()
    )
}

/// Why `budget` blocks its pods, with its counts. The text follows "blocked by" and
/// has no final period.
pub fn explain(budget: &PodDisruptionBudget) -> String {
    explain_cause(budget, true, false)
}

fn explain_cause(budget: &PodDisruptionBudget, is_pod_ready: bool, is_rook: bool) -> String {
    let namespace = budget.metadata.namespace.as_deref().unwrap_or_default();
    let status = budget.status.clone().unwrap_or_default();
    let numbers = blocked_by(budget);
    let described = describe_budget(&numbers);
    let head = format!("PodDisruptionBudget {namespace}/{}", printable(&described));
    // Check this first, because a status that failed to sync is also out of date.
    let failed = status
        .conditions
        .iter()
        .flatten()
        .find(|c| c.type_ == "DisruptionAllowed" && c.reason == "SyncFailed");
    if let Some(failed) = failed {
        return format!(
            "{head}, whose status Kubernetes failed to compute: {}",
            printable(failed.message.trim_end_matches('.'))
        );
    }
    if !is_settled(budget) {
        return format!("{head}, whose status is out of date");
    }
    if let Some(owner) = budget.owner_references().first() {
        return format!(
            "{head}, which {} {} manages",
            printable(&owner.kind),
            printable(&owner.name)
        );
    }
    // The budget of the monitors has no owner.
    if is_rook {
        return format!("{head}, which protects a daemon that Rook manages");
    }
    if !is_pod_ready {
        return format!("{head}, which also protects pods that are not Ready");
    }
    if never_allows(budget) {
        return format!(
            "{head}, which never allows an eviction with {}",
            count(status.expected_pods, "pod")
        );
    }
    if numbers.current < numbers.desired {
        return format!("{head}, because too few of its pods are healthy");
    }
    head
}

/// Whether the pod is one of Ceph's daemons.
pub fn is_rook(pod: &Pod) -> bool {
    let app = pod.labels().get("app");
    app.is_some_and(|app| app.starts_with("rook-ceph-"))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::drain::tests::pod;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
    use serde_json::json;

    pub(crate) fn budget(
        name: &str,
        selector: serde_json::Value,
        (allowed, current, desired): (i32, i32, i32),
    ) -> PodDisruptionBudget {
        serde_json::from_value(json!({
            "metadata": { "namespace": "default", "name": name, "generation": 1 },
            "spec": { "selector": selector },
            "status": {
                "disruptionsAllowed": allowed,
                "currentHealthy": current,
                "desiredHealthy": desired,
                "expectedPods": current + 1,
                "observedGeneration": 1,
            },
        }))
        .unwrap()
    }

    fn running(labels: serde_json::Value, ready: bool) -> Pod {
        let mut pod = pod(json!({ "status": { "phase": "Running", "conditions": [
            { "type": "Ready", "status": if ready { "True" } else { "False" } }
        ] } }));
        pod.metadata.labels = serde_json::from_value(labels).unwrap();
        pod
    }

    fn names(found: &[&PodDisruptionBudget]) -> Vec<String> {
        found
            .iter()
            .map(|b| b.metadata.name.clone().unwrap())
            .collect()
    }

    #[test]
    fn budgets_cover_pods_by_policy_v1_rules() {
        let web = running(json!({ "app": "web" }), true);
        let bare = running(json!(null), true);
        let mut elsewhere = budget("elsewhere", json!({}), (1, 1, 0));
        elsewhere.metadata.namespace = Some("other".into());
        let budgets = [
            budget("all", json!({}), (1, 1, 0)),
            budget("none", json!(null), (1, 1, 0)),
            budget("web", json!({ "matchLabels": { "app": "web" } }), (1, 1, 0)),
            budget("db", json!({ "matchLabels": { "app": "db" } }), (1, 1, 0)),
            budget(
                "not-db",
                json!({ "matchExpressions": [{ "key": "app", "operator": "NotIn", "values": ["db"] }] }),
                (1, 1, 0),
            ),
            budget(
                "unreadable",
                json!({ "matchExpressions": [{ "key": "app", "operator": "NotIn", "values": [] }] }),
                (1, 1, 0),
            ),
            budget(
                "unknown-operator",
                json!({ "matchExpressions": [{ "key": "app", "operator": "Like" }] }),
                (1, 1, 0),
            ),
            elsewhere,
        ];
        assert_eq!(names(&budgets_of(&web, &budgets)), ["all", "web", "not-db"]);
        assert_eq!(names(&budgets_of(&bare, &budgets)), ["all", "not-db"]);
    }

    #[test]
    fn ready_pod_is_evictable_while_a_disruption_is_allowed() {
        let pod = running(json!({}), true);
        let allowing = [budget("b", json!({}), (1, 3, 2))];
        assert!(matches!(forecast(&pod, &allowing), Forecast::Allowed(_)));
        let blocking = [budget("b", json!({}), (0, 2, 2))];
        assert!(matches!(forecast(&pod, &blocking), Forecast::Blocked(_)));
    }

    #[test]
    fn unready_pod_is_evictable_if_the_workload_is_healthy_or_always_allowed() {
        let pod = running(json!({}), false);
        let healthy = [budget("b", json!({}), (0, 2, 2))];
        assert_eq!(forecast(&pod, &healthy), Forecast::Free);
        let unhealthy = [budget("b", json!({}), (0, 1, 2))];
        assert!(matches!(forecast(&pod, &unhealthy), Forecast::Blocked(_)));
        let none_wanted = [budget("b", json!({}), (0, 0, 0))];
        assert!(matches!(forecast(&pod, &none_wanted), Forecast::Blocked(_)));
        let mut always = budget("b", json!({}), (0, 0, 2));
        always.spec.as_mut().unwrap().unhealthy_pod_eviction_policy = Some("AlwaysAllow".into());
        assert_eq!(forecast(&pod, &[always]), Forecast::Free);
    }

    #[test]
    fn a_budget_whose_status_is_older_than_its_spec_blocks() {
        let pod = running(json!({}), true);
        let mut stale = budget("b", json!({}), (5, 5, 0));
        stale.metadata.generation = Some(2);
        assert!(matches!(
            forecast(&pod, std::slice::from_ref(&stale)),
            Forecast::Blocked(_)
        ));
        assert_ne!(explain(&stale), explain(&budget("b", json!({}), (5, 5, 0))));
    }

    #[test]
    fn overlapping_budgets_are_predicted() {
        let budgets = [
            budget("one", json!({}), (9, 9, 0)),
            budget("two", json!({}), (9, 9, 0)),
        ];
        let running_pod = running(json!({}), true);
        match forecast(&running_pod, &budgets) {
            Forecast::SeveralBudgets(found) => assert_eq!(names(&found), ["one", "two"]),
            other => panic!("{other:?}"),
        }
        // The API ignores PodDisruptionBudgets for a pending pod, even overlapping ones.
        let pending = pod(json!({ "status": { "phase": "Pending" } }));
        assert_eq!(forecast(&pending, &budgets), Forecast::Free);
    }

    #[test]
    fn the_explanation_has_the_numbers_and_no_remedy() {
        let mut all = budget("web", json!({}), (0, 1, 1));
        all.status.as_mut().unwrap().expected_pods = 1;
        let message = explain(&all);
        assert!(message.contains("default/web"), "{message}");
        assert_eq!(
            message.matches(char::is_numeric).collect::<String>(),
            "0111"
        );
        assert!(
            message.ends_with("never allows an eviction with 1 pod"),
            "{message}"
        );
        let mut failed = budget("web", json!({}), (0, 0, 0));
        failed.status.as_mut().unwrap().conditions = Some(vec![Condition {
            type_: "DisruptionAllowed".into(),
            status: "False".into(),
            reason: "SyncFailed".into(),
            message: "found no controllers for pod".into(),
            ..serde_json::from_value(json!({
                "type": "", "status": "", "reason": "", "message": "",
                "lastTransitionTime": "2026-01-01T00:00:00Z"
            }))
            .unwrap()
        }]);
        // The controller does not update `observedGeneration` when it fails.
        failed.status.as_mut().unwrap().observed_generation = None;
        assert!(explain(&failed).ends_with(": found no controllers for pod"));
    }
}
