//! Reads a machine's join configuration from the Secret, and the facts that it must fit.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ichor_api::conditions::READY;
use ichor_api::machine::ConfigurationEntry;
use ichor_api::upgrade::Component;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_machine_config::{PlanError, forms};
use ichor_talos::config::TalosConfig;
use ichor_talos::maintenance::ProbeError;
use ichor_talos::{CallError, TalosClient};
use ichor_text::printable;
use ichor_upgrade::{Version, running};
use kube::ResourceExt as _;

use crate::join_config::addresses::static_addresses;
use crate::join_config::fit::{Fit, Misfit, adapt, check};
use crate::join_config::{api_access, network, patches, versions};
use crate::probe::node_name;
use crate::runtime::context::Context;
use crate::runtime::credentials::CredentialsError;

/// After how many unreachable machines a join waits. Each costs a timeout.
pub(super) const PEER_ATTEMPTS: usize = 2;

/// Why there is no usable join configuration for a machine.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Secret(#[from] CredentialsError),
    #[error("the join configuration does not fit the machine: {cause}. Fix the configuration in Secret {}, or the patch that sets this value", printable(.secret))]
    Misfit { secret: String, cause: Misfit },
    #[error(
        "the first configuration lacks network settings that all healthy machines of this role have: {0}. Add them to a patch that targets the role, and wait until that patch is applied. If this machine does not need them, give it a patch that removes them with $patch: delete"
    )]
    Network(String),
    #[error("{0} rejects the join configuration in a dry run: {cause}. Fix the configuration in the Secret of spec.talos.configSecretRef, or the patch that sets this value", cause = printable(.1))]
    Rejected(String, String),
    #[error("cannot read the machine's disks: {0}")]
    Disks(CallError),
    #[error("cannot read the machine's platform: {0}")]
    Platform(CallError),
    #[error(transparent)]
    Maintenance(#[from] ProbeError),
    #[error("cannot compare the join configuration with that of {0}: {1}")]
    Peer(String, CallError),
    #[error(transparent)]
    ApiAccess(#[from] api_access::Error),
    #[error(
        "waiting for the agent to load the TalosConfigPatches. If this persists, look for a patch without a status: kubectl get tcp"
    )]
    PatchesUnknown,
    #[error(
        "TalosConfigPatch {0} targets the machine, but is inactive since an upgrade of Ichor. To activate the patch, change its spec"
    )]
    InactivePatch(String),
    #[error(
        "TalosConfigPatch {0} targets the machine, and may set its disk layout or encryption, but is unusable: {1}. Correct or delete that patch"
    )]
    UnusablePatch(String, String),
    #[error("TalosConfigPatch {0} cannot be applied to the machine: {1}")]
    SharedIdentity(String, String),
    #[error(transparent)]
    Read(#[from] ichor_k8s::reader::ReadError),
    #[error("cannot add the machine's patches to the join configuration: {0}")]
    Patches(#[from] PlanError),
}

/// A machine's first configuration.
#[derive(Clone)]
pub(crate) struct Prepared {
    pub text: String,
    /// The record of the patched values in `text`.
    pub entries: Vec<ConfigurationEntry>,
    /// Whether any patch applies to the machine, even if only after the join.
    pub has_patches: bool,
}

/// The join configuration for `machine`, which `client` is connected to.
pub(crate) async fn configuration(
    ctx: &Context,
    machine: &TalosMachine,
    machines: &[TalosMachine],
    cluster: &TalosCluster,
    credentials: &TalosConfig,
    client: &TalosClient,
) -> Result<Prepared, Error> {
    let keys = machine.join_secret_keys();
    let text = ctx.credentials.configuration(cluster, &keys).await?;
    let disks = match client.disks().await {
        Err(CallError::NotSupported(_)) => Vec::new(),
        disks => disks.map_err(Error::Disks)?,
    };
    let like = peer_configuration(ctx, cluster, machine, machines, credentials).await?;
    let mut others: Vec<_> = healthy(machines)
        .filter(|other| other.metadata.uid != machine.metadata.uid && !other.is_being_deleted())
        .collect();
    // A machine with a new boot disk keeps its Node.
    let kept_name =
        ichor_rules::owners::replaced_member_id(machine).and_then(|_| node_name(machine, None));
    let pin = cluster.pinned_version(machine);
    let pin = pin.and_then(|version| version.parse::<Version>().ok());
    let fit = Fit {
        role: machine.spec.role,
        host_name: machine.spec.node_name.as_deref().or(kept_name.as_deref()),
        taken_names: others
            .iter()
            .filter_map(|other| node_name(other, None))
            .collect(),
        disks: &disks,
        versions: healthy(machines)
            .filter_map(talos_version)
            .chain(pin.clone())
            .map(|version| version.minor())
            .collect(),
        like: like.as_deref(),
    };
    let misfit = |cause| {
        let secret = cluster.spec.talos.config_secret_ref.as_ref();
        let secret = secret.map_or("", |secret| secret.name.as_str());
        Error::Misfit {
            secret: format!("{}/{secret}", cluster.namespace().unwrap_or_default()),
            cause,
        }
    };
    let repository = cluster.installer_for(machine);
    // During an upgrade, the requested version may be several hops away.
    let running = healthy(machines)
        .filter(|m| m.is_control_plane())
        .filter_map(talos_version)
        .min();
    let is_managed = repository.is_some() || cluster.target_version(Component::Talos).is_some();
    let version = (pin.clone().or(running.filter(|_| is_managed))).filter(|_| fit.installs());
    let platform = match version {
        Some(_) => client.version().await.map_err(Error::Platform)?.platform,
        None => String::new(),
    };
    let mut text = adapt(&text, &fit).map_err(misfit)?;
    // Before the patches too, so that those that leave the installer alone keep their record.
    if let Some(version) = &version {
        text = versions::with_installer(&text, repository, version, &platform).unwrap_or(text);
    }
    let mut prepared = patches::add(ctx, cluster, machine, machines, credentials, text).await?;
    if let Some(version) = &version {
        let text = versions::with_installer(&prepared.text, repository, version, &platform)
            .map_err(misfit)?;
        if text != prepared.text {
            // A patched installer would count as a conflict. It is set after the join instead.
            prepared.entries.retain(|own| {
                ![
                    "machine.install",
                    "machine.install.image",
                    "UnattendedInstallConfig",
                ]
                .contains(&own.map.as_str())
            });
            prepared.text = text;
        }
    }
    if let Some(pin) = &pin {
        let earlier = cluster
            .upgrade_history()
            .iter()
            .filter(|r| r.component == Component::Kubernetes);
        let kubelets = machines
            .iter()
            .filter_map(|m| running::version(m, Component::Kubernetes));
        let known = kubelets.chain(earlier.filter_map(|record| record.to.as_ref()?.parse().ok()));
        prepared.text = versions::for_pin(&prepared.text, pin, known).map_err(misfit)?;
    }
    check(&prepared.text, &fit).map_err(misfit)?;
    if let Some(conflict) = forms::conflicts(&prepared.text).pop() {
        return Err(misfit(Misfit::Forms(conflict.into())));
    }
    let unique = check_addresses(ctx, machine, machines, credentials, &prepared.text);
    unique.await.map_err(misfit)?;
    others.retain(|other| other.spec.role == machine.spec.role);
    let missing = network::missing(ctx, machine, &others, credentials, &prepared.text);
    let missing = Box::pin(missing).await?;
    if !missing.is_empty() {
        return Err(Error::Network(ichor_rules::deletion::list(&missing)));
    }
    Ok(prepared)
}

/// Checks that no other machine has one of the static addresses in `text`. Of an unreachable
/// machine, only `spec.address` is known.
async fn check_addresses(
    ctx: &Context,
    machine: &TalosMachine,
    machines: &[TalosMachine],
    credentials: &TalosConfig,
    text: &str,
) -> Result<(), Misfit> {
    let mut own = static_addresses(text);
    own.retain(|address| machine.spec.address.parse().as_ref() != Ok(address));
    if own.is_empty() {
        return Ok(());
    }
    let others = machines
        .iter()
        .filter(|m| m.metadata.uid != machine.metadata.uid);
    for other in others.filter(|other| !other.is_being_deleted()) {
        let mut theirs = BTreeSet::from_iter(other.spec.address.parse::<IpAddr>().ok());
        if other.is(READY)
            && let Ok(text) = running_configuration(ctx, credentials, other).await
        {
            theirs.extend(static_addresses(&text));
        }
        if let Some(address) = own.intersection(&theirs).next() {
            return Err(Misfit::Address(*address, other.name_any()));
        }
    }
    Ok(())
}

fn talos_version(machine: &TalosMachine) -> Option<Version> {
    machine.talos_version()?.parse().ok()
}

/// The configuration of another healthy machine, with the same role if possible. The first worker
/// follows a control plane.
async fn peer_configuration(
    ctx: &Context,
    cluster: &TalosCluster,
    machine: &TalosMachine,
    machines: &[TalosMachine],
    credentials: &TalosConfig,
) -> Result<Option<String>, Error> {
    let mut peers: Vec<_> = healthy(machines)
        .filter(|peer| peer.metadata.uid != machine.metadata.uid)
        // A worker must never choose the images of a control plane.
        .filter(|peer| peer.is_control_plane() || !machine.is_control_plane())
        // A pinned worker may have an old kubelet.
        .filter(|peer| cluster.pinned_version(peer).is_none())
        .collect();
    peers.sort_by_key(|peer| peer.spec.role != machine.spec.role);
    let mut failure = None;
    for peer in peers.into_iter().take(PEER_ATTEMPTS) {
        match running_configuration(ctx, credentials, peer).await {
            Ok(text) => return Ok(Some(text)),
            Err(error) => failure = Some(error),
        }
    }
    failure.map_or(Ok(None), Err)
}

pub(super) async fn running_configuration(
    ctx: &Context,
    credentials: &TalosConfig,
    peer: &TalosMachine,
) -> Result<String, Error> {
    let failed = |error| Error::Peer(peer.name_any(), error);
    let client = ctx
        .connect(credentials, &peer.spec.address)
        .map_err(failed)?;
    let text = client.configuration().await.map_err(failed)?;
    if ichor_machine_config::virtual_ip::is_withdrawn(&text) {
        let cause = "the machine is handing over its virtual IP";
        return Err(failed(CallError::Unreachable(cause.to_owned())));
    }
    Ok(text)
}

fn healthy(machines: &[TalosMachine]) -> impl Iterator<Item = &TalosMachine> {
    machines.iter().filter(|m| m.is(READY))
}
