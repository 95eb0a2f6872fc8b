//! The patch that shortens each restart of a control plane. Ichor offers the patch, and never adds it
//! unasked, because it restarts the API servers.

use std::fmt::Display;

use ichor_api::TalosConfigPatch;
use ichor_text::shell::Command;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use crate::client::session::Session;
use crate::ui::error::Error;

const EXAMPLE: &str = include_str!("../../../deploy/examples/patches/api-server-shutdown.yaml");
pub const NAME: &str = "api-server-shutdown";
const FLAG: &str = "--shutdown-watch-termination-grace-period=";

/// What the patch saves and restarts.
pub const EFFECT: &str = "The patch api-server-shutdown usually saves about 30 seconds at each restart of an API server. Adding it restarts the API server and the kubelet of each control plane once, in turn. Before Kubernetes 1.35, a restarted kubelet reports its pods as not Ready for some seconds. With one control plane, the Kubernetes API is down meanwhile.";

/// The patch for `cluster`, and its manifest. The priority is the lowest, so that the cluster's other
/// patches keep their values.
pub fn patch(cluster: &str, namespace: &str) -> Result<(TalosConfigPatch, Value), Error> {
    let invalid = |cause: &dyn Display| Error::failed(format!("cannot read {NAME}: {cause}"));
    let mut manifest: Value = serde_saphyr::from_str(EXAMPLE).map_err(|error| invalid(&error))?;
    manifest["metadata"] = json!({"name": format!("{cluster}-{NAME}"), "namespace": namespace});
    manifest["spec"]["clusterRef"]["name"] = json!(cluster);
    manifest["spec"]["priority"] = json!(-1000);
    let patch = serde_json::from_value(manifest.clone()).map_err(|error| invalid(&error))?;
    Ok((patch, manifest))
}

/// Offers the patch for `cluster`. `here` holds the flags for the command.
pub fn offer(cluster: &str, here: &str) -> String {
    let add = Command::new("kubectl ichor config add-patch").arg(NAME);
    let add = add.flag("--of", cluster);
    format!("{EFFECT} To add it: {add}{here}")
}

/// Whether an API server of the session's Kubernetes cluster is known to lack the patch's flag. Before
/// the agent has reported, only the servers' pods tell that.
pub async fn is_lacking(session: &Session) -> bool {
    let lacks_flag = |pod: Pod| {
        let containers = pod.spec?.containers.into_iter();
        let mut words = containers.flat_map(|container| container.command.unwrap_or_default());
        (!words.any(|word| word.starts_with(FLAG))).then_some(())
    };
    let path = "/api/v1/namespaces/kube-system/pods";
    let lacking = session.select(path, "&labelSelector=k8s-app%3Dkube-apiserver", lacks_flag);
    lacking.await.is_ok_and(|lacking| !lacking.is_empty())
}
