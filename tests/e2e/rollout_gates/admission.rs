//! The schema, the admission policy and the webhook for rollouts, with a real API server and RBAC.

use ichor_api::names;
use ichor_test_env::{Ran, WORK, with_env};
use serde_json::{Value, json};

use super::{apply, kubectl, merge, reboot_of_workers, succeeds, try_apply, until};
use crate::beds;

#[track_caller]
fn assert_verdict(ran: &Ran, refusal: Option<&str>) {
    assert_eq!(ran.code == 0, refusal.is_none(), "{refusal:?}: {ran:?}");
    assert!(
        ran.stderr.contains(refusal.unwrap_or_default()),
        "{refusal:?}: {ran:?}"
    );
}

fn check(kind: &str, namespace: Option<&str>, expression: &str) -> Value {
    json!({"healthChecks": [{"apiVersion": "v1", "kind": kind, "namespace": namespace, "expression": expression}]})
}

#[test]
fn rollout_settings_are_validated_and_authorized() {
    with_env(&beds::SHARED_ETCD, async |env| {
        succeeds(
            env,
            "create clusterrole planner --verb=get,list,patch --resource=talosclusters,pods,nodes",
            &[],
        )
        .await;
        for namespace in ["default", WORK] {
            succeeds(
                env,
                "create rolebinding planner --clusterrole=planner --user=planner -n",
                &[namespace],
            )
            .await;
        }
        let is_bound = async || {
            let ran = kubectl(env, "auth can-i list pods --as=planner -n", &[WORK]).await;
            (ran.code == 0).then_some(()).ok_or(ran.stdout)
        };
        env.wait("the binding to take effect", is_bound).await;
        let window = |zone| json!({"windows": [{"schedule": "0 2 * * SUN", "duration": "4h", "timeZone": zone}]});
        for (rollout, refusal) in [
            (window("Europe/Berlin"), None),
            (window("Berlin"), Some("windows[0].timeZone")),
            (json!({"delay": "1h30m"}), None),
            (json!({"delay": "soon"}), Some("spec.rollout.delay")),
            (check("Pod", Some(WORK), "true"), None),
            (
                check("Pod", Some(WORK), "1 +"),
                Some("healthChecks[0].expression"),
            ),
            (
                check("Secret", Some(WORK), "true"),
                Some("[rule: health-check]"),
            ),
            (check("Pod", None, "true"), Some("[rule: needs-list]")),
            (
                check("Node", Some(WORK), "true"),
                Some("[rule: needs-list]"),
            ),
            (
                json!({"allowDowntime": true}),
                Some("[rule: needs-override]"),
            ),
        ] {
            let patch = json!({"spec": {"rollout": rollout}}).to_string();
            let line = "patch tcl demo --as=planner --dry-run=server --type=merge -p";
            assert_verdict(&kubectl(env, line, &[&patch]).await, refusal);
        }
        let unknown = json!({"spec": {"rollout": check("Pood", None, "true")}}).to_string();
        let ran = kubectl(
            env,
            "patch tcl demo --dry-run=server --type=merge -p",
            &[&unknown],
        )
        .await;
        assert!(ran.code == 0 && ran.stderr.contains("Pood"), "{ran:?}");
    });
}

#[test]
fn only_the_agent_marks_an_operation_and_skipping_a_broken_machine_is_an_override() {
    with_env(&beds::SHARED_ETCD, async |env| {
        let mut operation = reboot_of_workers("steered");
        operation["metadata"]["annotations"] = json!({names::AUTOMATIC: ""});
        assert_verdict(
            &try_apply(env, operation.clone()).await,
            Some("[rule: automatic]"),
        );

        // The agent leaves a finished operation alone, so the test can write its status.
        operation["metadata"]["annotations"] = json!({names::SKIP: "worker-1,worker-2"});
        apply(env, operation).await;
        until(env, "steered", "Complete", "").await;
        let machines = json!([
            {"name": "done", "phase": "Complete", "bootID": "1"},
            {"name": "broken", "phase": "Paused", "bootID": "2"},
            {"name": "unconfirmed", "phase": "Paused", "reason": "ComingBack"},
            {"name": "retried", "phase": "Pending", "retried": true},
            {"name": "next", "phase": "Pending"},
        ]);
        merge(
            env,
            "top/steered --subresource=status",
            json!({"status": {"machines": machines}}),
        )
        .await;
        for (user, annotation, refusal) in [
            ("admin", "automatic=true", Some("[rule: automatic]")),
            ("editor", "skip=done,next", None),
            (
                "editor",
                "skip=next, broken",
                Some("[rule: needs-override]"),
            ),
            ("editor", "skip=unconfirmed", Some("[rule: needs-override]")),
            ("editor", "skip=retried", Some("[rule: needs-override]")),
            ("admin", "skip=broken", None),
            ("editor", "skip=broken,next", None),
        ] {
            let annotation = format!("{}/{annotation}", names::GROUP);
            let ran = kubectl(
                env,
                "annotate top steered --overwrite --context",
                &[user, &annotation],
            )
            .await;
            assert_verdict(&ran, refusal);
        }
        let recorded = async || {
            let overrides = env.cluster().await.status.unwrap().overrides;
            overrides
                .into_iter()
                .find(|entry| entry.name == "steered")
                .ok_or_else(String::new)
        };
        assert_eq!(
            env.wait("the override to be recorded", recorded).await.user,
            "admin"
        );
        succeeds(env, "delete top steered", &[]).await;
    });
}
