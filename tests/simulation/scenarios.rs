//! Scenarios that need only the agent's logic. Each also checks all safety invariants, and that no
//! secret appears in a log, an object, an Event or the output of a command.
//!
//! | In a scenario | Effect |
//! |---|---|
//! | `world.types(COMMAND)` | Runs the plugin or kubectl, with authorization and admission. Add `--context editor` or `--context viewer` for those roles. |
//! | `world.create`, `world.edit` | Write an object directly, without admission. `world.submit` creates one with admission. |
//! | `world.stop_at(POINT)` | Stops the agents at a fail point, until `world.start_agents`. |
//! | `world.inject`, `world.heal` | Begin and end a partial failure, such as a hung API server. |
//! | A patch with the text `breaks-now` or `breaks-after-boot` | Stops etcd or the kubelet, as `defects.rs` of the simulated machines describes. |
//! | `fail_requests`, `world.bucket.set_fault`, `world.cut_power` | Inject a fault into the API, the bucket or a machine. |

mod addresses;
mod admission;
mod advice;
mod agent_nodes;
mod agreement;
mod alerts;
mod announcements;
mod applications;
mod assessment;
mod automatic_work;
mod backups;
mod blocked_requests;
mod cancel;
mod changes;
mod clients;
mod commands;
mod configuration;
mod consent;
mod cost;
mod crashes;
mod data;
mod drain_blockers;
mod drain_retries;
mod dry_runs;
mod false_alarms;
mod gates;
mod handover;
mod health_checks;
mod history;
mod identity;
pub mod joining;
mod last_worker;
mod leadership;
mod locks;
mod names;
mod observe;
mod operations;
mod other_nodes;
mod outages;
mod output_formats;
mod pace;
mod partial_failures;
mod patches;
mod pins;
mod progress;
mod quick_restarts;
mod reboots;
mod recovery;
mod released;
mod removal;
mod resets;
mod retention;
mod rollouts;
mod stalls;
mod start;
mod states;
mod steps;
mod teardown;
mod unattended;
mod undisturbed;
mod undo;
mod untested;
mod upgrade_faults;
mod upgrade_order;
mod upgrades;
mod workloads;
mod writes;

use std::sync::Arc;

use futures::future::LocalBoxFuture;
use ichor_agent::Settings;
use ichor_fake_talos::SimOptions;
use serde_json::{Value, json};

use crate::api::resources::{BUDGET, CLUSTER, EVENT, MACHINE, OPERATION, Resource};
use crate::api::{Stored, text};
use crate::clock::simulate;
use crate::world::{Topology, World};

/// Prints the record of events if the test fails.
struct Report(Arc<World>);

impl Drop for Report {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{}", self.0.journal());
        }
    }
}

/// Runs `test` on a new, healthy cluster.
fn scenario(topology: Topology, test: impl AsyncFnOnce(&World) + Send) {
    scenario_with(topology, |_, _| {}, test);
}

/// Like [`scenario`], with other machines or other settings of the agent.
fn scenario_with(
    topology: Topology,
    change: impl FnOnce(&mut SimOptions, &mut Settings) + Send,
    test: impl AsyncFnOnce(&World) + Send,
) {
    run_scenario(
        topology,
        Box::new(change),
        Box::new(|world| Box::pin(async move { test(&world).await })),
    );
}

type Change<'a> = Box<dyn FnOnce(&mut SimOptions, &mut Settings) + Send + 'a>;
type Test<'a> = Box<dyn FnOnce(Arc<World>) -> LocalBoxFuture<'a, ()> + Send + 'a>;

/// Takes boxes, so that the runtime and the cluster's startup are not compiled for every scenario.
fn run_scenario(topology: Topology, change: Change<'_>, test: Test<'_>) {
    simulate(async || {
        let report = Report(World::with(topology, change).await);
        let log = tempfile::NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt()
            .with_env_filter("ichor=debug")
            .with_writer(log.reopen().unwrap());
        // With `RUST_LOG`, the log is printed instead.
        let _recording = std::env::var_os("RUST_LOG")
            .is_none()
            .then(|| tracing::subscriber::set_default(subscriber.finish()));
        test(Arc::clone(&report.0)).await;
        report
            .0
            .check_secrets(&std::fs::read_to_string(&log).unwrap());
        assert_eq!(report.0.violations(), []);
    });
}

/// A maintenance window that stays closed for months.
fn closed_window() -> Value {
    json!({"windows": [{"schedule": "0 3 1 7 *", "duration": "1h"}]})
}

impl World {
    /// Waits until all work is done, and fails if that takes a command.
    async fn settle(&self) {
        let commands = self.converge().await;
        assert!(
            commands.is_empty() && self.violations().is_empty(),
            "{commands:?}"
        );
    }

