//! Leader election while the API server fails.

use std::time::Duration;

use http::Method;
use ichor_agent::election::LEASE;
use ichor_api::names;
use ichor_api::names::{AGENT_APP, AGENT_NAMESPACE};
use serde_json::json;

use super::configuration::fixture::stays;
use super::operations::until_complete;
use super::scenario_with;
use super::steps::{
    blocked, changes, cordoned, end_request_faults, fail_requests, free, holder, on_workers,
    protect, remove_blocked, voters,
};
use crate::api::resources;
use crate::api::resources::MACHINE;
use crate::api::{RequestFault, Stored};
use crate::cases::procedures::{Request, reboot, remove};
use crate::clock;
use crate::scenarios::steps::{crash_agents, pods_of, with_workers};
use crate::world::Topology::AllPurpose;
use crate::world::World;

async fn one_leads(world: &World) {
    let holds = || {
        let holder = world.leader();
        holder.is_some_and(|pod| world.agents.leaders() == [pod.uid()])
    };
    world.until(2, "only the Lease's holder leads", holds).await;
}

fn set_outage(world: &World, is_down: bool) {
    world.faults().is_api_down = is_down;
    world.refresh_api();
}

/// Checks that no agent leads during a fault, and that they resume afterward without a restart.
fn recovers_from(set_fault: impl Fn(&World, bool) + Send + Sync) {
    with_workers(async |world| {
        let pods = pods_of(world, AGENT_APP);
        assert_eq!(pods.len(), 2);
        one_leads(world).await;
        set_fault(world, true);
        let nobody_leads = || world.agents.leaders().is_empty();
        world.until(1, "the leader steps down", nobody_leads).await;
        assert!(!world.within(1, || !nobody_leads()).await);
        set_fault(world, false);
        one_leads(world).await;
        remove(world, "worker-1");
        world.gone(MACHINE, "worker-1").await;
        for pod in pods {
            assert!(world.agents.is_running(pod.uid()));
            assert_eq!(world.agents.starts(pod.uid()), 1);
        }
    });
}

#[test]
fn leader_steps_down_when_renewal_hangs_and_leadership_recovers() {
    recovers_from(|world, hangs| {
        world.api.intercept(move |request| {
            let is_election = request.uri().path().ends_with(&format!("/leases/{LEASE}"));
            (hangs && is_election && request.method() == Method::PATCH)
                .then_some(RequestFault::Delay(Duration::from_hours(1)))
        });
    });
}

#[test]
fn leadership_recovers_after_an_outage_longer_than_the_lease() {
    recovers_from(set_outage);
}

#[test]
fn removal_starts_within_a_minute_of_an_outage_during_startup() {
    with_workers(async |world| {
        let scale =
            format!("kubectl scale deployment {AGENT_APP} --replicas=1 -n {AGENT_NAMESPACE}");
        world.types(&scale).await;
        let is_alone = || pods_of(world, AGENT_APP).len() == 1;
        world.until(1, "one agent is left", is_alone).await;
        crash_agents(world);
        world.api.intercept(|request| {
            let lists = request.uri().path() == "/apis/ichor.maesh.dev/v1alpha1/talosmachines";
            lists.then_some(RequestFault::Status(500))
        });
        one_leads(world).await;
        // Longer than the leader election Lease.
        set_outage(world, true);
        clock::seconds(16).await;
        world.api.intercept(|_| None);
        set_outage(world, false);
        remove(world, "worker-1");
        let has_begun = || {
            !world
                .object(MACHINE, "worker-1")
                .unwrap()
                .condition("Removal")
                .is_null()
        };
        world.until(1, "the removal begins", has_begun).await;
        world.gone(MACHINE, "worker-1").await;
    });
}

#[test]
fn a_failed_handover_of_the_lock_is_retried() {
    on_workers(2, async |world| {
        protect(world, "worker-1").await;
        reboot(world, "reboot", "worker-1");
        cordoned(world, "worker-1", true).await;
        let (election, down) = (format!("/leases/{LEASE}"), RequestFault::Status(503));
        let is_handed_over = || holder(world).ends_with(ichor_lock::HANDED_OVER);
        let _ = fail_requests(world, &["/leases/"], down.clone(), usize::MAX);
        clock::seconds(25).await;
        assert!(!is_handed_over());
        let _ = fail_requests(world, &[&election], down, usize::MAX);
        world
            .until(1, "the lock is handed over", is_handed_over)
            .await;
        end_request_faults(world);
        free(world, "worker-1");
        until_complete(world, "reboot").await;
    });
}

