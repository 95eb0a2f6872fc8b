//! The advice for control planes and etcd.

use std::time::Duration;

use ichor_api::names;
use ichor_fake_talos::Fault;
use serde_json::json;

use super::{advised, cleared, explained, resolve};
use crate::api::resources::{MACHINE, ROLE, ROLE_BINDING};
use crate::api::text;
use crate::cases::procedures::remove;
use crate::clock;
use crate::scenarios::steps::{
    adopt_spare, blocked, condition, configure_spare, crash_agents, free, identity, protect, ready,
    remove_blocked, talosctl, with_workers, without_workers,
};
use crate::world::Invariant;

const GOING: &str = "cp-3";

#[test]
fn why_leads_through_the_replacement_of_a_control_plane() {
    with_workers(async |world| {
        world.declare("cp-4", false);
        remove_blocked(world, "worker-1").await;
        protect(world, GOING).await;
        remove(world, GOING);
        assert_eq!(
            advised(world, GOING, "BelowDeclaredCount").await,
            advised(world, "cp-4", "NotApproved").await
        );
        world.edit(MACHINE, "cp-4", json!({"spec": {"approved": true}}));
        world.machine("cp-4").hold_learner(true);
        tokio::join!(resolve(world, "cp-4", "Maintenance"), async {
            // A joining control plane takes priority over the worker's blocked drain.
            explained(world, "worker-1", "ClusterTransitioning").await;
            explained(world, GOING, "LearnerPresent").await;
            world.machine("cp-4").hold_learner(false);
        });
        blocked(world, GOING, "DrainFailed").await;
        explained(world, "worker-1", "ClusterTransitioning").await;

        // Two machines claim one member.
        let id = identity(world, "cp-2")["etcdMemberID"].take();
        world.annotate(MACHINE, "cp-1", names::ETCD_MEMBER_ID, id);
        explained(world, "demo", "UnknownMember").await;
        resolve(world, GOING, "QuorumWouldBreak").await;
        cleared(world, "demo", "UnknownMember").await;

        let mut members = world.sim.etcd_members().await.unwrap();
        members.retain(|member| member.name != "cp-1");
        world.machine("cp-2").lie_member_list(Some(members));
        for name in [GOING, "demo"] {
            explained(world, name, "EtcdUnreachable").await;
        }
        world.machine("cp-2").lie_member_list(None);
        cleared(world, "demo", "EtcdUnreachable").await;

        free(world, GOING);
        world.gone(MACHINE, GOING).await;
        cleared(world, "worker-1", "ClusterTransitioning").await;
    });
}

#[test]
fn why_reinstalls_an_unhealthy_member_although_its_calls_fail_at_first() {
    without_workers(async |world| {
        adopt_spare(world).await;
        remove_blocked(world, GOING).await;
        let (sick, before) = (world.machine("cp-2"), identity(world, "cp-2"));
        let fail_member_removal = |fault| {
            for peer in ["cp-1", GOING, "cp-4"] {
                world.machine(peer).fault("EtcdRemoveMemberByID", fault);
            }
        };
        sick.etcd_stop();
        fail_member_removal(Fault::UnhealthyCluster);
        ready(world, "cp-2", "False", "EtcdUnhealthy").await;
        explained(world, "demo", "EtcdUnhealthy").await;
        tokio::join!(resolve(world, GOING, "EtcdUnhealthy"), async {
            blocked(world, "cp-2", "LeaveFailed").await;
            explained(world, "cp-2", "LeaveFailed").await;
            fail_member_removal(Fault::ActLate(Duration::from_mins(5)));
            let attempts = || world.calls("EtcdRemoveMemberByID").len();
            let refused = attempts();
            world
                .until(5, "the call is repeated", || attempts() > refused)
                .await;
            crash_agents(world);
            explained(world, "cp-2", "OutcomeUnknown").await;
            // A refused reset is repeated within seconds.
            let refuse_resets = async {
                loop {
                    sick.fault("Reset", Fault::UnhealthyCluster);
                    world.on_fault("cp-2");
                    clock::seconds(1).await;
                }
            };
            tokio::select! {
                biased;
                () = refuse_resets => {}
                _ = explained(world, "cp-2", "ResetFailed") => {}
            }
            sick.clear_faults();
            world.on_fault("cp-2");
            let is_wiped = || !sick.now().configured;
            world.until(10, "cp-2 is wiped", is_wiped).await;
            sick.etcd_start();
        });
        condition(world, MACHINE, "cp-2", ["Joined", "True", "Member"], "").await;
        assert_ne!(
            text(&identity(world, "cp-2")["etcdMemberID"]),
            before["etcdMemberID"]
        );
        cleared(world, "demo", "EtcdUnhealthy").await;
        blocked(world, GOING, "DrainFailed").await;
    });
}

#[test]
fn why_resolves_members_that_left_etcd_manually() {
    without_workers(async |world| {
        remove(world, GOING);
        for name in ["cp-1", "cp-2"] {
            talosctl(world, name, "etcd leave").await;
            condition(world, MACHINE, name, ["Joined", "False", "MemberGone"], "").await;
        }
        world.excuse(Invariant::Quorum);
        // Each machine reboots and rejoins.
        explained(world, "cp-1", "EtcdUnhealthy").await;
        resolve(world, GOING, "LastControlPlane").await;
        cleared(world, "cp-1", "EtcdUnhealthy").await;
        resolve(world, GOING, "QuorumWouldBreak").await;

        // The fourth control plane has no TalosMachine yet.
        configure_spare(world).await;
        world.api.serve(ROLE);
        world.api.serve(ROLE_BINDING);
        assert_eq!(
            resolve(world, GOING, "UnknownMember").await,
            "kubectl ichor init --apply"
        );
        world.gone(MACHINE, GOING).await;
    });
}
