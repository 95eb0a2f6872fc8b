//! Counts the sequential round trips of each command, on a slow link to 5 and 200 machines.

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use ichor_bed::assets::own_program;
use ichor_bed::error::{BedError, Result};
use kube::config::Kubeconfig;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep, sleep_until};

use super::cluster::Cluster;
use super::{Options, stop};
use crate::Size;
use crate::table::Row;

const ROUND_TRIP: Duration = Duration::from_millis(100);
/// The most round trips of `plan`, `doctor` and a dry run, including the handshakes of TCP and TLS.
const GOAL: f64 = 8.0;

const COMMANDS: &[&str] = &[
    "version",
    "status",
    "status worker-1",
    "why",
    "history",
    "export",
    "init demo",
    "drain status worker-1",
    "where worker-1",
    "config diff",
    "extensions list",
    "override check worker-1",
    "override list",
    "doctor --timeout 0",
    "plan upgrade --talos v1.14.2",
    "plan reboot cp-1",
    "plan reboot --all",
    "plan shutdown worker-1",
    "plan remove worker-1",
    "plan replace worker-1",
    "upgrade --talos v1.14.2 --dry-run",
    "reboot worker-1 --dry-run",
    "reboot --all --dry-run",
    "shutdown worker-1 --dry-run",
    "remove worker-1 --dry-run",
    "reset worker-1 --dry-run",
    "replace worker-1 --dry-run",
    "add worker-0 --address 192.0.2.1 --role worker --dry-run",
    "approve worker-1 --dry-run",
    "pause tcl/demo --dry-run",
    "config apply worker-1 --dry-run",
    "config delete-patch patch-0 --dry-run",
    "undo tcp/patch-0 --dry-run",
];

pub async fn run(options: &Options, size: Size) -> Result<Vec<Row>> {
    let plugin = own_program("kubectl-ichor", "KUBECTL_ICHOR", |line| eprintln!("{line}")).await?;
    let clusters = options.start(size.choose(&[5, 200], &[5]), &[1]).await?;
    let mut rows = Vec::new();
    for cluster in &clusters {
        cluster.set_settle(2).await?;
        cluster.create_patches(options.deadline()).await?;
        cluster
            .edit(json!({"rollout": {"allowDowntime": true}}))
            .await?;
        let port = api_port(cluster)?;
        let (direct, slow) = (
            proxy(port, Duration::ZERO).await?,
            proxy(port, ROUND_TRIP).await?,
        );
        for command in COMMANDS {
            let time = async |server| fastest(&plugin, cluster, command, server, size).await;
            let (base, delayed) = (time(direct).await?, time(slow).await?);
            let trips = delayed.saturating_sub(base).div_duration_f64(ROUND_TRIP);
            let what = format!("{}: {command}, in {delayed:.1?}", cluster.name);
            let row = Row::new(what, "trips", trips.round());
            let has_goal = ["plan ", "doctor", "--dry-run"]
                .iter()
                .any(|word| command.contains(word));
            rows.push(if has_goal { row.goal(GOAL) } else { row });
        }
    }
    stop(clusters).await?;
    Ok(rows)
}

fn api_port(cluster: &Cluster) -> Result<u16> {
    let kubeconfig = Kubeconfig::read_from(cluster.bed.kubeconfig()).unwrap_or_default();
    let mut servers = kubeconfig.clusters.into_iter();
    let port =
        servers.find_map(|named| named.cluster?.server?.parse::<http::Uri>().ok()?.port_u16());
    port.ok_or_else(|| BedError::Refused("the kubeconfig names no port".to_owned()))
}

/// The shortest of several runs. A command may report an obstacle, but must not fail.
async fn fastest(
    plugin: &Path,
    cluster: &Cluster,
    command: &str,
    port: u16,
    size: Size,
) -> Result<Duration> {
    let mut shortest = Duration::MAX;
    for _ in 0..size.choose(3, 1) {
        let began = Instant::now();
        let output = tokio::process::Command::new(plugin)
            .args(command.split(' '))
            .arg(format!("--server=https://127.0.0.1:{port}"))
            .env("KUBECONFIG", cluster.bed.kubeconfig())
            .env("ICHOR_FACTORY", cluster.bed.factory_url())
            .stdin(Stdio::null())
            .output()
            .await
            .map_err(|e| BedError::io(format!("failed to run {command}"), e))?;
        if !matches!(output.status.code(), Some(0 | 4)) {
            let cause = String::from_utf8_lossy(&output.stderr);
            return Err(BedError::Refused(format!("{command} failed: {cause}")));
        }
        shortest = shortest.min(began.elapsed());
    }
    Ok(shortest)
}

/// Forwards connections to `target`, and delays each `round_trip`. Returns the port.
async fn proxy(target: u16, round_trip: Duration) -> Result<u16> {
    let failed = |e| BedError::io("failed to start the proxy", e);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
        .await
        .map_err(failed)?;
    let port = listener.local_addr().map_err(failed)?.port();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(async move {
                // The handshake of TCP.
                sleep(round_trip).await;
                let server = TcpStream::connect((Ipv4Addr::LOCALHOST, target)).await?;
                client.set_nodelay(true).and(server.set_nodelay(true))?;
                let ((requests, client), (responses, server)) =
                    (client.into_split(), server.into_split());
                let delay = round_trip / 2;
                tokio::try_join!(
                    forward(requests, server, delay),
                    forward(responses, client, delay)
                )
            });
        }
    });
    Ok(port)
}

async fn forward(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    delay: Duration,
) -> std::io::Result<()> {
    let (sender, mut in_flight) = tokio::sync::mpsc::unbounded_channel();
    let read = async move {
        let mut buffer = vec![0; 1 << 16];
        while let length @ 1.. = from.read(&mut buffer).await? {
            let _ = sender.send((Instant::now() + delay, buffer[..length].to_vec()));
        }
        Ok(())
    };
    let write = async move {
        while let Some((arrival, bytes)) = in_flight.recv().await {
            sleep_until(arrival).await;
            to.write_all(&bytes).await?;
        }
        Ok(())
    };
    tokio::try_join!(read, write).map(drop)
}
