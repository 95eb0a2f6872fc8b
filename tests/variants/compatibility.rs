//! The current agent finishes work from the objects that earlier releases stored.
//!
//! Each test brings the machines into a situation, replaces the objects with those in
//! `tests/releases`, and starts a new agent on them.
//!
//! Needs kube-apiserver: it applies the current schemas and defaults to the stored objects.

mod handover;
mod migrated;
pub mod previous;
mod schemas;
mod stored_files;
mod stored_work;

use ichor_api::ConditionStatus;
use ichor_api::conditions::CONFIG_APPLIED;
use ichor_api::operation::OperationPhase;
use ichor_bed::shared::SharedBed;
use ichor_bed::sim::Node;
use ichor_talos::ApplyMode;
use ichor_test_env::compatibility::fixture::{load, upgrade};
use ichor_test_env::compatibility::{
    create, kubectl, object, patch, until_phase, until_reconciled, until_unpatched,
};
use ichor_test_env::{TestEnv, patches, with_env};
use serde_json::json;

// These tests replace the encryption key and change a CRD.
static BED: SharedBed = SharedBed::slow(ichor_test_env::options);

#[test]
fn a_change_that_b68d1e0_staged_takes_effect_and_can_be_reverted() {
    with_env(&BED, async |env| {
        let name = env.voters[0].as_str();
        let text = "cluster: {etcd: {extraArgs: {snapshot-count: \"20000\"}}}";
        let is_active = || {
            env.machine_of(name)
                .active_config()
                .contains("snapshot-count")
        };
        let reboot = async |operation: &str| {
            let node = json!({"node": {"machineRef": {"name": name}, "action": "Reboot"}});
            create(env, &[object("TalosOperation", operation, node)], &[]).await;
            until_phase(env, operation, OperationPhase::Complete).await;
        };
        create(env, &[patch("etcd", name, text)], &[]).await;
        patches::until(env, "etcd", "RebootPending").await;
        let staged = async || {
            env.machine_of(name)
                .config()
                .contains("snapshot-count")
                .then_some(())
                .ok_or_else(String::new)
        };
        env.wait("the change to be staged", staged).await;
        env.until_unlocked().await;
        load(
            env,
            "b68d1e0",
            "staged",
            &[("TalosConfigPatch", "etcd"), ("TalosMachine", name)],
        )
        .await;

        upgrade(env).await;
        until_reconciled(env, name).await;
        assert!(!is_active());
        reboot("activate").await;
        patches::until(env, "etcd", "Applied").await;
        assert!(is_active());
        assert_eq!(env.calls_of("ApplyConfiguration").len(), 1);

        kubectl(env, &["delete", "tcp", "etcd"]).await;
        env.until_condition(
            name,
            CONFIG_APPLIED,
            ConditionStatus::False,
            "RebootPending",
        )
        .await;
        reboot("revert").await;
        until_unpatched(env, name).await;
        assert!(!is_active());
    });
}

/// The exception that the upgrade guide documents: only the canary keeps the change.
#[test]
fn a_change_that_b68d1e0_staged_everywhere_is_withdrawn_until_the_canary_has_booted() {
    static BED: SharedBed = SharedBed::own(crate::compatibility::previous::current);
    BED.run(async |bed| {
        let env = &TestEnv::unrestored(bed).await;
        let text = "cluster: {etcd: {extraArgs: {snapshot-count: \"20000\"}}}";
        let spec = json!({"target": {"role": "controlplane"}, "patch": text});
        create(env, &[object("TalosConfigPatch", "etcd", spec)], &[]).await;
        let having = |config: fn(&Node) -> String| {
            let names = env.voters.iter().map(String::as_str);
            let has_it = |name: &&str| config(env.machine_of(name)).contains("snapshot-count");
            names.filter(has_it).collect::<Vec<_>>()
        };
        let until_one_has_it = async || {
            let one = async || match having(Node::config)[..] {
                [one] => Ok(one),
                ref all => Err(format!("{all:?}")),
            };
            env.wait("one machine to have the change", one).await
        };
        until_one_has_it().await;
        env.until_unlocked().await;
        bed.agents().unwrap().kill(None).await.unwrap();
        for name in &env.voters {
            let node = env.machine_of(name);
            let staged = "\n    etcd:\n        extraArgs: {snapshot-count: \"20000\"}\n";
            node.reconfigure(node.active_config().replace("\n    etcd:\n", staged), ApplyMode::Staged);
            let boot = [("${cpA.bootID}".to_owned(), node.now().boot_id)];
            let old = ichor_test_env::compatibility::fixture::read(&ichor_test_env::compatibility::fixture::releases().join("b68d1e0/staged.json"), &boot);
            let status = json!({"status": {"configuration": old[1]["status"]["configuration"], "pendingBootChanges": null}});
            kubectl(env, &["patch", "tm", name, "--subresource=status", "--type=merge", "-p", &status.to_string()]).await;
        }
        assert_eq!(having(Node::config), env.voters);

        upgrade(env).await;
        until_one_has_it().await;
        env.until_unlocked().await;
        assert_eq!((having(Node::active_config), env.calls_of("Reboot").len()), (vec![], 0));
        patches::until(env, "etcd", "RebootPending").await;
        let diff = env.kubectl(&["ichor", "config", "diff"]).await;
        assert!(env.voters.iter().all(|name| diff.stdout.contains(name)), "{diff:?}");
        kubectl(env, &["ichor", "reboot", "--pending", "-w"]).await;
        assert_eq!(having(Node::active_config), env.voters);
    });
}
