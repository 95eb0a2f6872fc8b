//! Builds a kustomization as a pull request does. That rewrites files, so it happens in a copy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ichor_k8s::json::text;
use ichor_manifests::KINDS;
use serde_json::Value;

use super::documents::{self, Documents, Unreadable};
use super::{Manifest, Manifests, Place, failed, is_relevant, mentions_ichor};
use crate::git::build::{ORIGIN, kustomize, origin};
use crate::git::files::{self, Index, check_aliases, directory_of, join};
use crate::git::items;
use crate::git::patch_file::temporary_folder;
use crate::git::tree::{Gap, Tree, is_kustomization};
use crate::ui::error::Error;
use crate::ui::io::Env;

/// Adds the objects of the kustomization `file` to `manifests`.
pub(super) async fn build(
    manifests: &mut Manifests,
    place: &Place,
    file: &str,
    env: &Env,
) -> Result<(), Error> {
    let inputs = inputs(place, file)?;
    let copy = temporary_folder(env).map_err(|error| failed(&error.into()))?;
    let write = |file: &str, text: &str| {
        files::write(copy.path(), file, text).map_err(|error| failed(&error.into()))
    };
    for (file, text) in &inputs {
        write(file, text)?;
    }
    let index = Index {
        files: inputs.keys().cloned().collect(),
        ..Index::default()
    };
    let tree = Tree::of_kustomization(copy.path(), &index, file, &KINDS);
    require_valid(place, &inputs, tree.as_ref())?;
    manifests.unlisted.extend(unlisted(place, file, &inputs)?);
    manifests
        .listed
        .extend(inputs.keys().map(|file| place.shown(file)));
    let tree = match tree {
        Ok(tree) => tree,
        Err(gap) => {
            manifests
                .gaps
                .push(format!("all of {}, because {gap}", place.shown(file)));
            return Ok(());
        }
    };
    manifests
        .gaps
        .extend(tree.gaps.iter().map(|gap| gap.part.clone()));
    if !inputs
        .values()
        .any(|text| is_relevant(text) || text.contains("ENC["))
    {
        return Ok(());
    }
    for (file, fields) in &tree.rewritten {
        write(file, &fields.to_string())?;
    }
    let directory = directory_of(file);
    let built = kustomize(env, copy.path(), directory)
        .await
        .map_err(|error| failed(&error))?;
    let mut found = Vec::new();
    for document in built.map_err(|cause| place.unreadable(file, without_quotation(&cause)))? {
        if document.lines().any(|line| line.starts_with("kind: ENC[")) {
            manifests.gaps.push(format!(
                "a manifest in {} that is encrypted with SOPS",
                place.shown(file)
            ));
        }
        if !is_relevant(&document) {
            continue;
        }
        for mut object in Documents::parse(document)
            .map_err(|cause| place.unreadable(file, cause))?
            .objects
        {
            let source = origin(&object, directory).filter(|file| inputs.contains_key(file));
            forget_origin(&mut object);
            found.push((object, source));
        }
    }
    let sources: BTreeSet<_> = found.iter().filter_map(|(_, file)| file.clone()).collect();
    let mut patches = Vec::new();
    for (file, text) in inputs {
        if sources.contains(&file) || mentions_ichor(&text) {
            patches.extend((!sources.contains(&file)).then(|| place.shown(&file)));
            manifests.texts.insert(place.shown(&file), text);
        }
    }
    let patches: Arc<[String]> = patches.into();
    manifests
        .all
        .extend(found.into_iter().map(|(object, origin)| Manifest {
            object,
            file: origin.map(|file| place.shown(&file)),
            is_built: true,
            source: place.shown(file),
            patches: patches.clone(),
        }));
    Ok(())
}

/// Fails for a local file that is invalid, and before Kustomize spends its time on one that is too large.
fn require_valid(
    place: &Place,
    inputs: &BTreeMap<String, String>,
    tree: Result<&Tree, &Gap>,
) -> Result<(), Error> {
    let gaps = tree.map_or_else(std::slice::from_ref, |tree| &tree.gaps);
    let invalid = gaps.iter().find(|gap| gap.is_invalid);
    let manifests = tree.into_iter().flat_map(|tree| &tree.manifests);
    let manifests =
        manifests.filter(|file| inputs.get(*file).is_some_and(|text| mentions_ichor(text)));
    for file in invalid.map(|gap| &gap.part).into_iter().chain(manifests) {
        let text = inputs.get(file).cloned().unwrap_or_default();
        Documents::parse(text).map_err(|cause| place.unreadable(file, cause))?;
    }
    invalid.map_or(Ok(()), |gap| {
        Err(place.unreadable(&gap.part, gap.cause.as_deref().unwrap_or_default()))
    })
}

