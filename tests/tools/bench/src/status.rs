//! `kubectl-ichor status` against `kubectl get` of the same objects.
//!
//! Memory is the peak resident size. That is mostly the program's code, and varies with how the kernel cached the file.

use std::sync::Arc;

use ichor_bed::assets::own_program;
use ichor_bed::bed::{Bed, BedOptions};
use ichor_bed::error::Result;

use crate::Size;
use crate::command::measure;
use crate::padding::Padding;
use crate::table::Row;

/// The number of machines, and the maximum allowed fraction of kubectl's time.
const SIZES: [(usize, f64); 3] = [(3, 1.0 / 3.0), (100, 1.0 / 3.0), (1000, 1.0)];

/// Runs the benchmark and reports progress on stderr.
pub async fn run(size: Size) -> Result<Vec<Row>> {
    let plugin = own_program("kubectl-ichor", "KUBECTL_ICHOR", |line| {
        eprintln!("{line}");
    })
    .await?;
    let bed = Bed::start(BedOptions {
        control_planes: 1,
        workers: 1,
        progress: Arc::new(|line| eprintln!("{line}")),
        ..BedOptions::default()
    })
    .await?;
    let kubeconfig = bed.kubeconfig().display().to_string();
    let env = [("KUBECONFIG", kubeconfig.as_str())];
    let mut rows = Vec::new();
    let mut padding = Padding::new(3)?;
    let runs = size.choose(10, 1);
    for &(machines, wanted) in size.choose(&SIZES[..], &[(4, 1.0)]) {
        eprintln!("status of {machines} machines");
        padding.fill(&bed, machines).await?;
        let kubectl = measure(
            bed.control_plane().kubectl(),
            &["get", "tm,tcl", "-o", "wide"],
            &env,
            runs,
        )?;
        let ichor = measure(&plugin, &["status"], &env, runs)?;
        rows.push(Row {
            what: format!("status of {machines} machines: time"),
            unit: "s",
            peer: Some(kubectl.wall),
            ours: ichor.wall,
            wanted: Some(wanted),
        });
        if let (Some(peer), Some(ours)) = (kubectl.memory, ichor.memory) {
            rows.push(Row {
                what: format!("status of {machines} machines: memory"),
                unit: "MB",
                peer: Some(peer),
                ours,
                wanted: Some(0.25),
            });
        }
    }
    bed.stop().await?;
    Ok(rows)
}
