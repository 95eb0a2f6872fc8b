//! `Observe` mode with Talos' own authorization.

use std::time::{Duration, Instant};

use ichor_api::common::find_condition;
use ichor_api::conditions::{CONFIG_APPLIED, UP_TO_DATE};
use ichor_api::names::CLUSTERS_NAMESPACE;
use ichor_api::{TalosCluster, TalosClusterStatus};
use ichor_bed::backups::Backups;
use ichor_bed::cluster::{Cluster, Layout, MINUTE};
use ichor_bed::real_talos::address;
use serde_json::json;

use super::{apply, reason, report, run, scenario_with, until_machines};

#[test]
fn nothing_changes_with_any_role() {
    let layout = Layout {
        // So that there is a version to which Manage mode would upgrade.
        previous_kubernetes: true,
        ..Layout::control_planes(1)
    };
    scenario_with(layout, async |cluster| {
        let started = Instant::now();
        let _backups = two_roles_suffice(cluster).await;
        report("health and a backup with two roles", started);
        let started = Instant::now();
        changes_nothing_as_admin(cluster).await;
        report("no change in Observe mode with os:admin", started);
    });
}

async fn until_status(cluster: &Cluster, what: &str, check: impl Fn(&TalosClusterStatus) -> bool) {
    let holds = |all: &[TalosCluster]| check(all.first()?.status.as_ref()?).then_some(());
    cluster
        .until(what, 4 * MINUTE, CLUSTERS_NAMESPACE, holds)
        .await
        .unwrap();
}

fn has_reason(status: &TalosClusterStatus, condition: &str, reason: &str) -> bool {
    find_condition(&status.conditions, condition).is_some_and(|c| c.reason.as_str() == reason)
}

async fn two_roles_suffice(cluster: &Cluster) -> Backups {
    cluster.install_from("README.md").await.unwrap();
    until_status(cluster, "the roles and etcd's size", |status| {
        let mut members = status.etcd.iter().flat_map(|etcd| &etcd.members);
        let database = members.next().and_then(|member| member.database);
        status.talosconfig_roles == ["os:etcd:backup", "os:reader"]
            && database.is_some_and(|d| d.size >= d.size_in_use && d.size_in_use > 0)
    })
    .await;
    run(
        cluster,
        "kubectl wait tm/cp-1 --for=condition=Joined --timeout=3m",
    )
    .await;
    let doctor = run(cluster, "kubectl ichor doctor").await;
    let words: Vec<_> = doctor.split_whitespace().collect();
    let advice = "Manage mode need os:admin";
    assert!(words.join(" ").contains(advice), "{doctor}");
    let backups = Backups::start(
        cluster.client.clone(),
        CLUSTERS_NAMESPACE,
        "main",
        cluster.terminal.home(),
        [10, 77, 0, 1].into(),
    );
    let backups = backups.await.unwrap();
    backups.take().await.unwrap();
    // The agent reports the backup, and a new machine, within one check of the cluster.
    let status = "for _ in $(seq 45); do kubectl ichor why >/dev/null && break; sleep 2; done
                  kubectl ichor why; kubectl ichor status";
    let status = run(cluster, status).await;
    assert!(
        status.contains("main: healthy") && status.contains("ObserveMode"),
        "{status}"
    );
    backups
}

async fn changes_nothing_as_admin(cluster: &Cluster) {
    let credentials = format!(
        "talosctl -n {} config new --roles os:admin ichor.talosconfig
         kubectl create secret generic main-talosconfig --from-file=talosconfig=ichor.talosconfig --dry-run=client -o yaml | kubectl apply -f -", address(1));
    run(cluster, &credentials).await;
    until_status(cluster, "the role os:admin", |status| {
        status.talosconfig_roles == ["os:admin"]
    })
    .await;
    let state = async || {
        let talos = cluster.nodes.client(1).unwrap();
        let node = "kubectl get node cp-1 -o jsonpath='{.spec}{.status.nodeInfo.kubeletVersion}'";
        (
            talos.configurations().await.unwrap(),
            run(cluster, node).await,
        )
    };
    let before = state().await;

    let edit = |spec| {
        format!(
            "kubectl patch tcl main --type merge -p '{}'",
            json!({"spec": spec})
        )
    };
    let upgrade = json!({
        "kubernetes": {"version": "v1.34.3"}, "rollout": {"allowDowntime": true},
        "configuration": {"settle": "1s"},
    });
    run(cluster, &edit(upgrade)).await;
    let text = "cluster: {apiServer: {extraArgs: {event-ttl: 2h}}}";
    let object = |kind, spec| json!({"apiVersion": "ichor.maesh.dev/v1alpha1", "kind": kind, "metadata": {"name": "change"}, "spec": spec});
    let main = json!({"name": "main"});
    let patch = json!({"clusterRef": main, "target": {"role": "controlplane"}, "patch": text});
    apply(cluster, object("TalosConfigPatch", patch)).await;
    let reboot = json!({"machineRef": {"name": "cp-1"}, "action": "Reboot", "override": true});
    let reboot = object(
        "TalosOperation",
        json!({"clusterRef": main, "node": reboot}),
    );
    let refusal = run(cluster, &format!("! kubectl create -f - <<<'{reboot}'")).await;
    assert!(refusal.contains("[rule: observe-mode]"), "{refusal}");

    until_status(cluster, "the upgrade to be held", |status| {
        has_reason(status, UP_TO_DATE, "ObserveMode")
    })
    .await;
    until_machines(cluster, "the patch to be held", 3 * MINUTE, |all| {
        reason(&all[0], CONFIG_APPLIED) == Some("ObserveMode")
    })
    .await;
    // More than one check of the machine and of the cluster.
    tokio::time::sleep(Duration::from_secs(40)).await;
    // The configuration has the cluster's keys, so it is not printed.
    assert!(
        state().await == before,
        "the machine or its Node has changed"
    );
    assert_eq!(cluster.nodes.boots(1).len(), 1);
    assert_eq!(
        run(cluster, "kubectl get talosoperations -o name").await,
        ""
    );

    let manage = format!("{} --dry-run=server", edit(json!({"mode": "Manage"})));
    let warnings = run(cluster, &manage).await;
    for work in ["Kubernetes v1.34.3", "TalosConfigPatches: change"] {
        assert!(warnings.contains(work), "{warnings}");
    }
    let withdraw = edit(json!({"kubernetes": null}));
    run(cluster, &format!("{withdraw}; kubectl delete tcp/change")).await;
}
