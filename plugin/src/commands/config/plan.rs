//! `kubectl ichor config plan`: previews patches against the stored patches and machine records.

use std::path::PathBuf;

use clap::{Args, ValueHint};
use ichor_api::MachineRole;

use super::proposed::Input;
use crate::actions::patch;
use crate::actions::predict::{check, predict};
use crate::args::examples;
use crate::args::parse::role;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::ui::error::{Error, exit};
use crate::ui::io::Io;
use crate::view::config::plan::Report;

/// Preview which machines a patch reaches and how each path is applied. Changes nothing
///
/// Exits with 3 if a setting is invalid or refused, or if the patches set both forms of a setting.
///
/// A setting with the effect `Install` applies at the next installation, upgrade or volume creation. One with `ClusterWide`
/// affects Kubernetes objects, which Talos may not update or remove.
#[derive(Args, Clone, Debug)]
#[command(after_help = examples!("config plan -f patches.yaml"))]
pub struct ConfigPlanArgs {
    /// A file or directory with TalosConfigPatch manifests and their Secrets, or a Talos patch. Use - for stdin. Can be repeated
    #[arg(short, long, value_name = "FILE", required = true, value_hint = ValueHint::AnyPath)]
    pub filename: Vec<PathBuf>,
    /// The role that a Talos patch targets. Defaults to both roles. Manifests have their own target
    #[arg(long, value_parser = role())]
    pub role: Option<MachineRole>,
}

/// Exits with 3 if a patch is invalid or refused. It only reads, and prints no values.
pub async fn run(session: &Session, args: &ConfigPlanArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let input = Input::read(&args.filename, &session.env, io).await?;
    let namespace = Some(session.namespace.as_str());
    let (clusters, machines, stored) = tokio::join!(
        resources::clusters(session, namespace, None),
        resources::machines(session, namespace, None),
        resources::patches(session, namespace),
    );
    let (clusters, machines, stored) = (clusters?, machines?, stored?);
    let all = input.patches(&session.namespace, &clusters, args.role)?;
    let mut report = Report {
        not_checked: input.not_checked.clone(),
        ..Report::default()
    };
    for proposed in &all {
        let name = &proposed.patch.spec.cluster_ref.name;
        let Some(cluster) = clusters
            .iter()
            .find(|cluster| name_of(&cluster.metadata) == name)
        else {
            let object = format!("TalosCluster {}", ichor_text::printable(name));
            return Err(resources::not_found(session, object).await);
        };
        report.patches.push(check(
            proposed,
            input.has_text(&proposed.patch),
            cluster,
            &machines,
        ));
    }
    predict(&mut report, all, patch::parse(stored, &clusters), &machines);
    io.show(&report, report.lines(session.format(io).width))?;
    let is_refused = report
        .patches
        .iter()
        .any(|patch| !patch.refusals.is_empty());
    Ok(if is_refused {
        exit::REFUSED
    } else {
        exit::DONE
    })
}
