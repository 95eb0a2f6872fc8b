//! Updates an object beside the status updates of the agent.

use ichor_k8s::Namespaced;
use itertools::Itertools as _;
use serde_json::Value;

use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::ui::error::Error;
use crate::watch::wait::Attempts;

/// How many lost responses an update tolerates. Each can take the whole request timeout.
const LOST: usize = 4;

/// Sends the merge patch that `wanted` returns, on the condition that the object is still the one
/// that `wanted` saw. After a conflict or a lost response, `wanted` gets the current object.
pub async fn update<K: Namespaced>(
    session: &Session,
    mut object: K,
    wanted: impl Fn(&K) -> Result<Option<Value>, Error>,
) -> Result<K, Error> {
    let (name, uid) = (name_of(object.meta()).to_owned(), object.meta().uid.clone());
    let (mut attempts, mut lost) = (Attempts::default(), 0..LOST);
    while let Some(mut patch) = wanted(&object)? {
        patch["metadata"]["resourceVersion"] = object.meta().resource_version.clone().into();
        match resources::patch(session, &object, patch).await {
            Err(error) if error.is_conflict() && attempts.again().await => {}
            Err(error) if error.is_unknown_outcome() && lost.next().is_some() => {}
            result => return result,
        }
        object = resources::object(session, &K::plural(&()), &K::kind(&()), &name).await?;
        if object.meta().uid != uid {
            return Err(replaced(&K::kind(&()), &name));
        }
    }
    Ok(object)
}

/// The comma-separated `list` of an annotation with the `added` items, sorted and without duplicates.
pub fn extend_list(list: Option<&str>, added: &[impl AsRef<str>]) -> String {
    let listed = list.unwrap_or_default().split(',').map(str::trim);
    let listed = listed.filter(|item| !item.is_empty());
    let all = listed.chain(added.iter().map(AsRef::as_ref));
    all.sorted().dedup().join(",")
}

pub fn replaced(kind: &str, name: &str) -> Error {
    let message = format!("{kind} {name} was modified or recreated after the plan was computed");
    Error::failed(message).note("Run the command again.")
}
