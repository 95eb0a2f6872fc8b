//! A bucket in an S3-compatible store, with static credentials only.
//!
//! Uses only the four requests that every store implements: list, and plain GET, PUT and DELETE.
//!
//! No request uses multipart uploads, chunked encoding, `x-amz-checksum` headers, tags or ACLs. For these services, the
//! requests were only compared with the documentation, which leaves some points unconfirmed:
//!
//! - Cloudflare R2: its own bucket locks.
//! - Backblaze B2: `Content-MD5`.
//! - Hetzner: `Content-MD5`, the region's name and path-style addressing.
//! - Google Cloud Storage: the region's name, and uploads with a signed header and `UNSIGNED-PAYLOAD`.

mod cause;
mod client;
mod transport;

use std::fs::File;
use std::io::{self, Read};
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt as _;
use jiff::Timestamp;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::{Method, Response, Url};
use serde::Deserialize;
use tokio_util::io::{StreamReader, SyncIoBridge};

pub use self::cause::Cause;
pub use self::transport::Http;
use self::transport::{Transport, read_body};
pub use ichor_backup_settings::bucket::{Config, ConfigError};

/// The limit of S3 for one PUT.
const MAX_OBJECT: u64 = 5 << 30;
const MAX_LISTED: usize = 200_000;
const MAX_PAGE: usize = 8 << 20;
/// How long a new object may take to become readable.
const VISIBILITY: Duration = Duration::from_secs(15);

/// The characters that Signature Version 4 encodes in a query.
const QUERY: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');
const PATH: &AsciiSet = &QUERY.remove(b'/');

/// Why the bucket cannot be used. No message contains a response body or a credential.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The settings are invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A request failed: its purpose, and the cause.
    #[error("failed to {0}: {1}")]
    Request(&'static str, Cause),
    /// The object with this key cannot be deleted.
    #[error("failed to delete {0}: {1}")]
    Delete(String, Cause),
    /// The store took the request for a listing as one for an object.
    #[error(
        "failed to list the bucket: the endpoint already addresses a bucket. Remove the bucket's name from the endpoint"
    )]
    BucketInEndpoint,
    /// A URL with this key would address another object.
    #[error(
        "the key {0:?} has a '.' or '..' segment, which a URL cannot contain. Copy the object to another key"
    )]
    Key(String),
    /// The object exceeds the limit of one PUT.
    #[error("the compressed backup exceeds the upload limit of 5 GiB")]
    TooLarge,
    /// Listing would take too much memory.
    #[error(
        "failed to list the bucket: the prefix contains more than {MAX_LISTED} objects. Use a new prefix for backups"
    )]
    TooMany,
}

impl Error {
    /// Whether an upload may succeed although a listing failed with this error.
    pub fn permits_upload(&self) -> bool {
        match self {
            Self::Request(_, cause) => cause.has_code("AccessDenied"),
            other => matches!(other, Self::TooMany),
        }
    }
}

fn failed(action: &'static str) -> impl Fn(Cause) -> Error {
    move |cause| Error::Request(action, cause)
}

/// An entry of a listing.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Object {
    /// The full key.
    pub key: String,
    /// The size in bytes.
    pub size: u64,
    /// When the object was written.
    #[serde(rename = "LastModified")]
    pub modified: Timestamp,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Page {
    #[serde(default)]
    contents: Vec<Object>,
    #[serde(default)]
    next_continuation_token: String,
}

/// A client for one bucket.
pub struct Store {
    bucket: Url,
    transport: Transport,
}

impl Store {
    /// Validates the settings. Sends no request.
    pub fn new(config: &Config) -> Result<Self, Error> {
        config.check_credentials()?;
        Ok(Self {
            bucket: config.bucket_url()?,
            transport: Transport::new(config)?,
        })
    }

    /// Like [`Self::new`], for a bucket that `http` serves instead of the network.
    pub fn over(config: &Config, http: Http) -> Result<Self, Error> {
        config.check_credentials()?;
        Ok(Self {
            bucket: config.bucket_url()?,
            transport: Transport::over(config, http.clone(), http),
        })
    }

    /// The objects in the directory `prefix` and below it.
    pub async fn list(&self, prefix: &str) -> Result<Vec<Object>, Error> {
        let separator = if prefix.is_empty() { "" } else { "/" };
        self.starting_with(&format!("{prefix}{separator}")).await
    }

    /// The objects whose keys start with `text`.
    pub(crate) async fn starting_with(&self, text: &str) -> Result<Vec<Object>, Error> {
        let (mut objects, mut token) = (Vec::new(), String::new());
        loop {
            let page = match self.page(text, &token).await {
                Err(cause) if cause.has_code("NoSuchKey") => return Err(Error::BucketInEndpoint),
                result => result.map_err(failed("list the bucket"))?,
            };
            objects.extend(page.contents);
            token = page.next_continuation_token;
            if objects.len() > MAX_LISTED {
                return Err(Error::TooMany);
            }
            if token.is_empty() {
                return Ok(objects);
            }
        }
    }

