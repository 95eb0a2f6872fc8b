//! A test cluster for manual use: `playground up` runs it, and `playground ctl` controls it.
//!
//! The playground differs from a real cluster in these ways:
//!
//! - The machines share one API server, so they have no `status.apiServer`, and `plan upgrade` mentions no virtual IP.
//! - Machines reject unknown configuration fields, but accept some values that Talos rejects.
//! - Machines can pull any version of an image, except the generic installer of Talos 1.14.
//! - Gateways, name servers and mirrors in `203.0.113.0/24` do not respond, and the network drops frames above 9000
//!   bytes. Each machine has the link `eth0`.
//! - A mirror is checked only if a pod uses its registry. To try a mirror of `docker.io`, first run
//!   `kubectl run web --image nginx`.
//! - The trial of a new `clusterDNS` sends real DNS queries from the host.

mod backups;
pub mod command;
mod commit;
mod perform;
mod server;
mod table;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;

use serde::Serialize;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

use crate::assets::sibling_program;
use crate::bed::{Bed, BedOptions, NodeInfo};
use crate::error::{BedError, Result};

pub use backups::BackupAccess;
use command::{Command, LIMIT, Reply};
pub use server::Server;

/// What `playground up` prints when it is ready.
#[derive(Clone, Debug, Serialize)]
pub struct Ready {
    /// Path of the kubeconfig.
    pub kubeconfig: PathBuf,
    /// The path of a kubectl that finds the plugin automatically.
    pub kubectl: PathBuf,
    /// A folder for `PATH`, with kubectl and the plugin.
    pub path: PathBuf,
    /// The URL of the mock Image Factory, which the playground's plugin uses automatically.
    pub factory: String,
    /// The nodes of the cluster.
    pub nodes: Vec<NodeInfo>,
    /// The spare control plane, in maintenance mode.
    pub spare: Option<NodeInfo>,
    /// With GitOps: the worker that waits for its approval.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pending: Option<NodeInfo>,
    /// With GitOps: how to access the Git host.
    #[serde(flatten)]
    pub git: Option<Git>,
    /// With backups: what a restore needs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backups: Option<BackupAccess>,
}

/// The mock Git host.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Git {
    /// Its URL.
    pub git_host: String,
    /// The URL of the repository with the manifests.
    pub repository: String,
    /// The file with the host's token. The plugin reads the token from `GITEA_TOKEN` if
    /// `GITEA_HOST` names the host. The playground's kubectl sets both automatically.
    pub git_token_file: PathBuf,
    /// For `GIT_CONFIG_GLOBAL`: extends the user's Git configuration with the host and its CA.
    pub git_config: PathBuf,
}

/// A running playground.
pub struct Playground {
    bed: Arc<Bed>,
    ready: Ready,
    server: Server,
    backups: Option<crate::backups::Backups>,
}

impl Playground {
    /// Starts a test bed in `options.state`, installs the plugin next to kubectl, and listens for
    /// commands.
    pub async fn up(mut options: BedOptions) -> Result<Self> {
        let progress = &*options.progress;
        let plugin = sibling_program("kubectl-ichor", "KUBECTL_ICHOR", progress).await?;
        if options.agent_program.is_none() {
            options.agent_program =
                Some(sibling_program("ichor-agent", "ICHOR_AGENT", progress).await?);
        }
        Self::on(Arc::new(Bed::start(options).await?), &plugin).await
    }

    /// Turns a running bed into a playground with this plugin.
    pub async fn on(bed: Arc<Bed>, plugin: &Path) -> Result<Self> {
        let git = match bed.gitops() {
            Err(_) => None,
            Ok(gitops) => {
                let admin = bed.client("admin").await?;
                gitops.allow_listing(&admin).await?;
                gitops.move_machines();
                gitops.commit_cluster(&admin).await?;
                gitops.add_patch().await?;
                let git_token_file = bed.state().join("git-token");
                crate::agents::write_private(&git_token_file, gitops.token())?;
                Some(Git {
                    git_host: gitops.host_url(),
                    repository: gitops.repository_url(),
                    git_token_file,
                    git_config: gitops.host().git_config(),
                })
            }
        };
        let path = programs(&bed, plugin, git.as_ref()).await?;
        let server = Server::start(Arc::clone(&bed))?;
        let ready = Ready {
            kubeconfig: bed.kubeconfig().to_owned(),
            kubectl: path.join("kubectl"),
            path,
            factory: bed.factory_url().to_owned(),
            nodes: bed.nodes().to_vec(),
            spare: bed.spare().cloned(),
            pending: bed.pending().cloned(),
            git,
            backups: None,
        };
        Ok(Self {
            bed,
            ready,
            server,
            backups: None,
        })
    }

