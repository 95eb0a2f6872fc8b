//! `kubectl ichor config import`: converts talosctl and talhelper patches to TalosConfigPatches.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use ichor_api::MachineRole::{self, ControlPlane, Worker};
use ichor_api::config_patch::PATCH_LIMIT;
use ichor_machine_config::patch_text::limits::{self, Limit};
use ichor_machine_config::patch_text::{PatchError, documents};
use ichor_machine_config::{Entries, patch, read};
use ichor_rules::text::{count, is_unprintable, printable};
use serde_json::{Value, json};

use crate::cli::{ImportArgs, Output};
use crate::error::{Error, exit};
use crate::io::Io;
use crate::output;

/// A patch as it was found.
struct Found {
    name: String,
    text: String,
    /// Of one machine, or of all of these roles.
    machine: Option<String>,
    roles: Vec<MachineRole>,
}

/// A TalosConfigPatch, and what it sets.
struct Imported {
    manifest: Value,
    role: MachineRole,
    entries: Entries,
    priority: usize,
}

/// Prints them, and tells what is left out.
pub fn run(args: &ImportArgs, format: Option<Output>, io: &mut Io<'_>) -> Result<u8, Error> {
    output::only(format, &output::DOCUMENTS, "config import")?;
    let mut cluster = args.of.clone();
    let mut found = Vec::new();
    for file in &args.files {
        let text = text_of(file)?;
        let first = documents(&text).ok().and_then(|all| all.into_iter().next());
        let talhelper = first
            .map(|(_, first)| first)
            .filter(|first| first["nodes"].is_array() && first["clusterName"].is_string());
        if let Some(config) = talhelper {
            let name = config["clusterName"].as_str();
            let name = name.filter(|name| !name.contains('$'));
            cluster = cluster.or(name.map(str::to_owned));
            of_talhelper(file, &config, &mut found)?;
        } else {
            found.push(Found {
                name: name_of(file),
                text,
                machine: None,
                roles: match args.role.as_deref() {
                    Some("controlplane") => vec![ControlPlane],
                    Some(_) => vec![Worker],
                    None => vec![ControlPlane, Worker],
                },
            });
        }
    }
    let cluster = cluster.ok_or_else(|| {
        Error::Usage("the TalosCluster name is required. Add --of CLUSTER".to_owned())
    })?;
    let mut all: Vec<Imported> = Vec::new();
    let mut left = Vec::new();
    for found in &found {
        let (mut entries, refused) = match read(&found.text) {
            Ok(read) => read,
            Err(PatchError::Exceeds(limit)) => return Err(exceeds(&found.name, limit)),
            Err(why) => (Entries::new(), vec![why]),
        };
        left.extend(refused.iter().map(|why| match why {
            PatchError::Unset { path, .. } if path.contains('.') => {
                format!("  {}: {path}", found.name)
            }
            why => format!("  {}: {why}", found.name),
        }));
        // talhelper fills these in.
        entries.retain(|(_, key), text| {
            let is_plain = ["$", "{{", "ENC["].iter().all(|mark| !text.contains(mark));
            if !is_plain {
                left.push(format!(
                    "  {}: {}: the value contains a variable, a template or encrypted text",
                    found.name,
                    if key.is_empty() {
                        "unnamed document"
                    } else {
                        key
                    }
                ));
            }
            is_plain
        });
        for role in &found.roles {
            if let Some(one) = imported(found, *role, &entries, &cluster, &all) {
                // Written without its aliases, the patch may be longer than its source.
                let text = one.manifest["spec"]["patch"].as_str().unwrap_or_default();
                limits::check(text).map_err(|limit| exceeds(&found.name, limit))?;
                all.push(one);
            }
        }
    }
    let manifests: Vec<&Value> = all.iter().map(|one| &one.manifest).collect();
    print(&manifests, format, io)?;
    if all.is_empty() {
        io.note("No TalosConfigPatch was generated: the input contains no supported settings.");
    } else {
        io.note(&format!(
            "Generated {} for TalosCluster {}. Values that a machine already has will count as applied.",
            count(all.len(), "TalosConfigPatch"), printable(&cluster)
        ));
    }
    if !left.is_empty() {
        io.note("These settings were not imported. Manage them with talosctl, or rewrite them as supported documents such as LinkConfig:");
        for line in &left {
            io.note(&printable(line));
        }
    }
    Ok(if all.is_empty() {
        exit::ERROR
    } else {
        exit::DONE
    })
}

fn print(manifests: &[&Value], format: Option<Output>, io: &mut Io<'_>) -> Result<(), Error> {
    if format == Some(Output::Json) {
        let list = json!({"apiVersion": "v1", "kind": "List", "items": manifests});
        return output::document(io, Output::Json, &list);
    }
    for manifest in manifests {
        // This layout suits a file in Git, but does not escape every unprintable character.
        let text = ichor_yaml_edit::manifest(manifest);
        if text.contains(|c| c != '\n' && is_unprintable(c)) {
            output::document(io, Output::Yaml, manifest)?;
        } else {
            output::print_serialized(io, Output::Yaml, &text);
        }
    }
    Ok(())
}

