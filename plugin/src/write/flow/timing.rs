//! Tells the user when an overridden patch reaches the machines, and what can delay it.

use ichor_api::TalosCluster;
use ichor_diagnosis::advice;
use ichor_diagnosis::findings::obstacles;
use ichor_machine_config::{self as machine_config, Effect};
use ichor_rollout::stored::undoes;
use ichor_schedule::window;

use super::{Finished, Run};
use crate::resources::{self, name_of};
use crate::start::Scope;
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
        let is_started = call
            .start
            .is_some_and(|start| start.result(call.session, call.name).is_ok());
        let closed = window::check(cluster, call.session.clock().now)
            .err()
            .filter(|_| !is_started);
        finished.note(&if let Some(closed) = closed && Box::pin(self.heeds_schedule(cluster)).await {
let start = advice::start(&format!("tcp/{}", call.name), &call.session.given.at(&self.gathered.namespace));
format!("No service restarts yet: {closed}. {}", start.lines().collect::<Vec<_>>().join("\n"))
} else if call.now || is_started {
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
        if call.content.is_some_and(|new| {
            machine_config::entries(&new.text).is_ok_and(|all| machine_config::wait_for_boot(&all))
        }) {
            finished.note("Some settings of the patch take effect only after a reboot, which this command does not start.");
        }
        for warning in obstacles(cluster, call.session.clock()) {
            finished.note(&warning);
        }
    }

    /// Whether the change restarts a service, and is no undo of damage. True if that is unknown.
    async fn heeds_schedule(&self, cluster: &TalosCluster) -> bool {
        let call = self.call;
        let Ok(Scope {
            machines,
            mut patches,
            ..
        }) = Scope::read(call.session, cluster.clone()).await
        else {
            return true;
        };
        // A dry run has stored nothing.
        patches.retain_mut(|patch| {
            name_of(&patch.metadata) != call.name
                || call
                    .content
                    .inspect(|new| patch.spec.patch.clone_from(&new.text))
                    .is_some()
        });
        let patches: Vec<_> = patches
            .into_iter()
            .map(machine_config::ParsedPatch::new)
            .collect();
        let restarts = machines
            .iter()
            .filter(|m| m.has_finalizer())
            .filter_map(|machine| {
                let mut changes = machine_config::changes(
                    &machine_config::wanted(&patches, machine),
                    machine_config::on_record(machine),
                );
                changes.retain(|(entry, _)| {
                    let risk = machine_config::risk(&entry.map, &entry.key, None);
                    risk.class.effect() == Effect::Tried
                        || (risk.restarts && risk.class.effect() == Effect::Live)
                });
                changes.first()?;
                Some(!undoes(
                    machine,
                    changes.iter().map(|(entry, _)| entry.title()),
                ))
            });
        restarts.min().unwrap_or(false)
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
