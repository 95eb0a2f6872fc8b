//! Watches a machine until its removal ends.

use ichor_api::{TalosCluster, TalosMachine, TalosOperation, names};
use ichor_diagnosis::Given;
use serde_json::json;

use crate::client::objects::Objects;
use crate::client::removed::{last_removal, leftover};
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::ui::error::{Error, exit, ichor};
use crate::ui::io::Io;
use crate::view::removal;
use crate::watch::store::{self, Select};
use crate::watch::{Frame, Watch, wait};

/// Reports on a TalosMachine that no longer exists.
pub async fn report_removed(
    session: &Session,
    name: &str,
    message: String,
    io: &mut Io<'_>,
) -> Result<(), Error> {
    if session.format(io).document.is_none() {
        io.out_lines([message]);
        return Ok(());
    }
    let clusters = resources::clusters(session, Some(&session.namespace), None)
        .await
        .unwrap_or_default();
    let report = json!({
        "machine": name,
        "namespace": session.namespace,
        "exists": false,
        "outcome": last_removal(&clusters, name).map(|record| record.outcome),
        "message": message,
    });
    io.document(&report).map(drop)
}

pub async fn watch_machine(
    session: &Session,
    machine: &TalosMachine,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let name = name_of(&machine.metadata).to_owned();
    let (namespace, mut last) = (&session.namespace, machine.clone());
    // An old copy of the cluster would make the agent look silent.
    let watch = Watch::new(session, Objects::around(session, machine).await)
        .required::<TalosMachine>(Select::Name(&name))
        .optional::<TalosOperation>(Select::All)
        .optional::<TalosCluster>(Select::Name(&machine.spec.cluster_ref.name));
    let followed = watch.follow(io, |store, format| {
        let found = store::current(&store.objects.machines, machine);
        if let Some(latest) = found.or(store::current(&store.deleted.machines, machine)) {
            last.clone_from(latest);
        }
        let group = store.objects.group(&last);
        if found.is_none() {
            return Frame::lines([]).ending(exit::DONE);
        }
        let report = removal::report(&last, &group, format);
        Frame::of(format, &report, removal::lines(&last, &group, format))
    });
    let followed = followed.await;
    if followed.as_ref().is_err_and(Error::is_interrupted) && last.is_being_deleted() {
        io.hint(
            format!("\nThe removal of {name} continues. To watch it again:"),
            ichor("status", &name).words("-w"),
        );
        if !last.is_past_return() {
            io.hint("To cancel it:", ichor("cancel", &name));
        }
    }
    followed?;
    if io.closed() {
        return Ok(exit::DONE);
    }
    if last.consents(names::CANCEL_REMOVAL) && !last.is_past_return() {
        let message = format!("The removal of {name} was canceled. The machine was not wiped.");
        report_removed(session, &name, message, io).await?;
        return Ok(exit::ERROR);
    }
    let session = &wait::through_outages(session);
    let cluster = resources::clusters(session, Some(namespace), Some(&last.spec.cluster_ref.name))
        .await
        .unwrap_or_default();
    let message = ending(&name, &last, cluster.first(), &session.given);
    report_removed(session, &name, message, io).await?;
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
