//! Determines whether Argo CD or Flux manages an object.
//!
//! [`decide`] is pure: given the object's labels and annotations and the reads so far, it returns
//! a decision or the next objects to read. [`track`] performs those reads against the API server.
//! A failed read yields [`TrackingDecision::CannotTell`]. The decision has no default and no
//! conversion to `bool`, so an error cannot be mistaken for "not managed".

mod argocd;
mod flux;
mod reads;

use std::collections::BTreeMap;

use kube::Resource;
use serde::Serialize;
use serde_json::Value;

pub(crate) use self::flux::listed;
pub use argocd::{INSTALLATION_ID, TRACKING_ID};
pub use reads::{Answer, Answers, Question, ask, track, track_all};

/// The default Argo CD namespace.
pub const ARGOCD_NAMESPACE: &str = "argocd";

/// The identity, labels and annotations of a stored object, which determine its GitOps owner.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subject {
    /// API group; empty for the core group.
    pub group: String,
    /// Kind.
    pub kind: String,
    /// Namespace; empty for a cluster-scoped object.
    pub namespace: String,
    /// Name.
    pub name: String,
    /// Labels.
    pub labels: BTreeMap<String, String>,
    /// Annotations.
    pub annotations: BTreeMap<String, String>,
}

/// The value is not a valid Kubernetes object.
#[derive(Debug, thiserror::Error)]
#[error("not a valid Kubernetes object: {0}")]
pub struct NotAnObject(&'static str);

impl Subject {
    /// Builds a subject from a typed object.
    pub fn of<K: Resource<DynamicType = ()>>(object: &K) -> Self {
        let meta = object.meta();
        Self {
            group: K::group(&()).into_owned(),
            kind: K::kind(&()).into_owned(),
            namespace: meta.namespace.clone().unwrap_or_default(),
            name: meta.name.clone().unwrap_or_default(),
            labels: meta.labels.clone().unwrap_or_default(),
            annotations: meta.annotations.clone().unwrap_or_default(),
        }
    }

    /// Builds a subject from a JSON object.
    ///
    /// Fails if `apiVersion`, `kind` or `metadata.name` is missing, or if the labels or annotations
    /// are not a map of strings.
    pub fn from_json(object: &Value) -> Result<Self, NotAnObject> {
        let text = |pointer: &str| object.pointer(pointer).and_then(Value::as_str);
        let map = |pointer: &str| match object.pointer(pointer) {
            None | Some(Value::Null) => Some(BTreeMap::new()),
            Some(value) => serde_json::from_value(value.clone()).ok(),
        };
        let version = text("/apiVersion").ok_or(NotAnObject("apiVersion is missing"))?;
        let name = text("/metadata/name").ok_or(NotAnObject("metadata.name is missing"))?;
        let kind = text("/kind").ok_or(NotAnObject("kind is missing"))?;
        let (group, _) = version.split_once('/').unwrap_or_default();
        Ok(Self {
            group: group.to_owned(),
            kind: kind.to_owned(),
            namespace: text("/metadata/namespace").unwrap_or_default().to_owned(),
            name: name.to_owned(),
            labels: map("/metadata/labels").ok_or(NotAnObject("label values must be strings"))?,
            annotations: map("/metadata/annotations")
                .ok_or(NotAnObject("annotation values must be strings"))?,
        })
    }

    /// Whether the object has Argo CD's tracking annotation or the labels of a Flux owner.
    pub fn is_marked(&self) -> bool {
        let labels = FluxKind::ALL.map(|kind| format!("{}/name", kind.label_prefix()));
        self.annotation(TRACKING_ID).is_some() || labels.iter().any(|key| self.label(key).is_some())
    }

    fn label(&self, key: &str) -> Option<&str> {
        filled(self.labels.get(key))
    }

    fn annotation(&self, key: &str) -> Option<&str> {
        filled(self.annotations.get(key))
    }
}

/// Treats an empty label or annotation as absent.
fn filled(value: Option<&String>) -> Option<&str> {
    value.map(String::as_str).filter(|text| !text.is_empty())
}

/// The evidence that Argo CD manages an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase", tag = "type")]
pub enum ArgoCdMark {
    /// A tracking-id annotation that refers to this object.
    Annotation,
    /// The same annotation, written by an Argo CD instance with a different installation ID.
    Elsewhere,
    /// A label. It names only the Application, so it cannot be checked against the object.
    Label {
        /// The label's key.
        key: String,
    },
}

/// An Application that manages an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, derive_more::Display)]
#[display("Application {namespace}/{name}")]
pub struct ArgoCdOwner {
    /// Namespace of the Application.
    pub namespace: String,
    /// Name of the Application.
    pub name: String,
    /// The evidence of ownership.
    pub mark: ArgoCdMark,
}

/// A Flux kind that applies objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub enum FluxKind {
    /// `kustomize.toolkit.fluxcd.io`.
    Kustomization,
    /// `helm.toolkit.fluxcd.io`.
    HelmRelease,
    /// `fluxcd.controlplane.io`, reconciled by flux-operator.
    ResourceSet,
}

