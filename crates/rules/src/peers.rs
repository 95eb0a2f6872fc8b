//! Which control planes cannot be relied on while another one is down.

use ichor_api::conditions::CONTROL_PLANE_READY;
use ichor_api::{ConditionStatus, TalosMachine, names};
use ichor_text::shell::Command;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;

use crate::count::counts_as_approved;

/// The part of a control plane that is not ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outage {
    /// At least the API server.
    ApiServer,
    /// Only the controller manager or the scheduler.
    Controllers,
    /// The pods cannot be read.
    Unknown,
}

impl Outage {
    /// The outage at the agent's last report.
    pub fn reported(machine: &TalosMachine) -> Option<Self> {
        match (
            machine.condition(CONTROL_PLANE_READY)?.status,
            machine.status.as_ref()?.api_server_ready,
        ) {
            (ConditionStatus::True, _) => None,
            (ConditionStatus::False, Some(true)) => Some(Self::Controllers),
            (ConditionStatus::False, _) => Some(Self::ApiServer),
            (ConditionStatus::Unknown, _) => Some(Self::Unknown),
        }
    }
}

/// A doubt about one control plane.
#[derive(Clone, Debug)]
pub struct Concern {
    /// `None` if another tool may be about to reboot the machine.
    pub outage: Option<Outage>,
    /// Names the machine and the cause.
    pub message: String,
}

impl Concern {
    /// Another tool may be about to reboot the machine.
    pub fn maintenance(message: String) -> Self {
        Self {
            outage: None,
            message,
        }
    }

    /// The components of `machine` are not ready.
    pub fn components(machine: &str, outage: Outage, cause: impl std::fmt::Display) -> Self {
        Self {
            outage: Some(outage),
            message: format!("{machine} is not ready ({cause})"),
        }
    }

    /// The concern about `machine`, if someone other than Ichor has cordoned its Node.
    pub fn cordon(machine: &str, node: &Node) -> Option<Self> {
        let is_foreign = node.spec.as_ref()?.unschedulable?
            && !node.annotations().contains_key(names::CORDONED_BY);
        is_foreign.then(|| {
            let uncordon = Command::new("kubectl uncordon").arg(node.name_any());
            Self::maintenance(format!(
                "{machine} is cordoned (if no maintenance is planned: {uncordon})"
            ))
        })
    }
}

/// The state of the control planes before one of them, the target, is disrupted.
#[derive(Clone, Debug, Default)]
pub struct Peers {
    /// About the other control planes.
    pub concerns: Vec<Concern>,
    /// The target's own outage.
    pub own: Option<Outage>,
    /// Only the agent's probe shows that outage, so the target may still serve its clients.
    pub is_own_doubtful: bool,
    /// The disruption is a requested reboot or an undo, which may be the repair of a server that hangs.
    pub may_repair: bool,
    /// For a Kubernetes upgrade, whose later steps may repair the other components.
    pub needs_only_api_servers: bool,
}

impl Peers {
    /// The state if the other control planes cannot be checked.
    pub fn unknown(cause: impl std::fmt::Display) -> Self {
        Self {
            concerns: vec![Concern::maintenance(format!(
                "the other control planes cannot be checked ({cause})"
            ))],
            ..Self::default()
        }
    }

    /// The concerns that make the target wait.
    pub fn blocking(&self) -> impl Iterator<Item = &Concern> {
        let own = self
            .own
            .filter(|_| self.may_repair || !self.is_own_doubtful);
        self.concerns
            .iter()
            .filter(move |concern| match (concern.outage, own) {
                (None, _) => true,
                // Otherwise no control plane could be repaired when the same fault affects several.
                (_, Some(Outage::ApiServer))
                | (Some(Outage::Controllers), Some(Outage::Controllers)) => false,
                (Some(outage), _) => outage != Outage::Controllers || !self.needs_only_api_servers,
            })
    }
}

/// Whether `machine` is a control plane that has to serve while `target` is down.
pub fn is_peer(machine: &TalosMachine, target: &str) -> bool {
    counts_as_approved(machine)
        && !machine.is_being_deleted()
        && machine.metadata.name.as_deref() != Some(target)
}
