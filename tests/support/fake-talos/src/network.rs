//! Simulates the effect of network configuration. Addresses in 203.0.113.0/24 and `.invalid` names
//! are unreachable, and the network carries frames of up to 9000 bytes.

use std::net::Ipv4Addr;

use serde_json::Value;

use crate::documents;

const NOWHERE: &str = "203.0.113.";

/// Whether a document of `kind`, or the field `machine.network.KIND`, contains `part`.
fn says(config: &str, kind: &str, part: &str) -> bool {
    let documents = documents(config);
    documents.iter().any(|document| {
        let setting = if document["kind"] == kind {
            document
        } else {
            &document["machine"]["network"][kind]
        };
        setting.to_string().contains(part)
    })
}

/// Whether the configuration makes the machine unreachable.
pub(super) fn is_cut_off(config: &str) -> bool {
    let links = ["LinkConfig", "VLANConfig", "interfaces"];
    config.contains(NOWHERE) && links.iter().any(|kind| says(config, kind, NOWHERE))
}

/// Whether the configured name server responds.
pub(super) fn finds_names(config: &str) -> bool {
    !config.contains(NOWHERE)
        || !["ResolverConfig", "nameservers"]
            .iter()
            .any(|kind| says(config, kind, NOWHERE))
}

/// Whether `server` is a working time server.
pub(super) fn tells_time(server: &str) -> bool {
    !server.ends_with(".invalid")
}

/// The MTU of `eth0`, which has the machine's address.
pub(super) fn mtu(config: &str) -> u64 {
    let configured = documents(config).iter().find_map(|document| {
        let interfaces = document["machine"]["network"]["interfaces"].as_array();
        let mut links = interfaces.into_iter().flatten().chain([document]);
        links.find(|link| link["name"] == "eth0" || link["interface"] == "eth0")?["mtu"].as_u64()
    });
    configured.unwrap_or(1500)
}

pub(super) fn drops_frames(config: &str) -> bool {
    config.contains("mtu") && mtu(config) > 9000
}

/// Whether the firewall has no rule for port 2380 that names the machines' network.
pub(super) fn closes_peer_port(config: &str) -> bool {
    let all = documents(config);
    let rules = all
        .iter()
        .filter(|document| document["kind"] == "NetworkRuleConfig");
    let mut rules = rules.filter(|rule| rule["portSelector"].to_string().contains("2380"));
    let admits = |rule: &Value| rule["ingress"].to_string().contains("\"127.");
    if all.iter().any(|document| document["ingress"] == "block") {
        !rules.any(admits)
    } else {
        !rules.all(admits)
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Whether the firewall has rules for port 6443, and none of them admits `client`.
pub(super) fn closes_api_port(config: &str, client: Ipv4Addr) -> bool {
    let contains = |source: &Value| {
        let (network, length) = source["subnet"].as_str()?.split_once('/')?;
        let difference = network.parse::<Ipv4Addr>().ok()?.to_bits() ^ client.to_bits();
        Some(difference.leading_zeros() >= length.parse().ok()?)
    };
    let all = documents(config);
    let rules = all
        .iter()
        .filter(|rule| rule["portSelector"].to_string().contains("6443"));
    let mut sources = rules.flat_map(|rule| items(&rule["ingress"])).peekable();
    sources.peek().is_some() && !sources.any(|source| contains(source) == Some(true))
}

/// The static addresses of the links.
pub(super) fn addresses(config: &str) -> Vec<Ipv4Addr> {
    let all = documents(config);
    let interfaces = all
        .iter()
        .flat_map(|document| items(&document["machine"]["network"]["interfaces"]));
    let links = all
        .iter()
        .filter(|document| document["kind"] == "LinkConfig")
        .chain(interfaces);
    let addresses = links.flat_map(|link| items(&link["addresses"]));
    addresses
        .filter_map(|item| {
            item.get("address")
                .unwrap_or(item)
                .as_str()?
                .split('/')
                .next()?
                .parse()
                .ok()
        })
        .collect()
}

/// The error of a pull through a proxy, or through a mirror without a fallback. The host `limited.example`
/// has a rate limit, and `private.example` requires the text `right-secret` as its CA or password.
pub(super) fn mirror_error(config: &str, image: &str) -> Option<&'static str> {
    let registry = image.split('/').next()?;
    documents(config).iter().find_map(|document| {
        let variables = [&document["machine"]["env"], &document["variables"]];
        if variables
            .iter()
            .any(|all| all["https_proxy"].to_string().contains(NOWHERE))
        {
            return Some("proxyconnect tcp: dial tcp: connect: connection refused");
        }
        let mirror = if document["kind"] == "RegistryMirrorConfig" && document["name"] == registry {
            document
        } else {
            &document["machine"]["registries"]["mirrors"][registry]
        };
        let endpoints = mirror["endpoints"]
            .as_array()
            .filter(|_| mirror["skipFallback"] == true)?;
        let all_have = |part| endpoints.iter().all(|url| url.to_string().contains(part));
        let refused = all_have(NOWHERE).then_some("dial tcp: connect: connection refused");
        let is_untrusted = all_have("private.example") && !config.contains("right-secret");
        refused
            .or(all_have("limited.example").then_some("429 Too Many Requests"))
            .or(is_untrusted.then_some("x509: certificate signed by unknown authority"))
    })
}

/// The configured host name, without its domain.
pub(super) fn host_name(config: &str) -> Option<String> {
    documents(config).iter().find_map(|document| {
        let name = if document["kind"] == "HostnameConfig" {
            &document["hostname"]
        } else {
            &document["machine"]["network"]["hostname"]
        };
        name.as_str()?.split('.').next().map(str::to_owned)
    })
}
