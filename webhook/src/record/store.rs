//! Writes audit records to the API server, and retries after transient failures.

use std::time::Duration;

use ichor_api::audit::{AuditAction, AuditRecord};
use ichor_api::cluster::OverrideRecord;
use ichor_api::{TalosCluster, TalosClusterStatus};
use ichor_k8s::event::{NewEvent, Writer};
use ichor_text::printable;
use k8s_openapi::api::core::v1::ObjectReference;
use kube::api::{Api, DynamicObject, Patch, PatchParams};
use serde_json::{Value, json};

use crate::judge::Judge;
use crate::objects::Kind;
use crate::review::Request;

/// The maximum length of `status.overrides` and `status.audit`.
const REMEMBERED: usize = 50;
/// With [`Backoff`], these retries after conflicts span about 25 seconds.
const RETRIES: u32 = 18;
/// How long a record waits for an API server that fails. A bad release causes both outages and rollbacks.
pub(super) const OUTAGE: Duration = Duration::from_hours(1);

/// Whether a retry may succeed. The failed request may have taken effect.
pub(super) fn is_transient(error: &kube::Error) -> bool {
    match error {
        kube::Error::Api(status) => status.code == 429 || status.code >= 500,
        _ => true,
    }
}

#[derive(Default)]
struct Backoff {
    retries: u32,
    conflicts: u32,
    waited: Duration,
}

impl Backoff {
    /// Waits before the next attempt, or returns the error if there should be none.
    async fn after(&mut self, error: kube::Error) -> Result<(), kube::Error> {
        let is_conflict = matches!(&error, kube::Error::Api(status) if status.is_conflict());
        self.conflicts += u32::from(is_conflict);
        if self.conflicts > RETRIES
            || self.waited >= OUTAGE
            || !(is_conflict || is_transient(&error))
        {
            return Err(error);
        }
        let pause = Duration::from_millis(50 << self.retries.min(5));
        tokio::time::sleep(pause).await;
        (self.retries, self.waited) = (self.retries + 1, self.waited + pause);
        Ok(())
    }
}

/// A Warning Event.
pub(super) struct Warning<'w> {
    /// The Event's name, which keeps it from being recorded twice.
    pub name: String,
    pub regarding: ObjectReference,
    pub related: Option<ObjectReference>,
    pub reason: &'static str,
    pub action: &'w str,
    pub note: &'w str,
}

impl Warning<'_> {
    /// Creates the Event. Returns false if another review has created it.
    pub(super) async fn emit(self, judge: &Judge) -> Result<bool, kube::Error> {
        let writer = Writer {
            client: &judge.client,
            component: "webhook",
            instance: &judge.pod_name,
            field_manager: None,
        };
        let event = NewEvent {
            name: self.name,
            type_: "Warning",
            action: self.action,
            reason: self.reason,
            note: &printable(self.note),
        };
        let (related, now) = (self.related.as_ref(), ichor_clock::now());
        let mut backoff = Backoff::default();
        loop {
            match writer.create(&event, &self.regarding, related, now).await {
                // After a lost response, the existing Event is probably this one.
                Ok(created) => return Ok(created || backoff.retries > 0),
                Err(error) => backoff.after(error).await?,
            }
        }
    }
}

/// Merges `status` into the status of the request's object, if the object still has this UID.
pub(super) async fn merge_status(
    judge: &Judge,
    kind: Kind,
    request: &Request,
    uid: &str,
    status: Value,
) -> Result<(), kube::Error> {
    let api: Api<DynamicObject> = Api::namespaced_with(
        judge.client.clone(),
        &request.namespace,
        &kind.api_resource(),
    );
    let patch = Patch::Merge(json!({ "metadata": { "uid": uid }, "status": status }));
    let mut backoff = Backoff::default();
    loop {
        let written = api
            .patch_status(request.name(), &PatchParams::default(), &patch)
            .await
            .map(drop);
        match written {
            Ok(()) => return Ok(()),
            // The object is gone, or another has its name.
            Err(kube::Error::Api(status)) if status.is_not_found() || status.is_conflict() => {
                return Ok(());
            }
            Err(error) => backoff.after(error).await?,
        }
    }
}

/// Appends the entry to `status.overrides`, if the TalosCluster exists.
pub(super) async fn remember(
    judge: &Judge,
    namespace: &str,
    cluster: &str,
    entry: &OverrideRecord,
) -> Result<(), kube::Error> {
    // A stored time has whole seconds, and the controller may have settled the entry since.
    let is_entry = |stored: &OverrideRecord| {
        let normalized = OverrideRecord {
            time: entry.time.clone(),
            settled: entry.settled,
            state: entry.state,
            reverted_at: None,
            ..stored.clone()
        };
        normalized == *entry && stored.time.0.as_second() == entry.time.0.as_second()
    };
    let append = |status: TalosClusterStatus, may_be_stored: bool| {
        let mut list = status.overrides;
        if may_be_stored && list.iter().any(is_entry) {
            return None;
        }
        list.push(entry.clone());
        Some(json!({ "overrides": newest(&list) }))
    };
    update_status(judge, namespace, cluster, append).await
}

/// Adds the records to `status.audit`, if the TalosCluster exists.
pub(super) async fn audit(
    judge: &Judge,
    namespace: &str,
    cluster: &str,
    records: &[AuditRecord],
) -> Result<(), kube::Error> {
    let append = |status: TalosClusterStatus, _: bool| {
        let mut list = status.audit;
        for new in records {
            // A repetition replaces its record, so that neither retries nor an editor can fill the list.
            list.retain(|old| {
                (&old.action, &old.uid, &old.user) != (&new.action, &new.uid, &new.user)
                    || (old.detail != new.detail && new.action != AuditAction::Skipped)
            });
            list.push(new.clone());
        }
        Some(json!({ "audit": newest(&list) }))
    };
    update_status(judge, namespace, cluster, append).await
}

fn newest<T>(list: &[T]) -> &[T] {
    &list[list.len().saturating_sub(REMEMBERED)..]
}

/// Reads the TalosCluster, and writes the status fields that `change` returns, if any. The second
/// argument of `change` is whether an earlier attempt may have been stored.
async fn update_status(
    judge: &Judge,
    namespace: &str,
    cluster: &str,
    change: impl Fn(TalosClusterStatus, bool) -> Option<Value>,
) -> Result<(), kube::Error> {
    let api: Api<TalosCluster> = Api::namespaced(judge.client.clone(), namespace);
    let mut backoff = Backoff::default();
    let mut may_be_stored = false;
    loop {
        let attempt = async {
            if let Some(found) = api.get_opt(cluster).await?
                && let Some(status) = change(found.status.unwrap_or_default(), may_be_stored)
            {
                let patch = Patch::Merge(json!({
                    "metadata": { "resourceVersion": found.metadata.resource_version },
                    "status": status,
                }));
                api.patch_status(cluster, &PatchParams::default(), &patch)
                    .await?;
            }
            Ok::<(), kube::Error>(())
        };
        let Err(error) = attempt.await else {
            return Ok(());
        };
        may_be_stored |= is_transient(&error);
        backoff.after(error).await?;
    }
}
