//! Builds the Kubernetes client that the agent, the webhook and the plugin use.
//!
//! kube's own constructors leave Nagle's algorithm on (some 40 ms on every fresh
//! connection) and retry 429, 503 and 504 for every request. Here only reads are retried: the
//! 429 of an eviction is a PodDisruptionBudget's decision, and a repeated write may apply twice.

mod retry;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use http::header::USER_AGENT;
use http::{HeaderValue, Response};
use hyper::body::{Body, Frame, Incoming};
use hyper_rustls::{
    DefaultServerNameResolver, FixedServerNameResolver, HttpsConnector, ResolveServerName,
};
use hyper_util::client::legacy::Client as HttpClient;
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::client::legacy::connect::{Connection, HttpConnector};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use kube::client::ConfigExt;
use kube::{Client, Config};
use tokio::time::{Instant, Sleep, sleep};
use tower::timeout::error::Elapsed;
use tower::{BoxError, Service, ServiceBuilder};

/// The timeout for the response headers. The API server ends its own requests after 60 s, so a
/// longer wait means that it is dead. A watch responds at once, so this does not limit its length.
const ANSWER_WITHIN: Duration = Duration::from_secs(65);

/// How long a response body may be idle. The API server closes a quiet watch sooner, so a longer
/// gap means a stalled connection that still looks alive.
const SILENT_FOR: Duration = Duration::from_secs(300);

/// A server that loses power does not reset its connections. The kernel probes an idle
/// connection at this interval, so that a watch on a dead server fails and is reopened.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// The number of unacknowledged probes that ends a connection.
const PROBES: u32 = 3;

/// Identifies Ichor in the audit log, unless the config sets its own `User-Agent`.
const AGENT: &str = concat!("ichor/", env!("CARGO_PKG_VERSION"));

/// Why a client could not be created.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// TLS material or credentials that cannot be used.
    #[error("failed to set up the connection to the API server: {0}")]
    Config(#[source] Box<kube::Error>),
    /// The proxy scheme is not supported.
    #[error("unsupported proxy {0}: use an http:// or socks5:// URL")]
    Proxy(String),
    /// `tls-server-name` is neither a DNS name nor an IP address.
    #[error("invalid tls-server-name {0:?}: use a DNS name or an IP address")]
    ServerName(String),
}

impl From<kube::Error> for ConnectError {
    fn from(error: kube::Error) -> Self {
        Self::Config(Box::new(error))
    }
}

/// Builds a client without Nagle's delay that retries only throttled reads. A request fails after
/// 65 s without a response, so that a dead server cannot block a controller forever.
///
/// Errors: unusable TLS material, credentials or proxy in `config`.
pub fn client(config: Config) -> Result<Client, ConnectError> {
    connect(config, &[])
}

/// Like [`client`], with all requests on one HTTP/2 connection if the server offers that protocol.
/// On a slow link, each further connection would cost a short-lived program two round trips.
pub fn multiplexed(config: Config) -> Result<Client, ConnectError> {
    connect(config, &["h2", "http/1.1"])
}

/// Without `protocols` to negotiate, the client uses HTTP/1.1.
fn connect(mut config: Config, protocols: &[&str]) -> Result<Client, ConnectError> {
    if !config.headers.iter().any(|(name, _)| name == USER_AGENT) {
        config
            .headers
            .push((USER_AGENT, HeaderValue::from_static(AGENT)));
    }
    let mut http = HttpConnector::new();
    http.set_nodelay(true);
    http.enforce_http(false);
    http.set_keepalive(Some(PROBE_INTERVAL));
    http.set_keepalive_interval(Some(PROBE_INTERVAL));
    http.set_keepalive_retries(Some(PROBES));
    // The kernel sends no probes while a request is unacknowledged.
    #[cfg(target_os = "linux")]
    http.set_tcp_user_timeout(Some(PROBE_INTERVAL * (PROBES + 1)));
    http.set_connect_timeout(config.connect_timeout);
    match config.proxy_url.clone() {
        None => stack(config, protocols, http),
        Some(proxy) if proxy.scheme_str() == Some("socks5") => {
            stack(config, protocols, SocksV5::new(proxy, http))
        }
        Some(proxy) if proxy.scheme_str() == Some("http") => {
            stack(config, protocols, Tunnel::new(proxy, http))
        }
        Some(proxy) => Err(ConnectError::Proxy(proxy.to_string())),
    }
}

