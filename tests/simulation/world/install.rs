//! Creates the objects with which every simulated cluster starts.

use std::sync::LazyLock;
use std::time::Duration;

use base64::Engine as _;
use ichor_api::names::{AGENT_APP, AGENT_NAMESPACE, CREDENTIALS};
use ichor_fake_talos::Role;
use ichor_test_host::secrets::MARK;
use serde_json::{Value, json};

use super::{Topology, World, workload};
use crate::api::resources::{BUDGET, CLUSTER, DAEMON_SET, DEPLOYMENT, NAMESPACE, SECRET};
use crate::api::shipped;
use crate::{clock, seed};

/// The public key for backups.
const RECIPIENT: &str = "age1pf92k4nxfymqyjl6dreguk2h3e34tuvkjwwgcc2uhsy7fj5atf5skjfjmn";

/// A small snapshot of a real etcd. The model of etcd stores no data, so its members send this file.
pub const SNAPSHOT: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../releases/2a6af6d/restore/source.snap"
);

/// The agent takes only the credentials from it, which the in-memory API ignores.
const ADMIN_KUBECONFIG: &str = "
apiVersion: v1
kind: Config
current-context: admin
contexts: [{name: admin, context: {cluster: demo, user: admin}}]
clusters: [{name: demo, cluster: {server: 'https://demo.invalid:6443', certificate-authority-data: AUTHORITY}}]
users: [{name: admin, user: {token: admin}}]
";

static TOLERATIONS: LazyLock<Value> = LazyLock::new(|| {
    shipped("base/deployment.yaml")[0]["spec"]["template"]["spec"]["tolerations"].clone()
});

impl World {
    /// Sets up the machines, and stores the Secrets that belong to them.
    pub(super) fn prepare(&self) {
        let encode = |text: String| base64::engine::general_purpose::STANDARD.encode(text);
        let far = clock::now() + Duration::from_hours(24 * 3650);
        let talosconfig = encode(self.sim.talosconfig_for("os:admin", far).unwrap());
        let [control_plane, worker] =
            [Role::ControlPlane, Role::Worker].map(|role| encode(self.sim.configuration(role)));
        for (purpose, data) in [
            (
                "backup",
                json!({"accessKeyID": encode("ichor".into()), "secretAccessKey": encode(MARK.into())}),
            ),
            ("talos", json!({"talosconfig": talosconfig})),
            (
                "configuration",
                json!({"controlplane.yaml": control_plane, "worker.yaml": worker}),
            ),
        ] {
            let metadata = json!({"name": purpose, "labels": {CREDENTIALS: purpose}});
            self.api.create(
                SECRET,
                "default",
                json!({"metadata": metadata, "data": data}),
            );
        }
        let authority =
            encode("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n".into());
        for machine in self.sim.nodes() {
            machine.replace_snapshot(Some(SNAPSHOT.into()));
            machine.slow(seed::milliseconds(1..=5));
            machine.set_kubeconfig(&ADMIN_KUBECONFIG.replace("AUTHORITY", &authority));
        }
    }

    pub(super) fn install(&self) {
        for name in ["default", "kube-system", AGENT_NAMESPACE] {
            self.api
                .create(NAMESPACE, "", json!({"metadata": {"name": name}}));
        }
        self.api.create(
            SECRET,
            AGENT_NAMESPACE,
            json!({"metadata": {"name": "ichor-records"}}),
        );
        let mut agent = workload(AGENT_APP, Some(2));
        agent["spec"]["template"]["spec"]["tolerations"] = TOLERATIONS.clone();
        self.api.create(DEPLOYMENT, AGENT_NAMESPACE, agent);
        self.api
            .create(DAEMON_SET, "kube-system", workload("cni", None));
        if self.topology != Topology::Single {
            // Like a database: one replica on every Node, of which two must stay available.
            let mut db = workload("db", Some(3));
            db["spec"]["template"]["metadata"]["annotations"] = json!({"one-per-node": "true"});
            let spec = json!({"selector": db["spec"]["selector"], "maxUnavailable": 1});
            self.api.create(
                BUDGET,
                "default",
                json!({"metadata": {"name": "db"}, "spec": spec}),
            );
            self.api.create(DEPLOYMENT, "default", db);
        }
        let spec = json!({
            "controlPlane": {"count": if self.topology == Topology::Single { 1 } else { 3 }},
            "talos": {"credentialsSecretRef": {"name": "talos"}, "configSecretRef": {"name": "configuration"}},
            "configuration": {"settle": "10s"},
            "backup": {
                "s3": {"endpoint": "https://s3.invalid", "bucket": "backups", "credentialsSecretRef": {"name": "backup"}},
                "recipients": [RECIPIENT],
            },
            "rollout": {"allowDowntime": self.topology == Topology::Single},
        });
        self.api.create(
            CLUSTER,
            "default",
            json!({"metadata": {"name": "demo"}, "spec": spec}),
        );
        for machine in self.sim.nodes() {
            if machine.now().configured {
                self.declare(&machine.name, true);
            }
        }
    }
}
