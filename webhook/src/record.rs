//! Records who overrode a rule, deleted a machine or created an operation. Only admission knows the user.
//!
//! Recording runs after the response, once the write is stored, and never for a dry run. An
//! override leaves a Warning Event and an entry in `status.overrides` of the TalosCluster. The
//! deletion of a TalosMachine leaves `status.removal.requestedBy`, and `lastWorkerWaivedBy` if it
//! overrode that rule. A new operation gets `status.admission`. Failures are logged and counted.
//!
//! A reboot or shutdown under an override leaves one Event on the TalosOperation and one on the TalosMachine.

mod audit;
mod digests;
mod persisted;
mod store;

use std::sync::Arc;

use ichor_api::cluster::OverrideRecord;
use ichor_api::operation::OperationAdmission;
use ichor_api::overrides::OverrideState;
use ichor_api::{TalosCluster, names};
use ichor_gitops::tracking::{CannotTell, TrackingDecision};
use ichor_text::printable;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::Api;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use self::persisted::persisted;
use self::store::{Warning, merge_status, remember};
use crate::answer::{Admitted, TRACKED, said};
use crate::judge::Judge;
use crate::metrics::CertificateLabels;
use crate::objects::{self, Kind};
use crate::paths::operation::RESET_GATE;
use crate::review::{Operation, Request};
use crate::{policy, tracked};

/// Whether an override was used, which can depend on the object's GitOps owner.
#[derive(Debug, Default)]
pub enum Told {
    /// The override was used, regardless of any pending lookup.
    #[default]
    Crossed,
    /// The owner lookup is still running, because the response did not wait for it.
    Later(JoinHandle<TrackingDecision>),
    /// The owner could not be determined.
    CannotTell(CannotTell),
}

/// A use of the RBAC verb `override`.
#[derive(Debug)]
pub struct OverrideUse {
    /// The rule that would have refused the request.
    pub gate: &'static str,
    /// Whether a deletion overrode the last-worker rule.
    pub waives_last_worker: bool,
    /// The UID of the TalosMachine that a TalosOperation acts on.
    pub machine_uid: Option<String>,
    /// Whether the rule applied at all.
    pub told: Told,
}

impl OverrideUse {
    /// An override of the rule `gate`.
    pub fn of(gate: &'static str) -> Self {
        Self {
            gate,
            waives_last_worker: false,
            machine_uid: None,
            told: Told::Crossed,
        }
    }

    /// An override of GitOps ownership, which `told` may leave in doubt.
    pub(crate) fn of_tracked(told: Told) -> Self {
        Self {
            told,
            ..Self::of(TRACKED)
        }
    }

    /// Whether the rule is known to have applied.
    pub fn is_certain(&self) -> bool {
        matches!(self.told, Told::Crossed)
    }
}

/// The GitOps tool that made this write, identified by its field manager. The caller must be a
/// ServiceAccount, because any client can set a field manager name.
pub(crate) fn manager(request: &Request) -> Option<&'static str> {
    let by = match request.field_manager() {
        "argocd-controller" => "Argo CD",
        "kustomize-controller" | "helm-controller" | "flux-operator" => "Flux",
        _ => return None,
    };
    let account = &request.user_info.username;
    account.starts_with("system:serviceaccount:").then_some(by)
}

