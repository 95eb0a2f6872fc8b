//! `rollback --revert`: undoes the last Talos upgrade.

use ichor_api::history::ChangeResult;
use ichor_api::upgrade::Component::Talos;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_upgrade::running;
use ichor_upgrade::undo::{component, inferred};

use crate::actions::audit;
use crate::actions::undo::upgrade::{self, Only};
use crate::actions::undo::{Options, Scene};
use crate::client::resources::name_of;
use crate::client::session::Session;
use crate::commands::rollback::RollbackArgs;
use crate::ui::error::{Error, exit, ichor};
use crate::ui::io::Io;

/// `selected` are the machines that the user has named, or else all.
pub(super) async fn run(
    session: &Session,
    cluster: &TalosCluster,
    selected: &[TalosMachine],
    args: &RollbackArgs,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let name = name_of(&cluster.metadata);
    let scene = Scene::read(session, name).await?;
    session.tell(io);
    let facts = scene.facts();
    let all = scene.history.changes.iter().rev();
    let mut upgrades = all.filter(|own| component(own) == Some(Talos));
    let named = upgrades
        .clone()
        .find(|own| args.machines.iter().any(|given| given.name == own.name));
    if named.is_none() && facts.has_unrecorded_target(Talos) {
        let versions = scene.machines.iter().filter_map(|m| running::talos(m).ok());
        let running = versions
            .min()
            .map(|own| format!(", and the machines run Talos {own}"));
        let message = format!(
            "nothing was changed, because the requested upgrade has not begun{}.",
            running.unwrap_or_default()
        );
        let withdraw = ichor("undo", format!("tcl/{name}"));
        return Err(Error::refused(message).hint("To set the target back:", withdraw));
    }
    // An upgrade that was undone or withdrawn stays the last one, so that repeating the command completes it.
    let last = upgrades
        .find(|own| own.result != Some(ChangeResult::Superseded) || !own.machines.is_empty());
    let unrecorded = inferred(&Vec::from_iter(&scene.machines));
    let Some(change) = named
        .or(last)
        .or(facts.last_applied(Talos))
        .or(unrecorded.as_ref())
    else {
        let line = format!(
            "Nothing to revert: no machine of {name} runs an upgrade that Ichor can undo, and none is pending."
        );
        audit::changed(session, "rollback", cluster, &line, io).await?;
        return Ok(exit::DONE);
    };
    let options = Options {
        yes: args.write.yes,
        watch: args.follow.watch,
        ignore_checks: args.ignore_checks,
        ..Options::default()
    };
    let only = Only::Talos(selected);
    let done = Box::pin(upgrade::run(
        session,
        &scene,
        Some(change),
        only,
        options,
        io,
    ))
    .await?;
    if io.output.is_some() && done.operations.is_empty() && done.written.is_none() {
        audit::changed(session, "rollback", cluster, &done.notice, io).await?;
    }
    Ok(done.code)
}
