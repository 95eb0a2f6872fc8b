//! Refuses direct writes to GitOps-managed objects, unless the user is a GitOps service account
//! or has the RBAC verb `override`.

use ichor_api::names;
use ichor_gitops::tracking::{
    CannotTell, INSTALLATION_ID, TRACKING_ID, Tracking, TrackingDecision,
};
use ichor_text::shell::Command;
use serde_json::Value;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::access::override_permission;
use crate::answer::{Admitted, Refusal, TRACKED};
use crate::judge::Judge;
use crate::objects::{self, Kind};
use crate::policy;
use crate::record::{self, OverrideUse, Told};
use crate::review::{Operation, Request};
use crate::tracked::{joined, object_of};

/// Checks GitOps ownership for a write to any Ichor resource.
pub async fn judge(judge: &Judge, request: &Request) -> Result<Admitted, Refusal> {
    let overridden = policy::overridden(request).map(OverrideUse::of);
    if request.exempt {
        return Ok(Admitted {
            crossing: overridden,
            ..Admitted::exempt("exempt-user")
        });
    }
    if !matches!(request.operation, Operation::Update | Operation::Delete) {
        return create(judge, request, overridden).await;
    }
    let write = Write::of(request)?;
    if write.is_consent() {
        return Ok(Admitted::exempt("consent"));
    }
    let is_holder = request.holds == Some(true);
    if !write.kind.is_tracked()
        || (is_holder && overridden.is_some() && policy::only_resumes(request))
    {
        return Ok(Admitted::overriding(overridden));
    }
    let began = Instant::now();
    let claimed = write.new.filter(|_| is_holder && write.changes_marks());
    let asked = judge.ask_tracking(write.old, claimed);
    if judge.may_override(request).await? {
        return Ok(held(judge, &write, overridden, asked, began).await);
    }
    match joined(asked.await) {
        TrackingDecision::Known(manager) if manager.is_managed() => Err(write.tracked(&manager)),
        TrackingDecision::Known(nobody) => {
            if write.changes_marks() {
                let was_dropped = nobody.dropped().is_some();
                bears_no_mark(judge, request, write.kind, was_dropped).await?;
            }
            Ok(Admitted {
                warnings: nobody.dropped().into_iter().collect(),
                notice: nobody.dropped(),
                ..Admitted::default()
            })
        }
        TrackingDecision::CannotTell(why) => Err(cannot_tell(request, write.old, &why)),
    }
}

fn cannot_tell(request: &Request, object: &Value, why: &CannotTell) -> Refusal {
    let object = object_of(request, object);
    Refusal::CannotTell(format!("the GitOps owner of {object} is unknown: {why}"))
}

/// Denies an object whose tracking metadata claims a GitOps owner, because that determines who
/// manages it. Also denies newly added labels that Flux does not confirm: their owner may be
/// deleted.
async fn bears_no_mark(
    judge: &Judge,
    request: &Request,
    kind: Kind,
    was_dropped: bool,
) -> Result<(), Refusal> {
    let Some(object) = with_metadata(request) else {
        return Ok(());
    };
    match joined(judge.ask_tracking(&object, None).await) {
        TrackingDecision::Known(manager)
            if manager.is_managed() || (manager.dropped().is_some() && !was_dropped) =>
        {
            let user = &request.user_info.username;
            let manager = match manager {
                Tracking::Dropped(owner) => {
                    format!("{} {}/{}", owner.kind.as_str(), owner.namespace, owner.name)
                }
                manager => manager.to_string(),
            };
            let way_out = if user.starts_with("system:serviceaccount:") {
                "If this account belongs to Argo CD or Flux, add it to the chart value gitopsAccounts or, without Helm, to the agent's environment variable ICHOR_OVERRIDE_EXEMPT_USERS"
            } else {
                "Remove the tracking labels and annotations, or apply the object from Git"
            };
            Err(Refusal::Tracked {
                message: format!(
                    "{} {} has the tracking labels or annotations of {manager}, but user {user} is not a known GitOps service account. {way_out}",
                    kind.as_str(),
                    request.name(),
                ),
                manager,
            })
        }
        TrackingDecision::Known(_) => Ok(()),
        TrackingDecision::CannotTell(why) => Err(cannot_tell(request, &object, &why)),
    }
}

/// The new object, if it has any label or annotation.
fn with_metadata(request: &Request) -> Option<Value> {
    let object = request.object.as_ref()?;
    let is_bare = |key: &str| {
        let map = object["metadata"][key].as_object();
        map.is_none_or(serde_json::Map::is_empty)
    };
    if is_bare("labels") && is_bare("annotations") {
        return None;
    }
    let mut object = object.clone();
    // The API server may generate the name later.
    object["metadata"]["name"] = request.name().into();
    Some(object)
}

/// Creating an object with GitOps tracking labels requires the verb `override`.
async fn create(
    judge: &Judge,
    request: &Request,
    mut crossing: Option<OverrideUse>,
) -> Result<Admitted, Refusal> {
    let kind = Kind::of_resource(&request.resource.resource);
    let Some(kind) = kind.filter(|kind| kind.is_tracked()) else {
        return Ok(Admitted::default());
    };
    if request.holds != Some(true) {
        bears_no_mark(judge, request, kind, false).await?;
        return Ok(Admitted::default());
    }
    if request.field_manager() == names::OVERRIDE_FIELD_MANAGER {
        crossing.get_or_insert(OverrideUse::of(TRACKED));
    }
    if crossing.is_none()
        && let Some(object) = with_metadata(request)
    {
        let mut asked = judge.ask_tracking(&object, None);
        let decision = tokio::time::timeout(judge.limits.told_within, &mut asked).await;
        crossing = override_of_tracked(decision.ok().map(joined).as_ref(), asked);
    }
    Ok(Admitted::overriding(crossing))
}

