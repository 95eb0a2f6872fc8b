//! Reads lists whose size other people control, such as pods and volumes, one small page at a time.

use futures::FutureExt as _;
use kube::api::{ListParams, ObjectList};
use kube::core::Request;

use super::{DirectReader, ReadError};
use crate::Object;

/// A decoded pod takes about 60 kB.
pub const SMALL_PAGE: u32 = 100;

impl DirectReader {
    /// Passes each object of `namespace`, or of all namespaces, to `visit`.
    pub async fn scan<K: Object>(
        &self,
        namespace: Option<&str>,
        params: ListParams,
        visit: &mut (dyn FnMut(K) + Send),
    ) -> Result<(), ReadError> {
        let what = match namespace {
            Some(namespace) => format!("{} in {namespace}", K::plural(&())),
            None => format!("all {}", K::plural(&())),
        };
        let mut params = params.limit(SMALL_PAGE);
        loop {
            let request = Request::new(K::url_path(&(), namespace)).list(&params);
            let read = async {
                let request = request.map_err(kube::Error::BuildRequest)?;
                self.client.request::<ObjectList<K>>(request).await
            };
            let page = Self::bounded(self.deadline, what.clone(), read.boxed()).await?;
            for mut object in page.items {
                object.meta_mut().managed_fields = None;
                visit(object);
            }
            params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
            if params.continue_token.is_none() {
                return Ok(());
            }
        }
    }

    /// Like [`Self::scan`] without selectors, and collects the results of `keep`.
    pub async fn select<K: Object, T: Send>(
        &self,
        namespace: Option<&str>,
        mut keep: impl FnMut(K) -> Option<T> + Send,
    ) -> Result<Vec<T>, ReadError> {
        let mut kept = Vec::new();
        self.scan(namespace, ListParams::default(), &mut |object| {
            kept.extend(keep(object));
        })
        .await?;
        Ok(kept)
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Pod;
    use kube::client::Body;
    use serde_json::json;

    use crate::DirectReader;

    #[tokio::test]
    async fn every_page_is_small_and_a_failed_page_fails_the_list() {
        for (last_status, expected) in [(200, Some("ab")), (410, None)] {
            let service = tower::service_fn(move |request: http::Request<Body>| {
                let query: Vec<_> = request.uri().query().unwrap().split('&').collect();
                assert!(query.contains(&"limit=100"), "{query:?}");
                let (status, name, token) = if query.contains(&"continue=next") {
                    (last_status, "b", "")
                } else {
                    (200, "a", "next")
                };
                let page = json!({"metadata": {"continue": token}, "items": [{"metadata": {"name": name}}]});
                let body = Body::from(page.to_string().into_bytes());
                std::future::ready(http::Response::builder().status(status).body(body))
            });
            let reader = DirectReader::new(kube::Client::new(service, "default"));
            let names = reader.select(None, |pod: Pod| pod.metadata.name).await;
            assert_eq!(names.ok().map(|all| all.concat()).as_deref(), expected);
        }
    }
}
