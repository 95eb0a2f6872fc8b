//! Derives the names of the generated objects and of the TalosMachines that they target.

use std::collections::BTreeMap;

use crate::project::{Project, Scope};
use crate::tree::{Node, Tree as _, identity};

/// Converts a file name, title or camel-case identifier to a part of an object name.
pub fn slug(text: &str) -> String {
    let mut spaced = String::new();
    for c in text.chars().take(60) {
        if c.is_ascii_uppercase() && spaced.ends_with(|last: char| last.is_ascii_lowercase()) {
            spaced.push(' ');
        }
        spaced.push(c);
    }
    let words = spaced
        .split(|c: char| !c.is_ascii_alphanumeric())
        .filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join("-").to_ascii_lowercase()
}

/// The name of the TalosCluster for a Talos cluster name.
pub fn cluster(name: &str) -> String {
    name.to_lowercase()
        .split('.')
        .map(slug)
        .collect::<Vec<_>>()
        .join(".")
}

/// Names a patch after the first two things that it sets, such as `sysctls-time`.
pub fn describe(documents: &[Node]) -> String {
    let mut topics = Vec::new();
    for document in documents {
        let kind = identity(document).0;
        topics.push(slug(kind.strip_suffix("Config").unwrap_or(kind)));
        for (field, value) in ["machine", "cluster"]
            .iter()
            .flat_map(|section| document.at(section).members())
        {
            topics.push(match (field.as_str(), value.members()) {
                ("kubelet" | "network" | "features" | "apiServer" | "etcd", [(only, _)]) => {
                    slug(&format!("{field} {only}"))
                }
                _ => slug(field),
            });
        }
    }
    topics.retain(|topic| !topic.is_empty());
    topics.dedup();
    topics.truncate(2);
    if topics.is_empty() {
        "imported".to_owned()
    } else {
        topics.join("-")
    }
}

/// The TalosMachine of each host. `init` names it after the Node, and Talos names the Node after
/// the host name. A host that is known only by an address or a UUID has none.
pub fn machines(project: &Project<'_>) -> BTreeMap<String, String> {
    let mut documents = project
        .sources
        .iter()
        .flat_map(|source| &source.content.documents);
    let keeps_domain = documents.any(|document| {
        document.at("machine.kubelet.registerWithFQDN").is_true()
            || document.at("registerWithFQDN").is_true()
    });
    let names = project.hosts.iter().filter_map(|host| {
        let own = project.sources.iter().filter(
            |source| matches!(&source.scope, Scope::Hosts(_, hosts) if hosts.contains(host)),
        );
        let configured = own
            .flat_map(|source| &source.content.documents)
            .rev()
            .find_map(|document| {
                let path = if identity(document).0 == "HostnameConfig" {
                    "hostname"
                } else {
                    "machine.network.hostname"
                };
                document.at(path).text()
            });
        let is_id = host.parse::<std::net::IpAddr>().is_ok()
            || host.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
        let name = configured.or((!is_id).then_some(host.as_str()))?;
        let name = if keeps_domain {
            name
        } else {
            name.split('.').next()?
        };
        Some((host.clone(), name.to_lowercase().replace('_', "-")))
    });
    names.collect()
}
