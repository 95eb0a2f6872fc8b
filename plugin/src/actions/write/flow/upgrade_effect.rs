//! Describes new versions or installers by the difference between the plans without and with them.

use ichor_api::TalosCluster;
use ichor_api::upgrade::Component;
use ichor_text::{abridged, count};
use ichor_upgrade::{Hop, Plan};
use itertools::Itertools as _;
use serde_json::Value;

use super::Run;
use crate::client::resources;
use crate::git::Change;
use crate::ui::markdown::escape;

impl Run<'_> {
    /// The impact and the steps. `in_git` is the cluster's manifest before the change.
    pub(super) async fn upgrade_effect(&self, in_git: Option<&Value>) -> (String, String) {
        let gathered = &self.gathered;
        let mut before = gathered.object.clone();
        for change in self.changes() {
            let value = match change.read(in_git.unwrap_or(&gathered.object)) {
                Value::Null if change.value.is_array() => Value::Array(Vec::new()),
                value => value.clone(),
            };
            Change { value, ..*change }.make(&mut before);
        }
        let (namespace, name) = (Some(&*gathered.namespace), Some(&*gathered.name));
        let machines = resources::machines(self.gated.session, namespace, name).await;
        let plan = |cluster| {
            let cluster: TalosCluster = serde_json::from_value(cluster).ok()?;
            Some(ichor_upgrade::plan(&cluster, machines.as_ref().ok()?))
        };
        let Some(after) = plan(self.changed()) else {
            return (
                MAY_REBOOT.to_owned(),
                format!("The cluster could not be read, so the steps are unknown. {UNKNOWN_STEPS}"),
            );
        };
        let earlier = plan(before).map(|plan| plan.hops).unwrap_or_default();
        let (mut own, mut others) = (Vec::new(), Vec::new());
        for hop in &after.hops {
            let same = earlier
                .iter()
                .find(|old| (old.component, &old.to) == (hop.component, &hop.to));
            let mut new = hop.clone();
            new.machines
                .retain(|machine| !same.is_some_and(|old| old.machines.contains(machine)));
            if new.machines.len() < hop.machines.len() {
                others.push(hop);
            }
            if !new.machines.is_empty() {
                own.push(new);
            }
        }
        let changes_talos = self.changes().iter().any(|c| c.path[1] != "kubernetes");
        let impact = if changes_talos && !after.blockers.is_empty() {
            MAY_REBOOT.to_owned()
        } else {
            impact(&own)
        };
        (impact, steps(&after, &own, &others))
    }
}

const MAY_REBOOT: &str =
    "Ichor drains and **reboots** each machine whose Talos version or schematic changes.";

fn impact(hops: &[Hop]) -> String {
    let talos = hops.iter().filter(|hop| hop.component == Component::Talos);
    let rebooted = talos.flat_map(|hop| &hop.machines).map(|m| m.name.as_str());
    let rebooted = rebooted.sorted().dedup().collect_vec();
    let mut sentences = vec![if rebooted.is_empty() {
        "This change reboots no machine.".to_owned()
    } else {
        let names = escape(&abridged(&rebooted, 10));
        format!("Ichor drains and **reboots** {names}.")
    }];
    if hops
        .iter()
        .any(|hop| hop.component == Component::Kubernetes)
    {
        sentences.push("The Kubernetes components and kubelets restart.".to_owned());
    }
    if !hops.is_empty() {
        sentences.push("Reverting this change does not downgrade a machine, and deleting an installer entry does not restore the previous schematic.".to_owned());
    }
    sentences.join(" ")
}

const UNKNOWN_STEPS: &str = "The upgrade may have a **point of no return** that is not listed here. Before you merge, run `kubectl ichor plan upgrade` with the new versions.";

/// Lists the change's `own` hops. The `others` would run without it.
fn steps(plan: &Plan, own: &[Hop], others: &[&Hop]) -> String {
    if plan.is_up_to_date() {
        return "Every machine already runs these versions.".to_owned();
    }
    let mut paragraphs = Vec::new();
    for (index, hop) in own.iter().enumerate() {
        let point = match &hop.point_of_no_return {
            Some(point) => format!(" **Point of no return:** {}.", escape(point)),
            None => String::new(),
        };
        paragraphs.push(format!(
            "{}. {} {} to {}, on {}.{point}",
            index + 1,
            hop.component,
            escape(&hop.from.to_string()),
            escape(&hop.to.to_string()),
            count(hop.machines.len(), "machine"),
        ));
    }
    if let Some(other) = others.last() {
        paragraphs.push(format!(
            "The cluster is also being upgraded to {} {}, which is not part of this pull request.",
            other.component,
            escape(&other.to.to_string()),
        ));
    }
    // A blocker's message can quote a machine, so only its reason is published.
    let reasons = plan.blockers.iter().map(|b| b.reason.as_str());
    let reasons = reasons.sorted().dedup().join(", ");
    if !reasons.is_empty() {
        paragraphs.push(format!(
            "The upgrade is blocked ({reasons}), and starts once it is possible. {UNKNOWN_STEPS}"
        ));
    }
    paragraphs.join("\n\n")
}
