//! The `override check` command: reports whether the user can override an object, who manages it
//! and whether a sync would revert a change.

use ichor_gitops::forecast::{Change, Forecast, InGit, Outcome, forecast};
use ichor_gitops::tracking::TrackingDecision;
use serde::Serialize;

use crate::actions::write::gather;
use crate::client::access::{self, AccessReview};
use crate::client::kinds::Object;
use crate::client::session::Session;
use crate::client::target;
use crate::client::tracking;
use crate::ui::error::{Error, exit};
use crate::ui::io::Io;
use futures::future::OptionFuture;

/// Explains how overrides behave while no agent is running.
const WHEN_THE_AGENT_IS_DOWN: &str = "If no Ichor agent is running, updates with override still work but are recorded only in the API server's audit log, and deletions of machines and clusters are rejected.";

/// The result of `override check`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Checked {
    /// The caller's username, according to the API server.
    actor: String,
    /// Whether the caller has the verb `override`.
    may: bool,
    /// The other verbs that the caller lacks for some or all overrides of the object.
    missing: Vec<&'static str>,
    /// The rules that grant the verb, as far as the API server reports them.
    through: Vec<String>,
    /// Whether the list of rules is incomplete.
    incomplete: bool,
    /// `KIND/NAME`, or `None` if the check covers every TalosMachine in the namespace.
    object: Option<String>,
    /// The object's GitOps manager.
    tracking: Option<String>,
    /// Whether the object is known to be managed.
    #[serde(skip)]
    managed: bool,
    /// A prediction of whether a write would be reverted.
    forecast: Option<String>,
    /// The same forecast as fields.
    revert: Option<Forecast>,
}

/// Runs `override check`. Exits with 0 if the caller may override, and with 3 otherwise.
pub async fn run(session: &Session, object: Option<&Object>, io: &mut Io<'_>) -> Result<u8, Error> {
    let object = OptionFuture::from(object.map(|named| target::declared(session, named))).await;
    let (checked, review) = check(session, object.as_ref()).await?;
    let code = if checked.may {
        exit::DONE
    } else {
        exit::REFUSED
    };
    if io.document(&checked)? {
        return Ok(code);
    }
    let namespace = &session.namespace;
    let what = object.map_or_else(
        || format!("all {}", review.resource),
        |object| format!("{} {}", object.kind, object.name),
    );
    let mut lines = vec![format!(
        "User {} {} permission to override {what} in namespace {namespace}.",
        checked.actor,
        match (checked.may, checked.missing.contains(&"patch")) {
            (true, false) => "has",
            (true, true) => "has only PART of the",
            (false, _) => "does NOT have",
        }
    )];
    for rule in &checked.through {
        lines.push(format!("  Granted by RBAC rule: {rule}"));
    }
    if checked.may && checked.through.is_empty() {
        lines.push(
            "  No matching RBAC rule was found; another authorizer may grant the permission."
                .to_owned(),
        );
    } else if checked.incomplete {
        lines.push("  The API server could not list all RBAC rules for this user.".to_owned());
    }
    for verb in &checked.missing {
        let purpose = match *verb {
            "patch" => "Changing the object",
            "delete" => "Deleting the object",
            _ => "Joining a machine in maintenance mode",
        };
        lines.push(format!(
            "{purpose} also requires the verb {verb}, which the user does NOT have."
        ));
    }
    // Only joins need `approve`, and the role that has it is equivalent to root.
    let mut needed = checked.missing.clone();
    needed.retain(|verb| *verb != "approve");
    needed.extend((!checked.may).then_some(review.verb));
    if !needed.is_empty() {
        lines.push(access::grant(
            &review,
            &needed,
            &checked.actor,
            &session.given,
        ));
    }
    // The forecast already reports an unmanaged object or an unknown owner.
    if let Some(tracking) = checked.tracking.as_ref().filter(|_| checked.managed) {
        lines.push(format!("{what} is {tracking}."));
    }
    if let Some(forecast) = &checked.forecast {
        lines.push(String::new());
        lines.push("If you override this object now:".to_owned());
        lines.extend(forecast.lines().map(str::to_owned));
        if let Some(revert) = &checked.revert
            && matches!(revert.outcome, Outcome::CannotTell { .. })
        {
            lines.push("A forecast requires the ClusterRole ichor-gitops-reader.".to_owned());
        }
    }
    lines.push(String::new());
    lines.push(WHEN_THE_AGENT_IS_DOWN.to_owned());
    io.out_lines(lines);
    Ok(code)
}

async fn check(
    session: &Session,
    object: Option<&Object>,
) -> Result<(Checked, AccessReview), Error> {
    let resource = object.map_or("talosmachines", |object| object.plural);
    let name = object.map(|object| object.name.clone()).unwrap_or_default();
    let gathered = match object {
        Some(object) => Some(gather::of_object(session, object).await?),
        None => None,
    };
    let review = access::override_of(session, resource, &name);

    let verbs: &[_] = match resource {
        "talosmachines"
            if gathered
                .as_ref()
                .is_none_or(|found| found.object["spec"]["approved"] != true) =>
        {
            &["patch", "delete", "approve"]
        }
        "talosclusters" => &["patch"],
        _ => &["patch", "delete"],
    };
    let (may, missing, rules, actor) = tokio::join!(
        access::may(session, &review),
        access::missing(session, &review, verbs),
        access::rules_for(session, &review),
        access::actor(session),
    );
    let (may, missing) = (may?, missing?);
    // Listing the granting rules is best effort. The result does not depend on it.
    let (through, incomplete) = rules.unwrap_or((Vec::new(), true));
    let revert = gathered.as_ref().map(|gathered| {
        let change = Change::Fields {
            paths: vec![match resource {
                "talosmachines" => "/spec/approved".to_owned(),
                _ => "/spec".to_owned(),
            }],
            in_git: InGit::Unknown,
        };
        let now = session.clock().now;
        let mut approved = gathered.object.clone();
        approved["spec"]["approved"] = true.into();
        forecast(&gathered.subject, &change, &gathered.owner, now)
            .for_update(&gathered.object, &approved)
    });
    Ok((
        Checked {
            actor,
            may,
            missing,
            through: if may { through } else { Vec::new() },
            incomplete,
            object: object.map(|object| format!("{}/{}", object.kind, object.name)),
            managed: gathered.as_ref().is_some_and(|gathered| {
                matches!(&gathered.tracking, TrackingDecision::Known(by) if by.is_managed())
            }),
            tracking: gathered.map(|gathered| gathered.tracking.to_string()),
            forecast: revert.as_ref().map(|forecast| tracking::notice(session, forecast, Forecast::instructions)),
            revert,
        },
        review,
    ))
}
