//! `extensions list`: the extensions that machines run or will run, and those that a factory offers.

use std::collections::BTreeMap;

use ichor_api::{TalosCluster, TalosMachine};
use ichor_rules::membership::may_be_member;
use ichor_rules::mode::unknown_effect;
use ichor_text::abridged;
use ichor_upgrade::EMPTY_SCHEMATIC;
use ichor_upgrade::extensions::{contains, current, has_booted, reported};
use serde::Serialize;

use super::{ExtensionsScope, Selection, from_factory};
use crate::client::factory::Factories;
use crate::client::resources::name_of;
use crate::client::session::Session;
use crate::ui::error::{Error, exit};
use crate::ui::io::Io;
use crate::ui::table::Table;

/// How many machines a row names without `-o wide`.
const SHOWN: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
enum State {
    Running,
    /// The machine's entry lists it, and the machine has not booted that installer yet.
    Pending,
    /// The machine runs it, but the entry that it has not booted yet does not list it.
    Removing,
    /// The machine has booted its entry's installer without it.
    Missing,
}

#[derive(Serialize)]
struct Listed<'m> {
    machine: &'m str,
    #[serde(skip_serializing_if = "Option::is_none")]
    schematic: Option<&'m str>,
    /// Null until the machine has reported them.
    extensions: Option<BTreeMap<&'m str, State>>,
}

pub(super) async fn run(
    session: &Session,
    scope: &ExtensionsScope,
    available: bool,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let selection = Selection::read(session, scope).await?;
    if available {
        offered(session, &selection, scope.factory.as_deref(), io).await?;
        return Ok(exit::DONE);
    }
    let members = selection.selected().filter(|m| may_be_member(m));
    let all: Vec<_> = members
        .map(|machine| Listed {
            machine: name_of(&machine.metadata),
            schematic: machine
                .installer_facts()
                .and_then(|f| f.schematic.as_deref()),
            extensions: states(&selection.cluster, machine),
        })
        .collect();
    if io.document(&all)? {
        return Ok(exit::DONE);
    }
    let shown = if io.is_wide() { usize::MAX } else { SHOWN };
    let (mut rows, mut unknown) = (BTreeMap::<_, Vec<&str>>::new(), Vec::<&str>::new());
    for listed in &all {
        unknown.extend(listed.extensions.is_none().then_some(listed.machine));
        for row in listed.extensions.iter().flatten() {
            rows.entry(row).or_default().push(listed.machine);
        }
    }
    let mut table = Table::new(["EXTENSION", "STATE", "MACHINES"]);
    for ((name, state), machines) in rows {
        table.row([
            (*name).to_owned(),
            format!("{state:?}"),
            abridged(&machines, shown),
        ]);
    }
    if !table.is_empty() {
        io.out_lines(table.folded(session.format(io).width));
    } else if unknown.is_empty() {
        io.note("No selected machine has a system extension.");
    }
    if !unknown.is_empty() {
        let cause =
            unknown_effect(&selection.cluster).unwrap_or("the agent has not reported them yet");
        let names = abridged(&unknown, shown);
        io.note(&format!(
            "The extensions of {names} are unknown, because {cause}."
        ));
    }
    Ok(exit::DONE)
}

fn states<'m>(
    cluster: &'m TalosCluster,
    machine: &'m TalosMachine,
) -> Option<BTreeMap<&'m str, State>> {
    let running = reported(machine).filter(|_| unknown_effect(cluster).is_none())?;
    let entry = cluster.installer_entry(machine);
    let listed = entry.map_or(&[][..], |entry| &entry.extensions);
    let is_pending = entry.is_some_and(|entry| !has_booted(machine, entry));
    let is_complete =
        !listed.is_empty() || entry.is_some_and(|e| e.repository.ends_with(EMPTY_SCHEMATIC));
    let absent = if is_pending {
        State::Pending
    } else {
        State::Missing
    };
    let mut states: BTreeMap<_, _> = listed.iter().map(|name| (current(name), absent)).collect();
    for name in running {
        let is_removed = is_pending && is_complete && !contains(listed, name);
        let state = if is_removed {
            State::Removing
        } else {
            State::Running
        };
        states.insert(current(name), state);
    }
    Some(states)
}

async fn offered(
    session: &Session,
    selection: &Selection,
    flag: Option<&str>,
    io: &mut Io<'_>,
) -> Result<(), Error> {
    let env = &session.env;
    let factories = Factories { flag, env };
    let version = selection.version(selection.selected().next())?;
    let Some(machine) = selection.selected().next() else {
        return Ok(());
    };
    let repository = selection.repository(machine)?;
    let factory = factories.of(from_factory(&repository, machine)?.factory)?;
    let mut offered = factory.extensions(&version).await?;
    offered.sort_by(|a, b| a.name.cmp(&b.name));
    if io.document(&offered)? {
        return Ok(());
    }
    io.note(&format!(
        "{} offers these extensions for Talos {version}:",
        factory.url
    ));
    let columns = if io.is_wide() { 2 } else { 1 };
    let mut table = Table::new(["NAME", "DESCRIPTION"].into_iter().take(columns));
    for extension in offered {
        let summary = extension.description.lines().next().unwrap_or_default();
        let cells = [extension.name, summary.to_owned()];
        table.row(cells.into_iter().take(columns));
    }
    io.out_lines(table.lines());
    Ok(())
}
