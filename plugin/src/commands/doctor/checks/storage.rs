//! Reports the storage that would block a rollout, or that a rollout cannot protect.

use ichor_storage::{Problem, Warning};

use super::{Check, Found, passed, warning};

pub(super) fn checks(found: &Found) -> Vec<Check> {
    const NAME: &str = "storage";
    let recovery = match &found.evidence.storage {
        Some(Ok(recovery)) => recovery,
        Some(Err(cause)) => {
            return vec![warning(NAME, format!("could not check {cause}"))];
        }
        None => return Vec::new(),
    };
    let mut local = found.clusters().filter(|cluster| cluster.is_local());
    let is_guarded = local.all(|cluster| {
        !cluster.rollout().health_checks.is_empty() || !cluster.rollout().delay().is_zero()
    });
    let warnings = recovery.warnings.iter().map(|risk| match risk {
        Warning::Unwatched(driver) if is_guarded => passed(
            NAME,
            format!("rollouts rely on your health checks or delay for the volumes of {driver}"),
        ),
        other => warning(NAME, other.to_string()),
    });
    let problems = recovery.beyond(None);
    let waits = problems.first().map(|_| {
        warning(
            NAME,
            format!("rollouts wait, because {}", Problem::list(&problems)),
        )
    });
    warnings.chain(waits).collect()
}
