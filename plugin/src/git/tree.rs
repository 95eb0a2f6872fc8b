//! Walks the kustomizations of a source to decide what can be rendered locally.
//!
//! Parts that only add objects, such as Helm charts, KSOPS and remote bases, are left out and
//! recorded as gaps. A part that can modify objects must be available, or nothing is rendered.
//! A plain manifest beside a gap is still edited, and the pull request lists the gaps. Whether Git contains an object is
//! also unknown if the directory is missing or fails to build, a component or patch is remote, an `.argocd-source` file
//! sets more than images, or a variable in the name is unknown.

mod directory;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use ichor_gitops::repository::shown;
use ichor_k8s::json::text;
use serde_json::{Value, json};

use super::files::{
    Index, KUSTOMIZATIONS, Unreadable, check_aliases, child, directory_of, documents, join, read,
};
use super::patch::Patch;
use super::source::{Files, Source};
use super::{Checkout, Object, items};

/// How deeply kustomizations may include each other.
const DEPTH: usize = 64;
/// The limits for one kustomization file.
const YAML_DEPTH: usize = 32;
const YAML_VALUES: usize = 30_000;
const GENERATORS: [&str; 3] = ["helmCharts", "helmChartInflationGenerator", "generators"];
const DATA_GENERATORS: [&str; 2] = ["configMapGenerator", "secretGenerator"];
/// In the order in which Kustomize applies them.
const PATCHES: [&str; 3] = ["patchesStrategicMerge", "patches", "patchesJson6902"];

/// A part of a source that was not rendered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Gap {
    /// Names the part. Pull requests publish this.
    pub part: String,
    /// Can contain local paths, so only the user sees it.
    pub cause: Option<String>,
    /// Whether `part` is a file of the repository that is invalid or too large.
    pub is_invalid: bool,
}

impl Gap {
    pub fn new(part: String) -> Self {
        Self {
            part,
            cause: None,
            is_invalid: false,
        }
    }

    pub fn because(part: &str, cause: impl std::fmt::Display) -> Self {
        Self {
            cause: Some(cause.to_string()),
            ..Self::new(part.to_owned())
        }
    }

    fn unreadable(file: &str, cause: impl Into<Unreadable>) -> Self {
        Self::invalid(file, format_args!("the file {}", cause.into()))
    }

    fn invalid(file: &str, cause: impl std::fmt::Display) -> Self {
        Self {
            is_invalid: true,
            ..Self::because(file, cause)
        }
    }
}

impl std::fmt::Display for Gap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} could not be rendered", self.part)?;
        self.cause
            .iter()
            .try_for_each(|cause| write!(f, " ({cause})"))
    }
}

/// An entry of a kustomization that lists a manifest.
#[derive(Debug)]
pub(super) struct Listing {
    pub kustomization: String,
    pub field: &'static str,
    pub index: usize,
    pub manifest: String,
}

/// What a source consists of. Paths are relative to the repository.
#[derive(Debug, Default)]
pub(super) struct Tree {
    /// The source directory's own kustomization.
    pub root: Option<String>,
    /// The kustomizations that are replaced for the duration of a build.
    pub rewritten: BTreeMap<String, Value>,
    /// The kustomizations that the outermost one includes, directly or through others.
    pub included: BTreeSet<String>,
    pub manifests: BTreeSet<String>,
    pub listings: Vec<Listing>,
    /// In the order in which they are applied.
    pub patches: Vec<Patch>,
    /// The other things that modify objects, as file and content.
    pub transformers: Vec<(String, String)>,
    pub gaps: Vec<Gap>,
}

struct Walk<'w> {
    folder: &'w Path,
    index: &'w Index,
    /// The kinds that must be rendered completely.
    kinds: &'w [&'w str],
    tree: Tree,
}

