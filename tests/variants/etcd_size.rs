//! Fills a real etcd, and follows the advice of `doctor`.
//!
//! Needs etcd: the sizes, the quota and the defragmentation are those of a real database.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ichor_api::cluster::EtcdDatabase;
use ichor_bed::shared::SharedBed;
use ichor_bed::sim::EtcdClient;
use ichor_talos::ApplyMode;
use ichor_test_env::recovery::workstation::Workstation;
use ichor_test_env::{TestEnv, with_env};
use serde_json::{Value, json};

static BED: SharedBed = SharedBed::new(ichor_test_env::options);

const QUOTA: i64 = 20 << 20;

async fn kv(env: &TestEnv, method: &str, request: Value) -> Result<Value, String> {
    let url = env.machine_of(&env.voters[0]).client_url();
    let response = EtcdClient::default().kv(&url, method, request).await;
    response.map_err(|error| error.to_string())
}

async fn put(env: &TestEnv, bytes: usize) -> Result<Value, String> {
    let value = STANDARD.encode(vec![1; bytes]);
    kv(env, "put", json!({"key": "YQ==", "value": value})).await
}

/// Waits until the status shows three healthy members whose databases are all `expected`.
async fn until_databases(env: &TestEnv, what: &str, expected: impl Fn(EtcdDatabase) -> bool) {
    let holds = async || {
        // etcd counts pages as free only after further writes.
        put(env, 1).await?;
        let etcd = env.cluster().await.status.unwrap().etcd.unwrap();
        let mut databases = etcd.members.iter().map(|member| member.database);
        (etcd.healthy == 3 && databases.all(|database| database.is_some_and(&expected)))
            .then_some(())
            .ok_or_else(|| format!("{etcd:?}"))
    };
    env.wait(what, holds).await;
}

/// Waits until `doctor` reports `state` for etcd, and returns that check.
async fn doctor(env: &TestEnv, state: &str) -> Value {
    let holds = async || {
        let ran = env.kubectl(&["ichor", "doctor", "--timeout=0", "-o", "json"]);
        let checks: Vec<Value> = serde_json::from_str(&ran.await.stdout).unwrap();
        let mut checks = checks.into_iter();
        let check = checks.find(|check| check["check"] == "etcd of demo in default");
        let check = check.unwrap();
        if check["state"] == state {
            Ok(check)
        } else {
            Err(check.to_string())
        }
    };
    env.wait(state, holds).await
}

#[test]
fn doctor_warns_before_the_quota_and_its_commands_end_nospace() {
    with_env(&BED, async |env| {
        until_databases(env, "the default quota", |d| d.quota == Some(2 << 30)).await;
        let argument =
            format!("\n    etcd:\n        extraArgs: {{quota-backend-bytes: \"{QUOTA}\"}}\n");
        for name in &env.voters {
            let node = env.machine_of(name);
            let config = node.config().replace("\n    etcd:\n", &argument);
            node.reconfigure(config, ApplyMode::Staged);
            node.power_cycle().await;
        }
        until_databases(env, "the new quota", |d| d.quota == Some(QUOTA)).await;

        // Large values leave so many free pages that the file would reach the quota.
        for _ in 0..760 {
            put(env, 20_000).await.unwrap();
        }
        until_databases(env, "the data", |d| d.size_in_use > QUOTA / 10 * 7).await;
        let check = doctor(env, "Warning").await.to_string();
        assert!(check.contains("would not free enough space"), "{check}");

        let revision = put(env, 1).await.unwrap()["header"]["revision"].clone();
        let compaction = json!({"revision": revision, "physical": true});
        kv(env, "compaction", compaction).await.unwrap();
        until_databases(env, "the compaction", |d| d.size_in_use < d.size / 2).await;
        let full = env.machine_of(&env.voters[1]);
        full.etcd_alarm("NOSPACE", true).await.unwrap();
        put(env, 1).await.unwrap_err();

        let check = doctor(env, "Wrong").await;
        let command = check["commands"][0]
            .as_str()
            .unwrap()
            .strip_prefix("kubectl ichor ")
            .unwrap();
        let workstation = Workstation::of(env, command).await;
        workstation.succeeds("--dry-run").await;
        assert_eq!(workstation.run("", "").await.code, 2);
        workstation.succeeds("--yes").await;
        until_databases(env, "small databases", |d| d.size < QUOTA / 2).await;
        doctor(env, "Ok").await;
        let defragmented = env.calls_of("EtcdDefragment");
        let leader = env.cluster().await.status.unwrap().etcd.unwrap().leader;
        assert_eq!(defragmented.len(), 3);
        assert_eq!(Some(&defragmented[2].node), leader.as_ref());

        // Without the alarm, the command holds the lock, and repeats a call whose response was lost.
        workstation.is_killed("--yes", "defrag-after-call").await;
        assert!(env.lock_holder().await.unwrap().starts_with("defrag/"));
        workstation.succeeds("--yes").await;
        assert_eq!(env.lock_holder().await, None);

        full.power_off().await;
        assert_eq!(workstation.run("--yes", "").await.code, 3);
        full.power_on().await;
        until_databases(env, "the member", |_| true).await;
        full.etcd_alarm("CORRUPT", true).await.unwrap();
        assert!(
            workstation
                .run("--yes", "")
                .await
                .stderr
                .contains("CORRUPT")
        );
        full.etcd_alarm("CORRUPT", false).await.unwrap();
        assert_eq!(env.calls_of("EtcdDefragment").len(), 7);
    });
}
