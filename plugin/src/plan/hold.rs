//! Determines why a PodDisruptionBudget allows no eviction, so that a fix can be suggested.

use ichor_api::machine::DrainPodStatus;
use ichor_diagnosis::advice::Hold;
use ichor_rules::drain::{Operator, controller, is_ready, is_rook};
use k8s_openapi::api::core::v1::Pod;
use serde_json::Value;

use crate::client::percent::encode;
use crate::client::session::Session;

const BUDGETS: &str = "poddisruptionbudgets";

/// Determines why `pod` cannot be evicted, as far as the caller can read the objects involved.
pub async fn hold(session: &Session, pod: &DrainPodStatus) -> Hold {
    seen_hold(session, pod).await.unwrap_or(Hold::Other)
}

async fn seen_hold(session: &Session, pod: &DrainPodStatus) -> Option<Hold> {
    let namespace = pod.namespace.as_str();
    let get = async |api: &str, resource: &str, name: &str| {
        // Names of PodDisruptionBudgets and owners can contain URL syntax.
        let (namespace, name) = (encode(namespace), encode(name));
        let path = format!("{api}/namespaces/{namespace}/{resource}/{name}");
        match session.get(&path).await {
            // A workload that is gone has no operator.
            Err(error) if error.is_not_found() && api == "/apis/apps/v1" => Some(Value::Null),
            found => found.ok(),
        }
    };
    let owner = |object: &Value, kind: &str| {
        let owners = object["metadata"]["ownerReferences"].as_array()?.iter();
        let mut owners = owners.filter(|o| o["controller"] == true && o["kind"] == kind);
        owners.next()?["name"].as_str().map(str::to_owned)
    };
    let budget = &pod.budget.as_ref()?.name;
    let (budget, pod) = tokio::join!(
        get("/apis/policy/v1", BUDGETS, budget),
        get("/api/v1", "pods", &pod.name),
    );
    let (budget, pod) = (budget?, pod?);
    let typed: Pod = serde_json::from_value(pod.clone()).ok()?;
    match Operator::of(&typed) {
        Some(Operator::Longhorn) => {
            return Some(Hold::Longhorn(last_replicas(session, &typed).await));
        }
        Some(Operator::CloudNativePg) => {
            let instance = |other: Pod| (controller(&other) == controller(&typed)).then_some(());
            let instances = session.reader().select(Some(namespace), instance).await;
            return Some(Hold::Database(
                controller(&typed)?.name.clone(),
                instances.unwrap_or_default().len(),
            ));
        }
        Some(Operator::KubeVirt) => {
            let instance = &controller(&typed)?.name;
            return Some(Hold::Owned(format!("VirtualMachineInstance {instance}")));
        }
        None if let Some(owned) = owned(&budget) => return Some(owned),
        None if is_rook(&typed) => return Some(Hold::Ceph(None)),
        None if let Some(own) = controller(&typed).filter(|own| own.api_version.contains('.')) => {
            return Some(Hold::Owned(format!("{} {}", own.kind, own.name)));
        }
        None => {}
    }
    // An operator may keep a budget without owning it, so check who owns the pods before advising an edit.
    let workload = if let Some(name) = owner(&pod, "StatefulSet") {
        Some(("statefulset", "statefulsets", name))
    } else if let Some(name) = owner(&pod, "ReplicaSet") {
        let set = get("/apis/apps/v1", "replicasets", &name).await?;
        let deployment = owner(&set, "Deployment");
        if deployment.is_none()
            && let Some(owned) = owned(&set)
        {
            return Some(owned);
        }
        deployment.map(|name| ("deployment", "deployments", name))
    } else {
        None
    };
    let mut scalable = None;
    if let Some((kind, resource, name)) = workload {
        let found = get("/apis/apps/v1", resource, &name).await?;
        if let Some(owned) = owned(&found) {
            return Some(owned);
        }
        scalable = found["spec"]["replicas"]
            .as_i64()
            .map(|replicas| Hold::Number(format!("{kind}/{name}"), replicas));
    }
    if !is_ready(&typed) {
        return Some(Hold::Down);
    }
    let count = |field: &str| budget["status"][field].as_i64();
    if count("currentHealthy") < count("expectedPods") {
        return Some(Hold::Sick);
    }
    let asks = &budget["spec"];
    if asks["maxUnavailable"] == 0
        || asks["maxUnavailable"] == "0%"
        || asks["minAvailable"] == "100%"
    {
        return Some(Hold::Always);
    }
    // Suggest scaling only for an integer minAvailable. Other limits grow with the replica count.
    budget["spec"]["minAvailable"].as_i64()?;
    scalable
}

fn owned(object: &Value) -> Option<Hold> {
    let owner = &object["metadata"]["ownerReferences"][0];
    if owner["kind"] == "CephCluster" {
        return Some(Hold::Ceph(owner["name"].as_str().map(str::to_owned)));
    }
    Some(Hold::Owned(format!(
        "{} {}",
        owner["kind"].as_str()?,
        owner["name"].as_str()?
    )))
}

/// The volumes for which Longhorn keeps protecting its instance manager `pod` after a cordon.
pub async fn last_replicas(session: &Session, pod: &Pod) -> Vec<String> {
    let node = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref());
    ichor_storage::drain_blockers(&session.reader(), node.unwrap_or_default())
        .await
        .unwrap_or_default()
}
