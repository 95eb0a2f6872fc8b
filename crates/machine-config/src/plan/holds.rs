//! Decides whether a machine may receive a change at all.

use ichor_api::config_record::HeldReason;
use ichor_text::shell::Command;

use super::ownership::Ownership;
use super::step::Planner;
use super::{data, node};
use crate::entry::{Entry, MOVED, is_within};
use crate::forms::{Component, Form, Loss};
use crate::network::Check;
use crate::network::identity::Shared;
use crate::record::codec::{self, ABSENT, KeyError};
use crate::{checks, extension_services, risk};

/// Why a change is held. The message follows the name of the entry.
#[derive(Debug, thiserror::Error)]
pub(super) enum Held {
    #[error("the machine has another value, and changing it can break the cluster. To confirm the change, add it to the patch: spec.allow: [{}]", .0.join(", "))]
    Guarded(Vec<&'static str>),
    #[error("{0}")]
    Firewall(String),
    #[error(transparent)]
    Shared(Shared),
    #[error(transparent)]
    Move(Loss),
    #[error(
        "the new link settings raise the MTU for the machine's address above 1500, which Ichor cannot test. If the network drops such frames, new connections hang, and a rebooted control plane cannot rejoin etcd. Test two hosts with that MTU on the same switches (for 9000: ping -M do -s 8972 ADDRESS), then add this to the patch: spec.allow: [mtu]"
    )]
    Mtu,
    #[error(
        "it would unmount {0}, which is in use by {1}. The change is applied when nothing uses that volume"
    )]
    VolumeInUse(String, String),
    #[error(
        "the new volume would hide the files of {0}. Give the volume another name, and move the files there"
    )]
    HidesFiles(String),
    #[error("the kubelet would lose a mount that is in use by {0}. The change is applied when nothing uses that mount. To apply it now, add this to any patch of the machine: spec.allow: [{name}]", name = Check::KubeletMounts.name())]
    MountInUse(String),
    #[error(
        "it may unmount a volume, and the agent cannot tell whether that volume is in use: {0}"
    )]
    UsesUnknown(String),
    #[error(
        "Talos cannot {0} the existing volume {1}, so the machine would not boot. Only a new installation applies this change"
    )]
    NeedsReinstall(&'static str, String),
    #[error(
        "Talos cannot {0} the existing volume {1}. To create the volume again without its data, remove it from the patch, run `{2}`, and add it with the new settings"
    )]
    NeedsWipe(&'static str, String, String),
    #[error(
        "Talos cannot {0} the partition that an earlier volume {1} has left. To erase that partition, so that Talos creates a new one, run `{2}`"
    )]
    PartitionRemains(&'static str, String, String),
    #[error(
        "none of the new keys is known to open the volume {0}. Keep the current keys until Talos has enrolled the new ones, which takes a reboot, or two for STATE"
    )]
    NoCommonKey(String),
    #[error("it requires Talos {0}. The change is applied after the machine is upgraded")]
    NeedsUpgrade(String),
    #[error(
        "the new settings of this component use a file that machine.files writes at the next boot. They are applied after that reboot"
    )]
    NeedsFile,
    #[error(
        "{0} has received a setting that Ichor does not know, and must first be healthy after a reboot"
    )]
    AwaitsCanary(String),
    #[error(
        "the patches {0} and {1} both set it, and Ichor cannot merge a setting that it does not know. Set it in only one patch for each machine"
    )]
    TwoOwners(String, String),
    #[error(
        "its record must be encrypted, but the key is unavailable. Check the Secret ichor-records in the agent's namespace"
    )]
    NoKey,
    #[error(
        "the recorded value cannot be recovered. Restore the Secret ichor-records from a backup, or correct the patch"
    )]
    Lost,
    #[error(
        "a patch deletes all labels, and a worker's kubelet is not permitted to set this one again. Delete single labels instead"
    )]
    WorkerLabel,
    #[error(
        "a NoExecute taint evicts pods without regard to PodDisruptionBudgets, so a worker receives it only when it joins with Talos 1.14 or later. Use NoSchedule, or replace the machine"
    )]
    NoExecute,
    #[error(
        "an earlier release of Ichor withheld this change. To apply it, change the patch's spec, for example by adding a comment to spec.patch"
    )]
    SinceUpgrade(i64),
    #[error(
        "a patch deletes {0}, but this machine keeps the setting in its other form. Add the machine's values to the patch, or exclude the machine from spec.target"
    )]
    NotMoved(&'static str),
    #[error(
        "deleting it would remove {0}, which no patch may change. Delete single fields instead"
    )]
    Protected(String),
    #[error(
        "the extension {0} is installed, and its service could block the next boot without this document. Restore the patch, or remove the extension: {1}"
    )]
    ExtensionInstalled(String, String),
    #[error("it must change together with {0}, which is withheld")]
    SameMove(String, HeldReason),
    #[error(
        "the value and the one that it replaces are too large for the TalosMachine status. Change it with talosctl edit machineconfig"
    )]
    TooLarge,
}

