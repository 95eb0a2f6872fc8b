//! Detects settings that Talos accepted but cannot use. The affected component keeps running with its
//! previous settings, so the machine appears healthy until its next boot.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::proto::machine::LogsRequest;
use crate::{CallError, TalosClient};

/// A failing controller logs again at least every 90 seconds.
const LOG_LINES: i32 = 1000;
const LOG_BYTES: usize = 4 << 20;

#[derive(Deserialize)]
struct NodeIp {
    addresses: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct NodeIpFilter {
    valid_subnets: Vec<String>,
    exclude_subnets: Vec<String>,
}

impl NodeIpFilter {
    /// The last matching subnet decides, and a leading `!` negates it.
    fn selects(&self, address: IpAddr) -> bool {
        let matches = |subnet: &&String| {
            let subnet = subnet.trim_start_matches('!');
            subnet.parse::<IpAddr>() == Ok(address)
                || subnet
                    .parse::<IpNet>()
                    .is_ok_and(|net| net.contains(&address))
        };
        let last = self.valid_subnets.iter().rfind(matches);
        last.is_some_and(|subnet| !subnet.starts_with('!'))
            && !self.exclude_subnets.iter().any(|subnet| matches(&subnet))
    }
}

impl TalosClient {
    /// An address that the kubelet still uses although `nodeIP` excludes it. Talos keeps the previous
    /// address when the setting matches none.
    pub async fn stale_node_ip(&self) -> Result<Option<IpAddr>, CallError> {
        let (filter, current) = tokio::try_join!(
            self.kubelet_resource::<NodeIpFilter>("NodeIPConfigs.kubernetes.talos.dev"),
            self.kubelet_resource::<NodeIp>("NodeIPs.kubernetes.talos.dev")
        )?;
        Ok(filter.zip(current).and_then(|(filter, current)| {
            let mut addresses = current.addresses.iter().filter_map(|a| a.parse().ok());
            addresses.find(|address| !filter.selects(*address))
        }))
    }

    /// The Talos controllers that have failed and wait for their restart. Only the log reports this.
    pub async fn failing_controllers(&self) -> Result<BTreeSet<String>, CallError> {
        let request = LogsRequest {
            namespace: "system".to_owned(),
            id: "controller-runtime".to_owned(),
            tail_lines: LOG_LINES,
        };
        let mut machine = self.machine();
        let call = machine.logs(request);
        let log = self.read_bytes("Logs", LOG_BYTES, call).await?;
        Ok(failing(&String::from_utf8_lossy(&log)))
    }

    async fn kubelet_resource<T: DeserializeOwned>(
        &self,
        kind: &str,
    ) -> Result<Option<T>, CallError> {
        let spec = self
            .list("k8s", kind)
            .await?
            .pop()
            .and_then(|found| found.spec);
        spec.map(|spec| {
            serde_saphyr::from_str(&spec.yaml_spec)
                .map_err(|error| self.odd(kind, &error.to_string()))
        })
        .transpose()
    }
}

fn failing(log: &str) -> BTreeSet<String> {
    let events = log.lines().filter_map(|line| {
        let (message, fields) = line.split_once('{')?;
        let (_, name) = fields.split_once("\"controller\":")?;
        Some((message.trim_end(), name.split('"').nth(1)?))
    });
    let mut names = BTreeSet::new();
    for (message, name) in events {
        if message.ends_with("controller failed") {
            names.insert(name.to_owned());
        } else if message.ends_with("controller starting") {
            names.remove(name);
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_node_ip_filter_follows_order_and_exclusions() {
        for (filter, selected) in [
            ("validSubnets: [10.0.0.0/8]", true),
            ("validSubnets: [192.0.2.0/24, '::/0']", false),
            ("validSubnets: [10.0.0.0/8, '!10.0.0.5']", false),
            ("validSubnets: ['!10.0.0.5/32', 10.0.0.0/8]", true),
            (
                "{validSubnets: [0.0.0.0/0], excludeSubnets: [10.0.0.0/16]}",
                false,
            ),
        ] {
            let parsed: NodeIpFilter = serde_saphyr::from_str(filter).unwrap();
            assert_eq!(parsed.selects([10, 0, 0, 5].into()), selected, "{filter}");
        }
    }

    #[test]
    fn a_controller_that_restarted_is_no_longer_failing() {
        let log = r#"
ERROR controller failed {"controller": "a", "error": "x"}
ERROR controller failed {"controller": "b", "error": "controller starting"}
DEBUG restarting controller in 1s {"controller": "b"}
DEBUG controller starting {"controller": "a"}"#;
        assert_eq!(failing(log), ["b".to_owned()].into());
    }
}
