//! Formats a revert forecast as a warning, with the command that pauses the GitOps controller.
//!
//! The messages say "source" and "revision" because the source may be a chart, an OCI artifact or
//! a version range, which a commit alone does not change.

use ichor_text::printable;
use ichor_text::shell::Command;
use serde_json::Value;

use super::flux::{RESOURCE_SET_RECONCILE, spoken};
use super::{Change, Followed, Hold, Outcome, Owner, StaysUntil, Verdict, items, text};
use crate::tracking::{Answer, ArgoCdOwner, FluxKind, FluxOwner};

/// How to pause an owner.
struct Pause {
    /// The object that manages the owner itself and may undo the pause.
    parent: Option<String>,
    /// The value that resumes the owner.
    resume: &'static str,
    command: Command,
}

/// Returns the warning, and whether its last line is the pause command.
pub(super) fn notice(change: &Change, owner: &Owner, verdict: &Verdict) -> (String, bool) {
    let (controller, kind, namespace, name, pause) = match owner {
        Owner::Nobody => {
            let text = "Neither Argo CD nor Flux manages this object, so no sync will revert a direct change.";
            return (text.to_owned(), false);
        }
        Owner::CannotTell(cause) => {
            let text = format!(
                "Cannot tell whether Argo CD or Flux will revert the change: {}.",
                printable(cause)
            );
            return (text, false);
        }
        Owner::ArgoCd {
            owner, application, ..
        } => {
            let pause = pause_argocd(owner, application);
            (
                "Argo CD",
                "Application",
                &owner.namespace,
                &owner.name,
                pause,
            )
        }
        Owner::Flux { owner, object } => {
            let pause = pause_flux(owner, object);
            (
                "Flux",
                owner.kind.as_str(),
                &owner.namespace,
                &owner.name,
                pause,
            )
        }
    };
    let manager = format!("{controller} ({kind} {namespace}/{name})");
    let mut lines = vec![outcome(&manager, change, &verdict.outcome)];
    lines.extend(
        verdict
            .caveats
            .iter()
            .map(|caveat| format!("Note: {caveat}.")),
    );
    let needs_pause = match verdict.outcome {
        Outcome::Held { .. } => false,
        // Flux upgrades a release automatically when its chart or values change.
        Outcome::Stays { until } => until == StaysUntil::HelmUpgrade,
        _ => true,
    };
    if needs_pause {
        lines.extend(pause.parent.map(|parent| {
            format!("Note: {parent} manages the {kind} and may undo the following command.")
        }));
        lines.push(format!(
            "To pause syncing, run this command. Once {controller} has fetched the updated source, resume by setting {}:",
            pause.resume
        ));
        lines.push(format!("  {}", pause.command));
    }
    let lines: Vec<_> = lines.iter().map(|line| printable(line)).collect();
    (lines.join("\n"), needs_pause)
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
            format!(
                "{manager} will not {revert} while {condition}. Before you resume syncing, update the source and wait until the update has been fetched."
            )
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

fn found(answer: &Answer) -> &Value {
    match answer {
        Answer::Found(object) => object,
        _ => &Value::Null,
    }
}

fn pause_argocd(owner: &ArgoCdOwner, application: &Answer) -> Pause {
    Pause {
        parent: items(found(application), "/metadata/ownerReferences")
            .find(|reference| reference["kind"] == "ApplicationSet")
            .map(|set| format!("ApplicationSet {}/{}", owner.namespace, text(set, "/name"))),
        resume: "enabled to true",
        command: Command::new("kubectl")
            .namespace(&owner.namespace)
            .words("patch")
            .object("applications.argoproj.io", &owner.name)
            .words("--type merge")
            .flag(
                "-p",
                r#"{"spec":{"syncPolicy":{"automated":{"enabled":false}}}}"#,
            ),
    }
}

fn pause_flux(owner: &FluxOwner, object: &Answer) -> Pause {
    let labels = &found(object)["metadata"]["labels"];
    let parent = FluxKind::ALL.into_iter().find_map(|kind| {
        let label = |key: &str| labels[format!("{}/{key}", kind.label_prefix())].as_str();
        Some(format!(
            "{} {}/{}",
            kind.as_str(),
            label("namespace")?,
            label("name")?
        ))
    });
    let kubectl = |verb| {
        let resource = format!("{}.{}", owner.kind.plural(), owner.kind.group());
        Command::new("kubectl")
            .namespace(&owner.namespace)
            .words(verb)
            .object(resource, &owner.name)
    };
    // Flux removes fields whose manager's name starts with "kubectl".
    match owner.kind {
        FluxKind::Kustomization | FluxKind::HelmRelease => Pause {
            parent,
            resume: "suspend to false",
            command: kubectl("patch")
                .words("--type merge --field-manager flux")
                .flag("-p", r#"{"spec":{"suspend":true}}"#),
        },
        FluxKind::ResourceSet => Pause {
            parent,
            resume: "the annotation to enabled",
            command: kubectl("annotate")
                .arg(format_args!("{RESOURCE_SET_RECONCILE}=disabled"))
                .words("--overwrite --field-manager flux"),
        },
    }
}
