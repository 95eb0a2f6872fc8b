//! A real control plane on loopback: etcd, kube-apiserver, kube-controller-manager.
//!
//! There is no kubelet and no scheduler in it; see [`crate::kubelet`].

pub mod certs;
mod component;
pub mod users;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};

use crate::assets::ControlPlanePrograms;
use crate::error::{BedError, Result};
use crate::net::free_port;
use crate::process::{Process, Supervisor};
use crate::wait::Deadline;

use certs::Authority;
use component::Component;
use users::{Context, User};

/// The enabled controllers. Tests need them for PodDisruptionBudgets, replacement pods, namespace
/// deletion, garbage collection, unreachable nodes, volumes and the permissions of health checks.
const CONTROLLERS: &[&str] = &[
    "garbage-collector-controller",
    "namespace-controller",
    "serviceaccount-controller",
    "serviceaccount-token-controller",
    "disruption-controller",
    "replicaset-controller",
    "deployment-controller",
    "statefulset-controller",
    "daemonset-controller",
    "job-controller",
    "pod-garbage-collector-controller",
    "node-lifecycle-controller",
    "taint-eviction-controller",
    "persistentvolume-binder-controller",
    "persistentvolume-protection-controller",
    "persistentvolumeclaim-protection-controller",
    "clusterrole-aggregation-controller",
];

/// Encrypts Secrets with the key in the simulated machines' configuration, which a restore checks.
const ENCRYPTION: &str = "\
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
- resources: [secrets]
  providers:
  - secretbox: {keys: [{name: key2, secret: c2ltdWxhdGVkLXNlY3JldC13aXRoLTMyLWJ5dGVzLi4=}]}
";

/// Which etcd the API server uses.
#[derive(Clone, Debug, Default)]
pub enum Storage {
    /// A dedicated etcd that tests do not disrupt.
    #[default]
    Own,
    /// The etcd cluster with these client URLs.
    Shared(Vec<String>),
}

/// How the control plane is started.
#[derive(Clone, Debug)]
pub struct ControlPlaneOptions {
    /// Which etcd the API server uses.
    pub storage: Storage,
    /// How long a Node can miss heartbeats before it becomes `Unknown`.
    pub node_monitor_grace: Duration,
    /// A Unix socket with an HTTP CONNECT proxy by which the API server reaches
    /// Services (webhooks).
    pub egress: Option<PathBuf>,
    /// Users in addition to the default ones.
    pub users: Vec<User>,
}

impl Default for ControlPlaneOptions {
    fn default() -> Self {
        Self {
            storage: Storage::Own,
            node_monitor_grace: Duration::from_secs(5),
            egress: None,
            users: Vec::new(),
        }
    }
}

/// A running control plane. Dropping it kills it.
#[derive(Debug)]
pub struct ControlPlane {
    url: String,
    authority: Authority,
    users: Vec<User>,
    kubectl: PathBuf,
    etcd: Option<Process>,
    etcd_url: Option<String>,
    api_server: Component,
    controller_manager: Component,
}

