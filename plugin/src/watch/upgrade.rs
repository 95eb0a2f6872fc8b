//! Watches a cluster and its operations until an upgrade ends or needs attention.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use ichor_api::conditions::UpgradeReason as Reason;
use ichor_api::operation::OperationPhase;
use ichor_api::upgrade::Component;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation, names};
use ichor_diagnosis::Group;
use ichor_diagnosis::history::Pace;
use ichor_text::printable;
use kube::Resource;

use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::ui::error::{Error, exit};
use crate::ui::format::Format;
use crate::ui::io::Io;
use crate::view::progress::Display;
use crate::watch::explain::{self, Topic};
use crate::watch::{self, Change, Frame};

enum Update {
    Cluster(Box<Change<TalosCluster>>),
    Operation(Box<Change<TalosOperation>>),
    Machine(Box<Change<TalosMachine>>),
}

/// Wraps a change of one watch for the merged stream.
fn wrap<K>(change: Change<K>, variant: fn(Box<Change<K>>) -> Update) -> Change<Update> {
    match change {
        Change::Finding(why) => Change::Finding(why),
        change => Change::Applied(variant(Box::new(change))),
    }
}

fn store<K: Resource>(objects: &mut Option<Vec<K>>, change: Change<K>) {
    if let (Some(objects), Change::Applied(one) | Change::Gone(one)) = (objects.as_mut(), &change) {
        objects.retain(|other| other.meta().name != one.meta().name);
    }
    match change {
        Change::All(all) => *objects = Some(all),
        Change::Applied(one) => objects.get_or_insert_default().push(one),
        Change::Gone(_) | Change::Finding(_) => {}
    }
}

pub async fn run(
    session: &Session,
    name: &str,
    versions: &[(Component, String)],
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let namespace = &session.namespace;
    let machines = resources::machines(session, Some(namespace), Some(name)).await?;
    let history = resources::history(session, name).await;
    let mut view = View {
        display: Display::new(Pace::of(&history.changes)),
        machines,
        live: None,
        last: None,
    };
    let field = "spec.clusterRef.name";
    let changes = stream::select(
        watch::named(session, name).map_ok(|change| wrap(change, Update::Cluster)),
        watch::changes(session.client(), Some(namespace), field, Some(name))
            .map_ok(|change| wrap(change, Update::Operation)),
    );
    // The command also works without permission to watch machines.
    let machines = watch::changes(session.client(), Some(namespace), field, Some(name))
        .take_while(|change| std::future::ready(change.is_ok()))
        .try_filter(|change| std::future::ready(!matches!(change, Change::Finding(_))))
        .map_ok(|change| wrap(change, Update::Machine));
    let changes = stream::select(changes, machines);
    let (mut clusters, mut operations, mut code) = (None, None, None);
    let followed = explain::follow(session, io, changes, |change, format, topic, damaged| {
        view.display.set_damaged(damaged);
        match change {
            Some(Change::Applied(Update::Cluster(change))) => store(&mut clusters, *change),
            Some(Change::Applied(Update::Machine(change))) => store(&mut view.live, *change),
            Some(Change::Applied(Update::Operation(change))) => match *change {
                // Its steps remain part of the upgrade.
                Change::Gone(own) if own.phase() == OperationPhase::Complete => {}
                change => store(&mut operations, change),
            },
            _ => {}
        }
        let (Some(clusters), Some(operations)) = (&clusters, &operations) else {
            return Frame::NotYet;
        };
        let lines;
        (lines, code) = match clusters.first() {
            None => (
                vec![format!("TalosCluster {name} was deleted.")],
                Some(exit::ERROR),
            ),
            Some(cluster)
                if versions
                    .iter()
                    .any(|(c, version)| cluster.target_version(*c) != Some(version)) =>
            {
                (
                    vec![format!(
                        "{name}: waiting for the versions to be merged and synced"
                    )],
                    None,
                )
            }
            Some(cluster) => view.describe(cluster, operations, format),
        };
        let current = clusters
            .first()
            .and_then(|c| c.upgrade_status()?.operation.as_ref());
        let operation = operations
            .iter()
            .find(|o| o.metadata.name.as_ref() == current);
        *topic = operation.and_then(Topic::of).or_else(|| {
            code.filter(|code| *code != exit::DONE)?;
            Some(Topic {
                cluster: name.to_owned(),
                operation: None,
                reason: String::new(),
            })
        });
        if code.is_some() {
            Frame::End(lines)
        } else if lines.is_empty() {
            Frame::NotYet
        } else {
            Frame::Show(lines)
        }
    })
    .await;
    if followed.is_err() {
        io.note(&format!(
            "\nStopped watching. The upgrade was not canceled. To watch again:\n  {}",
            session.suggest("kubectl ichor upgrade", name, "-w")
        ));
    }
    followed?;
    Ok(code.unwrap_or(exit::DONE))
}

struct View {
    display: Display,
    /// The machines before the automatic upgrade, so that its plan stays the same.
    machines: Vec<TalosMachine>,
    /// The machines now, which tell the versions of a rollback.
    live: Option<Vec<TalosMachine>>,
    /// The last operation that the cluster has named. It stays on display until the next one.
    last: Option<String>,
}

impl View {
    /// The lines to show, and the exit code once the watch ends.
    fn describe(
        &mut self,
        cluster: &TalosCluster,
        operations: &[TalosOperation],
        format: &Format,
    ) -> (Vec<String>, Option<u8>) {
        let name = name_of(&cluster.metadata);
        let Some(condition) = cluster.up_to_date() else {
            return if cluster.manages_versions() {
                (vec![format!("{name}: waiting for the agent")], None)
            } else {
                (
                    vec![format!("{name}: the target versions were removed")],
                    Some(exit::ERROR),
                )
            };
        };
        let current = cluster
            .upgrade_status()
            .and_then(|status| status.operation.as_ref());
        self.last = current.cloned().or(self.last.take());
        let operation = operations.iter().find(|o| o.metadata.name == self.last);
        if let Some(live) = &self.live
            && operation.is_some_and(|o| !o.is_automatic())
        {
            self.machines.clone_from(live);
        }
        let group = Group {
            cluster: Some(cluster),
            machines: self.machines.iter().collect(),
            operations: operations.iter().collect(),
            ..Group::default()
        };
        let mut lines = operation.map_or_else(Vec::new, |o| self.display.lines(o, &group, format));
        // The operation is more recent than the cluster's condition, and its last status may arrive later.
        if let Some(operation) =
            operation.filter(|o| current.is_some() || o.phase() == OperationPhase::Running)
            && let Some(status) = &operation.status
        {
            let code = match operation.phase() {
                _ if operation.is_superseded(cluster) && status.hold.is_none() => None,
                OperationPhase::Failed => Some(exit::ERROR),
                OperationPhase::Paused
                    if status.hold.is_none()
                        || status.hold.as_deref() != operation.annotation(names::RESUME) =>
                {
                    Some(exit::WAIT)
                }
                _ => None,
            };
            return (lines, code);
        }
        let is_resumed = cluster
            .upgrade_hold()
            .is_some_and(|hold| cluster.annotation(names::RESUME_UPGRADE) == Some(&hold.token));
        let code = match Reason::parse(&condition.reason) {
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
