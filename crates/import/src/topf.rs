//! Reads a `topf.yaml` and its directories `all`, `control-plane`, `worker` and `node/HOST`.

mod schematic;

use std::path::{Path, PathBuf};

use ichor_api::MachineRole;
use ichor_machine_config::yaml;

use crate::problem::Problem;
use crate::project::{Content, Project, ROLES, Scope};
use crate::tree::{Node, Tree as _, identity, map, quoted, reencode, take};
use crate::{files, template};

pub fn is_config(document: &Node) -> bool {
    document.get("clusterName").is_some() && document.get("clusterEndpoint").is_some()
}

fn role_name(role: MachineRole) -> &'static str {
    match role {
        MachineRole::ControlPlane => "control-plane",
        MachineRole::Worker => "worker",
    }
}

pub fn read(project: &mut Project<'_>, folder: &Path, mut config: Node) -> Result<(), Problem> {
    reencode(&mut config);
    resolve_schematics(project, folder, &mut config);
    project.cluster = config.at("clusterName").text().map(str::to_owned);
    project.leave_others(
        &config,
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
        nodes.push((role, Scope::host(role, host), node));
    }
    project.has_workers = nodes.iter().any(|(role, ..)| *role == MachineRole::Worker);
    let folder = folder.join(
        config
            .get("patchesDir")
            .unwrap_or(config.at("configDir"))
            .string(),
    );
    let mut directories = vec![(folder.join("all"), Scope::All)];
    directories.extend(ROLES.map(|role| (folder.join(role_name(role)), Scope::Role(role))));
    directories.extend(nodes.iter().map(|(_, scope, node)| {
        (
            folder.join("node").join(node.at("host").string()),
            scope.clone(),
        )
    }));
    for (directory, scope) in directories {
        for path in patch_files(&directory)? {
            if path.extension().is_none_or(|extension| extension != "tpl") {
                let content = project.read(&path);
                add(project, &path, &scope, content);
                continue;
            }
            for role in ROLES.into_iter().filter(|role| scope.has_role(*role)) {
                let hosts = nodes
                    .iter()
                    .filter(|(own, host, _)| *own == role && host.overlaps(&scope));
                // A template that needs nothing of a node but its role also suits future machines.
                if !matches!(scope, Scope::Hosts(..))
                    && let Ok(shared) = render(project, &path, &shared_data(&config, role))
                {
                    add(project, &path, &Scope::Role(role), Ok(shared));
                    continue;
                }
                for (_, host, node) in hosts {
                    let content = render(project, &path, &data(&config, node));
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
        } else if [".yaml", ".yml"]
            .iter()
            .any(|part| name.to_string_lossy().contains(part))
        {
            files.push(path);
        }
    }
    Ok(files)
}

/// Replaces each `schematicId: "@FILE"` whose ID can be computed.
fn resolve_schematics(project: &Project<'_>, folder: &Path, owner: &mut Node) {
    if let Some(file) = owner.at("schematicId").string().strip_prefix('@')
        && let Ok(content) = project.read(&folder.join(file))
        && let Some(id) = content.documents.first().and_then(schematic::id)
    {
        *owner.slot("schematicId") = quoted(id);
    }
    if owner.get("nodes").is_some()
        && let Node::List(nodes) = owner.slot("nodes")
    {
        for node in nodes {
            resolve_schematics(project, folder, node);
        }
    }
}

/// What the templates of a node can use.
fn data(config: &Node, node: &Node) -> Node {
    let own_or_common = |field| {
        if node.at(field).is_blank() {
            config.at(field)
        } else {
            node.at(field)
        }
    };
    let mut data = map([
        ("ClusterName", config.at("clusterName")),
        ("ClusterEndpoint", config.at("clusterEndpoint")),
        ("KubernetesVersion", config.at("kubernetesVersion")),
        ("TalosVersion", config.at("talosVersion")),
        // topf asks the machine, which runs this version if it is up to date with the files.
        (
            "Node.RuntimeData.TalosVersion",
            own_or_common("talosVersion"),
        ),
    ]);
    data.slot("Data").clone_from(config.at("data"));
    for (name, field) in [
        ("Host", "host"),
        ("Role", "role"),
        ("IP", "ip"),
        ("Data", "data"),
        ("TalosVersion", "talosVersion"),
    ] {
        data.slot("Node").slot(name).clone_from(node.at(field));
    }
    let schematic = own_or_common("schematicId");
    if !schematic.string().starts_with('@') {
        data.put("SchematicID", schematic);
    }
    data
}

/// What the templates of all present and future nodes of a role can use.
fn shared_data(config: &Node, role: MachineRole) -> Node {
    let mut data = data(config, &map([("role", &quoted(role_name(role)))]));
    for path in ["Node.Host", "Node.IP", "Node.Data"] {
        take(&mut data, path);
    }
    let nodes = config.at("nodes").elements().iter();
    for node in nodes.filter(|node| node.at("role").string() == role_name(role)) {
        if !node.at("talosVersion").is_blank() {
            take(&mut data, "Node.TalosVersion");
            take(&mut data, "Node.RuntimeData");
        }
        if !node.at("schematicId").is_blank() {
            take(&mut data, "SchematicID");
        }
    }
    data
}

fn render(project: &mut Project<'_>, path: &Path, data: &Node) -> Result<Content, Problem> {
    let text = files::read(path, project.env)?;
    let rendered = template::render(&text.content, data, &mut project.variables)?;
    Ok(Content {
        documents: yaml::parse(&rendered)?,
        was_encrypted: text.ciphertext.is_some(),
    })
}

/// topf applies each document as a patch of its own, so a file may repeat a document.
fn add(project: &mut Project<'_>, path: &Path, scope: &Scope, content: Result<Content, Problem>) {
    let Content {
        documents,
        was_encrypted,
    } = match content {
        Ok(content) => content,
        Err(problem) => return project.omit_whole(path.display(), problem),
    };
    let mut patches: Vec<Vec<Node>> = Vec::new();
    for mut document in documents {
        if document
            .scalars()
            .into_iter()
            .any(template::has_vals_reference)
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
        project.add(
            &files::stem(path),
            path.display(),
            scope.clone(),
            Ok(Content {
                documents,
                was_encrypted,
            }),
        );
    }
}
