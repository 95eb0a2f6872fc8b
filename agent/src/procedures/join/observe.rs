//! Reads the state of the machine, its cluster and etcd for one pass of a join.

use ichor_api::conditions::{JoiningReason, MachineReadyReason, READY};
use ichor_api::machine::MachineIdentity;
use ichor_api::{TalosCluster, TalosMachine, names};
use ichor_rules::etcd::{Member, why_unhealthy};
use ichor_rules::shell::Command;
use ichor_rules::taken_back::with_taken_back;
use ichor_rules::text::printable;
use ichor_rules::unique::canonical;
use ichor_talos::TalosClient;
use ichor_talos::maintenance::Maintenance;

use super::decide::{Found, Snapshot};
use super::{STEP, operation, was_given};
use crate::cluster::etcd::{self, Observation};
use crate::cluster::facts::{NodeFact, TargetFact};
use crate::cluster::join_config::{api_access, prepare};
use crate::cluster::owner;
use crate::cluster::probe::{NoAnswer, node_fact, node_name, who};
use crate::engine::GatherError;
use crate::engine::intent::intent_facts;
use crate::engine::memory::{Lasting, Memory};
use crate::procedures::remove::Key;
use crate::procedures::remove::observe::ever_listed;
use crate::runtime::context::Context;

/// One pass' facts, and what the performer needs to act on them.
pub(super) struct Gathered {
    pub snapshot: Snapshot,
    pub machine: TalosMachine,
    pub hardware_uuid: Option<String>,
    /// The connection to the machine that waits, and what it would be given.
    pub ready: Option<(TalosClient, String)>,
}

type Refused = (JoiningReason, String);

