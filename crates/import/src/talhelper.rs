//! Reads a `talconfig.yaml` in talhelper's order: its own fields, the patches of the role, of the
//! node and of the cluster, and finally `extraManifests`.

mod fields;
mod image;
mod links;
mod unconverted;

use std::path::Path;

use ichor_api::MachineRole;
use ichor_machine_config::{Sensitivity, yaml};

use self::fields::Patch;
use crate::inventory::Host;
use crate::problem::Problem;
use crate::project::{Content, Project, ROLES, Scope};
use crate::tree::{Node, identity, quoted, reencode};
use crate::{files, template};

/// The files from which talhelper loads variables by default. Later files take precedence.
pub const ENV_FILES: [&str; 4] = [
    "talenv.yaml",
    "talenv.sops.yaml",
    "talenv.yml",
    "talenv.sops.yml",
];

/// The minor version that talhelper assumes without `talosVersion`.
const DEFAULT_MINOR: u32 = 13;

const INSTALL: &str = "UnattendedInstallConfig";

/// Lists that a node adds to those of its role, unless it sets the given switch.
const ADDITIVE: [(&str, &str); 3] = [
    ("patches", "overridePatches"),
    ("extraManifests", "overrideExtraManifests"),
    ("certSANs", "overrideMachineCertSANs"),
];

pub fn is_config(document: &Node) -> bool {
    document.get("clusterName").is_some() && document.get("nodes").is_some()
}

pub fn read(project: &mut Project, folder: &Path, mut config: Node) -> Result<(), Problem> {
    project.variables.substitute(&mut config);
    let minor = match config.at("talosVersion").string() {
        "" => Some(DEFAULT_MINOR),
        version => version
            .split('.')
            .nth(1)
            .and_then(|minor| minor.parse().ok()),
    };
    let minor = minor.ok_or(Problem::Expected("a talosVersion such as v1.13.0"))?;
    reencode(&mut config);
    project.cluster = config.at("clusterName").text().map(str::to_owned);
    let nodes = project.list("nodes", config.at("nodes"));
    for node in nodes {
        let switch = node.at("controlPlane");
        if switch.is_set()
            && !switch.is_true()
            && !["false", "no", "off", "n"].contains(&switch.string().to_lowercase().as_str())
        {
            return Err(Problem::Expected(
                "true or false in each node's controlPlane",
            ));
        }
        if host(node).is_empty() || !project.hosts.insert(host(node).to_owned()) {
            return Err(Problem::Expected("a different hostname for each node"));
        }
        // One entry can list several machines that share a configuration.
        let address = node.at("ipAddress").text().filter(|all| !all.contains(','));
        project.listed.hosts.push(Host {
            address: address.map(|text| text.trim().to_owned()),
            count: node.at("ipAddress").string().split(',').count(),
            has_other_name: node.at("ignoreHostname").is_true(),
            ..Host::new(host(node), role_of(node), image::of(&config, node))
        });
    }
    project.listed.kubernetes = config.at("kubernetesVersion").string().parse().ok();
    project.listed.talos = config.at("talosVersion").string().parse().ok();
    let mut reader = Reader {
        project,
        folder,
        config: &config,
        minor,
    };
    reader.cluster_fields();
    for node in nodes {
        reader.node_fields(node);
    }
    for role in ROLES {
        reader.role_fields(role);
    }
    reader.role_and_node_patches("patches");
    reader.patches("", "patches", &config, &Scope::All);
    reader.role_and_node_patches("extraManifests");
    Ok(())
}

fn host(node: &Node) -> &str {
    node.at("hostname").string()
}

fn role_of(node: &Node) -> MachineRole {
    if node.at("controlPlane").is_true() {
        MachineRole::ControlPlane
    } else {
        MachineRole::Worker
    }
}

fn section(role: MachineRole) -> &'static str {
    match role {
        MachineRole::ControlPlane => "controlPlane",
        MachineRole::Worker => "worker",
    }
}

/// Whether the node's own value of `field` replaces that of its role.
fn overrides(node: &Node, field: &str) -> bool {
    match ADDITIVE.iter().find(|(name, _)| *name == field) {
        Some((_, switch)) => node.at(switch).is_true() && node.at(field).is_set(),
        None if field == "disableSearchDomain" => node.at(field).is_true(),
        None => node.at(field).is_set(),
    }
}

struct Reader<'a> {
    project: &'a mut Project,
    folder: &'a Path,
    config: &'a Node,
    minor: u32,
}

