//! Tests the alerts and the dashboard queries with promtool and a real Prometheus.

mod picture;
mod prometheus;

use ichor_bed::assets::{build_script, workspace_root};
use ichor_bed::bed::BedOptions;
use ichor_bed::shared::SharedBed;
use picture::Series;
use prometheus::Prometheus;
use serde_json::Value;

use ichor_test_env::with_env;

static BED: SharedBed = SharedBed::own(|| {
    let mut options = BedOptions {
        workers: 3,
        ..ichor_test_env::options()
    };
    // After four retry intervals, the blocked drain would yield the lock to the second removal.
    options.agent_args.push("--drain-retry=5m".to_owned());
    options
});

/// Parses a YAML or JSON file in `deploy/monitoring`.
fn shipped(name: &str) -> Value {
    let path = workspace_root().join("deploy/monitoring").join(name);
    serde_saphyr::from_str(&std::fs::read_to_string(path).unwrap()).unwrap()
}

#[tokio::test]
async fn alerts_fire_as_expected_and_suggest_a_command() {
    let promtool = build_script("promtool", |line| eprintln!("{line}"))
        .await
        .unwrap();
    let folder = tempfile::tempdir().unwrap();
    let beside = |name: &str| folder.path().join(name);
    let rules = shipped("rules.yaml")["spec"].to_string();
    std::fs::write(beside("rules.yaml"), rules).unwrap();
    let tests = workspace_root().join("tests/real/monitoring/rules.test.yaml");
    std::fs::copy(tests, beside("rules.test.yaml")).unwrap();
    let ran = std::process::Command::new(promtool)
        .args(["test", "rules", "rules.test.yaml"])
        .current_dir(folder.path())
        .output()
        .unwrap();
    let told = String::from_utf8_lossy(&ran.stdout) + String::from_utf8_lossy(&ran.stderr);
    assert!(ran.status.success(), "{told}");
}

/// With `UPDATE=1`, regenerates the dashboard image in the docs.
#[test]
fn dashboard_shows_a_blocked_removal() {
    with_env(&BED, async |env| {
        let prometheus = Prometheus::start(env).await;
        env.blocked_pod("worker-1").await;
        env.delete("worker-1").await;
        env.stands("worker-1", "DrainFailed").await;
        prometheus.alert(env, "IchorNeedsAction", "pending").await;
        prometheus
            .alert(env, "IchorRemovalStandsStill", "pending")
            .await;
        env.delete("worker-2").await;
        env.stands("worker-2", "ClusterLockHeld").await;

        let alert = prometheus
            .alert(env, "IchorRemovalStandsStill", "firing")
            .await;
        assert_eq!(alert["labels"]["machine"], "worker-1", "{alert}");
        // The command in the alert names the blocking PodDisruptionBudget.
        let text = alert["annotations"]["description"].as_str().unwrap();
        let (_, command) = text.split_once("kubectl ").unwrap();
        let typed = env.kubectl(&command.split(' ').collect::<Vec<_>>()).await;
        assert!(typed.stdout.contains("budget-worker-1"), "{typed:?}");

        let dashboard = shipped("ichor.json");
        let chosen = prometheus.choose_all(&dashboard).await;
        let mut drawn = Vec::new();
        for panel in dashboard["panels"].as_array().unwrap() {
            let mut all = Vec::new();
            for target in panel["targets"].as_array().unwrap() {
                all.extend(prometheus.series(target, &chosen).await);
            }
            drawn.push(all);
        }
        let name = |series: &Series| series.name.clone();
        assert_eq!(
            drawn[2].iter().map(name).collect::<Vec<_>>(),
            ["worker-1: DrainFailed", "worker-2: ClusterLockHeld"]
        );
        let picture = picture::draw(&dashboard, &drawn);
        if std::env::var_os("UPDATE").is_some() {
            std::fs::write(workspace_root().join("docs/dashboard.svg"), picture).unwrap();
        }
    });
}
