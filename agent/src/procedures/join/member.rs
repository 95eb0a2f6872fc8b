//! Removes the etcd member that a machine had before it lost its disk, as `spec.replaceMember` requests.

use std::time::Duration;

use ichor_api::conditions::IntentStep;
use ichor_api::machine::{Intent, TalosMachineStatus};
use ichor_api::{TalosCluster, TalosMachine, names};
use ichor_k8s::reader::FreshMachines;
use ichor_lock::Permit;
use ichor_rules::disruption::Disruption;
use ichor_rules::owners::replaced_member_id;
use ichor_rules::peers::Peers;
use ichor_talos::config::TalosConfig;
use ichor_talos::{CallError, MemberId, TalosClient};

use super::decide::{OldMember, Step};
use super::observe::Observed;
use super::send::confirm;
use super::state::State;
use crate::engine::clearance::Clearance;
use crate::engine::send::{Rechecked, Request, Unsent};
use crate::engine::steps::Run;
use crate::error::PassError;
use crate::probe::etcd::Observation;
use crate::runtime::context::Context;
use crate::safeguards::{Checked, Safeguards};

/// The checks of the removal, and a healthy control plane to carry it out.
pub(super) struct Removal {
    pub checked: Checked,
    survivor: Option<TalosClient>,
}

/// An unsettled call takes precedence over the spec, which may have changed since.
pub(super) fn find(machine: &TalosMachine, etcd: Option<&Observation>) -> OldMember {
    let sent = machine
        .intent()
        .and_then(|intent| names::parse_etcd_id(intent.member_id.as_ref()?));
    let members = etcd
        .and_then(Observation::members)
        .filter(|members| !members.all.is_empty());
    match (sent.or_else(|| replaced_member_id(machine)), members) {
        (Some(_), None) => OldMember::Unknown,
        (Some(id), Some(members)) if members.by_id(id).is_some() => OldMember::Listed(id),
        _ => OldMember::Absent,
    }
}

pub(super) async fn prepare(
    ctx: &Context,
    cluster: &TalosCluster,
    machine: &TalosMachine,
    machines: &FreshMachines,
    etcd: &Observation,
    config: &TalosConfig,
    id: u64,
) -> Result<Removal, PassError> {
    let peers = Peers::default();
    let safeguards = Safeguards {
        etcd: Some(etcd),
        member_id: Some(id),
        ..Safeguards::of_restart(cluster, machine, machines, &peers)
    };
    let checked = safeguards.check(ctx, Disruption::ReplaceMember).await?;
    let members = etcd.members().into_iter().flat_map(|members| &members.all);
    let survivor = members
        .filter(|member| member.healthy_voter())
        .find_map(|member| {
            let owner = machines
                .iter()
                .find(|m| m.metadata.name == member.machine)?;
            ctx.connect(config, &owner.spec.address).ok()
        });
    Ok(Removal { checked, survivor })
}

pub(super) struct RemoveMember(pub u64);

impl Request for RemoveMember {
    type State = State;
    type Observed = Observed;
    type Ready = (TalosClient, MemberId);
    type Response = ();

    fn step(&self, _: &Observed) -> IntentStep {
        IntentStep::ReplaceMember
    }

    fn machine(observed: &Observed) -> Option<&TalosMachine> {
        Some(&observed.machine)
    }

    fn begin(&self, before: &Observed, intent: &mut Intent, _: &mut TalosMachineStatus) {
        intent.hardware_uuid.clone_from(&before.hardware_uuid);
        intent.member_id = Some(names::format_etcd_id(self.0));
    }

    async fn recheck(
        &self,
        ctx: &Context,
        run: &mut Run<State>,
        before: &Observed,
    ) -> Rechecked<Observed, Self::Ready> {
        let (now, is_same) = confirm(ctx, run, before, Step::RemoveMember(self.0)).await?;
        let removal = now.removal.as_ref().filter(|_| is_same);
        let ready = removal.and_then(|removal| Some((removal.survivor.clone()?, MemberId(self.0))));
        let why = "the machine or etcd changed before the member was removed";
        Ok((now, ready.ok_or_else(|| Unsent::Changed(why.to_owned()))))
    }

    fn clearance<'o>(_: &Observed, now: &'o Observed) -> Clearance<'o> {
        now.removal.as_ref().map(|removal| &removal.checked).into()
    }

    async fn call(
        (client, member): Self::Ready,
        permit: Permit<'_>,
        timeout: Duration,
    ) -> Result<(), CallError> {
        match client.remove_member(permit, member, timeout).await {
            Err(error) if error.is_member_not_found() => Ok(()),
            result => result,
        }
    }
}
