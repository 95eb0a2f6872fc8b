//! Loads the serving certificate from a directory, such as a mounted cert-manager Secret.
//!
//! The files are polled, because the kubelet updates a Secret volume by replacing a symbolic link.

use std::path::PathBuf;

use jiff::Timestamp;

use crate::tls::TlsError;
use crate::tls::served::{Certificates, Served};

/// A certificate directory, and the content last loaded from it.
pub struct Folder {
    path: PathBuf,
    server_name: String,
    loaded: Option<(Vec<u8>, Vec<u8>)>,
}

impl Folder {
    /// Loads certificates for `server_name` from `path`.
    pub fn new(path: PathBuf, server_name: String) -> Self {
        Self {
            path,
            server_name,
            loaded: None,
        }
    }

    /// Swaps in the certificate if it has changed and is valid.
    pub async fn pass(&mut self, certificates: &Certificates) -> Result<(), TlsError> {
        let (chain, key) = (self.file("tls.crt").await?, self.file("tls.key").await?);
        if self.loaded.as_ref() != Some(&(chain.clone(), key.clone())) {
            let what = format!("the certificate in {}", self.path.display());
            let served = Served::check(&what, &chain, &key, &self.server_name, Timestamp::now())?;
            certificates.swap(served);
            self.loaded = Some((chain, key));
        }
        Ok(())
    }

    async fn file(&self, name: &str) -> Result<Vec<u8>, TlsError> {
        let path = self.path.join(name);
        let read = {
            let path = path.clone();
            ichor_clock::blocking::spawn(move || std::fs::read(path)).await
        };
        read.unwrap_or_else(|e| Err(std::io::Error::other(e)))
            .map_err(|source| TlsError::File { path, source })
    }
}
