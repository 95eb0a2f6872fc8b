//! Reports and watches the progress of a TalosOperation.

use std::time::Duration;

use ichor_api::conditions::BlockedReason;
use ichor_api::operation::OperationPhase;
use ichor_api::{TalosMachine, TalosOperation};
use ichor_diagnosis::operation::{action, is_starting, single_machine};
use ichor_diagnosis::{Group, State};
use ichor_text::printable;

use super::blocked;
use crate::commands::explain::{self, Topic};
use crate::error::{Error, exit};
use crate::follow::{self, Change, Frame};
use crate::format::{Format, escaped};
use crate::io::Io;
use crate::resources::name_of;
use crate::session::Session;
use crate::view::progress::Display;
use crate::view::rollout;

/// How long a command without `--watch` waits for the agent's first report. The agent needs
/// several seconds to find that a machine is unreachable.
const FIRST_REPORT: Duration = Duration::from_secs(15);

/// The agent's last report, which is empty until the first.
pub(super) fn message(operation: &TalosOperation) -> &str {
    operation
        .status
        .as_ref()
        .map_or("", |status| &status.message)
}

/// Whether the agent has said that the operation starts, or why it does not.
pub(super) fn has_report(operation: &TalosOperation) -> bool {
    !message(operation).is_empty() && !is_starting(operation)
}

/// The operation's machine, or its cluster.
fn subject(operation: &TalosOperation) -> &str {
    single_machine(operation).unwrap_or(&operation.spec.cluster_ref.name)
}

pub(super) async fn get(session: &Session, name: &str) -> Result<TalosOperation, Error> {
    let path = crate::resources::path("talosoperations", Some(&session.namespace));
    session.get(&format!("{path}/{name}")).await
}

/// Waits briefly for the agent to report whether the operation starts.
pub(crate) async fn first_report(
    session: &Session,
    mut operation: TalosOperation,
) -> TalosOperation {
    let poll = async {
        while !has_report(&operation) {
            tokio::time::sleep(Duration::from_millis(250)).await;
            match get(session, name_of(&operation.metadata)).await {
                Ok(current) => operation = current,
                // Rebooting a control plane can take the API server down.
                Err(_) => break,
            }
        }
    };
    let _ = tokio::time::timeout(FIRST_REPORT, poll).await;
    operation
}

/// Describes the state of the operation. A watch passes the same `display` for each frame.
pub(crate) fn lines(
    display: &mut Display,
    operation: &TalosOperation,
    machines: &[TalosMachine],
    quorum_advice: Option<&str>,
    format: &Format,
) -> Vec<String> {
    let group = Group {
        machines: machines.iter().collect(),
        ..Group::default()
    };
    let mut lines = if operation.is_rollout() {
        display.lines(operation, &group, format)
    } else {
        let state = match operation.phase() {
            OperationPhase::Pending if !has_report(operation) => "waiting for the agent",
            OperationPhase::Failed => "failed",
            _ => State::of(operation, &group).as_str(),
        };
        let message = rollout::own_message(operation).map(|message| format!(": {message}"));
        escaped([format!(
            "{}: {} {}{}",
            subject(operation),
            action(operation),
            state.to_lowercase(),
            message.unwrap_or_default()
        )])
    };
    if blocked::reason(operation) == Some(BlockedReason::EtcdUnhealthy.into()) {
        lines.extend(quorum_advice.map(str::to_owned));
    }
    let notice = operation
        .status
        .iter()
        .filter(|status| !status.notice.is_empty());
    lines.extend(notice.map(|status| format!("Note: {}", printable(&status.notice))));
    lines
}

/// Watches the operation until it ends, pauses or is deleted.
pub(crate) async fn follow(
    session: &Session,
    mut latest: TalosOperation,
    machines: &[TalosMachine],
    quorum_advice: Option<&str>,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let name = name_of(&latest.metadata).to_owned();
    let uid = latest.metadata.uid.clone();
    let changes = follow::named(session, &name);
    let (mut gone, mut display) = (false, Display::default());
    let followed = explain::follow(session, io, changes, |change, format, topic, damaged| {
        display.set_damaged(damaged);
        let is_same = |o: &TalosOperation| o.metadata.uid == uid;
        match change {
            Some(Change::All(all)) => match all.into_iter().find(is_same) {
                Some(found) => latest = found,
                None => gone = true,
            },
            Some(Change::Applied(found)) if is_same(&found) => latest = found,
            Some(Change::Gone(found)) if is_same(&found) => gone = true,
            _ => {}
        }
        let phase = latest.phase();
        *topic = Topic::of(&latest).filter(|_| !gone);
        if gone {
            return Frame::End(vec![format!("TalosOperation {name} was deleted.")]);
        }
        let lines = lines(&mut display, &latest, machines, quorum_advice, format);
        if phase.is_over() || phase == OperationPhase::Paused {
            Frame::End(lines)
        } else {
            Frame::Show(lines)
        }
    })
    .await;
    if followed.is_err() {
        io.note(&format!(
            "\nStopped watching. The {} was not canceled. To cancel:\n  {}",
            action(&latest),
            session.suggest("kubectl ichor cancel", &name, "")
        ));
    }
    followed?;
    Ok(match latest.phase() {
        _ if gone => exit::ERROR,
        OperationPhase::Failed => exit::ERROR,
        OperationPhase::Paused => exit::WAIT,
        _ => exit::DONE,
    })
}
