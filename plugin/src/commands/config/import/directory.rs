//! Lays out the result of `config import --output-dir` as a Kustomize directory.

use std::path::{Component, Path, PathBuf};

use ichor_api::cluster::Mode;
use ichor_api::names::CLUSTERS_NAMESPACE;
use ichor_import::{Inventory, Manifests};
use ichor_k8s::json::text;
use ichor_text::shell::Command;
use ichor_text::{count, printable};
use serde_json::{Value, json};

use super::existing::Existing;
use super::{ImportArgs, list, to_yaml};
use crate::actions::declare::{cluster_spec, machine_spec, namespace, object};
use crate::commands::config::files::failure;
use crate::plan::grouped;
use crate::ui::error::{Error, ichor};
use crate::ui::io::Io;

/// The comments with which Renovate finds the versions, by the field above each.
const RENOVATE: [(&str, &str); 2] = [
    (
        "talos",
        "datasource=github-releases depName=siderolabs/talos",
    ),
    (
        "kubernetes",
        "datasource=docker depName=ghcr.io/siderolabs/kubelet",
    ),
];

pub struct Directory<'a> {
    path: &'a Path,
    namespace: &'a str,
    /// The start of each new name.
    prefix: &'a str,
    pub existing: Option<Existing>,
}

/// The files that an import creates, and the kustomization that it replaces.
#[derive(Default)]
pub struct Files {
    pub new: Vec<(PathBuf, String)>,
    pub replaced: Option<(PathBuf, String)>,
}

impl<'a> Directory<'a> {
    /// The directory that `args` ask for, unless they would put credentials into it.
    pub fn of(args: &'a ImportArgs, namespace: Option<&'a str>) -> Result<Option<Self>, Error> {
        let Some(path) = &args.output_dir else {
            return Ok(None);
        };
        for (flag, private) in [
            ("--secrets-file", &args.secrets_file),
            ("--base-dir", &args.base_dir),
        ] {
            if private
                .iter()
                .any(|private| resolved(private).starts_with(resolved(path)))
            {
                return Err(Error::usage(format!(
                    "{flag} must be outside --output-dir, so that no credentials are committed"
                )));
            }
        }
        Ok(Some(Self {
            path,
            namespace: namespace.unwrap_or(CLUSTERS_NAMESPACE),
            prefix: args.prefix.as_deref().unwrap_or_default(),
            existing: Existing::read(path)?,
        }))
    }

    /// The files to write. Gives the Secrets the namespace that Kustomize gives all other objects.
    pub fn files(&self, manifests: &mut Manifests) -> Result<Files, Error> {
        let existing = self.existing.as_ref();
        let given = existing.and_then(|existing| existing.fields["namespace"].as_str());
        for secret in &mut manifests.secrets {
            secret["metadata"]["namespace"] = json!(given.unwrap_or(self.namespace));
        }
        if let Some(existing) = existing {
            manifests.inventory = None;
            let clusters = existing.names("TalosCluster");
            if !clusters.contains(&manifests.cluster) {
                let what = format!(
                    "nothing was written: {} already exists, and its directory has no TalosCluster {}",
                    existing.kustomization.display(),
                    manifests.cluster
                );
                let other = clusters
                    .first()
                    .map(|name| format!(", or use --of {}", printable(name)));
                let next = format!(
                    "Choose another directory with --output-dir{}.",
                    other.unwrap_or_default()
                );
                return Err(failure(&what, &next));
            }
        }
        let mut files = Vec::new();
        if let Some(inventory) = &manifests.inventory {
            let access = to_yaml(&namespace(self.namespace).objects)?;
            files.push(("namespace.yaml".to_owned(), access));
            files.push((
                "cluster.yaml".to_owned(),
                cluster(&manifests.cluster, inventory)?,
            ));
            let machines = machines(&manifests.cluster, inventory);
            if !machines.is_empty() {
                files.push(("machines.yaml".to_owned(), to_yaml(&machines)?));
            }
        }
        let all = manifests.patches.iter().cloned();
        for (source, patches) in grouped(manifests.sources.iter().zip(all)) {
            let is_free = |name: &String| {
                files.iter().all(|(other, _)| other != name)
                    && !(self.existing.is_some() && self.path.join(name).exists())
            };
            let mut names = stems(&patches).map(|stem| format!("patches/{stem}.yaml"));
            let name = names.find(is_free).unwrap_or_default();
            let comment = format!("# Imported from {}", printable(source));
            let earlier = |new| existing?.earlier_import(new, &comment, self.prefix);
            if let Some(name) = patches.iter().find_map(earlier) {
                let what = format!(
                    "nothing was written: TalosConfigPatch {name} in {} already has settings from {source}",
                    self.path.display()
                );
                return Err(failure(
                    &what,
                    "Edit that patch. If this is another input, add --prefix NAME.",
                ));
            }
            files.push((name, format!("{comment}\n{}", to_yaml(&patches)?)));
        }
        let resources: Vec<_> = files.iter().map(|(name, _)| name).collect();
        let replaced = if let Some(old) = existing {
            Some((old.kustomization.clone(), old.listing(&resources)?))
        } else {
            let kustomization = json!({
                "apiVersion": "kustomize.config.k8s.io/v1beta1", "kind": "Kustomization",
                "namespace": self.namespace, "resources": resources,
            });
            files.push(("kustomization.yaml".to_owned(), to_yaml(&[kustomization])?));
            None
        };
        let placed = files
            .into_iter()
            .map(|(name, text)| (self.path.join(name), text));
        Ok(Files {
            new: placed.collect(),
            replaced,
        })
    }

