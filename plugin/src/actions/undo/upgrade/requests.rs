//! Translates the plan of an undo into the operations to create and to cancel.

use ichor_api::history::{ChangeRecord, ChangeType};
use ichor_api::upgrade::{Component, UpgradeRequest};
use ichor_api::{TalosMachine, TalosOperation, TalosOperationSpec, names};
use ichor_upgrade::undo::{Return, Undo};
use ichor_upgrade::{Version, rollback};

use crate::actions::rollback::{MOST_NAMES, rollback_spec};
use crate::actions::submit::create_operation;
use crate::actions::undo::Scene;
use crate::client::resources::{self, is_active_rollout, name_of};
use crate::client::session::Session;
use crate::plan::selection::Selection;
use crate::ui::error::Error;
use crate::ui::io::Io;
use crate::watch::wait::admitted;

/// An operation that returns machines.
pub struct Request {
    pub operation: TalosOperation,
    pub machines: Vec<TalosMachine>,
    /// Whether this command creates the operation.
    pub is_new: bool,
}

impl Request {
    fn new(undo: &Undo, spec: TalosOperationSpec, machines: Vec<TalosMachine>) -> Self {
        let mut operation = TalosOperation::new("", spec);
        operation.metadata.annotations =
            Some([(names::UNDOES.to_owned(), undo.undoes.clone())].into());
        Self {
            operation,
            machines,
            is_new: true,
        }
    }

    fn existing(operation: &TalosOperation, machines: Vec<TalosMachine>) -> Self {
        Self {
            operation: operation.clone(),
            machines,
            is_new: false,
        }
    }

    pub fn is_rollback(&self) -> bool {
        self.operation.spec.rollback.is_some()
    }
}

pub struct Requests {
    /// In the order in which they run.
    pub returns: Vec<Request>,
    pub canceled: Vec<TalosOperation>,
}

impl Requests {
    pub fn new(scene: &Scene, undo: &Undo, change: Option<&ChangeRecord>) -> Self {
        let mut returns = Vec::new();
        if let Some(planned) = &undo.talos {
            returns = rollbacks(scene, undo, planned);
        }
        returns.extend(undo.kubernetes.iter().map(|to| kubernetes(scene, undo, to)));
        // The suspected cause goes first, because its damage can block the other return.
        let is_kubernetes = change.is_some_and(|own| own.type_ == ChangeType::KubernetesUpgrade);
        returns.sort_by_key(|request| request.is_rollback() == is_kubernetes);
        let own = if is_kubernetes {
            Component::Kubernetes
        } else {
            Component::Talos
        };
        let is_undone = |o: &&TalosOperation| {
            let request = o.spec.upgrade.as_ref().and(o.upgrade_request());
            let component = request.map(UpgradeRequest::component);
            is_active_rollout(o)
                && o.undoes().is_none()
                && returns
                    .iter()
                    .all(|kept| kept.operation.metadata.uid != o.metadata.uid)
                && component
                    .is_some_and(|c| undo.canceled.contains(&c) && (c == own || o.is_automatic()))
        };
        let canceled = scene.operations.iter().filter(is_undone).cloned().collect();
        Self { returns, canceled }
    }

    pub fn is_empty(&self) -> bool {
        self.returns.is_empty() && self.canceled.is_empty()
    }

    pub fn new_ones(&self) -> impl Iterator<Item = &Request> {
        self.returns.iter().filter(|own| own.is_new)
    }

    /// Drops the returns that `earlier` has made, and returns the names of the remaining machines.
    pub fn keep_new(&mut self, earlier: &Self) -> Vec<String> {
        let has_kubernetes = !earlier.returns.iter().all(Request::is_rollback);
        self.returns
            .retain(|request| request.is_new && (request.is_rollback() || !has_kubernetes));
        let machines = self.returns.iter().flat_map(|own| &own.machines);
        machines.map(|m| name_of(&m.metadata).to_owned()).collect()
    }

    pub async fn check_admission(&self, session: &Session, io: &mut Io<'_>) -> Result<(), Error> {
        for own in self.new_ones() {
            create(&session.probing(), &own.operation, io).await?;
        }
        Ok(())
    }

    pub async fn create(&mut self, session: &Session, io: &mut Io<'_>) -> Result<(), Error> {
        for own in self.returns.iter_mut().filter(|own| own.is_new) {
            own.operation = create(session, &own.operation, io).await?;
        }
        Ok(())
    }
}

async fn create(
    session: &Session,
    request: &TalosOperation,
    io: &mut Io<'_>,
) -> Result<TalosOperation, Error> {
    let existing = async || {
        let all = resources::operations(session, Some(&session.namespace)).await?;
        Ok(all
            .into_iter()
            .find(|o| o.spec == request.spec && is_active_rollout(o)))
    };
    admitted(io, async || {
        create_operation(session, request.clone(), existing()).await
    })
    .await
}

fn machines(scene: &Scene, planned: &Return) -> Vec<TalosMachine> {
    let names: Vec<_> = planned.machines.iter().map(|m| m.name.as_str()).collect();
    let is_planned = |m: &&TalosMachine| names.contains(&name_of(&m.metadata));
    scene.machines.iter().filter(is_planned).cloned().collect()
}

fn is_version(text: Option<&str>, version: &Version) -> bool {
    text.is_some_and(|text| text.parse().as_ref() == Ok(version))
}

fn rollbacks(scene: &Scene, undo: &Undo, planned: &Return) -> Vec<Request> {
    let (mut all, mut rest) = (Vec::new(), machines(scene, planned));
    for operation in scene.operations.iter().filter(|o| is_active_rollout(o)) {
        let covers = |m: &mut TalosMachine| {
            let name = name_of(&m.metadata);
            let returning = planned.machines.iter().find(|p| p.name == name);
            let image = returning.and_then(|returning| returning.image.as_deref());
            let is_alike = match operation.return_to() {
                None => rollback::image(m) == image,
                version => is_version(version, &planned.version),
            };
            let is_due = operation
                .entry(name)
                .map_or(operation.entries().is_empty(), |own| !own.skipped);
            let rollback = operation.spec.rollback.as_ref();
            is_alike && is_due && rollback.is_some_and(|r| r.target.includes(m))
        };
        let machines: Vec<_> = rest.extract_if(.., covers).collect();
        all.extend((!machines.is_empty()).then(|| Request::existing(operation, machines)));
    }
    all.extend(rest.chunks(MOST_NAMES).map(|machines| {
        let spec = rollback_spec(scene.name(), Selection::Names(&[]), machines);
        let mut own = Request::new(undo, spec, machines.to_vec());
        let annotations = own.operation.metadata.annotations.get_or_insert_default();
        annotations.insert(names::RETURN_TO.to_owned(), planned.version.to_string());
        own
    }));
    all
}

fn kubernetes(scene: &Scene, undo: &Undo, planned: &Return) -> Request {
    let machines = machines(scene, planned);
    let is_same = |o: &&TalosOperation| {
        is_active_rollout(o) && is_version(o.kubernetes_target(), &planned.version)
    };
    if let Some(operation) = scene.operations.iter().find(is_same) {
        return Request::existing(operation, machines);
    }
    let mut spec = TalosOperationSpec::default();
    scene.name().clone_into(&mut spec.cluster_ref.name);
    spec.upgrade.get_or_insert_default().kubernetes = Some(planned.version.to_string());
    Request::new(undo, spec, machines)
}
