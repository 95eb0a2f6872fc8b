//! The dry run of a command prints the plan of that command.

use std::collections::BTreeSet;

use clap::CommandFactory as _;
use kubectl_ichor::cli::Cli;
use serde_json::Value;

use super::scenario;
use super::steps::{assert_unchanged, protect};
use crate::clock;
use crate::world::Topology::{Dedicated, Single};
use crate::world::World;

/// Compares the texts, and returns the exit code of the plan.
async fn compare(world: &World, arguments: &str) -> u8 {
    let run = async |line: String| world.run_command(&format!("kubectl ichor {line}")).await;
    let plan = run(format!("plan {arguments}")).await;
    let document = run(format!("plan {arguments} -o json")).await;
    let document: Value = serde_json::from_str(&document.stdout).unwrap();
    // A dry run has its own next step, which repeats the flags of the command.
    let advice = document["next"]["text"].as_str().unwrap_or("\0");
    let expected = plan.stdout.split(advice).next().unwrap();
    assert!(!expected.trim().is_empty(), "{arguments}");
    for mode in ["client", "server"] {
        let dry_run = run(format!("{arguments} --dry-run={mode}")).await.stdout;
        assert!(dry_run.contains(expected), "{}", world.journal());
    }
    plan.code
}

#[test]
fn every_command_with_a_plan_prints_that_plan() {
    let commands = [
        "remove worker-1",
        "remove cp-1",
        "replace worker-1",
        "replace cp-1 --with cp-4",
        "reboot worker-1",
        "reboot cp-1",
        "reboot --all",
        "shutdown worker-1",
        "upgrade --talos v1.14.2",
    ];
    let cli = Cli::command();
    let planned = cli.find_subcommand("plan").unwrap().get_subcommands();
    assert_eq!(
        planned
            .map(clap::Command::get_name)
            .collect::<BTreeSet<_>>(),
        BTreeSet::from(commands.map(|command| command.split(' ').next().unwrap()))
    );
    scenario(Dedicated, async |world| {
        world.declare("cp-4", false);
        clock::seconds(10).await;
        let mut codes = Vec::new();
        for is_blocked in [false, true] {
            if is_blocked {
                protect(world, "worker-1").await;
            }
            for arguments in commands {
                codes.push(compare(world, arguments).await);
            }
        }
        assert_eq!(
            codes,
            [0, 4, 0, 0, 0, 0, 0, 0, 0, 4, 4, 4, 0, 4, 0, 4, 4, 4]
        );
        assert_unchanged(world);
    });
}

#[test]
fn a_single_node_has_the_same_plan_in_a_dry_run() {
    scenario(Single, async |world| {
        for arguments in ["remove cp-1", "reboot cp-1", "shutdown cp-1"] {
            assert_ne!(compare(world, arguments).await, 0);
        }
        compare(world, "upgrade --talos v1.14.2").await;
        assert_unchanged(world);
    });
}
