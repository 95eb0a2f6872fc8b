//! Compares Ichor's revision bump with etcdutl's, for each storage version that it is used on.
//!
//! Needs etcdutl: its result is the reference, and etcd must accept both databases.

use std::path::{Path, PathBuf};

use ichor_backup::{bump, snapshot};
use ichor_bed::assets::build_script;
use ichor_bed::sim::EtcdClient;
use ichor_test_env::SOON;
use ichor_test_env::recovery::fixture::{Fixture, scenario};
use serde_json::{Value, json};

/// Restores `file` on cp-1, and returns how etcd responds to current and old revisions.
async fn behavior(
    fixture: &Fixture,
    etcdutl: &Path,
    file: &str,
    flags: &[&str],
    revision: i64,
) -> Value {
    let node = fixture.node("cp-1");
    node.power_off().await;
    let (data, peer) = (
        node.host_path("/var/lib/etcd").unwrap(),
        format!("http://{}:2380", node.address()),
    );
    std::fs::remove_dir_all(&data).unwrap();
    let run = |args: &[&str]| {
        let output = std::process::Command::new(etcdutl)
            .arg("snapshot")
            .args(args)
            .arg(fixture.workstation.path(file))
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    // Talos also runs both. `status` includes bbolt's own consistency check.
    run(&["status"]);
    let restore = [
        "restore",
        "--name=cp-1",
        "--data-dir",
        data.to_str().unwrap(),
        "--initial-advertise-peer-urls",
        &peer,
        &format!("--initial-cluster=cp-1={peer}"),
    ];
    run(&[&restore, flags].concat());
    node.power_on().await;
    fixture.sim.until_settled(SOON).await.unwrap();

    let all = fixture
        .kv("range", json!({"key": "AA==", "range_end": "AA=="}))
        .await;
    assert_eq!(all["header"]["revision"], revision.to_string());
    let old = EtcdClient::default()
        .kv(
            &node.client_url(),
            "range",
            json!({"key": "AA==", "revision": revision - 1}),
        )
        .await;
    let written = fixture.kv("put", json!({"key": "bmV4dA=="})).await;
    json!([
        all["kvs"],
        old.unwrap_err().to_string(),
        written["header"]["revision"]
    ])
}

async fn compare(version: &str, etcd: Option<PathBuf>, etcdutl: &Path) {
    let fixture = Fixture::with(|options| {
        options.control_planes = 1;
        if let (Some(new), ichor_bed::sim::Backend::Processes { etcd, .. }) =
            (etcd, &mut options.backend)
        {
            *etcd = new;
        }
    })
    .await;
    // The first database was never compacted. The second is the result of a bump.
    for _ in 0..2 {
        fixture.put("deleted", &vec![1; 10_000]).await;
        fixture
            .kv("deleterange", json!({"key": "ZGVsZXRlZA=="}))
            .await;
        fixture.snapshot("theirs").await;
        let ours = fixture.workstation.path("ours");
        std::fs::copy(fixture.workstation.path("theirs"), &ours).unwrap();
        let file = std::fs::File::options()
            .read(true)
            .write(true)
            .open(ours)
            .unwrap();
        let summary = snapshot::verify(&file).unwrap();
        assert_eq!(summary.storage_version.as_deref(), Some(version));
        let revision = bump::target(&summary, jiff::Timestamp::now()).unwrap();
        bump::apply(&file, revision).unwrap();

        let flags = [
            "--mark-compacted",
            &format!("--bump-revision={}", revision - summary.revision),
        ];
        let theirs = behavior(&fixture, etcdutl, "theirs", &flags, revision).await;
        assert_eq!(
            behavior(&fixture, etcdutl, "ours", &[], revision).await,
            theirs
        );
    }
}

#[test]
fn the_bump_matches_etcdutl_for_every_supported_storage_version() {
    scenario(async || {
        let build = async |what| {
            build_script(what, |line| eprintln!("{line}"))
                .await
                .unwrap()
        };
        let [older, newer] = bump::STORAGE_VERSIONS;
        compare(older, None, &build("etcdutl").await).await;
        let programs = build("etcd-3.7").await;
        compare(
            newer,
            Some(programs.join("etcd")),
            &programs.join("etcdutl"),
        )
        .await;
    });
}
