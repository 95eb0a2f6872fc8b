//! The `etcd` service of a simulated control plane. It runs a real etcd process, which starts,
//! joins, is promoted, restarts and leaves as it does on Talos.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use ichor_test_host::process::Process;
use rustix::process::Signal;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::Backend;
use super::etcd::{EtcdError, Member};
use super::etcd_daemon::Daemon;
use super::etcd_model::Model;
use super::lock;
use super::node::Node;
use super::static_pods::extra_args;

/// The service's state, as Talos names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Initialized,
    /// Joining the cluster; not yet a member.
    Preparing,
    Running,
    /// Crashed and waiting for a restart.
    Waiting,
    Stopping,
    Finished,
    Failed,
}

impl State {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Initialized => "Initialized",
            Self::Preparing => "Preparing",
            Self::Running => "Running",
            Self::Waiting => "Waiting",
            Self::Stopping => "Stopping",
            Self::Finished => "Finished",
            Self::Failed => "Failed",
        }
    }
}

/// The message that a control plane reports while there is no etcd cluster to join.
const AWAITS: &str = "etcd is waiting to join the cluster, if this node is the first node in the \
     cluster, please run `talosctl bootstrap`";

/// The message that Talos reports before it restarts an exited process, whatever the cause.
const ENDED: &str = "Error running Containerd(etcd), going to restart forever: \
     task \"etcd\" failed: exit code 1";

/// How etcd starts when it has no data.
#[derive(Clone, Debug)]
pub(super) enum Start {
    /// As a new cluster with these members (name and peer URL).
    New(Vec<(String, String)>),
    /// As a learner in the existing cluster.
    Join,
    /// As a learner, after Bootstrap is called on another node.
    Await,
    /// Alone, from the uploaded snapshot. A reboot forgets this request.
    Recover,
}

#[derive(Debug)]
struct Inner {
    state: State,
    /// The service's event history: state and message, newest last.
    events: Vec<(State, String)>,
    healthy: bool,
    member_id: Option<u64>,
    process: Option<Arc<Daemon>>,
    /// etcd exited because its member was removed from the cluster.
    removed: bool,
    /// A test stopped etcd.
    held: bool,
    frozen: bool,
    cut: bool,
    /// Prevents the promotion of a learner.
    hold_learner: bool,
    /// `cluster.etcd.extraArgs` at boot. Talos does not restart etcd when they change.
    arguments: Vec<(String, String)>,
    runner: Option<(CancellationToken, JoinHandle<()>)>,
}

impl Inner {
    /// Talos keeps this many events of a service.
    const EVENTS: usize = 64;

    fn say(&mut self, message: String) {
        let event = (self.state, message);
        if self.events.last() == Some(&event) {
            return;
        }
        if self.events.len() == Self::EVENTS {
            self.events.remove(0);
        }
        self.events.push(event);
    }
}

/// The service on one node.
#[derive(Debug)]
pub(super) struct EtcdService {
    pub(super) data: PathBuf,
    /// The model that holds the data instead, and this member's address in it.
    model: Option<(Arc<Model>, Ipv4Addr)>,
    inner: std::sync::Mutex<Inner>,
    changed: Notify,
    /// While set, an accepted recovery does not start.
    pub(super) recovery_held: tokio::sync::watch::Sender<bool>,
}

impl EtcdService {
    pub(super) fn new(data: PathBuf, model: Option<(Arc<Model>, Ipv4Addr)>) -> Self {
        Self {
            data,
            model,
            inner: std::sync::Mutex::new(Inner {
                state: State::Initialized,
                events: Vec::new(),
                healthy: false,
                member_id: None,
                process: None,
                removed: false,
                held: false,
                frozen: false,
                cut: false,
                hold_learner: false,
                arguments: Vec::new(),
                runner: None,
            }),
            changed: Notify::new(),
            recovery_held: tokio::sync::watch::Sender::new(false),
        }
    }

