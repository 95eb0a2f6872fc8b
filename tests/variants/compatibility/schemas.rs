//! The fixtures are objects that their releases could have stored.
//!
//! Needs kube-apiserver: it validates each object with its release's CRDs.

use std::collections::BTreeMap;
use std::fs;

use ichor_test_env::compatibility::{create, fixture, kubectl};
use ichor_test_env::with_env;
use serde_json::{Value, json};

use super::BED;

/// Serves each release's schemas under a separate API group, so that the API server validates.
#[test]
fn every_fixture_is_valid_under_the_schema_of_its_release() {
    let placeholder = regex::Regex::new(r"\$\{([A-Za-z.]+)\}").unwrap();
    let directory = |path: &std::path::Path| {
        fs::read_dir(path)
            .unwrap()
            .map(|entry| entry.unwrap().path())
            .collect::<Vec<_>>()
    };
    with_env(&BED, async |env| {
        for release in directory(&fixture::releases())
            .iter()
            .filter(|path| path.is_dir())
        {
            let group = format!("{}.example", release.file_name().unwrap().display());
            let schemas = fs::read_to_string(release.join("schemas.json")).unwrap();
            let schemas: BTreeMap<String, Value> = serde_json::from_str(&schemas).unwrap();
            let crds = schemas.iter().map(|(kind, schema)| {
                let plural = format!("old{}s", kind.to_lowercase());
                let version = json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}});
                json!({
                    "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
                    "metadata": {"name": format!("{plural}.{group}")},
                    "spec": {"group": group, "scope": "Namespaced", "versions": [version],
                             "names": {"kind": format!("Old{kind}"), "plural": plural}},
                })
            });
            create(env, &crds.collect::<Vec<_>>(), &[]).await;
            kubectl(
                env,
                &[
                    "wait",
                    "crd",
                    "--all",
                    "--for=condition=Established",
                    "--timeout=2m",
                ],
            )
            .await;

            let name = |found: &regex::Captures<'_>| found[1].to_lowercase();
            let mut objects = Vec::new();
            let clusters = release.join("clusters");
            let files = directory(if clusters.exists() {
                &clusters
            } else {
                release
            });
            for file in files.iter().filter(|file| {
                file.extension() == Some("json".as_ref()) && !file.ends_with("schemas.json")
            }) {
                for mut old in fixture::read(file, &[]) {
                    let kind = old["kind"].as_str().unwrap().to_owned();
                    if schemas.contains_key(&kind) {
                        old["apiVersion"] = json!(format!("{group}/v1"));
                        old["kind"] = json!(format!("Old{kind}"));
                        old["metadata"]["resourceVersion"].take();
                        let text = old.to_string();
                        objects.push(
                            serde_json::from_str(&placeholder.replace_all(&text, name)).unwrap(),
                        );
                    }
                }
            }
            assert!(!objects.is_empty());
            create(env, &objects, &["--dry-run=server"]).await;
        }
    });
}
