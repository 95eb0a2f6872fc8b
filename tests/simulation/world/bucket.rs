//! An S3 bucket in memory. The end-to-end tests check signatures and the behavior of real stores.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use http_body_util::BodyExt as _;
use ichor_backup::store::{self, Cause, Store};
use jiff::Timestamp;

use crate::clock;

/// A fault that lasts until it is replaced.
#[derive(Clone, Debug)]
pub enum BucketFault {
    Unreachable,
    /// Responds with this status to this method.
    Refuse(Method, u16),
    /// Flips one bit of a backup when it is downloaded.
    Corrupt,
    /// Delays each request.
    Slow(Duration),
}

#[derive(Default)]
struct State {
    objects: BTreeMap<String, (Timestamp, Bytes)>,
    fault: Option<BucketFault>,
    requests: usize,
}

#[derive(Clone, Default)]
pub struct Bucket(Arc<Mutex<State>>);

impl Bucket {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    pub fn keys(&self) -> Vec<String> {
        self.state().objects.keys().cloned().collect()
    }

    /// Whether a backup is complete. The agent writes the manifest last.
    pub fn has_manifest(&self) -> bool {
        self.keys().iter().any(|key| key.contains(".json"))
    }

    /// Replaces a text in all keys and manifests, as another client of the bucket could.
    pub fn rewrite(&self, from: &str, to: &str) {
        let objects = &mut self.state().objects;
        for (key, (time, body)) in std::mem::take(objects) {
            let body = str::from_utf8(&body)
                .map_or_else(|_| body.clone(), |text| text.replace(from, to).into());
            objects.insert(key.replace(from, to), (time, body));
        }
    }

    pub fn remove(&self, key: &str) {
        self.state().objects.remove(key).unwrap();
    }

    pub fn set_fault(&self, fault: Option<BucketFault>) {
        self.state().fault = fault;
    }

    /// How many requests have arrived.
    pub fn requests(&self) -> usize {
        self.state().requests
    }

    /// A client that reaches the bucket only while `is_online` holds.
    pub(super) fn open(
        &self,
        config: &store::Config,
        is_online: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Result<Store, store::Error> {
        let bucket = self.clone();
        Store::over(
            config,
            Arc::new(move |request| Box::pin(bucket.clone().receive(request, is_online()))),
        )
    }

    async fn receive(
        self,
        mut request: reqwest::Request,
        is_online: bool,
    ) -> Result<reqwest::Response, Cause> {
        let fault = self.state().fault.clone();
        if !is_online || matches!(fault, Some(BucketFault::Unreachable)) {
            return Err(Cause::Connection("connection refused".to_owned()));
        }
        self.state().requests += 1;
        if let Some(BucketFault::Slow(delay)) = fault {
            tokio::time::sleep(delay).await;
        }
        let body = request
            .body_mut()
            .take()
            .unwrap_or_default()
            .collect()
            .await?;
        let (status, body) = self.state().respond(&request, body.to_bytes());
        Ok(http::Response::builder()
            .status(status)
            .body(body)
            .unwrap()
            .into())
    }
}

impl State {
    fn respond(&mut self, request: &reqwest::Request, body: Bytes) -> (u16, Vec<u8>) {
        let url = percent_encoding::percent_decode_str(request.url().as_str()).decode_utf8_lossy();
        if let Some(BucketFault::Refuse(method, status)) = &self.fault
            && method == request.method()
        {
            let code = if *status == 403 {
                "AccessDenied"
            } else {
                "InternalError"
            };
            return (
                *status,
                format!("<Error><Code>{code}</Code></Error>").into(),
            );
        }
        if request.url().query().is_some() {
            return (
                200,
                self.list(url.split_once("prefix=").unwrap_or_default().1)
                    .into(),
            );
        }
        let key = url.splitn(5, '/').last().unwrap();
        match (request.method(), self.objects.get(key)) {
            (&Method::PUT, _) => drop(self.objects.insert(key.to_owned(), (clock::now(), body))),
            (&Method::DELETE, _) => drop(self.objects.remove(key)),
            (_, None) => return (404, "<Error><Code>NoSuchKey</Code></Error>".into()),
            (_, Some((_, stored))) => {
                let mut bytes = stored.to_vec();
                if matches!(self.fault, Some(BucketFault::Corrupt)) && bytes.starts_with(b"age-") {
                    *bytes.last_mut().unwrap() ^= 1;
                }
                return (200, bytes);
            }
        }
        (200, Vec::new())
    }

    fn list(&self, prefix: &str) -> String {
        let mut xml = String::from("<ListBucketResult>");
        for (key, (modified, bytes)) in self
            .objects
            .iter()
            .filter(|(key, _)| key.starts_with(prefix))
        {
            let size = bytes.len();
            write!(xml, "<Contents><Key>{key}</Key><LastModified>{modified}</LastModified><Size>{size}</Size></Contents>").unwrap();
        }
        xml + "</ListBucketResult>"
    }
}
