//! Parses each version of a patch once, off the async runtime, so that large patches cannot stall
//! the controllers or leader election.

use std::collections::HashMap;

use ichor_api::TalosConfigPatch;
use ichor_machine_config::patch_text::PatchError;
use ichor_machine_config::{Entries, Said, entries, is_dormant, secrets};
use sha2::{Digest as _, Sha256};

use crate::runtime::context::Context;

/// The results of the last run, by the digest of the text and by whether it came from a Secret.
#[derive(Default)]
pub(crate) struct Parser(HashMap<(Vec<u8>, bool), Result<Entries, PatchError>>);

impl Parser {
    /// Parses one patch at a time, which bounds the memory in use.
    pub async fn parse(&mut self, ctx: &Context, patches: Vec<TalosConfigPatch>) -> Vec<Said> {
        let known = std::mem::take(self);
        let mut all = Vec::new();
        for patch in patches {
            let entries = self.parse_one(ctx, &patch, &known).await;
            all.push(Said { patch, entries });
        }
        all
    }

    async fn parse_one(
        &mut self,
        ctx: &Context,
        patch: &TalosConfigPatch,
        known: &Self,
    ) -> Result<Entries, PatchError> {
        if is_dormant(patch) {
            return Err(PatchError::Dormant);
        }
        let (text, is_secret) = (text(ctx, patch).await?, patch.spec.patch_from.is_some());
        let id = (Sha256::digest(&text).to_vec(), is_secret);
        let parsed = if let Some(parsed) = known.0.get(&id) {
            parsed.clone()
        } else {
            let ctx = ctx.clone();
            let task = tokio::task::spawn_blocking(move || match ctx.key.get() {
                Some(key) if is_secret => secrets(&text, key),
                _ => entries(&text),
            });
            task.await.unwrap_or(Err(PatchError::Internal))
        };
        self.0.insert(id, parsed.clone());
        parsed
    }
}

/// The text of `patch`. For a patch in a Secret, also loads the encryption key.
async fn text(ctx: &Context, patch: &TalosConfigPatch) -> Result<String, PatchError> {
    let Some(source) = &patch.spec.patch_from else {
        return Ok(patch.spec.patch.clone());
    };
    let namespace = patch.metadata.namespace.as_deref().unwrap_or_default();
    let from = &source.secret_key_ref;
    let text = ctx
        .credentials
        .patch(namespace, &from.name, &from.key)
        .await;
    let text = text.map_err(|error| PatchError::Secret(error.to_string()))?;
    let key = ctx.encryption_key().await;
    key.map_err(|error| PatchError::Secret(error.to_string()))?;
    Ok(text)
}
