//! Describes what a removal wipes, what it keeps and whether it powers the machine off.

use ichor_api::TalosMachine;
use ichor_api::conditions::MachineReadyReason;
use serde::Serialize;

/// The reset at the end of a removal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Reset {
    /// The partitions that are always wiped.
    pub partitions: [&'static str; 2],
    /// The system volumes that are also wiped if they have their own partitions.
    pub partitions_if_separate: [&'static str; 4],
    /// The user volumes that are lost with those partitions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub user_volumes: Vec<String>,
    /// Whether the machine is powered off afterwards. `None` if the agent has not reported it.
    pub powers_off: Option<bool>,
}

impl Reset {
    /// The reset of a managed machine, unless its removal sends none.
    pub fn of(machine: &TalosMachine) -> Option<Self> {
        let status = machine.status.as_ref();
        let reason = machine.ready_reason();
        let is_untouched = reason == Some(MachineReadyReason::DuplicateMachine)
            || status.and_then(|s| s.platform.as_deref()) == Some("container");
        (!is_untouched).then(|| Self {
            partitions: ["STATE", "EPHEMERAL"],
            partitions_if_separate: ["ETCD", "CRI", "KUBELET", "LOG"],
            user_volumes: machine
                .wiped_volumes()
                .into_iter()
                .flatten()
                .map(|volume| volume.name.clone())
                .collect(),
            powers_off: status.and_then(|s| s.powers_off_after_reset),
        })
    }

    /// The description for the machine `name`.
    pub fn lines(&self, name: &str) -> [String; 3] {
        let (always, separate) = (
            self.partitions.join(" and "),
            self.partitions_if_separate.join(", "),
        );
        [
            format!(
                "Wipes: the {always} partitions (and {separate} if separate). This is not a secure erase."
            ),
            if self.user_volumes.is_empty() {
                "Keeps: Talos itself, user volume partitions and data disks, such as Ceph OSDs and Mayastor pools.".to_owned()
            } else {
                format!(
                    "Destroys these user volumes: {}. Talos itself and the other volumes and disks remain.",
                    self.user_volumes.join(", ")
                )
            },
            match self.powers_off {
                Some(true) => {
                    format!(
                        "Afterwards: {name} is POWERED OFF, because its platform could configure it again at boot. To reuse it, you must power it on."
                    )
                }
                Some(false) => format!("Afterwards: {name} reboots into maintenance mode."),
                None => format!(
                    "Afterwards: {name} reboots into maintenance mode, or is powered off if it runs on a cloud platform or boots with talos.config."
                ),
            },
        ]
    }
}
