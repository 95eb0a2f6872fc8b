//! The arguments that name a TalosCluster. `--cluster` is taken: it selects a kubeconfig cluster.

use clap::Args;
use ichor_api::TalosCluster;

use crate::args::{complete, parse};
use crate::client::kinds::{self, Kind, Named};
use crate::client::resources;
use crate::client::session::Session;
use crate::ui::error::{Error, exit};

/// The cluster that a command is about.
#[derive(Args, Clone, Debug)]
pub struct ClusterArg {
    /// A TalosCluster. Optional if the namespace has only one
    #[arg(id = "talos-cluster", value_name = "CLUSTER", conflicts_with = "of", value_parser = parse::name(kinds::CLUSTER), add = complete::of(kinds::CLUSTER))]
    name: Option<String>,
    /// The same as CLUSTER
    #[arg(long, value_name = "CLUSTER", value_parser = parse::name(kinds::CLUSTER), add = complete::of(kinds::CLUSTER))]
    of: Option<String>,
}

impl ClusterArg {
    pub fn name(&self) -> Option<&str> {
        self.name.as_deref().or(self.of.as_deref())
    }
}

/// The cluster of the machines that a command is about.
#[derive(Args, Clone, Debug)]
pub struct OfFlag {
    /// The TalosCluster to select, if the namespace has several
    #[arg(long, value_name = "CLUSTER", value_parser = parse::name(kinds::CLUSTER), add = complete::of(kinds::CLUSTER))]
    pub of: Option<String>,
}

impl OfFlag {
    /// The object that a report is about: `name`, or else this cluster.
    pub fn subject(&self, name: Option<&Named>) -> Option<Named> {
        let kind = Some(Kind::Cluster);
        name.cloned()
            .or(self.of.clone().map(|name| Named { name, kind }))
    }

    /// The named or the only cluster. `command` is for the hint.
    pub async fn read(
        &self,
        session: &Session,
        command: &'static str,
    ) -> Result<TalosCluster, Error> {
        let found = resources::named_or_only_cluster(session, self.of.as_deref(), command).await;
        found.map_err(|error| match error.exit_code() {
            exit::USAGE => error.note("Use --of CLUSTER."),
            _ => error,
        })
    }
}
