//! Predicts whether and when Argo CD or Flux will revert a direct change.
//!
//! [`look_up`] reads the owner, and [`forecast`] is a pure function of the result. Ichor never
//! pauses a GitOps controller; the notice gives the user the command for that.

mod argocd;
mod caveat;
mod flux;
mod notice;
mod pause;

use std::time::Duration;

use ichor_k8s::json::{items, text};
use ichor_k8s::reader::DirectReader;
use jiff::Timestamp;
use serde::Serialize;
use serde_json::Value;

pub use self::caveat::Caveat;
pub use self::pause::{Switch, switches};
use crate::tracking::{
    Answer, ArgoCdMark, ArgoCdOwner, FluxOwner, Question, Subject, Tracking, TrackingDecision, ask,
    track,
};

/// A change made directly to a live object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Fields were set.
    Fields {
        /// The fields as JSON pointers, such as `/spec/approved`.
        paths: Vec<String>,
        /// Whether the manifest in Git sets these fields.
        in_git: InGit,
    },
    /// The object was deleted.
    Deletion,
}

/// Whether the manifest in Git sets the changed fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InGit {
    /// It sets at least one of them.
    Yes,
    /// It sets none of them. Fields that are not in Git are not reverted.
    No,
    /// The manifest was not read.
    Unknown,
}

/// The GitOps owner of an object, with the results of reading that owner.
#[derive(Clone, Debug, PartialEq)]
pub enum Owner {
    /// No GitOps controller tracks the object.
    Nobody,
    /// Ownership is unknown, for the given reason.
    CannotTell(String),
    /// An Application.
    ArgoCd {
        /// The reference to the Application.
        owner: ArgoCdOwner,
        /// The result of reading the Application.
        application: Answer,
        /// The result of reading its AppProject.
        project: Answer,
        /// The Application that manages this one, then that one's parent, and so on.
        parents: Vec<(ArgoCdOwner, Answer)>,
    },
    /// A Kustomization, HelmRelease or ResourceSet.
    Flux {
        /// The reference to the owner.
        owner: FluxOwner,
        /// The result of reading the owner.
        object: Answer,
    },
}

impl Owner {
    /// The Application or the Flux object, if it was found.
    pub fn object(&self) -> Option<&Value> {
        match self {
            Self::ArgoCd { application, .. } => application.object(),
            Self::Flux { object, .. } => object.object(),
            Self::Nobody | Self::CannotTell(_) => None,
        }
    }
}

/// Why the GitOps controller is not currently reverting the change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase", tag = "cause")]
pub enum Hold {
    /// `spec.syncPolicy.automated.enabled` is false.
    AutomationOff,
    /// Annotation `argocd.argoproj.io/skip-reconcile`.
    SkipReconcile,
    /// `spec.suspend`, or the reconcile annotation of a ResourceSet.
    Suspended,
    /// An annotation on the object itself.
    ObjectAnnotation {
        /// Key and value, as in `kustomize.toolkit.fluxcd.io/reconcile: disabled`.
        annotation: String,
    },
}

/// The event that would revert a change that otherwise persists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum StaysUntil {
    /// The Application is synced manually.
    ManualSync,
    /// The HelmRelease is upgraded to a different chart or different values.
    HelmUpgrade,
    /// The manifest in Git starts to set these fields.
    GitSetsIt,
    /// The GitOps controller is reconfigured to stop ignoring these fields.
    NoLongerIgnored,
    /// None, because no GitOps controller tracks the object.
    NothingTracks,
}

/// A repository and the revision that is deployed from it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Followed {
    /// URL of the Git or chart repository.
    pub repository: String,
    /// Branch, tag, range or commit. Defaults to `HEAD`.
    pub revision: String,
}

/// The expected outcome of a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(
    rename_all = "camelCase",
    rename_all_fields = "camelCase",
    tag = "when"
)]
pub enum Outcome {
    /// The GitOps controller reverts the change within seconds, or when its back-off expires.
    RevertedNow {
        /// When the self-heal back-off expires, if one applies.
        not_before: Option<Timestamp>,
    },
    /// The next commit reverts the change, even if that commit is unrelated.
    AtNextCommit {
        /// The sources in which a commit triggers a sync.
        sources: Vec<Followed>,
        /// If set, only commits that touch these paths trigger a sync.
        paths: Option<String>,
    },
    /// The next periodic reconciliation reverts the change.
    AtNextInterval {
        /// The maximum delay.
        #[serde(serialize_with = "as_go_duration")]
        within: Duration,
        /// The expected time, if the time of the last reconciliation is known.
        at: Option<Timestamp>,
    },
    /// The API server refuses the revert, so syncs fail until Git has the change.
    SyncFails {
        /// The rule that refuses the revert.
        cause: &'static str,
    },
    /// The change persists while reconciliation is paused.
    Held {
        /// Why reconciliation is paused.
        hold: Hold,
    },
    /// The change persists.
    Stays {
        /// The event that would revert it.
        until: StaysUntil,
    },
    /// The outcome is unknown.
    CannotTell {
        /// The reason.
        cause: String,
    },
}

