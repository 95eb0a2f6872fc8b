//! `kubectl ichor status MACHINE`: shows one machine, or watches it until its removal ends.

use futures::StreamExt as _;
use futures::stream::select;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation, names};
use ichor_diagnosis::{Given, Group};
use serde_json::json;

use super::status::{Either, Known, operations};
use crate::cli::{Output, RemovalAction};
use crate::error::{Error, exit};
use crate::follow::{self, Change, Frame};
use crate::io::Io;
use crate::output;
use crate::resources::{self, name_of, namespace_of};
use crate::session::Session;
use crate::view::{history, removal};

/// Runs `removal status`.
pub async fn run(session: &Session, action: &RemovalAction, io: &mut Io<'_>) -> Result<u8, Error> {
    let RemovalAction::Status { machine, watch } = action;
    show(session, machine, *watch, io).await
}

/// Prints or watches the status of one machine.
pub async fn show(
    session: &Session,
    name: &str,
    watch: bool,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    output::only(io.output, &output::TABLES, "status MACHINE")?;
    let found = resources::find_machine(session, name).await;
    if let Err(Error::NotFound { .. }) = found
        && let Some(became) = became(session, name).await
    {
        session.tell(io);
        report_removed(
            session,
            name,
            format!("TalosMachine {name} no longer exists. {became}"),
            io.output,
            io,
        )
        .await?;
        return Ok(exit::DONE);
    }
    session.tell(io);
    let found = found?;
    if watch {
        Box::pin(watch_machine(session, &found, io.output, io)).await?;
        return Ok(exit::DONE);
    }
    let (around, leaderless_since) = tokio::join!(
        Around::of(session, &found),
        resources::leaderless_since(session)
    );
    let format = session.format(io);
    let group = Group {
        leaderless_since,
        ..around.group(&found)
    };
    match io.output {
        Some(form @ (Output::Json | Output::Yaml)) => {
            output::document(io, form, &removal::report(&found, &group, &format))?;
        }
        _ => io.out_lines(removal::lines(&found, &group, &format)),
    }
    Ok(exit::DONE)
}

/// A machine's cluster, and that cluster's machines, as far as the caller can read them.
#[derive(Debug, Default)]
pub struct Around {
    /// `None` if they could not be listed.
    clusters: Option<Vec<TalosCluster>>,
    machines: Vec<TalosMachine>,
    operations: Vec<TalosOperation>,
    patches: Vec<ichor_api::TalosConfigPatch>,
}

impl Around {
    /// Reads the objects related to `machine`.
    pub async fn of(session: &Session, machine: &TalosMachine) -> Self {
        let namespace = Some(namespace_of(&machine.metadata));
        let cluster = Some(machine.spec.cluster_ref.name.as_str());
        let (clusters, machines, operations) = tokio::join!(
            resources::clusters(session, namespace, cluster),
            resources::machines(session, namespace, cluster),
            resources::operations(session, namespace),
        );
        let patches = match ichor_diagnosis::findings::damage(machine) {
            Some(_) => resources::patches(session, namespace).await.ok(),
            None => None,
        };
        Self {
            patches: patches.unwrap_or_default(),
            clusters: clusters.ok(),
            machines: machines.unwrap_or_default(),
            operations: operations.unwrap_or_default(),
        }
    }

    pub(super) fn set_operations(&mut self, known: &Known<TalosOperation>) {
        self.operations = known.0.iter().flatten().map(|(_, o)| o.clone()).collect();
    }

    /// Groups the objects, replacing the listed copy of `machine`, which may be stale.
    pub fn group<'a>(&'a self, machine: &'a TalosMachine) -> Group<'a> {
        let others = self
            .machines
            .iter()
            .filter(|m| m.metadata.uid != machine.metadata.uid);
        let machines = others.chain([machine]);
        let clusters = self.clusters.iter().flatten();
        let mut groups = ichor_diagnosis::group_all(clusters, machines, &self.operations, None);
        Group {
            is_cluster_unknown: self.clusters.is_none(),
            patches: &self.patches,
            ..groups.swap_remove(0)
        }
    }
}

/// Finds the machine that `name` refers to. If it was removed, the error describes the removal
/// instead of suggesting a similar name.
pub async fn find(session: &Session, name: &str) -> Result<TalosMachine, Error> {
    match resources::find_machine(session, name).await {
        Err(Error::NotFound {
            what,
            namespace,
            hint,
        }) => Err(Error::NotFound {
            hint: became(session, name).await.or(hint),
            what,
            namespace,
        }),
        other => other,
    }
}

/// Describes the leftovers of a removed machine, or how its removal ended.
pub(crate) async fn became(session: &Session, name: &str) -> Option<String> {
    let clusters = resources::clusters(session, Some(&session.namespace), None).await;
    let clusters = clusters.ok()?;
    let left = clusters
        .iter()
        .find_map(|cluster| leftover(cluster, name, &session.given));
    left.or_else(|| {
        let removals = history::removals(&clusters);
        let of_machine = removals.iter().find(|removal| removal.machine() == name)?;
        Some(of_machine.sentence(session.clock()))
    })
}

/// Describes the leftovers of `machine` that the cluster's status lists.
fn leftover(cluster: &TalosCluster, machine: &str, given: &Given) -> Option<String> {
    let status = cluster.status.as_ref()?;
    let here = given.at(namespace_of(&cluster.metadata));
    if status
        .not_wiped
        .iter()
        .any(|entry| entry.machine == machine)
    {
        return Some(format!(
            "{machine} was removed WITHOUT being wiped. For next steps:\n  kubectl ichor why{here}"
        ));
    }
    status
        .abandoned
        .iter()
        .any(|entry| entry.machine == machine)
        .then(|| format!("The removal of {machine} was abandoned because its finalizer was removed. For next steps:\n  kubectl ichor why{here}"))
}

