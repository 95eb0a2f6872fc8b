//! `kubectl ichor history`: lists the recent and the unfinished changes.

use clap::Args;
use ichor_api::TalosMachine;
use ichor_diagnosis::age::seconds_between;
use ichor_diagnosis::{State, group_all};
use k8s_openapi::jiff::tz::TimeZone;

use crate::args::cluster::OfFlag;
use crate::args::parse::{self, parse_period};
use crate::args::{complete, examples};
use crate::client::kinds::{self, Kind, Named};
use crate::client::resources::{self, name_of, node_of};
use crate::client::session::Session;
use crate::ui::error::{Error, exit};
use crate::ui::io::Io;
use crate::view::history::{report, table};

/// List recent and unfinished changes, with their results and causes
///
/// Reads the TalosHistory, which is deleted with its cluster, and which an etcd restore returns to the time of the
/// snapshot.
///
/// STARTED is in local time on a terminal, and in UTC on a pipe. In STATE, `superseded` means that a new target or edit
/// took over, and `not seen again` that a machine was reset but did not reappear. MACHINES counts the finished and the
/// targeted machines. DETAILS starts with the last problem that paused the change, lasted a minute or was undone. It then
/// names the users who requested, paused, resumed or canceled the change, the change that this one undoes, and the settings
/// that a patch changed. A patch has no user, but its override does.
///
/// Messages are cut at 240 bytes, and omitted if they could quote a patch. Lists of machines or settings are cut at 480
/// bytes. `history MACHINE` includes every change whose list was cut, because the machine may be among the omitted names.
/// Cluster deletions, machines that the agent never identified, and an unchanged patch that reaches another machine are
/// not listed.
///
/// JSON entries are ordered by their end, newest first. Select them by `type`. `change` is the record in the
/// TalosHistory. `outcome` is empty for an unfinished change, and `TakenBack` for a canceled removal. `requestedBy` is
/// `system:ichor:automatic` for the agent. For a rollout, `machine` is null, and `done`, `skipped` and `remaining` list
/// the machines. These lists can be partial or absent once the operation is deleted.
#[derive(Args, Clone, Debug)]
#[command(after_help = examples!("history --since 12h", "history worker-1"))]
#[command(mut_arg("of", |of| of.conflicts_with("name")))]
pub struct HistoryArgs {
    /// List only the changes of this cluster, machine, patch or operation, even if it was deleted
    #[arg(value_name = "NAME", value_parser = parse::named(kinds::STATUS), add = complete::change())]
    pub name: Option<Named>,
    #[command(flatten)]
    pub scope: OfFlag,
    /// Omit the changes that ended more than this long ago, such as 12h or 7d
    #[arg(long, value_name = "TIME", value_parser = parse_period)]
    pub since: Option<i64>,
    /// Include all namespaces
    #[arg(short = 'A', long)]
    pub all_namespaces: bool,
}

pub async fn run(session: &Session, args: &HistoryArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let subject = args.scope.subject(args.name.as_ref());
    let namespace = (!args.all_namespaces).then_some(session.namespace.as_str());
    // Read first: in objects that are older than the history, work would seem to start again.
    let stored = resources::histories(session, namespace, None).await;
    let (clusters, machines, operations, patches) = tokio::join!(
        resources::clusters(session, namespace, None),
        resources::machines(session, namespace, None),
        resources::operations(session, namespace),
        resources::patches(session, namespace),
    );
    let clusters = clusters?;
    if let Some(name) = &args.scope.of
        && clusters
            .iter()
            .all(|cluster| name_of(&cluster.metadata) != name)
    {
        return Err(Error::not_found(
            format!("TalosCluster {name}"),
            &session.namespace,
        ));
    }
    let mut stored = match optional(stored, "TalosHistories", "older changes", io) {
        Ok(stored) => stored.unwrap_or_default(),
        Err(error) => {
            io.note(&format!("Warning: older changes are omitted: {error}"));
            Vec::new()
        }
    };
    let machines = optional(
        machines,
        "TalosMachines",
        "unfinished joins and removals",
        io,
    )?;
    let operations = optional(
        operations,
        "TalosOperations",
        "some reboots and shutdowns",
        io,
    )?;
    let patches = optional(
        patches,
        "TalosConfigPatches",
        "the latest edits of patches",
        io,
    )?;
    if machines.is_none() || operations.is_none() {
        // Work whose object is not listed would seem to have ended.
        for status in stored.iter_mut().flat_map(|history| &mut history.status) {
            status.changes.retain(|change| change.result.is_some());
        }
    }
    let (machines, operations) = (machines.unwrap_or_default(), operations.unwrap_or_default());
    let format = session.format(io);
    let mut groups = group_all(&clusters, &machines, &operations, None);
    for group in &mut groups {
        group.histories = &stored;
        (group.patches, group.has_patches) = (patches.as_deref().unwrap_or(&[]), patches.is_some());
    }
    let changes: Vec<_> = groups
        .iter()
        .flat_map(|g| g.changes(format.clock.now))
        .collect();
    let machine = subject
        .as_ref()
        .and_then(|named| machine_named(named, &machines));
    let names: Vec<_> = subject.iter().chain(&machine).collect();
    let mut entries = report::entries(&clusters, &operations, &changes);
    entries.retain(|entry| {
        let has_ended = entry.state == State::Done || entry.finished_at.is_some();
        let is_recent = |since: i64| {
            entry
                .finished_at
                .is_some_and(|end| seconds_between(end, format.clock.now) <= since)
        };
        (!has_ended || args.since.is_none_or(is_recent))
            && (names.is_empty() || names.iter().any(|named| entry.concerns(named)))
    });
    if io.document(&entries)? {
        return Ok(exit::DONE);
    }
    if entries.is_empty() {
        let of = subject
            .as_ref()
            .map(|named| format!(" of an object named {}", named.name));
        let period = args.since.map_or("", |_| " in that period");
        let none = format!("No changes{} found{period}.", of.unwrap_or_default());
        io.note(&resources::or_elsewhere(session, &clusters, &none, "history").await);
    } else {
        io.out_lines(table::lines(
            &entries,
            &TimeZone::system(),
            &format,
            io.is_wide(),
        ));
    }
    Ok(exit::DONE)
}

/// Continues without a list that is forbidden.
fn optional<T>(
    listed: Result<T, Error>,
    kinds: &str,
    omitted: &str,
    io: &mut Io<'_>,
) -> Result<Option<T>, Error> {
    match listed {
        Err(error) if error.is_forbidden() => {
            io.note(&format!(
                "Warning: {omitted} are omitted, because you cannot list {kinds}."
            ));
            Ok(None)
        }
        listed => listed.map(Some),
    }
}

/// The existing machine with this name, Node or address. A history also names objects that are gone.
fn machine_named(Named { name, kind }: &Named, machines: &[TalosMachine]) -> Option<Named> {
    let is_alias = |m: &&TalosMachine| {
        node_of(m).as_ref() == Some(name)
            || m.spec.address == *name
            || ichor_rules::owners::host(&m.spec.address) == name
    };
    let found = machines
        .iter()
        .find(|m| name_of(&m.metadata) == name)
        .or(machines.iter().find(is_alias))?;
    matches!(kind, None | Some(Kind::Machine | Kind::Node)).then(|| Named {
        name: name_of(&found.metadata).to_owned(),
        kind: Some(Kind::Machine),
    })
}
