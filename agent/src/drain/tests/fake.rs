//! The Node and pods that the tests drain, and an API server whose evictions can be slow.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use http::{Method, Request, Response, header};
use ichor_fake_kubernetes::objects::object;
use ichor_fake_kubernetes::resources::{BUDGET, NODE, POD};
use ichor_fake_kubernetes::{Api, Failure, RequestFault, User};
use kube::Client;
use kube::client::Body;
use serde_json::{Value, json};
use tokio::time::sleep;

/// The delays of evictions, and the concurrency that they cause.
#[derive(Default)]
pub(super) struct Load {
    /// How long an eviction takes to write the status of a PodDisruptionBudget that all pods share.
    pub(super) status_write: Option<Duration>,
    status_version: u64,
    /// How long an admission webhook delays each eviction.
    pub(super) admission: Duration,
    in_flight: usize,
    pub(super) most_in_flight: usize,
}

pub(super) struct Fake {
    api: Api,
    load: Arc<Mutex<Load>>,
}

impl std::ops::Deref for Fake {
    type Target = Api;

    fn deref(&self) -> &Api {
        &self.api
    }
}

/// Checks what every test expects of the drain's requests.
impl Drop for Fake {
    fn drop(&mut self) {
        if std::thread::panicking() {
            return;
        }
        for request in self.requests().iter() {
            let (path, body) = (request.uri().path(), request.body());
            let query = request.uri().query().unwrap_or_default();
            let has_precondition = match request.method().as_str() {
                "PATCH" if !path.ends_with("/status") => {
                    body["metadata"]["resourceVersion"].is_string()
                }
                "DELETE" => body["preconditions"]["uid"].is_string(),
                "POST" if path.ends_with("/eviction") => {
                    body["deleteOptions"]["preconditions"]["uid"].is_string()
                }
                _ => true,
            };
            assert!(has_precondition, "{request:?}");
            if path == "/api/v1/pods" {
                assert!(query.contains("fieldSelector=spec.nodeName%3Dworker-1"));
                assert!(query.contains("limit=100") || query.contains("watch=true"));
            }
        }
    }
}

impl Fake {
    /// A schedulable Node `worker-1` with these pods.
    pub(super) fn with(pods: impl IntoIterator<Item = Value>) -> Self {
        ichor_clock::set_source(super::now);
        let node = json!({ "metadata": { "uid": "node-1" }, "spec": {} });
        let api = Api::with_objects(pods);
        api.put(object(NODE, "worker-1", node));
        Self {
            api,
            load: Arc::default(),
        }
    }

    pub(super) fn budgets(self, budgets: impl IntoIterator<Item = Value>) -> Self {
        for budget in budgets {
            self.put(budget);
        }
        self
    }

    /// Scripts the responses to the next evictions of pod `name`.
    pub(super) fn answer<const N: usize>(
        self,
        name: &str,
        answers: [impl Into<RequestFault>; N],
    ) -> Self {
        let path = format!("/{name}/eviction");
        let mut answers = VecDeque::from(answers.map(Into::into));
        self.intercept(move |request| {
            answers.pop_front_if(|_| request.uri().path().ends_with(&path))
        });
        self
    }

    /// The evictions of pod `name` never get a response.
    pub(super) fn hang(&self, name: &str) {
        self.fail(&format!("/{name}/eviction"), RequestFault::Hang);
    }

    pub(super) fn load(&self) -> MutexGuard<'_, Load> {
        self.load.lock().unwrap()
    }

    /// The pod names of the eviction requests, in order.
    pub(super) fn evicted(&self) -> Vec<String> {
        self.paths()
            .iter()
            .filter_map(|path| path.strip_suffix("/eviction"))
            .filter_map(|path| path.rsplit('/').next().map(str::to_owned))
            .collect()
    }

    /// How many requests had this method and path.
    pub(super) fn count(&self, method: &Method, path: &str) -> usize {
        self.requests()
            .iter()
            .filter(|r| r.method() == method && r.uri().path() == path)
            .count()
    }

    /// A client with the agent's permissions. Like the agent's, it does not retry evictions.
    pub(super) fn client(&self) -> Client {
        let (client, load) = (self.client_of(User::Agent, || true), self.load.clone());
        // As on a real server, a request continues after its client has given up.
        let service = tower::service_fn(move |request| {
            let task = tokio::spawn(send(client.clone(), load.clone(), request));
            async { task.await.unwrap() }
        });
        Client::new(service, "default")
    }
}

