//! An empty cluster in which real Argo CD or Flux applies one manifest from Git.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use ichor_api::names::AGENT_NAMESPACE;
use ichor_git_hosts::{Kind, Server};
use kube::Client;
use serde_json::json;

use super::{Access, FOLDER, Manager, Start, WITNESS, argocd, flux};
use crate::assets::{ControlPlanePrograms, own_program};
use crate::bed::objects;
use crate::controlplane::{ControlPlane, ControlPlaneOptions};
use crate::error::{BedError, Result};
use crate::process::{Process, Supervisor};

/// Dropping it stops all of its processes. The cluster has no Nodes, so no pod runs.
pub struct Installation {
    processes: Vec<Process>,
    _git: Server,
    _plane: ControlPlane,
    client: Client,
    access: Access,
    supervisor: Arc<Supervisor>,
    dir: PathBuf,
    /// A kubeconfig with the role `cluster-admin`.
    pub kubeconfig: PathBuf,
}

impl Installation {
    /// Starts `manager` as a cluster administrator, as its own installation does. Logs are in `dir/logs`.
    pub async fn start(manager: Manager, manifest: &str, dir: &Path) -> Result<Self> {
        let _ = rustls::crypto::ring::default_provider().install_default();
        let progress = |line: &str| eprintln!("{line}");
        let programs = ControlPlanePrograms::find(progress).await?;
        let supervisor = Supervisor::new(dir, &[])?;
        let plane =
            ControlPlane::start(&programs, &supervisor, dir, ControlPlaneOptions::default())
                .await?;
        let client = plane.client("bed").await?;
        let git = Server::start(
            Kind::Gitea,
            &[(&format!("{FOLDER}/install.yaml"), manifest)],
        )
        .await
        .map_err(|e| BedError::io("failed to start the Git host", e))?;

        let namespace = manager.namespace();
        let accounts = ["admin", argocd::CONTROLLER, flux::SOURCE, flux::KUSTOMIZE].map(|name| {
            json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name, "namespace": namespace}})
        });
        let setup = [
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}),
            json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding",
                "metadata": {"name": namespace},
                "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
                "subjects": [{"kind": "Group", "name": format!("system:serviceaccounts:{namespace}")}]}),
        ];
        for object in setup.into_iter().chain(accounts) {
            objects::ensure(&client, object).await?;
        }

        let access = Access {
            server: plane.url().to_owned(),
            authority: plane.authority().pem(),
        };
        let start = Start {
            client: &client,
            supervisor: &supervisor,
            access: &access,
            dir,
            git_config: git.git_config(),
        };
        let repository = format!("{}/{}.git", git.url(), ichor_git_hosts::NAME);
        let (processes, syncs) = match manager {
            Manager::Flux => (start.flux(progress).await?, flux::syncs(&repository)),
            _ => (start.argocd(progress).await?, argocd::syncs(&repository)),
        };
        for sync in syncs
            .into_iter()
            .filter(|sync| sync["metadata"]["name"] != WITNESS)
        {
            objects::ensure(&client, sync).await?;
        }
        Ok(Self {
            kubeconfig: access
                .kubeconfig(&client, dir, (namespace, "admin"))
                .await?,
            processes,
            _git: git,
            _plane: plane,
            client,
            access,
            supervisor,
            dir: dir.to_owned(),
        })
    }

    /// Runs `ichor-agent` with `args`, under a ServiceAccount that the manifest created.
    pub async fn run(&mut self, account: &str, args: &[&str]) -> Result<()> {
        let program = own_program("ichor-agent", "ICHOR_AGENT", |line| {
            eprintln!("{line}");
        });
        let mut command = Command::new(program.await?);
        let kubeconfig =
            self.access
                .kubeconfig(&self.client, &self.dir, (AGENT_NAMESPACE, account));
        command
            .args(args)
            .env("ICHOR_KUBECONFIG", kubeconfig.await?);
        self.processes
            .push(self.supervisor.spawn(account, command)?);
        Ok(())
    }
}
