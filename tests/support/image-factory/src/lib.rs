//! A mock Talos Image Factory for tests and the playground. It stores schematics and lists
//! extensions over HTTP on the loopback address, and builds no images.

mod schematic;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use axum::middleware::{self, Next};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use serde_json::json;

pub use schematic::Schematic;

const EXTENSIONS: [(&str, &str); 11] = [
    ("siderolabs/amd-ucode", "Microcode for AMD processors"),
    ("siderolabs/gvisor", "A sandboxed container runtime"),
    ("siderolabs/i915", "Drivers for Intel graphics"),
    ("siderolabs/intel-ucode", "Microcode for Intel processors"),
    ("siderolabs/iscsi-tools", "The iSCSI initiator"),
    (
        "siderolabs/nonfree-kmod-nvidia-lts",
        "NVIDIA's proprietary driver",
    ),
    (
        "siderolabs/nvidia-open-gpu-kernel-modules-lts",
        "NVIDIA's open driver",
    ),
    ("siderolabs/qemu-guest-agent", "The agent for QEMU guests"),
    ("siderolabs/tailscale", "A WireGuard-based VPN"),
    ("siderolabs/util-linux-tools", "Utilities such as fstrim"),
    ("siderolabs/zfs", "The ZFS file system"),
];

/// What a factory stores, and how it fails.
#[derive(Debug, Default)]
pub struct Contents {
    /// The registered schematics by ID.
    pub schematics: BTreeMap<String, Schematic>,
    /// Extensions, each with a Talos version that does not have it.
    pub withdrawn: Vec<(&'static str, &'static str)>,
    /// A method, and the status with which all of its requests fail.
    pub fault: Option<(&'static str, u16)>,
    /// The method and path of each request.
    pub requests: Vec<String>,
}

/// A factory. Clones share their contents.
#[derive(Clone, Debug, Default)]
pub struct Factory(Arc<Mutex<Contents>>);

impl Factory {
    /// Locks the contents.
    pub fn contents(&self) -> MutexGuard<'_, Contents> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stores a schematic and returns its ID. Like the real factory, it accepts any extension name.
    pub fn register(&self, text: &str) -> Result<String, String> {
        let schematic: Schematic = serde_saphyr::from_str(text).map_err(|e| e.to_string())?;
        let id = schematic.id();
        self.contents().schematics.insert(id.clone(), schematic);
        Ok(id)
    }

    /// A registered schematic.
    pub fn schematic(&self, id: &str) -> Option<Schematic> {
        self.contents().schematics.get(id).cloned()
    }

    /// Whether an image of the Talos version can include the extension.
    pub fn offers(&self, extension: &str, version: &str) -> bool {
        EXTENSIONS.iter().any(|(name, _)| *name == extension)
            && !(extension.ends_with("nonfree-kmod-nvidia-lts") && version >= "v1.15")
            && !self.contents().withdrawn.contains(&(extension, version))
    }

    /// Serves the API on the current runtime.
    pub async fn serve(&self) -> std::io::Result<Server> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        let url = format!("http://{}", listener.local_addr()?);
        let router = Router::new()
            .route("/schematics", post(create))
            .route("/schematics/{id}", get(read))
            .route("/version/{version}/extensions/official", get(extensions))
            .layer(middleware::from_fn_with_state(self.clone(), record))
            .with_state(self.clone());
        let task = tokio::spawn(async move { axum::serve(listener, router).await });
        let task = task.abort_handle();
        Ok(Server { url, task })
    }
}

/// A listening factory. Dropping it stops it.
#[derive(Debug)]
pub struct Server {
    /// Its URL.
    pub url: String,
    task: tokio::task::AbortHandle,
}

impl Drop for Server {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn record(State(factory): State<Factory>, request: Request, next: Next) -> Response {
    let line = format!("{} {}", request.method(), request.uri());
    factory.contents().requests.push(line);
    let fault = factory.contents().fault;
    let fault = fault.filter(|(method, _)| *method == request.method().as_str());
    match fault.and_then(|(_, code)| StatusCode::from_u16(code).ok()) {
        Some(status) => (status, "injected fault\n").into_response(),
        None => next.run(request).await,
    }
}

async fn create(State(factory): State<Factory>, body: String) -> Response {
    match factory.register(&body) {
        Ok(id) => {
            let text = factory.schematic(&id).map(|schematic| schematic.text());
            (
                StatusCode::CREATED,
                Json(json!({"id": id, "schematic": text})),
            )
                .into_response()
        }
        Err(error) => (StatusCode::BAD_REQUEST, error).into_response(),
    }
}

async fn read(State(factory): State<Factory>, Path(id): Path<String>) -> Response {
    match factory.schematic(&id) {
        Some(schematic) => schematic.text().into_response(),
        None => (StatusCode::NOT_FOUND, "schematic not found\n").into_response(),
    }
}

async fn extensions(State(factory): State<Factory>, Path(version): Path<String>) -> Response {
    if !["v1.13.", "v1.14."]
        .iter()
        .any(|minor| version.starts_with(minor))
    {
        return (StatusCode::NOT_FOUND, "the version is not available\n").into_response();
    }
    let offered = EXTENSIONS
        .iter()
        .filter(|(name, _)| factory.offers(name, &version));
    let offered =
        offered.map(|(name, description)| json!({"name": name, "description": description}));
    Json(offered.collect::<Vec<_>>()).into_response()
}