/// The override of GitOps ownership, if there is or may be one. Without a `decision`, `asked`
/// decides after the response.
fn override_of_tracked(
    decision: Option<&TrackingDecision>,
    asked: JoinHandle<TrackingDecision>,
) -> Option<OverrideUse> {
    let told = match decision {
        Some(TrackingDecision::Known(by)) => by.is_managed().then_some(Told::Crossed)?,
        Some(TrackingDecision::CannotTell(why)) => Told::CannotTell(why.clone()),
        None => Told::Later(asked),
    };
    Some(OverrideUse::of_tracked(told))
}

/// Admits the write of a user with the verb `override`, whoever manages the object.
async fn held(
    judge: &Judge,
    write: &Write<'_>,
    overridden: Option<OverrideUse>,
    mut asked: JoinHandle<TrackingDecision>,
    began: Instant,
) -> Admitted {
    let request = write.request;
    if write.changes_nothing() {
        asked.abort();
        return Admitted::default();
    }
    if record::manager(request).is_some() {
        // Nobody reads the warnings of a sync, so do not wait for them.
        return Admitted::overriding(overridden.or_else(|| override_of_tracked(None, asked)));
    }
    let deadline = began + judge.limits.told_within;
    let Ok(decision) = tokio::time::timeout_at(deadline, &mut asked).await else {
        return Admitted::overriding(overridden.or_else(|| override_of_tracked(None, asked)));
    };
    let decision = joined(decision);
    let warnings = judge
        .warnings(request, write.old, &decision, deadline)
        .await;
    Admitted {
        crossing: overridden.or_else(|| override_of_tracked(Some(&decision), asked)),
        warnings,
        manager: manager(&decision),
        notice: match &decision {
            TrackingDecision::Known(nobody) => nobody.dropped(),
            TrackingDecision::CannotTell(_) => None,
        },
        ..Admitted::default()
    }
}

/// The object's GitOps owner, for the audit log.
fn manager(decision: &TrackingDecision) -> Option<String> {
    match decision {
        TrackingDecision::Known(by) => by.is_managed().then(|| by.to_string()),
        TrackingDecision::CannotTell(why) => Some(format!("cannot tell: {why}")),
    }
}

/// An update or a deletion, with the stored object.
struct Write<'r> {
    request: &'r Request,
    kind: Kind,
    old: &'r Value,
    /// `None` for a deletion.
    new: Option<&'r Value>,
}

impl<'r> Write<'r> {
    /// Errors: the request lacks the old or the new object, which the API server always sends.
    fn of(request: &'r Request) -> Result<Self, Refusal> {
        let missing = |which: &str| {
            Refusal::Unreadable(format!(
                "cannot validate {} {}: request.{which} is missing",
                request.resource.resource,
                request.name()
            ))
        };
        let kind = Kind::of_resource(&request.resource.resource).ok_or_else(|| missing("kind"))?;
        let old = request
            .old_object
            .as_ref()
            .ok_or_else(|| missing("oldObject"))?;
        let new = match request.operation {
            Operation::Delete => None,
            _ => Some(request.object.as_ref().ok_or_else(|| missing("object"))?),
        };
        Ok(Self {
            request,
            kind,
            old,
            new,
        })
    }

    /// Whether the update only responds to a blocked removal, retries a machine's reverted
    /// configuration or restarts a canceled rollout. None of these belongs in Git.
    fn is_consent(&self) -> bool {
        let continues_removal = self.new.is_some_and(|new| {
            objects::is_being_deleted(self.old) && objects::changes_only_consent(self.old, new)
        });
        continues_removal
            || (self.kind == Kind::Machine && policy::only_resumes(self.request))
            || (self.kind == Kind::Cluster && policy::only_resumes_rollout(self.request))
    }

    /// Whether the write changes the labels or annotations that GitOps tools track objects by.
    fn changes_marks(&self) -> bool {
        let marks = |object: &Value| {
            let metadata = &object["metadata"];
            let noted =
                [TRACKING_ID, INSTALLATION_ID].map(|key| metadata["annotations"][key].clone());
            (metadata["labels"].clone(), noted)
        };
        self.new.is_some_and(|new| marks(new) != marks(self.old))
    }

    fn changes_nothing(&self) -> bool {
        match self.new {
            Some(_) => self.request.changes().is_empty(),
            None => objects::is_being_deleted(self.old),
        }
    }

    /// The denial of a write to a GitOps-managed object.
    fn tracked(&self, manager: &Tracking) -> Refusal {
        let (name, resource) = (self.request.name(), &self.request.resource.resource);
        let gains_an_owner = self
            .new
            .is_some_and(|new| objects::gains_an_owner(Some(self.old), new));
        let what = match self.new {
            None => "deleted",
            Some(_) if gains_an_owner => "given an ownerReference",
            Some(_) => "changed",
        };
        let lower = self.kind.as_str().to_lowercase();
        let find = Command::new("kubectl ichor where")
            .arg(format_args!("{lower}/{name}"))
            .namespace(&self.request.namespace);
        Refusal::Tracked {
            manager: manager.to_string(),
            message: format!(
                "{} {name} is managed by {manager}, so it must be {what} in Git. \
                 Bypassing Git requires {}. To find the manifest: {find}",
                self.kind.as_str(),
                override_permission(self.request, resource, name),
            ),
        }
    }
}
