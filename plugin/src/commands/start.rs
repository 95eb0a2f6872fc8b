//! `kubectl ichor start`: lets one waiting change pass the schedule.

use std::collections::BTreeSet;

use ichor_api::operation::OperationPhase;
use ichor_api::start::Start;
use ichor_api::{TalosOperation, names};
use ichor_diagnosis::age::point;
use ichor_diagnosis::findings::patch;
use ichor_diagnosis::objects::is_paused_by_user;
use ichor_text::{abridged, printable};

use crate::changes::{self, Change, Filter, Work};
use crate::cli::{DryRun, StartArgs};
use crate::error::{Error, exit};
use crate::io::Io;
use crate::resources::{self, is_active_rollout, name_of};
use crate::session::Session;
use crate::start::{self, LIFETIME, Scope};
use crate::{access, output};

/// Lists everything that would start, asks for confirmation, and stores the markers.
pub async fn run(session: &Session, args: &StartArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    output::only(io.output, &output::CHANGES, "start")?;
    io.lines_to_stderr = io.output.is_some();
    let change = Box::pin(find(session, args)).await?;
    let (name, operation) = (&change.cluster, change.operation());
    let scope = &Scope::read(session, resources::cluster(session, name).await?).await?;
    let cluster = &scope.cluster;
    scope.check(session)?;
    let mut patches = scope.pending();
    // A new extension may need its patch to boot.
    if operation.is_some_and(|o| !o.is_automatic() || !o.installs_talos()) {
        patches.clear();
    }
    let mut listed = Vec::new();
    if let Some(operation) = operation {
        check_unpaused(session, operation)?;
        require(session, "talosoperations", &change.name, args).await?;
        listed.extend(describe(operation, &change.title, scope));
    }
    if !patches.is_empty() {
        require(session, "talosclusters", name, args).await?;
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
    // Only the named patch skips the settle time.
    if change.is_patch() {
        marker.settled = vec![change.name.clone()];
    }
    marker.operation = operation.and_then(|own| own.metadata.name.clone());
    let is_dry = args.dry_run != DryRun::None;
    if !args.yes && !is_dry {
        start::confirm(
            &format!(
                "Start this now in TalosCluster {}/{name} ({})?",
                session.namespace,
                printable(&session.place)
            ),
            io,
        )?;
    }
    if !patches.is_empty() && args.dry_run != DryRun::Client {
        resources::try_patch(session, cluster, Start::patch(Some(&marker)), is_dry).await?;
    }
    let line = if is_dry {
        "Nothing was started (dry run).".to_owned()
    } else {
        format!(
            "Started. The schedule applies again at {}, or after an edit or a pause.",
            point(&marker.expires)
        )
    };
    let line = match io.output {
        Some(_) => format!("{}\n{line}", listed.join("\n")),
        None => line,
    };
    let Some(operation) = operation else {
        output::changed(session, "start", cluster, &line, io).await?;
        return Ok(exit::DONE);
    };
    marker.uid = operation.metadata.uid.clone().unwrap_or_default();
    marker.operation = None;
    marker.inputs.take_if(|_| !operation.is_automatic());
    if args.dry_run != DryRun::Client {
        resources::try_patch(session, operation, Start::patch(Some(&marker)), is_dry).await?;
    }
    output::changed(session, "start", operation, &line, io).await?;
    Ok(exit::DONE)
}

/// Fails before the first of two writes, and before the prompt.
async fn require(
    session: &Session,
    resource: &'static str,
    name: &str,
    args: &StartArgs,
) -> Result<(), Error> {
    if args.dry_run == DryRun::Client {
        return Ok(());
    }
    access::require(
        session,
        &access::override_of(session, resource, name),
        &["override", "patch"],
    )
    .await
}

pub(super) fn check_unpaused(session: &Session, operation: &TalosOperation) -> Result<(), Error> {
    let hold = operation.status.as_ref().and_then(|s| s.hold.as_deref());
    if !is_paused_by_user(operation)
        && (hold.is_none() || hold == operation.annotation(names::RESUME))
    {
        return Ok(());
    }
    let name = name_of(&operation.metadata);
    let why = session.suggest("kubectl ichor why", name, "");
    Err(Error::Refused(format!(
        "nothing was started, because TalosOperation {name} is paused. To see how to continue:\n  {why}"
    )))
}

async fn find(session: &Session, args: &StartArgs) -> Result<Change, Error> {
    let applies = |change: &Change| match &change.work {
        Work::Operation(o) => is_active_rollout(o) && (o.is_automatic() || args.ignore_checks),
        Work::Patch { is_unsent, .. } => *is_unsent,
        Work::Removal | Work::Join(_) => false,
    };
    let mut all = Vec::new();
    // Here a patch takes precedence over another object with its name.
    if let Some(bare) = args.name.as_ref().filter(|named| named.kind.is_none()) {
        all = Filter::Patch(bare.name.clone()).changes(session).await?;
    }
    if all.is_empty() {
        let filter = Filter::named(session, args.name.as_ref()).await?;
        all = filter.changes(session).await?;
    }
    if args.name.is_some() {
        all.retain(applies);
    }
    // A cluster's patches start together.
    if all
        .iter()
        .all(|change| change.is_patch() && applies(change))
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
        lines.push(format!(
            "Settings that these reboots can apply: {}",
            Vec::from_iter(staged).join(", ")
        ));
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
    crate::format::escaped(lines)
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
    crate::format::escaped(lines)
}
