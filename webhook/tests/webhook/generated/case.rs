//! Generates a random admission request and its environment.

use serde_json::{Value, json};

/// SplitMix64, which produces the same sequence on every machine.
pub struct Dice(u64);

impl Dice {
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    fn below(&mut self, n: u64) -> u64 {
        self.next() % n
    }

    /// True with probability 1/`n`.
    fn once_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }

    fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        let n = usize::try_from(self.below(from.len() as u64)).expect("small");
        from[n]
    }
}

/// How the fake RBAC grants a user the verb `override`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holds {
    Not,
    ByUser,
    ByGroup,
    ByExtra,
}

#[derive(Clone, Debug)]
pub struct Person {
    pub name: &'static str,
    pub exempt: bool,
    pub holds: Holds,
}

const EXEMPT: [&str; 7] = [
    "system:serviceaccount:argocd:argocd-application-controller",
    "system:serviceaccount:flux-system:kustomize-controller",
    "system:serviceaccount:flux-system:helm-controller",
    "system:serviceaccount:kube-system:namespace-controller",
    "system:serviceaccount:kube-system:generic-garbage-collector",
    "system:kube-controller-manager",
    "pipeline",
];
const NEAR: [&str; 12] = [
    "system:serviceaccount:argocd:argocd-server",
    "system:serviceaccount:argocd:argocd-application-controller2",
    "system:serviceaccount:argocd2:argocd-application-controller",
    "system:serviceaccount:flux-system:source-controller",
    "system:serviceaccount:flux:kustomize-controller",
    "system:serviceaccount:kube-system:job-controller",
    "system:serviceaccount:default:ichor-agent",
    "system:serviceaccount:ichor-system:default",
    "system:kube-scheduler",
    "Pipeline",
    "pipeline ",
    "",
];
const PEOPLE: [&str; 3] = ["eve", "otto", "zoë@example.org"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Op {
    Create,
    Update,
    Delete,
    Connect,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Machine,
    Patch,
    Cluster,
}

impl Kind {
    pub fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Machine => ("TalosMachine", "talosmachines"),
            Self::Patch => ("TalosConfigPatch", "talosconfigpatches"),
            Self::Cluster => ("TalosCluster", "talosclusters"),
        }
    }
}

/// The value of the tracking-id annotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Id {
    None,
    This,
    /// Names this object and an Application in namespace `teams`.
    ThisElsewhere,
    OtherName,
    OtherNamespace,
    OtherKind,
    OtherGroup,
    Malformed,
    Empty,
}

/// The value of the instance label.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Instance {
    None,
    Plain,
    Elsewhere,
    /// Not a valid Kubernetes name.
    NoName,
}

/// The state of the Flux owner labels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    None,
    Both,
    NameOnly,
    NamespaceOnly,
    /// Not a valid Kubernetes name.
    NoName,
}

/// `argocd-cm`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArgoCd {
    Absent,
    Failing(u16),
    NoMethod,
    Label,
    Annotation,
    AnnotationAndLabel,
    Strange,
    NoMap,
}

/// The state of an object that is looked up by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum There {
    Absent,
    /// The API server does not serve its kind.
    NoKind,
    Failing(u16),
    Plain,
    /// Its inventory lists the object.
    Listing,
    /// Its inventory does not list the object.
    NotListing,
    /// Its inventory is malformed.
    Garbled,
}

/// What an update does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    Nothing,
    Bookkeeping,
    Label,
    Consent,
    ConsentAndLabel,
    /// Sets an Ichor annotation that requires the verb `override`.
    Waiver,
    Strip,
    StripAndUnapprove,
    StripOthers,
    TakeMarksOff,
    Owner,
    Approve,
    Reject,
    Spec,
}

#[derive(Clone, Debug)]
pub struct Case {
    pub op: Op,
    pub kind: Kind,
    pub status: bool,
    pub dry_run: bool,
    pub person: Person,
    pub review: Option<u16>,
    pub argocd: ArgoCd,
    pub custom_key: bool,
    pub installation: bool,
    pub application: There,
    pub kustomization: There,
    pub release: There,
    pub id: Id,
    pub installed: Option<bool>,
    pub instance: Instance,
    pub custom: Instance,
    pub flux: Owner,
    pub helm: Owner,
    pub ours: bool,
    pub deleted: bool,
    pub approved: bool,
    pub control_plane: bool,
    pub change: Change,
}

