//! Compares revert forecasts with what real Argo CD does under each Application setting.

use std::time::Duration;

use ichor_bed::gitops::real::WITNESS;
use ichor_bed::gitops::{FILE, NAME};
use ichor_bed::wait::until;
use jiff::Timestamp;
use kube::Api;
use kube::api::{DynamicObject, Patch, PatchParams};
use serde_json::{Value, json};

use super::scenarios::Scenarios;
use super::{Controller, flow};
use ichor_test_env::SOON;
use ichor_test_env::TestEnv;

const SKIP_RECONCILE: &str = "argocd.argoproj.io/skip-reconcile";
const REFRESH: &str = "argocd.argoproj.io/refresh";
const GENERATE_PATHS: &str = "argocd.argoproj.io/manifest-generate-paths";

/// The limit for a forecast of an immediate revert, allowing for a busy host.
const SECONDS: Duration = Duration::from_secs(30);
/// The forecast's limit for Argo CD to detect a commit.
const MINUTES: Duration = Duration::from_mins(3);

fn applications(env: &TestEnv) -> Api<DynamicObject> {
    env.api("argoproj.io", "v1alpha1", "Application")
}

async fn application(env: &TestEnv, name: &str) -> Value {
    let application = applications(env).get(name).await.unwrap();
    serde_json::to_value(application).unwrap()
}

async fn patch(env: &TestEnv, name: &str, patch: Value) {
    applications(env)
        .patch(name, &PatchParams::default(), &Patch::Merge(&patch))
        .await
        .unwrap();
}

async fn automated(env: &TestEnv, automated: Value) {
    let policy = json!({"spec": {"syncPolicy": {"automated": automated}}});
    patch(env, NAME, policy).await;
}

async fn annotate(env: &TestEnv, name: &str, key: &str, value: Option<&str>) {
    patch(
        env,
        name,
        json!({"metadata": {"annotations": {key: value}}}),
    )
    .await;
}

/// Sets the project's sync windows.
async fn windows(env: &TestEnv, windows: Value) {
    let spec = json!({"spec": {"syncWindows": windows}});
    env.api("argoproj.io", "v1alpha1", "AppProject")
        .patch("default", &PatchParams::default(), &Patch::Merge(&spec))
        .await
        .unwrap();
}

/// Refreshes an Application, waits for the refresh and returns the Application.
async fn refreshed(env: &TestEnv, name: &str) -> Value {
    annotate(env, name, REFRESH, Some("normal")).await;
    until(SOON, "the refresh to be done", async || {
        env.real_git().check().map_err(|e| e.to_string())?;
        let now = application(env, name).await;
        if now["metadata"]["annotations"][REFRESH].is_null() {
            Ok(now)
        } else {
            Err(now["status"]["conditions"].to_string())
        }
    })
    .await
    .unwrap()
}

/// Waits until the Application is fully synced at `revision`.
async fn until_synced(env: &TestEnv, name: &str, revision: &str) {
    let what = format!("{name} to be synced at {revision}");
    until(MINUTES, &what, async || {
        let status = refreshed(env, name).await["status"].clone();
        let sync = &status["sync"];
        if sync["status"] == "Synced"
            && sync["revision"] == revision
            && status["operationState"]["phase"] == "Succeeded"
        {
            Ok(())
        } else {
            let (sync, state) = (sync, &status["operationState"]);
            Err(format!(
                "{sync} {} {}",
                state["message"], status["conditions"]
            ))
        }
    })
    .await
    .unwrap();
}

pub async fn set(env: &TestEnv) {
    annotate(env, NAME, SKIP_RECONCILE, None).await;
    annotate(env, NAME, GENERATE_PATHS, None).await;
    windows(env, Value::Null).await;
    let policy = json!({"automated": {"prune": true, "selfHeal": true, "enabled": null},
        "syncOptions": null, "retry": null});
    let spec = json!({"spec": {"syncPolicy": policy, "ignoreDifferences": null}});
    patch(env, NAME, spec).await;
    let head = env.real_git().gitea().head().await.unwrap();
    until_synced(env, NAME, &head).await;
    // Make this commit the last synced one, and reset the self-heal count, which Argo CD would
    // carry over from earlier scenarios.
    patch(env, NAME, json!({"status": {"operationState": null}})).await;
    sync_by_hand(env, &head).await;
}

/// Waits for the running sync, which ends shortly after its writes, and returns its state.
async fn ended(env: &TestEnv) -> Value {
    until(SOON, "the sync to end", async || {
        let now = application(env, NAME).await;
        let state = &now["status"]["operationState"];
        if state["phase"] == "Succeeded" && now["operation"].is_null() {
            Ok(state.clone())
        } else {
            Err(state.to_string())
        }
    })
    .await
    .unwrap()
}

