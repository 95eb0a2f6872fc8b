//! Waits until a replacement runs with its TalosConfigPatches.

use std::time::Duration;

use ichor_api::cluster::Reboots;
use ichor_api::conditions::{CONFIG_APPLIED, ConfigurationReason};
use ichor_api::{ConditionStatus, TalosCluster, TalosMachine};
use ichor_machine_config::wanted;
use ichor_text::printable;
use tokio::time::Instant;

use crate::actions::patch;
use crate::client::resources;
use crate::client::session::Session;
use crate::ui::error::{Error, ichor};
use crate::ui::io::Io;
use crate::watch::wait::until;

/// Longer than the default settling time and two trials.
const TIMEOUT: Duration = Duration::from_mins(15);

/// Fails if the patches of `name` need attention. `kept` is the machine whose removal must wait.
pub async fn wait(
    session: &Session,
    name: &str,
    kept: Option<&str>,
    io: &mut Io<'_>,
) -> Result<(), Error> {
    let (started, mut shown) = (Instant::now(), String::new());
    let check = async || {
        let machine = resources::machine(session, name).await?;
        let (cause, is_transient) = match machine.condition(CONFIG_APPLIED) {
            Some(applied) if applied.status == ConditionStatus::True => return Ok(Some(())),
            Some(applied) => (
                printable(&applied.message).into_owned(),
                matches!(
                    ConfigurationReason::of(applied.reason),
                    Some(ConfigurationReason::Waiting | ConfigurationReason::Sending)
                ),
            ),
            // A machine that was configured with talosctl becomes Ready before it has the condition.
            None if wanted(&patch::parsed_patches(session).await?, &machine).is_empty() => {
                return Ok(Some(()));
            }
            None => (
                "the agent has not checked its configuration".to_owned(),
                true,
            ),
        };
        // The caller waits for the remaining values after the removal.
        if let Some(old) = kept
            && needs_removal(&machine, &resources::machine(session, old).await?)
        {
            io.note(&format!(
                "{name} receives any remaining patches after {old} is removed."
            ));
            return Ok(Some(()));
        }
        let reason = machine.condition(CONFIG_APPLIED).map(|c| c.reason);
        let reboots_automatically = reason == Some(ConfigurationReason::RebootPending.into())
            && has_automatic_reboots(session, &machine).await?;
        if reboots_automatically && kept.is_none() {
            io.note(&format!(
                "The agent reboots {name} to apply its remaining patches."
            ));
            return Ok(Some(()));
        }
        if !(is_transient || reboots_automatically) || started.elapsed() > TIMEOUT {
            let (result, then) = match kept {
                Some(old) => (
                    format!("{old} was not removed because its replacement {name}"),
                    ", then run the same command again",
                ),
                None => (format!("{name} has joined, but"), ""),
            };
            return Err(Error::would_wait(format!(
                "{result} does not have all of its patches: {cause}"
            ))
            .hint(format!("Fix the cause{then}:"), ichor("why", name)));
        }
        if cause != shown {
            io.note(&format!("Waiting for the patches of {name}: {cause}"));
            shown = cause;
        }
        Ok(None)
    };
    until(Duration::from_millis(500), Duration::MAX, check)
        .await
        .map(drop)
}

async fn has_automatic_reboots(session: &Session, machine: &TalosMachine) -> Result<bool, Error> {
    let (reader, name) = (session.reader(), &machine.spec.cluster_ref.name);
    let cluster = reader.get::<TalosCluster>(&session.namespace, name).await?;
    let configuration = cluster.and_then(|cluster| cluster.spec.configuration);
    Ok(configuration.is_some_and(|c| c.reboots == Reboots::Automatic))
}

/// Whether the patches of `new` may be waiting for `old` to leave. The agent restarts nothing during a
/// control plane membership change, and an unhealthy worker counts against `maxUnavailable`.
fn needs_removal(new: &TalosMachine, old: &TalosMachine) -> bool {
    use ConfigurationReason::{NeedsUpgrade, RebootPending, Waiting};
    let reason = new
        .condition(CONFIG_APPLIED)
        .and_then(|applied| ConfigurationReason::of(applied.reason));
    matches!(reason, Some(Waiting | RebootPending | NeedsUpgrade))
        && (old.is_control_plane() || !crate::plan::replace::is_ready(old))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine(role: &str, kind: &str, status: &str, reason: &str) -> TalosMachine {
        serde_json::from_value(serde_json::json!({
            "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosMachine", "metadata": {},
            "spec": {"clusterRef": {"name": "demo"}, "role": role, "address": "192.0.2.1"},
            "status": {"conditions": [{
                "type": kind, "status": status, "reason": reason, "message": "",
                "lastTransitionTime": "2026-01-01T00:00:00Z",
            }]},
        }))
        .unwrap()
    }

    #[test]
    fn a_removal_does_not_wait_for_patches_that_wait_for_it() {
        for (role, old_is_ready, reason, expected) in [
            ("controlplane", "True", "Waiting", true),
            ("controlplane", "True", "RebootPending", true),
            ("controlplane", "True", "NeedsUpgrade", true),
            ("controlplane", "True", "NotWell", false),
            ("worker", "False", "Waiting", true),
            ("worker", "False", "Refused", false),
            ("worker", "True", "Waiting", false),
        ] {
            let new = machine(role, CONFIG_APPLIED, "False", reason);
            let old = machine(role, "Ready", old_is_ready, "");
            assert_eq!(needs_removal(&new, &old), expected, "{role} {reason}");
        }
    }
}