    /// Returns the state, the health (`None` before the first run) and the recent events.
    pub(super) fn view(&self) -> (State, Option<bool>, Vec<(State, String)>) {
        let inner = lock(&self.inner);
        let ran = inner
            .events
            .iter()
            .any(|(state, _)| *state == State::Running);
        (
            inner.state,
            ran.then_some(inner.healthy),
            inner.events.clone(),
        )
    }

    pub(super) fn is_healthy(&self) -> bool {
        let inner = lock(&self.inner);
        inner.state == State::Running && inner.healthy
    }

    /// The member ID while etcd is healthy, as in the `EtcdMembers/local` resource.
    pub(super) fn member_id(&self) -> Option<u64> {
        let inner = lock(&self.inner);
        inner
            .member_id
            .filter(|_| inner.state == State::Running && inner.healthy)
    }

    /// Whether other machines can currently reach this etcd.
    pub(super) fn is_reachable(&self) -> bool {
        let inner = lock(&self.inner);
        !inner.frozen && !inner.cut && inner.process.as_ref().is_some_and(|p| p.is_running())
    }

    pub(super) fn has_data(&self) -> bool {
        match &self.model {
            Some((model, host)) => model.has_data(*host),
            None => self.data.join("member").exists(),
        }
    }

    pub(super) fn wipe(&self) {
        if let Some((model, host)) = &self.model {
            model.wipe(*host);
        }
        let _ = std::fs::remove_dir_all(&self.data);
        let _ = std::fs::remove_file(self.uploaded_snapshot());
        lock(&self.inner).held = false;
    }

    /// Where EtcdRecover stores its upload.
    pub(super) fn uploaded_snapshot(&self) -> PathBuf {
        self.data.with_extension("snapshot")
    }

    fn set(&self, state: State, message: impl Into<String>) {
        let mut inner = lock(&self.inner);
        inner.state = state;
        inner.say(message.into());
        if state != State::Running {
            inner.healthy = false;
        }
    }

    pub(super) fn freeze(&self, frozen: bool) {
        lock(&self.inner).frozen = frozen;
        self.apply_freeze();
    }

    /// Simulates a network partition by suspending the etcd process.
    pub(super) fn cut(&self, cut: bool) {
        lock(&self.inner).cut = cut;
        self.apply_freeze();
    }

    pub(super) fn isolate(&self, is_isolated: bool) {
        if let Some((model, host)) = &self.model {
            model.isolate(*host, is_isolated);
        } else {
            self.hold(is_isolated);
        }
    }

    fn apply_freeze(&self) {
        let inner = lock(&self.inner);
        if let Some(process) = &inner.process {
            let signal = if inner.frozen || inner.cut {
                Signal::STOP
            } else {
                Signal::CONT
            };
            process.signal(signal);
        }
    }

    /// Kills the process and keeps it stopped, or allows it to restart.
    pub(super) fn hold(&self, held: bool) {
        let mut inner = lock(&self.inner);
        inner.held = held;
        if held && let Some(process) = &inner.process {
            process.signal(Signal::KILL);
        }
        drop(inner);
        self.changed.notify_waiters();
    }

    pub(super) fn hold_learner(&self, hold: bool) {
        lock(&self.inner).hold_learner = hold;
    }

    /// Starts the service; it runs until [`EtcdService::stop`].
    pub(super) fn start(self: &Arc<Self>, node: &Arc<Node>, start: Start) {
        let arguments = extra_args(&node.active_config(), "/cluster/etcd", "");
        lock(&self.inner).arguments = arguments;
        let stop = CancellationToken::new();
        let runner = tokio::spawn(Arc::clone(self).run(Arc::clone(node), stop.clone(), start));
        let before = lock(&self.inner).runner.replace((stop, runner));
        if let Some((stop, _)) = before {
            stop.cancel();
        }
    }

