//! Checks the bans and licenses of `deny.toml`, and duplicate dependencies, without cargo-deny.

#![allow(clippy::expect_used, reason = "a test that cannot go on fails there")]

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use serde_json::Value;

/// Crates that must not be direct or transitive dependencies.
const BANNED: &[&str] = &[
    "aws-lc-rs",
    "aws-lc-sys",
    "openssl-sys",
    "native-tls",
    "serde_yaml",
];

/// Crates that can disrupt machines, each with the crates that may depend on it.
const WRAPPERS: &[(&str, &[&str])] = &[
    (
        "ichor-talos",
        &[
            "ichor-agent",
            "ichor-bed",
            "ichor-bench",
            "ichor-fake-talos",
            "ichor-simulation",
            "ichor-test-env",
            "ichor-tests",
        ],
    ),
    (
        "ichor-lock",
        &[
            "ichor-agent",
            "ichor-bench",
            "ichor-talos",
            "ichor-simulation",
            "ichor-test-env",
            "ichor-tests",
        ],
    ),
];

fn metadata() -> Value {
    let output = Command::new(env!("CARGO"))
        .args([
            "metadata",
            "--format-version",
            "1",
            "--locked",
            "--all-features",
        ])
        .current_dir(ichor_bed::assets::workspace_root())
        .output()
        .expect("cargo metadata runs");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    serde_json::from_slice(&output.stdout).expect("cargo metadata prints JSON")
}

/// The crates in the resolved graph. Crates for other platforms or disabled features appear only in
/// the lock file.
fn resolved(metadata: &Value) -> BTreeMap<String, &Value> {
    let nodes: BTreeSet<&str> = metadata["resolve"]["nodes"]
        .as_array()
        .expect("nodes")
        .iter()
        .filter_map(|n| n["id"].as_str())
        .collect();
    metadata["packages"]
        .as_array()
        .expect("packages")
        .iter()
        .filter(|p| p["id"].as_str().is_some_and(|id| nodes.contains(id)))
        .map(|p| (p["id"].as_str().unwrap_or_default().to_owned(), p))
        .collect()
}

fn allowed_licences() -> BTreeSet<String> {
    let deny = std::fs::read_to_string(ichor_bed::assets::workspace_root().join("deny.toml"))
        .expect("deny.toml");
    let list = deny
        .split("allow = [")
        .nth(1)
        .and_then(|rest| rest.split(']').next())
        .expect("a list of licences");
    list.split('"')
        .skip(1)
        .step_by(2)
        .map(str::to_owned)
        .collect()
}

/// Whether `allowed` satisfies an SPDX expression: any operand of an OR and all of an AND.
fn met(expression: &str, allowed: &BTreeSet<String>) -> bool {
    let flat = expression.replace(['(', ')'], " ").replace('/', " OR ");
    flat.split(" AND ").all(|all| {
        all.split(" OR ").any(|any| {
            allowed.contains(
                any.split_whitespace()
                    .collect::<Vec<_>>()
                    .join(" ")
                    .as_str(),
            )
        })
    })
}

#[test]
fn no_banned_crate_is_in_the_tree() {
    let metadata = metadata();
    let found: Vec<&str> = resolved(&metadata)
        .values()
        .filter_map(|p| p["name"].as_str())
        .filter(|name| BANNED.contains(name))
        .collect();
    assert!(found.is_empty(), "banned crates are in the tree: {found:?}");
}

#[test]
fn every_licence_is_one_that_deny_toml_allows() {
    let metadata = metadata();
    let allowed = allowed_licences();
    assert!(
        allowed.contains("MIT"),
        "deny.toml was not read: {allowed:?}"
    );
    let bad: Vec<String> = resolved(&metadata)
        .values()
        .filter(|p| !met(p["license"].as_str().unwrap_or("none"), &allowed))
        .map(|p| format!("{} ({})", p["name"], p["license"]))
        .collect();
    assert!(bad.is_empty(), "licences that are not allowed: {bad:?}");
}

