//! Sends the same requests to the in-memory API and to a real kube-apiserver.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails there")]

use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _};
use ichor_bed::assets::ControlPlanePrograms;
use ichor_bed::controlplane::{ControlPlane, ControlPlaneOptions};
use ichor_bed::process::Supervisor;
use ichor_fake_kubernetes::{Api, items, text};
use kube::Client;
use kube::api::{DynamicObject, WatchEvent};
use serde_json::{Value, json};

const BUDGETS: &str = "/apis/policy/v1/namespaces/default/poddisruptionbudgets";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/default/leases";
const PODS: &str = "/api/v1/namespaces/default/pods";
const MERGE: &str = "PATCH merge-patch+json";

/// Records the parts of each response that the agent depends on.
struct Script {
    client: Client,
    record: Vec<String>,
}

impl Script {
    async fn send(&mut self, method: &str, path: &str, body: Value) -> Value {
        let (verb, media) = method.split_once(' ').unwrap_or((method, "json"));
        let body = if body.is_null() {
            Vec::new()
        } else {
            body.to_string().into_bytes()
        };
        let request = http::Request::builder().method(verb).uri(path);
        let request = request.header("content-type", format!("application/{media}"));
        let response = self
            .client
            .request::<Value>(request.body(body).unwrap())
            .await;
        let summary = match &response {
            Err(kube::Error::Api(status)) => {
                let is_budget = status
                    .details
                    .iter()
                    .flat_map(|d| &d.causes)
                    .any(|c| c.reason == "DisruptionBudget");
                json!([status.code, status.reason, is_budget])
            }
            Err(error) => panic!("{method} {path}: {error}"),
            // The real server responds to a deletion with either the object or a Status.
            Ok(_) if verb == "DELETE" || path.ends_with("eviction") => json!("ok"),
            Ok(list) if list.get("items").is_some() => {
                items(&list["items"]).iter().map(summarize).collect()
            }
            Ok(object) => summarize(object),
        };
        // The token for the next page is opaque.
        let path = path.split("&continue=").next().unwrap();
        self.record.push(format!("{method} {path}: {summary}"));
        response.unwrap_or_default()
    }

    async fn objects(&mut self) {
        let lease = format!("{LEASES}/a");
        let new = |name: &str| json!({"metadata": {"name": name, "labels": {"is": name}}, "spec": {"holderIdentity": "x"}});
        let first = self.send("POST", LEASES, new("a")).await;
        let version = first["metadata"]["resourceVersion"].clone();
        self.send("POST", LEASES, new("a")).await;
        self.send("POST", &format!("{LEASES}?dryRun=All"), new("c"))
            .await;
        self.send("POST", LEASES, new("b")).await;
        self.send("GET", &format!("{LEASES}/c"), Value::Null).await;
        let unchanged = self
            .send(MERGE, &lease, json!({"spec": {"holderIdentity": "x"}}))
            .await;
        assert_eq!(unchanged["metadata"]["resourceVersion"], version);
        let change = json!({"metadata": {"resourceVersion": version, "finalizers": ["example.com/a"]}, "spec": {"holderIdentity": null}});
        self.send(MERGE, &lease, change.clone()).await;
        self.send(MERGE, &lease, change).await;
        self.send("PUT", &lease, first).await;
        for query in [
            "labelSelector=is%3Da",
            "labelSelector=is",
            "labelSelector=is!%3Da",
            "fieldSelector=metadata.name%3Db",
        ] {
            self.send("GET", &format!("{LEASES}?{query}"), Value::Null)
                .await;
        }
        self.send("DELETE", &lease, json!({"preconditions": {"uid": "other"}}))
            .await;
        self.send("DELETE", &lease, json!({})).await;
        self.send("GET", &lease, Value::Null).await;
        self.send(
            MERGE,
            &lease,
            json!({"metadata": {"finalizers": ["example.com/a", "example.com/b"]}}),
        )
        .await;
        self.send(MERGE, &lease, json!({"metadata": {"finalizers": []}}))
            .await;
        self.send("GET", &lease, Value::Null).await;
        self.send("GET", "/apis/longhorn.io/v1beta2/engines", Value::Null)
            .await;
        let watch = format!(
            "{LEASES}?watch=true&labelSelector=is%3Da&resourceVersion={}",
            version.as_str().unwrap()
        );
        let events = self
            .client
            .request_events::<DynamicObject>(http::Request::get(watch).body(Vec::new()).unwrap());
        let events: Vec<_> = events.await.unwrap().take(3).try_collect().await.unwrap();
        let kinds = events.iter().map(|event| {
            (
                matches!(event, WatchEvent::Modified(_)),
                matches!(event, WatchEvent::Deleted(_)),
            )
        });
        self.record
            .push(format!("watch: {:?}", kinds.collect::<Vec<_>>()));
    }

    /// Lists across namespaces, and writes between the pages.
    async fn pages(&mut self) {
        let namespace = json!({"metadata": {"name": "default-2"}});
        self.send("POST", "/api/v1/namespaces", namespace).await;
        let new = |name: &str| json!({"metadata": {"name": name, "labels": {"paged": "true"}}, "spec": {}});
        let elsewhere = LEASES.replace("default", "default-2");
        self.send("POST", &elsewhere, new("z")).await;
        for name in ["p", "q", "r"] {
            self.send("POST", LEASES, new(name)).await;
        }
        let list = "/apis/coordination.k8s.io/v1/leases?labelSelector=paged&limit=2";
        let first = self.send("GET", list, Value::Null).await;
        self.send("DELETE", &format!("{LEASES}/r"), json!({})).await;
        self.send("POST", LEASES, new("s")).await;
        let next = format!("{list}&continue={}", text(&first["metadata"]["continue"]));
        let last = self.send("GET", &next, Value::Null).await;
        let version = |page: &Value| page["metadata"]["resourceVersion"].clone();
        assert_eq!(version(&last), version(&first));
    }

