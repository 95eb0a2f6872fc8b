//! Reads the state on which one step of a machine's Kubernetes upgrade is decided.

use futures::future::join_all;
use ichor_api::kubernetes::KubernetesReason::{ConfigurationInProgress, DowntimeNotAllowed};
use ichor_api::obstacle::Obstacle;
use ichor_api::recovery::Recovery;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_k8s::DirectReader;
use ichor_k8s::reader::FreshMachines;
use ichor_rules::disruption::Disruption;
use ichor_rules::membership::may_be_member;
use ichor_rules::peers::Peers;
use ichor_upgrade::Version;
use ichor_upgrade::kubernetes::{Component, image_version};
use kube::ResourceExt as _;

use super::decide::{Facts, Found};
use super::health::{self, not_ready};
use super::inspect::Inspection;
use super::orders::Objects;
use super::state::{State, Timer};
use crate::engine::rollout::Rollout;
use crate::engine::steps::Run;
use crate::error::PassError;
use crate::probe::{components, control_plane, machines, peers, recovery};
use crate::runtime::context::Context;
use crate::runtime::time::elapsed;
use crate::safeguards::{Checked, Safeguards};
use crate::status::overwrite::{Overwritten, overwritten};

/// The facts for one decision, and the objects and connections to act on.
pub struct Observed {
    pub facts: Facts,
    pub subject: Objects,
    pub version: Version,
    /// The components that must have this version afterwards.
    pub components: &'static [Component],
    allows_downtime: bool,
    pub inspection: Option<Inspection>,
    /// The configuration to send.
    pub edited: Option<String>,
    /// The other control planes, except skipped ones.
    pub peers: Vec<TalosMachine>,
    /// Whether the call only restores another client's edit, which the previous call overwrote.
    pub restores_edit: bool,
    pub checked: Option<Checked>,
    /// The state of the Node just before its kubelet is upgraded.
    pub baseline: Option<Box<Recovery>>,
}

impl Observed {
    pub fn boot_id(&self) -> Option<String> {
        Some(self.inspection.as_ref()?.answer.boot_id.clone())
    }

    /// Whether the call changes the image of the API server.
    pub fn restarts_api_server(&self) -> bool {
        let found = self.inspection.as_ref();
        let image = found.and_then(|found| found.images.get(&Component::ApiServer));
        !self.restores_edit
            && image.is_some_and(|image| image_version(image).as_ref() != Some(&self.version))
    }
}

