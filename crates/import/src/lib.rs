//! Converts the patches of `talosctl`, talhelper, topf and Omni, or complete machine
//! configurations, to TalosConfigPatches.
//!
//! [`convert`] reads the input, and [`Conversion::manifests`] returns the result if it passes all
//! checks. [`render()`] turns manifests back into configurations.
//! The crate reads files and runs `sops`, but writes nothing and uses no cluster.

mod audit;
mod credentials;
mod defaults;
mod files;
mod identity;
mod input;
mod inventory;
mod json_patch;
mod manifests;
mod naming;
mod objects;
mod omni;
mod placeholders;
mod problem;
mod project;
mod render;
mod rendered;
mod schematic;
mod talhelper;
mod template;
mod topf;
mod tree;
mod variables;
mod verify;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use ichor_api::MachineRole;
use serde_json::Value;

pub use crate::audit::{BaseAudit, CleanBase, UnnamedDisk, clean_base};
pub use crate::input::split_machine;
pub use crate::inventory::{Gap, Inventory, Machine};
use crate::manifests::Imported;
pub use crate::objects::{InvalidObject, decode, decode_patch, unknown_fields};
use crate::problem::Problem;
use crate::project::Project;
pub use crate::render::{RenderError, Rendered, render};

/// The highest `spec.priority` that the API accepts.
const MAX_PRIORITY: i32 = 1000;

/// Environment variables, for substitution and for `sops`.
pub type Env = BTreeMap<String, String>;

/// Reads standard input. It may stop after the given number of bytes.
pub type Stdin<'a> = dyn FnMut(u64) -> std::io::Result<Vec<u8>> + 'a;

/// The form of the result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// Only patches, each for one role or for named machines.
    Stream,
    /// One patch for each source where possible, and the [`Inventory`].
    Directory,
}

/// What to import.
#[derive(Clone, Copy, Debug)]
pub struct Options<'a> {
    /// The input files, in the order in which they apply. `-` is standard input, and `FILE=MACHINE`
    /// is a plain patch for one TalosMachine.
    pub files: &'a [PathBuf],
    /// Complete machine configurations, to import instead of files: a directory, a file or `-`.
    pub rendered: Option<&'a Path>,
    /// Whether to derive [`Manifests::bases`] from the rendered configurations.
    pub bases: bool,
    /// The name of the TalosCluster. Defaults to the name in the input.
    pub cluster: Option<&'a str>,
    /// The name to use if neither `cluster` nor the input names a cluster.
    pub default_cluster: Option<&'a str>,
    /// The role that plain patch files target.
    pub role: Option<MachineRole>,
    /// The TalosMachines that plain patch files target.
    pub machines: &'a [String],
    /// Hosts, each with the name of its TalosMachine.
    pub rename: &'a [(String, String)],
    /// Files with variables.
    pub env_files: &'a [PathBuf],
    /// The variables whose values are not secret.
    pub public: &'a [String],
    /// A directory of machine configurations that the patches must not change.
    pub against: Option<&'a Path>,
    /// The priority of the first patch.
    pub priority: i32,
    /// The start of every object's name.
    pub prefix: Option<&'a str>,
    /// The names that earlier imports have used.
    pub taken: &'a [String],
    /// Whether to accept a result that omits settings.
    pub partial: bool,
    /// The form of the result.
    pub layout: Layout,
}

/// Why nothing was imported. Messages may contain unprintable characters from the input.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file or directory is unreadable or invalid.
    #[error("{}: {problem}", path.display())]
    Input {
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        problem: Box<Problem>,
    },
    /// The input uses variables that have no value.
    #[error("these variables are unset or empty: {}", .0.join(", "))]
    Unresolved(Vec<String>),
    /// Neither the options nor the input name the cluster.
    #[error("the TalosCluster name is required")]
    NoCluster,
    /// [`Options::rename`] names a host that is not in the input.
    #[error("the input has no host {0}")]
    UnknownHost(String),
    /// Two hosts would become the same TalosMachine.
    #[error("two hosts would both become TalosMachine {0}")]
    SameName(String),
    /// Settings were omitted, and [`Options::partial`] is not set.
    #[error("some settings cannot be converted")]
    Partial,
    /// The result has no patches.
    #[error("the input has no settings that Ichor can manage")]
    Empty,
    /// A priority exceeds the API's limit.
    #[error("the patches need priorities above {MAX_PRIORITY}")]
    Priority,
    /// The patches would change a configuration of [`Options::against`]. Holds one line for each
    /// difference.
    #[error("the patches do not match the machine configurations")]
    Mismatch(Vec<String>),
    /// Like [`Error::Mismatch`], for the configurations of [`Options::rendered`].
    #[error("the patches would change the configurations that they were made from")]
    Inexact(Vec<String>),
}

/// The converted input, before it is checked.
pub struct Conversion<'a> {
    options: Options<'a>,
    project: Project,
    cluster: String,
    patches: Vec<Imported>,
    inventory: Option<Inventory>,
}

