//! A refused removal sends nothing, and leaves no cordon or lock.

use std::time::Duration;

use http::Method;
use ichor_agent::Settings;
use ichor_api::names;
use ichor_api::names::{CANCEL_REMOVAL, ETCD_MEMBER_ID};
use ichor_fake_talos::SimOptions;
use serde_json::json;

use super::{
    approve_spare_in_maintenance, assert_mentions, blocked, blocked_saying, changes, cluster_is,
    free, join_spare, machine, managed_again, members, removal, removal_with, remove_blocked,
    uncordoned, unlocked,
};
use crate::api::resources::MACHINE;
use crate::api::{RequestFault, items};
use crate::cases::procedures::remove;
use crate::clock;
use crate::scenarios::advice::{advised, explained, resolve};
use crate::scenarios::operations::most_cordoned;
use crate::scenarios::steps::{self, assert_unchanged, prints};
use crate::world::World;

/// Asserts that the blocked removal holds no lock and has changed nothing, including etcd's leader.
async fn nothing_is_begun(world: &World, name: &str) {
    unlocked(world).await;
    uncordoned(world, name).await;
    assert_eq!(changes(world), [""; 0]);
    let statuses = world.sim.etcd_statuses().await;
    let leader = statuses
        .iter()
        .find(|(_, status)| status.leader == status.member_id);
    assert_eq!(leader.unwrap().0, "cp-1");
}

#[test]
fn approved_non_voter_does_not_count_toward_the_declared_count() {
    removal(0, async |world| {
        approve_spare_in_maintenance(world).await;
        remove(world, "cp-1");
        let message = blocked(world, "cp-1", "BelowDeclaredCount").await;
        assert_mentions(&message, &["spec.controlPlane.count is 3"]);
        nothing_is_begun(world, "cp-1").await;
        world.machine("cp-4").join().await.unwrap();
        world.gone(MACHINE, "cp-1").await;
        // cp-1 leads etcd.
        let calls = ["EtcdForfeitLeadership", "EtcdLeaveCluster", "Reset"];
        assert_eq!(
            steps::changes(world),
            calls.map(|method| format!("{method} of cp-1"))
        );
    });
}

#[test]
fn a_waiting_removal_follows_a_new_member_id() {
    removal(0, async |world| {
        approve_spare_in_maintenance(world).await;
        remove(world, "cp-1");
        blocked(world, "cp-1", "BelowDeclaredCount").await;
        // An etcd restore gives each member a new ID, and brings back the status with the old one.
        let identity = json!({"status": {"identity": {"etcdMemberID": "00000000000000ff"}}});
        let stored = world.object(MACHINE, "cp-1").unwrap();
        world.api.patch(MACHINE, &stored, &identity);
        world.machine("cp-4").join().await.unwrap();
        world.gone(MACHINE, "cp-1").await;
        assert_eq!(world.calls("EtcdLeaveCluster"), ["cp-1"]);
    });
}

#[test]
fn healthy_control_plane_removal_waits_for_the_dead_one() {
    removal(0, async |world| {
        join_spare(world).await;
        world.machine("cp-3").etcd_stop();
        remove(world, "cp-1");
        blocked_saying(world, "cp-1", "EtcdUnhealthy", "member cp-3 (").await;
        nothing_is_begun(world, "cp-1").await;
        cluster_is(world, "Healthy", "False", "EtcdUnhealthy").await;

        remove(world, "cp-3");
        world.gone(MACHINE, "cp-3").await;
        assert_eq!(world.calls("EtcdLeaveCluster"), [""; 0]);
        assert_eq!(world.calls("EtcdRemoveMemberByID").len(), 1);

        // Three remain, so removing the healthy one would go below the declared count.
        blocked(world, "cp-1", "BelowDeclaredCount").await;
        let before = machine(world, "cp-1");
        world.annotate(MACHINE, "cp-1", CANCEL_REMOVAL, "true");
        managed_again(world, &before).await;
        assert_eq!(world.calls("Reset"), ["cp-3"]);
    });
}

#[test]
fn slow_final_check_blocks_the_removal() {
    // Each read must still finish within its own timeout of ten seconds.
    let strict = |_: &mut SimOptions, settings: &mut Settings| {
        settings.send_within = Duration::from_secs(5);
    };
    removal_with(1, strict, async |world| {
        world.api.intercept(|request| {
            let lists =
                request.method() == Method::GET && request.uri().path().ends_with("/talosmachines");
            lists.then_some(RequestFault::Delay(Duration::from_secs(6)))
        });
        remove(world, "worker-1");
        assert_mentions(
            &blocked(world, "worker-1", "ReadsTooSlow").await,
            &["Kubernetes API"],
        );
        explained(world, "worker-1", "ReadsTooSlow").await;
        assert_eq!(changes(world), [""; 0]);
        world.api.intercept(|_| None);
        world.gone(MACHINE, "worker-1").await;
    });
}

#[test]
fn learner_blocks_the_removal_of_a_voter() {
    removal(0, async |world| {
        let spare = world.machine("cp-4");
        spare.hold_learner(true);
        let (joined, ()) = tokio::join!(spare.join(), async {
            clock::seconds(15).await;
            let members = world.sim.etcd_members().await.unwrap();
            assert!(
                members.iter().any(|m| m.learner && m.started),
                "{members:?}"
            );
            world.declare("cp-4", true);
            remove(world, "cp-1");
            assert_mentions(&blocked(world, "cp-1", "LearnerPresent").await, &["cp-4"]);
            cluster_is(world, "Transitioning", "True", "EvenControlPlaneCount").await;
            nothing_is_begun(world, "cp-1").await;
            spare.hold_learner(false);
        });
        joined.unwrap();
        world.gone(MACHINE, "cp-1").await;
    });
}

