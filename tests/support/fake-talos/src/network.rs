//! Simulates the effect of network configuration. Addresses in 203.0.113.0/24 and `.invalid` names
//! are unreachable.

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
