//! Defines the arguments of `upgrade` and `plan upgrade`.

use clap::Args;
use ichor_api::TalosCluster;
use ichor_api::pin::pin;
use ichor_api::upgrade::Component;
use ichor_upgrade::Version;

use super::cluster::ClusterArg;
use crate::args::{complete, parse};
use crate::client::factory::Factories;
use crate::client::kinds;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::client::target::find;
use crate::ui::error::Error;
use crate::ui::io::Env;

/// A cluster and its target versions.
#[derive(Args, Clone, Debug)]
pub struct VersionsArgs {
    /// The Talos version, such as v1.14.1. Defaults to spec.talos.version
    #[arg(long, value_name = "VERSION")]
    pub talos: Option<Version>,
    /// The Kubernetes version, such as v1.37.0. Defaults to spec.kubernetes.version
    #[arg(long, value_name = "VERSION")]
    pub kubernetes: Option<Version>,
    /// Pin these workers to the Talos version, instead of setting the cluster's version
    #[arg(long, value_name = "MACHINE", value_delimiter = ',', requires = "talos", conflicts_with = "kubernetes", value_parser = parse::name(kinds::MACHINE_OR_NODE), add = complete::of(kinds::MACHINE))]
    pub machine: Vec<String>,
    /// URL of the Image Factory that is asked about the machines' extensions. Defaults to ICHOR_FACTORY, then the registry of each installer. "none" skips the check
    #[arg(long, value_name = "URL")]
    pub factory: Option<String>,
    #[command(flatten)]
    pub cluster: ClusterArg,
}

pub fn factories<'a>(args: &'a VersionsArgs, env: &'a Env) -> Factories<'a> {
    let flag = args.factory.as_deref();
    Factories { flag, env }
}

/// The requested versions of the whole cluster.
pub fn requested(args: &VersionsArgs) -> impl Iterator<Item = (Component, String)> {
    let versions = Component::ALL
        .into_iter()
        .zip([&args.talos, &args.kubernetes])
        .filter(|_| args.machine.is_empty());
    versions.filter_map(|(component, version)| Some((component, version.as_ref()?.to_string())))
}

/// The cluster as it is stored.
pub async fn stored(session: &Session, args: &VersionsArgs) -> Result<TalosCluster, Error> {
    resources::named_or_only_cluster(session, args.cluster.name(), "plan upgrade").await
}

/// `cluster` as it would be with the requested versions.
pub async fn with_targets(
    session: &Session,
    mut cluster: TalosCluster,
    args: &VersionsArgs,
) -> Result<TalosCluster, Error> {
    for (typed, version) in args.machine.iter().zip(args.talos.iter().cycle()) {
        let (machine, name) = (find(session, typed).await?, name_of(&cluster.metadata));
        if machine.is_control_plane() || machine.spec.cluster_ref.name != name {
            return Err(Error::usage(format!(
                "{typed} cannot be pinned, because it is not a worker of TalosCluster {name}"
            )));
        }
        pin(
            &mut cluster.spec.talos.pins,
            name_of(&machine.metadata),
            &version.to_string(),
        );
    }
    for (component, version) in requested(args) {
        match component {
            Component::Talos => cluster.spec.talos.version = Some(version),
            Component::Kubernetes => {
                cluster.spec.kubernetes.get_or_insert_default().version = Some(version);
            }
        }
    }
    if !cluster.manages_versions() {
        return Err(Error::usage(format!(
            "TalosCluster {} has no target version. Add --talos or --kubernetes",
            name_of(&cluster.metadata)
        )));
    }
    Ok(cluster)
}