    /// Stops the service. With `orderly`, etcd can transfer its leadership first.
    pub(super) async fn stop(&self, orderly: bool, state: State) {
        let (runner, process) = {
            let mut inner = lock(&self.inner);
            (inner.runner.take(), inner.process.clone())
        };
        if let Some((stop, runner)) = runner {
            self.set(State::Stopping, "stopping");
            stop.cancel();
            if let Some(process) = process {
                let frozen = {
                    let inner = lock(&self.inner);
                    inner.frozen || inner.cut
                };
                if orderly && !frozen {
                    process.stop(true).await;
                } else {
                    process.stop(false).await;
                }
            }
            let _ = runner.await;
        }
        let mut inner = lock(&self.inner);
        inner.process = None;
        inner.member_id = None;
        inner.removed = false;
        drop(inner);
        self.set(state, "");
    }

    /// Stops the service without waiting. Used when the simulation shuts down.
    pub(super) fn abandon(&self) {
        let mut inner = lock(&self.inner);
        if let Some((stop, runner)) = inner.runner.take() {
            stop.cancel();
            runner.abort();
        }
        inner.process = None;
    }

    async fn run(self: Arc<Self>, node: Arc<Node>, stop: CancellationToken, start: Start) {
        let until_stopped = stop.clone();
        let work = async {
            self.set(State::Preparing, "Running pre state");
            if matches!(start, Start::Recover)
                && let Err(error) = node.recover_etcd().await
            {
                self.set(State::Failed, format!("Failed to run pre stage: {error}"));
                return;
            }
            loop {
                while lock(&self.inner).held {
                    self.set(State::Waiting, "stopped by the simulator");
                    let changed = self.changed.notified();
                    if lock(&self.inner).held {
                        // Use a timeout in case a notification between the two checks is lost.
                        let _ = timeout(Duration::from_millis(200), changed).await;
                    }
                }
                if node.disk_is_broken() {
                    self.set(State::Failed, "open /var/lib/etcd: input/output error");
                    sleep(node.timings().etcd_restart).await;
                    continue;
                }
                let cluster = match self.prepare(&node, &start).await {
                    Ok(cluster) => cluster,
                    Err(why) => {
                        self.set(State::Preparing, why);
                        sleep(node.timings().etcd_check).await;
                        continue;
                    }
                };
                match self.spawn(&node, &cluster) {
                    Ok(process) => self.watch(&node, process).await,
                    Err(why) => self.set(State::Failed, why),
                }
                sleep(node.timings().etcd_restart).await;
            }
        };
        tokio::select! {
            () = work => {}
            () = until_stopped.cancelled() => {}
        }
    }

    /// Returns the initial members. Joins the cluster first if there is no data.
    async fn prepare(&self, node: &Arc<Node>, start: &Start) -> Result<Initial, String> {
        if self.has_data() {
            // etcd reads the members from its existing data.
            return Ok(Initial::default());
        }
        match start {
            Start::New(members) => Ok(Initial {
                members: members.clone(),
                existing: false,
            }),
            Start::Await => self.join(node).await.map_err(|_| AWAITS.to_owned()),
            Start::Join | Start::Recover => self
                .join(node)
                .await
                .map_err(|error| format!("joining: {error}")),
        }
    }

    /// Removes any member with this node's name, then adds this node as a learner.
    async fn join(&self, node: &Arc<Node>) -> Result<Initial, EtcdError> {
        self.set(State::Preparing, "joining etcd");
        let cluster = node
            .cluster()
            .ok_or_else(|| EtcdError::Silent("the simulator has stopped".to_owned()))?;
        let url = cluster.etcd_with_leader(node, None).await?;
        let peer_url = node.peer_url();
        let client = &cluster.etcd;
        for member in client.members(&url, true).await? {
            // Also remove the unstarted member that an interrupted attempt left behind.
            if member.name == node.host_name()
                || (!member.started && member.peer_urls.contains(&peer_url))
            {
                client.remove(&url, member.number).await?;
            }
        }
        let (id, members) = client.add_learner(&url, &peer_url).await?;
        let members = members
            .into_iter()
            .flat_map(|member: Member| {
                let name = if member.number == id {
                    node.host_name()
                } else {
                    member.name.clone()
                };
                member
                    .peer_urls
                    .into_iter()
                    .map(move |url| (name.clone(), url))
            })
            .filter(|(name, _)| !name.is_empty())
            .collect();
        Ok(Initial {
            members,
            existing: true,
        })
    }