impl Case {
    pub fn roll(d: &mut Dice) -> Self {
        let (name, exempt) = match d.below(10) {
            0 => (d.pick(&EXEMPT), true),
            1 | 2 => (d.pick(&NEAR), false),
            _ => (d.pick(&PEOPLE), false),
        };
        let failing = |d: &mut Dice| d.pick(&[500, 503, 403, 401, 429, 504]);
        let there = |d: &mut Dice| match d.below(8) {
            0 => There::Absent,
            1 => There::NoKind,
            2 => There::Failing(failing(d)),
            3 | 4 => There::Plain,
            5 => There::Listing,
            6 => There::NotListing,
            _ => There::Garbled,
        };
        let owner = [
            Owner::None,
            Owner::None,
            Owner::None,
            Owner::Both,
            Owner::Both,
            Owner::NameOnly,
            Owner::NamespaceOnly,
            Owner::NoName,
        ];
        let instance = [
            Instance::None,
            Instance::None,
            Instance::Plain,
            Instance::Elsewhere,
            Instance::NoName,
        ];
        Self {
            op: d.pick(&[
                Op::Update,
                Op::Update,
                Op::Update,
                Op::Update,
                Op::Delete,
                Op::Delete,
                Op::Create,
                Op::Connect,
            ]),
            kind: d.pick(&[Kind::Machine, Kind::Machine, Kind::Patch, Kind::Cluster]),
            status: d.once_in(20),
            dry_run: d.once_in(4),
            person: Person {
                name,
                exempt,
                holds: d.pick(&[
                    Holds::Not,
                    Holds::Not,
                    Holds::Not,
                    Holds::ByUser,
                    Holds::ByGroup,
                    Holds::ByExtra,
                ]),
            },
            review: d.once_in(12).then(|| failing(d)),
            argocd: match d.below(12) {
                0 => ArgoCd::Absent,
                1 => ArgoCd::Failing(failing(d)),
                2..=4 => ArgoCd::NoMethod,
                5 | 6 => ArgoCd::Label,
                7 | 8 => ArgoCd::Annotation,
                9 => ArgoCd::AnnotationAndLabel,
                10 => ArgoCd::Strange,
                _ => ArgoCd::NoMap,
            },
            custom_key: d.once_in(3),
            installation: d.once_in(3),
            application: d.pick(&[
                There::Absent,
                There::Plain,
                There::Plain,
                There::Failing(500),
                There::Failing(403),
            ]),
            kustomization: there(d),
            release: there(d),
            id: d.pick(&[
                Id::None,
                Id::None,
                Id::None,
                Id::This,
                Id::This,
                Id::ThisElsewhere,
                Id::OtherName,
                Id::OtherNamespace,
                Id::OtherKind,
                Id::OtherGroup,
                Id::Malformed,
                Id::Empty,
            ]),
            installed: d.pick(&[None, Some(true), Some(true), Some(false)]),
            instance: d.pick(&instance),
            custom: d.pick(&instance),
            flux: d.pick(&owner),
            helm: d.pick(&owner),
            ours: !d.once_in(4),
            deleted: d.once_in(3),
            approved: d.once_in(2),
            control_plane: d.once_in(2),
            change: d.pick(&[
                Change::Nothing,
                Change::Bookkeeping,
                Change::Label,
                Change::Consent,
                Change::ConsentAndLabel,
                Change::Waiver,
                Change::Strip,
                Change::StripAndUnapprove,
                Change::StripOthers,
                Change::TakeMarksOff,
                Change::Owner,
                Change::Approve,
                Change::Reject,
                Change::Spec,
            ]),
        }
    }

