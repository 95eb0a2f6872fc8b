//! Looks up the caller's identity and permissions, and suggests how to grant a missing permission.

use futures::future::join_all;
use ichor_api::names;
use ichor_diagnosis::Given;
use ichor_text::printable;
use ichor_text::shell::Command;
use k8s_openapi::api::authentication::v1::SelfSubjectReview;
use k8s_openapi::api::authorization::v1::{
    ResourceAttributes, SelfSubjectAccessReview, SelfSubjectAccessReviewSpec,
    SelfSubjectRulesReview, SelfSubjectRulesReviewSpec,
};
use k8s_openapi::api::rbac::v1::ClusterRole;

use crate::client::session::{DryRun, Session};
use crate::ui::error::{Error, Request};

/// The permission that the caller needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessReview {
    /// `override`.
    pub verb: &'static str,
    /// `ichor.maesh.dev`.
    pub group: String,
    /// The plural resource name.
    pub resource: String,
    /// Namespace.
    pub namespace: String,
    /// Name.
    pub name: String,
}

impl AccessReview {
    fn with_verb(&self, verb: &'static str) -> Self {
        Self {
            verb,
            ..self.clone()
        }
    }
}

/// The actor name to use when the API server does not identify the caller.
pub const UNKNOWN: &str = "unknown";

/// The caller's username or, with `--as`, the impersonated one. A failure must not block an emergency.
pub async fn actor(session: &Session) -> String {
    let answer = session.review(&SelfSubjectReview::default()).await.ok();
    let name = answer.and_then(|answer| answer.status?.user_info?.username);
    name.filter(|name| !name.is_empty())
        .unwrap_or_else(|| UNKNOWN.to_owned())
}

/// Builds the review for the `override` verb, which allows writes to a Git-managed object.
pub fn override_of(session: &Session, resource: &'static str, name: &str) -> AccessReview {
    AccessReview {
        verb: names::OVERRIDE_VERB,
        group: names::GROUP.to_owned(),
        resource: resource.to_owned(),
        namespace: session.namespace.clone(),
        name: name.to_owned(),
    }
}

/// Those `verbs` that the caller lacks on the object of `review`.
pub async fn missing(
    session: &Session,
    review: &AccessReview,
    verbs: &[&'static str],
) -> Result<Vec<&'static str>, Error> {
    let each = verbs
        .iter()
        .map(async |verb| Ok((!may(session, &review.with_verb(verb)).await?).then_some(*verb)));
    let answers = join_all(each).await.into_iter();
    answers.filter_map(Result::transpose).collect()
}

