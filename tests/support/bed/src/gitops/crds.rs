//! Installs the vendored Argo CD and Flux CRDs.

use kube::Client;
use serde_json::Value;

use super::Manager;
use crate::bed::objects::ensure;
use crate::error::{BedError, Result};

/// The Argo CD CRDs (`tests/crds/README.md`).
const ARGOCD: [&str; 2] = [
    include_str!("../../../../crds/argocd-applications.yaml"),
    include_str!("../../../../crds/argocd-appprojects.yaml"),
];

/// The Flux CRDs.
const FLUX: [&str; 3] = [
    include_str!("../../../../crds/flux-gitrepositories.yaml"),
    include_str!("../../../../crds/flux-helmreleases.yaml"),
    include_str!("../../../../crds/flux-kustomizations.yaml"),
];

/// Creates the CRDs of `manager`. The API server serves them only after a short delay, so callers
/// must retry when they create custom resources.
pub(super) async fn apply(client: &Client, manager: Manager) -> Result<()> {
    let texts: &[&str] = match manager {
        Manager::None => &[],
        Manager::ArgoCd => &ARGOCD,
        Manager::Flux => &FLUX,
    };
    for text in texts {
        let definition: Value = serde_saphyr::from_str(text)
            .map_err(|e| BedError::Refused(format!("failed to parse a vendored CRD: {e}")))?;
        ensure(client, definition).await?;
    }
    Ok(())
}
