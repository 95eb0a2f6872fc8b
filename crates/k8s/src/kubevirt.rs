//! Finds the virtual machines that KubeVirt keeps on their Node.

use ichor_text::printable;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use crate::json::{items, text};
use crate::reader::{DirectReader, Foreign, ForeignKind, ReadError};

const INSTANCES: ForeignKind = ForeignKind {
    group: "kubevirt.io",
    version: "v1",
    plural: "virtualmachineinstances",
    kind: "VirtualMachineInstance",
};

/// Why KubeVirt denies every eviction of `pod`: its virtual machine must migrate, and cannot. Makes no
/// request for a pod without a virtual machine.
pub async fn why_immovable(reader: &DirectReader, pod: &Pod) -> Result<Option<String>, ReadError> {
    let mut owners = pod.owner_references().iter();
    let phase = pod.status.as_ref().and_then(|s| s.phase.as_deref());
    let owner = owners.find(|owner| owner.kind == INSTANCES.kind);
    let Some(owner) = owner.filter(|_| phase == Some("Running")) else {
        return Ok(None);
    };
    let namespace = pod.namespace().unwrap_or_default();
    let Foreign::Found(instance) = reader
        .get_foreign(&INSTANCES, &namespace, &owner.name)
        .await?
    else {
        return Ok(None);
    };
    let mut conditions = items(&instance, "/status/conditions");
    let refusal = conditions.find(|c| c["type"] == "LiveMigratable" && c["status"] == "False");
    let refusal = refusal.filter(|_| instance["spec"]["evictionStrategy"] == "LiveMigrate");
    Ok(refusal.map(|condition| {
        let cause = format!(
            "KubeVirt denies the eviction, because virtual machine {} has the evictionStrategy LiveMigrate and cannot migrate: {}",
            owner.name,
            text(condition, "/message")
        );
        printable(cause.trim_end_matches([':', ' '])).into_owned()
    }))
}
