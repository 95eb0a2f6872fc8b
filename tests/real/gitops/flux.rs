//! Compares revert forecasts with what real Flux does under each Kustomization setting.

use std::time::Duration;

use ichor_bed::gitops::real::WITNESS;
use ichor_bed::gitops::{FILE, Manager, NAME, PENDING};
use ichor_bed::shared::SharedBed;
use ichor_bed::wait::until;
use jiff::Timestamp;
use kube::Api;
use kube::api::{DynamicObject, Patch, PatchParams, PostParams};
use serde_json::{Value, json};

use super::scenarios::Scenarios;
use super::{Controller, flow};
use ichor_test_env::SOON;
use ichor_test_env::TestEnv;

const REQUESTED: &str = "reconcile.fluxcd.io/requestedAt";
const RECONCILE: &str = "kustomize.toolkit.fluxcd.io/reconcile";

/// `spec.interval` of the Kustomization.
const INTERVAL: Duration = Duration::from_secs(20);
/// The allowance beyond the interval for 5% jitter and the reconciliation itself.
const SLACK: Duration = Duration::from_secs(15);

fn kustomizations(env: &TestEnv) -> Api<DynamicObject> {
    env.api("kustomize.toolkit.fluxcd.io", "v1", "Kustomization")
}

fn sources(env: &TestEnv) -> Api<DynamicObject> {
    env.api("source.toolkit.fluxcd.io", "v1", "GitRepository")
}

async fn patch(api: &Api<DynamicObject>, name: &str, patch: Value) {
    api.patch(name, &PatchParams::default(), &Patch::Merge(&patch))
        .await
        .unwrap();
}

async fn spec(env: &TestEnv, fields: Value) {
    patch(&kustomizations(env), NAME, json!({"spec": fields})).await;
}

async fn status(api: &Api<DynamicObject>, name: &str) -> Value {
    api.get(name).await.unwrap().data["status"].clone()
}

/// Requests a reconciliation, as `flux reconcile` does. Returns the token that appears in the
/// status once the request is handled.
async fn request(api: &Api<DynamicObject>, name: &str) -> String {
    let mark = Timestamp::now().to_string();
    patch(
        api,
        name,
        json!({"metadata": {"annotations": {REQUESTED: mark}}}),
    )
    .await;
    mark
}

/// Requests a reconciliation, waits for it and returns the status.
async fn reconciled(env: &TestEnv, api: &Api<DynamicObject>, name: &str) -> Value {
    let mark = request(api, name).await;
    until(SOON, "the round that was asked for", async || {
        env.real_git().check().map_err(|e| e.to_string())?;
        let status = status(api, name).await;
        if status["lastHandledReconcileAt"] == json!(mark) {
            Ok(status)
        } else {
            Err(status["conditions"].to_string())
        }
    })
    .await
    .unwrap()
}

/// The status of the Ready condition.
fn ready(status: &Value) -> &str {
    let mut conditions = status["conditions"].as_array().into_iter().flatten();
    let ready = conditions.find(|c| c["type"] == "Ready");
    ready.and_then(|c| c["status"].as_str()).unwrap_or("absent")
}

fn of_branch(commit: &str) -> Value {
    json!(format!("main@sha1:{commit}"))
}

/// Reconciles the source until it is at `commit`.
async fn fetched(env: &TestEnv, commit: &str) {
    until(SOON, "the commit to be fetched", async || {
        let status = reconciled(env, &sources(env), NAME).await;
        let revision = &status["artifact"]["revision"];
        if *revision == of_branch(commit) {
            Ok(())
        } else {
            Err(revision.to_string())
        }
    })
    .await
    .unwrap();
}

/// Waits until a Kustomization has applied `commit`.
async fn until_applied(env: &TestEnv, name: &str, commit: &str) {
    fetched(env, commit).await;
    until(SOON, "the commit to be applied", async || {
        let status = status(&kustomizations(env), name).await;
        if ready(&status) == "True" && status["lastAppliedRevision"] == of_branch(commit) {
            Ok(())
        } else {
            Err(status["conditions"].to_string())
        }
    })
    .await
    .unwrap();
}

