//! Formats a revert forecast as a warning, with the commands that pause and resume the sync.
//!
//! The messages say "source" and "revision" because the source may be a chart, an OCI artifact or
//! a version range, which a commit alone does not change.

use ichor_text::printable;
use ichor_text::shell::Command;
use itertools::Itertools as _;

use super::flux::spoken;
use super::pause::{Switch, generator, switches};
use super::{Caveat, Change, Followed, Forecast, Hold, Outcome, Owner, StaysUntil};

/// The sentences of the warning, and the switches whose commands follow them.
pub(super) fn summary(
    change: &Change,
    owner: &Owner,
    expected: &Outcome,
    caveats: &[Caveat],
) -> (String, Vec<Switch>) {
    let (manager, kind) = match owner {
        Owner::Nobody => {
            let text = "Neither Argo CD nor Flux manages this object, so no sync will revert a direct change.";
            return (text.to_owned(), Vec::new());
        }
        Owner::CannotTell(cause) => {
            let text = "Cannot tell whether Argo CD or Flux will revert the change";
            return (format!("{text}: {}.", printable(cause)), Vec::new());
        }
        Owner::ArgoCd { owner, .. } => (format!("Argo CD ({owner})"), "Application"),
        Owner::Flux { owner, .. } => (format!("Flux ({owner})"), owner.kind.as_str()),
    };
    let mut lines = vec![outcome(&manager, change, expected)];
    lines.extend(caveats.iter().map(|caveat| format!("Note: {caveat}.")));
    let has_commands = match expected {
        Outcome::Held { hold } => !matches!(hold, Hold::ObjectAnnotation { .. }),
        // Flux upgrades a release automatically when its chart or values change.
        Outcome::Stays { until } => *until == StaysUntil::HelmUpgrade,
        _ => true,
    };
    let switches = if has_commands {
        switches(owner)
    } else {
        Vec::new()
    };
    let running = || switches.iter().filter(|switch| !switch.is_paused);
    if running().next().is_some() {
        let parents = running().filter(|switch| switch.is_parent);
        for parent in parents.map(|s| s.object.clone()).chain(generator(owner)) {
            lines.push(format!(
                "Note: {parent} manages the {kind} and may undo its pause."
            ));
        }
    }
    let text = lines.iter().map(|line| printable(line)).join("\n");
    (text, switches)
}

impl Forecast {
    /// The warning for the user, and how to pause the sync. Each indented line is a command.
    pub fn notice(&self) -> String {
        let running = self.switches.iter().filter(|switch| !switch.is_paused);
        let commands = running.rev().map(|switch| &switch.pause);
        self.summary.clone() + &listing("To pause syncing:", commands)
    }

    /// The notice, and how to resume the sync.
    pub fn instructions(&self) -> String {
        let heading = if self.switches.iter().all(|switch| switch.fetches) {
            "To resume syncing after the merge:"
        } else {
            "To resume syncing once Flux has fetched the updated source:"
        };
        let commands = self.switches.iter().flat_map(|switch| &switch.resume);
        self.notice() + &listing(heading, commands)
    }
}

fn listing<'a>(heading: &str, commands: impl Iterator<Item = &'a Command>) -> String {
    let lines: Vec<_> = commands
        .map(|command| format!("\n  {}", printable(&command.to_string())))
        .collect();
    if lines.is_empty() {
        return String::new();
    }
    format!("\n{heading}{}", lines.concat())
}

pub(super) fn sync_fails(cause: &str) -> String {
    format!(
        "No sync can revert the change, because {cause}. While the source sets the old value, syncs fail and may block other changes. Update the source soon."
    )
}

fn outcome(manager: &str, change: &Change, outcome: &Outcome) -> String {
    const UNLESS: &str = "unless the same change is made in the source first";
    let revert = match change {
        Change::Fields { .. } => "revert the change",
        Change::Deletion => "recreate the object",
    };
    match outcome {
        Outcome::RevertedNow { not_before: None } => {
            format!("{manager} will {revert} within seconds, {UNLESS}.")
        }
        Outcome::RevertedNow {
            not_before: Some(at),
        } => {
            format!("{manager} will {revert} at {at:.0}, {UNLESS}.")
        }
        Outcome::AtNextCommit { sources, paths } => {
            let which = match paths {
                None => ", even an unrelated one".to_owned(),
                Some(paths) => format!(" that changes a file in {paths:?}"),
            };
            format!(
                "{manager} will {revert} within 3 minutes of the next revision of {}{which}, {UNLESS}.",
                followed(sources)
            )
        }
        Outcome::AtNextInterval { within, at } => {
            let interval = spoken(*within);
            let when = match at {
                None => format!("within {interval}"),
                Some(at) => format!("at about {at:.0} (interval {interval})"),
            };
            format!(
                "{manager} will {revert} {when}, {UNLESS}. Any new source revision triggers the sync sooner."
            )
        }
        Outcome::SyncFails { cause } => sync_fails(cause),
        Outcome::Held { hold } => {
            let condition = match hold {
                Hold::AutomationOff => {
                    "automated sync is disabled (spec.syncPolicy.automated.enabled: false)"
                }
                Hold::SkipReconcile => "the annotation argocd.argoproj.io/skip-reconcile is true",
                Hold::Suspended => "reconciliation is suspended",
                Hold::ObjectAnnotation { annotation } => {
                    &format!("the object has the annotation {annotation}")
                }
            };
            format!("{manager} will not {revert} while {condition}.")
        }
        Outcome::Stays { until } => {
            let condition = match until {
                StaysUntil::ManualSync => {
                    "until the next manual sync, because automated sync is not configured"
                }
                StaysUntil::HelmUpgrade => {
                    "until a new chart version or new values trigger a Helm upgrade"
                }
                StaysUntil::GitSetsIt => "as long as the manifest does not set the changed fields",
                StaysUntil::NoLongerIgnored => {
                    "as long as an ignore rule covers the changed fields"
                }
                StaysUntil::NothingTracks => "because the object is unmanaged",
            };
            format!("{manager} will not {revert} {condition}.")
        }
        Outcome::CannotTell { cause } => {
            format!("Cannot tell whether {manager} will {revert}: {cause}.")
        }
    }
}

fn followed(sources: &[Followed]) -> String {
    if sources.is_empty() {
        return "the repository".to_owned();
    }
    let describe = |source: &Followed| format!("{}@{}", source.repository, source.revision);
    sources.iter().map(describe).join(" or ")
}
