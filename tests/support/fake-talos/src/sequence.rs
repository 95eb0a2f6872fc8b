//! The boot, reset, reboot and shutdown sequences of a simulated machine.

use std::future::Future;
use std::sync::Arc;

use ichor_talos::proto::common::Code;
use ichor_talos::proto::machine::{self, reset_request::WipeMode, sequence_event::Action};
use ichor_talos::proto::specs::MachineStage;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::encryption::{SYSTEM_VOLUMES, encrypts};
use super::etcd_service::{Start, State};
use super::events::{EventBus, phase, sequence, task};
use super::lock;
use super::node::{AfterWipe, Node, Role, Running, node_id, now_seconds, uuid};

/// Why a sequence ended early.
pub(super) enum End {
    Canceled,
    Failed(String),
}

/// Decides whether the requested sequence runs, preempts the running one, or is locked out.
fn may_start(running: Option<&str>, asked: &str, force: bool) -> Verdict {
    match (running, asked) {
        (None, _) => Verdict::Run,
        (Some("boot"), _)
        | (Some(_), "shutdown")
        | (Some("reset" | "reboot" | "initialize"), "reboot") => Verdict::TakeOver,
        (Some(_), "reboot") if force => Verdict::TakeOver,
        _ => Verdict::Locked,
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Run,
    TakeOver,
    Locked,
}

/// A sequence in progress on a machine.
pub(super) struct Run {
    node: Arc<Node>,
    actor: String,
    cancel: CancellationToken,
}

impl Run {
    /// Runs one phase with one task. Stops if another sequence preempts this one.
    async fn phase(
        &self,
        name: &str,
        step: &str,
        work: impl Future<Output = Result<(), String>>,
    ) -> Result<(), End> {
        if self.cancel.is_cancelled() {
            return Err(End::Canceled);
        }
        self.node.publish(&self.actor, &phase(name, true));
        self.node.publish(&self.actor, &task(step, true));
        let done = async {
            sleep(self.node.timings().phase).await;
            work.await
        };
        let result = tokio::select! {
            result = done => result,
            () = self.cancel.cancelled() => return Err(End::Canceled),
        };
        self.node.publish(&self.actor, &task(step, false));
        self.node.publish(&self.actor, &phase(name, false));
        result.map_err(|why| {
            End::Failed(format!(
                "error running phase {name}: task {step}: failed, {why}"
            ))
        })
    }

    async fn tolerant(
        &self,
        name: &str,
        step: &str,
        work: impl Future<Output = Result<(), String>>,
    ) -> Result<(), End> {
        match self.phase(name, step, work).await {
            Err(End::Failed(_)) => Ok(()),
            other => other,
        }
    }
}

impl Node {
    // --- Power

    /// Boots the machine from its disk.
    pub(super) fn boot(self: &Arc<Self>) {
        let life = CancellationToken::new();
        lock(&self.boot).start();
        self.close_volumes();
        self.update(|inner| {
            inner.powered = true;
            inner.wanted = true;
            inner.boot_id = uuid();
            if inner.disk.node_id.is_none() {
                inner.host_name = None;
            }
            inner.active = None;
            inner.is_written = false;
            inner.boot_time = now_seconds();
            inner.booted = tokio::time::Instant::now();
            inner.stage = MachineStage::Booting;
            inner.ready = false;
            inner.reset_signal = false;
            inner.sequence = None;
            inner.events = EventBus::default();
            inner.life = life.clone();
        });
        lock(&self.static_pods).has_written_files = false;
        self.rewire();
        let node = Arc::clone(self);
        tokio::spawn(async move {
            let begun = async {
                sleep(node.timings().boot).await;
                let _ = node.boot_held.subscribe().wait_for(|held| !held).await;
                node.wake_up().await;
            };
            tokio::select! {
                () = begun => {}
                () = life.cancelled() => {}
            }
        });
    }

    async fn wake_up(self: &Arc<Self>) {
        let ok = self.update(|inner| {
            if inner.disk.broken || !inner.disk.os {
                return false;
            }
            if inner.disk.node_id.is_none() && inner.platform_config {
                inner.disk.node_id = Some(node_id());
                inner.disk.installed = true;
                inner.start = Start::Join;
            }
            if let (None, AfterWipe::At(address)) = (&inner.disk.node_id, inner.after_wipe) {
                inner.address = address;
            }
            true
        });
        if !ok {
            // With nothing to boot, the machine stays powered on but unreachable.
            return;
        }
        if self.is_configured() {
            self.run_configured().await;
        } else {
            self.update(|inner| {
                inner.sequence = Some(Running {
                    name: "initialize",
                    cancel: CancellationToken::new(),
                    done: CancellationToken::new(),
                });
            });
            self.set_stage(MachineStage::Maintenance, true);
            if lock(&self.inner).after_wipe != AfterWipe::Lost {
                self.report(self.open_api().await);
            }
        }
    }

    /// Boots a configured machine. The API starts first; RUNNING follows when services are up.
    async fn run_configured(self: &Arc<Self>) {
        let (done, cancel) = (CancellationToken::new(), CancellationToken::new());
        self.update(|inner| {
            inner.disk.ephemeral = true;
            inner.sequence = Some(Running {
                name: "boot",
                cancel: cancel.clone(),
                done: done.clone(),
            });
        });
        self.set_stage(MachineStage::Booting, false);
        self.publish("", &sequence("boot", Action::Start, None));
        self.report(self.open_api().await);
        self.update(|inner| inner.kubelet = true);
        if self.role == Role::ControlPlane {
            let start = lock(&self.inner).start.clone();
            // The initial start mode applies once. Any later start without data must join.
            if !matches!(start, Start::Await) {
                lock(&self.inner).start = Start::Join;
            }
            self.etcd.start(self, start);
        }
        let up = async {
            loop {
                sleep(self.timings().phase).await;
                if (self.role == Role::Worker || self.etcd.is_healthy())
                    && self.waiting_services().is_empty()
                    && self.opens_system_volumes()
                {
                    return;
                }
            }
        };
        tokio::select! {
            () = up => {
                self.update(|inner| inner.sequence = None);
                self.publish("", &sequence("boot", Action::Stop, None));
                self.set_stage(MachineStage::Running, true);
            }
            () = cancel.cancelled() => {}
        }
        done.cancel();
    }

    /// Configures a machine in maintenance mode. The boot continues without a restart.
    pub(super) fn configure(self: &Arc<Self>, config: Option<String>) {
        let is_installed = lock(&self.inner).disk.installed;
        // After a failed installation, the machine boots its medium again.
        if !is_installed
            && config
                .as_deref()
                .is_some_and(|text| !self.can_install(text))
        {
            return;
        }
        let life = self.update(|inner| {
            inner.host_name = config.as_deref().and_then(super::network::host_name);
            let is_encrypted = |id: &&str| config.as_ref().is_some_and(|text| encrypts(text, id));
            inner.disk.encrypted = SYSTEM_VOLUMES.into_iter().filter(is_encrypted).collect();
            inner.disk.config = config;
            inner.disk.node_id = Some(node_id());
            inner.disk.installed = true;
            inner.start = Start::Join;
            if let AfterWipe::At(_) = inner.after_wipe {
                // The configuration restores the static address.
                inner.address = self.home;
            }
            inner.life.clone()
        });
        // No pod runs in maintenance mode, so none stays ready while its replacement starts.
        self.forget_images();
        self.rewire();
        self.stop_replaced_pods();
        let node = Arc::clone(self);
        tokio::spawn(async move {
            tokio::select! {
                () = node.run_configured() => {}
                () = life.cancelled() => {}
            }
        });
    }

    /// Stops everything on the machine. The caller must hold `power`.
    pub(super) async fn go_down(self: &Arc<Self>, orderly: bool) {
        let life = self.update(|inner| {
            inner.kubelet = false;
            inner.sequence = None;
            inner.life.clone()
        });
        life.cancel();
        self.etcd.stop(orderly, State::Initialized).await;
        self.update(|inner| {
            inner.powered = false;
            inner.ready = false;
            inner.stage = MachineStage::Unknown;
        });
    }

    /// Restarts the machine, unless it was powered off in the meantime.
    pub(super) fn restart(self: &Arc<Self>, orderly: bool) {
        let node = Arc::clone(self);
        // Use a detached task, because going down cancels the sequence that requested the restart.
        tokio::spawn(async move {
            let _power = node.power.lock().await;
            if !lock(&node.inner).wanted {
                return;
            }
            node.go_down(orderly).await;
            node.boot();
        });
    }

    /// The kubelet's graceful node shutdown, which leaves the machine's pods in phase `Failed`.
    fn stop_kubelet_gracefully(&self) {
        self.update(|inner| {
            inner.kubelet = false;
            inner.graceful_shutdowns += 1;
        });
    }

    /// Powers off the machine from within, as a shutdown does.
    fn halt(self: &Arc<Self>) {
        let node = Arc::clone(self);
        tokio::spawn(async move {
            lock(&node.inner).wanted = false;
            let _power = node.power.lock().await;
            node.go_down(true).await;
        });
    }

    fn report(&self, result: ichor_test_host::Result<()>) {
        if let Err(error) = result {
            tracing::error!(node = %self.name, %error, "failed to start the simulated Talos API");
        }
    }

    // --- Sequences

    /// Starts a requested sequence after the call has returned. If another sequence holds the lock,
    /// the only result is an event without the caller's actor ID.
    pub(super) fn start_sequence<F, W>(
        self: &Arc<Self>,
        name: &'static str,
        actor: &str,
        force: bool,
        stage: MachineStage,
        work: W,
    ) where
        W: FnOnce(Run) -> F + Send + 'static,
        F: Future<Output = Result<(), End>> + Send,
    {
        let (node, actor) = (Arc::clone(self), actor.to_owned());
        let life = lock(&self.inner).life.clone();
        let over = life.clone();
        let run = async move {
            let (cancel, done) = (life.child_token(), CancellationToken::new());
            let before = {
                let mut inner = lock(&node.inner);
                let locked = name == "reset" && std::mem::take(&mut inner.lock_next_reset);
                let verdict = may_start(
                    inner.sequence.as_ref().map(|running| running.name),
                    name,
                    force,
                );
                if locked || verdict == Verdict::Locked {
                    let notice = sequence(
                        name,
                        Action::Noop,
                        Some((Code::Locked, "sequence is locked".to_owned())),
                    );
                    inner.events.publish("", &notice);
                    return;
                }
                inner.sequence.replace(Running {
                    name,
                    cancel: cancel.clone(),
                    done: done.clone(),
                })
            };
            if let Some(before) = before {
                before.cancel.cancel();
                // Maintenance mode has no running sequence to wait for.
                if before.name != "initialize"
                    && timeout(node.timings().takeover, before.done.cancelled())
                        .await
                        .is_err()
                {
                    return;
                }
            }
            node.set_stage(stage, false);
            node.publish(&actor, &sequence(name, Action::Start, None));
            let run = Run {
                node: Arc::clone(&node),
                actor: actor.clone(),
                cancel,
            };
            let result = work(run).await;
            done.cancel();
            match result {
                Ok(()) => {}
                Err(End::Canceled) => {
                    node.publish(&actor, &sequence(name, Action::Stop, None));
                    node.publish(
                        &actor,
                        &sequence(
                            name,
                            Action::Noop,
                            Some((Code::Canceled, "context canceled".to_owned())),
                        ),
                    );
                }
                Err(End::Failed(why)) => node.fatal(name, &actor, why).await,
            }
        };
        tokio::spawn(async move {
            tokio::select! {
                () = run => {}
                () = over.cancelled() => {}
            }
        });
    }

    /// Handles a failed sequence: Talos reboots the machine in its current state.
    async fn fatal(self: &Arc<Self>, name: &str, actor: &str, why: String) {
        self.publish(actor, &sequence(name, Action::Stop, None));
        self.publish(
            actor,
            &sequence(name, Action::Noop, Some((Code::Fatal, why))),
        );
        self.set_stage(MachineStage::Rebooting, false);
        sleep(self.timings().fatal_reboot).await;
        self.restart(true);
    }

    pub(super) async fn reset(run: Run, request: machine::ResetRequest) -> Result<(), End> {
        let node = Arc::clone(&run.node);
        let nothing = || async { Ok(()) };
        if request.graceful {
            run.tolerant("drain", "cordonAndDrainNode", nothing())
                .await?;
            run.tolerant("cleanup", "removeAllPods", nothing()).await?;
        } else {
            run.tolerant("cleanup", "stopAllPods", nothing()).await?;
        }
        run.tolerant("dbus", "stopDBus", nothing()).await?;
        if request.graceful && node.role == Role::ControlPlane {
            run.phase("leave", "leaveEtcd", node.etcd.leave_in_reset(&node))
                .await?;
        }
        run.phase("preReset", "sendResetSignal", async {
            if std::mem::replace(&mut lock(&node.inner).reset_signal, true) {
                return Err("resource already exists".to_owned());
            }
            Ok(())
        })
        .await?;
        run.tolerant("stopServices", "stopServicesForUpgrade", async {
            node.update(|inner| inner.kubelet = false);
            node.etcd.stop(true, State::Finished).await;
            Ok(())
        })
        .await?;
        run.tolerant("volumeFinalize", "teardownLifecycle", nothing())
            .await?;
        // The API stops during the next task, and unsent events are lost. On a real machine, that
        // includes the task's start event in about half of all resets. Streams close cleanly.
        node.update(|inner| inner.events = EventBus::default());
        run.tolerant("stopEverything", "stopAllServices", async {
            node.close_api();
            Ok(())
        })
        .await?;
        if node.disk_is_broken() {
            return Err(End::Failed(
                "error running phase reset: input/output error".to_owned(),
            ));
        }
        node.wipe(&request);
        sleep(node.timings().phase).await;
        if request.reboot {
            node.restart(true);
        } else {
            node.halt();
        }
        Ok(())
    }

    /// Wipes the parts of the disk that the reset request selects.
    fn wipe(&self, request: &machine::ResetRequest) {
        if request.mode() == WipeMode::UserDisks {
            return;
        }
        let named = &request.system_partitions_to_wipe;
        let wiped = |label: &str| {
            named
                .iter()
                .any(|partition| partition.wipe && partition.label == label)
        };
        let (whole, dedicated) = (named.is_empty(), self.has_etcd_partition());
        self.update(|inner| {
            if whole {
                inner.disk.os = false;
                inner.disk.partitions.clear();
            }
            if whole || wiped("STATE") {
                inner.disk.node_id = None;
                inner.disk.config = None;
            }
            if whole || wiped("EPHEMERAL") {
                inner.disk.ephemeral = false;
                inner.disk.files.clear();
                let _ = std::fs::remove_dir_all(self.var());
            }
            inner.start = Start::Join;
        });
        if !lock(&self.inner).disk.ephemeral {
            lock(&self.static_pods).files.clear();
        }
        if whole || (dedicated && wiped("ETCD")) || (!dedicated && wiped("EPHEMERAL")) {
            self.etcd.wipe();
        }
    }

    pub(super) async fn reboot(run: Run, power_cycle: bool) -> Result<(), End> {
        let node = Arc::clone(&run.node);
        run.tolerant("cleanup", "stopAllPods", async { Ok(()) })
            .await?;
        run.tolerant("stopEverything", "stopAllServices", async {
            node.stop_kubelet_gracefully();
            node.etcd.stop(true, State::Finished).await;
            Ok(())
        })
        .await?;
        node.publish(
            &run.actor,
            &sequence(
                "reboot",
                Action::Noop,
                Some((
                    Code::Fatal,
                    format!(
                        "unix.Reboot({})",
                        if power_cycle { "1234567" } else { "45584344" }
                    ),
                )),
            ),
        );
        node.restart(true);
        Ok(())
    }

    pub(super) async fn shutdown(run: Run) -> Result<(), End> {
        let node = Arc::clone(&run.node);
        run.tolerant("cleanup", "stopAllPods", async { Ok(()) })
            .await?;
        run.tolerant("stopEverything", "stopAllServices", async {
            node.stop_kubelet_gracefully();
            node.etcd.stop(true, State::Finished).await;
            Ok(())
        })
        .await?;
        node.halt();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reset_is_locked_out_by_every_sequence_except_boot() {
        assert_eq!(may_start(None, "reset", false), Verdict::Run);
        assert_eq!(may_start(Some("boot"), "reset", false), Verdict::TakeOver);
        for running in ["reset", "reboot", "initialize", "shutdown", "upgrade"] {
            assert_eq!(
                may_start(Some(running), "reset", false),
                Verdict::Locked,
                "{running}"
            );
            assert_eq!(
                may_start(Some(running), "shutdown", false),
                Verdict::TakeOver,
                "{running}"
            );
        }
        assert_eq!(may_start(Some("reset"), "reboot", false), Verdict::TakeOver);
        assert_eq!(
            may_start(Some("shutdown"), "reboot", false),
            Verdict::Locked
        );
        assert_eq!(
            may_start(Some("shutdown"), "reboot", true),
            Verdict::TakeOver
        );
    }
}
