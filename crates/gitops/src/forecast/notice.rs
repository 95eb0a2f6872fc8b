//! Formats a revert forecast as a warning, with the commands that pause and resume the sync.
//!
//! The messages say "source" and "revision" because the source may be a chart, an OCI artifact or
//! a version range, which a commit alone does not change.

use ichor_text::printable;

use super::flux::spoken;
use super::pause::{generator, switches};
use super::{Change, Followed, Hold, Outcome, Owner, StaysUntil, Verdict};

pub(super) fn notice(change: &Change, owner: &Owner, verdict: &Verdict) -> String {
    let (controller, kind, namespace, name) = match owner {
        Owner::Nobody => {
            return "Neither Argo CD nor Flux manages this object, so no sync will revert a direct change.".to_owned();
        }
        Owner::CannotTell(cause) => {
            return format!(
                "Cannot tell whether Argo CD or Flux will revert the change: {}.",
                printable(cause)
            );
        }
        Owner::ArgoCd { owner, .. } => ("Argo CD", "Application", &owner.namespace, &owner.name),
        Owner::Flux { owner, .. } => ("Flux", owner.kind.as_str(), &owner.namespace, &owner.name),
    };
    let manager = format!("{controller} ({kind} {namespace}/{name})");
    let mut lines = vec![outcome(&manager, change, &verdict.outcome)];
    lines.extend(
        verdict
            .caveats
            .iter()
            .map(|caveat| format!("Note: {caveat}.")),
    );
    let has_commands = match &verdict.outcome {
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
    let running: Vec<_> = switches.iter().filter(|switch| !switch.is_paused).collect();
    if !running.is_empty() {
        let parents = running
            .iter()
            .filter(|switch| switch.is_parent)
            .map(|switch| switch.object.clone());
        lines.extend(
            parents
                .chain(generator(owner))
                .map(|parent| format!("Note: {parent} manages the {kind} and may undo its pause.")),
        );
        lines.push("To pause syncing:".to_owned());
        lines.extend(
            running
                .iter()
                .rev()
                .map(|switch| format!("  {}", switch.pause)),
        );
    }
    if !switches.is_empty() {
        let when = if switches.iter().all(|switch| switch.fetches) {
            "after the merge"
        } else {
            "once Flux has fetched the updated source"
        };
        lines.push(format!("To resume syncing {when}:"));
        lines.extend(
            switches
                .iter()
                .flat_map(|switch| &switch.resume)
                .map(|command| format!("  {command}")),
        );
    }
    let lines: Vec<_> = lines.iter().map(|line| printable(line)).collect();
    lines.join("\n")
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
    let all: Vec<String> = sources
        .iter()
        .map(|s| format!("{}@{}", s.repository, s.revision))
        .collect();
    if all.is_empty() {
        "the repository".to_owned()
    } else {
        all.join(" or ")
    }
}
