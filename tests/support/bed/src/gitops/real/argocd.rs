//! Runs the Argo CD repository server and application controller, with Redis.

use std::process::Command;

use serde_json::{Value, json};

use super::{FOLDER, Start, WITNESS, WITNESS_FOLDER};
use crate::assets::{build_gitops, installed};
use crate::bed::objects::{self, NAMESPACE};
use crate::error::Result;
use crate::gitops::{BRANCH, NAME};
use crate::net::free_port;
use crate::process::Process;

const ARGOCD: &str = "argocd";
/// The ServiceAccount that syncs.
pub(super) const CONTROLLER: &str = "argocd-application-controller";

/// The project and the Applications.
pub(super) fn syncs(repository: &str) -> Vec<Value> {
    let application = |name: &str, path: &str, automated: Value| {
        json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
        "metadata": {"name": name, "namespace": ARGOCD},
        "spec": {
            "project": "default",
            "destination": {"server": "https://kubernetes.default.svc", "namespace": NAMESPACE},
            "source": {"repoURL": repository, "path": path, "targetRevision": BRANCH},
            "syncPolicy": {"automated": automated},
        }})
    };
    vec![
        application(NAME, FOLDER, json!({"prune": true})),
        application(WITNESS, WITNESS_FOLDER, json!({"selfHeal": true})),
    ]
}

/// The controller's settings, as in a default installation.
fn settings() -> Vec<Value> {
    let metadata = |name: &str| {
        json!({"name": name, "namespace": ARGOCD,
            // Argo CD finds its settings by this label.
            "labels": {"app.kubernetes.io/part-of": "argocd"}})
    };
    let config_map =
        |name: &str| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata(name)});
    let key: u128 = rand::random();
    vec![
        config_map("argocd-cm"),
        config_map("argocd-rbac-cm"),
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata("argocd-secret"),
            "stringData": {"server.secretkey": format!("{key:032x}")}}),
        json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject", "metadata": metadata("default"),
            "spec": {"sourceRepos": ["*"], "destinations": [{"server": "*", "namespace": "*"}],
                "clusterResourceWhitelist": [{"group": "*", "kind": "*"}]}}),
    ]
}

impl Start<'_> {
    /// Starts Argo CD. It polls for commits every ten seconds instead of every three minutes.
    pub(super) async fn argocd(&self, progress: impl Fn(&str)) -> Result<Vec<Process>> {
        let redis_server = installed("redis-server", "Argo CD keeps its cache in Redis")?;
        installed("git", "the Argo CD repository server requires git")?;
        let built = build_gitops("argocd", progress).await?;
        self.definitions(&built.join("crds")).await?;
        for object in settings() {
            objects::ensure(self.client, object).await?;
        }
        let kubeconfig = self
            .access
            .kubeconfig(self.client, self.dir, (ARGOCD, CONTROLLER))
            .await?;
        let local = |port: u16| format!("127.0.0.1:{port}");
        let (redis_port, repository_port) = (free_port()?, free_port()?);

        let mut redis = Command::new(redis_server);
        redis
            .current_dir(self.folder("redis")?)
            .args(["--bind", "127.0.0.1", "--save", "", "--appendonly", "no"])
            .args(["--port", &redis_port.to_string()]);

        let folder = self.folder("argocd")?;
        let command = |program: &str| -> Result<Command> {
            let mut command = Command::new(built.join(program));
            command
                .env("HOME", &folder)
                .env("TMPDIR", self.folder("argocd/tmp")?)
                .env("KUBECONFIG", &kubeconfig)
                // Map `https://kubernetes.default.svc` to the server in that kubeconfig.
                .env("ARGOCD_FAKE_IN_CLUSTER", "true")
                .env("ARGOCD_GPG_ENABLED", "false")
                .env("ARGOCD_TLS_DATA_PATH", self.folder("argocd/tls")?)
                .env("ARGOCD_SSH_DATA_PATH", self.folder("argocd/ssh")?)
                // Otherwise git uses a configured proxy even for loopback.
                .env("NO_PROXY", "127.0.0.1,localhost")
                .env("SSL_CERT_FILE", self.authority())
                .env("GIT_SSL_CAINFO", self.authority())
                .args(["--redis", &local(redis_port), "--loglevel", "info"])
                .args(["--metrics-port", &free_port()?.to_string()]);
            Ok(command)
        };
        let mut repository = command("argocd-repo-server")?;
        repository
            .args(["--address", "127.0.0.1", "--disable-tls"])
            .args(["--metrics-address", "127.0.0.1"])
            .args(["--port", &repository_port.to_string()])
            .args(["--revision-cache-expiration", "5s"]);
        let mut controller = command(CONTROLLER)?;
        controller
            .arg("--kubeconfig")
            .arg(&kubeconfig)
            .args(["--namespace", ARGOCD, "--repo-server-plaintext"])
            .args(["--repo-server", &local(repository_port)])
            // One worker, so that a finished comparison proves that none started earlier still runs.
            .args(["--status-processors", "1"])
            .args(["--app-resync", "10", "--app-resync-jitter", "0"]);
        Ok(vec![
            self.supervisor.spawn(CONTROLLER, controller)?,
            self.supervisor.spawn("argocd-repo-server", repository)?,
            self.supervisor.spawn("redis", redis)?,
        ])
    }
}
