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
    let mut checks: Vec<_> = warnings.collect();
    if !problems.is_empty() {
        let cause = Problem::list(&problems);
        checks.push(warning(NAME, format!("rollouts wait, because {cause}")));
    }
    checks
}
