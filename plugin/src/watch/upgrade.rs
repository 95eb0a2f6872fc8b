//! Watches a cluster and its operations until an upgrade ends or needs attention.

use ichor_api::conditions::UpgradeReason as Reason;
use ichor_api::operation::OperationPhase;
use ichor_api::upgrade::Component;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_diagnosis::Group;
use ichor_diagnosis::history::Pace;
use ichor_diagnosis::holds::{HoldKind, Holder};
use ichor_diagnosis::progress::Progress;
use ichor_text::printable;

use crate::client::objects::Objects;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::ui::error::{Error, exit, ichor};
use crate::ui::format::Format;
use crate::ui::io::Io;
use crate::view::progress::Display;
use crate::watch::explain::Topic;
use crate::watch::store::{Select, Store};
use crate::watch::{Frame, Watch, wait};

pub async fn run(
    session: &Session,
    name: &str,
    versions: &[(Component, String)],
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let (reader, namespace) = (&wait::through_outages(session), &session.namespace);
    let machines = resources::machines(reader, Some(namespace), Some(name)).await?;
    let history = resources::history(session, name).await;
    let mut view = View {
        display: Display::new(Pace::of(&history.changes)),
        last: None,
    };
    let objects = Objects {
        machines,
        ..Objects::default()
    };
    let watch = Watch::new(session, objects)
        .required::<TalosCluster>(Select::Name(name))
        .required::<TalosOperation>(Select::Cluster(name))
        .optional::<TalosMachine>(Select::Cluster(name));
    let mut has_seen_versions = false;
    let followed = watch.follow(io, |store, format| {
        let Some(cluster) = store.objects.clusters.first() else {
            return Frame::lines([format!("TalosCluster {name} was deleted.")]).ending(exit::ERROR);
        };
        let (lines, code) = if versions
            .iter()
            .all(|(c, version)| cluster.target_version(*c) == Some(version))
        {
            has_seen_versions = true;
            view.describe(cluster, store, format)
        } else if has_seen_versions {
            let line = format!("{name}: the target versions were changed");
            (vec![line], Some(exit::ERROR))
        } else {
            let line = format!("{name}: waiting for the versions to be merged and synced");
            (vec![line], None)
        };
        let current = cluster.upgrade_status().and_then(|s| s.operation.as_ref());
        let mut operations = store.objects.operations.iter();
        let operation = operations.find(|o| o.metadata.name.as_ref() == current);
        let stopped = (code > Some(exit::DONE)).then(|| Topic::cluster(name));
        Frame {
            lines: Some(lines).filter(|lines| !lines.is_empty()),
            document: None,
            topic: operation.and_then(Topic::of).or(stopped),
            code,
        }
    });
    let followed = followed.await;
    if followed.is_err() {
        io.hint(
            "\nStopped watching. The upgrade was not canceled. To watch again:",
            ichor("upgrade", name).words("-w"),
        );
    }
    followed
}

struct View {
    display: Display,
    /// The last operation that the cluster has named. It stays on display until the next one.
    last: Option<String>,
}

impl View {
    /// The lines to show, and the exit code once the watch ends.
    fn describe(
        &mut self,
        cluster: &TalosCluster,
        store: &Store,
        format: &Format,
    ) -> (Vec<String>, Option<u8>) {
        let name = name_of(&cluster.metadata);
        let Some(condition) = cluster.up_to_date() else {
            if cluster.manages_versions() {
                return (vec![format!("{name}: waiting for the agent")], None);
            }
            let line = format!("{name}: the target versions were removed");
            return (vec![line], Some(exit::ERROR));
        };
        let current = cluster
            .upgrade_status()
            .and_then(|status| status.operation.as_ref());
        self.last = current.cloned().or(self.last.take());
        // The steps of a completed operation remain part of the upgrade.
        let deleted = store.deleted.operations.iter();
        let completed = deleted.filter(|o| o.phase() == OperationPhase::Complete);
        let operations = store.objects.operations.iter().chain(completed);
        let operation = operations.clone().find(|o| o.metadata.name == self.last);
        let group = Group {
            operations: operations.collect(),
            ..store.objects.cluster(Some(name))
        };
        let frame = |o| {
            self.display
                .lines(o, &Progress::whole(o, &group), &group, format)
        };
        let mut lines = operation.map_or_else(Vec::new, frame);
        // The operation is more recent than the cluster's condition, and its last status may arrive later.
        if let Some(operation) =
            operation.filter(|o| current.is_some() || o.phase() == OperationPhase::Running)
        {
            let hold = Holder::Operation(operation).hold(HoldKind::Operation);
            let code = match operation.phase() {
                _ if operation.is_superseded(cluster) && hold.is_none() => None,
                OperationPhase::Failed => Some(exit::ERROR),
                OperationPhase::Paused if hold.is_none_or(|hold| !hold.is_released) => {
                    Some(exit::WAIT)
                }
                _ => None,
            };
            return (lines, code);
        }
        let hold = Holder::Cluster(cluster).hold(HoldKind::Upgrades);
        let is_resumed = hold.is_some_and(|hold| hold.is_released);
        let code = match Reason::of(condition.reason) {
            Some(Reason::VersionsMatch) => Some(exit::DONE),
            _ if is_resumed || cluster.upgrade_is_due() || current.is_some() => None,
            _ => Some(exit::WAIT),
        };
        let is_summed_up = operation.is_some_and(|o| o.phase() == OperationPhase::Complete)
            && code == Some(exit::DONE);
        if !is_summed_up && (current.is_none() || code.is_some()) {
            lines.push(format!("{name}: {}", printable(&condition.message)));
        }
        (lines, code)
    }
}
