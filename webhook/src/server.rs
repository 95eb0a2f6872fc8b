//! The HTTPS server. It limits the size, duration and concurrency of reviews.

use std::io;
use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Json, Router};
use axum_server::Handle;
use axum_server::accept::NoDelayAcceptor;
use axum_server::tls_rustls::{RustlsAcceptor, RustlsConfig};
use futures::FutureExt;
use ichor_api::names::OVERRIDE_RECEIPT;
use kube::Client;
use prometheus_client::registry::Registry;
use tokio_util::sync::CancellationToken;

use crate::answer::{Admitted, Refusal};
use crate::config::WebhookConfig;
use crate::judge::Judge;
use crate::metrics::{Metrics, PathLabels, ReviewLabels};
use crate::paths::Entry;
use crate::record;
use crate::review::{self, Malformed, Operation, Request};
use crate::tls::{Certificates, Keeper, Readiness};

/// How long open connections have to finish at shutdown.
const GRACE: Duration = Duration::from_secs(10);

/// Why the server failed.
#[derive(Debug, thiserror::Error)]
pub enum WebhookError {
    /// The address cannot be bound.
    #[error("failed to listen for admission reviews on {address}: {source}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// TLS cannot be configured.
    #[error("failed to set up TLS for the webhook: {0}")]
    Tls(#[from] rustls::Error),
    /// The server stopped unexpectedly.
    #[error("the webhook server stopped unexpectedly: {0}")]
    Serve(#[source] io::Error),
}

/// The admission server, listening but not serving yet.
pub struct Webhook {
    judge: Arc<Judge>,
    certificates: Arc<Certificates>,
    keeper: Keeper,
    listener: std::net::TcpListener,
    address: SocketAddr,
}

impl Webhook {
    /// Binds the address. Call [`Webhook::serve`] to start serving.
    ///
    /// `client` is used for direct reads, access reviews and certificate management. Errors: the
    /// address is in use.
    pub fn bind(config: &WebhookConfig, client: Client) -> Result<Self, WebhookError> {
        let listen = |source| WebhookError::Listen {
            address: config.listen,
            source,
        };
        let listener = crate::listen::bind(config.listen).map_err(listen)?;
        let address = listener.local_addr().map_err(listen)?;
        let metrics = Metrics::default();
        let certificates = Arc::new(Certificates::new(metrics.clone()));
        Ok(Self {
            keeper: Keeper::new(config, client.clone(), certificates.clone()),
            judge: Judge::new(config, client, metrics),
            certificates,
            listener,
            address,
        })
    }

    /// The bound address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Adds the webhook's metrics to the agent's registry.
    pub fn register(&self, registry: &mut Registry) {
        self.judge.metrics.register(registry);
    }

    /// A handle that reports whether the server can serve TLS; for `/readyz`.
    pub fn readiness(&self) -> Readiness {
        Readiness(self.certificates.clone())
    }

    /// The state that the reviews share. [`Judge::settled`] waits for pending audit records.
    pub fn judge(&self) -> Arc<Judge> {
        self.judge.clone()
    }

    /// Serves until `shutdown`, then finishes pending work.
    ///
    /// Errors: TLS cannot be configured, or the socket fails. A missing certificate is not an
    /// error: loading is retried, handshakes fail in the meantime, and [`Webhook::readiness`]
    /// reports why.
    pub async fn serve(self, shutdown: CancellationToken) -> Result<(), WebhookError> {
        let routes = router(self.judge.clone());
        let stop = shutdown.child_token();
        let serving = serve_tls(self.listener, self.certificates, routes, stop.clone());
        let keeping = self.keeper.run(stop.clone());
        tracing::info!(address = %self.address, "serving admission reviews");
        let serving = async {
            let served = serving.await;
            // If the server stops unexpectedly, stop refreshing certificates too.
            stop.cancel();
            served
        };
        let (served, ()) = tokio::join!(serving, keeping);
        // Finish recording the most recently admitted writes.
        let _ = tokio::time::timeout(GRACE, self.judge.settled()).await;
        served
    }
}

/// Serves `routes` over TLS on `listener` until `shutdown`, then gives open connections a few
/// seconds to finish. Each handshake uses the current certificate in `certificates`.
///
/// Errors: TLS cannot be configured, or the socket fails.
pub async fn serve_tls(
    listener: std::net::TcpListener,
    certificates: Arc<Certificates>,
    routes: Router,
    shutdown: CancellationToken,
) -> Result<(), WebhookError> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut tls = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_cert_resolver(certificates);
    tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    // Each handshake runs in its own task, so that a stalled connection does not block others.
    let acceptor = RustlsAcceptor::new(RustlsConfig::from_config(Arc::new(tls)))
        .acceptor(NoDelayAcceptor::new());
    let handle = Handle::new();
    let server = axum_server::from_tcp(listener)
        .map_err(WebhookError::Serve)?
        .acceptor(acceptor)
        .handle(handle.clone())
        .serve(routes.into_make_service());
    let stopping = async {
        shutdown.cancelled().await;
        handle.graceful_shutdown(Some(GRACE));
        std::future::pending::<()>().await;
    };
    tokio::select! {
        served = server => served.map_err(WebhookError::Serve),
        () = stopping => Ok(()),
    }
}

/// The routes without TLS, which tests call directly and [`Webhook::serve`] serves.
pub fn router(judge: Arc<Judge>) -> Router {
    let mut router = Router::new();
    for entry in Entry::ALL {
        router = router.route(
            entry.path(),
            post(
                move |State(judge): State<Arc<Judge>>, body: Result<Bytes, BytesRejection>| {
                    answer(entry, judge, body)
                },
            ),
        );
    }
    router
        .layer(DefaultBodyLimit::max(judge.limits.body))
        .with_state(judge)
}

async fn answer(entry: Entry, judge: Arc<Judge>, body: Result<Bytes, BytesRejection>) -> Response {
    let body = match body {
        Ok(body) => body,
        Err(rejection) => return (rejection.status(), rejection.body_text()).into_response(),
    };
    let began = Instant::now();
    let mut request = match Request::parse(&body) {
        Ok(request) => request,
        Err(Malformed { uid: None, message }) => {
            return (StatusCode::BAD_REQUEST, message).into_response();
        }
        Err(Malformed {
            uid: Some(uid),
            message,
        }) => {
            let refused = Err(Refusal::Unreadable(message));
            return Json(review::response(&uid, "", &refused)).into_response();
        }
    };
    drop(body);
    request.exempt = judge.users.is_exempt(&request.user_info.username);
    let mut judged = judged(entry, &judge, &mut request).await;
    if let Ok(admitted) = &mut judged
        && admitted.crossing.is_some()
        && expects_receipt(&request)
    {
        admitted.warnings.insert(0, OVERRIDE_RECEIPT.to_owned());
    }
    let path = entry.as_str();
    let labels = ReviewLabels {
        path,
        answer: judged
            .as_ref()
            .map_or_else(Refusal::rule_name, |_| "allowed"),
    };
    judge.metrics.reviews.get_or_create(&labels).inc();
    let (durations, seconds) = (&judge.metrics.durations, began.elapsed().as_secs_f64());
    durations
        .get_or_create(&PathLabels { path })
        .observe(seconds);
    let user = request.user_info.username.clone();
    let response = Json(review::response(&request.uid, &user, &judged));
    match judged {
        Ok(admitted) => record::spawn(&judge, request, admitted),
        Err(refusal) => tracing::info!(
            path, %user, operation = ?request.operation,
            object = %format!("{}/{}", request.namespace, request.name()),
            dry_run = request.dry_run, rule = refusal.rule_name(), "admission request denied: {refusal}"
        ),
    }
    response.into_response()
}

/// These writes pass even if no agent responds, so the plugin needs to hear that one did.
fn expects_receipt(request: &Request) -> bool {
    !request.dry_run
        && request.is_from_plugin()
        && match request.operation {
            Operation::Update => true,
            Operation::Delete => request.resource.resource == "talosconfigpatches",
            Operation::Create | Operation::Other => false,
        }
}

/// Validates a request within the concurrency and time limits, and turns a panic into a response.
async fn judged(
    entry: Entry,
    judge: &Arc<Judge>,
    request: &mut Request,
) -> Result<Admitted, Refusal> {
    let limit = judge.limits.review;
    let bounded = async {
        let _permit = judge.permits.acquire().await.ok();
        entry.identify(judge, request).await?;
        entry.judge(judge, request).await
    };
    let caught = AssertUnwindSafe(bounded).catch_unwind();
    let cause = match tokio::time::timeout(limit, caught).await {
        Ok(Ok(Err(Refusal::CannotTell(cause)))) => cause,
        Ok(Ok(judged)) => return judged,
        Ok(Err(_)) => "internal error in the webhook (the agent's log has the panic)".to_owned(),
        Err(_) => format!(
            "the review timed out after {} ms, because the API server or the agent is overloaded",
            limit.as_millis()
        ),
    };
    if entry == Entry::Holders {
        return Ok(Admitted::default().unchecked(request, &cause));
    }
    Err(Refusal::CannotTell(cause))
}
