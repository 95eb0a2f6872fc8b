//! Reads lists whose size other people control, such as pods and volumes, one small page at a time.

use futures::FutureExt as _;
use kube::api::ListParams;
use kube::core::Request;

use super::{DirectReader, ReadError};
use crate::Object;
use crate::page::Page;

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
        let mut params = params.limit(self.scan_page);
        loop {
            let request = Request::new(K::url_path(&(), namespace)).list(&params);
            let read = async {
                let request = request.map_err(kube::Error::BuildRequest)?;
                let page: Page = self.client.request(request).await?;
                page.decode(|mut object: K| {
                    object.meta_mut().managed_fields = None;
                    visit(object);
                })
            };
            params.continue_token = self.bounded(what.clone(), read.boxed()).await?;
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
    use ichor_fake_kubernetes::objects::object;
    use ichor_fake_kubernetes::resources::POD;
    use ichor_fake_kubernetes::{Api, Failure};
    use k8s_openapi::api::core::v1::Pod;
    use serde_json::json;

    use crate::DirectReader;

    #[tokio::test]
    async fn every_page_is_small_and_a_failed_page_fails_the_list() {
        let names: Vec<_> = (100..201).map(|n| n.to_string()).collect();
        let api = Api::with_objects(names.iter().map(|name| object(POD, name, json!({}))));
        let reader = DirectReader::new(api.client());
        let list = || reader.select(None, |pod: Pod| pod.metadata.name);
        assert_eq!(list().await.unwrap(), names);
        assert_eq!(api.requests().len(), 2);
        api.intercept(|request| {
            let query = request.uri().query()?;
            assert!(query.split('&').any(|pair| pair == "limit=100"), "{query}");
            query
                .contains("continue=")
                .then(|| Failure::expired().into())
        });
        list().await.unwrap_err();
    }
}
