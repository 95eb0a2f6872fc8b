//! Reads the state of the machine, its cluster and etcd for one pass of a join.

use ichor_api::conditions::{IntentStep, JoiningReason, MachineReadyReason, READY};
use ichor_api::machine::MachineIdentity;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_rules::taken_back::with_taken_back;
use ichor_talos::TalosClient;
use ichor_talos::maintenance::Maintenance;
use ichor_text::printable;

use super::assess::{Refused, awaits_health, etcd_refusal, votes, was_configured};
use super::decide::{Found, OldMember, Snapshot};
use super::member;
use super::state::State;
use crate::cleanup::recreate::reset_by;
use crate::engine::steps::Run;
use crate::error::PassError;
use crate::join_config::{api_access, prepare};
use crate::probe::etcd::{self, History, Observation};
use crate::probe::facts::{NodeFact, TargetFact};
use crate::probe::machines::related;
use crate::probe::{NoAnswer, node_name, owner, read_node, who};
use crate::runtime::context::Context;
use crate::runtime::key::Key;

/// The facts for one decision, and the objects and connections to act on.
pub(super) struct Observed {
    pub snapshot: Snapshot,
    pub machine: TalosMachine,
    pub hardware_uuid: Option<String>,
    /// The connection to the machine in maintenance mode, and its configuration.
    pub ready: Option<(TalosClient, prepare::Prepared)>,
    pub removal: Option<member::Removal>,
}

/// `known` is the join configuration, if it has already been prepared.
pub(super) async fn observe(
    ctx: &Context,
    key: &Key,
    run: &mut Run<State>,
    known: Option<&prepare::Prepared>,
) -> Result<Observed, PassError> {
    let machines = related(ctx, &key.namespace, &key.cluster, &key.name).await?;
    let cluster = key.read_cluster(ctx).await?;
    let machine = key
        .find(&machines)
        .filter(|m| !m.is_being_deleted())
        .ok_or(PassError::Gone)?;
    let cluster = cluster.ok_or(PassError::Gone)?;
    let config = ctx.credentials.talos(&cluster).await;

    let deadline = ctx.settings.etcd_deadline;
    let address = &machine.spec.address;
    let why = "the Talos credentials cannot be used".to_owned();
    let mut found = Found::Silent { why };
    let (mut waiting, mut observation) = (None, None);
    if let Ok(config) = &config {
        let talos = ctx.connect(config, address);
        let answer = match &talos {
            Ok(talos) => who(talos, false, deadline).await,
            Err(error) => Err(NoAnswer::Failed(error.clone())),
        };
        if machine.is_control_plane() {
            let known = with_taken_back(&cluster, &machines);
            let history = History::of(Some(&cluster));
            observation = Some(etcd::observe(ctx, config, &known, history, None).await);
        }
        found = match answer {
            Ok(answer) => Found::Joined {
                complete: answer.running
                    && (!machine.is_control_plane()
                        || votes(answer.member_id, observation.as_ref())),
            },
            Err(NoAnswer::Maintenance(seen, client)) => {
                let fingerprint = seen.fingerprint.clone();
                waiting = Some((seen, client));
                Found::Waits { fingerprint }
            }
            Err(NoAnswer::Failed(error)) => Found::Silent {
                why: error.to_string(),
            },
        };
    }

    let now = ctx.clock.now();
    let intent = machine.intent();
    let own = run.operation.to_string();
    let ours = intent.is_some_and(|intent| {
        intent.operation == own
            && matches!(intent.call(), IntentStep::Join | IntentStep::ReplaceMember)
    });
    let intent = run.intents.observe(ctx, &machine, now).await?;
    let on_its_way = intent.is_some() || waiting.is_none();
    let waited = run.state.starting.note(&(), on_its_way, now);
    // The wait is bounded, because a patch that fixes the pods is applied only after the join.
    if let Found::Joined { complete } = &mut found
        && waited.unwrap_or_default() < ctx.settings.return_wait
    {
        *complete &= !awaits_health(&machine);
    }

    let hardware_uuid = waiting
        .as_ref()
        .and_then(|(seen, _)| seen.hardware_uuid.clone());
    // Any other problem in the `Ready` condition takes precedence.
    let waits = machine
        .condition(READY)
        .is_some_and(|ready| ready.reason == MachineReadyReason::Maintenance);
    let asked = machine.spec.join.is_some() && machine.spec.approved && waits;
    let mut refused = None;
    let mut ready = None;
    if let (Some((seen, client)), Ok(config), true) = (waiting, &config, asked) {
        let others = observation.as_ref();
        refused = identity_refusal(ctx, &machine, &cluster, &seen)
            .await?
            .or_else(|| etcd_refusal(&machine, others));
        let text = match known {
            _ if refused.is_some() => None,
            Some(known) => Some(Ok(known.clone())),
            None => {
                // The host name must differ from that of every other machine.
                let machines = ctx.reader.machines_of(&key.namespace, &key.cluster).await?;
                let text =
                    prepare::configuration(ctx, &machine, &machines, &cluster, config, &client)
                        .await;
                // etcd is observed only for a control plane.
                Some(match (text, others.and_then(Observation::members)) {
                    (Ok(prepared), Some(members)) => {
                        let mut peers = members.clone();
                        peers
                            .all
                            .retain(|member| member.machine != machine.metadata.name);
                        api_access::inherit(ctx, config, &peers, &machines, &prepared.text)
                            .await
                            .map(|text| prepare::Prepared { text, ..prepared })
                            .map_err(prepare::Error::from)
                    }
                    (text, _) => text,
                })
            }
        };
        match text {
            Some(Ok(text)) => ready = Some((client, text)),
            Some(Err(why)) => refused = Some((JoiningReason::NoConfiguration, why.to_string())),
            None => {}
        }
    }
    let old_member = member::find(&machine, observation.as_ref());
    let mut removal = None;
    if let (OldMember::Listed(id), Some(_), Some(etcd), Ok(config)) =
        (old_member, &ready, &observation, &config)
    {
        let prepared = Box::pin(member::prepare(
            ctx, &cluster, &machine, &machines, etcd, config, id,
        ))
        .await?;
        refused = prepared
            .checked
            .failed()
            .map(|check| (JoiningReason::EtcdUnhealthy, check.cause.message.clone()));
        removal = Some(prepared);
    }
    Ok(Observed {
        snapshot: Snapshot {
            asked,
            found,
            given: was_configured(&machine),
            intent: intent.map(|facts| (facts, ours)),
            refused,
            old_member,
            lock_held: run.lock.is_held(),
            waited: waited.unwrap_or_default(),
            patience: ctx.settings.return_wait,
        },
        machine,
        hardware_uuid,
        ready,
        removal,
    })
}

