//! Lays out the result of `config import --output-dir` as a Kustomize directory.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

use ichor_api::cluster::Mode;
use ichor_api::names::CLUSTERS_NAMESPACE;
use ichor_import::{Inventory, Manifests};
use ichor_k8s::json::text;
use ichor_text::shell::Command;
use ichor_text::{count, printable};
use serde_json::{Value, json};

use super::{ImportArgs, list, to_yaml};
use crate::actions::declare::{cluster_spec, machine_spec, namespace, object};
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
        let namespace = namespace.unwrap_or(CLUSTERS_NAMESPACE);
        Ok(Some(Self { path, namespace }))
    }

    /// The files to create. Gives the Secrets the namespace that Kustomize gives all other objects.
    pub fn files(&self, manifests: &mut Manifests) -> Result<Vec<(PathBuf, String)>, Error> {
        for secret in &mut manifests.secrets {
            secret["metadata"]["namespace"] = json!(self.namespace);
        }
        let access = to_yaml(&namespace(self.namespace).objects)?;
        let mut files = vec![("namespace.yaml".to_owned(), access)];
        if let Some(inventory) = &manifests.inventory {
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
            let is_free = |name: &String| files.iter().all(|(other, _)| other != name);
            let mut names = stems(&patches).map(|stem| format!("patches/{stem}.yaml"));
            let name = names.find(is_free).unwrap_or_default();
            let comment = format!("# Imported from {}\n", printable(source));
            files.push((name, comment + &to_yaml(&patches)?));
        }
        let resources: Vec<_> = files.iter().map(|(name, _)| name).collect();
        let kustomization = json!({
            "apiVersion": "kustomize.config.k8s.io/v1beta1", "kind": "Kustomization",
            "namespace": self.namespace, "resources": resources,
        });
        files.push(("kustomization.yaml".to_owned(), to_yaml(&[kustomization])?));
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
        let inventory = manifests.inventory.iter();
        let gaps = inventory.clone().flat_map(|inventory| &inventory.gaps);
        let mut gaps: Vec<_> = gaps.map(ToString::to_string).collect();
        gaps.push("where to store etcd backups. Set spec.backup before you upgrade to a new minor version".to_owned());
        list("Not known from the input:", &gaps, io);
        let path = self.path.display();
        io.note(&printable(&format!(
            "Wrote TalosCluster {} in Observe mode, {} and {} to {path}.",
            manifests.cluster,
            count(
                inventory
                    .map(|inventory| inventory.machines.len())
                    .sum::<usize>(),
                "TalosMachine"
            ),
            count(manifests.patches.len(), "TalosConfigPatch"),
        )));
        let mut commands = vec![
            ichor("check", &path),
            Command::new("kubectl apply").flag("-k", &path),
        ];
        commands
            .extend(secrets.map(|file| Command::new("kubectl apply").flag("-f", file.display())));
        commands.extend([
            ichor("init", &manifests.cluster)
                .words("--observe --apply")
                .namespace(self.namespace),
            Command::new("kubectl ichor plan upgrade").namespace(self.namespace),
        ]);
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
