//! Decides whether a change is written directly, proposed in a pull request, written with
//! override, or refused.
//!
//! [`plan_write`] is pure. The caller reads its inputs, then performs the access review, the write
//! and the pull request, in that order.

mod message;

use ichor_api::cluster::{Approval, GitOpsSpec};
use ichor_api::names;
use ichor_gitops::repository::{same_repository, shown};
use ichor_gitops::tracking::{CannotTell, Tracking, TrackingDecision};
use serde::Serialize;

/// A gated write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Action {
    /// `spec.approved` of a TalosMachine becomes true.
    Approve,
    /// `spec.rejected` of a TalosMachine becomes true.
    Reject,
    /// A TalosConfigPatch is changed.
    UpdatePatch,
    /// A TalosConfigPatch is deleted.
    DeletePatch,
    /// A TalosMachine is deleted.
    DeleteMachine,
    /// The target versions of a TalosCluster are set.
    Upgrade,
}

impl Action {
    /// All of them.
    pub const ALL: [Self; 6] = [
        Self::Approve,
        Self::Reject,
        Self::UpdatePatch,
        Self::DeletePatch,
        Self::DeleteMachine,
        Self::Upgrade,
    ];

    /// The verb in Events, records and branch names.
    pub fn verb(self) -> &'static str {
        match self {
            Self::Approve => "approve",
            Self::Reject => "reject",
            Self::UpdatePatch | Self::Upgrade => "update",
            Self::DeletePatch | Self::DeleteMachine => "delete",
        }
    }

    /// The plural name of what it writes, as RBAC knows it.
    pub fn resource(self) -> &'static str {
        match self {
            Self::Approve | Self::Reject | Self::DeleteMachine => "talosmachines",
            Self::UpdatePatch | Self::DeletePatch => "talosconfigpatches",
            Self::Upgrade => "talosclusters",
        }
    }

    /// The kind of what it writes.
    pub fn kind(self) -> &'static str {
        match self {
            Self::Approve | Self::Reject | Self::DeleteMachine => "TalosMachine",
            Self::UpdatePatch | Self::DeletePatch => "TalosConfigPatch",
            Self::Upgrade => "TalosCluster",
        }
    }

    /// `action` of the AuditRecord: the verb, and `-override` where the gate was crossed.
    pub fn audit(self, overridden: bool) -> String {
        let suffix = if overridden { "-override" } else { "" };
        format!("{}{suffix}", self.verb())
    }

    /// Whether deleting it needs `ichor.maesh.dev/allow-delete`.
    fn needs_consent(self) -> bool {
        self == Self::DeleteMachine
    }
}

/// What the TalosCluster says about writes.
#[derive(Clone, Copy, Debug)]
pub enum Policy<'a> {
    /// As it stands in the object.
    Known {
        /// `spec.approval`.
        approval: Approval,
        /// `spec.gitops`.
        gitops: Option<&'a GitOpsSpec>,
    },
    /// There is no such TalosCluster: nothing is declared.
    NoCluster,
    /// It could not be read, and why.
    CannotTell(&'a CannotTell),
}

/// Where the manager of an object takes it from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// Documents in a folder of a branch: a pull request can change them.
    Documents {
        /// URL of the repository.
        repository: String,
        /// The branch; `None`: the repository's default one.
        branch: Option<String>,
        /// The folder; empty for the root.
        path: String,
    },
    /// Something that a pull request cannot be made for, and what: a chart, a plugin, a
    /// tag, a bucket.
    Unsuitable(String),
    /// The manager's object could not be read by the caller, and why. What
    /// `spec.gitops` declares stands in for it.
    Unreadable(String),
}

/// Whether annotation `ichor.maesh.dev/allow-delete` is `"true"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AllowDelete {
    /// On the live object.
    pub live: bool,
    /// In Git's document; `None` where it was not looked at.
    pub in_git: Option<bool>,
}

/// All that the plan stands on.
#[derive(Clone, Copy, Debug)]
pub struct Snapshot<'a> {
    /// What is to be written.
    pub action: Action,
    /// Namespace of the object.
    pub namespace: &'a str,
    /// Name of the object.
    pub name: &'a str,
    /// Who manages it.
    pub tracking: &'a TrackingDecision,
    /// Where that manager takes it from. Not looked at for what nobody tracks.
    pub source: Option<&'a Source>,
    /// What its TalosCluster says.
    pub policy: Policy<'a>,
    /// For deletions of machines and clusters.
    pub allow_delete: AllowDelete,
    /// `--override`.
    pub override_asked: bool,
}

