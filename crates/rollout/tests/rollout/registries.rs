//! The result of test pulls after a change of registry settings.

use ichor_api::recovery::Recovery;
use ichor_rollout::registries::Response::{Failed, Inconclusive, NotFound};
use ichor_rollout::registries::{Failure, expect, is_undecided, observe};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

#[test]
fn only_a_repeated_failure_is_a_loss_and_only_a_response_ends_it() {
    let (failed, now) = (Failed(Failure::Tls), Time(jiff::Timestamp::UNIX_EPOCH));
    for (responses, waits, losses) in [
        (&[NotFound][..], true, 0),
        (&[NotFound, NotFound], false, 0),
        (&[failed, NotFound, NotFound], false, 0),
        (&[NotFound, failed], true, 0),
        (&[NotFound, failed, failed], false, 1),
        (&[failed, Inconclusive], false, 0),
        (&[failed, failed, failed, Inconclusive], false, 1),
        (&[failed, failed, NotFound], true, 0),
    ] {
        let mut record = Recovery::new(String::new(), now.clone());
        expect(&mut record, "ghcr.io/a".to_owned(), "machine.registries");
        for response in responses {
            observe(&mut record, "ghcr.io/a", *response, &now);
        }
        assert_eq!(
            (is_undecided(&record), record.losses.len()),
            (waits, losses),
            "{responses:?}"
        );
    }
}
