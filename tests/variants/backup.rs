//! Backups of real etcd databases to an S3 server.
//!
//! Needs the playground: a shell runs its printed commands against real etcd and an S3 server.

mod faults;
mod rules;
mod store;

use ichor_api::TalosOperationStatus;
use ichor_api::common::find_condition;
use ichor_api::conditions::FAILED;

fn failure(status: &TalosOperationStatus) -> &str {
    let failed = find_condition(&status.conditions, FAILED);
    failed
        .unwrap_or_else(|| panic!("{status:?}"))
        .reason
        .as_str()
}

#[test]
fn the_playground_provides_what_a_restore_needs() {
    const SCRIPT: &str = r#"
        coproc UP { exec "$0" up --state "$PWD" --backups --etcd shared --control-planes 1 --workers 0; }
        trap 'kill $UP_PID; wait' EXIT
        read -r _ <&"${UP[0]}"
        . backups/env
        export KUBECONFIG=$PWD/kubeconfig PATH=$PWD/bin:$PATH
        kubectl wait tcl/demo --for=condition=BackedUp --timeout=2m
        kubectl ichor backup create -w
        kubectl ichor status
        kubectl ichor backup list -o wide 2>&1 | tee list
        eval "$(tail -n 1 list | sed 's/ --identity KEY-FILE//')"
    "#;
    ichor_bed::shared::reserve_slot();
    let state = tempfile::tempdir().unwrap();
    let mut shell = std::process::Command::new("bash");
    shell.args(["-ec", SCRIPT, env!("CARGO_BIN_EXE_playground")]);
    assert!(shell.current_dir(&state).status().unwrap().success());
}
