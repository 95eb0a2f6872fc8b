//! `kubectl ichor history`: lists the removals recorded in the status of each TalosCluster.

use crate::cli::Output;
use crate::error::{Error, exit};
use crate::io::Io;
use crate::output;
use crate::resources;
use crate::session::Session;
use crate::view::history;

/// Runs it.
pub async fn run(
    session: &Session,
    all: bool,
    output: Option<Output>,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    output::only(output, &output::DOCUMENTS, "history")?;
    let namespace = (!all).then(|| session.namespace.clone());
    let clusters = resources::clusters(session, namespace.as_deref(), None).await;
    session.tell(io);
    let clusters = clusters?;
    let removals = history::removals(&clusters);
    if let Some(form) = output {
        output::document(io, form, &removals)?;
    } else if removals.is_empty() {
        let none = "No finished removals found.";
        io.note(&resources::or_elsewhere(session, all, none, "history").await);
    } else {
        io.out_lines(history::lines(&removals, session.clock()));
    }
    Ok(exit::DONE)
}
