//! `playground ctl git commit`.

use std::fs;
use std::path::{Path, PathBuf};

use kube::api::{DynamicObject, Patch, PatchParams};
use kube::core::GroupVersionKind;
use kube::discovery::{Scope, pinned_kind};
use kube::{Api, Client};
use serde_json::Value;

use crate::bed::Bed;
use crate::bed::objects::NAMESPACE;
use crate::error::{BedError, Result};
use crate::gitops::{API_VERSION, BRANCH, FILE, failure};

/// The content of a manifest file.
enum Manifests {
    /// The text of a file of Ichor objects.
    Ichor(String),
    /// Objects of other kinds, which the simulated sync does not support.
    Other(Vec<Value>),
}

/// Applies the files of other kinds, then commits the files of Ichor objects and syncs. Returns one
/// line per object. Commits nothing unless every file is valid.
pub(super) async fn commit(bed: &Bed, paths: &[PathBuf]) -> Result<Vec<String>> {
    let gitops = bed.gitops()?;
    let (mut texts, mut others) = (Vec::new(), Vec::new());
    for path in paths {
        for file in files(path)? {
            let text = fs::read_to_string(&file).map_err(|e| BedError::file(&file, e))?;
            let manifests = parse(text).map_err(|cause| {
                BedError::Refused(format!("cannot commit {}: {cause}", file.display()))
            })?;
            match manifests {
                Manifests::Ichor(text) => {
                    let name = file.file_name().unwrap_or_default();
                    let target = Path::new(FILE).with_file_name(name).with_extension("yaml");
                    texts.push((target, text));
                }
                Manifests::Other(objects) => others.extend(objects),
            }
        }
    }
    let client = bed.client("admin").await?;
    let mut lines = Vec::new();
    for object in &others {
        lines.push(apply(&client, object).await?);
    }
    gitops.host().repository(|repository| {
        for (target, text) in &texts {
            repository.write(BRANCH, &target.to_string_lossy(), Some(text.as_bytes()));
        }
    });
    lines.extend(gitops.sync().await?);
    Ok(lines)
}

/// The file itself, or the YAML files directly in the directory.
fn files(path: &Path) -> Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut found = Vec::new();
    for entry in fs::read_dir(path).map_err(|e| BedError::file(path, e))? {
        let file = entry.map_err(|e| BedError::file(path, e))?.path();
        if file.extension().is_some_and(|e| e == "yaml" || e == "yml") {
            found.push(file);
        }
    }
    if found.is_empty() {
        return Err(BedError::Refused(format!(
            "cannot commit {}: it has no YAML files, and subdirectories are not read",
            path.display()
        )));
    }
    found.sort();
    Ok(found)
}

fn parse(text: String) -> Result<Manifests, String> {
    let mut objects: Vec<Value> = serde_saphyr::from_multiple(&text).map_err(|e| e.to_string())?;
    objects.retain(|object| !object.is_null());
    for pointer in ["/apiVersion", "/kind", "/metadata/name"] {
        if objects.iter().any(|o| field(o, pointer).is_empty()) {
            return Err(format!("a manifest is missing {pointer}"));
        }
    }
    let is_ichor = |object: &Value| field(object, "/apiVersion") == API_VERSION;
    if objects.iter().all(is_ichor) {
        Ok(Manifests::Ichor(text))
    } else if objects.iter().any(is_ichor) {
        Err("it mixes Ichor objects with other kinds. Move those to another file".to_owned())
    } else {
        Ok(Manifests::Other(objects))
    }
}

fn field<'a>(object: &'a Value, pointer: &str) -> &'a str {
    let found = object.pointer(pointer).and_then(Value::as_str);
    found.unwrap_or_default()
}

async fn apply(client: &Client, object: &Value) -> Result<String> {
    let (kind, name) = (field(object, "/kind"), field(object, "/metadata/name"));
    let failed = |error| failure(format!("failed to apply {kind} {name}"), error);
    let api_version = field(object, "/apiVersion");
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let gvk = GroupVersionKind::gvk(group, version, kind);
    let (resource, capabilities) = pinned_kind(client, &gvk).await.map_err(failed)?;
    let api: Api<DynamicObject> = match (capabilities.scope, field(object, "/metadata/namespace")) {
        (Scope::Cluster, _) => Api::all_with(client.clone(), &resource),
        (Scope::Namespaced, "") => Api::namespaced_with(client.clone(), NAMESPACE, &resource),
        (Scope::Namespaced, own) => Api::namespaced_with(client.clone(), own, &resource),
    };
    let params = PatchParams::apply("playground").force();
    api.patch(name, &params, &Patch::Apply(object))
        .await
        .map_err(failed)?;
    Ok(format!("{kind} {name} applied without a commit"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_of_ichor_objects_are_committed() {
        let own = format!("apiVersion: {API_VERSION}\nkind: TalosMachine\nmetadata: {{name: a}}\n");
        let other = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n";
        assert!(matches!(parse(own.clone()), Ok(Manifests::Ichor(_))));
        assert!(matches!(parse(other.to_owned()), Ok(Manifests::Other(_))));
        assert!(parse(format!("{own}---\n{other}")).is_err());
        assert!(parse(own.replace("name", "title")).is_err());
    }
}
