//! Resets the cluster before each test: `m1` and `m2` match Git, no pull request is open, and only
//! the administrator has the verb `override`.

use std::sync::OnceLock;

use ichor_api::TalosMachine;
use ichor_bed::bed::objects::NAMESPACE;
use ichor_bed::shared::SharedBed;
use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding, PolicyRule, RoleBinding};
use kube::Api;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use serde_json::json;

use crate::beds::USERS;
use ichor_test_env::TestEnv;
use ichor_test_env::overrides::MADE_HERE;

/// Runs a test on a freshly reset bed.
pub fn with_reset(shared: &SharedBed, test: impl AsyncFnOnce(&TestEnv)) {
    shared.run(async |bed| {
        let env = TestEnv::attach(bed).await;
        reset(&env).await;
        test(&env).await;
    });
}

async fn reset(env: &TestEnv) {
    env.bed.proxy().faults().clear();
    restore_agent_rules(env).await;
    let made_here = ListParams::default().labels(MADE_HERE);
    let all: Api<RoleBinding> = Api::all(env.admin.clone());
    for binding in all.list(&made_here).await.unwrap() {
        let namespace = binding.metadata.namespace.unwrap();
        let api: Api<RoleBinding> = Api::namespaced(env.admin.clone(), &namespace);
        let name = binding.metadata.name.unwrap();
        api.delete(&name, &DeleteParams::default()).await.unwrap();
    }
    let wide: Api<ClusterRoleBinding> = Api::all(env.admin.clone());
    wide.delete_collection(&DeleteParams::default(), &made_here)
        .await
        .unwrap();
    for (user, _) in USERS.iter().chain(&[("editor", "")]) {
        env.until_holds(user, &[], NAMESPACE, false).await;
    }
    env.git().reset();
    env.git().sync().await.unwrap();
    // Use the exempt account, whose writes are not recorded as overrides.
    let exempt = env.git().controller().await.unwrap();
    let machines: Api<TalosMachine> = Api::namespaced(exempt, NAMESPACE);
    for name in ["m1", "m2"] {
        let last = "kubectl.kubernetes.io/last-applied-configuration";
        let bare = json!({"metadata": {"labels": {"x": null, "own": null},
                "annotations": {"x": null, last: null}}, "spec": {"rejected": null}});
        machines
            .patch(name, &PatchParams::default(), &Patch::Merge(&bare))
            .await
            .unwrap();
    }
}

/// Restores the original rules of the agent's ClusterRole.
async fn restore_agent_rules(env: &TestEnv) {
    static RULES: OnceLock<Option<Vec<PolicyRule>>> = OnceLock::new();
    let api: Api<ClusterRole> = Api::all(env.admin.clone());
    let mut role = api.get("ichor-agent").await.unwrap();
    let shipped = RULES.get_or_init(|| role.rules.clone());
    if role.rules != *shipped {
        role.rules.clone_from(shipped);
        api.replace("ichor-agent", &PostParams::default(), &role)
            .await
            .unwrap();
    }
}
