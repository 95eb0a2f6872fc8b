//! Checks liveness: the cluster converges automatically, or by the commands that `why` prints.

use std::time::Duration;

use serde_json::Value;

use super::{Invariant, Topology, World};
use crate::api::{items, text};
use crate::clock;

/// How long the person watches a cluster without progress before acting on `why`.
const PATIENCE: Duration = Duration::from_mins(7);
/// After this time without progress, work is stuck. The agent's longest wait is an hour.
const STUCK: Duration = Duration::from_mins(75);
/// States that a user has chosen. `why` prints their command, but they need no attention.
const CHOSEN: [&str; 3] = ["RebootPending", "RolloutPaused", "RolloutHeld"];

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

    /// Waits until all work is done, and follows the advice of `why` whenever the work stops.
    pub async fn converge(&self) -> Vec<Intervention> {
        let mut done: Vec<Intervention> = Vec::new();
        self.monitor().progressed_at = clock::elapsed();
        let (began, mut asked_at) = (clock::elapsed(), Duration::ZERO);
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
                    _ => Invariant::AdviceResolves,
                };
                self.violate(invariant, work);
            } else if idle > PATIENCE && now > asked_at + Duration::from_mins(2) {
                asked_at = now;
                if let Some(step) = self.advice(&done).await {
                    self.follow(&step).await;
                    done.push(step);
                }
            }
        }
        done
    }

    /// Checks the commands that were needed after a fault that ends by itself.
    pub fn check_transient(&self, commands: &[Intervention]) {
        // A boot of every control plane looks like a restore, after which pending work needs consent.
        let is_consent =
            |step: &Intervention| step.reason == "Restored" && self.topology == Topology::Single;
        if let Some(step) = commands.iter().find(|step| !is_consent(step)) {
            self.violate(Invariant::TransientNeedsNoCommand, &step.reason);
        }
    }

    /// The first command that has not been tried twice. A command that only reads is skipped.
    async fn advice(&self, done: &[Intervention]) -> Option<Intervention> {
        let (_, mut found) = self.why().await;
        found.retain(|item| {
            item["needsAttention"] == true || CHOSEN.contains(&text(&item["reason"]))
        });
        found.sort_by_key(|item| item["needsAttention"] != true);
        let mut offered = found.iter().flat_map(|item| {
            let advice = &item["advice"];
            items(&advice["steps"])
                .iter()
                .chain([advice])
                .filter_map(|step| {
                    let (reason, command) = (
                        text(&item["reason"]).to_owned(),
                        step["command"].as_str()?.to_owned(),
                    );
                    Some(Intervention { reason, command })
                })
        });
        offered.find(|step| {
            // etcd is never restored here, so the review ends with consent to all held work.
            let cancels = step.reason == "Restored" && !step.command.contains(" resume ");
            !only_reads(&step.command)
                && !cancels
                && done.iter().filter(|d| d.command == step.command).count() < 2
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
            if self.run_command(command).await.code != 0 {
                self.violate(Invariant::AdviceIsAccepted, &step.reason);
            }
        }
        self.monitor().progressed_at = clock::elapsed();
    }
}

fn only_reads(command: &str) -> bool {
    let verbs = [
        " get ",
        " describe ",
        " logs ",
        " plan ",
        " why",
        " doctor",
        " history",
        " status",
        " diff",
    ];
    verbs.iter().any(|verb| command.contains(verb))
}
