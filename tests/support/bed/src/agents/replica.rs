//! One pod of the agent and its process.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt as _, Empty};
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::{Container, EnvVar, Pod};
use kube::ResourceExt as _;
use rustix::process::Signal;
use tokio::net::TcpStream;
use tokio::time::Instant;

use crate::error::Result;
use crate::net::free_port;
use crate::process::{Process, Supervisor};

use super::{AgentOptions, AgentStatus};

/// The number of consecutive failed probes that make a pod not ready.
const PATIENCE: u32 = 4;

#[derive(Debug)]
pub(super) struct Replica {
    pub name: String,
    pub uid: String,
    pub process: Option<Process>,
    /// Whether the process should run. False after a stop, a kill or a fail point.
    pub wanted: bool,
    pub frozen: bool,
    pub failpoint: Option<String>,
    /// The number of container restarts, for any reason.
    pub restarts: u32,
    /// The number of unexpected exits, excluding fail points.
    pub crashes: u32,
    pub ready: bool,
    /// A command replaced the pod, so the process is left alone.
    pub replaced: bool,
    /// Its pod has been seen in the watch.
    pub seen: bool,
    pub http: SocketAddr,
    pub webhook: u16,
    pub node: String,
    args: Vec<String>,
    env: Vec<(String, String)>,
    launched: bool,
    misses: u32,
    told: Option<Instant>,
    ended_at: Option<Instant>,
    last_exit: Option<String>,
}

impl Replica {
    pub fn new(pod: &Pod, node: String) -> Self {
        let container = pod.spec.as_ref().and_then(|s| s.containers.first());
        Self {
            name: pod.name_any(),
            uid: pod.uid().unwrap_or_default(),
            process: None,
            wanted: true,
            frozen: false,
            failpoint: None,
            restarts: 0,
            crashes: 0,
            ready: false,
            replaced: false,
            seen: false,
            http: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
            webhook: 0,
            node,
            args: container.and_then(|c| c.args.clone()).unwrap_or_default(),
            env: container.map(|c| environment(pod, c)).unwrap_or_default(),
            launched: false,
            misses: 0,
            told: None,
            ended_at: None,
            last_exit: None,
        }
    }

    pub fn is_running(&self) -> bool {
        self.process.as_ref().is_some_and(Process::is_running)
    }

    pub fn launch(
        &mut self,
        supervisor: &Arc<Supervisor>,
        options: &AgentOptions,
        kubeconfig: &Path,
    ) -> Result<()> {
        // Pick new ports each time: another test bed may have taken the old ones since the exit.
        self.http.set_port(free_port()?);
        self.webhook = free_port()?;
        let mut command = Command::new(&options.program);
        command
            .args(&self.args)
            .arg("--kubeconfig")
            .arg(kubeconfig)
            .arg(format!("--http-bind={}", self.http))
            .arg(format!("--webhook-bind=127.0.0.1:{}", self.webhook))
            .args(&options.args)
            .env_remove("KUBECONFIG")
            .env("ICHOR_WARNING_TIMEOUT", "2s")
            .envs(self.env.clone())
            .envs(options.env.clone())
            .env_remove("ICHOR_FAILPOINT");
        if options.log_reconciles {
            let level = std::env::var("ICHOR_LOG").unwrap_or_else(|_| "info".to_owned());
            command.env(
                "ICHOR_LOG",
                format!("{level},ichor_agent::controllers=debug"),
            );
        }
        if let Some(point) = &self.failpoint {
            command.env("ICHOR_FAILPOINT", point);
        }
        self.process = Some(supervisor.spawn(&self.name, command)?);
        self.restarts += u32::from(self.launched);
        self.launched = true;
        self.frozen = false;
        self.ready = false;
        self.misses = PATIENCE;
        self.told = None;
        self.ended_at = None;
        Ok(())
    }

    /// Kills the process. Returns whether it was running.
    pub async fn kill(&mut self) -> Result<bool> {
        let Some(process) = self.process.take() else {
            return Ok(false);
        };
        let ran = process.is_running();
        process.kill().await?;
        self.frozen = false;
        if ran {
            self.last_exit = Some("killed by the bed".to_owned());
        }
        Ok(ran)
    }

    /// Sends SIGTERM on the first call. Returns when it was sent.
    pub fn tell_to_end(&mut self) -> Instant {
        if let Some(told) = self.told {
            return told;
        }
        if let Some(process) = &self.process
            && let Err(error) = process.signal(Signal::TERM)
        {
            tracing::warn!(%error, "failed to stop the agent");
        }
        *self.told.insert(Instant::now())
    }

