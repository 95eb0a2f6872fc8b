//! Drops the `managedFields` of listed TalosMachines, which take more memory than the rest of the
//! object and which nothing reads.

use ichor_api::TalosMachine;
use kube::Resource;
use kube::core::ObjectMeta;
use serde::Deserialize;

use crate::decode::same_kind_as;

/// A TalosMachine that loses its `managedFields` before the next item of the list is parsed. The
/// API server keeps the stored `managedFields` if an update omits them.
#[derive(Clone, Debug, Deserialize)]
#[serde(from = "TalosMachine")]
pub(super) struct ListedMachine(pub TalosMachine);

impl From<TalosMachine> for ListedMachine {
    fn from(mut machine: TalosMachine) -> Self {
        machine.metadata.managed_fields = None;
        Self(machine)
    }
}

impl Resource for ListedMachine {
    same_kind_as!(TalosMachine);

    fn meta(&self) -> &ObjectMeta {
        self.0.meta()
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        self.0.meta_mut()
    }
}

#[cfg(test)]
mod tests {
    use kube::client::Body;
    use serde_json::json;

    use crate::DirectReader;

    #[tokio::test]
    async fn machines_of_all_pages_lose_only_their_managed_fields() {
        let machine = |name: &str| {
            json!({
                "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosMachine",
                "metadata": {"name": name, "annotations": {"a": "b"}, "managedFields": [{"manager": "kubectl"}]},
                "spec": {"clusterRef": {"name": "demo"}, "role": "worker", "address": "192.0.2.1"},
            })
        };
        let service = tower::service_fn(move |request: http::Request<Body>| {
            let path = "/apis/ichor.maesh.dev/v1alpha1/namespaces/default/talosmachines";
            assert_eq!(request.uri().path(), path);
            let page = if request.uri().query().unwrap().contains("continue=") {
                json!({"metadata": {}, "items": [machine("a")]})
            } else {
                json!({"metadata": {"continue": "next"}, "items": [machine("b")]})
            };
            let response = http::Response::new(Body::from(page.to_string().into_bytes()));
            std::future::ready(Ok::<_, std::convert::Infallible>(response))
        });
        let reader = DirectReader::new(kube::Client::new(service, "default"));
        let machines = reader.machines_of("default", "demo").await.unwrap();
        let listed: Vec<_> = machines.iter().map(|m| json!(m.metadata)).collect();
        let expected = ["a", "b"].map(|name| json!({"name": name, "annotations": {"a": "b"}}));
        assert_eq!(listed, expected);
    }
}
