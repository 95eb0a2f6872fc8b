//! Brings every machine to a stage, one write at a time.

use std::collections::BTreeMap;
use std::time::Duration;

use ichor_lock::DisruptiveLock;
use ichor_talos::{ApplyMode, CallError};
use ichor_text::shell::Command;
use jiff::Timestamp;
use serde_json::json;

use super::Entry;
use super::keys::Keys;
use super::machines::{Inspector, Machine, Seen};
use super::refusal::Refusal;
use super::stage::{Stage, Step, decide};
use crate::runtime::failpoint;
use crate::workstation::cluster::Cluster;
use crate::workstation::error::{Error, Result};
use crate::workstation::output::{detail, line, note};
use crate::workstation::pace::Pace;
use crate::workstation::state::State;

const CALL_DEADLINE: Duration = Duration::from_secs(30);

/// Observe mode keeps the agent from changing machines between runs, when nothing holds the lock.
pub(super) async fn require_observing(cluster: &Cluster) -> Result<()> {
    if cluster.current().await?.is_at_rest() {
        return Ok(());
    }
    let patch = Command::new("kubectl patch")
        .object("tcl", &cluster.name)
        .namespace(&cluster.namespace);
    let patch = patch.merge_patch(&json!({"spec": {"mode": "Observe"}}));
    Err(Refusal::NotObserving(format!("{patch}{}", cluster.flags)).into())
}

pub(super) struct Execution<'a> {
    pub cluster: &'a Cluster,
    pub keys: &'a Keys,
    pub machines: &'a [Machine],
    pub state: &'a mut State<Entry>,
    pub lock: &'a mut DisruptiveLock,
    pub timeout: Duration,
}

impl Execution<'_> {
    pub(super) async fn reach(&mut self, goal: Stage) -> Result<()> {
        let (inspector, mut pace) = (Inspector::new(self.keys)?, Pace::new(self.timeout));
        let mut last = None;
        loop {
            let (mut stages, mut seen, mut absent) = (Vec::new(), Vec::new(), None);
            for (machine, result) in inspector.all(self.machines).await {
                match result {
                    Ok(own) => {
                        let stage = own
                            .stage
                            .ok_or_else(|| Refusal::ForeignAuthority(machine.name.clone()))?;
                        stages.push((stage, own.is_confirmed));
                        seen.push(own);
                    }
                    Err(cause) => absent = Some(format!("Waiting for {}: {cause}", machine.name)),
                }
            }
            match absent.map_or_else(|| Ok(decide(&stages, goal)), Err) {
                Err(status) => pace.report(status),
                Ok(Step::Done) => return Ok(()),
                Ok(Step::Wait(index)) => pace.report(format!(
                    "Waiting until {} {}",
                    self.machines[index].name,
                    stages[index].0.describe()
                )),
                Ok(Step::Apply(index, stage)) => {
                    let name = &self.machines[index].name;
                    if last.is_none_or(|(_, pass)| pass != stage) {
                        line(format_args!(
                            "Configuring each machine so that it {}:",
                            stage.describe()
                        ));
                    }
                    if last.replace((index, stage)) != last {
                        detail(name);
                        pace.advance();
                    }
                    match self.apply(name, &seen[index], stage).await {
                        // Talos also refuses a call while the previous one is still running.
                        Err(error) if error.is_passing() || matches!(error, Error::Talos(_)) => {
                            pace.report(format!("Checking again: {error}"));
                        }
                        result => result?,
                    }
                }
            }
            pace.pause().await?;
        }
    }

    async fn apply(&mut self, name: &str, seen: &Seen, stage: Stage) -> Result<()> {
        let changed = stage
            .apply(&seen.configuration, self.keys)
            .ok_or_else(|| Refusal::Uneditable(name.to_owned()))?;
        let intent = self.lock.mark_intent();
        self.state.record(&Entry::Intent {
            machine: name.to_owned(),
            stage,
        })?;
        let permit = self
            .lock
            .permit("RotateCA", &BTreeMap::new(), intent)
            .await?;
        require_observing(self.cluster).await?;
        failpoint::hit("rotate-after-intent");

        let (client, old) = (&seen.client, &seen.configuration);
        let result = client
            .reconfigure(permit, old, &changed, ApplyMode::Now, CALL_DEADLINE)
            .await;
        failpoint::hit("rotate-after-call");
        if let Some(theirs) = result.map_err(without_details)? {
            let file = format!("overwritten-{name}-{}.yaml", Timestamp::now().as_second());
            let path = self.state.save(&file, &theirs)?;
            note(format_args!(
                "Warning: another client changed {name} at the same time, and that change was overwritten. Its configuration is in {}.",
                path.display()
            ));
        }
        Ok(())
    }
}

/// Talos can append a diff of the configuration, with its keys, to an error.
fn without_details(mut error: CallError) -> CallError {
    if let CallError::Refused { message, .. } | CallError::UnknownOutcome(message) = &mut error {
        let words = message
            .split_whitespace()
            .take_while(|word| !word.contains("diff") && word.len() < 64);
        *message = words.collect::<Vec<_>>().join(" ");
    }
    error
}
