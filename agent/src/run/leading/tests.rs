//! Tests leadership changes against a fake API server, with production timeouts on a paused clock.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use clap::Parser;
use http::{Method, Request, Response, StatusCode};
use kube::client::Body;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::*;
use crate::run::RunArgs;
use crate::run::{Args, Command};
use ichor_lock::Clock;
use kube::Client;
use std::sync::Arc;

/// How the API server responds to list requests for TalosMachines.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Lists {
    Answered,
    Refused,
    NeverAnswered,
}

struct ApiServer {
    lists: Mutex<Lists>,
    leases: Mutex<bool>,
    lease: Mutex<Value>,
    machines: Value,
    /// The machines for which a reconcile has started.
    worked_on: Mutex<BTreeSet<String>>,
    started: Instant,
}

fn lock<T>(value: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    value.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Clock for ApiServer {
    fn now(&self) -> Duration {
        self.started.elapsed()
    }
}

fn machine(name: &str, address: &Value) -> Value {
    json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosMachine",
        "metadata": {"name": name, "namespace": "default", "uid": name, "resourceVersion": "1"},
        "spec": {"clusterRef": {"name": "demo"}, "role": "worker", "address": address, "approved": true},
    })
}

fn arguments() -> RunArgs {
    let args = Args::try_parse_from(["ichor-agent", "run", "--pod-uid=this"]).unwrap();
    let Command::Run(args) = args.command else {
        panic!("another command")
    };
    *args
}

impl ApiServer {
    fn new(lists: Lists) -> Arc<Self> {
        Arc::new(Self {
            lists: Mutex::new(lists),
            leases: Mutex::new(true),
            lease: Mutex::default(),
            machines: json!([
                machine("unreadable", &json!(["an", "older", "release"])),
                machine("worker-1", &json!("10.0.0.1")),
            ]),
            worked_on: Mutex::default(),
            started: Instant::now(),
        })
    }

