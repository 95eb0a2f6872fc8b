//! The deletion of finished operations.

use std::time::Duration;

use serde_json::json;

use super::scenario_with;
use crate::api::resources::OPERATION;
use crate::clock;
use crate::world::Topology::Dedicated;
use crate::world::World;

/// Creates operations that fail immediately, and returns those that outlast their retention period.
async fn survivors(world: &World) -> Vec<String> {
    world.edit_cluster(json!({"backup": null}));
    let tracking = "app:ichor.maesh.dev/TalosOperation:default/exported";
    let flux = json!({
        "kustomize.toolkit.fluxcd.io/name": "apps",
        "kustomize.toolkit.fluxcd.io/namespace": "flux-system",
    });
    let all = [
        json!({"name": "generated", "generateName": "g"}),
        json!({"name": "named"}),
        json!({"name": "exported", "generateName": "e", "annotations": {"argocd.argoproj.io/tracking-id": tracking}}),
        json!({"name": "flux", "labels": flux}),
        json!({"name": "helm", "annotations": {"meta.helm.sh/release-name": "apps"}}),
    ];
    for metadata in &all {
        let spec = json!({"clusterRef": {"name": "demo"}, "etcdSnapshot": {}});
        let operation = json!({"metadata": metadata, "spec": spec});
        world.api.create(OPERATION, "default", operation);
    }
    clock::seconds(240).await;
    assert_eq!(world.api.list(OPERATION).len(), all.len());
    world.gone(OPERATION, "generated").await;
    clock::seconds(60).await;
    let operations = world.api.list(OPERATION);
    let mut names: Vec<_> = operations.iter().map(|o| o.name().to_owned()).collect();
    names.sort();
    names
}

#[test]
fn named_operations_expire_only_with_the_flag_and_without_an_owner() {
    for (deletes_named, expected) in [
        (false, &["exported", "flux", "helm", "named"][..]),
        (true, &["exported", "flux", "helm"][..]),
    ] {
        scenario_with(
            Dedicated,
            |_, settings| {
                settings.keep_operations = Duration::from_mins(5);
                settings.delete_named_operations = deletes_named;
            },
            async |world| assert_eq!(survivors(world).await, expected),
        );
    }
}
