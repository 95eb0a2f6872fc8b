//! The election for a layer 2 virtual IP. As in Talos, the candidate that has waited longest holds the
//! address, whether or not its API server is ready.

use super::node::Node;
use super::{documents, lock};

/// The only link of a simulated machine.
const LINK: &str = "eth0";

impl Node {
    /// The virtual IP, if the machine holds it.
    pub fn virtual_ip(&self) -> Option<String> {
        let is_first = lock(&self.cluster()?.election).first() == Some(&self.name);
        is_first.then(|| self.configured_virtual_ip())?
    }

    fn configured_virtual_ip(&self) -> Option<String> {
        documents(&self.active_config())
            .iter()
            .find_map(|document| {
                let address = if document["kind"] == "Layer2VIPConfig" && document["link"] == LINK {
                    &document["name"]
                } else {
                    let devices = document["machine"]["network"]["interfaces"].as_array()?;
                    &devices.iter().find(|device| device["interface"] == LINK)?["vip"]["ip"]
                };
                address.as_str().map(str::to_owned)
            })
    }

    /// Joins or leaves the election.
    pub(super) fn campaign(&self, is_up: bool) {
        let Some(cluster) = self.cluster().filter(|_| self.is_control_plane()) else {
            return;
        };
        let is_candidate = is_up && self.configured_virtual_ip().is_some();
        let mut candidates = lock(&cluster.election);
        if !is_candidate {
            candidates.retain(|name| *name != self.name);
        } else if !candidates.contains(&self.name) {
            candidates.push(self.name.clone());
        }
    }
}
