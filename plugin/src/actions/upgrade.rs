//! Sets the versions, the pins or the installers of a cluster.

use std::collections::BTreeSet;

use ichor_api::pin::Pin;
use ichor_api::upgrade::Component;
use ichor_text::printable;

use crate::actions::write::flow::Call;
use crate::git::Change;
use crate::plan::upgrade::Preview;
use crate::plan::write::Action;
use crate::ui::error::{Error, exit};
use crate::ui::io::Io;
use crate::ui::{interrupt, output};

/// Shows the plan, asks for confirmation and writes. `preview` is `None` if nothing changes.
pub async fn submit(
    mut call: Call<'_>,
    preview: Option<&Preview>,
    queue: bool,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let (session, action, name) = (call.session, call.action, call.name);
    if let Some(preview) = preview {
        let what = if action == Action::Upgrade {
            "versions"
        } else {
            "installers"
        };
        io.note(&preview.lines(false).join("\n"));
        if preview.is_blocked() && !queue {
            io.note(&format!("\nNothing was changed. To set the {what} anyway, so that the upgrade starts once it is possible, add --queue."));
            let reasons: BTreeSet<_> = preview.plan.blockers.iter().map(|b| b.reason).collect();
            let blocked = Error::blocked(
                false,
                reasons.into_iter().collect(),
                preview.lines(false).join("\n"),
            );
            output::blocked(io, &blocked);
            return Ok(exit::WAIT);
        }
        if !call.silent
            && !call.session.is_dry()
            && io.is_interactive()
            && !io.confirm(&format!(
                "\nSet these {what} for TalosCluster {}/{name} ({})?",
                session.namespace,
                printable(&session.place)
            ))
        {
            return Err(Error::declined());
        }
    }
    call.interactive = io.is_interactive();
    let ended = call
        .perform(io, std::pin::pin!(interrupt::pressed()))
        .await?;
    Ok(ended.code)
}

pub fn change((component, version): (Component, String)) -> Change {
    Change {
        path: match component {
            Component::Talos => &["spec", "talos", "version"],
            Component::Kubernetes => &["spec", "kubernetes", "version"],
        },
        value: version.into(),
    }
}

pub fn pins(pins: &[Pin]) -> Change {
    Change {
        path: &["spec", "talos", "pins"],
        value: serde_json::json!(pins),
    }
}
