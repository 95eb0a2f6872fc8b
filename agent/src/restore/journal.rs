//! The journal's entries, and the progress that they add up to.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use ichor_lock::{Journal, Permit};
use serde::{Deserialize, Serialize};

use super::error::Result;
use crate::runtime::table::locked;

/// What the user confirmed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Plan {
    /// In Unix seconds.
    pub confirmed_at: i64,
    pub from: Option<String>,
    pub source_sha256: String,
    pub upload_sha256: String,
    /// The revision of the uploaded copy, if it was raised.
    pub bumped_revision: Option<i64>,
    pub rollback: bool,
    /// Sorted by name. The first is bootstrapped.
    pub machines: Vec<Target>,
    pub offline: Vec<Peer>,
}

/// A control plane that is restored.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Target {
    pub name: String,
    pub address: String,
    pub node_id: String,
    pub boot_id: String,
    /// The partition that may be wiped. `None` if the machine has no etcd data.
    pub partition: Option<String>,
    pub quota: u64,
}

/// A control plane that is known from a member list, discovery or the command line.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Peer {
    pub name: String,
    pub addresses: Vec<String>,
    /// Whether it was found in maintenance mode, in which it cannot start etcd.
    #[serde(default)]
    pub in_maintenance: bool,
}

/// A Talos call that is about to be sent to one boot of a machine.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Intent {
    pub call: Call,
    pub machine: String,
    pub boot_id: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Call {
    Reset,
    Reboot,
    Bootstrap,
}

/// One line of the journal.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Entry {
    Planned(Plan),
    Intent(Intent),
    /// The response to the last Bootstrap intent.
    Bootstrap(Outcome),
    /// This machine was declared offline after the restore had started.
    Offline(String),
    DataConfirmed,
    Finished,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Outcome {
    Unknown,
    Accepted,
    Rejected,
}

#[derive(Debug, Default)]
pub(super) struct Progress {
    pub plan: Plan,
    /// Whether any call may have been sent. Until then, a new run plans again.
    pub is_started: bool,
    /// Whether this process has recorded an intent, as opposed to an earlier run.
    pub is_attended: bool,
    /// The boot ID of each machine's last Reset intent.
    pub resets: BTreeMap<String, String>,
    /// The boot ID and outcome of the last Bootstrap intent.
    pub bootstrap: Option<(String, Outcome)>,
    pub is_data_confirmed: bool,
}

impl Progress {
    pub(super) fn apply(&mut self, entry: Entry) {
        match entry {
            Entry::Planned(plan) => {
                *self = Self {
                    plan,
                    ..Self::default()
                }
            }
            Entry::Intent(intent) => {
                self.is_started = true;
                match intent.call {
                    Call::Reset => drop(self.resets.insert(intent.machine, intent.boot_id)),
                    Call::Bootstrap => self.bootstrap = Some((intent.boot_id, Outcome::Unknown)),
                    Call::Reboot => {}
                }
            }
            Entry::Bootstrap(outcome) => {
                self.bootstrap = self.bootstrap.take().map(|(boot_id, _)| (boot_id, outcome));
            }
            Entry::Offline(name) => {
                let plan = &mut self.plan;
                let removed = plan.machines.extract_if(.., |machine| machine.name == name);
                plan.offline.extend(removed.map(|machine| machine.peer()));
            }
            Entry::DataConfirmed => self.is_data_confirmed = true,
            Entry::Finished => *self = Self::default(),
        }
    }
}

impl Target {
    pub(super) fn peer(&self) -> Peer {
        Peer {
            name: self.name.clone(),
            addresses: vec![self.address.clone()],
            ..Peer::default()
        }
    }
}

/// The locked journal and its current progress.
pub(super) struct Log {
    journal: Journal,
    pub progress: Progress,
    /// [`Progress::is_started`], for the signal handlers.
    pub is_started: Arc<Mutex<bool>>,
}

impl Log {
    pub(super) fn open(directory: &std::path::Path) -> Result<Self> {
        let (journal, lines) = Journal::open(directory)?;
        let mut progress = Progress::default();
        for line in lines {
            progress.apply(serde_json::from_str(&line)?);
        }
        Ok(Self {
            journal,
            is_started: Arc::new(Mutex::new(progress.is_started)),
            progress,
        })
    }

    pub(super) fn record(&mut self, entry: Entry) -> Result<()> {
        self.journal.append(&serde_json::to_string(&entry)?)?;
        self.progress.apply(entry);
        Ok(())
    }

    pub(super) fn permit(&mut self, intent: Intent) -> Result<Permit<'_>> {
        *locked(&self.is_started) = true;
        let (step, entry) = (format!("{:?}", intent.call), Entry::Intent(intent));
        let line = serde_json::to_string(&entry)?;
        let permit = self.journal.permit(&step, &line)?;
        self.progress.apply(entry);
        self.progress.is_attended = true;
        Ok(permit)
    }
}
