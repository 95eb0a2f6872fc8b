//! Checks that the agent leaves something unchanged although it reconciles.

use std::path::Path;
use std::time::{Duration, Instant};

use ichor_bed::bed::objects::CLUSTER;
use kube::ResourceExt;
use kube::api::ListParams;

use super::TestEnv;

/// Identifies the debug message that the agent logs after each successful reconcile.
const RECONCILED: &str = r#""message":"reconciled""#;

/// Reconciles can follow each other immediately; this also covers the agent's retry timers.
const AT_LEAST: Duration = Duration::from_secs(2);

impl TestEnv {
    /// Asserts `holds` until the agent has run a complete reconcile of the cluster and of every
    /// machine that is being removed. Fails if the agent does not reconcile them.
    pub async fn stays(&self, what: &str, holds: impl AsyncFn() -> Result<(), String>) {
        let machines = self.machines().list(&ListParams::default()).await.unwrap();
        let removing = machines.iter().filter(|m| m.is_being_deleted());
        let mut names: Vec<String> = removing.map(ResourceExt::name_any).collect();
        names.push(CLUSTER.to_owned());
        let (before, started) = (self.reconciles(&names).await, Instant::now());
        self.wait(&format!("reconciles of {names:?}"), async || {
            tokio::time::sleep(Duration::from_millis(200)).await;
            let now = self.reconciles(&names).await;
            if let Err(error) = holds().await {
                panic!("{what}: {error}\n{}", self.picture().await);
            }
            // The first reconcile may have started before this call.
            let complete = before
                .iter()
                .zip(&now)
                .all(|(before, now)| *now >= before + 2);
            (complete && started.elapsed() >= AT_LEAST)
                .then_some(())
                .ok_or_else(|| format!("the counts went from {before:?} to {now:?}"))
        })
        .await;
    }

    /// Counts the finished reconciles of each object.
    async fn reconciles(&self, names: &[String]) -> Vec<usize> {
        let mut logs = String::new();
        for agent in self.bed.agents().unwrap().status().await {
            logs += &read(&self.bed.state().join(format!("logs/{}.log", agent.pod)));
        }
        let count = |name| {
            logs.matches(&format!(r#"{RECONCILED},"name":"{name}""#))
                .count()
        };
        names.iter().map(count).collect()
    }
}

/// Returns the last lines of an agent's log, without the reconcile messages.
pub(super) fn log_tail(path: &Path, count: usize) -> String {
    let log = read(path);
    let lines: Vec<_> = log.lines().filter(|l| !l.contains(RECONCILED)).collect();
    lines[lines.len().saturating_sub(count)..].join("\n")
}

fn read(path: &Path) -> String {
    String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned()
}