    fn spawn(&self, node: &Arc<Node>, initial: &Initial) -> Result<Arc<Daemon>, String> {
        let daemon = Arc::new(match &self.model {
            Some((model, host)) => {
                Daemon::Model(model.start(*host, &node.host_name(), &initial.members))
            }
            None => Daemon::Process(self.spawn_process(node, initial)?),
        });
        {
            let mut inner = lock(&self.inner);
            inner.process = Some(Arc::clone(&daemon));
            inner.removed = false;
        }
        self.set(State::Running, "started");
        self.apply_freeze();
        Ok(daemon)
    }

    fn spawn_process(&self, node: &Arc<Node>, initial: &Initial) -> Result<Process, String> {
        let cluster = node.cluster().ok_or("the simulator has stopped")?;
        let Backend::Processes { supervisor, etcd } = &cluster.options.backend else {
            return Err("an in-memory cluster starts no processes".to_owned());
        };
        let (peer, client) = (node.peer_url(), node.client_url());
        std::fs::create_dir_all(&self.data).map_err(|e| e.to_string())?;
        let mut command = Command::new(etcd);
        command
            .args(["--name", &node.host_name(), "--data-dir"])
            .arg(&self.data)
            .args([
                "--listen-peer-urls",
                &peer,
                "--initial-advertise-peer-urls",
                &peer,
            ])
            .args([
                "--listen-client-urls",
                &client,
                "--advertise-client-urls",
                &client,
            ])
            .args(["--initial-cluster-token", &cluster.token])
            // Slow enough to be stable on two busy cores, and fast enough for tests.
            .args(["--heartbeat-interval", "150", "--election-timeout", "1500"])
            .args(["--unsafe-no-fsync", "--log-level", "warn"]);
        for (name, value) in &lock(&self.inner).arguments {
            let mut value = value.clone();
            // Simulated machines share one network stack, so each listens on its own address.
            for shared in ["0.0.0.0", "[::]", "127.0.0.1", "localhost"] {
                value = value.replace(&format!("//{shared}:"), &format!("//{}:", node.home));
            }
            command.arg(format!("--{name}={value}"));
        }
        if !initial.members.is_empty() {
            let members: Vec<String> = initial
                .members
                .iter()
                .map(|(name, url)| format!("{name}={url}"))
                .collect();
            command
                .args(["--initial-cluster", &members.join(",")])
                .args([
                    "--initial-cluster-state",
                    if initial.existing { "existing" } else { "new" },
                ]);
        }
        supervisor
            .spawn(&format!("etcd-{}", node.name), command)
            .map_err(|e| e.to_string())
    }

    /// Monitors a running process until it exits.
    async fn watch(&self, node: &Arc<Node>, process: Arc<Daemon>) {
        let started = Instant::now();
        let mut pause = node.timings().etcd_check;
        loop {
            tokio::select! {
                () = process.wait() => break,
                () = sleep(pause) => pause = self.check(node).await,
            }
        }
        let removed = process.was_removed();
        {
            let mut inner = lock(&self.inner);
            inner.process = None;
            inner.removed |= removed;
        }
        tracing::debug!(node = %node.name, after = ?started.elapsed(), removed, "etcd ended");
        // The cause appears only in etcd's log; the service never reports it.
        self.set(State::Waiting, ENDED);
    }

