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
    use ichor_fake_kubernetes::Api;
    use ichor_fake_kubernetes::objects::{machine, patched};
    use serde_json::json;

    use crate::DirectReader;

    #[tokio::test]
    async fn machines_of_all_pages_lose_only_their_managed_fields() {
        let metadata =
            json!({"annotations": {"a": "b"}, "managedFields": [{"manager": "kubectl"}]});
        let fields = json!({"metadata": metadata});
        let stored = ["b", "a"].map(|name| patched(machine(name, "worker", 1), fields.clone()));
        let api = Api::default();
        let [b, a] = stored.map(|machine| api.put(machine)["metadata"].clone());
        api.settings().page_size = Some(1);
        let reader = DirectReader::new(api.client());
        let machines = reader.machines_of("default", "demo").await.unwrap();
        let listed: Vec<_> = machines.iter().map(|m| json!(m.metadata)).collect();
        let expected = [a, b].map(|metadata| patched(metadata, json!({"managedFields": null})));
        assert_eq!(listed, expected);
        let path = "/apis/ichor.maesh.dev/v1alpha1/namespaces/default/talosmachines";
        assert_eq!(api.paths(), [path; 2]);
    }
}
