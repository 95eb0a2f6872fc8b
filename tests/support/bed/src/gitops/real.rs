//! Runs real Gitea with real Argo CD or Flux syncing from it.
//!
//! Each controller uses the ServiceAccount that the webhook exempts by default. That account lacks
//! the verb `override`, so the tests exercise the exemption.

mod argocd;
mod flux;
pub mod gitea;
pub mod installation;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ichor_api::TalosMachine;
use kube::{Api, Client};
use serde_json::{Value, json};

use super::{APPROVED, BRANCH, FILE, FOLDER, Manager, PENDING, documents, readers};
use crate::agents::{service_account_token, write_private};
use crate::bed::NodeInfo;
use crate::bed::objects::{self, NAMESPACE};
use crate::controlplane::users::kubeconfig_with_token;
use crate::controlplane::{ControlPlane, client_of_token};
use crate::error::{BedError, Result};
use crate::process::{Process, Supervisor};
use crate::wait::until;

use gitea::Gitea;

/// The name of a second Application or Kustomization on the same branch, which is never paused.
/// Once it has synced a commit, the first has had time to sync it too.
pub const WITNESS: &str = "witness";
/// The file that the witness deploys.
const WITNESS_FILE: &str = "witness/configmap.yaml";
/// The directory of that file.
const WITNESS_FOLDER: &str = "witness";
/// ClusterRole of the controllers.
pub const ROLE: &str = "gitops-without-override";

/// The timeout for a controller to start and finish its first sync.
const FIRST_SYNC: Duration = Duration::from_mins(3);

/// Gitea and the real GitOps controllers.
#[derive(Debug)]
pub struct RealGitOps {
    // Declared first, so that the controllers are dropped before Gitea.
    controllers: Vec<Process>,
    gitea: Gitea,
    manager: Manager,
    machines: String,
    dir: PathBuf,
    access: Access,
}

/// How ServiceAccounts reach the API server.
#[derive(Debug)]
struct Access {
    server: String,
    authority: String,
}

impl Access {
    /// Writes a kubeconfig with a token of a ServiceAccount.
    async fn kubeconfig(
        &self,
        client: &Client,
        dir: &Path,
        (namespace, account): (&str, &str),
    ) -> Result<PathBuf> {
        let token = service_account_token(client, namespace, account).await?;
        let text = kubeconfig_with_token(&self.server, &self.authority, &token, namespace);
        let path = dir.join(format!("{account}.kubeconfig"));
        write_private(&path, &text)?;
        Ok(path)
    }
}