/// Pushes an unrelated commit and waits until the witness Kustomization, which has the same
/// controller, has applied it.
async fn witnessed_commit(env: &TestEnv) -> String {
    let commit = env.real_git().unrelated_commit().await.unwrap();
    until_applied(env, WITNESS, &commit).await;
    commit
}

pub async fn set(env: &TestEnv) {
    let key = format!("{RECONCILE}-");
    let ran = env
        .kubectl_as("admin", &["annotate", "tm", PENDING, &key])
        .await;
    assert_eq!(ran.code, 0, "{ran:?}");
    patch(&sources(env), NAME, json!({"spec": {"suspend": null}})).await;
    spec(
        env,
        json!({"suspend": null, "interval": format!("{}s", INTERVAL.as_secs())}),
    )
    .await;
    let head = env.real_git().gitea().head().await.unwrap();
    until_applied(env, NAME, &head).await;
    reconciled(env, &kustomizations(env), NAME).await;
}

/// Suspends the Kustomization, as the notice suggests.
pub async fn hold(env: &TestEnv) {
    spec(env, json!({"suspend": true})).await;
}

/// Resumes the Kustomization once `commit` is fetched, and waits until it is applied.
pub async fn resume(env: &TestEnv, commit: &str) {
    fetched(env, commit).await;
    spec(env, json!({"suspend": null})).await;
    until_applied(env, NAME, commit).await;
}

async fn interval(env: &TestEnv) {
    env.others_are_refused().await;
    let controller = "system:serviceaccount:flux-system:kustomize-controller";
    env.until_holds(controller, &[], "default", false).await;
    env.grant().await;
    let before = env.overrides().await.len();
    // Start just after a reconciliation, so that a full interval remains.
    reconciled(env, &kustomizations(env), NAME).await;
    let approved = env.approve_expecting("/within", "20s").await;
    let told = approved.forecast_time("at").unwrap();
    env.until_reverted(&approved, INTERVAL + SLACK).await;
    let late = Timestamp::now() - told;
    let (early_by, late_by) = (-5, i64::try_from(SLACK.as_secs()).unwrap());
    assert!(
        (early_by..=late_by).contains(&late.get_seconds()),
        "told for {told}, {late} off"
    );
    // The user's write is recorded as an override, and the controller's is not.
    env.new_overrides(before, 1).await;
    assert_eq!(env.listed().await["git"], "open");
    assert_eq!(env.overrides().await.len(), before + 1);
}

async fn long_interval_and_a_commit(env: &TestEnv) {
    spec(env, json!({"interval": "1h"})).await;
    reconciled(env, &kustomizations(env), NAME).await;
    env.grant().await;
    let approved = env.approve_expecting("/within", "1h").await;
    let ahead = approved.forecast_time("at").unwrap() - approved.at;
    assert!(ahead.get_seconds() > 3000, "{}", approved.notice);
    let as_of = env.approved_as_of().await;
    // A fetch with no new commit does not trigger a reconciliation.
    reconciled(env, &sources(env), NAME).await;
    assert_eq!(env.approved_as_of().await, as_of);

    let commit = env.real_git().unrelated_commit().await.unwrap();
    fetched(env, &commit).await;
    env.until_reverted(&approved, SOON).await;
}

async fn suspended(env: &TestEnv) {
    hold(env).await;
    env.grant().await;
    let approved = env.approve_expecting("/hold/cause", "suspended").await;
    let as_of = env.approved_as_of().await;
    // While the witness applies a commit, the suspended Kustomization acknowledges a reconcile
    // request but applies nothing.
    let commit = witnessed_commit(env).await;
    let seen = reconciled(env, &kustomizations(env), NAME).await;
    assert_ne!(seen["lastAppliedRevision"], of_branch(&commit));
    assert_eq!(env.approved_as_of().await, as_of);

    spec(env, json!({"suspend": null})).await;
    env.until_reverted(&approved, SOON).await;
}

