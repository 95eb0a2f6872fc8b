//! Tests the commands that start `ichor-agent`, with a script in its place.
#![cfg(unix)]

use std::process::Command;

/// Runs the plugin through a link, as krew installs it. Returns the exit code and all output.
fn run(has_sibling: bool, words: &str) -> (i32, String) {
    let root = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let script = format!(
        r#"mkdir -p bin store/ichor/v1
        ln '{}' store/ichor/v1/kubectl-ichor; ln -s ../store/ichor/v1/kubectl-ichor bin/
        printf '#!/bin/sh\nprintf "[%%s]" "$@"; exit 7' >sibling; chmod +x sibling
        if {has_sibling}; then mv sibling store/ichor/v1/ichor-agent; fi
        PATH=$PWD/bin kubectl-ichor {words} 2>&1"#,
        env!("CARGO_BIN_EXE_kubectl-ichor")
    );
    let output = Command::new("sh")
        .args(["-ec", &script])
        .current_dir(&root)
        .output()
        .unwrap();
    (
        output.status.code().unwrap(),
        String::from_utf8(output.stdout).unwrap(),
    )
}

#[test]
fn later_arguments_reach_the_sibling_unparsed() {
    for (words, expected) in [
        (
            "restore -n 10.0.0.1,10.0.0.2 --dry-run server -o",
            "[restore][-n][10.0.0.1,10.0.0.2][--dry-run][server][-o]",
        ),
        ("restore --help", "[restore][--help]"),
        (
            "--context restore defrag -n 'a b'",
            "[defrag][--context][restore][-n][a b]",
        ),
        (
            "--kubeconfig=k --context '' rotate-ca --cluster demo",
            "[rotate-ca][--kubeconfig][k][--cluster][demo]",
        ),
    ] {
        assert_eq!(run(true, words), (7, expected.to_owned()), "{words}");
    }
}

#[test]
fn earlier_flags_that_the_sibling_lacks_are_refused() {
    for (words, flag) in [
        ("--context prod restore -n 10.0.0.1", "--context"),
        ("-n clusters defrag", "--namespace"),
        ("--cluster prod rotate-ca", "--cluster"),
        ("--as alice rotate-ca", "--as"),
        ("--token hidden defrag", "--token"),
    ] {
        let (code, output) = run(true, words);
        assert!(
            code == 2 && output.contains(&format!("Remove {flag}")) && !output.contains("hidden"),
            "{words}: {output}"
        );
    }
}

#[test]
fn a_missing_sibling_is_unpacked_beside_the_plugin() {
    let (code, output) = run(false, "restore");
    assert!(
        code == 1 && output.ends_with("store/ichor/v1/. ichor-agent\n"),
        "{output}"
    );
}

#[test]
fn help_does_not_offer_the_global_flags() {
    let offers = |command: &str| {
        let (_, help) = run(true, &format!("help {command}"));
        help.contains("kubectl ichor options")
    };
    assert!(offers("status"));
    assert!(!offers("defrag"));
}