fn as_go_duration<S: serde::Serializer>(duration: &Duration, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(&flux::spoken(*duration))
}

/// Whether and when a change is reverted. The plugin prints this as the JSON field `revert`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Forecast {
    /// The expected outcome.
    #[serde(flatten)]
    pub outcome: Outcome,
    /// Conditions that could change the outcome.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub caveats: Vec<Caveat>,
    /// The objects with which a user can pause the sync.
    #[serde(skip)]
    pub switches: Vec<Switch>,
    #[serde(skip)]
    summary: String,
}

impl Forecast {
    /// Whether a sync reverts the change without anybody committing or syncing anything.
    pub fn is_imminent(&self) -> bool {
        matches!(
            self.outcome,
            Outcome::RevertedNow { .. } | Outcome::AtNextInterval { .. }
        )
    }

    /// Corrects the forecast if the transition rules of the CRDs forbid going from `new` back to `old`.
    #[must_use]
    pub fn for_update(self, old: &Value, new: &Value) -> Self {
        let (old, new) = (&old["spec"], &new["spec"]);
        let cause = if new["role"] == "controlplane"
            && new["approved"] == true
            && old["approved"] != true
        {
            "the approval of a control plane cannot be withdrawn"
        } else if old["controlPlane"]["count"] == 1 && new["controlPlane"]["count"] != 1 {
            "spec.controlPlane.count cannot be lowered to 1"
        } else {
            return self;
        };
        if !self.is_imminent() && !matches!(self.outcome, Outcome::AtNextCommit { .. }) {
            return self;
        }
        Self {
            outcome: Outcome::SyncFails { cause },
            caveats: Vec::new(),
            switches: Vec::new(),
            summary: notice::sync_fails(cause),
        }
    }
}

/// Forecasts the outcome of applying `change` to the stored `subject` at `now`.
pub fn forecast(subject: &Subject, change: &Change, owner: &Owner, now: Timestamp) -> Forecast {
    let mut caveats = Vec::new();
    let outcome = match owner {
        Owner::Nobody => Ok(stays(StaysUntil::NothingTracks)),
        Owner::CannotTell(cause) => Err(cause.clone()),
        Owner::ArgoCd {
            owner,
            application,
            project,
            ..
        } => found(application, &owner.question())
            .map(|object| argocd::outcome(subject, change, object, project, now, &mut caveats)),
        Owner::Flux { owner, object } => found(object, &owner.question())
            .map(|object| flux::outcome(subject, change, owner.kind, object, now, &mut caveats)),
    };
    let outcome = outcome.unwrap_or_else(|cause| Outcome::CannotTell { cause });
    let (summary, switches) = notice::summary(change, owner, &outcome, &caveats);
    Forecast {
        outcome,
        caveats,
        switches,
        summary,
    }
}

/// Whether the GitOps controller has found the object in sync with Git since `written`. If so, the
/// change was either committed to Git or reverted.
pub fn agrees(subject: &Subject, owner: &Owner, written: Timestamp) -> bool {
    match (owner, owner.object()) {
        (Owner::Nobody, _) => true,
        (Owner::ArgoCd { .. }, Some(application)) => argocd::agrees(subject, application, written),
        (Owner::Flux { owner, .. }, Some(object)) => {
            flux::agrees(subject, owner.kind, object, written)
        }
        _ => false,
    }
}

fn found<'a>(answer: &'a Answer, question: &Question) -> Result<&'a Value, String> {
    match answer {
        Answer::Found(object) => Ok(object),
        Answer::Absent | Answer::NoKind => Err(format!("{question} was not found in this cluster")),
        Answer::Failed(cause) => Err(format!("failed to read {question}: {cause}")),
    }
}

fn being_deleted(kind: &str) -> Outcome {
    let cause = format!("the {kind} is being deleted, which may also delete its resources");
    Outcome::CannotTell { cause }
}

fn held(hold: Hold) -> Outcome {
    Outcome::Held { hold }
}

fn stays(until: StaysUntil) -> Outcome {
    Outcome::Stays { until }
}

