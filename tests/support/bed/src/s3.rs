//! An S3 server in this process, which checks signatures and stores objects as files.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use http::{Method, Request, Response};
use http_body_util::BodyExt as _;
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
    /// Responds with this status and S3 error code if the method matches and the URL contains the text.
    Refuse(Method, String, u16, &'static str),
    /// Requires `Content-MD5` on each PUT, as AWS does with a default retention period.
    ObjectLock,
    /// Adds this key to each listing.
    ExtraKey(&'static str),
    /// Alters a backup on its way to the store.
    Damage(fn(&mut Vec<u8>)),
    /// Reads uploads at this many bytes per second.
    Slow(u32),
    /// Does not process requests with this method until the fault is cleared.
    Stall(Method),
    /// Serves an object only once it has this age.
    LateGet(Duration),
}

#[derive(Default)]
struct State {
    fault: Option<Fault>,
    headers: BTreeSet<String>,
    stalled: usize,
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

    /// How many requests [`Fault::Stall`] has delayed.
    pub fn stalled(&self) -> usize {
        self.handler.state().stalled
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
        let (is_put, is_listing) = (
            request.method() == Method::PUT,
            request
                .uri()
                .query()
                .is_some_and(|query| query.contains("list-type=")),
        );
        let is_backup = file.extension().is_some_and(|e| e == "age");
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
            Some(Fault::Corrupt) if request.method() == Method::GET && is_backup => {
                let mut bytes = std::fs::read(file)?;
                if let Some(last) = bytes.last_mut() {
                    *last ^= 1;
                }
                return Ok(Response::new(bytes.into()));
            }
            Some(Fault::Refuse(method, text, status, code))
                if request.method() == method
                    && request
                        .uri()
                        .to_string()
                        .replace("%3A", ":")
                        .contains(&text) =>
            {
                return refuse(request, status, code).await;
            }
            Some(Fault::ObjectLock) if is_put && !request.headers().contains_key("content-md5") => {
                return refuse(request, 400, "InvalidRequest").await;
            }
            Some(Fault::LateGet(delay))
                if request.method() == Method::GET && age(&file).is_some_and(|age| age < delay) =>
            {
                return refuse(request, 404, "NoSuchKey").await;
            }
            Some(Fault::ExtraKey(key)) if is_listing => {
                let response = self.call(request.map(Body::from)).await?;
                let xml = response
                    .into_body()
                    .collect()
                    .await
                    .map_err(other)?
                    .to_bytes();
                let end = format!(
                    "<Contents><Key>{key}</Key><LastModified>2025-01-01T00:00:00.000Z</LastModified><Size>1</Size></Contents></ListBucketResult>"
                );
                let xml = String::from_utf8_lossy(&xml).replace("</ListBucketResult>", &end);
                return Ok(Response::new(xml.into()));
            }
            Some(Fault::Damage(damage)) if is_put && is_backup => {
                let mut request = buffer(request, u32::MAX).await?;
                damage(request.body_mut());
                let length = request.body().len().into();
                request.headers_mut().insert("content-length", length);
                return self.call(request.map(Body::from)).await;
            }
            Some(Fault::Slow(rate)) if is_put => {
                return self
                    .call(buffer(request, rate).await?.map(Body::from))
                    .await;
            }
            Some(Fault::Stall(method)) if request.method() == method => {
                self.state().stalled += 1;
                while matches!(self.state().fault, Some(Fault::Stall(_))) {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            }
            _ => {}
        }
        self.call(request.map(Body::from)).await
    }

    async fn call(&self, request: Request<Body>) -> io::Result<Response<Body>> {
        Box::pin(self.service.call(request)).await.map_err(other)
    }
}

/// Reads the whole body at `rate` bytes per second.
async fn buffer(request: Request<Incoming>, rate: u32) -> io::Result<Request<Vec<u8>>> {
    let ((parts, mut body), mut bytes) = (request.into_parts(), Vec::new());
    while let Some(frame) = body.frame().await {
        let data = frame.map_err(other)?.into_data().unwrap_or_default();
        tokio::time::sleep(Duration::from_secs(data.len() as u64) / rate).await;
        bytes.extend(data);
    }
    Ok(Request::from_parts(parts, bytes))
}

async fn refuse(request: Request<Incoming>, status: u16, code: &str) -> io::Result<Response<Body>> {
    buffer(request, u32::MAX).await?;
    let body = Body::from(format!("<Error><Code>{code}</Code></Error>"));
    Response::builder().status(status).body(body).map_err(other)
}

fn age(file: &Path) -> Option<Duration> {
    let metadata = file.metadata().ok().filter(std::fs::Metadata::is_file)?;
    metadata.modified().ok()?.elapsed().ok()
}

fn other(error: impl std::fmt::Debug) -> io::Error {
    io::Error::other(format!("{error:?}"))
}
