//! The output formats of the commands that wait for the agent. The plugin's tests check the others.

use serde_json::{Value, json};

use super::operations::next_operation;
use super::steps::{joined, on_workers};
use crate::api::resources::MACHINE;
use crate::world::World;

const FORMATS: [&str; 3] = ["json", "yaml", "name"];

/// Runs a command, checks that it prints only results in `format`, and returns the last document.
async fn prints_result(world: &World, arguments: &str, format: &str) -> Value {
    let is_view = arguments.starts_with("status") || arguments.starts_with("drain");
    let line = format!("kubectl ichor {arguments} -o {format}");
    let output = world.run_command(&line).await;
    let stdout = output.stdout.as_str();
    if format == "name" && is_view && output.code == 2 {
        assert_eq!(stdout, "", "{line}");
        return Value::Null;
    }
    assert!(output.code == 0 && !stdout.is_empty(), "{line}");
    let mut documents: Vec<Value> = match format {
        "name" => {
            let is_name = |line: &str| line.contains('/') && !line.contains(' ');
            assert!(stdout.lines().all(is_name), "{line}");
            return Value::Null;
        }
        // A view prints one document for each change.
        "json" if is_view => {
            let stream = serde_json::Deserializer::from_str(stdout).into_iter();
            stream.map(Result::unwrap).collect()
        }
        "json" => vec![serde_json::from_str(stdout).unwrap()],
        _ => serde_saphyr::from_multiple(stdout).unwrap(),
    };
    assert!(format == "json" || !stdout.starts_with('{'), "{line}");
    for document in &documents {
        let is_record = document["actor"] == "admin" && document["object"]["name"].is_string();
        assert!(is_record || (is_view && document.is_object()), "{line}");
    }
    documents.pop().unwrap()
}

#[test]
fn backups_and_rollbacks() {
    for format in FORMATS {
        on_workers(0, async |world| {
            let backup = prints_result(world, "backup create demo -w", format).await;
            assert!(format == "name" || backup["operation"]["phase"] == "Complete");
            for command in ["undo UPGRADE -w", "rollback --all -w"] {
                world.settle().await;
                world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
                let arguments = command.replace("UPGRADE", &next_operation(world).await);
                world.settle().await;
                prints_result(world, &arguments, format).await;
            }
        });
    }
}

#[test]
fn reboots_removals_and_joins() {
    on_workers(2, async |world| {
        let add = |name| {
            let address = world.machine(name).address();
            format!("add {name} --address {address} --role worker")
        };
        for format in FORMATS {
            let prints = async |arguments: &str| prints_result(world, arguments, format).await;
            let (_, reboot) = tokio::join!(prints("reboot worker-1 -w"), async {
                prints(&format!("status top/{} -w", next_operation(world).await)).await
            });
            assert!(format == "name" || reboot["status"]["phase"] == "Complete");
            prints("replace worker-1").await;
            prints("reset worker-2 -w").await;
            world.types("kubectl ichor approve worker-2").await;
            tokio::join!(prints("remove worker-2 -w"), async {
                let is_deleted = || world.object(MACHINE, "worker-2").unwrap().is_deleted();
                world.until(1, "the removal begins", is_deleted).await;
                tokio::join!(prints("status worker-2 -w"), prints("drain worker-2 -w"));
            });
            prints(&format!("{} --no-approve", add("worker-2"))).await;
            prints("replace worker-1 --with worker-2").await;
            prints(&add("worker-1")).await;
            joined(world, "worker-1").await;
        }
    });
}
