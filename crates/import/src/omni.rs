//! Reads an Omni cluster template: the patches of the cluster, of machine sets, then of machines.
//!
//! A patch's `file` is relative to the template, or else to the working directory.

use std::collections::BTreeMap;
use std::path::Path;

use ichor_api::MachineRole;
use ichor_machine_config::yaml;

use crate::files;
use crate::inventory::{Host, Image};
use crate::problem::Problem;
use crate::project::{Content, Project, Scope};
use crate::tree::{Node, identity, map, reencode};

const KINDS: [&str; 4] = ["Cluster", "ControlPlane", "Workers", "Machine"];

pub fn is_template(document: &Node) -> bool {
    document.get("apiVersion").is_none() && KINDS.contains(&identity(document).0)
}

pub fn read(project: &mut Project, folder: &Path, mut documents: Vec<Node>) -> Result<(), Problem> {
    if !documents.iter().all(is_template) {
        return Err(Problem::Expected(
            "only the kinds Cluster, ControlPlane, Workers and Machine in an Omni template",
        ));
    }
    documents.sort_by_key(|document| KINDS.iter().position(|kind| *kind == identity(document).0));
    let worker_sets = documents
        .iter()
        .filter(|document| identity(document).0 == "Workers")
        .count();
    let mut roles = BTreeMap::new();
    for document in &documents {
        let (kind, name) = identity(document);
        let origin = format!("{kind} {name}").trim_end().to_owned();
        project.leave_others(
            document,
            &[
                "kind",
                "name",
                "patches",
                "machines",
                "talos",
                "kubernetes",
                "features",
                "install",
            ],
        );
        for section in ["talos", "kubernetes", "features"] {
            for (field, _) in document.at(section).members() {
                project.leave(&format!("{section}.{field}"));
            }
        }
        let role = if kind == "ControlPlane" {
            MachineRole::ControlPlane
        } else {
            MachineRole::Worker
        };
        let members = project.list(&origin, document.at("machines"));
        roles.extend(members.iter().map(|id| (id.string(), role)));
        let members: Vec<_> = members.iter().map(|id| id.string().to_owned()).collect();
        project.hosts.extend(members.clone());
        // Omni builds its images itself, with settings that connect the machines to it.
        let hosts = members
            .iter()
            .map(|id| Host::new(id, role, Image::default()));
        project.listed.hosts.extend(hosts);
        let scope = match kind {
            "Cluster" => {
                project.cluster = document.at("name").text().map(str::to_owned);
                project.listed.talos = document.at("talos.version").string().parse().ok();
                project.listed.kubernetes = document.at("kubernetes.version").string().parse().ok();
                Scope::All
            }
            "Machine" => Scope::host(
                *roles.get(name).ok_or(Problem::Expected(
                    "each Machine to be listed in ControlPlane or Workers",
                ))?,
                name,
            ),
            "Workers" if worker_sets > 1 => Scope::MachineSet(
                if name.is_empty() { "workers" } else { name }.to_owned(),
                members,
            ),
            _ => Scope::Role(role),
        };
        add_install_disk(project, document, &origin, &scope);
        // Omni orders the patches of one level by their IDs, which start with a weight.
        let first_weight = if kind == "Cluster" { 200 } else { 400 };
        let mut patches: Vec<_> = project
            .list(&origin, document.at("patches"))
            .iter()
            .enumerate()
            .collect();
        patches.sort_by_key(|(index, patch)| match patch.at("idOverride").string() {
            "" => format!("{}-", first_weight + index),
            id => id.to_owned(),
        });
        for (index, patch) in patches {
            let used = [
                "annotations",
                "file",
                "idOverride",
                "inline",
                "labels",
                "name",
            ];
            project.leave_others(patch, &used);
            let file = Path::new(patch.at("file").string());
            let name = patch
                .at("name")
                .text()
                .or(patch.at("annotations.name").text());
            let name = name.map_or_else(|| files::stem(file), str::to_owned);
            let (source, content) = if patch.at("file").is_blank() {
                let content = inline(patch.at("inline").clone());
                (format!("{origin} patches[{index}]"), content)
            } else {
                // Omni documents these paths as relative to the working directory.
                let beside = folder.join(file);
                let content = project.read(if beside.exists() { &beside } else { file });
                (file.display().to_string(), content)
            };
            project.add(&name, source, scope.clone(), content);
        }
    }
    Ok(())
}

fn add_install_disk(project: &mut Project, document: &Node, origin: &str, scope: &Scope) {
    let install = document.at("install");
    project.leave_others(install, &["disk"]);
    let patch = map([("machine.install.disk", install.at("disk"))]);
    project.add("install", origin, scope.clone(), Ok(vec![patch].into()));
}

fn inline(mut patch: Node) -> Result<Content, Problem> {
    reencode(&mut patch);
    Ok(Content::from(match patch {
        Node::Null => return Err(Problem::Expected("either file or inline")),
        Node::Scalar { text, .. } => yaml::parse(&text)?,
        Node::List(documents) => documents,
        Node::Map(_) => vec![patch],
    }))
}
