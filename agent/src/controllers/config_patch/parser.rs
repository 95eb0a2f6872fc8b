//! Parses each version of a patch once, off the async runtime, so that large patches cannot stall
//! the controllers or leader election.

use std::collections::HashMap;

use ichor_api::upgrade::Component;
use ichor_api::{TalosCluster, TalosConfigPatch};
use ichor_machine_config::patch_text::PatchError;
use ichor_machine_config::{Consent, Entries, ParsedPatch, dormancy, entries, secrets};
use sha2::{Digest as _, Sha256};

use crate::runtime::context::Context;

/// The results of the last run.
#[derive(Default)]
pub(crate) struct Parser {
    /// By the digest of the text, by whether it came from a Secret, and by the consent in the spec.
    parsed: HashMap<(Vec<u8>, bool, Consent), Result<Entries, PatchError>>,
    /// The ignored paths of each patch that sets component images, by its UID.
    images: HashMap<Option<String>, Vec<String>>,
    /// The version of each patch's Secret, by the patch's UID.
    versions: HashMap<Option<String>, Option<String>>,
    /// Whether a text or a version was read that the run before did not have.
    pub has_new_text: bool,
}

impl Parser {
    pub fn has_images(&self) -> bool {
        !self.images.is_empty()
    }

    pub fn ignored_images(&self, patch: &TalosConfigPatch) -> &[String] {
        self.images
            .get(&patch.metadata.uid)
            .map_or(&[], Vec::as_slice)
    }

    pub fn secret_version(&self, patch: &TalosConfigPatch) -> Option<String> {
        self.versions.get(&patch.metadata.uid)?.clone()
    }

    /// Parses one patch at a time, which bounds the memory in use.
    pub async fn parse(
        &mut self,
        ctx: &Context,
        patches: Vec<TalosConfigPatch>,
    ) -> Vec<ParsedPatch> {
        let known = std::mem::take(self);
        let mut all = Vec::new();
        for patch in patches {
            let mut entries = self.parse_one(ctx, &patch, &known).await;
            if let Ok(entries) = &mut entries
                && !entries.images().is_empty()
            {
                let was_ignored = !known.ignored_images(&patch).is_empty();
                let ignored = self.images.entry(patch.metadata.uid.clone()).or_default();
                if manages_kubernetes(ctx, &patch).await.unwrap_or(was_ignored) {
                    *ignored = entries.images();
                    *entries = entries.without_images(ctx.key.get().map(|key| key as _));
                }
            }
            all.push(ParsedPatch { patch, entries });
        }
        all
    }

    async fn parse_one(
        &mut self,
        ctx: &Context,
        patch: &TalosConfigPatch,
        known: &Self,
    ) -> Result<Entries, PatchError> {
        if let Some(why) = dormancy(patch) {
            return Err(why);
        }
        let ((text, version), is_secret) =
            (text(ctx, patch).await?, patch.spec.patch_from.is_some());
        self.has_new_text |= version != known.secret_version(patch);
        self.versions.insert(patch.metadata.uid.clone(), version);
        let consent = Consent::of(&patch.spec);
        let id = (Sha256::digest(&text).to_vec(), is_secret, consent.clone());
        let parsed = if let Some(parsed) = known.parsed.get(&id) {
            parsed.clone()
        } else {
            self.has_new_text = true;
            let ctx = ctx.clone();
            let task = ichor_clock::blocking::spawn(move || {
                let key = ctx.key.get().filter(|_| is_secret);
                key.map_or_else(
                    || entries(&text, &consent),
                    |key| secrets(&text, &consent, key),
                )
            });
            task.await.unwrap_or(Err(PatchError::Internal))
        };
        self.parsed.insert(id, parsed.clone());
        parsed
    }
}

/// Whether the patch's cluster sets `spec.kubernetes.version`, if the cluster can be read.
async fn manages_kubernetes(ctx: &Context, patch: &TalosConfigPatch) -> Option<bool> {
    let namespace = patch.metadata.namespace.as_deref()?;
    let cluster: TalosCluster = ctx
        .reader
        .get(namespace, &patch.spec.cluster_ref.name)
        .await
        .ok()??;
    Some(cluster.target_version(Component::Kubernetes).is_some())
}

/// The text of `patch` and its version. For a patch in a Secret, also loads the encryption key.
async fn text(
    ctx: &Context,
    patch: &TalosConfigPatch,
) -> Result<(String, Option<String>), PatchError> {
    let text = ctx.credentials.patch(patch).await;
    let text = text.map_err(|error| PatchError::Secret(error.to_string()))?;
    if patch.spec.patch_from.is_some() {
        let key = ctx.encryption_key().await;
        key.map_err(|error| PatchError::Secret(error.to_string()))?;
    }
    Ok(text)
}
