//! The TalosMachine controller: adopts approved machines, reports their health, and starts their
//! join, configuration or removal.

use std::time::Duration;

use ichor_api::common::one_line;
use ichor_api::conditions::{
    CONTROL_PLANE_READY, JOINED, JOINING, MachineReadyReason, NotJoinedReason, READY, REMOVAL,
    RemovalStep, SchedulableReason,
};
use ichor_api::machine::{MachineIdentity, MaintenanceStatus, TalosMachineStatus};
use ichor_api::{ConditionStatus, TalosCluster, TalosMachine, TalosOperation, names};
use ichor_rules::belonging::{Belonging, belonging};
use ichor_rules::etcd::ListedMember;
use ichor_rules::owners::listens_at;
use ichor_rules::roles::Ability;
use ichor_rules::unique::Same;
use ichor_talos::maintenance::{Maintenance, meet};
use ichor_talos::model::Disk;
use ichor_talos::recovery::ETCD_DIRECTORY;
use ichor_talos::{CallError, TalosClient};

use super::holders::Holders;
use super::pacing::Pacing;
use crate::drain;
use crate::engine::Outcome;
use crate::engine::state::MachineStates;
use crate::error::PassError;
use crate::join_config::rejoin;
use crate::probe::facts::Answer;
use crate::probe::installation::System;
use crate::probe::node::{self, NodeSeen, is_down, node};
use crate::probe::owner::{self, Owner};
use crate::probe::{NoAnswer, may_reconfigure, node_name, who};
use crate::probe::{control_plane, etcd};
use crate::procedures::{join, remove};
use crate::rollout;
use crate::runtime::commands;
use crate::runtime::context::Context;
use crate::runtime::failpoint;
use crate::runtime::key::Key;
use crate::safeguards::mode::{self, Work};
use crate::status::removal::set_progressing;
use crate::status::{Conditions, is_true, write};
use crate::status::{activity, finalizers};

pub struct State {
    pub pacing: Pacing,
    holders: Holders,
    joins: MachineStates<join::State>,
    removals: MachineStates<remove::State>,
    configuration: rollout::configuration::State,
}

impl State {
    pub fn new(ctx: &Context, holders: Holders) -> Self {
        Self {
            pacing: Pacing::default(),
            joins: MachineStates {
                engine: holders.machines.clone(),
                procedure: ctx.table(|settings| join::State::new(settings).into()),
            },
            removals: MachineStates {
                engine: holders.machines.clone(),
                procedure: ctx.table(|settings| remove::State::new(settings).into()),
            },
            configuration: rollout::configuration::State::new(ctx, holders.machines.clone()),
            holders,
        }
    }
}

/// Reconciles a machine and returns the requeue delay.
pub async fn reconcile(
    ctx: &Context,
    state: &State,
    machine: &TalosMachine,
) -> Result<Option<Duration>, PassError> {
    let key = Key::of(machine);
    if machine.is_being_deleted() {
        return remove(ctx, state, machine).await;
    }
    let Some(machine) = ctx
        .reader
        .get::<TalosMachine>(&key.namespace, &key.name)
        .await?
    else {
        return Ok(None);
    };
    if machine.is_being_deleted() {
        // Waiting for a stalled watch would interrupt the probes that declare a machine dead.
        return remove(ctx, state, &machine).await;
    }
    // An approved machine carries the finalizer from its first reconcile.
    let machine = if machine.spec.approved && !machine.has_finalizer() {
        let finalizer = names::MACHINE_FINALIZER;
        let Some(adopted) = finalizers::set(&ctx.client, &machine, finalizer, true).await? else {
            return Ok(None);
        };
        tracing::info!(machine = key.name, "adopted");
        failpoint::hit("after-finalizer");
        activity::wake_siblings(ctx, &adopted);
        adopted
    } else {
        machine
    };
    observe(ctx, state, &key, &machine).await
}

/// Reconciles a machine that is being deleted.
async fn remove(
    ctx: &Context,
    state: &State,
    machine: &TalosMachine,
) -> Result<Option<Duration>, PassError> {
    let key = Key::of(machine);
    if !machine.has_finalizer() {
        return Ok(None);
    }
    if let Some(wait) = join::abort(ctx, &state.joins, &key, machine).await? {
        identify(ctx, &key, machine).await?;
        return Ok(Some(wait));
    }
    let outcome = Box::pin(remove::run(ctx, &state.removals, &key)).await?;
    if outcome == Outcome::Done {
        ctx.forget(&key.uid);
        activity::wake_siblings(ctx, machine);
    }
    Ok(outcome.requeue())
}

