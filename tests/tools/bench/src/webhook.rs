//! Benchmarks admission reviews, a write with and without the webhook, and `override check`.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::Request;
use http_body_util::BodyExt as _;
use ichor_bed::assets::own_program;
use ichor_bed::bed::{Bed, BedOptions, objects};
use ichor_bed::error::{BedError, Result};
use ichor_fake_kubernetes::Api;
use ichor_fake_kubernetes::objects::object_in;
use ichor_fake_kubernetes::resources::CONFIG_MAP;
use ichor_webhook::metrics::Metrics;
use ichor_webhook::users::GITOPS;
use ichor_webhook::{Judge, Users, WebhookConfig, router};
use kube::Client;
use serde_json::{Value, json};
use tower::ServiceExt as _;

use crate::Size;
use crate::command::measure;
use crate::table::Row;

const PATH: &str = "/validate";

fn refused(error: impl std::fmt::Display) -> BedError {
    BedError::Refused(error.to_string())
}

/// Runs the benchmark and reports progress on stderr.
pub async fn run(size: Size) -> Result<Vec<Row>> {
    let (count, runs) = size.choose((20_000, 20), (10, 1));
    eprintln!("{count} reviews of each kind, on one core");
    #[allow(clippy::disallowed_methods, reason = "no simulation runs this")]
    let mut rows = tokio::task::spawn_blocking(move || {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(refused)?
            .block_on(reviews(count))
    })
    .await
    .map_err(refused)??;
    rows.extend(through_the_api_server(runs).await?);
    Ok(rows)
}

/// An API server that has Argo CD but no Applications, and denies every access review.
fn stand_in() -> Client {
    let data = json!({"data": {"application.resourceTrackingMethod": "annotation"}});
    let api = Api::with_objects([object_in(CONFIG_MAP, "argocd", "argocd-cm", data)]);
    api.settings().records_requests = false;
    api.client()
}

fn review(user: &str) -> String {
    let machine = |label: &str| {
        json!({
            "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosMachine",
            "metadata": {"name": "m1", "namespace": "default", "uid": "u", "labels": {"x": label}},
            "spec": {"clusterRef": {"name": "demo"}, "role": "worker", "address": "192.0.2.1", "approved": true},
        })
    };
    json!({
        "apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview",
        "request": {
            "uid": "00000000-0000-0000-0000-000000000000",
            "kind": {"group": "ichor.maesh.dev", "version": "v1alpha1", "kind": "TalosMachine"},
            "resource": {"group": "ichor.maesh.dev", "version": "v1alpha1", "resource": "talosmachines"},
            "name": "m1", "namespace": "default", "operation": "UPDATE",
            "userInfo": {"username": user, "groups": ["system:authenticated"]},
            "object": machine("new"), "oldObject": machine("old"), "dryRun": false,
        },
    })
    .to_string()
}

async fn reviews(count: usize) -> Result<Vec<Row>> {
    let users = Users::new("ichor-system", "ichor-agent", "argocd", GITOPS);
    let config = WebhookConfig::new("ichor-system", "ichor-agent-0", users);
    let judge = Judge::new(&config, stand_in(), Metrics::default());
    let router = router(judge);
    let mut rows = Vec::new();
    for (what, user) in [
        ("untracked write by anybody", "eve"),
        (
            "write by an exempt account",
            "system:serviceaccount:argocd:argocd-application-controller",
        ),
    ] {
        let body = review(user);
        let mut times = Vec::with_capacity(count);
        for _ in 0..count {
            let request = Request::post(PATH)
                .header("content-type", "application/json")
                .body(axum::body::Body::from(body.clone()))
                .map_err(refused)?;
            let began = Instant::now();
            let response = router
                .clone()
                .oneshot(request)
                .await
                .unwrap_or_else(|never: Infallible| match never {});
            let answer = response.into_body().collect().await.map_err(refused)?;
            times.push(began.elapsed());
            let answer: Value = serde_json::from_slice(&answer.to_bytes()).map_err(refused)?;
            if answer["response"]["allowed"] != true {
                return Err(refused(format!("{what} was refused: {answer}")));
            }
        }
        let spent: Duration = times.iter().sum();
        times.sort_unstable();
        let p99 = times.get(count * 99 / 100).copied().unwrap_or_default();
        #[allow(clippy::cast_precision_loss)] // a figure for people
        let rate = count as f64 / spent.as_secs_f64();
        rows.push(Row {
            what: format!("webhook, {what}: reviews per second, one core"),
            unit: "/s",
            peer: None,
            ours: rate,
            wanted: None,
        });
        rows.push(Row {
            what: format!("webhook, {what}: 99 of 100 within"),
            unit: "ms",
            peer: None,
            ours: p99.as_secs_f64() * 1000.0,
            wanted: None,
        });
    }
    Ok(rows)
}

async fn through_the_api_server(runs: usize) -> Result<Vec<Row>> {
    let plugin = own_program("kubectl-ichor", "KUBECTL_ICHOR", |line| {
        eprintln!("{line}");
    })
    .await?;
    let bed = Bed::start(BedOptions {
        control_planes: 1,
        workers: 1,
        progress: Arc::new(|line| eprintln!("{line}")),
        ..BedOptions::default()
    })
    .await?;
    let kubeconfig = bed.kubeconfig().display().to_string();
    let env = [("KUBECONFIG", kubeconfig.as_str())];
    let kubectl = bed.control_plane().kubectl();

    eprintln!("override check, beside kubectl auth can-i");
    let verb = ["auth", "can-i", "override", "talosmachines.ichor.maesh.dev"];
    let can_i = measure(kubectl, &verb, &env, runs)?;
    let check = measure(&plugin, &["override", "check"], &env, runs)?;

    eprintln!("kubectl patch, with the webhook and without");
    let patch = || -> Result<f64> {
        let mut fastest = f64::INFINITY;
        for run in 0..runs {
            let label = format!(r#"{{"metadata":{{"labels":{{"bench":"{run}"}}}}}}"#);
            let args = [
                "--context",
                "editor",
                "patch",
                "tm",
                "worker-1",
                "--type=merge",
                "-p",
                &label,
            ];
            fastest = fastest.min(measure(kubectl, &args, &env, 1)?.wall);
        }
        Ok(fastest)
    };
    let with = patch()?;
    objects::remove_webhooks(&bed.client("admin").await?).await?;
    // The API server takes a moment to observe the deletion.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let without = patch()?;
    bed.stop().await?;
    Ok(vec![
        Row {
            what: "kubectl patch of a machine, with the webhook against without".to_owned(),
            unit: "s",
            peer: Some(without),
            ours: with,
            wanted: Some(1.5),
        },
        Row {
            what: "override check against kubectl auth can-i".to_owned(),
            unit: "s",
            peer: Some(can_i.wall),
            ours: check.wall,
            wanted: None,
        },
        Row {
            what: "override check: time".to_owned(),
            unit: "s",
            peer: None,
            ours: check.wall,
            wanted: Some(0.1),
        },
    ])
}
