//! Pastes the steps that `rotate-ca` prints, on a workstation that knows two clusters.
//!
//! Needs kubectl: a shell runs the printed steps.

use std::path::Path;

use ichor_bed::assets::{build_script, own_program};
use ichor_bed::shared::SharedBed;
use ichor_test_env::{TestEnv, with_env};
use serde_json::{Value, json};

use super::{accepts, set_mode};

/// Runs `script` in a shell whose current Kubernetes context is the other cluster.
async fn types(env: &TestEnv, home: &Path, script: &str) -> String {
    let agent = own_program("ichor-agent", "ICHOR_AGENT", |line| eprintln!("{line}")).await;
    let talosctl = build_script("conformance", |line| eprintln!("{line}")).await;
    let setup = format!(
        "set -eo pipefail; export KUBECONFIG=$PWD/kubeconfig PATH=$PATH:{}\ntalosctl() {{ {} \"$@\"; }}",
        agent.unwrap().with_file_name("").display(),
        talosctl.unwrap().display()
    );
    std::fs::write(home.join("steps"), format!("{setup}\n{script}")).unwrap();
    let ran = env
        .types(
            &format!("cd {} && bash steps >output", home.display()),
            "",
            "false",
        )
        .await;
    assert_eq!(ran.code, 0, "{script}\n{ran:?}");
    std::fs::read_to_string(home.join("output")).unwrap()
}

fn commands(output: &str) -> Vec<&str> {
    let is_command =
        |line: &&str| line.starts_with("  kubectl ") || line.starts_with("  talosctl ");
    output.lines().filter(is_command).collect()
}

#[test]
fn the_steps_of_a_rotation_and_its_revert_keep_every_access() {
    static BED: SharedBed = SharedBed::own(ichor_test_env::options);
    with_env(&BED, async |env| {
        let directory = tempfile::tempdir().unwrap();
        let home = directory.path();
        let read = |name: &str| std::fs::read_to_string(home.join(name)).unwrap();
        let mut talosconfig: Value =
            serde_saphyr::from_str(&env.bed.sim().talosconfig().unwrap()).unwrap();
        let current = talosconfig["context"].as_str().unwrap().to_owned();
        talosconfig["contexts"][&current]["nodes"] = json!(["cp-1.example"]);
        let other =
            json!({"endpoints": ["other.example"], "ca": "YQ==", "crt": "Yg==", "key": "Yw=="});
        talosconfig["contexts"]["other"] = other.clone();
        std::fs::write(home.join("talos config"), talosconfig.to_string()).unwrap();
        std::fs::copy(env.bed.kubeconfig(), home.join("kubeconfig")).unwrap();
        let secret = env.cluster().await.spec.talos.credentials_secret_ref.name;
        let namespace = env.cluster().await.metadata.namespace.unwrap();
        // The Secret comes from `kubectl apply`. The other cluster has no server, so a stray command fails.
        let prepare = format!(
            "kubectl get secret {secret} -n {namespace} -o yaml | kubectl apply -f -
             kubectl config rename-context \"$(kubectl config current-context)\" prod
             kubectl config set-cluster other --server https://other.invalid
             kubectl config set-context other --cluster other
             kubectl config use-context other"
        );
        types(env, home, &prepare).await;
        let kubeconfig = read("kubeconfig");
        set_mode(env, "Observe").await;

        let keeps_access = async || {
            let text = read("talos config");
            assert!(accepts(env, "cp-1", &text).await);
            let merged: Value = serde_saphyr::from_str(&text).unwrap();
            assert_eq!(merged["contexts"]["other"], other);
            assert_eq!(
                merged["contexts"][merged["context"].as_str().unwrap()]["nodes"],
                json!(["cp-1.example"])
            );
            assert_eq!(read("kubeconfig"), kubeconfig);
        };
        let rotate =
            "kubectl ichor --context prod rotate-ca --yes --talosconfig 'talos config' --state";
        for (state, ending) in [("reverted", "--revert"), ("finished", "--finish")] {
            let output = types(env, home, &format!("{rotate} {state}")).await;
            let mut steps = commands(&output);
            let last = steps.pop().unwrap().replace("--finish", ending);
            assert!(!accepts(env, "cp-1", &read("talos config")).await);
            types(env, home, &steps.join("\n")).await;
            keeps_access().await;

            let output = types(env, home, &format!("{last} --yes")).await;
            types(env, home, &commands(&output).join("\n")).await;
            keeps_access().await;
            let reboot = env
                .kubectl(&["ichor", "reboot", "worker-1", "--queue", "-w"])
                .await;
            assert_eq!(reboot.code, 0, "{reboot:?}");
            set_mode(env, "Observe").await;
        }
    });
}
