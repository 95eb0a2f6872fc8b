//! Renders the state of a TalosOperation.

use ichor_api::TalosOperation;
use ichor_api::common::find_condition;
use ichor_api::conditions::{BlockedReason, PROGRESSING};
use ichor_api::operation::OperationPhase;
use ichor_api::reason::Reason;
use ichor_diagnosis::operation::{action, is_starting, single_machine};
use ichor_diagnosis::progress::Progress;
use ichor_diagnosis::{Group, State};
use ichor_text::printable;

use crate::ui::format::{Format, escaped};
use crate::view::progress::Display;
use crate::view::rollout;

/// The agent's last report, which is empty until the first.
pub fn message(operation: &TalosOperation) -> &str {
    operation
        .status
        .as_ref()
        .map_or("", |status| &status.message)
}

/// Whether the agent has said that the operation starts, or why it does not.
pub fn has_report(operation: &TalosOperation) -> bool {
    !message(operation).is_empty() && !is_starting(operation)
}

/// Describes the state of the operation. A watch passes the same `display` for each frame.
pub(crate) fn lines(
    display: &mut Display,
    operation: &TalosOperation,
    group: &Group<'_>,
    quorum_advice: Option<&str>,
    format: &Format,
) -> Vec<String> {
    let mut lines = if operation.is_rollout() {
        display.lines(operation, &Progress::of(operation, group), group, format)
    } else {
        let state = match operation.phase() {
            OperationPhase::Pending if !has_report(operation) => "waiting for the agent",
            OperationPhase::Failed => "failed",
            phase if phase.is_over() => State::Done.as_str(),
            _ => {
                let change = group.change_of(operation, format.clock.now);
                change
                    .map_or(State::Running, |change| change.state)
                    .as_str()
            }
        };
        let message = rollout::own_message(operation).map(|message| format!(": {message}"));
        escaped([format!(
            "{}: {} {}{}",
            single_machine(operation).unwrap_or(&operation.spec.cluster_ref.name),
            action(operation),
            state.to_lowercase(),
            message.unwrap_or_default()
        )])
    };
    if reason(operation) == Some(BlockedReason::EtcdUnhealthy.into()) {
        lines.extend(quorum_advice.map(str::to_owned));
    }
    let notice = operation
        .status
        .iter()
        .filter(|status| !status.notice.is_empty());
    lines.extend(notice.map(|status| format!("Note: {}", printable(&status.notice))));
    lines
}

/// Why the agent is not making progress.
pub fn reason(operation: &TalosOperation) -> Option<Reason> {
    let condition = find_condition(&operation.status.as_ref()?.conditions, PROGRESSING)?;
    Some(condition.reason)
}
