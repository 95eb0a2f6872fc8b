//! Compares `kubectl ichor plan` with the agent in the states in which a cluster comes to rest.

use ichor_api::conditions::BlockedReason;
use ichor_api::reason::is_obstacle;
use serde_json::json;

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

    /// Checks that `plan` allows no reboot that the agent is blocking now.
    pub(super) async fn check_blocked_plans(&self) {
        let mut operations = self.unfinished_operations();
        operations.retain(|o| o["spec"]["upgrade"]["kubernetes"].is_null());
        for entry in operations
            .iter()
            .flat_map(|o| items(&o["status"]["machines"]))
        {
            let (name, reason) = (text(&entry["name"]), text(&entry["reason"]));
            // A pause outlasts its cause.
            let is_blocked = entry["phase"] != "Paused"
                && BlockedReason::parse(reason).is_some()
                && is_obstacle(reason);
            if is_blocked && self.plan_allows("reboot", name).await {
                self.violate(Invariant::PlanAgrees, reason);
            }
        }
    }

    /// Requests a reboot in a cluster without work, and checks that `plan` has predicted the result.
    pub async fn check_idle_plan(&self) {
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
