//! Checks that a replacement can join before `replace` removes anything.
//!
//! Only the agent can read the join configuration and reach the machine. The plugin requests the
//! check with an annotation and reads the result from the status. No result counts as a failure.
//!
//! A failed check exits with 3, a replacement that is not in maintenance mode with 4, and a missing result with 1.

use std::time::Duration;

use ichor_api::conditions::JOINING;
use ichor_api::{TalosMachine, names};
use ichor_text::printable;
use ichor_text::shell::Command;
use serde_json::json;

use crate::actions::join;
use crate::actions::write::flow::GatedWrite;
use crate::actions::write::{Call, Joining};
use crate::client::access;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::client::tracking::is_in_git;
use crate::plan::replace::in_maintenance;
use crate::ui::error::{Error, ichor};
use crate::ui::io::Io;
use crate::watch::wait::{self, admitted};

/// How long to wait for the result. This includes a failover of the agent from a failed machine.
const TIMEOUT: Duration = Duration::from_secs(90);

/// Checks the replacement of a failed control plane, and explains why that one is removed first.
pub(super) async fn before_dead_removal(
    session: &Session,
    old: &TalosMachine,
    with: &str,
    io: &mut Io<'_>,
) -> Result<(), Error> {
    let name = name_of(&old.metadata);
    let new = resources::machine(session, with).await?;
    if new.identity().node_id.is_some() {
        return Ok(());
    }
    if new.spec.rejected {
        return Err(refusal(name, &format!("{with} has spec.rejected set")));
    }
    if !in_maintenance(&new) {
        // A machine that is joining has left maintenance mode because it accepted its configuration.
        if new.condition(JOINING).is_none() {
            return Err(Error::would_wait(format!(
                "{name} was not removed: its replacement {with} has not been seen in maintenance mode at {}.\nBoot {with} into maintenance mode, then run the same command again.",
                printable(&new.spec.address)
            )));
        }
    } else if is_in_git(session, &new).await {
        // Annotating a Git-managed object would be an override.
        let cause = format!(
            "Ichor cannot check in advance that the replacement {with} can join: the check annotates its TalosMachine, which only Git may change"
        );
        if !is_in_git(session, old).await {
            return Err(refusal(name, &cause));
        }
        io.note(&format!(
            "Warning: {cause}. Check its join configuration before you merge the removal of {name}."
        ));
    } else {
        can_join(session, &new, name, io).await?;
    }
    io.note(&format!(
        "{name} is down, and etcd accepts no new member while one is down. {name} is therefore removed first, once it has been unhealthy for 5 minutes. {with} joins after that."
    ));
    Ok(())
}

/// Fails unless the agent confirms that `machine` can join as the replacement for `old`.
pub(super) async fn can_join(
    session: &Session,
    machine: &TalosMachine,
    old: &str,
    io: &mut Io<'_>,
) -> Result<(), Error> {
    let name = name_of(&machine.metadata);
    io.note(&format!("Checking the join configuration for {name}."));
    let token = session.clock().now.to_string();
    admitted(io, async || annotate(session, machine, Some(&token)).await).await?;
    let result =
        wait::for_machine(session, name, TIMEOUT, |m| m.rejoin_check(&token).cloned()).await;
    // A leftover annotation is harmless: the agent checks each token once.
    let _ = annotate(session, machine, None).await;
    match result? {
        Some(check) if check.passed => {
            if !check.message.is_empty() {
                io.note(&format!("Not checked: {}.", printable(&check.message)));
            }
            Ok(())
        }
        Some(check) => Err(refusal( old, &printable(&check.message))),
        None => Err(Error::failed(format!(
                "{old} was not removed: the agent did not report within {TIMEOUT:?} whether {name} can join"
            )).hint("Check that the agent is running:", Command::new("kubectl ichor doctor"))),
    }
}

fn refusal(old: &str, cause: &str) -> Error {
    Error::refused(format!("{old} was not removed: {cause}")).hint(
        format!("To remove {old} without a replacement:"),
        ichor("remove", old),
    )
}

async fn annotate(
    session: &Session,
    machine: &TalosMachine,
    token: Option<&str>,
) -> Result<(), Error> {
    let patch = json!({"metadata": {"annotations": {names::CHECK_REJOIN: token}}});
    resources::patch(session, machine, patch).await.map(drop)
}

/// Checks the permissions of the removal and of the join, which can be an hour apart.
pub(super) async fn permissions(
    session: &Session,
    old: &str,
    with: Option<&str>,
) -> Result<(), Error> {
    GatedWrite::new(session, Call::DeleteMachine, old)
        .preflight()
        .await?;
    if let Some(with) = with {
        let new = resources::find_machine(session, with).await?;
        // A machine that has not booted yet will need its fingerprint too.
        let fingerprint = new
            .maintenance()
            .map_or("unknown", |seen| &seen.fingerprint);
        let may_join = new.maintenance().is_some()
            || (new.identity().node_id.is_none() && new.spec.join.is_none());
        let joins = may_join && join::configuring_cluster(session, &new).await.is_some();
        let joining = joins.then_some(Joining {
            fingerprint,
            member: None,
        });
        let approval = GatedWrite::new(session, Call::Approve(joining), name_of(&new.metadata));
        return approval.preflight().await;
    }
    access::preflight(session, "talosmachines", old, &["patch", "approve"]).await
}
