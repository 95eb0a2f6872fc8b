//! The calls that rescue and restore etcd's data.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _};
use ichor_lock::Permit;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::client::TalosClient;
use crate::error::{CallError, Kind, classify};
use crate::proto::{common, machine};

/// etcd's data directory.
pub const ETCD_DIRECTORY: &str = "/var/lib/etcd";
/// etcd's database. Unlike a snapshot, it has no trailing hash.
pub const ETCD_DATABASE: &str = "/var/lib/etcd/member/snap/db";

/// A machine that cluster discovery reports.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(default, rename_all = "camelCase")]
pub struct Discovered {
    /// Its Talos node ID.
    pub node_id: String,
    /// Its host name.
    pub hostname: String,
    /// Its IP addresses.
    pub addresses: Vec<String>,
    machine_type: String,
}

impl TalosClient {
    pub(crate) async fn yaml_specs<T: DeserializeOwned>(
        &self,
        namespace: &str,
        kind: &str,
    ) -> Result<Vec<T>, CallError> {
        let resources = self.list(namespace, kind).await?.into_iter();
        resources
            .map(|resource| serde_saphyr::from_str(&resource.spec.unwrap_or_default().yaml_spec))
            .collect::<Result<_, _>>()
            .map_err(|error| self.odd(kind, &error.to_string()))
    }

    /// The control planes that this machine has discovered. Empty if discovery is disabled.
    pub async fn discovered_control_planes(&self) -> Result<Vec<Discovered>, CallError> {
        let mut all: Vec<Discovered> = self
            .yaml_specs("cluster", "Members.cluster.talos.dev")
            .await?;
        all.retain(|member| member.machine_type != "worker");
        Ok(all)
    }

    /// The image that etcd starts from. It is known even if etcd is not running.
    pub async fn etcd_image(&self) -> Result<Option<String>, CallError> {
        #[derive(Deserialize)]
        struct Spec {
            image: String,
        }
        let mut specs: Vec<Spec> = self.yaml_specs("etcd", "EtcdSpecs.etcd.talos.dev").await?;
        Ok(specs.pop().map(|spec| spec.image))
    }

    /// The value of an argument in the active `cluster.etcd.extraArgs`. Unlike the configuration,
    /// it is readable with `os:reader`. After a change, etcd keeps the old value until it restarts.
    pub async fn etcd_argument(&self, name: &str) -> Result<Option<String>, CallError> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Spec {
            extra_args: BTreeMap<String, Argument>,
        }
        #[derive(Deserialize)]
        struct Argument {
            values: Vec<String>,
        }
        let mut specs: Vec<Spec> = self.yaml_specs("etcd", "EtcdSpecs.etcd.talos.dev").await?;
        let missing = || self.odd("EtcdSpecs", "etcd is not configured");
        let argument = specs.pop().ok_or_else(missing)?.extra_args.remove(name);
        Ok(argument.and_then(|mut argument| argument.values.pop()))
    }

    /// Streams [`ETCD_DATABASE`]. After a disk error, Talos ends the stream as if it were complete.
    pub async fn etcd_database(
        &self,
    ) -> Result<BoxStream<'static, Result<Bytes, CallError>>, CallError> {
        let request = machine::ReadRequest {
            path: ETCD_DATABASE.to_owned(),
        };
        self.download("Read", self.machine().read(request)).await
    }

    /// Stores a snapshot for [`Self::bootstrap_from_snapshot`]. Talos does not check it.
    /// The call can be repeated, and has no deadline.
    pub async fn upload_snapshot(
        &self,
        chunks: impl Stream<Item = Vec<u8>> + Send + 'static,
    ) -> Result<(), CallError> {
        let chunks = chunks.map(|bytes| common::Data {
            metadata: None,
            bytes,
        });
        let response = self.machine().etcd_recover(chunks).await;
        response
            .map(drop)
            .map_err(|status| classify(Kind::Read, &self.label("EtcdRecover"), &status))
    }

    /// Starts a new etcd cluster from the uploaded snapshot, without consulting other machines.
    /// Talos responds before it restores, and forgets the request if it reboots.
    pub async fn bootstrap_from_snapshot(
        &self,
        permit: Permit<'_>,
        deadline: Duration,
    ) -> Result<(), CallError> {
        let mut machine = self.machine();
        let message = machine::BootstrapRequest {
            recover_etcd: true,
            recover_skip_hash_check: false,
        };
        self.once(
            permit,
            (Kind::Works, "Bootstrap"),
            deadline,
            message,
            async |request| machine.bootstrap(request).await.map(drop),
        )
        .await
    }

    /// Shrinks this member's database. The member serves no requests meanwhile.
    pub async fn defragment_etcd(&self, deadline: Duration) -> Result<(), CallError> {
        self.within(
            "EtcdDefragment",
            deadline,
            self.machine().etcd_defragment(()),
        )
        .await
        .map(drop)
    }

    /// Clears all etcd alarms, including those of former members.
    pub async fn disarm_etcd_alarms(&self) -> Result<(), CallError> {
        self.read("EtcdAlarmDisarm", self.machine().etcd_alarm_disarm(()))
            .await
            .map(drop)
    }
}
