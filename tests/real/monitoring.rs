//! Tests the alerts and the dashboard queries with promtool and a real Prometheus.

mod inhibition;
mod picture;
mod prometheus;

use std::collections::BTreeSet;

use ichor_bed::assets::{build_script, workspace_root};
use ichor_bed::backups::Backups;
use ichor_bed::bed::BedOptions;
use ichor_bed::playground::command::Workload;
use ichor_bed::shared::SharedBed;
use picture::Series;
use prometheus::Prometheus;
use serde_json::{Value, json};

use ichor_test_env::{TestEnv, with_env};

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

        let drawn = prometheus.panels(&shipped("ichor.json")).await;
        assert_eq!(
            drawn.iter().map(Vec::len).collect::<Vec<_>>(),
            [1, 2, 1, 1, 1, 1, 2, 2, 1, 2, 2, 2]
        );
        assert_eq!(
            drawn[7]
                .iter()
                .map(|series| &series.name)
                .collect::<Vec<_>>(),
            ["worker-1: DrainFailed", "worker-2: ClusterLockHeld"]
        );
        assert_eq!(tiles(&drawn[2..5]), ["demo = -1"; 3]);
    });
}

fn tiles(panels: &[Vec<Series>]) -> Vec<String> {
    let sorted = |panel: &Vec<Series>| {
        panel
            .iter()
            .map(|own| format!("{} = {}", own.name, own.last()))
            .collect::<BTreeSet<_>>()
    };
    panels.iter().flat_map(sorted).collect()
}

/// With `UPDATE=1`, regenerates the dashboard image in the docs.
#[test]
fn dashboard_leads_with_a_bad_release() {
    static BED: SharedBed = SharedBed::own(|| {
        let mut options = BedOptions {
            workers: 3,
            ..ichor_test_env::options()
        };
        options.agent_args.push("--daemon-set-wait=10s".to_owned());
        options
    });
    BED.run(async |bed| {
        let env = &TestEnv::unrestored(bed).await;
        let run = async |line: &str| {
            let ran = env.kubectl(&line.split('|').collect::<Vec<_>>()).await;
            assert_eq!(ran.code, 0, "{ran:?}");
        };
        let (prometheus, dashboard) = (Prometheus::start(env).await, shipped("ichor.json"));
        let until = async |parts: &[&str]| {
            env.wait("the dashboard to change", async || {
                let panels = prometheus.panels(&dashboard).await;
                let shown = tiles(&panels[..5]).join("; ");
                let has_times = panels[3..5].iter().all(|own| own.len() == 1 && own[0].last() > 0.0);
                (has_times && parts.iter().all(|part| shown.contains(part))).then_some(panels).ok_or(shown)
            }).await
        };
        let _backups = Backups::enable(bed).await.unwrap();
        let network = Workload::Network { broken_with: None, broken_on: "v1.14.2".to_owned() };
        bed.add_workload(&network).await.unwrap();
        run("rollout|status|daemonset/cni").await;
        run("ichor|backup|create|-w").await;
        let day = (jiff::Timestamp::now() + jiff::SignedDuration::from_hours(72)).strftime("%w");
        let windows = json!({"spec": {"rollout": {"windows": [{"schedule": format!("0 2 * * {day}"), "duration": "4h"}]}}});
        run(&format!("patch|tcl/demo|--type=merge|-p|{windows}")).await;
        let healthy = until(&["Talos v1.14.1 = 6", "demo = -1"]).await;
        assert_eq!(tiles(&healthy[..1]), ["demo = 0"]);

        run("ichor|upgrade|--talos=v1.14.2|--yes").await;
        run("wait|tcl/demo|--for=jsonpath={.status.upgrade.operation}").await;
        until(&["Waiting = 0"]).await;
        run("ichor|start|--yes").await;
        let failed = until(&["DaemonSetNotReady", "Talos v1.14.1 = 5", "Talos v1.14.2 = 1", "NeedsAction = 0"]).await;
        let [first] = tiles(&failed[..1]).try_into().unwrap();
        assert!(first.ends_with(": DaemonSetNotReady = 1"), "{first}");

        let (path, picture) = (workspace_root().join("docs/dashboard.svg"), picture::draw(&dashboard, &failed));
        if std::env::var_os("UPDATE").is_some() {
            std::fs::write(&path, &picture).unwrap();
        }
        // Each panel is one line, which starts with its position and title.
        let layout = |svg: &str| svg.lines().map(|line| line.split("</text>").next().unwrap().to_owned()).collect::<Vec<_>>();
        assert_eq!(layout(&std::fs::read_to_string(path).unwrap()), layout(&picture));
    });
}
