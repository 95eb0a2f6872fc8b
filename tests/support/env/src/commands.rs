//! An administrator's actions in tests: kubectl, talosctl and terminal input.

use std::io::{Seek as _, Write as _};
use std::path::Path;

use ichor_bed::bed::Bed;
use ichor_bed::playground::command::NodeAction;
use ichor_bed::secrets::told;
use ichor_talos::proto::machine as wire;
use ichor_talos::proto::machine::machine_service_client::MachineServiceClient;
use ichor_talos::{Partitions, ResetRequest, TalosConfig};
use jiff::Timestamp;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};

use super::{SOON, TestEnv};

/// The exit code and output of a command.
#[derive(Debug)]
pub struct Ran {
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
}

/// A `PATH` that includes `kubectl` and the plugin.
pub fn path(bed: &Bed) -> std::ffi::OsString {
    // Without the variable, use the plugin that cargo built with this test binary.
    let built = std::env::current_exe()
        .unwrap()
        .with_file_name("../kubectl-ichor");
    let plugin = std::env::var_os("KUBECTL_ICHOR").map_or(built, Into::into);
    let kubectl = bed.kubectl();
    let programs = [plugin.parent(), Path::new(kubectl.get_program()).parent()];
    let path = std::env::var_os("PATH").unwrap_or_default();
    let programs = programs.into_iter().flatten().map(Path::to_owned);
    std::env::join_paths(programs.chain(std::env::split_paths(&path))).unwrap()
}

impl TestEnv {
    /// Runs `kubectl` as the administrator, unless `--context` selects another user.
    pub async fn kubectl(&self, args: &[&str]) -> Ran {
        let mut command = self.bed.kubectl();
        command.args(args);
        self.ran(command, "").await
    }

    /// Runs `line` in a terminal, with `answers` as input and `editor` as `KUBE_EDITOR`.
    pub async fn types(&self, line: &str, answers: &str, editor: &str) -> Ran {
        let mut command = self.terminal(line);
        command.env("KUBE_EDITOR", editor);
        self.ran(command, answers).await
    }

    /// A command that runs `line` in a pseudo-terminal.
    pub fn terminal(&self, line: &str) -> std::process::Command {
        let mut command = std::process::Command::new("script");
        command.args(["-qec", line, "/dev/null"]);
        let kubectl = self.bed.kubectl();
        command.envs(kubectl.get_envs().filter_map(|(k, v)| Some((k, v?))));
        command.env("SHELL", "/bin/sh").env("PATH", path(self.bed));
        command
    }

    async fn ran(&self, mut command: std::process::Command, answers: &str) -> Ran {
        command.env("PATH", path(self.bed));
        let mut input = tempfile::tempfile().unwrap();
        input.write_all(answers.as_bytes()).unwrap();
        input.rewind().unwrap();
        let output = tokio::process::Command::from(command)
            .stdin(input)
            .kill_on_drop(true)
            .output()
            .await
            .unwrap();
        let ran = Ran {
            code: output.status.code().unwrap_or(-1),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        };
        assert_eq!(told(&ran.stdout).or(told(&ran.stderr)), None);
        ran
    }

    /// Configures a machine in maintenance mode, as talosctl would, and waits until it is an etcd
    /// voter or, for a worker, until it is running.
    pub async fn join(&self, name: &str) {
        if let Err(error) = self.bed.node_action(name, NodeAction::Join).await {
            panic!("{name} did not join: {error}\n{}", self.picture().await);
        }
    }

    /// Joins and approves the spare, which makes four voters.
    pub async fn join_spare(&self) {
        self.join(&self.spare).await;
        self.approve(&self.spare).await;
    }

    /// Sets the failpoint `point`, deletes `name` and waits until the agent exits.
    pub async fn stop_at(&self, point: &str, name: &str) {
        let agents = self.bed.agents().unwrap();
        agents.failpoint(point, None).await.unwrap();
        agents.wait_ready(1, SOON).await.unwrap();
        self.delete(name).await;
        self.until_stopped(point).await;
    }

    /// Waits until the agent has exited at the failpoint `point`.
    pub async fn until_stopped(&self, point: &str) {
        let agents = self.bed.agents().unwrap();
        self.wait(&format!("the agent to end at {point}"), async || {
            let all = agents.status().await;
            if all.iter().all(|a| a.state == "Stopped") {
                Ok(())
            } else {
                Err(format!("{all:?}"))
            }
        })
        .await;
    }

    /// The name of the etcd leader.
    pub async fn leader(&self) -> String {
        self.wait("etcd to have a leader", async || {
            let statuses = self.bed.sim().etcd_statuses().await;
            statuses
                .iter()
                .find(|(_, status)| status.leader == status.member_id && status.leader != 0)
                .map(|(name, _)| name.clone())
                .ok_or_else(|| format!("{statuses:?}"))
        })
        .await
    }
}

/// A client for a machine's Talos API, equivalent to talosctl.
pub async fn talosctl(bed: &Bed, name: &str) -> MachineServiceClient<Channel> {
    connect(bed, name).await.unwrap()
}

async fn connect(
    bed: &Bed,
    name: &str,
) -> Result<MachineServiceClient<Channel>, tonic::transport::Error> {
    let config = TalosConfig::parse(&bed.sim().talosconfig().unwrap(), Timestamp::now()).unwrap();
    let tls = ClientTlsConfig::new()
        .ca_certificate(Certificate::from_pem(&config.ca_pem))
        .identity(Identity::from_pem(&config.cert_pem, &config.key_pem));
    let address = bed.node(name).unwrap().address();
    let endpoint = Endpoint::from_shared(format!("https://{address}:50000")).unwrap();
    let channel = endpoint.tls_config(tls)?.connect().await?;
    Ok(MachineServiceClient::new(channel))
}

/// `talosctl reset --graceful=false --reboot --system-labels-to-wipe STATE,EPHEMERAL`.
pub async fn reset(bed: &Bed, name: &str) {
    let request = wire::ResetRequest::from(&ResetRequest {
        partitions: Partitions::new(["STATE", "EPHEMERAL"]).unwrap(),
        reboot: true,
    });
    talosctl(bed, name).await.reset(request).await.unwrap();
}

/// `talosctl etcd leave`.
pub async fn leave(bed: &Bed, name: &str) -> Result<(), tonic::Status> {
    let connected = connect(bed, name).await;
    connected
        .map_err(|error| tonic::Status::unavailable(error.to_string()))?
        .etcd_leave_cluster(wire::EtcdLeaveClusterRequest::default())
        .await
        .map(drop)
}

/// `talosctl etcd remove-member`, sent to the machine `via`.
pub async fn remove_member(bed: &Bed, via: &str, id: &str) -> Result<(), tonic::Status> {
    let member_id = u64::from_str_radix(id, 16).unwrap();
    talosctl(bed, via)
        .await
        .etcd_remove_member_by_id(wire::EtcdRemoveMemberByIdRequest { member_id })
        .await
        .map(drop)
}
