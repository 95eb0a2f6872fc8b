//! A bucket in an S3-compatible store, with static credentials only.
//!
//! Uses only the four requests that every store implements: list, and plain GET, PUT and DELETE.

mod config;
mod transport;

use std::fs::File;
use std::io::{self, Read, Seek as _};
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use jiff::Timestamp;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::path::Path;
use object_store::signer::Signer as _;
use object_store::{ObjectStore as _, ObjectStoreExt as _, RetryConfig};
use reqwest::header::CONTENT_LENGTH;
use reqwest::{Body, Method};
use tokio_util::io::{ReaderStream, StreamReader, SyncIoBridge};

pub use self::config::{Config, ConfigError};
pub use self::transport::Cause;
use self::transport::Transport;

/// The limit of S3 for one PUT.
const MAX_OBJECT: u64 = 5 << 30;
const MAX_LISTED: usize = 200_000;
/// The slowest upload that does not time out, in bytes per second.
const MIN_RATE: u64 = 128 << 10;
const IDLE: Duration = Duration::from_secs(60);

/// Why the bucket cannot be used. No message contains a response body or a signed URL.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The settings are invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A request failed: its purpose, and the cause.
    #[error("failed to {0}: {1}")]
    Request(&'static str, Cause),
    /// The object exceeds the limit of one PUT.
    #[error("the compressed backup exceeds the upload limit of 5 GiB")]
    TooLarge,
    /// Listing would take too much memory.
    #[error(
        "the prefix contains more than {MAX_LISTED} objects. Use a separate prefix for backups"
    )]
    TooMany,
}

impl Error {
    /// Whether the object or the bucket does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Request(_, Cause::Status(404, _)))
    }
}

fn failed<E: std::error::Error + 'static>(action: &'static str) -> impl Fn(E) -> Error {
    move |error| Error::Request(action, Cause::of(&error))
}

/// An entry of a listing.
#[derive(Clone, Debug)]
pub struct Object {
    /// The full key.
    pub key: String,
    /// The size in bytes.
    pub size: u64,
    /// When the object was written.
    pub modified: Timestamp,
}

/// A client for one bucket.
pub struct Store {
    s3: AmazonS3,
    /// Has no read timeout, which would include the time to send the body.
    uploads: reqwest::Client,
}

impl Store {
    /// Validates the settings. Sends no request.
    pub fn new(config: &Config) -> Result<Self, Error> {
        const ACTION: &str = "create the S3 client";
        config.check_credentials()?;
        let client = config
            .client()?
            .read_timeout(IDLE)
            .build()
            .map_err(failed(ACTION))?;
        // With both keys set, the library consults neither the environment nor instance metadata.
        let mut builder = AmazonS3Builder::new()
            .with_access_key_id(config.access_key_id.trim())
            .with_secret_access_key(config.secret_access_key.trim())
            .with_region(config.region())
            .with_bucket_name(&config.bucket)
            // This option makes the library use the URL as it is.
            .with_virtual_hosted_style_request(true)
            .with_endpoint(config.bucket_url()?.as_str().trim_end_matches('/'))
            .with_disable_bulk_delete(true)
            .with_retry(RetryConfig {
                max_retries: 2,
                ..RetryConfig::default()
            })
            .with_http_connector(Transport(client));
        if let Some(token) = &config.session_token {
            builder = builder.with_token(token.trim());
        }
        Ok(Self {
            s3: builder.build().map_err(failed(ACTION))?,
            uploads: config.client()?.build().map_err(failed(ACTION))?,
        })
    }

    /// The objects in the directory `prefix` and below it.
    pub async fn list(&self, prefix: &str) -> Result<Vec<Object>, Error> {
        let objects = self.s3.list(Some(&path(prefix)?)).map_ok(|object| Object {
            key: object.location.into(),
            size: object.size,
            modified: Timestamp::from_second(object.last_modified.timestamp()).unwrap_or_default(),
        });
        let objects: Vec<_> = objects
            .take(MAX_LISTED + 1)
            .try_collect()
            .await
            .map_err(failed("list the bucket"))?;
        (objects.len() <= MAX_LISTED)
            .then_some(objects)
            .ok_or(Error::TooMany)
    }

    /// Starts a download. The reader blocks, so use it outside the async runtime's threads.
    pub async fn reader(&self, key: &str) -> Result<impl Read + Send + use<>, Error> {
        let object = self
            .s3
            .get(&path(key)?)
            .await
            .map_err(failed("download the backup"))?;
        let chunks = object
            .into_stream()
            .map_err(|error| io::Error::other(Cause::of(&error)));
        Ok(SyncIoBridge::new(StreamReader::new(chunks)))
    }

    /// Returns `None` if the object is missing or larger than `limit`.
    pub(crate) async fn get(&self, key: &str, limit: u64) -> Result<Option<Bytes>, Error> {
        const ACTION: &str = "read a manifest";
        match self.s3.get(&path(key)?).await.map_err(failed(ACTION)) {
            Ok(object) if object.meta.size <= limit => {
                object.bytes().await.map(Some).map_err(failed(ACTION))
            }
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(None),
        }
    }

    pub(crate) async fn put(&self, key: &str, value: &impl serde::Serialize) -> Result<(), Error> {
        const ACTION: &str = "write the manifest";
        let json = serde_json::to_vec_pretty(value).map_err(failed(ACTION))?;
        self.s3
            .put(&path(key)?, json.into())
            .await
            .map(drop)
            .map_err(failed(ACTION))
    }

    /// Streams a file in one signed PUT. The library would buffer it, or use a multipart upload
    /// whose parts stay in the bucket after a crash.
    pub async fn upload(&self, key: &str, mut file: File, size: u64) -> Result<(), Error> {
        const ACTION: &str = "upload the backup";
        if size > MAX_OBJECT {
            return Err(Error::TooLarge);
        }
        file.rewind().map_err(failed(ACTION))?;
        let url = self
            .s3
            .signed_url(Method::PUT, &path(key)?, Duration::from_mins(15))
            .await;
        let chunks = ReaderStream::with_capacity(tokio::fs::File::from_std(file), 256 << 10);
        let request = self
            .uploads
            .put(url.map_err(failed(ACTION))?)
            .header(CONTENT_LENGTH, size)
            .timeout(IDLE + Duration::from_secs(size / MIN_RATE))
            .body(Body::wrap_stream(chunks));
        let response = request.send().await.map_err(failed(ACTION))?;
        match response.status() {
            status if status.is_success() => Ok(()),
            status => Err(Error::Request(
                ACTION,
                Cause::of_response(status, response.bytes_stream()).await,
            )),
        }
    }

    pub(crate) async fn delete(&self, key: &str) -> Result<(), Error> {
        match self
            .s3
            .delete(&path(key)?)
            .await
            .map_err(failed("delete an old backup"))
        {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }
}

fn path(key: &str) -> Result<Path, ConfigError> {
    Path::parse(key).map_err(|_| ConfigError::Prefix)
}
