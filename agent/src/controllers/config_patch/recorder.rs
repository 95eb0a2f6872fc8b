//! Describes each edit of a patch or of its Secret, for `status.change`.
//!
//! The values of the previous version stay in memory, because a Secret's values must not be stored.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use ichor_api::history::PatchChange;
use ichor_api::{TalosConfigPatch, names};
use ichor_diagnosis::findings::patch::readiness;
use ichor_diagnosis::history::bound_names;
use ichor_machine_config::{Entries, ParsedPatch};
use kube::ResourceExt as _;
use sha2::{Digest as _, Sha256};

use super::uid;
use crate::runtime::time::stamp;

/// The last version of one patch.
struct Seen {
    generation: i64,
    secret_version: Option<String>,
    spec: String,
    /// `None` until the patch has been usable.
    values: Option<BTreeMap<String, u64>>,
    change: Option<PatchChange>,
}

/// The last version of each patch, by its UID.
#[derive(Default)]
pub(super) struct Recorder(HashMap<String, Seen>);

impl Recorder {
    /// Forgets the patches that are not in `found`.
    pub fn retain(&mut self, found: &BTreeMap<String, TalosConfigPatch>) {
        self.0.retain(|uid, _| found.contains_key(uid));
    }

    /// The last change of `parsed`. `stored` is the same patch with its status.
    pub fn change(
        &mut self,
        stored: &TalosConfigPatch,
        parsed: &ParsedPatch,
        secret_version: Option<String>,
    ) -> Option<PatchChange> {
        let generation = parsed.patch.metadata.generation.unwrap_or_default();
        let old = self
            .0
            .entry(uid(stored))
            .or_insert_with(|| Seen::of(stored));
        let is_edited = old.generation != generation;
        let has_new_secret = secret_version.is_some() && old.secret_version != secret_version;
        if !is_edited && !has_new_secret && old.values.is_some() {
            return old.change.clone();
        }
        let values = parsed.entries.as_ref().ok().map(Entries::hashes);
        let paths = old.values.as_ref().zip(values.as_ref()).map(changed);
        let spec = format!(
            "{:.16x}",
            Sha256::digest(serde_json::json!(parsed.patch.spec).to_string())
        );
        // A Secret also gets a new version when only its metadata changes.
        let is_rotated = has_new_secret
            && old.secret_version.is_some()
            && paths.as_ref().is_none_or(|paths| !paths.is_empty());
        if is_edited || is_rotated {
            let before = old.change.as_ref().and_then(|last| last.specs.get(1));
            let is_recreated = generation == 1 && stored.annotations().contains_key(names::UNDOES);
            let created_at = stored
                .creation_timestamp()
                .filter(|_| is_edited && generation == 1);
            old.change = Some(PatchChange {
                generation,
                secret_version: secret_version.clone().filter(|_| !is_edited),
                started_at: created_at.unwrap_or_else(stamp),
                paths: Vec::new(),
                reverts: is_edited && (is_recreated || before == Some(&spec)),
                specs: [&spec, &old.spec]
                    .into_iter()
                    .filter(|s| !s.is_empty())
                    .cloned()
                    .collect(),
            });
        }
        if let Some((change, paths)) = old.change.as_mut().zip(paths)
            && change.paths.is_empty()
        {
            change.paths = paths;
        }
        (old.generation, old.spec) = (generation, spec);
        old.secret_version = secret_version.or(old.secret_version.take());
        old.values = values.or(old.values.take());
        old.change.clone()
    }
}

impl Seen {
    /// The version that the status of `patch` describes.
    fn of(patch: &TalosConfigPatch) -> Self {
        let status = patch.status.as_ref();
        let change = status.and_then(|status| status.change.clone());
        let reported = readiness(patch).and(patch.metadata.generation);
        let generation = change.as_ref().map(|change| change.generation).or(reported);
        Self {
            generation: generation.unwrap_or_default(),
            secret_version: status.and_then(|status| status.observed_secret_version.clone()),
            spec: change
                .iter()
                .find_map(|c| c.specs.first().cloned())
                .unwrap_or_default(),
            values: status.is_none().then(BTreeMap::new),
            change,
        }
    }
}

/// The titles of the entries that differ.
fn changed((old, new): (&BTreeMap<String, u64>, &BTreeMap<String, u64>)) -> Vec<String> {
    let titles: BTreeSet<_> = old.keys().chain(new.keys()).collect();
    let differing = titles.into_iter().filter(|t| old.get(*t) != new.get(*t));
    let mut paths = differing.cloned().collect();
    bound_names(&mut paths);
    paths
}
