//! Collects what a merge would do to each cluster.

use ichor_api::{TalosCluster, TalosConfigPatch, TalosMachine};
use ichor_manifests::{Finding, Key, Objects, Review, Severity};
use ichor_text::shell::Command;

use super::{objects, patches, upgrade};
use crate::client::resources::name_of;
use crate::plan::upgrade::downtime_hold;
use crate::view::check::{Effect, Step};
use ichor_api::upgrade::Component;

pub struct Forecast<'r> {
    pub review: &'r Review,
    /// Whether there is an earlier revision. Without one, only refusals and warnings are reported.
    pub has_base: bool,
    pub steps: Vec<Step>,
    /// Whether the merge may disturb machines that `steps` does not name.
    pub is_incomplete: bool,
    /// Each finding, with the command that it needs.
    pub findings: Vec<(Finding, Option<Command>)>,
}

/// One TalosCluster in both revisions.
pub struct Cluster<'r> {
    pub key: &'r Key,
    /// Absent if the agent did not manage the cluster, so that the machines can run anything.
    pub old: Option<&'r TalosCluster>,
    pub new: &'r TalosCluster,
    /// The approved machines after the merge, each with its earlier state if that was approved too.
    pub machines: Vec<(Option<&'r TalosMachine>, &'r TalosMachine)>,
}

/// The machines of the TalosCluster `cluster` in one revision.
pub fn members<'r>(
    objects: &'r Objects,
    cluster: &Key,
) -> impl Iterator<Item = (&'r Key, &'r TalosMachine)> {
    objects.machines.iter().filter(move |(key, machine)| {
        key.namespace == cluster.namespace && machine.spec.cluster_ref.name == cluster.name
    })
}

impl<'r> Cluster<'r> {
    /// Whether the merge changes the target version of `component`.
    pub fn edits(&self, component: Component) -> bool {
        let target = self.new.target_version(component);
        self.old
            .is_none_or(|old| old.target_version(component) != target)
    }

    /// The cluster's patches in one revision.
    pub fn patches(&self, objects: &'r Objects) -> Vec<(&'r Key, &'r TalosConfigPatch)> {
        let all = objects.patches.iter();
        all.filter(|(key, own)| {
            key.namespace == self.key.namespace && own.spec.cluster_ref.name == self.key.name
        })
        .collect()
    }
}

impl<'r> Forecast<'r> {
    pub fn of(review: &'r Review, has_base: bool) -> Self {
        let mut forecast = Self {
            review,
            has_base,
            steps: Vec::new(),
            is_incomplete: false,
            findings: Vec::new(),
        };
        for (key, new) in &review.after.clusters {
            let old = review.before.clusters.get(key).filter(|c| !c.is_observed());
            let earlier = |key| {
                review
                    .before
                    .machines
                    .get(key)
                    .filter(|m| m.spec.approved && old.is_some())
            };
            let machines = members(&review.after, key)
                .filter(|(_, machine)| machine.spec.approved)
                .map(|(key, machine)| (earlier(key), machine))
                .collect();
            let cluster = Cluster {
                key,
                old,
                new,
                machines,
            };
            let first = forecast.steps.len();
            upgrade::add(&mut forecast, &cluster);
            patches::add(&mut forecast, &cluster);
            forecast.add_waits(&cluster, first);
        }
        objects::add(&mut forecast);
        forecast
    }

    /// Reports the settings of `cluster` that hold the steps from the position `first` on.
    fn add_waits(&mut self, cluster: &Cluster<'_>, first: usize) {
        let (rollout, steps) = (cluster.new.rollout(), &self.steps[first..]);
        let is_held = rollout.paused && steps.iter().any(|step| step.effect != Effect::None);
        // The input may lack some control planes.
        let machines = cluster.machines.iter().map(|(_, machine)| machine);
        let only =
            machines.filter(|m| m.is_control_plane() && cluster.new.spec.control_plane.count == 1);
        let only: Vec<_> = only.map(|machine| name_of(&machine.metadata)).collect();
        let stops = |name: &str| {
            let mut reaching = steps
                .iter()
                .filter(|step| step.machines.iter().any(|m| m == name));
            reaching
                .any(|step| step.effect == Effect::Reboot || step.object == cluster.key.to_string())
        };
        if let Some(message) = downtime_hold(cluster.new, &only, stops) {
            self.find(Severity::Blocked, cluster.key, "/spec/rollout", message);
        }
        if is_held {
            let message = "the restarts and reboots wait until you remove spec.rollout.paused";
            self.find(
                Severity::Warning,
                cluster.key,
                "/spec/rollout/paused",
                message,
            );
        }
    }

    /// Whether the steps of `cluster` are worth listing. In Observe mode, none of them starts.
    pub fn predicts(&self, cluster: &Cluster<'_>) -> bool {
        self.has_base && !cluster.new.is_observed()
    }

    /// Adds a step without an effect, which the caller can then complete.
    pub fn step(&mut self, key: &Key, description: impl Into<String>) -> &mut Step {
        let position = self.steps.len();
        self.steps.push(Step {
            object: key.to_string(),
            namespace: key.namespace.clone(),
            description: description.into(),
            ..Step::default()
        });
        &mut self.steps[position]
    }

    /// Adds a finding about the JSON pointer `field`.
    pub fn find(&mut self, severity: Severity, key: &Key, field: &str, message: impl Into<String>) {
        let (position, field) = (self.review.positions.get(key).copied(), field.to_owned());
        let finding = Finding {
            severity,
            key: key.clone(),
            position,
            field,
            message: message.into(),
        };
        self.findings.push((finding, None));
    }

    /// Adds a warning that ends with a command.
    pub fn advise(&mut self, key: &Key, field: &str, message: String, command: Command) {
        self.find(Severity::Warning, key, field, message);
        if let Some((_, own)) = self.findings.last_mut() {
            *own = Some(if self.review.has_namespaces {
                command.namespace(&key.namespace)
            } else {
                command
            });
        }
    }

    /// Lists an effect that the files do not tell.
    pub fn unknown(&mut self, key: &Key, subject: &str) {
        self.is_incomplete = true;
        self.caveat(key, subject);
    }

    /// Lists a fact that can only prevent an announced step.
    pub fn caveat(&mut self, key: &Key, subject: &str) {
        if self.has_base {
            self.find(Severity::NotChecked, key, "", subject);
        }
    }
}
