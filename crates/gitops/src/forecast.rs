//! Predicts whether and when Argo CD or Flux will revert a direct change.
//!
//! [`look_up`] reads the owner, and [`forecast`] is a pure function of the result. Ichor never
//! pauses a GitOps controller; the notice gives the user the command for that.

mod argocd;
mod caveat;
mod flux;
mod notice;

use std::time::Duration;

use ichor_rules::reader::DirectReader;
use jiff::Timestamp;
use serde::Serialize;
use serde_json::Value;

pub use self::caveat::Caveat;
use crate::tracking::{
    Answer, ArgoCdMark, ArgoCdOwner, FluxOwner, Question, Subject, Tracking, TrackingDecision, ask,
};

/// What was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Fields were set.
    Fields {
        /// Each as a JSON pointer, as in `/spec/approved`.
        paths: Vec<String>,
        /// Whether Git says anything about these fields.
        in_git: InGit,
    },
    /// The object was deleted.
    Deletion,
}

/// Whether Git's document has the fields that were written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InGit {
    /// At least one of them.
    Yes,
    /// None of them: what Git does not say, it does not take back.
    No,
    /// The document was not looked at.
    Unknown,
}

/// The owner, as it was read.
#[derive(Clone, Debug, PartialEq)]
pub enum Owner {
    /// Nothing tracks the object.
    Nobody,
    /// It cannot be told whether anything does.
    CannotTell(String),
    /// An Application.
    ArgoCd {
        /// Which.
        owner: ArgoCdOwner,
        /// Itself.
        application: Answer,
        /// Its AppProject.
        project: Answer,
    },
    /// A Kustomization, HelmRelease or ResourceSet.
    Flux {
        /// Which.
        owner: FluxOwner,
        /// Itself.
        object: Answer,
    },
}

/// What makes the manager leave the write alone for now.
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

/// What would end a state that otherwise lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum StaysUntil {
    /// Somebody syncs the Application by hand.
    ManualSync,
    /// The HelmRelease is upgraded: another chart or other values.
    HelmUpgrade,
    /// Git says something about these fields.
    GitSetsIt,
    /// The manager ignores these fields: its configuration changes.
    NoLongerIgnored,
    /// Nothing tracks the object.
    NothingTracks,
}

/// A repository that is deployed, and what of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Followed {
    /// URL of the repository (or of the chart's).
    pub repository: String,
    /// Branch, tag, range or commit; `HEAD` where none is named.
    pub revision: String,
}

/// What becomes of the write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(
    rename_all = "camelCase",
    rename_all_fields = "camelCase",
    tag = "when"
)]
pub enum Outcome {
    /// The manager reverts it at once: within seconds, or from the time given on.
    RevertedNow {
        /// Not before this time, where its back-off says so.
        not_before: Option<Timestamp>,
    },
    /// It is reverted with the next commit, also one that has nothing to do with it.
    AtNextCommit {
        /// Where a commit counts.
        sources: Vec<Followed>,
        /// Only commits that touch these paths count.
        paths: Option<String>,
    },
    /// It is reverted at the manager's next round.
    AtNextInterval {
        /// The longest that takes.
        #[serde(serialize_with = "as_go_duration")]
        within: Duration,
        /// When, where the last round's time is known.
        at: Option<Timestamp>,
    },
    /// It stays while something holds the manager back.
    Held {
        /// What holds it.
        hold: Hold,
    },
    /// It stays.
    Stays {
        /// What would end that.
        until: StaysUntil,
    },
    /// It cannot be told.
    CannotTell {
        /// Why.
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
    /// The warning for the user, including the command that pauses the controller.
    #[serde(skip)]
    pub notice: String,
    /// Whether the last line of the notice is that command, so that flags can be appended.
    #[serde(skip)]
    pub ends_with_command: bool,
}

impl Forecast {
    /// Splits the notice into its text and the pause command.
    pub fn text_and_command(&self) -> (&str, Option<&str>) {
        match self.notice.rsplit_once('\n') {
            Some((text, command)) if self.ends_with_command => (text, Some(command.trim())),
            _ => (&self.notice, None),
        }
    }
}

/// What [`argocd`] and [`flux`] come to.
struct Verdict {
    outcome: Outcome,
    caveats: Vec<Caveat>,
}

impl From<Outcome> for Verdict {
    fn from(outcome: Outcome) -> Self {
        Self {
            outcome,
            caveats: Vec::new(),
        }
    }
}

/// Forecasts what becomes of `change` on `subject` (as it is stored), written at `now`.
pub fn forecast(subject: &Subject, change: &Change, owner: &Owner, now: Timestamp) -> Forecast {
    let verdict = match owner {
        Owner::Nobody => Outcome::Stays {
            until: StaysUntil::NothingTracks,
        }
        .into(),
        Owner::CannotTell(cause) => Outcome::CannotTell {
            cause: cause.clone(),
        }
        .into(),
        Owner::ArgoCd {
            owner,
            application,
            project,
        } => match found(application, "Application", &owner.namespace, &owner.name) {
            Ok(application) => argocd::verdict(subject, change, application, project, now),
            Err(cause) => Outcome::CannotTell { cause }.into(),
        },
        Owner::Flux { owner, object } => {
            match found(object, owner.kind.as_str(), &owner.namespace, &owner.name) {
                Ok(object) => flux::verdict(subject, change, owner.kind, object, now),
                Err(cause) => Outcome::CannotTell { cause }.into(),
            }
        }
    };
    let (notice, ends_with_command) = notice::notice(change, owner, &verdict);
    Forecast {
        outcome: verdict.outcome,
        caveats: verdict.caveats,
        notice,
        ends_with_command,
    }
}

/// Whether the manager has compared the object with Git since `written` and found nothing to do:
/// Git has what was written then, or it was taken back.
pub fn agrees(subject: &Subject, owner: &Owner, written: Timestamp) -> bool {
    match owner {
        Owner::Nobody => true,
        Owner::ArgoCd {
            application: Answer::Found(application),
            ..
        } => argocd::agrees(subject, application, written),
        Owner::Flux {
            object: Answer::Found(object),
            owner,
        } => flux::agrees(subject, owner.kind, object, written),
        Owner::CannotTell(_) | Owner::ArgoCd { .. } | Owner::Flux { .. } => false,
    }
}

fn found<'a>(
    answer: &'a Answer,
    kind: &str,
    namespace: &str,
    name: &str,
) -> Result<&'a Value, String> {
    match answer {
        Answer::Found(object) => Ok(object),
        Answer::Absent | Answer::NoKind => Err(format!(
            "{kind} {namespace}/{name} was not found in this cluster"
        )),
        Answer::Failed(cause) => Err(format!("failed to read {kind} {namespace}/{name}: {cause}")),
    }
}

