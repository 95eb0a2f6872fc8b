//! Finds the Flux object that owns an object, from its labels and the owner's inventory.

use ichor_k8s::reader::is_object_name;
use serde_json::Value;

use super::{Answer, Answers, Finding, FluxKind, FluxMark, FluxOwner, Subject, Tracking};

/// Checks the owner labels of `kind` on `subject`. If the owner has an inventory, the inventory
/// decides, because many controllers copy labels to child objects.
///
/// A suspended or terminating owner still counts. A missing owner may have orphaned the object or
/// may apply it from another cluster. The two cases are indistinguishable.
pub(super) fn finding(kind: FluxKind, subject: &Subject, answers: &Answers) -> Finding {
    let prefix = kind.label_prefix();
    let (Some(name), Some(namespace)) = (
        subject.label(&format!("{prefix}/name")),
        subject.label(&format!("{prefix}/namespace")),
    ) else {
        return Finding::Nobody;
    };
    if !is_object_name(name) || !is_object_name(namespace) {
        return Finding::Nobody;
    }
    let named = |mark| FluxOwner {
        kind,
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        mark,
    };
    let question = named(FluxMark::Labels).question();
    let owner = |mark| Finding::Owner(Tracking::Flux(named(mark)));
    match answers.get(&question) {
        None => Finding::Ask(question),
        Some(Answer::Absent | Answer::NoKind) => owner(FluxMark::Elsewhere),
        Some(Answer::Failed(cause)) => Finding::unknown(&question, cause),
        Some(Answer::Found(object)) => match listed(object, subject) {
            Ok(None) => owner(FluxMark::Labels),
            Ok(Some(true)) => owner(FluxMark::Inventory),
            Ok(Some(false)) => Finding::Dropped(named(FluxMark::NotListed)),
            Err(cause) => Finding::unknown(&question, cause),
        },
    }
}

/// Whether the inventory lists the object, or `None` if there is no inventory.
pub(crate) fn listed(owner: &Value, subject: &Subject) -> Result<Option<bool>, String> {
    let inventory = match owner.pointer("/status/inventory") {
        None | Some(Value::Null) => return Ok(None),
        Some(inventory) => inventory,
    };
    let entries = match inventory.get("entries") {
        None | Some(Value::Null) if inventory.is_object() => return Ok(Some(false)),
        Some(Value::Array(entries)) => entries,
        _ => return Err("status.inventory has an unexpected format".to_owned()),
    };
    let wanted = inventory_id(subject);
    let mut found = false;
    for entry in entries {
        let id = entry["id"].as_str();
        found |= id.ok_or("an entry in status.inventory has no id")? == wanted;
    }
    Ok(Some(found))
}

/// `<namespace>_<name>_<group>_<Kind>`; a colon in a name (RBAC) is stored as `__`.
fn inventory_id(subject: &Subject) -> String {
    let (namespace, name) = (&subject.namespace, subject.name.replace(':', "__"));
    format!("{namespace}_{name}_{}_{}", subject.group, subject.kind)
}