impl Tree {
    /// Walks `source`. The manifests of an `earlier` walk stay included, so builds are comparable.
    pub fn new(
        checkout: &Checkout,
        index: &Index,
        source: &Source,
        object: &Object,
        earlier: Option<&Self>,
    ) -> Result<Self, Gap> {
        let root = index.kustomization(&source.path);
        let kinds = [object.kind.as_str()];
        let mut walk = Walk::new(checkout.folder(), index, &kinds);
        walk.check_parameters(source)?;
        let (file, mut fields) = match &root {
            Some(file) => (file.clone(), walk.parse(file)?),
            None => (
                child(&source.path, KUSTOMIZATIONS[0]),
                json!({"resources": walk.directory(source, object, earlier)?}),
            ),
        };
        let own_patches = items(&fields["patches"]).len();
        for (key, more) in &source.overlay {
            merge(&mut fields[key], more);
        }
        let mut tree = walk.finish(&file, fields, own_patches)?;
        if root.is_none() {
            tree.listings
                .retain(|listing| listing.kustomization != file);
        }
        Ok(Self { root, ..tree })
    }

    /// Walks the kustomization `file` in `folder`, for all objects of `kinds`.
    pub fn of_kustomization(
        folder: &Path,
        index: &Index,
        file: &str,
        kinds: &[&str],
    ) -> Result<Self, Gap> {
        let walk = Walk::new(folder, index, kinds);
        let fields = walk.parse(file)?;
        walk.finish(file, fields, usize::MAX)
    }

    /// The files of all patches and transformers.
    pub fn modifiers(&self) -> impl Iterator<Item = String> {
        let patches = self.patches.iter().filter_map(|patch| patch.file.clone());
        patches.chain(self.transformers.iter().map(|(file, _)| file.clone()))
    }
}

