//! Benchmarks the preparation of a pull request in a large repository.

use std::sync::Arc;

use ichor_bed::assets::own_program;
use ichor_bed::bed::{Bed, BedOptions};
use ichor_bed::error::Result;
use ichor_bed::gitops::{Manager, PENDING};

use crate::Size;
use crate::command::measure;
use crate::table::Row;

/// Runs the benchmark and reports progress on stderr.
pub async fn run(size: Size) -> Result<Vec<Row>> {
    let plugin = own_program("kubectl-ichor", "KUBECTL_ICHOR", |line| {
        eprintln!("{line}");
    })
    .await?;
    let bed = Bed::start(BedOptions {
        control_planes: 1,
        gitops: Manager::Flux,
        progress: Arc::new(|line| eprintln!("{line}")),
        ..BedOptions::default()
    })
    .await?;
    let count = size.choose(3000, 3);
    let text = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: other}\n";
    let paths: Vec<String> = (0..count)
        .map(|n| format!("apps/{}/{n}.yaml", n % 50))
        .collect();
    let files: Vec<(&str, Option<&[u8]>)> = paths
        .iter()
        .map(|path| (path.as_str(), Some(text.as_bytes())))
        .collect();
    let host = bed.gitops()?.host();
    host.repository(|repository| repository.commit("main", &files));
    eprintln!("a proposal to a repository of {count} files");
    let kubectl = bed.kubectl();
    let env: Vec<(&str, &str)> = kubectl
        .get_envs()
        .filter_map(|(key, value)| Some((key.to_str()?, value.map_or(Some(""), |v| v.to_str())?)))
        .collect();
    let cost = measure(
        &plugin,
        &["approve", PENDING, "--dry-run=server"],
        &env,
        size.choose(3, 1),
    )?;
    bed.stop().await?;
    Ok(vec![Row {
        what: format!("a proposal to a repository of {count} files"),
        unit: "s",
        peer: None,
        ours: cost.wall,
        wanted: Some(5.0),
    }])
}
