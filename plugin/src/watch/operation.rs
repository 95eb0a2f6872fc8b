//! Reports and watches the progress of a TalosOperation.

use std::time::Duration;

use ichor_api::operation::OperationPhase;
use ichor_api::{TalosMachine, TalosOperation};
use ichor_diagnosis::operation::action;

use super::explain::{self, Topic};
use crate::client::resources::name_of;
use crate::client::session::Session;
use crate::ui::error::{Error, exit};
use crate::ui::io::Io;
use crate::view::operation::{has_report, lines};
use crate::view::progress::Display;
use crate::watch::{self, Change, Frame};

/// How long a command without `--watch` waits for the agent's first report. The agent needs
/// several seconds to find that a machine is unreachable.
const FIRST_REPORT: Duration = Duration::from_secs(15);

pub async fn get(session: &Session, name: &str) -> Result<TalosOperation, Error> {
    let path = crate::client::resources::path("talosoperations", Some(&session.namespace));
    session.get(&format!("{path}/{name}")).await
}

/// Waits briefly for the agent to report whether the operation starts.
pub(crate) async fn first_report(
    session: &Session,
    mut operation: TalosOperation,
) -> TalosOperation {
    let poll = async {
        while !has_report(&operation) {
            tokio::time::sleep(Duration::from_millis(250)).await;
            match get(session, name_of(&operation.metadata)).await {
                Ok(current) => operation = current,
                // Rebooting a control plane can take the API server down.
                Err(_) => break,
            }
        }
    };
    let _ = tokio::time::timeout(FIRST_REPORT, poll).await;
    operation
}

/// Watches the operation until it ends, pauses or is deleted.
pub(crate) async fn follow(
    session: &Session,
    mut latest: TalosOperation,
    machines: &[TalosMachine],
    quorum_advice: Option<&str>,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let name = name_of(&latest.metadata).to_owned();
    let uid = latest.metadata.uid.clone();
    let changes = watch::named(session, &name);
    let (mut gone, mut display) = (false, Display::default());
    let followed = explain::follow(session, io, changes, |change, format, topic, damaged| {
        display.set_damaged(damaged);
        let is_same = |o: &TalosOperation| o.metadata.uid == uid;
        match change {
            Some(Change::All(all)) => match all.into_iter().find(is_same) {
                Some(found) => latest = found,
                None => gone = true,
            },
            Some(Change::Applied(found)) if is_same(&found) => latest = found,
            Some(Change::Gone(found)) if is_same(&found) => gone = true,
            _ => {}
        }
        let phase = latest.phase();
        *topic = Topic::of(&latest).filter(|_| !gone);
        if gone {
            return Frame::End(vec![format!("TalosOperation {name} was deleted.")]);
        }
        let lines = lines(&mut display, &latest, machines, quorum_advice, format);
        if phase.is_over() || phase == OperationPhase::Paused {
            Frame::End(lines)
        } else {
            Frame::Show(lines)
        }
    })
    .await;
    if followed.is_err() {
        io.note(&format!(
            "\nStopped watching. The {} was not canceled. To cancel:\n  {}",
            action(&latest),
            session.suggest("kubectl ichor cancel", &name, "")
        ));
    }
    followed?;
    Ok(match latest.phase() {
        _ if gone => exit::ERROR,
        OperationPhase::Failed => exit::ERROR,
        OperationPhase::Paused => exit::WAIT,
        _ => exit::DONE,
    })
}

pub async fn print(
    session: &Session,
    operation: &TalosOperation,
    machines: &[TalosMachine],
    mut display: Display,
    io: &mut Io<'_>,
) {
    let render = |damaged: &[String], format: &crate::ui::format::Format| {
        display.set_damaged(damaged);
        crate::view::operation::lines(&mut display, operation, machines, None, format)
    };
    explain::print(session, render, Topic::of(operation), io).await;
}
