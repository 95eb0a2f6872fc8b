//! Records the sensitive writes that are allowed without an override, and backup destinations.
//!
//! They have their own list, so that a user without the verb cannot push overrides out of theirs.

use ichor_api::audit::{AuditAction, AuditRecord};
use ichor_api::common::one_line;
use ichor_api::upgrade::Component;
use ichor_api::{TalosCluster, TalosOperation, names};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::persisted::persisted;
use super::store::{Warning, audit};
use super::{cluster_of, reference, reviewed_version};
use crate::judge::Judge;
use crate::objects::{self, Kind};
use crate::paths::backup::sets_destination;
use crate::review::{Operation, Request};

/// The longest `detail`, in bytes.
const DETAIL: usize = 512;

/// An action and its detail.
pub(super) type Action = (AuditAction, String);

/// The sensitive actions in an admitted request. Git has the history of a sync.
pub(super) fn actions(kind: Kind, request: &Request) -> Vec<Action> {
    let actions = match kind {
        Kind::Cluster if !request.exempt => on_cluster(request),
        Kind::Operation if !request.exempt => on_operation(request),
        _ => return Vec::new(),
    };
    actions
        .into_iter()
        .flatten()
        .chain(start(request))
        .collect()
}

fn start(request: &Request) -> Option<Action> {
    let start: ichor_api::start::Start =
        serde_json::from_str(request.newly_set(names::START)?).ok()?;
    // Only automatic work has a schedule, and only its marker names the inputs.
    let schedule = format!("outside the schedule until {}", start.expires.0);
    let mut parts = Vec::from_iter(start.inputs.is_some().then_some(schedule));
    parts.extend(start.settled.iter().map(|name| format!("patch {name}")));
    if !start.ignored_checks.is_empty() {
        parts.push(format!(
            "ignoring {}",
            ichor_text::count(start.ignored_checks.len(), "health check")
        ));
    }
    Some((AuditAction::Started, parts.join(", ")))
}

fn storage_waivers(request: &Request) -> impl Iterator<Item = Action> {
    let all = (request.newly_set(names::SKIP_STORAGE_WAIT) == Some("true")).then_some("");
    let details = all
        .into_iter()
        .chain(request.newly_set(names::IGNORE_STORAGE));
    details.map(|detail| (AuditAction::StorageWaitSkipped, detail.to_owned()))
}

fn on_cluster(request: &Request) -> Option<Vec<Action>> {
    let new: TalosCluster = request.wanted().ok()?;
    let old: Option<TalosCluster> = request.stored().ok();
    let mut actions: Vec<_> = storage_waivers(request).collect();
    if sets_destination(old.as_ref(), &new) {
        let location = new.backup_location()?;
        actions.push((AuditAction::BackupDestinationSet, location));
    }
    if new.drivers().ne(old.iter().flat_map(TalosCluster::drivers)) {
        let each = new
            .drivers()
            .map(|(name, mode)| format!("{name}: {mode:?}"));
        let detail = each.collect::<Vec<_>>().join(", ");
        actions.push((AuditAction::StorageDriversChanged, detail));
    }
    let Some(old) = old else {
        return Some(actions);
    };
    if new.is_observed() && !old.is_observed() {
        actions.push((AuditAction::ObserveModeEntered, String::new()));
    }
    match (&old.spec.backup, &new.spec.backup) {
        (Some(_), None) => actions.push((AuditAction::BackupsDisabled, String::new())),
        (Some(before), Some(after)) => {
            let source = |c: &TalosCluster| c.spec.talos.credentials_secret_ref.clone();
            let fields = [
                ("keep", before.keep != after.keep),
                ("schedule", before.schedule != after.schedule),
                ("timeZone", before.time_zone != after.time_zone),
                ("talosconfig", source(&old) != source(&new)),
            ];
            let changed = fields.iter().filter(|(_, is_changed)| *is_changed);
            let changed: Vec<_> = changed.map(|(field, _)| *field).collect();
            if !changed.is_empty() {
                actions.push((AuditAction::BackupSettingsChanged, changed.join(", ")));
            }
        }
        (None, _) => {}
    }
    if old.requires_upgrade_backup() && !new.requires_upgrade_backup() {
        actions.push((AuditAction::UpgradeBackupSkipped, String::new()));
    }
    for component in Component::ALL {
        let version = new.target_version(component);
        if version != old.target_version(component) {
            let detail = format!("{component} {}", version.unwrap_or("unmanaged"));
            actions.push((AuditAction::VersionSet, detail));
        }
    }
    if new.spec.talos.pins != old.spec.talos.pins {
        actions.push((AuditAction::VersionSet, new.describe_pins()));
    }
    Some(actions)
}

