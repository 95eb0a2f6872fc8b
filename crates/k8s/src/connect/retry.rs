//! Retries reads that the API server throttles.
//!
//! A restarted API server responds to the first list of each custom resource with
//! `429 storage is (re)initializing`, even minutes after it has become ready.

use std::time::Duration;

use http::{Method, Request, Response, StatusCode};
use kube::client::Body;
use tokio::time::{Sleep, sleep};
use tower::retry::Policy;

/// The delays between attempts, in milliseconds. `Retry-After` is not used, because it can exceed
/// the deadline of an admission review.
const DELAYS: [u64; 5] = [200, 400, 800, 1600, 3200];

/// The retry policy of one request.
#[derive(Clone, Default)]
pub(super) struct ThrottledReads {
    retries: usize,
}

impl<B, E> Policy<Request<Body>, Response<B>, E> for ThrottledReads {
    type Future = Sleep;

    fn retry(
        &mut self,
        _: &mut Request<Body>,
        result: &mut Result<Response<B>, E>,
    ) -> Option<Sleep> {
        if result.as_ref().ok()?.status() != StatusCode::TOO_MANY_REQUESTS {
            return None;
        }
        let delay = DELAYS.get(self.retries)?;
        self.retries += 1;
        Some(sleep(Duration::from_millis(*delay)))
    }

    /// A request that is not cloned is never retried.
    fn clone_request(&mut self, request: &Request<Body>) -> Option<Request<Body>> {
        if request.method() != Method::GET {
            return None;
        }
        let mut copy = Request::new(request.body().try_clone()?);
        copy.uri_mut().clone_from(request.uri());
        copy.headers_mut().clone_from(request.headers());
        Some(copy)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tower::{ServiceBuilder, ServiceExt as _};

    use super::*;

    /// The final status and the number of attempts, when the first `failures` attempts get `code`.
    async fn send(method: Method, code: u16, failures: usize) -> (u16, usize) {
        let attempts = Cell::new(0);
        let server = |request: Request<Body>| {
            assert_eq!(request.uri(), "/pods");
            assert_eq!(request.headers()["authorization"], "token");
            attempts.set(attempts.get() + 1);
            let status = if attempts.get() > failures { 200 } else { code };
            std::future::ready(Response::builder().status(status).body(()))
        };
        let client = ServiceBuilder::new().retry(ThrottledReads::default());
        let request = Request::builder().method(method).uri("/pods");
        let request = request.header("authorization", "token").body(Body::empty());
        let response = client.service_fn(server).oneshot(request.unwrap()).await;
        (response.unwrap().status().as_u16(), attempts.get())
    }

    #[tokio::test(start_paused = true)]
    async fn only_throttled_reads_are_retried_and_only_a_few_times() {
        assert_eq!(send(Method::GET, 429, 2).await, (200, 3));
        assert_eq!(send(Method::GET, 429, 100).await, (429, 6));
        assert_eq!(send(Method::GET, 503, 1).await, (503, 1));
        for write in [Method::POST, Method::PUT, Method::PATCH, Method::DELETE] {
            assert_eq!(send(write, 429, 1).await, (429, 1));
        }
    }
}
