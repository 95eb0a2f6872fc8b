//! `kubectl ichor plan [remove|reboot|shutdown] MACHINE`: checks an operation without starting it.

use ichor_api::operation::NodeAction;
use ichor_rules::text::printable;

use crate::cli::Output;
use crate::commands::removal;
use crate::error::Error;
use crate::io::Io;
use crate::output;
use crate::plan::{gather, render};
use crate::session::Session;

/// Runs it; the exit code tells the verdict.
pub async fn run(
    session: &Session,
    machine: &str,
    action: Option<NodeAction>,
    output: Option<Output>,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    output::only(output, &[Output::Json, Output::Yaml, Output::Wide], "plan")?;
    let planned = async {
        let machine = removal::find(session, machine).await?;
        gather::plan_for(session, &machine, action).await
    };
    let planned = planned.await;
    session.tell(io);
    let plan = planned?;
    match output {
        Some(form @ (Output::Json | Output::Yaml)) => {
            // The document has its fixed shape: what could not be seen goes beside it.
            for unseen in &plan.unseen {
                io.note(&format!("Not checked: {}", printable(unseen)));
            }
            output::document(io, form, &plan)?;
        }
        form => {
            let wide = form == Some(Output::Wide);
            io.out_lines(render::lines(&plan, &session.format(io), wide));
        }
    }
    Ok(plan.exit_code())
}
