//! Reads a `topf.yaml` and its directories `all`, `control-plane`, `worker` and `node/HOST`.

mod context;

use std::path::{Path, PathBuf};

use ichor_api::MachineRole;
use ichor_machine_config::yaml;

use crate::inventory::Host;
use crate::problem::Problem;
use crate::project::{Content, Project, ROLES, Scope};
use crate::tree::{Node, identity, map, quoted, reencode};
use crate::{files, placeholders, template};

pub fn is_config(document: &Node) -> bool {
    document.get("clusterName").is_some() && document.get("clusterEndpoint").is_some()
}

fn role_name(role: MachineRole) -> &'static str {
    match role {
        MachineRole::ControlPlane => "control-plane",
        MachineRole::Worker => "worker",
    }
}

pub fn read(project: &mut Project, folder: &Path, config: &Node) -> Result<(), Problem> {
    project.cluster = config.at("clusterName").text().map(str::to_owned);
    project.listed.kubernetes = config.at("kubernetesVersion").string().parse().ok();
    project.listed.talos = config.at("talosVersion").string().parse().ok();
    project.leave_others(
        config,
        &[
            "clusterName",
            "nodes",
            "data",
            "patchesDir",
            "configDir",
            "nodesProvider",
        ],
    );
    if !config.at("nodesProvider").is_blank() {
        project.omit_whole("nodesProvider", Problem::NodesProvider);
    }
    let mut nodes = Vec::new();
    for node in project.list("nodes", config.at("nodes")) {
        project.leave_others(node, &["host", "role", "data"]);
        let role = ROLES
            .into_iter()
            .find(|role| role_name(*role) == node.at("role").string());
        let role = role.ok_or(Problem::Expected(
            "the role control-plane or worker for each node",
        ))?;
        let host = node.at("host").string();
        if host.is_empty() || !project.hosts.insert(host.to_owned()) {
            return Err(Problem::Expected("a different host for each node"));
        }
        let (context, image) = context::of(project, folder, config, node);
        project.listed.hosts.push(Host {
            address: node.at("ip").text().map(str::to_owned),
            ..Host::new(host, role, image)
        });
        nodes.push((role, Scope::host(role, host), context));
    }
    let shared = ROLES.map(|role| {
        let unnamed = map([("role", &quoted(role_name(role)))]);
        let peers = nodes.iter().filter(|(own, ..)| *own == role);
        let peers: Vec<_> = peers.map(|(.., context)| context).collect();
        let (unnamed, _) = context::of(project, folder, config, &unnamed);
        (role, context::shared(unnamed, &peers))
    });
    let folder = folder.join(
        config
            .get("patchesDir")
            .unwrap_or(config.at("configDir"))
            .string(),
    );
    let mut directories = vec![(folder.join("all"), Scope::All)];
    directories.extend(ROLES.map(|role| (folder.join(role_name(role)), Scope::Role(role))));
    for (_, scope, context) in &nodes {
        let host = context.at("Node.Host").string();
        directories.push((folder.join("node").join(host), scope.clone()));
    }
    for (directory, scope) in directories {
        for path in patch_files(&directory)? {
            if !is_template(&path) {
                let content = project.read(&path);
                add(project, &path, &scope, content);
                continue;
            }
            for (role, shared) in shared.iter().filter(|(role, _)| scope.has_role(*role)) {
                let hosts = nodes
                    .iter()
                    .filter(|(own, host, _)| own == role && host.overlaps(&scope));
                // A template that needs nothing of a node but its role also suits future machines.
                if !matches!(scope, Scope::Hosts(..))
                    && let Ok(shared) = render(project, &path, shared)
                {
                    add(project, &path, &Scope::Role(*role), Ok(shared));
                    continue;
                }
                for (_, host, context) in hosts {
                    let content = render(project, &path, context);
                    add(project, &path, host, content);
                }
            }
        }
    }
    Ok(())
}

/// The patch files below `directory`, depth first and in name order.
fn patch_files(directory: &Path) -> std::io::Result<Vec<PathBuf>> {
    if !directory.try_exists()? {
        return Ok(Vec::new());
    }
    let mut entries = directory.read_dir()?.collect::<Result<Vec<_>, _>>()?;
    entries.sort_by_key(std::fs::DirEntry::file_name);
    let mut files = Vec::new();
    for entry in entries {
        let (path, name) = (entry.path(), entry.file_name());
        if path.metadata()?.is_dir() {
            files.extend(patch_files(&path)?);
        } else if placeholders::contains_any(&name.to_string_lossy(), &[".yaml", ".yml"]) {
            files.push(path);
        }
    }
    Ok(files)
}

fn is_template(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "tpl")
}

fn render(project: &mut Project, path: &Path, data: &Node) -> Result<Content, Problem> {
    let text = files::read(path, &project.env)?;
    let rendered = template::render(&text.content, data, &mut project.variables)?;
    Ok(Content::of(&text, yaml::parse(&rendered)?))
}

/// topf applies each document as a patch of its own, so a file may repeat a document.
fn add(project: &mut Project, path: &Path, scope: &Scope, content: Result<Content, Problem>) {
    let content = match content {
        Ok(content) => content,
        Err(problem) => return project.omit_whole(path.display(), problem),
    };
    let mut patches: Vec<Vec<Node>> = Vec::new();
    for mut document in content.documents {
        if document
            .scalars()
            .into_iter()
            .any(placeholders::has_vals_reference)
        {
            return project.omit_whole(path.display(), Problem::Vals);
        }
        reencode(&mut document);
        match patches.last_mut() {
            Some(patch)
                if patch
                    .iter()
                    .all(|other| identity(other) != identity(&document)) =>
            {
                patch.push(document);
            }
            _ => patches.push(vec![document]),
        }
    }
    for documents in patches {
        let part = Content {
            documents,
            ..content
        };
        project.add(&files::stem(path), path.display(), scope.clone(), Ok(part));
    }
}
