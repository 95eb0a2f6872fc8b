//! Translates a planned write into the inputs of [`propose`](crate::propose).

use ichor_api::cluster::GitOpsSpec;
use ichor_api::names;
use ichor_gitops::tracking::{Tracking, TrackingDecision};
use ichor_rules::credentials::{Purpose, is_for};
use ichor_text::printable;
use ichor_text::shell::Command;
use k8s_openapi::api::core::v1::Secret;
use kube::api::Api;
use serde_json::{Map, Value, json};

use super::gather::Gathered;
use super::{Write, content, diff};
use crate::client::session::Session;
use crate::git::source::{self, Files, Source};
use crate::git::{
    self, Access, Change, Checkout, Description, Error, Object, Outcome, Prepared, Work,
};
use crate::plan::write::{Edit, PullRequest};
use crate::ui::error::Request;
use crate::ui::io::Io;

/// The keys to try, in order, in the Secret that `spec.gitops.credentialsSecretRef` names.
const SECRET_KEYS: [&str; 2] = ["token", "password"];

/// Annotations that belong only on the live object, not in Git.
const LIVE_ANNOTATIONS: [&str; 4] = [
    "kubectl.kubernetes.io/last-applied-configuration",
    "argocd.argoproj.io/tracking-id",
    "argocd.argoproj.io/installation-id",
    "config.kubernetes.io/origin",
];

/// Identifies the object for the Git operations.
pub fn object(gathered: &Gathered) -> Object {
    Object {
        group: gathered.subject.group.clone(),
        kind: gathered.subject.kind.clone(),
        namespace: gathered.namespace.clone(),
        name: gathered.name.clone(),
    }
}

/// Builds the caller's access to the repository of a cluster in `namespace`.
pub async fn access(
    session: &Session,
    interactive: bool,
    namespace: &str,
    gitops: Option<&GitOpsSpec>,
    repository: &str,
) -> Access {
    // The declared provider applies only to the declared repository.
    let declared =
        gitops.filter(|g| ichor_gitops::repository::same_repository(repository, &g.repository));
    Access {
        env: session.env.clone(),
        interactive,
        provider: declared.and_then(|gitops| gitops.provider),
        secret: match gitops {
            Some(gitops) => secret(session, namespace, gitops).await,
            None => Err(String::new()),
        },
    }
}

/// Reads the cluster's token. The Secret itself must state that it is for Git, and for which host,
/// because anyone who can write the TalosCluster can name any Secret and any host.
async fn secret(
    session: &Session,
    namespace: &str,
    gitops: &GitOpsSpec,
) -> Result<git::Secret, String> {
    let Some(reference) = &gitops.credentials_secret_ref else {
        return Err(String::new());
    };
    let name = &reference.name;
    let api: Api<Secret> = Api::namespaced(session.client(), namespace);
    let request = Request::one("get", "secrets", namespace, name);
    let read = session.bounded(request, api.get(name)).await;
    let secret = read.map_err(|error| printable(&error.to_string()).into_owned())?;
    is_for(&secret, Purpose::Git)?;
    let annotations = secret.metadata.annotations.unwrap_or_default();
    let host = annotations.get(names::CREDENTIALS_HOST).ok_or_else(|| {
        format!(
            "Secret {namespace}/{name} does not specify which Git host may receive its token. To set the host: {}{}",
            Command::new("kubectl annotate secret").namespace(namespace).arg(name)
                .arg(format_args!("{}=HOST", names::CREDENTIALS_HOST)),
            session.given.flags()
        )
    })?;
    let data = secret.data.unwrap_or_default();
    let token = SECRET_KEYS.iter().find_map(|key| data.get(*key));
    let token = token.and_then(|bytes| std::str::from_utf8(&bytes.0).ok());
    Ok(git::Secret {
        host: host.clone(),
        token: token.map(|token| token.trim().to_owned()).ok_or_else(|| {
            let keys = SECRET_KEYS.join(" or ");
            format!("Secret {namespace}/{name} must contain the Git token in a key named {keys}")
        })?,
    })
}

/// Checks out the target branch of `request`.
///
/// # Errors
/// If the repository cannot be checked out.
pub async fn open(
    session: &Session,
    gathered: &Gathered,
    request: &PullRequest,
) -> Result<Checkout, Error> {
    let (namespace, gitops) = (&gathered.namespace, gathered.gitops());
    let repository = &request.repository;
    let access = access(session, session.interactive, namespace, gitops, repository).await;
    Checkout::open(access, repository, request.branch.as_deref()).await
}

/// A change that passed the build check.
pub struct Proposed {
    /// `None` on a dry run, unless Git already contains the change.
    pub outcome: Option<Outcome>,
    /// The change in the format of `git apply`.
    pub patch: String,
    /// What the user needs to know.
    pub notes: Vec<String>,
}

impl Proposed {
    /// Prints the notes, and the patch of a dry run.
    pub fn print(self, io: &mut Io<'_>) -> Option<Outcome> {
        if self.outcome.is_none() {
            io.out_verbatim(&self.patch);
        }
        for note in &self.notes {
            io.note(&printable(note));
        }
        self.outcome
    }
}

/// Opens the pull request. A dry run pushes nothing.
pub async fn publish(
    session: &Session,
    checkout: &Checkout,
    prepared: &Prepared,
    description: &Description,
) -> Result<Proposed, Error> {
    let (patch, mut notes) = (prepared.patch.clone(), prepared.notes.clone());
    let mut outcome = patch.is_empty().then_some(Outcome::AlreadyInGit);
    if !session.is_dry() {
        let published = Box::pin(checkout.propose(prepared, description)).await?;
        notes.extend(published.warnings);
        outcome = Some(published.outcome);
    }
    Ok(Proposed {
        outcome,
        patch,
        notes,
    })
}

