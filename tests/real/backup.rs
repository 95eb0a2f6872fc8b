//! Backs up a Kubernetes database to real S3 servers, and restores it with `age`, `zstd` and `etcdutl`.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use ichor_backup::store::{Config, Store};
use ichor_bed::assets::{own_program, workspace_root};
use ichor_bed::backups::Backups;
use ichor_bed::bed::{BedOptions, EtcdMode};
use ichor_bed::net::free_port;
use ichor_bed::process::{Process, Supervisor};
use ichor_bed::shared::SharedBed;
use serde_json::json;

use ichor_test_env::{TestEnv, with_env};

// Each test leaves its cluster restored.
static GARAGE: SharedBed = SharedBed::own(options);
static MINIO: SharedBed = SharedBed::own(options);

fn options() -> BedOptions {
    BedOptions {
        etcd: EtcdMode::Shared,
        ..ichor_test_env::options()
    }
}

fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

fn fetch(server: &str) -> String {
    run(Command::new(workspace_root().join("tests/support/go/fetch-s3-server.sh")).arg(server))
}

fn config(endpoint: String) -> Config {
    let secret = "ab".repeat(32);
    Config {
        endpoint: Some(endpoint),
        region: Some("lab".into()),
        bucket: "backups".into(),
        access_key_id: format!("GK{}", &secret[..24]),
        secret_access_key: secret,
        ..Config::default()
    }
}

async fn until_succeeds(env: &TestEnv, server: &Process, command: impl Fn() -> Command) {
    let started = async || {
        let output = command().output().unwrap();
        let failure = || format!("{output:?} {}", server.log_tail(5));
        output.status.success().then_some(()).ok_or_else(failure)
    };
    env.wait("the S3 server to start", started).await;
}

#[test]
fn the_standard_tools_restore_a_backup_from_garage() {
    let program = fetch("garage");
    with_env(&GARAGE, async |env| {
        let temporary = tempfile::tempdir().unwrap();
        let directory = temporary.path();
        let (rpc, s3) = (free_port().unwrap(), free_port().unwrap());
        let config = config(format!("http://127.0.0.1:{s3}"));
        let (id, secret) = (&config.access_key_id, &config.secret_access_key);
        let settings = format!(
            "metadata_dir = 'meta'\ndata_dir = 'data'\nreplication_factor = 1\nrpc_secret = '{secret}'\n\
             rpc_bind_addr = '127.0.0.1:{rpc}'\nrpc_public_addr = '127.0.0.1:{rpc}'\n\
             [s3_api]\ns3_region = 'lab'\napi_bind_addr = '127.0.0.1:{s3}'\n"
        );
        fs::write(directory.join("garage.toml"), settings).unwrap();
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
        until_succeeds(env, &server, || garage("status")).await;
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
        Box::pin(back_up_and_restore(env, directory, &config)).await;

        // talos-backup writes such keys if its prefix ends with a slash. MinIO does not store them.
        let key = "old//demo-2026-01-01T00:00:00+01:00.snap.zst.age";
        let file = File::open(directory.join("backup.snap.zst.age")).unwrap();
        let (store, size) = (Store::new(&config).unwrap(), file.metadata().unwrap().len());
        store.upload(key, file, size).await.unwrap();
        for from in ["old/", key] {
            let output = rehearse(env, directory, &config, from).await;
            assert!(output.contains(key), "{output}");
        }
        server.kill().await.unwrap();
    });
}

#[test]
fn the_standard_tools_restore_a_backup_from_minio_with_object_lock_and_a_self_signed_certificate() {
    const RETENTION: &str = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>\
        <DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>";
    const CERTIFICATE: &str =
        "req -x509 -newkey rsa:2048 -nodes -subj /CN=127.0.0.1 -keyout private.key -out public.crt";
    let program = fetch("minio");
    with_env(&MINIO, async |env| {
        let temporary = tempfile::tempdir().unwrap();
        let directory = temporary.path();
        run(Command::new("openssl")
            .current_dir(directory)
            .args(CERTIFICATE.split(' ')));
        let [address, console] = [(); 2].map(|()| format!("127.0.0.1:{}", free_port().unwrap()));
        let config = Config {
            ca: Some(fs::read_to_string(directory.join("public.crt")).unwrap()),
            ..config(format!("https://{address}"))
        };
        let (id, secret) = (&config.access_key_id, &config.secret_access_key);
        let mut minio = Command::new(&program);
        minio
            .current_dir(directory)
            .args([
                "server",
                "data",
                "--certs-dir",
                ".",
                "--address",
                &address,
                "--console-address",
                &console,
            ])
            .envs([("MINIO_ROOT_USER", id), ("MINIO_ROOT_PASSWORD", secret)])
            .envs([
                ("HOME", "."),
                ("MINIO_SITE_REGION", "lab"),
                ("MINIO_UPDATE", "off"),
                ("MINIO_BROWSER", "off"),
            ]);
        let supervisor = Supervisor::new(directory, &[]).unwrap();
        let server = supervisor.spawn("minio", minio).unwrap();
        let put = |path: &str, options: [&str; 2]| {
            let mut curl = Command::new("curl");
            curl.current_dir(directory)
                .args([
                    "-sS",
                    "--fail-with-body",
                    "--noproxy",
                    "*",
                    "--cacert",
                    "public.crt",
                    "-X",
                    "PUT",
                ])
                .args([
                    "--aws-sigv4",
                    "aws:amz:lab:s3",
                    "--user",
                    &format!("{id}:{secret}"),
                ])
                .args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"])
                .args(options)
                .arg(format!("https://{address}/{path}"));
            curl
        };
        let locked = ["-H", "x-amz-bucket-object-lock-enabled: true"];
        until_succeeds(env, &server, || put("backups", locked)).await;
        run(&mut put("backups?object-lock=", ["--data", RETENTION]));
        Box::pin(back_up_and_restore(env, directory, &config)).await;
        server.kill().await.unwrap();
    });
}

