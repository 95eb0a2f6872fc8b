//! Asks the rollout and the safeguards whether a change may start, and prepares its record.

use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_api::obstacle::Obstacle;
use ichor_api::reason::Reason;
use ichor_api::recovery::Recovery;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_machine_config::disruption::{has_same_value, is_disruptive};
use ichor_machine_config::{Effect, Entry};
use ichor_rollout::standing::Step;
use ichor_rollout::stored::undoes;
use ichor_rules::disruption::Disruption;
use ichor_rules::peers::Peers;
use kube::ResourceExt as _;

use super::assess::Observed;
use super::new_pods;
use crate::error::PassError;
use crate::probe::machines::related;
use crate::probe::{api_server, health, peers, pod_network, recovery};
use crate::runtime::context::Context;
use crate::runtime::key::Key;
use crate::safeguards::{Checked, Safeguards};

/// The surroundings of one machine's change.
pub(super) struct Start<'a> {
    pub key: &'a Key,
    pub cluster: &'a TalosCluster,
    pub all: &'a [&'a TalosMachine],
    pub reads_directly: bool,
    pub holds_lock: bool,
}

impl Start<'_> {
    /// Adds the verdicts to `observed`, and the baseline if the change is about to be sent.
    pub async fn admit(
        &self,
        ctx: &Context,
        observed: &mut Observed,
        is_starting: bool,
        is_sending_restart: bool,
    ) -> Result<(), PassError> {
        let (order, machine) = (observed.order, &observed.machine);
        let begins_restart = is_starting && observed.snapshot.begins_restart();
        let mut gate = None;
        if begins_restart {
            let entries = observed.restarting();
            let verdict = order.admit(ctx, self.cluster, machine, self.all, &entries);
            gate = verdict.await.err();
            if gate.is_none() {
                gate = Box::pin(failing_api_server(ctx, observed)).await;
            }
        }
        if is_sending_restart || (begins_restart && gate.is_none()) {
            let checked = Box::pin(self.check_safeguards(ctx, observed)).await?;
            gate = gate.or(checked.failed().map(Obstacle::from));
            observed.checked = Some(checked);
        }
        if let Some(gate) = gate {
            observed.obstacle = gate.record(
                machine.configuration_obstacle(),
                crate::runtime::time::stamp(),
            );
            observed.snapshot.gate.get_or_insert(gate.message);
        } else if !observed.snapshot.settled {
            // The gates were not evaluated, for example because the agent has just restarted.
            observed.obstacle = machine.configuration_obstacle().cloned().map(Box::new);
        } else if is_starting && self.holds_lock && !observed.unstages {
            observed.baseline = Box::pin(self.baseline(ctx, observed, !begins_restart)).await?;
            if let Some(record) = &observed.baseline
                && self.cluster.is_local()
                && !observed.network_patches().is_empty()
            {
                let pods = Box::pin(pod_network::reachable(ctx, &record.node_name)).await?;
                if pod_network::has_path(ctx, &pods, &record.node_name) {
                    observed.reachable_pods = pods;
                }
            }
            if self.is_canary(observed) {
                Box::pin(new_pods::expect_registries(ctx, observed)).await?;
            }
        }
        Ok(())
    }

    fn is_canary(&self, observed: &Observed) -> bool {
        let entries = observed.snapshot.plan.iter().flat_map(|plan| &plan.entries);
        let open: Vec<_> = entries.filter(|entry| entry.is_open()).collect();
        ichor_fleet::queue::is_canary(&observed.machine, &open, self.all)
    }

    /// Checks whether the healthy machine may restart its components now.
    async fn check_safeguards(
        &self,
        ctx: &Context,
        observed: &Observed,
    ) -> Result<Checked, PassError> {
        let (key, cluster, machine) = (self.key, self.cluster, &observed.machine);
        let machines = &related(ctx, &key.namespace, &key.cluster, &key.name).await?;
        let mut peers = Peers::default();
        if machine.is_control_plane() {
            match (
                ctx.credentials.kubernetes(cluster).await,
                ctx.credentials.talos(cluster).await,
            ) {
                (Ok(client), Ok(config)) => {
                    peers = peers::read(ctx, &client, &config, machines, &machine.name_any()).await;
                }
                (Err(error), _) | (_, Err(error)) => peers = Peers::unknown(error),
            }
        }
        peers.may_repair = observed.is_undo();
        let safeguards = Safeguards {
            // The rollout has decided which machines an undo waits for.
            waits_for_others: !observed.is_undo(),
            reads_directly: self.reads_directly,
            ..Safeguards::of_restart(cluster, machine, machines, &peers)
        };
        safeguards.check(ctx, Disruption::Restart).await
    }

    /// A change that restarts nothing is followed only on its canaries and on machines with a record.
    async fn baseline(
        &self,
        ctx: &Context,
        observed: &Observed,
        is_live: bool,
    ) -> Result<Option<Box<Recovery>>, PassError> {
        let (Ok(plan), machine) = (&observed.snapshot.plan, &observed.machine) else {
            return Ok(None);
        };
        let is_new = |own: &&ConfigurationEntry| {
            let is_sent = matches!(own.state, EntryState::Sending | EntryState::TakenBack);
            (is_sent && own.boot_id.is_none()) || (!is_live && is_disruptive(own))
        };
        let new: Vec<_> = plan.entries.iter().filter(is_new).collect();
        let (damage, is_proven) = (machine.damage(), machine.recovery().is_none());
        let is_followed = || !is_proven || ichor_fleet::queue::is_canary(machine, &new, self.all);
        if is_live && !(plan.effect == Effect::Live && is_followed()) {
            return Ok(None);
        }
        let node = observed.node.as_ref().map(|(client, name)| (client, name));
        let mut step = Step {
            entries: new.iter().copied().map(recovery::step_entry).collect(),
            checks: recovery::passed_checks(ctx, self.cluster, &self.cluster.metadata),
            is_live,
            ..Step::default()
        };
        // No gate has evaluated the checks for a live change.
        if is_live
            && !undoes(machine, step.entries.keys().cloned())
            && let Some((client, _)) = node
        {
            let failed = health::failures(client, self.cluster).await;
            step.checks
                .retain(|c| failed.iter().all(|f| f.stored.digest != *c));
        }
        let mut record = recovery::baseline(ctx, machine, node, step).await?;
        for entry in new.into_iter().map(Entry::of) {
            if let Some((record, damage)) = record.as_mut().zip(damage)
                && damage.entries.contains(&entry.title())
                && record.shared_with(&entry.title()).is_none()
            {
                let others = self.all.iter().filter(|m| m.uid() != machine.uid());
                let equal = others.filter(|other| has_same_value(other, machine, &entry));
                record.share(entry.title(), equal.map(|m| m.name_any()).collect());
            }
        }
        Ok(record)
    }
}

/// An API server that already fails would fail the trial, so only its possible repairs may start.
async fn failing_api_server(ctx: &Context, observed: &Observed) -> Option<Obstacle> {
    if observed.is_undo()
        || observed.restarts_api_server()
        || !observed.network_patches().is_empty()
    {
        return None;
    }
    let (talos, _) = observed.talos.as_ref()?;
    let cause = api_server::serving(ctx, &observed.machine, talos)
        .await?
        .err()?;
    Some(Obstacle::new(
        Reason::Waiting,
        format!("waiting for the health check to pass before applying patches: {cause}"),
    ))
}
