//! Measures `check --from` with one file for each machine and patch.

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use ichor_bed::assets::own_program;
use ichor_bed::error::{BedError, Result};
use serde_json::{Value, json};

use crate::Size;
use crate::table::Row;

type Failure = Box<dyn std::error::Error>;

/// Four machines for each patch. Five patches reach a role, and each other one a rack of four workers.
fn write(folder: &Path, patches: usize, is_changed: bool) -> std::io::Result<()> {
    let write = |kind: &str, metadata: Value, spec: Value| {
        let file = folder.join(format!(
            "{}.yaml",
            metadata["name"].as_str().unwrap_or_default()
        ));
        let object = json!({"apiVersion": "ichor.maesh.dev/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec});
        std::fs::write(file, format!("---\n{object:#}\n"))
    };
    let talos = json!({"version": if is_changed { "v1.14.2" } else { "v1.14.1" }, "credentialsSecretRef": {"name": "demo"}});
    write(
        "TalosCluster",
        json!({"name": "demo"}),
        json!({"controlPlane": {"count": 3}, "talos": talos, "kubernetes": {"version": "v1.36.3"}}),
    )?;
    for n in 0..4 * patches {
        let spec = json!({"clusterRef": {"name": "demo"}, "role": if n < 3 { "controlplane" } else { "worker" }, "address": format!("m-{n}.example.com"), "approved": true});
        write(
            "TalosMachine",
            json!({"name": format!("m-{n}"), "labels": {"rack": (n / 4).to_string()}}),
            spec,
        )?;
    }
    for n in 0..patches {
        let target = if n < 5 {
            json!({"role": "worker"})
        } else {
            json!({"selector": {"matchLabels": {"rack": n.to_string()}}})
        };
        let value = usize::from(is_changed && n % 10 == 0);
        let patch = format!(
            "machine:\n  sysctls:\n    net.test{n}: '{value}'\n  kubelet:\n    extraArgs:\n      test-{n}: '{value}'\n"
        );
        write(
            "TalosConfigPatch",
            json!({"name": format!("p-{n}")}),
            json!({"clusterRef": {"name": "demo"}, "target": target, "patch": patch}),
        )?;
    }
    Ok(())
}

/// The median of three runs, in seconds.
fn measure(plugin: &Path, patches: usize) -> std::result::Result<f64, Failure> {
    let folder = tempfile::tempdir()?;
    let run = |command: &mut Command| {
        let (started, output) = (Instant::now(), command.current_dir(&folder).output()?);
        if !output.status.success() {
            return Err(Failure::from(format!("{command:?} failed: {output:?}")));
        }
        Ok(started.elapsed().as_secs_f64())
    };
    write(folder.path(), patches, false)?;
    let commit = "git init -q && git add -A && git -c user.name=a -c user.email=a@example.com commit -qm Start";
    run(Command::new("sh").args(["-c", commit]))?;
    write(folder.path(), patches, true)?;
    let times = (0..3).map(|_| run(Command::new(plugin).args(["check", ".", "--from=HEAD"])));
    let mut times = times.collect::<std::result::Result<Vec<_>, _>>()?;
    times.sort_by(f64::total_cmp);
    Ok(times[1])
}

pub async fn run(size: Size) -> Result<Vec<Row>> {
    let plugin = own_program("kubectl-ichor", "KUBECTL_ICHOR", |line| eprintln!("{line}")).await?;
    let patches = size.choose(50, 1);
    let measure =
        |count| measure(&plugin, count).map_err(|error| BedError::Refused(error.to_string()));
    let (few, many) = (measure(patches)?, measure(10 * patches)?);
    let title = format!(
        "check of {} machines and {patches} patches, against one second",
        4 * patches
    );
    Ok(vec![
        Row::new(title, "s", few).against(1.0).goal(1.0),
        Row::new("check of ten times the files".to_owned(), "s", many)
            .against(few)
            .goal(12.0),
    ])
}