fn stack<C>(config: Config, protocols: &[&str], connector: C) -> Result<Client, ConnectError>
where
    C: Service<http::Uri> + Clone + Send + Sync + 'static,
    C::Response: Connection + hyper::rt::Read + hyper::rt::Write + Send + Unpin + 'static,
    C::Future: Send + 'static,
    C::Error: std::error::Error + Send + Sync + 'static,
{
    let namespace = config.default_namespace.clone();
    let mut tls = config.rustls_client_config()?;
    tls.alpn_protocols = protocols
        .iter()
        .map(|name| name.as_bytes().to_vec())
        .collect();
    let server_name: Arc<dyn ResolveServerName + Send + Sync> = match &config.tls_server_name {
        Some(name) => {
            let parsed = name.clone().try_into();
            let parsed = parsed.map_err(|_| ConnectError::ServerName(name.clone()))?;
            Arc::new(FixedServerNameResolver::new(parsed))
        }
        None => Arc::new(DefaultServerNameResolver::default()),
    };
    let https = HttpsConnector::new(connector, tls, false, server_name);
    // Pings end a shared connection to a frozen server, whose kernel still answers the probes.
    let http = HttpClient::builder(TokioExecutor::new())
        .timer(TokioTimer::new())
        .http2_keep_alive_interval(PROBE_INTERVAL)
        .http2_keep_alive_timeout(PROBE_INTERVAL * PROBES)
        .build::<_, kube::client::Body>(https);
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(config.auth_layer()?)
        .layer(config.extra_headers_layer()?)
        .map_response(|answer: Response<Incoming>| answer.map(Unbroken::new))
        .timeout(ANSWER_WITHIN)
        .map_err(BoxError::from)
        .retry(retry::ThrottledReads::default())
        .service(http);
    Ok(Client::new(service, namespace))
}

/// A response body that fails after it has been idle for [`SILENT_FOR`].
struct Unbroken<B> {
    body: B,
    silent: Pin<Box<Sleep>>,
}

impl<B> Unbroken<B> {
    fn new(body: B) -> Self {
        let silent = Box::pin(sleep(SILENT_FOR));
        Self { body, silent }
    }
}

impl<B: Body<Error: Into<BoxError>> + Unpin> Body for Unbroken<B> {
    type Data = B::Data;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, BoxError>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) {
            self.silent.as_mut().reset(Instant::now() + SILENT_FOR);
            return Poll::Ready(frame.map(|frame| frame.map_err(Into::into)));
        }
        ready!(self.silent.as_mut().poll(cx));
        Poll::Ready(Some(Err(Elapsed::new().into())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::api::core::v1::Namespace;
    use kube::Api;

    // The paused clock advances whenever all tasks are idle.
    #[tokio::test(start_paused = true)]
    async fn request_without_a_response_times_out() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let mut config = Config::new(url.parse().unwrap());
        config.connect_timeout = None;
        let api: Api<Namespace> = Api::all(client(config).unwrap());
        let error = tokio::select! {
            answer = api.get("default") => answer.unwrap_err(),
            () = async {
                let _taken = listener.accept().await.unwrap();
                tokio::time::sleep(Duration::from_secs(600)).await;
            } => panic!("it still waits after ten minutes"),
        };
        let kube::Error::Service(cause) = error else {
            panic!("{error}");
        };
        assert!(cause.is::<tower::timeout::error::Elapsed>(), "{cause}");
    }
    struct Silent;

    impl Body for Silent {
        type Data = hyper::body::Bytes;
        type Error = BoxError;

        fn poll_frame(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Self::Data>, BoxError>>> {
            Poll::Pending
        }
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_response_body_times_out() {
        let mut body = Unbroken::new(Silent);
        let frame = std::future::poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await;
        assert!(frame.is_some_and(|frame| frame.is_err()));
    }
}