/// Starts to record an admitted request.
pub(crate) fn spawn(judge: &Arc<Judge>, request: Request, admitted: Admitted) {
    let is_write = !request.dry_run && request.sub_resource.is_empty();
    let Some(kind) = Kind::of_resource(&request.resource.resource).filter(|_| is_write) else {
        return;
    };
    if let Some((subject, status)) = status_record(judge, kind, &request, &admitted) {
        let (task, request) = (judge.clone(), request.clone());
        judge.tasks.spawn(async move {
            if let Err(error) = store_status(&task, kind, &request, status).await {
                log_failure(&request, subject, &error);
            }
        });
    }
    let actions = audit::actions(kind, &request);
    if !actions.is_empty() {
        let (task, request) = (judge.clone(), request.clone());
        judge.tasks.spawn(async move {
            if let Err(error) = audit::record(&task, kind, &request, actions).await {
                log_failure(&request, "a sensitive write", &error);
            }
        });
    }
    let Admitted {
        crossing, notice, ..
    } = admitted;
    if crossing.is_none() && notice.is_none() {
        return;
    }
    let task = judge.clone();
    judge.tasks.spawn(async move {
        if let Some(note) = &notice {
            let uid = uid_of(&request);
            let warning = Warning {
                name: format!("ichor-{uid}-not-in-git"),
                regarding: reference(kind, &request, request.name(), uid),
                related: None,
                reason: "NotInGit",
                action: "Write",
                note,
            };
            if let Err(error) = warning.emit(&task).await {
                log_failure(&request, "a NotInGit Event", &error);
            }
        }
        let result = match crossing {
            Some(crossing) => record(&task, kind, &request, crossing).await,
            None => Ok("no-gate"),
        };
        let result = result.unwrap_or_else(|error| {
            log_failure(&request, "an override", &error);
            "failed"
        });
        task.metrics
            .overrides
            .get_or_create(&CertificateLabels { result })
            .inc();
    });
}

fn log_failure(request: &Request, record: &str, error: &kube::Error) {
    tracing::warn!(
        object = %format!("{} {}/{}", request.resource.resource, request.namespace, request.name()),
        user = %request.user_info.username, error = %said(error),
        "failed to record {record}"
    );
}

/// Whether a user requests the machine's removal. The agent deletes machines only in a teardown.
fn begins_removal(judge: &Judge, request: &Request) -> bool {
    let old = request.old_object.as_ref();
    request.operation == Operation::Delete
        && !old.is_some_and(objects::is_being_deleted)
        && !judge.users.is_agent(&request.user_info.username)
}

/// What the status of the written object records: a description for the log, and the fields.
fn status_record(
    judge: &Judge,
    kind: Kind,
    request: &Request,
    admitted: &Admitted,
) -> Option<(&'static str, Value)> {
    if kind == Kind::Machine && begins_removal(judge, request) {
        let status = json!({ "removal": { "requestedBy": request.user_info.username } });
        return Some(("the user who requested a removal", status));
    }
    let status = json!({ "admission": admission(judge, request, admitted)? });
    Some(("the admission of an operation", status))
}

/// The record for a new operation. A reset has one only if its TalosMachine exists.
fn admission(judge: &Judge, request: &Request, admitted: &Admitted) -> Option<OperationAdmission> {
    let user = &request.user_info.username;
    let is_new = request.is_for_operation() && request.operation == Operation::Create;
    if !is_new || judge.users.is_agent(user) {
        return None;
    }
    let mut admission = OperationAdmission::by(user);
    if let Some(reset) = admitted.crossing.as_ref().filter(|c| c.gate == RESET_GATE) {
        admission.machine_uid = reset.machine_uid.clone()?;
    }
    Some(admission)
}

async fn store_status(
    judge: &Judge,
    kind: Kind,
    request: &Request,
    status: Value,
) -> Result<(), kube::Error> {
    match persisted(judge, kind, request).await? {
        Some(uid) => merge_status(judge, kind, request, &uid, status).await,
        None => Ok(()),
    }
}

