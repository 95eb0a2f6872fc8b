//! The `approve`, `reject` and `delete-patch` commands.

use crate::cli::{DryRun, GatedArgs};
use crate::commands::join;
use crate::error::{Error, exit};
use crate::io::Io;
use crate::session::Session;
use crate::start::WithPatch;
use crate::write::Joining;
use crate::write::flow::{Call, Interrupt};
use crate::write::plan::Action;
use crate::write::words::words;
use crate::{interrupt, output};

/// Runs `action` for each name in turn. Returns the exit code of the first failure.
pub async fn run(
    session: &Session,
    action: Action,
    args: &GatedArgs,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let mut interrupt = std::pin::pin!(interrupt::pressed());
    run_until(session, action, args, io, interrupt.as_mut()).await
}

/// Like [`run`], but stops when `interrupt` completes.
pub async fn run_until(
    session: &Session,
    action: Action,
    args: &GatedArgs,
    io: &mut Io<'_>,
    mut interrupt: Interrupt<'_>,
) -> Result<u8, Error> {
    output::only(io.output, &output::CHANGES, words(action).command)?;
    let mut code = exit::DONE;
    crate::write::flow::check_now(args.now, args.start, args.override_)?;
    for (index, name) in args.write.names.iter().enumerate() {
        let name = &match action {
            Action::DeletePatch => name.clone(),
            _ => crate::target::machine_at(session, name).await?,
        };
        let (silent, dry_run) = (args.write.yes, args.write.dry_run != DryRun::None);
        let member = if args.replace_member {
            Some(join::old_member(session, name, io).await?)
        } else {
            None
        };
        let member = member.as_deref();
        let mut fingerprint = if action == Action::Approve {
            join::confirmed(session, name, &args.write, io).await?
        } else {
            None
        };
        let known = fingerprint.clone();
        let asks = !silent && !dry_run;
        // An earlier marker would start the values of the patches that are yet to be deleted.
        let is_last = index + 1 == args.write.names.len() && code == exit::DONE;
        let start = if args.start && (index == 0 || is_last) {
            Some(
                Box::pin(WithPatch::prepare(
                    session,
                    name,
                    &args.write.names,
                    asks,
                    io,
                ))
                .await?,
            )
        } else {
            None
        };
        let mut call = Call {
            start: start.as_ref().filter(|_| is_last),
            now: args.now,
            joining: known.as_deref().map(|fingerprint| Joining {
                fingerprint,
                member,
            }),
            override_asked: args.override_,
            dry_run,
            silent,
            interactive: io.in_is_terminal && io.err_is_terminal,
            ..Call::new(session, action, name)
        };
        let mut ended = call.perform(io, interrupt.as_mut()).await?;
        if action == Action::Approve && fingerprint.is_none() && ended.completed && !dry_run {
            let wait = io.output.is_none() && (args.write.yes || io.in_is_terminal);
            let needed = tokio::select! {
                needed = join::needs_fingerprint(session, name, wait, io) => needed,
                () = interrupt.as_mut() => Err(Error::Interrupted),
            };
            if needed? {
                fingerprint = join::confirmed(session, name, &args.write, io).await?;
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
            if let Some(rest) = args.write.names.get(index + 1..).filter(|r| !r.is_empty()) {
                io.note(&format!(
                    "Skipped because of the interruption: {}.",
                    rest.join(", ")
                ));
            }
            return Ok(exit::INTERRUPTED);
        }
        if let Some(fingerprint) = &fingerprint
            && ended.completed
            && !dry_run
            && io.output.is_none()
        {
            let followed = join::follow(session, name, fingerprint, io).await?;
            code = if code == exit::DONE { followed } else { code };
        }
    }
    Ok(code)
}
