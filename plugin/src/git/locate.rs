//! Finds the manifest from which an object is rendered.

use std::cmp::Reverse;

use ichor_k8s::json::text;
use ichor_yaml_edit::File;
use itertools::Itertools as _;
use serde_json::Value;

use super::build::{Build, Rendered};
use super::files::documents;
use super::patch::borrowed;
use super::source::{self, Source};
use super::{Cause, Checkout, Error, Object, items};

/// The location of an object in Git.
#[derive(Debug)]
pub struct Place {
    /// The rendered object, before variable substitution.
    pub value: Value,
    /// The file, relative to the repository.
    pub file: String,
    /// The first line of the manifest, from 1.
    pub line: usize,
}

/// A document, or an item of a `List`, that might be the object.
#[derive(Debug)]
pub(super) struct Manifest {
    pub file: String,
    pub document: usize,
    pub item: Option<usize>,
}

impl Manifest {
    /// The path from the document to the object.
    pub fn path(&self) -> Vec<String> {
        self.item
            .map_or_else(Vec::new, |item| vec!["items".to_owned(), item.to_string()])
    }
}

impl Checkout {
    /// Finds the file that an object comes from.
    pub async fn find(&self, sources: &[Source], object: &Object) -> Result<Place, Error> {
        let sources = source::normalized(sources);
        let build = Build::new(self, &sources, object, None).await?;
        let (rendered, value) = build
            .found()
            .ok_or_else(|| self.not_found(&build, object))?;
        let manifest = self.manifests(rendered, value)?.remove(0);
        let content = self.text(&manifest.file)?;
        let line = File::read(&content)
            .and_then(|file| file.line(manifest.document, &borrowed(&manifest.path())));
        Ok(Place {
            value: value.clone(),
            file: manifest.file,
            line: line.unwrap_or(1),
        })
    }

    /// The only place that concludes that Git does not contain an object.
    pub(super) fn not_found(&self, build: &Build<'_>, object: &Object) -> Error {
        let page = self.remote.page();
        let mut gaps: Vec<String> = build.gaps().iter().map(ToString::to_string).collect();
        gaps.extend(
            build
                .missing()
                .map(|source| format!("{} is missing or ignored", source.directory())),
        );
        if build.sources.is_empty() {
            gaps.push(
                "none of the Argo CD or Flux sources uses the configured repository and branch"
                    .to_owned(),
            );
        }
        if !gaps.is_empty() {
            return Error::CannotTell(format!(
                "cannot tell whether {page} contains {object}: {}",
                abridged(gaps).join("; ")
            ));
        }
        let mut directories = build.sources.iter().map(|one| one.source.directory());
        Error::NotInGit(format!(
            "{object} was not found in {} of {page}",
            directories.join(" or ")
        ))
    }

    /// The candidates for a rendered object, the most likely first. Never empty.
    pub(super) fn manifests(
        &self,
        rendered: &Rendered<'_>,
        object: &Value,
    ) -> Result<Vec<Manifest>, Error> {
        let origin = rendered.origin(object);
        let mut found = Vec::new();
        for file in &rendered.tree.manifests {
            if origin.as_ref().is_some_and(|origin| origin != file) {
                continue;
            }
            let values = documents(&self.text(file)?);
            for (document, root) in values.iter().enumerate() {
                let listed = items(&root["items"])
                    .iter()
                    .enumerate()
                    .map(|(item, value)| (Some(item), value));
                for (item, value) in listed.chain([(None, root)]) {
                    // Prefixes and suffixes extend a name. Only a patch can replace it.
                    let name = text(value, "/metadata/name");
                    let fits = text(object, "/metadata/name").contains(name);
                    if value["kind"] == object["kind"] && (fits || origin.is_some()) {
                        let same_namespace =
                            value["metadata"]["namespace"] == object["metadata"]["namespace"];
                        let manifest = Manifest {
                            file: file.clone(),
                            document,
                            item,
                        };
                        found.push(((fits, name.len(), same_namespace), manifest));
                    }
                }
            }
        }
        found.sort_by_key(|(rank, _)| Reverse(*rank));
        let Some(((best, ..), _)) = found.first() else {
            let file = origin.or_else(|| rendered.tree.root.clone());
            return Err(Cause::NoManifest.at(&file.unwrap_or_else(|| rendered.source.directory())));
        };
        let best = *best;
        let likely = found.into_iter().filter(|((fits, ..), _)| *fits == best);
        Ok(likely.map(|(_, manifest)| manifest).collect())
    }

    /// The file of the Application or Flux Kustomization itself, or else a description of it.
    pub(super) async fn manager_file(&self, source: &Source) -> String {
        let (kind, name) = (source.manager.0, source.manager.1.as_str());
        let search = [
            "grep",
            "--no-color",
            "-zlF",
            "--all-match",
            "-e",
            kind,
            "-e",
            name,
        ];
        // git grep fails if nothing matches.
        let files = self.run(&search).await.unwrap_or_default();
        let defines = |file: &&str| {
            let content = self.read(file).unwrap_or_default();
            File::read(&content).is_some_and(|file| {
                (0..file.values().len()).any(|at| {
                    file.text(at, &["kind"]) == Some(kind)
                        && file.text(at, &["metadata", "name"]) == Some(name)
                })
            })
        };
        let only = files.split_terminator('\0').filter(defines).exactly_one();
        only.map_or_else(|_| format!("the manifest of {kind} {name}"), str::to_owned)
    }
}

/// Shortens a list for a message.
pub(super) fn abridged(mut all: Vec<String>) -> Vec<String> {
    const SHOWN: usize = 4;
    if all.len() > SHOWN {
        let more = all.split_off(SHOWN).len();
        all.push(format!("and {more} more"));
    }
    all
}