impl Reader<'_> {
    fn cluster_fields(&mut self) {
        for role in ROLES {
            let (mut patch, scope) = (Patch::new(self.minor), Scope::Role(role));
            for (field, value) in self.config.members() {
                if !["clusterName", "nodes", "patches", "controlPlane", "worker"]
                    .contains(&field.as_str())
                {
                    let value = self.resolve(field, value, &scope);
                    let result = patch.cluster_field(field, &value, role);
                    self.report("", field, result);
                }
            }
            self.project
                .add("cluster", "the cluster's fields", scope, Ok(patch.into()));
        }
    }

    fn node_fields(&mut self, node: &Node) {
        let (mut patch, scope) = (
            Patch::new(self.minor),
            Scope::host(role_of(node), host(node)),
        );
        if node.at("ignoreHostname").is_true() {
            self.project.warnings.insert(format!(
                "{} sets ignoreHostname. If its TalosMachine has another name, add --rename.",
                host(node)
            ));
        } else {
            patch.hostname(node.at("hostname"));
        }
        let origin = format!("nodes[{}]", host(node));
        for (field, value) in node.members() {
            let is_switch = ADDITIVE.iter().any(|(_, switch)| switch == field);
            // The generated file shows whether this release of talhelper writes the disk as a document.
            if field.starts_with("installDisk")
                && let Ok(selector) = self.generated(&scope, |document| {
                    document
                        .at("provisioning")
                        .get("diskSelector")
                        .filter(|_| identity(document).0 == INSTALL)
                })
            {
                patch.put(INSTALL, "provisioning.diskSelector", &selector);
            } else if !is_switch
                && ![
                    "hostname",
                    "ignoreHostname",
                    "controlPlane",
                    "patches",
                    "extraManifests",
                ]
                .contains(&field.as_str())
            {
                let value = self.resolve(field, value, &scope);
                let result = patch.node_field(field, &value, role_of(node));
                self.report(&format!("{origin}."), field, result);
            }
        }
        self.project.add("node", origin, scope, Ok(patch.into()));
    }

    fn role_fields(&mut self, role: MachineRole) {
        let (section, config) = (section(role), self.config);
        if !matches!(config.at(section), Node::Map(_) | Node::Null) {
            self.project.omit_whole(section, Problem::Expected("a map"));
        }
        for (field, value) in config.at(section).members() {
            if !["patches", "extraManifests"].contains(&field.as_str()) {
                let (mut patch, scope) = (Patch::new(self.minor), self.inheritors(role, field));
                let result = patch.node_field(field, &self.resolve(field, value, &scope), role);
                self.report(&format!("{section}."), field, result);
                self.project
                    .add(field, format!("{section}.{field}"), scope, Ok(patch.into()));
            }
        }
    }

    fn report(&mut self, prefix: &str, field: &str, result: Result<(), Problem>) {
        match result {
            Ok(()) => {}
            // talhelper ignores unknown fields too.
            Err(Problem::UnknownField) => self.project.leave(field),
            Err(problem) => self.project.omit_whole(format!("{prefix}{field}"), problem),
        }
    }

    /// The machines that use their role's value of `field`.
    fn inheritors(&self, role: MachineRole, field: &str) -> Scope {
        let nodes = self
            .config
            .at("nodes")
            .elements()
            .iter()
            .filter(|node| role_of(node) == role);
        let (overriding, others): (Vec<_>, Vec<_>) = nodes.partition(|node| overrides(node, field));
        if overriding.is_empty() {
            Scope::Role(role)
        } else {
            let hosts = others.into_iter().map(|node| host(node).to_owned());
            Scope::Hosts(role, hosts.collect())
        }
    }

    /// Resolves the file references and templates in a field, and omits the items where that fails.
    fn resolve(&mut self, field: &str, value: &Node, scope: &Scope) -> Node {
        let mut value = value.clone();
        // Otherwise the devices are copied whole.
        if field != "networkInterfaces" || Patch::new(self.minor).has_network_documents {
            unconverted::report(self.project, field, &value);
        }
        match (field, &mut value) {
            ("nodeLabels" | "nodeAnnotations", Node::Map(pairs)) => {
                pairs.retain_mut(|(key, value)| {
                    if value.string().contains("{{") {
                        match self.generated(scope, |main| main.at("machine").at(field).get(key)) {
                            Ok(generated) => *value = generated,
                            Err(problem) => {
                                self.project.omit(format!("{field}[{key}]"), problem);
                                return false;
                            }
                        }
                    }
                    true
                });
            }
            ("machineFiles" | "inlineManifests", Node::List(items)) => items.retain_mut(|item| {
                let layout @ [_, key, _] = if field == "machineFiles" {
                    ["machine.files", "path", "content"]
                } else {
                    ["cluster.inlineManifests", "name", "contents"]
                };
                let Err(problem) = self.include(item, layout, scope) else {
                    return true;
                };
                let origin = format!("{field}[{}]", item.at(key).string());
                self.project.omit(origin, problem);
                false
            }),
            _ => {}
        }
        value
    }

    /// Replaces `@FILE` in an item of the Talos list `list`.
    fn include(
        &mut self,
        item: &mut Node,
        [list, key, content]: [&str; 3],
        scope: &Scope,
    ) -> Result<(), Problem> {
        let is_verbatim = item.at("skipEnvsubst").is_true();
        if let Node::Map(fields) = item {
            fields.retain(|(name, _)| name != "skipEnvsubst");
        }
        let Some(path) = item.at(content).string().strip_prefix('@') else {
            return Ok(());
        };
        let file = files::read(&self.folder.join(path.trim()), &self.project.env)?;
        let is_secret = file.ciphertext.is_some() || (!is_verbatim && file.content.contains('$'));
        let value = if is_verbatim {
            quoted(file.content)
        } else {
            let scope = if list.starts_with("cluster") {
                &Scope::All
            } else {
                scope
            };
            self.generated(scope, |main| {
                main.at(list)
                    .elements()
                    .iter()
                    .find(|other| other.at(key).text() == item.at(key).text())?
                    .get(content)
            })?
        };
        if is_secret {
            self.project
                .variables
                .mark_whole(value.string(), Sensitivity::Secret);
        }
        *item.slot(content) = value;
        Ok(())
    }

    /// Looks up a value in the generated configuration of a machine in `scope`.
    fn generated(
        &self,
        scope: &Scope,
        find: impl Fn(&Node) -> Option<&Node>,
    ) -> Result<Node, Problem> {
        let configurations = self.project.configurations.iter().filter(|configuration| {
            configuration
                .host(&self.project.hosts)
                .is_some_and(|host| scope.overlaps(&Scope::host(configuration.role, host)))
        });
        configurations
            .flat_map(|configuration| &configuration.documents)
            .find_map(find)
            .cloned()
            .ok_or(Problem::Generated)
    }

    fn role_and_node_patches(&mut self, field: &str) {
        let config = self.config;
        for role in ROLES {
            let scope = self.inheritors(role, field);
            let prefix = format!("{}.", section(role));
            self.patches(&prefix, field, config.at(section(role)), &scope);
        }
        for node in config.at("nodes").elements() {
            let scope = Scope::host(role_of(node), host(node));
            self.patches(&format!("nodes[{}].", host(node)), field, node, &scope);
        }
    }

    fn patches(&mut self, prefix: &str, field: &str, owner: &Node, scope: &Scope) {
        let is_patch = field == "patches";
        let items = self
            .project
            .list(format!("{prefix}{field}"), owner.at(field));
        for (index, item) in items.iter().enumerate() {
            let text = item.string();
            let file = text.strip_prefix('@').or((!is_patch).then_some(text));
            let (path, content) = if let Some(path) = file {
                let path = path.trim();
                (Some(path), self.file(Path::new(path), is_patch))
            } else if !text.is_empty()
                && !text.contains([' ', '\n'])
                && !text.starts_with(['[', '{'])
            {
                // Talos reads such a word as a file name, so talhelper substitutes nothing.
                (Some(text), self.project.read(&self.folder.join(text)))
            } else if matches!(item, Node::List(_) | Node::Map(_)) {
                (None, Err(Problem::Expected("a string")))
            } else {
                (None, self.parse(text).map(Content::from))
            };
            let name = files::stem(Path::new(path.unwrap_or_default()));
            let origin = path.map_or_else(|| format!("{prefix}{field}[{index}]"), str::to_owned);
            self.project.add(&name, origin, scope.clone(), content);
        }
    }

    fn file(&mut self, path: &Path, has_variables: bool) -> Result<Content, Problem> {
        let file = files::read(&self.folder.join(path), &self.project.env)?;
        let mut documents = self.parse(&file.content)?;
        if has_variables {
            for document in &mut documents {
                self.project.variables.substitute(document);
            }
        }
        Ok(Content::of(&file, documents))
    }

    /// talhelper's template data is the Go value of the whole configuration, which is not available.
    fn parse(&mut self, text: &str) -> Result<Vec<Node>, Problem> {
        let rendered = template::render(text, &Node::Null, &mut self.project.variables)?;
        Ok(yaml::parse(&rendered)?)
    }
}
