//! Resets a shared test cluster to its initial state before each test.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ichor_api::common::find_condition;
use ichor_api::conditions::{HEALTHY, JOINED, READY, TRANSITIONING};
use ichor_api::{ConditionStatus, TalosCluster, TalosMachine, names};
use ichor_bed::bed::objects::{self, CLUSTER, Machine, NAMESPACE, TALOSCONFIG};
use ichor_bed::bed::{AGENT_NODE, Bed};
use ichor_bed::sim::{AfterWipe, Node as SimNode, Role};
use ichor_bed::wait::until;
use ichor_talos::Stage as At;
use k8s_openapi::api::admissionregistration::v1::ValidatingWebhookConfiguration;
use k8s_openapi::api::core::v1::{Node, Secret};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::{Api, Client, ResourceExt as _};
use serde_json::json;

use super::{SOON, commands, control_planes, pods, voters_of};

/// Restores the environment and returns the names of the three voters and the spare.
pub(super) async fn restore(bed: &'static Bed, client: &Client) -> ([String; 3], String) {
    calm(bed).await;
    webhook_back(client).await;
    admission(client).await;
    pods::clear(bed, client).await;
    credentials_and_cluster(bed, client).await;
    hardware(bed).await;
    let voters = voters_of(bed).await;
    machines(bed, client, &voters).await;
    nodes(bed, client, &voters).await;
    healthy(client).await;
    let spare = control_planes(bed)
        .into_iter()
        .map(|n| n.name.clone())
        .find(|name| !voters.contains(name))
        .unwrap();
    (voters.try_into().unwrap(), spare)
}

/// Reverts a test's changes to the network, power and agents.
async fn calm(bed: &'static Bed) {
    bed.proxy().faults().clear();
    for node in bed.sim().nodes() {
        node.slow(Duration::ZERO);
        node.heal();
        node.clear_faults();
        node.etcd_thaw();
        node.etcd_start();
        node.lie_member_list(None);
        node.hold_learner(false);
        node.hold_boot(false);
        node.hold_api_server(false);
        node.set_platform_config(false);
        node.tell_hardware_uuid(Some(&node.hardware_uuid));
        node.set_after_wipe(AfterWipe::Same);
        if node.disk_is_broken() {
            node.disk_replaced();
            node.power_off().await;
        }
        node.power_on().await;
    }
    // Use two passes, because another node may still hold a node's original address.
    for _ in 0..2 {
        for node in bed.sim().nodes() {
            if let Some(home) = home(bed, &node.name)
                && home != node.address().to_string()
            {
                let _ = node.change_address(home.parse().unwrap()).await;
            }
        }
    }
    let agents = bed.agents().unwrap();
    agents.freeze(None, false).await.unwrap();
    agents.start_again(None).await.unwrap();
    agents.wait_ready(1, SOON).await.unwrap();
}

/// Restores the webhook's Service port.
async fn webhook_back(client: &Client) {
    let api: Api<ValidatingWebhookConfiguration> = Api::all(client.clone());
    let mut configuration = api.get("ichor").await.unwrap();
    let mut moved = false;
    for webhook in configuration.webhooks.iter_mut().flatten() {
        let service = webhook.client_config.service.as_mut().unwrap();
        moved |= service.port != Some(443);
        service.port = Some(443);
    }
    if moved {
        api.replace("ichor", &PostParams::default(), &configuration)
            .await
            .unwrap();
    }
}

/// Waits until a dry run reaches the admission webhook.
async fn admission(client: &Client) {
    let clusters: Api<TalosCluster> = Api::namespaced(client.clone(), NAMESPACE);
    let touch = Patch::Merge(json!({"metadata": {"labels": {"touched": "dry-run"}}}));
    let params = PatchParams {
        dry_run: true,
        ..PatchParams::default()
    };
    until(SOON, "admission to be served", async || {
        match clusters.patch(CLUSTER, &params, &touch).await {
            Err(kube::Error::Api(status)) if status.message.contains("failed calling webhook") => {
                Err(status.message)
            }
            _ => Ok(()),
        }
    })
    .await
    .unwrap();
}

/// The machine's address when the bed was created.
fn home(bed: &Bed, name: &str) -> Option<String> {
    bed.nodes()
        .iter()
        .chain(bed.spare())
        .find(|n| n.name == name)
        .map(|n| n.address.clone())
}

