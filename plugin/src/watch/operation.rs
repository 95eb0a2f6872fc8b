//! Reports and watches the progress of a TalosOperation.

use std::time::Duration;

use ichor_api::operation::OperationPhase;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_diagnosis::Group;
use ichor_diagnosis::operation::action;

use super::explain::{self, Topic};
use super::store::{self, Select};
use super::{Frame, Watch, wait};
use crate::client::objects::Objects;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::ui::error::{Error, exit, ichor};
use crate::ui::format::Format;
use crate::ui::io::Io;
use crate::view::operation::{has_report, lines};
use crate::view::progress::Display;

/// How long a command without `--watch` waits for the agent's first report. The agent needs
/// several seconds to find that a machine is unreachable.
const FIRST_REPORT: Duration = Duration::from_secs(15);

/// Waits briefly for the agent to report whether the operation starts.
pub async fn first_report(session: &Session, mut operation: TalosOperation) -> TalosOperation {
    let poll = wait::until(Duration::from_millis(250), FIRST_REPORT, async || {
        let read = resources::operation(session, name_of(&operation.metadata)).await;
        // The operation itself can stop the API server, so a failed read ends this wait.
        let has_failed = read.map(|current| operation = current).is_err();
        Ok((has_failed || has_report(&operation)).then_some(()))
    });
    let _ = tokio::time::timeout(FIRST_REPORT, poll).await;
    operation
}

/// Renders each state of `operation`, with the objects of its cluster. Fails if the operation is deleted.
pub async fn watch(
    session: &Session,
    operation: &TalosOperation,
    io: &mut Io<'_>,
    mut render: impl FnMut(&TalosOperation, &Group<'_>, &Format) -> Frame,
) -> Result<u8, Error> {
    let name = name_of(&operation.metadata);
    let cluster = &operation.spec.cluster_ref.name;
    let mut watch = Watch::new(session, Objects::default())
        .required::<TalosOperation>(Select::Name(name))
        .optional::<TalosCluster>(Select::Name(cluster))
        .optional::<TalosMachine>(Select::Cluster(cluster));
    // The first lines need no API server, which the operation may stop.
    if !io.is_document() {
        (watch.store.objects.operations, watch.unlisted) = (vec![operation.clone()], 0);
    }
    let followed = watch.follow(io, |store, format| {
        match store::current(&store.objects.operations, operation) {
            Some(current) => render(current, &store.objects.cluster(Some(cluster)), format),
            None => {
                Frame::lines([format!("TalosOperation {name} was deleted.")]).ending(exit::ERROR)
            }
        }
    });
    followed.await
}

/// The exit code of an operation that has ended or paused.
pub fn exit_code(operation: &TalosOperation) -> Option<u8> {
    match operation.phase() {
        OperationPhase::Failed | OperationPhase::Canceled => Some(exit::ERROR),
        OperationPhase::Paused => Some(exit::WAIT),
        phase => phase.is_over().then_some(exit::DONE),
    }
}

/// Keeps `latest` current until the operation ends, pauses or is deleted.
pub(crate) async fn follow(
    session: &Session,
    latest: &mut TalosOperation,
    quorum_advice: Option<&str>,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let name = name_of(&latest.metadata).to_owned();
    let mut display = Display::default();
    let followed = watch(session, &latest.clone(), io, |current, group, format| {
        latest.clone_from(current);
        Frame::lines(lines(&mut display, current, group, quorum_advice, format))
            .explaining(Topic::of(current))
            .ending(exit_code(current))
    })
    .await;
    if followed.is_err() {
        io.hint(
            format!(
                "\nStopped watching. The {} was not canceled. To cancel:",
                action(latest)
            ),
            ichor("cancel", &name),
        );
    }
    followed
}

pub async fn print(
    session: &Session,
    operation: &TalosOperation,
    mut display: Display,
    io: &mut Io<'_>,
) {
    let format = session.format(io);
    let explanation = match Topic::of(operation) {
        Some(topic) => topic.explain(session, &format).await,
        None => explain::Explanation::default(),
    };
    let cluster = Some(operation.spec.cluster_ref.name.as_str());
    // The operation's status is shown even if nothing else can be read.
    let read = Box::pin(Objects::read(session, Some(&session.namespace), cluster)).await;
    let mut objects = read.unwrap_or_default();
    objects.operations = vec![operation.clone()];
    let group = objects.cluster(cluster);
    let lines = lines(&mut display, operation, &group, None, &format);
    io.out_lines(&lines);
    io.out_lines(explain::without_causes_in(&lines, &explanation));
}
