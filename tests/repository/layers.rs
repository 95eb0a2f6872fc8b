//! Checks that each layer of the agent and the plugin imports only lower layers, and that
//! procedures and commands do not import each other.

use std::collections::BTreeMap;
use std::path::Path;

/// Above all layers. No layer can import them.
const CRATE_ROOTS: [&str; 2] = ["lib", "main"];

/// From lowest to highest.
const AGENT: [&str; 19] = [
    "runtime",
    "drain",
    "error",
    "status",
    "migrate",
    "probe",
    "safeguards",
    "cleanup",
    "join_config",
    "engine",
    "procedures",
    "rollout",
    "upgrade",
    "controllers",
    "workstation",
    "restore",
    "defrag",
    "rotate_ca",
    "run",
];

const PLUGIN: [&str; 10] = [
    "ui", "client", "git", "plan", "view", "watch", "actions", "args", "commands", "cli",
];

/// The forbidden paths in `source`, the text of `module`. Groups such as `crate::{a, b}` and
/// re-exports from the crate root hide their layer, so they are forbidden too.
fn violations(layers: &[&str], module: &[&str], source: &str) -> Vec<String> {
    let rank = |name: &str| layers.iter().position(|layer| *layer == name);
    let Some(own) = rank(module[0]) else {
        return vec!["anything until it is listed as a layer".to_owned()];
    };
    if let Some((production, tests)) = source.split_once("\nmod tests {") {
        let inner = [module, &["tests"]].concat();
        return [
            violations(layers, module, production),
            violations(layers, &inner, tests),
        ]
        .concat();
    }
    let code = source.lines().filter(|l| !l.trim().starts_with("//"));
    let words = code.flat_map(|l| l.split(|c: char| !c.is_alphanumeric() && !"_:".contains(c)));
    let is_forbidden = |path: &&str| {
        let mut target = module.to_vec();
        for segment in path.split("::") {
            match segment {
                "crate" => target.clear(),
                "super" => {
                    target.pop();
                }
                name => target.push(name),
            }
        }
        rank(target[0]).is_none_or(|rank| rank > own)
            || (matches!(module, ["procedures", ..] | ["commands", _, ..])
                && target[0] == module[0]
                && target.get(1) != module.get(1))
    };
    let paths = words.filter(|w| w.starts_with("crate::") || w.starts_with("super::"));
    paths.filter(is_forbidden).map(str::to_owned).collect()
}

/// The path and the text of each module of `program`.
fn modules(program: &str) -> BTreeMap<String, String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../{program}/src"));
    let (mut paths, mut found) = (vec![root.clone()], BTreeMap::new());
    while let Some(path) = paths.pop() {
        let name = path.strip_prefix(&root).unwrap().to_str().unwrap();
        if path.is_dir() {
            paths.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
        } else if let Some(module) = name.strip_suffix(".rs")
            && !CRATE_ROOTS.contains(&module)
        {
            found.insert(module.to_owned(), std::fs::read_to_string(&path).unwrap());
        }
    }
    found
}

/// The plugin without its tests, which share fixtures and render the plans that they check.
fn plugin() -> BTreeMap<String, String> {
    let mut all = modules("plugin");
    all.retain(|name, source| {
        source.truncate(source.find("\nmod tests {").unwrap_or(source.len()));
        !name
            .split('/')
            .any(|part| part == "tests" || part == "testing")
    });
    all
}

#[test]
fn layers_import_only_downward() {
    for (layers, all) in [(&AGENT[..], modules("agent")), (&PLUGIN, plugin())] {
        for (name, source) in all {
            let found = violations(layers, &name.split('/').collect::<Vec<_>>(), &source);
            assert!(found.is_empty(), "{name} must not import {found:?}");
        }
    }
}

#[test]
fn a_command_cannot_import_another() {
    for source in ["use super::remove;", "crate::commands::remove::run()"] {
        assert_eq!(
            violations(&PLUGIN, &["commands", "replace"], source).len(),
            1
        );
    }
}

#[test]
fn the_plugin_waits_and_creates_operations_in_one_place() {
    for (pattern, place) in [
        (
            r"sleep\([^)]*\)+(\.await| =>)|time::interval|watcher\(",
            "watch",
        ),
        ("generate_name", "actions/submit"),
    ] {
        let (mut users, pattern) = (plugin(), regex::Regex::new(pattern).unwrap());
        users.retain(|_, source| pattern.is_match(source));
        let names: Vec<_> = users.keys().collect();
        assert!(
            !names.is_empty() && names.iter().all(|name| name.starts_with(place)),
            "{names:?}"
        );
    }
}

#[test]
fn only_the_driver_prompts_and_tells_text_from_documents() {
    let driver = ["ui/", "client/", "watch", "actions/write", "actions/gated"];
    let pattern = r"io\.(is_text|is_document|document_format|confirm|ask)\(";
    let (mut users, pattern) = (plugin(), regex::Regex::new(pattern).unwrap());
    users.retain(|_, source| pattern.is_match(source));
    assert!(users.contains_key("client/consent"));
    users.retain(|name, _| !driver.iter().any(|part| name.starts_with(part)));
    assert!(users.is_empty(), "{:?}", users.keys());
}

#[test]
fn upward_and_sideways_imports_are_detected() {
    for (source, expected) in [
        ("use crate::engine::{Outcome, lock};", 0),
        ("use super::state::State;", 0),
        ("crate::rollout::describe(status);", 1),
        ("use crate::procedures::remove::facts;", 1),
        ("use super::super::reboot::Reboot;", 1),
        ("use crate::{controllers, engine};", 1),
        ("use crate::remove;", 1),
    ] {
        let found = violations(&AGENT, &["procedures", "join", "send"], source);
        assert_eq!(found.len(), expected, "{source}");
    }
}

#[test]
fn the_rollout_modules_have_no_import_cycle() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../agent/src/rollout");
    let mut imports = BTreeMap::<String, Vec<String>>::new();
    for path in root
        .read_dir()
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.is_file())
    {
        let source = std::fs::read_to_string(&path)
            .unwrap()
            .replace("crate::rollout::", "super::");
        let names = source.split("super::").skip(1).flat_map(|rest| {
            let group = rest
                .strip_prefix('{')
                .and_then(|rest| rest.split(';').next());
            let words = group
                .unwrap_or(rest)
                .split(|c: char| !c.is_alphanumeric() && c != '_');
            words.take(group.map_or(1, str::len)).map(str::to_owned)
        });
        imports.insert(
            path.file_stem().unwrap().display().to_string(),
            names.collect(),
        );
    }
    assert!(imports["runner"].contains(&"admission".to_owned()));
    // Removing each module that imports no remaining one leaves only the cycles and their users.
    while let Some((leaf, _)) = imports
        .iter()
        .find(|(_, used)| used.iter().all(|name| !imports.contains_key(name)))
    {
        imports.remove(&leaf.clone());
    }
    assert!(imports.is_empty(), "a cycle is among {:?}", imports.keys());
}
