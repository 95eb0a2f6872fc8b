//! Tests failures and interruptions at each step of a change.

use kubectl_ichor::internal::{
    Batch, Call, ConnectionFlags, Io, Session, Timeout, kubeconfig, run_until,
};
use serde_json::{Value, json};

use super::setup::{CONFLICT, FILE, MACHINES, PAUSE, Setup, json_of};
use crate::support::{refusal, response, status};

fn patches_sent(setup: &Setup) -> usize {
    setup.sent("PATCH").len()
}

#[test]
fn denied_override_writes_nothing_and_suggests_a_grant() {
    let setup = Setup::new().declares().argocd();
    setup.deny("override");
    let ran = setup.exits(3, "approve m1 --override");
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
    let unknown = json!({"allowed": false, "evaluationError": "the authorizer is away"});
    for fault in [
        status(500, "InternalError", "etcd is away"),
        response(json!({"spec": {}, "status": unknown})),
    ] {
        let setup = Setup::new().declares().argocd();
        setup.always("/selfsubjectaccessreviews", fault);
        let ran = setup.exits(1, "approve m1 --override");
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
        setup.always("PATCH", status(code, reason, message));
        // A missing permission is found before the write.
        let is_denied = code == 403;
        if is_denied {
            setup.deny("patch");
        }
        let ran = setup.exits(exit, "approve m1 --override");
        assert!(ran.err.contains(said), "{}", ran.err);
        assert_eq!(patches_sent(&setup), usize::from(!is_denied));
        assert!(!setup.asked_git() && setup.patches().is_empty());
    }
}

#[test]
fn write_is_retried_after_a_status_only_conflict() {
    for command in ["approve m1", "approve m1 --override"] {
        let setup = Setup::new();
        setup.race("PATCH", 4, "tm/m1", json!({"status": {}}));
        let ran = setup.exits(0, command);
        assert_eq!(patches_sent(&setup), 5, "{}", ran.err);
        assert!(setup.approved("m1"));
    }
    // The pull request is opened once, after the write succeeds.
    let setup = Setup::new().declares().argocd();
    setup.race("PATCH", 1, "tm/m1", json!({"status": {}}));
    let ran = setup.ichor("approve m1 --override");
    assert_eq!((ran.code, setup.requests()), (0, 1), "{ran:?}");
    // Persistent conflicts end in an error.
    setup.race("PATCH", 100, "tm/m2", json!({"status": {}}));
    let ran = setup.ichor("approve m2 --override");
    assert_eq!((ran.code, setup.requests()), (1, 1), "{ran:?}");
    assert!(ran.err.contains(CONFLICT), "{}", ran.err);
}

#[test]
fn write_is_aborted_if_the_spec_or_uid_changed() {
    for change in [json!({"generation": 1}), json!({"uid": "another"})] {
        for command in ["approve m1", "approve m1 --override"] {
            let setup = Setup::new();
            setup.race("PATCH", 1, "tm/m1", json!({"metadata": change}));
            let ran = setup.ichor(command);
            assert_eq!((ran.code, patches_sent(&setup)), (1, 1), "{ran:?}");
            assert!(ran.err.contains(CONFLICT), "{}", ran.err);
            assert!(!setup.approved("m1"));
        }
    }
}

#[test]
fn grant_is_suggested_only_when_the_override_permission_is_missing() {
    let setup = Setup::new();
    let refuse = |code, rule, message| {
        setup.end_faults();
        setup.always("PATCH", refusal(code, rule, message));
    };
    refuse(403, "tracked", "m1 is managed by Argo CD");
    let ran = setup.exits(3, "approve m1");
    assert!(ran.err.contains("m1 is managed by Argo CD"), "{}", ran.err);
    assert!(
        ran.err
            .contains("--clusterrole=ichor-override-role --user=alice -n default")
    );
    refuse(503, "cannot-tell", "cannot tell who manages m1");
    let ran = setup.exits(1, "approve m1");
    assert!(
        ran.err.contains("kubectl logs deployment/ichor-agent"),
        "{}",
        ran.err
    );
    assert!(!ran.err.contains("rolebinding"), "{}", ran.err);
    // A denial by another rule does not suggest a grant either.
    refuse(403, "single-control-plane", "a second control plane");
    let ran = setup.exits(3, "approve m1");
    assert!(!ran.err.contains("rolebinding"), "{}", ran.err);
}

#[test]
fn failed_pull_request_after_an_override_saves_a_patch_and_succeeds() {
    let setup = Setup::new().declares().argocd();
    setup.git_writes_answer(403, "no write access");
    let ran = setup.exits(0, "approve m1 --override -o json");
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
    let ran = setup.exits(1, "approve m1");
    assert_eq!(setup.requests(), 0);
    let applies = "+  approved: true # m1: wait for the rack";
    assert!(ran.out.contains(applies), "{}", ran.out);
    assert!(patches_sent(&setup) == 0 && !setup.approved("m1"));
}

#[test]
fn unknown_user_identity_does_not_block_an_override() {
    let setup = Setup::new().declares().argocd();
    let message = "the server could not find the requested resource";
    setup.always("/selfsubjectreviews", status(404, "NotFound", message));
    let ran = setup.exits(0, "approve m1 --override -o json");
    let record: Value = serde_json::from_str(&ran.out).unwrap();
    assert_eq!(record["actor"], "unknown");
    assert!(setup.approved("m1"));
}

/// Runs `approve m1 m2 --override` and interrupts it when `interrupt` completes.
fn broken_off(setup: &Setup, interrupt: impl Future<Output = ()>) -> (u8, String) {
    let (env, mut out, mut err) = (setup.env(), Vec::new(), Vec::new());
    let flags = ConnectionFlags::default();
    let names = ["m1".into(), "m2".into()];
    let batch = Batch::new(Call::Approve(None), &names);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let code = runtime.block_on(async {
        let resolved = kubeconfig::resolve(&flags, &env, false).await.unwrap();
        let mut session = Session::connect(resolved, Timeout::default(), 0).unwrap();
        (session.env, session.overridden) = (env.clone(), true);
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
