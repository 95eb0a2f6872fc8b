//! Compares a verified backup with a snapshot that is piped through `zstd` and `age` and uploaded.
//!
//! Real etcd writes the database. A simulated machine serves it to both sides in Talos' chunk size.
//! Both compress at level 1.
//!
//! A backup misses its goal because it does more than the pipe. It hashes the snapshot, writes an encrypted temporary copy,
//! checks every page of that copy, decodes and hashes its own output, and downloads the upload. No single step dominates.

use std::error::Error;
use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use futures::TryStreamExt as _;
use ichor_backup::snapshot::sha256;
use ichor_backup::store::Store;
use ichor_bed::BedError;
use ichor_bed::assets::{ControlPlanePrograms, installed};
use ichor_bed::backups::Backups;
use ichor_bed::bed::{Bed, BedOptions};
use ichor_bed::net::free_port;
use ichor_bed::process::Supervisor;
use ichor_bed::wait::until;
use ichor_talos::TalosClient;
use ichor_talos::config::TalosConfig;
use serde_json::json;
use tokio::io::{AsyncWriteExt as _, BufWriter};

use crate::Size;
use crate::process::Process;
use crate::table::Row;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const MB_PER_MIB: f64 = 1.048_576;

pub async fn run(size: Size) -> ichor_bed::Result<Vec<Row>> {
    for program in ["zstd", "age"] {
        installed(program, "the backup benchmark")?;
    }
    let bed = Bed::start(BedOptions {
        control_planes: 1,
        workers: 0,
        ..BedOptions::default()
    })
    .await?;
    let rows = Box::pin(measure(&bed, size)).await;
    bed.stop().await?;
    rows.map_err(|error| BedError::Refused(error.to_string()))
}

async fn measure(bed: &Bed, size: Size) -> Result<Vec<Row>> {
    let agent = Process::agent(bed).await?;
    let idle = agent.resident_mib()?;
    let backups = Backups::enable(bed).await?;
    let (file, mut rows) = (bed.state().join("large.snapshot"), Vec::new());
    bed.node("cp-1")?.replace_snapshot(Some(file.clone()));
    for megabytes in size.choose(vec![100, 1000], vec![2]) {
        eprintln!("writing {megabytes} MB to etcd");
        write_snapshot(&file, megabytes * 1_000_000).await?;
        let (mut peer, mut ours) = ([0.0; 3], [0.0; 3]);
        for (peer, ours) in peer.iter_mut().zip(&mut ours) {
            let start = Instant::now();
            pipe(bed, &backups).await?;
            *peer = start.elapsed().as_secs_f64();
            let backup = backups.take().await?;
            *ours = start.elapsed().as_secs_f64() - *peer;
            eprintln!(
                "{} bytes stored as {}: pipe {peer:.2} s, agent {ours:.2} s",
                backup.database_size, backup.size
            );
        }
        peer.sort_by(f64::total_cmp);
        ours.sort_by(f64::total_cmp);
        rows.extend([
            Row {
                what: format!("backup of {megabytes} MB against zstd and age: median time"),
                unit: "s",
                peer: Some(peer[1]),
                ours: ours[1],
                wanted: Some(if megabytes >= 1000 { 1.3 } else { 1.5 }),
            },
            Row {
                what: format!("backup of {megabytes} MB: extra agent memory"),
                unit: "MB",
                peer: None,
                ours: (agent.peak_mib()? - idle) * MB_PER_MIB,
                wanted: Some(32.0),
            },
        ]);
    }
    Ok(rows)
}

async fn pipe(bed: &Bed, backups: &Backups) -> Result<()> {
    let config = TalosConfig::parse(&bed.sim().talosconfig()?, jiff::Timestamp::now())?;
    let client = TalosClient::connect(&config, &bed.node("cp-1")?.address().to_string())?;
    let object = tempfile::tempfile()?;
    let mut shell = tokio::process::Command::new("bash")
        .args([
            "-o",
            "pipefail",
            "-c",
            "zstd -1 | age -r \"$0\"",
            &backups.recipient,
        ])
        .stdin(Stdio::piped())
        .stdout(object.try_clone()?)
        .spawn()?;
    let mut input = BufWriter::with_capacity(1 << 16, shell.stdin.take().ok_or("no pipe")?);
    let mut chunks = client.etcd_snapshot().await?;
    while let Some(chunk) = chunks.try_next().await? {
        input.write_all(&chunk).await?;
    }
    input.flush().await?;
    drop(input);
    if !shell.wait().await?.success() {
        return Err("zstd or age failed".into());
    }
    let size = object.metadata()?.len();
    Ok(Store::new(&backups.s3.config())?
        .upload("piped", object, size)
        .await?)
}

/// About 3 kB of repeated field names and unique values.
fn object() -> String {
    let field = |n| {
        format!(
            "\"f:app.kubernetes.io/field-{n}\":{{\"f:uid\":\"{:016x}\"}}",
            rand::random::<u64>()
        )
    };
    (0..50).map(field).collect::<Vec<_>>().join(",")
}

async fn write_snapshot(file: &Path, size: u64) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let (url, peer) = (
        format!("http://127.0.0.1:{}", free_port()?),
        format!("http://127.0.0.1:{}", free_port()?),
    );
    let mut command = Command::new(ControlPlanePrograms::find(|_| {}).await?.etcd());
    command
        .args([
            "--listen-client-urls",
            &url,
            "--advertise-client-urls",
            &url,
            "--listen-peer-urls",
            &peer,
        ])
        .args(["--unsafe-no-fsync", "--data-dir"])
        .arg(directory.path().join("etcd"));
    let supervisor = Supervisor::new(directory.path(), &[])?;
    let etcd = supervisor.spawn("etcd", command)?;
    let client = reqwest::Client::builder().no_proxy().build()?;
    let stored = async || -> Result<u64> {
        let response = client
            .post(format!("{url}/v3/maintenance/status"))
            .body("{}")
            .send()
            .await?;
        Ok(response.json::<serde_json::Value>().await?["dbSize"]
            .as_str()
            .unwrap_or_default()
            .parse()?)
    };
    until(Duration::from_mins(1), "etcd to start", async || {
        stored().await.map_err(|e| e.to_string())
    })
    .await?;
    while stored().await? < size {
        let put = |_| {
            let key = format!("/registry/pods/default/{:016x}", rand::random::<u64>());
            json!({"requestPut": {"key": BASE64_STANDARD.encode(key), "value": BASE64_STANDARD.encode(object())}})
        };
        let transaction = json!({"success": (0..128).map(put).collect::<Vec<_>>()});
        client
            .post(format!("{url}/v3/kv/txn"))
            .json(&transaction)
            .send()
            .await?
            .error_for_status()?;
    }
    // A snapshot omits the space that bbolt preallocates. Wait until the last batch is committed.
    tokio::time::sleep(Duration::from_secs(2)).await;
    let length = stored().await?;
    etcd.kill().await?;
    let mut snapshot = fs::read(directory.path().join("etcd/member/snap/db"))?;
    snapshot.resize(length.try_into()?, 0);
    for digits in sha256(&snapshot).as_bytes().chunks(2) {
        snapshot.push(u8::from_str_radix(str::from_utf8(digits)?, 16)?);
    }
    fs::write(file, snapshot)?;
    Ok(File::open(file)?.sync_all()?)
}
