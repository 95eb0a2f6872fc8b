//! Serves `/livez`, `/readyz` and `/metrics` over plain HTTP.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use ichor_webhook::Readiness;
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub struct Health {
    pub registry: Registry,
    /// Whether the webhook has a certificate. Readiness never depends on leadership or locks,
    /// because every replica serves the webhook.
    pub webhook: Readiness,
}

/// Serves until `stop`. Fails if the port cannot be bound.
pub async fn serve(
    listen: SocketAddr,
    health: Health,
    stop: CancellationToken,
) -> std::io::Result<()> {
    let router = Router::new()
        .route("/livez", get(|| async { "ok" }))
        .route("/readyz", get(ready))
        .route("/metrics", get(metrics))
        .with_state(Arc::new(health));
    serve_routes(listen, router, stop).await
}

/// Serves the CA publisher's `/readyz`, which fails while `failure` holds a message.
pub async fn serve_readiness(
    listen: SocketAddr,
    failure: watch::Receiver<Option<String>>,
    stop: CancellationToken,
) -> std::io::Result<()> {
    let ready = move || {
        std::future::ready(match failure.borrow().clone() {
            Some(why) => (StatusCode::SERVICE_UNAVAILABLE, why),
            None => (StatusCode::OK, "ok".to_owned()),
        })
    };
    serve_routes(listen, Router::new().route("/readyz", get(ready)), stop).await
}

async fn serve_routes(
    listen: SocketAddr,
    router: Router,
    stop: CancellationToken,
) -> std::io::Result<()> {
    let listener = TcpListener::from_std(ichor_webhook::listen::bind(listen)?)?;
    tracing::info!(listen = %listener.local_addr()?, "serving health and metrics");
    axum::serve(listener, router)
        .with_graceful_shutdown(async move { stop.cancelled().await })
        .await
}

async fn ready(State(health): State<Arc<Health>>) -> Response {
    match health.webhook.check() {
        Ok(()) => "ok".into_response(),
        Err(why) => (StatusCode::SERVICE_UNAVAILABLE, why).into_response(),
    }
}

async fn metrics(State(health): State<Arc<Health>>) -> Response {
    let mut text = String::new();
    if prometheus_client::encoding::text::encode(&mut text, &health.registry).is_err() {
        return StatusCode::INTERNAL_SERVER_ERROR.into_response();
    }
    (
        [(
            header::CONTENT_TYPE,
            "application/openmetrics-text; version=1.0.0; charset=utf-8",
        )],
        text,
    )
        .into_response()
}
