//! Tests the advice for control planes and etcd.

use ichor_api::conditions::{
    BlockedReason as Removal, ClusterReason as Cluster, JOINED, MachineReadyReason as Machine,
};
use ichor_api::{ConditionStatus, names};
use ichor_bed::bed::objects::CLUSTER;
use ichor_bed::sim::Fault;
use ichor_test_env::leave_by_hand;
use kube::api::DeleteParams;
use serde_json::json;

use super::{Act, Why, command, play};

#[test]
fn why_resolves_control_plane_and_etcd_blocks() {
    play(Act::Etcd, async |play| {
        let (env, spare) = (play.env, play.env.spare.as_str());
        let [going, sick, other] = env.voters.each_ref().map(String::as_str);
        play.delete_blocked("worker-1").await;
        env.blocked_pod(going).await;
        env.delete(going).await;

        // The removal needs a fourth control plane, and the spare is available.
        let count = Why::Removal(Removal::BelowDeclaredCount);
        let said = play.told(going, count).await;
        let pending = Why::Machine(Machine::NotApproved);
        assert_eq!(command(&said), command(&play.told(spare, pending).await));
        let approved = json!({"spec": {"approved": true}});
        env.patch(spare, approved).await;
        play.ended(spare, pending).await;
        let learner = Why::Removal(Removal::LearnerPresent);
        let transition = Why::Removal(Removal::ClusterTransitioning);
        env.machine_of(spare).hold_learner(true);
        tokio::join!(play.fix(spare, Why::Machine(Machine::Maintenance)), async {
            // A joining control plane takes priority over the worker's blocked drain.
            play.told("worker-1", transition).await;
            play.told(going, learner).await;
            env.machine_of(spare).hold_learner(false);
        });
        play.ended(going, count).await;
        play.ended(going, learner).await;

        play.told("worker-1", transition).await;
        env.stands(going, "DrainFailed").await;

        let id = env.machine(sick).await.identity().etcd_member_id;
        env.annotate(other, names::ETCD_MEMBER_ID, id.as_deref())
            .await;
        let unknown = Why::Cluster(Cluster::UnknownMember);
        play.told(CLUSTER, unknown).await;
        play.fix(going, Why::Removal(Removal::QuorumWouldBreak))
            .await;
        play.ended(CLUSTER, unknown).await;

        let mut members = env.bed.etcd_members().await.unwrap();
        members.retain(|member| member.name != other);
        let unreachable = [
            (going, Why::Removal(Removal::EtcdUnreachable)),
            (CLUSTER, Why::Cluster(Cluster::EtcdUnreachable)),
        ];
        env.machine_of(sick).lie_member_list(Some(members));
        for (name, why) in unreachable {
            play.told(name, why).await;
        }
        env.machine_of(sick).lie_member_list(None);
        for (name, why) in unreachable {
            play.ended(name, why).await;
        }

        let lost = [
            (going, Why::Removal(Removal::QuorumLost)),
            (CLUSTER, Why::Cluster(Cluster::QuorumLost)),
        ];
        for name in [sick, other] {
            env.machine_of(name).etcd_stop();
        }
        for (name, why) in lost {
            let said = play.told(name, why).await;
            assert!(said.contains("snapshot"), "{said}");
        }
        env.machine_of(other).etcd_start();
        for (name, why) in lost {
            play.ended(name, why).await;
        }

        // The unhealthy machine is reinstalled first, and its rejected calls are retried.
        let survivors = [going, other, spare].map(|name| env.machine_of(name));
        for node in survivors {
            node.fault("EtcdRemoveMemberByID", Fault::UnhealthyCluster);
        }
        env.machine_of(sick).fault("Reset", Fault::UnhealthyCluster);
        let unhealthy = Why::Cluster(Cluster::EtcdUnhealthy);
        play.told(CLUSTER, unhealthy).await;
        let waits = Why::Removal(Removal::EtcdUnhealthy);
        let replace = command(&play.told(going, waits).await);
        let refusals = async {
            let refused = Why::Removal(Removal::LeaveFailed);
            play.told(sick, refused).await;
            let late = Fault::ActLate(std::time::Duration::from_secs(20));
            for node in survivors {
                node.fault("EtcdRemoveMemberByID", late);
            }
            play.ended(sick, refused).await;
            for reason in [Removal::OutcomeUnknown, Removal::ResetFailed] {
                play.told(sick, Why::Removal(reason)).await;
                play.ended(sick, Why::Removal(reason)).await;
            }
            let wiped = async || {
                let is_configured = env.machine_of(sick).now().configured;
                (!is_configured).then_some(()).ok_or_else(String::new)
            };
            env.wait("the wipe", wiped).await;
            env.machine_of(sick).etcd_start();
        };
        tokio::join!(play.run(&replace, "false"), refusals);
        env.until_condition(sick, JOINED, ConditionStatus::True, "Member")
            .await;
        assert_ne!(env.machine(sick).await.identity().etcd_member_id, id);
        play.ended(going, waits).await;
        play.ended(CLUSTER, unhealthy).await;

        env.stands(going, "DrainFailed").await;
        let budget = format!("budget-{going}");
        env.budgets()
            .delete(&budget, &DeleteParams::default())
            .await
            .unwrap();
        env.gone(going).await;
        play.ended("worker-1", transition).await;
    });
}

#[test]
fn why_resolves_members_removed_from_etcd_manually() {
    play(Act::Shrunk, async |play| {
        let env = play.env;
        let [going, one, two] = env.voters.each_ref().map(String::as_str);
        env.unmanage(&env.spare).await;
        env.delete(going).await;
        for name in [one, two] {
            // Retry, because the leave fails during an etcd election.
            let leave = async || {
                let left = leave_by_hand(env.bed, name).await;
                left.map_err(|refused| refused.to_string())
            };
            env.wait("etcd to let it go", leave).await;
            let status = ConditionStatus::False;
            env.until_condition(name, JOINED, status, "MemberGone")
                .await;
        }
        let leads = async || {
            let cluster = env.clusters().get(CLUSTER).await.unwrap();
            let etcd = cluster.status.and_then(|status| status.etcd);
            let leader = etcd.and_then(|etcd| etcd.leader);
            leader.map(drop).ok_or_else(String::new)
        };
        env.wait("the agent to see a leader", leads).await;
        // Each machine reboots and rejoins.
        let out = Why::Machine(Machine::EtcdUnhealthy);
        play.told(one, out).await;
        let last = Why::Removal(Removal::LastControlPlane);
        play.fix(going, last).await;
        play.ended(one, out).await;
        let few = Why::Removal(Removal::QuorumWouldBreak);
        play.fix(going, few).await;

        // A fourth control plane that has no TalosMachine yet.
        let node = env.machine_of(going);
        node.fault("Reset", Fault::UnhealthyCluster);
        env.join(&env.spare).await;
        // `init` creates TalosMachines only for existing Nodes.
        let kubelets = env.bed.kubelets();
        let registered = kubelets.wait_ready(&env.spare, "True", env.patience);
        registered.await.unwrap();

        // The machine reboots between its leave and its reset, and etcd does not start yet.
        let rejoining = Why::Removal(Removal::Rejoining);
        let reboots = async {
            env.stands(going, "ResetFailed").await;
            node.etcd_stop();
            node.power_cycle().await;
            play.told(going, rejoining).await;
        };
        let unknown = Why::Removal(Removal::UnknownMember);
        let (declared, ()) = tokio::join!(play.fix(going, unknown), reboots);
        assert_eq!(declared, "kubectl ichor init --apply");
        node.etcd_start();
        play.ended(going, rejoining).await;
        env.gone(going).await;
    });
}
