//! Restores the text that an object had in an earlier commit, so that no value from the cluster reaches Git.

use ichor_yaml_edit::File;
use itertools::Itertools as _;

use super::{Editor, broken, check_unencrypted, side_effect};
use crate::git::build::Build;
use crate::git::past::{Earlier, Text, content};
use crate::git::{Cause, Change, Error};

impl<'e> Editor<'e> {
    pub(super) async fn restore(&mut self, all: &'e [Earlier]) -> Result<(), Error> {
        for earlier in all {
            self.object = &earlier.object;
            let before = self.build(None).await?;
            let after = self.restore_one(earlier, &before).await?;
            if let Some(cause) = side_effect(&before, &after, all) {
                return Err(cause.at(&self.files.iter().join(", ")));
            }
        }
        Ok(())
    }

    /// Tries the object's manifest, then its other inputs, and last a patch inside a kustomization.
    async fn restore_one(
        &mut self,
        earlier: &Earlier,
        before: &Build<'e>,
    ) -> Result<Build<'e>, Error> {
        let value = |build: &Build<'_>| content(build.found().map(|found| found.1));
        let wanted = content(earlier.value.as_ref());
        if let Some(old) = &earlier.manifest
            && value(before) != wanted
        {
            self.restore_manifest(old, before).await?;
        }
        let mut build = self.build(Some(before)).await?;
        for (file, old) in &earlier.inputs {
            let current = match self.checkout.read(file) {
                Ok(current) if value(&build) != wanted => current,
                _ => continue,
            };
            self.checkout.write(file, Some(old))?;
            let next = self.build(Some(before)).await?;
            self.checkout.write(file, Some(&current))?;
            if value(&next) != value(&build) {
                self.save(file, Some(old)).await?;
                build = next;
            }
        }
        let text = earlier
            .value
            .as_ref()
            .map(|own| own["spec"]["patch"].clone());
        let change = Change::new(&["spec", "patch"], text.unwrap_or_default());
        if change.value.is_string() && build.found().is_some_and(|(_, own)| !change.is_made(own)) {
            build = self.set(&build, &change).await?;
        }
        if value(&build) == wanted {
            return Ok(build);
        }
        let file = earlier
            .manifest
            .as_ref()
            .map_or("the source", |own| &own.file);
        Err(broken(before, &build)
            .unwrap_or_else(|| Cause::Overridden(format!("fields of {}", earlier.object)))
            .at(file))
    }

    async fn restore_manifest(&mut self, old: &Text, build: &Build<'e>) -> Result<(), Error> {
        let unreadable = || Cause::Formatting.at(&old.file);
        let parsed = File::read(&old.content).ok_or_else(unreadable)?;
        let text = parsed.document(old.document).ok_or_else(unreadable)?;
        let value = parsed.values().swap_remove(old.document);
        let manifests = match build.found() {
            Some((rendered, found)) => self.checkout.manifests(rendered, found)?,
            None => Vec::new(),
        };
        let place = manifests.iter().find(|manifest| manifest.item.is_none());
        let file = place.map_or(&old.file, |own| &own.file);
        let current = self.checkout.read(file).unwrap_or_default();
        let documents = File::read(&current).ok_or_else(|| Cause::Formatting.at(file))?;
        let values = documents.values();
        // The checksum of SOPS covers the whole file.
        let is_encrypted = check_unencrypted(file, &old.content)
            .and(check_unencrypted(file, &current))
            .is_err();
        let is_alone = parsed.values().len() == 1 && values.len() == usize::from(place.is_some());
        let restored = match place {
            _ if values.contains(&value) => None,
            _ if is_encrypted || is_alone => Some(old.content.clone()),
            Some(place) => Some(documents.with_text(place.document, text)),
            None if values.is_empty() => Some(format!("{}\n", text.trim_end_matches('\n'))),
            None => Some(format!(
                "{}\n---\n{}\n",
                current.trim_end_matches('\n'),
                text.trim_end_matches('\n')
            )),
        };
        if let Some(restored) = restored {
            self.save(file, Some(&restored)).await?;
        }
        let is_listed = build
            .sources
            .iter()
            .any(|own| own.tree.manifests.contains(file));
        if let Some((kustomization, field, entry)) = old.listing.as_ref().filter(|_| !is_listed) {
            self.rewrite(kustomization, |own| own.with_item(0, &[field], entry))
                .await?;
        }
        Ok(())
    }
}
