//! `ichor-agent restore` against simulated Talos machines and real etcd.

mod faults;
mod refusals;
mod sources;

use ichor_bed::s3::BUCKET;
use ichor_test_env::TestEnv;
use ichor_test_env::recovery::fixture::workstation;
use ichor_test_env::recovery::{assert_restored, back_up};

use crate::beds;

#[test]
fn kubernetes_recovers_from_the_bucket_alone() {
    beds::SHARED_ETCD.run_last(async |bed| {
        let env = &TestEnv::unrestored(bed).await;
        let (backups, version) = back_up(env).await;
        ichor_test_env::recovery::fixture::lose_all(bed.sim()).await;
        let workstation = workstation(bed.sim()).await;
        std::fs::copy(&backups.identity_file, workstation.path("key")).unwrap();
        let flags = format!(
            "--from s3://{BUCKET}/demo/ --s3-endpoint {} -i key --yes",
            backups.s3.endpoint
        );
        assert!(
            workstation
                .succeeds(&flags)
                .await
                .contains("default/worker-1")
        );
        assert_restored(env, false, &version).await;
        assert_eq!(env.etcd_voters().await, env.voters);
        assert_eq!(env.changing_calls(), ["Bootstrap of cp-1"]);
    });
}
