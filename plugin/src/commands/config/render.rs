//! `kubectl ichor config render`: writes the complete configuration of each machine.

use std::path::PathBuf;

use clap::{Args, ValueHint};
use ichor_text::{count, printable};
use serde_json::{Value, json};

use super::files::{self, create_all, failure, unreadable};
use crate::args::examples;
use crate::git::local::{Manifests, Place};
use crate::ui::error::{Error, exit};
use crate::ui::io::{Env, Io};
use crate::view::config::base;

/// Write each machine's complete Talos configuration from manifests, without contacting a cluster
#[derive(Args, Clone, Debug)]
#[command(
    override_usage = "kubectl ichor config render -f <FILE> --base <DIR> --output-dir <DIR>",
    after_help = examples!("config render -f demo.yaml --base generated --output-dir out")
)]
pub struct RenderArgs {
    /// A file or directory with the TalosCluster, its TalosMachines, its TalosConfigPatches or their Secrets. Use - for stdin. Can be repeated
    #[arg(short, long, value_name = "FILE", required = true, value_hint = ValueHint::AnyPath)]
    pub filename: Vec<PathBuf>,
    /// A directory with controlplane.yaml and worker.yaml from talosctl gen config or config import --base-dir, or MACHINE.yaml for one machine
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub base: PathBuf,
    /// The directory in which to create MACHINE.yaml for each machine. No file is overwritten
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub output_dir: PathBuf,
}

/// Writes files instead of printing, because the configurations contain the cluster's keys.
pub async fn run(args: &RenderArgs, env: &Env, io: &mut Io<'_>) -> Result<u8, Error> {
    let objects = read(&args.filename, env, io).await?;
    let failed = |error| failure(&format!("nothing was rendered: {error}"), "");
    let rendered = ichor_import::render(&objects, &args.base, &env.vars).map_err(failed)?;
    let audit = rendered.audit().map_err(failed)?;
    for name in &rendered.unused {
        io.note(&format!(
            "Warning: TalosConfigPatch {} is in no configuration, because it targets none of the rendered machines. Check its spec.target, or add its TalosMachines with -f FILE.",
            printable(name)
        ));
    }
    for (machine, label) in &rendered.node_labels {
        io.note(&printable(&format!(
            "Warning: the configuration of {machine} lacks the label {label}, because a worker's kubelet may not set it. Without Ichor, set it with kubectl label node."
        )));
    }
    for field in &rendered.unknown_fields {
        io.note(&printable(&format!(
            "Warning: {field} is ignored, because the API has no such field. Check its spelling."
        )));
    }
    for machine in &rendered.unnamed {
        io.note(&format!("Warning: the host name of {machine} is not set to its spec.nodeName, which only a join by Ichor uses. Set the host name in a patch."));
    }
    let clean = base::clean(&audit, args.base.display()).words("--output-dir clean-base");
    let stale = base::stale(&audit, &format!("the directory {}", args.base.display()))
        .map(|message| (message, clean.to_string()));
    for (message, command) in stale.into_iter().chain(base::disks(&audit)) {
        io.note(&format!("Warning: {}", printable(&message)));
        io.note(&format!("  {command}"));
    }
    let (mut files, mut contents) = (Vec::new(), Vec::new());
    for (name, text) in rendered.configurations {
        let path = args.output_dir.join(format!("{name}.yaml"));
        files.push(json!({"machine": name, "path": path.to_string_lossy()}));
        contents.push((path, text));
    }
    create_all(&contents, &[])?;
    io.document(&json!({"files": files}))?;
    io.note(&format!(
        "Wrote {} to {}. The files contain the cluster's keys, so do not commit them.",
        count(files.len(), "machine configuration"),
        printable(&args.output_dir.to_string_lossy())
    ));
    Ok(exit::DONE)
}

async fn read(paths: &[PathBuf], env: &Env, io: &mut Io<'_>) -> Result<Vec<Value>, Error> {
    let mut objects = Vec::new();
    for path in paths {
        if path.is_dir() {
            let mut found = Manifests::default();
            found.read(&Place::new(path)?, env).await?;
            // A configuration without one of its patches could not be told from a complete one.
            if let Some(gap) = found.gaps.first() {
                return Err(unreadable(
                    path,
                    format!("cannot read {gap}. Pass the built manifests with -f -"),
                ));
            }
            objects.extend(found.all.into_iter().map(|manifest| manifest.object));
            continue;
        }
        let documents = files::read(path, io)?;
        if documents.has_others {
            return Err(unreadable(
                path,
                "expected Kubernetes manifests. To convert a Talos patch: kubectl ichor config import FILE",
            ));
        }
        objects.extend(documents.objects);
    }
    Ok(objects)
}
