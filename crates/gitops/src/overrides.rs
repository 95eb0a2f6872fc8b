//! Determines what became of a recorded override. The agent stores the result, and the plugin
//! computes it again so that `override list` is current.

use ichor_api::cluster::{OverrideRecord, RemovalOutcome, TalosClusterStatus};
use ichor_api::names;
use ichor_api::overrides::{
    FieldDigest, OverrideState, REVERT_NEEDS_ACTION_FOR, SyncOwner, digest,
};
use ichor_k8s::json::{items, text};
use ichor_k8s::reader::{DirectReader, Foreign, ForeignKind, ReadError};
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use crate::forecast::{Owner, agrees, has_dropped, look_up, overlooks};
use crate::tracking::{
    ArgoCdMark, ArgoCdOwner, FluxKind, FluxMark, FluxOwner, Subject, Tracking, TrackingDecision,
    track,
};

/// How long admission usually takes at most to record a write.
const RECORDING: SignedDuration = SignedDuration::from_secs(5);

/// The current state of an overridden object.
#[derive(Clone, Debug)]
pub struct Live {
    /// The object, or null if it does not exist.
    pub object: Value,
    /// The identity of the object.
    pub subject: Subject,
    /// The object's owner, or the last owner of a deleted object.
    pub owner: Owner,
}

/// The reference that the record of a deletion keeps.
pub fn reference(tracking: &Tracking) -> Option<SyncOwner> {
    let (kind, namespace, name) = match tracking {
        Tracking::ArgoCd(owner) if owner.mark != ArgoCdMark::Elsewhere => {
            ("Application", &owner.namespace, &owner.name)
        }
        Tracking::Flux(owner) => (owner.kind.as_str(), &owner.namespace, &owner.name),
        _ => return None,
    };
    Some(SyncOwner {
        kind: kind.to_owned(),
        namespace: namespace.clone(),
        name: name.clone(),
    })
}

fn referenced(owner: &SyncOwner) -> Tracking {
    let (namespace, name) = (owner.namespace.clone(), owner.name.clone());
    match FluxKind::ALL
        .into_iter()
        .find(|kind| kind.as_str() == owner.kind)
    {
        Some(kind) => Tracking::Flux(FluxOwner {
            kind,
            namespace,
            name,
            mark: FluxMark::Labels,
        }),
        None => Tracking::ArgoCd(ArgoCdOwner {
            namespace,
            name,
            mark: ArgoCdMark::Annotation,
        }),
    }
}

/// Whether the state of the record can still change.
pub fn is_followed(record: &OverrideRecord, now: Timestamp) -> bool {
    match record.state {
        OverrideState::Pending => true,
        OverrideState::Reverted => record
            .reverted_at
            .as_ref()
            .is_some_and(|at| is_recent(at.0, now)),
        _ => false,
    }
}

fn is_recent(time: Timestamp, now: Timestamp) -> bool {
    now.duration_since(time).unsigned_abs() < REVERT_NEEDS_ACTION_FOR
}

impl Live {
    /// Reads the object of `record`, and its owner.
    ///
    /// # Errors
    /// If the object cannot be read.
    pub async fn read(
        reader: &DirectReader,
        namespace: &str,
        record: &OverrideRecord,
        argocd_namespace: &str,
    ) -> Result<Self, ReadError> {
        let (kind, plural) = match record.kind.as_str() {
            "TalosMachine" => ("TalosMachine", "talosmachines"),
            "TalosConfigPatch" => ("TalosConfigPatch", "talosconfigpatches"),
            "TalosOperation" => ("TalosOperation", "talosoperations"),
            _ => ("TalosCluster", "talosclusters"),
        };
        let kind = ForeignKind {
            group: names::GROUP,
            version: names::VERSION,
            plural,
            kind,
        };
        let object = match reader.get_foreign(&kind, namespace, &record.name).await? {
            Foreign::Found(object) => object,
            Foreign::NoObject | Foreign::NoKind => Value::Null,
        };
        let subject = Subject::from_json(&object).unwrap_or_else(|_| Subject {
            group: names::GROUP.to_owned(),
            kind: record.kind.clone(),
            namespace: namespace.to_owned(),
            name: record.name.clone(),
            ..Subject::default()
        });
        let tracking = if object.is_null() {
            let last = record.owner.as_ref();
            TrackingDecision::Known(last.map_or(Tracking::NotTracked, referenced))
        } else {
            track(reader, &subject, argocd_namespace).await
        };
        let owner = look_up(reader, &tracking, argocd_namespace).await;
        Ok(Self {
            object,
            subject,
            owner,
        })
    }

