//! Runs the Flux source-controller and kustomize-controller.

use std::process::Command;

use serde_json::{Value, json};

use super::{FOLDER, Start, WITNESS, WITNESS_FOLDER};
use crate::assets::build_gitops;
use crate::error::Result;
use crate::gitops::{BRANCH, NAME};
use crate::net::free_port;
use crate::process::Process;

const FLUX: &str = "flux-system";
/// The ServiceAccount that fetches.
pub(super) const SOURCE: &str = "source-controller";
/// The ServiceAccount that syncs.
pub(super) const KUSTOMIZE: &str = "kustomize-controller";

/// The GitRepository and the Kustomizations.
pub(super) fn syncs(repository: &str) -> Vec<Value> {
    let kustomization = |name: &str, folder: &str, interval: &str| {
        json!({"apiVersion": "kustomize.toolkit.fluxcd.io/v1", "kind": "Kustomization",
            "metadata": {"name": name, "namespace": FLUX},
            "spec": {"interval": interval, "prune": true, "path": format!("./{folder}"),
                "sourceRef": {"kind": "GitRepository", "name": NAME}}})
    };
    vec![
        json!({"apiVersion": "source.toolkit.fluxcd.io/v1", "kind": "GitRepository",
            "metadata": {"name": NAME, "namespace": FLUX},
            "spec": {"url": repository, "interval": "5s", "ref": {"branch": BRANCH}}}),
        kustomization(NAME, FOLDER, "20s"),
        kustomization(WITNESS, WITNESS_FOLDER, "1h"),
    ]
}

impl Start<'_> {
    /// Starts the Flux controllers.
    pub(super) async fn flux(&self, progress: impl Fn(&str)) -> Result<Vec<Process>> {
        let built = build_gitops("flux", progress).await?;
        let mut processes = Vec::new();
        for name in [SOURCE, KUSTOMIZE] {
            let definitions = built.join(format!("crds-{name}"));
            self.definitions(&definitions).await?;
        }
        for name in [KUSTOMIZE, SOURCE] {
            let kubeconfig = self
                .access
                .kubeconfig(self.client, self.dir, (FLUX, name))
                .await?;
            let folder = self.folder(name)?;
            let local = || free_port().map(|port| format!("127.0.0.1:{port}"));
            let mut command = Command::new(built.join(name));
            command
                .current_dir(&folder)
                .env("HOME", &folder)
                .env("TMPDIR", self.folder(&format!("{name}/tmp"))?)
                .env("KUBECONFIG", &kubeconfig)
                .env("RUNTIME_NAMESPACE", FLUX)
                .env("NO_PROXY", "127.0.0.1,localhost")
                .env("SSL_CERT_FILE", self.authority())
                .env("GIT_SSL_CAINFO", self.authority())
                .arg(format!("--metrics-addr={}", local()?))
                .arg(format!("--health-addr={}", local()?));
            if name == SOURCE {
                let address = local()?;
                command
                    .arg(format!("--storage-path={}", folder.display()))
                    .arg(format!("--storage-addr={address}"))
                    .arg(format!("--storage-adv-addr={address}"));
            }
            processes.push(self.supervisor.spawn(name, command)?);
        }
        Ok(processes)
    }
}
