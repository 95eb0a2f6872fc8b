//! How applications behave, according to the annotations of their pods.
//!
//! | Annotation | The pod |
//! |---|---|
//! | `crashes` | Always crashes |
//! | `crashes-on` | Crashes on this Talos version |
//! | `crashes-with` | Crashes while the active configuration has this text |
//! | `has-lease` | Restarts whenever an API server stops |
//! | `needs` | Crashes while this application has no Ready pod |
//! | `starts-in` | Becomes Ready after this many minutes |

use ichor_fake_talos::Node;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::World;
use super::kubernetes::workload;
use crate::api::resources::{DEPLOYMENT, POD, REPLICA_SET, STATEFUL_SET};
use crate::api::{Stored, merge, text};
use crate::clock;

fn note<'p>(pod: &'p Stored, key: &str) -> Option<&'p str> {
    pod["metadata"]["annotations"][key].as_str()
}

/// Whether a change to `machine` has broken `pod`.
pub(super) fn is_broken_by(pod: &Stored, machine: &Node) -> bool {
    note(pod, "crashes-on").is_some_and(|version| machine.system().version == version)
        || note(pod, "crashes-with").is_some_and(|part| machine.active_config().contains(part))
}

/// Whether the container `id` of `pod` has not finished starting.
pub(super) fn is_starting(pod: &Stored, id: &str) -> bool {
    note(pod, "starts-in").is_some_and(|minutes| {
        let container = &pod["status"]["containerStatuses"][0];
        let started = || {
            text(&container["state"]["running"]["startedAt"])
                .parse::<Timestamp>()
                .unwrap()
        };
        container["containerID"] != id
            || !(pod.is_ready()
                || clock::now().duration_since(started()).as_mins() >= minutes.parse().unwrap())
    })
}

/// Adds the exit of the container `earlier` to the status of its successor.
pub(super) fn note_restart(container: &mut Value, earlier: &Value) {
    if let Some(count) = earlier["restartCount"].as_u64() {
        let started = &earlier["state"]["running"]["startedAt"];
        let exit = json!({"reason": "Error", "exitCode": 1, "startedAt": started, "finishedAt": clock::stamp()});
        container["restartCount"] = (count + 1).into();
        container["lastState"] = json!({"terminated": exit});
    }
}

impl World {
    /// Writes the ReplicaSet or StatefulSet that `deployment` stands for, from its first refused pod onward.
    pub(super) fn report_refusal(&self, deployment: &Stored, is_refused: bool) {
        let (spec, name) = (&deployment["spec"], deployment.name());
        let labels = &spec["template"]["metadata"]["labels"];
        let is_stateful = labels["controller-revision-hash"].is_string();
        let kind = if is_stateful {
            STATEFUL_SET
        } else {
            REPLICA_SET
        };
        let object = json!({"metadata": {"name": name}, "spec": spec});
        let create = || is_refused.then(|| self.api.create(kind, "default", object));
        let Some(set) = self.object(kind, name).or_else(create) else {
            return;
        };
        let message = "pods \"photos-1\" is forbidden: violates PodSecurity \"baseline:latest\"";
        let failure = json!({"type": "ReplicaFailure", "status": "True", "message": message});
        let conditions = json!((is_refused && !is_stateful).then_some(failure).as_slice());
        if set["spec"]["replicas"] != spec["replicas"] {
            let patch = json!({"spec": {"replicas": spec["replicas"]}});
            self.api.patch(kind, &set, &patch);
        } else if set["status"]["conditions"] != conditions {
            let status = json!({"replicas": 0, "conditions": conditions});
            self.api.patch(kind, &set, &json!({"status": status}));
        }
    }

    /// Creates a Deployment whose pods have `annotations`, and the further fields `spec`.
    pub fn deploy(&self, name: &str, replicas: usize, annotations: Value, spec: Value) {
        let mut deployment = workload(name, Some(replicas));
        let template = json!({"metadata": {"annotations": annotations}, "spec": spec});
        merge(&mut deployment["spec"]["template"], &template);
        self.api.create(DEPLOYMENT, "default", deployment);
    }

    pub fn ready_replicas(&self, name: &str) -> usize {
        let pods = self.api.list_in(POD, "default").into_iter();
        pods.filter(|pod| {
            pod["metadata"]["labels"]["app.kubernetes.io/name"] == name && pod.is_ready()
        })
        .count()
    }

    pub(super) fn crashes(&self, pod: &Stored, machine: &Node) -> bool {
        note(pod, "crashes").is_some()
            || is_broken_by(pod, machine)
            || note(pod, "needs").is_some_and(|other| self.ready_replicas(other) == 0)
    }
}
