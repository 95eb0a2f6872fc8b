//! The mock host's HTTPS server, which records requests and can inject faults.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use axum::body::Body;
use axum::http::{Request, Response};
use base64::Engine as _;
use http_body_util::BodyExt as _;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls_pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use crate::Kind;
use crate::repository::{NAME, Repository};

/// A received request.
#[derive(Clone, Debug)]
pub struct Asked {
    /// HTTP method.
    pub method: String,
    /// Path, still percent-encoded.
    pub path: String,
    /// The query, decoded.
    pub query: BTreeMap<String, String>,
    /// Headers by their lower-case names.
    pub headers: BTreeMap<String, String>,
    /// The body; null if it is not JSON.
    pub body: Value,
}

impl Asked {
    /// Whether this is a write request.
    pub fn is_write(&self) -> bool {
        self.method != "GET" && !self.path.ends_with("/git-upload-pack")
    }

    /// A query parameter; empty if it is missing.
    pub(crate) fn asks(&self, key: &str) -> String {
        self.query.get(key).cloned().unwrap_or_default()
    }

    /// Whether the request authenticates with `token`, as git or an API client sends it.
    fn carries(&self, token: &str) -> bool {
        let given = self.headers.get("authorization").map_or("", String::as_str);
        let basic = given.strip_prefix("Basic ");
        let decoded = basic.and_then(|b| base64::engine::general_purpose::STANDARD.decode(b).ok());
        let decoded = decoded.and_then(|bytes| String::from_utf8(bytes).ok());
        decoded.as_deref().unwrap_or(given).ends_with(token)
    }
}

/// An HTTP response.
#[derive(Clone, Debug)]
pub struct Reply {
    /// HTTP status.
    pub status: u16,
    /// Headers.
    pub headers: Vec<(String, String)>,
    /// The body.
    pub body: Vec<u8>,
}

impl Reply {
    /// A response with a JSON body.
    pub fn json(status: u16, body: &Value) -> Self {
        Self {
            status,
            headers: vec![("content-type".into(), "application/json".into())],
            body: body.to_string().into_bytes(),
        }
    }

    /// Adds a header.
    #[must_use]
    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    /// An error in the format that all three hosts use.
    pub fn message(status: u16, message: &str) -> Self {
        Self::json(status, &json!({"message": message}))
    }
}

/// Replaces the host's response. The request then has no effect.
type Fault = Box<dyn FnMut(&Asked) -> Option<Reply> + Send>;

/// A host's data and behavior.
pub struct State {
    /// Its repository.
    pub repository: Repository,
    /// Every request, in the order of arrival.
    pub asked: Vec<Asked>,
    /// Faults to check before each request is handled.
    pub faults: Vec<Fault>,
    /// The token that every request must present. `None` disables authentication.
    pub token: Option<String>,
    /// The path under which the host is installed, such as `/gitlab`. Other paths return 404.
    pub prefix: &'static str,
    /// Whether the API carries out writes but answers them with 502.
    pub loses_responses: bool,
}

/// A mock Git host on loopback. Dropping it stops it.
pub struct Server {
    /// Its port on 127.0.0.1.
    pub port: u16,
    folder: TempDir,
    state: Arc<Mutex<State>>,
    task: tokio::task::JoinHandle<()>,
}

impl Drop for Server {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Generates the CA certificate, server certificate and key for 127.0.0.1, in PEM.
///
/// # Errors
///
/// Key generation fails.
pub fn certificates() -> Result<[String; 3], rcgen::Error> {
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate()?;
    // Distinct names let one CA bundle serve several mock hosts.
    let name = format!("Test CA {:02x?}", &key.public_key_raw()[1..9]);
    authority
        .distinguished_name
        .push(rcgen::DnType::CommonName, name);
    let authority = CertifiedIssuer::self_signed(authority, key)?;
    let key = KeyPair::generate()?;
    let own = CertificateParams::new(vec!["127.0.0.1".to_owned()])?.signed_by(&key, &authority)?;
    Ok([authority.pem(), own.pem(), key.serialize_pem()])
}

/// Writes a Git configuration that extends the user's with the CA, host name and commit identity
/// for a loopback host. Returns the file's path.
///
/// # Errors
///
/// The directory is not writable.
pub fn git_config(folder: &Path, authority: &str, host: &str) -> std::io::Result<PathBuf> {
    let (pem, config) = (folder.join("git-authority.pem"), folder.join("gitconfig"));
    std::fs::write(&pem, authority)?;
    // Without this empty directory, each Git command would parse all of the system's certificates.
    let no_others = folder.join("git-other-authorities");
    std::fs::create_dir_all(&no_others)?;
    let text = format!(
        "[user]\n\tname = You\n\temail = you@example.com\n[include]\n\tpath = ~/.gitconfig\n[http \"https://{host}\"]\n\tsslCAInfo = {}\n\tsslCAPath = {}\n[ichor]\n\thost = {host}\n",
        pem.display(),
        no_others.display()
    );
    std::fs::write(&config, text)?;
    Ok(config)
}

impl Server {
    /// Starts a host with these files on branch `main`.
    ///
    /// # Errors
    ///
    /// A port, directory or key cannot be created.
    pub async fn start(kind: Kind, files: &[(&str, &str)]) -> std::io::Result<Self> {
        let folder = tempfile::tempdir()?;
        let [authority, certificate, key] = certificates().map_err(std::io::Error::other)?;
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let port = listener.local_addr()?.port();
        git_config(folder.path(), &authority, &format!("127.0.0.1:{port}"))?;
        let state = Arc::new(Mutex::new(State {
            repository: Repository::new(folder.path(), files),
            asked: Vec::new(),
            faults: Vec::new(),
            token: None,
            prefix: "",
            loses_responses: false,
        }));
        let acceptor = acceptor(&certificate, &key)?;
        let (shared, root) = (Arc::clone(&state), folder.path().to_owned());
        let app = axum::Router::new().fallback(move |request: Request<Body>| {
            handle(kind, port, root.clone(), Arc::clone(&shared), request)
        });
        let task = tokio::spawn(async move {
            let _ = axum::serve(Tls { listener, acceptor }, app).await;
        });
        Ok(Self {
            port,
            folder,
            state,
            task,
        })
    }

