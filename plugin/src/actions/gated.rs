//! Approves machines, rejects machines or deletes patches, one after another.

use serde_json::Value;

use crate::actions::join;
use crate::actions::start::WithPatch;
use crate::actions::write::Joining;
use crate::actions::write::flow::{Call, Interrupt};
use crate::actions::write::words::words;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::client::target;
use crate::plan::write::Action;
use crate::ui::error::{Error, exit, ichor};
use crate::ui::io::Io;
use crate::ui::{interrupt, output};
use crate::watch::wait;

/// The same change to each of several objects.
#[derive(Clone, Copy, Debug)]
pub struct Batch<'a> {
    /// The change.
    pub action: Action,
    /// The objects.
    pub names: &'a [String],
    /// Whether to skip prompts.
    pub yes: bool,
    /// Whether to write before Git has the change.
    pub overridden: bool,
    /// Whether an approval first removes the machine's old etcd member.
    pub replace_member: bool,
    /// Whether a deletion passes the settle time and the schedule.
    pub start: bool,
    /// Whether an approval also waits for its pull request, and follows the join.
    pub watch: bool,
}

impl<'a> Batch<'a> {
    /// The request without further flags.
    pub fn new(action: Action, names: &'a [String], yes: bool) -> Self {
        Self {
            action,
            names,
            yes,
            overridden: false,
            replace_member: false,
            start: false,
            watch: false,
        }
    }
}

/// Runs `action` for each name in turn. Returns the exit code of the first failure.
pub async fn run(session: &Session, batch: Batch<'_>, io: &mut Io<'_>) -> Result<u8, Error> {
    let mut interrupt = std::pin::pin!(interrupt::pressed());
    run_until(session, batch, io, interrupt.as_mut()).await
}

/// Like [`run`], but stops when `interrupt` completes.
pub async fn run_until(
    session: &Session,
    batch: Batch<'_>,
    io: &mut Io<'_>,
    mut interrupt: Interrupt<'_>,
) -> Result<u8, Error> {
    let action = batch.action;
    output::only(io.output, &output::CHANGES, words(action).command)?;
    let (mut code, mut approved) = (exit::DONE, Vec::new());
    crate::actions::write::flow::check_start(batch.start, batch.overridden)?;
    if batch.names.len() > 1 {
        preflight(session, batch).await?;
    }
    for (index, name) in batch.names.iter().enumerate() {
        let name = &match action {
            Action::DeletePatch => name.clone(),
            _ => target::machine_name(session, name).await?,
        };
        let (silent, dry_run) = (batch.yes, session.is_dry());
        let member = if batch.replace_member {
            Some(join::old_member(session, name, io).await?)
        } else {
            None
        };
        let member = member.as_deref();
        let mut fingerprint = if action == Action::Approve {
            join::confirmed(session, name, batch, io).await?
        } else {
            None
        };
        let known = fingerprint.clone();
        let asks = !silent && !dry_run;
        // An earlier marker would start the values of the patches that are yet to be deleted.
        let is_last = index + 1 == batch.names.len() && code == exit::DONE;
        let start = if batch.start && (index == 0 || is_last) {
            Some(Box::pin(WithPatch::prepare(session, name, batch.names, asks, io)).await?)
        } else {
            None
        };
        let mut call = Call {
            start: start.as_ref().filter(|_| is_last),
            joining: known.as_deref().map(|fingerprint| Joining {
                fingerprint,
                member,
            }),
            override_asked: batch.overridden,
            silent,
            interactive: io.is_interactive(),
            ..Call::new(session, action, name)
        };
        let mut ended = call.perform(io, interrupt.as_mut()).await?;
        if action == Action::Approve && fingerprint.is_none() && ended.completed && !dry_run {
            let wait = io.output.is_none() && (batch.yes || io.in_is_terminal);
            let needed = tokio::select! {
                needed = join::needs_fingerprint(session, name, wait, io) => needed,
                () = interrupt.as_mut() => Err(Error::interrupted()),
            };
            if needed? {
                fingerprint = join::confirmed(session, name, batch, io).await?;
            }
            if let Some(fingerprint) = &fingerprint {
                call.joining = Some(Joining {
                    fingerprint,
                    member,
                });
                call.fingerprint_only = true;
                ended = call.perform(io, interrupt.as_mut()).await?;
            }
        }
        if code == exit::DONE {
            code = ended.code;
        }
        if ended.code == exit::INTERRUPTED {
            if let Some(rest) = batch.names.get(index + 1..).filter(|r| !r.is_empty()) {
                io.note(&format!(
                    "Skipped because of the interruption: {}.",
                    rest.join(", ")
                ));
            }
            return Ok(exit::INTERRUPTED);
        }
        if batch.watch && ended.completed && !dry_run {
            approved.push((name.clone(), fingerprint));
        } else if let Some(fingerprint) = &fingerprint
            && ended.completed
            && !dry_run
            && io.output.is_none()
        {
            let followed = crate::watch::join::follow(session, name, Some(fingerprint), io).await?;
            code = if code == exit::DONE { followed } else { code };
        }
    }
    for (name, fingerprint) in approved {
        io.lines_to_stderr |= io.output.is_some();
        let has_change = |m: &Value| {
            m["spec"]["approved"] == true && fingerprint.iter().all(|f| m["spec"]["join"] == *f)
        };
        wait::for_sync(session, action, &name, has_change, io).await?;
        if fingerprint.is_none() && join::needs_fingerprint(session, &name, true, io).await? {
            let message = format!("{name} joins only after its fingerprint is confirmed");
            code = io
                .fail(&Error::would_wait(message).hint("To confirm it:", ichor("approve", &name)));
            continue;
        }
        code = code.max(crate::watch::join::follow(session, &name, None, io).await?);
    }
    Ok(code)
}

/// Checks the permissions for every object of `batch`.
pub async fn preflight(session: &Session, batch: Batch<'_>) -> Result<(), Error> {
    for name in batch.names {
        let machine = match batch.action {
            Action::DeletePatch => None,
            _ => resources::find_machine(session, name).await.ok(),
        };
        let name = machine
            .as_ref()
            .map_or(name.as_str(), |m| name_of(&m.metadata));
        let mut call = Call {
            override_asked: batch.overridden,
            ..Call::new(session, batch.action, name)
        };
        if let (Action::Approve, Some(machine)) = (batch.action, &machine)
            && let Some(fingerprint) = machine.maintenance().map(|seen| seen.fingerprint.as_str())
            && join::configuring_cluster(session, machine).await.is_some()
        {
            call.joining = Some(Joining {
                fingerprint,
                member: None,
            });
        }
        call.preflight().await?;
    }
    Ok(())
}