/// The result of an import.
pub struct Manifests {
    /// The name of the TalosCluster.
    pub cluster: String,
    /// The Secrets that the patches refer to, in plain text.
    pub secrets: Vec<Value>,
    /// The TalosConfigPatches.
    pub patches: Vec<Value>,
    /// The source of each of `patches`, without a path that is specific to this computer.
    pub sources: Vec<String>,
    /// Set for [`Layout::Directory`].
    pub inventory: Option<Inventory>,
    /// The files, variables, pods and other free text in `patches`, which may hide a credential.
    pub plain_text: BTreeSet<String>,
    /// For each role, a configuration without the settings of the patches. It contains the
    /// cluster's keys.
    pub bases: Vec<(MachineRole, String)>,
    /// How many machine configurations the patches were checked against, if that was requested.
    pub checked: Option<usize>,
}

/// Reads and converts the input.
pub fn convert<'a>(
    options: Options<'a>,
    env: &Env,
    stdin: &mut Stdin<'_>,
) -> Result<Conversion<'a>, Error> {
    let mut project = Project::new(env);
    project.variables.public = options.public.iter().cloned().collect();
    input::read(&mut project, &options, stdin)?;
    let cluster = options
        .cluster
        .map(str::to_owned)
        .or_else(|| project.cluster.as_deref().map(naming::cluster))
        .or(options.default_cluster.map(str::to_owned))
        .ok_or(Error::NoCluster)?;
    let mut machines = naming::machines(&mut project, options.rename);
    for (host, machine) in options.rename {
        if !project.hosts.contains(host) {
            return Err(Error::UnknownHost(host.clone()));
        }
        machines.insert(host.clone(), machine.clone());
    }
    let named = options
        .files
        .iter()
        .filter_map(|file| input::split_machine(file).1);
    let named = named.chain(options.machines.iter().cloned());
    machines.extend(named.map(|name| (name.clone(), name)));
    let inventory = (options.layout == Layout::Directory)
        .then(|| inventory::collect(&mut project, &machines, options.rename));
    let mut names = BTreeSet::new();
    let mut placed = inventory.iter().flat_map(|inventory| &inventory.machines);
    if let Some(second) = placed.find(|machine| !names.insert(&machine.name)) {
        return Err(Error::SameName(second.name.clone()));
    }
    let patches = manifests::build(&mut project, &machines, &options);
    let presumed: Vec<_> = project.variables.presumed_secret.iter().cloned().collect();
    if let Some(first) = presumed.first() {
        project.warnings.insert(format!(
            "the values of these variables are treated as secret, so their settings are not in the manifests for Git: {}. If a value is public, name its variable, as in --public {first}",
            ichor_text::abridged(&presumed, 10)
        ));
    }
    for name in options.public {
        let cause = match project.variables.substituted.get(name) {
            None => "no setting uses that variable",
            Some(true) => "the variable's name or its encrypted file marks the value as secret",
            Some(false) => continue,
        };
        let warning = format!("--public {name} has no effect, because {cause}");
        project.warnings.insert(warning);
    }
    if inventory.is_some() {
        project.unmanaged.remove(manifests::KUBERNETES_IMAGES);
    }
    Ok(Conversion {
        options,
        project,
        cluster,
        patches,
        inventory,
    })
}

impl Conversion<'_> {
    /// Fields that do not belong in a patch, by the advice for them.
    pub fn unmanaged(&self) -> &BTreeMap<&'static str, BTreeSet<String>> {
        &self.project.unmanaged
    }

    /// Settings that could not be converted, each with the reason.
    pub fn omitted(&self) -> &BTreeSet<String> {
        &self.project.omitted
    }

    /// Warnings that do not fail the import.
    pub fn warnings(&self) -> &BTreeSet<String> {
        &self.project.warnings
    }

    /// Checks the patches and returns their manifests.
    pub fn manifests(self) -> Result<Manifests, Error> {
        let Self {
            options,
            project,
            cluster,
            patches,
            inventory,
        } = self;
        if !project.omitted.is_empty() && !options.partial {
            return Err(Error::Partial);
        }
        if patches.is_empty() && (inventory.is_none() || project.main.is_none()) {
            return Err(Error::Empty);
        }
        if patches.iter().any(|patch| patch.priority > MAX_PRIORITY) {
            return Err(Error::Priority);
        }
        let reference = options.rendered.or(options.against);
        let changes = reference.map(|_| verify::changes(&project, &patches));
        if let Some(changes) = changes.filter(|changes| !changes.is_empty()) {
            return Err(match options.rendered {
                Some(_) => Error::Inexact(changes),
                None => Error::Mismatch(changes),
            });
        }
        let source = |patch: &Imported| {
            let is_secret = project.variables.is_secret(&patch.origin);
            let origin = if is_secret {
                &patch.name
            } else {
                &patch.origin
            };
            naming::source(origin, project.main.as_deref())
        };
        Ok(Manifests {
            secrets: patches.iter().filter_map(Imported::secret).collect(),
            patches: patches
                .iter()
                .map(|patch| patch.manifest(&cluster))
                .collect(),
            sources: patches.iter().map(source).collect(),
            inventory,
            checked: reference.map(|_| project.configurations.len()),
            bases: project.bases,
            plain_text: project.plain_text,
            cluster,
        })
    }
}
