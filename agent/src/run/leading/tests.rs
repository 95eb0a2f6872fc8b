//! Tests leadership changes against a fake API server, with production timeouts on a paused clock.

use std::sync::Mutex;

use ichor_fake_kubernetes::objects::{machine, patched};
use ichor_fake_kubernetes::resources::LEASE;
use ichor_fake_kubernetes::{Api, Failure, RequestFault};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::*;
use crate::runtime::election;
use crate::runtime::testing::{offline, replica};

/// The list of the TalosMachines of all namespaces.
const MACHINES: &str = "v1alpha1/talosmachines";

/// A server with two machines, one of which the agent cannot parse.
fn server() -> Api {
    let unreadable = json!({"spec": {"address": ["an", "older", "release"]}});
    let api = Api::with_objects([
        patched(machine("unreadable", "worker", 2), unreadable),
        machine("worker-1", "worker", 1),
    ]);
    // A reconcile ends at its first read.
    api.intercept(|request| {
        let (_, name) = request.uri().path().split_once("/talosmachines/")?;
        Some(Failure::not_found(name).into())
    });
    api
}

/// A field in the spec of the election's Lease.
fn lease(api: &Api, field: &str) -> Value {
    let lease = api.get(LEASE, "ichor-system", election::LEASE);
    lease.unwrap()["spec"][field].clone()
}

fn term() -> (Context, Holders) {
    let ctx = offline();
    let holders = Holders::new(&ctx);
    (ctx, holders)
}

/// Leads while the initial list hangs. After `story`, expects a reconcile within a minute.
async fn lead_after_a_hung_list(story: impl AsyncFnOnce(&Api)) {
    let api = server();
    api.fail(MACHINES, RequestFault::Hang);
    let (replica, stop) = (replica(api.client()), CancellationToken::new());
    let (ended, ()) = tokio::join!(lead(&replica, true, &stop), async {
        story(&api).await;
        api.heal();
        let begun = Instant::now();
        while !api.paths().iter().any(|path| path.ends_with("/worker-1")) {
            assert!(begun.elapsed().as_secs() < 60, "it leads and does nothing");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        stop.cancel();
    });
    ended.unwrap();
}

#[tokio::test(start_paused = true)]
async fn reconciling_starts_within_a_minute_of_a_startup_outage() {
    lead_after_a_hung_list(async |api| {
        tokio::time::sleep(Duration::from_secs(5)).await;
        api.fail("/leases", RequestFault::Status(503));
        tokio::time::sleep(Duration::from_secs(16)).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn leader_steps_down_if_the_initial_lists_time_out() {
    lead_after_a_hung_list(async |api| {
        tokio::time::sleep(Duration::from_secs(50)).await;
        assert_eq!(lease(api, "holderIdentity"), "agent");
        tokio::time::sleep(Duration::from_secs(15)).await;
        assert_eq!(lease(api, "holderIdentity"), Value::Null);
    })
    .await;
}

/// A runtime that never polls its tasks, as if all its threads were busy.
fn blocked_runtime() -> tokio::runtime::Runtime {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.build().unwrap()
}

#[tokio::test(start_paused = true)]
async fn leader_with_blocked_controllers_renews_for_a_minute_and_then_exits() {
    let (server, blocked) = (server(), blocked_runtime());
    let mut replica = replica(server.client());
    replica.controllers = blocked.handle().clone();
    replica.client = {
        let _entered = blocked.enter();
        server.client()
    };
    let stop = CancellationToken::new();
    let is_renewed_after = async |seconds| {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        let before = lease(&server, "renewTime");
        tokio::time::sleep(Duration::from_secs(6)).await;
        lease(&server, "renewTime") != before
    };
    let (ended, renewed) = tokio::join!(
        timeout(Duration::from_mins(2), lead(&replica, true, &stop)),
        async { [is_renewed_after(51).await, is_renewed_after(6).await] }
    );
    blocked.shutdown_background();
    assert_eq!(renewed, [true, false]);
    assert!(matches!(ended, Ok(Err(RunError::Stuck(_)))), "{ended:?}");
}

#[tokio::test(start_paused = true)]
async fn leader_resigns_if_its_controllers_die() {
    let (server, blocked) = (server(), blocked_runtime());
    let mut replica = replica(server.client());
    replica.controllers = blocked.handle().clone();
    let stop = CancellationToken::new();
    let holder = async || {
        tokio::time::sleep(Duration::from_secs(1)).await;
        lease(&server, "holderIdentity")
    };
    let (ended, holders) = tokio::join!(lead(&replica, true, &stop), async {
        let _stop = stop.clone().drop_guard();
        let before = holder().await;
        blocked.shutdown_background();
        [before, holder().await]
    });
    ended.unwrap();
    assert_eq!(holders, [json!("agent"), Value::Null]);
}

#[tokio::test(start_paused = true)]
async fn idle_controllers_keep_their_heartbeat() {
    let heartbeat = Heartbeat::default();
    tokio::select! {
        () = heartbeat.clone().during(tokio::time::sleep(heartbeat::LIMIT * 10)) => {}
        () = heartbeat.stopped() => panic!("the heartbeat stopped"),
    }
}

/// Ends a term that runs `work`. Returns whether that succeeded, and the seconds of leadership
/// held.
async fn ended(
    (ctx, holders): &(Context, Holders),
    work: impl Future<Output = ()> + Send + 'static,
) -> (bool, u64) {
    let (begun, held) = (Instant::now(), Mutex::new(Duration::ZERO));
    let mut work = AbortOnDropHandle::new(tokio::spawn(work));
    let result = end(ctx, holders, &mut work, async || {
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            *held.lock().unwrap() = begun.elapsed();
        }
    });
    let result = result.await;
    let held = held.lock().unwrap().as_secs();
    (result.is_ok(), held)
}

#[tokio::test(start_paused = true)]
async fn ending_term_holds_leadership_only_for_calls_in_flight() {
    let for_ever = std::future::pending;
    assert_eq!(ended(&term(), async {}).await, (true, 0));
    assert_eq!(ended(&term(), for_ever()).await, (true, 0));

    let term = term();
    let call = term.0.calls.token();
    let pass = async {
        tokio::time::sleep(Duration::from_secs(100)).await;
        drop(call);
    };
    assert_eq!(ended(&term, pass).await, (true, 100));
}

#[tokio::test(start_paused = true)]
async fn stuck_term_is_a_fatal_error() {
    let calling = term();
    let _never_answered = calling.0.calls.token();
    assert!(!ended(&calling, async {}).await.0);

    let term = term();
    let removal = term.1.machines.get("machine");
    let _cannot_be_cut_off = removal.lock.lock().await;
    assert!(!ended(&term, async {}).await.0);
}

#[tokio::test]
async fn panic_in_a_reconcile_becomes_an_error() {
    let panics = async { panic!("a fault") };
    let ended = controllers::pass(crate::runtime::testing::offline().into(), panics).await;
    assert!(matches!(ended, Err(crate::error::PassError::Panicked)));
}
