//! Edits the checkout, and checks each edit against a second build.
//!
//! A Kustomize patch that sets the field is edited if it matches only this object. The aliases of a changed YAML value
//! are written out. The user must edit a map that aliases share, and a field that a replacement, a transformer, a patch
//! for a whole kind, or the Application or Flux Kustomization itself sets. The user must also make a deletion if a patch
//! still names the object, or if the deployed directory would become empty.

mod restore;

use std::collections::BTreeSet;

use ichor_yaml_edit::File;
use serde_json::Value;

use super::build::{Build, Rendered};
use super::files::{below, child, documents};
use super::locate::{Manifest, abridged};
use super::patch::{Reach, Site, owned};
use super::source::{self, Source};
use super::{Cause, Change, Checkout, Earlier, Error, Object, Work, items};

/// How many patches, and how many manifests, are tried for one change. Each costs a build.
pub(super) const TRIES: usize = 8;

/// A change that is staged in the checkout and has been checked.
#[derive(Debug)]
pub struct Prepared {
    /// The directories that may define the object.
    pub(super) sources: Vec<Source>,
    /// The object to change.
    pub object: Object,
    /// The change.
    pub work: Work,
    /// The object in Git before the change, if it existed.
    pub before: Option<Value>,
    /// The change in the format of `git apply`. Empty if Git already contains the change.
    pub patch: String,
    /// What a reviewer needs to know, as plain text.
    pub notes: Vec<String>,
}

struct Editor<'e> {
    checkout: &'e Checkout,
    sources: &'e [Source],
    object: &'e Object,
    files: BTreeSet<String>,
    notes: BTreeSet<String>,
}

impl Checkout {
    /// Makes and stages a change. Fails if anything else would be deployed differently.
    pub async fn prepare(
        &self,
        sources: &[Source],
        object: &Object,
        work: &Work,
    ) -> Result<Prepared, Error> {
        let sources = source::normalized(sources);
        let editor = Editor {
            checkout: self,
            sources: &sources,
            object,
            files: BTreeSet::new(),
            notes: BTreeSet::new(),
        };
        let prepared = Box::pin(editor.run(work)).await;
        if prepared.is_err() {
            self.reset("HEAD").await?;
        }
        prepared
    }
}

impl<'e> Editor<'e> {
    async fn run(mut self, work: &'e Work) -> Result<Prepared, Error> {
        let object = self.object;
        let mut build = self.build(None).await?;
        let before = build.found().map(|(_, value)| value.clone());
        match (self.found(&build).map(drop), work) {
            (_, Work::Restore(all)) => Box::pin(self.restore(all)).await?,
            (Ok(()), Work::Set(changes, _)) => {
                // The fields can be set in different files.
                for change in changes {
                    if !change.is_made(self.found(&build)?.1) {
                        build = self.set(&build, change).await?;
                    }
                }
            }
            (Ok(()), Work::Remove) => self.remove(&build).await?,
            (Err(Error::NotInGit(_)), Work::Remove) => {}
            // The first manifest can create a missing directory.
            (Err(_), Work::Set(_, Some(manifest))) if build.gaps().is_empty() => {
                self.add(&build, manifest).await?;
            }
            (Err(error), _) => return Err(error),
        }
        let gaps: Vec<String> = build.gaps().into_iter().map(|gap| gap.part).collect();
        if !gaps.is_empty() {
            self.notes.insert(format!(
                "These parts of the source were not rendered or checked: {}.",
                abridged(gaps).join("; ")
            ));
        }
        for file in &self.files {
            let is_inside = |source: &Source| below(file, &source.path).is_some();
            if !self.sources.iter().any(is_inside) {
                self.notes.insert(format!("{file} is outside the deployed directory. The change also affects any other deployment that uses this file."));
            }
        }
        let notes = crate::ui::format::escaped(self.notes);
        Ok(Prepared {
            sources: self.sources.to_vec(),
            object: object.clone(),
            work: work.clone(),
            before,
            patch: self.checkout.staged_since("HEAD").await?,
            notes,
        })
    }

    async fn build(&self, earlier: Option<&Build<'e>>) -> Result<Build<'e>, Error> {
        Box::pin(Build::new(
            self.checkout,
            self.sources,
            self.object,
            earlier,
        ))
        .await
    }

    fn found<'b>(&self, build: &'b Build<'e>) -> Result<(&'b Rendered<'e>, &'b Value), Error> {
        build
            .found()
            .ok_or_else(|| self.checkout.not_found(build, self.object))
    }

    /// Writes or deletes a file, and stages it.
    async fn save(&mut self, file: &str, content: Option<&str>) -> Result<(), Error> {
        self.checkout.write(file, content)?;
        self.files.insert(file.to_owned());
        let add = ["--literal-pathspecs", "add", "--all", "--force", "--", file];
        self.checkout.run(&add).await.map(drop)
    }

