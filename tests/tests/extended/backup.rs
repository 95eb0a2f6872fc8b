//! Backs up a Kubernetes database to Garage, and restores it with `age`, `zstd` and `etcdutl`.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use ichor_backup::store::{Config, Store};
use ichor_tests::assets::workspace_root;
use ichor_tests::backups::Backups;
use ichor_tests::bed::{BedOptions, EtcdMode};
use ichor_tests::net::free_port;
use ichor_tests::process::Supervisor;
use ichor_tests::shared::SharedBed;
use serde_json::json;

use crate::common::{self, on_stage};

static BED: SharedBed = SharedBed::slow(|| BedOptions {
    etcd: EtcdMode::Shared,
    ..common::options()
});

fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

fn configure_garage(directory: &Path) -> Config {
    let (rpc, s3, secret) = (free_port().unwrap(), free_port().unwrap(), "ab".repeat(32));
    let settings = format!(
        "metadata_dir = 'meta'\ndata_dir = 'data'\nreplication_factor = 1\nrpc_secret = '{secret}'\n\
         rpc_bind_addr = '127.0.0.1:{rpc}'\nrpc_public_addr = '127.0.0.1:{rpc}'\n\
         [s3_api]\ns3_region = 'garage'\napi_bind_addr = '127.0.0.1:{s3}'\n"
    );
    fs::write(directory.join("garage.toml"), settings).unwrap();
    Config {
        endpoint: Some(format!("http://127.0.0.1:{s3}")),
        region: Some("garage".into()),
        bucket: "backups".into(),
        access_key_id: format!("GK{}", &secret[..24]),
        secret_access_key: secret,
        ..Config::default()
    }
}

#[test]
#[ignore = "make proof: needs Garage, age and zstd"]
fn the_standard_tools_restore_a_backup_from_garage() {
    let program = run(&mut Command::new(
        workspace_root().join("tests/go/fetch-garage.sh"),
    ));
    on_stage(&BED, async |stage| {
        let temporary = tempfile::tempdir().unwrap();
        let directory = temporary.path();
        let config = configure_garage(directory);
        let (id, secret) = (&config.access_key_id, &config.secret_access_key);
        let garage = |words: &str| {
            let mut command = Command::new(&program);
            command
                .current_dir(directory)
                .args(["-c", "garage.toml"])
                .args(words.split(' '));
            command
        };
        let supervisor = Supervisor::new(directory, &[]).unwrap();
        let server = supervisor.spawn("garage", garage("server")).unwrap();
        let started = async || {
            garage("status")
                .output()
                .unwrap()
                .status
                .success()
                .then_some(())
                .ok_or(server.log_tail(5))
        };
        stage.wait("Garage to start", started).await;
        let node = run(&mut garage("node id -q"));
        for words in [
            &format!("layout assign -z lab -c 1G {}", &node[..16]),
            "layout apply --version 1",
            "bucket create backups",
            &format!("key import --yes {id} {secret}"),
            &format!("bucket allow --read --write backups --key {id}"),
        ] {
            run(&mut garage(words));
        }

        // The commands of the guide.
        let page = fs::read_to_string(workspace_root().join("docs/backups.md")).unwrap();
        let documented = |start: &str| {
            let line = page.lines().find(|line| line.starts_with(start)).unwrap();
            run(Command::new("bash")
                .current_dir(directory)
                .args(["-o", "pipefail", "-c", line]))
        };
        documented("age-keygen -o");
        let recipient = documented("age-keygen -y");
        let backups = Backups::enable(stage.bed).await.unwrap();
        backups.set_credentials(id, secret).await.unwrap();
        backups
            .patch(
                json!({"s3": {"endpoint": config.endpoint}, "recipients": [recipient], "keep": 1}),
            )
            .await
            .unwrap();
        let error = backups.take().await.unwrap_err().to_string();
        assert!(error.contains("AuthorizationHeaderMalformed"), "{error}");
        backups
            .patch(json!({"s3": {"region": config.region}}))
            .await
            .unwrap();
        backups.take().await.unwrap();
        assert_eq!(
            stage.kubectl(&["create", "configmap", "kept"]).await.code,
            0
        );
        let key = backups.take().await.unwrap().key;
        assert_eq!(
            stage.kubectl(&["delete", "configmap", "kept"]).await.code,
            0
        );

        let store = Store::new(&config).unwrap();
        let keys = async || {
            store
                .list("demo")
                .await
                .unwrap()
                .into_iter()
                .map(|object| object.key)
                .collect::<Vec<_>>()
        };
        let expected = [key.clone(), format!("{key}.json")];
        assert_eq!(keys().await, expected);
        let mut object = store.reader(&key).await.unwrap();
        let mut file = File::create(directory.join("backup.snap.zst.age")).unwrap();
        tokio::task::spawn_blocking(move || std::io::copy(&mut object, &mut file))
            .await
            .unwrap()
            .unwrap();
        documented("age --decrypt");
        stage
            .bed
            .restore_etcd(&directory.join("etcd.snapshot"))
            .await
            .unwrap();
        assert_eq!(stage.kubectl(&["get", "configmap", "kept"]).await.code, 0);

        // The snapshot contains its own unfinished operation, which must not take another backup.
        let finished = async || {
            let ran = stage
                .kubectl(&["get", "top", "-o", "jsonpath={.items[*].status.backup.key}"])
                .await;
            (ran.stdout == key).then_some(()).ok_or(ran.stdout)
        };
        stage
            .wait("the restored operation to find its backup", finished)
            .await;
        assert_eq!(keys().await, expected);
        // The restored database passes verification too, and the hold prevents pruning.
        backups.take().await.unwrap();
        assert!(keys().await.starts_with(&expected));
        server.kill().await.unwrap();
    });
}
