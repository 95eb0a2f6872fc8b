//! Takes the machine's type, keys and tokens out of a patch. No patch may set them.

use ichor_api::MachineRole;
use ichor_machine_config::base::key_paths;
use ichor_machine_config::schema::LEGACY;

use crate::project::{Project, ROLES, Scope};
use crate::tree::{Node, identity, is_header, take};

pub const ADVICE: &str =
    "new machines take these from spec.talos.configSecretRef of the TalosCluster";

/// The role that `machine.type` names.
pub fn role(documents: &[Node]) -> Option<MachineRole> {
    documents
        .iter()
        .find_map(|document| match document.at("machine.type").string() {
            "controlplane" | "init" => Some(MachineRole::ControlPlane),
            "worker" | "join" => Some(MachineRole::Worker),
            _ => None,
        })
}

/// Removes and reports `fields`, and returns their values. A deletion stays, so that it is refused.
/// A field is the kind of a document, and a path in it. An empty path stands for the whole document.
pub fn leave_out(
    project: &mut Project,
    documents: &mut Vec<Node>,
    fields: &[(&str, &str)],
    advice: &'static str,
) -> Vec<Node> {
    let mut values = Vec::new();
    for (kind, path) in fields {
        documents.retain_mut(|document| {
            let value = if path.is_empty() {
                &*document
            } else {
                document.at(path)
            };
            if identity(document).0 != *kind || !value.is_set() || value.get("$patch").is_some() {
                return true;
            }
            values.push(value.clone());
            let title = format!("{kind}.{path}");
            project.leave_with(title.trim_matches('.'), advice);
            take(document, path);
            !path.is_empty() && has_settings(document)
        });
    }
    values
}

/// Whether a document has more than its header.
pub fn has_settings(document: &Node) -> bool {
    document.members().iter().any(|(key, _)| !is_header(key))
}

/// Leaves out keys and tokens, and a type that matches `scope`. Returns the keys and tokens.
pub fn remove(project: &mut Project, documents: &mut Vec<Node>, scope: &Scope) -> Vec<Node> {
    let named = role(documents);
    if ROLES
        .into_iter()
        .all(|role| scope.has_role(role) == (named == Some(role)))
    {
        let advice = "the type is spec.role of each TalosMachine";
        leave_out(project, documents, &[("", "machine.type")], advice);
    }
    let keys = key_paths().map(|(kind, path)| (if kind == LEGACY { "" } else { kind }, path));
    leave_out(project, documents, &keys.collect::<Vec<_>>(), ADVICE)
}