impl RealGitOps {
    /// Starts Gitea and creates the controllers' prerequisites. [`deploy`](Self::deploy) starts the
    /// controllers.
    pub(crate) async fn start(
        manager: Manager,
        plane: &ControlPlane,
        client: &Client,
        supervisor: &Arc<Supervisor>,
        state: &Path,
        machines: &[NodeInfo],
        progress: impl Fn(&str),
    ) -> Result<Self> {
        let dir = state.join("gitops");
        // Discard any data from an earlier test bed.
        match fs::remove_dir_all(&dir) {
            Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
                return Err(BedError::file(&dir, e));
            }
            _ => {}
        }
        fs::create_dir_all(&dir).map_err(|e| BedError::file(&dir, e))?;
        let machines = documents::machines(machines);
        let witness = witness(0);
        let files = [
            (FILE, machines.as_str()),
            (WITNESS_FILE, witness.as_str()),
            ("README.md", documents::README),
        ];
        let gitea = Gitea::start(&dir.join("gitea"), supervisor, &files, progress).await?;
        let this = Self {
            controllers: Vec::new(),
            gitea,
            manager,
            machines,
            dir,
            access: Access {
                server: plane.url().to_owned(),
                authority: plane.authority().pem(),
            },
        };
        for object in this.accounts() {
            objects::ensure(client, object).await?;
        }
        Ok(this)
    }

    /// The ServiceAccounts of the controllers.
    fn controllers_accounts(&self) -> &'static [&'static str] {
        match self.manager {
            Manager::None => &[],
            Manager::ArgoCd => &[argocd::CONTROLLER],
            Manager::Flux => &[flux::SOURCE, flux::KUSTOMIZE],
        }
    }

    /// The namespace, ServiceAccounts and RBAC objects.
    fn accounts(&self) -> Vec<Value> {
        let namespace = self.manager.namespace();
        let subjects: Vec<Value> = self
            .controllers_accounts()
            .iter()
            .map(|name| json!({"kind": "ServiceAccount", "name": name, "namespace": namespace}))
            .collect();
        let mut all = vec![
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}),
            // List the verbs explicitly, because `*` would include `override`.
            json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole",
            "metadata": {"name": ROLE},
            "rules": [{"apiGroups": ["*"], "resources": ["*"],
                "verbs": ["get", "list", "watch", "create", "update", "patch", "delete", "deletecollection"]}]}),
            json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding",
                "metadata": {"name": ROLE},
                "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": ROLE},
                "subjects": subjects}),
            readers(namespace),
        ];
        all.extend(self.controllers_accounts().iter().map(|name| {
            json!({"apiVersion": "v1", "kind": "ServiceAccount",
                "metadata": {"name": name, "namespace": namespace}})
        }));
        all
    }

    /// Starts the controllers, creates their sync objects, and waits until the machines in Git
    /// exist in the cluster.
    pub(crate) async fn deploy(
        &mut self,
        client: &Client,
        supervisor: &Arc<Supervisor>,
        progress: impl Fn(&str),
    ) -> Result<()> {
        let repository = self.gitea.repository_url();
        let declared = match self.manager {
            Manager::None => return Ok(()),
            Manager::ArgoCd => argocd::syncs(&repository),
            Manager::Flux => flux::syncs(&repository),
        };
        let mut tries = 0;
        loop {
            tries += 1;
            let start = Start {
                client,
                supervisor,
                access: &self.access,
                dir: &self.dir,
                git_config: self.gitea.git_config(),
            };
            self.controllers = match self.manager {
                Manager::Flux => start.flux(&progress).await?,
                _ => start.argocd(&progress).await?,
            };
            for object in &declared {
                objects::ensure(client, object.clone()).await?;
            }
            match self.first_sync(client).await {
                // A controller binds its port about a second after it is chosen, and another test
                // bed may have taken the port by then.
                Err(BedError::Ended { name, log, .. }) if tries < 3 => {
                    progress(&format!(
                        "{name} exited unexpectedly and is being restarted:\n{log}"
                    ));
                    for process in &self.controllers {
                        process.kill().await?;
                    }
                }
                other => return other,
            }
        }
    }

    /// Waits until the machines in Git exist in the cluster.
    async fn first_sync(&self, client: &Client) -> Result<()> {
        let api: Api<TalosMachine> = Api::namespaced(client.clone(), NAMESPACE);
        until(FIRST_SYNC, "the first sync from Git", async || {
            if let Err(ended) = self.check() {
                return Ok(Err(ended));
            }
            for name in [APPROVED, PENDING] {
                match api.get_opt(name).await {
                    Ok(Some(_)) => {}
                    Ok(None) => return Err(format!("TalosMachine {name} not found")),
                    Err(error) => return Err(error.to_string()),
                }
            }
            Ok(Ok(()))
        })
        .await?
    }

    /// Fails if a controller has exited unexpectedly.
    pub fn check(&self) -> Result<()> {
        match self.controllers.iter().find(|p| !p.is_running()) {
            Some(process) => Err(process.ended()),
            None => Ok(()),
        }
    }

    /// The GitOps controller in use.
    pub fn manager(&self) -> Manager {
        self.manager
    }

    /// The Git host.
    pub fn gitea(&self) -> &Gitea {
        &self.gitea
    }

    /// Restores the initial machines file, deletes other branches, and closes all pull requests.
    pub async fn reset(&self) -> Result<()> {
        self.gitea.close_all().await?;
        self.gitea.write(FILE, &self.machines).await
    }

    /// Commits a change that is unrelated to the machines. Returns the commit.
    pub async fn unrelated_commit(&self) -> Result<String> {
        self.gitea
            .write(WITNESS_FILE, &witness(rand::random()))
            .await?;
        self.gitea.head().await
    }

    /// A client that authenticates as a ServiceAccount in the controllers' namespace.
    pub async fn client_of_account(&self, client: &Client, account: &str) -> Result<Client> {
        let token = service_account_token(client, self.manager.namespace(), account).await?;
        let Access { server, authority } = &self.access;
        client_of_token(server, authority, &token, NAMESPACE).await
    }

    /// `spec.gitops` of the TalosCluster.
    pub(crate) fn spec(&self) -> Value {
        json!({"repository": self.gitea.repository_url(), "branch": BRANCH, "path": FOLDER, "provider": "gitea"})
    }
}

/// The context needed to start a controller.
struct Start<'a> {
    client: &'a Client,
    supervisor: &'a Arc<Supervisor>,
    access: &'a Access,
    dir: &'a Path,
    git_config: PathBuf,
}

impl Start<'_> {
    /// Creates the CRDs that ship with a release.
    async fn definitions(&self, folder: &Path) -> Result<()> {
        let files = fs::read_dir(folder).map_err(|e| BedError::file(folder, e))?;
        for file in files {
            let path = file.map_err(|e| BedError::file(folder, e))?.path();
            let text = fs::read_to_string(&path).map_err(|e| BedError::file(&path, e))?;
            let definition: Value = serde_saphyr::from_str(&text)
                .map_err(|e| BedError::Refused(format!("{} is unusable: {e}", path.display())))?;
            objects::ensure(self.client, definition).await?;
        }
        Ok(())
    }

    /// The Git host's certificate authority.
    fn authority(&self) -> PathBuf {
        self.git_config.with_file_name("git-authority.pem")
    }

    /// Creates a private directory for a process.
    fn folder(&self, name: &str) -> Result<PathBuf> {
        let folder = self.dir.join(name);
        fs::create_dir_all(&folder).map_err(|e| BedError::file(&folder, e))?;
        Ok(folder)
    }
}

/// The witness's manifest, which differs in each round.
fn witness(round: u32) -> String {
    format!(
        "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: {WITNESS}\n  namespace: {NAMESPACE}\ndata:\n  round: \"{round}\"\n"
    )
}
