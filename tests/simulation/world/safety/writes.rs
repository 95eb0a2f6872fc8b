//! Checks the objects that the agent stores.

use ichor_fake_talos::Node;
use serde_json::Value;

use crate::api::resources::{CLUSTER, EVENT, MACHINE, NODE, OPERATION, PATCH};
use crate::api::{Change, Stored, items, text};
use crate::world::{Invariant, World};

impl World {
    /// Whether the cluster promises that Ichor changes nothing.
    pub fn is_observing(&self) -> bool {
        let cluster = self.object(CLUSTER, "demo");
        cluster.is_some_and(|cluster| cluster.condition("Observing")["status"] == "True")
    }

    /// Kubelets only register Nodes and update their status, so any other write is the agent's.
    fn check_observing(&self, change: &Change) {
        let Some(old) = &change.old else { return };
        let settings = |node: &Stored| {
            let metadata = &node["metadata"];
            [&node["spec"], &metadata["labels"], &metadata["annotations"]].map(Value::clone)
        };
        if change.resource == NODE
            && change.new.as_ref().map(settings) != Some(settings(old))
            && self.is_observing()
        {
            self.violate(Invariant::NoNodeChangeWhileObserving, old.name());
        }
        if change.resource == CLUSTER
            && old.condition("Observing")["status"] != "True"
            && self.is_observing()
        {
            // The manual promises that a machine that was shut down keeps its cordon.
            let mut nodes = self.api.list(NODE);
            nodes.retain(|node| {
                !self
                    .monitor()
                    .disrupted
                    .get(node.name())
                    .is_some_and(|disruption| disruption.is_shut_down)
            });
            if nodes
                .iter()
                .any(|node| node["spec"]["unschedulable"] == true)
            {
                self.violate(Invariant::NoCordonWhenObserving, old.name());
            }
            let is_between_images =
                |m: &Node| m.now().configured && m.boot_slots()[0] != m.system();
            if self
                .sim
                .nodes()
                .iter()
                .any(|m| m.is_on_trial() || is_between_images(m))
            {
                self.violate(Invariant::NoOpenStepWhenObserving, old.name());
            }
        }
    }

    /// Derives the phases from the agent's writes, and checks each success that it reports.
    pub(in crate::world) fn on_write(&self, change: &Change) {
        self.check_observing(change);
        let Some(new) = &change.new else { return };
        let old: &Value = change.old.as_ref().map_or(&Value::Null, |old| old);
        let (name, before, after) = (new.name(), &old["status"], &new["status"]);
        if change.resource == NODE
            && new["spec"]["unschedulable"] == true
            && old["spec"]["unschedulable"] != true
        {
            self.enter("cordon".into(), name);
        } else if change.resource == MACHINE {
            match (step(before), step(after)) {
                (None, Some(step)) => self.enter(format!("intent-{step}"), name),
                (Some(step), None) => self.enter(format!("after-{step}"), name),
                _ => {}
            }
            for kind in ["Removal", "Joining", "ConfigApplied", "Ready"] {
                if change
                    .old
                    .as_ref()
                    .is_some_and(|old| old.reason(kind) != new.reason(kind))
                {
                    self.note(format_args!(
                        "{name}: {kind} is {}: {}",
                        new.reason(kind),
                        text(&new.condition(kind)["message"])
                    ));
                }
            }
        } else if change.resource == OPERATION {
            if change
                .old
                .as_ref()
                .is_some_and(|old| old.reason("Progressing") != new.reason("Progressing"))
            {
                self.note(format_args!(
                    "{name}: {} {}: {}",
                    text(&after["phase"]),
                    new.reason("Progressing"),
                    text(&after["message"])
                ));
            }
            for entry in items(&after["machines"]) {
                let earlier = items(&before["machines"])
                    .iter()
                    .find(|m| m["name"] == entry["name"]);
                let reason = text(&entry["reason"]);
                if earlier.is_none_or(|m| m["reason"] != reason)
                    && ["Staging", "AwaitingDaemonSets"].contains(&reason)
                {
                    self.enter(reason.to_owned(), text(&entry["name"]));
                }
            }
            if after["phase"] == "Complete" && before["phase"] != "Complete" {
                self.check_success(new);
                let request = &new["spec"]["node"];
                if request["action"] == "Shutdown"
                    && let Some(disruption) = self
                        .monitor()
                        .disrupted
                        .get_mut(text(&request["machineRef"]["name"]))
                {
                    disruption.is_shut_down = true;
                }
            }
        }
    }

    fn check_success(&self, operation: &Stored) {
        let (upgrade, status) = (&operation["spec"]["upgrade"], &operation["status"]);
        for entry in items(&status["machines"])
            .iter()
            .filter(|entry| entry["skipped"] != true)
        {
            let machine = self.machine(text(&entry["name"]));
            let (invariant, is_true) = if let Some(version) = upgrade["kubernetes"].as_str() {
                let images = machine.kubernetes_images();
                (
                    Invariant::KubernetesSuccess,
                    !machine.now().configured
                        || images
                            .values()
                            .all(|image| image.contains(&format!(":{version}"))),
                )
            } else if !upgrade.is_null() || !operation["spec"]["rollback"].is_null() {
                let installed = machine.installations().pop().unwrap_or_default();
                let target = upgrade["talos"]
                    .as_str()
                    .or(upgrade["image"].as_str())
                    .or(operation["metadata"]["annotations"][ichor_api::names::RETURN_TO].as_str())
                    .unwrap_or(&installed);
                (
                    Invariant::TalosSuccess,
                    target.contains(&machine.system().version),
                )
            } else {
                let state = machine.now();
                (
                    Invariant::RebootSuccess,
                    !state.powered || entry["bootID"] != state.boot_id,
                )
            };
            if !is_true {
                self.violate(invariant, &machine.name);
            }
        }
    }

    /// Searches the agent's log, the output of commands, the Events and all versions of Ichor's objects.
    pub fn check_secrets(&self, log: &str) {
        let objects = [CLUSTER, MACHINE, OPERATION, PATCH, EVENT]
            .map(|kind| self.versions(kind))
            .concat();
        let journal = self.journal();
        for text in objects
            .iter()
            .map(|object| object.json())
            .chain([log, &journal])
        {
            assert!(
                text == log || !text.contains("Status { status:"),
                "a debug dump: {text}"
            );
            if let Some(found) = ichor_test_host::secrets::told(text) {
                self.violate(Invariant::NoSecret, found);
            }
        }
    }
}

/// The call that a machine's status records as pending.
fn step(status: &Value) -> Option<&str> {
    let is_trial = items(&status["configuration"])
        .iter()
        .any(|entry| entry["state"] == "Tried");
    let step = status["intent"]["step"].as_str()?;
    Some(if is_trial && step == "Configure" {
        "Trial"
    } else {
        step
    })
}
