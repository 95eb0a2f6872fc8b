//! Reads manifests from the user's files and directories, or from an earlier commit of them. It
//! changes no file, and uses no network.

pub mod documents;
mod kustomization;
mod revision;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use itertools::Itertools as _;
use serde_json::Value;

use self::documents::{Documents, unreadable};
pub use self::revision::Revision;
use super::files::{KUSTOMIZATIONS, below, child, directory_of};
use crate::ui::error::Error;
use crate::ui::io::{Env, Io};

/// The name of standard input in messages.
const STDIN: &str = "standard input";

/// A Kubernetes object in the input.
#[derive(Debug)]
pub struct Manifest {
    pub object: Value,
    /// The file, as the user would name it. Absent for an object that Kustomize generates.
    pub file: Option<String>,
    /// Whether a kustomization includes the object.
    pub is_built: bool,
    /// That kustomization, or else the argument through which the object was found.
    pub source: String,
    /// The files of that kustomization that define no object, and so may patch this one.
    pub patches: Arc<[String]>,
}

/// The manifests at some paths.
#[derive(Debug, Default)]
pub struct Manifests {
    pub all: Vec<Manifest>,
    /// The parts that were not read or rendered, such as a remote base.
    pub gaps: Vec<String>,
    /// The files with Ichor's objects that the kustomization of their directory leaves out.
    unlisted: BTreeSet<String>,
    /// The files that any kustomization uses.
    listed: BTreeSet<String>,
    /// The text of each file, by the name in its manifests.
    pub texts: BTreeMap<String, String>,
    /// The files that were read directly, and the kustomizations that were built.
    seen: BTreeSet<PathBuf>,
}

/// A path that the user has typed.
#[derive(Clone, Debug)]
pub struct Place {
    typed: PathBuf,
    /// The top of the Git work tree, or else of the file system.
    root: PathBuf,
    /// The path below `root`.
    relative: String,
}

impl Place {
    /// Locates `typed`, which need not exist.
    pub fn new(typed: &Path) -> Result<Self, Error> {
        let absolute = std::path::absolute(typed).map_err(|error| unreadable(typed, error))?;
        let resolved = absolute.ancestors().find_map(|ancestor| {
            let rest = absolute.strip_prefix(ancestor).ok()?;
            Some(ancestor.canonicalize().ok()?.join(rest))
        });
        let resolved = resolved.unwrap_or(absolute);
        let root = resolved.ancestors().find(|own| own.join(".git").exists());
        let root = root.or(resolved.ancestors().last()).unwrap_or(&resolved);
        let parts = resolved.iter().skip(root.components().count());
        Ok(Self {
            typed: typed.to_owned(),
            root: root.to_owned(),
            relative: parts.map(std::ffi::OsStr::to_string_lossy).join("/"),
        })
    }

    pub fn exists(&self) -> bool {
        self.path(&self.relative).exists()
    }

    fn path(&self, file: &str) -> PathBuf {
        // Without components of its own, an empty `file` adds no trailing slash.
        self.root
            .components()
            .chain(Path::new(file).components())
            .collect()
    }

    /// `file`, which is relative to `root`, as the user would name it.
    fn shown(&self, file: &str) -> String {
        let (mut typed, mut directory) = (self.typed.clone(), self.relative.as_str());
        let rest = loop {
            if let Some(rest) = below(file, directory) {
                break rest;
            }
            directory = directory_of(directory);
            match typed.components().next_back() {
                Some(Component::Normal(_)) => _ = typed.pop(),
                _ => typed.push(".."),
            }
        };
        let parts = typed.components().chain(Path::new(rest).components());
        let path: PathBuf = parts.filter(|part| *part != Component::CurDir).collect();
        path.display().to_string()
    }

    fn unreadable(&self, file: &str, cause: impl std::fmt::Display) -> Error {
        unreadable(Path::new(&self.shown(file)), cause)
    }

    fn text(&self, file: &str) -> Result<String, Error> {
        documents::text(&self.path(file)).map_err(|cause| self.unreadable(file, cause))
    }

