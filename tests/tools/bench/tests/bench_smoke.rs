//! Runs the one benchmark that needs no cluster. No test asserts a measured value.

#[test]
fn configuration_prints_its_rows() {
    let mut bench = std::process::Command::new(env!("CARGO_BIN_EXE_bench"));
    let output = bench
        .args(["configuration", "--size=tiny"])
        .output()
        .unwrap();
    let table = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success() && !table.contains("unfinished"),
        "{output:?}"
    );
    assert!(table.contains("2 machines with 2 patches"), "{table}");
}
