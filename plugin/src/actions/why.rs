//! Explains why work is blocked and how to fix it, for `why` and `report`.

use ichor_api::TalosMachine;
use ichor_api::config_patch::PatchState;
use ichor_diagnosis::{Finding, Group, findings, operation};

use super::patch::{self, View};
use crate::client::kinds::{Kind, Named};
use crate::client::objects::Objects;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::client::target;
use crate::plan::advice::explained;
use crate::ui::error::{Error, exit};
use crate::ui::format::Format;
use crate::ui::io::Io;
use crate::view::status::is_under_pressure;
use crate::view::why;

/// Exits with 4 if anything needs attention.
pub async fn run(
    session: &Session,
    subject: Option<&Named>,
    all_namespaces: bool,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let name = subject.map(|subject| subject.name.as_str());
    // A removed machine may still have leftovers to explain.
    let mut gone = None;
    let kind = subject.and_then(|subject| subject.kind);
    let machine = match name {
        Some(name) if kind == Some(Kind::Patch) => {
            let found = patch::get(session, name).await?;
            return Box::pin(patch::show(session, &found, View::Why, io)).await;
        }
        Some(name) if kind == Some(Kind::Cluster) => {
            resources::cluster(session, name).await?;
            None
        }
        Some(name) if kind == Some(Kind::Operation) => {
            let object = format!("TalosOperation {name}");
            gone = Some(Error::not_found(object, &session.namespace));
            None
        }
        Some(name) => match target::find(session, name).await {
            Ok(machine) => Some(machine),
            Err(missing) if missing.is_missing() => {
                gone = Some(missing);
                None
            }
            Err(error) => return Err(error),
        },
        None => None,
    };
    let machine = machine.as_ref();
    let name = machine.map(|machine| name_of(&machine.metadata)).or(name);
    let namespace = (!all_namespaces).then_some(session.namespace.as_str());
    let objects = Objects::with_histories(session, namespace, None).await?;
    let (clusters, machines) = (&objects.clusters, &objects.machines);
    let named = objects
        .operations
        .iter()
        .find(|o| machine.is_none() && o.metadata.name.as_deref() == name);
    // A running reset is reported as the removal of its machine.
    let name = named
        .filter(|o| !o.phase().is_over())
        .and_then(operation::reset_machine)
        .or(name);
    let only = name.filter(|name| {
        kind.is_none_or(|kind| kind == Kind::Cluster)
            && machine.is_none()
            && named.is_none()
            && clusters.iter().any(|c| name_of(&c.metadata) == *name)
    });
    let name = name.filter(|_| only.is_none());
    let format = session.format(io);
    let mut paragraphs = Vec::new();
    let mut report = why::Report::default();
    for group in objects.groups(only) {
        let mut matters = match name {
            Some(name) => select(&group, name, machine, &format),
            None => findings::all(&group, format.clock),
        };
        if let Some(operation) = named {
            // Such as a loss of which the operation is a possible cause.
            let cause = group
                .change_of(operation, format.clock.now)
                .and_then(|c| c.finding);
            if !matters.iter().any(|matter| matter.is_urgent(&group)) {
                matters.extend(cause.filter(|cause| cause.is_urgent(&group)));
            }
        }
        let matters = why::listed(matters, &group, &format);
        let explained = explained(session, matters, &group, &format).await;
        for (matter, advice) in &explained {
            report.add(&group, matter.clone(), advice.clone());
        }
        paragraphs.extend(why::paragraphs(&explained, &format));
    }
    if clusters.is_empty() && machines.is_empty() {
        let elsewhere = match namespace {
            Some(_) => resources::elsewhere(session, "why").await,
            None => None,
        };
        return Err(
            Error::failed("no TalosClusters found").note(elsewhere.unwrap_or_else(|| {
                let here = session.here();
                format!("To generate one for this Kubernetes cluster:\n  kubectl ichor init{here}")
            })),
        );
    }
    if let Some(missing) =
        gone.filter(|_| paragraphs.is_empty() && named.is_none() && only.is_none())
    {
        return match patch::get(session, name.unwrap_or_default()).await {
            Ok(found) if kind.is_none() => {
                Box::pin(patch::show(session, &found, View::Why, io)).await
            }
            _ => Err(missing),
        };
    }
    match name {
        _ if io.document(&report)? => {}
        _ if !paragraphs.is_empty() => io.out_lines(paragraphs.join(&String::new())),
        Some(name) if machine.is_some_and(is_under_pressure) => io.out_lines([format!(
            "Nothing is blocked, but the Node of {name} is under pressure and accepts no new pods."
        )]),
        Some(name) if named.is_none() => {
            io.out_lines([format!("{name} is healthy. Nothing is blocked.")]);
        }
        _ => io.out_lines(["Nothing is blocked."]),
    }
    Ok(exit::wait_if(report.needs_attention))
}

/// Everything to report about the machine `name`, which may no longer exist.
fn select<'a>(
    group: &Group<'a>,
    name: &str,
    machine: Option<&'a TalosMachine>,
    format: &Format,
) -> Vec<Finding<'a>> {
    let mut matters = findings::matters(group);
    let agent = findings::agent(group, format.clock);
    matters.retain(|matter| matter.name == name || operation::concerns(matter, name, group));
    for patch in group.patches {
        let mut targets = findings::patch::machines(patch).iter();
        if targets.any(|target| target.name == name && target.state == PatchState::Refused) {
            matters.extend(findings::patch::blocked(patch, &matters, group));
        }
    }
    let Some(machine) = machine.filter(|m| m.spec.cluster_ref.name == group.name) else {
        let is_concerned = !matters.is_empty()
            || group.name == name
            || group
                .operations
                .iter()
                .any(|o| name_of(&o.metadata) == name);
        matters.extend(agent.filter(|_| is_concerned));
        return matters;
    };
    // A machine that is waiting for approval is reported only on request.
    if matters.is_empty() {
        matters.extend(findings::unready(machine));
    }
    let is_held = matters.iter().any(|matter| matter.is_held(group))
        || group.held().iter().any(|work| work.name == name);
    matters.extend(findings::restore_hold(group).filter(|_| is_held));
    let hold = group.cluster.and_then(|cluster| cluster.migration_hold());
    let is_listed = hold.is_some_and(|hold| hold.held.iter().any(|work| work.name == name));
    matters.extend(findings::migration_hold(group).filter(|_| is_listed));
    matters.extend(agent);
    matters
}
