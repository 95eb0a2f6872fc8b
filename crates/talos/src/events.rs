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
use crate::error::{CallError, Kind, classify};
use crate::model::{MachineStatus, Service, Stage, ended_and_starts_again};
use crate::proto::common;
use crate::proto::machine::{self, sequence_event, task_event};

/// One event.
#[derive(Debug, Clone, PartialEq)]
pub struct TalosEvent {
    /// Orders events in time.
    pub id: String,
    /// The actor ID of the call that caused the event; empty if no call did, and for `Locked`.
    pub actor: String,
    /// What happened.
    pub what: What,
}

/// The payload of an event.
#[derive(Debug, Clone, PartialEq)]
pub enum What {
    /// A sequence (`reset`, `reboot`, …) began, ended, or was not run.
    Sequence {
        /// The sequence's name.
        name: String,
        /// What happened to the sequence.
        action: SequenceAction,
    },
    /// A phase of a sequence began (`true`) or ended.
    Phase(String, bool),
    /// A task of a phase began (`true`) or ended.
    Task(String, bool),
    /// A service changed.
    Service(Service),
    /// The machine's stage or readiness changed.
    Machine(MachineStatus),
    /// An event that Ichor does not decode, identified by its type URL.
    Other(String),
}

/// What happened to a sequence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SequenceAction {
    /// The sequence started.
    Start,
    /// The sequence ended. If it failed, a `Failed` event follows.
    Stop,
    /// The sequence was not run, because another sequence is running.
    Locked(String),
    /// Another sequence took over.
    Canceled(String),
    /// The sequence failed, and the node will reboot. A sequence that *succeeded* and ends in a
    /// reboot also reports this: see [`is_reboot`].
    Failed(String),
    /// No change.
    Noop,
}

/// Whether `message` is the "failure" that ends a successful reset, reboot or shutdown.
pub fn is_reboot(message: &str) -> bool {
    message.contains("unix.Reboot(")
}

impl From<machine::Event> for TalosEvent {
    fn from(event: machine::Event) -> Self {
        let data = event.data.unwrap_or_default();
        let what = decode(&data.type_url, &data.value)
            .unwrap_or_else(|| What::Other(data.type_url.clone()));
        Self {
            id: event.id,
            actor: event.actor_id,
            what,
        }
    }
}

/// Decodes an event's payload. Talos type URLs begin with `talos/runtime/`, not with a host.
fn decode(type_url: &str, value: &[u8]) -> Option<What> {
    match type_url.rsplit('/').next()? {
        "machine.SequenceEvent" => {
            let event = machine::SequenceEvent::decode(value).ok()?;
            let action = match (event.action(), event.error) {
                (sequence_event::Action::Start, _) => SequenceAction::Start,
                (sequence_event::Action::Stop, _) => SequenceAction::Stop,
                (sequence_event::Action::Noop, Some(error)) => match error.code() {
                    common::Code::Locked => SequenceAction::Locked(error.message),
                    common::Code::Canceled => SequenceAction::Canceled(error.message),
                    common::Code::Fatal => SequenceAction::Failed(error.message),
                },
                (sequence_event::Action::Noop, None) => SequenceAction::Noop,
            };
            Some(What::Sequence {
                name: event.sequence,
                action,
            })
        }
        "machine.PhaseEvent" => {
            let event = machine::PhaseEvent::decode(value).ok()?;
            let start = event.action() == machine::phase_event::Action::Start;
            Some(What::Phase(event.phase, start))
        }
        "machine.TaskEvent" => {
            let event = machine::TaskEvent::decode(value).ok()?;
            let start = event.action() == task_event::Action::Start;
            Some(What::Task(event.task, start))
        }
        "machine.ServiceStateEvent" => {
            let event = machine::ServiceStateEvent::decode(value).ok()?;
            let state = service_state(event.action());
            let health = event.health.unwrap_or_default();
            Some(What::Service(Service {
                id: event.service,
                crash_loops: ended_and_starts_again(state, &event.message),
                state: state.to_owned(),
                healthy: (!health.unknown).then_some(health.healthy),
                message: event.message,
            }))
        }
        "machine.MachineStatusEvent" => {
            let event = machine::MachineStatusEvent::decode(value).ok()?;
            let stage = Stage::from(event.stage);
            let status = event.status.unwrap_or_default();
            Some(What::Machine(MachineStatus {
                stage,
                ready: status.ready,
                unmet: status
                    .unmet_conditions
                    .into_iter()
                    .map(|unmet| (unmet.name, unmet.reason))
                    .collect(),
            }))
        }
        _ => None,
    }
}

fn service_state(action: machine::service_state_event::Action) -> &'static str {
    use machine::service_state_event::Action as A;
    match action {
        A::Initialized => "Initialized",
        A::Preparing => "Preparing",
        A::Waiting => "Waiting",
        A::Running => "Running",
        A::Stopping => "Stopping",
        A::Finished => "Finished",
        A::Failed => "Failed",
        A::Skipped => "Skipped",
        A::Starting => "Starting",
    }
}

/// A node's events from the moment that the stream was confirmed.
#[derive(Debug)]
pub struct EventStream {
    label: String,
    stream: Streaming<machine::Event>,
}

impl EventStream {
    pub(crate) fn new(label: String, stream: Streaming<machine::Event>) -> Self {
        Self { label, stream }
    }

    /// The next event; `None` if the node closed the stream, as it also does for a slow reader.
    pub async fn next(&mut self) -> Result<Option<TalosEvent>, CallError> {
        match self.stream.message().await {
            Ok(event) => Ok(event.map(TalosEvent::from)),
            Err(status) => Err(classify(Kind::Read, &self.label, &status)),
        }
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
    events: EventStream,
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
            let Ok(Ok(Some(event))) = timeout_at(end, self.events.next()).await else {
                return ResetStart::NotSeen;
            };
            let ours = actor.is_some_and(|actor| event.actor == actor);
            match event.what {
                What::Sequence { name, action } if name == "reset" => match action {
                    SequenceAction::Start if ours => return ResetStart::Started,
                    // This event has no actor, because Talos publishes it outside the call.
                    SequenceAction::Locked(message) if event.actor.is_empty() || ours => {
                        return ResetStart::Locked(message);
                    }
                    SequenceAction::Failed(message) | SequenceAction::Canceled(message)
                        if ours && !is_reboot(&message) =>
                    {
                        return ResetStart::Failed(message);
                    }
                    _ => {}
                },
                What::Task(_, _) | What::Phase(_, _) if ours => {
                    self.note(&event.what);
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
            let event = match timeout_at(end, self.events.next()).await {
                Ok(Ok(Some(event))) => event,
                Ok(Ok(None)) if self.stops_services => break,
                _ => return ResetProgress::NotSeen,
            };
            if event.actor != actor {
                continue;
            }
            match event.what {
                What::Sequence {
                    action: SequenceAction::Failed(message) | SequenceAction::Canceled(message),
                    ..
                } if !is_reboot(&message) => {
                    return ResetProgress::Failed(message);
                }
                what => self.note(&what),
            }
        }
        ResetProgress::ServicesStopping
    }

    fn note(&mut self, what: &What) {
        self.stops_services |= matches!(what, What::Phase(phase, true) if phase == "stopServices");
        self.stops_all |= matches!(what, What::Task(task, true) if task == "stopAllServices");
    }
}
