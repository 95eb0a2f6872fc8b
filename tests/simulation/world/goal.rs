//! Compares the real state of the machines with the objects that describe it.

use ichor_api::names::MAY_BE_OFF;
use ichor_fake_talos::Role;
use serde_json::Value;

use super::World;
use super::applications::is_broken_by;
use super::safety::component_version;
use crate::api::resources::{LEASE, MACHINE, NODE, PATCH};
use crate::api::{Stored, items, text};

/// Whether the target of a pin has the name or the labels of `machine`.
fn selects(target: &Value, machine: &Stored) -> bool {
    let has = |(key, value): (&String, &Value)| machine["metadata"]["labels"][key] == *value;
    let labels = target["selector"]["matchLabels"].as_object();
    items(&target["machines"]).contains(&machine.name().into())
        || labels.is_some_and(|labels| labels.iter().all(has))
}

impl World {
    /// The first piece of work that is not done, if there is one.
    pub fn unfinished(&self) -> Option<String> {
        if let Some(operation) = self.unfinished_operations().first() {
            return Some(format!(
                "an operation is {}",
                operation.reason("Progressing")
            ));
        }
        let machines = self.api.list(MACHINE);
        let is_parked = |m: &Stored| {
            m["metadata"]["annotations"][MAY_BE_OFF] == "true"
                && !self.machine(m.name()).now().powered
        };
        let mut approved = machines
            .iter()
            .filter(|m| m["spec"]["approved"] == true && !is_parked(m));
        let lease = self.object(LEASE, "ichor-demo");
        let voters = self.sim.etcd_view().unwrap().voters.len();
        let work = approved.find_map(|machine| self.unfinished_on(machine));
        work.or_else(|| {
            let holder = lease.filter(|lease| !text(&lease["spec"]["holderIdentity"]).is_empty());
            holder.map(|_| "the cluster lock is held".to_owned())
        })
        .or_else(|| {
            (self.cluster()["spec"]["controlPlane"]["count"] != voters)
                .then(|| format!("etcd has {voters} voters"))
        })
    }

    fn unfinished_on(&self, object: &Stored) -> Option<String> {
        let (machine, spec) = (self.machine(object.name()), &self.cluster()["spec"]);
        let components: &[&str] = match machine.role {
            Role::ControlPlane => &["kubelet", "kube-apiserver", "kube-controller-manager"],
            Role::Worker => &["kubelet"],
        };
        let pin = items(&spec["talos"]["pins"])
            .iter()
            .find(|pin| machine.role == Role::Worker && selects(&pin["target"], object));
        let minor = |version: &str| version.split('.').nth(1).unwrap().parse::<u32>().unwrap();
        let is_behind = |target: &str| {
            // Talos 1.13 supports Kubernetes up to 1.36.
            pin.is_none_or(|pin| minor(target) <= minor(text(&pin["version"])) + 23)
                && components
                    .iter()
                    .any(|c| component_version(machine, c).as_deref() != Some(target))
        };
        let cause = if object.is_deleted() {
            format!("a removal is {}", object.reason("Removal"))
        } else if !self.is_healthy(machine) || !object.is_ready() {
            "a machine is unhealthy".to_owned()
        } else if !object["status"]["intent"].is_null() || machine.is_on_trial() {
            "a call is not settled".to_owned()
        } else if self.is_harmed(machine)
            || self
                .pods_on(&machine.name)
                .iter()
                .any(|pod| is_broken_by(pod, machine))
        {
            "a machine is damaged".to_owned()
        } else if machine.host_name()
            != object["spec"]["nodeName"].as_str().unwrap_or(object.name())
            || object["spec"]["address"] != machine.address().to_string()
        {
            "a machine has another name or address".to_owned()
        } else if self.object(NODE, &machine.host_name()).unwrap()["spec"]["unschedulable"] == true
        {
            "a Node is cordoned".to_owned()
        } else if pin.unwrap_or(&spec["talos"])["version"]
            .as_str()
            .is_some_and(|target| machine.system().version != target)
        {
            "Talos is not upgraded".to_owned()
        } else if spec["kubernetes"]["version"]
            .as_str()
            .is_some_and(is_behind)
        {
            "Kubernetes is not upgraded".to_owned()
        } else if self
            .api
            .list(PATCH)
            .iter()
            .any(|patch| self.lacks(object, patch))
        {
            format!("a patch is {}", object.reason("ConfigApplied"))
        } else {
            return None;
        };
        Some(cause)
    }

    /// Each of the tests' patches sets one key, which must be in effect on its targets.
    fn lacks(&self, machine: &Stored, patch: &Stored) -> bool {
        let target = &patch["spec"]["target"];
        let is_target = (target["role"].is_null() || target["role"] == machine["spec"]["role"])
            && (target["machines"].is_null()
                || items(&target["machines"]).contains(&machine.name().into()));
        let settings: Value = serde_json::from_str(text(&patch["spec"]["patch"])).unwrap();
        let (mut key, mut value) = ("", &settings);
        while let Some((name, inner)) = value.as_object().and_then(|fields| fields.iter().next()) {
            (key, value) = (name, inner);
        }
        let has = |config: String| {
            config
                .lines()
                .any(|line| line.contains(key) && line.contains(text(value)))
        };
        let is_booted = !key.starts_with("BOOT_") || has(self.booted_config(machine.name()));
        is_target && !(has(self.machine(machine.name()).config()) && is_booted)
    }

    /// Checks that the status of a settled cluster reports it as settled.
    pub(super) fn stale_status(&self) -> Option<String> {
        let cluster = self.cluster();
        let patches = self.api.list(PATCH);
        let patch = patches
            .iter()
            .find(|patch| patch.reason("Ready") != "Applied");
        patch
            .map(|patch| format!("a patch in effect reports {}", patch.reason("Ready")))
            .or_else(|| {
                let reason = cluster.reason("UpToDate");
                (!["", "VersionsMatch"].contains(&reason))
                    .then(|| format!("an upgraded cluster reports {reason}"))
            })
    }
}
