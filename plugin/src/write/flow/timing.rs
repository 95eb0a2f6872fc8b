//! Tells the user when an overridden patch reaches the machines, and what can delay it.

use ichor_api::TalosCluster;
use ichor_diagnosis::findings::obstacles;

use super::{Finished, Run};
use crate::resources::{self, name_of};
use crate::write::gather::Cluster;
use crate::write::plan::Action;

impl Run<'_> {
    pub(super) async fn add_timing(&self, finished: &mut Finished) {
        let call = self.call;
        let (Action::UpdatePatch | Action::DeletePatch, Cluster::Found(cluster)) =
            (call.action, &self.gathered.cluster)
        else {
            return;
        };
        if !call.override_asked {
            return;
        }
        let settle = self.settle(cluster).await;
        finished.note(&if call.now {
            format!(
                "The first machine changes now, unless another patch changed in the last {settle}."
            )
        } else {
            let skip = match call.action {
                Action::UpdatePatch => "To start now, repeat the command with --now",
                _ => "To shorten the wait, lower that field of the TalosCluster. Next time, add --now",
            };
            format!("The first machine changes in {settle} (spec.configuration.settle). {skip}.")
        });
        let rollout = cluster.rollout();
        let gates = [
            (rollout.paused, "spec.rollout.paused"),
            (!rollout.windows.is_empty(), "spec.rollout.windows"),
            (
                !rollout.health_checks.is_empty(),
                "spec.rollout.healthChecks",
            ),
            (rollout.delay.is_some(), "spec.rollout.delay"),
        ];
        let gates: Vec<_> = gates
            .into_iter()
            .filter_map(|(applies, field)| applies.then_some(field))
            .collect();
        if !gates.is_empty() {
            finished.note(&format!(
                "A change that restarts or reboots a healthy machine also follows {}.",
                gates.join(", ")
            ));
        }
        for warning in obstacles(cluster, call.session.clock()) {
            finished.note(&warning);
        }
    }

    /// The cluster's settle time, or the agent's default.
    async fn settle<'c>(&self, cluster: &'c TalosCluster) -> &'c str {
        if let Some(settle) = cluster
            .spec
            .configuration
            .as_ref()
            .and_then(|c| c.settle.as_deref())
        {
            return settle;
        }
        let remains = |(name, of): &(String, String)| {
            name != self.call.name && of == name_of(&cluster.metadata)
        };
        let was_last = self.call.action == Action::DeletePatch
            && resources::config_patches(self.call.session, &self.gathered.namespace)
                .await
                .is_ok_and(|all| !all.iter().any(remains));
        if was_last { "15m" } else { "2m" }
    }
}