    /// Runs one health check, and returns the time until the next.
    async fn check(&self, node: &Arc<Node>) -> Duration {
        let Some(cluster) = node.cluster() else {
            return node.timings().etcd_check;
        };
        let url = node.client_url();
        let status = cluster.etcd.status(&url).await;
        let (member_id, healthy) = match &status {
            Ok(status) if status.learner => {
                // A learner cannot serve quorum reads, so Talos treats it as healthy.
                (Some(status.member_id), true)
            }
            Ok(status) => (
                Some(status.member_id),
                cluster.etcd.quorum_read(&url).await.is_ok(),
            ),
            Err(_) => (None, false),
        };
        let promote = {
            let mut inner = lock(&self.inner);
            inner.healthy = healthy;
            if member_id.is_some() {
                inner.member_id = member_id;
            }
            if inner.state == State::Running {
                let message = if healthy {
                    "Health check successful"
                } else {
                    "Health check failed: context deadline exceeded"
                };
                inner.say(message.to_owned());
            }
            matches!(&status, Ok(status) if status.learner) && !inner.hold_learner
        };
        if promote
            && let Some(id) = member_id
            && let Ok(url) = cluster.etcd_with_leader(node, Some(id)).await
        {
            // Promotion fails until the learner has caught up. The next check retries.
            let _ = cluster.etcd.promote(&url, id).await;
        }
        node.touch();
        if healthy && status.is_ok_and(|status| !status.learner) {
            node.timings().etcd_recheck
        } else {
            node.timings().etcd_check
        }
    }

    /// Removes this node's member, stops etcd and deletes its data. On failure, returns the
    /// distinct errors of all attempts.
    pub(super) async fn leave(&self, node: &Arc<Node>) -> Result<(), String> {
        let id = self.local_member_id(node).await?;
        let cluster = node.cluster().ok_or("the simulator has stopped")?;
        let timings = node.timings();
        let end = Instant::now() + timings.leave_retry_for;
        let mut met: Vec<String> = Vec::new();
        loop {
            let answer = match cluster.etcd_with_leader(node, None).await {
                Ok(url) => cluster.etcd.remove(&url, id).await,
                Err(error) => Err(error),
            };
            let error = match answer {
                Ok(()) => break,
                Err(error) if error.is_member_not_found() => break,
                Err(error) => error,
            };
            let text = format!("failed to remove member {id}: {error}");
            if !met.contains(&text) {
                met.push(text);
            }
            if error.is_transient() && Instant::now() < end {
                sleep(timings.leave_retry).await;
                continue;
            }
            if error.is_transient() {
                met.push("timeout".to_owned());
            }
            let met = (met.len(), met.join("\n\t"));
            return Err(format!("{} error(s) occurred:\n\t{}", met.0, met.1));
        }
        self.stop(false, State::Finished).await;
        self.wipe();
        node.touch();
        Ok(())
    }

    /// Waits for the local member ID. It requires a healthy etcd, so a removed member times out.
    pub(super) async fn local_member_id(&self, node: &Arc<Node>) -> Result<u64, String> {
        let end = Instant::now() + node.timings().member_id_wait;
        loop {
            if let Some(id) = self.member_id() {
                return Ok(id);
            }
            if Instant::now() >= end {
                return Err(
                    "failed to get local etcd member ID: context deadline exceeded".to_owned(),
                );
            }
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// The `leaveEtcd` step of a graceful reset. It is silently skipped if there is no data, or if
    /// the service is in a state not matched below.
    pub(super) async fn leave_in_reset(&self, node: &Arc<Node>) -> Result<(), String> {
        if !self.has_data() {
            return Ok(());
        }
        let (state, crashes) = {
            let inner = lock(&self.inner);
            // The log may show the cause only shortly after the process exits.
            let ended = inner.events.last().is_some_and(|(_, said)| said == ENDED);
            (inner.state, inner.removed || ended)
        };
        match state {
            State::Running | State::Stopping | State::Failed => self.leave(node).await,
            // A removed member crash-loops: up for one second, down for five. A real reset can hit
            // either phase. The simulator always assumes the harmful one, in which etcd is up.
            State::Waiting | State::Preparing if crashes => self.leave(node).await,
            _ => Ok(()),
        }
    }
}

/// The initial cluster settings for a new process.
#[derive(Debug, Default)]
struct Initial {
    members: Vec<(String, String)>,
    existing: bool,
}