    /// The playground's paths and nodes.
    pub fn ready(&self) -> &Ready {
        &self.ready
    }

    /// The bed.
    pub fn bed(&self) -> &Bed {
        &self.bed
    }

    /// Stops the playground.
    pub async fn down(self) -> Result<()> {
        self.server.stop().await;
        match Arc::into_inner(self.bed) {
            Some(bed) => bed.stop().await,
            // A command is still running. The test bed's children die when this process exits.
            None => Ok(()),
        }
    }
}

/// Puts kubectl, the plugin and the agent into `<state>/bin`.
async fn programs(bed: &Bed, plugin: &Path, git: Option<&Git>) -> Result<PathBuf> {
    let bin = bed.state().join("bin");
    fs::create_dir_all(&bin).map_err(|e| BedError::file(&bin, e))?;
    // kubectl finds plugins on `PATH`. This wrapper adds Ichor's, wherever it is called from.
    let token = git.map_or_else(String::new, |git| {
        let file = git.git_token_file.display();
        let host = &git.git_host;
        let config = git.git_config.display();
        format!(
            ": \"${{GITEA_TOKEN=$(cat '{file}')}}\" \"${{GITEA_HOST={host}}}\" \"${{GIT_CONFIG_GLOBAL={config}}}\"\nexport GITEA_TOKEN GITEA_HOST GIT_CONFIG_GLOBAL\nunset GIT_SSL_CAINFO\n"
        )
    });
    let kubectl = format!(
        "#!/bin/sh\n{token}PATH=\"{}:$PATH\" exec \"{}\" \"$@\"\n",
        bin.display(),
        bed.control_plane().kubectl().display()
    );
    crate::bed::write_program(&bin.join("kubectl"), &kubectl)?;
    // The plugin has its own wrapper, so that it never asks the public Image Factory.
    let program = bed.state().join("kubectl-ichor");
    crate::bed::copy_program(plugin, &program)?;
    let wrapper = format!(
        "#!/bin/sh\nICHOR_FACTORY={} exec \"{}\" \"$@\"\n",
        bed.factory_url(),
        program.display()
    );
    crate::bed::write_program(&bin.join("kubectl-ichor"), &wrapper)?;
    // For `kubectl ichor restore`.
    let (agent, link) = (
        bed.state().join("agents/ichor-agent"),
        bin.join("ichor-agent"),
    );
    if agent.exists() && !link.exists() {
        std::os::unix::fs::symlink("../agents/ichor-agent", &link)
            .map_err(|e| BedError::file(&link, e))?;
    }
    // Writes kubectl_complete-ichor next to the plugin.
    let status = tokio::process::Command::new(bin.join("kubectl-ichor"))
        .args(["completion", "--install"])
        .arg(&bin)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .await;
    if !status.is_ok_and(|s| s.success()) {
        tracing::warn!("the plugin could not install its completion");
    }
    Ok(bin)
}

/// The file in `state` that contains the control socket's path. The socket is elsewhere, because
/// its path must be short.
pub(crate) fn socket_file(state: &Path) -> PathBuf {
    state.join("ctl.socket")
}

/// Sends a command to the playground that runs in `state`.
pub async fn send(state: &Path, command: &Command) -> Result<Reply> {
    let file = socket_file(state);
    let not_there = |source: std::io::Error| {
        BedError::Refused(format!(
            "no playground runs in {}: start one with `playground up --state {}` ({source})",
            state.display(),
            state.display()
        ))
    };
    let socket = fs::read_to_string(&file).map_err(not_there)?;
    let talk = async {
        let mut stream = UnixStream::connect(socket.trim()).await?;
        let mut line = serde_json::to_vec(command)?;
        line.push(b'\n');
        stream.write_all(&line).await?;
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).await?;
        Ok::<_, std::io::Error>(answer)
    };
    let answer = tokio::time::timeout(LIMIT, talk)
        .await
        .map_err(|_| {
            BedError::Refused(format!(
                "the playground did not respond within {} s",
                LIMIT.as_secs()
            ))
        })?
        .map_err(not_there)?;
    serde_json::from_slice(&answer).map_err(|e| {
        BedError::Refused(format!(
            "the playground did not respond ({e}). Check its log"
        ))
    })
}
