//! Admission rules for `spec.backup` of a TalosCluster.

use std::fmt::Display;

use ichor_api::TalosCluster;
use ichor_backup::layers::Recipients;
use ichor_backup::store::Config;
use ichor_gates::window::next_time;
use ichor_text::printable;
use jiff::Timestamp;

use crate::answer::Refusal;
use crate::review::{Operation, Request};

const BACKUP: &str = "backup";

/// Checks only changed settings, so that stored ones never prevent another change.
pub(super) fn validate(request: &Request) -> Result<(), Refusal> {
    let old = match request.operation {
        Operation::Create => None,
        Operation::Update => request.stored::<TalosCluster>()?.spec.backup,
        Operation::Delete | Operation::Other => return Ok(()),
    };
    let new = request.wanted::<TalosCluster>()?.spec.backup;
    let Some(spec) = new.filter(|new| Some(new) != old.as_ref()) else {
        return Ok(());
    };
    if let Some(schedule) = &spec.schedule {
        next_time(schedule, spec.time_zone.as_deref(), Timestamp::now()).map_err(invalid)?;
    } else if spec.time_zone.is_some() {
        return Err(invalid("timeZone requires a schedule"));
    }
    Recipients::parse(&spec.recipients).map_err(invalid)?;
    Config::from_spec(&spec.s3).map_err(|error| invalid(format!("s3.{error}")))?;
    Ok(())
}

fn invalid(error: impl Display) -> Refusal {
    Refusal::rule(
        BACKUP,
        format!("spec.backup.{}", printable(&error.to_string())),
    )
}
