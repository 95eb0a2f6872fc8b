//! Runs the programs for other platforms in emulators, against a playground.

use std::process::{Command, Stdio};

use ichor_bed::assets::workspace_root;
use ichor_test_env::bed_playground::Playground;

/// Returns the script that runs the program for `platform`.
fn build(platform: &str) -> String {
    let script = workspace_root().join("tests/real/platforms/build.sh");
    succeeds(Command::new(script).arg(platform))
        .trim()
        .to_owned()
}

fn succeeds(command: &mut Command) -> String {
    let output = command
        .stdin(Stdio::null())
        .stderr(Stdio::inherit())
        .output()
        .unwrap();
    let printed = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{command:?}: {printed}");
    printed
}

/// With `-w`, the plugin would wait for a blocked upgrade forever.
fn limited(program: &str) -> Command {
    let mut command = Command::new("timeout");
    command.args(["6m", program]);
    command
}

fn kubectl(playground: &Playground, words: &str) -> String {
    let mut command = limited(playground.ready["kubectl"].as_str().unwrap());
    command.env(
        "KUBECONFIG",
        playground.ready["kubeconfig"].as_str().unwrap(),
    );
    succeeds(command.args(words.split(' ')))
}

fn assert_is_upgraded(playground: &Playground) {
    let versions = kubectl(
        playground,
        "get tm cp-1 cp-2 cp-3 worker-1 worker-2 -o jsonpath={..status.talosVersion}",
    );
    assert_eq!(versions, ["v1.14.2"; 5].join(" "));
}

const OPTIONS: [&str; 5] = ["--workers", "2", "--backups", "--divide-durations", "5"];
const UPGRADE: &str = "upgrade --talos v1.14.2 --yes -w";

#[test]
fn the_arm64_agent_upgrades_a_playground_and_takes_a_backup() {
    let agent = build("arm64");
    let playground = Playground::start_with(&OPTIONS, &[("ICHOR_AGENT", &agent)]);
    let started = std::fs::read_to_string(playground.state.join("agents/ichor-agent"));
    assert!(started.unwrap().contains("qemu-aarch64"));
    kubectl(
        &playground,
        "wait tcl/demo --for=condition=BackedUp --timeout=5m",
    );
    kubectl(&playground, &format!("ichor {UPGRADE}"));
    assert_is_upgraded(&playground);
    let backup = kubectl(&playground, "ichor backup create -w");
    assert!(backup.contains("verified"), "{backup}");
    println!("proof: the arm64 agent, under qemu-user: passed");
}

#[test]
fn the_windows_plugin_checks_and_upgrades_a_playground() {
    let program = build("windows");
    let playground = Playground::start(&OPTIONS);
    kubectl(
        &playground,
        "wait tcl/demo --for=condition=BackedUp --timeout=5m",
    );
    let kubeconfig =
        format!("Z:{}", playground.ready["kubeconfig"].as_str().unwrap()).replace('/', "\\");
    let plugin = |words: &str| {
        let mut command = limited(&program);
        command.args(words.split(' ')).current_dir(workspace_root());
        command.env("KUBECONFIG", &kubeconfig).env(
            "ICHOR_FACTORY",
            playground.ready["factory"].as_str().unwrap(),
        );
        command
    };
    let status = succeeds(&mut plugin("status"));
    assert!(status.contains("demo: healthy"), "{status}");
    let checked = succeeds(&mut plugin(r"check deploy\examples\patches"));
    assert_eq!(
        checked,
        kubectl(
            &playground,
            &format!(
                "ichor check {}",
                workspace_root().join("deploy/examples/patches").display()
            )
        )
    );
    let upgraded = succeeds(&mut plugin(UPGRADE));
    assert!(upgraded.contains("upgrade done"), "{upgraded}");
    assert_is_upgraded(&playground);
    let refused = plugin("restore --nodes 192.0.2.1").output().unwrap();
    assert!(
        refused.status.code() == Some(1)
            && String::from_utf8_lossy(&refused.stderr).contains("WSL"),
        "{refused:?}"
    );
    println!("proof: the Windows plugin, under Wine: passed");
}

#[test]
fn both_programs_pass_cargo_check_for_macos() {
    build("macos");
    println!("proof: cargo check for macOS: passed");
}
