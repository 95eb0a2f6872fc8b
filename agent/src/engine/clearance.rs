//! Lets a Talos call through only if the disruption that it begins has passed its checks.

use ichor_api::TalosMachine;
use ichor_api::conditions::{BlockedReason, IntentStep};
use ichor_rules::Rule;
use ichor_rules::disruption::Disruption;

use super::send::Unsent;
use crate::safeguards::Checked;

/// What a procedure presents for a call, from its last observation.
#[derive(Clone, Copy, Debug)]
pub enum Clearance<'a> {
    Checked(&'a Checked),
    /// The configuration restarts nothing, repairs the machine, or ends a change in progress.
    NoNewRestart,
    /// The whole cluster is being reset.
    Teardown,
    Unchecked,
}

impl<'a> From<Option<&'a Checked>> for Clearance<'a> {
    fn from(checked: Option<&'a Checked>) -> Self {
        checked.map_or(Self::Unchecked, Self::Checked)
    }
}

/// Gives up the lock if another machine is disrupted. The earlier passes read that from the cache.
pub(super) fn is_alone(clearance: Clearance<'_>) -> Result<(), Unsent> {
    match clearance {
        Clearance::Checked(checked)
            if let Some(check) = checked.failed()
                && check.rule == Rule::Alone =>
        {
            Err(Unsent::Refused(BlockedReason::Yielded, check.to_string()))
        }
        _ => Ok(()),
    }
}

/// Whether `step` may be sent to `machine`.
pub(super) fn admit(
    step: IntentStep,
    machine: &TalosMachine,
    clearance: Clearance<'_>,
) -> Result<(), Unsent> {
    use IntentStep::{
        Configure, Install, Join, LeaveEtcd, MoveVirtualIP, PinImages, Reboot, RemoveMember,
        ReplaceMember, Reset, RestoreVirtualIP, RevertTrial, Shutdown, Unknown, UpgradeKubernetes,
    };
    let accepted: &[Disruption] = match (step, clearance) {
        (Join | RevertTrial | MoveVirtualIP | RestoreVirtualIP, _)
        | (Configure | UpgradeKubernetes, Clearance::NoNewRestart)
        | (Reset, Clearance::Teardown) => return Ok(()),
        (LeaveEtcd | RemoveMember | Reset, _) if machine.is_past_leave() => return Ok(()),
        (LeaveEtcd | RemoveMember | Reset, _) => &[Disruption::Remove],
        (Configure | UpgradeKubernetes, _) => &[Disruption::Restart],
        (Reboot | Install | PinImages, _) => &[Disruption::Reboot, Disruption::RepairSoleVoter],
        (Shutdown, _) => &[Disruption::Reboot],
        (ReplaceMember, _) => &[Disruption::ReplaceMember],
        (Unknown, _) => &[],
    };
    match clearance {
        Clearance::Checked(checked) if accepted.iter().any(|d| checked.is_for(*d, machine)) => {
            let failed = checked.failed();
            failed.map_or(Ok(()), |check| Err(Unsent::Changed(check.to_string())))
        }
        _ => Err(Unsent::Refused(
            BlockedReason::Held,
            format!("{step} was not sent, because the agent has not run its safety checks"),
        )),
    }
}

#[cfg(test)]
mod tests {
    use ichor_rules::disruption::duplicate;
    use serde_json::json;

    use super::*;

    fn machine(uid: &str, finished: &[&str]) -> TalosMachine {
        let at = "2027-01-04T00:00:00Z";
        let step = |name| json!({"name": name, "startedAt": at, "finishedAt": at});
        let steps: Vec<_> = finished.iter().map(step).collect();
        let object = json!({
            "metadata": {"name": "cp-1", "uid": uid},
            "spec": {"clusterRef": {"name": "demo"}, "role": "controlplane", "address": "192.0.2.1"},
            "status": {"removal": {"steps": steps}},
        });
        serde_json::from_value(object).unwrap()
    }

    const DISRUPTIONS: [(IntentStep, Disruption); 10] = [
        (IntentStep::ReplaceMember, Disruption::ReplaceMember),
        (IntentStep::LeaveEtcd, Disruption::Remove),
        (IntentStep::RemoveMember, Disruption::Remove),
        (IntentStep::Reset, Disruption::Remove),
        (IntentStep::Reboot, Disruption::Reboot),
        (IntentStep::Shutdown, Disruption::Reboot),
        (IntentStep::Install, Disruption::Reboot),
        (IntentStep::PinImages, Disruption::Reboot),
        (IntentStep::Configure, Disruption::Restart),
        (IntentStep::UpgradeKubernetes, Disruption::Restart),
    ];

    #[test]
    fn a_disruption_needs_the_passed_checks_of_its_own_kind_and_machine() {
        let (own, other) = (machine("own", &[]), machine("other", &[]));
        for (step, needed) in DISRUPTIONS {
            let is_admitted = |disruption, of: &TalosMachine, checks| {
                let checked = Checked::of(disruption, of, checks);
                admit(step, &own, Clearance::Checked(&checked)).is_ok()
            };
            for checked in [Disruption::Remove, Disruption::Reboot, Disruption::Restart] {
                assert_eq!(
                    is_admitted(checked, &own, vec![]),
                    checked == needed,
                    "{step}"
                );
            }
            assert!(!is_admitted(needed, &other, vec![]), "{step}");
            assert!(
                !is_admitted(needed, &own, vec![duplicate("other".into())]),
                "{step}"
            );
            assert!(admit(step, &own, Clearance::Unchecked).is_err(), "{step}");
        }
    }

    #[test]
    fn an_exemption_covers_only_its_own_calls() {
        let admitted = |machine: &TalosMachine, clearance| {
            let steps = DISRUPTIONS.into_iter().map(|(step, _)| step);
            let steps = steps.filter(|step| admit(*step, machine, clearance).is_ok());
            steps.map(IntentStep::as_str).collect::<Vec<_>>().join(" ")
        };
        let (member, left) = (machine("own", &[]), machine("own", &["LeaveEtcd"]));
        assert_eq!(admitted(&member, Clearance::Teardown), "Reset");
        assert_eq!(
            admitted(&member, Clearance::NoNewRestart),
            "Configure UpgradeKubernetes"
        );
        assert_eq!(
            admitted(&left, Clearance::Unchecked),
            "LeaveEtcd RemoveMember Reset"
        );
    }
}
