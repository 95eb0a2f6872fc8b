//! Reads Argo CD and Flux objects, uncached, for ownership checks and revert forecasts.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use ichor_k8s::reader::{DirectReader, Foreign, ForeignKind};
use serde_json::Value;

use super::{
    ArgoCdOwner, CannotTell, FluxKind, FluxOwner, Next, Subject, TrackingDecision, decide,
};

/// One object to be read.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Question {
    /// The `argocd-cm` ConfigMap, which sets Argo CD's tracking method.
    ArgoCdConfig {
        /// Argo CD's namespace.
        namespace: String,
    },
    /// An Argo CD Application.
    Application {
        /// Namespace of the Application.
        namespace: String,
        /// Name of the Application.
        name: String,
    },
    /// An Argo CD AppProject, which defines sync windows.
    Project {
        /// Argo CD's namespace.
        namespace: String,
        /// Name of the AppProject.
        name: String,
    },
    /// A Kustomization, HelmRelease or ResourceSet.
    Flux {
        /// Kind of the owner.
        kind: FluxKind,
        /// Namespace of the owner.
        namespace: String,
        /// Name of the owner.
        name: String,
    },
}

impl Question {
    fn target(&self) -> (ForeignKind, &str, &str) {
        let argo = |plural, kind| ForeignKind {
            group: "argoproj.io",
            version: "v1alpha1",
            plural,
            kind,
        };
        match self {
            Self::ArgoCdConfig { namespace } => (
                ForeignKind {
                    group: "",
                    version: "v1",
                    plural: "configmaps",
                    kind: "ConfigMap",
                },
                namespace,
                "argocd-cm",
            ),
            Self::Application { namespace, name } => {
                (argo("applications", "Application"), namespace, name)
            }
            Self::Project { namespace, name } => {
                (argo("appprojects", "AppProject"), namespace, name)
            }
            Self::Flux {
                kind,
                namespace,
                name,
            } => (
                ForeignKind {
                    group: kind.group(),
                    version: match kind {
                        FluxKind::Kustomization | FluxKind::ResourceSet => "v1",
                        FluxKind::HelmRelease => "v2",
                    },
                    plural: kind.plural(),
                    kind: kind.as_str(),
                },
                namespace,
                name,
            ),
        }
    }
}

impl ArgoCdOwner {
    pub(crate) fn question(&self) -> Question {
        Question::Application {
            namespace: self.namespace.clone(),
            name: self.name.clone(),
        }
    }
}

impl FluxOwner {
    pub(crate) fn question(&self) -> Question {
        Question::Flux {
            kind: self.kind,
            namespace: self.namespace.clone(),
            name: self.name.clone(),
        }
    }
}

impl std::fmt::Display for Question {
    /// Describes the object to read, such as `ConfigMap argocd/argocd-cm`.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (kind, namespace, name) = self.target();
        write!(f, "{} {namespace}/{name}", kind.kind)
    }
}

/// The result of a read.
#[derive(Clone, Debug, PartialEq)]
pub enum Answer {
    /// The object does not exist.
    Absent,
    /// The API server does not serve this kind.
    NoKind,
    /// The object.
    Found(Value),
    /// The read failed with this error.
    Failed(String),
}

impl Answer {
    pub(crate) fn object(&self) -> Option<&Value> {
        match self {
            Self::Found(object) => Some(object),
            _ => None,
        }
    }
}

/// The results of the reads so far.
pub type Answers = BTreeMap<Question, Answer>;

/// Reads one object. A failure is returned as [`Answer::Failed`] for the caller to interpret.
pub async fn ask(reader: &DirectReader, question: &Question) -> Answer {
    let (kind, namespace, name) = question.target();
    match reader.get_foreign(&kind, namespace, name).await {
        Ok(Foreign::NoObject) => Answer::Absent,
        Ok(Foreign::NoKind) => Answer::NoKind,
        Err(error) => Answer::Failed(error.cause()),
        Ok(Foreign::Found(object)) => {
            let is = |pointer: &str| object.pointer(pointer).and_then(Value::as_str);
            if is("/metadata/name") == Some(name) && is("/kind").is_none_or(|k| k == kind.kind) {
                Answer::Found(object)
            } else {
                Answer::Failed("the API server returned an object with a different kind or metadata.name than requested".to_owned())
            }
        }
    }
}

/// Determines who manages `subject`, reading only the objects that are needed. Independent reads
/// run concurrently, and the reader's deadline applies to each one.
///
/// `argocd_namespace` is the namespace of Argo CD's ConfigMaps ([`super::ARGOCD_NAMESPACE`]).
pub async fn track(
    reader: &DirectReader,
    subject: &Subject,
    argocd_namespace: &str,
) -> TrackingDecision {
    let decided = track_all(reader, std::slice::from_ref(subject), argocd_namespace).await;
    decided
        .into_iter()
        .next()
        .unwrap_or_else(|| led_nowhere(""))
}

/// Runs [`track`] for each of `subjects`. Objects that several of them need are read once.
pub async fn track_all(
    reader: &DirectReader,
    subjects: &[Subject],
    argocd_namespace: &str,
) -> Vec<TrackingDecision> {
    let mut answers = Answers::new();
    loop {
        let mut decided = Vec::with_capacity(subjects.len());
        let mut questions = BTreeSet::new();
        for subject in subjects {
            match decide(subject, argocd_namespace, &answers) {
                Next::Decided(decision) => decided.push(decision),
                Next::Ask(more) => questions.extend(more),
            }
        }
        if questions.is_empty() {
            return decided;
        }
        // Each iteration answers all of its questions, so the loop terminates. If a question ever
        // repeats, report ownership as unknown.
        if let Some(again) = questions.iter().find(|q| answers.contains_key(q)) {
            return vec![led_nowhere(&again.to_string()); subjects.len()];
        }
        let read = join_all(questions.iter().map(|question| ask(reader, question))).await;
        answers.extend(questions.into_iter().zip(read));
    }
}

fn led_nowhere(question: &str) -> TrackingDecision {
    TrackingDecision::CannotTell(CannotTell {
        read: question.to_owned(),
        cause: "internal error: the ownership check did not reach a decision".to_owned(),
    })
}
