//! Generates an object with its Argo CD and Flux surroundings. A case keeps its structured inputs,
//! so the oracle shares no parsing with the code under test.

use ichor_fake_kubernetes::objects::patched;
use ichor_fake_kubernetes::resources::{
    APPLICATION, CONFIG_MAP, HELM_RELEASE, KUSTOMIZATION, Resource,
};
use ichor_fake_kubernetes::{Api, RequestFault};
use ichor_gitops::tracking::{Answer, FluxKind, Question, Subject};
use serde_json::{Value, json};

/// A SplitMix64 generator, so that the cases are reproducible.
pub struct Dice(u64);

impl Dice {
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    fn roll(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns true with a probability of `percent`.
    pub fn chance(&mut self, percent: u64) -> bool {
        self.roll() % 100 < percent
    }

    pub fn one<T: Clone>(&mut self, of: &[T]) -> T {
        of[usize::try_from(self.roll() % of.len() as u64).unwrap()].clone()
    }
}

/// The result of reading an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    There,
    Missing,
    Forbidden,
    Broken,
    Garbage,
}

impl State {
    pub fn fails(self) -> bool {
        !matches!(self, Self::There | Self::Missing)
    }

    fn roll(dice: &mut Dice) -> Self {
        dice.one(&[
            Self::There,
            Self::There,
            Self::There,
            Self::There,
            Self::There,
            Self::Missing,
            Self::Missing,
            Self::Forbidden,
            Self::Broken,
            Self::Garbage,
        ])
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    Unset,
    Empty,
    Label,
    Annotation,
    Both,
    Unheard,
}

/// The Application that a label or annotation names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Named {
    /// `None` means the Argo CD namespace.
    pub namespace: Option<&'static str>,
    pub name: &'static str,
}

impl Named {
    fn roll(dice: &mut Dice) -> Self {
        Self {
            namespace: dice.one(&[None, None, Some("team-a"), Some("team-b")]),
            name: dice.one(&["infra", "apps", "a-very-long-name.with-dots"]),
        }
    }

    fn value(&self) -> String {
        match self.namespace {
            None => self.name.to_owned(),
            Some(namespace) => format!("{namespace}_{}", self.name),
        }
    }
}

/// How the tracking-id relates to the object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Id {
    None,
    /// A well-formed ID. Each flag is true if that part matches the object.
    Of {
        application: Named,
        group: bool,
        kind: bool,
        namespace: bool,
        name: bool,
    },
    /// An ID that cannot be parsed.
    Malformed(&'static str),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Inventory {
    None,
    Null,
    Without,
    With,
    Unreadable,
}

/// A Kustomization or HelmRelease.
#[derive(Clone, Debug)]
pub struct Flux {
    pub name_label: bool,
    pub namespace_label: bool,
    pub state: State,
    pub inventory: Inventory,
    pub suspended: bool,
    pub deleted: bool,
}

impl Flux {
    fn roll(dice: &mut Dice) -> Self {
        let labels = dice.chance(30);
        Self {
            name_label: labels || dice.chance(5),
            namespace_label: labels || dice.chance(5),
            state: State::roll(dice),
            inventory: dice.one(&[
                Inventory::None,
                Inventory::Null,
                Inventory::Without,
                Inventory::With,
                Inventory::With,
                Inventory::Unreadable,
            ]),
            suspended: dice.chance(20),
            deleted: dice.chance(20),
        }
    }

