//! Predicts reverts by Argo CD from an Application's sync policy, status and ignored differences.

use std::time::Duration;

use jiff::Timestamp;
use serde_json::Value;

use super::{
    Caveat, Change, Followed, Hold, InGit, Outcome, StaysUntil, annotation, being_deleted, covers,
    held, is_unset_or, items, stays, strings, text, time,
};
use crate::repository::{argocd_sources, shown};
use crate::tracking::{Answer, Subject};

/// Maximum delay between two self-heal attempts for the same revision.
const BACK_OFF_CAP: Duration = Duration::from_secs(300);

pub(super) fn outcome(
    subject: &Subject,
    change: &Change,
    application: &Value,
    project: &Answer,
    now: Timestamp,
    caveats: &mut Vec<Caveat>,
) -> Outcome {
    if go_true(annotation(application, "argocd.argoproj.io/skip-reconcile")) {
        return held(Hold::SkipReconcile);
    }
    if application.pointer("/metadata/deletionTimestamp").is_some() {
        return being_deleted("Application");
    }
    let (paths, absent_from_git) = match change {
        Change::Fields { paths, in_git } => (Some(paths), *in_git == InGit::No),
        Change::Deletion => (None, false),
    };
    // Replacing an object removes the fields that are not in Git.
    if absent_from_git && !replaces(subject, application) {
        return stays(StaysUntil::GitSetsIt);
    }
    // A deletion is never ignored.
    let covered = paths.is_some_and(|paths| ignored(subject, paths, application, caveats));
    // Neither case makes the Application out of sync, but any other sync overwrites both.
    let ignored = covered || absent_from_git;
    if covered && has_sync_option(application, "RespectIgnoreDifferences=true") {
        return stays(StaysUntil::NoLongerIgnored);
    }
    let automated = &application["spec"]["syncPolicy"]["automated"];
    let running = running(application);
    if automated.is_null() || automated["enabled"] == false {
        return if running {
            caveats.clear();
            Outcome::CannotTell {
                cause: "the Application is syncing now and may not have applied this object yet"
                    .to_owned(),
            }
        } else if automated.is_null() {
            stays(StaysUntil::ManualSync)
        } else {
            held(Hold::AutomationOff)
        };
    }
    if let Answer::Found(project) = project
        && items(project, "/spec/syncWindows").next().is_some()
    {
        caveats.push(Caveat::SyncWindows);
    }
    if running {
        caveats.push(Caveat::SyncRunning);
    }
    let self_heal = automated["selfHeal"] == true;
    match attempt(application) {
        // An Application that is out of sync at a new revision is fully synced, even with selfHeal
        // off. An ignored difference does not make it out of sync.
        Attempt::None if !ignored => Outcome::RevertedNow { not_before: None },
        Attempt::Failed => {
            caveats.push(Caveat::LastSyncFailed);
            at_next_commit(application)
        }
        Attempt::Succeeded if self_heal && !ignored => Outcome::RevertedNow {
            not_before: back_off(application).filter(|at| *at > now),
        },
        Attempt::None | Attempt::Succeeded => at_next_commit(application),
    }
}

/// Whether Argo CD has reconciled since `written` and reports the object as synced.
pub(super) fn agrees(subject: &Subject, application: &Value, written: Timestamp) -> bool {
    let compared = time(application, "/status/reconciledAt");
    compared.is_some_and(|at| at > written)
        && resource(subject, application).is_some_and(|resource| resource["status"] == "Synced")
}

pub(super) fn overlooks(
    subject: &Subject,
    paths: &[String],
    application: &Value,
    written: Timestamp,
) -> bool {
    ignored(subject, paths, application, &mut Vec::new())
        && !has_sync_option(application, "RespectIgnoreDifferences=true")
        && (running(application)
            || time(application, "/status/operationState/startedAt").is_none_or(|at| at <= written))
}

pub(super) fn has_dropped(subject: &Subject, application: &Value, deleted: Timestamp) -> bool {
    time(application, "/status/reconciledAt").is_some_and(|at| at > deleted)
        // Argo CD lists no desired object while it cannot render the source.
        && text(application, "/status/sync/status") != "Unknown"
        && resource(subject, application).is_none()
}

fn resource<'a>(subject: &Subject, application: &'a Value) -> Option<&'a Value> {
    items(application, "/status/resources").find(|resource| {
        text(resource, "/kind") == subject.kind
            && text(resource, "/namespace") == subject.namespace
            && text(resource, "/name") == subject.name
    })
}

/// Whether Go's `strconv.ParseBool`, which Argo CD uses for this annotation, returns true.
pub(super) fn go_true(text: &str) -> bool {
    matches!(text, "1" | "t" | "T" | "true" | "TRUE" | "True")
}

/// Whether an operation is running or has been requested.
fn running(application: &Value) -> bool {
    application.get("operation").is_some_and(|o| !o.is_null())
        || matches!(
            text(application, "/status/operationState/phase"),
            "Running" | "Terminating"
        )
}

/// The result of the last sync of the desired revision.
enum Attempt {
    /// The desired revision has not been synced.
    None,
    Failed,
    Succeeded,
}