impl FluxKind {
    /// Every kind, in order of precedence.
    pub const ALL: [Self; 3] = [Self::Kustomization, Self::HelmRelease, Self::ResourceSet];

    /// The kind's name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Kustomization => "Kustomization",
            Self::HelmRelease => "HelmRelease",
            Self::ResourceSet => "ResourceSet",
        }
    }

    /// The kind's API group.
    pub fn group(self) -> &'static str {
        match self {
            Self::Kustomization => "kustomize.toolkit.fluxcd.io",
            Self::HelmRelease => "helm.toolkit.fluxcd.io",
            Self::ResourceSet => "fluxcd.controlplane.io",
        }
    }

    /// The kind's resource name.
    pub fn plural(self) -> &'static str {
        match self {
            Self::Kustomization => "kustomizations",
            Self::HelmRelease => "helmreleases",
            Self::ResourceSet => "resourcesets",
        }
    }

    /// The prefix of the `name` and `namespace` labels on the objects that this kind applies.
    pub fn label_prefix(self) -> &'static str {
        match self {
            Self::Kustomization | Self::HelmRelease => self.group(),
            Self::ResourceSet => "resourceset.fluxcd.controlplane.io",
        }
    }
}

/// The evidence that Flux manages an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase", tag = "type")]
pub enum FluxMark {
    /// The owner's inventory lists the object.
    Inventory,
    /// The object's labels name an existing owner that has no inventory.
    Labels,
    /// The object's labels name an owner that is not in this cluster.
    Elsewhere,
    /// The object's labels name an owner whose inventory does not list it.
    NotListed,
}

/// A Kustomization, HelmRelease or ResourceSet that manages an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, derive_more::Display)]
#[display("{} {namespace}/{name}", kind.as_str())]
pub struct FluxOwner {
    /// Kind of the owner.
    pub kind: FluxKind,
    /// Namespace of the owner.
    pub namespace: String,
    /// Name of the owner.
    pub name: String,
    /// The evidence of ownership.
    pub mark: FluxMark,
}

/// The GitOps controller that manages an object, if any.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase", tag = "manager")]
pub enum Tracking {
    /// The object is unmanaged and can be changed directly.
    NotTracked,
    /// The object is unmanaged but still has Flux owner labels, as after a denied prune.
    Dropped(FluxOwner),
    /// Argo CD.
    ArgoCd(ArgoCdOwner),
    /// Flux.
    Flux(FluxOwner),
}

impl Tracking {
    /// Whether a GitOps controller manages the object, so that changes belong in Git.
    pub fn is_managed(&self) -> bool {
        matches!(self, Self::ArgoCd(_) | Self::Flux(_))
    }

    /// The warning for an object that has Flux owner labels but is not in the inventory.
    pub fn dropped(&self) -> Option<String> {
        let Self::Dropped(owner) = self else {
            return None;
        };
        Some(format!(
            "Flux no longer manages this object: its labels refer to {owner}, but it is not in that inventory, \
             which can happen after a rejected prune. Restore the manifest in Git, or remove the label {}/name",
            owner.kind.label_prefix()
        ))
    }
}

