//! `kubectl ichor history`: lists the removals and operations that have ended.

use crate::cli::Output;
use crate::error::{Error, exit};
use crate::io::Io;
use crate::output;
use crate::resources;
use crate::session::Session;
use crate::view::history;

/// Runs `history`.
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
    let operations = match resources::operations(session, namespace.as_deref()).await {
        Err(error) if error.is_forbidden() || error.is_not_found() => {
            io.note("Warning: finished reboots and shutdowns are omitted, because you cannot list TalosOperations.");
            Vec::new()
        }
        operations => operations?,
    };
    let entries = history::entries(&clusters, &operations);
    if let Some(form) = output {
        output::document(io, form, &entries)?;
    } else if entries.is_empty() {
        let none = "No finished removals or operations found.";
        io.note(&resources::or_elsewhere(session, &clusters, none, "history").await);
    } else {
        io.out_lines(history::lines(&entries, &session.format(io)));
    }
    Ok(exit::DONE)
}