/// Reads what the forecast stands on, each read with the reader's deadline.
///
/// `argocd_namespace`: where AppProjects are.
pub async fn look_up(
    reader: &DirectReader,
    tracking: &TrackingDecision,
    argocd_namespace: &str,
) -> Owner {
    match tracking {
        TrackingDecision::CannotTell(why) => Owner::CannotTell(why.to_string()),
        TrackingDecision::Known(Tracking::NotTracked | Tracking::Dropped(_)) => Owner::Nobody,
        TrackingDecision::Known(Tracking::ArgoCd(owner)) => {
            let question = Question::Application {
                namespace: owner.namespace.clone(),
                name: owner.name.clone(),
            };
            let application = match owner.mark {
                // One of that name here is a namesake.
                ArgoCdMark::Elsewhere => Answer::Absent,
                _ => ask(reader, &question).await,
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
                owner: owner.clone(),
                application,
                project,
            }
        }
        TrackingDecision::Known(Tracking::Flux(owner)) => Owner::Flux {
            object: ask(
                reader,
                &Question::Flux {
                    kind: owner.kind,
                    namespace: owner.namespace.clone(),
                    name: owner.name.clone(),
                },
            )
            .await,
            owner: owner.clone(),
        },
    }
}

/// A string at `pointer`, empty where there is none.
fn text<'v>(object: &'v Value, pointer: &str) -> &'v str {
    object
        .pointer(pointer)
        .and_then(Value::as_str)
        .unwrap_or_default()
}

/// The items of the list at `pointer`.
fn items<'v>(object: &'v Value, pointer: &str) -> impl Iterator<Item = &'v Value> {
    object
        .pointer(pointer)
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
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

/// `later` after `from`; `None` past the end of time.
fn after(from: Timestamp, later: Duration) -> Option<Timestamp> {
    from.checked_add(later).ok()
}

/// Whether a JSON pointer (or an ancestor of it) covers a path.
fn covers(pointer: &str, path: &str) -> bool {
    path.strip_prefix(pointer)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// A duration as Go writes it: `1h30m`, `1.5h`, `90s`. `None` for anything else.
fn go_duration(text: &str) -> Option<Duration> {
    if text == "0" {
        return Some(Duration::ZERO);
    }
    let mut rest = text.strip_prefix('+').unwrap_or(text);
    if rest.is_empty() {
        return None;
    }
    let mut total = 0.0_f64;
    while !rest.is_empty() {
        let digits = rest
            .find(|c: char| !c.is_ascii_digit() && c != '.')
            .unwrap_or(rest.len());
        let (number, after) = rest.split_at(digits);
        let unit = after
            .find(|c: char| c.is_ascii_digit() || c == '.')
            .unwrap_or(after.len());
        let (unit, after) = after.split_at(unit);
        total += number.parse::<f64>().ok()?
            * match unit {
                "h" => 3600.0,
                "m" => 60.0,
                "s" => 1.0,
                "ms" => 1e-3,
                "us" | "µs" | "μs" => 1e-6,
                "ns" => 1e-9,
                _ => return None,
            };
        rest = after;
    }
    Duration::try_from_secs_f64(total).ok()
}
