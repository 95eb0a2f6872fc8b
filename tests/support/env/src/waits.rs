//! Waits for the conditions that the agent reports.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use ichor_api::common::{Condition, find_condition};
use ichor_api::conditions::{READY, REMOVAL};
use ichor_api::{ConditionStatus, TalosCluster, TalosClusterStatus, TalosMachine, names};
use ichor_bed::bed::objects::CLUSTER;
use ichor_bed::wait::until;
use jiff::{SignedDuration, Timestamp};
use kube::ResourceExt as _;

use super::TestEnv;

/// The maximum duration of a cluster probe, in whole seconds like API server timestamps.
const LOOK: SignedDuration = SignedDuration::from_secs(2);

impl TestEnv {
    /// Calls `look` until it returns a value.
    ///
    /// # Panics
    ///
    /// Panics with a summary of the cluster state if the environment's timeout expires.
    pub async fn wait<T, F>(&self, what: &str, look: impl FnMut() -> F) -> T
    where
        F: Future<Output = Result<T, String>>,
    {
        match until(self.patience, what, look).await {
            Ok(value) => value,
            Err(error) => panic!("{error}\n{}", self.picture().await),
        }
    }

    /// Waits until `holds` accepts the machine. An `Err` describes the mismatch.
    pub async fn until_machine<T>(
        &self,
        name: &str,
        what: &str,
        holds: impl Fn(&TalosMachine) -> Result<T, String>,
    ) -> T {
        let what = format!("{name} to {what}");
        self.history.machines.until(self, name, &what, holds).await
    }

    /// Waits until the removal of `name` is blocked with `reason`, and returns the message.
    pub async fn stands(&self, name: &str, reason: &str) -> String {
        self.until_condition(name, REMOVAL, ConditionStatus::False, reason)
            .await
    }

    /// Like `stands`, but the message must also contain `part`. Use this when a transient state,
    /// such as an etcd election, can produce the same reason first.
    pub async fn stands_saying(&self, name: &str, reason: &str, part: &str) -> String {
        self.until_machine(name, &format!("stand still for {reason}: {part}"), |m| {
            let removal = m.condition(REMOVAL).ok_or("no condition")?;
            let stands =
                removal.status == ConditionStatus::False && removal.reason.as_str() == reason;
            if stands && removal.message.contains(part) {
                Ok(removal.message.clone())
            } else {
                Err(format!("{}: {}", removal.reason, removal.message))
            }
        })
        .await
    }

    /// Waits until a machine condition has this status and reason, and returns its message.
    pub async fn until_condition(
        &self,
        name: &str,
        type_: &str,
        status: ConditionStatus,
        reason: &str,
    ) -> String {
        let what = format!("be {type_}={}/{reason}", status.as_str());
        self.until_machine(name, &what, |machine| {
            match_condition(machine.condition(type_), status, reason)
        })
        .await
    }

    /// Waits until a cluster condition has this status and reason, and returns its message.
    pub async fn until_cluster(
        &self,
        type_: &str,
        status: ConditionStatus,
        reason: &str,
    ) -> String {
        let what = format!("the cluster to be {type_}={}/{reason}", status.as_str());
        let check = |cluster: &TalosCluster| {
            let conditions = cluster.status.as_ref().map_or(&[][..], |s| &s.conditions);
            match_condition(find_condition(conditions, type_), status, reason)
        };
        self.history
            .clusters
            .until(self, CLUSTER, &what, check)
            .await
    }

    /// Waits until the TalosMachine is gone.
    pub async fn gone(&self, name: &str) {
        let api = self.machines();
        self.wait(
            &format!("TalosMachine {name} to be gone"),
            async || match api.get_opt(name).await {
                Ok(None) => Ok(()),
                Ok(Some(machine)) => Err(said(&machine)),
                Err(error) => Err(error.to_string()),
            },
        )
        .await;
    }

    /// Waits for a cluster status from an etcd probe that began after `time`.
    pub async fn observed_after(&self, time: Timestamp) -> TalosClusterStatus {
        let later = time + self::LOOK;
        self.wait("the agent to look at the cluster", async || {
            let status = self.cluster().await.status.unwrap_or_default();
            let at = status.etcd.as_ref().and_then(|e| e.observed_at.clone());
            if at.is_some_and(|at| at.0 > later) {
                Ok(status)
            } else {
                Err("not yet".to_owned())
            }
        })
        .await
    }

    /// Waits until a canceled removal has replaced `old` with an equivalent new object.
    pub async fn created_again(&self, old: &TalosMachine) {
        let new = self
            .until_machine(&old.name_any(), "be created again", |m| {
                if m.metadata.uid == old.metadata.uid || m.identity().node_id.is_none() {
                    Err("not yet".to_owned())
                } else {
                    Ok(m.clone())
                }
            })
            .await;
        assert!(new.has_finalizer());
        assert_eq!((new.identity(), &new.spec), (old.identity(), &old.spec));
        for annotation in [names::ALLOW_DELETE, names::CANCEL_REMOVAL] {
            assert_eq!(new.annotation(annotation), None);
        }
    }

