//! `kubectl ichor status top/NAME`: shows or watches one operation.

use crate::client::resources;
use crate::client::session::Session;
use crate::ui::error::{Error, exit};
use crate::ui::format::Output;
use crate::ui::io::Io;
use crate::ui::output;
use crate::view::operation::lines;
use crate::view::progress::Display;
use crate::watch::Frame;
use crate::watch::explain::Topic;
use crate::watch::operation::print;

/// Runs `status top/NAME`. A watch ends with the operation.
pub async fn status(
    session: &Session,
    name: &str,
    watch: bool,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let mut operation = resources::operation(session, name).await?;
    session.tell(io);
    let mut display = Display::default();
    display.has_all_rows = !watch;
    let form = io.output.filter(|form| output::DOCUMENTS.contains(form));
    if !watch || operation.phase().is_over() {
        operation.metadata.managed_fields = None;
        match form {
            Some(form) => output::document(io, form, &operation)?,
            None if io.output == Some(Output::Name) => output::name(io, &operation),
            None => print(session, &operation, display, io).await,
        }
        return Ok(exit::DONE);
    }
    output::only(io.output, &output::TABLES, "status --watch")?;
    crate::watch::operation::watch(session, &operation, io, |current, group, format| {
        let mut current = current.clone();
        current.metadata.managed_fields = None;
        let frame = match form {
            Some(form) => Frame::document(form, &current),
            None => Frame::lines(lines(&mut display, &current, group, None, format))
                .explaining(Topic::of(&current)),
        };
        frame.ending(current.phase().is_over().then_some(exit::DONE))
    })
    .await?;
    Ok(exit::DONE)
}
