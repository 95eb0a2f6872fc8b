//! Reports progress to a pipe: one line for each finished step, and one for each wait that lasts.

use std::collections::{HashMap, HashSet};

use ichor_api::TalosOperation;
use ichor_api::reason::Reason;
use ichor_diagnosis::age::Clock;
use ichor_diagnosis::operation::own_findings;
use ichor_diagnosis::progress::{Progress, Stage};
use ichor_diagnosis::{Group, State};
use ichor_text::printable;

use super::{title, took};

/// The seconds after which a wait is printed.
const WAIT: i64 = 30;
/// The seconds after which a running step is printed.
const SLOW_STEP: i64 = 300;

/// All lines so far. A watch prints those that its last frame lacked.
#[derive(Debug, Default)]
pub(super) struct Log {
    /// The first line.
    pub title: Option<String>,
    lines: Vec<String>,
    /// The machine and the text of each step that has a line.
    ended: HashSet<(String, String)>,
    /// When each current subject and reason was first seen, until it has a line.
    waits: HashMap<(String, Reason), Option<i64>>,
}

impl Log {
    pub fn update(
        &mut self,
        operation: &TalosOperation,
        progress: &Progress<'_>,
        percent: usize,
        group: &Group<'_>,
        clock: Clock,
    ) -> Vec<String> {
        let mut add = |name: &str, text: &str| {
            self.lines
                .push(printable(&format!("[{percent:3}%] {name}: {text}")).into_owned());
        };
        for step in &progress.steps {
            let (result, detail) = match (step.stage, step.entry) {
                (Stage::In(State::Done), _) => ("done", took(step)),
                (Stage::Skipped, Some(entry)) => ("skipped", format!(" ({})", entry.message)),
                (Stage::Skipped, None) => ("skipped", String::new()),
                _ => continue,
            };
            let text = format!("{} {result}", title(step));
            if self.ended.insert((step.machine.clone(), text.clone())) {
                add(&step.machine, &(text + &detail));
            }
        }
        let findings = if operation.phase().is_over() {
            Vec::new()
        } else {
            own_findings(operation)
        };
        let (now, earlier) = (clock.now.as_second(), std::mem::take(&mut self.waits));
        for finding in findings {
            let (state, key) = (
                finding.state(group),
                (finding.name.clone(), finding.wait.reason),
            );
            let patience = match (state, key.1) {
                // After the notice of downtime, the watch has no API server.
                (State::NeedsAction | State::Paused, _)
                | (_, Reason::APIDowntime | Reason::WindowClosed) => 0,
                (State::Waiting, _) | (_, Reason::AwaitingDaemonSets) => WAIT,
                _ => SLOW_STEP,
            };
            let mut seen_at = earlier.get(&key).copied().unwrap_or(Some(now));
            if seen_at.take_if(|at| now - *at >= patience).is_some() {
                add(&key.0, &finding.bare_cause());
            }
            self.waits.insert(key, seen_at);
        }
        self.lines.clone()
    }
}