impl Held {
    pub fn message(&self, entry: &Entry) -> String {
        format!("{} is not changed: {self}", entry.title())
    }

    pub fn reason(&self) -> HeldReason {
        match self {
            Self::Guarded(_)
            | Self::Firewall(_)
            | Self::Mtu
            | Self::Shared(_)
            | Self::Move(Loss::Settings(_)) => HeldReason::Guarded,
            Self::VolumeInUse(..)
            | Self::HidesFiles(_)
            | Self::MountInUse(_)
            | Self::UsesUnknown(_) => HeldReason::InUse,
            Self::NeedsReinstall(..) => HeldReason::NeedsReinstall,
            Self::NeedsWipe(..) | Self::PartitionRemains(..) => HeldReason::NeedsWipe,
            Self::NeedsUpgrade(_) => HeldReason::NeedsUpgrade,
            Self::NeedsFile => HeldReason::NeedsFile,
            Self::AwaitsCanary(_) => HeldReason::AwaitsCanary,
            Self::NoKey | Self::Lost => HeldReason::KeyUnavailable,
            Self::SameMove(_, reason) => *reason,
            _ => HeldReason::Unsupported,
        }
    }
}

impl From<KeyError> for Held {
    fn from(error: KeyError) -> Self {
        match error {
            KeyError::Unavailable => Self::NoKey,
            KeyError::Lost => Self::Lost,
        }
    }
}

/// Checks the change from the actual value to the target, which differ at `paths`.
pub(super) fn check(
    planner: &Planner<'_>,
    own: &Ownership<'_>,
    paths: &[String],
) -> Result<(), Held> {
    let (slot, entry, context) = (own.slot, own.slot.entry, planner.store.context);
    let needs = |value| risk::needs_talos(entry, value, context.talos_version);
    if let Some(version) = own
        .target
        .get()
        // A patch release of Talos can add a field, which the machine may get back.
        .filter(|target| own.target != own.original || entry.ty().knows(target))
        .and_then(needs)
        .filter(|_| own.actual.get().and_then(needs).is_none())
    {
        return Err(Held::NeedsUpgrade(version));
    }
    if let Some(form) = deleted_in_other_form(planner, own) {
        return Err(Held::NotMoved(form));
    }
    if own.target.value.is_none()
        && let Some(extension) = extension_services::configured_by(context.machine, entry)
        && !planner.recorded.get(entry).is_some_and(|old| old.is_open())
        && !ichor_rollout::stored::undoes(context.machine, [entry.title()])
    {
        let metadata = &context.machine.metadata;
        let remove = Command::new("kubectl ichor extensions remove")
            .arg(extension)
            .flag("--machine", metadata.name.as_deref().unwrap_or_default())
            .flag("--of", &context.machine.spec.cluster_ref.name)
            .namespace(metadata.namespace.as_deref().unwrap_or_default());
        return Err(Held::ExtensionInstalled(
            extension.to_owned(),
            remove.to_string(),
        ));
    }
    let is_protected =
        |path: &&String| entry.is_container() && risk::refusal(path, false).is_some();
    if let Some(path) = paths.iter().find(is_protected) {
        return Err(Held::Protected(crate::title(path, "")));
    }
    // Restoring a value needs no consent. Removing an adopted value is no restoration.
    let patched = slot.differing(&own.original, &own.target);
    let requested = || {
        paths
            .iter()
            .filter(|path| !own.adopted_by.is_empty() || patched.contains(path))
    };
    if !context.machine.is_control_plane()
        && let Some(target) = own.target.get()
    {
        let is_set = |label: &str| !entry.key.is_empty() || target.get(label).is_some();
        if requested()
            .filter_map(|path| path.strip_prefix("machine.nodeLabels."))
            .any(|label| is_set(label) && !checks::kubelet_may_set(label))
        {
            return Err(Held::WorkerLabel);
        }
    }
    data::check_encrypts(context, planner.store.config, entry, own.target.get())?;
    node::check_taints(planner, own)?;
    node::check_earlier_hold(planner, entry)?;
    let layers = codec::wanted_layers(planner.wanted.get(entry));
    let allows = |name: &str, guard: &str| {
        planner
            .store
            .patch(name)
            .is_some_and(|said| said.patch.spec.allow.iter().any(|allowed| allowed == guard))
    };
    let is_allowed = |guard: &str| {
        // The last patch that changes the path must consent. If none does, an adopted value is dropped.
        let (mut value, mut author) = (own.original.clone(), None);
        for layer in &layers {
            let next = slot
                .apply(&value, [layer])
                .unwrap_or_else(|_| value.clone());
            let mut changed = slot.differing(&value, &next).into_iter();
            if changed.any(|path| is_within(&path, guard) && paths.contains(&path)) {
                author = Some(&layer.patch);
            }
            value = next;
        }
        author.map_or_else(
            || own.adopted_by.iter().any(|name| allows(name, guard)),
            |name| allows(name, guard),
        )
    };
    let is_whole = own.actual.value.is_none() || own.target.value.is_none();
    let guards = risk::guarded_paths().filter(|guard| {
        requested().any(|path| is_within(path, guard))
            && !(is_whole && risk::covers(risk::table::VOLUME_ENCRYPTION, guard))
    });
    let guards: Vec<_> = guards.filter(|guard| !is_allowed(guard)).collect();
    if !guards.is_empty() {
        return Err(Held::Guarded(guards));
    }
    // An unverified value may be the reason why the machine is too unhealthy to receive the file.
    let is_repair =
        own.target == own.original && planner.recorded.get(entry).is_some_and(|old| old.is_open());
    if !is_repair && planner.awaits_file(entry) {
        return Err(Held::NeedsFile);
    }
    if crate::unknown::differ(entry, own.actual.get(), own.target.get()) {
        super::unknown::check(planner, entry)?;
    }
    Ok(())
}

