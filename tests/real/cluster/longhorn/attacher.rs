//! Does the work of Longhorn's CSI attacher, which refuses the `iscsi` frontend. Kubernetes decides
//! when a volume attaches and detaches, as with the real driver.

use std::time::Duration;

use k8s_openapi::api::storage::v1::VolumeAttachment;
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Api, Client, ResourceExt as _};
use serde_json::{Value, json};

use super::objects::api;

/// Never returns. A request fails while the API server or Longhorn's webhook is down.
pub async fn run(client: &Client) {
    let requests = Api::<VolumeAttachment>::all(client.clone());
    loop {
        let round = async {
            for request in requests.list(&ListParams::default()).await? {
                let _ = reconcile(client, &requests, &request).await;
            }
            Ok::<_, kube::Error>(())
        };
        let _ = tokio::time::timeout(Duration::from_secs(15), round).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

async fn reconcile(
    client: &Client,
    requests: &Api<VolumeAttachment>,
    request: &VolumeAttachment,
) -> kube::Result<()> {
    let (name, node) = (request.name_any(), request.spec.node_name.as_str());
    let volume = request.spec.source.persistent_volume_name.as_ref().unwrap();
    let (tickets, params) = (api(client, "VolumeAttachment"), PatchParams::default());
    let set_ticket = async |ticket: Value| {
        let patch = Patch::Merge(json!({"spec": {"attachmentTickets": {&name: ticket}}}));
        tickets.patch(volume, &params, &patch).await
    };
    let set_finalizers = async |finalizers: Value| {
        let patch = Patch::Merge(json!({"metadata": {"finalizers": finalizers}}));
        requests.patch(&name, &params, &patch).await
    };
    if request.metadata.deletion_timestamp.is_some() {
        set_ticket(Value::Null).await?;
        let status = &api(client, "Volume").get(volume).await?.data["status"];
        if status["state"] != "attached" || status["currentNodeID"] != node {
            set_finalizers(Value::Null).await?;
        }
    } else if !request.status.as_ref().is_some_and(|s| s.attached) {
        set_finalizers(json!(["external-attacher/driver-longhorn-io"])).await?;
        let parameters = json!({"disableFrontend": "false"});
        let ticket =
            json!({"id": name, "type": "csi-attacher", "nodeID": node, "parameters": parameters});
        let stored = set_ticket(ticket).await?;
        if stored.data["status"]["attachmentTicketStatuses"][&name]["satisfied"] == true {
            let attached = Patch::Merge(json!({"status": {"attached": true}}));
            requests.patch_status(&name, &params, &attached).await?;
        }
    }
    Ok(())
}
