//! Tests the example's alert and inhibition rule with a real Alertmanager.

use ichor_bed::net::free_port;
use ichor_bed::shared::SharedBed;
use ichor_test_env::TestEnv;
use serde_json::{Value, json};

use super::prometheus::Prometheus;
use super::shipped;

static BED: SharedBed = SharedBed::own(|| {
    let mut options = ichor_test_env::options();
    options.workers = 2;
    options.agent_args.push("--return-wait=40s".to_owned());
    options
});

#[test]
fn a_nodes_alert_is_inhibited_during_its_reboot_until_the_machine_is_overdue() {
    BED.run(async |bed| {
        let (env, folder) = (&TestEnv::unrestored(bed).await, tempfile::tempdir().unwrap());
        let mut config = shipped("../examples/alerts/alertmanager.yaml");
        (config["route"], config["receivers"]) = (json!({"receiver": "none"}), json!([{"name": "none"}]));
        std::fs::write(folder.path().join("config.yaml"), config.to_string()).unwrap();
        let address = format!("127.0.0.1:{}", free_port().unwrap());
        let mut command = tokio::process::Command::new("prometheus-alertmanager");
        command.args(["--config.file=config.yaml", "--storage.path=data", "--cluster.listen-address=", "--log.level=warn"]);
        let _alertmanager = command.arg(format!("--web.listen-address={address}")).current_dir(&folder).kill_on_drop(true).spawn().unwrap();

        // The bed has no kube-state-metrics, so the alerts of both workers fire all the time.
        let mut rules = shipped("../examples/alerts/restarts.yaml")["spec"].take();
        let alerts = ["worker-1", "worker-2"].map(|node| json!({"alert": "KubeNodeNotReady", "expr": "vector(1)", "labels": {"node": node}}));
        rules["groups"].as_array_mut().unwrap().push(json!({"name": "nodes", "rules": alerts}));
        let _prometheus = Prometheus::alerting(env, &rules, &[&address]).await;
        let until = async |expected: [&str; 2]| {
            env.wait(&format!("the states {expected:?}"), async || {
                let answer = reqwest::get(format!("http://{address}/api/v2/alerts")).await.map_err(|e| e.to_string())?;
                let all: Vec<Value> = answer.json().await.map_err(|e| e.to_string())?;
                let states = alerts.each_ref().map(|alert| {
                    let own = all.iter().find(|own| own["labels"]["alertname"] == alert["alert"] && own["labels"]["node"] == alert["labels"]["node"]);
                    own.and_then(|own| own["status"]["state"].as_str()).unwrap_or("absent")
                });
                (states == expected).then_some(()).ok_or(format!("{states:?}"))
            }).await;
        };
        until(["active", "active"]).await;

        let machine = env.machine_of("worker-1");
        machine.hold_boot(true);
        let ran = env.kubectl(&["ichor", "reboot", "worker-1", "--yes"]).await;
        assert_eq!(ran.code, 0, "{ran:?}");
        env.wait("the reboot", async || (!env.calls_of("Reboot").is_empty()).then_some(()).ok_or(String::new())).await;
        until(["suppressed", "active"]).await;
        assert_eq!(env.kubectl(&["ichor", "why"]).await.code, 0);
        until(["active", "active"]).await;
        assert_eq!(env.kubectl(&["ichor", "why"]).await.code, 4);
    });
}