#[test]
fn only_the_agent_and_tests_depend_on_disruptive_crates() {
    let metadata = metadata();
    for (guarded, wrappers) in WRAPPERS {
        let users: Vec<&str> = metadata["packages"]
            .as_array()
            .expect("packages")
            .iter()
            .filter(|p| {
                p["dependencies"]
                    .as_array()
                    .is_some_and(|d| d.iter().any(|d| d["name"] == *guarded))
            })
            .filter_map(|p| p["name"].as_str())
            .collect();
        assert!(
            !users.is_empty(),
            "nobody uses {guarded}: is the name right?"
        );
        for user in users {
            assert!(wrappers.contains(&user), "{user} depends on {guarded}");
        }
    }
}

#[test]
fn crate_dependencies_follow_the_layering() {
    let metadata = metadata();
    let uses = |who: &str, whom: &str| {
        metadata["packages"].as_array().is_some_and(|all| {
            all.iter().filter(|p| p["name"] == who).any(|p| {
                p["dependencies"]
                    .as_array()
                    .is_some_and(|d| d.iter().any(|d| d["name"] == whom))
            })
        })
    };
    for (who, whom) in [
        ("ichor-api", "ichor-rules"),
        ("ichor-k8s", "ichor-rules"),
        ("ichor-rules", "ichor-lock"),
        ("ichor-rules", "ichor-storage"),
        ("ichor-rules", "ichor-gitops"),
        ("ichor-rules", "ichor-machine-config"),
        ("ichor-rules", "ichor-yaml-edit"),
        ("ichor-gitops", "ichor-machine-config"),
        ("ichor-import", "kubectl-ichor"),
        ("ichor-machine-config", "ichor-gitops"),
        ("ichor-machine-config", "ichor-import"),
        ("ichor-yaml-edit", "ichor-api"),
        ("ichor-yaml-edit", "ichor-rules"),
        ("ichor-diagnosis", "kubectl-ichor"),
        ("ichor-diagnosis", "ichor-talos"),
        ("ichor-fleet", "ichor-clock"),
        ("ichor-fleet", "kube"),
        ("ichor-fleet", "tokio"),
        ("ichor-rollout", "ichor-clock"),
        ("ichor-rollout", "ichor-k8s"),
        ("ichor-rollout", "kube"),
        ("ichor-rollout", "tokio"),
        ("ichor-lock", "kube"),
        ("ichor-lock", "ichor-talos"),
        ("ichor-webhook", "ichor-lock"),
        ("ichor-webhook", "ichor-talos"),
        ("kubectl-ichor", "ichor-agent"),
        ("kubectl-ichor", "ichor-backup"),
        ("ichor-admission", "ichor-backup"),
        ("kubectl-ichor", "ichor-talos"),
        ("ichor-agent", "ichor-import"),
        ("ichor-agent", "kubectl-ichor"),
    ] {
        assert!(!uses(who, whom), "{who} depends on {whom}");
    }
    assert!(uses("ichor-agent", "ichor-rules"));
}

/// Every crate reachable through the dependency kinds in `edges`, with its features.
fn built(edges: &str) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--workspace", "--locked", "--prefix=none"])
        .args(["--format={p} {f}", "--edges", edges])
        .current_dir(ichor_bed::assets::workspace_root())
        .output()
        .expect("cargo tree runs");
    let text = String::from_utf8(output.stdout).expect("cargo tree prints text");
    // The suffix marks a crate whose dependencies were already listed.
    let crates = text.lines().map(|line| line.trim_end_matches(" (*)"));
    crates.map(str::to_owned).collect()
}

#[test]
fn tests_and_programs_are_built_from_the_same_crates() {
    let (programs, all) = (built("normal"), built("normal,dev"));
    assert!(programs.len() > 100, "{programs:?}");
    let twice: Vec<_> = programs.difference(&all).collect();
    assert!(
        twice.is_empty(),
        "tests ask for more features of these, so they are built twice; ask for the same in tests/support/bed/Cargo.toml: {twice:#?}"
    );
}

#[test]
fn spdx_or_needs_one_license_and_spdx_and_needs_both() {
    let allowed = BTreeSet::from(["MIT".to_owned()]);
    assert!(met("MIT OR Apache-2.0", &allowed));
    assert!(met("Apache-2.0/MIT", &allowed));
    assert!(!met("(Apache-2.0 OR MIT) AND ISC", &allowed));
    assert!(!met("GPL-3.0", &allowed));
}
