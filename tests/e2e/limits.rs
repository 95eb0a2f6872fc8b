//! Tests that oversized patches are rejected by name on every path, within the agent's memory limit.

use ichor_api::config_patch::PATCH_LIMIT;
use ichor_machine_config::patch_text::limits::Limit;
use ichor_test_env::patches::{apply, delete, from_secret, patch, patches, until, until_unpatched};
use ichor_test_env::{SOON, TestEnv, denied, with_env};
use kube::api::PostParams;
use rustix::process::{Pid, Resource, Rlimit, prlimit, setpriority_pgrp};
use serde_json::{Value, json};

use crate::beds;

/// The memory limit of the shipped Deployment.
const MEMORY_LIMIT: u64 = 256 << 20;
const UDEV: &str = "apiVersion: v1alpha1\nkind: UdevRulesConfig\nrules: ";

fn numbered(count: usize, item: impl Fn(usize) -> String) -> String {
    (0..count).map(item).collect()
}

/// Anchors `first`, then adds levels that each hold `width` aliases of the level before.
fn aliases(first: &str, levels: usize, width: usize, (open, close): (&str, &str)) -> String {
    let level = |n| {
        format!(
            "a{0}: &a{0} {open}{1}{close}\n",
            n + 1,
            format!("*a{n}, ").repeat(width)
        )
    };
    format!("{UDEV}&a0 {first}\n{}", numbered(levels, level))
}

fn oversized() -> Vec<(&'static str, String, Limit)> {
    let nested = |open: &str, inner: &str, close: &str, depth| {
        format!("{UDEV}{}{inner}{}", open.repeat(depth), close.repeat(depth))
    };
    let keys = numbered(14_000, |n| format!("k{n}: 1,"));
    let (list, long) = (("[", "]"), "x".repeat(2000));
    vec![
        (
            "size",
            format!("{UDEV}{}", "ä".repeat(PATCH_LIMIT / 2)),
            Limit::Size,
        ),
        (
            "expands-to-56-mb",
            aliases(&long, 3, 30, list),
            Limit::ExpandedSize,
        ),
        (
            "expands-to-18-mb",
            aliases(&long.repeat(10), 2, 30, list),
            Limit::ExpandedSize,
        ),
        (
            "long-tag",
            aliases(&format!("!{} x", long.repeat(50)), 2, 100, list),
            Limit::ExpandedSize,
        ),
        ("billion-laughs", aliases("x", 9, 10, list), Limit::Values),
        (
            "merged-aliases",
            aliases("{k: v}", 9, 10, ("{<<: [", "]}")),
            Limit::Values,
        ),
        (
            "many-values",
            nested("[", &"x,".repeat(120_000), "]", 1),
            Limit::Values,
        ),
        ("many-aliases", aliases("x", 1, 2000, list), Limit::Aliases),
        ("deep-flow", nested("[", "", "]", 100_000), Limit::Depth),
        ("deep-block", "- ".repeat(100_000), Limit::Depth),
        ("recursive", format!("{UDEV}&a [*a]"), Limit::Depth),
        (
            "nested-merges",
            nested("{<<: ", &format!("{{{keys}}}"), "}", 90),
            Limit::Nesting,
        ),
        (
            "nested-anchors",
            nested("&a [", &"x,".repeat(49_000), "]", 90),
            Limit::Nesting,
        ),
        (
            "indented",
            nested("{a: ", &format!("\"{}\"", "x\\n".repeat(80_000)), "}", 90),
            Limit::RenderedSize,
        ),
        (
            "many-documents",
            "---\nmachine: {}\n".repeat(10_000),
            Limit::Entries,
        ),
        (
            "many-entries",
            format!("machine: {{sysctls: {{{keys}}}}}"),
            Limit::Entries,
        ),
        (
            "long-paths",
            format!(
                "{{apiVersion: v1alpha1, kind: LinkConfig, name: {}, {keys}}}",
                long.repeat(50)
            ),
            Limit::Entries,
        ),
    ]
}

