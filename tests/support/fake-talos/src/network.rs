//! Simulates the effect of network configuration. Addresses in 203.0.113.0/24 and `.invalid` names
//! are unreachable, and the network carries frames of up to 9000 bytes.

const NOWHERE: &str = "203.0.113.";
use crate::documents;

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
    let admits = |rule: &serde_json::Value| rule["ingress"].to_string().contains("\"127.");
    if all.iter().any(|document| document["ingress"] == "block") {
        !rules.any(admits)
    } else {
        !rules.all(admits)
    }
}

/// The error of a pull through a proxy, or through a mirror without a fallback. The host `limited.example` has a rate limit.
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
        refused.or(all_have("limited.example").then_some("429 Too Many Requests"))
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