#[test]
fn unknown_member_blocks_control_plane_removal_until_assigned() {
    removal(0, async |world| {
        world.declare("cp-4", false);
        world.machine("cp-4").join().await.unwrap();
        remove(world, "cp-1");
        let members = world.sim.etcd_members().await.unwrap();
        let id = members
            .iter()
            .find(|m| m.name == "cp-4")
            .unwrap()
            .id
            .as_str();
        for message in [
            blocked(world, "cp-1", "UnknownMember").await,
            cluster_is(world, "Healthy", "False", "UnknownMember").await,
        ] {
            assert_mentions(&message, &[id, "cp-4", ETCD_MEMBER_ID]);
        }
        nothing_is_begun(world, "cp-1").await;

        // The member is now known, but an unapproved machine does not count as a fourth.
        world.annotate(MACHINE, "cp-4", ETCD_MEMBER_ID, id);
        blocked(world, "cp-1", "BelowDeclaredCount").await;
        world.edit(MACHINE, "cp-4", json!({"spec": {"approved": true}}));
        world.gone(MACHINE, "cp-1").await;
        assert_eq!(machine(world, "cp-4").condition("Joined")["status"], "True");
    });
}

#[test]
fn worker_removal_waits_for_a_control_plane_transition() {
    removal(1, async |world| {
        join_spare(world).await;
        remove(world, "worker-1");
        let message = blocked(world, "worker-1", "ClusterTransitioning").await;
        assert_mentions(&message, &["EvenControlPlaneCount"]);
        nothing_is_begun(world, "worker-1").await;
        remove(world, "cp-4");
        world.gone(MACHINE, "cp-4").await;
        world.gone(MACHINE, "worker-1").await;
    });
}

#[test]
fn removal_below_the_declared_count_waits_for_a_fourth_control_plane() {
    removal(0, async |world| {
        remove(world, "cp-3");
        assert_mentions(
            &blocked(world, "cp-3", "BelowDeclaredCount").await,
            &["2 of 3", "spec.controlPlane.count is 3"],
        );
        unlocked(world).await;
        assert_eq!(most_cordoned(world), 0);
        assert_unchanged(world);
        world.annotate(MACHINE, "cp-2", names::ALLOW_DELETE, "true");
        prints(world, "kubectl delete tm cp-2", 1, &["denied", "1 of 2"]).await;
        join_spare(world).await;
        world.gone(MACHINE, "cp-3").await;
        assert_eq!(members(world).await, ["cp-1", "cp-2", "cp-4"]);
    });
}

#[test]
fn deleting_the_last_worker_requires_override() {
    removal(1, async |world| {
        world.edit_cluster(json!({"schedulable": "false"}));
        world.annotate(MACHINE, "worker-1", names::ALLOW_DELETE, "true");
        let delete = "kubectl delete tm worker-1";
        prints(
            world,
            &format!("{delete} --context editor"),
            1,
            &["denied", "[rule: last-worker]"],
        )
        .await;
        world.types(delete).await;
        world.gone(MACHINE, "worker-1").await;
        let cluster = world.cluster();
        let mut overrides = items(&cluster["status"]["overrides"]).iter();
        assert!(overrides.any(|entry| entry["name"] == "worker-1" && entry["user"] == "admin"));
    });
}

#[test]
fn last_worker_removal_is_blocked_until_waived_with_override() {
    removal(1, async |world| {
        remove_blocked(world, "worker-1").await;
        world.edit_cluster(json!({"schedulable": "false"}));
        assert_mentions(
            &blocked(world, "worker-1", "LastWorker").await,
            &[names::ALLOW_LAST_WORKER],
        );
        nothing_is_begun(world, "worker-1").await;
        free(world, "worker-1");
        let waive = advised(world, "worker-1", "LastWorker").await;
        prints(
            world,
            &format!("{waive} --context editor"),
            1,
            &["denied", "override"],
        )
        .await;
        resolve(world, "worker-1", "LastWorker").await;
        world.gone(MACHINE, "worker-1").await;
    });
}

#[test]
fn three_simultaneous_replacements_run_in_sequence_and_leave_three_voters() {
    let six = |options: &mut SimOptions, _: &mut Settings| options.control_planes = 6;
    removal_with(0, six, async |world| {
        let old = ["cp-1", "cp-2", "cp-3"];
        for name in old {
            world.annotate(MACHINE, name, names::ALLOW_DELETE, "true");
        }
        let deletions = old.map(|name| format!("kubectl delete tm {name}"));
        futures::future::join_all(deletions.iter().map(|line| world.types(line))).await;
        for name in old {
            world.gone(MACHINE, name).await;
        }
        assert_eq!(members(world).await, ["cp-4", "cp-5", "cp-6"]);
        cluster_is(world, "Healthy", "True", "AllHealthy").await;

        // A fourth removal would leave two voters.
        remove(world, "cp-4");
        assert_mentions(
            &blocked(world, "cp-4", "BelowDeclaredCount").await,
            &["spec.controlPlane.count is 3"],
        );
        let wiped = world.calls("Reset");
        let expected = wiped.iter().flat_map(|name| {
            [
                format!("EtcdLeaveCluster of {name}"),
                format!("Reset of {name}"),
            ]
        });
        assert_eq!((wiped.len(), changes(world)), (3, expected.collect()));
    });
}
