//! `kubectl ichor status MACHINE`: shows one machine, or watches it until its removal ends.

use ichor_diagnosis::Group;

use crate::client::objects::Objects;
use crate::client::removed::became;
use crate::client::resources;
use crate::client::session::Session;
use crate::ui::error::{Error, exit};
use crate::ui::io::Io;
use crate::ui::output;
use crate::view::removal;
use crate::watch::machine::{report_removed, watch_machine};

/// Prints or watches the status of one machine.
pub async fn show(
    session: &Session,
    name: &str,
    watch: bool,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    io.require_format(&output::TABLES, "status MACHINE")?;
    let found = resources::find_machine(session, name).await;
    if found.as_ref().is_err_and(Error::is_missing)
        && let Some(became) = became(session, name).await
    {
        let message = format!("TalosMachine {name} no longer exists. {became}");
        report_removed(session, name, message, io).await?;
        return Ok(exit::DONE);
    }
    let found = found?;
    if watch {
        Box::pin(watch_machine(session, &found, io)).await?;
        return Ok(exit::DONE);
    }
    let (around, leaderless_since) = tokio::join!(
        Objects::around(session, &found),
        resources::leaderless_since(session)
    );
    let format = session.format(io);
    let group = Group {
        leaderless_since,
        ..around.group(&found)
    };
    io.show(
        &removal::report(&found, &group, &format),
        removal::lines(&found, &group, &format),
    )?;
    Ok(exit::DONE)
}
