//! `kubectl ichor start`: lets one waiting change pass the schedule.

use std::collections::BTreeSet;

use clap::Args;
use ichor_api::TalosOperation;
use ichor_api::operation::OperationPhase;
use ichor_api::start::Start;
use ichor_diagnosis::age::point;
use ichor_diagnosis::change::{Change, title};
use ichor_diagnosis::findings::patch;
use ichor_text::{abridged, printable};
use itertools::Itertools as _;

use crate::actions::audit;
use crate::actions::changes::{self, Filter};
use crate::actions::start::{self, LIFETIME, Scope, check_unpaused};
use crate::args::cluster::OfFlag;
use crate::args::parse::{self, parse_lifetime};
use crate::args::write::{WatchFlag, WriteFlags};
use crate::args::{complete, examples};
use crate::client::consent::Consent;
use crate::client::kinds::{self, Named};
use crate::client::objects::Objects;
use crate::client::resources::{self, is_active_rollout, name_of};
use crate::client::session::Session;
use crate::ui::error::Error;
use crate::ui::io::Io;
use crate::watch::work;

/// Start one waiting change now, outside its window
///
/// The change passes the maintenance windows, spec.rollout.paused and the settle time. Every other safety rule applies, and other operations keep waiting. Starting a patch or a Talos upgrade starts all pending patches. Requires the RBAC verb override.
#[derive(Args, Clone, Debug)]
#[command(after_help = examples!("start", "start tcp/kubelet --dry-run"))]
#[command(mut_arg("of", |of| of.conflicts_with("name")))]
pub struct StartArgs {
    /// A TalosOperation or TalosConfigPatch, or its cluster or machine. Optional if only one change is unfinished
    #[arg(value_name = "NAME", value_parser = parse::named(kinds::STATUS), add = complete::change())]
    pub name: Option<Named>,
    #[command(flatten)]
    pub scope: OfFlag,
    /// Also pass the health checks that fail now
    #[arg(long)]
    pub ignore_checks: bool,
    /// How long machines may start, at most 168h. Defaults to 4h
    #[arg(long = "for", value_name = "TIME", value_parser = parse_lifetime)]
    pub lifetime: Option<std::time::Duration>,
    #[command(flatten)]
    pub follow: WatchFlag,
    #[command(flatten)]
    pub write: WriteFlags,
}

/// Lists everything that would start, asks for confirmation, and stores the markers.
pub async fn run(session: &Session, args: &StartArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let objects = changes::read(session).await?;
    let change = Box::pin(find(session, args, &objects)).await?;
    let (name, operation) = (change.cluster, change.operation);
    let scope = &Scope::read(session, resources::cluster(session, name).await?).await?;
    let cluster = &scope.cluster;
    scope.check()?;
    let mut patches = scope.pending();
    // A new extension may need its patch to boot.
    if operation.is_some_and(|o| !o.is_automatic() || !o.installs_talos()) {
        patches.clear();
    }
    let mut listed = Vec::new();
    if let Some(operation) = operation {
        check_unpaused(operation)?;
        start::require(session, "talosoperations", &change.record.name).await?;
        listed.extend(describe(operation, &title(&change.record), scope));
    }
    if !patches.is_empty() {
        start::require(session, "talosclusters", name).await?;
        listed.extend(describe_patches(&patches, scope, operation.is_some()));
    }
    io.out_lines(&listed);
    let mut marker = scope.marker(
        session,
        &cluster.metadata,
        args.lifetime.unwrap_or(LIFETIME),
    );
    if args.ignore_checks {
        let (digests, lines) = start::failing_checks(cluster);
        marker.ignored_checks = digests;
        io.out_lines(lines);
    } else if let Some(failed) = cluster.failed_health_checks().first() {
        io.note(&format!(
            "Warning: without --ignore-checks, restarts still wait for {}",
            printable(&failed.message)
        ));
    }
    if let Some(loss) = scope
        .machines
        .iter()
        .find_map(ichor_diagnosis::findings::damage)
    {
        let cause = loss.cause();
        io.note(&format!("Warning: only a fix can start, because {cause}"));
    }
    // Only the named patch skips the settle time.
    if change.record.is_patch() {
        marker.settled = vec![change.record.name.clone()];
    }
    marker.operation = operation.and_then(|own| own.metadata.name.clone());
    let is_dry = session.is_dry();
    let question = format!("Start this now in {}?", session.locate(name));
    session.obtain(Consent::Required(&question), io)?;
    if !patches.is_empty() {
        resources::patch(session, cluster, Start::patch(Some(&marker))).await?;
    }
    let line = if is_dry {
        format!("Nothing was started{}.", session.dry_run.suffix())
    } else {
        format!(
            "Started. The schedule applies again at {}, or after an edit, a pause or a resume.",
            point(&marker.expires)
        )
    };
    // A document has no other place for the list.
    let notice = [listed, vec![line.clone()]].concat().join("\n");
    let Some(operation) = operation else {
        let is_recorded = audit::recorded(session, "start", cluster, &notice, io).await?;
        io.out_lines((!is_recorded).then_some(line));
        return work::patches(session, name, patches, io).await;
    };
    marker.uid = operation.metadata.uid.clone().unwrap_or_default();
    marker.operation = None;
    marker.inputs.take_if(|_| !operation.is_automatic());
    resources::patch(session, operation, Start::patch(Some(&marker))).await?;
    let is_recorded = audit::recorded(session, "start", operation, &notice, io).await?;
    io.out_lines((!is_recorded).then_some(line));
    work::operation(session, &change.record.name, io).await
}

