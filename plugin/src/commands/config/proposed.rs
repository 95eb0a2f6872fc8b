//! Reads the files of `config plan`. No error quotes a value, because a file may contain Secrets.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use ichor_api::{MachineRole, TalosCluster, TalosConfigPatch};
use ichor_machine_config::{Consent, ParsedPatch, preview_secret};
use ichor_text::{decode, printable};
use k8s_openapi::api::core::v1::Secret;
use serde_json::{Value, json};

use crate::client::resources::name_of;
use crate::commands::config::files::{self, unreadable};
use crate::git::local::{Manifests, Place};
use crate::git::title;
use crate::ui::error::Error;
use crate::ui::io::{Env, Io};

#[derive(Default)]
pub struct Input {
    manifests: Vec<TalosConfigPatch>,
    /// Values by the name and key of their Secret.
    secrets: BTreeMap<(String, String), String>,
    /// Talos patches without a manifest.
    bare: Vec<(PathBuf, String)>,
    /// Ichor's other objects, and the parts of a directory that were not read.
    pub not_checked: Vec<String>,
}

impl Input {
    pub async fn read(paths: &[PathBuf], env: &Env, io: &mut Io<'_>) -> Result<Self, Error> {
        let mut input = Self::default();
        let (directories, files): (Vec<_>, Vec<_>) = paths.iter().partition(|path| path.is_dir());
        for path in directories {
            let mut found = Manifests::default();
            found.read(&Place::new(path)?, env).await?;
            for manifest in &found.all {
                input.add(
                    manifest.file.as_ref().map_or(path.as_path(), Path::new),
                    &manifest.object,
                )?;
            }
            input.not_checked.extend(found.gaps);
        }
        for path in files {
            let documents = files::read(path, io)?;
            if documents.objects.is_empty() {
                input.bare.push((path.clone(), documents.text));
            }
            for object in &documents.objects {
                input.add(path, object)?;
            }
        }
        if input.manifests.is_empty() && input.bare.is_empty() {
            let next = "To check Ichor's other objects: kubectl ichor check --help";
            let error = Error::usage("the input contains no TalosConfigPatch");
            if input.not_checked.is_empty() {
                return Err(error);
            }
            return Err(error.note(next));
        }
        Ok(input)
    }

    /// Accepts other kinds, so that the output of `kustomize build` can be previewed.
    fn add(&mut self, path: &Path, object: &Value) -> Result<(), Error> {
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        if object["kind"] == "TalosConfigPatch" {
            let patch =
                ichor_import::decode_patch(object).map_err(|error| unreadable(path, error))?;
            if self
                .manifests
                .iter()
                .any(|other| other.metadata.name == patch.metadata.name)
            {
                return Err(unreadable(
                    path,
                    format!("TalosConfigPatch {name} is defined twice"),
                ));
            }
            self.manifests.push(patch);
        } else if ichor_manifests::is_ichor(object) {
            self.not_checked.push(title(object));
        } else if object["kind"] == "Secret"
            && object["sops"].is_null()
            && let Ok(secret) = ichor_import::decode::<Secret>(object)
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
        role: Option<MachineRole>,
    ) -> Result<Vec<ParsedPatch>, Error> {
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
                        serde_json::from_value(spec).map_err(|error| unreadable(path, error))?;
                    patches.push(TalosConfigPatch::new(
                        &format!("{} ({cluster}, {})", path.display(), role.as_str()),
                        spec,
                    ));
                }
            }
        }
        if patches.is_empty() {
            return Err(Error::not_found("TalosCluster", namespace));
        }
        let parsed = patches.into_iter().map(|mut patch| {
            let own = patch.metadata.namespace.get_or_insert_with(|| namespace.to_owned());
            if own != namespace {
                let own = printable(own);
                return Err(Error::usage(format!("the input has a patch in namespace {own}, not {namespace}. Select it with --namespace")));
            }
            patch.status = None;
            Ok(match self.secret(&patch) {
                Some(text) => ParsedPatch { entries: preview_secret(text, &Consent::of(&patch.spec)), patch },
                None => ParsedPatch::new(patch),
            })
        });
        parsed.collect()
    }
}