/// Covers the operations that an editor can steer but could not have created.
fn on_operation(request: &Request) -> Option<Vec<Action>> {
    let old: TalosOperation = request.stored().ok()?;
    if old.phase().is_over() || !(old.is_automatic() || old.spec.is_privileged()) {
        return None;
    }
    if request.operation == Operation::Delete {
        return (!old.is_being_deleted()).then(|| vec![(AuditAction::Canceled, String::new())]);
    }
    let new: TalosOperation = request.wanted().ok()?;
    let is_on = |o: &TalosOperation, key: &str| o.annotation(key) == Some("true");
    let turns_on = |key| is_on(&new, key) && !is_on(&old, key);
    let changes = |key| new.annotation(key) != old.annotation(key);
    let resumes = (is_on(&old, names::PAUSE) && !is_on(&new, names::PAUSE))
        || (changes(names::RESUME) && new.annotation(names::RESUME).is_some());
    let skipped = new.annotation(names::SKIP).unwrap_or("none");
    let is_owned = objects::gains_an_owner(request.old_object.as_ref(), request.object.as_ref()?);
    let actions = [
        (turns_on(names::PAUSE), AuditAction::Paused, ""),
        (resumes, AuditAction::Resumed, ""),
        (changes(names::SKIP), AuditAction::Skipped, skipped),
        (is_owned, AuditAction::OwnerAdded, ""),
    ];
    let taken = actions.into_iter().filter(|(is_taken, ..)| *is_taken);
    Some(
        taken
            .map(|(_, action, detail)| (action, detail.to_owned()))
            .chain(storage_waivers(request))
            .collect(),
    )
}

/// Emits one Event for the write, and adds its actions to `status.audit` of the TalosCluster.
pub(super) async fn record(
    judge: &Judge,
    kind: Kind,
    request: &Request,
    actions: Vec<Action>,
) -> Result<(), kube::Error> {
    let Some(uid) = persisted(judge, kind, request).await? else {
        return Ok(());
    };
    let record = |(action, detail): Action| AuditRecord {
        action,
        name: request.name().to_owned(),
        uid: uid.clone(),
        detail: one_line(&detail, DETAIL),
        user: request.user_info.username.clone(),
        time: Time(ichor_clock::now()),
    };
    let records: Vec<_> = actions.into_iter().map(record).collect();
    let summaries: Vec<_> = records.iter().map(AuditRecord::summary).collect();
    let note = format!("{}: {}", request.name(), summaries.join("; "));
    tracing::info!(
        kind = kind.as_str(),
        namespace = request.namespace,
        note,
        "sensitive write"
    );
    let warning = Warning {
        name: format!("ichor-{uid}-audit-{}", reviewed_version(request)),
        regarding: reference(kind, request, request.name(), uid.clone()),
        related: None,
        reason: "Audit",
        action: "Write",
        note: &note,
    };
    let cluster = cluster_of(kind, request);
    let (emitted, stored) = tokio::join!(
        warning.emit(judge),
        audit(judge, &request.namespace, cluster, &records)
    );
    emitted.and(stored)
}
