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
use super::stage::{Stage, on_stage};
use ichor_test_env::SOON;

const SKIP_RECONCILE: &str = "argocd.argoproj.io/skip-reconcile";
const REFRESH: &str = "argocd.argoproj.io/refresh";
const GENERATE_PATHS: &str = "argocd.argoproj.io/manifest-generate-paths";

/// The limit for a forecast of an immediate revert, allowing for a busy host.
const SECONDS: Duration = Duration::from_secs(30);
/// The forecast's limit for Argo CD to detect a commit.
const MINUTES: Duration = Duration::from_mins(3);

fn applications(stage: &Stage) -> Api<DynamicObject> {
    stage.api("argoproj.io", "v1alpha1", "Application")
}

async fn application(stage: &Stage, name: &str) -> Value {
    let application = applications(stage).get(name).await.unwrap();
    serde_json::to_value(application).unwrap()
}

async fn patch(stage: &Stage, name: &str, patch: Value) {
    applications(stage)
        .patch(name, &PatchParams::default(), &Patch::Merge(&patch))
        .await
        .unwrap();
}

async fn automated(stage: &Stage, automated: Value) {
    let policy = json!({"spec": {"syncPolicy": {"automated": automated}}});
    patch(stage, NAME, policy).await;
}

async fn annotate(stage: &Stage, name: &str, key: &str, value: Option<&str>) {
    patch(
        stage,
        name,
        json!({"metadata": {"annotations": {key: value}}}),
    )
    .await;
}

/// Sets the project's sync windows.
async fn windows(stage: &Stage, windows: Value) {
    let spec = json!({"spec": {"syncWindows": windows}});
    stage
        .api("argoproj.io", "v1alpha1", "AppProject")
        .patch("default", &PatchParams::default(), &Patch::Merge(&spec))
        .await
        .unwrap();
}

