//! Simulates a GitOps setup: the Argo CD or Flux objects, a Git host and an on-demand sync.
//!
//! No controller runs, so nothing is reverted between calls to [`GitOps::sync`]. The sync uses the
//! ServiceAccount that the webhook exempts by default, which lacks the verb `override`.

mod argocd;
mod crds;
mod documents;
mod flux;
#[cfg(feature = "real")]
pub mod real;
mod sync;

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use ichor_api::TalosCluster;
use ichor_git_hosts::{Kind, NAME as REPOSITORY, Repository, Server};
use kube::{Api, Client};
use serde::Serialize;
use serde_json::{Value, json};

use crate::bed::NodeInfo;
use crate::bed::objects::{self, CLUSTER, NAMESPACE};
use crate::controlplane::{ControlPlane, client_of_token};
use crate::error::{BedError, Result};

pub(crate) use sync::failure;

/// The only API version that the sync supports.
pub(crate) const API_VERSION: &str = "ichor.maesh.dev/v1alpha1";
/// The worker that is approved in Git.
pub const APPROVED: &str = "m1";
/// The worker that is in maintenance mode, awaiting approval.
pub const PENDING: &str = "m2";
/// Name of the Application, or of Kustomization and GitRepository.
pub const NAME: &str = "infra";
/// The file that defines both machines.
pub const FILE: &str = "clusters/demo/machines.yaml";
/// The directory of that file.
pub const FOLDER: &str = "clusters/demo";
/// The branch that is deployed.
pub const BRANCH: &str = "main";

/// The GitOps controller that deploys the tracked objects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Manager {
    /// No controller. Objects exist only in the cluster.
    #[default]
    None,
    /// Argo CD, with annotation tracking and an automated sync policy without selfHeal.
    #[value(name = "argocd")]
    ArgoCd,
    /// Flux, which tracks objects with owner labels and an inventory.
    Flux,
}

impl Manager {
    /// The namespace of the controller and its objects.
    pub fn namespace(self) -> &'static str {
        match self {
            Self::None => "default",
            Self::ArgoCd => "argocd",
            Self::Flux => "flux-system",
        }
    }

    /// The ServiceAccount that applies objects. Except for Argo CD, this is also the field manager.
    pub fn account(self) -> &'static str {
        match self {
            Self::None => "default",
            Self::ArgoCd => "argocd-application-controller",
            Self::Flux => "kustomize-controller",
        }
    }

    fn field_manager(self) -> &'static str {
        match self {
            Self::ArgoCd => "argocd-controller",
            Self::None | Self::Flux => self.account(),
        }
    }
}

/// Whether the Git host and GitOps controller are simulated or real.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Parts {
    /// [`GitOps`]: syncs only when called.
    #[default]
    StandIn,
    /// [`real::RealGitOps`]: the controllers sync automatically.
    #[cfg(feature = "real")]
    Real,
}

/// A pull request as the playground shows it.
#[derive(Clone, Debug, Serialize)]
pub struct ShownPull {
    /// Its number.
    pub number: u64,
    /// `open`, `closed` or `merged`.
    pub state: &'static str,
    /// The source branch.
    pub branch: String,
    /// The target branch.
    pub base: String,
    /// Title.
    pub title: String,
    /// Description.
    pub body: String,
    /// The URL of its web page.
    pub url: String,
    /// The changes, as a unified diff.
    pub diff: String,
}

/// One object that was applied: kind, namespace, name.
type Applied = (String, String, String);

/// A mock Git host and a simulated GitOps controller.
pub struct GitOps {
    manager: Manager,
    host: Server,
    /// The initial content of the machines file.
    machines: String,
    token: String,
    server: String,
    authority: String,
    account_token: String,
    applied: Mutex<BTreeSet<Applied>>,
    tasks: tokio::task::JoinSet<()>,
}