async fn credentials_and_cluster(bed: &Bed, client: &Client) {
    let secrets: Api<Secret> = Api::namespaced(client.clone(), NAMESPACE);
    let secret = json!({
        "metadata": {"labels": {names::CREDENTIALS: "talos"}},
        "stringData": {"talosconfig": bed.sim().talosconfig().unwrap()},
    });
    match secrets
        .patch(TALOSCONFIG, &PatchParams::default(), &Patch::Merge(&secret))
        .await
    {
        Err(kube::Error::Api(status)) if status.is_not_found() => {
            objects::create_talosconfig(client, &bed.sim().talosconfig().unwrap())
                .await
                .unwrap();
        }
        other => drop(other.unwrap()),
    }
    let clusters: Api<TalosCluster> = Api::namespaced(client.clone(), NAMESPACE);
    let others = clusters.list(&ListParams::default()).await.unwrap();
    for other in others.into_iter().filter(|c| c.name_any() != CLUSTER) {
        let name = other.name_any();
        let let_go = Patch::Merge(json!({
            "metadata": {"annotations": {names::ALLOW_DELETE: "true"}},
            "spec": {"deletionPolicy": "Orphan"},
        }));
        let params = PatchParams::default();
        clusters.patch(&name, &params, &let_go).await.unwrap();
        let params = DeleteParams::default();
        clusters.delete(&name, &params).await.unwrap();
        until(
            SOON,
            &format!("TalosCluster {name} to be gone"),
            async || match clusters.get_opt(&name).await {
                Ok(None) => Ok(()),
                other => Err(format!("{other:?}")),
            },
        )
        .await
        .unwrap();
    }
    let spec = json!({
        "metadata": {"annotations": null},
        "spec": {"controlPlane": {"count": 3}, "drain": null, "schedulable": "auto", "configuration": null,
                 "deletionPolicy": "Orphan", "kubernetes": null, "rollout": null, "workers": null,
                 "talos": {"credentialsSecretRef": {"name": TALOSCONFIG}}},
    });
    let going = clusters.get_opt(CLUSTER).await.unwrap();
    if going.is_some_and(|c| c.is_being_deleted()) {
        let off = Patch::Merge(json!({"metadata": {"finalizers": null}}));
        let _ = clusters.patch(CLUSTER, &PatchParams::default(), &off).await;
        until(
            SOON,
            "the TalosCluster to be gone",
            async || match clusters.get_opt(CLUSTER).await {
                Ok(None) => Ok(()),
                other => Err(format!("{other:?}")),
            },
        )
        .await
        .unwrap();
    }
    if clusters.get_opt(CLUSTER).await.unwrap().is_some() {
        clusters
            .patch(CLUSTER, &PatchParams::default(), &Patch::Merge(&spec))
            .await
            .unwrap();
    } else {
        objects::create_cluster(client, 3, None, &[]).await.unwrap();
    }
}

/// Restores three voters, one control plane in maintenance mode and running workers.
async fn hardware(bed: &'static Bed) {
    let by_hand = RefCell::new(BTreeSet::new());
    until(
        Duration::from_secs(240),
        "three voters and a spare",
        async || {
            let all = control_planes(bed);
            if let Some(busy) = bed.sim().nodes().iter().find(|n| !settled(n)) {
                return Err(format!("{} is at stage {}", busy.name, busy.now().stage));
            }
            let members = bed.etcd_members().await.map_err(|e| e.to_string())?;
            for node in &all {
                if node.now().stage == At::Maintenance {
                    // A machine whose disk was replaced leaves its member behind.
                    if let Some(stale) = members.iter().find(|m| m.name == node.name)
                        && let Some(via) = all.iter().find(|n| n.now().stage == At::Running)
                    {
                        let removed = commands::remove_member(bed, &via.name, &stale.id).await;
                        return Err(format!("removed the member of {}: {removed:?}", node.name));
                    }
                    continue;
                }
                let listed = members
                    .iter()
                    .any(|m| m.name == node.name || m.client_urls.contains(&node.client_url()));
                if !listed && by_hand.borrow_mut().insert(node.name.clone()) {
                    commands::reset(bed, &node.name).await;
                    return Err(format!("{} is reset by hand", node.name));
                }
            }
            if let Some(odd) = members.iter().find(|m| !m.started || m.learner) {
                return Err(format!("{odd:?} does not vote yet"));
            }
            match members.len() {
                3 => {}
                0..3 => {
                    let spare = all.iter().find(|n| n.now().stage == At::Maintenance);
                    match spare {
                        Some(spare) => spare.join().await.map_err(|e| e.to_string())?,
                        None => return Err("nobody is left to join".to_owned()),
                    }
                    return Err("joined one".to_owned());
                }
                _ => {
                    let last = members
                        .iter()
                        .map(|m| m.name.clone())
                        .max()
                        .unwrap_or_default();
                    commands::leave(bed, &last)
                        .await
                        .map_err(|e| e.to_string())?;
                    commands::reset(bed, &last).await;
                    return Err(format!("{last} is taken out by hand"));
                }
            }
            for node in bed.sim().nodes() {
                if node.role == Role::Worker && node.now().stage == At::Maintenance {
                    node.join().await.map_err(|e| e.to_string())?;
                }
            }
            Ok(())
        },
    )
    .await
    .unwrap();
}

