//! Compares the DNS servers that the kubelet gives to new pods.

use std::net::IpAddr;

use ipnet::{IpAdd as _, IpNet};
use serde_json::Value;

use super::texts;
use crate::Entry;
use crate::config::Config;
use crate::schema::LEGACY;

/// A change of `clusterDNS`.
#[derive(Debug, PartialEq, Eq)]
pub struct DnsChange {
    /// The addresses before the change.
    pub old: Vec<IpAddr>,
    /// The addresses after the change.
    pub new: Vec<IpAddr>,
    /// Whether all new addresses are in a Service subnet, and so are the same from every Node.
    pub is_service: bool,
    /// The cluster's DNS domain.
    pub domain: String,
}

impl DnsChange {
    /// The change between two configurations, if there is one.
    pub fn between(before: &str, after: &str) -> Option<Self> {
        let (before, after) = (Config::parse(before)?, Config::parse(after)?);
        let (old, new, subnets) = (servers(&before), servers(&after), service_subnets(&after));
        let domain = network(&before, "dnsDomain").and_then(Value::as_str);
        (old != new).then(|| Self {
            is_service: new
                .iter()
                .all(|ip| subnets.iter().any(|net| net.contains(ip))),
            domain: domain.unwrap_or("cluster.local").to_owned(),
            old,
            new,
        })
    }
}

fn network<'c>(config: &'c Config, field: &str) -> Option<&'c Value> {
    let legacy = || config.field(LEGACY, "cluster.network")?.get(field);
    config.field("KubeNetworkConfig", field).or_else(legacy)
}

fn service_subnets(config: &Config) -> Vec<IpNet> {
    let listed = network(config, "serviceSubnets").map(|list| texts(list).collect());
    let all = listed.unwrap_or_else(|| vec!["10.96.0.0/12"]).into_iter();
    all.filter_map(|subnet| subnet.parse().ok()).collect()
}

fn servers(config: &Config) -> Vec<IpAddr> {
    // In the order of their precedence
    let settings = [
        config.get(&Entry::new("machine.kubelet.extraArgs", "cluster-dns")),
        config.get(&Entry::new("machine.kubelet.extraConfig", "clusterDNS")),
        config.field("KubeletConfig", "clusterDNS").cloned(),
        config.field(LEGACY, "machine.kubelet.clusterDNS").cloned(),
    ];
    let Some(value) = settings
        .iter()
        .flatten()
        .find(|v| !v.as_array().is_some_and(Vec::is_empty))
    else {
        let tenth = |subnet| match subnet {
            IpNet::V4(net) => IpAddr::V4(net.network().saturating_add(10)),
            IpNet::V6(net) => IpAddr::V6(net.network().saturating_add(10)),
        };
        return service_subnets(config).into_iter().map(tenth).collect();
    };
    let all = texts(value)
        .chain(value.as_str())
        .flat_map(|text| text.split(','));
    all.filter_map(|address| address.trim().parse().ok())
        .collect()
}
