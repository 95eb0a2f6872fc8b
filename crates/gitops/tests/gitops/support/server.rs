//! An in-memory API server that serves GET requests by path.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::{Request, Response};
use ichor_k8s::DirectReader;
use kube::Client;
use kube::client::Body;
use serde_json::{Value, json};

use super::world::Case;

/// The response for a path.
#[derive(Clone, Debug)]
pub enum Served {
    Object(Value),
    Status(u16),
    Text(&'static str),
    Hang,
}

#[derive(Clone)]
pub struct Server {
    paths: Arc<BTreeMap<String, Served>>,
    otherwise: Option<Served>,
    calls: Arc<Mutex<Vec<String>>>,
    deadline: Duration,
}

impl Server {
    pub fn new(served: &[(&str, Served)]) -> Self {
        let paths = served
            .iter()
            .map(|(path, served)| ((*path).to_owned(), served.clone()))
            .collect();
        Self {
            paths: Arc::new(paths),
            otherwise: None,
            calls: Arc::default(),
            deadline: Duration::from_millis(50),
        }
    }

    /// A server that never responds.
    pub fn hanging() -> Self {
        Self {
            otherwise: Some(Served::Hang),
            deadline: Duration::from_secs(1),
            ..Self::new(&[])
        }
    }

    /// A server that serves the objects of `case`.
    pub fn of(case: &Case) -> Self {
        let served = case.served();
        let served: Vec<_> = served
            .iter()
            .map(|(p, s)| (p.as_str(), s.clone()))
            .collect();
        Self::new(&served)
    }

    pub fn reader(&self) -> DirectReader {
        let server = self.clone();
        let service = tower::service_fn(move |request: Request<Body>| {
            let server = server.clone();
            async move { Ok::<_, tower::BoxError>(server.answer(request).await) }
        });
        DirectReader::with_deadline(Client::new(service, "default"), self.deadline)
    }

    /// The paths that were read, in order.
    pub fn calls(&self) -> Vec<String> {
        self.calls.lock().unwrap().clone()
    }

    async fn answer(&self, request: Request<Body>) -> Response<Body> {
        assert_eq!(request.method(), http::Method::GET);
        assert_eq!(
            request.uri().query(),
            None,
            "a direct read names no version"
        );
        let path = request.uri().path().to_owned();
        self.calls.lock().unwrap().push(path.clone());
        let (code, body) = match self.paths.get(&path).or(self.otherwise.as_ref()) {
            Some(Served::Object(object)) => (200, object.to_string()),
            Some(Served::Text(text)) => (200, (*text).to_owned()),
            Some(Served::Hang) => std::future::pending().await,
            Some(Served::Status(code)) => {
                let reason = match code {
                    403 => "Forbidden",
                    _ => "InternalError",
                };
                let status = json!({"kind": "Status", "apiVersion": "v1", "status": "Failure",
                    "code": code, "reason": reason, "message": "no"});
                (*code, status.to_string())
            }
            // Respond as for an unserved kind. A missing ConfigMap gets a Status with its name.
            None if path.starts_with("/apis") => (404, "404 page not found\n".to_owned()),
            None => {
                let name = path.rsplit('/').next().unwrap();
                let status = json!({"kind": "Status", "apiVersion": "v1", "status": "Failure",
                    "code": 404, "reason": "NotFound", "message": "not found",
                    "details": {"name": name}});
                (404, status.to_string())
            }
        };
        Response::builder()
            .status(code)
            .body(Body::from(body.into_bytes()))
            .unwrap()
    }
}
