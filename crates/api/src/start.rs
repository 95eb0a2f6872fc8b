//! The marker with which `kubectl ichor start` lets one change pass the schedule.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use k8s_openapi::jiff::Timestamp;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::conditions::RESTORED;
use crate::{TalosCluster, TalosMachine, names};

/// The JSON value of the annotation `ichor.maesh.dev/start`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Start {
    /// The UID of the annotated object.
    pub uid: String,
    /// When the user saw the change.
    pub issued: Time,
    /// The upgrade that the patches go along with. They stop when it does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<String>,
    /// When the marker stops applying.
    pub expires: Time,
    /// The last transition of the cluster's condition `Restored`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<Time>,
    /// The digests of the health checks that the change passes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ignored_checks: Vec<String>,
    /// The names of the patches that skip the settle time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub settled: Vec<String>,
    /// What the user saw. Absent for a requested operation, whose spec cannot change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inputs: Option<Inputs>,
    /// The resource versions of the patches' Secrets, by name. The agent adds them, because the user
    /// may not be allowed to read Secrets.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub secrets: BTreeMap<String, String>,
}

/// The versions of the objects that define an automatic change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inputs {
    /// The generation of the TalosCluster.
    pub cluster: Option<i64>,
    /// The generation of each of its patches, by UID.
    pub patches: BTreeMap<String, i64>,
    /// A digest of the approved machines, the labels that select their patches, and the retries of failed ones.
    pub machines: String,
}

impl Inputs {
    /// `patches` are the UID and the generation of each of the cluster's patches.
    pub fn new<'m>(
        cluster: &TalosCluster,
        patches: impl IntoIterator<Item = (Option<String>, Option<i64>)>,
        machines: impl IntoIterator<Item = &'m TalosMachine>,
    ) -> Self {
        let approved = machines.into_iter().filter(|m| m.spec.approved);
        let mut labels: Vec<_> = approved
            .map(|m| {
                (
                    &m.metadata.uid,
                    kube::ResourceExt::labels(m),
                    m.annotation(names::RESUME),
                )
            })
            .collect();
        labels.sort();
        Self {
            cluster: cluster.metadata.generation,
            patches: patches
                .into_iter()
                .filter_map(|(uid, generation)| uid.zip(generation))
                .collect(),
            machines: format!(
                "{:.32x}",
                Sha256::digest(serde_json::json!(labels).to_string())
            ),
        }
    }
}

fn restored(cluster: &TalosCluster) -> Option<&Time> {
    Some(&cluster.condition(RESTORED)?.last_transition_time)
}

impl Start {
    /// A marker for `object`, which is `cluster` or one of its operations.
    pub fn new(
        object: &ObjectMeta,
        cluster: &TalosCluster,
        now: Timestamp,
        lifetime: std::time::Duration,
    ) -> Self {
        Self {
            uid: object.uid.clone().unwrap_or_default(),
            issued: Time(now),
            operation: None,
            expires: Time(now + lifetime),
            restored: restored(cluster).cloned(),
            ignored_checks: Vec::new(),
            settled: Vec::new(),
            inputs: None,
            secrets: BTreeMap::new(),
        }
    }

    /// The marker of `object`, whether or not it still applies.
    pub fn stored(object: &ObjectMeta) -> Option<Self> {
        serde_json::from_str(object.annotations.as_ref()?.get(names::START)?).ok()
    }

    /// The marker of `object`, unless it has expired or the cluster was edited or restored. The agent
    /// removes a marker whose other inputs have changed.
    pub fn of(object: &ObjectMeta, cluster: &TalosCluster, now: Timestamp) -> Option<Self> {
        Self::stored(object).filter(|start| {
            object.uid.as_ref() == Some(&start.uid)
                && now < start.expires.0
                && cluster.restore_hold().is_none()
                && start.restored.as_ref() == restored(cluster)
                && start
                    .inputs
                    .iter()
                    .all(|inputs| inputs.cluster == cluster.metadata.generation)
        })
    }

    /// The merge patch that sets the marker, or removes it.
    pub fn patch(marker: Option<&Self>) -> serde_json::Value {
        let value = marker.map(|marker| serde_json::json!(marker).to_string());
        serde_json::json!({"metadata": {"annotations": {names::START: value}}})
    }
}
