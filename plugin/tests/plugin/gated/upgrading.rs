//! Tests `upgrade` on a TalosCluster that Git manages.

use serde_json::json;

use super::bed::{Bed, json_of};

const CLUSTER: &str = "\
apiVersion: ichor.maesh.dev/v1alpha1
kind: TalosCluster
metadata: {name: demo, namespace: default}
spec:
  controlPlane: {count: 3}
  talos:
    credentialsSecretRef: {name: t}
    version: v1.13.9 # renovate
";

#[test]
fn the_versions_become_a_pull_request_and_only_an_override_writes_them() {
    for (command, action) in [
        ("upgrade", "update"),
        ("upgrade --override", "update-override"),
        ("override upgrade", "update-override"),
    ] {
        let bed = Bed::new().declares().argocd();
        bed.commit("clusters/demo/cluster.yaml", CLUSTER);
        bed.cluster(|cluster| {
            cluster["spec"]["talos"]["version"] = json!("v1.13.9");
            cluster["metadata"]["annotations"] = json!({"argocd.argoproj.io/tracking-id": "infra:ichor.maesh.dev/TalosCluster:default/demo"});
        });
        let ran = bed.ichor(&format!(
            "{command} demo --talos v1.14.1 --kubernetes v1.37.0 --queue -o json"
        ));
        assert_eq!(
            (ran.code, &json_of(&ran)["action"]),
            (0, &json!(action)),
            "{ran:?}"
        );
        assert_eq!(
            bed.steps()
                .contains(&"api PATCH /talosclusters/demo".to_owned()),
            action != "update"
        );
        let mut diff = bed.request().0;
        diff.sort();
        assert_eq!(
            diff,
            [
                "+    version: v1.14.1 # renovate",
                "+    version: v1.37.0",
                "+  kubernetes:",
                "-    version: v1.13.9 # renovate"
            ]
        );
    }
}
