//! The reverse of an import: merges manifests into a complete configuration for each machine.
//!
//! Sysctls and sysfs values go to `machine.sysctls` and `machine.sysfs`, unless the base has their documents.
//! For a Talos version that is newer than the supported ones, the base may have unknown documents and fields.

mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ichor_api::{TalosCluster, TalosConfigPatch, TalosMachine, names::GROUP};
use ichor_machine_config::patch_text::PatchError;
use ichor_machine_config::{
    Consent, Context, ParsedPatch, PlanError, guarded_paths, is_of, merge_all, secrets, title,
    validate, wanted, yaml,
};
use ichor_upgrade::Version;
use serde_json::Value;

use crate::objects::{self, InvalidObject, decode, decode_patch, name_of};
use crate::problem::Problem;
use crate::verify::InMemory;
use crate::{BaseAudit, Env, files, identity};

const KINDS: [&str; 4] = [
    "TalosCluster",
    "TalosConfigPatch",
    "TalosMachine",
    "TalosOperation",
];

/// The result of rendering.
pub struct Rendered {
    /// The configuration of each TalosMachine, by name. They contain the cluster's keys.
    pub configurations: BTreeMap<String, String>,
    /// The TalosConfigPatches that target none of these machines.
    pub unused: BTreeSet<String>,
    /// The TalosMachines and labels that are left out, because only the agent can set them.
    pub node_labels: BTreeSet<(String, String)>,
    /// The TalosMachines whose `spec.nodeName` is not the host name in their configuration.
    pub unnamed: BTreeSet<String>,
    /// The fields that the API does not define, each with its object.
    pub unknown_fields: Vec<String>,
    /// Each machine with its base, and the name of that file if only this machine uses it.
    bases: Vec<(TalosMachine, String, Option<String>)>,
    patches: Vec<ParsedPatch>,
}

impl Rendered {
    /// Finds what the bases contribute although no patch asks for it.
    pub fn audit(&self) -> Result<BaseAudit> {
        let mut audit = BaseAudit::default();
        for (machine, text, own_file) in &self.bases {
            audit.add(machine, text, own_file.clone(), &self.patches)?;
        }
        Ok(audit)
    }
}

/// Why nothing was rendered. No message quotes a value, but names may contain unprintable characters.
#[derive(Debug, thiserror::Error)]
pub enum RenderError {
    /// A manifest does not have the form of its kind.
    #[error(transparent)]
    Invalid(#[from] InvalidObject),
    /// The manifests repeat an object.
    #[error("{0} is defined twice")]
    Duplicate(String),
    /// An object of Ichor's API group has an unknown kind.
    #[error("{0} has a kind that Ichor does not define. Set kind to one of: {kinds}", kinds = KINDS.join(", "))]
    UnknownKind(String),
    /// Patches belong to another cluster or namespace.
    #[error(
        "the {0} of these TalosConfigPatches does not match the TalosCluster: {1}. Correct the field, or remove them from the input"
    )]
    Foreign(&'static str, String),
    /// The manifests have no TalosCluster, or several.
    #[error("the manifests must contain exactly one TalosCluster")]
    Cluster,
    /// No TalosMachine belongs to the cluster.
    #[error("the manifests contain no TalosMachine of the TalosCluster. Add them with -f FILE")]
    NoMachines,
    /// A version field is missing or invalid.
    #[error("the TalosCluster has no valid {0}. Set it to the version that the machines run")]
    Version(&'static str),
    /// The installer of a machine is unknown.
    #[error(
        "the installer for {0} is unknown. Add an entry for the machine to spec.upgrades.installers of the TalosCluster"
    )]
    Installer(String),
    /// The Secret of a patch is missing or encrypted.
    #[error(
        "the Secret of TalosConfigPatch {0} is missing or encrypted. Add it, decrypted, with -f FILE"
    )]
    Secret(String),
    /// A patch is refused.
    #[error("TalosConfigPatch {0}: {1}")]
    Patch(String, PatchError),
    /// A base configuration is unreadable or has another role.
    #[error("{}: {}", .0.display(), .1)]
    Base(PathBuf, Box<Problem>),
    /// The patches cannot be merged into a machine's base.
    #[error("{0}: {1}")]
    Merge(String, PlanError),
    /// A machine cannot receive a setting.
    #[error("{machine}: {setting}: {cause}")]
    Held {
        /// The TalosMachine.
        machine: String,
        /// The entry.
        setting: String,
        /// The explanation.
        cause: String,
    },
    /// An image cannot be written without changing something else.
    #[error("{0}: failed to set the images. Remove YAML aliases from the base configuration")]
    Uneditable(String),
    /// The Talos version does not have a field of the result.
    #[error("{0}: the configuration is invalid for spec.talos.version: {1}")]
    Rejected(String, PatchError),
}

type Result<T> = std::result::Result<T, RenderError>;

