//! Inspects the control planes before a restore is planned.

use futures::future::join_all;
use ichor_machine_config::patch_text::documents;
use ichor_talos::address::NodeAddress;
use ichor_talos::model::{EtcdMember, Volume};
use ichor_talos::recovery::Discovered;
use ichor_talos::{CallError, MachineType, TalosConfig, maintenance};
use itertools::Itertools as _;
use serde_json::Value;
use tokio::time::timeout;

use super::error::{Error, Refusal, Result};
use super::journal::Peer;
use super::observe::{ETCD_DEADLINE, Observed, connect, observe};
use crate::workstation::output::detail;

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
    pub unreachable: Vec<Peer>,
}

impl Survey {
    pub(super) async fn take(config: &TalosConfig, addresses: &[NodeAddress]) -> Result<Self> {
        let (mut survey, mut first_failure) = (Self::default(), None);
        let each = addresses
            .iter()
            .map(|address| Box::pin(inspect(config, address.to_string())));
        for (address, result) in addresses.iter().zip(join_all(each).await) {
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
                    let (state, failure) = if in_maintenance {
                        ("in maintenance mode".to_owned(), Error::Unconfigured)
                    } else {
                        (error.to_string(), Error::NoMachines(error.to_string()))
                    };
                    detail(format_args!("{}: {state}", address.host));
                    first_failure.get_or_insert(failure);
                    survey.unreachable.push(Peer {
                        name: address.host.clone(),
                        addresses: vec![address.host.clone()],
                        in_maintenance,
                    });
                }
                Err(error) => return Err(error),
            }
        }
        if let Some(failure) = first_failure.filter(|_| survey.machines.is_empty()) {
            return Err(failure);
        }
        survey.machines.sort_by(|a, b| a.name.cmp(&b.name));
        if let Some(name) = survey.machines.iter().map(|m| &m.name).duplicates().next() {
            let problem = "two addresses in --nodes have this host name";
            return Err(Refusal::Unsuitable(name.clone(), problem).into());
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
    let unparsable = || Refusal::Unsuitable(name.clone(), "its configuration cannot be parsed");
    let parse = |text: &str| -> Result<Vec<Value>, Refusal> {
        let parsed = documents(text).map_err(|_| unparsable())?;
        Ok(parsed.into_iter().map(|(_, document)| document).collect())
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
