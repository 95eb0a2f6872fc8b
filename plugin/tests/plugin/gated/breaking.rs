//! Tests failures and interruptions at each step of a change.

use kubectl_ichor::internal::write::Action;
use kubectl_ichor::internal::{
    Batch, ConnectionFlags, Io, Session, Timeout, kubeconfig, run_until,
};
use serde_json::{Value, json};

use super::setup::{CONFLICT, FILE, MACHINES, PAUSE, Setup, json_of};
use crate::support::status;

fn patches_sent(setup: &Setup) -> usize {
    setup
        .api
        .asked()
        .iter()
        .filter(|a| a.method == "PATCH")
        .count()
}

#[test]
fn denied_override_writes_nothing_and_suggests_a_grant() {
    let setup = Setup::new().declares().argocd();
    setup.with(|world| world.may = false);
    let ran = setup.ichor("approve m1 --override");
    assert_eq!(ran.code, 3, "{ran:?}");
    assert!(patches_sent(&setup) == 0 && !setup.asked_git());
    for said in [
        "talosmachines",
        "m1",
        "kubectl create rolebinding ichor-override-role-alice --clusterrole=ichor-override-role --user=alice -n default",
    ] {
        assert!(ran.err.contains(said), "{}", ran.err);
    }
}

#[test]
fn failed_access_review_does_not_allow_an_override() {
    for answer in [
        (500, status(500, "InternalError", "etcd is away")),
        (
            201,
            json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectAccessReview", "metadata": {}, "spec": {}, "status": {"allowed": false, "evaluationError": "the authorizer is away"}}),
        ),
    ] {
        let setup = Setup::new().declares().argocd();
        setup.stand(move |asked| {
            asked
                .uri
                .contains("/selfsubjectaccessreviews")
                .then(|| answer.clone())
        });
        let ran = setup.ichor("approve m1 --override");
        assert_eq!(ran.code, 1, "{ran:?}");
        assert!(ran.err.contains("away"), "{}", ran.err);
        assert!(patches_sent(&setup) == 0 && !setup.asked_git());
    }
}

#[test]
fn failed_write_is_not_retried_or_proposed() {
    for (code, reason, message, exit, said) in [
        (500, "InternalError", "etcd is away", 1, "etcd is away"),
        (
            422,
            "Invalid",
            "spec: Invalid value",
            3,
            "spec: Invalid value",
        ),
        (
            504,
            "Timeout",
            "request did not complete",
            1,
            "kubectl get tm m1 -o yaml",
        ),
        (
            403,
            "Forbidden",
            "talosmachines.ichor.maesh.dev \"m1\" is forbidden: User \"alice\" cannot patch resource",
            3,
            "--clusterrole=ichor-editor --user=alice -n default",
        ),
    ] {
        let setup = Setup::new().declares().argocd();
        setup.patches_answer(code, reason, message);
        // A missing permission is found before the write.
        let is_denied = code == 403;
        setup.with(|world| world.lacks = if is_denied { "patch" } else { "" });
        let ran = setup.ichor("approve m1 --override");
        assert_eq!(ran.code, exit, "{ran:?}");
        assert!(ran.err.contains(said), "{}", ran.err);
        assert_eq!(patches_sent(&setup), usize::from(!is_denied));
        assert!(!setup.asked_git() && setup.patches().is_empty());
    }
}

fn status_changes(object: &mut Value) {
    let version = object["metadata"]["resourceVersion"].as_str().unwrap();
    object["metadata"]["resourceVersion"] = json!(format!("{version}1"));
}

fn spec_changes(object: &mut Value) {
    status_changes(object);
    let generation = object["metadata"]["generation"].as_i64().unwrap_or(0);
    object["metadata"]["generation"] = json!(generation + 1);
}

fn is_replaced(object: &mut Value) {
    status_changes(object);
    object["metadata"]["uid"] = json!("another");
}