/// Runs `ichor-agent restore --dry-run`, and returns its output.
async fn rehearse(env: &TestEnv, directory: &Path, config: &Config, from: &str) -> String {
    let agent = own_program("ichor-agent", "ICHOR_AGENT", |line| {
        eprintln!("{line}");
    });
    let talosconfig = env.bed.sim().talosconfig().unwrap();
    fs::write(directory.join("talosconfig"), talosconfig).unwrap();
    let address = |name: &String| env.machine_of(name).address().to_string();
    let nodes: Vec<_> = env.voters.iter().map(address).collect();
    let mut command = tokio::process::Command::new(agent.await.unwrap());
    command
        .current_dir(directory)
        .args([
            "restore",
            "--dry-run",
            "--talosconfig=talosconfig",
            "--identity=backup.key",
        ])
        .args([
            "--nodes",
            &nodes.join(","),
            "--from",
            &format!("s3://backups/{from}"),
        ])
        .args(config.ca.as_ref().map(|_| "--s3-ca=public.crt"))
        .env_clear()
        .env("AWS_ACCESS_KEY_ID", &config.access_key_id)
        .env("AWS_SECRET_ACCESS_KEY", &config.secret_access_key)
        .env("AWS_ENDPOINT_URL", config.endpoint.as_ref().unwrap())
        .env("AWS_DEFAULT_REGION", config.region.as_ref().unwrap());
    let output = command.output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

async fn back_up_and_restore(env: &TestEnv, directory: &Path, config: &Config) {
    let (id, secret) = (&config.access_key_id, &config.secret_access_key);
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
    let backups = Backups::enable(env.bed).await.unwrap();
    backups.set_credentials(id, secret).await.unwrap();
    let s3 = json!({"endpoint": config.endpoint, "ca": config.ca});
    backups
        .patch(json!({"s3": s3, "recipients": [recipient], "keep": 1}))
        .await
        .unwrap();
    let error = backups.take().await.unwrap_err().to_string();
    assert!(error.contains("check the region"), "{error}");
    let endpoint = config.endpoint.as_deref().unwrap();
    let s3 = json!({"region": config.region, "endpoint": format!("{endpoint}/backups")});
    backups.patch(json!({"s3": s3})).await.unwrap();
    let error = backups.take().await.unwrap_err().to_string();
    assert!(error.contains("Remove the bucket's name"), "{error}");
    backups
        .patch(json!({"s3": {"endpoint": endpoint}}))
        .await
        .unwrap();
    backups.take().await.unwrap();
    assert_eq!(env.kubectl(&["create", "configmap", "kept"]).await.code, 0);
    let key = backups.take().await.unwrap().key;
    assert_eq!(env.kubectl(&["delete", "configmap", "kept"]).await.code, 0);

    let store = Store::new(config).unwrap();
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
    #[allow(clippy::disallowed_methods, reason = "no simulation runs this")]
    tokio::task::spawn_blocking(move || std::io::copy(&mut object, &mut file))
        .await
        .unwrap()
        .unwrap();
    documented("age --decrypt");
    let output = rehearse(env, directory, config, "demo/").await;
    assert!(output.contains(&key), "{output}");
    env.bed
        .restore_etcd(&directory.join("etcd.snapshot"))
        .await
        .unwrap();
    assert_eq!(env.kubectl(&["get", "configmap", "kept"]).await.code, 0);

    // The snapshot contains its own unfinished operation, which must not take another backup.
    let finished = async || {
        let ran = env
            .kubectl(&["get", "top", "-o", "jsonpath={.items[*].status.backup.key}"])
            .await;
        (ran.stdout == key).then_some(()).ok_or(ran.stdout)
    };
    env.wait("the restored operation to find its backup", finished)
        .await;
    assert_eq!(keys().await, expected);
    // The restored database passes verification too, and the hold prevents pruning.
    backups.take().await.unwrap();
    assert!(keys().await.starts_with(&expected));
    backups.disable().await.unwrap();
}
