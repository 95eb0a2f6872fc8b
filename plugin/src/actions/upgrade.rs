//! Sets the versions, the pins or the installers of a cluster.

use ichor_api::pin::Pin;
use ichor_api::upgrade::{Component, InstallerChoice};
use itertools::Itertools as _;

use crate::actions::write::flow::{GatedWrite, Run};
use crate::client::consent::Consent;
use crate::git::Change;
use crate::plan::upgrade::Preview;
use crate::plan::write::Action;
use crate::ui::error::{Error, exit};
use crate::ui::io::Io;
use crate::ui::{interrupt, output};

/// Shows the plan, asks for confirmation and writes. `preview` is `None` if nothing changes.
pub async fn submit(
    write: GatedWrite<'_>,
    ahead: Option<Run<'_>>,
    preview: Option<&Preview>,
    queue: bool,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let (session, action, name) = (write.session, write.action(), write.name);
    if let Some(preview) = preview {
        let what = if action == Action::Upgrade {
            "versions"
        } else {
            "installers"
        };
        let lines = preview.lines(false);
        if session.is_dry() {
            io.out_lines(&lines);
        } else {
            io.note(&lines.join("\n"));
        }
        if preview.is_blocked() && !queue {
            io.note(&format!("\nNothing was changed. To set the {what} anyway, so that the upgrade starts once it is possible, add --queue."));
            let reasons = preview.plan.blockers.iter().map(|b| b.reason);
            let reasons = reasons.sorted().dedup().collect();
            output::blocked(io, &Error::blocked(false, reasons, lines.join("\n")));
            return Ok(exit::WAIT);
        }
        let question = format!("\nSet these {what} for {}?", session.locate(name));
        // A script needs --yes for extensions, because the command's name does not suggest reboots.
        let consent = match action {
            Action::Upgrade => Consent::Optional(&question),
            _ => Consent::Required(&question),
        };
        session.obtain(consent, io)?;
    }
    let interrupt = std::pin::pin!(interrupt::pressed());
    Ok(write.perform_until(ahead, io, interrupt).await?.code)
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

pub fn installers(installers: &[InstallerChoice]) -> Change {
    Change::new(
        &["spec", "upgrades", "installers"],
        serde_json::json!(installers),
    )
}

pub fn pins(pins: &[Pin]) -> Change {
    Change::new(&["spec", "talos", "pins"], serde_json::json!(pins))
}