#[test]
fn write_is_retried_after_a_status_only_conflict() {
    for command in ["approve m1", "approve m1 --override"] {
        let setup = Setup::new();
        setup.with(|world| world.meanwhile = vec![status_changes; 4]);
        let ran = setup.ichor(command);
        assert_eq!(ran.code, 0, "{ran:?}");
        assert_eq!(patches_sent(&setup), 5, "{}", ran.err);
        setup.with(|world| assert_eq!(world.machines["m1"]["spec"]["approved"], json!(true)));
    }
    // The pull request is opened once, after the write succeeds.
    let setup = Setup::new().declares().argocd();
    setup.with(|world| world.meanwhile = vec![status_changes]);
    let ran = setup.ichor("approve m1 --override");
    assert_eq!((ran.code, setup.requests()), (0, 1), "{ran:?}");
    // Persistent conflicts end in an error.
    setup.with(|world| world.meanwhile = vec![status_changes; 100]);
    let ran = setup.ichor("approve m2 --override");
    assert_eq!((ran.code, setup.requests()), (1, 1), "{ran:?}");
    assert!(ran.err.contains(CONFLICT), "{}", ran.err);
}

#[test]
fn write_is_aborted_if_the_spec_or_uid_changed() {
    for change in [spec_changes, is_replaced] {
        for command in ["approve m1", "approve m1 --override"] {
            let setup = Setup::new();
            setup.with(|world| world.meanwhile = vec![change]);
            let ran = setup.ichor(command);
            assert_eq!((ran.code, patches_sent(&setup)), (1, 1), "{ran:?}");
            assert!(ran.err.contains(CONFLICT), "{}", ran.err);
            setup.with(|world| assert_ne!(world.machines["m1"]["spec"]["approved"], json!(true)));
        }
    }
}

#[test]
fn grant_is_suggested_only_when_the_override_permission_is_missing() {
    let setup = Setup::new();
    setup.patches_refused(403, "tracked", "m1 is managed by Argo CD");
    let ran = setup.ichor("approve m1");
    assert_eq!(ran.code, 3, "{ran:?}");
    assert!(ran.err.contains("m1 is managed by Argo CD"), "{}", ran.err);
    assert!(
        ran.err
            .contains("--clusterrole=ichor-override-role --user=alice -n default")
    );
    setup.patches_refused(503, "cannot-tell", "cannot tell who manages m1");
    let ran = setup.ichor("approve m1");
    assert_eq!(ran.code, 1, "{ran:?}");
    assert!(
        ran.err.contains("kubectl logs deployment/ichor-agent"),
        "{}",
        ran.err
    );
    assert!(!ran.err.contains("rolebinding"), "{}", ran.err);
    // A denial by another rule does not suggest a grant either.
    setup.patches_refused(403, "single-control-plane", "a second control plane");
    let ran = setup.ichor("approve m1");
    assert_eq!(ran.code, 3, "{ran:?}");
    assert!(!ran.err.contains("rolebinding"), "{}", ran.err);
}

#[test]
fn failed_pull_request_after_an_override_saves_a_patch_and_succeeds() {
    let setup = Setup::new().declares().argocd();
    setup.git_writes_answer(403, "no write access");
    let ran = setup.ichor("approve m1 --override -o json");
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(setup.approved("m1"));
    assert_eq!(setup.requests(), 0);
    let record: Value = serde_json::from_str(&ran.out).unwrap();
    assert_eq!(record["action"], "approve-override");
    assert_eq!(record["pullRequest"], Value::Null);
    let notice = record["notice"].as_str().unwrap();
    let left = setup.patches();
    assert_eq!(left.len(), 1);
    assert_eq!(record["git"], "failed");
    assert_eq!(record["savedChange"], json!(left[0]));
    for said in [left[0].to_str().unwrap(), PAUSE] {
        assert!(notice.contains(said), "{notice}");
    }
    // A rerun after the Git host recovers does not repeat the write.
    setup.git_takes_writes();
    assert_eq!(setup.ichor("approve m1 --override").code, 0);
    assert_eq!(patches_sent(&setup), 1);
    assert_eq!(setup.requests(), 1);
}