    async fn json_patches(&mut self) {
        let (lease, path) = (format!("{LEASES}/b"), "/spec/holderIdentity");
        let operation = |op: &str, value: &str| json!({"op": op, "path": path, "value": value});
        for patch in [
            json!([operation("test", "x"), operation("add", "y")]),
            json!([operation("replace", "z"), operation("test", "x")]),
            json!([{"op": "remove", "path": "/spec/strategy"}]),
            json!([{"op": "replace", "path": "/metadata/resourceVersion", "value": "1"}]),
        ] {
            self.send("PATCH json-patch+json", &lease, patch).await;
            self.send("GET", &lease, Value::Null).await;
        }
    }

    /// A pod that is not Ready needs an allowed disruption only if its application is degraded.
    async fn eviction_of_unready_pods(&mut self) {
        for (name, healthy, allowed) in [("a", 0, 0), ("b", 0, 1), ("c", 1, 0)] {
            let pod = format!("{PODS}/{name}");
            let metadata = json!({"name": name, "labels": {"app": "db"}});
            let spec = json!({"nodeName": "a", "containers": [{"name": "db", "image": "db"}]});
            self.send("POST", PODS, json!({"metadata": metadata, "spec": spec}))
                .await;
            let running = json!({"status": {"phase": "Running"}});
            self.send(MERGE, &format!("{pod}/status"), running).await;
            let status = json!({"status": {"currentHealthy": healthy, "desiredHealthy": 1, "disruptionsAllowed": allowed}});
            self.send(MERGE, &format!("{BUDGETS}/db/status"), status)
                .await;
            let eviction =
                json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}});
            self.send("POST", &format!("{pod}/eviction"), eviction)
                .await;
        }
    }

    async fn status_and_eviction(&mut self) {
        let (budget, pod) = (format!("{BUDGETS}/db"), format!("{PODS}/db"));
        let spec = json!({"minAvailable": 1, "selector": {"matchLabels": {"app": "db"}}});
        self.send(
            "POST",
            BUDGETS,
            json!({"metadata": {"name": "db"}, "spec": spec}),
        )
        .await;
        let spec = json!({"nodeName": "a", "containers": [{"name": "db", "image": "db"}]});
        self.send(
            "POST",
            PODS,
            json!({"metadata": {"name": "db", "labels": {"app": "db"}}, "spec": spec}),
        )
        .await;
        let ready = json!({"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}});
        self.send(
            "PATCH strategic-merge-patch+json",
            &format!("{pod}/status"),
            ready,
        )
        .await;
        let eviction =
            json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "db"}});
        for (generation, minimum) in [(1, 1), (2, 0)] {
            let status = json!({
                "observedGeneration": generation, "expectedPods": 1, "currentHealthy": 1,
                "desiredHealthy": minimum, "disruptionsAllowed": 1 - minimum,
            });
            self.send(
                MERGE,
                &budget,
                json!({"spec": {"minAvailable": minimum}, "status": {"expectedPods": 7}}),
            )
            .await;
            self.send(
                MERGE,
                &format!("{budget}/status"),
                json!({"spec": {"minAvailable": 9}, "status": status}),
            )
            .await;
            self.send("POST", &format!("{pod}/eviction"), eviction.clone())
                .await;
            self.send("GET", &pod, Value::Null).await;
        }
        self.send("DELETE", &pod, json!({"gracePeriodSeconds": 0}))
            .await;
        self.send("GET", &pod, Value::Null).await;
    }
}

fn summarize(object: &Value) -> Value {
    let (metadata, spec) = (&object["metadata"], &object["spec"]);
    json!([
        metadata["name"],
        metadata["finalizers"],
        metadata["deletionTimestamp"].is_string(),
        // Leases have no generation.
        (!spec["minAvailable"].is_null()).then_some(&metadata["generation"]),
        spec["holderIdentity"],
        spec["minAvailable"],
        object["status"]["expectedPods"] == 7,
    ])
}

async fn run(client: Client) -> Vec<String> {
    let mut script = Script {
        client,
        record: Vec::new(),
    };
    script.objects().await;
    script.pages().await;
    script.json_patches().await;
    script.status_and_eviction().await;
    script.eviction_of_unready_pods().await;
    script.record
}

#[tokio::test]
async fn in_memory_api_responds_like_the_real_one() {
    let programs = ControlPlanePrograms::find(|line| eprintln!("{line}"))
        .await
        .unwrap();
    let directory = tempfile::tempdir().unwrap();
    let supervisor = Supervisor::new(directory.path(), &[]).unwrap();
    let plane = ControlPlane::start(
        &programs,
        &supervisor,
        directory.path(),
        ControlPlaneOptions::default(),
    );
    let plane = plane.await.unwrap();
    // The script writes the status of the budget itself.
    plane.stop_controllers().await.unwrap();
    let real = tokio::time::timeout(
        Duration::from_mins(2),
        run(plane.client("admin").await.unwrap()),
    )
    .await
    .unwrap();
    plane.stop().await.unwrap();
    tokio::time::pause();
    let simulated = run(Api::default().client()).await;
    assert_eq!(real.len(), simulated.len());
    for (real, simulated) in real.iter().zip(&simulated) {
        assert_eq!(real, simulated);
    }
}
