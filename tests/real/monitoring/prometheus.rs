//! Runs Prometheus with the shipped rules, scraping the agent every second.

use ichor_bed::net::free_port;
use ichor_test_env::TestEnv;
use jiff::Timestamp;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::picture::Series;
use super::{build_script, shipped};

pub struct Prometheus {
    address: String,
    since: Timestamp,
    _process: tokio::process::Child,
    _folder: TempDir,
}

impl Prometheus {
    pub async fn start(env: &TestEnv) -> Self {
        Self::alerting(env, &json!({"groups": []}), &[]).await
    }

    /// Also evaluates `more` rules, and sends the alerts to `alertmanagers`.
    pub async fn alerting(env: &TestEnv, more: &Value, alertmanagers: &[&str]) -> Self {
        let program = build_script("prometheus", |line| eprintln!("{line}")).await;
        let folder = tempfile::tempdir().unwrap();
        // Lower the alert's threshold from 30 minutes.
        let rules = shipped("rules.yaml")["spec"].to_string();
        let sooner = rules.replace("> 1800", "> 20");
        assert_ne!(rules, sooner);
        std::fs::write(folder.path().join("rules.yaml"), sooner).unwrap();
        std::fs::write(folder.path().join("more.yaml"), more.to_string()).unwrap();
        let agent = &env.bed.agents().unwrap().status().await[0];
        let config = json!({
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": ["rules.yaml", "more.yaml"],
            "alerting": {"alertmanagers": [{"static_configs": [{"targets": alertmanagers}]}]},
            "scrape_configs": [{
                "job_name": "ichor-metrics",
                "honor_labels": shipped("service-monitor.yaml")["spec"]["endpoints"][0]["honorLabels"],
                // The same target labels that the Prometheus Operator adds.
                "static_configs": [{
                    "targets": [agent.http],
                    "labels": {"namespace": "ichor-system", "pod": agent.pod},
                }],
            }],
        });
        let file = folder.path().join("prometheus.yml");
        std::fs::write(&file, config.to_string()).unwrap();
        let address = format!("127.0.0.1:{}", free_port().unwrap());
        let process = tokio::process::Command::new(program.unwrap())
            .arg(format!("--config.file={}", file.display()))
            .arg(format!("--web.listen-address={address}"))
            .args(["--storage.tsdb.path=data", "--log.level=warn"])
            .current_dir(&folder)
            .kill_on_drop(true)
            .spawn();
        let prometheus = Self {
            address,
            since: Timestamp::now(),
            _process: process.unwrap(),
            _folder: folder,
        };
        let up = [("query", "ichor_leader == 1")];
        env.wait("Prometheus to reach the agent", async || {
            let found = prometheus.ask("query", &up).await?;
            let count = found["result"].as_array().map_or(0, Vec::len);
            (count == 1).then_some(()).ok_or(found.to_string())
        })
        .await;
        prometheus
    }

    /// Queries the Prometheus API and returns the response's `data`.
    pub async fn ask(&self, path: &str, query: &[(&str, &str)]) -> Result<Value, String> {
        let url = format!("http://{}/api/v1/{path}", self.address);
        let url = reqwest::Url::parse_with_params(&url, query).unwrap();
        let answer = reqwest::get(url).await.map_err(|e| e.to_string())?;
        let mut answer: Value = answer.json().await.map_err(|e| e.to_string())?;
        match answer["data"].take() {
            Value::Null => Err(answer.to_string()),
            data => Ok(data),
        }
    }

    /// Waits for the alert `name` in `state` and returns it.
    pub async fn alert(&self, env: &TestEnv, name: &str, state: &str) -> Value {
        let what = format!("{name} to be {state}");
        env.wait(&what, async || {
            let alerts = self.ask("alerts", &[]).await?;
            let mut all = alerts["alerts"].as_array().unwrap().iter();
            let found =
                all.find(|alert| alert["labels"]["alertname"] == name && alert["state"] == state);
            found.cloned().ok_or(alerts.to_string())
        })
        .await
    }

    /// The values of the dashboard's variables with "All" selected.
    async fn choose_all(&self, dashboard: &Value) -> Vec<(String, String)> {
        let mut chosen = Vec::new();
        for variable in dashboard["templating"]["list"].as_array().unwrap() {
            let Some(query) = variable["query"]["query"].as_str() else {
                continue;
            };
            let query = fill(query, &chosen);
            let arguments = query.strip_prefix("label_values(").unwrap();
            let (metric, label) = arguments.trim_end_matches(')').rsplit_once(", ").unwrap();
            let path = format!("label/{label}/values");
            let values = self.ask(&path, &[("match[]", metric)]).await.unwrap();
            let values: Vec<String> = serde_json::from_value(values).unwrap();
            let name = variable["name"].as_str().unwrap();
            chosen.push((format!("${name}"), values.join("|")));
        }
        chosen
    }

    /// The series of each panel.
    pub async fn panels(&self, dashboard: &Value) -> Vec<Vec<Series>> {
        let (chosen, mut panels) = (self.choose_all(dashboard).await, Vec::new());
        for panel in dashboard["panels"].as_array().unwrap() {
            let mut all = Vec::new();
            for target in panel["targets"].as_array().unwrap() {
                all.extend(self.series(target, &chosen).await);
            }
            panels.push(all);
        }
        panels
    }

    /// The results of a query, now or since Prometheus started.
    async fn series(&self, target: &Value, chosen: &[(String, String)]) -> Vec<Series> {
        let query = fill(target["expr"].as_str().unwrap(), chosen);
        let [start, end] = [self.since, Timestamp::now()].map(|time| time.as_second().to_string());
        let range = [
            ("query", query.as_str()),
            (
                "start",
                if target["instant"] == true {
                    &end
                } else {
                    &start
                },
            ),
            ("end", &end),
            ("step", "1"),
        ];
        let found = self.ask("query_range", &range).await.unwrap();
        let series: Vec<_> = found["result"].as_array().unwrap().iter().collect();

        series
            .into_iter()
            .map(|one| Series::new(target, one))
            .collect()
    }
}

fn fill(query: &str, chosen: &[(String, String)]) -> String {
    let fill = |query: String, (name, value): &(String, String)| query.replace(name, value);
    chosen.iter().fold(query.to_owned(), fill)
}
