//! A test cluster of approved machines, and the patches that are rolled out to them.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use futures::{StreamExt as _, TryStreamExt as _};
use ichor_api::common::{Condition, find_condition};
use ichor_api::conditions::{HEALTHY, JOINED, READY};
use ichor_api::{ConditionStatus, TalosCluster, TalosConfigPatch, TalosMachine};
use ichor_bed::bed::objects::{self, CLUSTER, NAMESPACE};
use ichor_bed::bed::{Bed, BedOptions};
use ichor_bed::error::{BedError, Result};
use ichor_bed::wait::Deadline;
use jiff::Timestamp;
use kube::api::{Api, ListParams, Patch, PatchParams};
use kube::{Client, ResourceExt as _};
use serde_json::{Value, json};

use crate::process::Process;

const CONTROL_PLANES: usize = 3;
/// The timeout of each step that is not measured.
pub const SETUP: Duration = Duration::from_mins(5);
/// The number of sysctls in a patch.
const SYSCTLS: usize = 2;

/// The value of a patch's sysctls, by which they are counted in a machine's configuration.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Revision {
    Initial,
    Changed,
}

impl Revision {
    fn as_str(self) -> &'static str {
        match self {
            Self::Initial => "bench-initial",
            Self::Changed => "bench-changed",
        }
    }
}

/// The role that a patch targets. The first patch targets all machines.
fn role_of(index: u16) -> Option<&'static str> {
    match index {
        0 => None,
        _ if index.is_multiple_of(5) => Some("controlplane"),
        _ => Some("worker"),
    }
}

fn patch(index: u16, revision: Revision) -> Value {
    let sysctls: BTreeMap<_, _> = (0..SYSCTLS)
        .map(|key| (format!("test.p{index}.k{key}"), revision.as_str()))
        .collect();
    let all = json!({"matchExpressions": [{"key": "excluded", "operator": "DoesNotExist"}]});
    json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosConfigPatch",
        "metadata": {"name": format!("patch-{index}")},
        "spec": {
            "clusterRef": {"name": CLUSTER},
            "target": role_of(index).map_or(json!({"selector": all}), |role| json!({"role": role})),
            "patch": format!("machine:\n  sysctls: {}\n", json!(sysctls)),
        },
    })
}

fn is_applied(patch: &TalosConfigPatch) -> bool {
    let status = patch.status.as_ref();
    let ready = status.and_then(|status| find_condition(&status.conditions, READY));
    ready.is_some_and(|ready| {
        ready.status == ConditionStatus::True
            && ready.observed_generation == patch.metadata.generation
    })
}

fn log(cluster: &str, line: impl Display) {
    eprintln!("{} [{cluster}] {line}", Timestamp::now().strftime("%T"));
}

/// The result of a check that is polled. An error describes what is still missing.
type Check = std::result::Result<(), String>;

pub struct Cluster {
    /// The cluster's size, such as `20 machines, 50 patches`.
    pub name: String,
    pub bed: Bed,
    pub agent: Process,
    pub client: Client,
    patches: u16,
    /// The number of Talos calls by method.
    calls: Arc<Mutex<BTreeMap<String, u64>>>,
}

impl Cluster {
    /// Starts the cluster without its patches, and waits until it is healthy.
    pub async fn start(machines: u16, patches: u16, agent_args: &[String]) -> Result<Self> {
        let name = format!("{machines} machines, {patches} patches");
        let prefix = name.clone();
        let mut options = BedOptions {
            control_planes: CONTROL_PLANES,
            workers: usize::from(machines) - CONTROL_PLANES,
            agent_args: agent_args.to_vec(),
            log_reconciles: false,
            // That wait lists all machines many times a second.
            wait_for_adoption: false,
            progress: Arc::new(move |line| log(&prefix, line)),
            ..BedOptions::default()
        };
        crate::use_default_heartbeats(&mut options);
        let bed = Bed::start(options).await?;
        let calls = Arc::new(Mutex::new(BTreeMap::new()));
        let counts = Arc::clone(&calls);
        bed.sim().observe_calls(Box::new(move |call| {
            let mut counts = counts.lock().unwrap_or_else(PoisonError::into_inner);
            *counts.entry(call.method.clone()).or_default() += 1;
        }));
        let cluster = Self {
            name,
            agent: Process::agent(&bed).await?,
            client: bed.client("admin").await?,
            bed,
            patches,
            calls,
        };
        cluster.log(format_args!(
            "agent PID {}, logs in {}",
            cluster.agent.pid,
            cluster.bed.state().join("logs").display()
        ));
        let is_ready = async || cluster.check_ready().await;
        cluster.wait(SETUP, "a healthy cluster", is_ready).await?;
        Ok(cluster)
    }

