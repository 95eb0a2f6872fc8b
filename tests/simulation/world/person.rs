//! Checks liveness: the cluster converges automatically, or by the commands that `why` prints.
//!
//! The person does nothing until an alert fires, and then runs the first command of `why` with the
//! roles that the manual names.

use std::time::Duration;

use serde_json::Value;

use super::{Invariant, World};
use crate::api::{User, items, text};
use crate::clock;

/// How long the person waits for the effect of a command. A machine counts as dead after five minutes.
const PATIENCE: Duration = Duration::from_mins(7);
/// After this time without progress, work is stuck. The agent's longest wait is an hour, and the
/// alert follows.
const STUCK: Duration = Duration::from_mins(80);

/// A command that `why` printed, and the reason that it printed it for.
#[derive(Clone, Debug)]
pub struct Intervention {
    pub reason: String,
    pub command: String,
}

impl World {
    /// The exit code and the items of `kubectl ichor why`.
    pub async fn why(&self) -> (u8, Vec<Value>) {
        let output = self.run_quietly("kubectl ichor why -o json").await;
        let report: Value = serde_json::from_str(&output.stdout).unwrap_or_default();
        (output.code, items(&report["items"]).to_vec())
    }

    /// The user has chosen the state `reason`, such as a pause, and intends to end it. No alert
    /// reminds of such a state.
    pub fn intend_to_end(&self, reason: &'static str) {
        self.monitor().intentions.push(reason);
    }

    /// Waits until all work is done, and follows the advice of `why` while an alert fires.
    pub async fn converge(&self) -> Vec<Intervention> {
        let mut done: Vec<Intervention> = Vec::new();
        self.monitor().progressed_at = clock::elapsed();
        // The caller may have just fixed the cause of a firing alert.
        let (began, mut asks_at) = (clock::elapsed(), clock::elapsed() + Duration::from_mins(2));
        while self.violations().is_empty() {
            clock::seconds(5).await;
            let (now, unfinished) = (clock::elapsed(), self.unfinished());
            let idle = now.saturating_sub(self.monitor().progressed_at);
            let Some(work) = unfinished.clone().or_else(|| self.stale_status()) else {
                break;
            };
            if idle > STUCK || now > began + STUCK * 8 || done.len() > 8 {
                let code = self.run_command("kubectl ichor why").await.code;
                let invariant = match (code, unfinished) {
                    (_, None) => Invariant::StatusIsCurrent,
                    (0, _) => Invariant::WhyReportsStuckWork,
                    _ if self.is_alert_firing() => Invariant::AdviceResolves,
                    _ => Invariant::StuckWorkAlerts,
                };
                self.violate(invariant, work);
            } else if now >= asks_at {
                asks_at = now + Duration::from_mins(1);
                let Some(step) = self.advice(idle).await else {
                    continue;
                };
                if done.last().is_some_and(|last| last.command == step.command) && idle >= PATIENCE
                {
                    self.violate(Invariant::AdviceResolves, &step.reason);
                }
                self.check_blocked_plans().await;
                self.check_states().await;
                self.check_other_views().await;
                self.follow(&step).await;
                done.push(step);
                asks_at = clock::elapsed() + PATIENCE;
            }
        }
        done
    }

    /// Checks that a person who reads `status` or `upgrade -w` would begin with a safe command of `why`.
    async fn check_other_views(&self) {
        let (_, found) = self.why().await;
        let first = found.iter().filter_map(|item| {
            items(&item["advice"]["steps"])
                .iter()
                .chain([&item["advice"]])
                .find_map(|step| step["command"].as_str())
        });
        let first: Vec<_> = first.collect();
        for view in ["kubectl ichor status", "kubectl ichor upgrade -w"] {
            let output = self
                .run_for(view, Some(Duration::from_millis(1500)))
                .await
                .stdout;
            let mut commands = output.lines().filter_map(|line| line.strip_prefix("  "));
            if let Some(command) =
                commands.find(|line| line.starts_with("kubectl ") || line.starts_with("talosctl "))
                && !(first.contains(&command)
                    || command.starts_with("kubectl ichor why")
                    || command == "kubectl ichor doctor")
            {
                self.note(format_args!("$ {view}\n{output}"));
                self.violate(
                    Invariant::AdviceResolves,
                    format!("{view} disagrees with why: {command}"),
                );
            }
        }
    }

    /// Checks the commands that were needed after a fault that ends by itself.
    pub fn check_transient(&self, commands: &[Intervention]) {
        if let Some(step) = commands.first() {
            self.violate(Invariant::TransientNeedsNoCommand, &step.reason);
        }
    }

    /// The first command for the alert, or for a state that the user intends to end.
    async fn advice(&self, idle: Duration) -> Option<Intervention> {
        let (is_firing, intentions) = (self.is_alert_firing(), self.monitor().intentions.clone());
        if !is_firing && (intentions.is_empty() || idle < PATIENCE) {
            return None;
        }
        let output = self
            .run_quietly(&as_responder("kubectl ichor why -o json"))
            .await;
        let report: Value = serde_json::from_str(&output.stdout).ok()?;
        let mut found = items(&report["items"]).iter().filter(|item| {
            if is_firing {
                item["needsAttention"] == true
            } else {
                intentions.contains(&text(&item["reason"]))
            }
        });
        found.find_map(|item| {
            let mut steps = choices(&item["advice"]);
            Some(Intervention {
                reason: text(&item["reason"]).to_owned(),
                command: steps
                    .find_map(|step| step["command"].as_str())
                    .filter(|command| !is_watch(command))?
                    .to_owned(),
            })
        })
    }

    pub(super) async fn follow(&self, step: &Intervention) {
        self.run_command("kubectl ichor why").await;
        let words: Vec<&str> = step.command.split(' ').collect();
        let target = words
            .windows(2)
            .find(|pair| ["--skip", "remove", "replace"].contains(&pair[0]));
        if let Some(machine) = target.and_then(|pair| self.sim.node(pair[1]).ok())
            && self.is_healthy(machine)
            && !self
                .object(crate::api::resources::MACHINE, &machine.name)
                .is_some_and(|m| m.is_deleted())
            && !(self.sim.etcd_view().unwrap().voters.len() > 3 && step.reason.starts_with("Even"))
        {
            self.violate(Invariant::AdviceSparesHealthyMachines, &step.command);
        }
        for command in step.command.split(" && ") {
            if self.run_command(&as_responder(command)).await.code != 0 {
                self.violate(Invariant::AdviceIsAccepted, &step.reason);
            }
        }
        self.monitor().progressed_at = clock::elapsed();
    }
}

fn as_responder(command: &str) -> String {
    format!("{command} --context {}", User::Responder.name())
}

/// The steps of some advice, without those that only confirm the fault. Nobody has fixed the machine,
/// so the skip replaces a resume that depends on that.
pub fn choices(advice: &Value) -> impl Iterator<Item = &Value> {
    let skip = items(&advice["alternatives"])
        .last()
        .filter(|_| text(&advice["text"]).starts_with("If you have fixed the machine"));
    let steps = items(&advice["steps"]).iter();
    steps
        .filter(|step| !ichor_test_host::advice::is_inspection(text(&step["command"])))
        .chain([skip.unwrap_or(advice)])
}

/// Such a command changes nothing and never ends, so following it means to keep waiting.
fn is_watch(command: &str) -> bool {
    command.starts_with("kubectl ichor status ") && command.ends_with(" -w")
}