/// Triggers a manual sync and waits for it to finish.
async fn sync_by_hand(env: &TestEnv, revision: &str) {
    let now = application(env, NAME).await;
    let before = now["status"]["operationState"].clone();
    // `argocd app sync` passes on the Application's sync options.
    let by_hand = json!({"operation": {"initiatedBy": {"username": "somebody"},
        "sync": {"revision": revision, "syncOptions": now["spec"]["syncPolicy"]["syncOptions"]}}});
    patch(env, NAME, by_hand).await;
    until(SOON, "the sync by hand", async || {
        let now = application(env, NAME).await;
        let state = &now["status"]["operationState"];
        let by = &state["operation"]["initiatedBy"]["username"];
        let done = now["operation"].is_null()
            && state["phase"] == "Succeeded"
            && state["syncResult"]["revision"] == revision
            && *by == "somebody"
            && *state != before;
        if done { Ok(()) } else { Err(state.to_string()) }
    })
    .await
    .unwrap();
}

/// Disables automated sync, as the notice suggests.
pub async fn hold(env: &TestEnv) {
    automated(env, json!({"enabled": false})).await;
}

/// Enables automated sync once Argo CD has seen `revision`, and waits for the sync.
pub async fn resume(env: &TestEnv, revision: &str) {
    until(SOON, "the merge to be seen", async || {
        let seen = refreshed(env, NAME).await["status"]["sync"]["revision"].clone();
        if seen == revision {
            Ok(())
        } else {
            Err(seen.to_string())
        }
    })
    .await
    .unwrap();
    automated(env, json!({"enabled": true})).await;
    until_synced(env, NAME, revision).await;
}

/// Pushes an unrelated commit and waits until the witness Application has synced it. The witness
/// has the same controller and timing settings.
async fn witnessed_commit(env: &TestEnv) -> String {
    let commit = env.real_git().unrelated_commit().await.unwrap();
    until_synced(env, WITNESS, &commit).await;
    commit
}

async fn self_heal(env: &TestEnv) {
    env.others_are_refused().await;
    let controller = "system:serviceaccount:argocd:argocd-application-controller";
    env.until_holds(controller, &[], "default", false).await;
    env.grant().await;
    let before = env.overrides().await.len();
    let approved = env.approve_expecting("/when", "revertedNow").await;
    assert_eq!(approved.forecast_time("notBefore"), None);
    env.until_reverted(&approved, SECONDS).await;
    // The user's write is recorded as an override, and the controller's is not.
    env.new_overrides(before, 1).await;
    let operation = &ended(env).await["operation"];
    assert_eq!(operation["initiatedBy"]["automated"], true, "{operation}");
    assert_eq!(env.listed().await["git"], "open");
    assert_eq!(env.overrides().await.len(), before + 1);
}

async fn self_heal_backs_off(env: &TestEnv) {
    env.grant().await;
    // The back-off is 0, 2, 6 and 18 seconds. The fourth is longer than a command takes.
    let mut told = None;
    for _ in 0..4 {
        let approved = env.approve_pending().await;
        told = approved.forecast_time("notBefore");
        let ahead = told.map_or(0, |at| (at - Timestamp::now()).get_seconds());
        let limit = SECONDS + Duration::from_secs(ahead.try_into().unwrap_or(0));
        env.until_reverted(&approved, limit).await;
        if let Some(not_before) = told {
            let early = not_before - Timestamp::now();
            assert!(early.get_seconds() <= 1, "{early} before {not_before}");
        }
        // The next forecast needs this sync's end time.
        ended(env).await;
    }
    assert!(told.is_some(), "no forecast told a time");
}

async fn without_self_heal_any_commit(env: &TestEnv) {
    automated(env, json!({"selfHeal": false})).await;
    env.grant().await;
    let approved = env.approve_expecting("/when", "atNextCommit").await;
    let as_of = env.approved_as_of().await;
    let seen = refreshed(env, NAME).await;
    assert_eq!(seen["status"]["sync"]["status"], "OutOfSync");
    assert_eq!(env.approved_as_of().await, as_of);

    let commit = env.real_git().unrelated_commit().await.unwrap();
    env.until_reverted(&approved, MINUTES).await;
    assert_eq!(ended(env).await["syncResult"]["revision"], json!(commit));
}

/// The latest commit did not change the Application. Argo CD saw it but had nothing to sync, so it
/// treats that revision as not yet attempted.
async fn without_self_heal_a_commit_that_was_not_synced(env: &TestEnv) {
    automated(env, json!({"selfHeal": false})).await;
    let commit = env.real_git().unrelated_commit().await.unwrap();
    until_synced(env, NAME, &commit).await;
    let status = application(env, NAME).await["status"].clone();
    assert_ne!(
        status["operationState"]["syncResult"]["revision"],
        json!(commit)
    );
    env.grant().await;
    let approved = env.approve_expecting("/when", "revertedNow").await;
    assert_eq!(approved.forecast_time("notBefore"), None);
    env.until_reverted(&approved, SECONDS).await;
}