impl GitOps {
    /// Starts the Git host and creates the controller's CRDs, ServiceAccounts and objects. The
    /// first [`sync`](Self::sync) creates the machines.
    ///
    /// Errors: the API server does not accept an object within a minute.
    pub(crate) async fn start(
        manager: Manager,
        plane: &ControlPlane,
        client: &Client,
        machines: &[NodeInfo],
    ) -> Result<Self> {
        let machines = documents::machines(machines);
        let host = Server::start(Kind::Gitea, &documents::files(&machines))
            .await
            .map_err(|e| BedError::io("failed to start the Git host", e))?;
        let token: u128 = rand::random();
        let token = format!("{}-{token:032x}", crate::secrets::MARK);
        host.with(|state| state.token = Some(token.clone()));
        let mut gitops = Self {
            manager,
            host,
            machines,
            token,
            server: plane.url().to_owned(),
            authority: plane.authority().pem(),
            account_token: String::new(),
            applied: Mutex::default(),
            tasks: tokio::task::JoinSet::new(),
        };
        crds::apply(client, manager).await?;
        for object in gitops.declared() {
            objects::ensure(client, object).await?;
        }
        if matches!(manager, Manager::Flux) {
            gitops
                .tasks
                .spawn(flux::acknowledge_requests(client.clone()));
        }
        gitops.account_token =
            crate::agents::service_account_token(client, manager.namespace(), manager.account())
                .await?;
        Ok(gitops)
    }

