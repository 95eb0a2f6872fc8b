//! Implements `--against`: plans the imported patches on saved machine configurations.

use std::collections::BTreeSet;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ichor_api::{MachineRole, TalosMachine};
use ichor_machine_config::{
    Consent, Context, ParsedPatch, Seal, merge_all, secrets, title, wanted, yaml,
};
use serde_json::json;

use crate::Env;
use crate::files;
use crate::manifests::Imported;
use crate::problem::Problem;
use crate::project::Project;
use crate::tree::{Node, identity};

/// The complete configuration of one machine.
pub struct Configuration {
    pub stem: String,
    pub text: String,
    pub role: MachineRole,
    pub documents: Vec<Node>,
}

impl Configuration {
    /// A file without the Talos certificate authority may be a patch for a generated configuration.
    pub fn is_complete(&self) -> bool {
        self.documents
            .iter()
            .any(|document| !document.at("machine.ca").is_blank())
    }

    /// The host that the file is named after: `HOST.yaml`, or talhelper's `CLUSTER-HOST.yaml`.
    pub fn host<'a>(&self, hosts: &'a BTreeSet<String>) -> Option<&'a str> {
        let mut ends = std::iter::successors(Some(self.stem.as_str()), |name| {
            Some(name.split_once('-')?.1)
        });
        ends.find_map(|name| hosts.get(name)).map(String::as_str)
    }
}

/// Reads the machine configurations in `directory`, and skips other files.
pub fn load(directory: &Path, env: &Env) -> Result<Vec<Configuration>, Problem> {
    let mut all = Vec::new();
    for path in files::yaml_files(directory)? {
        let text = files::read(&path, env)?.content;
        let documents = yaml::parse(&text)?;
        if documents.first().is_some_and(crate::rendered::is_resource) {
            return Err(Problem::Resources);
        }
        let role = match documents
            .iter()
            .find_map(|document| document.at("machine.type").text())
        {
            Some("controlplane" | "init") => MachineRole::ControlPlane,
            Some(_) => MachineRole::Worker,
            None => continue,
        };
        let stem = path.file_stem().unwrap_or_default().display().to_string();
        all.push(Configuration {
            stem,
            text,
            role,
            documents,
        });
    }
    if all.is_empty() {
        return Err(Problem::Expected(
            "a machine configuration named HOST.yaml for each machine",
        ));
    }
    all.sort_by(|a, b| a.stem.cmp(&b.stem));
    Ok(all)
}

/// One line for each machine that would change or cannot be checked. No line contains a value.
pub fn changes(project: &Project, patches: &[Imported]) -> Vec<String> {
    let (mut lines, mut unchecked) = (Vec::new(), project.hosts.clone());
    for configuration in &project.configurations {
        let host = configuration
            .host(&project.hosts)
            .unwrap_or(&configuration.stem);
        unchecked.remove(host);
        let reaching = patches
            .iter()
            .filter(|patch| patch.scope.includes(configuration.role, host));
        match changed_paths(configuration, reaching) {
            Ok(paths) => lines.extend(paths.iter().map(|path| format!("{host}: {path}"))),
            Err(error) => lines.push(format!("{host}: {error}")),
        }
    }
    lines.extend(
        unchecked
            .iter()
            .map(|host| format!("{host}: not checked, because {host}.yaml is missing")),
    );
    lines
}

/// Replaces the agent's key in local plans. It does not encrypt, so their values are never printed.
pub struct InMemory;

impl Seal for InMemory {
    fn seal(&self, text: &str) -> String {
        STANDARD.encode(text)
    }

    fn open(&self, sealed: &str) -> Option<String> {
        String::from_utf8(STANDARD.decode(sealed).ok()?).ok()
    }
}

fn changed_paths<'a>(
    configuration: &Configuration,
    patches: impl Iterator<Item = &'a Imported>,
) -> Result<BTreeSet<String>, Box<dyn std::error::Error>> {
    let spec = json!({"clusterRef": {"name": "local"}, "role": configuration.role, "address": ""});
    let machine = TalosMachine::new(&configuration.stem, serde_json::from_value(spec)?);
    let mut parsed = Vec::new();
    for imported in patches {
        let mut manifest = imported.manifest("local");
        manifest["spec"]["target"] = json!({"role": configuration.role});
        let patch = serde_json::from_value(manifest)?;
        parsed.push(if imported.is_secret {
            ParsedPatch {
                patch,
                entries: secrets(&imported.text, &Consent::default(), &InMemory),
            }
        } else {
            ParsedPatch::new(patch)
        });
    }
    if let Some(error) = parsed.iter().find_map(|patch| patch.entries.as_ref().err()) {
        return Err(error.to_string().into());
    }
    let context = Context {
        seal: Some(&InMemory),
        ..Context::new(&parsed, &machine)
    };
    let plan = merge_all(
        &context,
        &[],
        &wanted(&parsed, &machine),
        &configuration.text,
    )?;
    let mut paths: BTreeSet<_> = plan
        .held
        .iter()
        .map(|held| title(&held.map, &held.key))
        .collect();
    if let Some(text) = plan.text {
        let (before, after) = (&configuration.documents, yaml::parse(&text)?);
        compare("", &by_identity(before), &by_identity(&after), &mut paths);
        if paths.is_empty() {
            paths.insert("the order or spelling of settings".to_owned());
        }
    }
    Ok(paths)
}

fn by_identity(documents: &[Node]) -> Node {
    let keyed = documents.iter().map(|document| {
        let (kind, name) = identity(document);
        (format!("{kind} {name}").trim().to_owned(), document.clone())
    });
    Node::Map(keyed.collect())
}

fn compare(path: &str, before: &Node, after: &Node, paths: &mut BTreeSet<String>) {
    match (before, after) {
        (Node::Map(old), Node::Map(new)) => {
            let keys: BTreeSet<_> = old.iter().chain(new).map(|(key, _)| key).collect();
            for key in keys {
                let path = if path.is_empty() {
                    key.clone()
                } else {
                    format!("{path}.{key}")
                };
                let [old, new] = [before, after].map(|map| map.get(key).unwrap_or(&Node::Null));
                compare(&path, old, new, paths);
            }
        }
        (Node::List(old), Node::List(new)) if old.len() == new.len() => {
            for (index, (old, new)) in old.iter().zip(new).enumerate() {
                compare(&format!("{path}[{index}]"), old, new, paths);
            }
        }
        _ if before.is_same(after) => {}
        _ => {
            paths.insert(path.to_owned());
        }
    }
}
