//! The records that the agent keeps in the API server. A status write is conditional on the
//! resourceVersion that was read.

pub mod activity;
pub mod events;
pub mod finalizers;
pub mod history;
pub mod overrides;
pub mod overwrite;
pub mod removal;

use crate::error::PassError;
use crate::runtime::context::Context;
use crate::runtime::errors::is_conflict;
use crate::runtime::requests::{api_of, post_params, reread};
use crate::runtime::time;
use ichor_api::common::set_condition;
use ichor_api::config_patch::TalosConfigPatchStatus;
use ichor_api::machine::TalosMachineStatus;
use ichor_api::operation::TalosOperationStatus;
use ichor_api::reason::Reason;
use ichor_api::{Condition, ConditionStatus, TalosCluster, TalosClusterStatus};
use ichor_k8s::Namespaced;
use kube::core::object::HasStatus;
use kube::{Client, ResourceExt as _};
use serde::Serialize;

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
    let (api, name) = (api_of(client, object), object.name_any());
    api.replace_status(&name, &post_params(), &changed).await
}

/// Like [`write`], but leaves `observedGeneration` to the pass that updates the rest of the status.
pub async fn write_partial<K>(
    client: &Client,
    object: &K,
    change: impl FnOnce(&mut K::Status),
) -> Result<K, kube::Error>
where
    K: Namespaced + HasStatus + Serialize,
    K::Status: ObservedGeneration + Default + PartialEq,
{
    let mut earlier = object.clone();
    let status = earlier.status_mut().as_mut();
    earlier.meta_mut().generation = status.and_then(|status| *status.observed_generation());
    let mut written = write(client, &earlier, change).await?;
    written.meta_mut().generation = object.meta().generation;
    Ok(written)
}

/// Like [`write`], for the records of a removal. The cluster controller can rewrite the status while
/// a probe of an unreachable machine times out, so a conflict is retried once on the current object.
pub async fn record_in_cluster(
    ctx: &Context,
    cluster: &TalosCluster,
    change: impl Fn(&mut TalosClusterStatus),
) -> Result<TalosCluster, PassError> {
    let conflict = match write(&ctx.client, cluster, &change).await {
        Err(error) if is_conflict(&error) => error,
        written => return Ok(written?),
    };
    let current = reread(&ctx.reader, cluster)
        .await?
        .filter(|current| can_retry_on(current, cluster))
        .ok_or(conflict)?;
    Ok(write(&ctx.client, &current, &change).await?)
}

/// Whether a removal's decision about `seen` still holds. If a removal has ended since, another
/// leader may have finished the same work.
fn can_retry_on(current: &TalosCluster, seen: &TalosCluster) -> bool {
    let [ended_now, ended_before] = [current, seen].map(|c| Some(&c.status.as_ref()?.removals));
    current.metadata.uid == seen.metadata.uid
        && current.metadata.generation == seen.metadata.generation
        && ended_now == ended_before
}

/// Sets the conditions of an object at one generation.
pub struct Conditions<'a>(pub &'a mut Vec<Condition>, pub Option<i64>);

impl Conditions<'_> {
    pub fn set(&mut self, type_: &str, is: ConditionStatus, why: impl Into<Reason>, text: &str) {
        set_condition(self.0, type_, is, why.into(), text, self.1, time::now());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn cluster(uid: &str, generation: i64, status: &Value) -> TalosCluster {
        let mut cluster: TalosCluster = serde_json::from_value(json!({
            "metadata": {"uid": uid, "generation": generation},
            "spec": {
                "controlPlane": {"count": 3},
                "talos": {"credentialsSecretRef": {"name": "talos"}},
            },
        }))
        .unwrap();
        cluster.status = Some(serde_json::from_value(status.clone()).unwrap());
        cluster
    }

    #[test]
    fn a_record_is_not_retried_after_a_replacement_an_edit_or_another_removal() {
        let (empty, checked) = (json!({}), json!({"agentVersion": "v1"}));
        let time = "2027-01-01T00:00:00Z";
        let ended = json!({"removals": [{
            "machine": "worker-1",
            "uid": "m",
            "requestedAt": time,
            "finishedAt": time,
            "outcome": "TakenBack",
        }]});
        let seen = cluster("a", 1, &empty);
        assert!(can_retry_on(&cluster("a", 1, &checked), &seen));
        assert!(!can_retry_on(&cluster("b", 1, &empty), &seen));
        assert!(!can_retry_on(&cluster("a", 2, &empty), &seen));
        assert!(!can_retry_on(&cluster("a", 1, &ended), &seen));
    }
}
