//! Collects the patches of any input format in the order in which machines receive them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::path::{Path, PathBuf};

use ichor_api::MachineRole;
use ichor_machine_config::network::identity::Identity;

use crate::Env;
use crate::inventory::Listed;
use crate::placeholders::{self, Unreplaced};
use crate::problem::Problem;
use crate::tree::{Node, reencode};
use crate::variables::Variables;
use crate::verify::Configuration;
use crate::{files, identity, json_patch};

pub const ROLES: [MachineRole; 2] = [MachineRole::ControlPlane, MachineRole::Worker];

/// The advice for fields that belong in the TalosCluster or the TalosMachines.
pub const VERSIONS: &str =
    "to upgrade, set spec.talos.version and spec.kubernetes.version of the TalosCluster";
pub const IMAGE: &str = "to change the image, set spec.upgrades.installers of the TalosCluster";
pub const ADDRESS: &str = "the address is spec.address of each TalosMachine";

/// The machines that receive a patch.
#[derive(Clone, PartialEq)]
pub enum Scope {
    /// Both roles, with a patch for each.
    All,
    /// Both roles, with one patch.
    Shared,
    Role(MachineRole),
    /// Machines by the names or IDs that the input uses.
    Hosts(MachineRole, Vec<String>),
    /// An Omni machine set of workers, and the members that it lists.
    MachineSet(String, Vec<String>),
}

impl Scope {
    pub fn host(role: MachineRole, host: &str) -> Self {
        Self::Hosts(role, vec![host.to_owned()])
    }

    pub fn has_role(&self, role: MachineRole) -> bool {
        match self {
            Self::All | Self::Shared => true,
            Self::Role(own) | Self::Hosts(own, _) => *own == role,
            Self::MachineSet(..) => role == MachineRole::Worker,
        }
    }

    /// Whether the input's machine `host` is in the scope.
    pub fn includes(&self, role: MachineRole, host: &str) -> bool {
        match self {
            Self::MachineSet(_, members) => members.iter().any(|member| member == host),
            _ => self.overlaps(&Self::host(role, host)),
        }
    }

    /// Whether a machine can be in both scopes.
    pub fn overlaps(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Hosts(_, own), Self::Hosts(_, theirs)) => {
                own.iter().any(|host| theirs.contains(host))
            }
            _ => ROLES
                .into_iter()
                .any(|role| self.has_role(role) && other.has_role(role)),
        }
    }
}

/// The content of a patch.
pub struct Content {
    pub documents: Vec<Node>,
    pub was_encrypted: bool,
}

impl Content {
    /// The `documents` that were parsed from `file`.
    pub fn of(file: &files::Text, documents: Vec<Node>) -> Self {
        Self {
            documents,
            was_encrypted: file.ciphertext.is_some(),
        }
    }
}

impl From<Vec<Node>> for Content {
    fn from(documents: Vec<Node>) -> Self {
        Self {
            documents,
            was_encrypted: false,
        }
    }
}

/// A patch that was found in the input.
pub struct Source {
    /// The basis of the object's name. If it is empty, the name describes the content.
    pub name: String,
    /// The file or field, for messages.
    pub origin: String,
    pub scope: Scope,
    pub content: Content,
    pub unreplaced: Unreplaced,
}

#[derive(Default)]
pub struct Project {
    pub env: Env,
    pub variables: Variables,
    /// How the placeholders of the file that is being read are treated.
    pub unreplaced: Unreplaced,
    /// The machine configurations of `--against`.
    pub configurations: Vec<Configuration>,
    /// The base configuration of each role, if they were requested.
    pub bases: Vec<(MachineRole, String)>,
    pub cluster: Option<String>,
    pub sources: Vec<Source>,
    /// The machines that the input lists.
    pub hosts: BTreeSet<String>,
    /// The versions and the machines in the tool's main file.
    pub listed: Listed,
    /// That file, or the input of `--rendered`.
    pub main: Option<PathBuf>,
    /// The names of the files of `--rendered` that do not name their node.
    pub file_hosts: BTreeSet<String>,
    /// By the path of each plain patch file, a text that tells it from other files with its name.
    pub digests: BTreeMap<String, String>,
    /// The machines to which plain patch files give each address and host name.
    pub identities: BTreeMap<Identity, BTreeSet<String>>,
    /// What could not be imported, with the reason. This makes the import partial.
    pub omitted: BTreeSet<String>,
    /// Whether a firewall rule may be among the omissions.
    pub may_lack_rules: bool,
    /// Fields that do not belong in a patch, by the advice for them.
    pub unmanaged: BTreeMap<&'static str, BTreeSet<String>>,
    /// The free text that stays out of the Secrets, by name.
    pub plain_text: BTreeSet<String>,
    pub warnings: BTreeSet<String>,
}

