//! Follows the override guide for a bad patch outside its window, and then undoes a release, an
//! extension and a patch, with the agent's default durations.

use std::time::{Duration, Instant};

use ichor_api::overrides::OverrideState;
use ichor_bed::bed::BedOptions;
use ichor_bed::docs;
use ichor_bed::gitops::{Manager, NAME};
use ichor_bed::shared::SharedBed;
use ichor_bed::wait::until;
use ichor_test_env::TestEnv;
use serde_json::{Value, json};

use super::Controller;

const WORKERS: [&str; 2] = ["m1", "worker-1"];
const BAD: &str = "25";
const FIXED: &str = "250";

fn options(manager: Manager) -> BedOptions {
    BedOptions {
        workers: 1,
        agent_args: Vec::new(),
        ..super::options(manager)
    }
}

#[test]
fn a_bad_patch_under_argo_cd() {
    SharedBed::new(|| options(Manager::ArgoCd)).run(async |bed| {
        let env = &TestEnv::attach(bed).await;
        Controller::ArgoCd.reset(env).await;
        add_parent(env).await;
        let role = docs::section("docs/gitops.md", "To pause Argo CD").unwrap();
        incident(env, Controller::ArgoCd, role).await;
    });
}

#[test]
fn a_bad_patch_under_flux() {
    SharedBed::new(|| options(Manager::Flux)).run(async |bed| {
        let env = &TestEnv::attach(bed).await;
        Controller::Flux.reset(env).await;
        let role = docs::section("docs/gitops.md", "To pause Flux").unwrap();
        incident(env, Controller::Flux, role).await;
    });
}

/// Puts the Application under a parent that restores `enabled: true`.
async fn add_parent(env: &TestEnv) {
    let api = env.api("argoproj.io", "v1alpha1", "Application");
    let mut spec = api.get(NAME).await.unwrap().data["spec"].take();
    spec["syncPolicy"]["automated"]["enabled"] = true.into();
    let manifest = |name: &str, spec: &Value| {
        json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": name, "namespace": "argocd"}, "spec": spec}).to_string()
    };
    env.real_git()
        .gitea()
        .write("apps/infra.json", &manifest(NAME, &spec))
        .await
        .unwrap();
    spec["source"]["path"] = "apps".into();
    let mut root: Value = serde_json::from_str(&manifest("root", &spec)).unwrap();
    root["metadata"]["annotations"] = json!({"argocd.argoproj.io/refresh": "normal"});
    let created = env
        .kubectl_with("admin", &["create", "-f", "-"], &root.to_string())
        .await;
    assert_eq!(created.code, 0, "{created:?}");
    eventually("the parent's sync", async || {
        api.get(NAME).await.unwrap().data["spec"]["syncPolicy"]["automated"]["enabled"] == true
    })
    .await;
}

async fn eventually(what: &str, holds: impl AsyncFn() -> bool) {
    until(Duration::from_mins(6), what, || async {
        holds().await.then_some(()).ok_or_else(String::new)
    })
    .await
    .unwrap();
}

/// Runs a shell command as `user`, and returns its output.
async fn types(env: &TestEnv, user: &str, line: &str, code: i32) -> String {
    let script = format!(
        "exec 2>&1; kubectl config view --flatten --minify --context {user} >{user}.config; export KUBECONFIG=$PWD/{user}.config; {line}"
    );
    let kubectl = env.bed.kubectl();
    let mut shell = tokio::process::Command::new("sh");
    for (name, value) in kubectl.get_envs() {
        match value {
            Some(value) => shell.env(name, value),
            None => shell.env_remove(name),
        };
    }
    let output = shell
        .args(["-c", &script])
        .env("KUBECONFIG", env.bed.kubeconfig())
        .env("PATH", ichor_test_env::path(env.bed))
        .current_dir(env.bed.state())
        .output()
        .await
        .unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    println!("$ {line}\n{text}");
    assert_eq!(output.status.code(), Some(code), "{line}");
    text
}

async fn run_printed(env: &TestEnv, output: &str, heading: &str) {
    let (_, rest) = output.split_once(heading).expect(heading);
    for command in rest
        .lines()
        .skip(1)
        .map_while(|line| line.strip_prefix("  "))
    {
        types(env, "editor", command, 0).await;
    }
}

async fn until_listed(env: &TestEnv, wanted: [&str; 4]) {
    until(Duration::from_mins(6), &wanted.join(" "), async || {
        tokio::time::sleep(Duration::from_secs(2)).await;
        let row = env.listed().await;
        let found =
            ["state", "machines", "git", "sync"].map(|key| row[key].as_str().unwrap_or_default());
        if found == wanted {
            Ok(())
        } else {
            Err(row.to_string())
        }
    })
    .await
    .unwrap();
}

