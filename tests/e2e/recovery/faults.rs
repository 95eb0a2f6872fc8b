//! Restores that are interrupted, or that meet one of Talos' and etcd's pitfalls.

use ichor_test_env::recovery::faults::{assert_only_cp_1_was_bootstrapped, points};
use ichor_test_env::recovery::fixture::{Fixture, scenario};

#[test]
fn one_restore_survives_a_kill_at_every_point() {
    scenario(async || {
        let fixture = Fixture::start(3).await;
        let flags = "--from backup.snap --rollback --yes";
        for point in points() {
            // The run before this one recorded an intent, but sent nothing.
            let resend = if point == "restore-bootstrap-after-call" {
                "0s"
            } else {
                "2m"
            };
            fixture
                .workstation
                .is_killed(&format!("{flags} --resend-after {resend}"), point)
                .await;
        }
        fixture.workstation.succeeds(flags).await;
        fixture.assert_data("old").await;
        assert_only_cp_1_was_bootstrapped(&fixture.changing_calls());
    });
}