/// Renders the configuration of each TalosMachine in `objects`.
///
/// The directory `base` has a file for each key of the join Secret.
pub fn render(objects: &[Value], base: &Path, env: &Env) -> Result<Rendered> {
    check_kinds(objects)?;
    let clusters: Vec<TalosCluster> = of_kind(objects, "TalosCluster", decode)?;
    let [cluster] = clusters.as_slice() else {
        return Err(RenderError::Cluster);
    };
    let version = |text: Option<&String>, field| {
        text.and_then(|text| text.parse::<Version>().ok())
            .ok_or(RenderError::Version(field))
    };
    let talos = version(cluster.spec.talos.version.as_ref(), "spec.talos.version")?;
    let kubernetes = cluster
        .spec
        .kubernetes
        .as_ref()
        .and_then(|spec| spec.version.as_ref());
    let kubernetes = version(kubernetes, "spec.kubernetes.version")?;
    let namespace = cluster.metadata.namespace.as_deref();
    check_patches(objects, "metadata.namespace", namespace)?;
    check_patches(
        objects,
        "spec.clusterRef.name",
        cluster.metadata.name.as_deref(),
    )?;
    let objects = in_namespace(objects, namespace);
    let is_own = |name: &String| cluster.metadata.name.as_ref() == Some(name);
    let patches = of_kind(&objects, "TalosConfigPatch", decode_patch)?
        .into_iter()
        .map(|patch| read_patch(patch, &objects))
        .collect::<Result<Vec<_>>>()?;
    let (mut bases, mut unnamed) = (Vec::new(), BTreeSet::new());
    let mut unused: Vec<&ParsedPatch> = patches.iter().collect();
    let (mut all, mut node_labels) = (BTreeMap::new(), BTreeSet::new());
    for machine in of_kind::<TalosMachine>(&objects, "TalosMachine", decode)? {
        if !is_own(&machine.spec.cluster_ref.name) || machine.spec.rejected {
            continue;
        }
        let name = machine.metadata.name.clone().unwrap_or_default();
        let pin = cluster
            .pinned_version(&machine)
            .and_then(|pin| pin.parse().ok());
        let talos: Version = pin.unwrap_or_else(|| talos.clone());
        // The files do not say which patch release a pinned worker's kubelet has kept.
        let limit = ichor_upgrade::compatibility::kubernetes(talos.minor()).1;
        let kept = format!("{limit}.0").parse().ok();
        let is_behind = cluster.pinned_version(&machine).is_some() && kubernetes.minor() > limit;
        let kubernetes = kept.filter(|_| is_behind).unwrap_or(kubernetes.clone());
        let installer = ichor_upgrade::installer(cluster, &machine, &talos)
            .map_err(|_| RenderError::Installer(name.clone()))?;
        // The record in an exported status describes another configuration than the base.
        let machine = TalosMachine {
            status: None,
            ..machine
        };
        unused.retain(|said| !said.reaches(&machine));
        let [own_files @ .., role_file] = machine.join_secret_keys();
        let own_file = own_files.into_iter().find(|file| base.join(file).exists());
        let path = base.join(own_file.as_ref().unwrap_or(&role_file));
        let text = read_base(path, &machine, env)?;
        bases.push((machine.clone(), text.clone(), own_file));
        let (text, labels) = merge(text, &machine, &patches, Some(&talos))?;
        if let Some(node) = &machine.spec.node_name
            && !has_host_name(&text, node)
        {
            unnamed.insert(name.clone());
        }
        node_labels.extend(labels.into_iter().map(|label| (name.clone(), label)));
        let text = versions::set(text, machine.spec.role, &kubernetes, &installer.image)
            .ok_or_else(|| RenderError::Uneditable(name.clone()))?;
        validate(&text, &talos.to_string())
            .map_err(|error| RenderError::Rejected(name.clone(), error))?;
        all.insert(name, text);
    }
    if all.is_empty() {
        return Err(RenderError::NoMachines);
    }
    Ok(Rendered {
        configurations: all,
        bases,
        unnamed,
        unknown_fields: objects.iter().flat_map(objects::unknown_fields).collect(),
        node_labels,
        unused: unused
            .iter()
            .filter_map(|said| said.patch.metadata.name.clone())
            .collect(),
        patches,
    })
}

fn has_host_name(text: &str, node: &str) -> bool {
    let documents = yaml::parse(text).unwrap_or_default();
    let mut names = documents
        .iter()
        .flat_map(|own| ["machine.network.hostname", "hostname"].map(|path| own.at(path).string()));
    names.any(|name| name == node || name.split('.').next() == Some(node))
}

/// Refuses a misspelled kind, which could be a patch.
fn check_kinds(objects: &[Value]) -> Result<()> {
    for object in objects {
        let api_version = object["apiVersion"].as_str().unwrap_or_default();
        let kind = object["kind"].as_str().unwrap_or_default();
        if api_version.split('/').next() == Some(GROUP) && !KINDS.contains(&kind) {
            return Err(RenderError::UnknownKind(objects::title(object)));
        }
    }
    Ok(())
}

