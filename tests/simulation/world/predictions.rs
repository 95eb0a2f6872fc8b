//! Compares `kubectl ichor plan` with the agent in the states in which a cluster comes to rest.

use ichor_api::conditions::BlockedReason;
use ichor_api::names::{AUTOMATIC, PAUSE};
use ichor_api::reason::Reason;
use serde_json::{Value, json};

use super::{Invariant, World};
use crate::api::resources::{MACHINE, OPERATION};
use crate::api::{items, text};
use crate::clock;

impl World {
    async fn plan_allows(&self, verb: &str, machine: &str) -> bool {
        self.run_command(&format!("kubectl ichor plan {verb} {machine}"))
            .await
            .code
            == 0
    }

    /// Checks that `plan` allows no reboot or upgrade that the agent is blocking now.
    pub async fn check_blocked_plans(&self) {
        let mut operations = self.unfinished_operations();
        for operation in operations
            .iter()
            .filter(|o| o["status"]["phase"] == "Pending")
        {
            let reason = operation.reason("Progressing");
            if operation["spec"]["upgrade"].is_object()
                && operation["metadata"]["annotations"][AUTOMATIC].is_string()
                && (Reason::named(reason).is_obstacle()
                    || ["WindowClosed", "RolloutPaused"].contains(&reason))
                && self
                    .run_command("kubectl ichor plan upgrade")
                    .await
                    .stdout
                    .contains("Start:     now")
            {
                self.violate(
                    Invariant::PlanAgrees,
                    format!("plan upgrade omits {reason}"),
                );
            }
            let entries = items(&operation["status"]["machines"]).iter();
            let waiting: Vec<_> = entries
                .filter(|m| m["phase"] == "Pending")
                .map(|m| text(&m["name"]))
                .collect();
            // With one name, the plan is that of a single reboot, which passes these gates.
            if waiting.len() > 1
                && ["NotRecovered", "HealthCheckFailed", "MaxUnavailable"].contains(&reason)
                && let plan = self.run_command(&format!("kubectl ichor plan reboot {}", waiting.join(" "))).await
&& plan.code == 0
// Lost workloads stop only automatic work, so the plan of a request has to warn of them.
&& !(reason == "NotRecovered" && plan.stdout.contains("failing workloads"))
            {
                self.violate(Invariant::PlanAgrees, reason);
            }
        }

        operations.retain(|o| o["spec"]["upgrade"]["kubernetes"].is_null());
        for entry in operations
            .iter()
            .flat_map(|o| items(&o["status"]["machines"]))
        {
            let (name, reason) = (text(&entry["name"]), text(&entry["reason"]));
            // A pause outlasts its cause.
            let is_blocked = entry["phase"] != "Paused"
                && BlockedReason::parse(reason).is_some()
                && Reason::named(reason).is_obstacle();
            if is_blocked && self.plan_allows("reboot", name).await {
                self.violate(Invariant::PlanAgrees, reason);
            }
        }
    }

    /// Checks that `plan reboot SELECTION` has the order in which the agent would reboot `target`.
    pub async fn check_planned_order(&self, selection: &str, target: Value) {
        let names = |list: &Value, key: &str| -> Vec<Value> {
            items(list).iter().map(|m| m[key].clone()).collect()
        };
        let plan = self
            .run_quietly(&format!("kubectl ichor plan reboot {selection} -o json"))
            .await;
        let plan: Value = serde_json::from_str(&plan.stdout).unwrap();
        let paused = json!({
            "metadata": {"generateName": "ordered-", "annotations": {PAUSE: "true"}},
            "spec": {"clusterRef": {"name": "demo"}, "reboot": {"target": target}},
        });
        let paused = self.api.create(OPERATION, "default", paused);
        let stored = || self.object(OPERATION, paused.name()).unwrap();
        let order = || names(&stored()["status"]["machines"], "name");
        self.within(3, || !order().is_empty()).await;
        if order() != names(&plan["machines"], "machine") {
            self.violate(Invariant::PlanAgrees, format!("the order of {selection}"));
        }
        self.api.delete(OPERATION, &stored(), false);
    }

    /// Requests a reboot in a cluster without work, and checks that `plan` has predicted the result.
    pub async fn check_idle_plan(&self) {
        let all = json!({"selector": {"matchExpressions": [{"key": "none", "operator": "DoesNotExist"}]}});
        self.check_planned_order("--all", all).await;
        let mut machines = self.api.list(MACHINE);
        machines.retain(|machine| machine.is_ready());
        // The choice differs from case to case.
        let name = machines[self.recorded_calls().len() % machines.len()].name();
        let mut is_allowed = self.plan_allows("reboot", name).await;
        if !is_allowed {
            // The status, which `plan` reads, can be a minute old.
            clock::seconds(70).await;
            is_allowed = self.plan_allows("reboot", name).await;
        }
        let before = self.calls("Reboot").len();
        self.create(
            OPERATION,
            "planned",
            json!({"node": {"machineRef": {"name": name}, "action": "Reboot"}}),
        );
        let has_rebooted = || self.calls("Reboot").len() > before;
        if is_allowed
            != self
                .within(if is_allowed { 3 } else { 1 }, has_rebooted)
                .await
        {
            self.violate(
                Invariant::PlanAgrees,
                format!("plan allows the reboot: {is_allowed}"),
            );
        }
    }
}
