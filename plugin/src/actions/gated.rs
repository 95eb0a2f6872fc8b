//! Approves machines, rejects machines or deletes patches, one after another.

use futures::future::join_all;
use serde_json::Value;

use crate::actions::start::WithPatch;
use crate::actions::write::flow::{GatedWrite, Interrupt};
use crate::actions::write::{Call, Joining};
use crate::actions::{join, start};
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::client::target;
use crate::plan::write::Action;
use crate::ui::error::{Error, exit, ichor};
use crate::ui::interrupt;
use crate::ui::io::Io;
use crate::watch::wait;

/// The same change to each of several objects.
#[derive(Clone, Copy, Debug)]
pub struct Batch<'a> {
    /// An approval, a rejection or a deletion.
    pub call: Call<'a>,
    /// The objects.
    pub names: &'a [String],
    /// Whether an approval first removes the machine's old etcd member.
    pub replace_member: bool,
    /// Whether a deletion passes the settle time and the schedule.
    pub start: bool,
    /// Whether an approval also waits for its pull request, and follows the join.
    pub watch: bool,
}

impl<'a> Batch<'a> {
    /// The request without further flags.
    pub fn new(call: Call<'a>, names: &'a [String]) -> Self {
        Self {
            call,
            names,
            replace_member: false,
            start: false,
            watch: false,
        }
    }
}

/// Makes the change for each name in turn. Returns the exit code of the first failure.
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
    let (action, dry_run) = (batch.call.action(), session.is_dry());
    let (mut code, mut approved) = (exit::DONE, Vec::new());
    start::require_override(session, batch.start)?;
    if batch.names.len() > 1 {
        preflight(session, batch.call, batch.names).await?;
    }
    for (index, name) in batch.names.iter().enumerate() {
        let name = &match action {
            Action::DeletePatch => name.clone(),
            _ => target::machine_name(session, name).await?,
        };

        let member = if batch.replace_member {
            Some(join::old_member(session, name, io).await?)
        } else {
            None
        };
        let member = member.as_deref();
        let mut fingerprint = if action == Action::Approve {
            join::confirmed(session, name, io).await?
        } else {
            None
        };

        // An earlier marker would start the values of the patches that are yet to be deleted.
        let is_last = index + 1 == batch.names.len() && code == exit::DONE;
        let start = if batch.start && (index == 0 || is_last) {
            Some(Box::pin(WithPatch::prepare(session, name, batch.names, io)).await?)
        } else {
            None
        };
        let joining = fingerprint.as_deref().map(|fingerprint| Joining {
            fingerprint,
            member,
        });
        let call = joining.map_or(batch.call, |_| Call::Approve(joining));
        let write = GatedWrite {
            start: start.as_ref().filter(|_| is_last),
            ..GatedWrite::new(session, call, name)
        };
        let mut ended = write.perform_until(None, io, interrupt.as_mut()).await?;
        if let Some(record) = &ended.written
            && action == Action::Approve
            && fingerprint.is_none()
            && !dry_run
        {
            // The user may have accepted the offer of an override.
            let overridden = session.overridden || record.action == action.audit(true);
            let wait = io.is_text() && (session.yes || io.in_is_terminal);
            let needed = tokio::select! {
                needed = join::needs_fingerprint(session, name, wait, io) => needed,
                () = interrupt.as_mut() => Err(Error::interrupted()),
            };
            if needed? {
                fingerprint = join::confirmed(session, name, io).await?;
            }
            if let Some(fingerprint) = &fingerprint {
                let call = Call::ConfirmFingerprint(Joining {
                    fingerprint,
                    member,
                });
                let write = GatedWrite {
                    overridden,
                    ..GatedWrite::new(session, call, name)
                };
                ended = write.perform_until(None, io, interrupt.as_mut()).await?;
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
        if ended.written.is_none() || dry_run {
            continue;
        }
        if batch.watch {
            approved.push((name.clone(), fingerprint));
        } else if let Some(fingerprint) = fingerprint.as_deref().filter(|_| io.is_text()) {
            let followed = crate::watch::join::follow(session, name, Some(fingerprint), io).await?;
            code = if code == exit::DONE { followed } else { code };
        }
    }
    for (name, fingerprint) in approved {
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

/// Checks the permissions to make `call` on each of the objects `names`.
pub async fn preflight(session: &Session, call: Call<'_>, names: &[String]) -> Result<(), Error> {
    let each = names.iter().map(async |name| {
        let machine = match call {
            Call::DeletePatch => None,
            _ => resources::find_machine(session, name).await.ok(),
        };
        let name = machine
            .as_ref()
            .map_or(name.as_str(), |m| name_of(&m.metadata));
        let mut write = GatedWrite::new(session, call, name);
        if let (Call::Approve(_), Some(machine)) = (call, &machine)
            && let Some(fingerprint) = machine.maintenance().map(|seen| seen.fingerprint.as_str())
            && join::configuring_cluster(session, machine).await.is_some()
        {
            let member = None;
            write.call = Call::Approve(Some(Joining {
                fingerprint,
                member,
            }));
        }
        write.preflight().await
    });
    join_all(each).await.into_iter().collect()
}
