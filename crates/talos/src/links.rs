//! Reads a machine's network links.

use std::net::IpAddr;

use serde::Deserialize;

use crate::{CallError, TalosClient};

/// A link, as the kernel reports it.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LinkStatus {
    /// The name of the link.
    #[serde(skip)]
    pub name: String,
    /// The addresses on the link.
    #[serde(skip)]
    pub addresses: Vec<IpAddr>,
    /// The running MTU.
    pub mtu: u64,
    index: u32,
    link_index: u32,
    master_index: u32,
    kind: String,
    alias: String,
    alt_names: Vec<String>,
    hardware_addr: String,
    permanent_addr: String,
    bus_path: String,
    #[serde(rename = "pciID")]
    pci_id: String,
    driver: String,
}

impl LinkStatus {
    /// The name, and then the other values by which a configuration can select the link.
    pub fn names(&self) -> Vec<String> {
        let hardware = [
            &self.hardware_addr,
            &self.permanent_addr,
            &self.bus_path,
            &self.pci_id,
            &self.driver,
        ];
        let all = [&self.name, &self.alias]
            .into_iter()
            .chain(&self.alt_names)
            .chain(hardware);
        all.filter(|name| !name.is_empty()).cloned().collect()
    }

    /// Whether `other` is a VLAN on this link, or a bond or bridge that contains this link.
    pub fn carries(&self, other: &Self) -> bool {
        self.master_index == other.index || (other.kind == "vlan" && other.link_index == self.index)
    }
}

impl TalosClient {
    /// The machine's links, with their addresses.
    pub async fn links(&self) -> Result<Vec<LinkStatus>, CallError> {
        let kind = "LinkStatuses.net.talos.dev";
        let (links, addresses) = tokio::try_join!(
            self.list("network", kind),
            self.list("network", "AddressStatuses.net.talos.dev")
        )?;
        let each = links.into_iter().map(|resource| {
            let name = resource.metadata.unwrap_or_default().id;
            // The IDs have the form `LINK/ADDRESS/BITS`.
            let addresses = addresses.iter().filter_map(|address| {
                let mut parts = address.metadata.as_ref()?.id.split('/');
                parts.next().filter(|link| *link == name)?;
                parts.next()?.parse::<IpAddr>().ok()
            });
            let spec = serde_saphyr::from_str(&resource.spec.unwrap_or_default().yaml_spec);
            Ok(LinkStatus {
                addresses: addresses.collect(),
                name,
                ..spec.map_err(|error| self.odd(kind, &error.to_string()))?
            })
        });
        each.collect()
    }
}
