//! Keeps the patches that an earlier release declined from reaching a machine.
//!
//! Such a patch, or one that the earlier release read differently, gets `status.inactive`. Its machines keep their values,
//! and a join that needs those values waits. Any change of the spec activates the patch, even a comment in `spec.patch`,
//! but an edit of its Secret does not. A label or taint that the earlier release withheld waits for the same change.

use ichor_api::common::find_condition;
use ichor_api::conditions::{LEGACY_RULES, LegacyRulesReason, PatchReason, READY};
use ichor_api::migration::InactivePatch;
use ichor_api::{Condition, ConditionStatus, TalosConfigPatch};
use ichor_k8s::decode::Checked;
use ichor_machine_config::{ParsedPatch, had_other_meaning};

use crate::error::{PassError, Unsupported};
use crate::runtime::context::Context;
use crate::runtime::credentials::CredentialsError;
use crate::runtime::failpoint;
use crate::status::{Conditions, write_partial};

/// Ends the message of an inactive patch that machines may have values from.
pub const INACTIVE_MARK: &str = "[held since upgrade]";

/// Parts of the messages with which earlier releases rejected patches that are valid now.
const REJECTIONS: [&str; 4] = [
    INACTIVE_MARK,
    "Machines keep what it set before, and their documents as they are",
    "Until the patch is fixed, machines keep the values that it set earlier",
    "because it can contain settings that no patch may change",
];

/// Sets the condition that tells a patch from one that b68d1e0 has last read.
pub fn mark_as_current(conditions: &mut Vec<Condition>, generation: Option<i64>) {
    let reason = LegacyRulesReason::TalosRules;
    let message = "the patch is read as Talos reads it";
    Conditions(conditions, generation).set(LEGACY_RULES, ConditionStatus::False, reason, message);
}

/// Marks the patches of a cluster that must stay inactive, and returns all of its patches.
pub(super) async fn migrate(
    ctx: &Context,
    namespace: &str,
    cluster: &str,
) -> Result<Vec<TalosConfigPatch>, PassError> {
    let selector = format!("spec.clusterRef.name={cluster}");
    let listed = ctx.reader.list(namespace, Some(&selector)).await;
    let listed = super::or_none(listed.map_err(PassError::from))?;
    // No controller acts on an object that does not match its type.
    let readable = listed.into_iter().filter_map(|Checked(patch)| patch.ok());
    let mut patches: Vec<TalosConfigPatch> = readable.collect();
    for patch in patches.iter_mut().filter(|patch| has_old_status(patch)) {
        if let Some(state) = inactivity(ctx, patch).await? {
            *patch = write_partial(&ctx.client, patch, |s| s.inactive = Some(state)).await?;
            failpoint::hit("migration-after-patch");
            patch.inactive().ok_or(Unsupported::OutdatedCrds)?;
        }
    }
    // Machines are configured from the cache of patches, so that cache needs the marks first.
    for patch in patches.iter().filter(|patch| patch.inactive().is_some()) {
        let is_marked = |p: &ParsedPatch| {
            p.patch.metadata.uid == patch.metadata.uid && p.patch.inactive().is_some()
        };
        let has_mark = async {
            while !ctx.patches().is_some_and(|all| all.iter().any(is_marked)) {
                tokio::time::sleep(super::POLL).await;
            }
        };
        let waited = tokio::time::timeout(ctx.settings.observe, has_mark).await;
        waited.map_err(|_| PassError::StaleCache)?;
    }
    Ok(patches)
}

/// Whether the status of `patch` may show that an earlier release did not apply the patch as it is
/// read now. A new status would erase that evidence.
pub fn has_old_status(patch: &TalosConfigPatch) -> bool {
    let legacy = current_condition(patch, LEGACY_RULES);
    let is_checked = legacy.is_some_and(|legacy| legacy.status == ConditionStatus::False);
    patch.inactive().is_none()
        && current_condition(patch, READY).is_some_and(|ready| !is_checked || is_declined(ready))
}

fn is_declined(ready: &Condition) -> bool {
    match PatchReason::of(ready.reason) {
        Some(PatchReason::NotActedOn) => true,
        Some(PatchReason::Unusable) => REJECTIONS.iter().any(|part| ready.message.contains(part)),
        _ => false,
    }
}

/// The value of `status.inactive` for a patch that has an old status, if the patch needs one.
async fn inactivity(
    ctx: &Context,
    patch: &TalosConfigPatch,
) -> Result<Option<InactivePatch>, PassError> {
    let ready = current_condition(patch, READY);
    let is_inactive = ready.is_some_and(is_declined)
        || current_condition(patch, LEGACY_RULES).is_some()
        || has_other_meaning(ctx, patch).await?;
    Ok(is_inactive.then_some(InactivePatch {
        generation: patch.metadata.generation.unwrap_or_default(),
        never_applied: ready.is_some_and(|c| c.reason == PatchReason::NotActedOn),
    }))
}

/// Whether b68d1e0 may have read the patch differently.
async fn has_other_meaning(ctx: &Context, patch: &TalosConfigPatch) -> Result<bool, PassError> {
    let text = match ctx.credentials.patch(patch).await {
        Ok((text, _)) => text,
        Err(CredentialsError::Missing(_)) => return Ok(true),
        Err(error) => return Err(Unsupported::Secret(error).into()),
    };
    let compared = ichor_clock::blocking::spawn(move || had_other_meaning(&text));
    compared.await.map_err(|_| PassError::Panicked)
}

/// A condition, if it describes the current spec.
fn current_condition<'p>(patch: &'p TalosConfigPatch, type_: &str) -> Option<&'p Condition> {
    let found = find_condition(&patch.status.as_ref()?.conditions, type_)?;
    (found.observed_generation.is_none() || found.observed_generation == patch.metadata.generation)
        .then_some(found)
}
