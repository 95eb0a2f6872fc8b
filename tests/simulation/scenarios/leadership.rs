//! Leader election while the API server fails.

use std::time::Duration;

use http::Method;
use ichor_agent::election::LEASE;
use ichor_api::names::{AGENT_APP, AGENT_NAMESPACE};

use crate::api::RequestFault;
use crate::api::resources::MACHINE;
use crate::cases::procedures::remove;
use crate::clock;
use crate::scenarios::steps::{crash_agents, pods_of, with_workers};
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