impl std::fmt::Display for Tracking {
    /// Describes the manager for messages, such as `Argo CD (Application argocd/infra)`.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::NotTracked | Self::Dropped(_) => f.write_str("no GitOps controller"),
            Self::ArgoCd(owner) if owner.mark == ArgoCdMark::Elsewhere => {
                write!(f, "Argo CD ({owner} of another Argo CD installation)")
            }
            Self::ArgoCd(owner) => write!(f, "Argo CD ({owner})"),
            Self::Flux(owner) if owner.mark == FluxMark::Elsewhere => {
                write!(f, "Flux ({owner}, which is not in this cluster)")
            }
            Self::Flux(owner) => write!(f, "Flux ({owner})"),
        }
    }
}

/// Why the GitOps ownership of an object is unknown.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, thiserror::Error)]
#[error("failed to read {read}: {cause}")]
pub struct CannotTell {
    /// The object that could not be read, such as `ConfigMap argocd/argocd-cm`.
    pub read: String,
    /// The error.
    pub cause: String,
}

/// The GitOps ownership of an object, which may be unknown.
///
/// This type has no `Default` and no conversion to `bool`, so callers must handle both cases.
#[must_use = "an object that may be tracked is not written directly"]
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum TrackingDecision {
    /// Ownership is known.
    Known(Tracking),
    /// Ownership is unknown. This must never be treated as "not tracked".
    CannotTell(CannotTell),
}

impl std::fmt::Display for TrackingDecision {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Known(tracking) if tracking.is_managed() => {
                write!(f, "managed by {tracking}")
            }
            Self::Known(tracking) => match tracking.dropped() {
                Some(why) => f.write_str(&why),
                None => f.write_str("not managed by Argo CD or Flux"),
            },
            Self::CannotTell(why) => write!(f, "GitOps ownership is unknown: {why}"),
        }
    }
}

/// The next step in determining ownership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// These objects must be read first, in any order.
    Ask(Vec<Question>),
    /// Ownership is decided and no more reads are needed.
    Decided(TrackingDecision),
}

/// The result of checking one controller's labels and annotations.
enum Finding {
    Owner(Tracking),
    Dropped(FluxOwner),
    Nobody,
    Unknown(CannotTell),
    Ask(Question),
}

impl Finding {
    fn unknown(question: &Question, cause: impl Into<String>) -> Self {
        let (read, cause) = (question.to_string(), cause.into());
        Self::Unknown(CannotTell { read, cause })
    }
}

/// Decides ownership from the object's metadata and `answers`, or returns the reads still needed.
///
/// A known owner takes precedence over a failed read, and a failed read over "not tracked".
/// `argocd-cm` is always needed because it sets Argo CD's tracking method. A Flux owner is read
/// only if the object has its labels, and an Application only if a label is the sole evidence.
pub fn decide(subject: &Subject, argocd_namespace: &str, answers: &Answers) -> Next {
    let findings = std::iter::once(argocd::finding(subject, argocd_namespace, answers))
        .chain(FluxKind::ALL.map(|kind| flux::finding(kind, subject, answers)));
    let mut questions = Vec::new();
    let (mut unknown, mut dropped) = (None, None);
    for finding in findings {
        match finding {
            Finding::Owner(tracking) => {
                return Next::Decided(TrackingDecision::Known(tracking));
            }
            Finding::Ask(question) => questions.push(question),
            Finding::Unknown(why) => unknown = unknown.or(Some(why)),
            Finding::Dropped(owner) => dropped = dropped.or(Some(owner)),
            Finding::Nobody => {}
        }
    }
    if !questions.is_empty() {
        return Next::Ask(questions);
    }
    Next::Decided(match unknown {
        Some(why) => TrackingDecision::CannotTell(why),
        None => TrackingDecision::Known(dropped.map_or(Tracking::NotTracked, Tracking::Dropped)),
    })
}
