//! Tests the runner of `make test` with a small Makefile.

use std::process::Command;

use ichor_bed::assets::workspace_root;

#[test]
fn any_failed_tier_fails_the_run_and_is_named() {
    let directory = tempfile::tempdir().unwrap();
    let makefile = "good:\n\ttrue\nbad:\n\techo cause; false\n";
    std::fs::write(directory.path().join("Makefile"), makefile).unwrap();
    for tiers in ["+good good", "+bad good", "+good bad", "bad +good"] {
        let mut runner = Command::new(workspace_root().join(".ci/tiers.sh"));
        let output = runner
            .args(tiers.split(' '))
            .current_dir(&directory)
            .output()
            .unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        let is_named = text
            .lines()
            .any(|line| line.starts_with("bad ") && line.ends_with("FAILED"));
        let seen = [!output.status.success(), is_named, text.contains("cause")];
        assert_eq!(seen, [tiers.contains("bad"); 3], "{tiers}: {text}");
    }
}
