//! Benchmarks configuration planning for 1,000 machines and 50 patches on one core.

use std::time::Instant;

use ichor_api::{TalosConfigPatch, TalosMachine};
use ichor_machine_config::{Said, plan, wanted};
use ichor_tests::error::{BedError, Result};
use serde_json::json;

use crate::Size;
use crate::table::Row;

fn read<T: serde::de::DeserializeOwned>(object: serde_json::Value) -> Result<T> {
    serde_json::from_value(object).map_err(|e| BedError::Refused(e.to_string()))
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

/// Measures.
pub fn run(size: Size) -> Result<Vec<Row>> {
    let (machines, count) = size.choose((1000, 50), (2, 2));
    let patches = patches(count)?;
    let machine: TalosMachine = read(json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosMachine",
        "metadata": {"name": "worker-1"},
        "spec": {"clusterRef": {"name": "demo"}, "role": "worker", "address": "192.0.2.1"},
    }))?;
    // As long as those that `talosctl gen config` writes.
    let filler = "# a comment that explains a field\n".repeat(500);
    let text = format!("version: v1alpha1\nmachine:\n    type: worker\n{filler}cluster: {{}}\n");
    let refused = BedError::Refused;
    let said: Vec<Said> = patches.iter().cloned().map(Said::by).collect();
    let first = plan(&[], &wanted(&said, &machine), &text, &text, "boot").map_err(refused)?;
    let given = first.text.unwrap_or_default();

    let began = Instant::now();
    let said: Vec<Said> = patches.into_iter().map(Said::by).collect();
    for _ in 0..machines {
        let needs = plan(
            &first.entries,
            &wanted(&said, &machine),
            &given,
            &given,
            "boot",
        );
        if needs.map_err(refused)?.text.is_some() {
            return Err(refused("it is given the same twice".to_owned()));
        }
    }
    Ok(vec![Row {
        what: format!("planning {machines} machines with {count} patches"),
        unit: "s",
        peer: None,
        ours: began.elapsed().as_secs_f64(),
        wanted: Some(1.0),
    }])
}
