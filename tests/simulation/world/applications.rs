//! How applications behave, according to the annotations of their pods.
//!
//! | Annotation | The pod |
//! |---|---|
//! | `crashes` | Always crashes |
//! | `crashes-on` | Crashes on this Talos version |
//! | `crashes-with` | Crashes while the active configuration has this text |
//! | `needs` | Crashes while this application has no Ready pod |
//! | `starts-in` | Becomes Ready after this many minutes |

use ichor_bed::sim::Node;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::World;
use super::kubernetes::workload;
use crate::api::resources::{DEPLOYMENT, POD};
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

impl World {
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