async fn send(
    client: Client,
    load: Arc<Mutex<Load>>,
    request: Request<Body>,
) -> kube::Result<Response<Body>> {
    {
        let mut load = load.lock().unwrap();
        load.in_flight += 1;
        load.most_in_flight = load.most_in_flight.max(load.in_flight);
    }
    // Lets all pending requests arrive before any gets a response.
    for _ in 0..20 {
        tokio::task::yield_now().await;
    }
    let is_admitted = !request.uri().path().ends_with("/eviction") || admit(&load).await;
    load.lock().unwrap().in_flight -= 1;
    if !is_admitted {
        let conflict = kube::core::Status::failure("the object has been modified", "Conflict");
        return Err(kube::Error::Api(conflict.with_code(409).boxed()));
    }
    let mut response = client.send(request).await?;
    if response.status() == 429 {
        response
            .headers_mut()
            .insert(header::RETRY_AFTER, 1000.into());
    }
    Ok(response)
}

/// Like the API server, tries an eviction's write 20 times. Returns false if all conflict.
async fn admit(load: &Mutex<Load>) -> bool {
    let load = || load.lock().unwrap();
    let admission = load().admission;
    if !admission.is_zero() {
        sleep(admission).await;
    }
    let Some(time) = load().status_write else {
        return true;
    };
    for _ in 0..20 {
        let read = load().status_version;
        sleep(time).await;
        if load().status_version == read {
            load().status_version += 1;
            return true;
        }
        sleep(Duration::from_millis(500)).await;
    }
    false
}

/// A refusal by a PodDisruptionBudget, whose cause is "The disruption budget `what`".
pub(super) fn budget_refusal(what: &str) -> Failure {
    let message = "Cannot evict pod as it would violate the pod's disruption budget.";
    Failure::new(429, "TooManyRequests", message)
        .caused_by("DisruptionBudget", &format!("The disruption budget {what}"))
}

/// A ready pod of a StatefulSet on `worker-1`, with label `app`.
pub(super) fn pod(name: &str, app: &str) -> Value {
    let owner = json!({ "apiVersion": "apps/v1", "kind": "StatefulSet", "name": app, "uid": app, "controller": true });
    let fields = json!({
        "metadata": { "labels": { "app": app }, "ownerReferences": [owner] },
        "spec": { "nodeName": "worker-1", "containers": [], "terminationGracePeriodSeconds": 0 },
        "status": { "phase": "Running", "conditions": [{ "type": "Ready", "status": "True" }] },
    });
    object(POD, name, fields)
}

/// `pod` with one value set, by JSON pointer.
pub(super) fn set(mut pod: Value, pointer: &str, value: Value) -> Value {
    let (parent, key) = pointer.rsplit_once('/').unwrap();
    pod.pointer_mut(parent).unwrap()[key] = value;
    pod
}

/// A terminating pod whose grace period ends at 12:10.
pub(super) fn terminating(mut pod: Value, grace: i64) -> Value {
    pod["metadata"]["deletionTimestamp"] = json!("2026-06-01T12:10:00Z");
    set(pod, "/metadata/deletionGracePeriodSeconds", json!(grace))
}

/// A PodDisruptionBudget for the pods labeled `app`, with the given status.
pub(super) fn budget(name: &str, app: &str, allowed: i32, current: i32, desired: i32) -> Value {
    let fields = json!({
        "metadata": { "generation": 1 },
        "spec": { "selector": { "matchLabels": { "app": app } } },
        "status": {
            "disruptionsAllowed": allowed, "currentHealthy": current, "desiredHealthy": desired,
            "expectedPods": current + 1, "observedGeneration": 1,
        },
    });
    object(BUDGET, name, fields)
}