/// Checks that the caller has all `verbs` on the object of `review`.
///
/// # Errors
/// [`Error::Refused`], with every missing verb and the command that grants them.
pub async fn require(
    session: &Session,
    review: &AccessReview,
    verbs: &[&'static str],
) -> Result<(), Error> {
    if session.dry_run == DryRun::Client {
        return Ok(());
    }
    let missing = missing(session, review, verbs).await?;
    if missing.is_empty() {
        return Ok(());
    }
    Err(denied(session, review, &missing).await)
}

/// Whether the caller passes `review`. Only an explicit allow counts.
/// After an error, the permission is unknown, and nothing is written.
pub async fn may(session: &Session, review: &AccessReview) -> Result<bool, Error> {
    let question = SelfSubjectAccessReview {
        spec: SelfSubjectAccessReviewSpec {
            resource_attributes: Some(ResourceAttributes {
                verb: Some(review.verb.to_owned()),
                group: Some(review.group.clone()),
                resource: Some(review.resource.clone()),
                namespace: Some(review.namespace.clone()),
                name: Some(review.name.clone()),
                ..ResourceAttributes::default()
            }),
            ..SelfSubjectAccessReviewSpec::default()
        },
        ..SelfSubjectAccessReview::default()
    };
    let answer = session.review(&question).await?;
    let status = answer.status.unwrap_or_default();
    if !status.allowed
        && let Some(why) = status.evaluation_error.filter(|why| !why.is_empty())
        && status.denied != Some(true)
    {
        return Err(Error::failed(format!(
            "cannot check your permission to {} {}.{} {} in namespace {}: {}. Nothing was changed",
            review.verb,
            review.resource,
            review.group,
            review.name,
            review.namespace,
            printable(&why)
        ))
        .note("Try again when the API server's authorizer is available."));
    }
    Ok(status.allowed)
}

/// Returns the rules that grant the caller the access in `review`, and whether the API server
/// reports that the list is incomplete. The API server does not reveal bindings to callers.
pub async fn rules_for(
    session: &Session,
    review: &AccessReview,
) -> Result<(Vec<String>, bool), Error> {
    let question = SelfSubjectRulesReview {
        spec: SelfSubjectRulesReviewSpec {
            namespace: Some(review.namespace.clone()),
        },
        ..SelfSubjectRulesReview::default()
    };
    let answer = session.review(&question).await?;
    let status = answer.status.unwrap_or_default();
    let rules = status.resource_rules.iter().filter(|rule| {
        let kinds = [&rule.api_groups, &rule.resources, &rule.resource_names];
        gives(&rule.verbs, kinds, review)
    });
    let shown = rules.map(|rule| {
        let said = |list: &Option<Vec<String>>| list.clone().unwrap_or_default().join(", ");
        let mut text = format!(
            "verbs [{}] on [{}] in API groups [{}]",
            rule.verbs.join(", "),
            said(&rule.resources),
            said(&rule.api_groups)
        );
        if rule.resource_names.as_ref().is_some_and(|n| !n.is_empty()) {
            text = format!("{text} named [{}]", said(&rule.resource_names));
        }
        printable(&text).into_owned()
    });
    Ok((shown.collect(), status.incomplete))
}

/// Whether an RBAC rule grants the access in `review`, judging by its verbs, API groups, resources
/// and resource names.
fn gives(verbs: &[String], of: [&Option<Vec<String>>; 3], review: &AccessReview) -> bool {
    let has = |list: &[String], word: &str| list.iter().any(|entry| entry == "*" || entry == word);
    let [groups, resources, names] = of.map(|list| list.as_deref().unwrap_or_default());
    has(verbs, review.verb)
        && has(groups, &review.group)
        && has(resources, &review.resource)
        && (names.is_empty() || names.contains(&review.name))
}

/// If `error` is caused by a missing permission, adds the command that grants it. Admission denials
/// use the same status code, so an access review distinguishes the two.
pub async fn explained(session: &Session, error: Error) -> Error {
    let Some(request) = error.request() else {
        return error;
    };
    let review = AccessReview::from(request);
    let by_a_rule = error.rule().is_some();
    if !error.is_forbidden() || by_a_rule || !matches!(may(session, &review).await, Ok(false)) {
        return error;
    }
    denied(session, &review, &[review.verb]).await
}

/// The refusal for a caller who lacks `verbs` on the object of `review`.
async fn denied(session: &Session, review: &AccessReview, verbs: &[&'static str]) -> Error {
    let actor = actor(session).await;
    let joined = |before: &str, word: &str| match word {
        "" => String::new(),
        word => format!("{before}{word}"),
    };
    Error::refused(format!(
        "permission denied: {} cannot {} {}{}{}{}.\n{}",
        printable(&actor),
        verbs.join(" or "),
        review.resource,
        joined(".", &review.group),
        joined(" ", &review.name),
        joined(" in namespace ", &review.namespace),
        grant(review, verbs, &actor, &session.given)
    ))
}

/// Explains how to grant `actor` all `verbs` on the object of `review`, with the least
/// privileged shipped role.
pub fn grant(review: &AccessReview, verbs: &[&'static str], actor: &str, given: &Given) -> String {
    const SHIPPED: &str = include_str!("../../../deploy/base/people-rbac.yaml");
    let shipped: Vec<ClusterRole> = serde_saphyr::from_multiple(SHIPPED).unwrap_or_default();
    let has_it = |role: &&ClusterRole| {
        role.rules.iter().flatten().any(|rule| {
            let kinds = [&rule.api_groups, &rule.resources, &rule.resource_names];
            let grants = |&verb| gives(&rule.verbs, kinds, &review.with_verb(verb));
            verbs.iter().all(grants)
        })
    };
    let least = shipped.iter().filter(has_it).min_by_key(|role| {
        let rules = role.rules.iter().flatten();
        rules
            .map(|rule| rule.verbs.len() * rule.resources.iter().flatten().count())
            .sum::<usize>()
    });
    let Some(role) = least.and_then(|role| role.metadata.name.as_deref()) else {
        return "Ask a cluster administrator to grant this permission.".to_owned();
    };
    let service_account = actor
        .strip_prefix("system:serviceaccount:")
        .and_then(|rest| rest.split_once(':'));
    let whom = match service_account {
        Some((theirs, name)) => format!("--serviceaccount={theirs}:{name}"),
        None if actor == UNKNOWN => "--user=USER".to_owned(),
        None => format!("--user={actor}"),
    };
    let binding = match review.namespace.as_str() {
        "" => "clusterrolebinding",
        _ => "rolebinding",
    };
    // Use a per-user name, because the role may already be bound to other users.
    let name = format!("{role}-{actor}").replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    let command = Command::new("kubectl create")
        .words(binding)
        .arg(name)
        .arg(format_args!("--clusterrole={role}"))
        .arg(whom);
    format!(
        "A cluster administrator can grant this permission:\n  {command}{}",
        given.by_others(&review.namespace)
    )
}

/// Checks `verbs` on one Ichor object before the first of several writes. An empty `name`
/// stands for a new object.
pub async fn preflight(
    session: &Session,
    resource: &'static str,
    name: &str,
    verbs: &[&'static str],
) -> Result<(), Error> {
    refuse_if_denied(session, &override_of(session, resource, name), verbs).await
}

/// Like [`require`], but if a review fails, the write decides.
pub async fn refuse_if_denied(
    session: &Session,
    review: &AccessReview,
    verbs: &[&'static str],
) -> Result<(), Error> {
    match require(session, review, verbs).await {
        Err(denied) if denied.is_refused() => Err(denied),
        _ => Ok(()),
    }
}

impl From<&Request> for AccessReview {
    fn from(request: &Request) -> Self {
        let (resource, group) = request
            .resource
            .split_once('.')
            .unwrap_or((&request.resource, ""));
        Self {
            verb: request.verb,
            group: group.to_owned(),
            resource: resource.to_owned(),
            namespace: request.namespace.clone().unwrap_or_default(),
            name: request.name.clone().unwrap_or_default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::flags::ConnectionFlags;

    fn granted(verb: &'static str, resource: &'static str, namespace: &str, actor: &str) -> String {
        let flags = ConnectionFlags {
            context: Some("prod".into()),
            as_user: Some(actor.into()),
            ..ConnectionFlags::default()
        };
        let review = AccessReview {
            verb,
            group: names::GROUP.to_owned(),
            resource: resource.to_owned(),
            namespace: namespace.into(),
            name: "m1".into(),
        };
        let text = grant(
            &review,
            &[verb],
            actor,
            &crate::client::flags::given(&flags, "default"),
        );
        text.lines().last().unwrap_or_default().trim().to_owned()
    }

    #[test]
    fn grant_uses_the_least_role_in_the_requested_scope_without_impersonation() {
        assert_eq!(
            granted("override", "talosmachines", "shop", "alice@example.com"),
            "kubectl create rolebinding ichor-override-role-alice-example-com --clusterrole=ichor-override-role --user=alice@example.com -n shop --context prod"
        );
        for (verb, resource, role) in [
            ("list", "talosclusters", "ichor-viewer"),
            ("patch", "talosmachines", "ichor-editor"),
            ("delete", "talosconfigpatches", "ichor-admin"),
        ] {
            let command = granted(verb, resource, "", "eve");
            let expected = format!(
                "kubectl create clusterrolebinding {role}-eve --clusterrole={role} --user=eve --context prod"
            );
            assert_eq!(command, expected);
        }
        assert!(!granted("list", "nodes", "", "eve").contains("kubectl"));
    }

    #[test]
    fn a_grant_does_not_use_the_credentials_that_were_denied() {
        let flags = ConnectionFlags {
            context: Some("editor".into()),
            user: Some("editor".into()),
            ..ConnectionFlags::default()
        };
        assert_eq!(
            crate::client::flags::given(&flags, "default").by_others("shop"),
            " -n shop --context ADMIN_CONTEXT"
        );
    }

    #[test]
    fn grant_quotes_the_username_for_the_shell() {
        let odd = granted("get", "talosmachines", "a", "o'brien $(x)");
        let words = shlex::split(&odd).unwrap_or_default();
        assert!(words.contains(&"--user=o'brien $(x)".to_owned()), "{odd}");
        let bot = granted("get", "talosmachines", "a", "system:serviceaccount:ci:bot");
        assert!(bot.contains("--serviceaccount=ci:bot -n a"), "{bot}");
        assert!(granted("get", "talosmachines", "a", UNKNOWN).contains("--user=USER"));
    }
}
