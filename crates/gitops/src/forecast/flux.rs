//! Predicts reverts by Flux from the owner's interval, suspension and drift detection settings.

use std::time::Duration;

use itertools::Itertools as _;
use jiff::Timestamp;
use serde_json::Value;

use super::{
    Caveat, Change, Hold, InGit, Outcome, StaysUntil, annotation, being_deleted, covers,
    go_duration, held, is_unset_or, items, stays, strings, text, time,
};
use crate::tracking::{FluxKind, Subject};

const SSA: &str = "kustomize.toolkit.fluxcd.io/ssa";

/// A ResourceSet is suspended and scheduled through annotations instead of spec fields.
pub(super) const RESOURCE_SET_RECONCILE: &str = "fluxcd.controlplane.io/reconcile";
const RESOURCE_SET_INTERVAL: &str = "fluxcd.controlplane.io/reconcileEvery";
const RESOURCE_SET_DEFAULT_INTERVAL: Duration = Duration::from_hours(1);

pub(super) fn outcome(
    subject: &Subject,
    change: &Change,
    kind: FluxKind,
    owner: &Value,
    now: Timestamp,
    caveats: &mut Vec<Caveat>,
) -> Outcome {
    if owner.pointer("/metadata/deletionTimestamp").is_some() {
        return being_deleted(kind.as_str());
    }
    if is_suspended(kind, owner) {
        return held(Hold::Suspended);
    }
    let kept = match kind {
        FluxKind::Kustomization => kustomization(subject, change, owner, caveats),
        FluxKind::HelmRelease => helm_release(subject, change, owner, caveats),
        FluxKind::ResourceSet => None,
    };
    kept.unwrap_or_else(|| at_next_interval(kind, owner, now, caveats))
}

pub(super) fn is_suspended(kind: FluxKind, owner: &Value) -> bool {
    match kind {
        FluxKind::Kustomization | FluxKind::HelmRelease => owner["spec"]["suspend"] == true,
        FluxKind::ResourceSet => {
            annotation(owner, RESOURCE_SET_RECONCILE).eq_ignore_ascii_case("disabled")
        }
    }
}

/// Returns `key: value` if the object has that annotation or label. Like Flux, this compares the
/// value case-insensitively.
fn annotated(subject: &Subject, key: &str, value: &str) -> Option<String> {
    subject
        .annotations
        .get(key)
        .or_else(|| subject.labels.get(key))
        .filter(|found| found.eq_ignore_ascii_case(value))
        .map(|_| format!("{key}: {value}"))
}

/// The annotation, if any, that makes a Kustomization skip the object.
fn skipped(subject: &Subject) -> Option<String> {
    annotated(subject, "kustomize.toolkit.fluxcd.io/reconcile", "disabled")
        .or_else(|| annotated(subject, SSA, "Ignore"))
}

fn kustomization(
    subject: &Subject,
    change: &Change,
    owner: &Value,
    caveats: &mut Vec<Caveat>,
) -> Option<Outcome> {
    let skipped = skipped(subject);
    let (paths, in_git) = match change {
        Change::Deletion => {
            // The annotation was deleted with the object, so only the manifest in Git applies.
            if let Some(annotation) = skipped {
                caveats.push(Caveat::ManifestAnnotation(annotation));
            }
            return None;
        }
        Change::Fields { paths, in_git } => (paths, in_git),
    };
    if let Some(annotation) = skipped {
        return Some(held(Hold::ObjectAnnotation { annotation }));
    }
    if *in_git == InGit::No {
        return Some(stays(StaysUntil::GitSetsIt));
    }
    if ignores(items(owner, "/spec/ignore"), subject, paths, caveats) {
        return Some(stays(StaysUntil::NoLongerIgnored));
    }
    if let Some(annotation) = annotated(subject, SSA, "IfNotPresent") {
        caveats.push(Caveat::ManifestAnnotation(annotation));
    } else if *in_git == InGit::Unknown {
        caveats.push(Caveat::ManifestUnread);
    }
    None
}

fn helm_release(
    subject: &Subject,
    change: &Change,
    owner: &Value,
    caveats: &mut Vec<Caveat>,
) -> Option<Outcome> {
    let until_upgrade = stays(StaysUntil::HelmUpgrade);
    if text(owner, "/spec/driftDetection/mode") != "enabled"
        || annotated(subject, "helm.toolkit.fluxcd.io/driftDetection", "disabled").is_some()
    {
        return Some(until_upgrade);
    }
    let Change::Fields { paths, in_git } = change else {
        return None;
    };
    if *in_git == InGit::No {
        return Some(stays(StaysUntil::GitSetsIt));
    }
    let rules = items(owner, "/spec/driftDetection/ignore");
    ignores(rules, subject, paths, caveats).then_some(until_upgrade)
}

