//! Checks that `why`, `why OBJECT`, `status`, `history` and the metrics agree on the verdict, and on
//! the state, the cause and the finished machines of each change.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;

use super::{Invariant, World};
use crate::api::resources::{CLUSTER, MACHINE, OPERATION, PATCH};
use crate::api::{items, text};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

/// What the commands printed about the same objects.
#[derive(Default)]
pub(super) struct Views {
    pub why: Vec<Value>,
    pub why_code: u8,
    pub status: String,
    /// Whether the leader sets `ichor_needs_action`, if there is a leader.
    pub metric: Option<bool>,
    /// By the argument that names the change.
    pub changes: BTreeMap<String, ChangeViews>,
}

#[derive(Default)]
pub(super) struct ChangeViews {
    /// The states of its rows in `history`.
    states: Vec<String>,
    /// The reasons of those rows that need action.
    causes: Vec<String>,
    /// The finished machines of an operation, as `status` prints them.
    tally: String,
    /// The items of `why OBJECT`.
    why: Vec<Value>,
}

/// Whether an item of `why` has the state "Needs action". `why tcp/NAME` also exits with 4 for a
/// patch that awaits a reboot.
fn needs_action(item: &Value) -> bool {
    match text(&item["reason"]) {
        "RebootPending" => item["state"] == "NeedsAction",
        _ => item["needsAttention"] == true,
    }
}

fn is_loss(item: &Value) -> bool {
    item["reason"] == "NotRecovered" && item["kind"] != "TalosOperation"
}

impl World {
    /// Compares the views, unless the objects change meanwhile.
    pub async fn check_states(&self) {
        let before = self.revision();
        if let Some(views) = self.views().await
            && before == self.revision()
        {
            self.compare(&views);
        }
    }

    /// Runs `work`, during which nothing may need action.
    pub async fn undisturbed(&self, work: impl Future<Output = ()>) {
        let sample = async {
            let mut seen = self.revision();
            loop {
                while seen == self.revision() {
                    tokio::time::sleep(SAMPLE_INTERVAL).await;
                }
                seen = self.revision();
                self.check_no_alarm().await;
                self.check_states().await;
            }
        };
        tokio::select! { () = Box::pin(work) => {} () = Box::pin(sample) => {} }
    }

    pub(super) async fn check_no_alarm(&self) {
        for item in self
            .why()
            .await
            .1
            .iter()
            .filter(|item| needs_action(item) || is_loss(item))
        {
            let [name, reason, message] = ["name", "reason", "message"].map(|key| text(&item[key]));
            self.violate(
                Invariant::NoFalseAlarm,
                format!("{name}: {reason}: {message}"),
            );
        }
    }

    fn revision(&self) -> impl PartialEq + use<> {
        [CLUSTER, MACHINE, OPERATION, PATCH].map(|kind| self.api.last_write(kind))
    }

    async fn document(&self, arguments: &str) -> Option<Value> {
        let line = format!("kubectl ichor {arguments} -o json");
        serde_json::from_str(&self.run_quietly(&line).await.stdout).ok()
    }

    /// `None` while the API is down.
    async fn views(&self) -> Option<Views> {
        let mut changes = BTreeMap::<_, ChangeViews>::new();
        for row in items(&self.document("history").await?) {
            let (name, is_done) = (text(&row["change"]["name"]), row["state"] == "Done");
            let (resource, prefix) = match text(&row["change"]["kind"]) {
                "TalosConfigPatch" => (PATCH, "tcp"),
                "TalosOperation" if !is_done => (OPERATION, "top"),
                "TalosMachine" if !is_done => (MACHINE, "tm"),
                _ => continue,
            };
            if self.object(resource, name).is_some() {
                let change = changes.entry(format!("{prefix}/{name}")).or_default();
                change.states.push(text(&row["state"]).to_owned());
                if row["state"] == "NeedsAction" {
                    change.causes.push(text(&row["cause"]["reason"]).to_owned());
                }
                change.tally = format!(
                    "{} of {} machine",
                    row["change"]["done"], row["change"]["total"]
                );
            }
        }
        for (object, change) in &mut changes {
            change.why = items(&self.document(&format!("why {object}")).await?["items"]).to_vec();
            // The command also lists the cluster's holds, and a machine's other changes.
            change.why.retain(|item| match text(&item["kind"]) {
                "TalosCluster" => false,
                "TalosOperation" => object.starts_with("top/"),
                _ => true,
            });
        }
        let status = self.run_quietly("kubectl ichor status -o wide").await;
        let ((why_code, why), scrape) = (self.why().await, self.agents.scrape());
        let has_leader = scrape.contains("\nichor_cluster_healthy{");
        Some(Views {
            why,
            why_code: Some(why_code).filter(|code| [0, 4].contains(code))?,
            metric: has_leader.then(|| scrape.contains("\nichor_needs_action{")),
            status: (status.code == 0).then_some(status.stdout)?,
            changes,
        })
    }

    pub(super) fn compare(&self, views: &Views) {
        let require = |agrees: bool, detail: &str| {
            if !agrees {
                self.note(&views.status);
                self.violate(Invariant::ViewsAgree, detail);
            }
        };
        let shows = |label: &str| views.status.contains(label);
        let in_why = views.why.iter().any(needs_action);
        let in_status = shows("\nNeeds action:") || shows("NO CONTACT WITH THE AGENT");
        require(in_why == in_status, "why and status");
        let verdict = views.status.lines().next().unwrap_or_default();
        let is_alarm =
            [": needs action", ": NO ", ": UNREACHABLE"].map(|word| verdict.contains(word));
        require(is_alarm.contains(&true) == in_why, "the verdict of status");
        require((views.why_code == 4) == in_why, "the exit code of why");
        let is_current = !shows("NO CONTACT WITH THE AGENT");
        let metric = views.metric.filter(|_| is_current);
        require(
            metric.is_none_or(|is_set| is_set == in_why),
            "why and the metric",
        );
        for bar in views
            .status
            .lines()
            .filter(|line| line.starts_with("Progress:"))
        {
            let mut operations = views
                .changes
                .iter()
                .filter(|(name, _)| name.starts_with("top/"));
            require(
                operations.any(|(_, change)| bar.contains(&format!(" {}", change.tally))),
                "the machines in status and history",
            );
        }
        let losses = views
            .why
            .iter()
            .filter(|item| is_loss(item) && needs_action(item));
        let advice: String = losses.map(|item| item["advice"].to_string()).collect();
        let blamed: Vec<_> = advice
            .split("last change of TalosConfigPatch ")
            .skip(1)
            .filter_map(|rest| rest.split_once(" is the cause"))
            .flat_map(|(names, _)| names.split(" or "))
            .map(|name| format!("tcp/{name}"))
            .collect();
        for (object, change) in &views.changes {
            let has = |state: &str| change.states.iter().any(|listed| listed == state);
            let (in_history, in_detail) = (has("NeedsAction"), change.why.iter().any(needs_action));
            let states = &change.states;
            require(
                in_history == in_detail,
                &format!("why {object} and history {states:?}"),
            );
            for cause in &change.causes {
                // A patch sums up the reasons of its machines.
                let mut items = views.why.iter().chain(&change.why);
                require(
                    items.any(|item| item["reason"] == **cause),
                    &format!("the cause {cause} of {object} in history"),
                );
            }
            require(in_why || !in_history, &format!("why and history {object}"));
            require(
                in_detail || !blamed.contains(object),
                &format!("why and why {object}"),
            );
            require(
                in_status || shows("\nPaused:") || !has("Paused"),
                &format!("status and history {object}"),
            );
        }
    }
}
