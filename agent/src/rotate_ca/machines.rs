//! Lists the machines of a rotation, and inspects each one over new connections.

use futures::{StreamExt as _, stream};
use ichor_api::TalosMachine;
use ichor_k8s::reader::DirectReader;
use ichor_rules::membership::may_be_member;
use ichor_talos::{CallError, TalosClient, TalosConfig};
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;

use super::keys::{Keys, Trust};
use super::refusal::Refusal;
use super::stage::{Settings, Stage};
use crate::workstation::cluster::Cluster;
use crate::workstation::connect;
use crate::workstation::error::{Error, Result};

/// How many machines are inspected at a time.
const CONCURRENCY: usize = 32;

pub(super) struct Machine {
    pub name: String,
    pub address: String,
}

/// The cluster's machines, control planes first. Never empty.
pub(super) async fn list(cluster: &Cluster) -> Result<Vec<Machine>> {
    let client = cluster
        .credentials()
        .kubernetes(&cluster.object)
        .await
        .map_err(Error::kubernetes)?;
    let talos_name = |node: Node| {
        let info = node.status.as_ref()?.node_info.as_ref()?;
        info.os_image.starts_with("Talos").then(|| node.name_any())
    };
    let nodes: Vec<String> = DirectReader::new(client)
        .select(None, talos_name)
        .await
        .map_err(Error::kubernetes)?;
    let mut machines = cluster.machines().await?;
    let node_of = |m: &TalosMachine| m.identity().node_name;
    machines.retain(|m| may_be_member(m) || node_of(m).is_some_and(|name| nodes.contains(&name)));
    let declared: Vec<_> = machines.iter().filter_map(node_of).collect();
    if let Some(node) = nodes.into_iter().find(|node| !declared.contains(node)) {
        return Err(Refusal::UndeclaredNode(node).into());
    }
    machines.sort_by_key(|m| (!m.is_control_plane(), m.name_any()));
    if !machines.iter().any(TalosMachine::is_control_plane) {
        return Err(Refusal::NoControlPlane.into());
    }
    Ok(machines
        .into_iter()
        .map(|m| Machine {
            name: m.name_any(),
            address: m.spec.address,
        })
        .collect())
}

/// Why a machine cannot take a step now.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unavailable {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(
        "it has a staged configuration or one on trial. Reboot the machine, or wait for the trial to end"
    )]
    Unsettled,
}

pub(super) struct Seen {
    pub client: TalosClient,
    pub configuration: String,
    /// `None` if the configuration has another CA.
    pub stage: Option<Stage>,
    /// Whether the machine's API behaves as its stage requires.
    pub is_confirmed: bool,
}

/// The talosconfigs with which machines are inspected.
pub(super) struct Inspector<'k> {
    keys: &'k Keys,
    /// The client certificates, with both CAs.
    previous: TalosConfig,
    new: TalosConfig,
    /// The client certificates, with only their own CA.
    only_previous: TalosConfig,
    only_new: TalosConfig,
}

impl<'k> Inspector<'k> {
    pub(super) fn new(keys: &'k Keys) -> Result<Self> {
        Ok(Self {
            keys,
            previous: keys.credentials(&keys.previous_admin, Trust::Both)?,
            new: keys.credentials(&keys.new_admin, Trust::Both)?,
            only_previous: keys.credentials(&keys.previous_admin, Trust::Previous)?,
            only_new: keys.credentials(&keys.new_admin, Trust::New)?,
        })
    }

    pub(super) async fn all<'m>(
        &self,
        machines: &'m [Machine],
    ) -> Vec<(&'m Machine, Result<Seen, Unavailable>)> {
        let inspections = stream::iter(machines).map(|machine| self.one(machine));
        let results: Vec<_> = inspections.buffered(CONCURRENCY).collect().await;
        machines.iter().zip(results).collect()
    }

    pub(super) async fn one(&self, machine: &Machine) -> Result<Seen, Unavailable> {
        let reach = async |config| -> Result<TalosClient, CallError> {
            let client = connect(config, &machine.address)?;
            client.version().await.map(|_| client)
        };
        let (previous, new) = tokio::join!(reach(&self.previous), reach(&self.new));
        let accepts_new = new.is_ok();
        let rejects_previous = matches!(previous, Err(CallError::Credentials(_)));
        let client = new.or(previous)?;
        let (configuration, persistent) = client.configurations().await?;
        let is_settled = match persistent {
            Some(persistent) => persistent == configuration,
            None => !client.has_changed().await?,
        };
        if !is_settled {
            return Err(Unavailable::Unsettled);
        }
        let stage =
            Settings::read(&configuration).and_then(|settings| Stage::of(&settings, self.keys));
        let is_confirmed = match stage {
            None => false,
            Some(Stage::Previous) => reach(&self.only_previous).await.is_ok(),
            Some(Stage::Accepting) => accepts_new,
            Some(Stage::Issuing) => reach(&self.only_new).await.is_ok(),
            Some(Stage::New) => rejects_previous && reach(&self.only_new).await.is_ok(),
        };
        Ok(Seen {
            client,
            configuration,
            stage,
            is_confirmed,
        })
    }
}