/// Records an override, and returns the value of the metric label `result`.
async fn record(
    judge: &Judge,
    kind: Kind,
    request: &Request,
    crossing: OverrideUse,
) -> Result<&'static str, kube::Error> {
    let cluster = cluster_of(kind, request);
    // A sync does not bypass Git, but it can override any other rule.
    if let Some(manager) = manager(request).filter(|_| crossing.gate == TRACKED) {
        if settle(crossing.told).await.is_some() {
            missing_exemption(judge, request, manager, cluster).await?;
        }
        return Ok("sync");
    }
    let (uid, told) = tokio::join!(persisted(judge, kind, request), settle(crossing.told));
    let Some(doubt) = told else {
        return Ok("no-gate");
    };
    let Some(uid) = uid? else {
        return Ok("not-persisted");
    };
    let verb = match (request.operation, &request.old_object, &request.object) {
        (Operation::Delete, _, _) => "delete",
        (Operation::Create, _, _) => "create",
        (_, Some(old), Some(new)) => objects::verb_of(old, new),
        _ => "update",
    };
    // Each record is attempted even if an earlier one failed.
    let mut result = Ok(());
    if crossing.waives_last_worker {
        let status = json!({ "removal": { "lastWorkerWaivedBy": request.user_info.username } });
        result = merge_status(judge, Kind::Machine, request, &uid, status).await;
    }
    let created = event(judge, kind, request, verb, &uid, doubt).await;
    if let Some(machine_uid) = crossing.machine_uid {
        let emitted = machine_event(judge, request, uid.clone(), machine_uid).await;
        result = result.and(emitted);
    }
    // One write can be reviewed twice. The review that creates the Event adds the entry.
    if !matches!(created, Ok(false)) {
        // Git has nothing to catch up with.
        let settled = request.exempt || policy::only_resumes(request);
        let (digests, owner) = if settled {
            (Vec::new(), None)
        } else {
            digests::of(judge, kind, request, &uid).await
        };
        let entry = OverrideRecord {
            verb: verb.to_owned(),
            kind: kind.as_str().to_owned(),
            name: request.name().to_owned(),
            changed: changed(request),
            user: request.user_info.username.clone(),
            time: Time(ichor_clock::now()),
            settled,
            state: if settled {
                OverrideState::Kept
            } else {
                OverrideState::Pending
            },
            reverted_at: None,
            uid,
            digests,
            owner,
        };
        remember(judge, &request.namespace, cluster, &entry).await?;
    }
    result.and(created).map(|_| "recorded")
}

/// The name of the TalosCluster that the object is or belongs to.
fn cluster_of(kind: Kind, request: &Request) -> &str {
    match request.old_object.as_ref().or(request.object.as_ref()) {
        Some(object) if kind != Kind::Cluster => objects::text(object, "/spec/clusterRef/name"),
        _ => request.name(),
    }
}

/// Warns about a GitOps controller whose syncs pass only because it has the verb `override`.
async fn missing_exemption(
    judge: &Judge,
    request: &Request,
    manager: &str,
    cluster: &str,
) -> Result<(), kube::Error> {
    let api: Api<TalosCluster> = Api::namespaced(judge.client.clone(), &request.namespace);
    let Some(uid) = api
        .get_opt(cluster)
        .await?
        .and_then(|found| found.metadata.uid)
    else {
        return Ok(());
    };
    let user = &request.user_info.username;
    let note = format!(
        "{manager} syncs as {user}, which is not a known GitOps service account. The syncs succeed only because the account has the RBAC verb override. \
         Add the account to the chart value gitopsAccounts or, without Helm, to the agent's environment variable ICHOR_OVERRIDE_EXEMPT_USERS"
    );
    let warning = Warning {
        name: format!("ichor-{uid}-{}", user.replace(':', ".")),
        regarding: reference(Kind::Cluster, request, cluster, uid),
        related: None,
        reason: "ExemptionMissing",
        action: "Write",
        note: &note,
    };
    if warning.emit(judge).await? {
        tracing::warn!(%user, "{note}");
    }
    Ok(())
}

/// The UID of the request's object.
fn uid_of(request: &Request) -> String {
    let object = request.old_object.as_ref().or(request.object.as_ref());
    object
        .map(|o| objects::text(o, "/metadata/uid").to_owned())
        .unwrap_or_default()
}

