//! `kubectl ichor status top/NAME`: shows or watches one operation.

use ichor_api::TalosOperation;

use crate::client::resources;
use crate::client::session::Session;
use crate::ui::error::{Error, exit};
use crate::ui::format::Output;
use crate::ui::io::Io;
use crate::ui::output;
use crate::view::progress::Display;
use crate::watch::explain::{self, Topic};
use crate::watch::operation::print;
use crate::watch::store::Known;
use crate::watch::{self, Frame};

/// Runs `status top/NAME`. A watch ends with the operation.
pub async fn status(
    session: &Session,
    name: &str,
    watch: bool,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let namespace = session.namespace.as_str();
    let mut operation = resources::operation(session, name).await?;
    let cluster = Some(operation.spec.cluster_ref.name.as_str());
    // The machines only improve the estimate.
    let machines = resources::machines(session, Some(namespace), cluster).await;
    let machines = machines.unwrap_or_default();
    session.tell(io);
    let mut display = Display::default();
    display.has_all_rows = !watch;
    let form = io.output.filter(|form| output::DOCUMENTS.contains(form));
    if !watch || operation.phase().is_over() {
        operation.metadata.managed_fields = None;
        match form {
            Some(form) => output::document(io, form, &operation)?,
            None if io.output == Some(Output::Name) => output::name(io, &operation),
            None => print(session, &operation, &machines, display, io).await,
        }
        return Ok(exit::DONE);
    }
    output::only(io.output, &output::TABLES, "status --watch")?;
    let changes = watch::named::<TalosOperation>(session, name);
    let mut known: Known<TalosOperation> = Known(None);
    Box::pin(explain::follow(
        session,
        io,
        changes,
        |change, format, topic, damaged| {
            display.set_damaged(damaged);
            if let Some(change) = change {
                known.take(change);
            }
            let Some(found) = &mut known.0 else {
                return Frame::NotYet;
            };
            let Some(operation) = found.values_mut().next() else {
                return Frame::End(vec![format!("TalosOperation {name} was deleted.")]);
            };
            operation.metadata.managed_fields = None;
            *topic = Topic::of(operation).filter(|_| form.is_none());
            let frame = match form {
                Some(form) => Frame::document(form, &*operation),
                None => Frame::Show(crate::view::operation::lines(
                    &mut display,
                    operation,
                    &machines,
                    None,
                    format,
                )),
            };
            if operation.phase().is_over() {
                frame.last()
            } else {
                frame
            }
        },
    ))
    .await?;
    Ok(exit::DONE)
}
