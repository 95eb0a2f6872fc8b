//! Reads the inputs of a write plan with the user's credentials: the object, its TalosCluster,
//! its GitOps owner and the owner's source.

use ichor_api::cluster::GitOpsSpec;
use ichor_api::{TalosCluster, names};
use ichor_gitops::forecast::{self, Owner};
use ichor_gitops::tracking::{
    ARGOCD_NAMESPACE, Answer, CannotTell, FluxKind, Subject, TrackingDecision, track,
};
use ichor_k8s::reader::{Foreign, ForeignKind, ReadError};
use serde_json::Value;

use super::{admission, variables};
use crate::client::kinds::Object;
use crate::client::resources;
use crate::client::session::Session;
use crate::client::tracking::ARGOCD_VARIABLE;
use crate::git::source::{self, Origin};
use crate::plan::write::{Action, AllowDelete, Policy, Snapshot};
use crate::ui::error::Error;

/// The TalosCluster of an object, if it exists.
type Cluster = Result<Option<Box<TalosCluster>>, CannotTell>;

/// The state read for one object.
#[derive(Debug)]
pub struct Gathered {
    pub namespace: String,
    pub name: String,
    /// The object as it is stored.
    pub object: Value,
    /// The object's identity, and its tracking labels and annotations.
    pub subject: Subject,
    /// Which GitOps manager, if any, manages the object.
    pub tracking: TrackingDecision,
    /// The manager's own object, such as an Application or Kustomization.
    pub owner: Owner,
    /// The manager's sources, if they could be read.
    pub origin: Option<Origin>,
    /// Why the manager's sources could not be read.
    pub unreadable: Option<String>,
    cluster: Cluster,
}

impl Gathered {
    /// Reads the object that `action` targets, and its GitOps state.
    /// Fails if the object itself cannot be read. Other read failures are recorded in the result.
    pub async fn read(
        session: &Session,
        action: Action,
        name: &str,
        override_asked: bool,
    ) -> Result<Self, Error> {
        let object = resources::object(session, action.resource(), action.kind(), name).await?;
        let mut gathered = Self::about(session, name, object).await?;
        // An override does not need to know the manager: it saves a patch and reports that.
        if let TrackingDecision::CannotTell(why) = &gathered.tracking
            && !override_asked
        {
            let why = why.clone();
            gathered.tracking =
                admission::asked(session, action, name, &gathered.object, why).await?;
            if matches!(&gathered.tracking, TrackingDecision::Known(by) if !by.is_managed()) {
                gathered.owner = Owner::Nobody;
            }
        }
        Ok(gathered)
    }

    /// Reads the GitOps state of an object that has already been fetched.
    pub async fn about(session: &Session, name: &str, object: Value) -> Result<Self, Error> {
        let reader = session.reader();
        let namespace = session.namespace.clone();
        let subject = Subject::from_json(&object).map_err(|error| {
            Error::failed(format!("failed to read {name}: {error}"))
                .note("Check that you are using the right cluster: kubectl config current-context")
        })?;
        let argocd = session.env.get(ARGOCD_VARIABLE).unwrap_or(ARGOCD_NAMESPACE);
        let (cluster, (tracking, owner)) = futures::join!(cluster(session, &object), async {
            let tracking = track(&reader, &subject, argocd).await;
            let owner = forecast::look_up(&reader, &tracking, argocd).await;
            (tracking, owner)
        });
        let origin = origin(session, &owner).await;
        Ok(Self {
            namespace,
            name: name.to_owned(),
            object,
            subject,
            tracking,
            owner,
            unreadable: origin.as_ref().err().cloned(),
            origin: origin.unwrap_or_default(),
            cluster,
        })
    }

    /// The object's TalosCluster, if it exists and could be read.
    pub fn cluster(&self) -> Option<&TalosCluster> {
        self.cluster.as_ref().ok()?.as_deref()
    }

    /// `spec.gitops` of the cluster.
    pub fn gitops(&self) -> Option<&GitOpsSpec> {
        self.cluster()?.spec.gitops.as_ref()
    }

    /// Whether the live object has the annotation `allow-delete`.
    pub fn consents(&self) -> bool {
        self.object["metadata"]["annotations"][names::ALLOW_DELETE].as_str() == Some("true")
    }

