//! A Kustomize directory to which `config import --output-dir` adds patches.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use ichor_k8s::json::text;
use ichor_yaml_edit::File;
use itertools::Itertools as _;
use serde_json::{Value, json};

use crate::commands::config::files::failure;
use crate::git::local::documents::{self, Documents, Unreadable, unreadable};
use crate::git::{KUSTOMIZATIONS, items};
use crate::ui::error::Error;

pub struct Existing {
    pub kustomization: PathBuf,
    text: String,
    pub fields: Value,
    /// The objects in and below the directory, each with the first line of its file.
    objects: Vec<(String, Value)>,
}

impl Existing {
    /// Returns `None` if `directory` has no kustomization.
    pub fn read(directory: &Path) -> Result<Option<Self>, Error> {
        let mut names = KUSTOMIZATIONS.iter().map(|name| directory.join(name));
        let Some(kustomization) = names.find(|file| file.exists()) else {
            return Ok(None);
        };
        let read = documents::text(&kustomization).and_then(|text| {
            let all: Vec<Value> = serde_saphyr::from_multiple(&text).map_err(Unreadable::from)?;
            Ok((text, all.into_iter().next().unwrap_or_default()))
        });
        let (text, fields) = read.map_err(|cause| unreadable(&kustomization, cause))?;
        let (mut objects, mut pending) = (Vec::new(), vec![directory.to_owned()]);
        while let Some(path) = pending.pop() {
            let is_hidden =
                |entry: &std::fs::DirEntry| entry.file_name().as_encoded_bytes().starts_with(b".");
            let entries = std::fs::read_dir(&path).map_err(|cause| unreadable(&path, cause))?;
            for entry in entries.flatten().filter(|entry| !is_hidden(entry)) {
                let path = entry.path();
                if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                    pending.push(path);
                } else if path.is_file()
                    && let Ok(file) = documents::text(&path).and_then(Documents::parse)
                {
                    let first = file.text.lines().next().unwrap_or_default();
                    objects.extend(
                        file.objects
                            .into_iter()
                            .map(|object| (first.to_owned(), object)),
                    );
                }
            }
        }
        Ok(Some(Self {
            kustomization,
            text,
            fields,
            objects,
        }))
    }

    /// The text at `pointer` in each object of `kind`.
    fn texts(&self, kind: &str, pointer: &str) -> impl Iterator<Item = &str> {
        let objects = self.objects.iter().filter(move |(_, o)| o["kind"] == kind);
        objects.map(move |(_, object)| text(object, pointer))
    }

    /// The names of the objects of `kind`.
    pub fn names(&self, kind: &str) -> Vec<String> {
        self.texts(kind, "/metadata/name")
            .map(str::to_owned)
            .collect()
    }

    /// The cluster of the directory's patches, if they all have the same cluster.
    pub fn cluster(&self) -> Option<&str> {
        let mut names = self.texts("TalosConfigPatch", "/spec/clusterRef/name");
        names.all_equal_value().ok().filter(|name| !name.is_empty())
    }

    /// The priority that follows those of earlier imports, which are negative.
    pub fn next_priority(&self) -> Option<i32> {
        let priorities = self
            .objects
            .iter()
            .filter_map(|(_, o)| o["spec"]["priority"].as_i64());
        i32::try_from(priorities.filter(|priority| *priority < 0).max()? + 1).ok()
    }

    /// The name of a patch that has the same source, target and settings as `new`. `comment` names
    /// that source, and only patches whose names start with `prefix` count.
    pub fn earlier_import(&self, new: &Value, comment: &str, prefix: &str) -> Option<&str> {
        let settings = |patch: &Value| -> BTreeSet<_> {
            let parsed = ichor_machine_config::read(text(patch, "/spec/patch"));
            parsed
                .iter()
                .flat_map(|(entries, _)| entries.keys().cloned())
                .collect()
        };
        let is_secret = |patch: &Value| patch["spec"]["patchFrom"].is_object();
        let same = self.objects.iter().filter(|(first, old)| {
            let overlaps =
                || (is_secret(old) && is_secret(new)) || !settings(old).is_disjoint(&settings(new));
            // The path of a source depends on the working directory.
            let is_copy = !is_secret(new) && old["spec"]["patch"] == new["spec"]["patch"];
            old["spec"]["target"] == new["spec"]["target"]
                && (is_copy || (first == comment && overlaps()))
        });
        same.map(|(_, old)| text(old, "/metadata/name"))
            .find(|name| name.starts_with(prefix))
    }

    /// The text of the kustomization with further `resources`.
    pub fn listing(&self, resources: &[&String]) -> Result<String, Error> {
        let mut new = self.fields.clone();
        let listed = items(&self.fields["resources"]).iter().cloned();
        let listed: Value = listed
            .chain(resources.iter().map(|name| json!(name)))
            .collect();
        let edited = new
            .as_object_mut()
            .map(|fields| fields.insert("resources".to_owned(), listed));
        let edited = edited.and_then(|_| {
            File::read(&self.text)?.rewritten(0, &self.fields, &new, ichor_yaml_edit::manifest)
        });
        edited.ok_or_else(|| {
            let what = format!(
                "nothing was written: cannot add resources to {}",
                self.kustomization.display()
            );
            failure(&what, "Choose another directory with --output-dir.")
        })
    }
}
