//! Probes one machine.

use std::sync::Arc;
use std::time::Duration;

use ichor_api::conditions::MachineReadyReason;
use ichor_api::machine::MachineIdentity;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_rules::owners::member_id_of;
use ichor_rules::roles::Ability;
use ichor_talos::TalosClient;
use ichor_talos::config::TalosConfig;
use ichor_upgrade::kubernetes::image_version;

use super::found::{Found, Joined};
use super::health::{Member, lacks_uuid, membership, readiness, recorded_member, registration};
use super::unanswered::{unanswered, unmanaged};
use super::{api_server, identity, moved};
use crate::drain;
use crate::error::PassError;
use crate::probe::directories::{self, Access};
use crate::probe::etcd;
use crate::probe::facts::Answer;
use crate::probe::installation::System;
use crate::probe::node::{is_down, node};
use crate::probe::owner;
use crate::probe::{NoAnswer, may_reconfigure, who};
use crate::runtime::context::Context;
use crate::runtime::key::Key;
use crate::safeguards::mode::{self, Work};

/// With `scans`, the probe also looks for the directories that a wipe would erase.
pub async fn look(
    ctx: &Context,
    key: &Key,
    machine: &TalosMachine,
    scans: bool,
) -> Result<Found, PassError> {
    use MachineReadyReason as Reason;
    if let Some(found) = unmanaged(ctx, machine).await {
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
    if let Some(found) = identity::conflict(ctx, machine, &cluster) {
        return Ok(found);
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
    let found = match asked {
        Ok((_, answered)) if let Some(found) = identity::mismatch(machine, &answered) => found,
        Ok((client, answered)) => {
            let found = identified(ctx, key, machine, &cluster, &config, &client, answered);
            let mut found = found.await?;
            if scans && found.identity.is_some() {
                let access = if found.lacks_admin {
                    Access::Reader
                } else {
                    Access::Admin
                };
                found.directories = Box::pin(directories::scan(&client, access)).await.ok();
            }
            return Ok(found);
        }
        Err(error) => unanswered(ctx, key, machine, &cluster, error).await,
    };
    Ok(Box::pin(moved::explain(ctx, machine, &cluster, &config, found)).await)
}

/// Reads the health and the versions of a machine whose identity matches its TalosMachine.
async fn identified(
    ctx: &Context,
    key: &Key,
    machine: &TalosMachine,
    cluster: &TalosCluster,
    config: &Arc<TalosConfig>,
    client: &TalosClient,
    answered: Answer,
) -> Result<Found, PassError> {
    use MachineReadyReason as Reason;
    let control_plane = machine.is_control_plane();
    let mut identity = identity::current(machine, cluster, &answered);
    let read = node(ctx, cluster, identity.node_name.as_deref()).await;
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
        let member = etcd_member(
            ctx,
            (machine, client),
            cluster,
            config,
            &answered,
            &mut identity,
        );
        Box::pin(member).await
    } else {
        // If the Node could not be read, keep the recorded condition.
        let joined = unread.is_none().then(|| registration(node.as_ref()));
        (joined, Member::Healthy)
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
        Box::pin(System::refresh(client, cluster, machine, &answered)).await
    };
    let source = client.platform_of(&answered.version).await;
    if reason == Reason::Healthy && identity.hardware_uuid.is_none() {
        reason = Reason::NoHardwareUUID;
        message = lacks_uuid(machine, &answered);
    }
    let is_ready = matches!(reason, Reason::Healthy | Reason::NoHardwareUUID);
    if is_ready
        && let Some(node) = &node
        && let Some(by) = &node.cordoned_by
        && clear_stale_cordon(ctx, key, cluster, identity.node_name.as_deref(), by).await?
    {
        // The Node was read before it was uncordoned.
        ctx.wake(machine);
    }
    let settings = if control_plane && !lacks_admin {
        client.api_server().await
    } else {
        Ok(None)
    };
    let (control_plane, api_server) = if control_plane
        && let Some(node) = &identity.node_name
        && let Ok(kubernetes) = ctx.credentials.kubernetes(cluster).await
    {
        let check = api_server::check(
            ctx,
            machine,
            (client, &answered),
            (&kubernetes, node),
            &settings,
        );
        let (checked, status) = Box::pin(check).await;
        (Some(checked), status)
    } else {
        (None, None)
    };
    Ok(Found {
        ready: is_ready,
        reason,
        message,
        joined,
        identity: Some(identity),
        talos_version: Some(answered.version.tag),
        schedulable: node.as_ref().map(|n| n.schedulable),
        api_server_version: settings
            .ok()
            .and_then(|s| Some(image_version(&s?.image)?.to_string())),
        api_server,
        awaits_services: Some(!answered.waiting_services.is_empty())
            .filter(|waits| *waits || answered.running),
        lacks_admin,
        kubernetes_version: node.map(|n| n.kubelet_version),
        platform: Some(answered.version.platform),
        system,
        powers_off: source.ok().map(|platform| may_reconfigure(&platform)),
        node_ready,
        control_plane,
        elsewhere: None,
        unexpected_uuid: None,
        maintenance: None,
        directories: None,
    })
}

/// The membership of a control plane, and the state of its etcd member.
async fn etcd_member(
    ctx: &Context,
    (machine, client): (&TalosMachine, &TalosClient),
    cluster: &TalosCluster,
    config: &Arc<TalosConfig>,
    answered: &Answer,
    identity: &mut MachineIdentity,
) -> (Option<Joined>, Member) {
    let id = answered.member_id.or(recorded_member(identity));
    let mut others = ctx.watched_in(cluster);
    others.retain(|m| m.is_control_plane() && m.metadata.name != machine.metadata.name);
    let taken: Vec<_> = others.iter().filter_map(|m| member_id_of(m)).collect();
    let mut was_stale = false;
    loop {
        let Some(list) = etcd::members_for(ctx, config, cluster, (machine, client), id).await
        else {
            // Membership is unknown, so keep the recorded condition.
            return (None, Member::Unhealthy);
        };
        match membership(client, &list, answered, identity, machine, &taken).await {
            // The data can belong to a member that joined after the list was read.
            (_, Member::Stale) if !was_stale => was_stale = true,
            found => return found,
        }
    }
}

/// Uncordons a Node whose cordon was set `by` a finished or deleted operation, such as a shutdown,
/// or an aborted removal whose TalosMachine was recreated. Returns whether it did.
async fn clear_stale_cordon(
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
        drain::uncordon(&client, node, by, Duration::from_secs(10)).await?;
        tracing::info!(machine = key.name, node, "uncordoned the Node");
        return Ok(true);
    }
    Ok(false)
}
