//! Reads the addresses and links on which a firewall or MTU change is judged.

use ichor_k8s::DirectReader;
use ichor_k8s::reader::ReadError;
use ichor_machine_config::network::Surroundings;
use ichor_machine_config::network::mtu::Link;
use ichor_talos::{CallError, TalosClient};
use k8s_openapi::api::core::v1::Node;
use kube::api::ListParams;

/// Up to this many Nodes are read singly. A worker has few peers, even in a large cluster.
const SINGLE_READS: usize = 8;

/// Adds the addresses of the Nodes, which may be in another network than the Talos API.
pub async fn add_addresses(
    reader: &DirectReader,
    around: &mut Surroundings,
) -> Result<(), ReadError> {
    let mut hosts: Vec<_> = around.peers.iter_mut().chain([&mut around.host]).collect();
    let names: Vec<_> = hosts.iter().filter_map(|host| host.node.clone()).collect();
    let mut add = |node: Node| {
        if let Some(host) = hosts
            .iter_mut()
            .find(|host| host.node == node.metadata.name)
        {
            let addresses = node
                .status
                .and_then(|status| status.addresses)
                .unwrap_or_default();
            host.addresses.extend(
                addresses
                    .iter()
                    .filter_map(|a| a.address.parse::<std::net::IpAddr>().ok()),
            );
        }
    };
    if names.len() > SINGLE_READS {
        return reader.scan(None, ListParams::default(), &mut add).await;
    }
    for name in names {
        if let Some(node) = reader.get_cluster(&name).await? {
            add(node);
        }
    }
    Ok(())
}

pub async fn links(talos: &TalosClient) -> Result<Vec<Link>, CallError> {
    let all = talos.links().await?;
    let each = all.iter().map(|link| {
        let parents = all.iter().filter(|parent| parent.carries(link));
        Link {
            names: link.names(),
            mtu: link.mtu,
            addresses: link.addresses.clone(),
            parents: parents.map(|parent| parent.name.clone()).collect(),
        }
    });
    Ok(each.collect())
}