async fn find<'a>(
    session: &Session,
    args: &StartArgs,
    objects: &'a Objects,
) -> Result<Change<'a>, Error> {
    let applies = |change: &Change<'_>| match change.operation {
        Some(o) => is_active_rollout(o) && (o.is_automatic() || args.ignore_checks),
        None => change.is_unsent(&objects.cluster(Some(change.cluster))),
    };
    let mut all = Vec::new();
    // Here a patch takes precedence over another object with its name.
    if let Some(bare) = args.name.as_ref().filter(|named| named.kind.is_none()) {
        all = Filter::Patch(bare.name.clone()).select(session, objects);
    }
    if all.is_empty() {
        let filter = Filter::named(session, args.name.as_ref(), args.scope.of.as_deref()).await?;
        all = filter.select(session, objects);
    }
    if args.name.is_some() {
        all.retain(applies);
    }
    // A cluster's patches start together.
    if all
        .iter()
        .all(|change| change.record.is_patch() && applies(change))
    {
        all.dedup_by(|a, b| a.cluster == b.cluster);
    }
    changes::only(session, "start", all, applies).await
}

fn describe(operation: &TalosOperation, title: &str, scope: &Scope) -> Vec<String> {
    let is_left = |name: &str| {
        operation.entries().is_empty()
            || operation
                .entry(name)
                .is_some_and(|entry| entry.phase != OperationPhase::Complete)
    };
    let machines: Vec<_> = scope
        .machines
        .iter()
        .filter(|m| m.spec.approved && is_left(name_of(&m.metadata)))
        .collect();
    let names: Vec<_> = machines.iter().map(|m| name_of(&m.metadata)).collect();
    let (name, names) = (name_of(&operation.metadata), abridged(&names, 10));
    let of = if operation.spec.reboot.is_some() {
        "of"
    } else {
        "on"
    };
    let mut lines = vec![format!("TalosOperation {name}: {title} {of} {names}")];
    let staged: BTreeSet<_> = machines
        .iter()
        .flat_map(|m| ichor_rollout::Machine::reported(m).entries)
        .collect();
    if !staged.is_empty() && operation.kubernetes_target().is_none() {
        let staged = staged.iter().join(", ");
        lines.push(format!("Settings that these reboots can apply: {staged}"));
    }
    let steps = ichor_upgrade::plan(&scope.cluster, &scope.machines)
        .hops
        .len();
    if operation.planned_for().is_some() && steps > usize::from(operation.spec.upgrade.is_some()) {
        lines.push(
            "Each later step of the upgrade is another operation, and waits for the schedule."
                .to_owned(),
        );
    }
    crate::ui::format::escaped(lines)
}

fn describe_patches(names: &BTreeSet<&str>, scope: &Scope, precede_upgrade: bool) -> Vec<String> {
    let targets: Vec<_> = scope
        .machines
        .iter()
        .map(|m| (name_of(&m.metadata), patch::pending(&scope.patches, &[m])))
        .collect();
    let mut lines = Vec::new();
    for name in names {
        let machines: Vec<_> = targets
            .iter()
            .filter(|(_, own)| own.contains(name))
            .map(|(machine, _)| *machine)
            .collect();
        let exists = scope.patches.iter().any(|p| name_of(&p.metadata) == *name);
        let verb = if exists { "apply to" } else { "remove from" };
        lines.push(format!(
            "TalosConfigPatch {name}: {verb} {}",
            abridged(&machines, 10)
        ));
    }
    lines.push(
        match (precede_upgrade, names.len()) {
            (true, _) => "A machine receives its patches before its upgrade.",
            (_, 1) => "No machine reboots.",
            _ => "A machine receives its patches together. No machine reboots.",
        }
        .to_owned(),
    );
    crate::ui::format::escaped(lines)
}
