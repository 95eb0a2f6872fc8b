//! A request to reboot or shut down one machine applies only to the boot in which it was made.
//!
//! Otherwise a queued shutdown would power the machine off again after a power failure.

use std::time::Duration;

use ichor_api::TalosOperation;
use ichor_talos::{CallError, TalosClient};

use crate::runtime::time::elapsed;

/// The API server truncates `creationTimestamp` to whole seconds.
const PRECISION: Duration = Duration::from_secs(1);

/// Whether the machine behind `talos` has booted since `operation` was created. Uptime is used
/// instead of a recorded boot ID, because no agent may have seen the earlier boot.
pub(super) async fn has_expired(
    operation: &TalosOperation,
    talos: &TalosClient,
) -> Result<bool, CallError> {
    let (Some(_), Some(created)) = (&operation.spec.node, &operation.metadata.creation_timestamp)
    else {
        return Ok(false);
    };
    let age = elapsed(created);
    Ok(talos.uptime().await? < age.saturating_sub(PRECISION))
}
