//! Watches a machine until its removal ends.

use futures::StreamExt as _;
use futures::stream::select;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation, names};
use ichor_diagnosis::{Given, Group};
use serde_json::json;

use crate::client::removed::{self, leftover};
use crate::client::resources::{self, name_of, namespace_of};
use crate::client::session::Session;
use crate::ui::error::{Error, exit};
use crate::ui::format::Output;
use crate::ui::io::Io;
use crate::ui::output;
use crate::view::removal;
use crate::watch::store::{Either, Known, operations};
use crate::watch::{self, Change, Frame};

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

    pub fn set_operations(&mut self, known: &Known<TalosOperation>) {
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

/// Watches the removal until this TalosMachine no longer exists.
pub async fn follow_removal(
    session: &Session,
    machine: &TalosMachine,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    Box::pin(watch_machine(session, machine, None, io)).await
}

/// Reports on a TalosMachine that no longer exists.
pub async fn report_removed(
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
    let removals = removed::removals(&clusters);
    let last = removals.iter().find(|removal| removal.machine() == name);
    let report = json!({
        "machine": name,
        "namespace": session.namespace,
        "exists": false,
        "outcome": last.map(removed::Removal::outcome),
        "message": message,
    });
    output::document(io, form, &report)
}

pub async fn watch_machine(
    session: &Session,
    machine: &TalosMachine,
    output: Option<Output>,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let name = name_of(&machine.metadata).to_owned();
    let uid = machine.metadata.uid.clone();
    let namespace = session.namespace.clone();
    // An old copy of the cluster would make the agent look silent. The watch works without it.
    let cluster = watch::named(session, &machine.spec.cluster_ref.name)
        .filter(|change| {
            std::future::ready(matches!(change, Ok(Change::All(_) | Change::Applied(_))))
        })
        .map(|c| c.map(|c| Either::Clusters(Box::new(c))));
    let changes = select(
        watch::named::<TalosMachine>(session, &name)
            .map(|c| c.map(|c| Either::Machines(Box::new(c)))),
        select(operations(session, Some(&namespace)), cluster),
    )
    .map(|change| change.map(Either::change));
    let mut latest: Option<TalosMachine> = None;
    let mut around = Around::of(session, machine).await;
    let mut known = Known(None);
    let followed = watch::run(session, io, Box::pin(changes), |change, format| {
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
