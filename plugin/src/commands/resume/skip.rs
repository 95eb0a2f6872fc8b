//! `kubectl ichor resume --skip`: continues a rollout without some machines.

use ichor_api::{TalosMachine, TalosOperation, names};
use ichor_diagnosis::objects::has_not_recovered;
use ichor_diagnosis::{advice, findings};
use ichor_text::shell::Command;
use itertools::Itertools as _;

use super::resume_patch;
use crate::actions::audit;
use crate::actions::pause::require_rollout;
use crate::actions::update::{extend_list, update};
use crate::client::resources::{self, is_active_rollout, name_of};
use crate::client::session::Session;
use crate::client::target::find;
use crate::ui::error::{Error, ichor};
use crate::ui::io::Io;

/// Skips machines in the operation `target`, or in the only rollout that they affect. Returns its name.
pub async fn run(
    session: &Session,
    target: Option<&str>,
    skip: &[String],
    io: &mut Io<'_>,
) -> Result<String, Error> {
    let mut machines = Vec::new();
    for name in skip {
        machines.push(find(session, name).await?);
    }
    let skipped: Vec<_> = machines.iter().map(|m| name_of(&m.metadata)).collect();
    let list = skipped.join(",");
    let mut candidates = match target.filter(|target| !skipped.contains(target)) {
        Some(name) => {
            let operation = resources::operation(session, name).await?;
            require_rollout(&operation, "skip a machine in")?;
            vec![operation]
        }
        None => resources::operations(session, Some(&session.namespace)).await?,
    };
    candidates.retain(|o| is_active_rollout(o) && machines.iter().all(|m| affects(m, o)));
    let here = session.here();
    let operation = match &candidates[..] {
        [operation] => operation,
        [] => {
            return Err(Error::failed(format!(
                "cannot skip {list}: no matching rollout is in progress"
            ))
            .hint(
                "To list the operations:",
                Command::new("kubectl get talosoperations"),
            ));
        }
        several => {
            let command = |o: &TalosOperation| {
                let resume = ichor("resume", name_of(&o.metadata));
                format!("  {}{here}", resume.flag("--skip", &list))
            };
            let commands = several.iter().map(command).join("\n");
            let message = format!("several rollouts are in progress. Name one:\n{commands}");
            return Err(Error::usage(message));
        }
    };
    let is_damaged = |m: &&TalosMachine| {
        findings::damage(m).is_some() || has_not_recovered(operation, name_of(&m.metadata))
    };
    if let Some(damaged) = machines.iter().find(is_damaged) {
        Box::pin(super::consent::confirm(session, damaged, &skipped, io)).await?;
    }
    // A retry keeps the skips of other users, and does not release a later failure or pause.
    let patch = |current: &TalosOperation| {
        let list = extend_list(current.annotation(names::SKIP), &skipped);
        let mut patch = resume_patch(operation);
        patch["metadata"]["annotations"][names::SKIP] = list.into();
        Ok(Some(patch))
    };
    update(session, operation.clone(), patch).await?;
    let name = name_of(&operation.metadata);
    let line = format!(
        "talosoperation.{} {name:?} resumed without {}",
        names::GROUP,
        skipped.join(", ")
    );
    audit::done(session, "skip", operation, &line, io).await?;
    for pin in machines
        .iter()
        .filter(|_| operation.installs_talos())
        .filter_map(advice::pin)
    {
        io.hint(
            "The next Talos version includes the worker again. To keep it on its version, pin it:",
            pin,
        );
    }
    Ok(name.to_owned())
}

/// A worker outside the rollout affects it too, because it counts towards `maxUnavailable`.
fn affects(machine: &TalosMachine, operation: &TalosOperation) -> bool {
    let is_target = operation
        .spec
        .reboot
        .as_ref()
        .is_some_and(|r| r.target.includes(machine))
        || operation.entry(name_of(&machine.metadata)).is_some();
    machine.spec.cluster_ref == operation.spec.cluster_ref
        && (is_target || !machine.is_control_plane())
}
