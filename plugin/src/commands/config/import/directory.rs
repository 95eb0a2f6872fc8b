//! Lays out the result of `config import --output-dir` as a Kustomize directory.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

use ichor_api::cluster::Mode;
use ichor_api::names::CLUSTERS_NAMESPACE;
use ichor_import::{Inventory, Manifests};
use ichor_k8s::json::text;
use ichor_text::shell::Command;
use ichor_text::{count, printable};
use ichor_yaml_edit::File;
use serde_json::{Value, json};

use super::{ImportArgs, list, to_yaml};
use crate::actions::declare::{cluster_spec, machine_spec, namespace, object};
use crate::commands::config::files::failure;
use crate::git::items;
use crate::git::local::documents::{Documents, load};
use crate::ui::error::{Error, ichor};
use crate::ui::io::Io;
use crate::ui::output;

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
    /// The kustomization of an earlier import.
    existing: Option<Documents>,
    /// The names of the objects that the kustomization lists.
    pub taken: Vec<String>,
    /// The first line of each listed file, which names the source of imported patches.
    comments: Vec<String>,
}

const KUSTOMIZATION: &str = "kustomization.yaml";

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
        let namespace = namespace.unwrap_or(CLUSTERS_NAMESPACE);
        let (file, mut taken, mut comments) = (path.join(KUSTOMIZATION), Vec::new(), Vec::new());
        let existing = file.exists().then(|| load(&file)).transpose()?;
        if existing
            .as_ref()
            .is_some_and(|found| found.objects.is_empty())
        {
            let what = format!("{} already exists, and has no apiVersion", file.display());
            return Err(failure(
                &what,
                "Add apiVersion and kind to the file, or choose another directory.",
            ));
        }
        let fields = existing
            .iter()
            .flat_map(|kustomization| &kustomization.objects);
        for resource in fields.flat_map(|fields| items(&fields["resources"])) {
            let file = path.join(text(resource, ""));
            if let Some(listed) = file.is_file().then(|| load(&file)).transpose()? {
                let names = listed.objects.iter().map(|o| text(o, "/metadata/name"));
                taken.extend(names.map(str::to_owned));
                comments.extend(listed.text.lines().next().map(str::to_owned));
            }
        }
        Ok(Some(Self {
            path,
            namespace,
            existing,
            taken,
            comments,
        }))
    }

    /// Adds the new `files` to the resources of an existing kustomization.
    pub fn list_in_kustomization(&self, files: &[(PathBuf, String)]) -> Result<(), Error> {
        let Some(existing) = &self.existing else {
            return Ok(());
        };
        let names = files
            .iter()
            .filter_map(|(file, _)| file.file_name()?.to_str());
        let names = names.map(|name| json!(format!("patches/{name}")));
        let edited = existing.objects.first().and_then(|old| {
            let mut new = old.clone();
            new["resources"] = items(&old["resources"])
                .iter()
                .cloned()
                .chain(names)
                .collect();
            File::read(&existing.text)?.rewritten(0, old, &new, ichor_yaml_edit::manifest)
        });
        let file = self.path.join(KUSTOMIZATION);
        let written = edited.ok_or_else(|| "its YAML cannot be edited".to_owned());
        let written =
            written.and_then(|text| std::fs::write(&file, text).map_err(|e| e.to_string()));
        written.map_err(|cause| {
            let what = format!(
                "the patches were written, but {} is unchanged: {cause}",
                file.display()
            );
            failure(&what, "Add the new files in patches/ to its resources.")
        })
    }

    /// The files to create. Gives the Secrets the namespace that Kustomize gives all other objects.
    pub fn files(&self, manifests: &mut Manifests) -> Result<Vec<(PathBuf, String)>, Error> {
        let fields = self
            .existing
            .as_ref()
            .and_then(|found| found.objects.first());
        let given = fields.and_then(|fields| fields["namespace"].as_str());
        for secret in &mut manifests.secrets {
            secret["metadata"]["namespace"] = json!(given.unwrap_or(self.namespace));
        }
        let mut files = Vec::new();
        let inventory = manifests.inventory.take_if(|_| self.existing.is_some());
        if inventory.is_some() && !self.taken.contains(&manifests.cluster) {
            let what = format!(
                "nothing was written: {} already exists, and does not list TalosCluster {}",
                self.path.join(KUSTOMIZATION).display(),
                manifests.cluster
            );
            return Err(failure(
                &what,
                "Choose another directory with --output-dir.",
            ));
        }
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
        let mut seen = BTreeSet::new();
        for source in manifests
            .sources
            .iter()
            .filter(|source| seen.insert(*source))
        {
            let all = manifests.sources.iter().zip(&manifests.patches);
            let patches = all.filter(|(other, _)| *other == source);
            let patches: Vec<_> = patches.map(|(_, patch)| patch.clone()).collect();
            let is_free = |name: &String| {
                files.iter().all(|(other, _)| other != name)
                    && !(self.existing.is_some() && self.path.join(name).exists())
            };
            let mut names = stems(&patches).map(|stem| format!("patches/{stem}.yaml"));
            let name = names.find(is_free).unwrap_or_default();
            let comment = format!("# Imported from {}", printable(source));
            if self.comments.contains(&comment) {
                let what = format!(
                    "nothing was written: {} already has the patches from {source}",
                    self.path.display()
                );
                return Err(failure(
                    &what,
                    "Edit those patches, or remove them before you import the file again.",
                ));
            }
            files.push((name, format!("{comment}\n{}", to_yaml(&patches)?)));
        }
        let resources: Vec<_> = files.iter().map(|(name, _)| name).collect();
        let kustomization = json!({
            "apiVersion": "kustomize.config.k8s.io/v1beta1", "kind": "Kustomization",
            "namespace": self.namespace, "resources": resources,
        });
        if self.existing.is_none() {
            files.push((KUSTOMIZATION.to_owned(), to_yaml(&[kustomization])?));
        }
        let placed = files
            .into_iter()
            .map(|(name, text)| (self.path.join(name), text));
        Ok(placed.collect())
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
        if let Some(inventory) = &manifests.inventory {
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
        let heading = "Check that the machines have the names of their Nodes. Then apply or commit the directory:";
        list(heading, commands.iter().map(ToString::to_string), io);
        let Some(form) = io.output else {
            return Ok(());
        };
        let paths: Vec<_> = files
            .iter()
            .map(|(path, _)| path.to_string_lossy())
            .collect();
        output::document(io, form, &json!({"files": paths, "unknown": gaps}))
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
