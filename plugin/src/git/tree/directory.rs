//! Selects the manifests of a directory that has no kustomization, as Argo CD or Flux does.

use std::collections::BTreeSet;

use super::{Gap, Tree, Walk};
use crate::git::Object;
use crate::git::files::{below, child, read};
use crate::git::pattern::wildcard;
use crate::git::source::{Files, Source};

impl Walk<'_> {
    /// The `resources` of a generated kustomization. Files that cannot affect the object are left
    /// out, which keeps large repositories fast.
    pub(super) fn directory(
        &mut self,
        source: &Source,
        object: &Object,
        earlier: Option<&Tree>,
    ) -> Result<BTreeSet<String>, Gap> {
        let index = self.index;
        let is_flux = source.files == Files::Generated;
        let (recurse, include, exclude) = match &source.files {
            Files::Documents {
                recurse,
                include,
                exclude,
            } => (*recurse, include.as_str(), exclude.as_str()),
            Files::Generated => (true, "", ""),
        };
        let compile = |pattern: &str| {
            let cause = "the include or exclude pattern is invalid";
            wildcard(pattern).map_err(|_| Gap::because(&source.directory(), cause))
        };
        let include = compile(if include.is_empty() { "*" } else { include })?;
        let exclude = compile(exclude)?;
        let is_in_reach = |path: &&str| recurse || !path.contains('/');
        for (path, what) in &index.external {
            if below(path, &source.path).as_ref().is_some_and(is_in_reach)
                || below(&source.path, path).is_some()
            {
                self.tree.gaps.push(Gap::new(format!("the {what} {path}")));
            }
        }
        let mut resources = BTreeSet::new();
        for file in &index.files {
            let Some(path) = below(file, &source.path).filter(is_in_reach) else {
                continue;
            };
            if !include.is_match(path) || exclude.is_match(path) {
                continue;
            }
            // Flux includes a directory with a kustomization as a whole.
            let mut parents = path.match_indices('/').map(|(at, _)| &path[..at]);
            if is_flux
                && let Some(parent) = parents
                    .find(|parent| index.kustomization(&child(&source.path, parent)).is_some())
            {
                resources.insert(format!("./{parent}"));
                continue;
            }
            match (path.rsplit('.').next(), is_flux) {
                (Some("yaml" | "yml"), _) | (Some("json"), false) => {
                    match self.is_relevant(source, object, file) {
                        Ok(false) if earlier.is_none_or(|tree| !tree.manifests.contains(file)) => {}
                        Ok(_) => resources.extend([format!("./{path}")]),
                        Err(gap) => self.tree.gaps.push(gap),
                    }
                }
                (Some("jsonnet"), false) => self
                    .tree
                    .gaps
                    .push(Gap::new(format!("the Jsonnet file {file}"))),
                _ => {}
            }
        }
        Ok(resources)
    }

    fn is_relevant(&self, source: &Source, object: &Object, file: &str) -> Result<bool, Gap> {
        let content = read(self.folder, file).map_err(|cause| Gap::unreadable(file, cause))?;
        if source.files != Files::Generated && content.contains("+argocd:skip-file-rendering") {
            return Ok(false);
        }
        if content.lines().any(|line| line.starts_with("kind: ENC[")) {
            return Err(Gap::because(file, "the whole file is encrypted with SOPS"));
        }
        // A patch fails if its object is missing, and can rename any object.
        if source.overlay.contains_key("patches") || source.overlay.contains_key("components") {
            return Ok(content.contains("kind"));
        }
        let may_be_renamed = source.overlay.contains_key("namePrefix")
            || source.overlay.contains_key("nameSuffix")
            || (source.variables.is_some() && content.contains("${"));
        let has_kind = content.contains(&object.kind) || content.contains("kind: ${");
        Ok(has_kind && (may_be_renamed || content.contains(&object.name)))
    }
}
