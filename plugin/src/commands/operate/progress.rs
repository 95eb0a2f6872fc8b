//! Waits for, describes and watches the status of a reboot or shutdown.

use std::time::Duration;

use ichor_api::TalosOperation;
use ichor_api::conditions::BlockedReason;
use ichor_api::operation::OperationPhase;
use ichor_text::printable;
use kube::runtime::watcher;

use super::{Operate, blocked, verb};
use crate::error::{Error, exit};
use crate::follow::{self, Change, Frame};
use crate::format::Format;
use crate::io::Io;
use crate::resources::{OPERATIONS, name_of};
use crate::view::operation::is_starting;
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

impl Operate<'_> {
    /// Waits briefly for the agent to report whether the operation starts.
    pub(super) async fn first_report(&self, mut operation: TalosOperation) -> TalosOperation {
        let poll = async {
            while !has_report(&operation) {
                tokio::time::sleep(Duration::from_millis(250)).await;
                match self.get(name_of(&operation.metadata)).await {
                    Ok(current) => operation = current,
                    // Rebooting a control plane can take the API server down.
                    Err(_) => break,
                }
            }
        };
        let _ = tokio::time::timeout(FIRST_REPORT, poll).await;
        operation
    }

    /// Describes the state of the operation.
    pub(super) fn lines(
        &self,
        operation: &TalosOperation,
        quorum_advice: Option<&str>,
        format: &Format,
    ) -> Vec<String> {
        let message = printable(message(operation));
        let state = match operation.phase() {
            OperationPhase::Pending if !has_report(operation) => "queued, waiting for the agent",
            OperationPhase::Pending if rollout::finished(operation) > 0 => "waiting",
            OperationPhase::Pending => "queued, but blocked",
            OperationPhase::Running => "in progress",
            OperationPhase::Paused => "PAUSED",
            OperationPhase::Complete => "done",
            OperationPhase::Failed => "FAILED",
        };
        let progress = match operation.status.as_ref().and_then(|s| s.progress.as_ref()) {
            Some(progress) if operation.spec.reboot.is_some() => {
                format!(" ({})", printable(progress))
            }
            _ => String::new(),
        };
        let (subject, verb) = (self.subject().1, verb(self.action));
        let separator = if message.is_empty() { "" } else { ": " };
        // No final period: the message can end with a command.
        let mut lines = vec![format!(
            "{subject}: {verb} {state}{progress}{separator}{message}"
        )];
        if blocked::reason(operation) == Some(BlockedReason::EtcdUnhealthy) {
            lines.extend(quorum_advice.map(str::to_owned));
        }
        let notice = operation
            .status
            .iter()
            .filter(|status| !status.notice.is_empty());
        lines.extend(notice.map(|status| format!("Note: {}", printable(&status.notice))));
        lines.extend(rollout::progress(operation, &self.machines, format.clock));
        lines.extend(rollout::in_flight(operation, format));
        lines
    }

    /// Watches the operation until it ends, pauses or is deleted.
    pub(super) async fn follow(
        &self,
        mut latest: TalosOperation,
        io: &mut Io<'_>,
    ) -> Result<u8, Error> {
        let name = name_of(&latest.metadata).to_owned();
        let uid = latest.metadata.uid.clone();
        let advice = self.quorum_advice().await;
        let config = watcher::Config::default().fields(&format!("metadata.name={name}"));
        let changes = follow::changes(
            self.api(),
            config,
            OPERATIONS,
            Some(&self.session.namespace),
        );
        let mut gone = false;
        let followed = follow::run(self.session, io, changes, |change, format| {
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
            if gone {
                Frame::End(vec![format!("TalosOperation {name} was deleted.")])
            } else if phase.is_over() || phase == OperationPhase::Paused {
                Frame::End(self.lines(&latest, advice, format))
            } else {
                Frame::Show(self.lines(&latest, advice, format))
            }
        })
        .await;
        if followed.is_err() {
            io.note(&format!(
                "\nStopped watching. The {} was not canceled. To cancel:\n  {}",
                verb(self.action),
                self.cancel_command(&name)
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
}