/// Records the identity of a machine that was deleted just after receiving its first configuration.
async fn identify(ctx: &Context, key: &Key, machine: &TalosMachine) -> Result<(), PassError> {
    let found = look(ctx, key, machine).await?;
    let has_none =
        found.maintenance.is_some() || found.reason == MachineReadyReason::ClusterMissing;
    write(&ctx.client, machine, |status| {
        if found.identity.is_some() {
            status.identity = found.identity;
        }
        if has_none {
            status.conditions.retain(|c| c.type_ != JOINING);
        }
        let waits = "the machine has just received its first configuration; the removal starts when the machine has booted with it";
        set_progressing(status, machine.metadata.generation, RemovalStep::Lock, waits);
    })
    .await?;
    Ok(())
}

/// The result of probing a machine, before it is written to status.
struct Found {
    ready: ConditionStatus,
    reason: MachineReadyReason,
    message: String,
    joined: Option<(ConditionStatus, &'static str, String)>,
    identity: Option<MachineIdentity>,
    talos_version: Option<String>,
    kubernetes_version: Option<String>,
    api_server_version: Option<String>,
    /// The talosconfig's roles cannot read the API server's version, so an earlier one would go stale.
    lacks_admin: bool,
    maintenance: Option<MaintenanceStatus>,
    platform: Option<String>,
    powers_off: Option<bool>,
    /// `None`: unchanged or unreadable.
    system: Option<System>,
    /// `None`: the Node was not read.
    node_ready: Option<bool>,
    schedulable: Option<SchedulableReason>,
    /// `None`: a worker, or a machine that was not reached.
    control_plane: Option<Result<(), control_plane::NotReady>>,
}

impl Found {
    fn not_ready(reason: MachineReadyReason, message: impl Into<String>) -> Self {
        Self {
            ready: ConditionStatus::False,
            reason,
            message: message.into(),
            joined: None,
            identity: None,
            talos_version: None,
            kubernetes_version: None,
            api_server_version: None,
            lacks_admin: false,
            maintenance: None,
            platform: None,
            powers_off: None,
            system: None,
            node_ready: None,
            schedulable: None,
            control_plane: None,
        }
    }

