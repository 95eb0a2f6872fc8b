//! Finds the source of a patch in Git, and its last change there.

use ichor_diagnosis::advice::is_from_git;
use ichor_gitops::forecast::Owner;
use serde_json::Value;

use super::Run;
use crate::actions::write::gather::Gathered;
use crate::actions::write::gitops;
use crate::client::resources::name_of;
use crate::git::source::Source;
use crate::git::{self, Checkout, Object, Past};
use crate::plan::write::{Action, WritePlan, plan_write};
use crate::ui::error::Error;

/// How many other patches are asked for the source of a deleted one.
const SIBLINGS: usize = 20;

pub struct Found {
    pub checkout: Checkout,
    pub sources: Vec<Source>,
    pub object: Object,
    pub past: Past,
}

impl Run<'_> {
    /// `None` if the patch is not managed from Git.
    pub(super) async fn source(&self) -> Result<Option<Found>, Error> {
        let (session, scene) = (self.session, self.scene);
        let is_own = self.live.is_some() && !self.is_recreated();
        // A deleted patch has no owner. It probably came from the source of another patch or of its cluster.
        let siblings = scene
            .patches
            .iter()
            .filter(|own| is_from_git(*own))
            .take(SIBLINGS);
        let siblings = siblings.map(|own| (Action::UpdatePatch, name_of(&own.metadata)));
        let owned: Vec<_> = if is_own {
            vec![(Action::UpdatePatch, self.name)]
        } else {
            siblings.chain([(Action::Upgrade, scene.name())]).collect()
        };
        let (mut searched, mut failure) = (Vec::new(), None);
        for (action, name) in owned {
            let gathered = Box::pin(Gathered::read(session, action, name, false)).await?;
            let request = match plan_write(&gathered.snapshot(action, None, false)) {
                WritePlan::PullRequest(request) => request,
                WritePlan::Refused { message, .. } if is_own => {
                    return Err(Error::refused(message));
                }
                _ => continue,
            };
            let sources = gitops::sources(&gathered, &request);
            if searched.contains(&sources) {
                continue;
            }
            searched.push(sources.clone());
            let object = Object {
                kind: Action::UpdatePatch.kind().to_owned(),
                name: self.name.to_owned(),
                ..gitops::object(&gathered)
            };
            let found = async {
                let checkout = gitops::open(session, &gathered, &request).await?;
                let past = checkout
                    .last_change(&sources, &object, &synced(&gathered.owner))
                    .await?;
                Ok::<_, git::Error>(Found {
                    checkout,
                    sources,
                    object,
                    past,
                })
            };
            match Box::pin(found).await {
                Ok(found) => return Ok(Some(found)),
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        failure.map_or(Ok(None), |error| Err(self.git_error(&error)))
    }

    pub(super) fn git_error(&self, error: &git::Error) -> Error {
        let refusal = if error.is_permanent() {
            self.refused(error)
        } else {
            Error::failed(format!("nothing was changed, because {error}"))
        };
        refusal.note(error.next())
    }
}

/// The commits that the controller may have applied. Flux does not call a revision applied while its health checks fail.
fn synced(owner: &Owner) -> Vec<String> {
    let pointers = match owner {
        Owner::ArgoCd { .. } => [
            "/status/operationState/syncResult/revision",
            "/status/operationState/syncResult/revisions",
        ],
        _ => [
            "/status/lastAppliedRevision",
            "/status/lastAttemptedRevision",
        ],
    };
    let values = pointers.map(|pointer| owner.object()?.pointer(pointer));
    let revisions = values.into_iter().flatten().flat_map(|value| match value {
        Value::Array(items) => items.as_slice(),
        single => std::slice::from_ref(single),
    });
    let hashes = revisions.filter_map(|revision| revision.as_str()?.rsplit([':', '/']).next());
    hashes
        .filter(|hash| !hash.is_empty())
        .map(str::to_owned)
        .collect()
}