async fn generate_paths(env: &TestEnv) {
    automated(env, json!({"selfHeal": false})).await;
    annotate(env, NAME, GENERATE_PATHS, Some(".")).await;
    refreshed(env, NAME).await;
    env.grant().await;
    let approved = env.approve_expecting("/paths", ".").await;
    let as_of = env.approved_as_of().await;
    witnessed_commit(env).await;
    let seen = refreshed(env, NAME).await;
    assert_eq!(seen["status"]["sync"]["status"], "OutOfSync");
    assert_eq!(env.approved_as_of().await, as_of);

    let gitea = env.real_git().gitea();
    let text = gitea.text(FILE).await.unwrap();
    gitea
        .write(FILE, &format!("{text}# The end.\n"))
        .await
        .unwrap();
    env.until_reverted(&approved, MINUTES).await;
}

async fn switched_off(env: &TestEnv) {
    automated(env, json!({"enabled": false, "selfHeal": true})).await;
    env.grant().await;
    let approved = env.approve_expecting("/hold/cause", "automationOff").await;
    let as_of = env.approved_as_of().await;
    let commit = witnessed_commit(env).await;
    let seen = refreshed(env, NAME).await;
    assert_eq!(seen["status"]["sync"]["revision"], json!(commit));
    assert_eq!(seen["status"]["sync"]["status"], "OutOfSync");
    assert_eq!(env.approved_as_of().await, as_of);

    automated(env, json!({"enabled": true})).await;
    env.until_reverted(&approved, MINUTES).await;
}

async fn without_automation(env: &TestEnv) {
    automated(env, Value::Null).await;
    env.grant().await;
    let approved = env.approve_expecting("/until", "manualSync").await;
    let as_of = env.approved_as_of().await;
    let commit = witnessed_commit(env).await;
    let seen = refreshed(env, NAME).await;
    assert_eq!(seen["status"]["sync"]["revision"], json!(commit));
    assert_eq!(env.approved_as_of().await, as_of);

    sync_by_hand(env, &commit).await;
    env.until_reverted(&approved, SECONDS).await;
}

async fn skip_reconcile(env: &TestEnv, value: &str) {
    annotate(env, NAME, SKIP_RECONCILE, Some(value)).await;
    // Argo CD still processes work that was already queued.
    until(SOON, "the Application to be left alone", async || {
        annotate(env, NAME, REFRESH, Some("normal")).await;
        refreshed(env, WITNESS).await;
        let left = application(env, NAME).await["metadata"]["annotations"][REFRESH].clone();
        if left == "normal" {
            Ok(())
        } else {
            Err("it was compared once more".to_owned())
        }
    })
    .await
    .unwrap();
    env.grant().await;
    let approved = env.approve_expecting("/hold/cause", "skipReconcile").await;
    let as_of = env.approved_as_of().await;
    // The requested refresh stays pending while the witness syncs two more commits.
    witnessed_commit(env).await;
    witnessed_commit(env).await;
    let seen = application(env, NAME).await;
    assert_eq!(seen["metadata"]["annotations"][REFRESH], "normal");
    assert_eq!(env.approved_as_of().await, as_of);

    annotate(env, NAME, SKIP_RECONCILE, None).await;
    env.until_reverted(&approved, MINUTES).await;
}

async fn sync_window(env: &TestEnv) {
    // A deny window that began two minutes ago and lasts an hour.
    let began = Timestamp::now() - jiff::SignedDuration::from_mins(2);
    let schedule = began
        .to_zoned(jiff::tz::TimeZone::UTC)
        .strftime("%-M %-H * * *")
        .to_string();
    let window =
        json!([{"kind": "deny", "schedule": schedule, "duration": "1h", "applications": [NAME]}]);
    windows(env, window).await;
    env.grant().await;
    let approved = env.approve_pending().await;
    approved.assert_caveat("syncWindows");
    let as_of = env.approved_as_of().await;
    let commit = witnessed_commit(env).await;
    let seen = refreshed(env, NAME).await;
    assert_eq!(seen["status"]["sync"]["revision"], json!(commit));
    assert_eq!(seen["status"]["sync"]["status"], "OutOfSync");
    assert_eq!(env.approved_as_of().await, as_of);

    windows(env, Value::Null).await;
    env.until_reverted(&approved, MINUTES).await;
}

