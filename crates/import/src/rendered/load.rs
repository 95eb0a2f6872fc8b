//! Reads complete configurations from files, or from the output of `talosctl get machineconfig -o yaml`.

use std::path::Path;

use ichor_machine_config::yaml;

use crate::problem::Problem;
use crate::project::Project;
use crate::tree::Node;
use crate::verify::Configuration;
use crate::{Stdin, files, identity, placeholders};

/// Enough for several hundred machines.
const MAX_BYTES: u64 = 24 << 20;
/// The ID of the configuration that a machine runs with. The one for its next boot has another.
const ACTIVE: &str = "v1alpha1";

struct Resource {
    node: String,
    id: String,
    documents: Vec<Node>,
}

pub fn load(
    project: &mut Project,
    path: &Path,
    stdin: &mut Stdin<'_>,
) -> Result<Vec<Configuration>, Problem> {
    let mut all = Vec::new();
    if path == Path::new("-") {
        let text = files::Text::within(&stdin(MAX_BYTES)?, MAX_BYTES)?;
        all = configurations(project, "stdin", &text.content)?;
    } else if path.is_dir() {
        let mut paths = files::yaml_files(path)?;
        paths.sort();
        for path in paths {
            let name = path.file_name().unwrap_or_default().display().to_string();
            let found = file(project, &path)
                .map_err(|problem| Problem::InFile(name.clone(), Box::new(problem)))?;
            if found.is_empty() {
                project.leave_with(
                    &name,
                    "not a machine configuration, because it has no machine.type",
                );
            }
            all.extend(found);
        }
    } else {
        all = file(project, path)?;
    }
    if all.is_empty() {
        return Err(Problem::Expected(
            "complete machine configurations named HOST.yaml, or the output of `talosctl get machineconfig -o yaml`",
        ));
    }
    all.sort_by(|a, b| a.stem.cmp(&b.stem));
    Ok(all)
}

fn file(project: &mut Project, path: &Path) -> Result<Vec<Configuration>, Problem> {
    let text = files::read_within(path, &project.env, MAX_BYTES)?;
    let stem = path.file_stem().unwrap_or_default().to_string_lossy();
    configurations(project, stem.trim_end_matches(".sops"), &text.content)
}

fn configurations(
    project: &mut Project,
    stem: &str,
    text: &str,
) -> Result<Vec<Configuration>, Problem> {
    let documents = placeholders::parse(text)?;
    if documents
        .iter()
        .all(|document| document.at("node").is_blank())
    {
        project.file_hosts.insert(stem.to_owned());
    }
    if !documents.first().is_some_and(is_resource) {
        return Ok(configuration(stem, documents).into_iter().collect());
    }
    let mut resources: Vec<Resource> = Vec::new();
    for document in documents {
        if is_resource(&document) {
            let node = document.at("node").text().filter(|node| !node.is_empty());
            resources.push(Resource {
                node: node.unwrap_or(stem).to_owned(),
                id: document.at("metadata.id").string().to_owned(),
                documents: match document.at("spec") {
                    Node::Scalar { text, .. } => yaml::parse(text)?,
                    spec => vec![spec.clone()],
                },
            });
        } else if let Some(resource) = resources.last_mut() {
            resource.documents.push(document);
        }
    }
    let (active, others): (Vec<_>, Vec<_>) = resources
        .into_iter()
        .partition(|resource| resource.id == ACTIVE);
    for Resource {
        node, documents, ..
    } in others
    {
        match active.iter().find(|resource| resource.node == node) {
            Some(resource) if resource.documents == documents => {}
            Some(_) => {
                project.warnings.insert(format!(
                    "{node} has a different configuration for its next boot. Only its active configuration is imported."
                ));
            }
            None => return Err(Problem::Expected("the resource v1alpha1 of each node")),
        }
    }
    let each = active.into_iter().map(|resource| {
        configuration(&resource.node, resource.documents).ok_or(Problem::Expected(
            "machine.type in the configuration of each node",
        ))
    });
    each.collect()
}

/// Whether `document` is output of `talosctl get machineconfig`.
pub fn is_resource(document: &Node) -> bool {
    document
        .at("metadata.type")
        .string()
        .starts_with("MachineConfigs.")
}

fn configuration(host: &str, documents: Vec<Node>) -> Option<Configuration> {
    Some(Configuration {
        stem: host.to_owned(),
        role: identity::role(&documents)?,
        text: yaml::render_all(&documents),
        documents,
    })
}
