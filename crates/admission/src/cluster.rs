//! Rules for a TalosCluster. Only changed settings are checked, so that a stored one never prevents
//! another change, such as a pause.

use std::fmt::Display;

use ichor_api::TalosCluster;
use ichor_api::rollout::HealthCheck;
use ichor_api::storage::DriverMode;
use ichor_backup_settings::bucket::Config;
use ichor_backup_settings::recipients::PublicKeys;
use ichor_gates::health;
use ichor_rules::drivers::{EXAMPLES, stores_on_nodes};
use ichor_schedule::window::{closed_until, next_time};
use ichor_text::printable;
use jiff::Timestamp;

use crate::Violation;

const BACKUP: &str = "backup";
const STORAGE: &str = "storage-driver";
const WINDOW: &str = "window";
const HEALTH_CHECK: &str = "health-check";

/// Validates `spec.backup`.
pub fn backup(
    old: Option<&TalosCluster>,
    new: &TalosCluster,
    now: Timestamp,
) -> Result<(), Violation> {
    let before = old.and_then(|old| old.spec.backup.as_ref());
    let Some(spec) = new.spec.backup.as_ref().filter(|new| Some(*new) != before) else {
        return Ok(());
    };
    if let Some(schedule) = &spec.schedule {
        next_time(schedule, spec.time_zone.as_deref(), now).map_err(invalid_backup)?;
    } else if spec.time_zone.is_some() {
        return Err(invalid_backup("timeZone requires a schedule"));
    }
    PublicKeys::parse(&spec.recipients).map_err(invalid_backup)?;
    Config::from_spec(&spec.s3).map_err(|error| invalid_backup(format!("s3.{error}")))?;
    Ok(())
}

/// `error` starts with the name of its field.
fn invalid_backup(error: impl Display) -> Violation {
    let error = error.to_string();
    let field = error.split([' ', '[', '.', ':']).next().unwrap_or_default();
    let message = format!("spec.backup.{}", printable(&error));
    Violation::new(BACKUP, &format!("/spec/backup/{field}"), message)
}

/// Validates the windows and health checks in `spec.rollout`.
pub fn rollout(
    old: Option<&TalosCluster>,
    new: &TalosCluster,
    now: Timestamp,
) -> Result<(), Violation> {
    let invalid = |rule, list: &str, index: usize, error: &dyn Display| {
        let message = format!("spec.rollout.{list}[{index}].{error}");
        Violation::new(rule, &format!("/spec/rollout/{list}/{index}"), message)
    };
    let before = old.map_or(&[][..], |old| &old.rollout().windows);
    for (index, window) in added(before, &new.rollout().windows) {
        closed_until(window, now).map_err(|error| invalid(WINDOW, "windows", index, &error))?;
    }
    for (index, check) in new_health_checks(old, new) {
        health::compile(check)
            .map_err(|error| invalid(HEALTH_CHECK, "healthChecks", index, &error))?;
    }
    Ok(())
}

/// Validates `spec.storage.drivers`.
pub fn storage(old: Option<&TalosCluster>, new: &TalosCluster) -> Result<(), Violation> {
    let is_guarded = |cluster: &TalosCluster| {
        !cluster.rollout().health_checks.is_empty() || !cluster.rollout().delay().is_zero()
    };
    for (driver, mode) in new.drivers() {
        let admitted = old.filter(|old| old.driver(driver) == Some(mode));
        let cause = match mode {
            DriverMode::External if admitted.is_none() && stores_on_nodes(driver) => {
                "cannot be External, because that driver stores data on Nodes".to_owned()
            }
            DriverMode::HealthChecked if !is_guarded(new) && admitted.is_none_or(is_guarded) => {
                format!(
                    "is HealthChecked, which requires spec.rollout.healthChecks or spec.rollout.delay. For examples, see {EXAMPLES}"
                )
            }
            _ => continue,
        };
        let message = format!("spec.storage.drivers[{}] {cause}", printable(driver));
        return Err(Violation::new(STORAGE, "/spec/storage/drivers", message));
    }
    Ok(())
}

/// The health checks that have not been admitted yet, with their positions.
pub fn new_health_checks<'c>(
    old: Option<&TalosCluster>,
    new: &'c TalosCluster,
) -> Vec<(usize, &'c HealthCheck)> {
    // Checks that ran against another cluster were never authorized for this one.
    let known = old.filter(|old| old.is_local() || !new.is_local());
    let known = known.map_or(&[][..], |old| &old.rollout().health_checks);
    added(known, &new.rollout().health_checks)
}

fn added<'a, T: PartialEq>(before: &[T], after: &'a [T]) -> Vec<(usize, &'a T)> {
    let all = after.iter().enumerate();
    all.filter(|(_, entry)| !before.contains(entry)).collect()
}
