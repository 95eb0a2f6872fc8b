//! A running etcd member: a real process, or a member of the model.

use std::time::Duration;

use ichor_test_host::process::Process;
use rustix::process::Signal;

use super::etcd_model::Running;

#[derive(Debug)]
pub(super) enum Daemon {
    Process(Process),
    Model(Running),
}

impl Daemon {
    pub(super) fn is_running(&self) -> bool {
        match self {
            Self::Process(process) => process.is_running(),
            Self::Model(member) => !member.ended.is_cancelled(),
        }
    }

    /// Sends `STOP`, `CONT` or `KILL`.
    pub(super) fn signal(&self, signal: Signal) {
        match self {
            Self::Process(process) => drop(process.signal(signal)),
            Self::Model(member) if signal == Signal::KILL => member.ended.cancel(),
            Self::Model(member) => member.freeze(signal == Signal::STOP),
        }
    }

    pub(super) async fn stop(&self, gracefully: bool) {
        match self {
            Self::Process(process) if gracefully => {
                drop(process.terminate(Duration::from_secs(5)).await);
            }
            Self::Process(process) => drop(process.kill().await),
            Self::Model(member) => member.ended.cancel(),
        }
    }

    pub(super) async fn wait(&self) {
        match self {
            Self::Process(process) => drop(process.wait().await),
            Self::Model(member) => member.ended.cancelled().await,
        }
    }

    /// Whether the member exited because it was removed from the cluster.
    pub(super) fn was_removed(&self) -> bool {
        match self {
            Self::Process(process) => {
                let log = process.log_tail(30);
                log.contains("permanently removed") || log.contains("the member has been removed")
            }
            Self::Model(member) => member.was_removed(),
        }
    }
}
