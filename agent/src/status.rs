//! The records that the agent keeps in the API server. A status write is conditional on the
//! resourceVersion that was read.

pub mod activity;
pub mod events;
pub mod finalizers;
pub mod history;
pub mod overrides;
pub mod overwrite;
pub mod removal;

use crate::runtime::time;
use ichor_api::common::set_condition;
use ichor_api::config_patch::TalosConfigPatchStatus;
use ichor_api::machine::TalosMachineStatus;
use ichor_api::operation::TalosOperationStatus;
use ichor_api::{Condition, ConditionStatus, TalosClusterStatus};
use ichor_k8s::Namespaced;
use kube::Client;
use kube::api::{Api, PostParams};
use kube::core::object::HasStatus;
use serde::Serialize;

pub(crate) fn params() -> PostParams {
    PostParams {
        field_manager: Some(ichor_api::names::FIELD_MANAGER.into()),
        ..PostParams::default()
    }
}

/// A status with an `observedGeneration` field.
pub trait ObservedGeneration {
    fn observed_generation(&mut self) -> &mut Option<i64>;
}

macro_rules! observed {
    ($($status:ty),+) => {
        $(impl ObservedGeneration for $status {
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

/// Applies `change` to `object`'s status, writes it if it differs, and returns the stored object.
/// Fails with 409 if the object changed since it was read.
pub async fn write<K>(
    client: &Client,
    object: &K,
    change: impl FnOnce(&mut K::Status),
) -> Result<K, kube::Error>
where
    K: Namespaced + HasStatus + Serialize,
    K::Status: ObservedGeneration + Default + PartialEq,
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

/// Sets the conditions of an object at one generation.
pub struct Conditions<'a>(pub &'a mut Vec<Condition>, pub Option<i64>);

impl Conditions<'_> {
    pub fn set(&mut self, type_: &str, value: ConditionStatus, reason: &str, message: &str) {
        let now = time::now();
        set_condition(self.0, type_, value, reason, message, self.1, now);
    }
}
