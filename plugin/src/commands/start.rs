//! `kubectl ichor start`: lets one waiting change pass the schedule.

use std::collections::BTreeSet;

use ichor_api::config_patch::PatchState;
use ichor_api::operation::OperationPhase;
use ichor_api::start::Start;
use ichor_api::{TalosOperation, names};
use ichor_diagnosis::age::point;
use ichor_diagnosis::findings::patch;
use ichor_diagnosis::objects::is_paused_by_user;
use ichor_diagnosis::operation::action;
use ichor_text::{abridged, printable};

use crate::cli::{DryRun, Kind, Named, Output, StartArgs};
use crate::error::{Error, exit};
use crate::io::Io;
use crate::resources::{self, is_active_rollout, name_of};
use crate::session::Session;
use crate::start::{self, LIFETIME, Scope};
use crate::target::{self, Found};
use crate::{access, output};

#[derive(Clone, Copy)]
enum Change<'a> {
    Operation(&'a TalosOperation),
    /// All pending patches of the cluster. Only the named one skips the settle time.
    Patches(&'a str),
}

/// Lists everything that would start, asks for confirmation, and stores the markers.
pub async fn run(
    session: &Session,
    args: &StartArgs,
    output: Option<Output>,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    output::only(output, &output::CHANGES, "start")?;
    io.lines_to_stderr = output.is_some();
    let namespace = Some(session.namespace.as_str());
    let mut scopes = Vec::new();
    for cluster in resources::clusters(session, namespace, None).await? {
        scopes.push(Scope::read(session, cluster).await?);
    }
    let mut operations = resources::operations(session, namespace).await?;
    operations.retain(|o| is_active_rollout(o) && (o.is_automatic() || args.ignore_checks));
    let candidates = candidates(session, args.name.as_ref(), &scopes, &operations).await?;
    let (scope, change) = target::only(session, "start", candidates).await?;
    let (cluster, name) = (&scope.cluster, name_of(&scope.cluster.metadata));
    scope.check(session)?;
    let (operation, patches) = match change {
        Change::Patches(_) => (None, scope.pending()),
        // A new extension may need its patch to boot.
        Change::Operation(own) if own.is_automatic() && own.installs_talos() => {
            (Some(own), scope.pending())
        }
        Change::Operation(own) => (Some(own), BTreeSet::new()),
    };
    let mut listed = Vec::new();
    if let Some(operation) = operation {
        check_unpaused(session, operation)?;
        require(
            session,
            "talosoperations",
            name_of(&operation.metadata),
            args,
        )
        .await?;
        listed.extend(describe(operation, scope));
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
    if let Change::Patches(name) = change {
        marker.settled = vec![name.to_owned()];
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
    let line = match output {
        Some(_) => format!("{}\n{line}", listed.join("\n")),
        None => line,
    };
    let Some(operation) = operation else {
        output::changed(session, output, "start", cluster, &line, io).await?;
        return Ok(exit::DONE);
    };
    marker.uid = operation.metadata.uid.clone().unwrap_or_default();
    marker.operation = None;
    marker.inputs.take_if(|_| !operation.is_automatic());
    if args.dry_run != DryRun::Client {
        resources::try_patch(session, operation, Start::patch(Some(&marker)), is_dry).await?;
    }
    output::changed(session, output, "start", operation, &line, io).await?;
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

/// The changes that `named` can refer to.
async fn candidates<'a>(
    session: &Session,
    named: Option<&'a Named>,
    scopes: &'a [Scope],
    operations: &'a [TalosOperation],
) -> Result<Vec<(String, (&'a Scope, Change<'a>))>, Error> {
    let rollouts = |scope: &'a Scope, fits: &dyn Fn(&TalosOperation) -> bool| -> Vec<_> {
        let own = operations
            .iter()
            .filter(|o| o.spec.cluster_ref.name == name_of(&scope.cluster.metadata) && fits(o));
        own.map(|o| {
            (
                name_of(&o.metadata).to_owned(),
                (scope, Change::Operation(o)),
            )
        })
        .collect()
    };
    let patches =
        |scope: &'a Scope, name: &'a str| (format!("tcp/{name}"), (scope, Change::Patches(name)));
    if let Some(Named {
        name,
        kind: kind @ (None | Some(Kind::Patch)),
    }) = named
    {
        for scope in scopes {
            if scope.pending().contains(name.as_str()) {
                return Ok(vec![patches(scope, name)]);
            }
            if let Some(patch) = scope.patches.iter().find(|p| name_of(&p.metadata) == name) {
                let mut states = patch
                    .status
                    .iter()
                    .flat_map(|s| &s.machines)
                    .map(|m| m.state);
                let is_staged =
                    states.any(|state| !matches!(state, PatchState::Applied | PatchState::Refused));
                return Ok(rollouts(scope, &|o| {
                    is_staged && o.is_automatic() && o.spec.reboot.is_some()
                }));
            }
        }
        if kind.is_some() {
            return super::config::patch::get(session, name)
                .await
                .map(|_| Vec::new());
        }
    }
    let found = match named {
        Some(named) => Some(Found::named(session, named).await?),
        None => None,
    };
    let mut all = Vec::new();
    for scope in scopes {
        all.extend(rollouts(scope, &|o| {
            found.iter().all(|own| own.has_operation(o))
        }));
        let machines: Vec<_> = scope
            .machines
            .iter()
            .filter(|m| found.iter().all(|own| own.has_machine(m)))
            .collect();
        // The patches are one change, but a user who must choose looks for a certain name.
        let shown = if all.is_empty() { 1 } else { usize::MAX };
        all.extend(
            patch::pending(&scope.patches, &machines)
                .into_iter()
                .take(shown)
                .map(|name| patches(scope, name)),
        );
    }
    Ok(all)
}

fn describe(operation: &TalosOperation, scope: &Scope) -> Vec<String> {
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
    let to = operation
        .upgrade_request()
        .and_then(|own| Some(format!(" to {} {}", own.component(), own.to()?)));
    let mut lines = vec![format!(
        "TalosOperation {}: {} of {}{}",
        name_of(&operation.metadata),
        action(operation),
        abridged(&names, 10),
        to.unwrap_or_default()
    )];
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
