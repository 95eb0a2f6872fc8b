//! A removal deletes its own Node, and no other, when reads fail or records are missing.

use serde_json::json;

use crate::api::RequestFault;
use crate::api::resources::{MACHINE, NODE};
use crate::cases::procedures::remove;
use crate::clock;
use crate::scenarios::steps::{
    blocked, end_request_faults, fail_requests, is_cordoned, on_workers,
};

#[test]
fn a_failed_read_does_not_leave_the_node_behind() {
    on_workers(2, async |world| {
        remove(world, "worker-2");
        world.reach("call-Reset", "worker-2").await;
        let failed = fail_requests(
            world,
            &["^GET .*/nodes/worker-2"],
            RequestFault::Status(500),
            usize::MAX,
        );
        clock::minutes(5).await;
        assert!(failed() > 0);
        end_request_faults(world);
        world.gone(MACHINE, "worker-2").await;
        assert!(world.object(NODE, "worker-2").is_none());
    });
}

#[test]
fn a_node_that_another_machine_registered_first_is_not_drained() {
    on_workers(2, async |world| {
        world.cut_power("worker-2").await;
        clock::minutes(2).await;
        world.edit(
            MACHINE,
            "worker-2",
            json!({"status": {"identity": {"nodeUID": null}}}),
        );
        world.edit(
            NODE,
            "worker-2",
            json!({"status": {"nodeInfo": {"systemUUID": "other"}}}),
        );
        remove(world, "worker-2");
        blocked(world, "worker-2", "NodeUnknown").await;
        assert!(!is_cordoned(world, "worker-2"));
    });
}