    fn object(&self, case: &Case, kind: FluxKind) -> Value {
        let other = format!("{}_other_{}_{}", case.namespace(), case.group, case.kind);
        let own = format!(
            "{}_{}_{}_{}",
            case.namespace(),
            case.name,
            case.group,
            case.kind
        );
        let mut object = json!({
            "kind": kind.as_str(),
            "metadata": {"name": OWNER, "namespace": OWNERS_NAMESPACE},
            "spec": {"suspend": self.suspended},
            "status": {},
        });
        if self.deleted {
            object["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        }
        let entry = |id: &str| json!({"id": id, "v": "v1"});
        object["status"] = match self.inventory {
            Inventory::None => json!({}),
            Inventory::Null => json!({"inventory": null}),
            Inventory::Without => json!({"inventory": {"entries": [entry(&other)]}}),
            Inventory::With => json!({"inventory": {"entries": [entry(&other), entry(&own)]}}),
            Inventory::Unreadable => json!({"inventory": {"entries": [{"v": "v1"}]}}),
        };
        object
    }
}

pub const OWNER: &str = "fleet";
pub const OWNERS_NAMESPACE: &str = "flux-system";
const USUAL_KEY: &str = "app.kubernetes.io/instance";
const CUSTOM_KEY: &str = "example.com/app";

#[derive(Clone, Debug)]
pub struct Case {
    pub group: &'static str,
    pub kind: &'static str,
    pub cluster_scoped: bool,
    pub name: &'static str,
    pub config: State,
    pub method: Method,
    pub custom_key: bool,
    /// `installationID`.
    pub installation: Option<&'static str>,
    /// The installation-id annotation on the object.
    pub installation_mark: Option<&'static str>,
    pub id: Id,
    /// The labels with the default key and the custom key. `Err` holds an invalid Application name.
    pub usual_label: Option<Result<Named, &'static str>>,
    pub custom_label: Option<Result<Named, &'static str>>,
    /// The result of reading any Application.
    pub applications: State,
    pub kustomization: Flux,
    pub helm_release: Flux,
}

fn label(dice: &mut Dice) -> Option<Result<Named, &'static str>> {
    match dice.chance(35) {
        false => None,
        true if dice.chance(10) => Some(Err(dice.one(&["", "Not-A-Name", "a_b_c", "_"]))),
        true => Some(Ok(Named::roll(dice))),
    }
}

impl Case {
    pub fn roll(dice: &mut Dice) -> Self {
        let (group, kind, cluster_scoped) = dice.one(&[
            ("ichor.maesh.dev", "TalosMachine", false),
            ("ichor.maesh.dev", "TalosMachine", false),
            ("ichor.maesh.dev", "TalosCluster", false),
            ("", "ConfigMap", false),
            ("rbac.authorization.k8s.io", "ClusterRole", true),
        ]);
        let near = |dice: &mut Dice| dice.chance(85);
        let id = if dice.chance(45) {
            Id::Of {
                application: Named::roll(dice),
                group: near(dice),
                kind: near(dice),
                namespace: near(dice),
                name: near(dice),
            }
        } else if dice.chance(20) {
            Id::Malformed(dice.one(&[
                "",
                "infra",
                "infra:ichor.maesh.dev/TalosMachine",
                ":ichor.maesh.dev/TalosMachine:default/m1",
                "infra:ichor.maesh.dev/TalosMachine/v1:default/m1",
                "infra:ichor.maesh.dev/TalosMachine:default/m1/x",
                "infra:TalosMachine:default/m1",
                "infra:ichor.maesh.dev/TalosMachine:m1",
            ]))
        } else {
            Id::None
        };
        Self {
            group,
            kind,
            cluster_scoped,
            name: dice.one(&["m1", "cp-1", "m1"]),
            config: State::roll(dice),
            method: dice.one(&[
                Method::Unset,
                Method::Unset,
                Method::Empty,
                Method::Label,
                Method::Annotation,
                Method::Both,
                Method::Unheard,
            ]),
            custom_key: dice.chance(25),
            installation: dice.one(&[None, None, Some("blue")]),
            installation_mark: dice.one(&[None, Some("blue"), Some("green"), Some("")]),
            id,
            usual_label: label(dice),
            custom_label: label(dice),
            applications: State::roll(dice),
            kustomization: Flux::roll(dice),
            helm_release: Flux::roll(dice),
        }
    }

    fn namespace(&self) -> &'static str {
        if self.cluster_scoped { "" } else { "default" }
    }

    pub fn subject(&self) -> Subject {
        let mut subject = Subject {
            group: self.group.into(),
            kind: self.kind.into(),
            namespace: self.namespace().into(),
            name: self.name.into(),
            ..Subject::default()
        };
        let mut annotate = |key: &str, value: &str| {
            subject.annotations.insert(key.into(), value.into());
        };
        if let Some(mark) = self.installation_mark {
            annotate("argocd.argoproj.io/installation-id", mark);
        }
        match &self.id {
            Id::None => {}
            Id::Malformed(text) => annotate("argocd.argoproj.io/tracking-id", text),
            Id::Of {
                application,
                group,
                kind,
                namespace,
                name,
            } => annotate(
                "argocd.argoproj.io/tracking-id",
                &format!(
                    "{}:{}/{}:{}/{}",
                    application.value(),
                    if *group {
                        self.group
                    } else {
                        "apps.example.com"
                    },
                    if *kind { self.kind } else { "Talosmachine" },
                    match (namespace, self.cluster_scoped) {
                        (true, false) => "default",
                        (false, false) => "elsewhere",
                        // For a cluster-scoped object, any destination namespace matches.
                        (true, true) => "",
                        (false, true) => "kube-system",
                    },
                    if *name { self.name } else { "m1:x" },
                ),
            ),
        }
        for (key, label) in [
            (USUAL_KEY, &self.usual_label),
            (CUSTOM_KEY, &self.custom_label),
        ] {
            match label {
                None => {}
                Some(Ok(named)) => {
                    subject.labels.insert(key.into(), named.value());
                }
                Some(Err(text)) => {
                    subject.labels.insert(key.into(), (*text).into());
                }
            }
        }
        for (group, flux) in [
            ("kustomize", &self.kustomization),
            ("helm", &self.helm_release),
        ] {
            for (there, key, value) in [
                (flux.name_label, "name", OWNER),
                (flux.namespace_label, "namespace", OWNERS_NAMESPACE),
            ] {
                if there {
                    let key = format!("{group}.toolkit.fluxcd.io/{key}");
                    subject.labels.insert(key, value.into());
                }
            }
        }
        subject
    }

