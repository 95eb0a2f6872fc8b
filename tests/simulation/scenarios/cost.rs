//! An operation on one machine makes no request that grows with the cluster.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use serde_json::json;

use super::operations::until_complete;
use super::steps::{FORWARDER, changes, fail_requests, on_workers, with_workers};
use crate::api::resources::MACHINE;
use crate::api::{RequestFault, text};
use crate::cases::procedures::{reboot, remove};

#[test]
fn reboots_and_removals_never_list_all_machines() {
    with_workers(async |world| {
        // The cluster's own reconcile lists their metadata, so these requests are failed, not counted.
        // Only a full list has a limit.
        let selector = "fieldSelector=spec.clusterRef.name%3Ddemo(%2Cspec.role%3Dworker)?&?";
        let lists = format!(r"GET .*/talosmachines\?&?({selector})?(limit=1000|$)");
        // A new leader would have to list the machines.
        let leader = world.leader().unwrap();
        assert!(["cp-1", "cp-2"].contains(&text(&leader["spec"]["nodeName"])));
        let failed = fail_requests(world, &[&lists], RequestFault::Status(500), usize::MAX);
        remove(world, "worker-1");
        world.gone(MACHINE, "worker-1").await;
        reboot(world, "reboot", "cp-3");
        until_complete(world, "reboot").await;
        assert_eq!(changes(world), ["Reset of worker-1", "Reboot of cp-3"]);
        assert!(failed() > 0, "no request matches {lists}");
    });
}

#[test]
fn a_reboot_does_not_probe_machines_that_cannot_own_its_target() {
    on_workers(2, async |world| {
        let dialed = Arc::new(Mutex::new(BTreeSet::new()));
        let hosts = dialed.clone();
        world.route(move |_, host| {
            hosts.lock().unwrap().insert(host.to_owned());
            None
        });
        // Without the rejection, the machine's own reconcile would connect to it.
        let spec = json!({"clusterRef": {"name": "demo"}, "role": "worker", "address": FORWARDER, "rejected": true});
        let metadata = json!({"name": "newer", "labels": {"pool": "spare"}});
        world.api.create(
            MACHINE,
            "default",
            json!({"metadata": metadata, "spec": spec}),
        );
        reboot(world, "reboot", "worker-1");
        until_complete(world, "reboot").await;
        let dialed = dialed.lock().unwrap();
        assert!(!dialed.is_empty() && !dialed.contains(FORWARDER));
    });
}