#[test]
fn agent_can_regain_lost_leadership() {
    on_workers(2, async |world| {
        remove_blocked(world, "worker-1").await;
        let first = world.leader().unwrap();
        let second = pods_of(world, AGENT_APP)
            .into_iter()
            .find(|pod| pod.uid() != first.uid())
            .unwrap();
        let works = |pod: &Stored| {
            world.agents.leaders() == [pod.uid()] && holder(world).ends_with(pod.uid())
        };
        assert!(works(&first));

        let lease = world
            .api
            .get(resources::LEASE, names::AGENT_NAMESPACE, LEASE)
            .unwrap();
        world.api.patch(
            resources::LEASE,
            &lease,
            &json!({"spec": {"holderIdentity": second.uid()}}),
        );
        world
            .until(2, "the second agent takes over", || works(&second))
            .await;
        stays(world, "the second agent keeps the work", || works(&second)).await;

        world.agents.crash(second.uid());
        world
            .until(10, "the first agent takes over", || works(&first))
            .await;
        free(world, "worker-1");
        world.gone(MACHINE, "worker-1").await;
        assert_eq!(changes(world), ["Reset of worker-1"]);
        assert_eq!(world.agents.starts(first.uid()), 1);
    });
}

#[test]
fn concurrent_removals_by_two_leaders_keep_quorum() {
    scenario_with(
        AllPurpose,
        |options, _| options.control_planes = 5,
        async |world| {
            world.faults().skips_election = true;
            crash_agents(world);
            world
                .until(2, "both agents lead", || world.agents.leaders().len() == 2)
                .await;
            for name in ["cp-3", "cp-4", "cp-5"] {
                remove(world, name);
            }
            world
                .until(30, "two machines are removed", || {
                    world.api.list(MACHINE).len() == 3
                })
                .await;
            let last = world.api.list(MACHINE).pop().unwrap();
            blocked(world, last.name(), "BelowDeclaredCount").await;
            assert_eq!(voters(world), ["cp-1", "cp-2", last.name()]);
            assert_eq!(world.calls("EtcdLeaveCluster"), world.calls("Reset"));
            assert_eq!(world.calls("Reset").len(), 2);
            assert!(!world.journal().contains("the API is down"));
        },
    );
}

/// The API fails between an intent and its call. The other pod then leads, and the sender keeps running.
async fn change_leader_at(world: &World, phase: &str) -> Stored {
    let mut phases = world.phases.subscribe();
    while phases.recv().await.unwrap().name != phase {}
    set_outage(world, true);
    let sender = world.leader().unwrap();
    clock::minutes(3).await;
    let mut pods = pods_of(world, AGENT_APP);
    pods.retain(|pod| pod.uid() != sender.uid());
    let lease = world
        .api
        .get(resources::LEASE, AGENT_NAMESPACE, LEASE)
        .unwrap();
    world.api.patch(
        resources::LEASE,
        &lease,
        &json!({"spec": {"holderIdentity": pods[0].uid()}}),
    );
    set_outage(world, false);
    world
        .until(1, "the other pod leads", || {
            world.agents.leaders() == [pods[0].uid()]
        })
        .await;
    sender
}

#[test]
fn a_removal_does_not_wait_for_a_former_leader() {
    on_workers(2, async |world| {
        remove(world, "worker-1");
        let sender = change_leader_at(world, "intent-Reset").await;
        assert_eq!(changes(world), [""; 0]);
        world.gone(MACHINE, "worker-1").await;
        assert_eq!(changes(world), ["Reset of worker-1"]);
        assert_eq!(world.agents.starts(sender.uid()), 1);
    });
}

#[test]
fn an_installation_does_not_wait_for_a_former_leader() {
    super::scenario(AllPurpose, async |world| {
        Request::TalosUpgrade.make(world, "upgrade").await;
        change_leader_at(world, "intent-Install").await;
        world.settle().await;
    });
}

#[test]
fn a_late_handover_restarts_the_wait_for_the_call() {
    on_workers(2, async |world| {
        remove(world, "worker-1");
        let sender = change_leader_at(world, "intent-Reset").await;
        clock::minutes(2).await;
        let set_sender = |uid: &str| {
            world.edit(
                MACHINE,
                "worker-1",
                json!({"status": {"intent": {"instance": uid}}}),
            );
        };
        // As if the sender had been frozen until long after the deadline.
        set_sender(sender.uid());
        clock::minutes(15).await;
        set_sender(ichor_lock::HANDED_OVER);
        clock::minutes(5).await;
        assert_eq!(changes(world), [""; 0]);
        world.gone(MACHINE, "worker-1").await;
    });
}
