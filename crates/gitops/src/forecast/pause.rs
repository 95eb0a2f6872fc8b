//! The commands with which a user pauses and resumes a sync. Ichor never runs them.

use ichor_text::shell::Command;
use serde_json::{Value, json};

use super::argocd::go_true;
use super::flux::{RESOURCE_SET_RECONCILE, is_suspended};
use super::{Owner, annotation, items, text};
use crate::tracking::{Answer, ArgoCdOwner, FluxKind, FluxOwner};

const SKIP_RECONCILE: &str = "argocd.argoproj.io/skip-reconcile";

/// An object that syncs automatically unless it is paused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Switch {
    /// The kind, namespace and name.
    pub object: String,
    /// Whether the object manages the owner, instead of being the owner.
    pub is_parent: bool,
    /// Whether the sync is known to be paused.
    pub is_paused: bool,
    /// Pauses the sync.
    pub pause: Command,
    /// Whether `resume` first fetches the source, so that the sync does not apply the previous commit.
    pub fetches: bool,
    /// The commands that resume the sync.
    pub resume: Vec<Command>,
    /// The same for the `flux` program, if it supports the object.
    shorter: Option<(Command, Vec<Command>)>,
}

impl Switch {
    /// Selects the commands of the `flux` program where they exist.
    pub fn prefer_flux(&mut self) {
        if let Some(shorter) = self.shorter.take() {
            (self.pause, self.resume) = shorter;
        }
    }
}

/// The owner and its parents, in the order in which to resume them.
pub fn switches(owner: &Owner) -> Vec<Switch> {
    match owner {
        Owner::Nobody | Owner::CannotTell(_) => Vec::new(),
        Owner::ArgoCd {
            owner,
            application,
            parents,
            ..
        } => {
            let mut all = Vec::from_iter(argocd(owner, found(application), false));
            for (parent, answer) in parents {
                all.extend(argocd(parent, found(answer), true));
            }
            all
        }
        Owner::Flux { owner, object } => vec![flux(owner, found(object))],
    }
}

/// An object that manages the owner, and that has no [`Switch`].
pub(super) fn generator(owner: &Owner) -> Option<String> {
    match owner {
        Owner::Nobody | Owner::CannotTell(_) => None,
        Owner::ArgoCd {
            owner, application, ..
        } => items(found(application), "/metadata/ownerReferences")
            .find(|reference| reference["kind"] == "ApplicationSet")
            .map(|set| format!("ApplicationSet {}/{}", owner.namespace, text(set, "/name"))),
        Owner::Flux { object, .. } => FluxKind::ALL.into_iter().find_map(|kind| {
            let labels = &found(object)["metadata"]["labels"];
            let label = |key: &str| labels[format!("{}/{key}", kind.label_prefix())].as_str();
            let (namespace, name) = (label("namespace")?, label("name")?);
            Some(format!("{} {namespace}/{name}", kind.as_str()))
        }),
    }
}

fn found(answer: &Answer) -> &Value {
    answer.object().unwrap_or(&Value::Null)
}

fn argocd(owner: &ArgoCdOwner, application: &Value, is_parent: bool) -> Option<Switch> {
    let automated = &application["spec"]["syncPolicy"]["automated"];
    // The resume command would turn on the automation of a manually synced Application.
    if automated.is_null() && !application.is_null() {
        return None;
    }
    let patch = |patch: Value| {
        Command::new("kubectl")
            .namespace(&owner.namespace)
            .words("patch")
            .object("applications.argoproj.io", &owner.name)
            .words("--type merge")
            .flag("-p", patch)
    };
    let spec = |enabled: bool| json!({"syncPolicy": {"automated": {"enabled": enabled}}});
    let is_skipped = go_true(annotation(application, SKIP_RECONCILE));
    let mut annotations = json!({"argocd.argoproj.io/refresh": "normal"});
    if is_skipped {
        annotations[SKIP_RECONCILE] = Value::Null;
    }
    Some(Switch {
        object: owner.to_string(),
        is_parent,
        fetches: true,
        shorter: None,
        is_paused: is_skipped || automated["enabled"] == false,
        pause: patch(json!({"spec": spec(false)})),
        resume: vec![patch(
            json!({"metadata": {"annotations": annotations}, "spec": spec(true)}),
        )],
    })
}

fn flux(owner: &FluxOwner, object: &Value) -> Switch {
    let kubectl = |verb| {
        let resource = format!("{}.{}", owner.kind.plural(), owner.kind.group());
        Command::new("kubectl")
            .namespace(&owner.namespace)
            .words(verb)
            .object(resource, &owner.name)
    };
    // Flux removes fields whose manager's name starts with "kubectl".
    let suspend = |on: bool| match owner.kind {
        FluxKind::Kustomization | FluxKind::HelmRelease => kubectl("patch")
            .words("--type merge --field-manager flux")
            .flag("-p", json!({"spec": {"suspend": on}})),
        FluxKind::ResourceSet => kubectl("annotate")
            .arg(format_args!(
                "{RESOURCE_SET_RECONCILE}={}",
                if on { "disabled" } else { "enabled" }
            ))
            .words("--overwrite --field-manager flux"),
    };
    let (fetch, reconcile) = fetch(owner, object).unzip();
    let program = |verb| {
        Command::new("flux")
            .words(verb)
            .arg(owner.kind.as_str().to_lowercase())
            .arg(&owner.name)
            .namespace(&owner.namespace)
    };
    let resume = reconcile.into_iter().chain([program("resume")]).collect();
    Switch {
        object: owner.to_string(),
        is_parent: false,
        is_paused: is_suspended(owner.kind, object),
        pause: suspend(true),
        shorter: (owner.kind != FluxKind::ResourceSet).then(|| (program("suspend"), resume)),
        fetches: fetch.is_some(),
        resume: fetch
            .into_iter()
            .flatten()
            .chain([suspend(false)])
            .collect(),
    }
}

/// Fetches the source with kubectl, or with flux. Other sources need a pipeline to publish the merge.
fn fetch(owner: &FluxOwner, object: &Value) -> Option<([Command; 2], Command)> {
    let source =
        Some(&object["spec"]["sourceRef"]).filter(|source| source["kind"] == "GitRepository")?;
    let namespace = source["namespace"].as_str().unwrap_or(&owner.namespace);
    let name = text(source, "/name");
    let reconcile = Command::new("flux reconcile source git").arg(name);
    let kubectl = |verb| {
        Command::new("kubectl")
            .namespace(namespace)
            .words(verb)
            .object("gitrepositories.source.toolkit.fluxcd.io", name)
    };
    // Each pause increments the generation.
    let generation = object["metadata"]["generation"].as_i64();
    let token = format!("{}-{}", owner.name, generation.unwrap_or_default());
    let steps = [
        kubectl("annotate")
            .words("--overwrite")
            .arg(format_args!("reconcile.fluxcd.io/requestedAt={token}")),
        kubectl("wait").arg(format_args!(
            "--for=jsonpath={{.status.lastHandledReconcileAt}}={token}"
        )),
    ];
    Some((steps, reconcile.namespace(namespace)))
}
