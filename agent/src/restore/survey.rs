//! Inspects the control planes before a restore is planned.

use futures::future::join_all;
use ichor_machine_config::patch_text::documents;
use ichor_talos::address::NodeAddress;
use ichor_talos::model::{EtcdMember, Volume};
use ichor_talos::recovery::Discovered;
use ichor_talos::{CallError, MachineType, TalosConfig, maintenance};
use serde_json::Value;
use tokio::time::timeout;

use super::error::{Error, Refusal, Result};
use super::observe::{ETCD_DEADLINE, Observed, connect, observe};
use super::output::detail;

/// A reachable control plane.
#[derive(Default)]
pub(super) struct Machine {
    pub name: String,
    pub node_name: Option<String>,
    pub address: String,
    pub observed: Observed,
    /// The documents of the running configuration, and of the one for the next boot.
    pub configurations: [Vec<Value>; 2],
    pub etcd_image: Option<String>,
    pub volumes: Vec<Volume>,
    pub discovered: Vec<Discovered>,
    /// Empty unless the machine reaches an etcd cluster that has a leader.
    pub members: Vec<EtcdMember>,
}

#[derive(Default)]
pub(super) struct Survey {
    /// Sorted by name, so that two administrators would bootstrap the same machine.
    pub machines: Vec<Machine>,
    pub unreachable: Vec<(NodeAddress, Unavailable)>,
}

/// Why a machine cannot be inspected.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unavailable {
    #[error("in maintenance mode")]
    Maintenance,
    #[error(transparent)]
    Failed(CallError),
}

impl Survey {
    pub(super) async fn take(config: &TalosConfig, addresses: &[NodeAddress]) -> Result<Self> {
        let mut survey = Self::default();
        let results = join_all(
            addresses
                .iter()
                .map(|address| Box::pin(inspect(config, address.to_string()))),
        )
        .await;
        for (address, result) in addresses.iter().zip(results) {
            match result {
                Ok(machine) => {
                    let state = match &machine.observed {
                        observed if !observed.has_data => "no etcd data found",
                        observed if observed.role.is_some() => "etcd has quorum",
                        observed if observed.status.is_some() => "etcd has no leader",
                        _ => "etcd does not respond",
                    };
                    detail(format_args!("{} ({}): {state}", machine.name, address.host));
                    survey.machines.push(machine);
                }
                Err(Error::Talos(error)) => {
                    // Maintenance mode has its own certificate, which the talosconfig does not trust.
                    let in_maintenance = matches!(error, CallError::Credentials(_))
                        && maintenance::probe(&address.to_string()).await.is_ok();
                    let error = if in_maintenance {
                        Unavailable::Maintenance
                    } else {
                        Unavailable::Failed(error)
                    };
                    detail(format_args!("{}: {error}", address.host));
                    survey.unreachable.push((address.clone(), error));
                }
                Err(error) => return Err(error),
            }
        }
        if let ([], [(_, error), ..]) = (&survey.machines[..], &survey.unreachable[..]) {
            return Err(match error {
                Unavailable::Maintenance => Error::Unconfigured,
                Unavailable::Failed(error) => Error::NoMachines(error.to_string()),
            });
        }
        survey.machines.sort_by(|a, b| a.name.cmp(&b.name));
        if let Some(pair) = survey
            .machines
            .windows(2)
            .find(|pair| pair[0].name == pair[1].name)
        {
            return Err(Refusal::Unsuitable(
                pair[0].name.clone(),
                "two addresses in --nodes have this host name",
            )
            .into());
        }
        Ok(survey)
    }

    /// A machine that is in, or can reach, an etcd cluster with quorum.
    pub(super) fn quorum_witness(&self) -> Option<&Machine> {
        self.machines
            .iter()
            .find(|machine| machine.observed.role.is_some() || !machine.members.is_empty())
    }
}

/// Returns [`Error::Talos`] only if the machine does not respond at all.
async fn inspect(config: &TalosConfig, address: String) -> Result<Machine> {
    let client = connect(config, &address)?;
    let name = client.hostname().await?;
    let failed = |error| Error::Inspect(name.clone(), error);
    if client.machine_type().await.map_err(failed)? != MachineType::ControlPlane {
        return Err(
            Refusal::Unsuitable(name, "it is not a control plane. Remove it from --nodes").into(),
        );
    }
    let members = async {
        let members = timeout(ETCD_DEADLINE, client.etcd_members(false)).await;
        Ok(members.ok().and_then(Result::ok).unwrap_or_default())
    };
    let (observed, node_name, (running, next), etcd_image, volumes, discovered, members) =
        tokio::try_join!(
            observe(&client),
            client.node_name(),
            client.configurations(),
            client.etcd_image(),
            client.volume_statuses(),
            client.discovered_control_planes(),
            members,
        )
        .map_err(failed)?;
    let parse = |text: &str| match documents(text) {
        Ok(documents) => Ok(documents
            .into_iter()
            .map(|(_, document)| document)
            .collect()),
        Err(_) => Err(Refusal::Unsuitable(
            name.clone(),
            "its configuration cannot be parsed",
        )),
    };
    let configurations = [parse(&running)?, parse(next.as_ref().unwrap_or(&running))?];
    Ok(Machine {
        name,
        node_name,
        address,
        observed,
        configurations,
        etcd_image,
        volumes,
        discovered,
        members,
    })
}
