//! Determines GitOps ownership during a review, and warns when a sync will revert an override.

use ichor_gitops::forecast::{self, Change, InGit};
use ichor_gitops::tracking::{CannotTell, Subject, TrackingDecision, track};
use serde_json::Value;
use tokio::task::{JoinError, JoinHandle};
use tokio::time::Instant;

use crate::judge::Judge;
use crate::objects;
use crate::review::{Operation, Request};

/// The result of an owner lookup task. If the task failed, the owner is unknown.
pub(crate) fn joined(answer: Result<TrackingDecision, JoinError>) -> TrackingDecision {
    answer.unwrap_or_else(|error| {
        TrackingDecision::CannotTell(CannotTell {
            read: "the object's GitOps owner".to_owned(),
            cause: format!("internal error ({error}); see the agent's log"),
        })
    })
}

fn is_unmanaged(decision: &TrackingDecision) -> bool {
    matches!(decision, TrackingDecision::Known(owner) if !owner.is_managed())
}

impl Judge {
    /// Starts to determine the owner of `object`. For an update, pass the stored object, so that
    /// removing the tracking labels does not bypass the rule.
    ///
    /// If `object` is unmanaged but `claimed` is managed, the result is the owner of `claimed`.
    pub(crate) fn ask_tracking(
        &self,
        object: &Value,
        claimed: Option<&Value>,
    ) -> JoinHandle<TrackingDecision> {
        let subject = Subject::from_json(object);
        let claimed = claimed.and_then(|claimed| Subject::from_json(claimed).ok());
        let reader = self.reader.clone();
        let argocd = self.users.argocd_namespace().to_owned();
        self.tasks.spawn(async move {
            let decision = match subject {
                Ok(subject) => track(&reader, &subject, &argocd).await,
                Err(error) => TrackingDecision::CannotTell(CannotTell {
                    read: "the stored object".to_owned(),
                    cause: error.to_string(),
                }),
            };
            if let Some(claimed) = claimed.filter(|_| is_unmanaged(&decision)) {
                let claim = track(&reader, &claimed, &argocd).await;
                if !is_unmanaged(&claim) {
                    return claim;
                }
            }
            decision
        })
    }

    /// The warnings for a user with the verb `override`. They include the forecast for the write,
    /// if that is ready by `deadline`.
    pub(crate) async fn warnings(
        &self,
        request: &Request,
        stored: &Value,
        decision: &TrackingDecision,
        deadline: Instant,
    ) -> Vec<String> {
        let object = object_of(request, stored);
        let mut warnings = Vec::new();
        match decision {
            TrackingDecision::Known(nobody) if !nobody.is_managed() => {
                warnings.extend(nobody.dropped());
            }
            // The plugin prints its own warning.
            TrackingDecision::Known(_) if request.is_from_plugin() => {}
            TrackingDecision::Known(manager) => {
                warnings.push(format!(
                    "{object} is managed by {manager}. This override changes only the cluster; make the same change in Git"
                ));
                let forecast = self.forecast(request, stored, decision);
                if let Ok(Some(notice)) = tokio::time::timeout_at(deadline, forecast).await {
                    warnings.extend(notice.lines().map(|line| line.trim().to_owned()));
                }
            }
            TrackingDecision::CannotTell(why) => warnings.push(format!(
                "the change is allowed as an override, but the GitOps owner of {object} is unknown and a sync might revert it: {why}"
            )),
        }
        warnings
    }

    /// Describes how the GitOps tool will react to the write.
    async fn forecast(
        &self,
        request: &Request,
        stored: &Value,
        decision: &TrackingDecision,
    ) -> Option<String> {
        let subject = Subject::from_json(stored).ok()?;
        let change = match (request.operation, &request.object) {
            (Operation::Update, Some(new)) if !objects::gains_an_owner(Some(stored), new) => {
                Change::Fields {
                    paths: objects::changes(stored, new),
                    in_git: InGit::Unknown,
                }
            }
            _ => Change::Deletion,
        };
        let argocd = self.users.argocd_namespace();
        let owner = forecast::look_up(&self.reader, decision, argocd).await;
        let forecast = forecast::forecast(&subject, &change, &owner, ichor_clock::now());
        Some(
            forecast
                .for_update(stored, request.object.as_ref().unwrap_or(stored))
                .notice(),
        )
    }
}

/// The object's kind and name for messages, such as `TalosMachine m1`.
pub(crate) fn object_of(request: &Request, stored: &Value) -> String {
    format!("{} {}", objects::text(stored, "/kind"), request.name())
}
