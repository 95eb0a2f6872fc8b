//! A TalosOperation with `node.action: Reset` runs the removal once and keeps the TalosMachine.

use ichor_failpoint::{Procedure, points};
use serde_json::json;

use super::operations::{cancel, until_complete, until_reason};
use super::steps::{
    adopt_spare, assert_mentions, assert_unchanged, changes, cordoned, delete, fail_requests, free,
    healthy, holder, identity, managed_again, on_workers, protect, unlocked, voters, with_workers,
    without_workers,
};
use crate::api::resources::{EVENT, MACHINE, NODE, OPERATION};
use crate::api::{RequestFault, Stored, User, text};
use crate::world::Resumed::BySamePod;
use crate::world::World;

const WORKER: &str = "worker-1";

/// Creates a reset through admission, and returns the TalosMachine as it was before.
async fn reset(world: &World, name: &str, machine: &str) -> Stored {
    let before = world.object(MACHINE, machine).unwrap();
    let node = json!({"machineRef": {"name": machine, "uid": before.uid()}, "action": "Reset", "override": true});
    world
        .submit(User::Admin, OPERATION, name, json!({"node": node}))
        .await
        .unwrap();
    before
}

async fn completes(world: &World, old: &Stored) -> Stored {
    until_complete(world, "reset").await;
    let (new, recorded) = (
        world.object(MACHINE, old.name()).unwrap(),
        identity(world, old.name()),
    );
    assert!(new["spec"]["approved"] != true && !new.is_deleted());
    assert_eq!(
        recorded["hardwareUUID"],
        old["status"]["identity"]["hardwareUUID"]
    );
    assert_eq!(recorded["resetBy"], "reset");
    assert!(world.object(NODE, old.name()).is_none());
    assert_eq!(world.calls("Reset"), [old.name()]);
    new
}

#[test]
fn a_worker_is_wiped_once_despite_lost_responses_and_rejoins_only_after_a_new_approval() {
    on_workers(2, async |world| {
        let writes = [
            "PATCH .*/talosoperations/.*/status",
            "PUT .*/talosoperations/.*/status",
            "PUT .*/talosmachines/worker-1/status",
            "DELETE .*/talosmachines/",
            "POST .*/talosmachines",
        ];
        let lost = fail_requests(world, &writes, RequestFault::StatusAfterEffect(500), 1);
        let old = reset(world, "reset", WORKER).await;
        let new = completes(world, &old).await;
        assert_eq!(lost(), writes.len());
        let record = &world.cluster()["status"]["removals"][0];
        assert_eq!(
            [&record["operation"], &record["requestedBy"]],
            ["reset", "admin"]
        );
        for (reason, machine) in [("Override", old), ("ResetComplete", new)] {
            let mut events = world.api.list(EVENT).into_iter();
            let event =
                events.find(|e| e["reason"] == reason && e["regarding"]["uid"] == machine.uid());
            assert_mentions(text(&event.expect(reason)["note"]), &["admin"]);
        }
        // A GitOps controller restores the manifest.
        world.edit(
            MACHINE,
            WORKER,
            json!({"spec": {"approved": true, "join": "Any"}}),
        );
        world
            .machine_with(WORKER, "Joining", "FingerprintChanged")
            .await;
        assert_eq!(changes(world), ["Reset of worker-1"]);
        world.types("kubectl ichor approve worker-1").await;
        healthy(world, WORKER).await;
        cancel(world, "reset").await;
        assert_eq!(
            changes(world),
            ["Reset of worker-1", "ApplyConfiguration of worker-1"]
        );
    });
}

#[test]
fn a_control_plane_is_reset_only_when_enough_others_remain() {
    without_workers(async |world| {
        let old = reset(world, "reset", "cp-3").await;
        assert_eq!(
            until_reason(world, "reset", "BelowDeclaredCount").await["status"]["phase"],
            "Pending"
        );
        assert_eq!(holder(world), "");
        // A second operation neither takes over nor cancels the first.
        reset(world, "duplicate", "cp-3").await;
        assert!(world.end_of("duplicate").await.starts_with("Failed"));
        cancel(world, "duplicate").await;
        assert_unchanged(world);
        adopt_spare(world).await;
        completes(world, &old).await;
        assert_eq!(voters(world), ["cp-1", "cp-2", "cp-4"]);
        assert_eq!(
            changes(world),
            ["EtcdLeaveCluster of cp-3", "Reset of cp-3"]
        );
    });
}

