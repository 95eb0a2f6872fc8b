//! The values that topf gives its templates.
//!
//! The cluster's fields and `.Data` come from `topf.yaml`, and `.Node` from the node's entry. `.SchematicID` is that
//! of the node's schematic, or else of the cluster's. In `.Node.RuntimeData`, `TalosVersion` and `SchematicID` are
//! those of `topf.yaml`, and `Stage` is `running`.

use std::path::Path;

use ichor_upgrade::{EMPTY_SCHEMATIC, FactoryRepository};

use crate::inventory::Image;
use crate::project::Project;
use crate::tree::{Node, plain, quoted, reencode, take};
use crate::{files, schematic, template};

/// Text fields of both the cluster and a node: the name in a template, and that in `topf.yaml`.
const COMMON: [(&str, &str); 3] = [
    ("TalosVersion", "talosVersion"),
    ("Factory", "factory"),
    ("Platform", "platform"),
];

/// What the templates of `node` can use. A value that only the machine knows is absent, so that a
/// template fails instead of reading it as empty. Also returns the node's installer.
pub fn of(project: &mut Project, folder: &Path, config: &Node, node: &Node) -> (Node, Image) {
    let fields = |owner: &Node, own: &[(&str, &str)]| {
        let mut all = Node::Null;
        for (name, field) in COMMON.iter().chain(own) {
            *all.slot(name) = quoted(owner.at(field).string());
        }
        *all.slot("SecureBoot") = plain(owner.at("secureboot").is_true());
        all.slot("Data").clone_from(owner.at("data"));
        reencode(all.slot("Data"));
        all
    };
    let inherited = |field| {
        let values = [node, config].map(|owner| owner.at(field).string());
        values.into_iter().find(|value| !value.is_empty())
    };
    let mut context = fields(
        config,
        &[
            ("ClusterName", "clusterName"),
            ("ClusterEndpoint", "clusterEndpoint"),
            ("KubernetesVersion", "kubernetesVersion"),
        ],
    );
    let own = context.slot("Node");
    *own = fields(
        node,
        &[
            ("Host", "host"),
            ("Role", "role"),
            ("SchematicID", "schematicId"),
        ],
    );
    own.slot("IP").clone_from(node.at("ip"));
    own.put("Endpoint", node.at("host"));
    own.put("Endpoint", node.at("ip"));
    // topf asks the machine, which reports these values if it is up to date with the files.
    let version = inherited("talosVersion").unwrap_or_default();
    own.put(
        "RuntimeData.TalosVersion",
        &quoted(version.trim_start_matches('v')),
    );
    own.put("RuntimeData.Stage", &quoted("running"));
    let mut schematic = Node::Null;
    let id = match inherited("schematicId").map(|text| (text, text.strip_prefix('@'))) {
        Some((_, Some(file))) => {
            schematic = read_schematic(project, folder, file, &context).unwrap_or(Node::Null);
            schematic::id(&schematic).unwrap_or_default()
        }
        Some((id, None)) => id.to_owned(),
        None => EMPTY_SCHEMATIC.to_owned(),
    };
    context.put("SchematicID", &quoted(&id));
    if inherited("schematicId").is_some() {
        context.put("Node.RuntimeData.SchematicID", &quoted(&id));
    }
    let repository = FactoryRepository {
        factory: inherited("factory").unwrap_or("factory.talos.dev"),
        platform: inherited("platform").or(Some("metal")),
        secure_boot: node.at("secureboot").is_true() || config.at("secureboot").is_true(),
        schematic: &id,
    };
    let repository = (!id.is_empty()).then(|| repository.to_string());
    let image = Image::new(repository, version, &schematic);
    (context, image)
}

fn read_schematic(
    project: &mut Project,
    folder: &Path,
    file: &str,
    context: &Node,
) -> Option<Node> {
    let path = folder.join(file);
    let mut text = files::read(&path, &project.env).ok()?.content;
    if super::is_template(&path) {
        // A variable that only the schematic uses must not fail the import.
        let unresolved = project.variables.unresolved.clone();
        let rendered = template::render(&text, context, &mut project.variables);
        let is_resolved = project.variables.unresolved == unresolved;
        project.variables.unresolved = unresolved;
        text = rendered.ok().filter(|_| is_resolved)?;
    }
    let documents = ichor_machine_config::yaml::parse(&text).ok()?;
    documents.into_iter().next()
}

/// What the templates of all present and future nodes of a role can use. `unnamed` is the context
/// of a node that sets only its role.
pub fn shared(mut unnamed: Node, nodes: &[&Node]) -> Node {
    for path in ["Node.Host", "Node.IP", "Node.Data"] {
        take(&mut unnamed, path);
    }
    for path in [
        "SchematicID",
        "Node.SchematicID",
        "Node.TalosVersion",
        "Node.Factory",
        "Node.Platform",
        "Node.SecureBoot",
        "Node.RuntimeData.SchematicID",
        "Node.RuntimeData.TalosVersion",
    ] {
        if nodes.iter().any(|node| node.at(path) != unnamed.at(path)) {
            take(&mut unnamed, path);
        }
    }
    unnamed
}