impl<'w> Walk<'w> {
    fn new(folder: &'w Path, index: &'w Index, kinds: &'w [&'w str]) -> Self {
        Self {
            folder,
            index,
            kinds,
            tree: Tree::default(),
        }
    }

    /// Walks the outermost kustomization, and makes it report the file of each object.
    fn finish(mut self, file: &str, mut fields: Value, own_patches: usize) -> Result<Tree, Gap> {
        merge(&mut fields["buildMetadata"], &json!(["originAnnotations"]));
        self.kustomization(file, &mut fields, own_patches, 0)?;
        self.tree.rewritten.insert(file.to_owned(), fields);
        Ok(self.tree)
    }

    fn read(&self, file: &str) -> Result<String, Gap> {
        let read = read(self.folder, file);
        read.and_then(|content| check_aliases(&content).map(|()| content))
            .map_err(|cause| Gap::unreadable(file, cause))
    }

    fn parse(&self, file: &str) -> Result<Value, Gap> {
        // This parser copies nested anchors and merge keys at every level, even without aliases.
        let options = serde_saphyr::options! {
            budget: serde_saphyr::budget! { max_depth: YAML_DEPTH, max_nodes: YAML_VALUES },
        };
        let fields =
            serde_saphyr::from_multiple_with_options::<Value>(&self.read(file)?, options).ok();
        // Kustomize also reads only the first document.
        let fields = fields.and_then(|all| all.into_iter().next());
        fields.filter(Value::is_object).ok_or_else(|| {
            let limits = format!("{YAML_VALUES} keys and values or {YAML_DEPTH} levels");
            Gap::invalid(file, format!("the file is invalid, or exceeds {limits}"))
        })
    }

    /// Argo CD's parameter files can rename or patch any object. Image updates cannot.
    fn check_parameters(&self, source: &Source) -> Result<(), Gap> {
        if source.files == Files::Generated {
            return Ok(());
        }
        let prefix = child(&source.path, ".argocd-source");
        for file in self
            .index
            .files
            .iter()
            .filter(|file| file.starts_with(&prefix))
        {
            let fields = self.parse(file)?;
            if fields != json!({"kustomize": {"images": fields["kustomize"]["images"]}}) {
                return Err(Gap::new(format!("the parameter overrides in {file}")));
            }
        }
        Ok(())
    }

    /// The file, or the kustomization of the directory, that an entry of `file` refers to.
    fn resolve(&self, file: &str, entry: &str) -> Result<String, Gap> {
        let found = join(directory_of(file), entry).and_then(|path| {
            let listed = self.index.files.get(&path).cloned();
            listed.or_else(|| self.index.kustomization(&path))
        });
        found.ok_or_else(|| {
            let part = format!("{} in {file}", shown(entry));
            Gap::because(
                &part,
                "the path is remote, missing, ignored or a symbolic link",
            )
        })
    }

    fn visit(&mut self, file: &str, depth: usize) -> Result<(), Gap> {
        if depth > DEPTH {
            return Err(Gap::invalid(
                file,
                format_args!("more than {DEPTH} kustomizations are nested"),
            ));
        }
        if self.tree.included.insert(file.to_owned()) {
            let original = self.parse(file)?;
            let mut fields = original.clone();
            self.kustomization(file, &mut fields, usize::MAX, depth)?;
            if fields != original {
                // Kustomize rejects a kustomization without any field.
                merge(&mut fields["resources"], &json!([]));
                self.tree.rewritten.insert(file.to_owned(), fields);
            }
        }
        Ok(())
    }

    /// Entries of `patches` from `own_patches` on come from the Application or Flux Kustomization.
    fn kustomization(
        &mut self,
        file: &str,
        fields: &mut Value,
        own_patches: usize,
        depth: usize,
    ) -> Result<(), Gap> {
        for field in ["resources", "bases"] {
            retain(fields, field, |index, entry| {
                match self.resolve(file, text(entry, "")) {
                    Ok(path) if is_kustomization(&path) => self.visit(&path, depth + 1)?,
                    resolved => match resolved.and_then(|path| self.read(&path).map(|_| path)) {
                        Ok(manifest) => {
                            self.tree.manifests.insert(manifest.clone());
                            let kustomization = file.to_owned();
                            self.tree.listings.push(Listing {
                                kustomization,
                                field,
                                index,
                                manifest,
                            });
                        }
                        Err(gap) => {
                            self.tree.gaps.push(gap);
                            return Ok(false);
                        }
                    },
                }
                Ok(true)
            })?;
        }
        self.generators(file, fields)?;
        for entry in items(&fields["components"]) {
            let component = self.resolve(file, text(entry, ""))?;
            self.visit(&component, depth + 1)?;
        }
        for field in PATCHES {
            retain(fields, field, |index, entry| {
                let mut patch = self.patch(file, field, index, entry)?;
                if field == "patches" && index >= own_patches {
                    patch.file = None;
                }
                // A patch without a target fails if its object is in a part that was left out.
                let is_for_others = patch.target.is_null()
                    && !patch.documents.is_empty()
                    && patch
                        .documents
                        .iter()
                        .all(|document| self.is_other_kind(document));
                self.tree.patches.push(patch);
                Ok(self.tree.gaps.is_empty() || !is_for_others)
            })?;
        }
        self.transformers(file, fields, depth)
    }

    fn is_other_kind(&self, value: &Value) -> bool {
        let kind = text(value, "/kind");
        !matches!(kind, "" | "List") && !self.kinds.contains(&kind)
    }

    fn generators(&mut self, file: &str, fields: &mut Value) -> Result<(), Gap> {
        for field in GENERATORS {
            if !items(&fields[field]).is_empty() {
                fields[field] = json!([]);
                self.tree.gaps.push(Gap::new(format!("{field} in {file}")));
            }
        }
        // These produce only ConfigMaps and Secrets, so leaving one out hides no Ichor object.
        for field in DATA_GENERATORS {
            retain(fields, field, |_, entry| {
                let mut inputs = items(&entry["files"])
                    .iter()
                    .chain(items(&entry["envs"]))
                    .chain(entry.get("env"));
                let is_local = inputs.all(|input| {
                    let path = text(input, "").rsplit('=').next().unwrap_or_default();
                    self.resolve(file, path).is_ok()
                });
                let needs_base = matches!(text(entry, "/behavior"), "merge" | "replace");
                Ok(is_local && (self.tree.gaps.is_empty() || !needs_base))
            })?;
        }
        Ok(())
    }

    fn patch(&self, file: &str, field: &str, index: usize, entry: &Value) -> Result<Patch, Gap> {
        let mut inline = vec![field.to_owned(), index.to_string()];
        let (path, content) = match entry.as_str() {
            Some(content) if is_inline(content) => ("", content),
            Some(path) => (path, ""),
            None => {
                inline.push("patch".to_owned());
                (text(entry, "/path"), text(entry, "/patch"))
            }
        };
        if !path.is_empty() {
            inline.clear();
        }
        let (file, content) = self.load(file, path, content)?;
        Ok(Patch {
            file: Some(file),
            inline,
            documents: documents(&content),
            target: entry["target"].clone(),
        })
    }

    /// The file and content of an entry that has either a `path` or `inline` content.
    fn load(&self, file: &str, path: &str, inline: &str) -> Result<(String, String), Gap> {
        if path.is_empty() {
            check_aliases(inline).map_err(|cause| Gap::unreadable(file, cause))?;
            return Ok((file.to_owned(), inline.to_owned()));
        }
        let file = self.resolve(file, path)?;
        self.read(&file).map(|content| (file, content))
    }

    fn transformers(&mut self, file: &str, fields: &mut Value, depth: usize) -> Result<(), Gap> {
        // Validators are plugins that change nothing.
        retain(fields, "validators", |_, _| Ok(false))?;
        if let Some(annotations) = fields.get("commonAnnotations") {
            self.tree
                .transformers
                .push((file.to_owned(), annotations.to_string()));
        }
        retain(fields, "replacements", |_, entry| {
            let (path, content) = self.load(file, text(entry, "/path"), &entry.to_string())?;
            let values = documents(&content);
            let mut all = values.iter().flat_map(|value| {
                items(value)
                    .iter()
                    .chain(value.is_object().then_some(value))
            });
            let is_for_others = !values.is_empty()
                && all.all(|replacement| {
                    self.is_other_kind(&replacement["source"])
                        && items(&replacement["targets"])
                            .iter()
                            .all(|target| self.is_other_kind(&target["select"]))
                });
            self.tree.transformers.push((path, content));
            Ok(self.tree.gaps.is_empty() || !is_for_others)
        })?;
        let lists = ["configurations", "crds", "transformers"].map(|field| items(&fields[field]));
        for entry in lists
            .into_iter()
            .flatten()
            .chain(fields.pointer("/openapi/path"))
        {
            let entry = text(entry, "");
            let (path, content) =
                self.load(file, if is_inline(entry) { "" } else { entry }, entry)?;
            if path != file && is_kustomization(&path) {
                self.visit(&path, depth + 1)?;
            }
            self.tree.transformers.push((path, content));
        }
        Ok(())
    }
}

pub(super) fn is_kustomization(file: &str) -> bool {
    KUSTOMIZATIONS.contains(&file.rsplit('/').next().unwrap_or_default())
}

/// Whether an entry is YAML rather than a path.
fn is_inline(entry: &str) -> bool {
    entry.contains('\n') || entry.starts_with('{')
}

/// Keeps the entries of a list field for which `keep` returns true.
fn retain(
    fields: &mut Value,
    field: &str,
    mut keep: impl FnMut(usize, &Value) -> Result<bool, Gap>,
) -> Result<(), Gap> {
    if let Some(Value::Array(list)) = fields.get_mut(field) {
        for (index, entry) in std::mem::take(list).into_iter().enumerate() {
            if keep(index, &entry)? {
                list.push(entry);
            }
        }
    }
    Ok(())
}

/// Extends lists and maps, and replaces anything else.
fn merge(field: &mut Value, more: &Value) {
    match (field, more) {
        (Value::Array(list), Value::Array(more)) => list.extend(more.iter().cloned()),
        (Value::Object(map), Value::Object(more)) => map.extend(more.clone()),
        (field, more) => *field = more.clone(),
    }
}
