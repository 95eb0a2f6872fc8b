//! Sends requests to the API of a Git host, and explains their failures.

use std::time::Duration;

use http::{HeaderMap, Method, StatusCode, header};
use serde_json::Value;

use super::{Credential, REDIRECTS};
use crate::client::proxy;
use crate::git::Error;
use crate::git::checkout::Git;
use crate::git::process::said;
use crate::git::remote::redirected;

/// The largest response that is read, in bytes.
const RESPONSE: usize = 32 << 20;

pub(super) struct Client {
    pub http: reqwest::Client,
    pub credential: Credential,
    pub authorization: String,
}

impl Client {
    /// Sends a request. Returns `None` if the response is 404 or is not JSON.
    pub async fn send(
        &self,
        method: Method,
        url: &str,
        body: Option<&Value>,
    ) -> Result<Option<Value>, Error> {
        let mut url = url::Url::parse(url).map_err(|error| {
            Error::Impossible(format!("cannot use the API URL {url:?}: {error}"))
        })?;
        let host = url.origin().ascii_serialization();
        let unreachable = |error: reqwest::Error| {
            let cause = crate::ui::error::chain(&error.without_url());
            Error::Unavailable {
                what: format!("the request to {host} failed: {cause}"),
                next: "Check your network and Git's proxy and CA settings, then run the command again.".to_owned(),
            }
        };
        let mut redirects = 0;
        loop {
            let mut request = self
                .http
                .request(method.clone(), url.clone())
                .header(header::AUTHORIZATION, &self.authorization)
                .header(header::ACCEPT, "application/json");
            if let Some(body) = body {
                request = request.json(body);
            }
            let mut response = request.send().await.map_err(unreachable)?;
            let status = response.status();
            if status.is_redirection()
                && let Some(to) =
                    value(response.headers(), "location").and_then(|to| url.join(to).ok())
            {
                // The origin includes the scheme and port.
                if to.origin() != url.origin() {
                    return Err(redirected(&host, &to));
                }
                if redirects < REDIRECTS {
                    (url, redirects) = (to, redirects + 1);
                    continue;
                }
            }
            let mut bytes = Vec::new();
            while bytes.len() <= RESPONSE
                && let Some(chunk) = response.chunk().await.map_err(unreachable)?
            {
                bytes.extend_from_slice(&chunk);
            }
            return match status {
                StatusCode::NOT_FOUND => Ok(None),
                _ if status.is_success() => Ok(serde_json::from_slice(&bytes).ok()),
                _ => Err(self.failure(&host, status, response.headers(), &bytes)),
            };
        }
    }

    fn failure(&self, host: &str, status: StatusCode, headers: &HeaderMap, body: &[u8]) -> Error {
        // A body that is not JSON is usually a proxy's HTML page.
        let body: Value = serde_json::from_slice(body).unwrap_or_default();
        let details = ["/message", "/error", "/errors/0/message"]
            .into_iter()
            .filter_map(|at| body.pointer(at));
        let mut parts = vec![format!("HTTP {}", status.as_u16())];
        parts.extend(details.map(|detail| {
            detail
                .as_str()
                .map_or_else(|| detail.to_string(), str::to_owned)
        }));
        let detail = said(self.credential.redact(&parts.join(": ")).as_bytes());
        // GitHub reports rate limits as 403 too.
        let is_limited = status == StatusCode::TOO_MANY_REQUESTS
            || value(headers, "x-ratelimit-remaining") == Some("0")
            || headers.contains_key(header::RETRY_AFTER)
            || detail.contains("rate limit");
        let (what, next) = match status.as_u16() {
            403 | 429 if is_limited => {
                return Error::Unavailable {
                    what: format!("the API rate limit of {host} was exceeded ({detail})"),
                    next: format!("Run the command again {}.", retry_time(headers)),
                };
            }
            408 | 500.. => {
                return Error::unavailable(format!("{host} returned a server error ({detail})"));
            }
            300..=399 => ("keeps redirecting the request", "Check the repository URL"),
            401 => ("rejected the token", "Provide a valid token"),
            403 => (
                "denied access",
                "Give the token permission to read and write pull requests",
            ),
            _ => ("rejected the request", "Fix the reported problem"),
        };
        Error::Failed {
            what: format!("{host} {what} ({detail})"),
            next: format!("{next}, then run the command again."),
        }
    }
}

fn value<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    headers.get(name)?.to_str().ok()
}

fn retry_time(headers: &HeaderMap) -> String {
    let number = |name| value(headers, name)?.parse::<i64>().ok();
    let reset = number("x-ratelimit-reset").or_else(|| number("ratelimit-reset"));
    let reset = reset.and_then(|seconds| k8s_openapi::jiff::Timestamp::from_second(seconds).ok());
    match (number("retry-after"), reset) {
        (Some(seconds), _) => format!("in {seconds}s"),
        (None, Some(time)) => format!("after {time}"),
        (None, None) => "in a few minutes".to_owned(),
    }
}

/// An HTTP client with Git's CA and proxy settings. It never follows a redirect on its own.
pub(super) async fn connect(git: &Git, root: &str) -> Result<reqwest::Client, Error> {
    let problem = |what: String| {
        Error::Failed {
        what,
        next: "Fix your Git configuration, then run the command again:\n  git config --list --show-origin".to_owned(),
    }
    };
    // reqwest uses the process-wide provider, which is the first one installed.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let mut builder = reqwest::Client::builder()
        .user_agent(concat!("kubectl-ichor/", env!("CARGO_PKG_VERSION")))
        .redirect(reqwest::redirect::Policy::none())
        .timeout(Duration::from_secs(20))
        .no_proxy();
    let authority = match git.access.env.get("GIT_SSL_CAINFO") {
        Some(file) => Some(file.to_owned()),
        None => git.setting("http.sslCAInfo", root).await,
    };
    if let Some(file) = authority {
        let pem = std::fs::read(&file).map_err(|e| {
            problem(format!(
                "cannot read the CA file {file} (http.sslCAInfo): {e}"
            ))
        })?;
        let certificates = reqwest::Certificate::from_pem_bundle(&pem);
        let certificates = certificates.map_err(|_| {
            problem(format!(
                "the CA file {file} (http.sslCAInfo) contains no valid certificates"
            ))
        })?;
        builder = builder.tls_certs_merge(certificates);
    }
    let configured = git.setting("http.proxy", root).await;
    let uri = root.parse::<http::Uri>().unwrap_or_default();
    if let Some(address) = proxy::choose(configured.as_deref(), &uri, &git.access.env) {
        let proxy = reqwest::Proxy::all(address);
        builder = builder.proxy(proxy.map_err(|_| {
            problem("the proxy URL in http.proxy or HTTPS_PROXY is invalid".to_owned())
        })?);
    }
    builder.build().map_err(|error| {
        problem(format!(
            "cannot set up HTTPS: {}",
            crate::ui::error::chain(&error)
        ))
    })
}