async fn disabled_on_the_object(env: &TestEnv) {
    env.grant().await;
    let mark = format!("{RECONCILE}=disabled");
    let ran = env
        .kubectl_as("editor", &["annotate", "tm", PENDING, &mark])
        .await;
    assert_eq!(ran.code, 0, "{ran:?}");
    let approved = env
        .approve_expecting("/hold/cause", "objectAnnotation")
        .await;
    let as_of = env.approved_as_of().await;
    let commit = env.real_git().unrelated_commit().await.unwrap();
    until_applied(env, NAME, &commit).await;
    let seen = reconciled(env, &kustomizations(env), NAME).await;
    assert_eq!(ready(&seen), "True", "{seen}");
    assert_eq!(env.approved_as_of().await, as_of);

    let off = format!("{RECONCILE}-");
    let ran = env
        .kubectl_as("editor", &["annotate", "tm", PENDING, &off])
        .await;
    assert_eq!(ran.code, 0, "{ran:?}");
    env.until_reverted(&approved, INTERVAL + SLACK).await;
}

/// Git contains an invalid manifest, so Flux applies nothing and reverts nothing.
async fn not_ready(env: &TestEnv) {
    let gitea = env.real_git().gitea();
    let text = gitea.text(FILE).await.unwrap();
    let broken = format!("{text}---\napiVersion: v1\nkind: ConfigMap\n");
    gitea.write(FILE, &broken).await.unwrap();
    fetched(env, &gitea.head().await.unwrap()).await;
    let not_ready = async || {
        until(SOON, "the round to fail", async || {
            let seen = reconciled(env, &kustomizations(env), NAME).await;
            match ready(&seen) {
                "False" => Ok(()),
                _ => Err(seen["conditions"].to_string()),
            }
        })
        .await
        .unwrap();
    };
    not_ready().await;
    env.grant().await;
    let approved = env.approve_with_exit_code(1).await;
    approved.assert_caveat("notReady");
    let as_of = env.approved_as_of().await;
    not_ready().await;
    assert_eq!(env.approved_as_of().await, as_of);

    gitea.write(FILE, &text).await.unwrap();
    fetched(env, &gitea.head().await.unwrap()).await;
    env.until_reverted(&approved, SOON).await;
}

async fn merged_before_the_next_round(env: &TestEnv) {
    spec(env, json!({"interval": "1h"})).await;
    reconciled(env, &kustomizations(env), NAME).await;
    env.grant().await;
    env.approve_pending().await;
    let as_of = env.approved_as_of().await;
    let merged = env.merge().await;
    until_applied(env, NAME, &merged).await;
    assert_eq!(env.approved_as_of().await, as_of);
    // A later reconciliation no longer reverts the change.
    reconciled(env, &kustomizations(env), NAME).await;
    assert_eq!(env.approved_as_of().await, as_of);
    assert_eq!(env.listed().await["git"], "merged");
    let text = env.real_git().gitea().text(FILE).await.unwrap();
    assert!(!text.contains("approved: false"), "{text}");
}

async fn suspended_and_merged(env: &TestEnv) {
    // Follow the notice's advice.
    hold(env).await;
    env.grant().await;
    env.approve_pending().await;
    let as_of = env.approved_as_of().await;
    let merged = env.merge().await;
    resume(env, &merged).await;
    reconciled(env, &kustomizations(env), NAME).await;
    assert_eq!(env.approved_as_of().await, as_of);
}

