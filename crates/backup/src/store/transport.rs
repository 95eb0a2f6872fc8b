//! Sends requests, and reduces failures to causes that are safe to publish in status.
//!
//! The endpoint can be any server that the agent reaches, so no part of a response is quoted.

use std::error::Error;
use std::io;

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use http_body_util::{BodyExt as _, Limited};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use reqwest::StatusCode;

/// The limit for one page of a listing, which the library buffers.
const MAX_PAGE: usize = 8 << 20;

/// The S3 error codes that are reported, each with advice.
const CODES: [&str; 10] = [
    "AccessDenied: check the credentials and their permissions",
    "AuthorizationHeaderMalformed: check the region",
    "EntityTooLarge: the store limits the size of objects",
    "InvalidAccessKeyId: check the access key ID",
    "NoSuchBucket: check the name of the bucket, or create it",
    "NoSuchKey: the object does not exist",
    "QuotaExceeded: the bucket is full",
    "RequestTimeTooSkewed: check the clocks",
    "SignatureDoesNotMatch: check the secret access key",
    "SlowDown: the store is limiting requests",
];

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    /// The store refused the request, with this status and explanation.
    #[error("the store returned HTTP {0} ({1})")]
    Status(u16, &'static str),
    /// The store is unreachable.
    #[error("the connection to the store failed: {0}")]
    Connection(String),
    /// The response cannot be parsed.
    #[error("the response is not valid for the S3 API. Check the endpoint")]
    InvalidResponse,
}

impl Cause {
    pub(super) fn of(error: &(dyn Error + 'static)) -> Self {
        let chain = || std::iter::successors(Some(error), |&error| error.source());
        if let Some(cause) = chain().find_map(|error| error.downcast_ref::<Self>()) {
            return cause.clone();
        }
        // The outer errors contain the URL.
        match chain().last().filter(|root| !root.is::<reqwest::Error>()) {
            Some(root)
                if root.is::<io::Error>() || chain().any(<dyn Error>::is::<reqwest::Error>) =>
            {
                Self::Connection(root.to_string())
            }
            _ => Self::InvalidResponse,
        }
    }

    pub(super) async fn of_response<E>(
        status: StatusCode,
        body: impl Stream<Item = Result<Bytes, E>>,
    ) -> Self {
        let (mut body, mut start) = (std::pin::pin!(body), Vec::new());
        while start.len() < 4096
            && let Some(Ok(chunk)) = body.next().await
        {
            start.extend_from_slice(&chunk);
        }
        let text = String::from_utf8_lossy(&start);
        let code = text
            .split_once("<Code>")
            .and_then(|(_, rest)| rest.split('<').next());
        let explanation = if status.is_redirection() {
            Some("redirects are not followed: check the endpoint and the region")
        } else {
            CODES
                .into_iter()
                .find(|known| known.split(':').next() == code)
        };
        Self::Status(
            status.as_u16(),
            explanation
                .or(status.canonical_reason())
                .unwrap_or("unknown status"),
        )
    }
}

#[derive(Clone, Debug)]
pub(super) struct Transport(pub(super) reqwest::Client);

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_listing = request.uri().query().is_some();
        let response = HttpService::call(&self.0, request).await?;
        let status = response.status();
        if !status.is_success() {
            let cause = Cause::of_response(status, response.into_body().bytes_stream()).await;
            // The library retries the kind `Request`.
            let is_transient = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
            let kind = if is_transient {
                HttpErrorKind::Request
            } else {
                HttpErrorKind::Unknown
            };
            return Err(HttpError::new(kind, cause));
        }
        Ok(if is_listing {
            response.map(limited)
        } else {
            response
        })
    }
}

fn limited(body: HttpResponseBody) -> HttpResponseBody {
    let body = Limited::new(body, MAX_PAGE);
    HttpResponseBody::new(body.map_err(|error| HttpError::new_boxed(HttpErrorKind::Decode, error)))
}
