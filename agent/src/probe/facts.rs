//! The observed state of a machine, its Node and its drain, shared by all procedures.

use ichor_api::conditions::IntentStep;

/// The Kubernetes Node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeFact {
    /// Not read in this pass.
    NotAsked,
    /// No Node has that name.
    Missing {
        /// The name.
        name: String,
    },
    /// The machine's Node could not be determined.
    Unknown {
        /// The cause.
        why: String,
    },
    /// The Node exists.
    Present {
        /// Its name.
        name: String,
        /// Its UID.
        uid: String,
        /// Whether its Ready condition is True.
        ready: bool,
        /// The boot ID that the kubelet reports.
        boot_id: String,
    },
}

/// What responded at the machine's address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TargetFact {
    /// A Talos node that accepted our credentials.
    Answers(Box<Answer>),
    /// A machine in maintenance mode.
    Maintenance {
        /// Its SMBIOS UUID.
        hardware_uuid: Option<String>,
    },
    /// No response, or an unintelligible one.
    Silent {
        /// The error.
        why: String,
    },
    /// The Talos credentials cannot be used.
    Credentials {
        /// The cause.
        why: String,
    },
}

impl TargetFact {
    /// The response, if a configured Talos node gave one.
    pub fn answer(&self) -> Option<&Answer> {
        match self {
            Self::Answers(answer) => Some(answer),
            _ => None,
        }
    }
}

/// The identity and state that a Talos node reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    /// The SMBIOS UUID. Empty if the machine reports none.
    pub hardware_uuid: String,
    /// Talos node identity.
    pub node_id: String,
    /// The boot ID.
    pub boot_id: String,
    /// Machine type: `controlplane`, `worker`, `init`.
    pub machine_type: String,
    /// The Talos version and platform.
    pub version: ichor_talos::model::Version,
    /// The Node name, if it has one.
    pub node_name: Option<String>,
    /// Its etcd member ID, if its etcd is running.
    pub member_id: Option<u64>,
    /// Whether its etcd member is the leader.
    pub leads: bool,
    /// Whether its stage is RUNNING.
    pub running: bool,
    /// Its stage, as Talos names it.
    pub stage: String,
    /// The unmet readiness conditions, as Talos describes them. Empty if there are none.
    pub lacks: String,
    /// When the machine booted, by its clock. Read only if `lacks` names a control plane pod.
    pub booted_at: Option<jiff::Timestamp>,
    /// Describes each extension service that keeps the machine in the stage `booting`.
    pub waiting_services: Vec<String>,
    /// State of its etcd service: `Running`, `Waiting`, `Failed`, …; empty without one.
    pub etcd_service: String,
    /// Whether etcd was prepared but exits after every start without becoming healthy.
    pub etcd_crash_loops: bool,
    /// The partitions that a reset wipes: STATE, EPHEMERAL and any others that hold data.
    pub partitions: Vec<String>,
    /// Whether the platform supplies the configuration. Such a machine rejoins after a reset
    /// instead of stopping in maintenance mode.
    pub platform_config: bool,
}

impl Answer {
    /// The stage, and the services that a boot waits for.
    pub fn progress(&self) -> String {
        [std::slice::from_ref(&self.stage), &self.waiting_services]
            .concat()
            .join("; ")
    }
}

/// An intent on this machine whose outcome is not known yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IntentFacts {
    /// The intended call.
    pub call: IntentStep,
    /// The member that it removes.
    pub member_id: Option<u64>,
    /// The ID of the target node.
    pub node_id: Option<String>,
    /// The target's boot ID.
    pub boot_id: Option<String>,
    /// This process wrote it and knows that the call was never sent.
    pub never_sent: bool,
    /// The node accepted the call.
    pub accepted: bool,
    /// The node reported that the reset did not start because another sequence is running.
    pub locked: bool,
    /// The reset was seen to stop the machine's services.
    pub seen_stopping: bool,
    /// Whether the reset reboots the node afterwards.
    pub reboots: bool,
    /// Its deadline and the settling time have passed on this process's clock.
    pub settle_due: bool,
    /// Another pod sent the call and may still be running. Only set for leaving etcd, wiping and installing.
    pub sender_may_live: bool,
}

/// The state of the drain, as far as this process knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum DrainFact {
    /// In progress, or not started by this process.
    #[default]
    Open,
    /// The drain is blocked.
    Blocked {
        /// The message for the user.
        message: String,
    },
    /// `spec.drain.timeout` expired, and nothing that the drain waits for has changed since.
    TimedOut {
        /// The message for the user.
        message: String,
    },
}
