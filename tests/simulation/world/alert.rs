//! Evaluates the shipped alert `IchorNeedsAction` on the agents' metrics, as Prometheus would.

use std::sync::LazyLock;
use std::time::Duration;

use jiff::SignedDuration;

use super::World;
use crate::api::{items, shipped, text};
use crate::clock;

const SCRAPE_INTERVAL: Duration = Duration::from_mins(1);
/// How long the previous leader's findings count during an election.
const LOOK_BACK: Duration = Duration::from_mins(5);

/// The rule's `for`.
static PENDING: LazyLock<Duration> = LazyLock::new(|| {
    let file = shipped("monitoring/rules.yaml");
    let mut rules = items(&file[0]["spec"]["groups"][0]["rules"]).iter();
    let rule = rules
        .find(|rule| rule["alert"] == "IchorNeedsAction")
        .unwrap();
    text(&rule["for"])
        .parse::<SignedDuration>()
        .unwrap()
        .unsigned_abs()
});

#[derive(Default)]
pub struct Alert {
    scraped_at: Duration,
    /// The first and the last scrape of an unbroken series.
    active: Option<(Duration, Duration)>,
    has_fired: bool,
}

impl World {
    pub(super) fn evaluate_alert(&self) {
        let now = clock::elapsed();
        if now < self.monitor().alert.scraped_at + SCRAPE_INTERVAL {
            return;
        }
        let scrape = self.agents.scrape();
        let alert = &mut self.monitor().alert;
        alert.scraped_at = now;
        alert.active = if scrape.contains("\nichor_needs_action{") {
            Some((alert.active.map_or(now, |(first, _)| first), now))
        } else {
            let has_leader = scrape.contains("\nichor_cluster_healthy{");
            alert
                .active
                .filter(|(_, last)| !has_leader && now < *last + LOOK_BACK)
        };
        alert.has_fired |= alert
            .active
            .is_some_and(|(first, last)| last >= first + *PENDING);
    }

    /// Whether the alert has fired since the last call.
    pub fn take_alert(&self) -> bool {
        std::mem::take(&mut self.monitor().alert.has_fired)
    }

    pub fn is_alert_firing(&self) -> bool {
        self.monitor()
            .alert
            .active
            .is_some_and(|(first, last)| last >= first + *PENDING)
    }
}
