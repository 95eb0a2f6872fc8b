//! `ichor-agent rotate-ca` on simulated machines, with a fault at every call.
//!
//! Needs ichor-agent: `rotate-ca` runs as a process that is killed, and verifies real TLS connections.

mod printed_steps;

use ichor_api::ConditionStatus;
use ichor_bed::shared::SharedBed;
use ichor_talos::{TalosClient, TalosConfig};
use ichor_test_env::recovery::workstation::Workstation;
use ichor_test_env::{TestEnv, with_env};
use jiff::Timestamp;

const APPLY: &str = "ApplyConfiguration";

fn names(env: &TestEnv) -> Vec<&str> {
    env.voters
        .iter()
        .map(String::as_str)
        .chain(["worker-1", "worker-2"])
        .collect()
}

async fn accepts(env: &TestEnv, name: &str, talosconfig: &str) -> bool {
    let config = TalosConfig::parse(talosconfig, Timestamp::now()).unwrap();
    TalosClient::connect(&config, &env.machine_of(name).address().to_string())
        .unwrap()
        .version()
        .await
        .is_ok()
}

fn read(workstation: &Workstation, name: &str) -> String {
    std::fs::read_to_string(workstation.path("ichor-rotate-ca").join(name)).unwrap()
}

/// The saved credentials must reach every machine at every moment.
async fn reaches_all(env: &TestEnv, workstation: &Workstation) {
    let previous = read(workstation, "transition.talosconfig");
    let new = previous.replace("context: previous", "context: new");
    for name in names(env) {
        let reached = async || {
            (accepts(env, name, &previous).await || accepts(env, name, &new).await)
                .then_some(())
                .ok_or_else(String::new)
        };
        env.wait(name, reached).await;
    }
}