/// The directories that may define the object. They share one repository and branch, because a pull
/// request has one target.
pub fn sources(gathered: &Gathered, request: &PullRequest) -> Vec<Source> {
    if let Some(Ok(sources)) = gathered.origin.as_ref().filter(|_| !request.declared) {
        return source::select(sources, &request.repository, request.branch.as_deref());
    }
    let flux = matches!(
        gathered.tracking,
        TrackingDecision::Known(Tracking::Flux(_))
    );
    vec![Source {
        path: request.path.trim_matches('/').to_owned(),
        files: if flux {
            Files::Generated
        } else {
            Files::default()
        },
        default_namespace: gathered.namespace.clone(),
        unrendered: source_is_assumed(gathered, request)
            .then(|| "the source settings of the unreadable Argo CD or Flux object".to_owned())
            .into_iter()
            .collect(),
        ..Source::default()
    }]
}

/// Whether `spec.gitops` stands in for the source of an owner that could not be read.
fn source_is_assumed(gathered: &Gathered, request: &PullRequest) -> bool {
    request.declared && matches!(&gathered.tracking, TrackingDecision::Known(by) if by.is_managed())
}

/// Rejects results that depend on the patches and variables of an owner that could not be read.
pub fn check_assumed_source(
    gathered: &Gathered,
    request: &PullRequest,
    write: &Write,
    prepared: &Prepared,
) -> Result<(), Error> {
    if !source_is_assumed(gathered, request) {
        return Ok(());
    }
    let in_git = prepared.before.as_ref().map(content::text_of);
    let question = if prepared.patch.is_empty() {
        "the manifest in spec.gitops.path, which already has this change, is deployed unmodified"
    } else if write.patch_text().is_some() && in_git != Some(content::text_of(&gathered.object)) {
        "spec.patch differs from Git because secrets were substituted into it"
    } else {
        return Ok(());
    };
    Err(Error::CannotTell(format!(
        "cannot tell whether {question}: the Argo CD or Flux object that deploys {} could not be read",
        object(gathered)
    )))
}

/// Translates `write` and `edit` into the change to make in Git.
pub fn work(gathered: &Gathered, write: &Write, edit: Edit) -> Work {
    let changes = write.changes().to_vec();
    match edit {
        Edit::SetFields => Work::Set(changes, None),
        Edit::SetFieldsOrAddDocument => {
            let mut object = declared(&gathered.object);
            for change in &changes {
                if !change.is_made(&object) {
                    change.make(&mut object);
                }
            }
            Work::Set(changes, Some(object))
        }
        Edit::AddAllowDelete => Work::Set(vec![allow_delete()], None),
        Edit::RemoveDocument => Work::Remove,
    }
}

/// The change that sets the annotation that allows deletion.
pub fn allow_delete() -> Change {
    Change::new(&["metadata", "annotations", names::ALLOW_DELETE], "true")
}

/// Converts a live object to a manifest for Git, keeping only the fields that users declare.
pub fn declared(live: &Value) -> Value {
    let mut manifest = Map::new();
    for key in ["apiVersion", "kind", "metadata", "spec"] {
        manifest.insert(key.to_owned(), live[key].clone());
    }
    if let Some(metadata) = manifest["metadata"].as_object_mut() {
        let theirs = ["name", "namespace", "labels", "annotations"];
        metadata.retain(|key, _| theirs.contains(&key.as_str()));
        if let Some(annotations) = metadata
            .get_mut("annotations")
            .and_then(Value::as_object_mut)
        {
            annotations.retain(|key, _| !LIVE_ANNOTATIONS.contains(&key.as_str()));
        }
        metadata.retain(|_, value| value.as_object().is_none_or(|map| !map.is_empty()));
    }
    Value::Object(manifest)
}

/// Lists only the edited lines of `spec.patch`. The other lines of the live text may hold values
/// that were substituted or decrypted on the way from the source, and must not be committed.
fn changed_lines(object: &Object, live: &str, new: &str) -> String {
    let instruction = if live == new {
        "The cluster already has the change. Make the same change to"
    } else {
        "Remove (-) and add (+) these lines in"
    };
    format!(
        "# {instruction} spec.patch in the manifest of {object}.\n\
         # Warning: text from the cluster may contain substituted or decrypted secrets.\n\
         # Keep the manifest's variables and encryption, and do not commit those values.\n{}",
        diff::without_context(live, new)
    )
}

/// Describes the change for a manual edit, when no diff against a file is available.
pub fn by_hand(gathered: &Gathered, write: &Write, edit: Option<Edit>) -> String {
    let (object, live) = (object(gathered), &gathered.object);
    let edit = edit.unwrap_or(match write {
        Write::Fields(_) => Edit::SetFields,
        Write::Deletion => Edit::RemoveDocument,
    });
    if let Some(text) = write.patch_text() {
        return changed_lines(&object, content::text_of(live), text);
    }
    let mut patch = json!({
        "apiVersion": live["apiVersion"], "kind": object.kind,
        "metadata": {"name": object.name, "namespace": object.namespace},
    });
    let instruction = match work(gathered, write, edit) {
        Work::Remove => {
            patch["$patch"] = "delete".into();
            "Delete"
        }
        Work::Restore(_) => "Restore",
        Work::Set(changes, _) => {
            // After an override the cluster has the change, but the source still needs it.
            for change in &changes {
                change.make(&mut patch);
            }
            "Set these fields in"
        }
    };
    format!(
        "# {instruction} the manifest of {object}, or use this as a kustomize patch.\n{}",
        ichor_yaml_edit::manifest(&patch)
    )
}