fn imported(
    found: &Found,
    role: MachineRole,
    entries: &Entries,
    cluster: &str,
    before: &[Imported],
) -> Option<Imported> {
    let text = patch(entries, role)?;
    let shares = |other: &&Imported| {
        other.role == role
            && other
                .entries
                .keys()
                .any(|entry| entries.contains_key(entry))
    };
    // Of two that set the same the later counts, as it does for talosctl.
    let above = before.iter().filter(shares).map(|other| other.priority + 1);
    let priority = above.max().unwrap_or(0);
    let mut name = found.name.clone();
    let target = match &found.machine {
        Some(machine) => json!({"machines": [machine]}),
        None => json!({"role": role}),
    };
    if found.roles.len() > 1 {
        name = format!("{name}-{}", role.as_str());
    }
    while before
        .iter()
        .any(|other| other.manifest["metadata"]["name"] == name.as_str())
    {
        name.push_str("-2");
    }
    let mut spec = json!({"clusterRef": {"name": cluster}, "target": target, "patch": text});
    if priority > 0 {
        spec["priority"] = json!(priority);
    }
    Some(Imported {
        manifest: json!({
            "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosConfigPatch",
            "metadata": {"name": name}, "spec": spec,
        }),
        role,
        entries: entries.clone(),
        priority,
    })
}

/// The patches of a `talconfig.yaml`, in the order in which talhelper lays them.
fn of_talhelper(file: &Path, config: &Value, found: &mut Vec<Found>) -> Result<(), Error> {
    let folder = file.parent().unwrap_or(Path::new("."));
    let mut take = |from: &Value, named: &str, machine: Option<&str>, roles: &[MachineRole]| {
        for said in from["patches"].as_array().into_iter().flatten() {
            let said = said.as_str().unwrap_or_default();
            let (name, text) = match said.strip_prefix('@') {
                Some(path) => {
                    let path = folder.join(path);
                    (name_of(&path), text_of(&path)?)
                }
                None => (named.to_owned(), said.to_owned()),
            };
            found.push(Found {
                name,
                text,
                machine: machine.map(str::to_owned),
                roles: roles.to_vec(),
            });
        }
        Ok::<_, Error>(())
    };
    let nodes: Vec<&Value> = config["nodes"].as_array().into_iter().flatten().collect();
    let is_of = |node: &Value, role| (node["controlPlane"] == true) == (role == ControlPlane);
    let name = |node: &Value| node["hostname"].as_str().unwrap_or_default().to_lowercase();
    for (group, role) in [("controlPlane", ControlPlane), ("worker", Worker)] {
        let own = nodes.iter().filter(|node| is_of(node, role));
        // Those have their own patches instead of the group's.
        let (without, with): (Vec<&Value>, Vec<&Value>) =
            own.partition(|node| node["overridePatches"] == true && node["patches"][0].is_string());
        if without.is_empty() {
            take(&config[group], &group.to_lowercase(), None, &[role])?;
            continue;
        }
        for node in with {
            take(&config[group], &name(node), Some(&name(node)), &[role])?;
        }
    }
    for node in nodes {
        let role = if is_of(node, Worker) {
            Worker
        } else {
            ControlPlane
        };
        take(node, &name(node), Some(&name(node)), &[role])?;
    }
    take(config, "all", None, &[ControlPlane, Worker])
}

fn text_of(file: &Path) -> Result<String, Error> {
    let file = if file == Path::new("-") {
        Path::new("/dev/stdin")
    } else {
        file
    };
    let name = printable(&file.to_string_lossy()).into_owned();
    let unreadable = |error: &dyn std::error::Error| Error::Failed {
        what: format!("failed to read {name}: {error}"),
        next: String::new(),
    };
    let mut bytes = Vec::new();
    File::open(file)
        .and_then(|file| file.take(PATCH_LIMIT as u64 + 1).read_to_end(&mut bytes))
        .map_err(|error| unreadable(&error))?;
    if bytes.len() > PATCH_LIMIT {
        return Err(exceeds(&name, Limit::Size));
    }
    let text = String::from_utf8(bytes).map_err(|error| unreadable(&error))?;
    limits::check(&text).map_err(|limit| exceeds(&name, limit))?;
    Ok(text)
}

fn exceeds(name: &str, limit: Limit) -> Error {
    Error::Failed {
        what: format!("cannot import {}: {limit}", printable(name)),
        next: String::new(),
    }
}

/// A file's name as that of an object.
fn name_of(file: &Path) -> String {
    let stem = file.file_stem().unwrap_or_default().to_string_lossy();
    let plain = |c: char| {
        if c.is_ascii_alphanumeric() {
            c.to_ascii_lowercase()
        } else {
            '-'
        }
    };
    let name: String = stem.chars().map(plain).collect();
    match name.trim_matches('-') {
        "" => "imported".to_owned(),
        name => name.to_owned(),
    }
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn endless_input_is_refused() {
        let error = text_of(Path::new("/dev/zero")).unwrap_err().to_string();
        assert!(error.contains(&Limit::Size.to_string()), "{error}");
    }
}