/// The deleted section or document, if the deletion would remove the values that the machine has in
/// the other form. Talos would refuse such a patch.
fn deleted_in_other_form(planner: &Planner<'_>, own: &Ownership<'_>) -> Option<&'static str> {
    let entry = own.slot.entry;
    let Some(component) = Component::of(entry).filter(|component| component.is_divided()) else {
        return deleted_with_missing_document(planner, entry)
            .filter(|_| removes_values(planner, own));
    };
    let document = component.entry(Form::Document);
    let (form, name) = if planner.store.had_document(planner.recorded, &document) {
        (Form::Field, component.section)
    } else {
        (Form::Document, component.kind)
    };
    let is_deleted = !entry.is_document() && component.is_deleted_by(form, planner.wanted);
    (is_deleted && removes_values(planner, own)).then_some(name)
}

/// Whether the entry would end up with other values if no patch deleted it.
fn removes_values(planner: &Planner<'_>, own: &Ownership<'_>) -> bool {
    let Some((value, _)) = planner.wanted.get(own.slot.entry) else {
        return false;
    };
    let mut layers = codec::layers(value, "");
    layers.retain(|layer| layer.at.is_some() || layer.value != ABSENT);
    let kept = own.slot.apply(&own.original, &layers);
    !kept.is_ok_and(|kept| kept.has_items_of(&own.target))
}

/// Deleting a document deletes its moved settings, which is wrong if the machine never had it.
fn deleted_with_missing_document(planner: &Planner<'_>, entry: &Entry) -> Option<&'static str> {
    let (_, kind, _) = MOVED
        .iter()
        .find(|(path, ..)| entry.is_container() && entry.map == *path)?;
    let document = Entry::new(*kind, "");
    let layers = codec::wanted_layers(planner.wanted.get(&document));
    let is_deleted = layers.iter().any(|layer| layer.value == ABSENT);
    let existed = planner.store.config.find(kind, "").is_some()
        || planner
            .recorded
            .get(&document)
            .is_some_and(|own| own.before.is_some());
    (is_deleted && !existed && planner.wanted.contains_key(entry)).then_some(*kind)
}