pub(super) async fn observe(
    ctx: &Context,
    rollout: &dyn Rollout,
    name: &str,
    run: &mut Run<State>,
) -> Result<Observed, PassError> {
    let namespace = &run.operation.namespace;
    let (operation, cluster, machines) = tokio::try_join!(
        ctx.reader
            .get::<TalosOperation>(namespace, &run.operation.name),
        ctx.reader.get::<TalosCluster>(namespace, &run.cluster),
        machines::related(ctx, namespace, &run.cluster, name),
    )?;
    let operation = operation
        .filter(|o| o.metadata.uid.as_ref() == Some(&run.operation.uid))
        .ok_or(PassError::Gone)?;
    let machine = machines.iter().find(|m| m.name_any() == name).cloned();
    let is_peer = |m: &&TalosMachine| {
        m.is_control_plane()
            && may_be_member(m)
            && m.name_any() != name
            && !operation.skips(&m.name_any())
    };
    let peers = machines.iter().filter(is_peer).cloned().collect();
    let subject = Objects {
        operation,
        name: name.to_owned(),
        machine,
        cluster,
    };
    let orders = rollout.orders(subject.subject()).ok_or(PassError::Gone)?;
    let (operation, machine) = (&subject.operation, subject.machine.as_ref());
    let version = operation.kubernetes_target().and_then(|v| v.parse().ok());
    let version: Version = version.ok_or(PassError::Gone)?;
    let in_flight = orders.in_flight == Some(true);

    let now = ctx.clock.now();
    let mut intent = None;
    if let Some(machine) = machine {
        intent = run.observe_intent(ctx, machine, now).await?;
        if in_flight
            && run.state.overwritten.is_none()
            && let Some(stored) = overwritten(machine)
            && let Ok(key) = ctx.encryption_key().await
        {
            run.state.overwritten = Overwritten::decrypt(stored, key);
        }
    }
    let waited = run
        .state
        .timers
        .note(&Timer::InFlight, in_flight && intent.is_none(), now);
    let cluster = subject.cluster.as_ref();
    let is_orphaned = cluster.is_none_or(TalosCluster::is_being_deleted);
    let orphaned = is_orphaned.then(|| "the TalosCluster was deleted".to_owned());
    let blocked_for = orders.blocked_since.as_ref().map(elapsed);
    let facts = Facts {
        found: Found::Outdated(None),
        intent,
        skip: orders.skip.or(orphaned),
        is_abandoned: operation.skips(name) || machine.is_none_or(TalosMachine::is_being_deleted),
        is_held: operation.is_being_deleted() || orders.pause.is_some(),
        awaits_recovery: orders.awaits_recovery,
        in_flight,
        lock_held: run.lock.is_held(),
        pulled: run.state.pulled,
        has_expired: !operation.is_automatic()
            && blocked_for.unwrap_or_default() >= ctx.settings.hold_after,
        is_overdue: waited.is_some_and(|waited| waited >= ctx.settings.configuration_boot),
    };
    let is_control_plane = machine.is_some_and(TalosMachine::is_control_plane);
    let mut observed = Observed {
        facts,
        version,
        components: super::components(operation.kubernetes_step(), is_control_plane),
        allows_downtime: orders.request.is_override(),
        subject,
        inspection: None,
        edited: None,
        peers,
        restores_edit: false,
        checked: None,
        baseline: None,
    };
    let found = Box::pin(probe(ctx, &mut observed, &machines, &mut run.state))
        .await
        .unwrap_or_else(Found::Unknown);
    let boot_id = observed.boot_id();
    if let Some((intent, _)) = &mut observed.facts.intent {
        intent.note_boot(boot_id.as_deref());
    }
    let ready_for = run
        .state
        .timers
        .note(&Timer::Ready, found == Found::Ready, ctx.clock.now());
    // A container without probes is briefly Ready each time that it starts, even if it then exits.
    let is_stable = ready_for.is_some_and(|time| time >= ctx.settings.configuration_health / 12);
    // A new kubelet may replace the static pods, whose old status stays Ready for some seconds.
    let may_restart = observed.components == Component::ALL
        && !observed.facts.awaits_recovery
        && waited < Some(ctx.settings.configuration_health / 2);
    observed.facts.found =
        if is_stable && (!may_restart || Box::pin(have_restarted(ctx, &observed)).await) {
            Found::Stable
        } else {
            found
        };
    if observed.facts.lock_held
        && observed.edited.is_some()
        && observed.components.contains(&Component::Kubelet)
    {
        observed.baseline = Box::pin(baseline(ctx, &observed.subject)).await?;
    }
    Ok(observed)
}

/// Whether the new kubelet has replaced all static pods.
async fn have_restarted(ctx: &Context, observed: &Observed) -> bool {
    let subject = &observed.subject;
    if let (Some(machine), Some(cluster)) = (&subject.machine, &subject.cluster)
        && let Some(record) = machine.recovery()
        && record.kubernetes_target.as_deref() == subject.operation.kubernetes_target()
        && let Ok(client) = ctx.credentials.kubernetes(cluster).await
    {
        return control_plane::have_restarted(&client, &record.node_name, &record.changed_at).await;
    }
    false
}

async fn baseline(ctx: &Context, subject: &Objects) -> Result<Option<Box<Recovery>>, PassError> {
    let (Some(machine), Some(cluster)) = (&subject.machine, &subject.cluster) else {
        return Ok(None);
    };
    let client = ctx.credentials.kubernetes(cluster).await.ok();
    let node = machine.identity().node_name;
    let step = ichor_rollout::standing::Step {
        kubernetes_target: subject.operation.kubernetes_target().map(str::to_owned),
        checks: recovery::passed_checks(ctx, cluster, &subject.operation.metadata),
        ..Default::default()
    };
    recovery::baseline(ctx, machine, client.as_ref().zip(node.as_ref()), step).await
}

