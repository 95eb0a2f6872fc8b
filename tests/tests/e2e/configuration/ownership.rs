//! Tests which values a patch owns: shared, adopted and secret ones.

use ichor_talos::ApplyMode;
use ichor_tests::secrets::{MARK, told};

use super::{BED, SYSCTL, create};
use crate::common::patches::{apply, delete, from_secret, patch_for, until, until_unpatched};
use crate::common::{Stage, on_stage};

const WORKER: &str = "worker-1";

fn sent(stage: &Stage) -> usize {
    stage.calls_of("ApplyConfiguration").len()
}

#[test]
fn two_patches_with_the_same_value_are_both_ready() {
    on_stage(&BED, async |stage| {
        until_unpatched(stage).await;
        for name in ["same-b", "same-a"] {
            create(stage, &patch_for(name, WORKER, SYSCTL)).await;
            until(stage, name, "Applied").await;
        }
        until(stage, "same-b", "Applied").await;
        delete(stage, "same-b").await;
        delete(stage, "same-a").await;
        until_unpatched(stage).await;
    });
}

#[test]
fn adopted_values_can_be_replaced_and_outlive_their_patch() {
    on_stage(&BED, async |stage| {
        until_unpatched(stage).await;
        let (node, calls) = (stage.machine_of(WORKER), sent(stage));
        let original = node.config();
        let own = "certSANs: [old.example]\n    sysctls: {vm.dropped: \"1\", vm.kept: \"1\"}";
        node.reconfigure(original.replace("certSANs: []", own), ApplyMode::Now);
        let mut imported = patch_for("imported", WORKER, &format!("machine:\n    {own}"));
        imported.spec.adopt = true;
        create(stage, &imported).await;
        until(stage, "imported", "Applied").await;
        assert_eq!(sent(stage), calls);

        imported.spec.patch =
            "machine: {certSANs: [new.example], sysctls: {vm.kept: \"1\"}}".to_owned();
        apply(stage, &imported).await;
        until(stage, "imported", "Applied").await;
        let edited = node.config();
        let has = ["old.example", "vm.dropped", "new.example", "vm.kept"]
            .map(|part| edited.contains(part));
        assert_eq!(has, [false, false, true, true], "{edited}");

        delete(stage, "imported").await;
        until_unpatched(stage).await;
        assert!(node.config().contains("vm.kept") && !node.config().contains("old.example"));
        stage
            .wait("the Event", async || {
                let events = stage
                    .kubectl(&["get", "events", "--field-selector=reason=AdoptedValuesKept"])
                    .await;
                events
                    .stdout
                    .contains("vm.kept")
                    .then_some(())
                    .ok_or(events.stdout)
            })
            .await;
        node.reconfigure(original, ApplyMode::Now);
    });
}

/// The stage also searches the logs and Events when the test ends.
#[test]
fn neither_a_value_from_a_secret_nor_a_replaced_file_is_exposed() {
    on_stage(&BED, async |stage| {
        let node = stage.machine_of(WORKER);
        let original = node.config();
        let own = format!(
            "machine:\n    env: {{TOKEN: {MARK}}}\n    files: [{{op: create, path: /var/a, content: {MARK}}}]\n"
        );
        node.reconfigure(original.replacen("machine:\n", &own, 1), ApplyMode::Now);
        let inline = patch_for(
            "inline",
            WORKER,
            "machine: {env: {TOKEN: public}, files: [{op: create, path: /var/b, content: public}]}",
        );
        let text = format!(
            "machine: {{nodeAnnotations: {{token: {MARK}-ours}}, certSANs: [{MARK}.example]}}"
        );
        let mut secret = from_secret(stage, "hidden", &text).await;
        secret.spec.target = inline.spec.target.clone();
        create(stage, &secret).await;
        until(stage, "hidden", "Applied").await;
        assert!(node.config().contains(&format!("{MARK}-ours")));
        node.reconfigure(node.config().replace("-ours", "-theirs"), ApplyMode::Now);
        create(stage, &inline).await;
        until(stage, "hidden", "Conflict").await;
        stage
            .wait("the file to be staged", async || {
                node.config()
                    .contains("/var/b")
                    .then_some(())
                    .ok_or_else(String::new)
            })
            .await;
        for line in [
            "ichor config diff",
            "ichor config diff -o json",
            "ichor why worker-1",
            "get tcp -o json",
        ] {
            let ran = stage.kubectl(&line.split(' ').collect::<Vec<_>>()).await;
            assert!(ran.stdout.contains(WORKER), "{ran:?}");
            assert_eq!(told(&format!("{ran:?}")), None);
        }

        from_secret(
            stage,
            "hidden",
            &format!("machine: {{install: {{wipe: {MARK}}}, token: {MARK}}}"),
        )
        .await;
        assert_eq!(told(&until(stage, "hidden", "Unusable").await), None);
        delete(stage, "inline").await;
        delete(stage, "hidden").await;
        until_unpatched(stage).await;
        assert!(!node.config().contains("public"));
        for machine in stage.history.machines.versions() {
            assert_eq!(told(&format!("{machine:?}")), None);
        }
        node.reconfigure(original, ApplyMode::Now);
    });
}
