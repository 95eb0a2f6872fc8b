//! Gives the control planes a virtual IP.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use ichor_fake_talos::Role;
use ichor_talos::ApplyMode;
use serde_json::json;

use super::World;
use crate::api::resources::{MACHINE, SECRET};

pub const VIRTUAL_IP: &str =
    "---\napiVersion: v1alpha1\nkind: Layer2VIPConfig\nname: 192.0.2.5\nlink: eth0\n";

impl World {
    /// Boots each machine with the address, which `cp-1` then holds, and enables the handover.
    pub async fn add_virtual_ip(&self) {
        for object in self.api.list(MACHINE) {
            let machine = self.machine(object.name());
            machine.reconfigure(machine.config() + VIRTUAL_IP, ApplyMode::Staged);
            machine.power_cycle().await;
            self.until(5, "the machine has booted", || self.is_healthy(machine))
                .await;
        }
        let joining =
            BASE64_STANDARD.encode(self.sim.configuration(Role::ControlPlane) + VIRTUAL_IP);
        self.api.patch(
            SECRET,
            &self.object(SECRET, "configuration").unwrap(),
            &json!({"data": {"controlplane.yaml": joining}}),
        );
        let is_known = || {
            let machines = self.api.list(MACHINE);
            machines[0]["status"]["apiServer"]["holdsVirtualIP"] == true
                && machines.iter().all(|m| m.reason("Ready") == "Healthy")
        };
        self.until(10, "the holder is known", is_known).await;
    }
}
