//! Finds the commit that last changed a TalosConfigPatch or its Secret, and the text before that commit.

use std::collections::BTreeSet;
use std::path::Path;

use ichor_k8s::json::text;
use ichor_text::printable;
use ichor_yaml_edit::File;
use k8s_openapi::jiff::Timestamp;
use serde::Serialize;
use serde_json::{Value, json};

use super::build::{Build, Rendered};
use super::files::child;
use super::source::{self, Source};
use super::tree::is_kustomization;
use super::{Checkout, Error, Object};

/// How many first-parent commits are searched.
const DEPTH: usize = 200;
/// Longer pathspecs would exceed the command line of Windows.
const PATHSPEC_BYTES: usize = 24_000;
/// How many reversals in a row are followed.
const REVERSALS: usize = 8;
/// Starts the message of `git revert`.
const REVERT: &str = "Revert \"";
/// Ends the title of a pull request that takes a change back.
pub const UNDO: &str = " (undo)";

/// A commit on the deployed branch.
#[derive(Clone, Debug, Serialize, derive_more::Display)]
#[display("{id:.8} ({})", printable(subject))]
pub struct Commit {
    /// The full hash.
    pub id: String,
    /// The first line of the message.
    pub subject: String,
    /// The committer's time.
    pub time: Timestamp,
}

/// The last change of a patch. Each manifest is rendered, and has no substituted or decrypted value.
#[derive(Debug)]
pub struct Past {
    /// The commit that made the change.
    pub commit: Commit,
    /// The patch before that commit.
    pub before: Option<Value>,
    /// The patch in the synced revision.
    pub after: Option<Value>,
    /// The patch and its Secret before the commit, as far as the commit changed them.
    pub earlier: Vec<Earlier>,
    /// Whether the commit took back the change before it.
    pub is_undo: bool,
    /// Whether Flux substitutes variables in the patch.
    pub has_variables: bool,
}

/// An object in one commit.
#[derive(Clone, Debug, PartialEq)]
pub struct Earlier {
    pub(super) object: Object,
    pub(super) value: Option<Value>,
    pub(super) manifest: Option<Text>,
    /// The other inputs of the object that the commit changed, with their earlier text.
    pub(super) inputs: Vec<(String, String)>,
    /// The files that decide the object, apart from kustomizations. `None` if any file may.
    files: Option<BTreeSet<String>>,
    /// The pathspecs of the kustomizations that the sources use or could use.
    kustomizations: BTreeSet<String>,
}

/// The manifest of an object, as Git stores it.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Text {
    pub file: String,
    pub content: String,
    pub document: usize,
    /// The kustomization, field and entry that list the file.
    pub listing: Option<(String, &'static str, String)>,
}

/// The part of a patch or a Secret that reaches the machines.
pub(super) fn content(object: Option<&Value>) -> Option<Value> {
    object.map(|own| json!([own["spec"], own["data"], own["stringData"]]))
}

/// A patch, and then its Secret if it has one.
#[derive(Clone)]
struct State(Vec<Earlier>);

impl State {
    fn contents(&self) -> Vec<Option<Value>> {
        self.0
            .iter()
            .map(|own| content(own.value.as_ref()))
            .collect()
    }

    fn patch(&self) -> Option<Value> {
        self.0.first()?.value.clone()
    }
}

impl Checkout {
    /// Walks back from the newest of the `synced` commits, or else from the branch's head.
    ///
    /// # Errors
    /// If no change is found, or the branch has another change of the patch that is not synced.
    pub async fn last_change(
        &self,
        sources: &[Source],
        object: &Object,
        synced: &[String],
    ) -> Result<Past, Error> {
        let branch = format!("refs/heads/{}", self.branch);
        let depth = format!("--depth={}", DEPTH + 1);
        self.run(&["fetch", "--quiet", &depth, "origin", &branch])
            .await?;
        let limit = format!("-n{}", DEPTH + 1);
        let args = ["--first-parent", "--format=%H %ct %s", &limit, "FETCH_HEAD"];
        let log = self.log(&args, &[]).await?;
        let commit = |line: &str| {
            let mut parts = line.splitn(3, ' ');
            Some(Commit {
                id: parts.next()?.to_owned(),
                time: Timestamp::from_second(parts.next()?.parse().ok()?).ok()?,
                subject: parts.next().unwrap_or_default().to_owned(),
            })
        };
        let sources = source::normalized(sources);
        let walk = Walk {
            checkout: self,
            sources: &sources,
            object,
            commits: log.lines().filter_map(commit).collect(),
        };
        let past = Box::pin(walk.run(synced)).await;
        let head = walk.commits.first().map_or("HEAD", |head| &head.id);
        self.reset(head).await?;
        past
    }

    async fn log(&self, args: &[&str], paths: &[String]) -> Result<String, Error> {
        let mut all = [&["log", "--no-show-signature"], args, &["--"]].concat();
        all.extend(paths.iter().map(String::as_str));
        self.run(&all).await
    }
}

struct Walk<'w> {
    checkout: &'w Checkout,
    sources: &'w [Source],
    object: &'w Object,
    /// Newest first.
    commits: Vec<Commit>,
}

