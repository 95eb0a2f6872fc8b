//! The four clusters of `make test`. A test that needs another belongs in `variants`.

use std::time::Duration;

use ichor_bed::bed::{BedOptions, EtcdMode};
use ichor_bed::controlplane::users::User;
use ichor_bed::gitops::Manager;
use ichor_bed::shared::SharedBed;

/// For tests that replace control planes. The API server has its own etcd.
pub static SEPARATE_ETCD: SharedBed = SharedBed::slow(|| patient(2));

/// The API server uses the machines' etcd, whose members are always `cp-1` to `cp-3`.
pub static SHARED_ETCD: SharedBed = SharedBed::slow(|| BedOptions {
    etcd: EtcdMode::Shared,
    ..patient(2)
});

/// Argo CD manages the workers `m1` and `m2`.
pub static ARGO_CD: SharedBed = SharedBed::new(|| managed_by(Manager::ArgoCd));

/// Flux manages the workers `m1` and `m2`, beside one control plane and one other worker.
pub static FLUX: SharedBed = SharedBed::new(|| {
    let mut options = BedOptions {
        control_planes: 1,
        workers: 1,
        ..managed_by(Manager::Flux)
    };
    let flags = [
        "--override-exempt-users=pipeline",
        "--argocd-namespace=gitops",
    ];
    options.agent_args.extend(flags.map(str::to_owned));
    options
});

/// The additional users of the GitOps clusters, each with one group.
pub const USERS: [(&str, &str); 3] = [("root", "nobody"), ("sre", "oncall"), ("local", "nobody")];

fn managed_by(gitops: Manager) -> BedOptions {
    BedOptions {
        gitops,
        users: USERS
            .map(|(name, group)| User::new(name, &[group]))
            .to_vec(),
        ..patient(6)
    }
}

/// No step times out on a busy host, and polling leaves the CPU to the tests.
fn patient(observe_seconds: u32) -> BedOptions {
    let mut options = ichor_test_env::options();
    options.kubelet.heartbeat = Duration::from_secs(3);
    options.node_monitor_grace = Duration::from_secs(9);
    options
        .agent_args
        .retain(|arg| !arg.starts_with("--wipe-poll=") && !arg.starts_with("--observe="));
    let waits: [&str; _] = [
        &format!("--observe={observe_seconds}s"),
        &format!("--observe-worker={}s", 2 * observe_seconds),
        "--wipe-poll=300ms",
        "--return-wait=5m",
        "--hold-after=20m",
        "--reset-not-started=5m",
        "--install-deadline=2m",
        "--daemon-set-wait=10m",
    ];
    options.agent_args.extend(waits.map(str::to_owned));
    options
}
