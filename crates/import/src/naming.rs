//! Derives the names of the generated objects and of the TalosMachines that they target.
//!
//! A patch is named after its file or content and its target, such as `sysctls-worker`. Without `--prefix`, the name
//! for a plain file ends with a digest of the file's path, so that the patch replaces none from another file.

use std::collections::BTreeMap;
use std::path::Path;

use itertools::Itertools as _;
use sha2::{Digest as _, Sha256};

use crate::project::{Project, Scope};
use crate::tree::{Node, find, identity};

/// Converts a file name, title or camel-case identifier to a part of an object name.
pub fn slug(text: &str) -> String {
    let mut spaced = String::new();
    for c in text.chars().take(60) {
        if c.is_ascii_uppercase() && spaced.ends_with(|last: char| last.is_ascii_lowercase()) {
            spaced.push(' ');
        }
        spaced.push(c);
    }
    let words = spaced.split(|c: char| !c.is_ascii_alphanumeric());
    let mut words = words.filter(|word| !word.is_empty());
    words.join("-").to_ascii_lowercase()
}

/// Tells the patches of the file at `path` from those of another file with its name. The result is the
/// same in every clone of a repository. For standard input, the result depends on its `text`.
pub fn digest(path: &Path, text: &str) -> String {
    let identity = path.canonicalize().map_or(text.to_owned(), |whole| {
        let root = whole
            .ancestors()
            .find(|folder| folder.join(".git").exists());
        let relative = root.and_then(|root| whole.strip_prefix(root).ok());
        relative
            .unwrap_or(&whole)
            .to_string_lossy()
            .replace('\\', "/")
    });
    format!("{:.6x}", Sha256::digest(identity))
}

/// The name of the TalosCluster for a Talos cluster name.
pub fn cluster(name: &str) -> String {
    name.to_lowercase().split('.').map(slug).join(".")
}

/// Names the file or field `origin` for a comment. `main` is the tool's main file.
pub fn source(origin: &str, main: Option<&Path>) -> String {
    let short = |path: &Path| match path.file_name() {
        _ if path == Path::new("-") => "standard input".to_owned(),
        Some(name) if path.is_absolute() => name.display().to_string(),
        _ => path.display().to_string(),
    };
    let (origin, folder) = (Path::new(origin), main.and_then(Path::parent));
    let inside = folder.and_then(|folder| origin.strip_prefix(folder).ok());
    let origin = short(inside.unwrap_or(origin));
    match main {
        Some(main) => format!("{}: {origin}", short(main)),
        None => origin,
    }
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
/// the host name. The caller applies `rename`, whose hosts get no warning.
pub fn machines(project: &mut Project, rename: &[(String, String)]) -> BTreeMap<String, String> {
    let mut documents = project
        .sources
        .iter()
        .flat_map(|source| &source.content.documents);
    let keeps_domain = documents.any(|document| {
        document.at("machine.kubelet.registerWithFQDN").is_true()
            || document.at("registerWithFQDN").is_true()
    });
    let mut names = BTreeMap::new();
    for host in &project.hosts {
        let own = project.sources.iter().filter(
            |source| matches!(&source.scope, Scope::Hosts(_, hosts) if hosts.contains(host)),
        );
        let own: Vec<&Node> = own.flat_map(|source| &source.content.documents).collect();
        let latest = own.iter().copied().rev();
        let configured = find(
            latest,
            "machine.network.hostname",
            ("HostnameConfig", "hostname"),
        );
        let presumed = presumed_name(project, host);
        let Some(name) = configured.or(presumed) else {
            continue;
        };
        // The cluster's name could also be a part of the host name.
        let is_guess = configured.is_none() && name != host.as_str();
        let name = if keeps_domain {
            name
        } else {
            name.split('.').next().unwrap_or(name)
        };
        let name = name.to_lowercase().replace('_', "-");
        if is_guess && !own.is_empty() && !rename.iter().any(|(other, _)| other == host) {
            project.warnings.insert(format!(
                "the patches of {host} target TalosMachine {name}, because the file sets no host name and is named like CLUSTER-HOST.yaml. If the machine has another name, add --rename {host}=MACHINE."
            ));
        }
        names.insert(host.clone(), name);
    }
    names
}

/// The host name of a host that configures none. An address, a UUID or a file's role is not one.
fn presumed_name<'a>(project: &Project, host: &'a str) -> Option<&'a str> {
    let mut name = host;
    if project.file_hosts.contains(host) {
        // talhelper writes CLUSTER-HOST.yaml.
        let cluster = project.cluster.as_deref().unwrap_or_default();
        name = host
            .strip_prefix(format!("{cluster}-").as_str())
            .unwrap_or(host);
        if ["", "controlplane", "control-plane", "worker", "stdin"].contains(&name) {
            return None;
        }
    }
    let is_id = name.parse::<std::net::IpAddr>().is_ok()
        || name.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
    (!is_id).then_some(name)
}
