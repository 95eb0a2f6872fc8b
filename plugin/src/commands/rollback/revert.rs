//! `rollback --revert`: rolls back every upgraded machine, cancels the upgrade and sets the spec back.
//!
//! The rollback comes first, so that Git cannot delay it. Repeating the command completes the other steps.

use ichor_api::upgrade::Component;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_upgrade::revert::{self, Refusal, Revert};

use crate::actions::write::flow::Call;
use crate::actions::{audit, upgrade};
use crate::client::access;
use crate::client::resources::{self, is_active_rollout, name_of};
use crate::client::session::{DryRun, Session};
use crate::commands::rollback::RollbackArgs;
use crate::plan::selection::Selection;
use crate::plan::write::Action;
use crate::ui::error::{Error, exit, ichor};
use crate::ui::io::Io;

const ALL: Selection<'static> = Selection::Matching {
    role: None,
    labels: None,
    pending: false,
    cluster: None,
};

/// `selected` are the machines that the user has named, or else all, in the order of a rollback.
pub(super) async fn run(
    session: &Session,
    cluster: &TalosCluster,
    selected: &[TalosMachine],
    args: &RollbackArgs,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let (name, is_dry) = (name_of(&cluster.metadata), session.is_dry());
    let all = resources::machines(session, Some(&session.namespace), Some(name)).await?;
    let plan = checked_plan(session, cluster, &all, selected)?;
    let machines: Vec<_> = selected
        .iter()
        .filter_map(|own| {
            plan.machines
                .iter()
                .find(|m| m.metadata.name == own.metadata.name)
        })
        .map(|&m| m.clone())
        .collect();
    let mut upgrades = resources::operations(session, Some(&session.namespace)).await?;
    upgrades.retain(|o| o.spec.cluster_ref.name == name && is_undone(o, &plan));
    if machines.is_empty() && upgrades.is_empty() && plan.targets.is_empty() {
        let line = format!(
            "Nothing to revert: no machine of {name} runs an upgrade that Ichor can undo, and none is pending."
        );
        audit::changed(session, "rollback", cluster, &line, io).await?;
        return Ok(exit::DONE);
    }
    let submission = super::submission(session, cluster, &machines, ALL, args);
    let mut rollback = submission
        .existing()
        .await?
        .map(|own| (own, "already exists"));
    let is_needed = rollback.is_none() && !machines.is_empty();
    if is_needed {
        submission.check_admission(io).await?;
    }
    let changes: Vec<_> = plan
        .targets
        .iter()
        .map(|(component, version)| upgrade::change((*component, version.to_string())))
        .collect();
    let call = Call {
        versions: &changes,
        summary: &format!("Revert Talos to {}", plan.version),
        silent: true,
        ..Call::new(session, Action::Upgrade, name)
    };
    let canceled = upgrades.iter().map(|o| name_of(&o.metadata));
    access::preflight_each(session, "talosoperations", "delete", canceled).await?;
    if !changes.is_empty() {
        call.preflight()
            .await
            .map_err(|denied| match machines[..] {
                [] => denied,
                _ => denied.hint(
                    "To roll back the machines without changing the spec:",
                    ichor("rollback --all --of", name),
                ),
            })?;
    }
    io.out_lines(super::preview(&machines));
    io.out_lines(
        upgrades
            .iter()
            .map(|o| format!("TalosOperation {} will be canceled.", name_of(&o.metadata))),
    );
    io.out_lines(plan.targets.iter().map(|(component, version)| {
        format!(
            "spec.{}.version will be set back to {version}.",
            component.key()
        )
    }));
    let ignored = super::ignored_checks(session, cluster, args, io).await?;
    if is_needed {
        Box::pin(super::warn_of_waits(&submission, cluster, &ignored, io)).await;
    }
    if !args.write.yes && !is_dry {
        super::confirm(session, cluster, &machines, io)?;
        // The upgrade may have reached another machine during the prompt.
        let all = resources::machines(session, Some(&session.namespace), Some(name)).await?;
        checked_plan(session, cluster, &all, &machines)?;
    }
    if session.dry_run == DryRun::Server
        && let failed @ 1.. = Box::pin(withdraw(call, &upgrades, io)).await?
    {
        return Ok(failed);
    }
    if is_dry {
        audit::changed(
            session,
            "rollback",
            cluster,
            "Nothing was changed (dry run).",
            io,
        )
        .await?;
        return Ok(exit::DONE);
    }
    if is_needed {
        rollback = Some((submission.request(io).await?, "created"));
    }
    if let Some((operation, _)) = &rollback {
        Box::pin(super::ignore(session, cluster, operation, ignored, io)).await?;
    }
    let code = Box::pin(withdraw(call, &upgrades, io))
        .await
        .unwrap_or_else(|error| io.fail(&error));
    if code != exit::DONE {
        io.hint("The spec may still request the upgrade. A rollback that was requested continues. To finish the revert:", ichor("rollback --revert --of", name));
    }
    let code = code.max(Box::pin(check_others(session, name, &machines, io)).await);
    match rollback {
        Some((operation, result)) if code != exit::INTERRUPTED => {
            Ok(code.max(Box::pin(submission.report(operation, result, io)).await?))
        }
        _ => Ok(code),
    }
}