    async fn answer(&self, request: Request<Body>) -> (StatusCode, Value) {
        let (parts, body) = request.into_parts();
        let path = parts.uri.path().to_owned();
        let ok = |value| (StatusCode::OK, value);
        let status = |code: StatusCode| {
            let status = json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "message": "no", "code": code.as_u16()});
            (code, status)
        };
        if path.ends_with(election::LEASE) || parts.method == Method::POST {
            if !*lock(&self.leases) {
                return status(StatusCode::SERVICE_UNAVAILABLE);
            }
            if parts.method != Method::GET {
                let bytes = body.collect_bytes().await.unwrap_or_default();
                let mut lease: Value = serde_json::from_slice(&bytes).unwrap_or_default();
                lease["metadata"]["name"] = json!(election::LEASE);
                *lock(&self.lease) = lease;
            }
            let lease = lock(&self.lease).clone();
            return if lease.is_null() {
                status(StatusCode::NOT_FOUND)
            } else {
                ok(lease)
            };
        }
        if parts.uri.query().is_some_and(|q| q.contains("watch=true")) {
            return std::future::pending().await;
        }
        if let Some((_, name)) = path.split_once("/default/talosmachines/") {
            lock(&self.worked_on).insert(name.to_owned());
            return status(StatusCode::NOT_FOUND);
        }
        let lists = *lock(&self.lists);
        let items = match lists {
            _ if !path.ends_with("/talosmachines") => json!([]),
            Lists::Answered => self.machines.clone(),
            Lists::Refused => return status(StatusCode::INTERNAL_SERVER_ERROR),
            Lists::NeverAnswered => return std::future::pending().await,
        };
        ok(
            json!({"kind": "List", "apiVersion": "v1", "metadata": {"resourceVersion": "1"}, "items": items}),
        )
    }

    fn client(self: &Arc<Self>) -> Client {
        let server = Arc::clone(self);
        let service = tower::service_fn(move |request| {
            let server = Arc::clone(&server);
            async move {
                let (code, value) = server.answer(request).await;
                let mut response = Response::new(Body::from(value.to_string().into_bytes()));
                *response.status_mut() = code;
                Ok::<_, std::convert::Infallible>(response)
            }
        });
        Client::new(service, "default")
    }

    fn replica(self: &Arc<Self>) -> Replica {
        let args = arguments();
        Replica {
            instance: args.instance,
            settings: args.settings,
            client: self.client(),
            election_client: self.client(),
            controllers: tokio::runtime::Handle::current(),
            api: Arc::new(kube::Config::new(http::Uri::default())),
            connect: Arc::new(ichor_k8s::connect::client),
            network: ichor_talos::Network::default(),
            open_tcp: crate::runtime::replica::open_tcp(),
            ask_udp: crate::runtime::replica::ask_udp(),
            open_bucket: Arc::new(ichor_backup::store::Store::new),
            clock: self.clone(),
            metrics: Arc::default(),
            started_at: crate::runtime::time::now(),
        }
    }

    fn term(self: &Arc<Self>) -> (Context, Holders) {
        let (ctx, _) = Context::new(self.replica());
        let holders = Holders::new(&ctx);
        (ctx, holders)
    }

    /// Leads until `story` finishes, then stops.
    async fn lead(self: &Arc<Self>, story: impl Future<Output = ()>) -> Result<(), RunError> {
        let (replica, stop) = (self.replica(), CancellationToken::new());
        let lead = lead(&replica, true, &stop);
        let story = async {
            story.await;
            stop.cancel();
        };
        tokio::join!(lead, story).0
    }

    async fn works_on_a_machine_within(&self, limit: Duration) {
        let begun = Instant::now();
        while !lock(&self.worked_on).contains("worker-1") {
            assert!(begun.elapsed() < limit, "it leads and does nothing");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn reconciling_starts_within_a_minute_of_a_startup_outage() {
    for lists in [Lists::Refused, Lists::NeverAnswered] {
        let server = ApiServer::new(lists);
        let ended = server.lead(async {
            tokio::time::sleep(Duration::from_secs(5)).await;
            *lock(&server.leases) = false;
            tokio::time::sleep(Duration::from_secs(16)).await;
            *lock(&server.leases) = true;
            *lock(&server.lists) = Lists::Answered;
            server
                .works_on_a_machine_within(Duration::from_secs(60))
                .await;
        });
        ended.await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn leader_steps_down_if_the_initial_lists_time_out() {
    let server = ApiServer::new(Lists::NeverAnswered);
    let ended = server.lead(async {
        tokio::time::sleep(Duration::from_secs(50)).await;
        assert_eq!(lock(&server.lease)["spec"]["holderIdentity"], "this");
        tokio::time::sleep(Duration::from_secs(15)).await;
        assert_eq!(lock(&server.lease)["spec"]["holderIdentity"], Value::Null);
        *lock(&server.lists) = Lists::Answered;
        server
            .works_on_a_machine_within(Duration::from_secs(60))
            .await;
    });
    ended.await.unwrap();
}

/// A runtime that never polls its tasks, as if all its threads were busy.
fn blocked_runtime() -> tokio::runtime::Runtime {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.build().unwrap()
}

#[tokio::test(start_paused = true)]
async fn leader_with_blocked_controllers_renews_for_a_minute_and_then_exits() {
    let (server, blocked) = (ApiServer::new(Lists::Answered), blocked_runtime());
    let mut replica = server.replica();
    replica.controllers = blocked.handle().clone();
    replica.client = {
        let _entered = blocked.enter();
        server.client()
    };
    let stop = CancellationToken::new();
    let is_renewed_after = async |seconds| {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        if let Some(spec) = lock(&server.lease).get_mut("spec") {
            spec["renewTime"] = Value::Null;
        }
        tokio::time::sleep(Duration::from_secs(6)).await;
        lock(&server.lease)["spec"]["renewTime"].is_string()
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
    let (server, blocked) = (ApiServer::new(Lists::Answered), blocked_runtime());
    let mut replica = server.replica();
    replica.controllers = blocked.handle().clone();
    let stop = CancellationToken::new();
    let holder = async || {
        tokio::time::sleep(Duration::from_secs(1)).await;
        lock(&server.lease)["spec"]["holderIdentity"].clone()
    };
    let (ended, holders) = tokio::join!(lead(&replica, true, &stop), async {
        let _stop = stop.clone().drop_guard();
        let before = holder().await;
        blocked.shutdown_background();
        [before, holder().await]
    });
    ended.unwrap();
    assert_eq!(holders, [json!("this"), Value::Null]);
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
            *lock(&held) = begun.elapsed();
        }
    });
    let result = result.await;
    let held = lock(&held).as_secs();
    (result.is_ok(), held)
}

#[tokio::test(start_paused = true)]
async fn ending_term_holds_leadership_only_for_calls_in_flight() {
    let server = ApiServer::new(Lists::Answered);
    let for_ever = std::future::pending;
    let term = server.term();
    assert_eq!(ended(&term, async {}).await, (true, 0));
    assert_eq!(ended(&server.term(), for_ever()).await, (true, 0));

    let term = server.term();
    let call = term.0.calls.token();
    let pass = async {
        tokio::time::sleep(Duration::from_secs(100)).await;
        drop(call);
    };
    assert_eq!(ended(&term, pass).await, (true, 100));
}

#[tokio::test(start_paused = true)]
async fn stuck_term_is_a_fatal_error() {
    let server = ApiServer::new(Lists::Answered);
    let term = server.term();
    let _never_answered = term.0.calls.token();
    assert!(!ended(&term, async {}).await.0);

    let term = server.term();
    let removal = term.1.machines.get("machine");
    let _cannot_be_cut_off = removal.lock.lock().await;
    assert!(!ended(&term, async {}).await.0);
}

#[tokio::test]
async fn panic_in_a_reconcile_becomes_an_error() {
    let panics = async { panic!("a fault") };
    let ended = controllers::pass(panics).await;
    assert!(matches!(ended, Err(crate::error::PassError::Panicked)));
}
