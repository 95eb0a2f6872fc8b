//! Checks the permissions of the requesting user with a SubjectAccessReview.

use ichor_api::names;
use ichor_rules::Check;
use k8s_openapi::api::authorization::v1::{
    ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec,
};
use kube::api::{Api, PostParams};

use crate::answer::{Admitted, Refusal, require, said};
use crate::judge::Judge;
use crate::record::OverrideUse;
use crate::review::Request;

impl Judge {
    /// Refuses a `change` outside Git, unless the user has the verb `override` on the object.
    pub async fn require_override(
        &self,
        request: &Request,
        rule: &'static str,
        change: &str,
    ) -> Result<Admitted, Refusal> {
        if self.may_override(request).await? {
            return Ok(Admitted::overriding(Some(OverrideUse::of(rule))));
        }
        let permission = override_permission(request, &request.resource.resource, request.name());
        let message = format!("{change} outside Git requires {permission}");
        Err(Refusal::rule(rule, message))
    }

    /// Whether the caller has the verb `override` on the request's object.
    ///
    /// Errors: the SubjectAccessReview failed, so the request must be denied.
    pub async fn may_override(&self, request: &Request) -> Result<bool, Refusal> {
        if let Some(holds) = request.holds {
            return Ok(holds);
        }
        self.may_override_object(request, &request.resource.resource, request.name())
            .await
    }

    /// Whether the caller has the verb `override` on the `resource` named `name` in the request's
    /// namespace.
    ///
    /// Errors: the SubjectAccessReview failed, so the request must be denied.
    pub async fn may_override_object(
        &self,
        request: &Request,
        resource: &str,
        name: &str,
    ) -> Result<bool, Refusal> {
        self.may(request, names::OVERRIDE_VERB, resource, name)
            .await
    }

    /// Whether the caller may `verb` the `resource` named `name` in the request's namespace.
    ///
    /// Errors: the SubjectAccessReview failed, so the request must be denied.
    pub async fn may(
        &self,
        request: &Request,
        verb: &str,
        resource: &str,
        name: &str,
    ) -> Result<bool, Refusal> {
        let attributes = ResourceAttributes {
            verb: Some(verb.to_owned()),
            group: Some(names::GROUP.to_owned()),
            version: Some(names::VERSION.to_owned()),
            resource: Some(resource.to_owned()),
            name: filled(name),
            namespace: filled(&request.namespace),
            ..ResourceAttributes::default()
        };
        self.is_allowed(request, attributes).await
    }

    /// Whether the caller has a permission in any API group or namespace.
    pub(crate) async fn is_allowed(
        &self,
        request: &Request,
        attributes: ResourceAttributes,
    ) -> Result<bool, Refusal> {
        let user = &request.user_info;
        let [verb, resource, name] = [&attributes.verb, &attributes.resource, &attributes.name]
            .map(|field| field.clone().unwrap_or_default());
        // Include groups and extra, because many users are authorized only through them.
        let review = SubjectAccessReview {
            spec: SubjectAccessReviewSpec {
                user: filled(&user.username),
                uid: filled(&user.uid),
                groups: Some(user.groups.clone()).filter(|g| !g.is_empty()),
                extra: Some(user.extra.clone()).filter(|e| !e.is_empty()),
                resource_attributes: Some(attributes),
                ..SubjectAccessReviewSpec::default()
            },
            ..SubjectAccessReview::default()
        };
        let api: Api<SubjectAccessReview> = Api::all(self.client.clone());
        let params = PostParams::default();
        let asked = tokio::time::timeout(self.limits.lookup, api.create(&params, &review));
        let cannot_tell = |cause: String| {
            Refusal::CannotTell(format!(
                "the SubjectAccessReview for user {} (verb {verb} on {resource} {name}) failed: {cause}",
                user.username,
            ))
        };
        match asked.await {
            Err(_) => Err(cannot_tell(format!(
                "the API server did not respond within {} ms",
                self.limits.lookup.as_millis()
            ))),
            Ok(Err(error)) => Err(cannot_tell(said(&error))),
            Ok(Ok(review)) => {
                let status = review.status.unwrap_or_default();
                // Any dangling role binding adds an evaluation error to an otherwise valid result,
                // so the error does not affect the decision.
                if let Some(error) = status.evaluation_error.filter(|e| !e.is_empty()) {
                    tracing::debug!(user = %user.username, %error, "SubjectAccessReview reported an evaluation error");
                }
                Ok(status.allowed)
            }
        }
    }

    /// Enforces a rule that the verb `override` waives. Returns the override, if one was needed.
    pub(crate) async fn require_or_override(
        &self,
        request: &Request,
        check: &Check,
    ) -> Result<Option<OverrideUse>, Refusal> {
        match require(check) {
            Err(refusal) if self.may_override(request).await? => {
                Ok(Some(OverrideUse::of(refusal.rule_name())))
            }
            result => result.map(|()| None),
        }
    }
}

fn filled(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

/// Names the permission that the user lacks. An empty `name` stands for every object.
pub(crate) fn override_permission(request: &Request, resource: &str, name: &str) -> String {
    format!(
        "the RBAC verb override on {} in namespace {}. User {} does not have that permission (ClusterRole ichor-override-role grants it)",
        format!("{resource} {name}").trim_end(),
        request.namespace,
        request.user_info.username,
    )
}