    fn config_map(&self) -> Value {
        let mut data = json!({});
        let method = match self.method {
            Method::Unset => None,
            Method::Empty => Some(""),
            Method::Label => Some("label"),
            Method::Annotation => Some("annotation"),
            Method::Both => Some("annotation+label"),
            Method::Unheard => Some("Label"),
        };
        if let Some(method) = method {
            data["application.resourceTrackingMethod"] = json!(method);
        }
        if self.custom_key {
            data["application.instanceLabelKey"] = json!(CUSTOM_KEY);
        }
        if let Some(id) = self.installation {
            data["installationID"] = json!(id);
        }
        let mut map = json!({"kind": "ConfigMap", "metadata": {"name": "argocd-cm"}});
        if data != json!({}) {
            map["data"] = data;
        }
        map
    }

    fn read(state: State, object: impl FnOnce() -> Value) -> Answer {
        match state {
            State::There => Answer::Found(object()),
            State::Missing => Answer::Absent,
            State::Forbidden => Answer::Failed("no (403 Forbidden)".into()),
            State::Broken => Answer::Failed("no (500 InternalError)".into()),
            State::Garbage => Answer::Failed("garbage".into()),
        }
    }

    pub fn answer(&self, question: &Question) -> Answer {
        match question {
            Question::ArgoCdConfig { namespace } => {
                assert_eq!(namespace, "argocd");
                Self::read(self.config, || self.config_map())
            }
            Question::Application { name, .. } => Self::read(
                self.applications,
                || json!({"kind": "Application", "metadata": {"name": name}}),
            ),
            Question::Project { .. } => panic!("tracking does not hang on a project"),
            Question::Flux {
                kind,
                namespace,
                name,
            } => {
                assert_eq!(
                    (namespace.as_str(), name.as_str()),
                    (OWNERS_NAMESPACE, OWNER)
                );
                let flux = match kind {
                    FluxKind::Kustomization => &self.kustomization,
                    FluxKind::HelmRelease => &self.helm_release,
                    FluxKind::ResourceSet => panic!("no case has ResourceSet labels"),
                };
                Self::read(flux.state, || flux.object(self, *kind))
            }
        }
    }

    /// A server with the objects of this case.
    pub fn server(&self) -> Api {
        let api = Api::default();
        api.serve(HELM_RELEASE);
        let put = |resource: Resource, namespace: &str, state: State, object: Value| {
            let identity =
                json!({"apiVersion": resource.api_version, "metadata": {"namespace": namespace}});
            match state {
                State::There => drop(api.put(patched(object, identity))),
                State::Missing => {}
                State::Forbidden => api.fail(resource.plural, RequestFault::Status(403)),
                State::Broken => api.fail(resource.plural, RequestFault::Status(500)),
                State::Garbage => {
                    api.fail(resource.plural, RequestFault::Respond(200, "}{".into()));
                }
            }
        };
        put(CONFIG_MAP, "argocd", self.config, self.config_map());
        let labels = [&self.usual_label, &self.custom_label];
        for named in labels.into_iter().flatten().flatten() {
            let object = json!({"kind": "Application", "metadata": {"name": named.name}});
            let namespace = named.namespace.unwrap_or("argocd");
            put(APPLICATION, namespace, self.applications, object);
        }
        for (kind, resource, flux) in [
            (FluxKind::Kustomization, KUSTOMIZATION, &self.kustomization),
            (FluxKind::HelmRelease, HELM_RELEASE, &self.helm_release),
        ] {
            let object = flux.object(self, kind);
            put(resource, OWNERS_NAMESPACE, flux.state, object);
        }
        api
    }
}
