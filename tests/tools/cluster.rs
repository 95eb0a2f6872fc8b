//! Runs a real Talos cluster with Ichor installed until it is interrupted: `make cluster`.

use std::process::ExitCode;

use clap::Parser;
use ichor_bed::cluster::{Cluster, Layout};
use ichor_bed::real_talos::{address, isolated};

#[derive(Parser)]
struct Args {
    /// The number of control planes. One more node waits in maintenance mode.
    #[arg(value_parser = clap::value_parser!(u8).range(1..=4))]
    nodes: u8,
    /// The number of workers.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=3))]
    workers: u8,
    /// Starts with Talos 1.13 and Kubernetes 1.33.
    #[arg(long)]
    previous: bool,
    /// Runs Cilium instead of Flannel and kube-proxy.
    #[arg(long)]
    cilium: bool,
}

fn main() -> ExitCode {
    let args = Args::parse();
    let count = usize::from(args.nodes);
    let layout = Layout {
        control_planes: count,
        workers: args.workers.into(),
        previous_talos: args.previous,
        previous_kubernetes: args.previous,
        cilium: args.cilium,
    };
    let words: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let result = isolated("manual", &words, async || {
        let cluster = Cluster::start(layout).await?;
        cluster.install().await?;
        cluster.nodes.power_on(count + 1).await?;
        println!(
            "\nThe cluster is ready, and a spare node waits at {}. Press Ctrl-C to delete it.\n\
             For a shell with kubectl, talosctl and fault, run in another terminal:\n  {}/shell",
            address(count + 1),
            cluster.logs.display()
        );
        std::future::pending().await
    });
    if let Err(error) = result {
        eprintln!("error: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
