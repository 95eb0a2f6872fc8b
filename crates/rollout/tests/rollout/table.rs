//! Generates the manual's table of gates. `make generate` rewrites it.

use ichor_rollout::gates::{Rule, Waiver};
use ichor_rollout::{Gate, Purpose};

const BEGIN: &str = "<!-- Generated from crates/rollout/src/gates.rs by `make generate`. -->\n\n";

fn row(gate: Gate) -> String {
    use Purpose::{Automatic, Correction, Repair, Requested, Undo};
    let title = match gate {
        Gate::Pause => "`spec.rollout.paused`",
        Gate::Window => "[Maintenance windows](#maintenance-windows)",
        Gate::Pace => "[The order, `delay`, zones and `maxUnavailable`](#order-and-concurrency)",
        Gate::Pods => "Another operation awaits the [DaemonSets](#daemonsets) of a Ready machine",
        Gate::Losses => "[Losses](#damage-and-recovery) of other machines",
        Gate::LostWorkloads => "[Lost workloads](#lost-workloads)",
        Gate::HealthChecks => "[Health checks](#health-checks)",
        Gate::Storage => "[Replicated storage](../../docs/storage.md)",
        Gate::Workloads => "[Evicted workloads](#evicted-workloads)",
        Gate::LastNode => {
            "[Only this one of several control planes accepts pods](#clusters-that-cannot-avoid-downtime)"
        }
    };
    let cells =
        [Automatic, Requested, Correction, Undo, Repair].map(|purpose| match gate.rule(purpose) {
            Rule::Waits => "Waits",
            Rule::Passes => "Proceeds",
            Rule::IfAutomatic => "Waits if automatic",
            Rule::IfAutomaticReboot => "Only an automatic reboot waits",
            Rule::IfAutomaticUnlessFix => {
                "Waits if automatic, unless it replaces the suspected change"
            }
            Rule::UnlessRollback => "Waits, except a rollback",
            Rule::UnlessFixed => "Ignores [the failures that it fixes](#undo-a-damaging-change)",
        });
    let started = match gate.after_start() {
        Waiver::None => "Unchanged",
        Waiver::Whole => "Proceeds",
        Waiver::Listed => "With `--ignore-checks`, ignores those that failed then",
    };
    format!("| {title} | {} | {started} |", cells.join(" | "))
}

#[test]
fn reference_is_current() {
    use Gate::{
        HealthChecks, LastNode, Losses, LostWorkloads, Pace, Pause, Pods, Storage, Window,
        Workloads,
    };
    let rows = [
        Pause,
        Window,
        Pace,
        Pods,
        Losses,
        LostWorkloads,
        HealthChecks,
        Storage,
        Workloads,
        LastNode,
    ]
    .map(row)
    .join("\n");
    let header = "| Check | Automatic | Requested | Correction | Undo | Repair | After [`start`](#start-a-change-now) |\n|---|---|---|---|---|---|---|";
    let table =
        format!("{header}\n{rows}").replace("](#", "](../../docs/reference/taloscluster.md#");
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/README.md");
    let page = std::fs::read_to_string(path).unwrap();
    let (before, rest) = page.split_once(BEGIN).unwrap();
    let (_, after) = rest.split_once("\n\n").unwrap();
    let current = format!("{before}{BEGIN}{table}\n\n{after}");
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(path, current).unwrap();
    } else {
        assert!(
            page == current,
            "the table of gates is outdated. Run: make generate"
        );
    }
}
