//! Completes the advice of `ichor_diagnosis` with the facts that need further reads.

use ichor_api::TalosCluster;
use ichor_api::conditions::BlockedReason;
use ichor_api::machine::DrainPodStatus;
use ichor_diagnosis::advice::{self, Advice};
use ichor_diagnosis::{Finding, Group, Subject, findings};

use crate::client::objects::Objects;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::plan::hold::hold;
use crate::ui::format::Format;

/// Renders the findings of one cluster that `is_shown` selects. Empty if the cluster cannot be read.
pub async fn cluster<T>(
    session: &Session,
    namespace: &str,
    name: &str,
    format: &Format,
    is_shown: impl Fn(&Finding<'_>, &Group<'_>) -> bool,
    render: impl FnOnce(&[(Finding<'_>, Advice)], &Group<'_>) -> Vec<T>,
) -> Vec<T> {
    let objects = Objects::with_histories(session, Some(namespace), Some(name)).await;
    let objects = objects.unwrap_or_default();
    let Some(group) = objects.groups(Some(name)).pop() else {
        return Vec::new();
    };
    let mut matters = findings::merged(&findings::all(&group, format.clock), &group);
    matters.retain(|matter| is_shown(matter, &group));
    render(&explained(session, matters, &group, format).await, &group)
}

/// Pairs each finding with its advice.
pub async fn explained<'a>(
    session: &Session,
    matters: Vec<Finding<'a>>,
    group: &Group<'_>,
    format: &Format,
) -> Vec<(Finding<'a>, Advice)> {
    let mut explained = Vec::new();
    for matter in matters {
        let advice = advise(session, &matter, group, format).await;
        explained.push((matter, advice));
    }
    explained
}

/// The advice for `matter`, with the details that need further reads.
async fn advise(
    session: &Session,
    matter: &Finding<'_>,
    group: &Group<'_>,
    format: &Format,
) -> Advice {
    let general = advice::of(matter, group, format);
    if group.agents_silence(format.clock).is_some() {
        return general;
    }
    if let Subject::Machine(machine) = matter.subject
        && matter.wait.reason == BlockedReason::LocalData
        && group.cluster.is_some_and(TalosCluster::is_local)
        && let Some(node) = resources::node_of(machine)
        && let Ok(seen) = Box::pin(ichor_storage::read(
            &session.reader(),
            group.cluster,
            &node,
            &machine.identity(),
        ))
        .await
    {
        return general.after_evacuations(&seen.evacuations, group.cluster, &format.given);
    }
    let is_draining = (matches!(matter.subject, Subject::Machine(_))
        || blocking_pod(matter).is_some())
        && matter.wait.reason == BlockedReason::DrainFailed;
    if !is_draining || matter.is_held(group) {
        return general;
    }
    match blocking_pod(matter) {
        Some(pod) => {
            advice::drain(pod, &hold(session, pod).await, format).then_resume(matter, group, format)
        }
        None => Advice::note("The agent keeps retrying the drain."),
    }
}

/// The first pod that blocks a drain.
fn blocking_pod<'a>(matter: &Finding<'a>) -> Option<&'a DrainPodStatus> {
    let machine = match matter.subject {
        Subject::Machine(machine) => machine,
        Subject::Operation(operation) => {
            let is_whole = name_of(&operation.metadata) == matter.name;
            let entries = operation.entries().iter();
            let mut concerned = entries.filter(|entry| is_whole || entry.name == matter.name);
            return concerned.find_map(|entry| entry.blocking_pod.as_ref());
        }
        _ => return None,
    };
    let drain = machine.drain_under_way()?;
    let stays = |pod: &&DrainPodStatus| pod.budget.is_some();
    drain.pods.iter().find(stays).or(drain.pods.first())
}
