//! Resets the cluster before each test: `m1` and `m2` match Git, no pull request is open, and only
//! the administrator has the verb `override`.

use std::sync::OnceLock;

use ichor_api::TalosMachine;
use ichor_bed::bed::Bed;
use ichor_bed::bed::objects::NAMESPACE;
use ichor_bed::gitops::GitOps;
use ichor_bed::wait::until;
use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding, PolicyRule, RoleBinding};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::{Api, Client};
use serde_json::json;

use super::BED;
use super::hands::MADE_HERE;
use crate::beds::USERS;
use ichor_test_env::SOON;

pub struct Stage {
    pub bed: &'static Bed,
    pub admin: Client,
}

/// Runs a test on a freshly reset stage.
pub fn on_stage(test: impl AsyncFnOnce(&Stage)) {
    BED.run(async |bed| {
        let admin = bed.client("admin").await.unwrap();
        let stage = Stage { bed, admin };
        stage.set().await;
        test(&stage).await;
    });
}

impl Stage {
    pub fn git(&self) -> &'static GitOps {
        self.bed.gitops().unwrap()
    }

    /// The Git token, which no command may print.
    pub fn git_token(&self) -> &str {
        self.git().token()
    }

    async fn set(&self) {
        self.bed.proxy().faults().clear();
        self.agents_rules().await;
        let made_here = ListParams::default().labels(MADE_HERE);
        let all: Api<RoleBinding> = Api::all(self.admin.clone());
        for binding in all.list(&made_here).await.unwrap() {
            let namespace = binding.metadata.namespace.unwrap();
            let api: Api<RoleBinding> = Api::namespaced(self.admin.clone(), &namespace);
            let name = binding.metadata.name.unwrap();
            api.delete(&name, &DeleteParams::default()).await.unwrap();
        }
        let wide: Api<ClusterRoleBinding> = Api::all(self.admin.clone());
        wide.delete_collection(&DeleteParams::default(), &made_here)
            .await
            .unwrap();
        for (user, _) in USERS.iter().chain(&[("editor", "")]) {
            self.until_holds(user, &[], NAMESPACE, false).await;
        }
        self.git().reset();
        self.git().sync().await.unwrap();
        // Use the exempt account, whose writes are not recorded as overrides.
        let exempt = self.git().controller().await.unwrap();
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
    async fn agents_rules(&self) {
        static RULES: OnceLock<Option<Vec<PolicyRule>>> = OnceLock::new();
        let api: Api<ClusterRole> = Api::all(self.admin.clone());
        let mut role = api.get("ichor-agent").await.unwrap();
        let shipped = RULES.get_or_init(|| role.rules.clone());
        if role.rules != *shipped {
            role.rules.clone_from(shipped);
            api.replace("ichor-agent", &PostParams::default(), &role)
                .await
                .unwrap();
        }
    }

    /// Retries a write as `client` until it fails with `code`, and returns the message. RBAC
    /// changes take a moment to propagate.
    pub async fn until_answered(&self, client: &Client, code: u16) -> String {
        let api: Api<TalosMachine> = Api::namespaced(client.clone(), NAMESPACE);
        let patch = Patch::Merge(json!({"metadata": {"labels": {"x": "tried"}}}));
        until(SOON, &format!("{code} for an answer"), async || {
            match api.patch("m1", &PatchParams::default(), &patch).await {
                Err(kube::Error::Api(status)) if status.code == code => Ok(status.message),
                other => Err(format!("{other:?}")),
            }
        })
        .await
        .unwrap()
    }
}
