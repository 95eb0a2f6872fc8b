//! Reads what a report contains, unredacted. It never reads a Secret.

use futures::future::join_all;
use ichor_api::names::{self, AGENT_APP, AGENT_NAMESPACE};
use ichor_diagnosis::Given;
use ichor_k8s::json::{items, text};
use kube::api::LogParams;
use serde_json::{Value, json};

use crate::actions::{version, why};
use crate::client::percent::encode;
use crate::client::resources;
use crate::client::session::Session;
use crate::ui::error::Error;
use crate::ui::io::Io;

/// How many of the last lines of each log are read.
const LOG_LINES: i64 = 5000;

/// The content of one file.
#[derive(Debug)]
pub(super) enum Content {
    Objects(Value),
    Text(String),
    Log(String),
}

/// The name of a file, and its content or why it could not be read.
pub(super) type Part = (String, Result<Content, Error>);

/// Reads every part. `namespace` is `None` for all namespaces.
/// Fails if the API server does not respond. Each part would then fail in turn.
pub(super) async fn parts(session: &Session, namespace: Option<&str>) -> Result<Vec<Part>, Error> {
    session.get::<Value>("/version").await?;
    let objects = |name: &str, list: Result<Vec<Value>, Error>| -> Part {
        let content = list.map(|list| Content::Objects(list.into()));
        (format!("{name}.yaml"), content)
    };
    let versions = Box::pin(version::read(session)).await;
    let versions = versions.map(|versions| Content::Objects(json!(versions)));
    let why = Box::pin(explanation(session, namespace)).await;
    let mut parts = vec![("versions.yaml".into(), versions), ("why.txt".into(), why)];
    for plural in [
        "talosclusters",
        "talosmachines",
        "talosconfigpatches",
        "talosoperations",
    ] {
        let path = resources::path(plural, namespace);
        parts.push(objects(plural, session.list::<Value>(&path, "").await));
    }
    let (group, version) = (names::GROUP, names::VERSION);
    let selector = encode(&format!("involvedObject.apiVersion={group}/{version}"));
    let query = format!("&fieldSelector={selector}");
    parts.push(objects("events", events(session, namespace, &query).await));
    parts.push(objects("leases", leases(session, namespace).await));
    let agent = Some(AGENT_NAMESPACE);
    parts.push(objects("agent/events", events(session, agent, "").await));
    let pods = pods(session).await;
    let logs = join_all(pods.iter().flatten().map(|pod| logs(session, pod))).await;
    parts.push(objects("agent/pods", pods));
    parts.extend(logs.into_iter().flatten());
    Ok(parts)
}

async fn explanation(session: &Session, namespace: Option<&str>) -> Result<Content, Error> {
    // Suggested commands would repeat the caller's connection flags.
    let mut session = session.clone();
    session.given = Given::default();
    let mut out = Vec::new();
    let mut io = Io::new(&mut out, std::io::sink(), std::io::empty());
    why::run(&session, None, namespace.is_none(), &mut io).await?;
    drop(io);
    Ok(Content::Text(String::from_utf8_lossy(&out).into_owned()))
}

/// Oldest first.
async fn events(
    session: &Session,
    namespace: Option<&str>,
    query: &str,
) -> Result<Vec<Value>, Error> {
    let path = resources::path_in("/api/v1", namespace, "events");
    let all = session.list::<Value>(&path, query).await?;
    let summary = |event: &Value| {
        let times = [
            "/series/lastObservedTime",
            "/lastTimestamp",
            "/eventTime",
            "/metadata/creationTimestamp",
        ];
        let object = &event["involvedObject"];
        json!({
            "time": times.iter().find_map(|time| event.pointer(time)?.as_str()),
            "count": event.pointer("/series/count").or(event.get("count")),
            "kind": object["kind"], "namespace": object["namespace"], "name": object["name"],
            "type": event["type"], "reason": event["reason"], "message": event["message"],
        })
    };
    let mut events: Vec<Value> = all.iter().map(summary).collect();
    events.sort_by(|a, b| a["time"].as_str().cmp(&b["time"].as_str()));
    Ok(events)
}

/// The cluster locks.
async fn leases(session: &Session, namespace: Option<&str>) -> Result<Vec<Value>, Error> {
    let path = resources::path_in("/apis/coordination.k8s.io/v1", namespace, "leases");
    let mut all = session.list::<Value>(&path, "").await?;
    all.retain(|lease| text(lease, "/metadata/name").starts_with("ichor"));
    Ok(all)
}

/// The agent's pods, without their environment, volumes and annotations.
async fn pods(session: &Session) -> Result<Vec<Value>, Error> {
    let path = resources::path_in("/api/v1", Some(AGENT_NAMESPACE), "pods");
    let selector = encode(&format!("app.kubernetes.io/name={AGENT_APP}"));
    let query = format!("&labelSelector={selector}");
    let all = session.list::<Value>(&path, &query).await?;
    let summary = |pod: &Value| {
        let (container, status) = (&pod["spec"]["containers"][0], &pod["status"]);
        let state = items(status, "/containerStatuses")
            .find(|state| state["name"] == container["name"])
            .unwrap_or(&Value::Null);
        json!({
            "name": pod["metadata"]["name"], "nodeName": pod["spec"]["nodeName"],
            "phase": status["phase"], "conditions": status["conditions"],
            "container": {
                "name": container["name"], "image": container["image"], "args": container["args"],
                "resources": container["resources"], "restartCount": state["restartCount"],
                "state": state["state"], "lastState": state["lastState"],
            },
        })
    };
    Ok(all.iter().map(summary).collect())
}

/// The log of a pod from [`pods`] and, after a restart, that of its previous container.
async fn logs(session: &Session, pod: &Value) -> Vec<Part> {
    let name = text(pod, "/name");

    let restarted = pod["container"]["restartCount"]
        .as_u64()
        .is_some_and(|n| n > 0);
    let mut parts = Vec::new();
    for previous in std::iter::once(false).chain(restarted.then_some(true)) {
        let params = LogParams {
            container: Some(text(pod, "/container/name").to_owned()),
            previous,
            tail_lines: Some(LOG_LINES),
            ..LogParams::default()
        };
        let log = resources::agent_log(session, name, &params).await;
        let suffix = if previous { ".previous" } else { "" };
        parts.push((format!("agent/{name}{suffix}.log"), log.map(Content::Log)));
    }
    parts
}
