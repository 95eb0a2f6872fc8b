//! The values that topf gives its templates.

use std::path::Path;

use super::schematic;
use crate::project::Project;
use crate::tree::{Node, Tree as _, plain, quoted, reencode, take};
use crate::{files, template};

/// The ID of a schematic without customizations.
const DEFAULT_SCHEMATIC: &str = "376567988ad370138ad8b2698212367b8edcb69b5fd68c80be1f2ec7d603b4ba";

/// Text fields of both the cluster and a node: the name in a template, and that in `topf.yaml`.
const COMMON: [(&str, &str); 3] = [
    ("TalosVersion", "talosVersion"),
    ("Factory", "factory"),
    ("Platform", "platform"),
];

/// What the templates of `node` can use. A value that only the machine knows is absent, so that a
/// template fails instead of reading it as empty.
pub fn of(project: &mut Project<'_>, folder: &Path, config: &Node, node: &Node) -> Node {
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
    match inherited("schematicId") {
        Some(reference) => {
            let id = quoted(resolve(project, folder, reference, &context).unwrap_or_default());
            context.put("SchematicID", &id);
            context.put("Node.RuntimeData.SchematicID", &id);
        }
        None => context.put("SchematicID", &quoted(DEFAULT_SCHEMATIC)),
    }
    context
}

/// The ID that `schematicId` names, if it can be computed.
fn resolve(
    project: &mut Project<'_>,
    folder: &Path,
    reference: &str,
    context: &Node,
) -> Option<String> {
    let Some(file) = reference.strip_prefix('@') else {
        return Some(reference.to_owned());
    };
    let path = folder.join(file);
    let mut text = files::read(&path, project.env).ok()?.content;
    if super::is_template(&path) {
        // A variable that only the schematic uses must not fail the import.
        let unresolved = project.variables.unresolved.clone();
        let rendered = template::render(&text, context, &mut project.variables);
        let is_resolved = project.variables.unresolved == unresolved;
        project.variables.unresolved = unresolved;
        text = rendered.ok().filter(|_| is_resolved)?;
    }
    schematic::id(ichor_machine_config::yaml::parse(&text).ok()?.first()?)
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