/// Refreshes an Application, waits for the refresh and returns the Application.
async fn refreshed(stage: &Stage, name: &str) -> Value {
    annotate(stage, name, REFRESH, Some("normal")).await;
    until(SOON, "the refresh to be done", async || {
        stage.git().check().map_err(|e| e.to_string())?;
        let now = application(stage, name).await;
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
async fn until_synced(stage: &Stage, name: &str, revision: &str) {
    let what = format!("{name} to be synced at {revision}");
    until(MINUTES, &what, async || {
        let status = refreshed(stage, name).await["status"].clone();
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

pub async fn set(stage: &Stage) {
    annotate(stage, NAME, SKIP_RECONCILE, None).await;
    annotate(stage, NAME, GENERATE_PATHS, None).await;
    windows(stage, Value::Null).await;
    let policy = json!({"automated": {"prune": true, "selfHeal": true, "enabled": null},
        "syncOptions": null, "retry": null});
    let spec = json!({"spec": {"syncPolicy": policy, "ignoreDifferences": null}});
    patch(stage, NAME, spec).await;
    let head = stage.git().gitea().head().await.unwrap();
    until_synced(stage, NAME, &head).await;
    // Make this commit the last synced one, and reset the self-heal count, which Argo CD would
    // carry over from earlier scenarios.
    patch(stage, NAME, json!({"status": {"operationState": null}})).await;
    sync_by_hand(stage, &head).await;
}

/// Waits for the running sync, which ends shortly after its writes, and returns its state.
async fn ended(stage: &Stage) -> Value {
    until(SOON, "the sync to end", async || {
        let now = application(stage, NAME).await;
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
async fn sync_by_hand(stage: &Stage, revision: &str) {
    let now = application(stage, NAME).await;
    let before = now["status"]["operationState"].clone();
    // `argocd app sync` passes on the Application's sync options.
    let by_hand = json!({"operation": {"initiatedBy": {"username": "somebody"},
        "sync": {"revision": revision, "syncOptions": now["spec"]["syncPolicy"]["syncOptions"]}}});
    patch(stage, NAME, by_hand).await;
    until(SOON, "the sync by hand", async || {
        let now = application(stage, NAME).await;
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
pub async fn hold(stage: &Stage) {
    automated(stage, json!({"enabled": false})).await;
}

/// Enables automated sync once Argo CD has seen `revision`, and waits for the sync.
pub async fn resume(stage: &Stage, revision: &str) {
    until(SOON, "the merge to be seen", async || {
        let seen = refreshed(stage, NAME).await["status"]["sync"]["revision"].clone();
        if seen == revision {
            Ok(())
        } else {
            Err(seen.to_string())
        }
    })
    .await
    .unwrap();
    automated(stage, json!({"enabled": true})).await;
    until_synced(stage, NAME, revision).await;
}

/// Pushes an unrelated commit and waits until the witness Application has synced it. The witness
/// has the same controller and timing settings.
async fn witnessed_commit(stage: &Stage) -> String {
    let commit = stage.git().unrelated_commit().await.unwrap();
    until_synced(stage, WITNESS, &commit).await;
    commit
}

async fn self_heal(stage: &Stage) {
    stage.others_are_refused().await;
    let controller = "system:serviceaccount:argocd:argocd-application-controller";
    stage.until_holds(controller, &[], "default", false).await;
    stage.grant().await;
    let before = stage.overrides().await.len();
    let approved = stage.approve_expecting("/when", "revertedNow").await;
    assert_eq!(approved.forecast_time("notBefore"), None);
    stage.until_reverted(&approved, SECONDS).await;
    // The user's write is recorded as an override, and the controller's is not.
    stage.new_overrides(before, 1).await;
    let operation = &ended(stage).await["operation"];
    assert_eq!(operation["initiatedBy"]["automated"], true, "{operation}");
    assert_eq!(stage.listed().await["git"], "open");
    assert_eq!(stage.overrides().await.len(), before + 1);
}

async fn self_heal_backs_off(stage: &Stage) {
    stage.grant().await;
    // The back-off is 0, 2, 6 and 18 seconds. The fourth is longer than a command takes.
    let mut told = None;
    for _ in 0..4 {
        let approved = stage.approve().await;
        told = approved.forecast_time("notBefore");
        let ahead = told.map_or(0, |at| (at - Timestamp::now()).get_seconds());
        let limit = SECONDS + Duration::from_secs(ahead.try_into().unwrap_or(0));
        stage.until_reverted(&approved, limit).await;
        if let Some(not_before) = told {
            let early = not_before - Timestamp::now();
            assert!(early.get_seconds() <= 1, "{early} before {not_before}");
        }
        // The next forecast needs this sync's end time.
        ended(stage).await;
    }
    assert!(told.is_some(), "no forecast told a time");
}

async fn without_self_heal_any_commit(stage: &Stage) {
    automated(stage, json!({"selfHeal": false})).await;
    stage.grant().await;
    let approved = stage.approve_expecting("/when", "atNextCommit").await;
    let as_of = stage.approved_as_of().await;
    let seen = refreshed(stage, NAME).await;
    assert_eq!(seen["status"]["sync"]["status"], "OutOfSync");
    assert_eq!(stage.approved_as_of().await, as_of);

    let commit = stage.git().unrelated_commit().await.unwrap();
    stage.until_reverted(&approved, MINUTES).await;
    assert_eq!(ended(stage).await["syncResult"]["revision"], json!(commit));
}

/// The latest commit did not change the Application. Argo CD saw it but had nothing to sync, so it
/// treats that revision as not yet attempted.
async fn without_self_heal_a_commit_that_was_not_synced(stage: &Stage) {
    automated(stage, json!({"selfHeal": false})).await;
    let commit = stage.git().unrelated_commit().await.unwrap();
    until_synced(stage, NAME, &commit).await;
    let status = application(stage, NAME).await["status"].clone();
    assert_ne!(
        status["operationState"]["syncResult"]["revision"],
        json!(commit)
    );
    stage.grant().await;
    let approved = stage.approve_expecting("/when", "revertedNow").await;
    assert_eq!(approved.forecast_time("notBefore"), None);
    stage.until_reverted(&approved, SECONDS).await;
}

async fn generate_paths(stage: &Stage) {
    automated(stage, json!({"selfHeal": false})).await;
    annotate(stage, NAME, GENERATE_PATHS, Some(".")).await;
    refreshed(stage, NAME).await;
    stage.grant().await;
    let approved = stage.approve_expecting("/paths", ".").await;
    let as_of = stage.approved_as_of().await;
    witnessed_commit(stage).await;
    let seen = refreshed(stage, NAME).await;
    assert_eq!(seen["status"]["sync"]["status"], "OutOfSync");
    assert_eq!(stage.approved_as_of().await, as_of);

    let gitea = stage.git().gitea();
    let text = gitea.text(FILE).await.unwrap();
    gitea
        .write(FILE, &format!("{text}# The end.\n"))
        .await
        .unwrap();
    stage.until_reverted(&approved, MINUTES).await;
}

async fn switched_off(stage: &Stage) {
    automated(stage, json!({"enabled": false, "selfHeal": true})).await;
    stage.grant().await;
    let approved = stage
        .approve_expecting("/hold/cause", "automationOff")
        .await;
    let as_of = stage.approved_as_of().await;
    let commit = witnessed_commit(stage).await;
    let seen = refreshed(stage, NAME).await;
    assert_eq!(seen["status"]["sync"]["revision"], json!(commit));
    assert_eq!(seen["status"]["sync"]["status"], "OutOfSync");
    assert_eq!(stage.approved_as_of().await, as_of);

    automated(stage, json!({"enabled": true})).await;
    stage.until_reverted(&approved, MINUTES).await;
}

async fn without_automation(stage: &Stage) {
    automated(stage, Value::Null).await;
    stage.grant().await;
    let approved = stage.approve_expecting("/until", "manualSync").await;
    let as_of = stage.approved_as_of().await;
    let commit = witnessed_commit(stage).await;
    let seen = refreshed(stage, NAME).await;
    assert_eq!(seen["status"]["sync"]["revision"], json!(commit));
    assert_eq!(stage.approved_as_of().await, as_of);

    sync_by_hand(stage, &commit).await;
    stage.until_reverted(&approved, SECONDS).await;
}

async fn skip_reconcile(stage: &Stage, value: &str) {
    annotate(stage, NAME, SKIP_RECONCILE, Some(value)).await;
    // Argo CD still processes work that was already queued.
    until(SOON, "the Application to be left alone", async || {
        annotate(stage, NAME, REFRESH, Some("normal")).await;
        refreshed(stage, WITNESS).await;
        let left = application(stage, NAME).await["metadata"]["annotations"][REFRESH].clone();
        if left == "normal" {
            Ok(())
        } else {
            Err("it was compared once more".to_owned())
        }
    })
    .await
    .unwrap();
    stage.grant().await;
    let approved = stage
        .approve_expecting("/hold/cause", "skipReconcile")
        .await;
    let as_of = stage.approved_as_of().await;
    // The requested refresh stays pending while the witness syncs two more commits.
    witnessed_commit(stage).await;
    witnessed_commit(stage).await;
    let seen = application(stage, NAME).await;
    assert_eq!(seen["metadata"]["annotations"][REFRESH], "normal");
    assert_eq!(stage.approved_as_of().await, as_of);

    annotate(stage, NAME, SKIP_RECONCILE, None).await;
    stage.until_reverted(&approved, MINUTES).await;
}

async fn sync_window(stage: &Stage) {
    // A deny window that began two minutes ago and lasts an hour.
    let began = Timestamp::now() - jiff::SignedDuration::from_mins(2);
    let schedule = began
        .to_zoned(jiff::tz::TimeZone::UTC)
        .strftime("%-M %-H * * *")
        .to_string();
    let window =
        json!([{"kind": "deny", "schedule": schedule, "duration": "1h", "applications": [NAME]}]);
    windows(stage, window).await;
    stage.grant().await;
    let approved = stage.approve().await;
    approved.assert_caveat("syncWindows");
    let as_of = stage.approved_as_of().await;
    let commit = witnessed_commit(stage).await;
    let seen = refreshed(stage, NAME).await;
    assert_eq!(seen["status"]["sync"]["revision"], json!(commit));
    assert_eq!(seen["status"]["sync"]["status"], "OutOfSync");
    assert_eq!(stage.approved_as_of().await, as_of);

    windows(stage, Value::Null).await;
    stage.until_reverted(&approved, MINUTES).await;
}

async fn ignored_differences(stage: &Stage) {
    let ignored = json!([{"group": "ichor.maesh.dev", "kind": "TalosMachine",
        "jsonPointers": ["/spec/approved"]}]);
    let spec = json!({"spec": {"ignoreDifferences": ignored,
        "syncPolicy": {"syncOptions": ["RespectIgnoreDifferences=true"]}}});
    patch(stage, NAME, spec).await;
    stage.grant().await;
    let approved = stage.approve_expecting("/until", "noLongerIgnored").await;
    let as_of = stage.approved_as_of().await;
    let commit = witnessed_commit(stage).await;
    until_synced(stage, NAME, &commit).await;
    // Even a full sync does not overwrite the ignored fields.
    sync_by_hand(stage, &commit).await;
    assert_eq!(stage.approved_as_of().await, as_of);

    let spec = json!({"spec": {"ignoreDifferences": null, "syncPolicy": {"syncOptions": null}}});
    patch(stage, NAME, spec).await;
    stage.until_reverted(&approved, MINUTES).await;
}

/// Git contains a manifest that is rejected, so the sync of this commit fails.
async fn failed_sync(stage: &Stage) {
    patch(
        stage,
        NAME,
        json!({"spec": {"syncPolicy": {"retry": {"limit": 0}}}}),
    )
    .await;
    let gitea = stage.git().gitea();
    let text = gitea.text(FILE).await.unwrap();
    let refused = text.replacen("  role: worker", "  role: nobody", 1);
    assert_ne!(refused, text);
    gitea.write(FILE, &refused).await.unwrap();
    let commit = gitea.head().await.unwrap();
    until(MINUTES, "the sync to fail", async || {
        let status = refreshed(stage, NAME).await["status"].clone();
        let state = &status["operationState"];
        if state["phase"] == "Failed" && state["syncResult"]["revision"] == commit {
            Ok(())
        } else {
            Err(state.to_string())
        }
    })
    .await
    .unwrap();
    stage.grant().await;
    let approved = stage.approve_expecting("/when", "atNextCommit").await;
    approved.assert_caveat("lastSyncFailed");
    let as_of = stage.approved_as_of().await;
    let seen = refreshed(stage, NAME).await;
    assert_eq!(seen["status"]["sync"]["status"], "OutOfSync");
    assert_eq!(stage.approved_as_of().await, as_of);

    gitea.write(FILE, &text).await.unwrap();
    stage.until_reverted(&approved, MINUTES).await;
}

async fn merged_before_the_next_commit(stage: &Stage) {
    automated(stage, json!({"selfHeal": false})).await;
    stage.grant().await;
    stage.approve().await;
    let as_of = stage.approved_as_of().await;
    let merged = stage.merge().await;
    until_synced(stage, NAME, &merged).await;
    assert_eq!(stage.approved_as_of().await, as_of);
    // A later commit no longer reverts the change.
    let commit = stage.git().unrelated_commit().await.unwrap();
    until_synced(stage, NAME, &commit).await;
    assert_eq!(stage.approved_as_of().await, as_of);
    assert_eq!(stage.listed().await["git"], "merged");
}

async fn held_by_hand_and_merged(stage: &Stage) {
    // Follow the notice's advice, with selfHeal on.
    hold(stage).await;
    stage.grant().await;
    stage.approve().await;
    let as_of = stage.approved_as_of().await;
    let merged = stage.merge().await;
    resume(stage, &merged).await;
    refreshed(stage, NAME).await;
    assert_eq!(stage.approved_as_of().await, as_of);
}

#[test]
fn argocd_handles_overrides_as_forecast() {
    on_stage(async |stage| {
        let mut all = Scenarios::new(stage, "Argo CD");
        all.play("selfHeal", self_heal(stage)).await;
        all.play("selfHeal again and again", self_heal_backs_off(stage))
            .await;
        all.play(
            "no selfHeal, and an unrelated commit",
            without_self_heal_any_commit(stage),
        )
        .await;
        all.play(
            "no selfHeal, and a commit before that changed nothing",
            without_self_heal_a_commit_that_was_not_synced(stage),
        )
        .await;
        all.play(
            "no selfHeal, and commits by their paths",
            generate_paths(stage),
        )
        .await;
        all.play("enabled: false", switched_off(stage)).await;
        all.play("no automated sync", without_automation(stage))
            .await;
        all.play("skip-reconcile", skip_reconcile(stage, "true"))
            .await;
        // Argo CD accepts other spellings of true.
        all.play("skip-reconcile: 1", skip_reconcile(stage, "1"))
            .await;
        all.play("sync window", sync_window(stage)).await;
        all.play("ignored differences", ignored_differences(stage))
            .await;
        all.play("selfHeal after a sync that failed", failed_sync(stage))
            .await;
        all.play(
            "no selfHeal, and merged",
            merged_before_the_next_commit(stage),
        )
        .await;
        all.play(
            "selfHeal, held by hand, and merged",
            held_by_hand_and_merged(stage),
        )
        .await;
        all.end();
    });
}