    /// The stored object.
    pub fn stored(&self) -> Value {
        let (kind, _) = self.kind.names();
        let mut object = json!({
            "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": kind,
            "metadata": {
                "name": "m1", "namespace": "default", "uid": "uid-m1", "resourceVersion": "7", "generation": 1,
                "annotations": {"team": "infra"}, "labels": {"team": "infra"},
                "finalizers": ["example.org/other"],
                "managedFields": [{"manager": "x"}],
            },
            // The required fields of all the kinds.
            "spec": {"clusterRef": {"name": "demo"}, "rejected": false, "approved": self.approved, "size": 1,
                "address": "192.0.2.1", "role": "worker",
                "controlPlane": {"count": 3}, "talos": {"credentialsSecretRef": {"name": "talosconfig"}},
                "target": {"role": "worker"}, "patch": "machine: {}"},
        });
        if self.kind == Kind::Machine {
            object["spec"]["role"] = json!(if self.control_plane {
                "controlplane"
            } else {
                "worker"
            });
        }
        if self.ours {
            object["metadata"]["finalizers"] = json!(["example.org/other", "ichor.maesh.dev/x"]);
        }
        if self.deleted {
            object["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        }
        let group = "ichor.maesh.dev";
        let id = match self.id {
            Id::None => None,
            Id::This => Some(format!("infra:{group}/{kind}:default/m1")),
            Id::ThisElsewhere => Some(format!("teams_infra:{group}/{kind}:default/m1")),
            Id::OtherName => Some(format!("infra:{group}/{kind}:default/m2")),
            Id::OtherNamespace => Some(format!("infra:{group}/{kind}:prod/m1")),
            Id::OtherKind => Some(format!("infra:{group}/Talos:default/m1")),
            Id::OtherGroup => Some(format!("infra:apps/{kind}:default/m1")),
            Id::Malformed => Some(format!("infra:{kind}:default/m1")),
            Id::Empty => Some(String::new()),
        };
        if let Some(id) = id {
            object["metadata"]["annotations"]["argocd.argoproj.io/tracking-id"] = json!(id);
        }
        if let Some(right) = self.installed {
            let id = if right { "one" } else { "two" };
            object["metadata"]["annotations"]["argocd.argoproj.io/installation-id"] = json!(id);
        }
        let mut label = |key: &str, value: &str| object["metadata"]["labels"][key] = json!(value);
        for (key, instance) in [
            ("app.kubernetes.io/instance", self.instance),
            ("team/app", self.custom),
        ] {
            match instance {
                Instance::None => {}
                Instance::Plain => label(key, "infra"),
                Instance::Elsewhere => label(key, "teams_infra"),
                Instance::NoName => label(key, "No.Name"),
            }
        }
        for (group, owner, namespace, name) in [
            (
                "kustomize.toolkit.fluxcd.io",
                self.flux,
                "flux-system",
                "fleet",
            ),
            ("helm.toolkit.fluxcd.io", self.helm, "apps", "talos"),
        ] {
            let named = match owner {
                Owner::Both | Owner::NameOnly => Some(name),
                Owner::NoName => Some("No_Name"),
                Owner::None | Owner::NamespaceOnly => None,
            };
            if let Some(name) = named {
                label(&format!("{group}/name"), name);
            }
            if matches!(owner, Owner::Both | Owner::NamespaceOnly | Owner::NoName) {
                label(&format!("{group}/namespace"), namespace);
            }
        }
        object
    }

    /// The object after the update.
    pub fn wanted(&self) -> Value {
        let mut object = self.stored();
        let consent = "ichor.maesh.dev/skip-reset";
        match self.change {
            Change::Nothing => {}
            Change::Bookkeeping => {
                object["metadata"]["managedFields"] = json!([]);
                object["metadata"]["generation"] = json!(2);
            }
            Change::Label => object["metadata"]["labels"]["x"] = json!("y"),
            Change::Consent => object["metadata"]["annotations"][consent] = json!("true"),
            Change::ConsentAndLabel => {
                object["metadata"]["annotations"][consent] = json!("true");
                object["metadata"]["labels"]["x"] = json!("y");
            }
            Change::Waiver => {
                object["metadata"]["annotations"]["ichor.maesh.dev/allow-last-worker"] =
                    json!("true");
            }
            Change::Strip => object["metadata"]["finalizers"] = json!(["example.org/other"]),
            Change::StripAndUnapprove => {
                object["metadata"]
                    .as_object_mut()
                    .expect("a map")
                    .remove("finalizers");
                object["spec"]["approved"] = json!(false);
                object["spec"]["role"] = json!("worker");
            }
            Change::StripOthers => {
                let ours: &[&str] = if self.ours {
                    &["ichor.maesh.dev/x"]
                } else {
                    &[]
                };
                object["metadata"]["finalizers"] = json!(ours);
            }
            Change::TakeMarksOff => {
                object["metadata"]["labels"] = json!({});
                object["metadata"]["annotations"] = json!({});
            }
            Change::Owner => {
                object["metadata"]["ownerReferences"] =
                    json!([{"apiVersion": "v1", "kind": "ConfigMap", "name": "a", "uid": "b"}]);
            }
            Change::Approve => object["spec"]["approved"] = json!(true),
            Change::Reject => object["spec"]["rejected"] = json!(true),
            Change::Spec => object["spec"]["size"] = json!(2),
        }
        object
    }

    pub fn review(&self) -> Value {
        let (kind, resource) = self.kind.names();
        let (operation, old, new) = match self.op {
            Op::Create => ("CREATE", Value::Null, self.wanted()),
            Op::Update => ("UPDATE", self.stored(), self.wanted()),
            Op::Delete => ("DELETE", self.stored(), Value::Null),
            Op::Connect => ("CONNECT", Value::Null, Value::Null),
        };
        let holds = self.person.holds;
        let groups: &[&str] = match holds {
            Holds::ByGroup => &["system:authenticated", "incident"],
            _ => &["system:authenticated", "incidents"],
        };
        let uid = if holds == Holds::ByUser {
            "u-holder"
        } else {
            "u-1"
        };
        let scope = if holds == Holds::ByExtra {
            "override"
        } else {
            "read"
        };
        json!({
            "apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview",
            "request": {
                "uid": "r-1", "operation": operation, "dryRun": self.dry_run,
                "kind": {"group": "ichor.maesh.dev", "version": "v1alpha1", "kind": kind},
                "resource": {"group": "ichor.maesh.dev", "version": "v1alpha1", "resource": resource},
                "subResource": if self.status { "status" } else { "" },
                "name": if self.op == Op::Delete && self.dry_run { "" } else { "m1" }, "namespace": "default",
                "userInfo": {"username": self.person.name, "uid": uid, "groups": groups, "extra": {"scope": [scope]}},
                "object": new, "oldObject": old,
            },
        })
    }
}
