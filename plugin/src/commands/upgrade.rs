//! `kubectl ichor upgrade`: sets the target versions of a cluster.

use clap::{ArgGroup, Args};
use ichor_text::printable;
use ichor_upgrade::running;

use crate::actions::upgrade::{change, pins, submit};
use crate::actions::write::flow::GatedWrite;
use crate::actions::write::{Call, Targets};
use crate::args::examples;
use crate::args::versions::{VersionsArgs, factories, requested, stored, with_targets};
use crate::args::write::{GatedFlags, on_server};
use crate::client::resources::name_of;
use crate::client::session::Session;
use crate::client::target::find;
use crate::plan::upgrade::preview;
use crate::plan::write::Action;
use crate::ui::error::{Error, exit, ichor};
use crate::ui::io::Io;
use crate::watch::{upgrade, wait};

/// Upgrade Talos and Kubernetes
///
/// Opens a pull request if the cluster is managed from Git. Without a version, -w only follows the current upgrade.
#[derive(Args, Clone, Debug)]
#[command(
    override_usage = "kubectl ichor upgrade [OPTIONS] [CLUSTER]",
    after_help = examples!("upgrade --talos v1.14.1 --kubernetes v1.37.0 -w", "upgrade --talos v1.13.9 --machine worker-1", "upgrade -w")
)]
#[command(mut_arg("dry_run", on_server))]
#[command(group(ArgGroup::new("request").args(["talos", "kubernetes", "watch"]).required(true).multiple(true)))]
pub struct UpgradeArgs {
    #[command(flatten)]
    pub versions: VersionsArgs,
    /// Set the versions even if the upgrade is blocked. It starts once the cause is fixed
    #[arg(long)]
    pub queue: bool,
    #[command(flatten)]
    pub flags: GatedFlags,
}

/// Sets the versions directly, in a pull request or with override.
pub async fn run(session: &Session, args: &UpgradeArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let stored = stored(session, &args.versions).await?;
    let base = (!args.versions.machine.is_empty()).then(|| pins(&stored.spec.talos.pins));
    let cluster = with_targets(session, stored, &args.versions).await?;
    let name = name_of(&cluster.metadata);
    let versions: Vec<_> = requested(&args.versions).collect();
    let mut changes: Vec<_> = versions.iter().cloned().map(change).collect();
    changes.extend(base.as_ref().map(|_| pins(&cluster.spec.talos.pins)));
    if changes.is_empty() {
        io.require_format(&[], "upgrade without a version")?;
        return Box::pin(upgrade::run(session, name, &versions, io)).await;
    }
    let call = Call::Upgrade(Targets {
        fields: &changes,
        base: base.as_ref(),
    });
    let write = GatedWrite::new(session, call, name);
    let preview = preview(session, &cluster, factories(&args.versions, &session.env));
    let (preview, ahead) = tokio::join!(Box::pin(preview), write.read_ahead());
    let preview = preview?;
    // A Talos target that was already blocked does not hold back this request.
    let queue = args.queue
        || (preview.plan.kubernetes_is_independent
            && preview.holds.is_empty()
            && args.versions.talos.is_none());
    // A pin that installs nothing is often the way out of a blocked upgrade.
    let mut only_holds = base.is_some();
    for typed in &args.versions.machine {
        only_holds &= running::talos(&find(session, typed).await?).ok() >= args.versions.talos;
    }
    if let (Some(version), Some(_)) = (&args.versions.talos, &base) {
        let machines = printable(&args.versions.machine.join(", ")).to_string();
        io.note(&format!("This change pins {machines} to Talos {version}."));
    }
    let code = submit(write, ahead, Some(&preview), queue || only_holds, io).await?;
    if code != exit::DONE || session.is_dry() {
        return Ok(code);
    }
    if session.watch {
        if base.is_some() {
            let has_pins = |object: &serde_json::Value| changes[0].is_made(object);
            wait::for_sync(session, Action::Upgrade, name, has_pins, io).await?;
        }
        return Box::pin(upgrade::run(session, name, &versions, io)).await;
    }
    if !preview.plan.is_up_to_date() {
        io.hint("To watch the upgrade:", ichor("upgrade", name).words("-w"));
    }
    Ok(exit::DONE)
}