    /// Whether the object has matched Git since the override, with the new values or the old ones.
    pub fn is_settled(&self, record: &OverrideRecord) -> bool {
        let awaits_adoption =
            record.verb == "create" && !record.digests.is_empty() && self.owner == Owner::Nobody;
        self.object.is_null()
            || (!awaits_adoption && agrees(&self.subject, &self.owner, record.time.0))
    }

    /// The state of `status.overrides[index]`.
    pub fn state(
        &self,
        status: &TalosClusterStatus,
        index: usize,
        now: Timestamp,
    ) -> OverrideState {
        use OverrideState::{Kept, Pending, Reverted, Superseded, Unknown};
        let record = &status.overrides[index];
        if !is_followed(record, now) {
            return record.state;
        }
        if record.digests.is_empty() {
            return if self.is_settled(record) {
                Kept
            } else {
                Pending
            };
        }
        let is_related =
            |other: &&OverrideRecord| (&other.kind, &other.name) == (&record.kind, &record.name);
        let later = status.overrides[index + 1..]
            .iter()
            .filter(is_related)
            .flat_map(|other| &other.digests);
        let mut fields: Vec<_> = record.digests.iter().collect();
        fields.retain(|field| !later.clone().any(|other| overlaps(field, other)));
        let is_deletion = record.verb == "delete";
        let is_canceled = is_deletion
            && status
                .removals
                .iter()
                .any(|r| r.uid == record.uid && r.outcome == RemovalOutcome::TakenBack);
        if fields.is_empty() || is_canceled {
            return Superseded;
        }
        if is_deletion && (self.object.is_null() || self.object["metadata"]["uid"] == *record.uid) {
            return if has_dropped(&self.subject, &self.owner, record.time.0) {
                Kept
            } else if record.owner.is_some() || is_recent(record.time.0, now) {
                Pending
            } else {
                Unknown
            };
        }
        let current = |uid: &str, field: &FieldDigest| digest(uid, &field.path, &self.object);
        fields.retain(|field| current(&record.uid, field) != field.after);
        if fields.is_empty() {
            let paths = record.digests.iter().map(|f| f.path.clone()).collect();
            let is_kept = self.is_settled(record)
                && !overlooks(&self.subject, paths, &self.owner, record.time.0);
            return if is_kept { Kept } else { Pending };
        }
        // Git still has the value from before the first of several overrides.
        let series = status.overrides[..=index]
            .iter()
            .rev()
            .filter(is_related)
            .filter(|other| !other.digests.is_empty());
        let is_old = series.take_while(|other| other.state != Kept).any(|other| {
            other.digests.iter().any(|old| {
                fields.iter().any(|field| overlaps(field, old))
                    && current(&other.uid, old) == old.before
            })
        });
        // Flux updates its inventory only after it has recreated the object.
        if !is_old
            || self.object.is_null()
            || (self.owner == Owner::Nobody && !self.subject.is_marked())
        {
            Superseded
        } else if self.was_just_edited(record, now) {
            record.state
        } else {
            Reverted
        }
    }

    /// Whether a user has written the object after `record`, so recently that its own record may be missing.
    fn was_just_edited(&self, record: &OverrideRecord, now: Timestamp) -> bool {
        items(&self.object, "/metadata/managedFields")
            .filter(|entry| entry["subresource"].is_null())
            .any(|entry| {
                let manager = text(entry, "/manager");
                (manager == names::FIELD_MANAGER || manager.starts_with("kubectl"))
                    && text(entry, "/time").parse::<Timestamp>().is_ok_and(|time| {
                        time > record.time.0 && now.duration_since(time) < RECORDING
                    })
            })
    }
}

/// Whether the fields are the same, or one contains the other.
fn overlaps(a: &FieldDigest, b: &FieldDigest) -> bool {
    a.path
        .split('/')
        .zip(b.path.split('/'))
        .all(|(a, b)| a == b)
}
