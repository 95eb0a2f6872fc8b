//! The command `fault` in the lab's shell. It passes its words in a file to the process that owns the nodes.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use clap::{Parser, Subcommand};

use super::Layout;
use crate::assets::workspace_root;
use crate::error::{BedError, Result};
use crate::real_talos::faults::Fault;
use crate::real_talos::{RealTalos, name};

/// Begins or ends a fault of one node.
#[derive(Parser)]
#[command(name = "fault", no_binary_name = true)]
struct Args {
    /// The name of the node, such as cp-1.
    node: String,
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    #[command(flatten)]
    Inject(Fault),
    /// End all faults, and restore the power.
    Heal,
}

/// Installs the command in the shell's `home`, and serves it until the lab ends.
pub(super) fn serve(home: &Path, nodes: &Arc<RealTalos>, layout: Layout) -> io::Result<()> {
    let (directory, nodes) = (home.join(".faults"), Arc::downgrade(nodes));
    fs::create_dir_all(&directory)?;
    symlink(
        workspace_root().join("tests/support/bed/src/cluster/fault.sh"),
        directory.join("fault"),
    )?;
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(Duration::from_millis(200)).await;
            let Some(nodes) = nodes.upgrade() else { return };
            if let Err(error) = respond(&directory, &nodes, layout).await {
                eprintln!("error: failed to respond to the command fault: {error}");
            }
        }
    });
    Ok(())
}

async fn respond(directory: &Path, nodes: &RealTalos, layout: Layout) -> io::Result<()> {
    for entry in directory.read_dir()? {
        let path = entry?.path();
        if path
            .extension()
            .is_some_and(|extension| extension == "request")
        {
            let (outcome, text) = match run(&fs::read_to_string(&path)?, nodes, layout).await {
                Ok(text) => ("done", text),
                Err(error) => ("failed", format!("{error}\n")),
            };
            fs::write(path.with_extension(outcome), text)?;
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

async fn run(words: &str, nodes: &RealTalos, layout: Layout) -> Result<String> {
    let args = match Args::try_parse_from(words.split_whitespace()) {
        Ok(args) => args,
        Err(help) if !help.use_stderr() => return Ok(help.to_string()),
        Err(error) => return Err(BedError::Refused(error.to_string())),
    };
    let node = layout.nodes().find(|node| name(*node) == args.node);
    let node = node.ok_or_else(|| {
        BedError::Refused(format!("the lab did not start with a node {}", args.node))
    })?;
    match args.action {
        Action::Inject(fault) => nodes.inject(node, fault).await?,
        Action::Heal => nodes.heal(node).await?,
    }
    Ok(String::new())
}