    async fn page(&self, prefix: &str, token: &str) -> Result<Page, Cause> {
        let query: Vec<_> = [
            ("continuation-token", token),
            ("list-type", "2"),
            ("prefix", prefix),
        ]
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, QUERY)))
        .collect();
        let mut url = self.bucket.clone();
        url.set_query(Some(&query.join("&")));
        let response = self.transport.send(Method::GET, &url, None).await?;
        let xml = read_body(response, MAX_PAGE).await?;
        xml.and_then(|xml| quick_xml::de::from_reader::<_, Page>(xml.as_slice()).ok())
            .filter(|page| token.is_empty() || page.next_continuation_token != token)
            .ok_or(Cause::InvalidResponse)
    }

    /// Starts a download. The reader blocks, so use it outside the async runtime's threads.
    pub async fn reader(&self, key: &str) -> Result<impl Read + Send + use<>, Error> {
        let response = self
            .transport
            .send(Method::GET, &self.url(key)?, None)
            .await;
        response
            .map(blocking)
            .map_err(failed("download the backup"))
    }

    /// Like [`Self::reader`], for an object that was just written. Some stores serve it with a delay.
    pub(crate) async fn read_back(&self, key: &str) -> Result<impl Read + Send + use<>, Error> {
        let url = self.url(key)?;
        let mut waited = Duration::ZERO;
        loop {
            match self.transport.send(Method::GET, &url, None).await {
                Err(Cause::Status(404, _)) if waited < VISIBILITY => {
                    let delay = waited.max(Duration::from_millis(250));
                    tokio::time::sleep(delay).await;
                    waited += delay;
                }
                result => return result.map(blocking).map_err(failed("read the upload back")),
            }
        }
    }

    /// Returns `None` if the object is missing or larger than `limit`.
    pub(crate) async fn get(&self, key: &str, limit: usize) -> Result<Option<Vec<u8>>, Error> {
        match self
            .transport
            .send(Method::GET, &self.url(key)?, None)
            .await
        {
            Ok(response) => read_body(response, limit).await,
            Err(Cause::Status(404, _)) => Ok(None),
            Err(cause) => Err(cause),
        }
        .map_err(failed("read a manifest"))
    }

    pub(crate) async fn put(&self, key: &str, value: &impl serde::Serialize) -> Result<(), Error> {
        let failed = failed("write the manifest");
        let json = serde_json::to_vec_pretty(value).map_err(|error| failed(Cause::local(error)))?;
        let (url, body) = (self.url(key)?, Some(Bytes::from(json)));
        let response = self.transport.send(Method::PUT, &url, body).await;
        response.map(drop).map_err(failed)
    }

    /// Streams a file in one PUT. The parts of a multipart upload would stay in the bucket after a crash.
    pub async fn upload(&self, key: &str, file: File, size: u64) -> Result<(), Error> {
        if size > MAX_OBJECT {
            return Err(Error::TooLarge);
        }
        let result = self.transport.upload(&self.url(key)?, file, size).await;
        result.map_err(failed("upload the backup"))
    }

    pub(crate) async fn delete(&self, key: &str) -> Result<(), Error> {
        let url = self.url(key)?;
        match self.transport.send(Method::DELETE, &url, None).await {
            Ok(_) | Err(Cause::Status(404, _)) => Ok(()),
            Err(cause) => Err(Error::Delete(key.to_owned(), cause)),
        }
    }

    /// A key is not a path, so empty segments are preserved.
    fn url(&self, key: &str) -> Result<Url, Error> {
        if key.split('/').any(|segment| matches!(segment, "." | "..")) {
            return Err(Error::Key(key.to_owned()));
        }
        let (mut url, key) = (self.bucket.clone(), utf8_percent_encode(key, PATH));
        url.set_path(&format!("{}/{key}", url.path().trim_end_matches('/')));
        Ok(url)
    }
}

fn blocking(response: Response) -> impl Read + Send + use<> {
    let chunks = response
        .bytes_stream()
        .map_err(|error| io::Error::other(Cause::from(error)));
    SyncIoBridge::new(StreamReader::new(Box::pin(chunks)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_addresses_exactly_its_key() {
        let store = Store::new(&Config {
            endpoint: Some("http://127.0.0.1".into()),
            bucket: "b".into(),
            access_key_id: "id".into(),
            secret_access_key: "key".into(),
            ..Config::default()
        })
        .unwrap();
        for (key, path) in [
            ("a//b", Some("/b/a//b")),
            ("/a", Some("/b//a")),
            ("a b+ä:%2e?#\\", Some("/b/a%20b%2B%C3%A4%3A%252e%3F%23%5C")),
            ("a/../b", None),
            ("./b", None),
        ] {
            assert_eq!(store.url(key).ok().as_ref().map(Url::path), path, "{key}");
        }
    }
}