    /// Like `created_again`, and also waits until the machine is Ready.
    pub async fn managed_again(&self, old: &TalosMachine) {
        self.created_again(old).await;
        self.until_condition(&old.name_any(), READY, ConditionStatus::True, "Healthy")
            .await;
    }

    /// Waits until the machine reaches a Talos stage.
    pub async fn until_stage(&self, name: &str, stage: ichor_talos::Stage) {
        let node = self.machine_of(name);
        self.wait(&format!("{name} to be at stage {stage}"), async || {
            let now = node.now().stage;
            if now == stage {
                Ok(())
            } else {
                Err(format!("it is at {now}"))
            }
        })
        .await;
    }

    /// Waits until etcd's started voters are exactly these.
    pub async fn until_voters(&self, names: &[&str]) {
        let mut wanted: Vec<&str> = names.to_vec();
        wanted.sort_unstable();
        self.wait(&format!("the voters to be {wanted:?}"), async || {
            let members = self.bed.etcd_members().await.map_err(|e| e.to_string())?;
            let mut found: Vec<&str> = members
                .iter()
                .filter(|m| m.started && !m.learner)
                .map(|m| m.name.as_str())
                .collect();
            found.sort_unstable();
            if found == wanted && members.len() == found.len() {
                Ok(())
            } else {
                Err(format!("{members:?}"))
            }
        })
        .await;
    }

    /// Waits until nobody holds the cluster lock.
    pub async fn until_unlocked(&self) {
        self.wait("the lock to be released", async || {
            match self.lock_holder().await {
                None => Ok(()),
                Some(holder) => Err(format!("held by {holder}")),
            }
        })
        .await;
    }

    /// Waits until the Node's cordon state is `wanted`.
    pub async fn until_cordoned(&self, name: &str, wanted: bool) {
        let api = self.nodes();
        let what = format!(
            "Node {name} to be {}",
            if wanted { "cordoned" } else { "uncordoned" }
        );
        self.wait(&what, async || {
            let node = api.get(name).await.map_err(|e| e.to_string())?;
            let is = node.spec.and_then(|s| s.unschedulable).unwrap_or_default();
            if is == wanted {
                Ok(())
            } else {
                Err(format!("unschedulable: {is}"))
            }
        })
        .await;
    }

    /// A summary of the cluster state, for a failure message.
    pub async fn picture(&self) -> String {
        let mut text = String::new();
        for machine in self
            .machines()
            .list(&kube::api::ListParams::default())
            .await
            .unwrap()
        {
            let _ = writeln!(text, "{}: {}", machine.name_any(), said(&machine));
        }
        let cluster = self
            .clusters()
            .list(&kube::api::ListParams::default())
            .await
            .unwrap();
        for cluster in cluster {
            let _ = writeln!(text, "cluster: {:?}", cluster.status);
        }
        let operations = self.history.operations.versions().into_iter();
        let latest: BTreeMap<_, _> = operations.map(|o| (o.name_any(), o)).collect();
        for (name, operation) in latest {
            let _ = writeln!(text, "{name}: {}", serde_json::json!(operation.status));
        }
        let _ = writeln!(text, "lock: {:?}", self.lock_holder().await);
        let _ = writeln!(text, "changing calls: {:#?}", self.changing_calls());
        for agent in self.bed.agents().unwrap().status().await {
            let log = self
                .bed
                .state()
                .join("logs")
                .join(format!("{}.log", agent.pod));
            let _ = writeln!(
                text,
                "{} {}\n{}",
                agent.pod,
                agent.state,
                super::reconciles::log_tail(&log, 40)
            );
        }
        text
    }
}

fn match_condition(
    found: Option<&Condition>,
    status: ConditionStatus,
    reason: &str,
) -> Result<String, String> {
    match found {
        Some(c) if c.status == status && c.reason.as_str() == reason => Ok(c.message.clone()),
        Some(c) => Err(format!("{}/{}: {}", c.status.as_str(), c.reason, c.message)),
        None => Err("no such condition yet".to_owned()),
    }
}

/// A one-line summary of a machine's status.
pub(super) fn said(machine: &TalosMachine) -> String {
    let status = machine.status.clone().unwrap_or_default();
    let conditions: Vec<String> = status
        .conditions
        .iter()
        .map(|c| {
            format!(
                "{}={}/{} ({})",
                c.type_,
                c.status.as_str(),
                c.reason,
                c.message
            )
        })
        .collect();
    format!(
        "{}{}; removal {:?}; intent {:?}",
        if machine.is_being_deleted() {
            "being deleted; "
        } else {
            ""
        },
        conditions.join("; "),
        status.removal,
        status.intent
    )
}
