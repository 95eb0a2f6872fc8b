//! Compares settings with what `talosctl gen config` writes, from which a new machine starts.

use ichor_api::MachineRole;
use ichor_machine_config::defaults::{
    CONTROL_PLANE_FIELDS, DOCUMENTS, FIELDS, INSTALL_DISKS, Path, is_generated_with_documents,
};
use ichor_machine_config::schema::{self, LEGACY, Type};
use ichor_machine_config::{Entry, ORDERED_KINDS, yaml};

use crate::identity::has_settings;
use crate::problem::Problem;
use crate::tree::{Node, deletion, document, identity, is_header, map, quoted, take};

/// Fields that mean the same when they are absent, and the images, which upgrades manage.
const NEVER_DELETED: [&str; 6] = [
    "debug",
    "persist",
    "rbac",
    "apidCheckExtKeyUsage",
    "disablePodSecurityPolicy",
    "image",
];

/// Maps whose default keys are deleted individually, because they also hold other settings.
const SHARED_MAPS: [&str; 6] = [
    "machine",
    "cluster",
    "features",
    "nodeLabels",
    "labels",
    "taints",
];

/// The generated settings of one role.
pub struct Defaults {
    /// What any base for the machine has.
    certain: Vec<Node>,
    /// What some base for the machine has.
    possible: Vec<Node>,
}

impl Defaults {
    /// The defaults of the Talos version that `documents` were generated for. A configuration that
    /// has been rewritten with the documents of Talos 1.14 suits both versions.
    pub fn of(documents: &[Node], role: MachineRole) -> Result<Self, Problem> {
        let has = |kind| documents.iter().any(|own| identity(own).0 == kind);
        let (older, newer) = (generated(FIELDS, role)?, generated(DOCUMENTS, role)?);
        let (certain, possible) = if is_generated_with_documents(has) {
            (newer.clone(), newer)
        } else if has("KubeNetworkConfig") || has("KubeAPIServerConfig") {
            let mut common = newer.clone();
            common.retain(|own| older.iter().any(|other| identity(other) == identity(own)));
            (common, [older, newer].concat())
        } else {
            (older.clone(), older)
        };
        Ok(Self { certain, possible })
    }

    fn find(&self, document: &Node) -> Option<&Node> {
        self.certain
            .iter()
            .find(|default| identity(default) == identity(document))
    }

    /// Adds a deletion for each default that `documents` lack. Returns the paths of the lists that
    /// lack a default item which no patch can delete.
    pub fn add_deletions(&self, documents: &mut Vec<Node>) -> Vec<String> {
        let mut kept = Vec::new();
        for default in &self.possible {
            let (kind, name) = identity(default);
            match documents
                .iter_mut()
                .find(|own| identity(own) == (kind, name))
            {
                Some(own) if own.get("$patch").is_some() => {}
                Some(own) => complete(type_of(default), kind, own, default, &mut kept),
                None => documents.push(deleted(default)),
            }
        }
        kept
    }

    /// Makes `value` replace the default at `keys` of the main document, instead of merging with it.
    pub fn replace(&self, keys: &[String], value: &mut Node) {
        let start = (schema::newest().child(LEGACY), &self.certain[0]);
        let found = keys.iter().try_fold(start, |(ty, node), key| {
            Some((ty.child(key), node.get(key)?))
        });
        if let Some((ty, default)) = found {
            complete(ty, "", value, default, &mut Vec::new());
        }
    }

    /// Removes the generated values other than the install disk, and the documents that have no others.
    pub fn subtract(&self, documents: &mut Vec<Node>) {
        let displaced = self.displaced(documents);
        for (index, mut own) in std::mem::take(documents).into_iter().enumerate() {
            if displaced.contains(&index) {
                // Talos appends a document that is deleted and created again.
                documents.push(deleted(&own));
            } else if let Some(mut default) = self.find(&own).cloned() {
                take_all(&mut default, &INSTALL_DISKS);
                subtract(type_of(&default), &mut own, &settings(&default));
                if !has_settings(&own) {
                    continue;
                }
            }
            documents.push(own);
        }
    }

