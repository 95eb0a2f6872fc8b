//! A cluster that an earlier release's plugin imported, and whose values its agent adopted.
//!
//! Needs kube-apiserver: it applies the current schemas and defaults to the stored objects.

use ichor_bed::bed::BedOptions;
use ichor_bed::docs;
use ichor_bed::shared::SharedBed;
use ichor_talos::ApplyMode;
use ichor_test_env::TestEnv;
use ichor_test_env::compatibility::fixture::upgrade;
use ichor_test_env::compatibility::previous::build;
use serde_json::{Value, json};

use super::previous::Launcher;

/// The last release whose import left patched settings in the base configuration.
const RELEASE: &str = "e004a3ce";
const AGENT: Launcher = Launcher("migrated");
const READY: &str = "kubectl wait tcp --all --for=condition=Ready --timeout=5m";

fn options() -> BedOptions {
    let mut options = AGENT.options(RELEASE);
    // The scaled trial of six seconds can expire on a busy host.
    options
        .agent_args
        .push("--configuration-trial=30s".to_owned());
    options
}

#[test]
fn the_upgrade_sends_nothing_and_the_advice_of_doctor_cleans_the_join_secret() {
    static BED: SharedBed = SharedBed::own(options);
    BED.run(async |bed| {
        let (env, folder) = (&TestEnv::unrestored(bed).await, tempfile::tempdir().unwrap());
        let run = async |line: &str| {
            let ran = env.types(&format!("cd {} && {line}", folder.path().display()), "", "").await;
            assert_eq!(ran.code, 0, "{line}: {ran:?}\n{}", env.kubectl(&["ichor", "why"]).await.stdout);
            ran.stdout
        };
        env.patch_cluster(json!({"spec": {"configuration": {"settle": "1s"}}})).await;
        for name in &env.voters {
            let node = env.machine_of(name);
            let text = node.config().replace("- kube-system", "- storage\n            - kube-system").replace("enforce: baseline", "enforce: restricted");
            std::fs::write(folder.path().join(format!("{name}.yaml")), &text).unwrap();
            node.reconfigure(text, ApplyMode::Now);
        }
        run(&format!("{}/kubectl-ichor config import --rendered . --of demo --base-dir base | kubectl apply -f - && {READY}", build(RELEASE).display())).await;
        for command in docs::section("docs/machines.md", "Create the join Secret").unwrap() {
            run(&command).await;
        }

        AGENT.select_current().await;
        upgrade(env).await;
        for name in &env.voters {
            env.until_machine(name, "record Talos' default", |machine| {
                let record = json!(ichor_machine_config::on_record(machine)).to_string();
                record.contains("baseline").then_some(()).ok_or(record)
            }).await;
        }
        assert!(env.calls_of("ApplyConfiguration").is_empty());

        let drop = r#"kubectl patch tcp controlplane --type merge -p '{"spec":{"patch":"machine: {}"}}'"#;
        let plan = run(&format!("{drop} --dry-run=client -o yaml | kubectl ichor config plan -f - | cat")).await;
        assert!(plan.contains("enforce returns to Talos' default \"baseline\""), "{plan}");
        run(&format!("{drop} && {READY}")).await;
        for config in env.voters.iter().map(|name| env.machine_of(name).config()) {
            assert_eq!(["enforce: baseline", "kube-system", "storage"].map(|part| config.contains(part)), [true, true, false]);
        }

        let first_check = async || {
            let checks: Vec<Value> = serde_json::from_str(&env.kubectl(&["ichor", "doctor", "-o", "json"]).await.stdout).unwrap();
            checks.into_iter().find(|check| check["check"] == "join Secret default/talos-base").unwrap()
        };
        let stale = first_check().await;
        assert!(stale["message"].as_str().unwrap().contains("KubeAdmissionControlConfig PodSecurity"), "{stale}");
        run(stale["commands"][0].as_str().unwrap()).await;
        let mut check = first_check().await;
        assert!(check["message"].as_str().unwrap().contains("install disk"), "{check}");
        for _ in &env.voters {
            run(&format!("{} | kubectl apply -f -", check["commands"][0].as_str().unwrap().replace("DISK", "sda"))).await;
            check = first_check().await;
        }
        assert_eq!(check["state"], "Ok", "{check}");
    });
}
