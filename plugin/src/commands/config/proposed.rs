//! Reads the files of `config plan`. No error quotes a value, because a file may contain Secrets.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use ichor_api::{MachineRole, TalosCluster, TalosConfigPatch};
use ichor_machine_config::{DocumentRules, Said, document_rules, dormancy, parse, preview_secret};
use ichor_text::{decode, printable};
use k8s_openapi::api::core::v1::Secret;
use serde_json::{Value, json};

use crate::error::Error;
use crate::io::Io;
use crate::resources::name_of;

const MAX_BYTES: u64 = 16 << 20;

#[derive(Default)]
pub struct Input {
    manifests: Vec<TalosConfigPatch>,
    /// Values by the name and key of their Secret.
    secrets: BTreeMap<(String, String), String>,
    /// Talos patches without a manifest.
    bare: Vec<(PathBuf, String)>,
}

fn invalid(path: &Path, cause: impl Display) -> Error {
    let what = format!("failed to read {}: {cause}", path.display());
    Error::Failed {
        what: printable(&what).into_owned(),
        next: String::new(),
    }
}

impl Input {
    pub fn read(paths: &[PathBuf], io: &mut Io<'_>) -> Result<Self, Error> {
        let mut input = Self::default();
        for path in paths {
            let bytes = if path == Path::new("-") {
                io.read_all(MAX_BYTES)
            } else {
                let mut bytes = Vec::new();
                std::fs::File::open(path)
                    .and_then(|file| file.take(MAX_BYTES).read_to_end(&mut bytes))
                    .map(|_| bytes)
            };
            let bytes = bytes.map_err(|error| invalid(path, error))?;
            if bytes.len() as u64 >= MAX_BYTES {
                return Err(invalid(path, "the file must be smaller than 16 MiB"));
            }
            let text = decode(&bytes)
                .ok_or_else(|| invalid(path, "the file is not UTF-8 or UTF-16 text"))?;
            let documents: Vec<Value> = serde_saphyr::from_multiple(&text).map_err(|error| {
                let line = error.location().map(|at| format!(" at line {}", at.line()));
                invalid(path, format!("invalid YAML{}", line.unwrap_or_default()))
            })?;
            let objects = documents.iter().flat_map(|document| {
                document["items"]
                    .as_array()
                    .map_or(std::slice::from_ref(document), Vec::as_slice)
            });
            let objects: Vec<_> = objects
                .filter(|object| {
                    object["apiVersion"]
                        .as_str()
                        .is_some_and(|version| version != "v1alpha1")
                })
                .collect();
            if objects.is_empty() {
                input.bare.push((path.clone(), text));
            }
            for object in objects {
                input.add(path, object)?;
            }
        }
        if input.manifests.is_empty() && input.bare.is_empty() {
            return Err(Error::Usage(
                "the input contains no TalosConfigPatch".to_owned(),
            ));
        }
        Ok(input)
    }

    /// Ignores other kinds, so that the output of `kustomize build` can be previewed.
    fn add(&mut self, path: &Path, object: &Value) -> Result<(), Error> {
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        if object["kind"] == "TalosConfigPatch" {
            let patch = serde_json::from_value::<TalosConfigPatch>(object.clone())
                .ok()
                .filter(|patch| {
                    let (spec, target) = (&patch.spec, &patch.spec.target);
                    let targets = [
                        target.role.is_some(),
                        target.machines.is_some(),
                        target.selector.is_some(),
                    ];
                    !name.is_empty()
                        && targets.iter().filter(|set| **set).count() == 1
                        && spec.patch.is_empty() == spec.patch_from.is_some()
                });
            let patch = patch.ok_or_else(|| invalid(path, format!(
                "TalosConfigPatch {name:?} is invalid. It needs a name, clusterRef, one kind of target, and either the string patch or patchFrom"
            )))?;
            if self
                .manifests
                .iter()
                .any(|other| other.metadata.name == patch.metadata.name)
            {
                return Err(invalid(
                    path,
                    format!("TalosConfigPatch {name} is defined twice"),
                ));
            }
            self.manifests.push(patch);
        } else if object["kind"] == "Secret"
            && object["sops"].is_null()
            && let Ok(secret) = serde_json::from_value::<Secret>(object.clone())
        {
            let data = secret
                .data
                .into_iter()
                .flatten()
                .filter_map(|(key, bytes)| Some((key, decode(&bytes.0)?)));
            for (key, text) in data.chain(secret.string_data.into_iter().flatten()) {
                self.secrets.insert((name.to_owned(), key), text);
            }
        }
        Ok(())
    }

    fn secret(&self, patch: &TalosConfigPatch) -> Option<&String> {
        let reference = &patch.spec.patch_from.as_ref()?.secret_key_ref;
        self.secrets
            .get(&(reference.name.clone(), reference.key.clone()))
    }

    pub fn has_text(&self, patch: &TalosConfigPatch) -> bool {
        patch.spec.patch_from.is_none() || self.secret(patch).is_some()
    }

    /// The proposed patches. A Talos patch targets every cluster, with the highest priority.
    pub fn patches(
        &self,
        namespace: &str,
        clusters: &[TalosCluster],
        stored: &[Said],
        role: Option<MachineRole>,
    ) -> Result<Vec<Said>, Error> {
        let mut patches = self.manifests.clone();
        let roles = role.map_or(
            vec![MachineRole::ControlPlane, MachineRole::Worker],
            |role| vec![role],
        );
        for (path, text) in &self.bare {
            for cluster in clusters.iter().map(|cluster| name_of(&cluster.metadata)) {
                for role in &roles {
                    let spec = json!({"clusterRef": {"name": cluster}, "target": {"role": role}, "priority": i32::MAX, "patch": text});
                    let spec =
                        serde_json::from_value(spec).map_err(|error| invalid(path, error))?;
                    patches.push(TalosConfigPatch::new(
                        &format!("{} ({cluster}, {})", path.display(), role.as_str()),
                        spec,
                    ));
                }
            }
        }
        if patches.is_empty() {
            return Err(Error::NotFound {
                what: "TalosCluster".to_owned(),
                namespace: namespace.to_owned(),
                hint: None,
            });
        }
        let parsed = patches.into_iter().map(|mut patch| {
            let own = patch.metadata.namespace.get_or_insert_with(|| namespace.to_owned());
            if own != namespace {
                let own = printable(own);
                return Err(Error::Usage(format!("the input has a patch in namespace {own}, not {namespace}. Select it with --namespace")));
            }
            patch.status = None;
            let rules = rules_for(&patch, stored);
            Ok(match self.secret(&patch) {
                Some(text) => Said { entries: preview_secret(text, rules), patch },
                None if patch.spec.patch_from.is_some() => Said::by(patch),
                None => Said { entries: parse(&patch.spec.patch, rules, None), patch },
            })
        });
        parsed.collect()
    }
}

/// Applying the same spec again does not change how the agent reads a patch.
fn rules_for(proposed: &TalosConfigPatch, stored: &[Said]) -> DocumentRules {
    let mut stored = stored.iter().map(|said| &said.patch);
    stored
        .find(|old| old.metadata.name == proposed.metadata.name && old.spec == proposed.spec)
        .filter(|old| dormancy(old).is_none())
        .map_or(DocumentRules::Talos, document_rules)
}
