//! Reports the storage that would block a rollout, or that a rollout cannot protect.

use ichor_storage::{Problem, Warning};

use super::{Check, Found, State, check};

pub(super) fn checks(found: &Found) -> Vec<Check> {
    const NAME: &str = "storage";
    let recovery = match &found.evidence.storage {
        Some(Ok(recovery)) => recovery,
        Some(Err(cause)) => {
            return vec![check(
                NAME,
                State::Warning,
                format!("could not check {cause}"),
            )];
        }
        None => return Vec::new(),
    };
    let mut local = found
        .clusters
        .iter()
        .flatten()
        .flatten()
        .filter(|cluster| cluster.is_local());
    let is_guarded = local.all(|cluster| {
        !cluster.rollout().health_checks.is_empty() || !cluster.rollout().delay().is_zero()
    });
    let warnings = recovery.warnings.iter().map(|warning| match warning {
        Warning::Unwatched(driver) if is_guarded => check(
            NAME,
            State::Ok,
            format!("rollouts rely on your health checks or delay for the volumes of {driver}"),
        ),
        warning => check(NAME, State::Warning, warning.to_string()),
    });
    let problems = recovery.beyond(None);
    let waits = problems.first().map(|_| {
        check(
            NAME,
            State::Warning,
            format!("rollouts wait, because {}", Problem::list(&problems)),
        )
    });
    warnings.chain(waits).collect()
}
