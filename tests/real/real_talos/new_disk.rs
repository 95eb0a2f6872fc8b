//! Replaces the boot disk of one of three real control planes, while a client writes to etcd.

use std::time::Duration;

use ichor_api::ConditionStatus::{False, True};
use ichor_api::conditions::{HEALTHY, READY};
use ichor_bed::bed::{Bed, BedOptions};
use ichor_bed::real_talos::{RealTalos, isolated_test};
use ichor_test_env::TestEnv;
use serde_json::json;

use super::recovery::etcd;

#[test]
fn the_advised_command_brings_back_three_voters_and_no_write_is_lost() {
    isolated_test(async || {
        let real = RealTalos::start(3).await.unwrap();
        let mut declared = Vec::new();
        for node in 1..=3 {
            declared.push(real.info(node, real.with_uuid(node).await.unwrap()));
        }
        let options = BedOptions {
            control_planes: 0,
            workers: 0,
            real: Some((real.clone(), declared)),
            agent_args: vec!["--unhealthy-after=60s".to_owned()],
            ..BedOptions::default()
        };
        let bed: &'static Bed = Box::leak(Box::new(Bed::start(options).await.unwrap()));
        let env = TestEnv::of_real_nodes(bed).await;
        env.until_cluster(HEALTHY, True, "AllHealthy").await;

        // Four digits are valid Base64.
        let mut written = Vec::new();
        let client = async {
            for number in 1000..9999 {
                etcd(&real, 1, "kv/put", json!({"key": number.to_string()})).await;
                written.push(number.to_string());
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
        };
        tokio::select! {
            () = Box::pin(repair(&env, &real)) => {}
            () = client => panic!("the repair did not end"),
        }
        // The interrupted request still uses the certificate files.
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert!(written.len() > 10, "{written:?}");
        for node in 1..=3 {
            let found = etcd(
                &real,
                node,
                "kv/range",
                json!({"key": "1000", "range_end": "9999"}),
            )
            .await;
            let stored = found["kvs"].as_array().unwrap();
            assert!(
                written
                    .iter()
                    .all(|key| stored.iter().any(|pair| pair["key"] == *key)),
                "cp-{node} lacks a write"
            );
        }
        println!(
            "proof: three voters have all {} writes, and no write failed",
            written.len()
        );
    })
    .unwrap();
}

async fn repair(env: &TestEnv, real: &RealTalos) {
    let old = env.machine("cp-3").await.identity().etcd_member_id;
    real.power_off(3).await.unwrap();
    for partition in ["state", "var"] {
        std::fs::remove_dir_all(real.dir().join("cp-3").join(partition)).unwrap();
    }
    real.power_on(3).await.unwrap();
    env.until_condition("cp-3", READY, False, "Maintenance")
        .await;
    let why = env.kubectl(&["ichor", "why"]).await.stdout;
    println!("{why}");
    let command = why
        .lines()
        .find_map(|line| line.trim().strip_prefix("kubectl "))
        .unwrap();
    let ran = env
        .kubectl(&command.split(' ').chain(["--yes"]).collect::<Vec<_>>())
        .await;
    assert_eq!(ran.code, 0, "{ran:?}");
    real.voters(3).await.unwrap();
    env.until_cluster(HEALTHY, True, "AllHealthy").await;
    assert_ne!(env.machine("cp-3").await.identity().etcd_member_id, old);
}