#[test]
fn failed_pull_request_without_an_override_prints_the_patch_and_fails() {
    let setup = Setup::new().declares().argocd();
    setup.git_writes_answer(403, "no write access");
    let ran = setup.ichor("approve m1");
    assert_eq!(ran.code, 1, "{ran:?}");
    assert_eq!(setup.requests(), 0);
    let applies = "+  approved: true # m1: wait for the rack";
    assert!(ran.out.contains(applies), "{}", ran.out);
    assert!(patches_sent(&setup) == 0 && !setup.approved("m1"));
}

#[test]
fn unknown_user_identity_does_not_block_an_override() {
    let setup = Setup::new().declares().argocd();
    setup.stand(|asked| {
        asked.uri.contains("/selfsubjectreviews").then(|| {
            (
                404,
                status(
                    404,
                    "NotFound",
                    "the server could not find the requested resource",
                ),
            )
        })
    });
    let ran = setup.ichor("approve m1 --override -o json");
    assert_eq!(ran.code, 0, "{ran:?}");
    let record: Value = serde_json::from_str(&ran.out).unwrap();
    assert_eq!(record["actor"], "unknown");
    assert!(setup.approved("m1"));
}

/// Runs `approve m1 m2 --override` and interrupts it when `interrupt` completes.
fn broken_off(setup: &Setup, interrupt: impl Future<Output = ()>) -> (u8, String) {
    let (env, mut out, mut err) = (setup.env(), Vec::new(), Vec::new());
    let flags = ConnectionFlags::default();
    let names = ["m1".into(), "m2".into()];
    let batch = Batch {
        overridden: true,
        ..Batch::new(Action::Approve, &names, false)
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let code = runtime.block_on(async {
        let resolved = kubeconfig::resolve(&flags, &env, false).await.unwrap();
        let mut session = Session::connect(resolved, Timeout::default(), 0).unwrap();
        session.env = env.clone();
        let mut io = Io::new(&mut out, &mut err, std::io::empty());
        let mut interrupt = std::pin::pin!(interrupt);
        run_until(&session, batch, &mut io, interrupt.as_mut())
            .await
            .unwrap()
    });
    (code, String::from_utf8(err).unwrap())
}

#[test]
fn ctrl_c_before_the_pull_request_reports_partial_progress() {
    let setup = Setup::new().declares().argocd();
    let (tell, told) = tokio::sync::oneshot::channel();
    let mut tell = Some(tell);
    setup.git.with(|state| {
        state.faults.push(Box::new(move |_| {
            if let Some(tell) = tell.take() {
                let _ = tell.send(());
            }
            None
        }));
    });
    let (code, err) = broken_off(&setup, async {
        let _ = told.await;
    });
    assert_eq!(code, 130, "{err}");
    assert!(setup.approved("m1") && !setup.approved("m2"));
    for said in [
        "TalosMachine m1",
        PAUSE,
        "ichor-approve-default-m1.txt",
        ": m2",
    ] {
        assert!(err.contains(said), "{err}");
    }
}

#[test]
fn ctrl_c_during_the_write_reports_an_unknown_result() {
    let setup = Setup::new().declares().argocd();
    let (code, err) = broken_off(&setup, async {});
    assert_eq!(code, 130, "{err}");
    assert!(err.contains("kubectl get tm m1 -o yaml"), "{err}");
    assert!(setup.patches().is_empty());
    assert!(!setup.asked_git());
}

#[test]
fn an_override_after_a_merge_that_did_not_sync_forecasts_no_revert() {
    let setup = Setup::new().declares().flux();
    setup.commit(FILE, &MACHINES.replace("approved: false", "approved: true"));
    let ran = setup.ichor("approve m1 --override -o json");
    assert!(ran.code == 0 && setup.approved("m1"), "{ran:?}");
    assert_eq!(json_of(&ran)["git"], "upToDate");
    assert_eq!(json_of(&ran)["revert"], Value::Null);
    assert!(!ran.out.contains("suspend"), "{ran:?}");
}