/// What a pull request does to the document.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Edit {
    /// Sets the fields that the write sets.
    SetFields,
    /// Sets the fields; where Git has no document of the object, adds one.
    SetFieldsOrAddDocument,
    /// The first of two merges: adds annotation `ichor.maesh.dev/allow-delete`, so that
    /// the manager's pruning will not meet the guard for ever.
    AddAllowDelete,
    /// Removes the document: the only merge, or the second of two.
    RemoveDocument,
}

/// A pull request that is possible.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PullRequest {
    /// URL of the repository, without credentials.
    pub repository: String,
    /// The branch that it goes to; `None`: the repository's default one.
    pub branch: Option<String>,
    /// The folder of the document; empty for the root.
    pub path: String,
    /// Whether repository, branch and path are those that `spec.gitops` declares, since
    /// the manager's own could not be read or there is none.
    pub declared: bool,
    /// What it changes.
    pub edit: Edit,
    /// Why there is one, as a sentence for a person.
    pub why: String,
}

/// What the caller must hold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct AccessReview {
    /// `override`.
    pub verb: &'static str,
    /// `ichor.maesh.dev`.
    pub group: &'static str,
    /// Plural name.
    pub resource: &'static str,
    /// Namespace.
    pub namespace: String,
    /// Name.
    pub name: String,
}

/// What follows once an override has been written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum AfterWrite {
    /// The pull request with the same change.
    Propose(PullRequest),
    /// None can be told of: the patch is left on disk, and the notice says why.
    LeavePatch {
        /// The sentence for the notice.
        notice: String,
    },
}

/// Why a write is refused without `--override`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Reason {
    /// Tracked, and `spec.gitops.repository` is not set.
    NoRepository,
    /// Tracked, from something that is no folder of a branch.
    Unsuitable,
    /// Tracked, from another repository than `spec.gitops.repository`.
    OtherRepository,
    /// `approval: strict`, and `spec.gitops.repository` is not set.
    StrictWithoutRepository,
    /// It cannot be told whether it is tracked, or what the cluster asks for.
    CannotTell,
}

/// How a gated write goes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum WritePlan {
    /// It is written. No gate is crossed: nothing is checked, recorded or labelled,
    /// `--override` or not.
    Direct,
    /// Nothing is written; the pull request is opened.
    PullRequest(PullRequest),
    /// The caller must hold the verb; then it is written, and only then comes the rest.
    Override {
        /// What is asked as the caller, before anything is written.
        review: AccessReview,
        /// Whether the annotation that consents to a deletion is written first.
        sets_allow_delete: bool,
        /// What follows the write.
        then: AfterWrite,
    },
    /// Nothing is written and nothing proposed.
    Refused {
        /// Why.
        reason: Reason,
        /// The same for a person: what, why, what to do.
        message: String,
    },
}

/// Decides how the write of `snapshot` goes.
pub fn plan_write(snapshot: &Snapshot<'_>) -> WritePlan {
    let possible = match gate(snapshot) {
        Gate::Open => return WritePlan::Direct,
        Gate::Closed { reason, why } if !snapshot.override_asked => {
            return WritePlan::Refused {
                reason,
                message: message::closed(snapshot, &why),
            };
        }
        Gate::Review(pull_request) if !snapshot.override_asked => {
            return WritePlan::PullRequest(pull_request);
        }
        Gate::CannotTell(why) if !snapshot.override_asked => {
            return WritePlan::Refused {
                reason: Reason::CannotTell,
                message: message::cannot_tell(snapshot, why),
            };
        }
        Gate::Review(pull_request) => AfterWrite::Propose(PullRequest {
            // Both steps are done live: what is left for Git is that the object is gone.
            edit: match pull_request.edit {
                Edit::AddAllowDelete => Edit::RemoveDocument,
                edit => edit,
            },
            ..pull_request
        }),
        Gate::CannotTell(why) => AfterWrite::LeavePatch {
            notice: message::patch_left(snapshot, why),
        },
        Gate::Closed { why, .. } => AfterWrite::LeavePatch { notice: why },
    };
    WritePlan::Override {
        review: AccessReview {
            verb: names::OVERRIDE_VERB,
            group: names::GROUP,
            resource: snapshot.action.resource(),
            namespace: snapshot.namespace.to_owned(),
            name: snapshot.name.to_owned(),
        },
        sets_allow_delete: snapshot.action.needs_consent() && !snapshot.allow_delete.live,
        then: possible,
    }
}