/// Reads everything for one pass. `known`: what the machine is given, where that was worked out.
pub(super) async fn gather(
    ctx: &Context,
    key: &Key,
    memory: &mut Memory,
    known: Option<&str>,
) -> Result<Gathered, GatherError> {
    let machines = ctx.reader.machines_of(&key.namespace, &key.cluster).await?;
    let cluster = ctx
        .reader
        .get::<TalosCluster>(&key.namespace, &key.cluster)
        .await?;
    let is_it = |m: &&TalosMachine| m.metadata.uid.as_ref() == Some(&key.uid);
    let machine = machines.iter().find(is_it).cloned();
    let machine = machine
        .filter(|machine| !machine.is_being_deleted())
        .ok_or(GatherError::Gone)?;
    let cluster = cluster.ok_or(GatherError::Gone)?;
    let config = ctx.credentials.talos(&cluster).await;

    let deadline = ctx.settings.etcd_deadline;
    let address = &machine.spec.address;
    let (mut found, mut waiting) = (
        Found::Silent {
            why: "the Talos credentials cannot be used".to_owned(),
        },
        None,
    );
    let mut observation = None;
    if let Ok(config) = &config {
        let talos = TalosClient::connect_with(config, address, etcd::options(deadline));
        let answer = match &talos {
            Ok(talos) => who(talos, false, deadline).await,
            Err(error) => Err(NoAnswer::Failed(error.clone())),
        };
        if machine.is_control_plane() {
            let known = with_taken_back(&cluster, &machines);
            let listed = ever_listed(Some(&cluster));
            observation = Some(etcd::observe(config, &known, listed, None, deadline).await);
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
    let intent = machine.status.as_ref().and_then(|s| s.intent.as_ref());
    let own = operation(key).to_string();
    let ours = intent.is_some_and(|intent| intent.operation == own && intent.step == STEP);
    let intent = intent_facts(ctx, &machine, memory, now).await?;
    let on_its_way = intent.is_some() || waiting.is_none();
    let waited = memory.lasting.note(&Lasting::Away, on_its_way, now);
    // The wait is bounded, because a patch that fixes the pods is applied only after the join.
    if let Found::Joined { complete } = &mut found
        && machine.is_control_plane()
        && waited.unwrap_or_default() < ctx.settings.return_wait
    {
        *complete &= !awaits_pods(&machine);
    }

    let hardware_uuid = waiting
        .as_ref()
        .and_then(|(seen, _)| seen.hardware_uuid.clone());
    // What else is wrong with it comes first.
    let waits = machine
        .condition(READY)
        .is_some_and(|ready| ready.reason == MachineReadyReason::Maintenance.as_str());
    let asked = machine.spec.join.is_some() && machine.spec.approved && waits;
    let mut refused = None;
    let mut ready = None;
    if let (Some((seen, client)), Ok(config), true) = (waiting, &config, asked) {
        let others = observation.as_ref();
        refused = is_another(ctx, &machine, &cluster, &seen)
            .await?
            .or_else(|| is_listed(&machine, others));
        let text = match known {
            _ if refused.is_some() => None,
            Some(text) => Some(Ok(text.to_owned())),
            None => {
                let text =
                    prepare::configuration(ctx, &machine, &machines, &cluster, config, &client)
                        .await;
                // etcd is observed only for a control plane.
                Some(match (text, others.and_then(Observation::members)) {
                    (Ok(text), Some(members)) => {
                        api_access::inherit(ctx, config, members, &machines, &text)
                            .await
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
    Ok(Gathered {
        snapshot: Snapshot {
            asked,
            found,
            given: was_given(&machine),
            intent: intent.map(|facts| (facts, ours)),
            refused,
            lock_held: memory.holds_lock(),
            waited: waited.unwrap_or_default(),
            patience: ctx.settings.return_wait,
        },
        machine,
        hardware_uuid,
        ready,
    })
}

fn votes(member: Option<u64>, observation: Option<&Observation>) -> bool {
    let members = observation.and_then(Observation::members);
    let own = members.and_then(|members| members.by_id(member?));
    own.is_some_and(Member::healthy_voter)
}

/// Whether the control plane's pods are not ready, or have not been checked since it booted. This
/// reads the status, so that a plan made right after the join agrees with it.
fn awaits_pods(machine: &TalosMachine) -> bool {
    use MachineReadyReason::{CredentialsInvalid, Maintenance, NodeUnreachable};
    let reason = machine
        .condition(READY)
        .and_then(|c| MachineReadyReason::parse(&c.reason));
    machine.unready_control_plane().is_some()
        || matches!(
            reason,
            Some(Maintenance | NodeUnreachable | CredentialsInvalid)
        )
}

/// Why the machine that waits is not the one that was meant.
async fn is_another(
    ctx: &Context,
    machine: &TalosMachine,
    cluster: &TalosCluster,
    seen: &Maintenance,
) -> Result<Option<Refused>, GatherError> {
    let name = machine.metadata.name.as_deref().unwrap_or_default();
    let namespace = machine.metadata.namespace.as_deref().unwrap_or_default();
    let wanted = machine.spec.join.as_deref().unwrap_or_default();
    let any = wanted == "Any" && machine.identity().node_id.is_none();
    if !any && wanted != seen.fingerprint {
        return Ok(Some((
            JoiningReason::FingerprintChanged,
            format!(
                "the machine at {} has certificate fingerprint {}, which does not match spec.join. The fingerprint changes after a reboot or a clock or address change. \
                 Compare it with the machine's console, then run: {}",
                machine.spec.address,
                seen.fingerprint,
                Command::new("kubectl ichor approve")
                    .arg(name)
                    .namespace(namespace)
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
        let node = match ctx.credentials.kubernetes(cluster).await {
            Ok(client) => node_fact(&client, machine, &target).await,
            Err(error) => NodeFact::Unknown {
                why: error.to_string(),
            },
        };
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
    Ok(owner::read(ctx, machine, &marks).await?.map(|owner| {
        (
            JoiningReason::IdentityMismatch,
            format!(
                "TalosMachine {} already owns the machine with hardware UUID {}. Remove that TalosMachine first",
                owner.name,
                printable(seen.hardware_uuid.as_deref().unwrap_or_default())
            ),
        )
    }))
}

/// Why etcd does not take this control plane in now.
fn is_listed(machine: &TalosMachine, observation: Option<&Observation>) -> Option<Refused> {
    if !machine.is_control_plane() {
        return None;
    }
    let members = observation.and_then(Observation::members);
    let Some(members) = members.filter(|members| !members.all.is_empty()) else {
        return Some((
            JoiningReason::EtcdUnhealthy,
            "cannot join etcd: no control plane reports an etcd leader".to_owned(),
        ));
    };
    let (host, _) = canonical(&machine.spec.address);
    let has_its_place = |member: &&Member| {
        let mut urls = member.listed.peer_urls.iter();
        let name = machine.spec.node_name.as_ref();
        name == Some(&member.listed.name)
            || urls.any(|url| {
                let at = url.split_once("://").map_or(url.as_str(), |(_, at)| at);
                canonical(at).0 == host
            })
    };
    if let Some(member) = members.all.iter().find(has_its_place) {
        // Talos takes a member of its name out of etcd before it joins.
        let own = machine.metadata.name.as_ref() == member.machine.as_ref();
        let way_out = match &member.machine {
            Some(owner) if !own => Command::new("kubectl ichor remove")
                .arg(owner)
                .namespace(machine.metadata.namespace.as_deref().unwrap_or_default()),
            _ => Command::new("talosctl etcd remove-member")
                .arg(names::format_etcd_id(member.listed.id))
                .words("-n HEALTHY_CONTROL_PLANE"),
        };
        return Some((
            JoiningReason::NameTaken,
            format!(
                "etcd member {} already has this machine's name or address. Remove that member first: {way_out}",
                member.listed
            ),
        ));
    }
    let ill: Vec<&Member> = members.all.iter().filter(|m| !m.healthy_voter()).collect();
    (!ill.is_empty()).then(|| {
        (
            JoiningReason::EtcdUnhealthy,
            format!(
                "cannot join etcd while a member is unhealthy: {}. The join continues when the member recovers or is removed",
                why_unhealthy(&ill)
            ),
        )
    })
}