/// Distinguishes the writes to one object.
fn reviewed_version(request: &Request) -> &str {
    let old = request.old_object.as_ref();
    old.map_or("0", |old| objects::text(old, "/metadata/resourceVersion"))
}

/// Waits for the owner lookup. Returns `None` if no override was used; otherwise the inner value is
/// the reason why the owner is unknown, if it is.
async fn settle(told: Told) -> Option<Option<CannotTell>> {
    match told {
        Told::Crossed => Some(None),
        Told::CannotTell(why) => Some(Some(why)),
        Told::Later(asked) => match tracked::joined(asked.await) {
            TrackingDecision::Known(by) => by.is_managed().then_some(None),
            TrackingDecision::CannotTell(why) => Some(Some(why)),
        },
    }
}

/// The action and the machine of a new single-machine TalosOperation.
fn node_operation(request: &Request) -> Option<(&str, &str)> {
    let node = request.object.as_ref()?.pointer("/spec/node")?;
    let fields = (
        objects::text(node, "/action"),
        objects::text(node, "/machineRef/name"),
    );
    (request.operation == Operation::Create).then_some(fields)
}

/// Describes the change. Values of free text are left out, because they may be secret.
fn changed(request: &Request) -> Vec<String> {
    if let Some((action, machine)) = node_operation(request) {
        return vec![
            format!("spec.node.action: {action}"),
            format!("spec.node.machineRef.name: {}", printable(machine)),
        ];
    }
    let describe = |pointer: &String| {
        let path = printable(pointer.trim_start_matches('/')).replace('/', ".");
        let path = path.replace("~1", "/").replace("~0", "~");
        match request.object.as_ref().and_then(|new| new.pointer(pointer)) {
            Some(value @ (Value::Bool(_) | Value::Number(_))) => format!("{path}: {value}"),
            _ => path,
        }
    };
    request.changes().iter().map(describe).collect()
}

fn reference(kind: Kind, request: &Request, name: &str, uid: String) -> ObjectReference {
    ObjectReference {
        api_version: Some(format!("{}/{}", names::GROUP, names::VERSION)),
        kind: Some(kind.as_str().to_owned()),
        namespace: Some(request.namespace.clone()),
        name: Some(name.to_owned()),
        uid: Some(uid),
        ..ObjectReference::default()
    }
}

/// Emits the `Override` Event on the written object. Returns false if it already exists.
async fn event(
    judge: &Judge,
    kind: Kind,
    request: &Request,
    verb: &str,
    uid: &str,
    doubt: Option<CannotTell>,
) -> Result<bool, kube::Error> {
    let doubt = doubt.map_or_else(String::new, |why| {
        format!("; GitOps ownership was unknown: {why}")
    });
    let version = reviewed_version(request);
    let (name, user) = (request.name(), &request.user_info.username);
    let note = format!("{verb} {name} by {user} under override{doubt}");
    let warning = Warning {
        name: format!("ichor-{uid}-{verb}-{version}"),
        regarding: reference(kind, request, name, uid.to_owned()),
        related: None,
        reason: "Override",
        action: verb,
        note: &note,
    };
    warning.emit(judge).await
}

/// Emits the `Override` Event on the machine of a single-machine TalosOperation.
async fn machine_event(
    judge: &Judge,
    request: &Request,
    operation_uid: String,
    machine_uid: String,
) -> Result<(), kube::Error> {
    let Some((action, machine)) = node_operation(request) else {
        return Ok(());
    };
    let action = action.to_lowercase();
    let note = format!(
        "{action} {machine} by {} under override",
        request.user_info.username
    );
    let warning = Warning {
        name: format!("ichor-{operation_uid}-machine"),
        regarding: reference(Kind::Machine, request, machine, machine_uid),
        related: Some(reference(
            Kind::Operation,
            request,
            request.name(),
            operation_uid,
        )),
        reason: "Override",
        action: &action,
        note: &note,
    };
    warning.emit(judge).await.map(drop)
}