async fn probe(
    ctx: &Context,
    observed: &mut Observed,
    machines: &FreshMachines,
    state: &mut State,
) -> Result<Found, Obstacle> {
    let (Some(machine), Some(cluster)) = (&observed.subject.machine, &observed.subject.cluster)
    else {
        return Err(Obstacle::preflight(
            "the TalosMachine or its TalosCluster does not exist",
        ));
    };
    let (components, version) = (observed.components, &observed.version);
    let client = ctx.credentials.kubernetes(cluster).await;
    let client = client.map_err(Obstacle::preflight)?;
    let reader = DirectReader::new(client.clone());
    let inspection = Inspection::read(ctx, cluster, machine).await?;
    let active = &inspection.configuration;
    state
        .overwritten
        .take_if(|edit| edit.text(machine, active).is_none());
    let restored = state
        .overwritten
        .as_ref()
        .and_then(|edit| edit.text(machine, active));
    let edited = components::upgraded(
        restored.unwrap_or(active),
        &inspection.images,
        components,
        version,
    )?;
    let edited = edited
        .or(restored.map(str::to_owned))
        .filter(|text| text != active);
    let found = if edited.is_none() {
        state.overwritten = None;
        let health = health::check(&reader, &inspection, components, Some(version)).await;
        health.map_or_else(|why| Found::Starting(why.message), |()| Found::Ready)
    } else if restored.is_some() {
        observed.restores_edit = true;
        Found::Outdated(inspection.check_settled().err())
    } else {
        let checked = async {
            inspection.check(version, observed.subject.operation.is_automatic())?;
            check_machine(&reader, machine, &inspection).await?;
            if machine.is_control_plane() {
                check_peers(ctx, &reader, cluster, observed).await?;
            }
            let peers = Box::pin(read_peers(ctx, &client, cluster, machine, observed)).await?;
            let safeguards = Safeguards::of_restart(cluster, machine, machines, &peers);
            let checked = Box::pin(safeguards.check(ctx, Disruption::Restart)).await;
            checked.map_err(Obstacle::preflight)
        };
        Found::Outdated(match checked.await {
            Ok(checked) => observed
                .checked
                .insert(checked)
                .failed()
                .map(Obstacle::from),
            Err(why) => Some(why),
        })
    };
    (observed.inspection, observed.edited) = (Some(inspection), edited);
    Ok(found)
}

async fn check_machine(
    reader: &DirectReader,
    machine: &TalosMachine,
    inspection: &Inspection,
) -> Result<(), Obstacle> {
    if overwritten(machine).is_some() {
        return Err(Obstacle::new(
            ConfigurationInProgress,
            "waiting for the agent to restore another client's configuration change",
        ));
    }
    let kubelet = health::running(reader, inspection, Component::Kubelet).await?;
    let configured = inspection
        .images
        .get(&Component::Kubelet)
        .and_then(|image| image_version(image));
    // Another version may repair a kubelet that never started with its current image.
    if kubelet.is_ready || (kubelet.version.is_some() && kubelet.version != configured) {
        return Ok(());
    }
    Err(not_ready(
        "the Node is not Ready, so an upgrade could not be verified",
    ))
}

/// Reads the other control planes for the checks of a restart. A skipped one is not relied on.
async fn read_peers(
    ctx: &Context,
    client: &kube::Client,
    cluster: &TalosCluster,
    machine: &TalosMachine,
    observed: &Observed,
) -> Result<Peers, Obstacle> {
    let mut peers = Peers::default();
    if machine.is_control_plane() {
        let config = ctx.credentials.talos(cluster).await;
        let config = config.map_err(Obstacle::preflight)?;
        let relied_on = [&observed.peers[..], std::slice::from_ref(machine)].concat();
        peers = peers::read(ctx, client, &config, &relied_on, &machine.name_any()).await;
    }
    peers.needs_only_api_servers = true;
    Ok(peers)
}

/// Checks that the components of the other control planes can take over. This also verifies the
/// control planes that were upgraded earlier.
async fn check_peers(
    ctx: &Context,
    reader: &DirectReader,
    cluster: &TalosCluster,
    observed: &Observed,
) -> Result<(), Obstacle> {
    if observed.peers.is_empty() && !observed.allows_downtime {
        let message = "the upgrade would restart the only API server. To accept that, set spec.rollout.allowDowntime to true";
        return Err(Obstacle::new(DowntimeNotAllowed, message));
    }
    let check = async |peer: &TalosMachine| {
        let checked = async {
            let inspection = Inspection::read(ctx, cluster, peer).await?;
            // An API server uses only the etcd member on its own machine.
            if inspection.answer.member_id.is_none() {
                return Err(not_ready("etcd is not healthy"));
            }
            health::check(reader, &inspection, observed.components, None).await
        };
        checked.await.map_err(|why| {
            not_ready(&format!(
                "waiting for control plane {}: {}",
                peer.name_any(),
                why.message
            ))
        })
    };
    let checks: Vec<_> = observed.peers.iter().map(check).collect();
    join_all(checks).await.into_iter().collect()
}
