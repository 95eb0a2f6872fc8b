//! Checks liveness: the cluster converges automatically, or by the commands that `why` prints.

use std::time::Duration;

use serde_json::Value;

use super::World;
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
                self.violate(match (code, unfinished) {
                    (_, None) => work,
                    (0, _) => format!("why exits with 0 while work is stuck: {work}"),
                    _ => format!("the advice of why does not resolve that {work}"),
                });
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

    async fn follow(&self, step: &Intervention) {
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
            self.violate("why advises skipping or removing a healthy machine");
        }
        for command in step.command.split(" && ") {
            if self.run_command(command).await.code != 0 {
                self.violate(format!(
                    "the command that why prints for {} is refused",
                    step.reason
                ));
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
