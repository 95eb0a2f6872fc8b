//! The optional health checks report a blocked upgrade, and do not delay the commit that fixes it.

use std::time::Duration;

use ichor_bed::assets::workspace_root;
use ichor_bed::gitops::{FILE, Manager, NAME};
use ichor_bed::shared::SharedBed;
use ichor_bed::wait::until;
use ichor_test_env::TestEnv;
use serde_json::{Value, json};

use super::Controller;

fn example(file: &str) -> String {
    std::fs::read_to_string(workspace_root().join("deploy/examples").join(file)).unwrap()
}

async fn kubectl(env: &TestEnv, args: &[&str], input: &str) -> String {
    let ran = env.kubectl_with("admin", args, input).await;
    assert_eq!(ran.code, 0, "{ran:?}");
    ran.stdout
}

/// Commits a blocked version, a waiting one and the running one. `health` prints the controller's verdict.
async fn merge_versions(
    env: &TestEnv,
    controller: Controller,
    health: &[&str],
    [good, bad]: [&str; 2],
) {
    let mut cluster = json!({"apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosCluster", "metadata": {"name": "demo", "namespace": "default"}});
    cluster["spec"] = json!(env.cluster().await.spec);
    cluster["spec"]["rollout"] = json!({"paused": true, "allowDowntime": true});
    let (gitea, (folder, _)) = (env.real_git().gitea(), FILE.rsplit_once('/').unwrap());
    for (version, reason, verdict) in [
        ("v1.36.3", "VersionsMatch", good),
        ("v1.38.0", "MinorSkipped", bad),
        ("v1.36.4", "UpgradeWaiting", good),
    ] {
        cluster["spec"]["kubernetes"] = json!({"version": version});
        gitea
            .write(
                &format!("{folder}/cluster.yaml"),
                &format!("---\n{cluster}\n"),
            )
            .await
            .unwrap();
        controller.resume(env, &gitea.head().await.unwrap()).await;
        until(
            Duration::from_mins(4),
            &format!("{reason} to be {verdict}"),
            async || {
                let (cluster, reported) = (env.cluster().await, kubectl(env, health, "").await);
                let seen = cluster
                    .up_to_date()
                    .map(|own| own.reason)
                    .unwrap_or_default();
                (seen.as_str() == reason && reported.starts_with(verdict))
                    .then_some(())
                    .ok_or(format!("{seen}: {reported}"))
            },
        )
        .await
        .unwrap();
    }
}

#[test]
fn flux_reports_a_blocked_upgrade_and_applies_its_fix() {
    static BED: SharedBed = SharedBed::own(|| super::options(Manager::Flux));
    BED.run(async |bed| {
        let env = &TestEnv::attach(bed).await;
        let empty = "talos/health/kustomization.yaml";
        env.real_git().gitea().write(empty, &example(&format!("flux/{empty}"))).await.unwrap();
        let mut health: Value = serde_saphyr::from_str(&example("flux/optional/health.yaml")).unwrap();
        health["spec"]["sourceRef"]["name"] = NAME.into();
        health["spec"]["healthChecks"][0]["namespace"] = "default".into();
        kubectl(env, &["apply", "-f-"], &health.to_string()).await;
        let ready = r#"-ojsonpath={range .status.conditions[?(@.type=="Healthy")]}{.status} {.message}{end}"#;
        let get = ["get", "-nflux-system", "kustomization/ichor-health", ready];
        merge_versions(env, Controller::Flux, &get, ["True", "False"]).await;
    });
}

#[test]
fn argocd_reports_a_blocked_upgrade_and_applies_its_fix() {
    static BED: SharedBed = SharedBed::own(|| super::options(Manager::ArgoCd));
    BED.run(async |bed| {
        let env = &TestEnv::attach(bed).await;
        let apply = [
            "apply",
            "--server-side",
            "--force-conflicts",
            "--field-manager=ichor-upgrades",
            "-f-",
        ];
        kubectl(env, &apply, &example("argocd/optional/health.yaml")).await;
        let get = [
            "get",
            "-nargocd",
            "application",
            NAME,
            "-ojsonpath={.status.health.status}",
        ];
        merge_versions(env, Controller::ArgoCd, &get, ["Healthy", "Degraded"]).await;
    });
}
