//! `ichor-agent restore` on real Talos, and the behavior of Talos that it relies on.

use std::time::Duration;

use ichor_bed::real_talos::{RealTalos, address, isolated_test};
use ichor_bed::wait::until;
use ichor_talos::recovery::ETCD_DIRECTORY;
use ichor_talos::{CallError, maintenance};
use serde_json::{Value, json};

use ichor_test_env::recovery::workstation::Workstation;
use ichor_test_env::talos_api::{CALL, Gate};

const LIMIT: Duration = Duration::from_mins(10);
const KEY: &str = "a2V5";

/// Sends a request to a node's etcd, with the certificate that Talos issues for its administration.
pub async fn etcd(real: &RealTalos, node: usize, path: &str, request: Value) -> Value {
    let ip = address(node);
    let script = format!(
        "for file in ca.crt admin.crt admin.key; do \"$ICHOR_TALOS/talosctl\" --talosconfig talosconfig -e {ip} -n {ip} read /system/secrets/etcd/$file >etcd-$file; done
        curl -sS --fail-with-body --noproxy '*' --max-time 30 --cacert etcd-ca.crt --cert etcd-admin.crt --key etcd-admin.key https://{ip}:2383/v3/{path} -d '{request}'"
    );
    let output = tokio::process::Command::new("bash")
        .args(["-ec", &script])
        .current_dir(real.dir())
        .output()
        .await
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

async fn write_data(real: &RealTalos) {
    let has_version = async || {
        let status = etcd(real, 1, "maintenance/status", json!({})).await;
        (status["storageVersion"] == "3.7.0")
            .then_some(())
            .ok_or(status.to_string())
    };
    until(LIMIT, "the storage version", has_version)
        .await
        .unwrap();
    etcd(real, 1, "kv/put", json!({"key": KEY, "value": KEY})).await;
}

async fn assert_restored(real: &RealTalos, node: usize) {
    let found = etcd(real, node, "kv/range", json!({"key": KEY})).await;
    assert_eq!(found["kvs"][0]["value"], KEY);
    assert!(
        found["header"]["revision"]
            .as_str()
            .unwrap()
            .parse::<i64>()
            .unwrap()
            > 1_000_000_000
    );
    etcd(real, node, "kv/put", json!({"key": "bmV4dA=="})).await;
}

async fn until_service(real: &RealTalos, node: usize, state: &str) {
    let has_state = async || match real.client(node).unwrap().service("etcd").await {
        Ok(Some(service)) if service.state == state => Ok(()),
        other => Err(format!("{other:?}")),
    };
    until(LIMIT, state, has_state).await.unwrap();
}

/// Starts a powered-off container without its etcd data. Talos cannot wipe a container.
pub async fn start_empty(real: &RealTalos, node: usize) {
    std::fs::remove_dir_all(real.dir().join(format!("cp-{node}{ETCD_DIRECTORY}"))).unwrap();
    real.power_on(node).await.unwrap();
    until_service(real, node, "Preparing").await;
}

/// Runs a restore as far as a container with data allows, and returns the rescued file.
async fn rescue(workstation: &Workstation, state: &str) -> String {
    workstation
        .is_refused(&format!("--state {state} --offline cp-2 --yes"), "machine")
        .await;
    format!("{state}/source.snap")
}

#[test]
fn containers_are_rescued_and_restored() {
    isolated_test(async || {
        let real = RealTalos::start(2).await.unwrap();
        let workstation = Workstation::new(&real.talosconfig().unwrap(), [1, 2].map(address)).await;
        let (mut gate, client) = (Gate::open().await, || real.client(1).unwrap());
        write_data(&real).await;
        let discovered = client().discovered_control_planes().await.unwrap();
        let second = discovered
            .iter()
            .find(|member| member.hostname == "cp-2")
            .unwrap();
        assert_eq!(
            second.node_id,
            real.client(2).unwrap().identity().await.unwrap()
        );
        assert!(second.addresses.contains(&address(2)), "{second:?}");
        for path in ["/var/missing", "/etc/hosts"] {
            assert_eq!(client().directory(path).await.unwrap(), [""; 0]);
        }
        let refused = client()
            .bootstrap_from_snapshot(gate.permit().await, CALL)
            .await;
        assert!(
            matches!(
                refused,
                Err(CallError::Refused {
                    code: tonic::Code::AlreadyExists,
                    ..
                })
            ),
            "{refused:?}"
        );
        workstation.is_refused("--yes", "quorum").await;
        let member = client()
            .etcd_status()
            .await
            .unwrap()
            .member_id
            .0
            .to_string();
        etcd(
            &real,
            1,
            "maintenance/alarm",
            json!({"action": "ACTIVATE", "alarm": "NOSPACE", "memberID": member}),
        )
        .await;

        // Without quorum, a survivor serves a snapshot. After a restart, only its file can be read.
        real.power_off(2).await.unwrap();
        let is_leaderless = async || match client().etcd_status().await {
            Ok(status) if status.leader.is_none() => Ok(()),
            other => Err(format!("{other:?}")),
        };
        until(LIMIT, "quorum to be lost", is_leaderless)
            .await
            .unwrap();
        assert!(client().etcd_snapshot().await.is_ok());
        let snapshot = rescue(&workstation, "running").await;
        real.power_off(1).await.unwrap();
        real.power_on(1).await.unwrap();
        until_service(&real, 1, "Running").await;
        assert!(matches!(
            client().etcd_snapshot().await,
            Err(CallError::Unreachable(_))
        ));
        let file = rescue(&workstation, "restarted").await;

        // Talos accepts a wrong hash twice, fails later, and leaves files behind.
        real.power_off(1).await.unwrap();
        start_empty(&real, 1).await;
        let mut damaged = std::fs::read(workstation.path(&snapshot)).unwrap();
        *damaged.last_mut().unwrap() ^= 1;
        client()
            .upload_snapshot(futures::stream::iter([damaged]))
            .await
            .unwrap();
        client()
            .bootstrap_from_snapshot(gate.permit().await, CALL)
            .await
            .unwrap();
        until_service(&real, 1, "Failed").await;
        assert_eq!(
            client().directory(ETCD_DIRECTORY).await.unwrap(),
            ["member"]
        );

        real.power_off(1).await.unwrap();
        tokio::join!(start_empty(&real, 1), start_empty(&real, 2));
        let flags = format!("--from {file} --yes --timeout 5m");
        workstation
            .is_killed(&flags, "restore-bootstrap-after-call")
            .await;
        workstation.succeeds(&flags).await;
        assert_restored(&real, 2).await;
    })
    .unwrap();
}

/// A single emulated machine is rescued, wiped and restored by one command.
pub async fn wipe_and_restore() {
    let real = RealTalos::start(0).await.unwrap();
    real.power_on_machine(1).await.unwrap();
    let in_maintenance = async || {
        maintenance::probe(&address(1))
            .await
            .map_err(|e| e.to_string())
    };
    until(LIMIT, "maintenance mode", in_maintenance)
        .await
        .unwrap();
    real.configure(1).await.unwrap();
    until_service(&real, 1, "Preparing").await;
    let client = || real.client(1).unwrap();
    let bootstrap = async || {
        client()
            .bootstrap(Gate::open().await.permit().await, 4 * CALL)
            .await
            .map_err(|e| e.to_string())
    };
    until(LIMIT, "the first bootstrap", bootstrap)
        .await
        .unwrap();
    real.voters(1).await.unwrap();
    write_data(&real).await;
    let identity = async || {
        until(LIMIT, "the machine's identity", async || {
            client().snapshot().await.map_err(|e| e.to_string())
        })
        .await
        .unwrap()
    };
    let before = identity().await;

    let workstation = Workstation::new(&real.talosconfig().unwrap(), [address(1)]).await;
    let output = workstation
        .succeeds("--rollback --yes --accept-data-loss *")
        .await;
    let after = identity().await;
    assert_eq!(after.node_id, before.node_id);
    assert_ne!(after.boot_id, before.boot_id);
    assert_restored(&real, 1).await;
    assert!(
        !output.contains("cp-1:/"),
        "a new machine has no local data"
    );
}