    /// The host's URL.
    pub fn url(&self) -> String {
        format!("https://127.0.0.1:{}", self.port)
    }

    /// The Git configuration that trusts this host, for `GIT_CONFIG_GLOBAL`.
    pub fn git_config(&self) -> PathBuf {
        self.folder.path().join("gitconfig")
    }

    /// Reads or changes the host's state.
    pub fn with<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        change(&mut locked(&self.state))
    }

    /// Reads or changes the repository.
    pub fn repository<T>(&self, change: impl FnOnce(&mut Repository) -> T) -> T {
        self.with(|state| change(&mut state.repository))
    }

    /// Every request so far.
    pub fn asked(&self) -> Vec<Asked> {
        self.with(|state| state.asked.clone())
    }

    /// Responds with `reply` to every request that matches `when`.
    pub fn fault(&self, when: impl Fn(&Asked) -> bool + Send + 'static, reply: Reply) {
        let fault: Fault = Box::new(move |asked| when(asked).then(|| reply.clone()));
        self.with(|state| state.faults.push(fault));
    }
}

fn acceptor(certificate: &str, key: &str) -> std::io::Result<TlsAcceptor> {
    use rustls_pki_types::pem::PemObject as _;
    let other = std::io::Error::other::<String>;
    let chain = rustls_pki_types::CertificateDer::from_pem_slice(certificate.as_bytes());
    let chain = chain.map_err(|e| other(e.to_string()))?;
    let key = PrivatePkcs8KeyDer::from_pem_slice(key.as_bytes());
    let key = PrivateKeyDer::Pkcs8(key.map_err(|e| other(e.to_string()))?);
    let provider = Arc::new(tokio_rustls::rustls::crypto::ring::default_provider());
    let config = tokio_rustls::rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .and_then(|config| {
            config
                .with_no_client_auth()
                .with_single_cert(vec![chain], key)
        });
    Ok(TlsAcceptor::from(Arc::new(
        config.map_err(|e| other(e.to_string()))?,
    )))
}

struct Tls {
    listener: TcpListener,
    acceptor: TlsAcceptor,
}

impl axum::serve::Listener for Tls {
    type Io = tokio_rustls::server::TlsStream<TcpStream>;
    type Addr = std::net::SocketAddr;

    async fn accept(&mut self) -> (Self::Io, Self::Addr) {
        loop {
            let Ok((stream, from)) = self.listener.accept().await else {
                continue;
            };
            // The handshake fails if the client does not trust the CA.
            if let Ok(stream) = self.acceptor.accept(stream).await {
                return (stream, from);
            }
        }
    }

    fn local_addr(&self) -> std::io::Result<Self::Addr> {
        self.listener.local_addr()
    }
}