impl ControlPlane {
    /// Starts the control plane in `state` and waits until it is ready.
    pub async fn start(
        programs: &ControlPlanePrograms,
        supervisor: &Arc<Supervisor>,
        state: &Path,
        options: ControlPlaneOptions,
    ) -> Result<Self> {
        let dir = state.join("control-plane");
        fs::create_dir_all(&dir).map_err(|e| BedError::file(&dir, e))?;
        let write = |name: &str, text: &str| -> Result<PathBuf> {
            let path = dir.join(name);
            fs::write(&path, text).map_err(|e| BedError::file(&path, e))?;
            Ok(path)
        };

        let (etcd, etcd_url) = match &options.storage {
            Storage::Own => {
                let (process, url) = start_etcd(programs, supervisor, &dir)?;
                (Some(process), Some(url))
            }
            Storage::Shared(_) => (None, None),
        };
        let etcd_servers = match &options.storage {
            Storage::Own => etcd_url.clone().unwrap_or_default(),
            Storage::Shared(urls) => urls.join(","),
        };

        let authority = Authority::new("ichor-bed")?;
        let ca = write("ca.crt", &authority.pem())?;
        let serving = authority.server(&["127.0.0.1", "localhost", "kubernetes.default.svc"])?;
        let (signing_key, verifying_key) = certs::signing_key()?;
        let signing_key = write("service-account.key", &signing_key)?;
        let mut users = users::own();
        users.extend(options.users);

        let port = free_port()?;
        let url = format!("https://127.0.0.1:{port}");
        let mut command = Command::new(programs.api_server());
        command
            .arg(format!("--etcd-servers={etcd_servers}"))
            .arg(format!("--secure-port={port}"))
            .args([
                "--bind-address=127.0.0.1",
                "--advertise-address=127.0.0.1",
                // An Endpoints object may not hold a loopback address.
                "--endpoint-reconciler-type=none",
                "--service-cluster-ip-range=10.96.0.0/16",
                "--service-account-issuer=https://kubernetes.default.svc",
                "--authorization-mode=RBAC,Node",
                "--allow-privileged=true",
                "--profiling=false",
                "--shutdown-delay-duration=0s",
            ])
            .arg(flag("--cert-dir", &dir))
            .arg(flag("--client-ca-file", &ca))
            .arg(flag(
                "--tls-cert-file",
                &write("server.crt", &serving.certificate)?,
            ))
            .arg(flag(
                "--tls-private-key-file",
                &write("server.key", &serving.key)?,
            ))
            .arg(flag("--service-account-signing-key-file", &signing_key))
            .arg(flag(
                "--service-account-key-file",
                &write("service-account.pub", &verifying_key)?,
            ))
            .arg(flag(
                "--token-auth-file",
                &write("tokens.csv", &users::token_file(&users))?,
            ));
        if etcd.is_none() {
            let config = write("encryption.yaml", ENCRYPTION)?;
            command.arg(flag("--encryption-provider-config", &config));
        }
        if let Some(socket) = &options.egress {
            let config = write("egress.yaml", &egress_config(socket))?;
            command.arg(flag("--egress-selector-config-file", &config));
        }
        let api_server = Component::new("kube-apiserver", command);

        let contexts = [Context::new(
            "controller-manager",
            "system:kube-controller-manager",
            &url,
        )];
        let kubeconfig = write(
            "controller-manager.kubeconfig",
            &users::kubeconfig(&contexts, &users, &authority.pem())?,
        )?;

        let mut command = Command::new(programs.controller_manager());
        command
            .arg(flag("--kubeconfig", &kubeconfig))
            .arg(flag("--root-ca-file", &ca))
            .arg(flag("--service-account-private-key-file", &signing_key))
            .arg(format!("--controllers={}", CONTROLLERS.join(",")))
            .arg(format!(
                "--node-monitor-grace-period={}ms",
                options.node_monitor_grace.as_millis()
            ))
            .args([
                "--use-service-account-credentials=true",
                "--leader-elect=false",
                "--secure-port=0",
                "--node-monitor-period=500ms",
                "--kube-api-qps=500",
                "--kube-api-burst=1000",
            ]);
        let controller_manager = Component::new("kube-controller-manager", command);

        let plane = Self {
            url,
            authority,
            users,
            kubectl: programs.kubectl(),
            etcd,
            etcd_url,
            api_server,
            controller_manager,
        };
        plane.start_components(supervisor).await?;
        Ok(plane)
    }

    /// Starts the API server and the controller manager, and waits until both work.
    pub(crate) async fn start_components(&self, supervisor: &Arc<Supervisor>) -> Result<()> {
        let admin = self.client("admin").await?;
        let api_server = self.api_server.start(supervisor)?;
        wait_ready(&admin, &api_server, self.etcd.as_ref()).await?;
        self.controller_manager.start(supervisor)?;
        self.wait_controllers(&admin).await
    }

    /// URL of the API server.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// The CA that the API server trusts, and that signed its certificate.
    pub fn authority(&self) -> &Authority {
        &self.authority
    }

    /// Every user of the token file.
    pub fn users(&self) -> &[User] {
        &self.users
    }

    /// Path of kubectl.
    pub fn kubectl(&self) -> &Path {
        &self.kubectl
    }

    /// The client URL of the API server's dedicated etcd; `None` if etcd is shared.
    pub fn etcd_url(&self) -> Option<&str> {
        self.etcd_url.as_deref()
    }

    /// Creates a client for a `user` in the token file. A client is bound to one runtime, so create
    /// one per runtime.
    pub async fn client(&self, user: &str) -> Result<Client> {
        client_of(&self.url, user, &self.users, &self.authority.pem()).await
    }

    /// A kubeconfig with `contexts`, the first being the current one.
    pub fn kubeconfig(&self, contexts: &[Context]) -> Result<String> {
        users::kubeconfig(contexts, &self.users, &self.authority.pem())
    }

    /// Issues a client certificate for `user` in `group`, for users that are not in the token file.
    pub fn certificate(&self, user: &str, group: &str) -> Result<certs::KeyAndCertificate> {
        self.authority.client(user, &[group])
    }

    /// Fails if a component has exited unexpectedly.
    pub fn check(&self) -> Result<()> {
        let parts = [&self.api_server, &self.controller_manager].map(|c| c.process().clone());
        match parts
            .iter()
            .filter_map(Option::as_deref)
            .chain(self.etcd.as_ref())
            .find(|p| !p.is_running())
        {
            Some(process) => Err(process.ended()),
            None => Ok(()),
        }
    }

