//! How clients reach the API server of a control plane.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::TalosMachine;

/// The API server of a control plane.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ApiServerStatus {
    /// Whether the agent can ask this server for `/readyz`. If not, the agent relies on the readiness of its pod.
    #[serde(default)]
    pub probed: bool,
    /// Whether `/readyz` has stopped responding although the server's pod is Ready. The process may hang, or its port may be closed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unresponsive: bool,
    /// Whether the machine holds a virtual IP that Talos manages.
    #[serde(
        default,
        rename = "holdsVirtualIP",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub holds_virtual_ip: bool,
    /// Whether Ichor supports a handover of that address, in its form and on the machine's Talos version.
    #[serde(
        default,
        rename = "canMoveVirtualIP",
        skip_serializing_if = "Option::is_none"
    )]
    pub can_move_virtual_ip: Option<bool>,
    /// Whether the server has the flag `shutdown-watch-termination-grace-period`. Without that flag, open watches delay every restart.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub terminates_watches: bool,
}

/// A short configuration trial that moves a virtual IP to another control plane.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Handover {
    /// The virtual IP.
    pub address: String,
    /// The original link of the address: its name, or its device selector as JSON.
    pub link: String,
    /// The SHA-256 digest of the original machine configuration.
    pub digest: String,
    /// When the handover began.
    pub started_at: Time,
}

impl TalosMachine {
    /// The value of `status.apiServer`.
    pub fn api_server(&self) -> Option<&ApiServerStatus> {
        self.status.as_ref()?.api_server.as_ref()
    }

    /// Whether the machine held a virtual IP at its last health check.
    pub fn holds_virtual_ip(&self) -> bool {
        self.api_server()
            .is_some_and(|server| server.holds_virtual_ip)
    }

    /// The value of `status.apiServer.unresponsive`.
    pub fn has_unresponsive_api_server(&self) -> bool {
        self.api_server().is_some_and(|server| server.unresponsive)
    }

    /// The value of `status.handover`.
    pub fn handover(&self) -> Option<&Handover> {
        self.status.as_ref()?.handover.as_deref()
    }
}