/// Reads the objects that a forecast depends on. The reader's deadline applies to each read.
///
/// `argocd_namespace` is the namespace of the AppProjects.
pub async fn look_up(
    reader: &DirectReader,
    tracking: &TrackingDecision,
    argocd_namespace: &str,
) -> Owner {
    match tracking {
        TrackingDecision::CannotTell(why) => Owner::CannotTell(why.to_string()),
        TrackingDecision::Known(Tracking::NotTracked | Tracking::Dropped(_)) => Owner::Nobody,
        TrackingDecision::Known(Tracking::ArgoCd(owner)) => {
            let application = match owner.mark {
                // A local Application with this name would be unrelated.
                ArgoCdMark::Elsewhere => Answer::Absent,
                _ => ask(reader, &owner.question()).await,
            };
            let project = match &application {
                Answer::Found(application) => {
                    let project = Question::Project {
                        namespace: argocd_namespace.to_owned(),
                        name: match text(application, "/spec/project") {
                            "" => "default".to_owned(),
                            name => name.to_owned(),
                        },
                    };
                    ask(reader, &project).await
                }
                _ => Answer::Absent,
            };
            Owner::ArgoCd {
                parents: Box::pin(parents(reader, owner, &application, argocd_namespace)).await,
                owner: owner.clone(),
                application,
                project,
            }
        }
        TrackingDecision::Known(Tracking::Flux(owner)) => Owner::Flux {
            object: ask(reader, &owner.question()).await,
            owner: owner.clone(),
        },
    }
}

/// The Applications above `owner`. The last one often manages itself.
async fn parents(
    reader: &DirectReader,
    owner: &ArgoCdOwner,
    application: &Answer,
    argocd_namespace: &str,
) -> Vec<(ArgoCdOwner, Answer)> {
    const DEPTH: usize = 4;
    let mut found: Vec<(ArgoCdOwner, Answer)> = Vec::new();
    while found.len() < DEPTH
        && let Answer::Found(child) = found.last().map_or(application, |(_, answer)| answer)
        && let Ok(child) = Subject::from_json(child)
        && (child.is_marked() || !child.labels.is_empty())
        && let TrackingDecision::Known(Tracking::ArgoCd(parent)) =
            track(reader, &child, argocd_namespace).await
        && parent.mark != ArgoCdMark::Elsewhere
    {
        let question = parent.question();
        let is_parent = |known: &ArgoCdOwner| known.question() == question;
        if is_parent(owner) || found.iter().any(|(known, _)| is_parent(known)) {
            break;
        }
        found.push((parent, ask(reader, &question).await));
    }
    found
}

/// Whether the owner ignores the fields `paths` in comparisons, although its next sync overwrites them.
pub fn overlooks(subject: &Subject, paths: Vec<String>, owner: &Owner, written: Timestamp) -> bool {
    matches!(owner, Owner::ArgoCd { application: Answer::Found(application), .. } if argocd::overlooks(subject, &paths, application, written))
}

/// Whether the GitOps controller has run since `deleted`, and no longer expects the object.
pub fn has_dropped(subject: &Subject, owner: &Owner, deleted: Timestamp) -> bool {
    match (owner, owner.object()) {
        (Owner::ArgoCd { .. }, Some(object)) => argocd::has_dropped(subject, object, deleted),
        (Owner::Flux { .. }, Some(object)) => {
            agrees(subject, owner, deleted)
                && crate::tracking::listed(object, subject) != Ok(Some(true))
        }
        _ => false,
    }
}

/// The strings of the list at `pointer`.
fn strings<'v>(object: &'v Value, pointer: &str) -> impl Iterator<Item = &'v str> {
    items(object, pointer).filter_map(Value::as_str)
}

fn annotation<'v>(object: &'v Value, key: &str) -> &'v str {
    object["metadata"]["annotations"][key]
        .as_str()
        .unwrap_or_default()
}

fn time(object: &Value, pointer: &str) -> Option<Timestamp> {
    text(object, pointer).parse().ok()
}

/// Whether there are `paths`, and each equals one of `pointers` or is below it.
fn covers(pointers: &[impl AsRef<str>], paths: &[String]) -> bool {
    let is_covered = |path: &String| {
        let mut rests = pointers
            .iter()
            .filter_map(|pointer| path.strip_prefix(pointer.as_ref()));
        rests.any(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    !paths.is_empty() && paths.iter().all(is_covered)
}

/// Whether the `field` of an ignore rule is unset or has this `value`.
fn is_unset_or(rule: &Value, field: &str, value: &str) -> bool {
    ["", value].contains(&text(rule, field))
}

/// Parses a Go duration such as `1h30m`, `1.5h` or `90s`.
fn go_duration(text: &str) -> Option<Duration> {
    let duration: kube::core::Duration = text.parse().ok()?;
    (!text.is_empty() && !duration.is_negative()).then(|| duration.into())
}