#[test]
fn deleting_the_operation_cancels_the_reset_even_without_its_finalizer() {
    on_workers(2, async |world| {
        protect(world, WORKER).await;
        for (name, is_forced) in [("deleted", false), ("forced", true)] {
            let old = reset(world, name, WORKER).await;
            until_reason(world, name, "DrainFailed").await;
            if is_forced {
                delete(world, OPERATION, name);
                world.edit(OPERATION, name, json!({"metadata": {"finalizers": null}}));
                free(world, WORKER);
            } else {
                cancel(world, name).await;
            }
            managed_again(world, &old).await;
            cordoned(world, WORKER, false).await;
            unlocked(world).await;
            assert_unchanged(world);
        }
    });
}

#[test]
fn a_reset_that_is_canceled_or_refused_before_the_deletion_leaves_no_consent() {
    on_workers(2, async |world| {
        let machine = || {
            serde_json::from_str::<ichor_api::TalosMachine>(
                world.object(MACHINE, WORKER).unwrap().json(),
            )
            .unwrap()
        };
        // 403 stands for another admission policy that forbids the deletion.
        for code in [500, 403] {
            let _ = fail_requests(
                world,
                &["DELETE .*/talosmachines/"],
                RequestFault::Status(code),
                usize::MAX,
            );
            let old = reset(world, "reset", WORKER).await;
            if code == 500 {
                world
                    .until(2, "the machine is marked", || machine().reset().is_some())
                    .await;
                cancel(world, "reset").await;
            } else {
                assert!(world.end_of("reset").await.starts_with("Failed"));
            }
            assert_eq!(machine().metadata.uid.unwrap(), old.uid());
            assert!(machine().reset().is_none() && !machine().is_being_deleted());
        }
    });
}

#[test]
fn the_override_field_does_not_allow_a_reset_of_the_last_worker() {
    with_workers(async |world| {
        world.edit(MACHINE, "worker-2", json!({"spec": {"approved": false}}));
        let old = reset(world, "reset", WORKER).await;
        until_reason(world, "reset", "LastWorker").await;
        cancel(world, "reset").await;
        managed_again(world, &old).await;
        assert_unchanged(world);
    });
}

#[test]
fn a_reset_survives_a_crash_at_any_failpoint() {
    for point in [points(&[Procedure::Removal]), vec!["taken-back-created"]].concat() {
        on_workers(1, async |world| {
            let old = reset(world, "reset", WORKER).await;
            world.stop_at(point).await;
            world.start_agents(BySamePod);
            completes(world, &old).await;
        });
    }
}

#[test]
fn a_reset_without_an_admission_record_is_declined() {
    on_workers(2, async |world| {
        let _ = fail_requests(
            world,
            &["PATCH .*/talosoperations/.*/status"],
            RequestFault::Status(500),
            usize::MAX,
        );
        reset(world, "reset", WORKER).await;
        until_reason(world, "reset", "NotActedOn").await;
        assert!(world.end_of("reset").await.starts_with("Failed"));
        assert!(!world.object(MACHINE, WORKER).unwrap().is_deleted());
        assert_unchanged(world);
    });
}

#[test]
fn a_recreated_reset_is_refused_because_the_machine_has_another_uid() {
    super::steps::on_workers(2, async |world| {
        let old = reset(world, "reset", WORKER).await;
        completes(world, &old).await;
        for (reference, cause) in [
            (
                json!({"name": WORKER, "uid": old.uid()}),
                "an earlier TalosMachine",
            ),
            (json!({"name": WORKER}), "requires spec.node.machineRef.uid"),
        ] {
            let spec = json!({"node": {"machineRef": reference, "action": "Reset"}});
            let refused = world.submit(User::Admin, OPERATION, "again", spec).await;
            super::steps::assert_mentions(&refused.unwrap_err().to_string(), &[cause]);
        }
    });
}

#[test]
fn a_reset_survives_a_long_outage_right_after_its_creation() {
    super::steps::on_workers(2, async |world| {
        world.api.intercept(|request| {
            let is_user = request.extensions().get() == Some(&User::Admin);
            let is_about_it = request.uri().path().contains("/talosoperations/reset");
            (is_about_it && !is_user).then_some(crate::api::RequestFault::Status(503))
        });
        let old = reset(world, "reset", WORKER).await;
        crate::clock::minutes(4).await;
        super::steps::end_request_faults(world);
        completes(world, &old).await;
        // The operation and the machine each get an Event.
        assert_eq!(world.events("Override").len(), 2);
    });
}