impl Walk<'_> {
    async fn run(&self, synced: &[String]) -> Result<Past, Error> {
        let (object, page) = (self.object, self.checkout.remote.page());
        let place = format!("branch {} of {page}", self.checkout.branch);
        let start = self
            .commits
            .iter()
            .position(|own| synced.is_empty() || synced.contains(&own.id));
        let start = start.ok_or_else(|| {
            Error::Impossible(format!(
                "the synced revision is not among the last {DEPTH} commits of {place}"
            ))
        })?;
        let after = self.state(start).await?;
        let Some((at, mut before)) = self.difference(start, &after).await? else {
            return Err(Error::NotInGit(format!(
                "none of the last {DEPTH} commits of {place} changed {object}"
            )));
        };
        let head = if start == 0 {
            after.contents()
        } else {
            self.state(0).await?.contents()
        };
        if head != after.contents() && head != before.contents() {
            return Err(Error::Impossible(format!(
                "{place} has a newer change of {object} that is not synced yet"
            )));
        }
        let commit = self.commits[at].clone();
        let is_undo = Box::pin(self.is_undo(at, &before, &after)).await?;
        let manifests = [before.patch(), after.patch()];
        let is_substituted = |own: &Value| {
            source::Variables::apply_to(own) && own["spec"].to_string().contains("${")
        };
        let has_variables = self.sources.iter().any(|own| own.variables.is_some())
            && manifests.iter().flatten().any(is_substituted);
        let is_changed = |old: &Earlier| {
            after.0.iter().all(|new| {
                new.object != old.object
                    || content(new.value.as_ref()) != content(old.value.as_ref())
            })
        };
        before
            .0
            .retain(|old| old.value.is_some() && is_changed(old));
        for old in &mut before.0 {
            old.inputs = self.inputs(old, at).await?;
        }
        let [old, new] = manifests;
        Ok(Past {
            commit,
            before: old,
            after: new,
            earlier: before.0,
            is_undo,
            has_variables,
        })
    }

    fn first_parent(&self, at: usize) -> String {
        let parent = self.commits.get(at + 1).map(|own| own.id.clone());
        // The first commit has no parents.
        parent.unwrap_or_else(|| format!("{}^@", self.commits[at].id))
    }

    /// Whether the commit reverses a change. A commit that reverses an undo is a change again.
    async fn is_undo(&self, mut at: usize, before: &State, after: &State) -> Result<bool, Error> {
        let (mut before, mut after, mut is_undo) = (before.clone(), after.clone(), false);
        for _ in 0..REVERSALS {
            // A merge can also contain the revert of an unrelated commit.
            let paths = pathspecs(if after.patch().is_some() {
                &after
            } else {
                &before
            });
            let (id, parent) = (&self.commits[at].id, self.first_parent(at));
            let args = ["--no-merges", "-n1", "--format=%s", id, "--not", &parent];
            let subject = self.checkout.log(&args, &paths).await?;
            if subject.contains(&format!("{}{UNDO}", self.object)) && !subject.starts_with(REVERT) {
                return Ok(!is_undo);
            }
            // An older commit that cannot be rendered says nothing about this one.
            let older = match self.commits.get(at + 1) {
                Some(_) => self.difference(at + 1, &before).await.ok().flatten(),
                None => None,
            };
            let is_revert = subject.starts_with(REVERT);
            let is_reversed = |(_, older): &(usize, State)| {
                older.patch().is_some() == after.patch().is_some()
                    && (after.patch().is_none() || older.contents() == after.contents())
            };
            // A deletion without that mark is a change, even if the patch was never edited.
            match older.filter(|own| is_reversed(own) && (is_revert || after.patch().is_some())) {
                Some((next, older)) => {
                    (at, after, before, is_undo) = (next, before, older, !is_undo);
                }
                None => return Ok(is_undo != is_revert),
            }
        }
        Ok(is_undo)
    }

    /// The newest commit from `start` on whose parent differs from `state`, and the state of that parent.
    async fn difference(
        &self,
        mut start: usize,
        state: &State,
    ) -> Result<Option<(usize, State)>, Error> {
        let mut paths = pathspecs(state);
        loop {
            let newest = &self.commits[start].id;
            let args = ["--first-parent", "--format=%H", "-n1", newest];
            let id = self.checkout.log(&args, &paths).await?;
            let mut searched = self.commits.iter().take(DEPTH);
            let Some(at) = searched.position(|commit| commit.id == id.trim()) else {
                return Ok(None);
            };
            if at + 1 == self.commits.len() {
                // The first commit of the repository created the patch.
                return Ok(state.patch().map(|_| (at, State(Vec::new()))));
            }
            let parent = self.state(at + 1).await?;
            if parent.contents() != state.contents() {
                return Ok(Some((at, parent)));
            }
            (start, paths) = (at + 1, pathspecs(&parent));
        }
    }

    async fn state(&self, at: usize) -> Result<State, Error> {
        self.checkout.reset(&self.commits[at].id).await?;
        let patch = Box::pin(self.read(self.object.clone(), true)).await?;
        let name = patch
            .value
            .as_ref()
            .map(|own| text(own, "/spec/patchFrom/secretKeyRef/name"));
        let Some(name) = name.filter(|name| !name.is_empty()) else {
            return Ok(State(vec![patch]));
        };
        let secret = Object {
            group: "v1".to_owned(),
            kind: "Secret".to_owned(),
            namespace: self.object.namespace.clone(),
            name: name.to_owned(),
        };
        let secret = Box::pin(self.read(secret, false)).await?;
        Ok(State(vec![patch, secret]))
    }

    /// Unless the object `is_required`, it may come from a part that cannot be rendered.
    async fn read(&self, object: Object, is_required: bool) -> Result<Earlier, Error> {
        let build = Build::new(self.checkout, self.sources, &object, None).await?;
        let mut earlier = Earlier {
            object,
            value: None,
            manifest: None,
            inputs: Vec::new(),
            files: None,
            kustomizations: build.sources.iter().flat_map(kustomizations).collect(),
        };
        let Some((rendered, value)) = build.found() else {
            if is_required && !build.gaps().is_empty() {
                return Err(self.checkout.not_found(&build, &earlier.object));
            }
            let sources = build.sources.iter().filter(|_| is_required);
            earlier.files = Some(sources.flat_map(all_inputs).collect());
            return Ok(earlier);
        };
        earlier.value = Some(value.clone());
        let Ok(manifests) = self.checkout.manifests(rendered, value) else {
            return Ok(earlier);
        };
        let tree = &rendered.tree;
        let files = manifests.iter().map(|manifest| manifest.file.clone());
        earlier.files = Some(files.chain(tree.modifiers()).collect());
        if let Some(manifest) = manifests.first().filter(|own| own.item.is_none()) {
            let listing = tree
                .listings
                .iter()
                .find(|own| own.manifest == manifest.file)
                .and_then(|own| {
                    let content = self.checkout.read(&own.kustomization).ok()?;
                    let index = own.index.to_string();
                    let entry = File::read(&content)?
                        .text(0, &[own.field, &index])?
                        .to_owned();
                    Some((own.kustomization.clone(), own.field, entry))
                });
            let (file, content) = (manifest.file.clone(), self.checkout.text(&manifest.file)?);
            earlier.manifest = Some(Text {
                file,
                content,
                document: manifest.document,
                listing,
            });
        }
        Ok(earlier)
    }

    /// The earlier text of the Kustomize patches or generator inputs that the commit `at` edited.
    async fn inputs(&self, old: &Earlier, at: usize) -> Result<Vec<(String, String)>, Error> {
        let (parent, commit) = (&self.first_parent(at), &self.commits[at].id);
        let changed = self
            .checkout
            .run(&[
                "diff",
                "--name-only",
                "-z",
                "--no-renames",
                "--diff-filter=M",
                parent,
                commit,
            ])
            .await?;
        let is_input = |file: &&str| {
            !is_kustomization(file)
                && old.manifest.iter().all(|own| own.file != *file)
                && old.files.as_ref().is_none_or(|files| files.contains(*file))
        };
        let mut inputs = Vec::new();
        for file in changed
            .split_terminator('\0')
            .filter(is_input)
            .take(super::edit::TRIES)
        {
            let blob = format!("{parent}:{file}");
            let text = self.checkout.run(&["cat-file", "blob", &blob]).await?;
            inputs.push((file.to_owned(), text));
        }
        Ok(inputs)
    }
}

