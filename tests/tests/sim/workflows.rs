//! Checks the CI workflows against the Makefile.

use serde_json::Value;

fn read(path: &str) -> String {
    std::fs::read_to_string(format!("{}/../{path}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

#[test]
fn ci_runs_every_tier_of_make_proof() {
    let makefile = read("Makefile");
    let mut lines = makefile.lines();
    let tiers = lines.find_map(|line| line.strip_prefix("PROOF_TIERS ?= "));
    let tiers: Vec<_> = tiers.unwrap().split(' ').collect();

    let workflow: Value = serde_saphyr::from_str(&read(".github/workflows/proof.yml")).unwrap();
    let jobs = workflow["jobs"]["proof"]["strategy"]["matrix"]["tiers"].as_array();
    let scheduled: Vec<_> = jobs
        .unwrap()
        .iter()
        .flat_map(|job| job.as_str().unwrap().split(' '))
        .collect();
    assert_eq!(scheduled, tiers);
}