impl Project {
    pub fn new(env: &Env) -> Self {
        Self {
            env: env.clone(),
            variables: Variables::new(env.clone()),
            ..Self::default()
        }
    }

    pub fn omit(&mut self, origin: impl Display, problem: impl Into<Problem>) {
        self.omitted.insert(format!("{origin}: {}", problem.into()));
    }

    /// Omits something whose content is unknown.
    pub fn omit_whole(&mut self, origin: impl Display, problem: impl Into<Problem>) {
        self.may_lack_rules = true;
        self.omit(origin, problem);
    }

    /// The items of a field that must be a list.
    pub fn list<'n>(&mut self, origin: impl Display, value: &'n Node) -> &'n [Node] {
        if !matches!(value, Node::List(_) | Node::Null) {
            self.omit_whole(origin, Problem::Expected("a list"));
        }
        value.elements()
    }

    /// Reports a field of a tool's own file that does not become a patch.
    pub fn leave(&mut self, field: &str) {
        let advice = match field {
            "talosVersion" | "kubernetesVersion" | "talos.version" | "kubernetes.version" => {
                VERSIONS
            }
            "schematic" | "schematicId" | "imageSchematic" | "talosImageURL" | "imageFactory"
            | "machineSpec" | "factory" | "platform" | "secureboot" | "systemExtensions"
            | "kernelArgs" => IMAGE,
            "endpoint" | "clusterEndpoint" | "secretsPath" | "secretsProvider" => identity::ADVICE,
            "ipAddress" | "ip" => ADDRESS,
            _ if field.starts_with("networkInterfaces.") => {
                "not converted to link documents. To check the result, add --against"
            }
            _ => "not a field that the import converts",
        };
        self.leave_with(field, advice);
    }

    /// Reports a field that does not become a patch, with the advice for it.
    pub fn leave_with(&mut self, field: &str, advice: &'static str) {
        self.unmanaged
            .entry(advice)
            .or_default()
            .insert(field.to_owned());
    }

    /// Reports the fields of `object` other than `used`.
    pub fn leave_others(&mut self, object: &Node, used: &[&str]) {
        for (field, _) in object.members() {
            if !used.contains(&field.as_str()) {
                self.leave(field);
            }
        }
    }

    /// Reads a patch file that has no variables or templates.
    pub fn read(&self, path: &Path) -> Result<Content, Problem> {
        let text = files::read(path, &self.env)?;
        Ok(Content::of(&text, placeholders::parse(&text.content)?))
    }

    /// Adds the next patch, or records why it could not be read.
    pub fn add(
        &mut self,
        name: &str,
        origin: impl Display,
        scope: Scope,
        content: Result<Content, Problem>,
    ) {
        let mut content = match content {
            Ok(content) => content,
            Err(problem) => return self.omit_whole(origin, problem),
        };
        if let [Node::List(operations)] = content.documents.as_mut_slice() {
            let mut patch = Node::Null;
            for operation in operations {
                reencode(operation);
                let earlier = self
                    .sources
                    .iter()
                    .filter(|source| source.scope.overlaps(&scope));
                let earlier: Vec<_> = earlier
                    .flat_map(|source| &source.content.documents)
                    .collect();
                if let Err(problem) = json_patch::convert(operation, &mut patch, &earlier) {
                    self.omit(
                        format!("{origin} {}", operation.at("path").string()).trim_end(),
                        problem,
                    );
                }
            }
            content.documents = vec![patch];
        }
        identity::remove(self, &mut content.documents, &scope);
        content.documents.retain(|document| !document.is_blank());
        if !content.documents.is_empty() {
            self.sources.push(Source {
                name: name.to_owned(),
                origin: origin.to_string(),
                scope,
                content,
                unreplaced: self.unreplaced,
            });
        }
    }
}