    /// Sets one field in the patch or manifest that decides it, and returns the new build.
    async fn set(&mut self, before: &Build<'e>, change: &Change) -> Result<Build<'e>, Error> {
        let (rendered, old) = self.found(before)?;
        let mut wanted = old.clone();
        change.make(&mut wanted);
        let has_variable = rendered.variables(old).is_some()
            && [&change.value, change.read(old)]
                .iter()
                .any(|value| value.to_string().contains("${"));
        let sites = self.sites(rendered, old, change)?;
        let mut refusal = None;
        for site in &sites {
            let (file, original) = (&site.file, self.checkout.text(&site.file)?);
            let Some(edited) = site.set(&original, &change.value) else {
                refusal.get_or_insert(Cause::Formatting.at(file));
                continue;
            };
            self.checkout.write(file, Some(&edited))?;
            let after = self.build(Some(before)).await?;
            self.checkout.write(file, Some(&original))?;
            let Some((_, new)) = after.found().filter(|(_, new)| *new != old) else {
                refusal = refusal.or(broken(before, &after).map(|cause| cause.at(file)));
                continue;
            };
            // The edit reached the object, so this file is the one to name in a refusal.
            check_unencrypted(file, &original)?;
            if has_variable {
                return Err(Cause::Variable(change.to_string()).at(file));
            }
            if let Some(cause) = side_effect(before, &after, &[]) {
                return Err(cause.at(file));
            }
            if *new != wanted {
                break;
            }
            match site.reach {
                None | Some(Reach::Name) => {}
                Some(Reach::Selector) if rendered.tree.gaps.is_empty() => {
                    self.notes.insert(format!("The patch in {file} currently selects only this object. The change also affects objects that match its target later."));
                }
                Some(_) => return Err(Cause::BroadPatch(change.to_string()).at(file)),
            }
            self.save(file, Some(&edited)).await?;
            return Ok(after);
        }
        if let Some(refusal) = refusal {
            return Err(refusal);
        }
        let file = match overriding_file(rendered, old, change, &sites) {
            Some(file) => file.to_owned(),
            None => self.checkout.manager_file(rendered.source).await,
        };
        Err(Cause::Overridden(change.to_string()).at(&file))
    }

    /// The patches that set the field, the last one first, and then the object's manifest.
    fn sites(
        &self,
        rendered: &Rendered<'_>,
        object: &Value,
        change: &Change,
    ) -> Result<Vec<Site>, Error> {
        let mut sites = Vec::new();
        for patch in rendered.tree.patches.iter().rev() {
            let Some(file) = &patch.file else { continue };
            for (document, path) in patch.places(object, change) {
                let (file, inline) = (file.clone(), patch.inline.clone());
                sites.push(Site {
                    file,
                    inline,
                    document,
                    path,
                    reach: Some(patch.reach()),
                });
            }
        }
        sites.truncate(TRIES);
        for manifest in self
            .checkout
            .manifests(rendered, object)?
            .into_iter()
            .take(TRIES)
        {
            let path = [manifest.path(), owned(change.path)].concat();
            let Manifest { file, document, .. } = manifest;
            sites.push(Site {
                file,
                inline: Vec::new(),
                document,
                path,
                reach: None,
            });
        }
        Ok(sites)
    }

    async fn remove(&mut self, before: &Build<'e>) -> Result<(), Error> {
        let (rendered, old) = self.found(before)?;
        let mut refusal = None;
        for manifest in self.checkout.manifests(rendered, old)?.iter().take(TRIES) {
            self.delete(before, manifest).await?;
            let after = self.build(Some(before)).await?;
            if after.missing().count() > before.missing().count() {
                return Err(Cause::LastFile.at(&manifest.file));
            }
            // Kustomize fails on a patch that names a missing object.
            let orphan = rendered
                .tree
                .patches
                .iter()
                .find(|patch| patch.target.is_null() && !patch.documents_for(old).is_empty());
            refusal.get_or_insert(
                match (side_effect(before, &after, &[]), after.found(), orphan) {
                    (None, None, _) => return Ok(()),
                    (None, Some((source, copy)), _) => {
                        Cause::StillReferenced.at(&self.checkout.manifests(source, copy)?[0].file)
                    }
                    (Some(Cause::BuildFails(_)), _, Some(patch)) => match &patch.file {
                        Some(file) => Cause::StillReferenced.at(file),
                        None => Cause::StillReferenced
                            .at(&self.checkout.manager_file(rendered.source).await),
                    },
                    (Some(cause), ..) => cause.at(&manifest.file),
                },
            );
            self.checkout.reset("HEAD").await?;
            self.files.clear();
        }
        Err(refusal.unwrap_or_else(|| Cause::NoManifest.at(&rendered.source.directory())))
    }

    /// Deletes a manifest. A file that becomes empty is deleted with the entries that list it.
    async fn delete(&mut self, build: &Build<'e>, manifest: &Manifest) -> Result<(), Error> {
        let Manifest {
            file,
            document,
            item,
        } = manifest;
        let content = self.checkout.text(file)?;
        let parsed = File::read(&content).ok_or_else(|| Cause::Formatting.at(file))?;
        let values = parsed.values();
        let item = item.filter(|_| items(&values[*document]["items"]).len() > 1);
        if item.is_some() || values.len() > 1 {
            check_unencrypted(file, &content)?;
            let rest = match item {
                Some(item) => parsed.without_item(*document, &["items"], item),
                None => parsed.without(*document),
            };
            let rest = rest.ok_or_else(|| Cause::Formatting.at(file))?;
            return self.save(file, Some(&rest)).await;
        }
        self.save(file, None).await?;
        for source in &build.sources {
            for listing in &source.tree.listings {
                let own = &listing.kustomization;
                if listing.manifest == *file && !self.files.contains(own) {
                    self.rewrite(own, |file| {
                        file.without_item(0, &[listing.field], listing.index)
                    })
                    .await?;
                }
            }
        }
        Ok(())
    }

    async fn rewrite(
        &mut self,
        file: &str,
        edit: impl FnOnce(File<'_>) -> Option<String>,
    ) -> Result<(), Error> {
        let edited = File::read(&self.checkout.text(file)?).and_then(edit);
        let edited = edited.ok_or_else(|| Cause::Formatting.at(file))?;
        self.save(file, Some(&edited)).await
    }

    /// Adds a file for an object that Git does not contain.
    async fn add(&mut self, before: &Build<'e>, manifest: &Value) -> Result<(), Error> {
        let (checkout, object) = (self.checkout, self.object);
        let rendered = before
            .sources
            .last()
            .ok_or_else(|| checkout.not_found(before, object))?;
        let name = format!("{}-{}.yaml", object.kind.to_lowercase(), object.name);
        let file = child(&rendered.source.path, &name);
        if checkout.folder().join(&file).exists() {
            return Err(Cause::Exists.at(&file));
        }

        self.save(&file, Some(&ichor_yaml_edit::manifest(manifest)))
            .await?;
        if let Some(root) = &rendered.tree.root {
            self.rewrite(root, |file| file.with_item(0, &["resources"], &name))
                .await?;
        }
        let after = self.build(Some(before)).await?;
        let is_intact = after
            .found()
            .is_some_and(|(_, new)| new["spec"] == manifest["spec"]);
        let cause = if is_intact {
            side_effect(before, &after, &[])
        } else {
            broken(before, &after)
                .or_else(|| Some(Cause::Overridden(format!("fields of the new {object}"))))
        };
        cause.map_or(Ok(()), |cause| {
            Err(cause.at(rendered.tree.root.as_ref().unwrap_or(&file)))
        })
    }
}

/// The SOPS checksum covers the whole file, including its unencrypted values.
fn check_unencrypted(file: &str, content: &str) -> Result<(), Error> {
    if documents(content)
        .iter()
        .any(|value| value.get("sops").is_some())
    {
        return Err(Cause::Encrypted.at(file));
    }
    Ok(())
}

/// Reports a part that rendered before an edit and no longer does.
fn broken(before: &Build<'_>, after: &Build<'_>) -> Option<Cause> {
    let known: BTreeSet<String> = before.gaps().into_iter().map(|gap| gap.part).collect();
    let new = after
        .gaps()
        .into_iter()
        .find(|gap| !known.contains(&gap.part))?;
    Some(Cause::BuildFails(new.to_string()))
}

/// Reports any effect of an edit beyond the object itself and the `restored` ones.
fn side_effect(before: &Build<'_>, after: &Build<'_>, restored: &[Earlier]) -> Option<Cause> {
    broken(before, after).or_else(|| {
        let mut others = before.others_changed(after);
        for Earlier { object, .. } in restored {
            others.retain(|other| *other != format!("{} {}", object.kind, object.name));
        }
        (!others.is_empty()).then(|| Cause::OtherObjects(abridged(others)))
    })
}

/// The file that most likely decides a field that no edit could change. `None` stands for the
/// Application or Flux Kustomization.
fn overriding_file<'r>(
    rendered: &'r Rendered<'_>,
    object: &Value,
    change: &Change,
    sites: &'r [Site],
) -> Option<&'r str> {
    let tree = &rendered.tree;
    let key = change.path.last().copied().unwrap_or_default();
    let annotations = rendered.source.overlay.get("commonAnnotations");
    if annotations.is_some_and(|annotations| annotations.get(key).is_some())
        || tree
            .patches
            .iter()
            .any(|patch| patch.file.is_none() && !patch.places(object, change).is_empty())
    {
        return None;
    }
    let mentions = tree
        .transformers
        .iter()
        .rfind(|(_, content)| content.contains(key));
    let patch = sites.iter().find(|site| site.reach.is_some());
    let file = mentions
        .map(|(file, _)| file)
        .or(patch.map(|site| &site.file))
        .or(tree.transformers.last().map(|(file, _)| file))
        .or(tree.root.as_ref())
        .or(sites.first().map(|site| &site.file));
    file.map(String::as_str)
}
