//! Names the branches of pull requests, and finds the pull requests of an object.
//!
//! The digests by which `override list` finds a pull request are salted with the object's UID.

use ichor_api::cluster::OverrideRecord;
use k8s_openapi::jiff::SignedDuration;

use super::{Error, Host, Object, PullRequest};

/// The number of branch names to try before manual cleanup is needed. Hosts keep merged branches.
pub(super) const LIMIT: usize = 99;
/// The title prefix of an override's pull request.
pub(super) const OVERRIDE: &str = "[override]";

/// The branch name for a verb and an object. File systems limit names to 255 characters.
pub(super) fn first(verb: &str, name: &str) -> String {
    let name: String = name.chars().take(200).collect();
    format!("ichor/{verb}-{name}")
}

/// `first`, and the numbered names for when earlier branches are still in use or were not deleted.
pub(super) fn names(first: &str) -> impl Iterator<Item = String> {
    let numbered = (2..=LIMIT).map(move |number| format!("{first}-{number}"));
    std::iter::once(first.to_owned()).chain(numbered)
}

/// A marker that identifies a pull request's object. It is hidden in rendered Markdown.
pub(super) fn mark(object: &Object) -> String {
    format!("<!-- ichor: {object} -->")
}

/// Excludes pull requests marked for another object. Manually opened ones have no marker and match.
pub(super) fn is_about(request: &PullRequest, object: &Object) -> bool {
    request.body.contains(&mark(object)) || !request.body.contains("<!-- ichor: ")
}

pub(super) fn is_override(request: &PullRequest) -> bool {
    request.title.starts_with(OVERRIDE)
}

/// Whether the description's list of changes has a field whose path starts with `prefix`.
pub(super) fn lists(request: &PullRequest, prefix: &str) -> bool {
    request.body.contains(&format!("- `{prefix}"))
}

const VALUES: &str = "<!-- ichor-values:";

/// A hidden marker with the digests of the values that a pull request sets.
pub fn values_mark(digests: &[String]) -> String {
    format!("{VALUES} {} -->", digests.join(" "))
}

/// Whether the pull request makes the change of `record`.
fn makes(request: &PullRequest, record: &OverrideRecord) -> bool {
    if let Some(values) = request.body.lines().find(|line| line.starts_with(VALUES))
        && !record.uid.is_empty()
    {
        return !record.digests.is_empty()
            && record
                .digests
                .iter()
                .all(|field| values.contains(&field.after));
    }
    // Without digests, only the description's list of fields can tell. An entry is a path, or `PATH: VALUE`.
    let is_listed = |entry: &String| match entry.split_once(": ") {
        Some((field, "true")) => lists(request, &format!("{field}`: `false` → `true`")),
        Some((field, "false")) => lists(request, &format!("{field}`: `true` → `false`")),
        Some((field, _)) => lists(request, field),
        None => lists(request, entry),
    };
    record.changed.is_empty() || !lists(request, "spec.") || record.changed.iter().any(is_listed)
}

/// Finds the newest pull request that makes the change of an override, and preferably an open
/// `[override]` one.
///
/// # Errors
/// If a request to the host fails.
pub async fn request_of(
    host: &Host,
    object: &Object,
    record: &OverrideRecord,
) -> Result<Option<PullRequest>, Error> {
    let verb = if record.verb == "create" {
        "add"
    } else {
        &record.verb
    };
    let (first, mut all) = (first(verb, &object.name), Vec::new());
    for name in names(&first) {
        let found = host.find(&name).await?;
        if found.is_empty() {
            break;
        }
        all.extend(found);
    }
    all.retain(|request| is_about(request, object));
    let last_merge = all
        .iter()
        .filter(|request| request.state == "merged")
        .filter_map(|request| request.closed_at)
        .max();
    all.retain(|request| {
        // The last merge may not have been synced before the override. Clocks can differ too.
        let minutes = if request.closed_at == last_merge && request.body.contains(VALUES) {
            24 * 60
        } else {
            1
        };
        let earliest = record.time.0 - SignedDuration::from_mins(minutes);
        request.closed_at.is_none_or(|closed| closed >= earliest) && makes(request, record)
    });
    let rank = |request: &PullRequest| {
        (
            request.state == "open" && is_override(request),
            request.number,
        )
    };
    Ok(all.into_iter().max_by_key(rank))
}
