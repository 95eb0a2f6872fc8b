//! Chooses the next step of a confirmed restore, without I/O.
//!
//! Every machine is empty before the first is bootstrapped. From the first Bootstrap intent on, no
//! machine is wiped and no other machine is bootstrapped.

use ichor_text::shell::Command;

use super::error::Refusal;
use super::journal::{Call, Outcome, Progress, Target};
use super::members::host;
use super::observe::{Observed, Role, Service};

/// How many seconds a confirmation authorizes wiping and bootstrapping.
const CONSENT: i64 = 24 * 60 * 60;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Send a call to the machines with these indexes.
    Send(Call, Vec<usize>),
    /// Wait for the machine with this index.
    Wait(usize),
    ConfirmData,
    /// Defragment the members and clear their alarms.
    Repair,
    Finish,
}

/// The machines of the plan, each with its state if it is reachable.
struct View<'a>(&'a [Target], &'a [Option<Observed>]);

impl View<'_> {
    /// The reachable machines that meet a condition.
    fn select(&self, condition: impl Fn(&Target, &Observed) -> bool) -> Vec<usize> {
        let meets = |index: &usize| {
            self.1[*index]
                .as_ref()
                .is_some_and(|seen| condition(&self.0[*index], seen))
        };
        (0..self.0.len()).filter(meets).collect()
    }

    /// Waits for the first machine that is unreachable or does not meet a condition.
    fn wait_for(&self, condition: impl Fn(&Target, &Observed) -> bool) -> Option<Step> {
        let ready = self.select(condition);
        (0..self.0.len())
            .find(|index| !ready.contains(index))
            .map(Step::Wait)
    }

    /// Talos stops trying to join after 30 minutes, and its API cannot restart etcd.
    fn reboot_stopped(&self) -> Option<Step> {
        let stopped = self.select(|_, seen| {
            !seen.is_stopping && matches!(seen.service, Service::Failed | Service::Finished)
        });
        (!stopped.is_empty()).then_some(Step::Send(Call::Reboot, stopped))
    }
}

/// `now` is in Unix seconds.
pub(super) fn decide(
    progress: &Progress,
    observed: &[Option<Observed>],
    now: i64,
) -> Result<Step, Refusal> {
    let view = View(&progress.plan.machines, observed);
    if let [index, ..] = view.select(|target, seen| target.node_id != seen.node_id)[..] {
        return Err(Refusal::Replaced(view.0[index].name.clone()));
    }
    let step = match &progress.bootstrap {
        None => wipe(progress, &view)?,
        Some(_) if progress.is_data_confirmed => rejoin(&view)?,
        Some((boot_id, outcome)) => recover(&view, boot_id, *outcome)?,
    };
    if matches!(step, Step::Send(Call::Reset | Call::Bootstrap, _))
        && now - progress.plan.confirmed_at > CONSENT
    {
        return Err(Refusal::Outdated("it is more than 24 hours old"));
    }
    Ok(step)
}

fn wipe(progress: &Progress, view: &View<'_>) -> Result<Step, Refusal> {
    if let [index, ..] = view.select(|_, seen| seen.role.is_some())[..]
        && !progress.plan.rollback
    {
        return Err(Refusal::HasQuorum(view.0[index].name.clone()));
    }
    let has_leader = !view
        .select(|_, seen| seen.role == Some(Role::Leader))
        .is_empty();
    if has_leader
        && !progress.is_attended
        && view
            .select(|target, seen| target.boot_id == seen.boot_id)
            .is_empty()
    {
        // Somebody else may have restored the cluster since the last run.
        return view.wait_for(|_, _| true).ok_or(Refusal::Outdated(
            "all control planes have rebooted, and etcd has quorum",
        ));
    }
    let reset_boot = |target: &Target| progress.resets.get(&target.name);
    let is_missing =
        |index: &usize| view.1[*index].is_none() && reset_boot(&view.0[*index]).is_none();
    if let Some(index) = (0..view.0.len()).find(is_missing) {
        return Ok(Step::Wait(index));
    }
    // A Reset can take effect late, so only a new boot settles it.
    let unwiped = view.select(|target, seen| {
        !seen.is_stopping && (seen.has_data || reset_boot(target) == Some(&seen.boot_id))
    });
    if unwiped
        .iter()
        .any(|index| view.0[*index].partition.is_none())
    {
        return Err(Refusal::Outdated(
            "a control plane has etcd data that was not rescued",
        ));
    }
    if !unwiped.is_empty() {
        return Ok(Step::Send(Call::Reset, unwiped));
    }
    Ok(bootstrap(view))
}

fn bootstrap(view: &View<'_>) -> Step {
    let pending = view
        .reboot_stopped()
        .or_else(|| view.wait_for(|_, seen| seen.is_empty()));
    pending.unwrap_or(Step::Send(Call::Bootstrap, vec![0]))
}

fn recover(view: &View<'_>, boot_id: &str, outcome: Outcome) -> Result<Step, Refusal> {
    let (target, Some(first)) = (
        &view.0[0],
        view.1[0].as_ref().filter(|seen| !seen.is_stopping),
    ) else {
        return Ok(Step::Wait(0));
    };
    if first.has_data && first.service == Service::Failed {
        // After a reboot, etcd would start from whatever the failed restore left behind.
        let reset = Command::new("talosctl")
            .flag("-n", host(&target.address))
            .words("reset --graceful=false --reboot")
            .flag(
                "--system-labels-to-wipe",
                target.partition.as_deref().unwrap_or("PARTITION"),
            );
        return Err(Refusal::RecoveryFailed {
            machine: target.name.clone(),
            cause: first.message.clone(),
            reset,
        });
    }
    if is_voter(first) {
        return Ok(Step::ConfirmData);
    }
    let is_under_way = first.has_data || (first.boot_id == boot_id && outcome == Outcome::Accepted);
    Ok(if is_under_way {
        view.reboot_stopped().unwrap_or(Step::Wait(0))
    } else {
        bootstrap(view)
    })
}

fn rejoin(view: &View<'_>) -> Result<Step, Refusal> {
    if view.wait_for(|_, seen| seen.is_empty()).is_none() {
        return Err(Refusal::Outdated("the restored data was erased again"));
    }
    let rejects_writes = |target: &Target, seen: &Observed| {
        let mut errors = seen.status.iter().flat_map(|status| &status.errors);
        is_voter(seen) && (is_full(target, seen) || errors.any(|error| error.contains("alarm")))
    };
    if !view.select(rejects_writes).is_empty() {
        return Ok(Step::Repair);
    }
    let leader = |seen: &Observed| seen.status.as_ref().and_then(|status| status.leader);
    let expected = view.1[0].as_ref().and_then(leader);
    let pending = view
        .reboot_stopped()
        .or_else(|| view.wait_for(|_, seen| is_voter(seen) && leader(seen) == expected));
    Ok(pending.unwrap_or(Step::Finish))
}

pub(super) fn is_voter(seen: &Observed) -> bool {
    !seen.is_stopping && matches!(seen.role, Some(Role::Leader | Role::Follower))
}

fn is_full(target: &Target, seen: &Observed) -> bool {
    seen.status
        .as_ref()
        .is_some_and(|status| status.db_size.unsigned_abs() >= target.quota)
}
