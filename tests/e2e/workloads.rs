//! Reboots with the software that real clusters run: operators, DaemonSets and static pods.

use ichor_bed::playground::command::Workload;
use ichor_test_env::TestEnv;
use ichor_test_env::rollout::{kubectl, rebooted, until_complete, until_reason};

use crate::beds;
use crate::rollout::reboot;

fn on_bed(test: impl AsyncFnOnce(&TestEnv)) {
    beds::SHARED_ETCD.run(async |bed| {
        let env = &TestEnv::unrestored(bed).await;
        test(env).await;
        kubectl(
            env,
            "delete daemonsets,deployments,pdb,pods,talosoperations --all",
        )
        .await;
    });
}

async fn start(env: &TestEnv, workload: Workload) {
    let name = env.bed.add_workload(&workload).await.unwrap();
    if name.starts_with("pod/") {
        let budget = name.replace("pod/", "pdb/");
        kubectl(
            env,
            &format!("wait {budget} --for=jsonpath={{.status.currentHealthy}}=1"),
        )
        .await;
    } else if name.starts_with("deployment/") {
        kubectl(env, &format!("rollout status {name}")).await;
    }
}

async fn until_daemon_set_is_ready(env: &TestEnv) {
    let nodes = env
        .nodes()
        .list(&kube::api::ListParams::default())
        .await
        .unwrap();
    let ready = format!(
        "--for=jsonpath={{.status.numberReady}}={}",
        nodes.items.len()
    );
    kubectl(env, &format!("wait daemonset/cni --timeout=100s {ready}")).await;
}

async fn stays_at(env: &TestEnv, what: &str, machines: &[&str]) {
    let check = async || {
        let found = rebooted(env);
        (found == machines)
            .then_some(())
            .ok_or(format!("{found:?}"))
    };
    env.stays(what, check).await;
}

#[test]
fn an_outdated_crd_cannot_disable_the_wait_for_daemon_sets() {
    on_bed(async |env| {
        let rename = async |from: &str, to: &str| {
            let fields = "/spec/versions/0/schema/openAPIV3Schema/properties/status/properties/machines/items/properties";
            let patch =
                format!(r#"[{{"op":"move","from":"{fields}/{from}","path":"{fields}/{to}"}}]"#);
            kubectl(
                env,
                &format!("patch crd/talosoperations.ichor.maesh.dev --type=json -p {patch}"),
            )
            .await;
        };
        rename("daemonSets", "other").await;
        let broken_on = "none".to_owned();
        start(
            env,
            Workload::Network {
                broken_with: None,
                broken_on,
            },
        )
        .await;
        until_daemon_set_is_ready(env).await;
        let name = reboot(env, "worker-1").await;
        until_reason(env, &name, "OutcomeUnknown").await;
        stays_at(env, "nothing is rebooted", &[]).await;

        rename("other", "daemonSets").await;
        kubectl(env, &format!("ichor resume {name}")).await;
        until_complete(env, &name).await;
    });
}