    /// Waits for an unfinished operation with this reason.
    async fn operation_with(&self, reason: &str) -> Stored {
        let find = || {
            self.unfinished_operations()
                .into_iter()
                .find(|o| o.reason("Progressing") == reason)
        };
        self.until(30, &format!("an operation is {reason}"), || {
            find().is_some()
        })
        .await;
        find().unwrap()
    }

    /// Waits for an operation to end, and returns its phase and message.
    async fn end_of(&self, name: &str) -> String {
        let has_ended = || {
            self.unfinished_operations()
                .iter()
                .all(|o| o.name() != name)
        };
        self.until(30, &format!("{name} has ended"), has_ended)
            .await;
        let status = &self.object(OPERATION, name).unwrap()["status"];
        format!("{}: {}", text(&status["phase"]), text(&status["message"]))
    }

    /// Waits until the cluster's `UpToDate` has this reason, and returns its message.
    async fn up_to_date(&self, reason: &str) -> String {
        self.condition_with(CLUSTER, "demo", "UpToDate", reason)
            .await
    }

    /// Waits until a condition of an object has this reason, and returns its message.
    async fn condition_with(
        &self,
        resource: Resource,
        name: &str,
        condition: &str,
        reason: &str,
    ) -> String {
        let find = || {
            self.object(resource, name)
                .filter(|object| object.reason(condition) == reason)
        };
        self.until(30, &format!("{condition} of {name} is {reason}"), || {
            find().is_some()
        })
        .await;
        text(&find().unwrap().condition(condition)["message"]).to_owned()
    }

    async fn machine_with(&self, name: &str, condition: &str, reason: &str) -> String {
        self.condition_with(MACHINE, name, condition, reason).await
    }

    /// Waits until an object no longer exists.
    async fn gone(&self, resource: Resource, name: &str) {
        self.until(30, &format!("{name} is gone"), || {
            self.object(resource, name).is_none()
        })
        .await;
    }

    /// Applies a merge patch to an object.
    fn edit(&self, resource: Resource, name: &str, patch: Value) {
        self.note(format_args!("user edits {} {name}: {patch}", resource.kind));
        self.api
            .patch(resource, &self.object(resource, name).unwrap(), &patch);
    }

    /// Sets an annotation. `Value::Null` removes it.
    fn annotate(&self, resource: Resource, name: &str, key: &str, value: impl Into<Value>) {
        let annotations = json!({key: value.into()});
        self.edit(
            resource,
            name,
            json!({"metadata": {"annotations": annotations}}),
        );
    }

    /// The messages of the Events with this reason.
    fn events(&self, reason: &str) -> Vec<String> {
        let events = self.api.list(EVENT);
        let matching = events.iter().filter(|event| event["reason"] == reason);
        matching
            .map(|event| text(&event["note"]).to_owned())
            .collect()
    }

    /// Returns at the moment when `machine` next enters `phase`.
    async fn reach(&self, phase: &str, machine: &str) {
        let mut phases = self.phases.subscribe();
        let reached = async {
            while phases
                .recv()
                .await
                .is_ok_and(|p| p.name != phase || p.machine != machine)
            {}
        };
        tokio::time::timeout(std::time::Duration::from_mins(30), reached)
            .await
            .expect(phase);
    }

    /// Sets how many of the workload's pods may be unavailable.
    pub fn set_budget(&self, most: u32) {
        let budget = self.object(BUDGET, "db").unwrap();
        self.api
            .patch(BUDGET, &budget, &json!({"spec": {"maxUnavailable": most}}));
        self.api.patch(
            BUDGET,
            &budget,
            &json!({"status": {"disruptionsAllowed": most}}),
        );
    }

    /// Runs the first command that `why` prints for `reason`, and returns it.
    async fn follow_advice(&self, reason: &str) -> String {
        self.follow_choice(reason, 0).await
    }

    /// Runs the command at `index` among those that `why` prints for `reason`, and returns it.
    async fn follow_choice(&self, reason: &str, index: usize) -> String {
        self.run_command("kubectl ichor why").await;
        self.check_states().await;
        let (_, found) = self.why().await;
        let advice = &found
            .iter()
            .find(|item| item["reason"] == reason)
            .expect(reason)["advice"];
        let command = text(&crate::world::choices(advice).nth(index).unwrap_or(advice)["command"]);
        self.types(command).await;
        command.to_owned()
    }
}

/// Whether to run every variant of a scenario, as `make proof` does.
fn is_long() -> bool {
    std::env::var_os("ICHOR_LONG").is_some()
}