    /// The positions of the documents that must be created again to keep their order: each from the
    /// first generated one that follows a later document of its kind.
    fn displaced(&self, documents: &[Node]) -> Vec<usize> {
        let mut found = Vec::new();
        for kind in ORDERED_KINDS {
            let own = documents
                .iter()
                .enumerate()
                .filter(|(_, own)| identity(own).0 == kind && own.get("$patch").is_none());
            let mut last = 0;
            let rest = own.skip_while(|(_, own)| {
                let rank = self
                    .possible
                    .iter()
                    .position(|default| identity(default) == identity(own))
                    .unwrap_or(usize::MAX);
                std::mem::replace(&mut last, rank) <= rank
            });
            found.extend(rest.map(|(index, _)| index));
        }
        found
    }
}

/// A patch that deletes the document.
fn deleted(own: &Node) -> Node {
    let (kind, name) = identity(own);
    document(
        kind,
        [("name", &quoted(name)), ("$patch", &quoted("delete"))],
    )
}

fn generated(text: &str, role: MachineRole) -> Result<Vec<Node>, Problem> {
    let mut all = yaml::parse(text)?;
    all.retain_mut(|default| {
        if role == MachineRole::Worker {
            take_all(default, &CONTROL_PLANE_FIELDS);
        }
        let (kind, name) = identity(default);
        kind.is_empty() || Entry::new(kind, name).applies_to(role)
    });
    Ok(all)
}

fn take_all(document: &mut Node, paths: &[Path]) {
    for (kind, path) in paths {
        if document.at("kind").text().unwrap_or(LEGACY) == *kind {
            take(document, path);
        }
    }
}

/// A document without its header.
fn settings(document: &Node) -> Node {
    let fields = document.members().iter().filter(|(key, _)| !is_header(key));
    Node::Map(fields.cloned().collect())
}

fn type_of(document: &Node) -> &'static Type {
    schema::newest().child(document.at("kind").text().unwrap_or(LEGACY))
}

/// The item of a list that has the name of `item`.
fn namesake(list: &Node, item: &Node) -> Option<usize> {
    let name = item.at("name").text()?;
    list.elements()
        .iter()
        .position(|other| other.at("name").text() == Some(name))
}

fn complete(ty: &Type, path: &str, own: &mut Node, default: &Node, kept: &mut Vec<String>) {
    if ty.is("replace") {
        return;
    }
    for (key, default) in default.members() {
        let is_empty = !matches!(default, Node::Scalar { .. }) && default.is_blank();
        // An absent `wipe` is false in `machine.install`, but true in its document.
        let is_implied = key == "wipe" && !path.starts_with("UnattendedInstallConfig");
        if is_empty || is_implied || NEVER_DELETED.contains(&key.as_str()) {
            continue;
        }
        let value = own.slot(key);
        // Talos writes some unset fields as empty, and an empty value in a patch replaces nothing.
        let is_absent = !value.is_set()
            || *value == Node::List(Vec::new())
            || (value.is_blank() && ty.child(key).is("replace"))
            || (value.text() == Some("") && !default.is_blank());
        if is_absent && !SHARED_MAPS.contains(&key.as_str()) {
            *value = deletion();
        } else {
            let path = format!("{path}.{key}");
            complete(ty.child(key), &path, value, default, kept);
        }
    }
    for (position, item) in default.elements().iter().enumerate() {
        let index = namesake(own, item);
        let Node::List(items) = own else {
            return;
        };
        match (index, item.get("name")) {
            (Some(index), _) => complete(ty.element(), path, &mut items[index], item, kept),
            (None, Some(name)) => items.push(map([("name", name), ("$patch", &quoted("delete"))])),
            // Talos appends to the generated items.
            (None, None) if items.get(position).is_some_and(|own| own.is_same(item)) => {}
            (None, None) => kept.push(path.trim_start_matches('.').to_owned()),
        }
    }
}

fn subtract(ty: &Type, node: &mut Node, default: &Node) {
    let Node::Map(fields) = node else {
        return;
    };
    fields.retain_mut(|(key, value)| match default.get(key) {
        _ if !value.is_set() => false,
        Some(default) if value.is_same(default) => false,
        Some(default @ Node::Map(_)) if !ty.child(key).is("replace") => {
            subtract(ty.child(key), value, default);
            !value.is_blank()
        }
        _ => true,
    });
}