    /// Returns the inputs for planning `action`. `consent_in_git` is whether the manifest in Git
    /// has the annotation `allow-delete`, or `None` if that was not checked.
    pub fn snapshot(
        &self,
        action: Action,
        consent_in_git: Option<bool>,
        override_asked: bool,
    ) -> Snapshot<'_> {
        Snapshot {
            action,
            namespace: &self.namespace,
            name: &self.name,
            tracking: &self.tracking,
            origin: self.origin.as_ref(),
            policy: match &self.cluster {
                Ok(Some(cluster)) => Policy::Known {
                    approval: cluster.spec.approval,
                    gitops: cluster.spec.gitops.as_ref(),
                },
                Ok(None) => Policy::NoCluster,
                Err(why) => Policy::CannotTell(why),
            },
            allow_delete: AllowDelete {
                live: self.consents(),
                in_git: consent_in_git,
            },
            override_asked,
        }
    }
}

fn cannot_tell(read: String, error: &ReadError) -> CannotTell {
    CannotTell {
        read,
        cause: error.cause(),
    }
}

async fn cluster(session: &Session, object: &Value) -> Cluster {
    let name = if object["kind"] != "TalosCluster" {
        &object["spec"]["clusterRef"]["name"]
    } else if let Ok(cluster) = serde_json::from_value(object.clone()) {
        return Ok(Some(Box::new(cluster)));
    } else {
        &object["metadata"]["name"]
    };
    let Some(name) = name.as_str() else {
        return Ok(None);
    };
    let namespace = &session.namespace;
    let read = session.reader().get::<TalosCluster>(namespace, name).await;
    read.map(|cluster| cluster.map(Box::new))
        .map_err(|error| cannot_tell(format!("TalosCluster {namespace}/{name}"), &error))
}

/// Reads the owner's sources, or returns why they are unreadable.
async fn origin(session: &Session, owner: &Owner) -> Result<Option<Origin>, String> {
    let answer = match owner {
        Owner::Nobody | Owner::CannotTell(_) => return Ok(None),
        Owner::ArgoCd { application, .. } => application,
        Owner::Flux { object, .. } => object,
    };
    let found = match answer {
        Answer::Found(found) => found,
        Answer::Absent | Answer::NoKind => return Err("not found in this cluster".to_owned()),
        Answer::Failed(why) => return Err(why.clone()),
    };
    let origin = match owner {
        Owner::ArgoCd { .. } => source::argocd(found),
        Owner::Flux { owner, .. } if owner.kind == FluxKind::HelmRelease => {
            source::helm_release(found)
        }
        Owner::Flux { owner, .. } if owner.kind == FluxKind::ResourceSet => {
            Err("the object is generated from the templates in the ResourceSet".to_owned())
        }
        _ => match git_repository(session, found).await {
            Ok(Some(repository)) => {
                let variables = variables::read(session, found).await;
                source::flux(found, Some(&repository), &variables)
            }
            Ok(None) => source::flux(found, None, &[]),
            Err(why) => return Err(why.to_string()),
        },
    };
    Ok(Some(origin))
}

/// Reads a Kustomization's GitRepository. Returns `None` if it is absent or the source is not Git.
async fn git_repository(
    session: &Session,
    kustomization: &Value,
) -> Result<Option<Value>, CannotTell> {
    let text = |pointer: &str| {
        let found = kustomization.pointer(pointer).and_then(Value::as_str);
        found.filter(|text| !text.is_empty())
    };
    if text("/spec/sourceRef/kind") != Some("GitRepository") {
        return Ok(None);
    }
    let own = text("/metadata/namespace").unwrap_or_default();
    let namespace = text("/spec/sourceRef/namespace").unwrap_or(own);
    let name = text("/spec/sourceRef/name").unwrap_or_default();
    let kind = ForeignKind {
        group: "source.toolkit.fluxcd.io",
        version: "v1",
        plural: "gitrepositories",
        kind: "GitRepository",
    };
    match session.reader().get_foreign(&kind, namespace, name).await {
        Ok(Foreign::Found(repository)) => Ok(Some(repository)),
        Ok(Foreign::NoObject | Foreign::NoKind) => Ok(None),
        Err(error) => Err(cannot_tell(
            format!("GitRepository {namespace}/{name}"),
            &error,
        )),
    }
}

/// Reads the object, its GitOps manager and its source.
pub(crate) async fn of_object(session: &Session, object: &Object) -> Result<Gathered, Error> {
    let found = resources::object(session, object.plural, object.kind, &object.name).await?;
    Gathered::about(session, &object.name, found).await
}