fn locked(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn handle(
    kind: Kind,
    port: u16,
    root: PathBuf,
    state: Arc<Mutex<State>>,
    request: Request<Body>,
) -> Response<Body> {
    let (parts, body) = request.into_parts();
    let body = body
        .collect()
        .await
        .map(http_body_util::Collected::to_bytes)
        .unwrap_or_default();
    let query = parts.uri.query().unwrap_or_default();
    let headers = parts.headers.iter().map(|(name, value)| {
        (
            name.to_string(),
            value.to_str().unwrap_or_default().to_owned(),
        )
    });
    let prefix = locked(&state).prefix;
    let Some(path) = parts.uri.path().strip_prefix(prefix) else {
        return Response::builder()
            .status(404)
            .body(Body::empty())
            .unwrap_or_default();
    };
    let asked = Asked {
        method: parts.method.to_string(),
        path: path.to_owned(),
        query: url::form_urlencoded::parse(query.as_bytes())
            .into_owned()
            .collect(),
        headers: headers.collect(),
        body: serde_json::from_slice(&body).unwrap_or_default(),
    };
    let reply = answer(
        kind,
        &format!("https://127.0.0.1:{port}{prefix}"),
        &mut locked(&state),
        &asked,
    );
    let reply = match reply {
        Some(reply) => reply,
        None => by_git(&root, &asked, query, &body)
            .await
            .unwrap_or_else(|| Reply::message(500, "git failed")),
    };
    let mut response = Response::builder().status(reply.status);
    for (name, value) in reply.headers {
        response = response.header(name, value);
    }
    response.body(Body::from(reply.body)).unwrap_or_default()
}

/// Handles a request. Returns `None` if git must handle it.
fn answer(kind: Kind, web: &str, state: &mut State, asked: &Asked) -> Option<Reply> {
    state.asked.push(asked.clone());
    if let Some(reply) = state.faults.iter_mut().find_map(|fault| fault(asked)) {
        return Some(reply);
    }
    if let Some(page) = page(web, &state.repository, asked) {
        return Some(page);
    }
    if state
        .token
        .as_ref()
        .is_some_and(|token| !asked.carries(token))
    {
        let mut reply = Reply::message(401, "Bad credentials");
        reply
            .headers
            .push(("www-authenticate".into(), "Basic realm=\"git\"".into()));
        return Some(reply);
    }
    let reply = kind.answer(asked, &mut state.repository, web)?;
    if state.loses_responses && asked.is_write() {
        return Some(Reply::message(502, "Bad Gateway"));
    }
    Some(reply)
}

/// Serves the web page that a pull request's link points to.
fn page(web: &str, repository: &Repository, asked: &Asked) -> Option<Reply> {
    let rest = asked.path.strip_prefix(&format!("/{NAME}/"))?;
    let (_, number) = rest
        .rsplit_once('/')
        .filter(|(folder, _)| matches!(*folder, "pull" | "pulls" | "-/merge_requests"))?;
    let pull = repository
        .pulls
        .iter()
        .find(|pull| pull.number.to_string() == number)?;
    let text = format!(
        "{} ({}, {} into {})\n{web}{}\n\n{}\n\n{}",
        pull.title,
        pull.state,
        pull.branch,
        pull.base,
        asked.path,
        pull.body,
        repository.unified(pull)
    );
    Some(Reply {
        status: 200,
        headers: vec![("content-type".into(), "text/plain; charset=utf-8".into())],
        body: text.into_bytes(),
    })
}

/// Handles a request by running `git http-backend` as a CGI program.
async fn by_git(root: &Path, asked: &Asked, query: &str, body: &[u8]) -> Option<Reply> {
    let header = |name: &str| asked.headers.get(name).map_or("", String::as_str);
    // Hosts accept the URL with or without `.git`.
    let bare = format!("/{NAME}");
    let path = match asked.path.strip_prefix(&bare) {
        Some(rest) if !rest.starts_with(".git") => format!("{bare}.git{rest}"),
        _ => asked.path.clone(),
    };
    let mut child = tokio::process::Command::new("git")
        .arg("http-backend")
        .env("GIT_CONFIG_GLOBAL", "/dev/null")
        .env("GIT_PROJECT_ROOT", root)
        .env("GIT_HTTP_EXPORT_ALL", "1")
        .env("PATH_INFO", path)
        .env("REQUEST_METHOD", &asked.method)
        .env("QUERY_STRING", query)
        .env("CONTENT_TYPE", header("content-type"))
        .env("CONTENT_LENGTH", body.len().to_string())
        .env("HTTP_CONTENT_ENCODING", header("content-encoding"))
        .env("GIT_PROTOCOL", header("git-protocol"))
        .env("REMOTE_USER", "somebody")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .ok()?;
    let mut stdin = child.stdin.take()?;
    let write = async move {
        // The backend may exit before it has read the whole body.
        let _ = stdin.write_all(body).await;
    };
    let (ended, ()) = tokio::join!(child.wait_with_output(), write);
    let said = ended.ok()?.stdout;
    let end = said.windows(4).position(|window| window == b"\r\n\r\n")?;
    let mut reply = Reply {
        status: 200,
        headers: Vec::new(),
        body: said[end + 4..].to_vec(),
    };
    for line in String::from_utf8_lossy(&said[..end]).lines() {
        let (name, value) = line.split_once(':')?;
        match name {
            "Status" => reply.status = value.trim().split(' ').next()?.parse().ok()?,
            name => reply
                .headers
                .push((name.to_owned(), value.trim().to_owned())),
        }
    }
    Some(reply)
}
