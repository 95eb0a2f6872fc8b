//! Follows a machine's event stream to learn the result of a reset.
//!
//! The response to a reset only means that the request was accepted. The reset runs afterwards, and
//! never starts if another sequence is running. The stream is therefore opened and confirmed before
//! the reset is sent.

use std::time::Duration;

use prost::Message as _;
use tokio::time::{Instant, timeout_at};
use tonic::Streaming;

use crate::client::TalosClient;
use crate::error::CallError;
use crate::proto::common;
use crate::proto::machine::{self, phase_event, sequence_event, task_event};

/// The payload of an event that can show the progress of a reset.
enum Payload {
    /// The named sequence (`reset`, `reboot`, …) began, ended, or was not run.
    Sequence(String, SequenceAction),
    /// A phase of a sequence began (`true`) or ended.
    Phase(String, bool),
    /// A task of a phase began (`true`) or ended.
    Task(String, bool),
}

/// What happened to a sequence.
enum SequenceAction {
    /// The sequence started.
    Start,
    /// The sequence was not run, because another sequence is running.
    Locked(String),
    /// Another sequence took over, or the sequence failed and the node will reboot.
    Failed(String),
}

/// Whether `message` is the "failure" that ends a successful reset, reboot or shutdown.
fn is_reboot(message: &str) -> bool {
    message.contains("unix.Reboot(")
}

/// Decodes an event's payload. Talos type URLs begin with `talos/runtime/`, not with a host.
fn decode(event: &machine::Event) -> Option<Payload> {
    let data = event.data.as_ref()?;
    let value = data.value.as_slice();
    match data.type_url.rsplit('/').next()? {
        "machine.SequenceEvent" => {
            let event = machine::SequenceEvent::decode(value).ok()?;
            let action = match (event.action(), event.error) {
                (sequence_event::Action::Start, _) => SequenceAction::Start,
                (sequence_event::Action::Noop, Some(error)) => match error.code() {
                    common::Code::Locked => SequenceAction::Locked(error.message),
                    _ if is_reboot(&error.message) => return None,
                    common::Code::Canceled | common::Code::Fatal => {
                        SequenceAction::Failed(error.message)
                    }
                },
                // If a sequence that stopped has failed, another event follows.
                _ => return None,
            };
            Some(Payload::Sequence(event.sequence, action))
        }
        "machine.PhaseEvent" => {
            let event = machine::PhaseEvent::decode(value).ok()?;
            let start = event.action() == phase_event::Action::Start;
            Some(Payload::Phase(event.phase, start))
        }
        "machine.TaskEvent" => {
            let event = machine::TaskEvent::decode(value).ok()?;
            let start = event.action() == task_event::Action::Start;
            Some(Payload::Task(event.task, start))
        }
        _ => None,
    }
}

/// Whether a reset that Talos accepted has started.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ResetStart {
    /// The reset is running.
    Started,
    /// Another sequence is running, so the reset did not and will not run. Contains Talos' message.
    Locked(String),
    /// The reset failed. The node reboots automatically with its existing configuration.
    Failed(String),
    /// No event arrived in time, or the stream ended. Check the node directly.
    NotSeen,
}

/// The observed progress of a started reset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ResetProgress {
    /// The node began to stop its services, including its API: the last event before the wipe.
    ServicesStopping,
    /// The reset failed. The node reboots automatically with its existing configuration.
    Failed(String),
    /// The stream ended or the timeout expired first.
    NotSeen,
}

/// Watches a node's events for the outcome of one reset. Open it before sending the reset.
#[derive(Debug)]
pub struct ResetWatch {
    /// The node also closes this stream if its reader is slow.
    events: Streaming<machine::Event>,
    /// The phase that stops the node's services has begun.
    stops_services: bool,
    /// The node has begun to stop its remaining services, including its API.
    stops_all: bool,
}

impl ResetWatch {
    /// Opens the node's event stream and waits for the node to confirm it.
    pub async fn open(client: &TalosClient) -> Result<Self, CallError> {
        Ok(Self {
            events: client.events().await?,
            stops_services: false,
            stops_all: false,
        })
    }

    /// Waits at most `within` for an event that shows whether the reset started. `actor` is the
    /// actor ID from the reset's response. If that response was lost, only a `Locked` event can be
    /// recognized, and it shows only that *some* reset was blocked.
    pub async fn started(&mut self, actor: Option<&str>, within: Duration) -> ResetStart {
        let end = Instant::now() + within;
        loop {
            let Ok(Ok(Some(event))) = timeout_at(end, self.events.message()).await else {
                return ResetStart::NotSeen;
            };
            let ours = actor.is_some_and(|actor| event.actor_id == actor);
            match decode(&event) {
                Some(Payload::Sequence(name, action)) if name == "reset" => match action {
                    SequenceAction::Start if ours => return ResetStart::Started,
                    // This event has no actor, because Talos publishes it outside the call.
                    SequenceAction::Locked(message) if event.actor_id.is_empty() || ours => {
                        return ResetStart::Locked(message);
                    }
                    SequenceAction::Failed(message) if ours => return ResetStart::Failed(message),
                    _ => {}
                },
                Some(payload @ (Payload::Task(..) | Payload::Phase(..))) if ours => {
                    self.note(&payload);
                    return ResetStart::Started;
                }
                _ => {}
            }
        }
    }

    /// Waits at most `within` for a started reset to stop the node's services. The API often stops
    /// before it reports the last task, in which case the stream ends cleanly.
    pub async fn services_stopping(&mut self, actor: &str, within: Duration) -> ResetProgress {
        let end = Instant::now() + within;
        while !self.stops_all {
            let event = match timeout_at(end, self.events.message()).await {
                Ok(Ok(Some(event))) => event,
                Ok(Ok(None)) if self.stops_services => break,
                _ => return ResetProgress::NotSeen,
            };
            if event.actor_id != actor {
                continue;
            }
            match decode(&event) {
                Some(Payload::Sequence(_, SequenceAction::Failed(message))) => {
                    return ResetProgress::Failed(message);
                }
                Some(payload) => self.note(&payload),
                None => {}
            }
        }
        ResetProgress::ServicesStopping
    }

    fn note(&mut self, payload: &Payload) {
        self.stops_services |=
            matches!(payload, Payload::Phase(phase, true) if phase == "stopServices");
        self.stops_all |= matches!(payload, Payload::Task(task, true) if task == "stopAllServices");
    }
}
