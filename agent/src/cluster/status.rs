//! Writes an object's status, conditional on the resourceVersion that was read.

use ichor_api::common::{find_condition, set_condition};
use ichor_api::conditions::{REMOVAL, RemovalStep};
use ichor_api::config_patch::TalosConfigPatchStatus;
use ichor_api::machine::{RemovalStepStatus, TalosMachineStatus};
use ichor_api::operation::TalosOperationStatus;
use ichor_api::{ConditionStatus, TalosClusterStatus};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::{Api, PostParams};
use kube::core::NamespaceResourceScope;
use kube::core::object::HasStatus;
use kube::{Client, Resource};
use serde::Serialize;
use serde::de::DeserializeOwned;

fn params() -> PostParams {
    PostParams {
        field_manager: Some(ichor_api::names::FIELD_MANAGER.into()),
        ..PostParams::default()
    }
}

/// A status that says for which generation of its object it was written.
pub trait Observed {
    /// That generation.
    fn observed_generation(&mut self) -> &mut Option<i64>;
}

macro_rules! observed {
    ($($status:ty),+) => {
        $(impl Observed for $status {
            fn observed_generation(&mut self) -> &mut Option<i64> {
                &mut self.observed_generation
            }
        })+
    };
}

observed!(
    TalosMachineStatus,
    TalosClusterStatus,
    TalosOperationStatus,
    TalosConfigPatchStatus
);

/// Writes `change` of `object`'s status, if it changes anything, and answers the object
/// as stored. Fails with 409 where somebody wrote since it was read.
pub async fn write<K>(
    client: &Client,
    object: &K,
    change: impl FnOnce(&mut K::Status),
) -> Result<K, kube::Error>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
        + HasStatus
        + Clone
        + std::fmt::Debug
        + Serialize
        + DeserializeOwned,
    K::Status: Observed + Default + PartialEq,
{
    let mut changed = object.clone();
    change(changed.status_mut().get_or_insert_default());
    if changed.status() == object.status() {
        return Ok(changed);
    }
    let generation = object.meta().generation;
    *changed
        .status_mut()
        .get_or_insert_default()
        .observed_generation() = generation;
    let meta = object.meta();
    let api: Api<K> = Api::namespaced(
        client.clone(),
        meta.namespace.as_deref().unwrap_or_default(),
    );
    api.replace_status(
        meta.name.as_deref().unwrap_or_default(),
        &params(),
        &changed,
    )
    .await
}

/// `Removal=True` for `step`, or what `message` says of it.
pub fn moving(
    status: &mut TalosMachineStatus,
    generation: Option<i64>,
    step: RemovalStep,
    message: &str,
) {
    set_condition(
        &mut status.conditions,
        REMOVAL,
        ConditionStatus::True,
        step.as_str(),
        message,
        generation,
        Timestamp::now(),
    );
}

/// `Removal=False`: it stands still.
pub fn standing(
    status: &mut TalosMachineStatus,
    generation: Option<i64>,
    reason: &str,
    message: &str,
) {
    // It stands still since then, whatever it waits for.
    let stood = find_condition(&status.conditions, REMOVAL)
        .filter(|removal| removal.status == ConditionStatus::False);
    let since = stood.map_or_else(Timestamp::now, |removal| removal.last_transition_time.0);
    set_condition(
        &mut status.conditions,
        REMOVAL,
        ConditionStatus::False,
        reason,
        message,
        generation,
        since,
    );
}

/// Notes that `step` has begun; its first beginning stands.
pub fn begin(status: &mut TalosMachineStatus, step: RemovalStep) {
    let removal = status.removal.get_or_insert_default();
    removal.step = Some(step.as_str().to_owned());
    removal.blocked_since = None;
    if !removal.steps.iter().any(|s| s.name == step.as_str()) {
        removal.steps.push(RemovalStepStatus {
            name: step.as_str().to_owned(),
            started_at: Time(Timestamp::now()),
            finished_at: None,
        });
    }
}

/// Notes that `step` is done.
pub fn finish(status: &mut TalosMachineStatus, step: RemovalStep) {
    begin(status, step);
    let removal = status.removal.get_or_insert_default();
    for found in &mut removal.steps {
        if found.name == step.as_str() && found.finished_at.is_none() {
            found.finished_at = Some(Time(Timestamp::now()));
        }
    }
}

/// Notes that `steps` have to be done again.
pub fn again(status: &mut TalosMachineStatus, steps: &[RemovalStep]) {
    if let Some(removal) = &mut status.removal {
        removal
            .steps
            .retain(|s| !steps.iter().any(|step| step.as_str() == s.name));
    }
}
