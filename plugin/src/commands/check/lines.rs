//! Finds the file and line of a field. Only the files with findings are parsed for positions.

use std::collections::BTreeMap;

use ichor_yaml_edit::File;

use crate::git::local::{Manifest, Manifests};
use crate::git::steps;

pub struct Lines<'m> {
    texts: &'m BTreeMap<String, String>,
    files: BTreeMap<&'m str, Option<File<'m>>>,
}

impl<'m> Lines<'m> {
    pub fn new(manifests: &'m Manifests) -> Self {
        Self {
            texts: &manifests.texts,
            files: BTreeMap::new(),
        }
    }

    /// The place of the JSON pointer `field`: in the only Kustomize patch that sets it, or else in
    /// the object's file, at the nearest parent that this file has.
    pub fn find(&mut self, manifest: &Manifest, field: &str) -> (Option<String>, Option<usize>) {
        let steps = steps(field);
        let path: Vec<_> = steps.iter().map(String::as_str).collect();
        let patches = manifest.patches.iter().filter(|_| !path.is_empty());
        let patches: Vec<_> = patches
            .filter_map(|file| Some((file, self.line(file, manifest, &path)?)))
            .collect();
        if let [(file, line)] = patches[..] {
            return (Some(file.clone()), Some(line));
        }
        let line = manifest.file.as_ref().and_then(|file| {
            (0..=path.len())
                .rev()
                .find_map(|length| self.line(file, manifest, &path[..length]))
        });
        (manifest.file.clone(), line)
    }

    fn line(&mut self, name: &str, manifest: &Manifest, path: &[&str]) -> Option<usize> {
        let (name, content) = self.texts.get_key_value(name)?;
        let file = self
            .files
            .entry(name)
            .or_insert_with(|| File::read(content))
            .as_ref()?;
        let object = &manifest.object;
        let (kind, name) = (object["kind"].as_str(), object["metadata"]["name"].as_str());
        let mut documents = (0..).take_while(|document| file.document(*document).is_some());
        let document = documents.find(|&at| {
            file.text(at, &["kind"]) == kind && file.text(at, &["metadata", "name"]) == name
        })?;
        file.line(document, path)
    }
}