async fn ignored_differences(env: &TestEnv) {
    let ignored = json!([{"group": "ichor.maesh.dev", "kind": "TalosMachine",
        "jsonPointers": ["/spec/approved"]}]);
    let spec = json!({"spec": {"ignoreDifferences": ignored,
        "syncPolicy": {"syncOptions": ["RespectIgnoreDifferences=true"]}}});
    patch(env, NAME, spec).await;
    env.grant().await;
    let approved = env.approve_expecting("/until", "noLongerIgnored").await;
    let as_of = env.approved_as_of().await;
    let commit = witnessed_commit(env).await;
    until_synced(env, NAME, &commit).await;
    // Even a full sync does not overwrite the ignored fields.
    sync_by_hand(env, &commit).await;
    assert_eq!(env.approved_as_of().await, as_of);

    let spec = json!({"spec": {"ignoreDifferences": null, "syncPolicy": {"syncOptions": null}}});
    patch(env, NAME, spec).await;
    env.until_reverted(&approved, MINUTES).await;
}

/// Git contains a manifest that is rejected, so the sync of this commit fails.
async fn failed_sync(env: &TestEnv) {
    patch(
        env,
        NAME,
        json!({"spec": {"syncPolicy": {"retry": {"limit": 0}}}}),
    )
    .await;
    let gitea = env.real_git().gitea();
    let text = gitea.text(FILE).await.unwrap();
    let refused = text.replacen("  role: worker", "  role: nobody", 1);
    assert_ne!(refused, text);
    gitea.write(FILE, &refused).await.unwrap();
    let commit = gitea.head().await.unwrap();
    until(MINUTES, "the sync to fail", async || {
        let status = refreshed(env, NAME).await["status"].clone();
        let state = &status["operationState"];
        if state["phase"] == "Failed" && state["syncResult"]["revision"] == commit {
            Ok(())
        } else {
            Err(state.to_string())
        }
    })
    .await
    .unwrap();
    env.grant().await;
    let approved = env.approve_expecting("/when", "atNextCommit").await;
    approved.assert_caveat("lastSyncFailed");
    let as_of = env.approved_as_of().await;
    let seen = refreshed(env, NAME).await;
    assert_eq!(seen["status"]["sync"]["status"], "OutOfSync");
    assert_eq!(env.approved_as_of().await, as_of);

    gitea.write(FILE, &text).await.unwrap();
    env.until_reverted(&approved, MINUTES).await;
}

async fn merged_before_the_next_commit(env: &TestEnv) {
    automated(env, json!({"selfHeal": false})).await;
    env.grant().await;
    env.approve_pending().await;
    let as_of = env.approved_as_of().await;
    let merged = env.merge().await;
    until_synced(env, NAME, &merged).await;
    assert_eq!(env.approved_as_of().await, as_of);
    // A later commit no longer reverts the change.
    let commit = env.real_git().unrelated_commit().await.unwrap();
    until_synced(env, NAME, &commit).await;
    assert_eq!(env.approved_as_of().await, as_of);
    assert_eq!(env.listed().await["git"], "merged");
}

async fn held_by_hand_and_merged(env: &TestEnv) {
    // Follow the notice's advice, with selfHeal on.
    hold(env).await;
    env.grant().await;
    env.approve_pending().await;
    let as_of = env.approved_as_of().await;
    let merged = env.merge().await;
    resume(env, &merged).await;
    refreshed(env, NAME).await;
    assert_eq!(env.approved_as_of().await, as_of);
}

#[test]
fn argocd_handles_overrides_as_forecast() {
    Controller::ArgoCd.run(async |env| {
        let mut all = Scenarios::new(env, Controller::ArgoCd, "Argo CD");
        all.play("selfHeal", self_heal(env)).await;
        all.play("selfHeal again and again", self_heal_backs_off(env))
            .await;
        all.play(
            "no selfHeal, and an unrelated commit",
            without_self_heal_any_commit(env),
        )
        .await;
        all.play(
            "no selfHeal, and a commit before that changed nothing",
            without_self_heal_a_commit_that_was_not_synced(env),
        )
        .await;
        all.play(
            "no selfHeal, and commits by their paths",
            generate_paths(env),
        )
        .await;
        all.play("enabled: false", switched_off(env)).await;
        all.play("no automated sync", without_automation(env)).await;
        all.play("skip-reconcile", skip_reconcile(env, "true"))
            .await;
        // Argo CD accepts other spellings of true.
        all.play("skip-reconcile: 1", skip_reconcile(env, "1"))
            .await;
        all.play("sync window", sync_window(env)).await;
        all.play("ignored differences", ignored_differences(env))
            .await;
        all.play("selfHeal after a sync that failed", failed_sync(env))
            .await;
        all.play(
            "no selfHeal, and merged",
            merged_before_the_next_commit(env),
        )
        .await;
        all.play(
            "selfHeal, held by hand, and merged",
            held_by_hand_and_merged(env),
        )
        .await;
        all.end();
    });
}

#[test]
fn one_line_pull_request_then_override_then_merge() {
    flow::run(Controller::ArgoCd, "Gitea, with Argo CD syncing from it");
}
