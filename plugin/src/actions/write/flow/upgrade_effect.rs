//! Describes new versions or installers by the difference between the plans without and with them.

use std::collections::BTreeSet;

use ichor_api::TalosCluster;
use ichor_api::upgrade::Component;
use ichor_text::{abridged, count};
use ichor_upgrade::{Hop, Plan};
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
        for change in self.wanted.write.changes() {
            let value = match change.read(in_git.unwrap_or(&gathered.object)) {
                Value::Null if change.value.is_array() => Value::Array(Vec::new()),
                value => value.clone(),
            };
            Change { value, ..*change }.make(&mut before);
        }
        let machines = resources::machines(
            self.gated.session,
            Some(&gathered.namespace),
            Some(&gathered.name),
        )
        .await;
        let plan = |cluster| {
            Some(ichor_upgrade::plan(
                &serde_json::from_value::<TalosCluster>(cluster).ok()?,
                machines.as_ref().ok()?,
            ))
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
        let changes_talos = self
            .wanted
            .write
            .changes()
            .iter()
            .any(|change| change.path[1] != "kubernetes");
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
    let rebooted: BTreeSet<_> = talos
        .flat_map(|hop| &hop.machines)
        .map(|machine| machine.name.as_str())
        .collect();
    let mut sentences = vec![if rebooted.is_empty() {
        "This change reboots no machine.".to_owned()
    } else {
        format!(
            "Ichor drains and **reboots** {}.",
            escape(&abridged(&Vec::from_iter(rebooted), 10))
        )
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
    let reasons: BTreeSet<_> = plan.blockers.iter().map(|b| b.reason.as_str()).collect();
    if !reasons.is_empty() {
        let reasons = Vec::from_iter(reasons).join(", ");
        paragraphs.push(format!(
            "The upgrade is blocked ({reasons}), and starts once it is possible. {UNKNOWN_STEPS}"
        ));
    }
    paragraphs.join("\n\n")
}
