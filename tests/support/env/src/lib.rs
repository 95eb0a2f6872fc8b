//! [`TestEnv`], the environment of tests that use a real API server: a bed in a known state.
//!
//! Tests that share a bed run in sequence. Each starts with three approved, voting control planes,
//! a spare in maintenance mode with an unapproved TalosMachine, approved workers, no cordoned Nodes
//! and a free lock. The spare differs between tests, because a machine that one test removes
//! becomes the next test's spare.
//!
//! When you write such a test:
//!
//! - In `e2e`, use a bed from `beds.rs`; `make e2e` fails if a fifth one starts. In `variants`, use `BED`, other options,
//!   or `SharedBed::own` for a bed that no other test uses.
//! - Undo your changes. Tests with equal options share a bed and run in name order, between those that call `run_first`
//!   and `run_last`. The bed is replaced after a failure.
//! - Run the plugin through `Bed::kubectl()` or the playground, which point it at the mock Image Factory.
//! - Check a transient state in `env.history`. To act during one, prolong it with a fault or a fail point.
//! - Check that nothing happens with `env.stays`, which waits until the agent has reconciled.
//!
//! Four beds run at a time in `e2e`, and three elsewhere. Set `ICHOR_BEDS` to change that, and `ICHOR_BED_STATE` to a
//! directory to keep their logs. `target/e2e-times.txt` lists the duration of each test.

#![allow(missing_docs, clippy::expect_used, reason = "test helpers")]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails there")]
#![allow(clippy::panic, reason = "a test that cannot go on fails there")]

pub mod backup;
pub mod bed_playground;
pub mod boot_time;
mod commands;
pub mod compatibility;
mod history;
pub mod identity;
mod initial_state;
pub mod joining;
pub mod kubernetes_upgrade;
pub mod manual;
mod objects;
pub mod overrides;
pub mod patches;
mod pods;
pub mod real_gitops;
pub mod reboot;
mod reconciles;
pub mod recovery;
pub mod restore;
pub mod rollout;
pub mod talos_api;
mod waits;

use std::path::Path;
use std::time::Duration;

use ichor_api::{TalosCluster, TalosMachine, names};
use ichor_bed::bed::objects::{CLUSTER, NAMESPACE};
use ichor_bed::bed::{Bed, BedOptions};
use ichor_bed::secrets::told;
use ichor_bed::shared::SharedBed;
use ichor_bed::sim::{Call, Node as Machine, Role};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Node;
use kube::{Api, Client};
use serde_json::json;

pub use commands::{Ran, path, reset as reset_by_hand, talosctl};
pub use history::{Histories, History};
pub use objects::denied;
pub use pods::WORK;

/// The timeout for conditions that take seconds on an idle host.
pub const SOON: Duration = Duration::from_secs(120);

/// Calls that change a machine or its etcd.
pub const CHANGING: [&str; 8] = [
    "EtcdForfeitLeadership",
    "EtcdLeaveCluster",
    "EtcdRemoveMemberByID",
    "Bootstrap",
    "Reset",
    "Reboot",
    "Shutdown",
    "ApplyConfiguration",
];

/// Options that divide the agent's production durations by 60.
///
/// Durations that depend on the speed of the host (the lock and election Leases, and the polling
/// intervals) are reduced less.
pub fn options() -> BedOptions {
    let args = [
        "--divide-durations=60",
        "--lease-duration=20s",
        "--lease-renew=4s",
        "--election-duration=10s",
        "--election-renew=2s",
        "--observe=2s",
        "--wipe-poll=100ms",
    ];
    let test = std::thread::current().name().unwrap().replace("::", "-");
    BedOptions {
        agent_args: args.map(str::to_owned).to_vec(),
        // Set `ICHOR_BED_STATE` to keep the logs after the test.
        state: std::env::var_os("ICHOR_BED_STATE").map(|dir| Path::new(&dir).join(test)),
        ..BedOptions::default()
    }
}

/// The bed for all tests that need no special options.
pub static BED: SharedBed = SharedBed::slow(options);

/// Runs a test on the environment.
pub fn with_env(shared: &'static SharedBed, test: impl AsyncFnOnce(&TestEnv)) {
    shared.run(async |bed| {
        let env = TestEnv::set(bed).await;
        test(&env).await;
        env.tells_no_secret().await;
    });
}

/// The test bed and the role of each machine at the start of the test.
pub struct TestEnv {
    pub bed: &'static Bed,
    /// An administrator, who has the `override` permission.
    pub admin: Client,
    /// The three voting control planes.
    pub voters: [String; 3],
    /// The control plane in maintenance mode.
    pub spare: String,
    /// The timeout for each wait.
    pub patience: Duration,
    pub history: Histories,
    calls_before: usize,
    requests_before: usize,
}

impl TestEnv {
    async fn set(bed: &'static Bed) -> Self {
        let admin = bed.client("admin").await.unwrap();
        let (voters, spare) = initial_state::restore(bed, &admin).await;
        Self {
            bed,
            history: Histories::record(&admin).await,
            admin,
            voters,
            spare,
            patience: SOON,
            calls_before: bed.sim().calls().len(),
            requests_before: bed.proxy().log().len(),
        }
    }

    /// Uses a bed of real nodes, from which only the pods of earlier tests are removed.
    pub async fn of_real_nodes(bed: &'static Bed) -> Self {
        pods::clear(bed, &bed.client("admin").await.unwrap()).await;
        Self::attach(bed).await
    }