fn attempt(application: &Value) -> Attempt {
    let state = &application["status"]["operationState"];
    if state.is_null() {
        return Attempt::None;
    }
    let phase = || match text(state, "/phase") {
        "Failed" | "Error" => Attempt::Failed,
        _ => Attempt::Succeeded,
    };
    let result = &state["syncResult"];
    // With this annotation, a commit that touches none of the paths counts as the same revision.
    // The status does not show which paths a commit touched.
    if result.is_null() || !generate_paths(application).is_empty() {
        return phase();
    }
    let revisions = |of: &Value| {
        let many: Vec<String> = strings(of, "/revisions").map(str::to_owned).collect();
        if many.is_empty() {
            vec![text(of, "/revision").to_owned()]
        } else {
            many
        }
    };
    let wanted = revisions(&application["status"]["sync"]);
    if wanted.iter().all(String::is_empty) || wanted == revisions(result) {
        phase()
    } else {
        Attempt::None
    }
}

/// When the next self-heal may start. The delay after the last attempt is 0, 2, 6, 18, … seconds.
fn back_off(application: &Value) -> Option<Timestamp> {
    let attempts = application
        .pointer("/status/operationState/operation/sync/autoHealAttemptsCount")
        .and_then(Value::as_u64)
        .and_then(|n| u32::try_from(n).ok())
        .filter(|n| *n > 0)?;
    let finished = time(application, "/status/operationState/finishedAt")?;
    let seconds = 2_u64.saturating_mul(3_u64.saturating_pow(attempts - 1));
    let delay = Duration::from_secs(seconds).min(BACK_OFF_CAP);
    finished.checked_add(delay).ok()
}

fn generate_paths(application: &Value) -> &str {
    annotation(application, "argocd.argoproj.io/manifest-generate-paths")
}

fn at_next_commit(application: &Value) -> Outcome {
    let paths = generate_paths(application);
    Outcome::AtNextCommit {
        sources: followed(application),
        paths: (!paths.is_empty()).then(|| paths.to_owned()),
    }
}

/// The sources in which a commit triggers a sync.
fn followed(application: &Value) -> Vec<Followed> {
    let one = |source: &Value| {
        let repository = text(source, "/repoURL");
        (!repository.is_empty()).then(|| Followed {
            repository: shown(repository),
            revision: match text(source, "/targetRevision") {
                "" => "HEAD".to_owned(),
                revision => revision.to_owned(),
            },
        })
    };
    argocd_sources(application).iter().filter_map(one).collect()
}

fn has_sync_option(application: &Value, wanted: &str) -> bool {
    strings(application, "/spec/syncPolicy/syncOptions").any(|option| option == wanted)
}

fn replaces(subject: &Subject, application: &Value) -> bool {
    has_sync_option(application, "Replace=true")
        || subject
            .annotations
            .get("argocd.argoproj.io/sync-options")
            .is_some_and(|options| options.split(',').any(|o| o.trim() == "Replace=true"))
}

/// Whether `spec.ignoreDifferences` covers every changed field.
fn ignored(
    subject: &Subject,
    paths: &[String],
    application: &Value,
    caveats: &mut Vec<Caveat>,
) -> bool {
    let mut uncertain = None;
    let mut pointers = Vec::new();
    for entry in items(application, "/spec/ignoreDifferences") {
        if !glob(text(entry, "/group"), &subject.group)
            || !glob(text(entry, "/kind"), &subject.kind)
            || !is_unset_or(entry, "/name", &subject.name)
            || !is_unset_or(entry, "/namespace", &subject.namespace)
        {
            continue;
        }
        if strings(entry, "/managedFieldsManagers")
            .any(|manager| manager == ichor_api::names::FIELD_MANAGER)
        {
            return !paths.is_empty();
        }
        pointers.extend(strings(entry, "/jsonPointers").map(str::to_owned));
        for expression in strings(entry, "/jqPathExpressions") {
            match plain_jq(expression) {
                Some(pointer) => pointers.push(pointer),
                None => uncertain = Some(expression),
            }
        }
    }
    let all = covers(&pointers, paths);
    if let (false, Some(expression)) = (all, uncertain) {
        caveats.push(Caveat::IgnoreExpression(expression.to_owned()));
    }
    all
}

/// Converts a jq path that has only field names, such as `.spec.approved`, to a JSON pointer.
fn plain_jq(expression: &str) -> Option<String> {
    let path = expression.trim().strip_prefix('.')?;
    let word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let is_name = |name: &str| !name.is_empty() && name.chars().all(word);
    path.split('.')
        .all(is_name)
        .then(|| format!("/{}", path.replace('.', "/")))
}

/// Matches a glob in which `*` is any text and `?` is one character.
fn glob(pattern: &str, text: &str) -> bool {
    match pattern.chars().next() {
        None => text.is_empty(),
        Some('*') => {
            let rest = &pattern[1..];
            let mut ends = text.char_indices().map(|(at, _)| at).chain([text.len()]);
            ends.any(|at| glob(rest, &text[at..]))
        }
        Some(c) => {
            let mut left = text.chars();
            left.next().is_some_and(|t| c == '?' || c == t)
                && glob(&pattern[c.len_utf8()..], left.as_str())
        }
    }
}