pub async fn set_mode(env: &TestEnv, mode: &str) {
    let patch = format!(r#"{{"spec":{{"mode":"{mode}"}}}}"#);
    assert_eq!(
        env.kubectl(&["patch", "tcl/demo", "--type=merge", "-p", &patch])
            .await
            .code,
        0
    );
    if mode == "Observe" {
        env.until_cluster("Observing", ConditionStatus::True, "ObserveMode")
            .await;
    }
}

pub async fn refuses(workstation: &Workstation, flags: &str, cause: &str) {
    let ran = workstation.run(flags, "").await;
    assert!(ran.code == 3 && ran.stderr.contains(cause), "{ran:?}");
}

/// Runs the printed command that updates the agent's Secret.
pub async fn update_agent(env: &TestEnv, workstation: &Workstation, output: &str) {
    // The base64 encoding of every PEM file starts like this.
    assert!(!output.contains("LS0tLS1"));
    let is_step = |line: &&str| {
        line.starts_with("  kubectl create secret") || line.starts_with("  kubectl label")
    };
    let command: String = output.lines().filter(is_step).collect();
    assert!(!command.is_empty(), "{output}");
    let ran = env
        .types(
            &format!("cd {} && {command}", workstation.path("").display()),
            "",
            "false",
        )
        .await;
    assert_eq!(ran.code, 0, "{ran:?}");
}

/// One pass, with a crash before and after each call, and with the last worker down for a while.
async fn troubled_pass(env: &TestEnv, workstation: &Workstation, flags: &str) {
    for name in names(env) {
        let before = env.calls_of(APPLY).len();
        if name == "worker-1" {
            env.machine_of("worker-2").power_off().await;
            let ran = workstation.run(&format!("{flags} --timeout 2s"), "").await;
            assert!(ran.code == 1 && ran.stderr.contains("worker-2"), "{ran:?}");
            env.machine_of("worker-2").power_on().await;
        }
        for point in ["rotate-after-intent", "rotate-after-call"] {
            workstation.is_killed(flags, point).await;
            reaches_all(env, workstation).await;
        }
        assert!(env.lock_holder().await.unwrap().starts_with("rotate-ca/"));
        assert!(
            env.calls_of(APPLY)[before..]
                .iter()
                .map(|call| &call.node)
                .eq([name])
        );
    }
}

pub async fn is_rotated(env: &TestEnv, workstation: &Workstation) {
    for name in names(env) {
        assert!(accepts(env, name, &read(workstation, "talosconfig")).await);
        assert!(!accepts(env, name, &read(workstation, "transition.talosconfig")).await);
        assert_eq!(
            env.machine_of(name)
                .config()
                .replace('"', "")
                .contains("key: LS0tLS1"),
            name.starts_with("cp")
        );
    }
    assert_eq!(env.lock_holder().await, None);
}

#[test]
fn a_rotation_survives_a_crash_at_every_call_and_an_outage_in_each_pass() {
    static BED: SharedBed = SharedBed::own(ichor_test_env::options);
    with_env(&BED, async |env| {
        let workstation = Workstation::of(env, "rotate-ca --yes").await;
        refuses(&workstation, "", "Observing").await;
        set_mode(env, "Observe").await;
        workstation.succeeds("--dry-run").await;
        refuses(&workstation, "--finish", "has started").await;
        workstation.is_killed("", "rotate-after-plan").await;
        troubled_pass(env, &workstation, "").await;
        refuses(&workstation, "--state other", "not part of this rotation").await;
        refuses(&workstation, "--finish", "not every machine").await;
        refuses(&workstation, "--offline worker-1", "unreachable").await;
        troubled_pass(env, &workstation, "").await;
        let output = workstation.succeeds("").await;
        refuses(&workstation, "--finish", "would lose access").await;
        update_agent(env, &workstation, &output).await;
        troubled_pass(env, &workstation, "--finish").await;
        refuses(&workstation, "--revert", "already begun").await;
        workstation.succeeds("--finish").await;
        is_rotated(env, &workstation).await;
        assert_eq!(env.calls_of(APPLY).len(), 15);
        set_mode(env, "Manage").await;
        let ran = env
            .kubectl(&["ichor", "reboot", "worker-1", "--queue", "-w"])
            .await;
        assert_eq!(ran.code, 0, "{ran:?}");
    });
}

#[test]
fn a_revert_and_a_rotation_survive_the_loss_of_every_response() {
    static BED: SharedBed = SharedBed::own(ichor_test_env::options);
    with_env(&BED, async |env| {
        set_mode(env, "Observe").await;
        let lose = || {
            for name in names(env) {
                env.machine_of(name).answer_after_deadline(APPLY);
            }
        };
        let losses = async {
            loop {
                lose();
                tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            }
        };
        let rotations = async {
            let workstation = Workstation::of(env, "rotate-ca --yes").await;
            workstation.succeeds("--state reverted").await;
            workstation.succeeds("--state reverted --revert").await;
            refuses(&workstation, "--state reverted", "has ended").await;
            // This run starts from the original talosconfig.
            let output = workstation.succeeds("").await;
            assert!(output.matches("Checking again").count() >= 10, "{output}");
            update_agent(env, &workstation, &output).await;
            workstation.succeeds("--finish").await;
            is_rotated(env, &workstation).await;
            assert_eq!(env.calls_of(APPLY).len(), 35);
        };
        tokio::select! {
            () = losses => {}
            () = rotations => {}
        }
    });
}

#[test]
fn a_rotation_finishes_without_a_machine_that_has_failed() {
    static BED: SharedBed = SharedBed::own(ichor_test_env::options);
    with_env(&BED, async |env| {
        set_mode(env, "Observe").await;
        let workstation = Workstation::of(env, "rotate-ca --yes").await;
        workstation.is_killed("", "rotate-after-call").await;
        env.machine_of("worker-2").power_off().await;
        let output = workstation.succeeds("--offline worker-2").await;
        update_agent(env, &workstation, &output).await;
        let ran = workstation.run("--finish --offline worker-2", "").await;
        assert!(
            ran.code == 0 && ran.stderr.contains("worker-2 was left out"),
            "{ran:?}"
        );
        for name in names(env).into_iter().filter(|name| *name != "worker-2") {
            assert!(accepts(env, name, &read(&workstation, "talosconfig")).await);
            assert!(!accepts(env, name, &read(&workstation, "transition.talosconfig")).await);
        }
    });
}