    /// Stops the controller manager, and leaves the API server running.
    pub async fn stop_controllers(&self) -> Result<()> {
        self.controller_manager.kill().await
    }

    /// Stops everything, the API server before its etcd.
    pub async fn stop(&self) -> Result<()> {
        self.controller_manager.kill().await?;
        self.api_server.kill().await?;
        if let Some(etcd) = &self.etcd {
            etcd.kill().await?;
        }
        Ok(())
    }

    /// Waits until the controllers have created the `default` ServiceAccount, which pods require.
    async fn wait_controllers(&self, admin: &Client) -> Result<()> {
        use k8s_openapi::api::core::v1::ServiceAccount;
        let accounts: kube::Api<ServiceAccount> = kube::Api::namespaced(admin.clone(), "default");
        let deadline = Deadline::after(Duration::from_mins(1));
        loop {
            self.check()?;
            match accounts.get_opt("default").await {
                Ok(Some(_)) => return Ok(()),
                Ok(None) => deadline.pause("the controller manager to work", "").await?,
                Err(error) => {
                    let detail = error.to_string();
                    deadline
                        .pause("the controller manager to work", &detail)
                        .await?;
                }
            }
        }
    }
}

/// A new client of one of `users` for the server at `url`.
pub(crate) async fn client_of(url: &str, user: &str, users: &[User], ca: &str) -> Result<Client> {
    let contexts = [Context::new("it", user, url)];
    let text = users::kubeconfig(&contexts, users, ca)?;
    Ok(ichor_k8s::connect::client(config_of(&text).await?)?)
}

/// A new client for the server at `url` with a bearer token.
pub(crate) async fn client_of_token(
    url: &str,
    ca: &str,
    token: &str,
    namespace: &str,
) -> Result<Client> {
    let text = users::kubeconfig_with_token(url, ca, token, namespace);
    Ok(ichor_k8s::connect::client(config_of(&text).await?)?)
}

/// Builds a client configuration from the current context of a kubeconfig.
pub(crate) async fn config_of(kubeconfig: &str) -> Result<Config> {
    let bad = |e: kube::config::KubeconfigError| {
        BedError::Refused(format!("a kubeconfig of the bed's own is unusable: {e}"))
    };
    let kubeconfig = Kubeconfig::from_yaml(kubeconfig).map_err(bad)?;
    Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default())
        .await
        .map_err(bad)
}

fn start_etcd(
    programs: &ControlPlanePrograms,
    supervisor: &Arc<Supervisor>,
    dir: &Path,
) -> Result<(Process, String)> {
    let data = dir.join("etcd");
    // Discard any data from an earlier test bed.
    match fs::remove_dir_all(&data) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => return Err(BedError::file(&data, e)),
        _ => {}
    }
    let client = format!("http://127.0.0.1:{}", free_port()?);
    let peer = format!("http://127.0.0.1:{}", free_port()?);
    let mut command = Command::new(programs.etcd());
    command
        .args(["--name=bed", "--unsafe-no-fsync", "--log-level=warn"])
        .arg(flag("--data-dir", &data))
        .arg(format!("--listen-client-urls={client}"))
        .arg(format!("--advertise-client-urls={client}"))
        .arg(format!("--listen-peer-urls={peer}"))
        .arg(format!("--initial-advertise-peer-urls={peer}"))
        .arg(format!("--initial-cluster=bed={peer}"));
    Ok((supervisor.spawn("etcd", command)?, client))
}

async fn wait_ready(admin: &Client, api_server: &Process, etcd: Option<&Process>) -> Result<()> {
    let deadline = Deadline::after(Duration::from_mins(2));
    loop {
        for process in [Some(api_server), etcd].into_iter().flatten() {
            if !process.is_running() {
                return Err(process.ended());
            }
        }
        let request = http::Request::get("/readyz")
            .body(Vec::new())
            .map_err(|e| BedError::Refused(e.to_string()))?;
        match admin.request_text(request).await {
            Ok(_) => return Ok(()),
            Err(error) => {
                let detail = error.to_string();
                deadline
                    .pause("the API server to be ready", &detail)
                    .await?;
            }
        }
    }
}

fn egress_config(socket: &Path) -> String {
    format!(
        "apiVersion: apiserver.k8s.io/v1beta1\n\
         kind: EgressSelectorConfiguration\n\
         egressSelections:\n\
         - name: cluster\n\
         \x20 connection:\n\
         \x20   proxyProtocol: HTTPConnect\n\
         \x20   transport:\n\
         \x20     uds:\n\
         \x20       udsName: {}\n",
        socket.display()
    )
}

fn flag(name: &str, path: &Path) -> std::ffi::OsString {
    let mut flag = std::ffi::OsString::from(name);
    flag.push("=");
    flag.push(path);
    flag
}