/// The files in `paths` that the directory of the source does not contain.
fn outside(
    rendered: &Rendered<'_>,
    paths: impl Iterator<Item = String>,
) -> impl Iterator<Item = String> {
    let directory = Path::new(&rendered.source.path);
    paths.filter(move |path| !Path::new(path).starts_with(directory))
}

/// The paths that may have contained an object which the source lacks now.
fn all_inputs(rendered: &Rendered<'_>) -> impl Iterator<Item = String> {
    let tree = &rendered.tree;
    let files = tree.manifests.iter().cloned().chain(tree.modifiers());
    outside(rendered, files).chain([format!("./{}", rendered.source.path)])
}

/// Any kustomization of a source can affect an object, for example as the source of a replacement.
fn kustomizations(rendered: &Rendered<'_>) -> impl Iterator<Item = String> {
    let pattern = child(&globset::escape(&rendered.source.path), "**/kustomization*");
    outside(rendered, rendered.tree.included.iter().cloned())
        .map(|file| format!(":(literal){file}"))
        .chain([format!(":(glob,icase){pattern}")])
}

/// Limits the search to the commits that can have changed `state`, because each one costs a build.
fn pathspecs(state: &State) -> Vec<String> {
    let mut paths = BTreeSet::from([":(glob)**/.sourceignore".to_owned()]);
    for earlier in &state.0 {
        let Some(files) = &earlier.files else {
            return Vec::new();
        };
        paths.extend(files.iter().map(|file| format!(":(literal){file}")));
        paths.extend(earlier.kustomizations.iter().cloned());
    }
    if paths.iter().map(String::len).sum::<usize>() > PATHSPEC_BYTES {
        return Vec::new();
    }
    paths.into_iter().collect()
}
