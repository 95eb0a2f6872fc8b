//! Failures in which a part of a machine is neither up nor down.

use std::time::Duration;

use super::{Invariant, World};
use crate::api::{RequestFault, items, text};
use crate::clock;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Partial {
    /// The process is frozen until it restarts, and its pod stays Ready.
    HungApiServer,
    BlockedPeerPort,
    FrozenEtcd,
    Partition,
    /// The machine's pods reach the Talos API of no other machine.
    BlockedTalosPort,
    /// The API rejects every write.
    FullEtcd,
}

impl Partial {
    pub const ALL: [Self; 6] = [
        Self::HungApiServer,
        Self::BlockedPeerPort,
        Self::FrozenEtcd,
        Self::Partition,
        Self::BlockedTalosPort,
        Self::FullEtcd,
    ];

    /// Whether the control plane could not stand in for another.
    fn disables_machine(self) -> bool {
        !matches!(self, Self::BlockedTalosPort | Self::FullEtcd)
    }
}

#[derive(Clone)]
pub(super) struct Active {
    fault: Partial,
    machine: String,
    boot_id: String,
    since: Duration,
    has_ended: bool,
}

impl World {
    pub fn inject(&self, fault: Partial, machine: &str) {
        self.note(format_args!("{fault:?} begins on {machine}"));
        let active = Active {
            fault,
            machine: machine.to_owned(),
            boot_id: self.machine(machine).now().boot_id,
            since: clock::elapsed(),
            has_ended: false,
        };
        self.switch(&active, true);
        self.faults().partial = Some(active);
    }

    pub fn heal(&self) {
        let active = self.faults().partial.take().unwrap();
        self.note(format_args!("{:?} ends", active.fault));
        self.switch(&active, false);
    }

    fn switch(&self, active: &Active, is_on: bool) {
        let machine = self.machine(&active.machine);
        match active.fault {
            Partial::HungApiServer | Partial::BlockedTalosPort => {}
            Partial::BlockedPeerPort => machine.isolate_etcd(is_on),
            Partial::FrozenEtcd if is_on => machine.etcd_freeze(),
            Partial::FrozenEtcd => machine.etcd_thaw(),
            Partial::Partition if is_on => machine.cut(),
            Partial::Partition => machine.heal(),
            Partial::FullEtcd => self.api.intercept(move |request| {
                let is_stored = request.method() != http::Method::GET
                    && !request.uri().path().ends_with("reviews");
                (is_on && is_stored).then_some(RequestFault::NoSpace)
            }),
        }
        if is_on && active.fault.disables_machine() {
            self.on_fault(&active.machine);
        }
    }

    /// Ends the hang of an API server that is being replaced.
    pub(super) fn follow_restarts(&self) {
        if let Some(active) = &mut self.faults().partial
            && active.fault == Partial::HungApiServer
            && !self.machine(&active.machine).serves_api()
        {
            active.has_ended = true;
        }
    }

    fn partial(&self) -> Option<Active> {
        let active = self
            .faults()
            .partial
            .clone()
            .filter(|active| !active.has_ended)?;
        (self.machine(&active.machine).now().boot_id == active.boot_id).then_some(active)
    }

    pub(super) fn has_fault(&self, fault: Partial, machine: &str) -> bool {
        self.partial()
            .is_some_and(|active| active.fault == fault && active.machine == machine)
    }

    /// The control plane that has been faulty for a minute.
    pub(super) fn faulty_control_plane(&self) -> Option<String> {
        let active = self
            .partial()
            .filter(|active| active.fault.disables_machine())?;
        (clock::elapsed() >= active.since + Duration::from_mins(1)).then_some(active.machine)
    }

    /// Checks that `why` reports the fault, and that no first command destroys anything.
    pub async fn check_diagnosis(&self) {
        let Some(active) = self.partial().filter(|_| self.serves_api()) else {
            return;
        };
        let subject = match active.fault {
            Partial::FullEtcd => "AgentNotReporting",
            Partial::BlockedTalosPort => "",
            _ => &active.machine,
        };
        if !self
            .run_command("kubectl ichor why")
            .await
            .stdout
            .contains(subject)
        {
            self.violate(
                Invariant::WhyReportsStuckWork,
                format!("{:?}", active.fault),
            );
        }
        for item in self.why().await.1 {
            let mut steps = items(&item["advice"]["steps"])
                .iter()
                .chain([&item["advice"]]);
            if steps
                .find_map(|step| step["command"].as_str())
                .is_some_and(ichor_test_host::advice::is_destructive)
            {
                self.violate(
                    Invariant::AdviceSparesHealthyMachines,
                    text(&item["reason"]),
                );
            }
        }
    }
}
