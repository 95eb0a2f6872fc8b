//! Tests a removal whose Lease is deleted.

use ichor_api::names;
use ichor_tests::bed::objects::{CLUSTER, NAMESPACE};
use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use kube::api::DeleteParams;

use super::BED;
use crate::common::{Stage, on_stage};

fn leases(stage: &Stage) -> Api<Lease> {
    Api::namespaced(stage.admin.clone(), NAMESPACE)
}

#[test]
fn deleted_lease_is_recreated_before_any_talos_call() {
    on_stage(&BED, async |stage| {
        stage.blocked_pod("worker-1").await;
        stage.delete("worker-1").await;
        stage.stands("worker-1", "DrainFailed").await;
        let uid = stage.machine("worker-1").await.metadata.uid.unwrap();
        let name = names::lease_name(CLUSTER);
        let before = leases(stage).get(&name).await.unwrap();
        leases(stage)
            .delete(&name, &DeleteParams::default())
            .await
            .unwrap();
        stage
            .wait("another Lease of the same removal", async || {
                let lease = leases(stage).get_opt(&name).await.unwrap();
                let lease = lease.ok_or("there is none")?;
                let holder = lease.spec.and_then(|s| s.holder_identity);
                let held = holder.as_ref().is_some_and(|h| h.contains(&uid));
                if held && lease.metadata.uid != before.metadata.uid {
                    Ok(())
                } else {
                    Err(format!("held by {holder:?}"))
                }
            })
            .await;
        assert_eq!(stage.changing_calls(), [""; 0]);
        stage.free("worker-1").await;
        stage.gone("worker-1").await;
        assert_eq!(stage.changing_calls(), ["Reset of worker-1"]);
        stage.until_unlocked().await;
    });
}
