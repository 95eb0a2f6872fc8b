//! The observed state of a machine, its Node and its drain, shared by all procedures.

use ichor_api::conditions::IntentStep;

/// The Kubernetes Node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeFact {
    /// Not looked at in this pass.
    NotAsked,
    /// There is none of that name.
    Missing {
        /// The name.
        name: String,
    },
    /// Which Node belongs to the machine could not be told.
    Unknown {
        /// Why.
        why: String,
    },
    /// It is there.
    Present {
        /// Its name.
        name: String,
        /// Its UID.
        uid: String,
        /// Whether its Ready condition is True.
        ready: bool,
        /// The boot that its kubelet runs in.
        boot_id: String,
    },
}

/// What answered at the machine's address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TargetFact {
    /// A Talos node that accepted our credentials.
    Answers(Box<Answer>),
    /// A machine in maintenance mode.
    Maintenance {
        /// Its SMBIOS UUID.
        hardware_uuid: Option<String>,
    },
    /// Nothing, or nothing that could be understood.
    Silent {
        /// What came back.
        why: String,
    },
    /// Our credentials cannot be used.
    Credentials {
        /// Why.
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

/// Who a Talos node says that it is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    /// SMBIOS UUID; empty where it tells none.
    pub hardware_uuid: String,
    /// Talos node identity.
    pub node_id: String,
    /// Boot.
    pub boot_id: String,
    /// Machine type: `controlplane`, `worker`, `init`.
    pub machine_type: String,
    /// Node name, where it has one.
    pub node_name: Option<String>,
    /// Its own etcd member ID, where its etcd is up.
    pub member_id: Option<u64>,
    /// Whether its own etcd leads.
    pub leads: bool,
    /// Whether its stage is RUNNING.
    pub running: bool,
    /// Its stage, in Talos' word.
    pub stage: String,
    /// What it lacks to be ready, in Talos' words; empty: nothing.
    pub lacks: String,
    /// State of its etcd service: `Running`, `Waiting`, `Failed`, …; empty without one.
    pub etcd_service: String,
    /// Its etcd was prepared, ends whenever it is started, and is not healthy in between.
    pub etcd_crash_loops: bool,
    /// Partitions that a reset names: STATE, EPHEMERAL and what else holds data.
    pub partitions: Vec<String>,
    /// Whether its configuration comes from its platform: then it never stops in
    /// maintenance mode but joins again.
    pub platform_config: bool,
}

/// An unsettled intent on this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IntentFacts {
    /// What it is for.
    pub call: IntentStep,
    /// The member that it removes.
    pub member_id: Option<u64>,
    /// The node it was meant for.
    pub node_id: Option<String>,
    /// The boot it was meant for.
    pub boot_id: Option<String>,
    /// This process wrote it and knows that the call was never sent.
    pub never_sent: bool,
    /// The call was answered: the node accepted it.
    pub accepted: bool,
    /// The node said that the reset did not start, since another sequence runs.
    pub locked: bool,
    /// The reset was seen to stop the machine's services.
    pub seen_stopping: bool,
    /// Whether the reset reboots the node afterwards.
    pub reboots: bool,
    /// Its deadline and the settling time have passed on this process's clock.
    pub settle_due: bool,
    /// Another pod sent it, and that pod may still be alive.
    pub sender_may_live: bool,
}

/// Where the drain stands, as far as this process knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum DrainFact {
    /// Not begun by this process, or going on.
    #[default]
    Open,
    /// Blocked, and why.
    Blocked {
        /// For a person.
        message: String,
    },
    /// `spec.drain.timeout` is over; nothing it waits for has changed since.
    TimedOut {
        /// For a person.
        message: String,
    },
}
