//! The path of a request to the server and back: in memory or over TCP, with latency and faults.

use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response, header};
use http_body_util::BodyExt as _;
use kube::Client;
use serde_json::Value;
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::http::{Body, whole};
use crate::{Api, Failure, User};

/// What goes wrong with one request.
#[derive(Clone, Debug)]
pub enum RequestFault {
    /// The request has no effect, and gets this status code.
    Status(u16),
    /// The request takes effect, but gets this status code.
    StatusAfterEffect(u16),
    /// The request has no effect, and gets this error.
    Fail(Failure),
    /// The request has no effect, and gets this status code and body.
    Respond(u16, String),
    /// etcd has raised `NOSPACE`.
    NoSpace,
    /// The request arrives late.
    Delay(Duration),
    /// The request arrives when the test gives the signal.
    Until(Arc<Notify>),
    /// The request never arrives.
    Hang,
    /// The client's task panics.
    Panic,
}

impl From<Failure> for RequestFault {
    fn from(failure: Failure) -> Self {
        Self::Fail(failure)
    }
}

impl RequestFault {
    /// The response to a watch that starts at a version which the server no longer has.
    pub fn expired_watch() -> Self {
        let event = serde_json::json!({"type": "ERROR", "object": Failure::expired().0});
        Self::Respond(200, event.to_string())
    }
}

/// A server on a local port, which stops when this value is dropped.
pub struct Listener {
    pub url: String,
    _runtime: tokio::runtime::Runtime,
}

fn injected(code: u16) -> Failure {
    let reason = match code {
        403 => "Forbidden",
        409 => "Conflict",
        _ => "InternalError",
    };
    Failure::new(code, reason, "injected fault")
}

impl Api {
    /// A client with every permission.
    pub fn client(&self) -> Client {
        self.client_of(User::Admin, || true)
    }

    /// A client of `user` whose requests and responses arrive only while `is_connected` holds.
    pub fn client_of(
        &self,
        user: User,
        is_connected: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Client {
        let (api, is_connected) = (self.clone(), Arc::new(is_connected));
        let service = tower::service_fn(move |request: Request<kube::client::Body>| {
            let (api, is_connected) = (api.clone(), is_connected.clone());
            async move {
                let latency = api.settings().latency;
                let travel = async || {
                    if let Some(latency) = latency {
                        sleep(latency()).await;
                    }
                    let refused = std::io::Error::from(std::io::ErrorKind::ConnectionRefused);
                    is_connected().then_some(()).ok_or(refused)
                };
                travel().await?;
                let (head, body) = request.into_parts();
                let body = body.collect_bytes().await.unwrap();
                let response = api.receive(user, head, &body).await;
                travel().await?;
                Ok::<_, std::io::Error>(response)
            }
        });
        Client::new(service, "default")
    }

    /// Serves plain HTTP on a thread of the server, for a client that has every permission.
    pub fn listen(&self) -> Listener {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).enable_all().build().unwrap();
        let socket = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0"));
        let (socket, api) = (socket.unwrap(), self.clone());
        let url = format!("http://{}", socket.local_addr().unwrap());
        let router = axum::Router::new().fallback(async move |request: axum::extract::Request| {
            let (head, body) = request.into_parts();
            let body = body.collect().await.unwrap_or_default().to_bytes();
            api.receive(User::Admin, head, &body).await
        });
        runtime.spawn(axum::serve(socket, router).into_future());
        Listener {
            url,
            _runtime: runtime,
        }
    }

    fn fault_of(&self, request: &Request<Value>) -> Option<RequestFault> {
        let path = request.uri().path();
        let standing = (self.settings().faults.iter())
            .find_map(|(part, fault)| path.contains(part).then(|| fault.clone()));
        standing.or_else(|| self.0.interceptor.lock().unwrap().as_mut()?(request))
    }

    async fn receive(&self, user: User, head: http::request::Parts, body: &[u8]) -> Response<Body> {
        let body = serde_json::from_slice(body).unwrap_or_default();
        let mut request: Request<Value> = Request::from_parts(head, body);
        request.extensions_mut().insert(user);
        if self.settings().records_requests {
            self.requests().push(request.clone());
        }
        let fault = self.fault_of(&request);
        match &fault {
            Some(RequestFault::Delay(delay)) => sleep(*delay).await,
            Some(RequestFault::Until(signal)) => signal.notified().await,
            Some(RequestFault::Hang) => std::future::pending().await,
            Some(RequestFault::Panic) => panic!("injected fault"),
            _ => {}
        }
        let result = match fault {
            Some(RequestFault::Status(code)) => Err(injected(code)),
            Some(RequestFault::StatusAfterEffect(code)) => {
                self.respond(user, &request).await.and(Err(injected(code)))
            }
            Some(RequestFault::Fail(failure)) => Err(failure),
            Some(RequestFault::Respond(code, body)) => Ok((code, whole(body))),
            Some(RequestFault::NoSpace) => Err(Failure::new(
                500,
                "",
                "etcdserver: mvcc: database space exceeded",
            )),
            _ => self.respond(user, &request).await,
        };
        let (code, body) = result.unwrap_or_else(|Failure(status)| {
            let code = status["code"].as_u64().unwrap();
            (code.try_into().unwrap(), whole(status.to_string()))
        });
        let date = ichor_clock::now().strftime("%a, %d %b %Y %H:%M:%S GMT");
        let mut response = Response::builder()
            .status(code)
            .header(header::DATE, date.to_string());
        if let Some(warning) = &self.settings().warning {
            response = response.header(header::WARNING, format!("299 - \"{warning}\""));
        }
        response.body(body).unwrap()
    }
}