fn settled(node: &Arc<SimNode>) -> bool {
    matches!(node.now().stage, At::Maintenance | At::Running)
        || (node.now().powered && node.now().configured && node.now().stage == At::Booting)
}

/// Ensures one TalosMachine per machine, approved only if the machine is running.
async fn machines(bed: &'static Bed, client: &Client, voters: &[String]) {
    let api: Api<TalosMachine> = Api::namespaced(client.clone(), NAMESPACE);
    for machine in api.list(&ListParams::default()).await.unwrap() {
        let name = machine.name_any();
        let node = bed.sim().nodes().iter().find(|n| n.name == name);
        let runs = node.is_some_and(|n| n.role == Role::Worker || voters.contains(&name));
        // The UUID tests can leave a different UUID recorded.
        let is_its_own = machine
            .identity()
            .hardware_uuid
            .is_none_or(|recorded| node.is_some_and(|n| n.hardware_uuid == recorded));
        let fits = is_its_own
            && node.is_some_and(|n| machine.spec.address == n.address().to_string())
            && machine.spec.node_name.is_none()
            && machine.spec.cluster_ref.name == CLUSTER
            && machine.spec.approved == runs
            && !machine.is_being_deleted()
            && !machine
                .annotations()
                .keys()
                .any(|k| k.starts_with(names::GROUP));
        if fits {
            continue;
        }
        if let Some(node) = node
            && is_its_own
            && runs == machine.spec.approved
            && !machine.is_being_deleted()
        {
            let patch = json!({
                "metadata": {"annotations": null},
                "spec": {"address": node.address().to_string(), "nodeName": null},
            });
            api.patch(&name, &PatchParams::default(), &Patch::Merge(&patch))
                .await
                .unwrap();
            continue;
        }
        strip(client, &name).await;
    }
    for node in bed.sim().nodes() {
        let approved = node.role == Role::Worker || voters.contains(&node.name);
        if api.get_opt(&node.name).await.unwrap().is_none() {
            let object = Machine {
                name: node.name.clone(),
                role: super::objects::role(node.role),
                address: node.address().to_string(),
                approved,
            }
            .object();
            api.create(
                &PostParams::default(),
                &serde_json::from_value(object).unwrap(),
            )
            .await
            .unwrap();
        }
    }
}

