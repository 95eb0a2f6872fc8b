//! The previous release's plugin works with the current agent, and the reverse.
//!
//! Needs the previous release: its plugin and its agent run as processes.

use std::path::{Path, PathBuf};

use ichor_bed::assets::own_program;
use ichor_bed::backups::Backups;
use ichor_bed::shared::SharedBed;
use ichor_test_env::compatibility::previous::{RELEASE, directory};
use ichor_test_env::compatibility::{create, object};
use ichor_test_env::rollout::rebooted;
use ichor_test_env::{Ran, SOON, TestEnv, patches};
use serde_json::{Value, json};

use crate::compatibility::previous;

/// The commands that change nothing, and their exit codes at the end of [`exercise`].
const REPORTS: [(&str, i32); 12] = [
    ("status", 0),
    ("status worker-1", 0),
    ("why", 0),
    ("plan worker-1", 0),
    ("plan cp-1", 4),
    ("plan reboot --all", 0),
    ("plan upgrade --talos v1.14.2", 0),
    ("config diff", 0),
    ("history", 0),
    ("backup list", 0),
    ("override list", 0),
    ("version", 0),
];

/// The previous plugin and the current one.
async fn plugins() -> [PathBuf; 2] {
    let current = own_program("kubectl-ichor", "KUBECTL_ICHOR", |line| {
        eprintln!("{line}");
    });
    [directory().join("kubectl-ichor"), current.await.unwrap()]
}

async fn run(env: &TestEnv, plugin: &Path, line: &str, code: i32) -> String {
    let mut command = tokio::process::Command::new(plugin);
    command
        .args(line.split(' '))
        .env("ICHOR_FACTORY", env.bed.factory_url())
        .env("KUBECONFIG", env.bed.kubeconfig());
    command
        .stdin(std::process::Stdio::null())
        .kill_on_drop(true);
    let Ok(output) = tokio::time::timeout(SOON * 3, command.output()).await else {
        panic!("{line} did not finish\n{}", env.picture().await);
    };
    let output = output.unwrap();
    let ran = Ran {
        code: output.status.code().unwrap_or(-1),
        stdout: String::from_utf8(output.stdout).unwrap(),
        stderr: String::from_utf8(output.stderr).unwrap(),
    };
    assert_eq!(ran.code, code, "{} {line}: {ran:?}", plugin.display());
    ran.stdout
}

/// Changes the cluster with `plugin`. A command that reports success must have had its whole effect.
async fn exercise(env: &TestEnv, plugin: &Path) {
    let succeeds = async |line: &str| run(env, plugin, line, 0).await;
    let backups = Backups::enable(env.bed).await.unwrap();
    succeeds("backup create -w").await;
    assert_eq!(backups.s3.keys().len(), 2);

    for (verb, paused) in [("pause", true), ("resume", false)] {
        succeeds(&format!("{verb} tcl/demo")).await;
        assert_eq!(env.cluster().await.rollout().paused, paused);
    }

    // One patch extends a list, and the other is staged on a canary first.
    let all = [
        ("names", "worker", "machine: {certSANs: [node.example]}"),
        (
            "etcd",
            "controlplane",
            "cluster: {etcd: {extraArgs: {snapshot-count: \"20000\"}}}",
        ),
    ];
    let all = all.map(|(name, role, text)| {
        object(
            "TalosConfigPatch",
            name,
            json!({"target": {"role": role}, "patch": text}),
        )
    });
    create(env, &all, &[]).await;
    patches::until(env, "names", "Applied").await;
    patches::until(env, "etcd", "RebootPending").await;
    for name in &env.voters {
        let waits = |machine: &ichor_api::TalosMachine| {
            machine
                .waits_for_boot()
                .then_some(())
                .ok_or_else(String::new)
        };
        env.until_machine(name, "wait for a boot", waits).await;
    }
    run(env, plugin, "config diff", 4).await;
    succeeds("reboot --pending -w").await;
    assert_eq!(rebooted(env), env.voters);
    for name in &env.voters {
        assert!(
            env.machine_of(name)
                .active_config()
                .contains("snapshot-count")
        );
    }
    patches::until(env, "etcd", "Applied").await;

    succeeds("upgrade --kubernetes v1.36.4 -w").await;
    for name in ["cp-3", "worker-2"] {
        assert!(env.machine_of(name).config().contains("kubelet:v1.36.4"));
    }
    succeeds("reboot worker-1 -w").await;
    assert_eq!(rebooted(env)[3..], ["worker-1"]);
    succeeds(&format!("replace cp-3 --with {} --yes", env.spare)).await;
    env.until_voters(&["cp-1", "cp-2", &env.spare]).await;
    env.until_unlocked().await;
    patches::until(env, "etcd", "Applied").await;
    env.observed_after(jiff::Timestamp::now()).await;

    let [old, new] = plugins().await;
    for (line, code) in REPORTS {
        let line = format!("{line} -o json");
        let mut documents = Vec::new();
        for plugin in [&old, &new] {
            documents.push(serde_json::from_str(&run(env, plugin, &line, code).await).unwrap());
        }
        assert_eq!(lost(&documents[0], &documents[1], ""), [""; 0], "{line}");
    }
}

/// The fields of `old` that `new` lacks, or has with another type.
fn lost(old: &Value, new: &Value, path: &str) -> Vec<String> {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => old
            .iter()
            .flat_map(|(key, value)| {
                let path = format!("{path}.{key}");
                new.get(key)
                    .map_or_else(|| vec![path.clone()], |now| lost(value, now, &path))
            })
            .collect(),
        // A list may gain items.
        (Value::Array(old), Value::Array(new)) => old
            .iter()
            .flat_map(|item| {
                let path = format!("{path}[]");
                let candidates = new.iter().map(|now| lost(item, now, &path));
                candidates
                    .min_by_key(Vec::len)
                    .unwrap_or(vec![path.clone()])
            })
            .collect(),
        _ if old.is_null() || std::mem::discriminant(old) == std::mem::discriminant(new) => {
            Vec::new()
        }
        _ => vec![path.to_owned()],
    }
}

#[test]
fn the_previous_plugin_works_with_the_current_agent() {
    static BED: SharedBed = SharedBed::own(previous::current);
    BED.run(async |bed| {
        let ([old, _], env) = (plugins().await, &TestEnv::unrestored(bed).await);
        exercise(env, &old).await;
        let version = env.cluster().await.status.unwrap().agent_version;
        assert_eq!(
            version.as_deref(),
            Some(concat!("v", env!("CARGO_PKG_VERSION")))
        );
    });
    println!("proof: the plugin of {RELEASE} works with the current agent");
}

#[test]
fn the_current_plugin_works_with_the_previous_agent() {
    static BED: SharedBed = SharedBed::own(previous::installed);
    BED.run(async |bed| {
        let ([_, new], env) = (plugins().await, &TestEnv::unrestored(bed).await);
        exercise(env, &new).await;
    });
    println!("proof: the current plugin works with the agent of {RELEASE}");
}
