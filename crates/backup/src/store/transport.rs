//! Signs and sends requests. They time out on lack of progress, not after a total duration.
//!
//! `object_store` only signs. Its client rejects valid keys such as `a//b`, and cannot send `Content-MD5`.
//!
//! A store that has accepted an upload has one minute to respond, plus two minutes for each MiB, and at most 18 minutes.

use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{TryFutureExt as _, TryStreamExt as _};
use ichor_clock::blocking;
use md5::{Digest as _, Md5};
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::HttpRequestBody;
use reqwest::header::{CONTENT_LENGTH, HeaderMap};
use reqwest::{Body, ClientBuilder, Method, Request, Response, Url};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::{Cause, Config, Error, failed};

/// How long a connection may make no progress.
pub(super) const IDLE: Duration = Duration::from_secs(60);
/// How much of an upload may be in socket buffers and proxies, where its progress is not visible.
const BUFFERED: u64 = 8 << 20;
/// The slowest supported link, in bytes per second.
const MIN_RATE: u64 = 8 << 10;
const RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(400)];
const MAX_ERROR: usize = 64 << 10;
const CHUNK: usize = 256 << 10;

/// Delivers one signed request.
pub type Http = Arc<dyn Fn(Request) -> BoxFuture<'static, Result<Response, Cause>> + Send + Sync>;

pub(super) struct Transport {
    requests: Http,
    /// Has no read timeout, which would include the time to send the body.
    uploads: Http,
    credential: AwsCredential,
    region: String,
}

impl Transport {
    pub(super) fn new(config: &Config) -> Result<Self, Error> {
        let requests = http(super::client::builder(config)?.read_timeout(IDLE))?;
        Ok(Self::over(
            config,
            requests,
            http(super::client::builder(config)?)?,
        ))
    }

    pub(super) fn over(config: &Config, requests: Http, uploads: Http) -> Self {
        Self {
            requests,
            uploads,
            credential: AwsCredential {
                key_id: config.access_key_id.trim().to_owned(),
                secret_key: config.secret_access_key.trim().to_owned(),
                token: config.session_token.as_ref().map(|t| t.trim().to_owned()),
            },
            region: config.region().to_owned(),
        }
    }

    /// Sends a request, and repeats it after a transient failure.
    pub(super) async fn send(
        &self,
        method: Method,
        url: &Url,
        body: Option<Bytes>,
    ) -> Result<Response, Cause> {
        let md5 = body.as_ref().map(Md5::digest);
        let mut delays = RETRY_DELAYS.into_iter();
        loop {
            let mut request = Request::new(method.clone(), url.clone());
            *request.headers_mut() = self.sign(&method, url, md5.as_ref().map(|md5| &md5[..]))?;
            *request.body_mut() = body.clone().map(Body::from);
            match (execute(&self.requests, request).await, delays.next()) {
                (Err(cause), Some(delay)) if cause.is_transient() => sleep(delay).await,
                (result, _) => return result,
            }
        }
    }

    /// Sends a file once.
    pub(super) async fn upload(&self, url: &Url, file: File, size: u64) -> Result<(), Cause> {
        let hashed = blocking::spawn(move || hash(file)).await;
        let (file, md5) = hashed.map_err(Cause::local)?.map_err(Cause::local)?;
        let (progress, sent) = watch::channel(0);
        let chunks = futures::stream::try_unfold(file, read_chunk)
            .inspect_ok(move |chunk| progress.send_modify(|sent| *sent += chunk.len() as u64));
        let mut request = Request::new(Method::PUT, url.clone());
        *request.headers_mut() = self.sign(&Method::PUT, url, Some(&md5))?;
        request.headers_mut().insert(CONTENT_LENGTH, size.into());
        *request.body_mut() = Some(Body::wrap_stream(chunks));
        tokio::select! {
            result = execute(&self.uploads, request) => result.map(drop),
            () = stalled(sent) => Err(Cause::Stalled),
        }
    }

    /// A body is covered by its signed `Content-MD5`. Buckets with object lock require that header,
    /// and it is the only checksum that all stores accept.
    fn sign(&self, method: &Method, url: &Url, md5: Option<&[u8]>) -> Result<HeaderMap, Cause> {
        let mut request = http::Request::builder().method(method).uri(url.as_str());
        if let Some(md5) = md5 {
            request = request.header("content-md5", BASE64_STANDARD.encode(md5));
        }
        let mut request = request
            .body(HttpRequestBody::empty())
            .map_err(Cause::local)?;
        AwsAuthorizer::new(&self.credential, "s3", &self.region)
            .with_sign_payload(md5.is_none())
            .try_authorize(&mut request, None)
            .map_err(Cause::local)?;
        Ok(request.into_parts().0.headers)
    }
}

fn http(client: ClientBuilder) -> Result<Http, Error> {
    let client = client
        .build()
        .map_err(|error| failed("create the S3 client")(error.into()))?;
    Ok(Arc::new(move |request| {
        Box::pin(client.execute(request).err_into())
    }))
}

async fn execute(http: &Http, request: Request) -> Result<Response, Cause> {
    let response = http(request).await?;
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    let body = read_body(response, MAX_ERROR).await.ok().flatten();
    Err(Cause::of_response(status, &body.unwrap_or_default()))
}

/// Returns `None` if the body is larger than `limit`.
pub(super) async fn read_body(
    mut response: Response,
    limit: usize,
) -> Result<Option<Vec<u8>>, Cause> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        if body.len() + chunk.len() > limit {
            return Ok(None);
        }
        body.extend_from_slice(&chunk);
    }
    Ok(Some(body))
}

async fn read_chunk(file: File) -> io::Result<Option<(Vec<u8>, File)>> {
    blocking::spawn(move || {
        let mut chunk = Vec::with_capacity(CHUNK);
        let length = (&file).take(CHUNK as u64).read_to_end(&mut chunk)?;
        Ok((length > 0).then_some((chunk, file)))
    })
    .await?
}

/// Returns the rewound file and its MD5.
fn hash(mut file: File) -> io::Result<(File, Vec<u8>)> {
    let (mut md5, mut buffer) = (Md5::new(), vec![0; CHUNK]);
    file.rewind()?;
    while let length @ 1.. = file.read(&mut buffer)? {
        md5.update(&buffer[..length]);
    }
    file.rewind()?;
    Ok((file, md5.finalize().to_vec()))
}

/// Completes when the count of sent bytes has not changed for longer than buffers can explain.
/// The kernel detects a store that stops reading sooner, so this is for one that never responds.
async fn stalled(mut sent: watch::Receiver<u64>) {
    loop {
        let buffered = BUFFERED.min(*sent.borrow_and_update());
        let limit = IDLE + Duration::from_secs(buffered / MIN_RATE);
        match timeout(limit, sent.changed()).await {
            Ok(Ok(())) => {}
            // The whole body has been sent.
            Ok(Err(_)) => return sleep(limit).await,
            Err(_) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_upload_times_out_only_after_its_progress_has_stopped() {
        for is_complete in [false, true] {
            let (progress, sent) = watch::channel(0);
            let watchdog = tokio::spawn(stalled(sent));
            for _ in 0..200 {
                sleep(Duration::from_secs(30)).await;
                progress.send_modify(|sent| *sent += 256 << 10);
            }
            let (_open, stopped) = ((!is_complete).then_some(progress), Instant::now());
            watchdog.await.unwrap();
            assert_eq!(stopped.elapsed().as_secs() / 60, 18);
        }
    }
}
