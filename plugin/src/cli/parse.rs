//! Parses and validates argument values: object names, durations and dry-run modes.

use std::time::Duration;

use k8s_openapi::jiff::SignedDuration;

use super::{DryRun, Object, Target, Timeout};

/// Gated writes have no client dry run, because everything they show depends on the API server.
pub(super) fn parse_server_dry_run(text: &str) -> Result<DryRun, String> {
    match text {
        "none" => Ok(DryRun::None),
        "server" => Ok(DryRun::Server),
        _ => Err("must be \"server\" or \"none\"".to_owned()),
    }
}

pub(super) fn parse_timeout(text: &str) -> Result<Timeout, String> {
    let plain = text.parse().map(Duration::from_secs).ok();
    let limit = plain.or_else(|| text.parse::<SignedDuration>().ok()?.try_into().ok());
    let limit = limit.ok_or_else(|| {
        "must be a duration such as 5s, 2m or 1h, or a number of seconds".to_owned()
    })?;
    Ok(Timeout((!limit.is_zero()).then_some(limit)))
}

/// Checks that a name is a DNS subdomain, as Kubernetes requires, and therefore safe in a URL.
fn check_name(name: &str) -> Result<String, String> {
    let legal = !name.is_empty()
        && name.len() <= 253
        && name
            .bytes()
            .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || matches!(b, b'-' | b'.'))
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.ends_with(|c: char| c.is_ascii_alphanumeric());
    if legal {
        Ok(name.to_owned())
    } else {
        Err("a name must consist of at most 253 lowercase letters, digits, '-' or '.', and must start and end with a letter or digit".to_owned())
    }
}

/// Also accepts `KIND/NAME`, as printed by `-o name`.
pub(super) fn parse_kinds(text: &str, kinds: &[&str]) -> Result<String, String> {
    let Some((kind, name)) = text.split_once('/') else {
        return check_name(text);
    };
    let kind = kind.to_ascii_lowercase();
    let kind = kind.strip_suffix(".ichor.maesh.dev").unwrap_or(&kind);
    if kinds.contains(&kind) {
        check_name(name)
    } else {
        Err(format!(
            "unsupported resource type {kind:?}; expected one of: {}",
            kinds.join(", ")
        ))
    }
}

const MACHINE_KINDS: [&str; 3] = ["talosmachine", "talosmachines", "tm"];

pub(super) fn parse_machine(text: &str) -> Result<String, String> {
    parse_kinds(text, &MACHINE_KINDS)
}

pub(super) fn parse_machine_or_node(text: &str) -> Result<String, String> {
    parse_kinds(
        text,
        &["talosmachine", "talosmachines", "tm", "node", "nodes", "no"],
    )
}

pub(super) fn parse_cluster_or_machine(text: &str) -> Result<String, String> {
    parse_cluster(text).or_else(|_| parse_machine_or_node(text))
}

const CLUSTER_KINDS: [&str; 3] = ["taloscluster", "talosclusters", "tcl"];

pub(super) fn parse_cluster(text: &str) -> Result<String, String> {
    parse_kinds(text, &CLUSTER_KINDS)
}

const OPERATION_KINDS: [&str; 3] = ["talosoperation", "talosoperations", "top"];

pub(super) fn parse_machine_or_operation(text: &str) -> Result<String, String> {
    parse_kinds(text, &OPERATION_KINDS).or_else(|_| parse_machine_or_node(text))
}

pub(super) fn parse_pause_target(text: &str) -> Result<Target, String> {
    parse_kinds(text, &[OPERATION_KINDS, CLUSTER_KINDS].concat())?;
    parse_resume_target(text)
}

/// A bare name never selects a cluster, because resuming one releases all of its held work.
pub(super) fn parse_resume_target(text: &str) -> Result<Target, String> {
    if text.contains('/')
        && let Ok(name) = parse_config_patch(text)
    {
        return Ok(Target::Patch(name));
    }
    let name = parse_kinds(
        text,
        &[MACHINE_KINDS, OPERATION_KINDS, CLUSTER_KINDS].concat(),
    )?;
    Ok(if text.contains('/') && parse_cluster(text).is_ok() {
        Target::Cluster(name)
    } else {
        Target::Work(name)
    })
}

pub(super) fn parse_config_patch(text: &str) -> Result<String, String> {
    parse_kinds(text, &["talosconfigpatch", "talosconfigpatches", "tcp"])
}

pub(super) fn parse_object(text: &str) -> Result<Object, String> {
    let of = |plural, kind, name| Object { plural, kind, name };
    if let Ok(name) = parse_machine(text) {
        return Ok(of("talosmachines", "TalosMachine", name));
    }
    if let Ok(name) = parse_cluster(text) {
        return Ok(of("talosclusters", "TalosCluster", name));
    }
    match parse_config_patch(text) {
        Ok(name) => Ok(of("talosconfigpatches", "TalosConfigPatch", name)),
        Err(_) => Err("expected KIND/NAME, where KIND is talosmachine (tm), taloscluster (tcl) or talosconfigpatch (tcp)".to_owned()),
    }
}

pub(super) fn parse_namespace(text: &str) -> Result<String, String> {
    if text.is_empty() {
        return Ok(String::new());
    }
    check_name(text)
}