/// Makes the agent's allocations fail beyond the limit. Returns its process ID.
async fn cap_memory(env: &TestEnv) -> i32 {
    let pid = env
        .wait("the agent's process", async || {
            let agents = env.bed.agents().unwrap().status().await;
            agents
                .iter()
                .find_map(|agent| agent.pid)
                .ok_or_else(String::new)
        })
        .await;
    let limit = Rlimit {
        current: Some(MEMORY_LIMIT),
        maximum: Some(MEMORY_LIMIT),
    };
    prlimit(Some(Pid::from_raw(pid).unwrap()), Resource::Data, limit).unwrap();
    pid
}

/// Also covers the time before the cap was set, and memory that the cap does not count.
fn assert_peak_memory(pid: i32) {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let peak = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))
        .unwrap();
    let kib: u64 = peak.trim_end_matches("kB").trim().parse().unwrap();
    println!("peak resident memory: {} MiB", kib >> 10);
    assert!(kib << 10 < MEMORY_LIMIT);
}

#[test]
fn the_agent_survives_oversized_patches_within_its_memory_limit() {
    with_env(&beds::SEPARATE_ETCD, async |env| {
        let (inputs, agents) = (oversized(), env.bed.agents().unwrap());
        env.patch_cluster(json!({"spec": {"configuration": {"settle": "1s"}}}))
            .await;
        let pid = cap_memory(env).await;
        // A review has three seconds, and the other clusters could take most of the CPU meanwhile.
        if let Err(error) = setpriority_pgrp(Pid::from_raw(pid), -10) {
            println!("the agent keeps its priority: {error}");
        }
        for (name, text, limit) in &inputs {
            let created = patches(env)
                .create(&PostParams::default(), &patch(name, "worker", text))
                .await;
            assert!(
                created.is_err(),
                "{name} was admitted. The webhook may have crashed or timed out: {:?}",
                agents.status().await
            );
            let refusal = denied(created);
            assert!(refusal.contains(&limit.to_string()), "{name}: {refusal}");
        }
        assert_peak_memory(pid);

        // While no agent runs, an administrator's patches are stored unchecked.
        agents.kill(None).await.unwrap();
        for (name, text, _) in &inputs {
            apply(env, &patch(name, "worker", text)).await;
            apply(
                env,
                &from_secret(env, &format!("secret-{name}"), text).await,
            )
            .await;
        }
        agents.start_again(None).await.unwrap();
        let pid = cap_memory(env).await;
        agents.wait_ready(1, SOON).await.unwrap();
        for (name, _, limit) in &inputs {
            let stored = until(env, name, "Unusable").await;
            assert!(stored.contains(&limit.to_string()), "{name}: {stored}");
            let secret = until(env, &format!("secret-{name}"), "Unusable").await;
            assert!(secret.contains(&limit.to_string()), "{name}: {secret}");
        }

        let largest = format!("{UDEV}[{}]", "x,".repeat(49_000));
        apply(env, &patch("largest", "worker", &largest)).await;
        until(env, "largest", "Applied").await;
        for (name, ..) in &inputs {
            delete(env, name).await;
            delete(env, &format!("secret-{name}")).await;
        }
        delete(env, "largest").await;
        until_unpatched(env).await;
        assert_peak_memory(pid);
        let status = agents.status().await;
        assert!(status.iter().all(|agent| agent.crashes == 0), "{status:?}");
    });
}

#[test]
fn import_rejects_oversized_files_and_prints_valid_ones_as_json() {
    with_env(&beds::SEPARATE_ETCD, async |env| {
        let file = env.bed.state().join("import.yaml");
        let import = async |text: &str| {
            std::fs::write(&file, text).unwrap();
            env.kubectl(&[
                "ichor",
                "config",
                "import",
                file.to_str().unwrap(),
                "--of=demo",
                "--output=json",
            ])
            .await
        };
        for (name, text, limit) in oversized() {
            let ran = import(&text).await;
            let message = match limit {
                // The input can be another kind of file than a patch.
                Limit::Size => format!(
                    "the file exceeds the size limit of {PATCH_LIMIT} bytes. Split a patch into several files"
                ),
                other => other.to_string(),
            };
            assert!(
                ran.code == 1 && ran.stdout.is_empty() && ran.stderr.contains(&message),
                "{name}: {ran:?}"
            );
        }
        let list: Value =
            serde_json::from_str(&import("machine: {sysctls: {a: b}}").await.stdout).unwrap();
        assert_eq!(list["kind"], "List");
        assert_eq!(
            list["items"][1]["spec"]["target"],
            json!({"role": "worker"})
        );
    });
}