/// Reports a machine whose installation began just before the upgrade was canceled, and returns the exit code.
async fn check_others(
    session: &Session,
    cluster: &str,
    covered: &[TalosMachine],
    io: &mut Io<'_>,
) -> u8 {
    let all = resources::machines(session, Some(&session.namespace), Some(cluster)).await;
    let mut others = all.iter().flatten().filter(|m| {
        covered
            .iter()
            .all(|own| own.metadata.name != m.metadata.name)
    });
    others
        .find_map(|m| super::unbooted(session, m))
        .map_or(exit::DONE, |advice| {
            io.note(&format!(
                "Warning: the upgrade reached another machine: {advice}"
            ));
            exit::WAIT
        })
}

/// Refuses unless `covered` has every machine that must roll back.
fn checked_plan<'m>(
    session: &Session,
    cluster: &TalosCluster,
    all: &'m [TalosMachine],
    covered: &[TalosMachine],
) -> Result<Revert<'m>, Error> {
    let suggest = |words| session.suggest(words, name_of(&cluster.metadata), "");
    let plan = revert::plan(cluster, all).map_err(|refusal| {
        let next = match &refusal {
            Refusal::Unbooted(_)
                if let Some(advice) = all.iter().find_map(|m| super::unbooted(session, m)) =>
            {
                return Error::refused(format!("nothing was changed: {advice}"));
            }
            Refusal::NotBegun(version) => format!(
                "To set the target back:\n  {} --talos {version}",
                suggest("kubectl ichor upgrade")
            ),
            _ => format!(
                "To preview a rollback that leaves the spec unchanged:\n  {}",
                suggest("kubectl ichor rollback --all --dry-run --of")
            ),
        };
        Error::refused(format!(
            "nothing was changed, because the upgrade cannot be reverted: {refusal}\n{next}"
        ))
    })?;
    match plan.machines.iter().find(|m| {
        covered
            .iter()
            .all(|own| own.metadata.name != m.metadata.name)
    }) {
        None => Ok(plan),
        Some(other) => Err(Error::refused(format!(
            "nothing was changed, because {} runs the upgrade too. To revert it on every machine:\n  {}",
            name_of(&other.metadata),
            suggest("kubectl ichor rollback --revert --of")
        ))),
    }
}

fn is_undone(operation: &TalosOperation, plan: &Revert<'_>) -> bool {
    let request = operation
        .spec
        .upgrade
        .as_ref()
        .and(operation.upgrade_request());
    is_active_rollout(operation)
        && request.is_some_and(|own| {
            own.component() == Component::Talos
                || (operation.is_automatic()
                    && plan
                        .targets
                        .iter()
                        .any(|(component, _)| *component == own.component()))
        })
}

/// Cancels the upgrades, and sets the target versions directly or in a pull request.
async fn withdraw(
    call: Call<'_>,
    upgrades: &[TalosOperation],
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    for upgrade in upgrades {
        resources::delete(call.session, upgrade).await?;
    }
    if call.versions.is_empty() {
        return Ok(exit::DONE);
    }
    Box::pin(upgrade::submit(call, None, false, io)).await
}
