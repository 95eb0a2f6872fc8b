//! The record that commands print with `-o json` or `-o yaml` after a change.

use ichor_gitops::forecast::Forecast;
use kube::Resource;
use serde::Serialize;

use crate::client::access;
use crate::client::resources::name_of;
use crate::client::session::Session;
use crate::git::{self, Outcome, PullRequest};
use crate::ui::error::Error;
use crate::ui::io::Io;

/// The result of `approve`, `reject` and similar commands.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct AuditRecord {
    /// The user who ran the command, according to the API server.
    pub actor: String,
    /// `approve`, `approve-override`, ….
    pub action: String,
    pub object: ObjectReference,
    /// The time on the API server's clock, to the second.
    pub time: String,
    pub pull_request: Option<PullRequest>,
    pub notice: Option<String>,
    /// The result in Git. Absent after a successful dry run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub git: Option<GitResult>,
    /// The file that holds the change, if no pull request could be opened.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub saved_change: Option<String>,
    /// Whether and when a sync will revert the override.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revert: Option<Forecast>,
    /// Whether an agent received the override. If not, only the API server's audit log has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agent_confirmed: Option<bool>,
}

/// The result of bringing a change to Git.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum GitResult {
    /// An open pull request contains the change.
    Proposed,
    /// A branch was pushed, and the user must open the pull request.
    Pushed,
    /// Git already contains the change.
    UpToDate,
    /// The user must edit the source.
    Manual,
    /// Git or its host failed, and a later attempt may succeed.
    Failed,
    /// The object was not found, and part of the source was not rendered.
    CannotTell,
}

impl From<&Outcome> for GitResult {
    fn from(outcome: &Outcome) -> Self {
        match outcome {
            Outcome::Opened(_) | Outcome::AlreadyOpen(_) | Outcome::Updated(_) => Self::Proposed,
            Outcome::Pushed { .. } => Self::Pushed,
            Outcome::AlreadyInGit => Self::UpToDate,
        }
    }
}

impl From<&git::Error> for GitResult {
    fn from(error: &git::Error) -> Self {
        match error {
            git::Error::CannotTell(_) => Self::CannotTell,
            _ if error.is_permanent() => Self::Manual,
            _ => Self::Failed,
        }
    }
}

/// A reference to an object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ObjectReference {
    pub kind: String,
    pub namespace: String,
    pub name: String,
}

impl AuditRecord {
    pub fn new(session: &Session, actor: String, action: &str, kind: &str, name: &str) -> Self {
        Self {
            actor,
            action: action.to_owned(),
            object: ObjectReference {
                kind: kind.to_owned(),
                namespace: session.namespace.clone(),
                name: name.to_owned(),
            },
            time: format!("{:.0}", session.clock().now),
            ..Self::default()
        }
    }

    /// Records the pull request. A dry run has no `outcome`.
    pub fn add_outcome(&mut self, outcome: Option<&Outcome>) {
        self.pull_request = outcome.and_then(Outcome::request).cloned();
        self.git = outcome.map(Into::into);
    }
}

/// The record of a change by the caller.
pub async fn record(session: &Session, action: &str, kind: &str, name: &str) -> AuditRecord {
    AuditRecord::new(session, access::actor(session).await, action, kind, name)
}

/// Reports a change to `object` as its name, or as a record with `notice`. Returns false for text.
pub async fn recorded<K: Resource<DynamicType = ()>>(
    session: &Session,
    action: &str,
    object: &K,
    notice: &str,
    io: &mut Io<'_>,
) -> Result<bool, Error> {
    let report = async {
        AuditRecord {
            notice: Some(notice.to_owned()),
            ..record(session, action, &K::kind(&()), name_of(object.meta())).await
        }
    };
    io.result(report, [object]).await
}

/// Like [`recorded`], and prints `line` as the text.
pub async fn changed<K: Resource<DynamicType = ()>>(
    session: &Session,
    action: &str,
    object: &K,
    line: &str,
    io: &mut Io<'_>,
) -> Result<(), Error> {
    if !recorded(session, action, object, line, io).await? {
        io.out_lines(line.lines());
    }
    Ok(())
}

/// Like [`changed`]. In a dry run, the first line of `text` says so.
pub async fn done<K: Resource<DynamicType = ()>>(
    session: &Session,
    action: &str,
    object: &K,
    text: &str,
    io: &mut Io<'_>,
) -> Result<(), Error> {
    let first = text.lines().next().unwrap_or_default();
    let (result, rest) = text.split_at(first.trim_end_matches(['.', ':']).len());
    let text = [result, session.dry_run.suffix(), rest].concat();
    changed(session, action, object, &text, io).await
}
