//! Optional reads that explain a failed check. `doctor` works without permission for them.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::{OptionFuture, join_all};
use ichor_api::{TalosCluster, TalosMachine, names};
use ichor_diagnosis::election::vacant_since;
use ichor_diagnosis::reachability::is_cut_off;
use ichor_rules::etcd::database::reports_no_space;
use k8s_openapi::api::core::v1::{Node, Pod, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::{Api, LogParams, ObjectMeta};
use serde::Deserialize;
use serde_json::Value;

use crate::actions::overrides;
use crate::client::resources::{self, name_of, namespace_of};
use crate::client::session::Session;
use crate::commands::doctor::checks::{
    Evidence, PausedSync, is_stopped_change, needs_credentials, stopped_changes,
};
use crate::plan::{advice, bases};
use crate::ui::error::Request;
use crate::ui::format::Format;

#[derive(Deserialize)]
struct Object {
    metadata: ObjectMeta,
    status: Option<BTreeMap<String, Value>>,
}

pub(super) async fn gather(
    session: &Session,
    clusters: &[TalosCluster],
    machines: &[TalosMachine],
) -> Evidence {
    let reader = session.reader();
    let agent_pods = async {
        let pods = pods(session, names::AGENT_NAMESPACE, "").await;
        (nodes(session, &pods).await, pods)
    };
    let each = clusters.iter();
    let each = each.map(|cluster| Box::pin(of_cluster(session, cluster, machines)));
    let (election, (nodes, pods), patches, operations, tuppr, of_clusters) = tokio::join!(
        reader.get(names::AGENT_NAMESPACE, names::AGENT_APP),
        agent_pods,
        unreported(session, "TalosConfigPatch", "talosconfigpatches"),
        unreported(session, "TalosOperation", "talosoperations"),
        tuppr(session),
        join_all(each),
    );
    let mut evidence = Evidence {
        nodes,
        pods,
        election: election.ok().flatten(),
        tuppr,
        without_status: [patches, operations].concat(),
        ..Evidence::default()
    };
    let lease = evidence.election.as_ref();
    if lease.is_some_and(|lease| vacant_since(lease, session.clock()).is_some()) {
        evidence.is_etcd_full = logs_no_space(session, &evidence.pods).await;
    }
    for found in of_clusters {
        evidence.unusable_bases.extend(found.unusable_bases);
        evidence.bases.extend(found.bases);
        evidence.changes.extend(found.changes);
        evidence.paused_syncs.extend(found.paused_syncs);
        evidence.secrets.extend(found.secrets);
    }
    if machines.iter().any(is_cut_off) {
        evidence.pod_subnets = pod_subnets(session).await.unwrap_or_default();
    }
    evidence
}

/// The evidence that concerns only `cluster`.
async fn of_cluster(
    session: &Session,
    cluster: &TalosCluster,
    machines: &[TalosMachine],
) -> Evidence {
    let (namespace, name) = (namespace_of(&cluster.metadata), name_of(&cluster.metadata));
    let mut members: Vec<_> = machines.iter().collect();
    members.retain(|m| {
        m.spec.approved && namespace_of(&m.metadata) == namespace && m.spec.cluster_ref.name == name
    });
    let format = Format::plain(session.clock(), session.given.clone());
    let secret = &cluster.spec.talos.credentials_secret_ref.name;
    let is_needed = needs_credentials(cluster, session.clock());
    let (base, unusable, changes, paused_syncs, written) = tokio::join!(
        Box::pin(bases::audit(session, cluster, &members)),
        Box::pin(bases::unusable(session, cluster, &members)),
        Box::pin(advice::cluster(
            session,
            namespace,
            name,
            &format,
            is_stopped_change,
            |found, group| stopped_changes(found, group, format.clock)
        )),
        Box::pin(paused_syncs(session, cluster)),
        OptionFuture::from(is_needed.then(|| last_write(session, namespace, secret))),
    );
    let key = |name: &str| (namespace.to_owned(), name.to_owned());
    // A missing Secret is reported once, but one that lacks a role can also be stale.
    let base = base.filter(|base| unusable.is_none() || base.audit.is_ok());
    Evidence {
        bases: base.into_iter().collect(),
        unusable_bases: BTreeMap::from_iter(unusable.map(|cause| (key(name), cause))),
        changes,
        paused_syncs,
        secrets: BTreeMap::from_iter(written.flatten().map(|at| (key(secret), at))),
        ..Evidence::default()
    }
}

async fn paused_syncs(session: &Session, cluster: &TalosCluster) -> BTreeSet<PausedSync> {
    let mut all = overrides::read(session, cluster).await;
    if all.iter().any(|row| row.paused().next().is_some()) {
        // A failed lookup counts as not merged.
        let _ = overrides::add_pull_requests(session, false, cluster, &mut all).await;
    }
    let paused = all.iter().filter_map(|row| {
        Some(PausedSync {
            owner: row.paused().next()?.object.clone(),
            awaits_merge: row.awaits_merge(&all),
            resume: row.resume_commands(session),
        })
    });
    paused.collect()
}

/// Each replica tries to lead every few seconds, and logs the error.
async fn logs_no_space(session: &Session, pods: &[Pod]) -> bool {
    let agents = pods
        .iter()
        .filter(|pod| ichor_rules::drain::is_agent_pod(pod, names::AGENT_NAMESPACE));
    let logs = agents.map(async |pod| {
        let params = LogParams {
            container: Some("agent".to_owned()),
            since_seconds: Some(15),
            tail_lines: Some(20),
            ..LogParams::default()
        };
        resources::agent_log(session, name_of(&pod.metadata), &params).await
    });
    let logs = join_all(logs).await;
    logs.iter().flatten().any(|log| reports_no_space(log))
}

async fn tuppr(session: &Session) -> Vec<String> {
    let mut found = Vec::new();
    for plural in ["talosupgrades", "kubernetesupgrades"] {
        let path = format!("/apis/tuppr.home-operations.com/v1alpha1/{plural}");
        let objects = session.list::<Object>(&path, "").await;
        for object in objects.iter().flatten() {
            found.push(format!("{plural}/{}", name_of(&object.metadata)));
        }
    }
    found
}

async fn pods(session: &Session, namespace: &str, query: &str) -> Vec<Pod> {
    let path = format!("/api/v1/namespaces/{namespace}/pods");
    session.list::<Pod>(&path, query).await.unwrap_or_default()
}

async fn nodes(session: &Session, pods: &[Pod]) -> Vec<Node> {
    let names: BTreeSet<_> = pods
        .iter()
        .filter_map(|pod| pod.spec.as_ref()?.node_name.as_ref())
        .collect();
    let reader = session.reader();
    let each = names
        .into_iter()
        .map(|name| reader.get_cluster::<Node>(name));
    join_all(each)
        .await
        .into_iter()
        .flatten()
        .flatten()
        .collect()
}

/// The objects of a kind that have no status.
async fn unreported(
    session: &Session,
    kind: &'static str,
    plural: &str,
) -> Vec<(&'static str, ObjectMeta)> {
    let objects = session
        .list::<Object>(&resources::path(plural, None), "")
        .await;
    // Every pod's webhook writes `admission`, even if the controllers do not run.
    let is_unreported = |o: &Object| o.status.iter().flatten().all(|(key, _)| key == "admission");
    let objects = objects.into_iter().flatten().filter(is_unreported);
    objects.map(|o| (kind, o.metadata)).collect()
}

/// Requests only the Secret's metadata.
async fn last_write(session: &Session, namespace: &str, name: &str) -> Option<Time> {
    let secrets: Api<Secret> = Api::namespaced(session.client(), namespace);
    let request = Request::one("get", "secrets", namespace, name);
    let metadata = session
        .bounded(request, secrets.get_metadata(name))
        .await
        .ok()?
        .metadata;
    let writes = metadata.managed_fields.into_iter().flatten();
    writes
        .filter_map(|write| write.time)
        .chain(metadata.creation_timestamp)
        .max()
}

/// A Node has only its own range. Talos passes the whole subnets to the controller manager.
async fn pod_subnets(session: &Session) -> Option<Vec<String>> {
    let query = "&labelSelector=k8s-app%3Dkube-controller-manager";
    let pod = pods(session, "kube-system", query).await.pop()?;
    let command = pod.spec?.containers.pop()?.command?;
    let subnets = command
        .iter()
        .find_map(|word| word.strip_prefix("--cluster-cidr="))?;
    Some(subnets.split(',').map(str::to_owned).collect())
}