    /// Another TalosMachine manages the machine. This one drops the shared identity so that it
    /// cannot be mistaken for the owner.
    fn duplicate(machine: &TalosMachine, other: Owner) -> Self {
        let message = match other.same {
            Same::Machine => format!(
                "TalosMachine {} already manages the machine at this address, so Ichor ignores this duplicate. \
                 Correct spec.address, or delete this TalosMachine, which does not affect the machine",
                other.name
            ),
            Same::Hardware => format!(
                "TalosMachine {} has the same hardware UUID and is unreachable. \
                 If that machine was reinstalled, remove its old TalosMachine first. \
                 If the machines are different, bring the other one online, or give this one a unique UUID: {}",
                other.name,
                owner::uuid_override(&machine.spec.address)
            ),
        };
        // The recorded identity belongs to the other TalosMachine, so this is not a voter.
        let joined = (other.left.node_id.is_none() && machine.is_control_plane()).then(|| {
            (
                ConditionStatus::False,
                NotJoinedReason::NeverVoter.as_str(),
                "another TalosMachine manages this machine".to_owned(),
            )
        });
        Self {
            joined,
            identity: Some(other.left),
            ..Self::not_ready(MachineReadyReason::DuplicateMachine, message)
        }
    }
}

async fn observe(
    ctx: &Context,
    state: &State,
    key: &Key,
    machine: &TalosMachine,
) -> Result<Option<Duration>, PassError> {
    let found = look(ctx, key, machine).await?;
    // A change to the object triggers a reconcile through the watch.
    let rejected = found.reason == MachineReadyReason::Rejected;
    let pending = found.reason == MachineReadyReason::NotApproved;
    let ready = found.ready == ConditionStatus::True;
    let was_ready = machine.condition(READY).map(|c| c.status);
    let was_joined = machine.condition(JOINED).map(|c| c.status);
    let news = was_ready != Some(found.ready)
        || found
            .joined
            .as_ref()
            .is_some_and(|j| was_joined != Some(j.0));
    let generation = machine.metadata.generation;
    let recorded = found.identity.as_ref().map(owner::marks);
    let forgotten = state.holders.forgotten_intent(ctx, key, machine).await?;
    let mut written = write(&ctx.client, machine, |status| {
        if forgotten {
            status.intent = None;
        }
        let waived = status.waiver();
        // No removal has started. Clear any steps so that they do not count as done later.
        status.removal = waived;
        status.drain = None;
        status.conditions.retain(|c| c.type_ != REMOVAL);
        apply(status, generation, found);
    })
    .await?;
    if let Some(seen) = recorded.filter(|seen| *seen != owner::marks(&machine.identity()))
        && let Some(other) = owner::read(ctx, &written, &seen).await?
    {
        // Both TalosMachines were probed before either identity was recorded.
        written = write(&ctx.client, &written, |status| {
            apply(status, generation, Found::duplicate(machine, other));
        })
        .await?;
    }
    if news {
        ctx.wake_cluster(&key.namespace, &key.cluster);
    }
    let written = Box::pin(rejoin::answer(ctx, key, written)).await?;
    if rejected {
        return Ok(None);
    }
    let often = !pending && (machine.is_control_plane() || !ready);
    let again = if often {
        ctx.settings.observe
    } else {
        ctx.settings.observe_worker
    };
    let joins = Box::pin(join::run(ctx, &state.joins, key, &written)).await?;
    let configured = if joins.is_none() {
        Box::pin(rollout::configuration::run(
            ctx,
            &state.configuration,
            key,
            &written,
        ))
        .await?
    } else {
        None
    };
    let sooner = joins.into_iter().chain(configured).min();
    Ok(Some(sooner.map_or(again, |wait| wait.min(again))))
}

fn apply(status: &mut TalosMachineStatus, generation: Option<i64>, found: Found) {
    if let Some(identity) = found.identity {
        let before = status.identity.as_ref().and_then(|i| i.node_id.as_ref());
        let is_reinstalled =
            before.is_some() && identity.node_id.is_some() && before != identity.node_id.as_ref();
        // A join has already replaced the record with that of the new installation.
        if is_reinstalled && !join::has_sent_configuration(status) {
            join::clear_record(status);
        }
        status.identity = Some(identity);
    }
    let plain = |version: String| one_line(&version, 64);
    if let Some(version) = found.talos_version {
        status.set_talos_version(&plain(version));
    }
    if found.platform.is_some() {
        status.platform = found.platform.map(plain);
    }
    if let Some(system) = &found.system {
        system.store(status);
    }
    status.powers_off_after_reset = found.powers_off.or(status.powers_off_after_reset);
    status.maintenance = found.maintenance;
    if found.api_server_version.is_some() || found.lacks_admin {
        status.api_server_version = found.api_server_version.map(plain);
    }
    if found.kubernetes_version.is_some() {
        status.kubernetes_version = found.kubernetes_version.map(plain);
    }
    let all = &mut status.conditions;
    Conditions(all, generation).set(READY, found.ready, found.reason.as_str(), &found.message);
    if let Some((joined, reason, message)) = found.joined {
        Conditions(all, generation).set(JOINED, joined, reason, &message);
    }
    node::set_conditions(all, generation, found.node_ready, found.schedulable);
    if let Some(checked) = &found.control_plane {
        let (ready, reason, message) = control_plane::condition(checked);
        Conditions(all, generation).set(CONTROL_PLANE_READY, ready, reason.as_str(), &message);
    } else {
        all.retain(|c| c.type_ != CONTROL_PLANE_READY);
    }
}

async fn look(ctx: &Context, key: &Key, machine: &TalosMachine) -> Result<Found, PassError> {
    use MachineReadyReason as Reason;
    if machine.spec.rejected {
        return Ok(Found::not_ready(
            Reason::Rejected,
            "the machine was rejected (spec.rejected is true)",
        ));
    }
    if !machine.spec.approved && !machine.has_finalizer() {
        let mut found =
            Found::not_ready(Reason::NotApproved, "the machine is waiting for approval");
        let met = meet(
            &ctx.network,
            &machine.spec.address,
            ctx.settings.etcd_deadline,
        );
        if let Ok((seen, client)) = met.await {
            found.maintenance = Some(shown(seen, &client).await);
        }
        return Ok(found);
    }
    let Some(cluster) = key.read_cluster(ctx).await? else {
        return Ok(Found::not_ready(
            Reason::ClusterMissing,
            format!(
                "TalosCluster {} does not exist. Create it in this namespace",
                key.cluster
            ),
        ));
    };
    let cluster_uid = cluster.metadata.uid.clone().unwrap_or_default();
    let mut identity = machine.identity();
    if let (Belonging::Replaced { .. }, Some(recorded)) =
        (belonging(machine, Some(&cluster)), &identity.cluster_uid)
    {
        return Ok(Found::not_ready(
            Reason::ClusterReplaced,
            format!(
                "TalosCluster {} was recreated after this machine was adopted (previous UID {recorded}). If it is the same cluster, adopt the machine again: {}",
                key.cluster,
                commands::annotate(
                    &key.name,
                    &key.namespace,
                    names::ADOPT_CLUSTER,
                    &cluster_uid
                )
                .words("--overwrite")
            ),
        ));
    }
    if let Some(other) = ctx.older_claimant(machine) {
        let why = format!(
            "TalosMachine {other} has the same address or Node name. Correct spec.address or spec.nodeName on one of them"
        );
        return Ok(Found::not_ready(Reason::DuplicateAddress, why));
    }
    let config = match ctx.credentials.talos(&cluster).await {
        Ok(config) => config,
        Err(error) => {
            return Ok(Found::not_ready(
                Reason::CredentialsInvalid,
                error.to_string(),
            ));
        }
    };
    let deadline = ctx.settings.etcd_deadline;
    let asked = match ctx.connect(&config, &machine.spec.address) {
        Ok(client) => who(&client, false, deadline)
            .await
            .map(|answer| (client, answer)),
        Err(error) => Err(NoAnswer::Failed(error)),
    };
    let (client, answered) = match asked {
        Ok(found) => found,
        Err(error) => return Ok(unanswered(ctx, key, machine, &cluster, identity, error).await),
    };
    if let Some(recorded) = &identity.hardware_uuid
        && *recorded != answered.hardware_uuid
        && machine.annotation(names::ACCEPT_HARDWARE) != Some(answered.hardware_uuid.as_str())
    {
        return Ok(Found::not_ready(
            Reason::IdentityMismatch,
            format!(
                "a different machine responds at {}: its hardware UUID is {}, expected {recorded}. \
                 Correct spec.address or, if the mainboard was replaced, set the annotation {}: \"{}\"",
                machine.spec.address,
                answered.hardware_uuid,
                names::ACCEPT_HARDWARE,
                answered.hardware_uuid
            ),
        ));
    }
    let control_plane = answered.machine_type == "controlplane";
    if control_plane != machine.is_control_plane() {
        return Ok(Found::not_ready(
            Reason::RoleMismatch,
            format!(
                "Talos reports machine type {}, but spec.role is {}. Delete the TalosMachine, then run kubectl ichor add with the correct role",
                answered.machine_type,
                machine.spec.role.as_str()
            ),
        ));
    }
    if let (Some(said), Some(wanted)) = (&answered.node_name, &machine.spec.node_name)
        && said != wanted
    {
        return Ok(Found::not_ready(
            Reason::IdentityMismatch,
            format!(
                "spec.nodeName is {wanted}, but Talos reports the Node name {said}. Correct or remove spec.nodeName"
            ),
        ));
    }
    identity.hardware_uuid = Some(answered.hardware_uuid.clone()).filter(|uuid| !uuid.is_empty());
    identity.node_id = Some(answered.node_id.clone());
    identity.machine_type = Some(answered.machine_type.clone());
    identity.cluster_uid = Some(cluster_uid);
    identity.address = Some(machine.spec.address.clone());
    identity.node_name = node_name_of(machine, answered.node_name.as_deref());

    let read = node(ctx, &cluster, identity.node_name.as_deref()).await;
    ctx.note_down(&key.uid, is_down(&read), Some(false));
    let node_ready = is_down(&read).map(|down| !down);
    let (node, unread) = match read {
        Ok(node) => (node, None),
        Err(why) => (None, Some(why.to_string())),
    };
    identity.node_uid = node.as_ref().map(|n| n.uid.clone()).or(identity.node_uid);
    let seen = owner::marks(&identity);
    let doubtful =
        seen != owner::marks(&machine.identity()) || owner::is_doubtful(ctx, machine, &seen);
    if doubtful && let Some(other) = owner::read(ctx, machine, &seen).await? {
        return Ok(Found::duplicate(machine, other));
    }

    let (joined, member) = if control_plane {
        let id = answered.member_id.or(recorded_member(&identity));
        let list = Box::pin(etcd::members_for(
            ctx,
            &config,
            &cluster,
            (machine, &client),
            id,
        ));
        match list.await {
            Some(list) => membership(&client, &list, &answered, &mut identity, machine).await,
            // Membership is unknown, so keep the recorded condition.
            None => (None, Member::Unhealthy),
        }
    } else if unread.is_some() {
        // The Node could not be read, so keep the recorded condition.
        (None, Member::Healthy)
    } else if node.is_some() {
        let registered = "the Node is registered".to_owned();
        (
            Some((ConditionStatus::True, "Node", registered)),
            Member::Healthy,
        )
    } else {
        let reason = NotJoinedReason::NotSeen.as_str();
        let missing = "the Node is not registered".to_owned();
        (
            Some((ConditionStatus::False, reason, missing)),
            Member::Healthy,
        )
    };
    let (mut reason, mut message) = readiness(
        member,
        node.as_ref(),
        identity.node_name.as_deref(),
        unread.as_deref(),
        &answered,
    );
    let lacks_admin = Ability::Manage.is_denied_by(&config.roles);
    let system = if lacks_admin {
        None
    } else {
        Box::pin(System::refresh(&client, &cluster, machine, &answered)).await
    };
    let source = client.platform_of(&answered.version).await;
    if reason == Reason::Healthy && identity.hardware_uuid.is_none() {
        reason = Reason::NoHardwareUUID;
        message = if answered.version.platform == "container" {
            "the machine is healthy, but Ichor cannot remove it: it runs in a container and has no hardware UUID".to_owned()
        } else {
            format!(
                "the machine is healthy, but Ichor cannot remove it because it has no hardware UUID. To set one: {}",
                owner::uuid_override(&machine.spec.address)
            )
        };
    }
    if matches!(reason, Reason::Healthy | Reason::NoHardwareUUID)
        && let Some(node) = &node
        && let Some(by) = &node.cordoned_by
        && take_pods_again(ctx, key, &cluster, identity.node_name.as_deref(), by).await?
    {
        // The Node was read before it was uncordoned.
        ctx.wake(machine);
    }
    let api_server_version = if control_plane && !lacks_admin {
        crate::probe::components::api_server_version(&client).await
    } else {
        None
    };
    let control_plane = if control_plane
        && let Some(node) = &identity.node_name
        && let Ok(kubernetes) = ctx.credentials.kubernetes(&cluster).await
    {
        Some(control_plane::check(&kubernetes, node, &answered).await)
    } else {
        None
    };
    Ok(Found {
        ready: ConditionStatus::from(matches!(reason, Reason::Healthy | Reason::NoHardwareUUID)),
        reason,
        message,
        joined,
        identity: Some(identity),
        talos_version: Some(answered.version.tag),
        schedulable: node.as_ref().map(|n| n.schedulable),
        api_server_version,
        lacks_admin,
        kubernetes_version: node.map(|n| n.kubelet_version),
        maintenance: None,
        platform: Some(answered.version.platform),
        system,
        powers_off: source.ok().map(|platform| may_reconfigure(&platform)),
        node_ready,
        control_plane,
    })
}

/// Uncordons a Node whose cordon was set `by` a finished or deleted operation, such as a shutdown,
/// or an aborted removal whose TalosMachine was recreated. Returns whether it did.
async fn take_pods_again(
    ctx: &Context,
    key: &Key,
    cluster: &TalosCluster,
    node: Option<&str>,
    by: &str,
) -> Result<bool, PassError> {
    let operations = ctx
        .reader
        .list::<TalosOperation>(&key.namespace, None)
        .await;
    let is_at_work = |o: &TalosOperation| {
        o.metadata.uid.as_deref() == Some(by)
            && !o.phase().is_over()
            && crate::rollout::works_on(o, &key.name)
    };
    if operations?.iter().any(is_at_work) {
        return Ok(false);
    }
    if let (Ok(client), Some(node)) = (ctx.credentials.kubernetes(cluster).await, node)
        && let Ok(_admitted) = mode::admit(ctx, &key.namespace, &key.cluster, Work::Begun).await
    {
        drain::uncordon(&client, node, None, by, Duration::from_secs(10)).await?;
        tracing::info!(machine = key.name, node, "uncordoned the Node");
        return Ok(true);
    }
    Ok(false)
}

/// The readiness of a reachable machine. `unread` is the error from reading its Node, if any.
fn readiness(
    member: Member,
    node: Option<&NodeSeen>,
    name: Option<&str>,
    unread: Option<&str>,
    answered: &Answer,
) -> (MachineReadyReason, String) {
    use MachineReadyReason as Reason;
    match member {
        Member::Healthy => {}
        Member::Unhealthy => {
            let message = "the machine's etcd member is unhealthy";
            return (Reason::EtcdUnhealthy, message.to_owned());
        }
        Member::Stale => {
            let message = "the machine has the data of a former etcd member, and cannot rejoin etcd until it is wiped";
            return (Reason::StaleEtcdData, message.to_owned());
        }
    }
    let not_ready = |why: String| (Reason::NodeNotReady, why);
    let Some(name) = name else {
        return not_ready("Talos reports no node name".to_owned());
    };
    let Some(node) = node else {
        return not_ready(match unread {
            Some(why) => format!("Node {name} cannot be read: {why}"),
            None => format!("Node {name} does not exist: the kubelet has not registered it yet"),
        });
    };
    if !node.ready {
        return not_ready(format!("Node {name} is not Ready"));
    }
    if !answered.running {
        return not_ready(format!(
            "Talos is not running normally: its stage is {}",
            answered.stage
        ));
    }
    (Reason::Healthy, "the machine is healthy".to_owned())
}

fn node_name_of(machine: &TalosMachine, answered: Option<&str>) -> Option<String> {
    machine
        .spec
        .node_name
        .clone()
        .or_else(|| answered.map(str::to_owned))
        .or_else(|| node_name(machine, None))
}

/// The state of a machine's etcd member. A worker counts as healthy.
#[derive(Clone, Copy)]
enum Member {
    Healthy,
    Unhealthy,
    /// etcd no longer lists the member, but its data is still on the machine.
    Stale,
}

fn recorded_member(identity: &MachineIdentity) -> Option<u64> {
    names::parse_etcd_id(identity.etcd_member_id.as_deref()?)
}

/// The machine's membership according to `list`, and the state of its member.
async fn membership(
    client: &TalosClient,
    list: &[ListedMember],
    answered: &Answer,
    identity: &mut MachineIdentity,
    machine: &TalosMachine,
) -> (Option<(ConditionStatus, &'static str, String)>, Member) {
    let own = answered.member_id;
    let listed = own.and_then(|id| list.iter().find(|m| m.id == id));
    let not_joined = |reason: NotJoinedReason, message: &str| {
        let joined = (ConditionStatus::False, reason.as_str(), message.to_owned());
        (Some(joined), Member::Unhealthy)
    };
    if let Some(member) = listed {
        let id = names::format_etcd_id(member.id);
        identity.etcd_member_id = Some(id.clone());
        identity.etcd_member_name = Some(member.name.clone());
        identity.etcd_peer_urls.clone_from(&member.peer_urls);
        if member.learner {
            let message = "the machine's etcd member is a learner and cannot vote yet";
            return not_joined(NotJoinedReason::NeverVoter, message);
        }
        let message = format!("the machine is voting etcd member {id}");
        return (
            Some((ConditionStatus::True, "Member", message)),
            Member::Healthy,
        );
    }
    let recorded = recorded_member(identity);
    if recorded.is_some_and(|id| list.iter().any(|m| m.id == id)) {
        // The machine's own etcd is down, so keep the condition.
        (None, Member::Unhealthy)
    } else if recorded.is_some() || is_true(machine, JOINED) {
        let message = "the machine is no longer an etcd member";
        let (joined, member) = not_joined(NotJoinedReason::MemberGone, message);
        // A member that has left has no data. One that is rejoining has new data.
        let is_rejoining = list.iter().any(|m| listens_at(m, machine));
        let files = client.directory(ETCD_DIRECTORY).await.unwrap_or_default();
        let is_stale = !is_rejoining && !files.is_empty();
        (joined, if is_stale { Member::Stale } else { member })
    } else {
        let message = "the machine has not joined etcd";
        not_joined(NotJoinedReason::NeverVoter, message)
    }
}

/// Details that help a user recognize a machine in maintenance mode. They are untrusted.
async fn shown(seen: Maintenance, client: &TalosClient) -> MaintenanceStatus {
    let disks = client.disks().await.unwrap_or_default();
    let disk = |disk: &Disk| {
        let size = disk.size / 1_000_000_000;
        one_line(&format!("{} {size} GB {}", disk.path, disk.model), 120)
    };
    MaintenanceStatus {
        fingerprint: seen.fingerprint,
        hardware_uuid: seen.hardware_uuid.map(|uuid| one_line(&uuid, 64)),
        disks: disks.iter().take(16).map(disk).collect(),
    }
}

async fn unanswered(
    ctx: &Context,
    key: &Key,
    machine: &TalosMachine,
    cluster: &TalosCluster,
    identity: MachineIdentity,
    answer: NoAnswer,
) -> Found {
    use MachineReadyReason as Reason;
    let silent =
        matches!(&answer, NoAnswer::Failed(error) if !matches!(error, CallError::Credentials(_)));
    let read = node(ctx, cluster, identity.node_name.as_deref()).await;
    ctx.note_down(&key.uid, is_down(&read), Some(silent));
    let never_voter = machine.is_control_plane() && identity.etcd_member_id.is_none();
    let mut found = match answer {
        // Joining the wrong machine would give it the cluster's keys.
        NoAnswer::Maintenance(seen, _)
            if is_down(&read) == Some(false)
                || (identity.hardware_uuid.is_some()
                    && identity.hardware_uuid != seen.hardware_uuid) =>
        {
            let uuid = seen.hardware_uuid.as_deref().unwrap_or("none");
            Found::not_ready(
                Reason::IdentityMismatch,
                format!(
                    "the machine in maintenance mode at {} (hardware UUID {uuid}) appears to be a different one: the expected machine's Node is still Ready, or its UUID differs. \
                     Unless the machine was just wiped, correct spec.address",
                    machine.spec.address
                ),
            )
        }
        NoAnswer::Maintenance(seen, client) => {
            let mut found = Found::not_ready(
                Reason::Maintenance,
                "the machine is in maintenance mode: it has no configuration yet",
            );
            found.talos_version = Some(seen.talos_version.clone()).filter(|v| !v.is_empty());
            found.maintenance = Some(shown(seen, &client).await);
            found
        }
        NoAnswer::Failed(CallError::Credentials(why)) => {
            ctx.credentials.forget_talos(cluster).await;
            Found::not_ready(
                Reason::CredentialsInvalid,
                format!("the machine does not accept the Talos credentials: {why}"),
            )
        }
        NoAnswer::Failed(other) => Found::not_ready(Reason::NodeUnreachable, other.to_string()),
    };
    found.node_ready = if identity.node_name.is_some() {
        is_down(&read).map(|down| !down)
    } else {
        // Talos has never named the Node. `init` names each TalosMachine after its Node.
        let name = machine.spec.node_name.as_deref().unwrap_or(&key.name);
        let node = node(ctx, cluster, Some(name)).await;
        node.ok().flatten().map(|node| node.ready)
    };
    let recorded = machine.condition(JOINED).is_some();
    if never_voter && !recorded {
        found.joined = Some((
            ConditionStatus::False,
            NotJoinedReason::NotSeen.as_str(),
            "the agent has not reached the machine's Talos API yet".into(),
        ));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readiness_reason_does_not_depend_on_the_node_name() {
        use MachineReadyReason as Reason;
        let answered = Answer {
            running: true,
            ..Answer::default()
        };
        let node = |ready| NodeSeen {
            uid: "1".to_owned(),
            ready,
            kubelet_version: String::new(),
            cordoned_by: None,
            schedulable: SchedulableReason::AcceptsPods,
        };
        let of = |etcd_ok, node: Option<&NodeSeen>, unread| {
            let member = if etcd_ok {
                Member::Healthy
            } else {
                Member::Unhealthy
            };
            readiness(member, node, Some("etcd-1"), unread, &answered).0
        };
        assert_eq!(of(true, Some(&node(true)), None), Reason::Healthy);
        assert_eq!(of(true, Some(&node(false)), None), Reason::NodeNotReady);
        assert_eq!(of(true, None, Some("timed out")), Reason::NodeNotReady);
        assert_eq!(of(false, Some(&node(true)), None), Reason::EtcdUnhealthy);
    }
}
