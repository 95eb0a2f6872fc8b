//! Checks a machine's live state against the image that it is to install.

use futures::future::join_all;
use ichor_api::conditions::UpgradeReason;
use ichor_api::obstacle::Obstacle;
use ichor_api::upgrade::UpgradeRequest;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_rules::membership::may_be_member;
use ichor_talos::TalosClient;
use ichor_upgrade::{
    Installer, Version, check_install, check_planned, extensions, obstacle, rollback, running,
};
use kube::ResourceExt as _;

use super::messages::{pending, refusal, unreadable};
use super::target::resolve;
use crate::engine::pull::{NotPulled, Pull};
use crate::engine::rollout::{Rollout, Subject};
use crate::probe::facts::NodeFact;
use crate::probe::installation::{System, storage_version};
use crate::probe::look;
use crate::procedures::reboot::assess::identify;
use crate::procedures::reboot::decide::Seen;
use crate::runtime::context::Context;
use crate::status::overwrite::overwritten;
use ichor_api::installation::InstallReason;
use ichor_talos::lifecycle::Namespace;

/// A machine as it is now.
pub struct Live {
    /// A copy whose status includes `system`.
    pub machine: TalosMachine,
    pub system: System,
    /// The active configuration, which contains the cluster's keys.
    pub configuration: String,
}

impl Live {
    pub async fn read(
        talos: &TalosClient,
        machine: &TalosMachine,
        boot_id: &str,
    ) -> Result<Box<Self>, Obstacle> {
        let (system, configuration) = System::read(talos, boot_id).await.map_err(unreadable)?;
        let mut machine = machine.clone();
        system.store(machine.status.get_or_insert_default());
        Ok(Box::new(Self {
            machine,
            system,
            configuration,
        }))
    }

    /// The image that the operation may install or boot, or `None` if the machine already runs it.
    pub async fn target(
        &mut self,
        ctx: &Context,
        subject: Subject<'_>,
        cluster: &TalosCluster,
    ) -> Result<Option<Installer>, Obstacle> {
        let target = resolve(subject.operation, cluster, &self.machine);
        let target = match self.machine.pending_installation() {
            // A changed spec cannot undo what this operation has installed.
            Some(record)
                if Some(&record.operation_uid) == subject.operation.metadata.uid.as_ref() =>
            {
                Some(Installer::parse(&record.image))
            }
            // A second installation could erase the working boot entry, so a return boots the image first.
            Some(record)
                if let Some(version) =
                    subject.operation.return_to().filter(|_| !record.rollback) =>
            {
                let mut members = ctx.watched_in(cluster);
                members.retain(|m| may_be_member(m) && m.name_any() != subject.name);
                let all = members.iter().map(AsRef::as_ref).chain([&self.machine]);
                let version = version.parse().map_err(Obstacle::from)?;
                rollback::check_boot(&self.machine, &all.collect::<Vec<_>>(), &version)?;
                Some(Installer::parse(&record.image))
            }
            Some(record) if !matches!(&target, Ok(Some(target)) if target.image == record.image) => {
                return Err(pending(&self.machine, &record.image));
            }
            _ => target?,
        };
        let Some(target) = target else {
            return Ok(None);
        };
        let from = running::talos(&self.machine)?;
        let is_downgrade = target
            .version
            .as_ref()
            .is_some_and(|to| to.minor() < from.minor());
        if is_downgrade && self.machine.is_control_plane() {
            self.system.facts.etcd_storage_version = highest_storage_version(ctx, cluster).await;
            self.system
                .store(self.machine.status.get_or_insert_default());
        }
        check_install(&self.machine, &target)?;
        // A rollback or an explicit image may be the repair.
        let request = subject.operation.upgrade_request();
        if matches!(request, Some(UpgradeRequest::Talos(_)))
            && self.machine.pending_installation().is_none()
        {
            check_extensions(ctx, cluster, &target)?;
            check_planned(cluster, &self.machine, &target)?;
        }
        if overwritten(&self.machine).is_some() {
            let message = "waiting for the agent to restore another client's configuration change";
            return Err(obstacle(UpgradeReason::ConfigurationStaged, message));
        }
        Ok(Some(target))
    }
}

/// An installer is not installed on further machines once one has booted it without a listed extension.
fn check_extensions(
    ctx: &Context,
    cluster: &TalosCluster,
    target: &Installer,
) -> Result<(), Obstacle> {
    let watched = ctx.watched_in(cluster);
    let mut members: Vec<&TalosMachine> = watched.iter().map(|m| &**m).collect();
    // The cache has no order, and the message must not change between passes.
    members.sort_by_key(|m| m.name_any());
    members.retain(|m| may_be_member(m));
    members
        .iter()
        .filter(|m| cluster.installer_for(m) == Some(target.repository.as_str()))
        .try_for_each(|m| extensions::check(cluster, m, &members))
}

/// Asks every member, because the one that needs the rollback may be down.
async fn highest_storage_version(ctx: &Context, cluster: &TalosCluster) -> Option<String> {
    let config = &ctx.credentials.talos(cluster).await.ok()?;
    let mut members = ctx.watched_in(cluster);
    members.retain(|m| m.is_control_plane() && m.spec.approved);
    let mut reads = Vec::new();
    for member in members {
        reads.push(async move {
            storage_version(&ctx.connect(config, &member.spec.address).ok()?).await
        });
    }
    join_all(reads)
        .await
        .into_iter()
        .flatten()
        .max_by_key(|version| version.parse::<Version>().ok())
}

/// Checks a machine and pulls its installer ahead of its turn. An unreachable one is left to its turn.
pub async fn prepare(
    ctx: &Context,
    rollout: &dyn Rollout,
    subject: Subject<'_>,
) -> Result<(), Obstacle> {
    let (Some(machine), Some(cluster)) = (subject.machine, subject.cluster) else {
        return Ok(());
    };
    let config = ctx.credentials.talos(cluster).await;
    let (target, talos) = Box::pin(look(ctx, machine, config.as_deref(), false)).await;
    let (Seen::Machine(answer), Some(talos)) =
        (identify(machine, target, &NodeFact::NotAsked), talos)
    else {
        return Ok(());
    };
    let mut live = Live::read(&talos, machine, &answer.boot_id).await?;
    match live.target(ctx, subject, cluster).await? {
        Some(target) if live.machine.pending_installation().is_none() => {
            pull_installer(ctx, rollout, subject, &talos, &target.image).await
        }
        _ => Ok(()),
    }
}

/// The pull of the installer `image` on the subject's machine.
pub async fn installer_pull(
    rollout: &dyn Rollout,
    subject: Subject<'_>,
    image: &str,
) -> tokio::sync::OwnedMutexGuard<Pull> {
    let images = vec![(image.to_owned(), Namespace::System)];
    Pull::of(rollout.pull(subject.name), images).await
}

/// Continues that pull, and fails until it has finished.
pub async fn pull_installer(
    ctx: &Context,
    rollout: &dyn Rollout,
    subject: Subject<'_>,
    talos: &TalosClient,
    image: &str,
) -> Result<(), Obstacle> {
    let polled = installer_pull(rollout, subject, image)
        .await
        .poll(ctx, talos, subject.operation)
        .await;
    polled.map_err(|why| match why {
        NotPulled::Pulling => refusal(InstallReason::PullingInstaller, format!("pulling {image}")),
        NotPulled::Failed(_, error) => refusal(
            InstallReason::InstallerUnavailable,
            format!("cannot pull {image}: {error}. Ichor keeps trying. Check that the version is published and that the machine can reach the registry"),
        ),
    })
}
