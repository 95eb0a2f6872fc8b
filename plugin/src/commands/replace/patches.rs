//! Waits until a replacement runs with its TalosConfigPatches.

use std::time::{Duration, Instant};

use ichor_api::ConditionStatus;
use ichor_api::conditions::{CONFIG_APPLIED, ConfigurationReason};
use ichor_machine_config::wanted;
use ichor_rules::text::printable;

use crate::commands::config;
use crate::error::Error;
use crate::io::Io;
use crate::resources;
use crate::session::Session;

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
    loop {
        let machine = resources::machine(session, name).await?;
        let (cause, is_transient) = match machine.condition(CONFIG_APPLIED) {
            Some(applied) if applied.status == ConditionStatus::True => return Ok(()),
            Some(applied) => (
                printable(&applied.message).into_owned(),
                matches!(
                    ConfigurationReason::parse(&applied.reason),
                    Some(ConfigurationReason::Waiting | ConfigurationReason::Sending)
                ),
            ),
            // A machine that was configured with talosctl becomes Ready before it has the condition.
            None if wanted(&config::patches(session).await?, &machine).is_empty() => return Ok(()),
            None => (
                "the agent has not checked its configuration".to_owned(),
                true,
            ),
        };
        if !is_transient || started.elapsed() > TIMEOUT {
            let (result, then) = match kept {
                Some(old) => (
                    format!("{old} was not removed because its replacement {name}"),
                    ", then run the same command again",
                ),
                None => (format!("{name} has joined, but"), ""),
            };
            return Err(Error::WouldWait(format!(
                "{result} does not have all of its patches: {cause}\nFix the cause{then}:\n  {}",
                session.suggest("kubectl ichor why", name, "")
            )));
        }
        if cause != shown {
            io.note(&format!("Waiting for the patches of {name}: {cause}"));
            shown = cause;
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}
