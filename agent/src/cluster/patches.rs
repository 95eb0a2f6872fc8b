//! Loads the contents of TalosConfigPatches.

use ichor_api::TalosConfigPatch;
use ichor_machine_config::patch_text::PatchError;
use ichor_machine_config::{Said, secrets};

use crate::runtime::context::Context;

/// Parses `patches`, reading the Secrets that they refer to.
pub async fn parse(ctx: &Context, patches: Vec<TalosConfigPatch>) -> Vec<Said> {
    let each = patches.into_iter().map(async |patch| {
        let Some(source) = &patch.spec.patch_from else {
            return Said::by(patch);
        };
        let namespace = patch.metadata.namespace.as_deref().unwrap_or_default();
        let from = &source.secret_key_ref;
        let text = ctx.credentials.patch(namespace, &from.name, &from.key);
        let entries = match (text.await, ctx.encryption_key().await) {
            (Ok(text), Ok(key)) => secrets(&text, key),
            (Err(error), _) => Err(PatchError::Secret(error.to_string())),
            (_, Err(why)) => Err(PatchError::Secret(why.to_string())),
        };
        Said { patch, entries }
    });
    futures::future::join_all(each).await
}
