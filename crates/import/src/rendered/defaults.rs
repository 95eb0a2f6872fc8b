//! Compares a configuration with what `talosctl gen config` writes.

use ichor_api::MachineRole;
use ichor_machine_config::yaml;

use crate::identity::has_settings;
use crate::problem::Problem;
use crate::tree::{Node, Tree as _, document, identity, map, quoted};
use crate::verify::Configuration;

const GENERATED: &str = include_str!("defaults.yaml");

/// A patch replaces these values as a whole, so it needs their default parts too.
const ATOMIC: [&str; 2] = ["auditPolicy", "configuration"];

/// The kind and name of a document, and the keys that lead to a value in it.
type Place = (&'static str, &'static str, &'static [&'static str]);

const LOAD_BALANCERS: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
const API_SERVER: Place = ("", "", &["cluster", "apiServer"]);
const DOCUMENTS: Place = ("KubeClusterConfig", "", &[]);
const OLD_LABEL: Place = ("", "", &["machine", "nodeLabels", LOAD_BALANCERS]);
const NEW_LABEL: Place = ("KubeNodeConfig", "", &["labels", LOAD_BALANCERS]);

/// A default that users delete.
struct Deletable {
    /// What shows that the default was generated for this machine.
    sign: Place,
    /// Where it is generated, followed by its other forms.
    places: &'static [Place],
}

const ON_ALL_MACHINES: [Deletable; 3] = [
    Deletable {
        sign: ("", "", &["machine", "network", "hostname"]),
        places: &[("HostnameConfig", "", &[])],
    },
    Deletable {
        sign: DOCUMENTS,
        places: &[("DiscoveryServiceConfig", "default", &[])],
    },
    Deletable {
        sign: DOCUMENTS,
        places: &[("KubePrismConfig", "", &[])],
    },
];

const ON_CONTROL_PLANES: [Deletable; 6] = [
    Deletable {
        sign: API_SERVER,
        places: &[
            ("", "", &["cluster", "apiServer", "admissionControl"]),
            ("KubeAdmissionControlConfig", "PodSecurity", &[]),
        ],
    },
    Deletable {
        sign: API_SERVER,
        places: &[OLD_LABEL, NEW_LABEL],
    },
    Deletable {
        sign: DOCUMENTS,
        places: &[NEW_LABEL, OLD_LABEL],
    },
    Deletable {
        sign: DOCUMENTS,
        places: &[(
            "KubeNodeConfig",
            "",
            &["taints", "node-role.kubernetes.io/control-plane"],
        )],
    },
    Deletable {
        sign: DOCUMENTS,
        places: &[("KubeAdmissionControlConfig", "PodSecurity", &[])],
    },
    Deletable {
        sign: ("KubeNetworkConfig", "", &[]),
        places: &[("KubeFlannelCNIConfig", "", &[])],
    },
];

/// Removes the generated values, and the documents that have no others.
pub fn subtract(documents: &mut Vec<Node>) -> Result<(), Problem> {
    let generated = yaml::parse(GENERATED)?;
    documents.retain_mut(|document| {
        let Some(default) = generated
            .iter()
            .find(|other| identity(other) == identity(document))
        else {
            return true;
        };
        let header =
            |(key, _): &&(String, Node)| ["apiVersion", "kind", "name"].contains(&key.as_str());
        let fields = default.members().iter().filter(|field| !header(field));
        subtract_fields(document, &Node::Map(fields.cloned().collect()));
        has_settings(document)
    });
    Ok(())
}

fn subtract_fields(node: &mut Node, default: &Node) {
    let Node::Map(fields) = node else {
        return;
    };
    fields.retain_mut(|(key, value)| match default.get(key) {
        None => value.is_set(),
        Some(default) if is_same(value, default) => false,
        Some(Node::Map(_)) if !value.is_set() => false,
        Some(default @ Node::Map(_)) if !ATOMIC.contains(&key.as_str()) => {
            subtract_fields(value, default);
            !value.is_blank()
        }
        Some(_) => true,
    });
}

fn is_same(a: &Node, b: &Node) -> bool {
    match (a, b) {
        (Node::Map(own), Node::Map(other)) => {
            own.len() == other.len()
                && own
                    .iter()
                    .all(|(key, value)| b.get(key).is_some_and(|other| is_same(value, other)))
        }
        (Node::List(own), Node::List(other)) => {
            own.len() == other.len() && own.iter().zip(other).all(|(a, b)| is_same(a, b))
        }
        _ => a == b || a.text().is_some_and(|text| b.text() == Some(text)),
    }
}

/// Deletes the defaults that the machine lacks, so that a new machine does not get them either.
pub fn add_deletions(documents: &mut Vec<Node>, machine: &Configuration) {
    let has = |&(kind, name, keys): &Place| {
        let mut matching = machine
            .documents
            .iter()
            .filter(|document| identity(document) == (kind, name));
        matching.any(|document| {
            keys.iter()
                .try_fold(document, |node, key| node.get(key))
                .is_some()
        })
    };
    let of_role = ON_CONTROL_PLANES
        .iter()
        .filter(|_| machine.role == MachineRole::ControlPlane);
    for Deletable { sign, places } in ON_ALL_MACHINES.iter().chain(of_role) {
        if !has(sign) || places.iter().any(has) {
            continue;
        }
        let (kind, name, keys) = places[0];
        let index = documents
            .iter()
            .position(|document| identity(document) == (kind, name));
        let index = index.unwrap_or_else(|| {
            documents.push(if kind.is_empty() {
                map([])
            } else {
                document(kind, [("name", &quoted(name))])
            });
            documents.len() - 1
        });
        let place = keys
            .iter()
            .fold(&mut documents[index], |node, key| node.slot(key));
        *place.slot("$patch") = quoted("delete");
    }
}
