//! Builds the marker that lets a change start now, for `start`, `--start` and `rollback --ignore-checks`.

use std::collections::BTreeSet;
use std::sync::OnceLock;
use std::time::Duration;

use ichor_api::start::{Inputs, Start};
use ichor_api::{TalosCluster, TalosConfigPatch, TalosMachine, TalosOperation};
use ichor_diagnosis::findings::patch;
use ichor_diagnosis::holds::Holder;
use ichor_diagnosis::objects::is_paused_by_user;
use ichor_text::printable;
use kube::api::ObjectMeta;

use crate::client::access;
use crate::client::consent::Consent;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::ui::error::{Error, ichor};
use crate::ui::io::Io;

/// How long a marker applies by default.
pub const LIFETIME: Duration = Duration::from_hours(4);

/// A cluster with the objects that define its automatic changes.
#[derive(Debug)]
pub(crate) struct Scope {
    pub cluster: TalosCluster,
    pub machines: Vec<TalosMachine>,
    pub patches: Vec<TalosConfigPatch>,
}

impl Scope {
    pub async fn read(session: &Session, cluster: TalosCluster) -> Result<Self, Error> {
        let (namespace, name) = (Some(session.namespace.as_str()), name_of(&cluster.metadata));
        let (machines, mut patches) = tokio::try_join!(
            resources::machines(session, namespace, Some(name)),
            resources::patches(session, namespace)
        )?;
        patches.retain(|patch| patch.spec.cluster_ref.name == name);
        Ok(Self {
            cluster,
            machines,
            patches,
        })
    }

    /// The patches with unsent changes. A machine receives them together.
    pub fn pending(&self) -> BTreeSet<&str> {
        patch::pending(&self.patches, &Vec::from_iter(&self.machines))
    }

    /// A marker for `object` that any later edit makes void.
    pub fn marker(&self, session: &Session, object: &ObjectMeta, lifetime: Duration) -> Start {
        let mut marker = Start::new(object, &self.cluster, session.clock().now, lifetime);
        let versions = self
            .patches
            .iter()
            .map(|p| (p.metadata.uid.clone(), p.metadata.generation));
        marker.inputs = Some(Inputs::new(&self.cluster, versions, &self.machines));
        marker
    }

    /// Refuses if a marker would start nothing.
    pub fn check(&self) -> Result<(), Error> {
        let name = name_of(&self.cluster.metadata);
        let cause = match &self.cluster {
            cluster if cluster.restore_hold().is_some() => "holds all work",
            cluster if cluster.is_observed() => "is in Observe mode",
            _ => return Ok(()),
        };
        Err(Error::refused(format!(
            "nothing was started, because TalosCluster {name} {cause}."
        ))
        .hint("To see how to continue:", ichor("why", name)))
    }
}

/// The digests of the health checks that fail now, and the lines that name them.
pub(crate) fn failing_checks(cluster: &TalosCluster) -> (Vec<String>, Vec<String>) {
    let failed = cluster.failed_health_checks();
    let mut lines: Vec<_> = failed
        .iter()
        .map(|check| format!("Ignored: {}", printable(&check.message)))
        .collect();
    if lines.is_empty() {
        lines.push("The agent reports no failing health check, so none is ignored.".to_owned());
    }
    let digests = failed.iter().map(|check| check.digest.clone());
    (digests.collect(), lines)
}

/// The marker of `--start`. It follows the patch's write at once, so that Git cannot delay the fix.
#[derive(Debug)]
pub struct WithPatch {
    cluster: TalosCluster,
    marker: Start,
    uid: String,
    stored: OnceLock<Result<(), Error>>,
}

/// Checks that `--start` comes with `--override`.
pub fn require_override(session: &Session, start: bool) -> Result<(), Error> {
    if start && !session.overridden {
        return Err(Error::usage(
            "--start skips a safety delay, so it requires --override",
        ));
    }
    Ok(())
}

impl WithPatch {
    /// Checks the permission, and confirms the patches that would go along with `name`. `all` are the command's patches.
    pub(crate) async fn prepare(
        session: &Session,
        name: &str,
        all: &[String],
        io: &mut Io<'_>,
    ) -> Result<Self, Error> {
        let patch = super::patch::get(session, name).await?;
        let cluster = &patch.spec.cluster_ref.name;
        let scope = Scope::read(session, resources::cluster(session, cluster).await?).await?;
        require(session, "talosclusters", cluster).await?;
        scope.check()?;
        let mut others = Vec::from_iter(scope.pending());
        others.retain(|other| all.iter().all(|name| name != other));
        if !others.is_empty() {
            io.note(&format!(
                "These patches start too, because a machine receives its patches together: {}",
                others.join(", ")
            ));
            session.obtain(Consent::Required("Start them all?"), io)?;
        }
        let mut marker = scope.marker(session, &scope.cluster.metadata, LIFETIME);
        marker.settled = all.to_vec();
        Ok(Self {
            cluster: scope.cluster,
            marker,
            uid: patch.metadata.uid.unwrap_or_default(),
            stored: OnceLock::new(),
        })
    }

    /// Also passes the health checks that fail now, and returns the lines that name them.
    pub(crate) fn ignore_checks(&mut self) -> Vec<String> {
        let lines;
        (self.marker.ignored_checks, lines) = failing_checks(&self.cluster);
        lines
    }

    /// Stores the marker for this generation of the patch, or for its deletion.
    pub(crate) async fn store(&self, session: &Session, generation: Option<i64>) {
        let mut marker = self.marker.clone();
        if let Some(inputs) = &mut marker.inputs {
            inputs.patches.remove(&self.uid);
            inputs
                .patches
                .extend(generation.map(|new| (self.uid.clone(), new)));
        }
        let stored = resources::patch(session, &self.cluster, Start::patch(Some(&marker))).await;
        let _ = self.stored.set(stored.map(drop));
    }

    /// The marker, unless storing it has failed.
    pub(crate) fn marker(&self) -> Option<&Start> {
        (!matches!(self.stored.get(), Some(Err(_)))).then_some(&self.marker)
    }

    /// Fails if the patch `name` was written, but the marker was not.
    pub(crate) fn result(&self, name: &str) -> Result<(), Error> {
        match self.stored.get() {
            Some(Err(error)) => Err(Error::failed(format!(
                "TalosConfigPatch {name} was changed, but may not have been started: {error}"
            ))
            .hint("To start it:", ichor("start", format!("tcp/{name}")))),
            _ => Ok(()),
        }
    }
}

pub fn check_unpaused(operation: &TalosOperation) -> Result<(), Error> {
    let holds = Holder::Operation(operation).holds();
    if !is_paused_by_user(operation) && holds.iter().all(|hold| hold.is_released) {
        return Ok(());
    }
    let name = name_of(&operation.metadata);
    Err(Error::refused(format!(
        "nothing was started, because TalosOperation {name} is paused."
    ))
    .hint("To see how to continue:", ichor("why", name)))
}

/// Fails unless the caller may store a marker on this object, and the agent would act on it.
pub async fn require(session: &Session, resource: &'static str, name: &str) -> Result<(), Error> {
    let review = access::override_of(session, resource, name);
    access::require(session, &review, &["override", "patch"]).await
}