/// Whether the `{paths, target}` rules cover every changed field.
fn ignores<'v>(
    rules: impl Iterator<Item = &'v Value>,
    subject: &Subject,
    written: &[String],
    caveats: &mut Vec<Caveat>,
) -> bool {
    let mut pointers = Vec::new();
    let mut uncertain = false;
    for rule in rules {
        let target = &rule["target"];
        if !is_unset_or(target, "/group", &subject.group)
            || !is_unset_or(target, "/kind", &subject.kind)
            || !is_unset_or(target, "/namespace", &subject.namespace)
            || !is_unset_or(target, "/name", &subject.name)
        {
            continue;
        }
        if ["/labelSelector", "/annotationSelector"]
            .iter()
            .any(|selector| !text(target, selector).is_empty())
        {
            uncertain = true;
            continue;
        }
        pointers.extend(strings(rule, "/paths"));
    }
    let all = covers(&pointers, written);
    if !all && uncertain {
        caveats.push(Caveat::IgnoreSelector);
    }
    all
}

/// Forecasts the owner's next reconciliation: one interval after the last, or one retry interval if
/// the owner is not ready.
fn at_next_interval(
    kind: FluxKind,
    owner: &Value,
    now: Timestamp,
    caveats: &mut Vec<Caveat>,
) -> Outcome {
    let interval = |field: &str| go_duration(text(owner, field));
    let regular = match kind {
        FluxKind::Kustomization | FluxKind::HelmRelease => interval("/spec/interval"),
        FluxKind::ResourceSet => go_duration(annotation(owner, RESOURCE_SET_INTERVAL))
            .or(Some(RESOURCE_SET_DEFAULT_INTERVAL)),
    };
    let Some(regular) = regular else {
        return Outcome::CannotTell {
            cause: format!(
                "spec.interval {:?} is not a valid duration",
                text(owner, "/spec/interval")
            ),
        };
    };
    let ready = items(owner, "/status/conditions").find(|c| c["type"] == "Ready");
    let failing = ready.filter(|c| c["status"] == "False");
    let mut within = regular;
    if let Some(condition) = failing {
        let reason = match text(condition, "/reason") {
            "" => "no reason reported",
            reason => reason,
        };
        caveats.push(Caveat::NotReady(reason.to_owned()));
        within = interval("/spec/retryInterval").unwrap_or(regular);
    }
    // Only some Flux versions record when a reconciliation ended.
    let at = items(owner, "/status/history")
        .filter_map(|entry| time(entry, "/lastReconciled"))
        .max()
        .and_then(|last| last.checked_add(within).ok())
        .map(|at| at.max(now));
    Outcome::AtNextInterval { within, at }
}

/// Whether a reconciliation has succeeded since `written` and so corrected any drift. For a
/// HelmRelease, only an upgrade counts.
pub(super) fn agrees(subject: &Subject, kind: FluxKind, owner: &Value, written: Timestamp) -> bool {
    let is_ready = |c: &Value| c["type"] == "Ready" && c["status"] == "True";
    // A run that was waiting for health checks at the time of the write has not seen it.
    let began = |entry| {
        let ended = time(entry, "/lastReconciled").or_else(|| time(entry, "/lastDeployed"))?;
        let took = go_duration(text(entry, "/lastReconciledDuration")).unwrap_or_default();
        ended.checked_sub(Duration::from_secs(took.as_secs())).ok()
    };
    !is_suspended(kind, owner)
        && skipped(subject).is_none()
        && items(owner, "/status/conditions").any(is_ready)
        && items(owner, "/status/history")
            .filter_map(began)
            .any(|at| at > written)
}

/// Formats a duration for messages, such as `1h30m`.
pub(super) fn spoken(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let parts = [
        (seconds / 3600, 'h'),
        (seconds % 3600 / 60, 'm'),
        (seconds % 60, 's'),
    ];
    let parts = parts.iter().filter(|(number, _)| *number > 0);
    match seconds {
        0 => "0s".to_owned(),
        _ => parts.map(|(n, unit)| format!("{n}{unit}")).join(""),
    }
}