/// Shows why the notice advises resuming only after the source has fetched the merge.
async fn resumed_before_the_merge_was_fetched(env: &TestEnv) {
    hold(env).await;
    env.grant().await;
    let approved = env.approve_pending().await;
    patch(&sources(env), NAME, json!({"spec": {"suspend": true}})).await;
    let merged = env.merge().await;
    spec(env, json!({"suspend": null})).await;
    env.until_reverted(&approved, SOON).await;
    patch(&sources(env), NAME, json!({"spec": {"suspend": null}})).await;
    until_applied(env, NAME, &merged).await;
    assert!(env.pending_machine().await.spec.approved);
}

#[test]
fn flux_handles_overrides_as_forecast() {
    Controller::Flux.run(async |env| {
        let mut all = Scenarios::new(env, Controller::Flux, "Flux");
        all.play("the interval", interval(env)).await;
        all.play(
            "a long interval, and an unrelated commit",
            long_interval_and_a_commit(env),
        )
        .await;
        all.play("suspended", suspended(env)).await;
        all.play(
            "reconcile: disabled on the object",
            disabled_on_the_object(env),
        )
        .await;
        all.play("not ready", not_ready(env)).await;
        all.play("merged", merged_before_the_next_round(env)).await;
        all.play("suspended by hand, and merged", suspended_and_merged(env))
            .await;
        all.play(
            "resumed before the merge was fetched",
            resumed_before_the_merge_was_fetched(env),
        )
        .await;
        all.end();
    });
}

#[test]
fn one_line_pull_request_then_override_then_merge() {
    flow::run(Controller::Flux, "Gitea, with Flux syncing from it");
}

/// The first object in a file of the shipped example.
fn example(file: &str) -> Value {
    let path =
        ichor_bed::assets::workspace_root().join(format!("deploy/examples/flux/{file}.yaml"));
    serde_saphyr::from_str(&std::fs::read_to_string(path).unwrap()).unwrap()
}

#[test]
fn the_example_applies_a_gated_patch_with_wait_true() {
    static BED: SharedBed = SharedBed::own(|| super::options(Manager::Flux));
    BED.run(async |bed| {
        let env = &TestEnv::attach(bed).await;
        let role =
            ichor_bed::assets::workspace_root().join("deploy/examples/flux/talos/demo/rbac.yaml");
        let ran = env
            .kubectl_as("admin", &["apply", "-f", role.to_str().unwrap()])
            .await;
        assert_eq!(ran.code, 0, "{ran:?}");

        // The machine and its credentials are the bed's, and the test cannot wait for a Sunday.
        let mut cluster = example("talos/demo/cluster");
        let checks = cluster["spec"]["rollout"]["healthChecks"].take();
        let live = env
            .kubectl_as("admin", &["get", "tcl", "demo", "-o", "jsonpath={.spec}"])
            .await;
        cluster["spec"] = serde_json::from_str(&live.stdout).unwrap();
        cluster["spec"]["rollout"]["healthChecks"] = checks;
        let live = example("talos/demo/patches");
        let mut gated = live.clone();
        gated["metadata"]["name"] = "pods".into();
        gated["spec"]["patch"] = "machine: {kubelet: {extraArgs: {max-pods: '150'}}}".into();
        gated["spec"]["target"] = json!({"machines": ["cp-1"]});
        let gitea = env.real_git().gitea();
        let manifests = format!("---\n{cluster}\n---\n{live}\n---\n{gated}\n");
        gitea
            .write("talos/demo/all.yaml", &manifests)
            .await
            .unwrap();
        let head = gitea.head().await.unwrap();
        fetched(env, &head).await;

        let mut sync = example("clusters/demo/ichor");
        sync["spec"]["sourceRef"]["name"] = NAME.into();
        sync["spec"]["targetNamespace"] = "default".into();
        sync["spec"]["wait"] = true.into();
        kustomizations(env)
            .create(
                &PostParams::default(),
                &serde_json::from_value(sync).unwrap(),
            )
            .await
            .unwrap();
        until_applied(env, "ichor-clusters", &head).await;
        assert!(env.machine_of("cp-1").config().contains("max-pods"));
    });
}
