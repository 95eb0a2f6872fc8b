//! Renders the sources of an Application or Kustomization with `kubectl kustomize`.

use std::collections::BTreeSet;
use std::path::{Component, Path};

use ichor_k8s::json::text;
use itertools::Itertools as _;
use serde_json::Value;

use super::files::{below, child, join};
use super::pattern::wildcard;
use super::process::{command, ended, said};
use super::source::{Source, Variables};
use super::tree::{Gap, Tree};
use super::{Checkout, Error, Object, title};
use crate::ui::io::Env;

/// The annotation in which Kustomize reports the file of an object.
pub(super) const ORIGIN: &str = "config.kubernetes.io/origin";

/// One rendered source.
#[derive(Debug)]
pub(super) struct Rendered<'s> {
    pub source: &'s Source,
    pub tree: Tree,
    /// Whether the directory is absent or wholly ignored, which makes the sync fail.
    pub is_missing: bool,
    /// The object, before variable substitution.
    object: Option<Value>,
    /// The text of every other document.
    others: BTreeSet<String>,
}

/// All rendered sources, in the order of their Application.
#[derive(Debug)]
pub(super) struct Build<'s> {
    pub sources: Vec<Rendered<'s>>,
}

impl<'s> Build<'s> {
    /// Renders the checkout as it is now. Pass the `earlier` build to compare with it afterward.
    pub async fn new(
        checkout: &Checkout,
        sources: &'s [Source],
        object: &Object,
        earlier: Option<&Self>,
    ) -> Result<Self, Error> {
        let mut all = Vec::new();
        for (number, source) in sources.iter().enumerate() {
            // A TalosCluster can name any path.
            if !Path::new(&source.path)
                .components()
                .all(|part| matches!(part, Component::Normal(_)))
            {
                return Err(Error::Impossible(format!(
                    "the path {:?} is outside the repository",
                    source.path
                )));
            }
            let index = checkout.index(source).await?;
            let is_chart = index.files.contains(&child(&source.path, "Chart.yaml"));
            if is_chart && sources.len() == 1 {
                return Err(Error::Impossible(format!(
                    "{} is a Helm chart, which Ichor cannot edit",
                    source.directory()
                )));
            }
            let tree = if is_chart {
                Err(Gap::new(format!(
                    "the Helm chart in {}",
                    source.directory()
                )))
            } else {
                Tree::new(
                    checkout,
                    &index,
                    source,
                    object,
                    earlier.map(|build| &build.sources[number].tree),
                )
            };
            let tree = tree.unwrap_or_else(|gap| Tree {
                gaps: vec![gap],
                ..Tree::default()
            });
            let mut rendered = Rendered {
                source,
                tree,
                is_missing: !source.path.is_empty()
                    && index
                        .files
                        .iter()
                        .all(|file| below(file, &source.path).is_none()),
                object: None,
                others: BTreeSet::new(),
            };
            if !rendered.is_missing && !rendered.tree.rewritten.is_empty() {
                rendered.render(checkout, object).await?;
            }
            all.push(rendered);
        }
        Ok(Self { sources: all })
    }

    /// The object and its source. In Argo CD, the last source that contains an object wins.
    pub fn found(&self) -> Option<(&Rendered<'s>, &Value)> {
        self.sources
            .iter()
            .rev()
            .find_map(|source| Some((source, source.object.as_ref()?)))
    }

    pub fn missing(&self) -> impl Iterator<Item = &Source> {
        self.sources
            .iter()
            .filter(|own| own.is_missing)
            .map(|own| own.source)
    }

    pub fn gaps(&self) -> Vec<Gap> {
        let foreign: BTreeSet<_> = self
            .sources
            .iter()
            .flat_map(|own| &own.source.unrendered)
            .collect();
        let own = self.sources.iter().flat_map(|own| own.tree.gaps.clone());
        own.chain(foreign.into_iter().cloned().map(Gap::new))
            .collect()
    }

    /// The kinds and names of the other objects that differ in `after`.
    pub fn others_changed(&self, after: &Self) -> Vec<String> {
        let pairs = self.sources.iter().zip(&after.sources);
        let changed = pairs.flat_map(|(old, new)| old.others.symmetric_difference(&new.others));
        let names = changed.map(|document| title(&parse(document).unwrap_or_default()));
        names.sorted().dedup().collect()
    }
}