    /// Uses a bed without changing anything in it.
    pub async fn attach(bed: &'static Bed) -> Self {
        let admin = bed.client("admin").await.unwrap();
        Self {
            bed,
            history: Histories::record(&admin).await,
            admin,
            voters: ["cp-1", "cp-2", "cp-3"].map(str::to_owned),
            spare: "cp-4".to_owned(),
            patience: SOON,
            calls_before: 0,
            requests_before: 0,
        }
    }

    /// On a bed that is not restored between tests, because it has another shape.
    pub async fn unrestored(bed: &'static Bed) -> Self {
        Self {
            calls_before: bed.sim().calls().len(),
            requests_before: bed.proxy().log().len(),
            ..Self::of_real_nodes(bed).await
        }
    }

    /// Creates the TalosMachine of a real control plane. The agent joins it if `approved` is true.
    pub async fn declare_real(&self, node: usize, approved: bool) {
        let machine = ichor_bed::bed::objects::Machine {
            name: format!("cp-{node}"),
            role: "controlplane",
            address: ichor_bed::real_talos::address(node),
            approved,
        };
        let mut object = machine.object();
        object["spec"]["nodeName"] = json!(machine.name);
        if approved {
            object["spec"]["join"] = json!("Any");
        }
        self.create(object).await;
    }

    pub fn machines(&self) -> Api<TalosMachine> {
        Api::namespaced(self.admin.clone(), NAMESPACE)
    }

    pub fn clusters(&self) -> Api<TalosCluster> {
        Api::namespaced(self.admin.clone(), NAMESPACE)
    }

    pub fn nodes(&self) -> Api<Node> {
        Api::all(self.admin.clone())
    }

    /// A simulated machine.
    pub fn machine_of(&self, name: &str) -> &'static std::sync::Arc<Machine> {
        self.bed.node(name).unwrap()
    }

    pub async fn machine(&self, name: &str) -> TalosMachine {
        self.machines().get(name).await.unwrap()
    }

    pub async fn cluster(&self) -> TalosCluster {
        self.clusters().get(CLUSTER).await.unwrap()
    }

    /// Asserts that no secret appears in the agent logs, in Ichor objects or in Events.
    async fn tells_no_secret(&self) {
        let logs = std::fs::read_dir(self.bed.state().join("logs")).unwrap();
        let ours = logs.map(|file| file.unwrap().path()).filter(|path| {
            path.file_name()
                .unwrap()
                .to_string_lossy()
                .starts_with("ichor-")
        });
        let mut texts: Vec<String> = ours
            .map(|path| String::from_utf8_lossy(&std::fs::read(path).unwrap()).into_owned())
            .collect();
        for path in [
            "/apis/ichor.maesh.dev/v1alpha1/talosclusters",
            "/apis/ichor.maesh.dev/v1alpha1/talosmachines",
            "/apis/ichor.maesh.dev/v1alpha1/talosconfigpatches",
            "/apis/events.k8s.io/v1/events",
        ] {
            let request = http::Request::get(path).body(Vec::new()).unwrap();
            texts.push(
                self.admin
                    .request_text(request)
                    .await
                    .unwrap()
                    .replace("},", "},\n"),
            );
        }
        for text in texts {
            assert_eq!(told(&text), None);
        }
    }

    /// The holder of the cluster lock, if any.
    pub async fn lock_holder(&self) -> Option<String> {
        let leases: Api<Lease> = Api::namespaced(self.admin.clone(), NAMESPACE);
        let lease = leases.get_opt(&names::lease_name(CLUSTER)).await.unwrap();
        lease?
            .spec?
            .holder_identity
            .filter(|holder| !holder.is_empty())
    }

    /// The number of times that the cluster lock's holder has changed.
    pub async fn lock_transitions(&self) -> Option<i32> {
        let leases: Api<Lease> = Api::namespaced(self.admin.clone(), NAMESPACE);
        let lease = leases.get_opt(&names::lease_name(CLUSTER)).await.unwrap();
        lease?.spec?.lease_transitions
    }

    /// Every Talos call since the test began.
    pub fn calls(&self) -> Vec<Call> {
        self.bed.sim().calls().split_off(self.calls_before)
    }

    /// The mutating calls, including failed ones, as `METHOD of NODE` in order of arrival.
    pub fn changing_calls(&self) -> Vec<String> {
        self.calls()
            .iter()
            .filter(|call| CHANGING.contains(&call.method.as_str()))
            .map(|call| format!("{} of {}", call.method, call.node))
            .collect()
    }

    /// Every call of a method since the test began.
    pub fn calls_of(&self, method: &str) -> Vec<Call> {
        let mut calls = self.calls();
        calls.retain(|call| call.method == method);
        calls
    }

    /// The agent's API requests, as recorded by the proxy since the test began.
    pub fn requests(&self) -> Vec<ichor_bed::proxy::log::ApiRequest> {
        self.bed.proxy().log().since(self.requests_before)
    }

    /// The sorted names of the etcd voters that have started.
    pub async fn etcd_voters(&self) -> Vec<String> {
        voters_of(self.bed).await
    }
}

pub(crate) async fn voters_of(bed: &Bed) -> Vec<String> {
    let members = ichor_bed::wait::until(SOON, "a member list with a leader", async || {
        bed.etcd_members().await.map_err(|e| e.to_string())
    })
    .await
    .unwrap();
    let mut names: Vec<String> = members
        .into_iter()
        .filter(|m| m.started && !m.learner)
        .map(|m| m.name)
        .collect();
    names.sort();
    names
}

pub(crate) fn control_planes(bed: &'static Bed) -> Vec<&'static std::sync::Arc<Machine>> {
    let all = bed.sim().nodes().iter();
    all.filter(|n| n.role == Role::ControlPlane).collect()
}
