//! Installs Ichor with the commands in the manual.

use super::{Cluster, MINUTE};
use crate::docs;
use crate::error::{BedError, Result};

const PUBLISHED: &str = "https://github.com/maesh-dev/ichor/releases/latest/download/";
const LOCAL: &str = "http://10.77.0.1:5000/release/";

impl Cluster {
    /// Installs Ichor in `Manage` mode. Returns the output of `doctor`.
    pub async fn install(&self) -> Result<String> {
        self.install_from("docs/install.md").await
    }

    /// Installs the agent and the plugin from a local release, but creates no TalosCluster.
    pub async fn install_release(&self) -> Result<()> {
        // krew clones its index even to install from a URL.
        self.terminal
            .run("git init -q krew-index; mkdir krew-index/plugins; cd krew-index; touch plugins/.keep; git add .; \
                  git -c user.name=lab -c user.email=lab@localhost commit -qm 'Create the index'")
            .await?;
        let page = "docs/install.md";
        for command in docs::section(page, "From a release").map_err(|e| BedError::file(page, e))? {
            self.terminal
                .run(&command.replace(PUBLISHED, LOCAL))
                .await?;
        }
        Ok(())
    }

    /// Runs `command`, which is an `init`, and then the commands that it prints.
    pub async fn init(&self, command: &str) -> Result<()> {
        let output = self.terminal.run(command).await?;
        self.terminal
            .run(&credential_commands(&output))
            .await
            .map(drop)
    }

    /// Runs a page's install commands, and those that `init` prints, without pausing between them.
    /// A local release replaces the `make` commands, and the cluster keeps the default name `main`.
    pub async fn install_from(&self, page: &str) -> Result<String> {
        self.install_release().await?;
        let mut commands = docs::section(page, "Install").map_err(|e| BedError::file(page, e))?;
        commands.retain(|command| !command.starts_with("make "));
        let mut doctor = None;
        for command in commands {
            let local = command.replace(" demo", "");
            if command.starts_with("kubectl ichor init") {
                self.init(&local).await?;
                continue;
            }
            let output = self.terminal.run(&local).await?;
            if command.starts_with("kubectl ichor doctor") {
                doctor = Some(output);
            }
        }
        doctor.ok_or_else(|| BedError::Refused(format!("{page} does not run doctor")))
    }

    /// Enables Talos API access for another namespace, so that `init` uses a Talos ServiceAccount.
    /// The file `controlplane.yaml` is not updated.
    pub async fn enable_talos_api_access(&self, nodes: &str) -> Result<()> {
        let patch = "{apiVersion: v1alpha1, kind: KubeTalosAPIAccessConfig, allowedRoles: [os:reader], allowedKubernetesNamespaces: [kube-system]}";
        let wait = format!(
            "kubectl wait crd/serviceaccounts.talos.dev --timeout={:?}",
            3 * MINUTE
        );
        let script = format!(
            "talosctl -n {nodes} patch machineconfig --patch '{patch}'; {wait} --for=create; {wait} --for=condition=Established"
        );
        self.terminal.run(&script).await.map(drop)
    }
}

/// The first indented block in the output of `init`.
fn credential_commands(output: &str) -> String {
    let lines = output.lines().skip_while(|line| !line.starts_with("  "));
    let commands: Vec<_> = lines.map_while(|line| line.strip_prefix("  ")).collect();
    commands.join("\n")
}