/// Why the machine in maintenance mode is not the approved one.
async fn identity_refusal(
    ctx: &Context,
    machine: &TalosMachine,
    cluster: &TalosCluster,
    seen: &Maintenance,
) -> Result<Option<Refused>, PassError> {
    let name = machine.metadata.name.as_deref().unwrap_or_default();
    let wanted = machine.spec.join.as_deref().unwrap_or_default();
    let any = wanted == "Any" && machine.identity().node_id.is_none();
    if any && let Some(operation) = reset_by(machine, cluster) {
        return Ok(Some((
            JoiningReason::FingerprintChanged,
            format!(
                "{name} needs a new approval, because TalosOperation {operation} reset it and spec.join: Any no longer applies"
            ),
        )));
    }
    if !any && wanted != seen.fingerprint {
        return Ok(Some((
            JoiningReason::FingerprintChanged,
            format!(
                "the machine at {} has certificate fingerprint {}, which does not match spec.join. The fingerprint changes after a reboot or a clock or address change. \
                 Compare it with the machine's console before you approve it",
                machine.spec.address, seen.fingerprint,
            ),
        )));
    }
    let other = |why: String| Ok(Some((JoiningReason::IdentityMismatch, why)));
    let recorded = machine.identity().hardware_uuid;
    if recorded.is_some() && recorded != seen.hardware_uuid {
        return other(format!(
            "the machine in maintenance mode at {} has hardware UUID {}, but {name} has {}. Correct spec.address",
            machine.spec.address,
            printable(seen.hardware_uuid.as_deref().unwrap_or("none")),
            printable(&recorded.unwrap_or_default())
        ));
    }
    // A machine in maintenance mode runs no kubelet.
    if node_name(machine, None).is_some() {
        let target = TargetFact::Maintenance {
            hardware_uuid: seen.hardware_uuid.clone(),
        };
        let node = read_node(&ctx.credentials.kubernetes(cluster).await, machine, &target).await;
        match node {
            NodeFact::Present {
                name, ready: true, ..
            } => {
                return other(format!(
                    "Node {name} is Ready, so it cannot be the machine in maintenance mode. If the machine was just wiped, the join continues within a minute. Otherwise, correct spec.address or spec.nodeName"
                ));
            }
            NodeFact::Unknown { why } => return other(why),
            _ => {}
        }
    }
    let marks = MachineIdentity {
        hardware_uuid: seen.hardware_uuid.clone(),
        ..MachineIdentity::default()
    };
    let Some(owner) = owner::read(ctx, machine, &marks).await? else {
        return Ok(None);
    };
    other(format!(
        "TalosMachine {} already owns the machine with hardware UUID {}. Remove that TalosMachine first",
        owner.name,
        printable(seen.hardware_uuid.as_deref().unwrap_or_default())
    ))
}