    /// The objects that exist before the first sync.
    fn declared(&self) -> Vec<Value> {
        let (namespace, account) = (self.manager.namespace(), self.manager.account());
        let mut all = vec![
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}),
            json!({"apiVersion": "v1", "kind": "ServiceAccount",
                "metadata": {"name": account, "namespace": namespace}}),
            // The permissions that a sync needs. `override` is omitted, because the controller is
            // exempted by name.
            json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole",
            "metadata": {"name": account},
            "rules": [
                {"apiGroups": ["ichor.maesh.dev"],
                 "resources": ["talosclusters", "talosconfigpatches", "talosmachines", "talosoperations"],
                 "verbs": ["get", "list", "watch", "create", "update", "patch", "delete"]},
                // For `spec.join`. A default Argo CD or Flux installation has every verb.
                {"apiGroups": ["ichor.maesh.dev"], "resources": ["talosmachines"], "verbs": ["approve"]},
                {"apiGroups": ["argoproj.io", "kustomize.toolkit.fluxcd.io", "source.toolkit.fluxcd.io"],
                 "resources": ["*"], "verbs": ["get", "list", "watch", "patch"]},
            ]}),
            json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding",
                "metadata": {"name": account},
                "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": account},
                "subjects": [{"kind": "ServiceAccount", "name": account, "namespace": namespace}]}),
            readers(namespace),
        ];
        all.extend(match self.manager {
            Manager::None => Vec::new(),
            Manager::ArgoCd => argocd::objects(&self.repository_url()),
            Manager::Flux => flux::objects(&self.repository_url()),
        });
        all
    }

    /// The simulated GitOps controller.
    pub fn manager(&self) -> Manager {
        self.manager
    }

    /// The Git host.
    pub fn host(&self) -> &Server {
        &self.host
    }

    /// URL of the Git host.
    pub fn host_url(&self) -> String {
        self.host.url()
    }

    /// URL of the repository.
    pub fn repository_url(&self) -> String {
        format!("{}/{REPOSITORY}.git", self.host_url())
    }

    /// The Git host's access token, for `GITEA_TOKEN`.
    pub fn token(&self) -> &str {
        &self.token
    }

    /// `spec.gitops` of the TalosCluster.
    pub(crate) fn spec(&self) -> Value {
        json!({"repository": self.repository_url(), "branch": BRANCH, "path": FOLDER, "provider": "gitea"})
    }

    /// The pull requests, in the order in which they were opened.
    pub fn pulls(&self) -> Vec<ShownPull> {
        let show = |repository: &mut Repository| {
            let pulls = repository.pulls.iter();
            let shown = pulls.map(|pull| ShownPull {
                number: pull.number,
                state: pull.state,
                branch: pull.branch.clone(),
                base: pull.base.clone(),
                title: pull.title.clone(),
                body: pull.body.clone(),
                url: format!("{}/{REPOSITORY}/pulls/{}", self.host_url(), pull.number),
                diff: repository.unified(pull),
            });
            shown.collect()
        };
        self.host.repository(show)
    }

    /// Merges a pull request and syncs. Returns the sync's output.
    ///
    /// Errors: the merge fails, or the merge succeeds but an object is rejected.
    pub async fn merge(&self, number: u64) -> Result<Vec<String>> {
        self.host
            .repository(|repository| repository.merge(number))
            .map_err(BedError::Refused)?;
        self.sync().await
    }

    /// Lets the controller list every kind, as a default installation can. Admission requires
    /// `list` on the kind of each health check.
    pub(crate) async fn allow_listing(&self, client: &Client) -> Result<()> {
        let (namespace, account) = (self.manager.namespace(), self.manager.account());
        let name = format!("{account}-list");
        let role = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole",
            "metadata": {"name": name},
            "rules": [{"apiGroups": ["*"], "resources": ["*"], "verbs": ["list"]}]});
        let binding = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding",
            "metadata": {"name": name},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": name},
            "subjects": [{"kind": "ServiceAccount", "name": account, "namespace": namespace}]});
        objects::ensure(client, role).await?;
        objects::ensure(client, binding).await
    }

    /// Moves the workers out of [`FILE`], so that committing a file of that name does not prune
    /// them.
    pub(crate) fn move_machines(&self) {
        let path = format!("{FOLDER}/rack-7.yaml");
        self.host.repository(|repository| {
            repository.write(BRANCH, &path, Some(self.machines.as_bytes()));
            repository.write(BRANCH, FILE, None);
        });
    }

    /// Commits the TalosCluster as it was created, so that the next sync takes it over.
    pub async fn commit_cluster(&self, client: &Client) -> Result<()> {
        let api: Api<TalosCluster> = Api::namespaced(client.clone(), NAMESPACE);
        let live = api.get(CLUSTER).await;
        let live = live.map_err(|e| BedError::api("failed to read the TalosCluster", e))?;
        let spec = json!({"controlPlane": {"count": live.spec.control_plane.count}, "talos": live.spec.talos, "gitops": self.spec()});
        let text = ichor_yaml_edit::manifest(&json!({
            "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosCluster",
            "metadata": {"name": CLUSTER, "namespace": NAMESPACE}, "spec": spec,
        }));
        let path = format!("{FOLDER}/cluster.yaml");
        self.host
            .repository(|repository| repository.write(BRANCH, &path, Some(text.as_bytes())));
        Ok(())
    }

    /// Commits a change of the TalosCluster's spec, and deploys it.
    pub async fn edit_cluster(&self, edit: impl FnOnce(&mut Value)) -> Result<()> {
        let path = format!("{FOLDER}/cluster.yaml");
        let text = self
            .host
            .repository(|repository| repository.text(BRANCH, &path));
        let mut cluster: Value = serde_saphyr::from_str(&text)
            .map_err(|e| BedError::Refused(format!("{path} in Git cannot be read: {e}")))?;
        edit(&mut cluster["spec"]);
        let text = ichor_yaml_edit::manifest(&cluster);
        self.host
            .repository(|repository| repository.write(BRANCH, &path, Some(text.as_bytes())));
        self.sync().await.map(drop)
    }

    /// Commits a TalosConfigPatch for the workers, and deploys it.
    pub async fn add_patch(&self) -> Result<Vec<String>> {
        let (path, text) = (format!("{FOLDER}/patches.yaml"), documents::patch());
        self.host
            .repository(|repository| repository.write(BRANCH, &path, Some(text.as_bytes())));
        self.sync().await
    }

    /// Restores the initial files, and deletes all other branches and all pull requests.
    pub fn reset(&self) {
        let files = documents::files(&self.machines);
        self.host.repository(|repository| repository.reset(&files));
    }

    /// A client that authenticates as the controller's ServiceAccount.
    pub async fn controller(&self) -> Result<Client> {
        let namespace = NAMESPACE;
        client_of_token(
            &self.server,
            &self.authority,
            &self.account_token,
            namespace,
        )
        .await
    }

    fn applied(&self) -> MutexGuard<'_, BTreeSet<Applied>> {
        self.applied.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A RoleBinding that lets the plugin determine GitOps ownership.
fn readers(namespace: &str) -> Value {
    let readers = ["editor", "viewer"]
        .map(|user| json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": user}));
    json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding",
        "metadata": {"name": "ichor-gitops-reader", "namespace": namespace},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "ichor-gitops-reader"},
        "subjects": readers})
}
