//! Names the branches of pull requests, and finds the pull requests of an object.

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

/// Finds the pull request of an override that changed `fields` of an object: the newest one that
/// proposed `verb` for these fields, and preferably an open `[override]` one.
///
/// # Errors
/// If a request to the host fails.
pub async fn request_of(
    host: &Host,
    verb: &str,
    object: &Object,
    fields: &[&str],
) -> Result<Option<PullRequest>, Error> {
    let (first, mut all) = (first(verb, &object.name), Vec::new());
    for name in names(&first) {
        let found = host.find(&name).await?;
        if found.is_empty() {
            break;
        }
        all.extend(found);
    }
    // A description without a list of fields can be about any of them.
    all.retain(|request| {
        is_about(request, object)
            && (fields.is_empty()
                || !lists(request, "spec.")
                || fields.iter().any(|field| lists(request, field)))
    });
    let rank = |request: &PullRequest| {
        (
            request.state == "open" && is_override(request),
            request.number,
        )
    };
    Ok(all.into_iter().max_by_key(rank))
}