    /// Records an unexpected exit, and returns whether to start the process now. Restarts use a
    /// growing backoff, like a kubelet's. After a fail point, the process stays down so that the
    /// test can inspect the state.
    pub fn note_exit(&mut self) -> bool {
        if self.is_running() {
            return false;
        }
        if let Some(process) = self.process.take() {
            let exit = process.exit_text();
            tracing::warn!(pod = self.name, exit, log = %process.log().display(), "the agent exited");
            self.last_exit = Some(exit);
            self.ended_at = Some(Instant::now());
            if self.wanted
                && let Some(point) = &self.failpoint
            {
                tracing::warn!(
                    pod = self.name,
                    point,
                    "the agent reached its fail point; restart it with `agent start`"
                );
                self.wanted = false;
            }
            if self.wanted {
                self.crashes += 1;
            }
        }
        let pause = Duration::from_millis(500 * u64::from(self.crashes.min(10)));
        self.wanted && self.ended_at.is_none_or(|at| at.elapsed() >= pause)
    }

    /// Whether the pod stays ready although a probe has timed out. The probes are far shorter than a
    /// kubelet's, so on a busy host they time out on an agent that works.
    pub fn may_be_slow(&self) -> bool {
        self.ready && !self.frozen
    }

    /// Records a probe result. Returns whether the readiness changed.
    pub fn note_readiness(&mut self, answered: bool) -> bool {
        let before = self.ready;
        if answered {
            self.misses = 0;
            self.ready = true;
        } else {
            self.misses = self.misses.saturating_add(1);
            if self.misses >= PATIENCE || !self.is_running() {
                self.ready = false;
            }
        }
        self.ready != before
    }

    pub fn status(&self) -> AgentStatus {
        let running = self.is_running();
        AgentStatus {
            pod: self.name.clone(),
            uid: self.uid.clone(),
            node: self.node.clone(),
            state: match (running, self.frozen) {
                (false, _) => "Stopped",
                (true, true) => "Frozen",
                (true, false) => "Running",
            },
            replaced: self.replaced,
            ready: running && self.ready,
            pid: self.process.as_ref().filter(|_| running).map(Process::id),
            restarts: self.restarts,
            crashes: self.crashes,
            failpoint: self.failpoint.clone(),
            last_exit: self.last_exit.clone(),
            http: self.http,
            webhook_port: self.webhook,
        }
    }
}

/// Resolves a container's environment variables, as a kubelet does.
fn environment(pod: &Pod, container: &Container) -> Vec<(String, String)> {
    let spec = pod.spec.as_ref();
    let field = |path: &str| match path {
        "metadata.name" => pod.metadata.name.clone(),
        "metadata.namespace" => pod.metadata.namespace.clone(),
        "metadata.uid" => pod.metadata.uid.clone(),
        "spec.serviceAccountName" => spec.and_then(|s| s.service_account_name.clone()),
        "spec.nodeName" => spec.and_then(|s| s.node_name.clone()),
        _ => None,
    };
    let value = |variable: &EnvVar| {
        let source = variable.value_from.as_ref();
        let path = source.and_then(|s| s.field_ref.as_ref());
        let told = path.and_then(|f| field(&f.field_path));
        Some((variable.name.clone(), variable.value.clone().or(told)?))
    };
    container.env.iter().flatten().filter_map(value).collect()
}

/// Whether `GET path` at `address` returns 200. `None` if half a second passes without a result.
pub(super) async fn answers(address: SocketAddr, path: &str) -> Option<bool> {
    let ask = async {
        let stream = TcpStream::connect(address).await.ok()?;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
            .await
            .ok()?;
        let connection = tokio_util::task::AbortOnDropHandle::new(tokio::spawn(connection));
        let request = http::Request::get(path)
            .header(http::header::HOST, address.to_string())
            .header(http::header::USER_AGENT, "kube-probe/bed")
            .body(Empty::<bytes::Bytes>::new())
            .ok()?;
        let response = sender.send_request(request).await.ok()?;
        let ok = response.status().is_success();
        response.into_body().collect().await.ok()?;
        drop(connection);
        Some(ok)
    };
    let answer = tokio::time::timeout(Duration::from_millis(500), ask).await;
    answer.ok().map(|ok| ok == Some(true))
}