async fn incident(env: &TestEnv, controller: Controller, pause_role: Vec<String>) {
    let text =
        |value: &str| format!("machine: {{kubelet: {{extraArgs: {{max-pods: \"{value}\"}}}}}}\n");
    let having = |value: &str| {
        WORKERS
            .iter()
            .filter(|name| {
                env.machine_of(name)
                    .active_config()
                    .contains(&format!("\"{value}\""))
            })
            .count()
    };
    let gitea = env.real_git().gitea();
    let manifest = format!(
        "apiVersion: ichor.maesh.dev/v1alpha1\nkind: TalosConfigPatch\nmetadata: {{name: kubelet, namespace: default}}\nspec:\n  clusterRef: {{name: demo}}\n  target: {{role: worker}}\n  patch: |\n    {}",
        text(BAD)
    );
    gitea
        .write("clusters/demo/kubelet.yaml", &manifest)
        .await
        .unwrap();
    controller.resume(env, &gitea.head().await.unwrap()).await;
    std::fs::write(env.bed.state().join("fixed.yaml"), text(FIXED)).unwrap();
    // The user keeps only the roles of the guide.
    types(env, "admin", r#"kubectl get rolebindings,clusterrolebindings -A -o 'jsonpath={range .items[?(@.subjects[0].name=="editor")]}{.kind}/{.metadata.name} -n={.metadata.namespace}{"\n"}{end}' | xargs -L1 kubectl delete"#, 0).await;
    for command in docs::section("docs/gitops.md", "Grant the roles")
        .unwrap()
        .iter()
        .chain(&pause_role)
    {
        types(env, "admin", command, 0).await;
    }
    let [check, fix, list] = &docs::section("docs/gitops.md", "Fix a bad patch").unwrap()[..]
    else {
        panic!("the guide has other steps");
    };
    types(
        env,
        "admin",
        "kubectl wait tcp/kubelet --for=condition=Ready --timeout=12m",
        0,
    )
    .await;
    commit_upgrade(env, controller, "0s").await;

    // Without the pause, the fix is lost before it has settled.
    let said = types(env, "editor", &fix.replace(" --start", ""), 0).await;
    assert!(said.contains("opened pull request") && said.contains("which opens on"));
    assert!(said.find("To pause syncing").unwrap() < said.find("under override").unwrap());
    eventually("the record of the revert", async || {
        env.overrides()
            .await
            .last()
            .is_some_and(|last| last.state == OverrideState::Reverted)
    })
    .await;
    until_listed(env, ["Reverted", "", "open", "active"]).await;
    assert!(
        types(env, "editor", "kubectl ichor why", 4)
            .await
            .contains("OverrideReverted")
    );
    assert_eq!(having(BAD), 2);

    run_printed(
        env,
        &types(env, "editor", check, 0).await,
        "To pause syncing:",
    )
    .await;
    let began = Instant::now();
    let first = async {
        eventually("the first machine", async || having(FIXED) > 0).await;
        began.elapsed()
    };
    let (_, took) = tokio::join!(types(env, "editor", fix, 0), first);
    println!(
        "proof: from --override --start to the first machine with {}: {took:.1?}",
        env.manager_name()
    );
    until_listed(env, ["Pending", "2/2", "open", "paused"]).await;
    let changes = env.calls_of("ApplyConfiguration").len();

    let pulls = gitea.pulls().await.unwrap();
    assert_eq!(pulls.len(), 1, "{pulls:?}");
    gitea.merge(pulls[0].number).await.unwrap();
    let doctor = "kubectl ichor doctor --timeout 0 | cat";
    assert!(
        types(env, "editor", doctor, 0)
            .await
            .contains("still paused")
    );
    run_printed(
        env,
        &types(env, "editor", list, 0).await,
        "The sync is still paused.",
    )
    .await;
    until_listed(env, ["Kept", "2/2", "merged", "active"]).await;
    eventually("the record of the sync", async || {
        env.overrides().await.last().unwrap().state == OverrideState::Kept
    })
    .await;
    assert!(!types(env, "editor", doctor, 0).await.contains("paused"));
    types(env, "editor", "kubectl ichor why", 0).await;
    assert_eq!(
        (having(FIXED), env.calls_of("ApplyConfiguration").len()),
        (2, changes)
    );
    assert!(env.calls_of("Upgrade").is_empty());
    Box::pin(start_and_undo(env, controller)).await;
}

/// Commits the TalosCluster with a newer Talos version, and a window that is open one minute a year.
async fn commit_upgrade(env: &TestEnv, controller: Controller, delay: &str) {
    let live: Value =
        serde_json::from_str(&types(env, "admin", "kubectl get tcl demo -o json", 0).await)
            .unwrap();
    let mut spec = live["spec"].clone();
    spec["talos"]["version"] = "v1.14.2".into();
    spec["rollout"] = json!({"allowDowntime": true, "delay": delay, "windows": [{"schedule": "0 3 1 7 *", "duration": "1m"}]});
    let manifest = json!({"apiVersion": live["apiVersion"], "kind": "TalosCluster", "metadata": {"name": "demo", "namespace": "default"}, "spec": spec});
    let gitea = env.real_git().gitea();
    gitea
        .write(
            "clusters/demo/cluster.yaml",
            &serde_saphyr::to_string(&manifest).unwrap(),
        )
        .await
        .unwrap();
    controller.resume(env, &gitea.head().await.unwrap()).await;
    until_reported(env, "top", "WindowClosed").await;
}

async fn until_reported(env: &TestEnv, kind: &str, reason: &str) {
    let wait = format!(
        "timeout 480 sh -c 'until kubectl get {kind} -o yaml | grep -q \"reason: {reason}\"; do sleep 2; done'"
    );
    types(env, "admin", &wait, 0).await;
}

/// Undoes `change` with one command and one merge, which leaves `file` as it was `before`.
async fn undo(env: &TestEnv, controller: Controller, change: &str, (file, before): (&str, &str)) {
    let gitea = env.real_git().gitea();
    let said = types(
        env,
        "editor",
        &format!("kubectl ichor undo {change} --yes"),
        0,
    )
    .await;
    assert!(said.contains("opened pull request"));
    if !change.starts_with("tcp/") {
        until_reported(env, "tcl", "RolledBack").await;
    }
    let pulls = gitea.pulls().await.unwrap();
    gitea
        .merge(pulls.iter().map(|pull| pull.number).max().unwrap())
        .await
        .unwrap();
    controller.resume(env, &gitea.head().await.unwrap()).await;
    let [now, before] = [&gitea.text(file).await.unwrap(), before].map(|text| {
        let mut manifest: Value = serde_saphyr::from_str(text).unwrap();
        manifest["spec"]["upgrades"]["installers"] = json!(
            manifest["spec"]["upgrades"]["installers"]
                .as_array()
                .cloned()
                .unwrap_or_default()
        );
        manifest
    });
    assert_eq!(now, before);
    until_reported(env, "tcl", "VersionsMatch").await;
    let again = types(
        env,
        "editor",
        &format!("timeout 480 kubectl ichor undo {change} --yes -w"),
        0,
    )
    .await;
    assert!(!again.contains("opened pull request"));
    assert_eq!(gitea.pulls().await.unwrap().len(), pulls.len());
}

async fn start_and_undo(env: &TestEnv, controller: Controller) {
    const CLUSTER: &str = "clusters/demo/cluster.yaml";
    const PATCH: &str = "clusters/demo/kubelet.yaml";
    let gitea = env.real_git().gitea();
    let commit = async |file, text: String| {
        gitea.write(file, &text).await.unwrap();
        controller.resume(env, &gitea.head().await.unwrap()).await;
    };
    let start = async || {
        types(env, "editor", "kubectl ichor start --yes", 0).await;
        until_reported(env, "top", "Delay").await;
        types(
            env,
            "editor",
            "kubectl get tcl demo -o jsonpath={.status.upgrade.operation}",
            0,
        )
        .await
    };
    commit_upgrade(env, controller, "1h").await;
    let overrides = env.overrides().await.len();
    let operation = start().await;
    assert_eq!(env.overrides().await.len(), overrides);
    let before = gitea
        .text(CLUSTER)
        .await
        .unwrap()
        .replace("v1.14.2", "v1.14.1");
    undo(env, controller, &operation, (CLUSTER, &before)).await;
    assert_eq!(env.machine_of("cp-1").system().version, "v1.14.1");
    assert_eq!(env.calls_of("Upgrade").len(), 2);

    let systems = || WORKERS.map(|name| env.machine_of(name).system());
    let (plain, mut manifest) = (systems(), serde_saphyr::from_str::<Value>(&before).unwrap());
    let repository = format!("factory.talos.dev/metal-installer/{}", "e".repeat(64));
    manifest["spec"]["upgrades"]["installers"] =
        json!([{"target": {"role": "worker"}, "repository": repository}]);
    commit(CLUSTER, serde_saphyr::to_string(&manifest).unwrap()).await;
    until_reported(env, "top", "WindowClosed").await;
    let operation = start().await;
    assert_ne!(systems(), plain);
    undo(env, controller, &operation, (CLUSTER, &before)).await;
    assert_eq!((systems(), env.calls_of("Upgrade").len()), (plain, 4));

    let before = gitea.text(PATCH).await.unwrap();
    let bad = before.replace("machine: {", "machine: {sysctls: {user.bad: \"1\"}, ");
    let has_setting = || {
        WORKERS
            .iter()
            .any(|name| env.machine_of(name).active_config().contains("user.bad"))
    };
    manifest["spec"]["upgrades"]["installers"] = json!([]);
    (
        manifest["spec"]["rollout"],
        manifest["spec"]["configuration"],
    ) = (json!({}), json!({"settle": "1s"}));
    commit(CLUSTER, serde_saphyr::to_string(&manifest).unwrap()).await;
    commit(PATCH, bad).await;
    eventually("the bad setting", async || has_setting()).await;
    undo(env, controller, "tcp/kubelet", (PATCH, &before)).await;
    eventually("the undo of the patch", async || !has_setting()).await;
    types(env, "editor", "kubectl ichor why", 0).await;
}
