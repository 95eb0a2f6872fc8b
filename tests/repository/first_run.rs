//! Tests the commands that a new user runs first.

use std::process::Command;

use ichor_bed::assets::workspace_root;

#[test]
fn a_command_announces_its_build_and_names_a_missing_prerequisite() {
    let no_cargo = ("CARGO=no-such-cargo", "cargo is not installed");
    let no_directory = (
        "CARGO_INSTALL_ROOT=Makefile",
        "Makefile/bin is not writable",
    );
    for (target, (variable, cause)) in [
        ("demo", no_cargo),
        ("test", no_cargo),
        ("install", no_cargo),
        ("install", no_directory),
    ] {
        let output = Command::new("make")
            .args(["--no-print-directory", target, "CARGO=false", variable])
            .current_dir(workspace_root())
            .output()
            .unwrap();
        let [out, err] =
            [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
        assert!(
            out.starts_with("Building ") && out.contains(" minutes"),
            "{target}: {out}"
        );
        assert!(
            !output.status.success() && err.contains(cause),
            "{target}: {err}"
        );
    }
}
