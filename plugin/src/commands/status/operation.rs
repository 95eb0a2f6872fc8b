//! `kubectl ichor status top/NAME`: shows or watches one operation.

use crate::client::resources;
use crate::client::session::Session;
use crate::ui::error::{Error, exit};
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
    let mut display = Display::default();
    display.has_all_rows = !watch;
    if !watch || operation.phase().is_over() {
        operation.metadata.managed_fields = None;
        if !io.document(&operation)? && !io.names([&operation]) {
            print(session, &operation, display, io).await;
        }
        return Ok(exit::DONE);
    }
    io.require_format(&output::TABLES, "status --watch")?;
    crate::watch::operation::watch(session, &operation, io, |current, group, format| {
        let mut current = current.clone();
        current.metadata.managed_fields = None;
        let lines = lines(&mut display, &current, group, None, format);
        let topic = Topic::of(&current).filter(|_| format.document.is_none());
        let frame = Frame::of(format, &current, lines).explaining(topic);
        frame.ending(current.phase().is_over().then_some(exit::DONE))
    })
    .await?;
    Ok(exit::DONE)
}
