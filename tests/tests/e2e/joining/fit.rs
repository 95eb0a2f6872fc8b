//! The join configuration is checked before it is applied, and before `replace` wipes a machine.

use ichor_api::names;
use ichor_tests::bed::objects::{CONFIGURATIONS, NAMESPACE};
use ichor_tests::sim::installer::EMPTY_SCHEMATIC;
use ichor_tests::sim::{Role, configuration};
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use kube::api::{Patch, PatchParams};
use serde_json::json;

use super::{BED, fingerprint, given, until_healthy, until_joining};
use crate::common::{Stage, on_stage};

/// Sets or removes the key `NAME.yaml` of the configuration Secret.
async fn store(stage: &Stage, name: &str, text: Option<&str>) {
    let field = if text.is_some() { "stringData" } else { "data" };
    let patch = Patch::Merge(json!({field: {format!("{name}.yaml"): text}}));
    let secrets: Api<Secret> = Api::namespaced(stage.admin.clone(), NAMESPACE);
    secrets
        .patch(CONFIGURATIONS, &PatchParams::default(), &patch)
        .await
        .unwrap();
}

/// The layout that `talosctl gen config` writes for Talos 1.11.
fn legacy(role: &str, install: &str) -> String {
    format!(
        "version: v1alpha1\nmachine:\n    type: {role}\n    network: {{}}\n    install: {{{install}}}\n    features:\n        stableHostname: true\ncluster:\n    token: none\n"
    )
}

#[test]
fn a_blank_machine_joins_with_a_legacy_configuration_once_its_installer_is_current() {
    on_stage(&BED, async |stage| {
        let (name, spare) = (&stage.spare, stage.machine_of(&stage.spare));
        spare.disk_replaced();
        fingerprint(stage).await;
        let install = "disk: /dev/vda, diskSelector: {type: ssd}, image: 'installer:v1.11.0'";
        let text = legacy("controlplane", install);
        store(stage, name, Some(&text)).await;
        let join = json!({"spec": {"approved": true, "join": "Any", "nodeName": name}});
        stage.patch(name, join).await;
        let message = until_joining(stage, "NoConfiguration").await;
        for part in ["v1.11", "v1.14", CONFIGURATIONS] {
            assert!(message.contains(part), "{part}: {message}");
        }
        assert_eq!(given(stage), 0);

        store(stage, name, Some(&text.replace("v1.11.0", "v1.14.0"))).await;
        until_healthy(stage).await;
        let applied = spare.config();
        assert!(applied.contains(&format!("hostname: {name}")), "{applied}");
        assert!(!applied.contains("HostnameConfig"), "{applied}");

        store(stage, name, None).await;
        spare.reconfigure(
            configuration(Role::ControlPlane),
            ichor_talos::ApplyMode::Now,
        );
    });
}

#[test]
fn a_blank_machine_gets_the_factorys_installer_where_the_generic_one_is_not_published() {
    on_stage(&BED, async |stage| {
        let (name, spare) = (&stage.spare, stage.machine_of(&stage.spare));
        spare.disk_replaced();
        fingerprint(stage).await;
        let install = "disk: /dev/sda, image: 'ghcr.io/siderolabs/installer:v1.13.9'";
        store(stage, name, Some(&legacy("controlplane", install))).await;
        let version = |version: Option<&str>| json!({"spec": {"talos": {"version": version}}});
        stage.patch_cluster(version(Some("v1.14.1"))).await;
        let join = json!({"spec": {"approved": true, "join": "Any", "nodeName": name}});
        stage.patch(name, join).await;
        until_healthy(stage).await;
        let image = format!("factory.talos.dev/metal-installer/{EMPTY_SCHEMATIC}:v1.14.1");
        assert!(spare.config().contains(&image), "{}", spare.config());

        stage.patch_cluster(version(None)).await;
        store(stage, name, None).await;
        spare.reconfigure(
            configuration(Role::ControlPlane),
            ichor_talos::ApplyMode::Now,
        );
    });
}

#[test]
fn replace_deletes_nothing_until_the_machine_can_rejoin() {
    on_stage(&BED, async |stage| {
        let worker = configuration(Role::Worker);
        let replace = ["ichor", "replace", "worker-2", "--yes"];
        for (text, cause) in [
            (None, "worker.yaml"),
            (Some(configuration(Role::ControlPlane)), "machine.type"),
            (
                Some(worker.replace("auto: stable", "hostname: worker-1")),
                "worker-1",
            ),
            (
                Some(worker.replace("acceptedCAs:\n    - ", "acceptedCAs:\n    - another ")),
                "Kubernetes CA",
            ),
            (
                Some(worker.replace("clusterID: ", "clusterID: YW5v")),
                "cluster ID",
            ),
        ] {
            store(stage, "worker", text.as_deref()).await;
            let ran = stage.kubectl(&replace).await;
            assert_eq!(stage.changing_calls(), [""; 0], "{ran:?}");
            assert_eq!(ran.code, 3, "{ran:?}");
            assert!(ran.stderr.contains(cause), "{cause}: {ran:?}");
            let machine = stage.machine("worker-2").await;
            assert!(!machine.is_being_deleted());
            assert_eq!(machine.annotation(names::CHECK_REJOIN), None);
        }

        // Talos stays installed, so it uses neither this disk nor this installer.
        let stale = legacy("worker", "disk: /dev/vda, image: 'installer:v1.11.0'");
        store(stage, "worker", Some(&stale)).await;
        let ran = stage.kubectl(&replace).await;
        assert_eq!(ran.code, 0, "{ran:?}");
        assert_eq!(
            stage.changing_calls(),
            ["Reset of worker-2", "ApplyConfiguration of worker-2"]
        );

        store(stage, "worker", Some(&worker)).await;
        stage
            .machine_of("worker-2")
            .reconfigure(worker, ichor_talos::ApplyMode::Now);
    });
}

#[test]
fn a_reinstallation_is_blocked_before_and_during_the_drain_while_the_machine_cannot_rejoin() {
    on_stage(&BED, async |stage| {
        let name = "worker-2";
        let before = stage.machine(name).await;
        let wrong = configuration(Role::ControlPlane);
        stage.blocked_pod(name).await;
        store(stage, name, Some(&wrong)).await;
        stage.annotate(name, names::JOIN_AGAIN, Some("true")).await;
        stage.delete(name).await;
        let message = stage.stands(name, "CannotRejoin").await;
        assert!(message.contains("[rule: rejoin]"), "{message}");
        assert_eq!(stage.machine(name).await.status.unwrap().drain, None);

        store(stage, name, None).await;
        stage.stands(name, "DrainFailed").await;
        store(stage, name, Some(&wrong)).await;
        stage.free(name).await;
        stage.stands(name, "CannotRejoin").await;
        stage.until_cordoned(name, false).await;
        stage.until_unlocked().await;

        stage
            .annotate(name, names::CANCEL_REMOVAL, Some("true"))
            .await;
        stage.managed_again(&before).await;
        assert_eq!(stage.changing_calls(), [""; 0]);
        store(stage, name, None).await;
    });
}
