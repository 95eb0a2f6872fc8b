//! Finds the work that an earlier release left, and that upgrading Ichor does not start.

use ichor_api::common::find_condition;
use ichor_api::conditions::LEGACY_RULES;
use ichor_api::operation::OperationPhase;
use ichor_api::{ConditionStatus, TalosConfigPatch, TalosOperation};
use ichor_machine_config::dormancy;
use ichor_rules::legacy::Capability;
use ichor_text::shell::Command;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::{Check, Found, State, check};
use crate::client::resources::{name_of, namespace_of};
use crate::ui::error::ichor;

pub(super) fn checks(found: &Found) -> impl Iterator<Item = Check> {
    let patches = found
        .evidence
        .patches
        .iter()
        .filter_map(|own| patch(found, own));
    patches.chain(
        found
            .evidence
            .operations
            .iter()
            .filter_map(|own| operation(found, own)),
    )
}

fn patch(found: &Found, patch: &TalosConfigPatch) -> Option<Check> {
    let legacy = find_condition(&patch.status.as_ref()?.conditions, LEGACY_RULES);
    let message = if dormancy(patch).is_some() {
        "inactive, because an earlier release of Ichor did not apply it"
    } else if legacy?.status == ConditionStatus::True {
        "some documents keep the meaning that an earlier release of Ichor gave them, which differs from Talos"
    } else {
        return None;
    };
    let name = name_of(&patch.metadata);
    let (hint, command) = if patch.spec.patch_from.is_some() {
        (
            "Review the patch. To apply it as written, change its spec, for example its priority:",
            Command::new("kubectl edit tcp"),
        )
    } else {
        (
            "Review the patch. To apply it as written, add a comment to it:",
            Command::new("kubectl ichor config update-patch"),
        )
    };
    Some(warning(found, "patch", &patch.metadata, message, command.arg(name)).with_hint(hint))
}

fn operation(found: &Found, operation: &TalosOperation) -> Option<Check> {
    let is_paused = operation.is_rollout() && operation.phase() == OperationPhase::Paused;
    (is_paused && !Capability::AutomaticResume.applies_to(operation)).then(|| {
        let message = "stays paused even if its machine recovers, because an earlier release of Ichor started it";
        let why = ichor("why", format!("top/{}", name_of(&operation.metadata)));
        warning(found, "operation", &operation.metadata, message, why)
    })
}

fn warning(
    found: &Found,
    kind: &str,
    object: &ObjectMeta,
    message: &str,
    command: Command,
) -> Check {
    let namespace = namespace_of(object);
    Check {
        commands: vec![found.command(command.words("-n").arg(namespace))],
        ..check(
            format!("{kind} {} in {namespace}", name_of(object)),
            State::Warning,
            message,
        )
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn only_the_work_of_an_earlier_release_is_reported() {
        let mut found = super::super::tests::well();
        for (name, type_, status, reason, message) in [
            ("declined", "Ready", "False", "NotActedOn", ""),
            (
                "held",
                "Ready",
                "False",
                "Unusable",
                ichor_rules::legacy::REJECTED_EARLIER,
            ),
            ("invalid", "Ready", "False", "Unusable", "not YAML"),
            ("legacy", LEGACY_RULES, "True", "UnchangedSinceUpgrade", ""),
            ("current", LEGACY_RULES, "False", "TalosRules", ""),
        ] {
            let condition = json!({"type": type_, "status": status, "reason": reason, "message": message, "lastTransitionTime": crate::testing::ago(9)});
            let spec = json!({"clusterRef": {"name": "demo"}, "patch": "{}", "target": {"role": "worker"}});
            let patch = json!({"metadata": {"name": name, "namespace": "a"}, "spec": spec, "status": {"conditions": [condition]}});
            found.evidence.patches.push(from_value(patch).unwrap());
        }
        for (name, phase, rules) in [
            ("old", "Paused", None),
            ("new", "Paused", Some(ichor_api::rules_version::CURRENT)),
            ("done", "Complete", None),
        ] {
            let spec =
                json!({"clusterRef": {"name": "demo"}, "reboot": {"target": {"role": "worker"}}});
            let operation = json!({"metadata": {"name": name, "namespace": "a"}, "spec": spec, "status": {"phase": phase, "rulesVersion": rules}});
            found
                .evidence
                .operations
                .push(from_value(operation).unwrap());
        }
        let titles: Vec<_> = checks(&found).map(|check| check.check).collect();
        assert_eq!(
            titles,
            [
                "patch declined in a",
                "patch held in a",
                "patch legacy in a",
                "operation old in a"
            ]
        );
    }
}