    /// Lists what the input does not say, and the next commands.
    pub fn report(
        &self,
        manifests: &Manifests,
        files: &[(PathBuf, String)],
        secrets: Option<&Path>,
        io: &mut Io<'_>,
    ) -> Result<(), Error> {
        let (path, mut gaps) = (self.path.display(), Vec::new());
        let patches = count(manifests.patches.len(), "TalosConfigPatch");
        let mut commands = vec![
            ichor("check", &path),
            Command::new("kubectl apply").flag("-k", &path),
        ];
        commands
            .extend(secrets.map(|file| Command::new("kubectl apply").flag("-f", file.display())));
        let mut heading = "Apply or commit the directory:";
        if let Some(inventory) = &manifests.inventory {
            heading = "Check that the machines have the names of their Nodes. Then apply or commit the directory:";
            gaps.extend(inventory.gaps.iter().map(ToString::to_string));
            gaps.push("where to store etcd backups. Set spec.backup before you upgrade to a new minor version".to_owned());
            list("Not known from the input:", &gaps, io);
            io.note(&printable(&format!(
                "Wrote TalosCluster {} in Observe mode, {} and {patches} to {path}.",
                manifests.cluster,
                count(inventory.machines.len(), "TalosMachine"),
            )));
            commands.extend([
                ichor("init", &manifests.cluster)
                    .words("--observe --apply")
                    .namespace(self.namespace),
                Command::new("kubectl ichor plan upgrade").namespace(self.namespace),
            ]);
        } else {
            io.note(&printable(&format!("Added {patches} to {path}.")));
        }
        list(heading, commands.iter().map(ToString::to_string), io);
        let paths: Vec<_> = files
            .iter()
            .map(|(path, _)| path.to_string_lossy())
            .collect();
        io.document(&json!({"files": paths, "unknown": gaps}))
            .map(drop)
    }
}

/// `path` without symbolic links and `..`, although its end may not exist.
fn resolved(path: &Path) -> PathBuf {
    let mut result = PathBuf::new();
    for part in std::path::absolute(path).unwrap_or_default().components() {
        match part {
            Component::ParentDir => _ = result.pop(),
            part => result.push(part),
        }
        result = result.canonicalize().unwrap_or(result);
    }
    result
}

fn cluster(name: &str, inventory: &Inventory) -> Result<String, Error> {
    // The count can be raised, but never lowered to 1.
    let mut spec = cluster_spec(name, inventory.control_planes.max(1), Mode::Observe);
    let versions = [&inventory.talos, &inventory.kubernetes];
    for ((field, _), version) in RENOVATE.into_iter().zip(versions) {
        if let Some(version) = version {
            spec[field]["version"] = json!(version);
        }
    }
    if !inventory.pins.is_empty() {
        spec["talos"]["pins"] = json!(inventory.pins);
    }
    if !inventory.installers.is_empty() {
        spec["upgrades"]["installers"] = json!(inventory.installers);
    }
    let (mut lines, mut section) = (Vec::new(), None);
    for line in to_yaml(&[object("TalosCluster", name, &spec)])?.lines() {
        let starts = |(field, _): &(&str, &str)| line == format!("  {field}:");
        section = RENOVATE.into_iter().find(starts).or(section);
        if let Some((_, source)) = section.filter(|_| line.starts_with("    version: ")) {
            lines.push(format!("    # renovate: {source}"));
        } else if line.starts_with("  mode: ") {
            lines.push(
                "  # Observe changes no machine. Manage requires a talosconfig with os:admin."
                    .to_owned(),
            );
        }
        lines.push(line.to_owned());
    }
    Ok(lines.join("\n") + "\n")
}

fn machines(cluster: &str, inventory: &Inventory) -> Vec<Value> {
    let all = inventory.machines.iter().map(|machine| {
        let spec = machine_spec(cluster, machine.role, &machine.address);
        let mut manifest = object("TalosMachine", &machine.name, &spec);
        if !machine.labels.is_empty() {
            manifest["metadata"]["labels"] = json!(machine.labels);
        }
        manifest
    });
    all.collect()
}

/// The names for the file of `patches`, best first: the words with which all of their names start.
fn stems(patches: &[Value]) -> impl Iterator<Item = String> {
    let names = patches.iter().map(|patch| text(patch, "/metadata/name"));
    let names: Vec<Vec<_>> = names.map(|name| name.split('-').collect()).collect();
    let first = names.first().cloned().unwrap_or_default();
    let is_common = |length: &usize| names.iter().all(|name| name.starts_with(&first[..*length]));
    let length = (1..=first.len())
        .rev()
        .find(is_common)
        .unwrap_or(first.len());
    let stem = first[..length].join("-");
    (1..).map(move |number: usize| match number {
        1 => stem.clone(),
        _ => format!("{stem}-{number}"),
    })
}
