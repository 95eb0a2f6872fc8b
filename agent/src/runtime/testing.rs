//! A context for unit tests, on tokio's clock.

use std::sync::Arc;
use std::time::Duration;

use ichor_fake_kubernetes::{Api, User};
use ichor_lock::{Clock, Operation};
use tokio::time::Instant;

use super::context::Context;
use super::instance::Instance;
use super::replica::Replica;
use super::settings::Settings;

struct Since(Instant);

impl Clock for Since {
    fn now(&self) -> Duration {
        self.0.elapsed()
    }
}

/// A context whose API server refuses every connection.
pub fn offline() -> Context {
    Context::new(replica(Api::default().client_of(User::Admin, || false))).0
}

/// A replica that sends all Kubernetes requests through `client`.
pub fn replica(client: kube::Client) -> Replica {
    let admin = client.clone();
    Replica {
        instance: Instance {
            pod_name: "agent".into(),
            pod_namespace: "ichor-system".into(),
            pod_uid: "agent".into(),
            pod_service_account: "agent".into(),
            node_name: "cp-1".into(),
            argocd_namespace: "argocd".into(),
        },
        settings: Settings::default(),
        election_client: client.clone(),
        client,
        controllers: tokio::runtime::Handle::current(),
        api: Arc::new(kube::Config::new(http::Uri::default())),
        connect: Arc::new(move |_| Ok(admin.clone())),
        network: ichor_talos::Network::default(),
        open_tcp: crate::runtime::replica::open_tcp(),
        ask_udp: crate::runtime::replica::ask_udp(),
        open_bucket: Arc::new(ichor_backup::store::Store::new),
        clock: Arc::new(Since(Instant::now())),
        metrics: Arc::default(),
        started_at: jiff::Timestamp::UNIX_EPOCH,
    }
}

/// A reboot by the TalosOperation `name`.
pub fn operation(name: &str) -> Operation {
    Operation {
        kind: "TalosOperation".into(),
        namespace: "default".into(),
        name: name.into(),
        uid: name.into(),
        purpose: "reboot".into(),
    }
}