/// The files with Ichor's objects that are beside or below `kustomization`, and not among its `inputs`.
fn unlisted(
    place: &Place,
    kustomization: &str,
    inputs: &BTreeMap<String, String>,
) -> Result<Vec<String>, Error> {
    let (mut found, mut pending) = (Vec::new(), vec![directory_of(kustomization).to_owned()]);
    while let Some(directory) = pending.pop() {
        for file in super::entries(place, &directory)? {
            let path = place.path(&file);
            if path.is_symlink() || inputs.contains_key(&file) {
                continue;
            }
            if path.is_dir() {
                pending.extend(place.kustomization(&file).is_none().then_some(file));
            } else if let Ok(Ok(documents)) = documents::text(&path).map(Documents::parse)
                && documents.objects.iter().any(ichor_manifests::is_ichor)
            {
                found.push(place.shown(&file));
            }
        }
    }
    Ok(found)
}

/// Kustomize ends some errors with the text of the patch that it cannot use.
fn without_quotation(error: &str) -> &str {
    let starts = [" with config", " from [patch", "`", "{", "map["].map(|mark| error.find(mark));
    &error[..starts.into_iter().flatten().min().unwrap_or(error.len())]
}

/// Moving an object to another file does not change it.
fn forget_origin(object: &mut Value) {
    if let Some(Value::Object(metadata)) = object.get_mut("metadata")
        && let Some(Value::Object(annotations)) = metadata.get_mut("annotations")
        && annotations.remove(ORIGIN).is_some()
        && annotations.is_empty()
    {
        metadata.remove("annotations");
    }
}

/// The text of every local file that the kustomization `first` names, directly or through others.
fn inputs(place: &Place, first: &str) -> Result<BTreeMap<String, String>, Error> {
    let (mut found, mut configurations) = (BTreeMap::new(), BTreeSet::new());
    let mut pending = vec![first.to_owned()];
    while let Some(file) = pending.pop() {
        if found.contains_key(&file) {
            continue;
        }
        let content = match documents::text(&place.path(&file)) {
            // Only a generator of ConfigMaps or Secrets can use such a file.
            Err(Unreadable::Binary) if !matches!(file.rsplit('.').next(), Some("yaml" | "yml")) => {
                String::new()
            }
            read => read.map_err(|cause| place.unreadable(&file, cause))?,
        };
        if is_kustomization(&file) || configurations.contains(&file) {
            check_aliases(&content)
                .map_err(|cause| place.unreadable(&file, format!("the file {cause}")))?;
            let documents: Vec<Value> = serde_saphyr::from_multiple(&content)
                .map_err(|error| place.unreadable(&file, Unreadable::from(error)))?;
            let resolve = |entry: &str| resolve(place, directory_of(&file), entry);
            for fields in &documents {
                require_paths(place, &file, fields)?;
                let transformers = items(&fields["transformers"]).iter();
                configurations.extend(transformers.filter_map(|entry| resolve(text(entry, ""))));
                pending.extend(strings(fields).into_iter().filter_map(resolve));
            }
        }
        found.insert(file, content);
    }
    Ok(found)
}

/// The file or kustomization that `entry` names. A generator's entry can have the form `KEY=FILE`.
fn resolve(place: &Place, directory: &str, entry: &str) -> Option<String> {
    let path = join(directory, entry.rsplit('=').next()?)?;
    let file = place.kustomization(&path).unwrap_or(path);
    // A symbolic link could lead out of the repository.
    let real = place.path(&file).canonicalize().ok()?;
    (real == place.path(&file) && real.is_file()).then_some(file)
}

/// Fails for a local path that does not exist, as the sync would.
fn require_paths(place: &Place, file: &str, fields: &Value) -> Result<(), Error> {
    let lists = ["resources", "bases", "components", "patches"].map(|name| items(&fields[name]));
    for entry in lists
        .into_iter()
        .flatten()
        .filter_map(|own| own.as_str().or(own["path"].as_str()))
    {
        // Kustomize takes these forms for a URL, or for the address of a Git repository.
        let is_remote = entry.contains("://")
            || entry.to_lowercase().starts_with("github.com")
            || entry
                .split_once('@')
                .is_some_and(|(_, host)| host.contains([':', '/']));
        let path = join(directory_of(file), entry).filter(|_| !is_remote);
        let is_missing = |path: &String| {
            let own = place.path(path);
            !own.is_symlink() && !own.is_file() && place.kustomization(path).is_none()
        };
        if path.as_ref().is_some_and(is_missing) {
            return Err(place.unreadable(
                file,
                format!("{entry} is neither a file nor a directory with a kustomization"),
            ));
        }
    }
    Ok(())
}

fn strings(value: &Value) -> Vec<&str> {
    match value {
        Value::String(text) => vec![text],
        Value::Array(items) => items.iter().flat_map(strings).collect(),
        Value::Object(fields) => fields.values().flat_map(strings).collect(),
        _ => Vec::new(),
    }
}
