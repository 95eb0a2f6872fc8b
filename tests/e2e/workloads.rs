//! Reboots with the software that real clusters run: operators, DaemonSets and static pods.

use ichor_bed::playground::command::Workload;
use ichor_test_env::Stage;
use ichor_test_env::rollout::{kubectl, rebooted, until_complete, until_reason};

use crate::beds;
use crate::rollout::reboot;

fn on_bed(test: impl AsyncFnOnce(&Stage)) {
    beds::SHARED_ETCD.run(async |bed| {
        let stage = &Stage::unrestored(bed).await;
        test(stage).await;
        kubectl(
            stage,
            "delete daemonsets,deployments,pdb,pods,talosoperations --all",
        )
        .await;
    });
}

async fn start(stage: &Stage, workload: Workload) {
    let name = stage.bed.add_workload(&workload).await.unwrap();
    if name.starts_with("pod/") {
        let budget = name.replace("pod/", "pdb/");
        kubectl(
            stage,
            &format!("wait {budget} --for=jsonpath={{.status.currentHealthy}}=1"),
        )
        .await;
    } else if name.starts_with("deployment/") {
        kubectl(stage, &format!("rollout status {name}")).await;
    }
}

async fn until_daemon_set_is_ready(stage: &Stage) {
    let nodes = stage
        .nodes()
        .list(&kube::api::ListParams::default())
        .await
        .unwrap();
    let ready = format!(
        "--for=jsonpath={{.status.numberReady}}={}",
        nodes.items.len()
    );
    kubectl(stage, &format!("wait daemonset/cni --timeout=100s {ready}")).await;
}

async fn stays_at(stage: &Stage, what: &str, machines: &[&str]) {
    let check = async || {
        let found = rebooted(stage);
        (found == machines)
            .then_some(())
            .ok_or(format!("{found:?}"))
    };
    stage.stays(what, check).await;
}

#[test]
fn an_outdated_crd_cannot_disable_the_wait_for_daemon_sets() {
    on_bed(async |stage| {
        let rename = async |from: &str, to: &str| {
            let fields = "/spec/versions/0/schema/openAPIV3Schema/properties/status/properties/machines/items/properties";
            let patch =
                format!(r#"[{{"op":"move","from":"{fields}/{from}","path":"{fields}/{to}"}}]"#);
            kubectl(
                stage,
                &format!("patch crd/talosoperations.ichor.maesh.dev --type=json -p {patch}"),
            )
            .await;
        };
        rename("daemonSets", "other").await;
        let broken_on = "none".to_owned();
        start(stage, Workload::Network { broken_on }).await;
        until_daemon_set_is_ready(stage).await;
        let name = reboot(stage, "worker-1").await;
        until_reason(stage, &name, "OutcomeUnknown").await;
        stays_at(stage, "nothing is rebooted", &[]).await;

        rename("other", "daemonSets").await;
        kubectl(stage, &format!("ichor resume {name}")).await;
        until_complete(stage, &name).await;
    });
}