/// What stands between a person and the write, the flag aside.
enum Gate<'a> {
    Open,
    Review(PullRequest),
    CannotTell(&'a CannotTell),
    /// No pull request is possible, why, and what to do.
    Closed {
        reason: Reason,
        why: String,
    },
}

fn gate<'a>(snapshot: &Snapshot<'a>) -> Gate<'a> {
    match snapshot.tracking {
        TrackingDecision::CannotTell(why) => Gate::CannotTell(why),
        TrackingDecision::Known(by) if by.is_managed() => tracked(snapshot, by),
        TrackingDecision::Known(_) => untracked(snapshot),
    }
}

/// What nobody tracks is written directly, but for an approval under `strict`.
fn untracked<'a>(snapshot: &Snapshot<'a>) -> Gate<'a> {
    if snapshot.action != Action::Approve {
        return Gate::Open;
    }
    let gitops = match snapshot.policy {
        Policy::CannotTell(why) => return Gate::CannotTell(why),
        Policy::Known {
            approval: Approval::Strict,
            gitops,
        } => gitops,
        Policy::Known { .. } | Policy::NoCluster => return Gate::Open,
    };
    match declared(gitops) {
        None => Gate::Closed {
            reason: Reason::StrictWithoutRepository,
            why: message::strict_without_repository(snapshot),
        },
        Some(gitops) => Gate::Review(from_declared(
            gitops,
            Edit::SetFieldsOrAddDocument,
            message::strict(snapshot),
        )),
    }
}

fn tracked<'a>(snapshot: &Snapshot<'a>, tracking: &Tracking) -> Gate<'a> {
    let closed = |reason, why| Gate::Closed { reason, why };
    let gitops = match snapshot.policy {
        Policy::CannotTell(why) => return Gate::CannotTell(why),
        Policy::Known { gitops, .. } => declared(gitops),
        Policy::NoCluster => None,
    };
    // What no declaration could make possible is named before one that is missing.
    if let Some(Source::Unsuitable(what)) = snapshot.source {
        return closed(
            Reason::Unsuitable,
            message::unsuitable(snapshot, tracking, what),
        );
    }
    let Some(gitops) = gitops else {
        return closed(
            Reason::NoRepository,
            message::no_repository(snapshot, tracking),
        );
    };
    let edit = edit(snapshot);
    let why = message::tracked(snapshot, tracking, edit);
    match snapshot.source {
        Some(Source::Documents {
            repository,
            branch,
            path,
        }) => {
            if !same_repository(repository, &gitops.repository) {
                return closed(
                    Reason::OtherRepository,
                    message::other_repository(snapshot, tracking, repository, &gitops.repository),
                );
            }
            Gate::Review(PullRequest {
                repository: shown(repository),
                branch: branch.clone(),
                path: path.clone(),
                declared: false,
                edit,
                why,
            })
        }
        _ => Gate::Review(from_declared(gitops, edit, why)),
    }
}

/// A repository that is declared; an empty one is none.
fn declared(gitops: Option<&GitOpsSpec>) -> Option<&GitOpsSpec> {
    gitops.filter(|gitops| !gitops.repository.trim().is_empty())
}

fn from_declared(gitops: &GitOpsSpec, edit: Edit, why: String) -> PullRequest {
    PullRequest {
        repository: shown(&gitops.repository),
        branch: gitops.branch.clone(),
        path: gitops.path.clone().unwrap_or_default(),
        declared: true,
        edit,
        why,
    }
}

/// What is due in Git. A guarded object takes two merges: it goes only once the
/// annotation is live, and a document that does not have it would take it away again.
fn edit(snapshot: &Snapshot<'_>) -> Edit {
    match snapshot.action {
        Action::Approve | Action::Reject | Action::UpdatePatch | Action::Upgrade => Edit::SetFields,
        Action::DeletePatch => Edit::RemoveDocument,
        Action::DeleteMachine => match snapshot.allow_delete {
            AllowDelete {
                live: true,
                in_git: None | Some(true),
            } => Edit::RemoveDocument,
            _ => Edit::AddAllowDelete,
        },
    }
}
