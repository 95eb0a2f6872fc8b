//! Defines the arguments of `upgrade` and `plan upgrade`.

use clap::Args;
use ichor_api::TalosCluster;
use ichor_api::upgrade::Component;
use ichor_upgrade::Version;

use super::cluster::ClusterArg;
use crate::client::factory::Factories;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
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

pub fn requested(args: &VersionsArgs) -> impl Iterator<Item = (Component, String)> {
    let versions = Component::ALL
        .into_iter()
        .zip([&args.talos, &args.kubernetes]);
    versions.filter_map(|(component, version)| Some((component, version.as_ref()?.to_string())))
}

/// The cluster as it would be with the requested versions.
pub async fn with_targets(session: &Session, args: &VersionsArgs) -> Result<TalosCluster, Error> {
    let mut cluster =
        resources::named_or_only_cluster(session, args.cluster.name(), "plan upgrade").await?;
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
