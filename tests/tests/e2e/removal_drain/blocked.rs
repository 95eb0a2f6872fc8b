//! Tests that a blocked drain names its cause and forces no eviction.

use k8s_openapi::api::events::v1::Event;
use kube::Api;
use kube::api::ListParams;

use super::BED;
use crate::common::{Stage, WORK, on_stage};

/// The Warning Events for the object with this UID.
async fn warnings(stage: &Stage, uid: &str) -> Vec<Event> {
    let api: Api<Event> = Api::namespaced(stage.admin.clone(), "default");
    let all = api.list(&ListParams::default()).await.unwrap();
    all.into_iter()
        .filter(|e| e.type_.as_deref() == Some("Warning"))
        .filter(|e| e.regarding.as_ref().and_then(|r| r.uid.as_deref()) == Some(uid))
        .collect()
}

#[test]
fn nothing_is_sent_to_talos_while_a_pdb_blocks() {
    on_stage(&BED, async |stage| {
        stage.join_spare().await;
        let name = stage.voters[0].as_str();
        stage.blocked_pod(name).await;
        stage.run(stage.pod("free", "free", name).await).await;
        stage.delete(name).await;
        let message = stage.stands(name, "DrainFailed").await;
        let budget = format!("budget-{name}");
        for word in [WORK, &format!("on-{name}"), &budget] {
            assert!(message.contains(word), "{word}: {message}");
        }
        // The evictable pod is evicted. The other is reported with its PodDisruptionBudget's
        // counts.
        let drain = stage
            .until_machine(name, "have one pod left", |machine| {
                let drain = machine.status.clone().unwrap().drain.unwrap_or_default();
                if drain.remaining == 1 {
                    Ok(drain)
                } else {
                    Err(format!("{drain:?}"))
                }
            })
            .await;
        assert_eq!((drain.total, drain.evicted), (2, 1));
        let left = &drain.pods[0];
        assert_eq!(
            (left.namespace.as_str(), &left.name),
            (WORK, &format!("on-{name}"))
        );
        let blocking = left.budget.as_ref().unwrap();
        assert_eq!(
            (
                &blocking.name,
                blocking.allowed,
                blocking.current,
                blocking.desired
            ),
            (&budget, 0, 1, 1)
        );

        let uid = stage.machine(name).await.metadata.uid.unwrap();
        stage
            .stays("it waits, and holds the lock", async || {
                let holder = stage.lock_holder().await;
                if !holder.as_ref().is_some_and(|h| h.contains(&uid)) {
                    return Err(format!("the lock is held by {holder:?}"));
                }
                let node = stage.nodes().get(name).await.map_err(|e| e.to_string())?;
                if node.spec.unwrap().unschedulable != Some(true) {
                    return Err("the Node is not cordoned".to_owned());
                }
                match stage.changing_calls().as_slice() {
                    [] => Ok(()),
                    calls => Err(format!("{calls:?}")),
                }
            })
            .await;
        let told = warnings(stage, &uid).await;
        assert_eq!(told.len(), 1, "{told:?}");
        assert!(told[0].note.as_ref().unwrap().contains(&budget), "{told:?}");

        // The plugin reports the same, using only the status.
        let status = stage.kubectl(&["ichor", "drain", "status", name]).await;
        assert_eq!(status.code, 0, "{status:?}");
        for word in [&format!("{WORK}/on-{name}"), &budget] {
            assert!(status.stdout.contains(word), "{status:?}");
        }

        stage.free(name).await;
        stage.gone(name).await;
        assert_eq!(warnings(stage, &uid).await.len(), 1);
    });
}
