//! Benchmarks configuration planning for 1,000 machines and 50 patches on one core.

use std::time::Instant;

use ichor_api::{TalosConfigPatch, TalosMachine, TalosMachineStatus};
use ichor_bed::error::{BedError, Result};
use ichor_bed::sim::{Role, configuration};
use ichor_machine_config::{Context, ParsedPatch, Plan, merge_all, on_record, plan, wanted};
use serde_json::json;

use crate::Size;
use crate::table::Row;

fn refused(error: impl ToString) -> BedError {
    BedError::Refused(error.to_string())
}

fn read<T: serde::de::DeserializeOwned>(object: serde_json::Value) -> Result<T> {
    serde_json::from_value(object).map_err(refused)
}

/// Patches for all workers.
pub fn patches(count: usize) -> Result<Vec<TalosConfigPatch>> {
    let each = (0..count).map(|at| {
        read(json!({
            "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosConfigPatch",
            "metadata": {"name": format!("patch-{at}")},
            "spec": {
                "clusterRef": {"name": "demo"}, "target": {"role": "worker"},
                "patch": format!("machine: {{sysctls: {{net.core.a{at}: \"1\"}}, nodeLabels: {{l{at}: a}}}}"),
            },
        }))
    });
    each.collect()
}

/// A machine that has `patches`, and its configuration.
fn patched(role: &str, patches: &[TalosConfigPatch], text: &str) -> Result<(TalosMachine, String)> {
    let spec = json!({"clusterRef": {"name": "demo"}, "role": role, "address": "192.0.2.1"});
    let mut machine = TalosMachine::new("machine-1", read(spec)?);
    let said: Vec<ParsedPatch> = patches.iter().cloned().map(ParsedPatch::new).collect();
    let context = Context::new(&said, &machine);
    let Plan { entries, text, .. } =
        merge_all(&context, &[], &wanted(&said, &machine), text).map_err(refused)?;
    machine.status = Some(TalosMachineStatus {
        configuration: entries,
        ..TalosMachineStatus::default()
    });
    Ok((
        machine,
        text.ok_or_else(|| refused("the patches changed nothing"))?,
    ))
}

fn planning(size: Size) -> Result<Row> {
    let (machines, count) = size.choose((1000, 50), (2, 2));
    let patches = patches(count)?;
    // As many comments as `talosctl gen config` writes.
    let text = configuration(Role::Worker) + &"# a comment that explains a field\n".repeat(500);
    let (machine, text) = patched("worker", &patches, &text)?;

    let began = Instant::now();
    let said: Vec<ParsedPatch> = patches.into_iter().map(ParsedPatch::new).collect();
    for _ in 0..machines {
        let context = Context::new(&said, &machine);
        let next = plan(
            &context,
            on_record(&machine),
            &wanted(&said, &machine),
            &text,
            &text,
            "boot",
        );
        if next.map_err(refused)?.text.is_some() {
            return Err(refused(
                "applying the patches twice changed the configuration",
            ));
        }
    }
    Ok(Row {
        what: format!("planning {machines} machines with {count} patches"),
        unit: "s",
        peer: None,
        ours: began.elapsed().as_secs_f64(),
        wanted: Some(1.0),
    })
}

/// The larger of the records of a machine that receives a large manifest and of one that adopts it.
fn record_size() -> Result<Row> {
    let contents: Vec<_> = (0..9000).map(|line| format!("k{line:05}: v")).collect();
    let text =
        json!({"cluster": {"inlineManifests": [{"name": "cni", "contents": contents.join("\n")}]}});
    let spec = json!({"clusterRef": {"name": "demo"}, "target": {"role": "controlplane"}, "adopt": true, "patch": text.to_string()});
    let patches = [TalosConfigPatch::new("manifest", read(spec)?)];
    let (mut machine, text) =
        patched("controlplane", &patches, &configuration(Role::ControlPlane))?;
    let received = json!(on_record(&machine)).to_string();
    machine.status = None;
    let said = patches.map(ParsedPatch::new);
    let adopted = plan(
        &Context::new(&said, &machine),
        &[],
        &wanted(&said, &machine),
        &text,
        &text,
        "boot",
    )
    .map_err(refused)?;
    if adopted.entries.is_empty() || adopted.text.is_some() {
        return Err(refused("the manifest was not adopted"));
    }
    let bytes = received.len().max(json!(adopted.entries).to_string().len());
    Ok(Row {
        what: "status per machine for a 90 kB inline manifest".to_owned(),
        unit: "kB",
        peer: None,
        ours: f64::from(u32::try_from(bytes).map_err(refused)?) / 1000.0,
        wanted: Some(2.0),
    })
}

/// Measures the planning time and the size of the record.
pub fn run(size: Size) -> Result<Vec<Row>> {
    Ok(vec![planning(size)?, record_size()?])
}