/// Permanently deletes a TalosMachine without changing its machine. This cancels the removal and
/// clears `status.takenBack`, so that the agent does not recreate the object.
pub(super) async fn strip(client: &Client, name: &str) {
    let api: Api<TalosMachine> = Api::namespaced(client.clone(), NAMESPACE);
    let clusters: Api<TalosCluster> = Api::namespaced(client.clone(), NAMESPACE);
    let params = PatchParams::default();
    let machine = api.get(name).await.unwrap();
    if !machine.is_being_deleted() {
        let mut finalizers = machine.finalizers().to_vec();
        finalizers.push("ichor-tests.example/hold".to_owned());
        let held = json!({"metadata": {
            "finalizers": finalizers,
            "annotations": {names::ALLOW_DELETE: "true", names::CANCEL_REMOVAL: "true"},
        }});
        api.patch(name, &params, &Patch::Merge(&held))
            .await
            .unwrap();
        let deleted = api.delete(name, &DeleteParams::default()).await.is_ok();
        let let_go = until(
            Duration::from_secs(20),
            "it to be let go",
            async || match api.get(name).await {
                Ok(machine) if !machine.has_finalizer() => Ok(()),
                other => Err(format!("{other:?}")),
            },
        );
        if deleted && let_go.await.is_ok() {
            let nobody = Patch::Merge(json!({"status": {"takenBack": null}}));
            let _ = clusters.patch_status(CLUSTER, &params, &nobody).await;
            // A reconcile that is already running could still recreate the object.
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
    let off = Patch::Merge(json!({"metadata": {"finalizers": null}}));
    match api.patch(name, &params, &off).await {
        Err(kube::Error::Api(status)) if status.is_not_found() => {}
        other => drop(other.unwrap()),
    }
    until(
        SOON,
        &format!("TalosMachine {name} to be gone"),
        async || match api.get_opt(name).await {
            Ok(None) => Ok(()),
            other => Err(format!("{:?}", other.map(|m| m.map(|m| m.metadata)))),
        },
    )
    .await
    .unwrap();
}

/// Leaves only the Nodes of running machines, uncordoned and Ready.
async fn nodes(bed: &'static Bed, client: &Client, voters: &[String]) {
    let api: Api<Node> = Api::all(client.clone());
    let runs = |name: &str| {
        name == AGENT_NODE || name.starts_with("worker-") || voters.iter().any(|v| v == name)
    };
    for node in api.list(&ListParams::default()).await.unwrap() {
        let name = node.name_any();
        if !runs(&name) {
            let _ = api.delete(&name, &DeleteParams::default()).await;
        } else if node.spec.is_some_and(|s| s.unschedulable == Some(true)) {
            let patch = json!({
                "metadata": {"annotations": {names::CORDONED_BY: null}},
                "spec": {"unschedulable": null},
            });
            api.patch(&name, &PatchParams::default(), &Patch::Merge(&patch))
                .await
                .unwrap();
        }
    }
    for node in bed.sim().nodes().iter().filter(|n| runs(&n.name)) {
        bed.kubelets()
            .wait_ready(&node.name, "True", SOON)
            .await
            .unwrap();
    }
}

/// Waits until the agent reports that everything is healthy.
async fn healthy(client: &Client) {
    let machines: Api<TalosMachine> = Api::namespaced(client.clone(), NAMESPACE);
    let clusters: Api<TalosCluster> = Api::namespaced(client.clone(), NAMESPACE);
    until(SOON, "the agent to see that all is well", async || {
        let list = machines
            .list(&ListParams::default())
            .await
            .map_err(|e| e.to_string())?;
        for machine in list.iter().filter(|m| m.spec.approved) {
            for type_ in [JOINED, READY] {
                if machine.condition(type_).map(|c| c.status) != Some(ConditionStatus::True) {
                    return Err(format!(
                        "{}: {}",
                        machine.name_any(),
                        super::waits::said(machine)
                    ));
                }
            }
        }
        let cluster = clusters.get(CLUSTER).await.map_err(|e| e.to_string())?;
        let status = cluster.status.unwrap_or_default();
        let is = |type_, wanted| {
            find_condition(&status.conditions, type_).is_some_and(|c| c.status == wanted)
        };
        let left = status
            .not_wiped
            .first()
            .map(|n| n.hardware_uuid.clone())
            .or_else(|| status.abandoned.first().map(|a| a.uid.clone()));
        if let Some(uuid) = left {
            let forget = json!({"metadata": {"annotations": {names::FORGET: uuid}}});
            clusters
                .patch(CLUSTER, &PatchParams::default(), &Patch::Merge(&forget))
                .await
                .map_err(|e| e.to_string())?;
            return Err("something that was left behind is forgotten first".to_owned());
        }
        let calm = is(HEALTHY, ConditionStatus::True)
            && is(TRANSITIONING, ConditionStatus::False)
            && status.lock.is_none();
        if calm {
            Ok(())
        } else {
            Err(format!("{status:?}"))
        }
    })
    .await
    .unwrap();
}
