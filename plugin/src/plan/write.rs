//! Decides whether a change is written directly, proposed in a pull request, written with
//! override, or refused.
//!
//! [`plan_write`] is pure. The caller reads its inputs, then performs the access review, the write
//! and the pull request, in that order.

mod message;

use ichor_api::cluster::{Approval, GitOpsSpec};
use ichor_gitops::repository::{same_repository, shown};
use ichor_gitops::tracking::{CannotTell, Tracking, TrackingDecision};

use crate::git::source::{self, Origin};

/// A write that may have to go through Git.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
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
    /// `spec.rollout.paused` of a TalosCluster becomes true.
    Pause,
    /// `spec.rollout.paused` of a TalosCluster becomes false.
    Resume,
    /// `spec.upgrades.installers` of a TalosCluster is set to change system extensions.
    Extensions,
}

impl Action {
    /// The verb in Events, records and branch names.
    pub fn verb(self) -> &'static str {
        match self {
            Self::Approve => "approve",
            Self::Reject => "reject",
            Self::UpdatePatch | Self::Upgrade | Self::Pause | Self::Resume | Self::Extensions => {
                "update"
            }
            Self::DeletePatch | Self::DeleteMachine => "delete",
        }
    }

    /// The plural RBAC resource name of the target object.
    pub fn resource(self) -> &'static str {
        match self {
            Self::Approve | Self::Reject | Self::DeleteMachine => "talosmachines",
            Self::UpdatePatch | Self::DeletePatch => "talosconfigpatches",
            Self::Upgrade | Self::Pause | Self::Resume | Self::Extensions => "talosclusters",
        }
    }

    /// The ordinary RBAC verbs that a direct write needs.
    pub fn write_verbs(self) -> &'static [&'static str] {
        match self {
            Self::DeletePatch | Self::DeleteMachine => &["delete"],
            _ => &["patch"],
        }
    }

    /// The kind of the target object.
    pub fn kind(self) -> &'static str {
        match self {
            Self::Approve | Self::Reject | Self::DeleteMachine => "TalosMachine",
            Self::UpdatePatch | Self::DeletePatch => "TalosConfigPatch",
            Self::Upgrade | Self::Pause | Self::Resume | Self::Extensions => "TalosCluster",
        }
    }

    /// The AuditRecord's `action`, with the suffix `-override` for an override.
    pub fn audit(self, overridden: bool) -> String {
        let suffix = if overridden { "-override" } else { "" };
        let verb = match self {
            Self::Pause => "pause",
            Self::Resume => "resume",
            _ => self.verb(),
        };
        format!("{verb}{suffix}")
    }
}

/// The TalosCluster's policy for writes.
#[derive(Clone, Copy, Debug)]
pub enum Policy<'a> {
    /// The policy in the TalosCluster's spec.
    Known {
        /// `spec.approval`.
        approval: Approval,
        /// `spec.gitops`.
        gitops: Option<&'a GitOpsSpec>,
    },
    /// The TalosCluster does not exist, so no policy is declared.
    NoCluster,
    /// The TalosCluster could not be read, for this reason.
    CannotTell(&'a CannotTell),
}

/// Whether annotation `ichor.maesh.dev/allow-delete` is `"true"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AllowDelete {
    /// On the live object.
    pub live: bool,
    /// In the manifest in Git, or `None` if that was not checked.
    pub in_git: Option<bool>,
}

/// The inputs to the write plan.
#[derive(Clone, Copy, Debug)]
pub struct Snapshot<'a> {
    /// The requested action.
    pub action: Action,
    /// Namespace of the object.
    pub namespace: &'a str,
    /// Name of the object.
    pub name: &'a str,
    /// Which GitOps manager, if any, manages the object.
    pub tracking: &'a TrackingDecision,
    /// The manager's sources. If they could not be read, `spec.gitops` is used instead. Ignored for
    /// unmanaged objects.
    pub origin: Option<&'a Origin>,
    /// The policy of the object's TalosCluster.
    pub policy: Policy<'a>,
    /// The state of the allow-delete annotation, for machine deletions.
    pub allow_delete: AllowDelete,
    /// `--override`.
    pub override_asked: bool,
}

/// The edit that a pull request makes to the manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Edit {
    /// Sets the fields that the write sets.
    SetFields,
    /// Sets the fields, or adds a manifest if Git has none for the object.
    SetFieldsOrAddDocument,
    /// The first of two merges: adds the annotation `ichor.maesh.dev/allow-delete`, without which
    /// admission would keep rejecting the manager's prune.
    AddAllowDelete,
    /// Removes the manifest. This is the only merge, or the second of two.
    RemoveDocument,
}

/// A pull request that can be opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PullRequest {
    /// URL of the repository, without credentials.
    pub repository: String,
    /// The target branch, or `None` for the default branch.
    pub branch: Option<String>,
    /// The manifest's directory. Empty for the root.
    pub path: String,
    /// Whether the repository, branch and path come from `spec.gitops`, because the manager's
    /// source could not be read or there is no manager.
    pub declared: bool,
    /// The edit to make.
    pub edit: Edit,
    /// A sentence that tells the user why a pull request is needed.
    pub why: String,
}

/// The step that follows an override.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AfterWrite {
    /// Open a pull request with the same change.
    Propose(PullRequest),
    /// No pull request can be planned. Save the patch to disk, and explain why in the notice.
    LeavePatch {
        /// The sentence for the notice.
        notice: String,
    },
}

