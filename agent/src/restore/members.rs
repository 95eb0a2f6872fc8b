//! Accounts for every control plane. Old members that return can form a second cluster, or take
//! the restored one over.

use futures::future::join_all;
use ichor_backup::contents::Member;
use ichor_talos::address::NodeAddress;
use ichor_talos::recovery::ETCD_DIRECTORY;
use ichor_talos::{MachineType, TalosClient, TalosConfig};
use ichor_text::shell::Command;

use super::error::Refusal;
use super::journal::{Peer, Plan};
use super::survey::Survey;

/// The host in an address or in a peer URL.
pub(super) fn host(text: &str) -> String {
    let address = text.split_once("://").map_or(text, |(_, rest)| rest);
    NodeAddress::parse(address).map_or_else(|_| address.to_owned(), |address| address.host)
}

impl Peer {
    fn of_member(name: &str, urls: &[String]) -> Self {
        let addresses: Vec<_> = urls.iter().map(|url| host(url)).collect();
        let unnamed = addresses.first().filter(|_| name.is_empty());
        Self {
            name: unnamed.map_or(name, String::as_str).to_owned(),
            addresses,
        }
    }

    pub(super) fn matches(&self, name_or_address: &str) -> bool {
        self.name == name_or_address
            || self
                .addresses
                .iter()
                .any(|address| host(address) == host(name_or_address))
    }
}

/// Returns the control planes that are not restored, if all of them are declared offline.
pub(super) fn account<'a>(
    survey: &Survey,
    stored: impl Iterator<Item = &'a Member>,
    offline: &[String],
) -> Result<Vec<Peer>, Refusal> {
    let machines = &survey.machines;
    let live = machines.iter().flat_map(|machine| &machine.members);
    let members = (stored.map(|member| Peer::of_member(&member.name, &member.peer_urls)))
        .chain(live.map(|member| Peer::of_member(&member.name, &member.peer_urls)))
        .filter(|peer| {
            !machines
                .iter()
                .any(|m| peer.matches(&m.name) || peer.matches(&m.address))
        });
    let discovered = (machines.iter().flat_map(|machine| &machine.discovered))
        .filter(|found| machines.iter().all(|m| m.observed.node_id != found.node_id))
        .map(|found| Peer {
            name: found.hostname.clone(),
            addresses: found.addresses.clone(),
        })
        // Discovery remembers a reinstalled machine's former ID for 30 minutes.
        .filter(|peer| !machines.iter().any(|m| peer.matches(&m.address)));
    let unreachable = survey.unreachable.iter().map(|(address, _)| Peer {
        name: address.host.clone(),
        addresses: vec![address.host.clone()],
    });

    let mut absent: Vec<Peer> = Vec::new();
    for peer in members.chain(discovered).chain(unreachable) {
        match absent.iter_mut().find(|known| {
            known.matches(&peer.name) || peer.addresses.iter().any(|a| known.matches(a))
        }) {
            Some(known) => {
                known.addresses.extend(peer.addresses);
                known.addresses.sort();
                known.addresses.dedup();
            }
            None => absent.push(peer),
        }
    }
    absent.sort_by(|a, b| a.name.cmp(&b.name));
    if let Some(name) = offline
        .iter()
        .find(|name| !absent.iter().any(|peer| peer.matches(name)))
    {
        let is_running = machines
            .iter()
            .any(|m| m.name == *name || host(&m.address) == host(name));
        return Err(if is_running {
            Refusal::NotOffline(name.clone())
        } else {
            Refusal::UnknownOffline(name.clone())
        });
    }
    let (names, details): (Vec<_>, Vec<_>) = absent
        .iter()
        .filter(|peer| !offline.iter().any(|name| peer.matches(name)))
        .map(|peer| {
            (
                peer.name.as_str(),
                format!("{} ({})", peer.name, peer.addresses.join(", ")),
            )
        })
        .unzip();
    if names.is_empty() {
        return Ok(absent);
    }
    Err(Refusal::Unaccounted {
        details: details.join(", "),
        flag: Command::new("").flag("--offline", names.join(",")),
    })
}

/// Fails if a control plane that is declared offline responds and may have etcd data.
pub(super) async fn check_offline(config: &TalosConfig, plan: &Plan) -> Result<(), Refusal> {
    let peers = plan.offline.iter();
    let addresses = peers.flat_map(|peer| {
        peer.addresses
            .iter()
            .map(move |address| (&peer.name, address))
    });
    let probes = addresses.map(|(name, address)| async move {
        let client = TalosClient::connect(config, address).ok()?;
        let node_id = client.identity().await.ok()?;
        // The address may have been reused, or be a virtual IP.
        let is_harmless = plan
            .machines
            .iter()
            .any(|machine| machine.node_id == node_id)
            || client.machine_type().await == Ok(MachineType::Worker)
            || client
                .directory(ETCD_DIRECTORY)
                .await
                .is_ok_and(|names| names.is_empty());
        (!is_harmless).then(|| Refusal::NotOffline(name.clone()))
    });
    join_all(probes)
        .await
        .into_iter()
        .flatten()
        .next()
        .map_or(Ok(()), Err)
}