/// Refuses the patches that set `field` to another value than `expected`, if there is one.
fn check_patches(objects: &[Value], field: &'static str, expected: Option<&str>) -> Result<()> {
    let pointer = format!("/{}", field.replace('.', "/"));
    let mut foreign = Vec::new();
    for object in objects {
        let own = object.pointer(&pointer).filter(|own| !own.is_null());
        let differs = own
            .zip(expected)
            .is_some_and(|(own, expected)| own.as_str() != Some(expected));
        if object["kind"] == "TalosConfigPatch" && differs {
            foreign.push(name_of(object));
        }
    }
    if foreign.is_empty() {
        Ok(())
    } else {
        Err(RenderError::Foreign(field, foreign.join(", ")))
    }
}

/// The objects that name `namespace` or none, without that field.
fn in_namespace(objects: &[Value], namespace: Option<&str>) -> Vec<Value> {
    let mut objects = objects.to_vec();
    objects.retain_mut(|object| {
        let metadata = object.get_mut("metadata").and_then(Value::as_object_mut);
        let own = metadata.and_then(|metadata| metadata.remove("namespace"));
        own.zip(namespace)
            .is_none_or(|(own, namespace)| own.is_null() || own == namespace)
    });
    objects
}

fn of_kind<T>(
    objects: &[Value],
    kind: &str,
    decode: fn(&Value) -> std::result::Result<T, InvalidObject>,
) -> Result<Vec<T>> {
    let (mut all, mut names) = (Vec::new(), BTreeSet::new());
    for object in objects.iter().filter(|object| object["kind"] == kind) {
        if !names.insert(name_of(object)) {
            return Err(RenderError::Duplicate(objects::title(object)));
        }
        all.push(decode(object)?);
    }
    Ok(all)
}

pub(crate) fn read_patch(mut patch: TalosConfigPatch, objects: &[Value]) -> Result<ParsedPatch> {
    let name = patch.metadata.name.clone().unwrap_or_default();
    // Guards protect running machines, and a base is not one.
    patch.spec.allow.extend(guarded_paths().map(str::to_owned));
    let said = match &patch.spec.patch_from {
        Some(source) => {
            let reference = &source.secret_key_ref;
            let text = secret(objects, &reference.name, &reference.key)
                .ok_or_else(|| RenderError::Secret(name.clone()))?;
            ParsedPatch {
                entries: secrets(&text, &Consent::of(&patch.spec), &InMemory),
                patch,
            }
        }
        None => ParsedPatch::new(patch),
    };
    match said.entries {
        Ok(_) => Ok(said),
        Err(error) => Err(RenderError::Patch(name, error)),
    }
}

pub(crate) fn secret(objects: &[Value], name: &str, key: &str) -> Option<String> {
    let secret = objects.iter().find(|object| {
        object["kind"] == "Secret" && object["metadata"]["name"] == name && object["sops"].is_null()
    })?;
    match secret["stringData"][key].as_str() {
        Some(text) => Some(text.to_owned()),
        None => ichor_text::decode(&STANDARD.decode(secret["data"][key].as_str()?).ok()?),
    }
}

fn read_base(path: PathBuf, machine: &TalosMachine, env: &Env) -> Result<String> {
    let checked = files::read(&path, env).and_then(|text| {
        if identity::role(&yaml::parse(&text.content)?) == Some(machine.spec.role) {
            Ok(text.content)
        } else {
            Err(Problem::Expected(
                "a complete configuration whose machine.type is the role of the TalosMachine",
            ))
        }
    });
    checked.map_err(|problem| RenderError::Base(path, Box::new(problem)))
}

/// The merged configuration, and the labels that it lacks because a kubelet may not set them.
pub(crate) fn merge(
    base: String,
    machine: &TalosMachine,
    patches: &[ParsedPatch],
    talos: Option<&Version>,
) -> Result<(String, Vec<String>)> {
    let name = machine.metadata.name.as_deref().unwrap_or_default();
    let talos = talos.map(ToString::to_string);
    let context = Context {
        talos_version: talos.as_deref(),
        seal: Some(&InMemory),
        ..Context::new(patches, machine)
    };
    let wanted = wanted(patches, machine);
    let plan = merge_all(&context, &[], &wanted, &base)
        .map_err(|error| RenderError::Merge(name.to_owned(), error))?;
    let labels = wanted.keys().filter(|entry| {
        entry.map == "machine.nodeLabels"
            && !entry.key.is_empty()
            && !plan.entries.iter().any(|own| is_of(own, entry))
    });
    let labels = labels.map(|entry| entry.key.clone()).collect();
    match plan.held.into_iter().next() {
        Some(held) => Err(RenderError::Held {
            machine: name.to_owned(),
            setting: title(&held.map, &held.key),
            cause: held.message,
        }),
        None => Ok((plan.text.unwrap_or(base), labels)),
    }
}
