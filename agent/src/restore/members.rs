//! Accounts for every control plane. Old members that return can form a second cluster, or take
//! the restored one over.

use futures::future::join_all;
use ichor_backup::contents::Member;
use ichor_talos::address::NodeAddress;
use ichor_talos::{CallError, MachineType, TalosClient, TalosConfig, maintenance};
use ichor_text::shell::Command;
use itertools::Itertools as _;

use super::error::Refusal;
use super::journal::{Peer, Plan};
use super::observe::observe;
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
            ..Self::default()
        }
    }

    pub(super) fn matches(&self, name_or_address: &str) -> bool {
        let is_same = |address: &String| host(address) == host(name_or_address);
        self.name == name_or_address || self.addresses.iter().any(is_same)
    }
}

/// The known control planes that are not restored.
pub(super) fn absent<'a>(survey: &Survey, stored: impl Iterator<Item = &'a Member>) -> Vec<Peer> {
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
            ..Peer::default()
        })
        // Discovery remembers a reinstalled machine's former ID for 30 minutes.
        .filter(|peer| !machines.iter().any(|m| peer.matches(&m.address)));

    let mut absent: Vec<Peer> = Vec::new();
    for peer in members.chain(discovered).chain(survey.unreachable.clone()) {
        match absent.iter_mut().find(|known| {
            known.matches(&peer.name) || peer.addresses.iter().any(|a| known.matches(a))
        }) {
            Some(known) => {
                known.in_maintenance |= peer.in_maintenance;
                known.addresses.extend(peer.addresses);
                known.addresses.sort();
                known.addresses.dedup();
            }
            None => absent.push(peer),
        }
    }
    absent.sort_by(|a, b| a.name.cmp(&b.name));
    absent
}

/// Finds the machines in maintenance mode among those that `--nodes` does not list.
pub(super) async fn find_in_maintenance(absent: &mut [Peer]) {
    let probes = absent.iter_mut().map(async |peer| {
        let probes = peer.addresses.iter().map(|a| maintenance::probe(a));
        let found = join_all(probes).await.iter().any(Result::is_ok);
        peer.in_maintenance |= found;
    });
    join_all(probes).await;
}

/// Fails unless each `absent` control plane is in maintenance mode or is declared offline.
pub(super) fn account(survey: &Survey, absent: &[Peer], offline: &[String]) -> Result<(), Refusal> {
    let machines = &survey.machines;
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
    let mut missing = absent.to_vec();
    missing.retain(|peer| !peer.in_maintenance && !offline.iter().any(|name| peer.matches(name)));
    if missing.is_empty() {
        return Ok(());
    }
    let describe = |peer: &Peer| format!("{} ({})", peer.name, peer.addresses.join(", "));
    Err(Refusal::Unaccounted {
        details: missing.iter().map(describe).join(", "),
        flag: Command::new("").flag("--offline", missing.iter().map(|peer| &peer.name).join(",")),
    })
}

/// Fails if a control plane that is declared offline responds and may have etcd data.
pub(super) async fn check_offline(config: &TalosConfig, plan: &Plan) -> Result<(), Refusal> {
    let peers = plan.offline.iter();
    let addresses = peers.flat_map(|peer| std::iter::repeat(&peer.name).zip(&peer.addresses));
    let probes = addresses.map(|(name, address)| async move {
        let client = TalosClient::connect(config, address).ok()?;
        let node_id = match client.identity().await {
            Err(CallError::Refused { .. }) => return Some(Refusal::NotOffline(name.clone())),
            result => result.ok()?,
        };
        // The address may have been reused, or be a virtual IP.
        let is_harmless = plan
            .machines
            .iter()
            .any(|machine| machine.node_id == node_id)
            || client.machine_type().await == Ok(MachineType::Worker)
            || observe(&client).await.is_ok_and(|seen| seen.is_empty());
        (!is_harmless).then(|| Refusal::NotOffline(name.clone()))
    });
    let mut refusals = join_all(probes).await.into_iter().flatten();
    refusals.next().map_or(Ok(()), Err)
}
