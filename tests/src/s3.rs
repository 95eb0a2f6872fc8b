//! An S3 server in this process, which checks signatures and stores objects as files.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use http::{Method, Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use ichor_backup::store::Config;
use s3s::Body;
use s3s::auth::SimpleAuth;
use s3s::service::{S3Service, S3ServiceBuilder};
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

use crate::error::{BedError, Result};
use crate::secrets::MARK;

/// The only bucket.
pub const BUCKET: &str = "backups";
/// The only access key.
pub const ACCESS_KEY_ID: &str = "ichor";
/// Its secret, which the tests detect in logs and objects.
pub const SECRET_ACCESS_KEY: &str = MARK;

/// A fault that lasts until it is cleared.
#[derive(Clone, Debug)]
pub enum Fault {
    /// Closes each connection without a response.
    Unreachable,
    /// Responds to this method with this status, a redirect target, and a secret in the body.
    Status(Method, u16),
    /// Flips one bit of a backup when it is downloaded.
    Corrupt,
}

#[derive(Default)]
struct State {
    fault: Option<Fault>,
    headers: BTreeSet<String>,
}

/// A running server. Dropping it stops the listener.
pub struct S3Server {
    /// The URL of the server.
    pub endpoint: String,
    handler: Arc<Handler>,
    _listener: AbortOnDropHandle<()>,
}

struct Handler {
    root: PathBuf,
    service: S3Service,
    state: Mutex<State>,
}

impl S3Server {
    /// Serves the directory `root` on a free port of `ip`.
    pub async fn start(root: &Path, ip: IpAddr) -> Result<Self> {
        let failed = |error| BedError::io("failed to start the S3 server", error);
        std::fs::create_dir_all(root.join(BUCKET)).map_err(failed)?;
        let files = s3s_fs::FileSystem::new(root).map_err(|error| failed(other(error)))?;
        let mut service = S3ServiceBuilder::new(files);
        service.set_auth(SimpleAuth::from_single(ACCESS_KEY_ID, SECRET_ACCESS_KEY));
        let handler = Arc::new(Handler {
            root: root.to_owned(),
            service: service.build(),
            state: Mutex::default(),
        });
        let listener = TcpListener::bind((ip, 0)).await.map_err(failed)?;
        Ok(Self {
            endpoint: format!("http://{}", listener.local_addr().map_err(failed)?),
            _listener: AbortOnDropHandle::new(tokio::spawn(serve(listener, handler.clone()))),
            handler,
        })
    }

    /// The settings for a client.
    pub fn config(&self) -> Config {
        Config {
            endpoint: Some(self.endpoint.clone()),
            bucket: BUCKET.to_owned(),
            access_key_id: ACCESS_KEY_ID.to_owned(),
            secret_access_key: SECRET_ACCESS_KEY.to_owned(),
            ..Config::default()
        }
    }

    /// The file that stores the object `key`.
    pub fn path(&self, key: &str) -> PathBuf {
        self.handler.root.join(BUCKET).join(key)
    }

    /// All keys in the bucket, sorted.
    pub fn keys(&self) -> Vec<String> {
        let (mut keys, mut prefixes) = (Vec::new(), vec![String::new()]);
        while let Some(prefix) = prefixes.pop() {
            for entry in self
                .path(&prefix)
                .read_dir()
                .into_iter()
                .flatten()
                .flatten()
            {
                let key = format!("{prefix}{}", entry.file_name().display());
                if entry.path().is_dir() {
                    prefixes.push(key + "/");
                } else {
                    keys.push(key);
                }
            }
        }
        keys.sort();
        keys
    }

    /// Sets or clears the fault.
    pub fn set_fault(&self, fault: Option<Fault>) {
        self.handler.state().fault = fault;
    }

    /// The names of all request headers so far.
    pub fn headers(&self) -> BTreeSet<String> {
        self.handler.state().headers.clone()
    }
}

async fn serve(listener: TcpListener, handler: Arc<Handler>) {
    while let Ok((stream, _)) = listener.accept().await {
        let _ = stream.set_nodelay(true);
        let handler = handler.clone();
        let service = service_fn(move |request| handler.clone().respond(request));
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}

impl Handler {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn respond(self: Arc<Self>, request: Request<Incoming>) -> io::Result<Response<Body>> {
        self.state()
            .headers
            .extend(request.headers().keys().map(ToString::to_string));
        let fault = self.state().fault.clone();
        let file = self.root.join(
            request
                .uri()
                .path()
                .trim_start_matches('/')
                .replace("%3A", ":"),
        );
        match fault {
            Some(Fault::Unreachable) => return Err(io::ErrorKind::ConnectionReset.into()),
            Some(Fault::Status(method, status)) if request.method() == method => {
                let body = Body::from(format!("<Error><Code>{MARK}</Code></Error>"));
                return Response::builder()
                    .status(status)
                    .header("location", "/moved")
                    .body(body)
                    .map_err(other);
            }
            Some(Fault::Corrupt)
                if request.method() == Method::GET
                    && file.extension().is_some_and(|e| e == "age") =>
            {
                let mut bytes = std::fs::read(file)?;
                if let Some(last) = bytes.last_mut() {
                    *last ^= 1;
                }
                return Ok(Response::new(bytes.into()));
            }
            _ => {}
        }
        Box::pin(self.service.call(request.map(Body::from)))
            .await
            .map_err(other)
    }
}

fn other(error: impl std::fmt::Debug) -> io::Error {
    io::Error::other(format!("{error:?}"))
}
