//! Runs a real Talos cluster with Ichor installed until it is interrupted: `make cluster`.

use std::process::ExitCode;

use clap::Parser;
use ichor_tests::cluster::Cluster;
use ichor_tests::real_talos::{address, isolated};

#[derive(Parser)]
struct Args {
    /// The number of control planes. One more node waits in maintenance mode.
    #[arg(value_parser = clap::value_parser!(u8).range(1..=7))]
    nodes: u8,
}

fn main() -> ExitCode {
    let count = usize::from(Args::parse().nodes);
    let result = isolated("manual", &[&count.to_string()], async || {
        let cluster = Cluster::start(count).await?;
        for node in 1..=count {
            cluster.nodes.add_uuid(node).await?;
        }
        cluster.install().await?;
        cluster.nodes.power_on(count + 1).await?;
        println!(
            "\nThe cluster is ready, and a spare node waits at {}. Press Ctrl-C to delete it.\n\
             For a shell with kubectl and talosctl, run in another terminal:\n  {}/shell",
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