impl Rendered<'_> {
    async fn render(&mut self, checkout: &Checkout, object: &Object) -> Result<(), Error> {
        // The kustomizations are replaced in place, so that relative paths still work.
        let mut originals = Vec::new();
        for (file, fields) in &self.tree.rewritten {
            originals.push((file, checkout.read(file).ok()));
            checkout.write(file, Some(&fields.to_string()))?;
        }
        let output = kustomize(
            &checkout.git.access.env,
            checkout.folder(),
            &self.source.path,
        )
        .await;
        for (file, original) in originals {
            checkout.write(file, original.as_deref())?;
        }
        let documents = match output? {
            Ok(documents) => documents,
            Err(cause) => {
                let gap = Gap::because(&self.source.directory(), cause);
                self.tree.gaps.insert(0, gap);
                return Ok(());
            }
        };
        for document in documents {
            match self.identify(&document, object) {
                Ok(Some(value)) => self.object = Some(value),
                other => {
                    self.tree.gaps.extend(other.err());
                    self.others.insert(document);
                }
            }
        }
        Ok(())
    }

    /// Returns the document's value if it is `object`, and a gap if it might be.
    fn identify(&self, document: &str, object: &Object) -> Result<Option<Value>, Gap> {
        let kind = document
            .lines()
            .find_map(|line| line.strip_prefix("kind: "))
            .unwrap_or_default();
        if kind.starts_with("ENC[") {
            return Err(Gap::new(format!(
                "a manifest encrypted with SOPS in {}",
                self.source.directory()
            )));
        }
        if !kind.contains(&object.kind) && !kind.contains("${") {
            return Ok(None);
        }
        let unreadable = || Gap::new(format!("a {} in {}", object.kind, self.source.directory()));
        let value = parse(document).ok_or_else(unreadable)?;
        let variables = self.variables(&value);
        let [version, kind, name, mut namespace] = [
            "/apiVersion",
            "/kind",
            "/metadata/name",
            "/metadata/namespace",
        ]
        .map(|pointer| {
            let field = text(&value, pointer);
            variables.map_or_else(|| field.to_owned(), |known| known.expand(field))
        });
        if namespace.is_empty() {
            namespace.clone_from(&self.source.default_namespace);
        }
        let group = version.split('/').next().unwrap_or_default().to_owned();
        let pairs = [
            (&group, &object.group),
            (&kind, &object.kind),
            (&name, &object.name),
            (&namespace, &object.namespace),
        ];
        if pairs.iter().all(|(own, wanted)| own == wanted) {
            return Ok(Some(value));
        }
        let may_match = |(pattern, name): &(&String, &String)| {
            wildcard(pattern).is_ok_and(|glob| glob.is_match(name))
        };
        match variables {
            Some(variables) if pairs.iter().all(may_match) => {
                let file = self
                    .origin(&value)
                    .unwrap_or_else(|| self.source.directory());
                let cause = match variables.unread.as_slice() {
                    [] => "a postBuild variable is undefined or uses an unsupported operator"
                        .to_owned(),
                    unread => format!(
                        "cannot read the postBuild variables in {}",
                        unread.join(", ")
                    ),
                };
                Err(Gap::because(
                    &format!("a name or namespace in {file}"),
                    cause,
                ))
            }
            _ => Ok(None),
        }
    }

    /// The variables that Flux substitutes in a rendered object.
    pub fn variables(&self, object: &Value) -> Option<&Variables> {
        self.source
            .variables
            .as_ref()
            .filter(|_| Variables::apply_to(object))
    }

    /// The manifest that a rendered object comes from, unless a patch replaced its annotations.
    pub fn origin(&self, object: &Value) -> Option<String> {
        origin(object, &self.source.path).filter(|file| self.tree.manifests.contains(file))
    }
}

/// The file that Kustomize has reported for an object, when it built `directory`.
pub(super) fn origin(object: &Value, directory: &str) -> Option<String> {
    let origin = object["metadata"]["annotations"][ORIGIN].as_str()?;
    let origin = ichor_yaml_edit::File::read(origin)?;
    join(directory, origin.text(0, &["path"])?)
}

fn parse(document: &str) -> Option<Value> {
    serde_saphyr::from_str(document).ok()
}

/// Runs Kustomize on untrusted files, without network access by Git or HTTP. Returns the documents,
/// or why the build failed.
///
/// A built-in transformer can still read a local file or send a GET request to the loopback
/// address, for which Go uses no proxy. Rendered output is therefore never published.
pub(super) async fn kustomize(
    env: &Env,
    folder: &Path,
    directory: &str,
) -> Result<Result<Vec<String>, String>, Error> {
    const NOWHERE: &str = "http://127.0.0.1:0";
    let mut build = command("kubectl", env, &folder.join(directory));
    build
        .env("GIT_ALLOW_PROTOCOL", "none")
        .env("HTTPS_PROXY", NOWHERE)
        .env("HTTP_PROXY", NOWHERE)
        .env_remove("NO_PROXY")
        .env_remove("no_proxy")
        .args([
            "kustomize",
            "--load-restrictor",
            "LoadRestrictionsNone",
            ".",
        ]);
    let output = ended(build, "").await?;
    if !output.status.success() {
        let root = format!("{}/", folder.display());
        let message = String::from_utf8_lossy(&output.stderr).replace(&root, "");
        return Ok(Err(format!(
            "kubectl kustomize: {}",
            said(message.as_bytes())
        )));
    }
    // Trailing blank lines are kept: they can belong to a block scalar.
    let text = String::from_utf8_lossy(&output.stdout);
    let documents = text.split_inclusive("\n---\n").map(|document| {
        let separated = document
            .strip_suffix("---\n")
            .filter(|rest| rest.ends_with('\n'));
        separated.unwrap_or(document).to_owned()
    });
    Ok(Ok(documents.collect()))
}
