//! Compares the upgrade planner's formula with Talos' library.

use ichor_upgrade::Minor;
use ichor_upgrade::compatibility::{self, Range};
use serde_json::{Value, json};

use crate::conformance::conformance;

#[tokio::test]
async fn the_formula_matches_every_version_that_talos_knows() {
    let rows: Vec<Value> = conformance(&["compatibility"]).await;
    let minor = |Minor(major, minor)| json!([major, minor]);
    let range = |Range(oldest, newest)| json!([minor(oldest), minor(newest)]);
    let newest = compatibility::newest_tested(ichor_api::upgrade::Component::Talos);
    let computed = (12..=newest.1).map(|number| {
        let talos = Minor(1, number);
        json!({
            "talos": minor(talos),
            "etcd": compatibility::etcd(talos).map(minor),
            "installsOver": range(compatibility::installs_over(talos)),
            "kubernetes": range(compatibility::kubernetes(talos)),
        })
    });
    assert_eq!(rows, computed.collect::<Vec<_>>());
}
