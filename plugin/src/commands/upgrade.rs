//! `kubectl ichor upgrade` and `plan upgrade`: preview and set the target versions of a cluster.

mod clients;
mod obstacles;
mod watch;

use std::collections::BTreeSet;

use ichor_api::TalosCluster;
use ichor_api::upgrade::Component;
use ichor_text::printable;

use crate::cli::{DryRun, Output, UpgradeWriteArgs, VersionsArgs};
use crate::commands::extensions::{availability, differences};
use crate::error::{Error, exit};
use crate::factory::Factories;
use crate::io::{Env, Io};
use crate::propose::Change;
use crate::resources::{self, name_of};
use crate::session::Session;
use crate::view::upgrade::Preview;
use crate::write::flow::Call;
use crate::write::plan::Action;
use crate::{interrupt, output};

/// Prints the plan. The exit code tells whether the upgrade is blocked.
pub async fn plan(session: &Session, args: &VersionsArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let cluster = with_targets(session, args).await?;
    let preview = preview(session, &cluster, factories(args, &session.env)).await?;
    match io.output {
        Some(form @ (Output::Json | Output::Yaml)) => output::document(io, form, &preview)?,
        _ => io.out_lines(preview.lines(io.output == Some(Output::Wide))),
    }
    Ok(if preview.is_blocked() || !preview.obstacles.is_empty() {
        exit::WAIT
    } else {
        exit::DONE
    })
}

/// Sets the versions directly, in a pull request or with override.
pub async fn run(
    session: &Session,
    args: &UpgradeWriteArgs,
    override_asked: bool,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    output::only(io.output, &output::CHANGES, "upgrade")?;
    let cluster = with_targets(session, &args.versions).await?;
    let (name, changes) = (
        name_of(&cluster.metadata),
        requested(&args.versions).map(change).collect::<Vec<_>>(),
    );
    if changes.is_empty() {
        output::only(io.output, &[], "upgrade without a version")?;
        return Box::pin(watch::run(session, name, &args.versions, io)).await;
    }
    let preview = preview(session, &cluster, factories(&args.versions, &session.env)).await?;
    // A Talos target that was already blocked does not hold back this request.
    let queue = args.queue
        || (preview.plan.kubernetes_is_independent
            && preview.holds.is_empty()
            && args.versions.talos.is_none());
    let dry_run = args.dry_run != DryRun::None;
    let call = Call {
        versions: &changes,
        silent: args.yes,
        override_asked,
        dry_run,
        ..Call::new(session, Action::Upgrade, name)
    };
    let code = Box::pin(submit(call, Some(&preview), queue, io)).await?;
    if code != exit::DONE || dry_run {
        return Ok(code);
    }
    if args.watch {
        io.lines_to_stderr = io.output.is_some();
        return Box::pin(watch::run(session, name, &args.versions, io)).await;
    }
    if !preview.plan.is_up_to_date() {
        io.note(&format!(
            "To watch the upgrade:\n  {}",
            session.suggest("kubectl ichor upgrade", name, "-w")
        ));
    }
    Ok(exit::DONE)
}

/// Shows the plan, asks for confirmation and writes. `preview` is `None` if nothing changes.
pub(super) async fn submit(
    mut call: Call<'_>,
    preview: Option<&Preview>,
    queue: bool,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let (session, action, name) = (call.session, call.action, call.name);
    if let Some(preview) = preview {
        let what = if action == Action::Upgrade {
            "versions"
        } else {
            "installers"
        };
        io.note(&preview.lines(false).join("\n"));
        if preview.is_blocked() && !queue {
            io.note(&format!("\nNothing was changed. To set the {what} anyway, so that the upgrade starts once it is possible, add --queue."));
            let reasons: BTreeSet<_> = preview.plan.blockers.iter().map(|b| b.reason).collect();
            let blocked = Error::Blocked {
                is_refused: false,
                reasons: reasons.into_iter().map(Into::into).collect(),
                message: preview.lines(false).join("\n"),
            };
            output::blocked(io, &blocked);
            return Ok(exit::WAIT);
        }
        if !call.silent
            && !call.dry_run
            && io.is_interactive()
            && !io.confirm(&format!(
                "\nSet these {what} for TalosCluster {}/{name} ({})?",
                session.namespace,
                printable(&session.place)
            ))
        {
            return Err(Error::declined());
        }
    }
    call.interactive = io.is_interactive();
    let ended = call
        .perform(io, std::pin::pin!(interrupt::pressed()))
        .await?;
    Ok(ended.code)
}

fn factories<'a>(args: &'a VersionsArgs, env: &'a Env) -> Factories<'a> {
    let flag = args.factory.as_deref();
    Factories { flag, env }
}

fn requested(args: &VersionsArgs) -> impl Iterator<Item = (Component, String)> {
    let versions = Component::ALL
        .into_iter()
        .zip([&args.talos, &args.kubernetes]);
    versions.filter_map(|(component, version)| Some((component, version.as_ref()?.to_string())))
}

pub(super) fn change((component, version): (Component, String)) -> Change {
    Change {
        path: match component {
            Component::Talos => &["spec", "talos", "version"],
            Component::Kubernetes => &["spec", "kubernetes", "version"],
        },
        value: version.into(),
    }
}

/// The cluster as it would be with the requested versions.
async fn with_targets(session: &Session, args: &VersionsArgs) -> Result<TalosCluster, Error> {
    let mut cluster =
        resources::named_or_only_cluster(session, args.cluster.as_deref(), "plan upgrade").await?;
    for (component, version) in requested(args) {
        match component {
            Component::Talos => cluster.spec.talos.version = Some(version),
            Component::Kubernetes => {
                cluster.spec.kubernetes.get_or_insert_default().version = Some(version);
            }
        }
    }
    if !cluster.manages_versions() {
        return Err(Error::Usage(format!(
            "TalosCluster {} has no target version. Add --talos or --kubernetes",
            name_of(&cluster.metadata)
        )));
    }
    Ok(cluster)
}

/// Plans the upgrade of `cluster`, which may differ from the stored one.
pub(super) async fn preview(
    session: &Session,
    cluster: &TalosCluster,
    factories: Factories<'_>,
) -> Result<Preview, Error> {
    let name = name_of(&cluster.metadata);
    let machines = resources::machines(session, Some(&session.namespace), Some(name)).await?;
    let here = session.here();
    let mut preview = Preview::new(cluster, &machines, &here);
    let checked = availability::check(&mut preview.plan, cluster, &machines, factories, &here);
    let unchecked = Box::pin(checked).await;
    preview.notes.extend(unchecked);
    let differences = Box::pin(differences::check(
        &mut preview.plan,
        cluster,
        &machines,
        factories,
    ))
    .await;
    preview.notes.extend(differences);
    if preview
        .plan
        .hops
        .iter()
        .any(|hop| hop.component == Component::Kubernetes)
    {
        preview.add_foreign_nodes(
            crate::plan::nodes::read(session, Some(cluster))
                .await
                .as_deref(),
            &machines,
        );
    }
    Box::pin(clients::describe(session, &mut preview, cluster, &machines)).await;
    if !preview.plan.hops.is_empty() {
        Box::pin(obstacles::check(session, &mut preview, cluster)).await;
    }
    Ok(preview)
}
