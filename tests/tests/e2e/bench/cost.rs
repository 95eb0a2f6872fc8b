//! Tests that an operation on one machine makes no request that grows with the cluster.

use std::io::ErrorKind;
use std::net::TcpListener;
use std::time::Duration;

use ichor_api::TalosOperation;
use ichor_api::operation::OperationPhase;
use ichor_tests::bed::objects::{CLUSTER, NAMESPACE};
use ichor_tests::proxy::faults::{Fault, Matcher};
use kube::api::{Api, DeleteParams, PostParams};
use serde_json::json;

use crate::common::{BED, Stage, on_stage};

async fn reboot(stage: &Stage, machine: &str) {
    let api: Api<TalosOperation> = Api::namespaced(stage.admin.clone(), NAMESPACE);
    let operation = json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosOperation",
        "metadata": {"generateName": "cost-"},
        "spec": {
            "clusterRef": {"name": CLUSTER},
            "node": {"machineRef": {"name": machine}, "action": "Reboot"},
        },
    });
    let operation = serde_json::from_value(operation).unwrap();
    let created = api.create(&PostParams::default(), &operation).await;
    let name = created.unwrap().metadata.name.unwrap();
    let is_complete = async || {
        let operation = api.get(&name).await.map_err(|e| e.to_string())?;
        match operation.phase() {
            OperationPhase::Complete => Ok(()),
            _ => Err(format!("{:?}", operation.status)),
        }
    };
    stage.wait("the reboot to complete", is_complete).await;
    api.delete(&name, &DeleteParams::default()).await.unwrap();
}

#[test]
fn reboots_and_removals_never_list_all_machines() {
    on_stage(&BED, async |stage| {
        // The cluster's own reconcile lists their metadata, so these requests are failed, not counted.
        // Only a full list has a limit.
        let selector =
            format!(r"fieldSelector=spec.clusterRef.name%3D{CLUSTER}(%2Cspec.role%3Dworker)?&?");
        let lists = format!(r"GET /talosmachines\?&?({selector})?(limit=1000|$)");
        let failure = Fault::Status {
            code: 500,
            after: false,
        };
        let faults = stage.bed.proxy().faults();
        faults.set(failure, Matcher::parse(&lists).unwrap(), None);

        stage.delete("worker-1").await;
        stage.gone("worker-1").await;
        reboot(stage, &stage.voters[0]).await;
        assert_eq!(stage.calls_of("Reset").len(), 1);
        assert_eq!(stage.calls_of("Reboot").len(), 1);

        let has_matched = async || {
            let has_failed = stage.requests().iter().any(|r| r.fault.is_some());
            has_failed.then_some(()).ok_or_else(|| lists.clone())
        };
        stage.wait("the fault to match a list", has_matched).await;
        faults.clear();
    });
}

#[test]
fn a_reboot_does_not_probe_machines_that_cannot_own_its_target() {
    on_stage(&BED, async |stage| {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let mut newer = stage.object("worker-1", false);
        newer["metadata"]["name"] = json!("newer");
        newer["metadata"]["labels"] = json!({"pool": "spare"});
        newer["spec"]["address"] = json!(listener.local_addr().unwrap().to_string());
        // Otherwise the machine's own reconcile would connect to it.
        newer["spec"]["rejected"] = json!(true);
        // Creation times are whole seconds.
        tokio::time::sleep(Duration::from_secs(1)).await;
        stage.create(newer).await;

        reboot(stage, "worker-1").await;
        stage.unmanage("newer").await;
        let connection = listener.accept().map(drop).map_err(|error| error.kind());
        assert_eq!(connection, Err(ErrorKind::WouldBlock));
    });
}