    fn kustomization(&self, directory: &str) -> Option<String> {
        let mut all = KUSTOMIZATIONS.iter().map(|name| child(directory, name));
        all.find(|file| self.path(file).is_file())
    }
}

/// Whether a file that the user has not named is worth parsing. Others may not even be YAML.
fn is_relevant(text: &str) -> bool {
    text.contains("kind: Secret") || mentions_ichor(text)
}

fn mentions_ichor(text: &str) -> bool {
    text.contains("ichor.")
        || text.contains("maesh")
        || ichor_manifests::KINDS
            .iter()
            .any(|kind| text.contains(kind))
}

impl Manifests {
    /// The files with Ichor's objects that no kustomization and no argument names.
    pub fn left_out(&self) -> impl Iterator<Item = &String> {
        let unlisted = self.unlisted.difference(&self.listed);
        unlisted.filter(|file| !self.texts.contains_key(*file))
    }

    pub fn read_input(&mut self, io: &mut Io<'_>) -> Result<(), Error> {
        let documents = documents::read(Path::new("-"), io)?;
        self.add(STDIN, STDIN.to_owned(), documents);
        Ok(())
    }

    /// Reads a file, builds a kustomization, or reads a directory with its subdirectories as Flux does.
    pub async fn read(&mut self, place: &Place, env: &Env) -> Result<(), Error> {
        let mut pending = vec![place.relative.clone()];
        while let Some(file) = pending.pop() {
            let (path, is_named) = (place.path(&file), file == place.relative);
            let own = Some(file.clone()).filter(|file| super::tree::is_kustomization(file));
            if !is_named && path.is_symlink() {
                self.gaps
                    .push(format!("the symbolic link {}", place.shown(&file)));
            } else if let Some(kustomization) = own.or_else(|| place.kustomization(&file)) {
                if self.seen.insert(place.path(&kustomization)) {
                    Box::pin(kustomization::build(self, place, &kustomization, env)).await?;
                }
            } else if path.is_dir() {
                pending.extend(entries(place, &file)?.into_iter().rev());
            } else if self.seen.insert(path) {
                self.read_file(place, &file, is_named)?;
            }
        }
        Ok(())
    }

    fn read_file(&mut self, place: &Place, file: &str, is_named: bool) -> Result<(), Error> {
        let (text, shown) = (place.text(file)?, place.shown(file));
        if text.lines().any(|line| line.starts_with("kind: ENC[")) {
            self.gaps
                .push(format!("{shown}, which is encrypted with SOPS"));
        }
        let is_required = is_named || mentions_ichor(&text);
        match (is_named || is_relevant(&text)).then(|| Documents::parse(text)) {
            Some(Ok(documents)) => self.add(&place.shown(&place.relative), shown, documents),
            Some(Err(cause)) if is_required => return Err(place.unreadable(file, cause)),
            _ => {}
        }
        Ok(())
    }

    fn add(&mut self, source: &str, file: String, documents: Documents) {
        let objects = documents.objects.into_iter();
        self.all.extend(objects.map(|object| Manifest {
            object,
            file: Some(file.clone()),
            is_built: false,
            source: source.to_owned(),
            patches: Arc::default(),
        }));
        self.texts.insert(file, documents.text);
    }
}

/// The subdirectories and manifests of `directory`, in order. Hidden ones are left out.
fn entries(place: &Place, directory: &str) -> Result<BTreeSet<String>, Error> {
    let failed = |error| place.unreadable(directory, error);
    let mut found = BTreeSet::new();
    for entry in std::fs::read_dir(place.path(directory)).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = entry.path();
        let is_manifest =
            matches!(name.rsplit('.').next(), Some("yaml" | "yml" | "json")) && path.is_file();
        if !name.starts_with('.') && (is_manifest || path.is_dir()) {
            found.insert(child(directory, &name));
        }
    }
    Ok(found)
}

fn failed(error: &super::Error) -> Error {
    Error::failed(error.to_string()).note(error.next())
}