/// Watches the removal until this TalosMachine no longer exists.
pub async fn follow_removal(
    session: &Session,
    machine: &TalosMachine,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    Box::pin(watch_machine(session, machine, None, io)).await
}

/// Reports on a TalosMachine that no longer exists.
async fn report_removed(
    session: &Session,
    name: &str,
    message: String,
    output: Option<Output>,
    io: &mut Io<'_>,
) -> Result<(), Error> {
    let Some(form @ (Output::Json | Output::Yaml)) = output else {
        io.out_lines([message]);
        return Ok(());
    };
    let clusters = resources::clusters(session, Some(&session.namespace), None)
        .await
        .unwrap_or_default();
    let removals = history::removals(&clusters);
    let last = removals.iter().find(|removal| removal.machine() == name);
    let report = json!({
        "machine": name,
        "namespace": session.namespace,
        "exists": false,
        "outcome": last.map(history::Removal::outcome),
        "message": message,
    });
    output::document(io, form, &report)
}

async fn watch_machine(
    session: &Session,
    machine: &TalosMachine,
    output: Option<Output>,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let name = name_of(&machine.metadata).to_owned();
    let uid = machine.metadata.uid.clone();
    let namespace = session.namespace.clone();
    // An old copy of the cluster would make the agent look silent. The watch works without it.
    let cluster = follow::named(session, &machine.spec.cluster_ref.name)
        .filter(|change| {
            std::future::ready(matches!(change, Ok(Change::All(_) | Change::Applied(_))))
        })
        .map(|c| c.map(|c| Either::Clusters(Box::new(c))));
    let changes = select(
        follow::named::<TalosMachine>(session, &name)
            .map(|c| c.map(|c| Either::Machines(Box::new(c)))),
        select(operations(session, Some(&namespace)), cluster),
    )
    .map(|change| change.map(Either::change));
    let mut latest: Option<TalosMachine> = None;
    let mut around = Around::of(session, machine).await;
    let mut known = Known(None);
    let followed = follow::run(session, io, Box::pin(changes), |change, format| {
        match change {
            Some(Change::Applied(Either::Machines(change))) => match *change {
                Change::All(all) => match all.into_iter().find(|m| m.metadata.uid == uid) {
                    Some(found) => latest = Some(found),
                    None => return Frame::End(Vec::new()),
                },
                Change::Applied(found) if found.metadata.uid == uid => latest = Some(found),
                Change::Gone(found) if found.metadata.uid == uid => {
                    latest = Some(found);
                    return Frame::End(Vec::new());
                }
                _ => {}
            },
            Some(Change::Applied(Either::Clusters(change))) => match *change {
                Change::All(all) => around.clusters = Some(all),
                Change::Applied(one) => around.clusters = Some(vec![one]),
                _ => {}
            },
            Some(Change::Applied(Either::Operations(change))) => {
                known.take(*change);
                around.set_operations(&known);
            }
            _ => {}
        }
        let Some(machine) = &latest else {
            return Frame::NotYet;
        };
        let group = around.group(machine);
        match output {
            Some(form @ (Output::Json | Output::Yaml)) => {
                Frame::document(form, &removal::report(machine, &group, format))
            }
            _ => Frame::Show(removal::lines(machine, &group, format)),
        }
    })
    .await;
    let last = latest.as_ref().unwrap_or(machine);
    if matches!(followed, Err(Error::Interrupted)) && last.is_being_deleted() {
        let watch = session.suggest("kubectl ichor status", &name, "-w");
        let cancel = session.suggest("kubectl ichor remove", &name, "--cancel");
        io.note(&format!(
            "\nThe removal of {name} continues. To watch it again:\n  {watch}"
        ));
        if !last.is_past_return() {
            io.note(&format!("To cancel it:\n  {cancel}"));
        }
    }
    followed?;
    if io.closed() {
        return Ok(exit::DONE);
    }
    if last.consents(names::CANCEL_REMOVAL) && !last.is_past_return() {
        let message = format!("The removal of {name} was canceled. The machine was not wiped.");
        report_removed(session, &name, message, output, io).await?;
        return Ok(exit::ERROR);
    }
    let cluster = resources::clusters(session, Some(&namespace), Some(&last.spec.cluster_ref.name))
        .await
        .unwrap_or_default();
    let message = ending(&name, last, cluster.first(), &session.given);
    report_removed(session, &name, message, output, io).await?;
    Ok(exit::DONE)
}

/// Describes how the removal ended.
fn ending(
    name: &str,
    last: &TalosMachine,
    cluster: Option<&TalosCluster>,
    given: &Given,
) -> String {
    if let Some(left) = cluster.and_then(|cluster| leftover(cluster, name, given)) {
        return format!("TalosMachine {name} no longer exists. {left}");
    }
    let removal = last.removal();
    match removal
        .filter(|removal| !removal.not_wiped)
        .and_then(|removal| removal.confirmed)
    {
        Some(true) => format!("{name} was removed and wiped."),
        Some(false) => format!(
            "{name} was removed and reset, and has not come back online. Power it on to reuse it."
        ),
        None => format!("{name} was removed."),
    }
}
