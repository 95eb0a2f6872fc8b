//! Finds the Argo CD Application that owns an object, from its tracking annotation or label.

use ichor_k8s::reader::is_object_name;
use serde_json::Value;

use super::{Answer, Answers, ArgoCdMark, ArgoCdOwner, Finding, Question, Subject, Tracking};

/// The annotation that names an Application and the object that it tracks.
pub const TRACKING_ID: &str = "argocd.argoproj.io/tracking-id";
/// The annotation that identifies which Argo CD instance wrote the tracking-id.
pub const INSTALLATION_ID: &str = "argocd.argoproj.io/installation-id";

const DEFAULT_LABEL: &str = "app.kubernetes.io/instance";

/// How Argo CD matches objects to Applications.
enum Method {
    Label,
    /// Also covers `annotation+label`, in which the label is only informational.
    Annotation,
    /// The default depends on the Argo CD version, which is unknown, so both methods apply.
    NotConfigured,
    /// A value that no known Argo CD version supports.
    Strange(String),
}

struct Config {
    method: Method,
    label: String,
    installation: String,
}

impl Config {
    fn of(config_map: &Value) -> Result<Self, String> {
        let data = match config_map.get("data") {
            None | Some(Value::Null) => None,
            Some(Value::Object(data)) => Some(data),
            Some(_) => return Err("data must be a map".to_owned()),
        };
        let text = |key: &str| match data.and_then(|data| data.get(key)) {
            None | Some(Value::Null) => Ok(""),
            Some(Value::String(text)) => Ok(text.as_str()),
            Some(_) => Err(format!("the value of {key} must be a string")),
        };
        let method = match text("application.resourceTrackingMethod")? {
            "" => Method::NotConfigured,
            "label" => Method::Label,
            "annotation" | "annotation+label" => Method::Annotation,
            other => Method::Strange(other.to_owned()),
        };
        let label = match text("application.instanceLabelKey")? {
            "" => DEFAULT_LABEL,
            key => key,
        };
        Ok(Self {
            method,
            label: label.to_owned(),
            installation: text("installationID")?.to_owned(),
        })
    }
}

/// Checks the Argo CD labels and annotations on `subject`.
pub(super) fn finding(subject: &Subject, namespace: &str, answers: &Answers) -> Finding {
    let question = Question::ArgoCdConfig {
        namespace: namespace.to_owned(),
    };
    let unknown = |cause: String| Finding::unknown(&question, cause);
    let config = match answers.get(&question) {
        None => return Finding::Ask(question),
        Some(Answer::Failed(cause)) => return unknown(cause.clone()),
        // Argo CD may run in another cluster or namespace. Use only the annotation, which
        // identifies the object, because Helm also sets the label.
        Some(Answer::Absent | Answer::NoKind) => Config {
            method: Method::Annotation,
            label: DEFAULT_LABEL.to_owned(),
            installation: String::new(),
        },
        Some(Answer::Found(config_map)) => match Config::of(config_map) {
            Ok(config) => config,
            Err(cause) => return unknown(cause),
        },
    };
    let by = |owner| Finding::Owner(Tracking::ArgoCd(owner));
    let annotated = annotated(subject, namespace);
    let mark = ArgoCdMark::Label {
        key: config.label.clone(),
    };
    let labelled = subject
        .label(&config.label)
        .and_then(|value| application(value, namespace, mark));
    match (&config.method, annotated, labelled) {
        (Method::Label, _, Some(owner)) => by(owner),
        (Method::Annotation | Method::NotConfigured, Some(mut owner), _) => {
            let id = subject.annotation(INSTALLATION_ID).unwrap_or_default();
            if !config.installation.is_empty() && config.installation != id {
                owner.mark = ArgoCdMark::Elsewhere;
            }
            by(owner)
        }
        (Method::NotConfigured, None, Some(owner)) => named_by_label(owner, answers),
        (Method::Strange(_) | Method::NotConfigured, None, None)
        | (Method::Label, _, None)
        | (Method::Annotation, None, _) => Finding::Nobody,
        (Method::Strange(word), _, _) => unknown(format!(
            "application.resourceTrackingMethod is {word:?}; expected label, annotation or annotation+label"
        )),
    }
}

/// With no tracking method configured, a label counts only if the named Application exists, because
/// Helm and many other tools set the same label.
fn named_by_label(owner: ArgoCdOwner, answers: &Answers) -> Finding {
    let question = owner.question();
    match answers.get(&question) {
        None => Finding::Ask(question),
        Some(Answer::Absent | Answer::NoKind) => Finding::Nobody,
        Some(Answer::Failed(cause)) => Finding::unknown(&question, cause),
        Some(Answer::Found(_)) => Finding::Owner(Tracking::ArgoCd(owner)),
    }
}

/// The Application in the tracking-id, if the ID refers to this object. A copied annotation refers
/// to a different object.
///
/// The ID has the form `<application>:<group>/<Kind>:<namespace>/<name>`.
fn annotated(subject: &Subject, argocd_namespace: &str) -> Option<ArgoCdOwner> {
    // Only the last part can contain more colons, as in the names of RBAC objects.
    let mut parts = subject.annotation(TRACKING_ID)?.splitn(3, ':');
    let owner = application(parts.next()?, argocd_namespace, ArgoCdMark::Annotation)?;
    // An extra slash stays in the kind or name, which then matches no object.
    let (group, kind) = parts.next()?.split_once('/')?;
    let (namespace, name) = parts.next()?.split_once('/')?;
    let same_place = subject.namespace.is_empty() || subject.namespace == namespace;
    let is_subject =
        same_place && name == subject.name && group == subject.group && kind == subject.kind;
    is_subject.then_some(owner)
}

/// Parses the Application's namespace and name. Outside the Argo CD namespace, the value is
/// `<namespace>_<name>`. The value is untrusted, so invalid names are rejected and never reach a
/// suggested command.
fn application(value: &str, argocd_namespace: &str, mark: ArgoCdMark) -> Option<ArgoCdOwner> {
    let (namespace, name) = value.split_once('_').unwrap_or((argocd_namespace, value));
    let is_one = is_object_name(namespace) && is_object_name(name);
    is_one.then(|| ArgoCdOwner {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        mark,
    })
}