    async fn check_ready(&self) -> Check {
        let api: Api<TalosMachine> = Api::namespaced(self.client.clone(), NAMESPACE);
        let machines = api.list(&ListParams::default()).await;
        let machines = machines.map_err(|e| e.to_string())?;
        let is_true = |condition: &Condition| condition.status == ConditionStatus::True;
        let missing = machines
            .iter()
            .filter(|m| m.spec.approved && !m.condition(JOINED).is_some_and(is_true))
            .count();
        let result = if missing > 0 {
            Err(format!("{missing} machines are not adopted"))
        } else {
            self.check_condition(HEALTHY, is_true).await
        };
        if result.is_err() {
            // Listing all machines is expensive.
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        result
    }

    /// Checks a condition of the TalosCluster.
    pub async fn check_condition(&self, type_: &str, test: impl Fn(&Condition) -> bool) -> Check {
        let api: Api<TalosCluster> = Api::namespaced(self.client.clone(), NAMESPACE);
        let cluster = api.get(CLUSTER).await.map_err(|e| e.to_string())?;
        let status = cluster.status.as_ref();
        match status.and_then(|status| find_condition(&status.conditions, type_)) {
            Some(found) if test(found) => Ok(()),
            Some(found) => Err(format!("{type_}: {}: {}", found.reason, found.message)),
            None => Err(format!("the TalosCluster has no condition {type_}")),
        }
    }

    /// Prints a line on stderr, with the time and the cluster's size.
    pub fn log(&self, line: impl Display) {
        log(&self.name, line);
    }

    /// Returns the number of Talos calls by method since the last time, and resets them.
    pub fn take_calls(&self) -> BTreeMap<String, u64> {
        std::mem::take(&mut self.calls.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Polls `check` and logs its progress. Returns when the successful check began.
    pub async fn wait(
        &self,
        limit: Duration,
        what: &str,
        mut check: impl AsyncFnMut() -> Check,
    ) -> Result<Instant> {
        let (deadline, mut logged) = (Deadline::after(limit), Instant::now());
        loop {
            let began = Instant::now();
            let Err(detail) = check().await else {
                return Ok(began);
            };
            if logged.elapsed() >= Duration::from_secs(10) {
                self.log(format_args!("waiting for {what}: {detail}"));
                logged = Instant::now();
            }
            deadline.pause(what, &detail).await?;
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    /// Merges `spec` into the TalosCluster's spec.
    pub async fn edit(&self, spec: Value) -> Result<()> {
        let api: Api<TalosCluster> = Api::namespaced(self.client.clone(), NAMESPACE);
        let edit = Patch::Merge(json!({"spec": spec}));
        let edited = api.patch(CLUSTER, &PatchParams::default(), &edit).await;
        edited
            .map(drop)
            .map_err(|e| BedError::api("failed to edit the TalosCluster", e))
    }

    /// Sets how long the agent waits before it applies a change, and monitors the canary afterward.
    pub async fn set_settle(&self, seconds: u8) -> Result<()> {
        self.edit(json!({"configuration": {"settle": format!("{seconds}s")}}))
            .await
    }

    /// Creates all patches. Returns the time until they are applied, or `None` at the deadline.
    pub async fn create_patches(&self, deadline: Duration) -> Result<Option<Duration>> {
        let (api, started) = (self.patch_api(), Instant::now());
        futures::stream::iter(0..self.patches)
            .map(|index| objects::create(&api, patch(index, Revision::Initial), "TalosConfigPatch"))
            .buffer_unordered(4)
            .try_collect::<()>()
            .await?;
        self.log(format_args!(
            "created the patches in {:.1?}",
            started.elapsed()
        ));
        Ok(self
            .wait_applied(Revision::Initial, started, deadline)
            .await)
    }

    /// Changes the patch that targets all machines. Returns the same as `create_patches`.
    pub async fn change_patch(&self, deadline: Duration) -> Result<Option<Duration>> {
        let (api, started) = (self.patch_api(), Instant::now());
        let change = Patch::Merge(patch(0, Revision::Changed));
        api.patch("patch-0", &PatchParams::default(), &change)
            .await
            .map_err(|e| BedError::api("failed to change the patch", e))?;
        Ok(self
            .wait_applied(Revision::Changed, started, deadline)
            .await)
    }

    fn patch_api(&self) -> Api<TalosConfigPatch> {
        Api::namespaced(self.client.clone(), NAMESPACE)
    }

    /// Waits until the machines run with all patches, and the status of every patch reports that.
    async fn wait_applied(
        &self,
        first: Revision,
        started: Instant,
        deadline: Duration,
    ) -> Option<Duration> {
        let mut pending = None;
        let check = async || {
            self.check_machines(first)?;
            self.check_statuses(&mut pending).await
        };
        let left = deadline.saturating_sub(started.elapsed());
        match self.wait(left, "the patches to be applied", check).await {
            Ok(ended) => Some(ended - started),
            Err(error) => {
                self.log(format_args!("unfinished: {error}"));
                None
            }
        }
    }

    /// Checks each machine's active configuration. `first` is the revision of the first patch.
    fn check_machines(&self, first: Revision) -> Check {
        let mut missing = 0;
        for machine in self.bed.nodes() {
            let node = self.bed.node(&machine.name).map_err(|e| e.to_string())?;
            let config = node.active_config();
            let of_role = (1..self.patches).filter(|&i| role_of(i) == Some(machine.role));
            let of_role = of_role.count();
            let expected = match first {
                Revision::Initial => [of_role + 1, 0],
                Revision::Changed => [of_role, 1],
            };
            let found = [Revision::Initial, Revision::Changed]
                .map(|revision| config.matches(revision.as_str()).count());
            missing += usize::from(found != expected.map(|patches| patches * SYSCTLS));
        }
        match missing {
            0 => Ok(()),
            _ => Err(format!("{missing} machines do not run with all patches")),
        }
    }

    /// Lists the patches only after the one that was last `pending` is applied, to limit the load.
    async fn check_statuses(&self, pending: &mut Option<String>) -> Check {
        let api = self.patch_api();
        if let Some(name) = pending
            && !is_applied(&api.get(name).await.map_err(|e| e.to_string())?)
        {
            return Err(format!("the status of {name} is not Ready"));
        }
        let all = api.list(&ListParams::default()).await;
        let all = all.map_err(|e| e.to_string())?.items;
        let applied = all.iter().filter(|patch| is_applied(patch)).count();
        *pending = all
            .iter()
            .rfind(|patch| !is_applied(patch))
            .map(TalosConfigPatch::name_any);
        if applied == usize::from(self.patches) {
            Ok(())
        } else {
            Err(format!("the status of {applied} patches is Ready"))
        }
    }
}
