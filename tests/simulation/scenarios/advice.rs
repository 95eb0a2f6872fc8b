//! `why` names each reason that blocks a machine or a cluster, and its first command resolves it.
//! The scenarios of removals and identity use the same steps for the reasons that they reproduce.

mod clusters;
mod etcd;
mod workers;

use ichor_test_host::advice::is_inspection;

use crate::api::items;
use crate::api::resources::{CLUSTER, MACHINE};
use crate::clock;
use crate::world::World;

/// Waits until `why` reports `reason` for a machine or a cluster, and returns that paragraph.
pub async fn explained(world: &World, name: &str, reason: &str) -> String {
    let headline = format!("{name}: {reason}");
    let subject = world.object(MACHINE, name).map_or("", |_| name);
    let line = format!("kubectl ichor why {subject}");
    for _ in 0..180 {
        let output = world.run_quietly(&line).await.stdout;
        let mut paragraphs = output.split("\n\n");
        if let Some(paragraph) = paragraphs.find(|text| text.starts_with(&headline)) {
            world.note(format_args!("$ {line}\n{paragraph}"));
            return paragraph.to_owned();
        }
        clock::seconds(5).await;
    }
    let output = world.run_command(&line).await;
    panic!("why does not report {headline}: {output:?}");
}

/// The first command for `reason` that changes something.
pub async fn advised(world: &World, name: &str, reason: &str) -> String {
    let paragraph = explained(world, name, reason).await;
    let mut commands = paragraph.lines().filter_map(|line| line.strip_prefix("  "));
    let command = commands.find(|line| !is_inspection(line));
    command.expect(&paragraph).to_owned()
}

/// Runs the advised command, waits until `reason` has ended, and returns the command.
pub async fn resolve(world: &World, name: &str, reason: &str) -> String {
    let line = advised(world, name, reason).await;
    for command in line.split(" && ") {
        world.types(command).await;
    }
    cleared(world, name, reason).await;
    line
}

/// Checks that the advice for `reason` is to edit the TalosMachine.
pub async fn advises_edit(world: &World, name: &str, reason: &str) {
    let command = advised(world, name, reason).await;
    assert_eq!(command, format!("kubectl edit tm {name}"));
}

/// Waits until no condition of a machine or a cluster has `reason`.
pub async fn cleared(world: &World, name: &str, reason: &str) {
    let is_cleared = || {
        let object = world.object(MACHINE, name).or(world.object(CLUSTER, name));
        object.is_none_or(|object| {
            let conditions = items(&object["status"]["conditions"]);
            conditions.iter().all(|found| found["reason"] != reason)
        })
    };
    let what = format!("{name} is no longer {reason}");
    world.until(30, &what, is_cleared).await;
}
