//! Runs real Renovate on the Flux example, with versions from a registry on loopback.

use std::collections::BTreeMap;

use axum::Json;
use axum::http::{Method, StatusCode, Uri};
use ichor_bed::assets::workspace_root;
use serde_json::{Value, json};

const TALOS: [&str; 8] = [
    "v1.13.9",
    "v1.13.10",
    "v1.14.1",
    "v1.14.2",
    "v1.15.0",
    "v1.15.1",
    "v1.16.0",
    "v1.17.0-alpha.0",
];
const KUBELET: [&str; 6] = [
    "v1.36.3",
    "v1.36.4",
    "v1.36.5-fat",
    "v1.37.0",
    "v1.37.1",
    "v1.38.0-rc.0",
];

/// Answers as GitHub's GraphQL API, and as an image registry.
async fn versions(method: Method, uri: Uri) -> (StatusCode, Json<Value>) {
    if method == Method::POST {
        let nodes: Vec<_> = (0..).zip(TALOS).map(|(id, version)| json!({
            "version": version, "name": version, "id": id, "url": "http://127.0.0.1", "description": "",
            "isDraft": false, "isPrerelease": version.contains('-'), "releaseTimestamp": "2026-10-01T00:00:00Z",
        })).collect();
        let payload = json!({"nodes": nodes, "pageInfo": {"hasNextPage": false}});
        return (
            StatusCode::OK,
            Json(json!({"data": {"repository": {"isRepoPrivate": false, "payload": payload}}})),
        );
    }
    let status = if uri.path().contains("/manifests/") {
        StatusCode::NOT_FOUND
    } else {
        StatusCode::OK
    };
    (status, Json(json!({"tags": KUBELET})))
}

#[tokio::test]
async fn renovate_proposes_each_minor_version_of_both_fields_and_leaves_a_pin() {
    let programs = std::env::var("ICHOR_RENOVATE").expect("run: make proof SHARDS=renovate");
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async { axum::serve(listener, axum::Router::new().fallback(versions)).await });
    let home = tempfile::tempdir().unwrap();
    let redirection = json!({"githubTokenWarn": false, "fetchChangeLogs": "off", "baseDir": home.path().join("base"), "packageRules": [
        {"matchDatasources": ["docker", "github-releases"], "registryUrls": [url]},
        {"matchDatasources": ["docker"], "overridePackageName": "siderolabs/kubelet"},
    ]});
    let script = r#"cp -R "$0/flux" repository && cd repository && sed -i 's/# pins:/pins:/' talos/demo/cluster.yaml && grep -q '^    pins:' talos/demo/cluster.yaml && cp "$0/renovate.json" . && git init -q && git add . && renovate --platform=local"#;
    let mut shell = tokio::process::Command::new("sh");
    shell
        .args(["-c", script])
        .arg(workspace_root().join("deploy/examples"))
        .current_dir(&home);
    shell
        .env_clear()
        .env("HOME", home.path())
        .env("PATH", format!("{programs}:/usr/bin:/bin"));
    shell.envs([
        ("LOG_LEVEL", "debug"),
        ("LOG_FORMAT", "json"),
        ("RENOVATE_CONFIG", &redirection.to_string()),
    ]);
    let output = shell.output().await.unwrap();
    let log = String::from_utf8(output.stdout).unwrap();
    assert!(
        output.status.success(),
        "{log}{}",
        String::from_utf8_lossy(&output.stderr)
    );

    let mut entries = log
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let found = entries
        .find(|entry| entry["msg"] == "packageFiles with updates")
        .expect(&log);
    let mut branches = BTreeMap::new();
    for dependency in found["config"]["regex"][0]["deps"].as_array().unwrap() {
        for update in dependency["updates"].as_array().unwrap() {
            branches.insert(
                update["branchName"].to_string(),
                update["newValue"].as_str().unwrap(),
            );
        }
    }
    let mut proposed: Vec<_> = branches.into_values().collect();
    proposed.sort_unstable();
    assert_eq!(
        proposed,
        ["v1.14.2", "v1.15.1", "v1.16.0", "v1.36.4", "v1.37.1"],
        "{found:#}"
    );
}
