//! Errors from starting or changing a test cluster.

use std::path::{Path, PathBuf};

/// Result of the bed's functions.
pub type Result<T, E = BedError> = std::result::Result<T, E>;

/// An error from the test bed.
#[derive(Debug, thiserror::Error)]
pub enum BedError {
    /// A file or folder that could not be read or written.
    #[error("{path}: {source}", path = path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: std::io::Error,
    },
    /// Any other failure of the operating system.
    #[error("{what}: {source}")]
    Io {
        /// The operation that failed.
        what: String,
        /// The underlying error.
        source: std::io::Error,
    },
    /// A program that could not be built.
    #[error("failed to build {0}")]
    Build(String),
    /// A program exited unexpectedly.
    #[error("{name} exited unexpectedly ({status}). Its last log lines:\n{log}")]
    Ended {
        /// Name of the process in this bed.
        name: String,
        /// Its exit status.
        status: String,
        /// The last lines that it wrote.
        log: String,
    },
    /// A wait timed out.
    #[error("timed out after {seconds} s waiting for {what}{}", if detail.is_empty() { String::new() } else { format!(": {detail}") })]
    Timeout {
        /// The awaited condition.
        what: String,
        /// The timeout.
        seconds: u64,
        /// The last reason that the condition was not met.
        detail: String,
    },
    /// A request to the API server failed.
    #[error("{what}: {source}")]
    Api {
        /// The operation that failed.
        what: String,
        /// The underlying error.
        source: Box<kube::Error>,
    },
    /// A certificate that could not be made.
    #[error("failed to make a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    /// A TLS configuration that could not be made.
    #[error("failed to set up TLS: {0}")]
    Tls(#[from] rustls::Error),
    /// A client that could not be made.
    #[error(transparent)]
    Connect(#[from] ichor_k8s::connect::ConnectError),
    /// A name was not found in the test bed.
    #[error("{kind} {name} not found. Known names: {known}")]
    Unknown {
        /// The kind of object.
        kind: &'static str,
        /// The name.
        name: String,
        /// The valid names.
        known: String,
    },
    /// The operation is not possible in the current state.
    #[error("{0}")]
    Refused(String),
}

impl BedError {
    /// An error of the file system at `path`.
    pub fn file(path: impl AsRef<Path>, source: std::io::Error) -> Self {
        Self::File {
            path: path.as_ref().to_owned(),
            source,
        }
    }

    /// An operating system error during the operation `what`.
    pub fn io(what: impl Into<String>, source: std::io::Error) -> Self {
        Self::Io {
            what: what.into(),
            source,
        }
    }

    /// A Kubernetes API error during the operation `what`.
    pub fn api(what: impl Into<String>, source: kube::Error) -> Self {
        Self::Api {
            what: what.into(),
            source: Box::new(source),
        }
    }
}
