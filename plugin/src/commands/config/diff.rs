//! `kubectl ichor config diff`: reports pending changes and drift.

use clap::Args;
use ichor_api::TalosMachine;
use ichor_diagnosis::advice::Advice;
use ichor_machine_config::differences;

use crate::actions::patch::{parsed_patches, warn_if_stale};
use crate::args::{complete, examples, parse};
use crate::client::kinds;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::client::target::find;
use crate::ui::error::{Error, exit, ichor};
use crate::ui::io::Io;
use crate::view::config::{Machine, Report, Setting, Unchecked};

/// Show pending configuration changes and drift
#[derive(Args, Clone, Debug)]
#[command(after_help = examples!("config diff worker-1"))]
pub struct DiffArgs {
    /// A TalosMachine or Node. Defaults to all machines in the namespace
    #[arg(value_name = "MACHINE", value_parser = parse::name(kinds::MACHINE_OR_NODE), add = complete::of(kinds::MACHINE_OR_NODE))]
    pub machine: Option<String>,
}

/// Exits with 4 if a machine differs from its patches.
pub async fn run(session: &Session, args: &DiffArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let namespace = &session.namespace;
    let one = match &args.machine {
        Some(name) => Some(find(session, name).await?),
        None => None,
    };
    let all = resources::machines(session, Some(namespace), None).await?;
    if all.is_empty()
        && resources::clusters(session, Some(namespace), None)
            .await?
            .is_empty()
    {
        return Err(resources::no_cluster(session, "config diff").await);
    }
    let patches = parsed_patches(session).await?;
    let mut report = Report::default();
    let (mut theirs, mut waits) = (None, false);
    let others: Vec<&TalosMachine> = all.iter().collect();
    let asked = one.as_ref().map_or(all.as_slice(), std::slice::from_ref);
    // Configuration is never applied to unapproved machines.
    for machine in asked.iter().filter(|machine| machine.has_finalizer()) {
        report.unchecked.extend(Unchecked::of(machine));
        report.add_left_behind(machine);
        let all = differences(&patches, machine, &others);
        if all.is_empty() {
            continue;
        }
        let name = name_of(&machine.metadata);
        let differences = all.into_iter().map(|d| Setting::new(d, machine)).collect();
        report.machines.push(Machine { name, differences });
        waits |= machine.waits_for_boot();
        theirs = theirs.or_else(|| machine.conflict().map(|_| name));
    }
    report.stale = warn_if_stale(session, asked, io).await;
    let code = exit::wait_if(!report.machines.is_empty());
    if io.document(&report)? {
        return Ok(code);
    }
    if report.machines.is_empty() {
        io.out_lines(report.lines());
    } else {
        io.out_verbatim(&report.lines().join("\n"));
    }
    for note in report.age(session.clock()) {
        io.note(&note);
    }
    let here = session.given.at(namespace);
    if waits {
        let text = "To reboot the machines that require it:";
        let command =
            ichor_machine_config::boot::reboot_command(&others, TalosMachine::waits_for_boot);
        io.out_lines(Advice::run(text, command, &here).lines());
    }
    if let Some(name) = theirs {
        let text = format!("To overwrite the changes made outside Ichor on {name}:");
        io.out_lines(Advice::run(text, ichor("config apply", name), &here).lines());
    }
    Ok(code)
}
