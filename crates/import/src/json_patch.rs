//! Converts the RFC 6902 operations whose result does not depend on the machine's configuration.
//!
//! `add` can append with `/-`. A replaced map or list becomes a merge that also deletes Talos' default items.

use ichor_api::MachineRole;

use crate::defaults::Defaults;
use crate::problem::Problem;
use crate::tree::{Node, deletion};

/// Adds `operation` to the strategic merge patch `patch`. `earlier` holds the documents of the
/// patches that the same machines receive first.
pub fn convert(operation: &Node, patch: &mut Node, earlier: &[&Node]) -> Result<(), Problem> {
    let path = operation.at("path").string().strip_prefix('/');
    let path = path.ok_or(Problem::Expected(
        "a Talos patch or a list of RFC 6902 operations",
    ))?;
    let mut keys: Vec<String> = path
        .split('/')
        .map(|key| key.replace("~1", "/").replace("~0", "~"))
        .collect();
    let appends = keys.pop_if(|key| key == "-").is_some();
    if keys
        .iter()
        .any(|key| key == "-" || key.parse::<usize>().is_ok())
    {
        return Err(Problem::Operation(
            "a list index can select a different item on each machine",
        ));
    }
    let deletion = deletion();
    let value = match (operation.at("op").string(), operation.get("value")) {
        ("remove", _) if !appends => &deletion,
        ("add" | "replace", Some(value)) => value,
        _ => {
            return Err(Problem::Operation(
                "only add and replace with a value, and remove, can be converted",
            ));
        }
    };
    let replaces = !appends && *value != deletion && !matches!(value, Node::Scalar { .. });
    let sets_path = |document: &&Node| document.follow(&keys).is_some();
    if replaces && !value.is_blank() && earlier.iter().any(sets_path) {
        return Err(Problem::Operation(
            "it replaces a list or map that an earlier patch sets",
        ));
    }
    let target = keys.iter().fold(patch, |node, key| {
        // Operations commonly create an empty map before they add to it.
        if *node == deletion {
            *node = Node::Null;
        }
        node.slot(key)
    });
    *target = if appends {
        Node::List(target.elements().iter().chain([value]).cloned().collect())
    } else if replaces && value.is_blank() {
        deletion.clone()
    } else {
        value.clone()
    };
    if replaces && !value.is_blank() {
        // Talos accepts these operations only for a configuration with one document.
        Defaults::of(&[], MachineRole::ControlPlane)?.replace(&keys, target);
    }
    Ok(())
}