/// Why a write is refused without `--override`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The object is managed from Git, and `spec.gitops.repository` is not set.
    NoRepository,
    /// The object's source is not a directory on a branch.
    Unsuitable,
    /// The object's source repository differs from `spec.gitops.repository`.
    OtherRepository,
    /// `approval: strict`, and `spec.gitops.repository` is not set.
    StrictWithoutRepository,
    /// The object's GitOps ownership or the cluster's policy could not be determined.
    CannotTell,
}

/// The plan for a gated write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WritePlan {
    /// Write directly. No override is involved, so nothing is checked, recorded or labeled, even
    /// with `--override`.
    Direct,
    /// Open a pull request without writing to the cluster.
    PullRequest(PullRequest),
    /// Check that the caller has the verb `override`, write, and only then update Git.
    Override {
        /// The step that follows the write.
        then: AfterWrite,
    },
    /// Neither write nor propose the change.
    Refused {
        /// The reason for the refusal.
        reason: Reason,
        /// The message for the user: what was refused, why, and what to do.
        message: String,
    },
}

/// Plans the write that `snapshot` describes.
pub fn plan_write(snapshot: &Snapshot<'_>) -> WritePlan {
    let refused = |reason, why: String| WritePlan::Refused {
        reason,
        message: message::closed(snapshot, &why),
    };
    let is_gated = !snapshot.override_asked;
    let possible = match gate(snapshot) {
        Gate::Open => return WritePlan::Direct,
        Gate::Closed { reason, why } if is_gated => return refused(reason, why),
        Gate::Review(pull_request) if is_gated => return WritePlan::PullRequest(pull_request),
        Gate::CannotTell(why) if is_gated => {
            return refused(Reason::CannotTell, message::cannot_tell(snapshot, why));
        }
        Gate::Review(pull_request) => AfterWrite::Propose(PullRequest {
            // The override annotates and deletes the live object, so Git only needs the removal.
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
    WritePlan::Override { then: possible }
}

/// The restriction on a write, before `--override` is considered.
enum Gate<'a> {
    Open,
    Review(PullRequest),
    CannotTell(&'a CannotTell),
    /// No pull request is possible. `why` gives the cause and what to do.
    Closed {
        reason: Reason,
        why: String,
    },
}

/// Unmanaged objects are written directly, except for approvals under `approval: strict`.
fn gate<'a>(snapshot: &Snapshot<'a>) -> Gate<'a> {
    let tracking = match snapshot.tracking {
        TrackingDecision::CannotTell(why) => return Gate::CannotTell(why),
        TrackingDecision::Known(by) if by.is_managed() => Some(by),
        TrackingDecision::Known(_) if snapshot.action == Action::Approve => None,
        TrackingDecision::Known(_) => return Gate::Open,
    };
    let (is_strict, gitops) = match snapshot.policy {
        Policy::CannotTell(why) => return Gate::CannotTell(why),
        Policy::Known { approval, gitops } => (approval == Approval::Strict, gitops),
        Policy::NoCluster => (false, None),
    };
    if let Some(tracking) = tracking {
        return tracked(snapshot, tracking, gitops);
    }
    if !is_strict {
        return Gate::Open;
    }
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

fn tracked(
    snapshot: &Snapshot<'_>,
    tracking: &Tracking,
    gitops: Option<&GitOpsSpec>,
) -> Gate<'static> {
    let closed = |reason, why| Gate::Closed { reason, why };
    let repository = gitops.map(|gitops| gitops.repository.as_str());
    let source = match snapshot.origin.map(|all| source::for_plan(all, repository)) {
        // Report an unsuitable source first, because declaring a repository would not fix it.
        Some(Err(what)) => {
            let why = message::unsuitable(snapshot, tracking, &what);
            return closed(Reason::Unsuitable, why);
        }
        source => source.and_then(Result::ok),
    };
    let Some(gitops) = declared(gitops) else {
        let why = message::no_repository(snapshot, tracking);
        return closed(Reason::NoRepository, why);
    };
    let edit = edit(snapshot);
    let why = message::tracked(snapshot, tracking, edit);
    let Some(source) = source else {
        return Gate::Review(from_declared(gitops, edit, why));
    };
    if !same_repository(&source.repository, &gitops.repository) {
        return closed(
            Reason::OtherRepository,
            message::other_repository(snapshot, tracking, &source.repository, &gitops.repository),
        );
    }
    Gate::Review(PullRequest {
        repository: shown(&source.repository),
        branch: source.branch.clone(),
        path: source.path.clone(),
        declared: false,
        edit,
        why,
    })
}

/// Returns `gitops` if it declares a non-empty repository.
pub(crate) fn declared(gitops: Option<&GitOpsSpec>) -> Option<&GitOpsSpec> {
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

/// Selects the edit for Git. Deleting a protected object takes two merges: the annotation must be
/// live first, and syncing a manifest without it would remove it again.
fn edit(snapshot: &Snapshot<'_>) -> Edit {
    let AllowDelete { live, in_git } = snapshot.allow_delete;
    match snapshot.action {
        Action::DeleteMachine if !live || in_git == Some(false) => Edit::AddAllowDelete,
        Action::DeleteMachine | Action::DeletePatch => Edit::RemoveDocument,
        Action::Approve
        | Action::Reject
        | Action::UpdatePatch
        | Action::Upgrade
        | Action::Pause
        | Action::Resume
        | Action::Extensions => Edit::SetFields,
    }
}
