//! Translates the plan of an undo into the operations to create and to cancel.

use ichor_api::history::{ChangeRecord, ChangeType};
use ichor_api::operation::{RollbackOperation, UpgradeOperation};
use ichor_api::upgrade::{Component, UpgradeRequest};
use ichor_api::{TalosMachine, TalosOperation, TalosOperationSpec, names};
use ichor_upgrade::undo::{Return, Undo};
use ichor_upgrade::{Version, rollback};

use crate::actions::rollback::MOST_NAMES;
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

pub struct Requests {
    /// In the order in which they run.
    pub returns: Vec<Request>,
    pub canceled: Vec<TalosOperation>,
}

impl Requests {
    pub fn new(scene: &Scene, undo: &Undo, change: Option<&ChangeRecord>) -> Self {
        let talos = undo
            .talos
            .iter()
            .flat_map(|talos| rollbacks(scene, undo, talos));
        let mut returns: Vec<_> = talos
            .chain(
                undo.kubernetes
                    .iter()
                    .map(|own| kubernetes(scene, undo, own)),
            )
            .collect();
        // The suspected cause goes first, because its damage can block the other return.
        let is_kubernetes = change.is_some_and(|own| own.type_ == ChangeType::KubernetesUpgrade);
        returns.sort_by_key(|own| own.operation.spec.rollback.is_some() == is_kubernetes);
        let own = if is_kubernetes {
            Component::Kubernetes
        } else {
            Component::Talos
        };
        let is_undone = |o: &&TalosOperation| {
            let component = o
                .spec
                .upgrade
                .as_ref()
                .and(o.upgrade_request())
                .map(UpgradeRequest::component);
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

    fn new_ones(&self) -> impl Iterator<Item = &Request> {
        self.returns.iter().filter(|own| own.is_new)
    }

    pub fn first_rollback(&self) -> Option<(&TalosOperation, &[TalosMachine])> {
        let first = self
            .new_ones()
            .find(|own| own.operation.spec.rollback.is_some())?;
        Some((&first.operation, &first.machines))
    }

    /// Drops the returns that `earlier` has made, and returns the names of the remaining machines.
    pub fn keep_new(&mut self, earlier: &Self) -> Vec<String> {
        let has_kubernetes = earlier
            .returns
            .iter()
            .any(|own| own.operation.spec.rollback.is_none());
        self.returns
            .retain(|own| own.is_new && (own.operation.spec.rollback.is_some() || !has_kubernetes));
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

fn request(
    scene: &Scene,
    undo: &Undo,
    mut spec: TalosOperationSpec,
    machines: Vec<TalosMachine>,
) -> Request {
    scene.name().clone_into(&mut spec.cluster_ref.name);
    let mut operation = TalosOperation::new("", spec);
    operation.metadata.annotations = Some([(names::UNDOES.to_owned(), undo.undoes.clone())].into());
    Request {
        operation,
        machines,
        is_new: true,
    }
}

fn machines(scene: &Scene, planned: &Return) -> Vec<TalosMachine> {
    let is_planned = |m: &&TalosMachine| {
        planned
            .machines
            .iter()
            .any(|own| own.name == name_of(&m.metadata))
    };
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
            let image = planned
                .machines
                .iter()
                .find(|own| own.name == name)
                .and_then(|own| own.image.as_deref());
            let is_alike = match operation.return_to() {
                None => rollback::image(m) == image,
                version => is_version(version, &planned.version),
            };
            let is_due = operation
                .entry(name)
                .map_or(operation.entries().is_empty(), |own| !own.skipped);
            is_alike
                && is_due
                && operation
                    .spec
                    .rollback
                    .as_ref()
                    .is_some_and(|own| own.target.includes(m))
        };
        let machines: Vec<_> = rest.extract_if(.., covers).collect();
        all.extend((!machines.is_empty()).then(|| Request {
            operation: operation.clone(),
            machines,
            is_new: false,
        }));
    }
    all.extend(rest.chunks(MOST_NAMES).map(|machines| {
        let target = Selection::Names(&[]).target(machines);
        let spec = TalosOperationSpec {
            rollback: Some(RollbackOperation { target }),
            ..TalosOperationSpec::default()
        };
        let mut own = request(scene, undo, spec, machines.to_vec());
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
        return Request {
            operation: operation.clone(),
            machines,
            is_new: false,
        };
    }
    let upgrade = UpgradeOperation {
        kubernetes: Some(planned.version.to_string()),
        ..UpgradeOperation::default()
    };
    request(
        scene,
        undo,
        TalosOperationSpec {
            upgrade: Some(upgrade),
            ..TalosOperationSpec::default()
        },
        machines,
    )
}
