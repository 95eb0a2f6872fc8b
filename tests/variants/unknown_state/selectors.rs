//! Compares the parser of `spec.drain.skipSelector` with the API server's, on fuzzed selectors.
//!
//! Needs kube-apiserver: its parser is the reference.

use ichor_rules::drain::LabelQuery;
use ichor_test_env::{BED, WORK, with_env};
use ichor_test_inputs::selectors as inputs;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, ListParams};
use serde_json::json;

use super::with_objects;

/// The documented differences: a blank selector, an empty list and a signed bound.
fn differs_by_design(selector: &str) -> bool {
    let compact = selector.replace([' ', '\t', '\n'], "");
    compact.is_empty()
        || ["()", "<-", ">-", "<+", ">+"]
            .iter()
            .any(|part| compact.contains(part))
}

#[test]
fn mutated_selectors_select_the_same_objects_as_in_kubernetes() {
    with_env(&BED, async |env| {
        let objects: Vec<_> = inputs::label_sets()
            .iter()
            .enumerate()
            .map(|(index, labels)| {
                json!({"apiVersion": "v1", "kind": "ConfigMap",
                "metadata": {"namespace": WORK, "name": format!("set-{index}"), "labels": labels}})
            })
            .collect();
        with_objects(env, "create", &objects).await;
        let api: Api<ConfigMap> = Api::namespaced(env.admin.clone(), WORK);
        let all = api.list(&ListParams::default()).await.unwrap();
        let mut different = Vec::new();
        for selector in inputs::selectors(5000).filter(|s| !differs_by_design(s)) {
            let theirs = match api.list(&ListParams::default().labels(&selector)).await {
                Err(kube::Error::Api(status)) if status.code == 400 => None,
                listed => Some(listed.unwrap().items),
            };
            let ours = LabelQuery::parse(&selector).ok().flatten().map(|query| {
                let selected = all
                    .iter()
                    .filter(|o| query.matches(o.metadata.labels.as_ref()));
                selected.cloned().collect::<Vec<_>>()
            });
            if ours != theirs {
                different.push(selector);
            }
        }
        assert_eq!(different, [""; 0]);
        with_objects(env, "delete", &objects).await;
    });
}
