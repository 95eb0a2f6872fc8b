//! Helpers for overrides against real Gitea, Argo CD and Flux.

use std::time::Duration;

use ichor_api::TalosMachine;
use ichor_bed::bed::objects::NAMESPACE;
use ichor_bed::gitops::PENDING;
use ichor_bed::gitops::real::{ROLE, RealGitOps, gitea::PullRequest};
use ichor_bed::wait::until;
use jiff::Timestamp;
use k8s_openapi::api::rbac::v1::RoleBinding;
use kube::Api;
use kube::api::{ApiResource, DeleteParams, DynamicObject, ListParams, Patch, PatchParams};
use kube::core::GroupVersionKind;
use serde_json::{Value, json};

use crate::overrides::{MADE_HERE, json_of};
use crate::{SOON, TestEnv};

/// The result of `approve --override`.
pub struct Approved {
    /// The time of the approval, to the second.
    pub at: Timestamp,
    /// The forecast as printed.
    pub notice: String,
    /// The same forecast as fields.
    pub revert: Value,
    /// The URL of the pull request.
    pub pull_request: String,
}

impl Approved {
    pub fn assert_caveat(&self, reason: &str) {
        let mut caveats = self.revert["caveats"].as_array().into_iter().flatten();
        assert!(
            caveats.any(|caveat| caveat["reason"] == reason),
            "{reason}: {}",
            self.revert
        );
    }

    /// A time in the forecast, if the field is set.
    pub fn forecast_time(&self, field: &str) -> Option<Timestamp> {
        self.revert[field]
            .as_str()
            .map(|time| time.parse().unwrap())
    }
}

impl TestEnv {
    pub fn real_git(&self) -> &'static RealGitOps {
        self.bed.real_gitops().unwrap()
    }

    /// Restores Git, and takes the verb `override` from everybody but the administrator.
    pub async fn reset_real_git(&self) {
        self.real_git().check().unwrap();
        let all: Api<RoleBinding> = Api::namespaced(self.admin.clone(), NAMESPACE);
        all.delete_collection(
            &DeleteParams::default(),
            &ListParams::default().labels(MADE_HERE),
        )
        .await
        .unwrap();
        self.until_holds("editor", &[], NAMESPACE, false).await;
        self.real_git().reset().await.unwrap();
    }

    /// The machine that is pending approval.
    pub async fn pending_machine(&self) -> TalosMachine {
        self.machines().get(PENDING).await.unwrap()
    }

    /// The generation of the approved machine. An unchanged generation shows that the approval was
    /// never reverted in between.
    pub async fn approved_as_of(&self) -> i64 {
        let machine = self.pending_machine().await;
        assert!(machine.spec.approved, "it was taken back");
        machine.metadata.generation.unwrap()
    }

    /// An API for one of the GitOps controller's kinds, in its namespace.
    pub fn api(&self, group: &str, version: &str, kind: &str) -> Api<DynamicObject> {
        let namespace = self.real_git().manager().namespace();
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind));
        Api::namespaced_with(self.admin.clone(), namespace, &resource)
    }

    /// Approves the machine with an override.
    pub async fn approve_pending(&self) -> Approved {
        self.approve_with_exit_code(0).await
    }

    /// As [`Self::approve_pending`]. The exit code is 1 if the source does not build.
    pub async fn approve_with_exit_code(&self, code: i32) -> Approved {
        // Retry on a conflict with a write by the agent or the GitOps controller.
        let ran = until(SOON, "the machine to be left alone", async || {
            let args = ["approve", PENDING, "--override", "-o", "json"];
            let ran = self.ichor("editor", &args).await;
            if ran.code != 0 && ran.stderr.contains("the object has been modified") {
                return Err(ran.stderr);
            }
            Ok(ran)
        })
        .await
        .unwrap();
        assert_eq!(ran.code, code, "{ran:?}");
        let record = json_of(&ran);
        assert_eq!(record["action"], "approve-override", "{ran:?}");
        assert_eq!(record["actor"], "editor", "{ran:?}");
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let notice = text(&record["notice"]);
        println!("      forecast: {notice}");
        assert!(notice.contains(self.manager_name()), "{notice}");
        Approved {
            at: text(&record["time"]).parse().unwrap(),
            notice,
            revert: record["revert"].clone(),
            pull_request: text(&record["pullRequest"]["url"]),
        }
    }

    /// As [`Self::approve_pending`], asserting one field of the forecast.
    pub async fn approve_expecting(&self, pointer: &str, value: &str) -> Approved {
        let approved = self.approve_pending().await;
        assert_eq!(
            approved.revert.pointer(pointer),
            Some(&json!(value)),
            "{}",
            approved.revert
        );
        approved
    }

    /// Waits until the approval is reverted and returns the elapsed time.
    pub async fn until_reverted(&self, approved: &Approved, limit: Duration) -> Duration {
        until(limit, "the write to be taken back", async || {
            self.real_git().check().map_err(|e| e.to_string())?;
            if self.pending_machine().await.spec.approved {
                Err("it is as it was written".to_owned())
            } else {
                Ok(())
            }
        })
        .await
        .unwrap();
        let took = Duration::try_from(Timestamp::now() - approved.at).unwrap_or_default();
        println!("      taken back after {:.1} s", took.as_secs_f64());
        took
    }

    /// The open pull request that proposes the approval.
    pub async fn proposal(&self) -> PullRequest {
        let pulls = self.real_git().gitea().pulls().await.unwrap();
        let ours: Vec<_> = pulls
            .into_iter()
            .filter(|p| p.state == "open" && p.head.branch == format!("ichor/approve-{PENDING}"))
            .collect();
        assert_eq!(ours.len(), 1, "{ours:?}");
        ours.into_iter().next().unwrap()
    }

    /// Merges the pull request and returns the new head of the deployed branch.
    pub async fn merge(&self) -> String {
        let pull = self.proposal().await;
        let gitea = self.real_git().gitea();
        gitea.merge(pull.number).await.unwrap();
        gitea.head().await.unwrap()
    }

    /// The latest entry of `override list`.
    pub async fn listed(&self) -> Value {
        let ran = self
            .ichor("editor", &["override", "list", "-o", "json"])
            .await;
        assert_eq!(ran.code, 0, "{ran:?}");
        json_of(&ran)[0].clone()
    }

    /// A service account with the controller's permissions but a different name.
    async fn impostor(&self) -> String {
        let manager = self.real_git().manager();
        let namespace = manager.namespace();
        let name = format!("{}2", manager.account());
        let account = format!("--serviceaccount={namespace}:{name}");
        let role = format!("--clusterrole={ROLE}");
        for args in [
            &["-n", namespace, "create", "serviceaccount", &name][..],
            &["create", "clusterrolebinding", &name, &role, &account],
        ] {
            let ran = self.kubectl_as("admin", args).await;
            assert!(
                ran.code == 0 || ran.stderr.contains("already exists"),
                "{ran:?}"
            );
        }
        name
    }

    /// Asserts that admission denies both a user without `override` and an account that has the
    /// controller's permissions but a different name.
    pub async fn others_are_refused(&self) {
        let ran = self
            .kubectl_as("editor", &["label", "tm", PENDING, "--overwrite", "x=y"])
            .await;
        assert_eq!(ran.code, 1, "{ran:?}");
        for part in [self.manager_name(), "override"] {
            assert!(ran.stderr.contains(part), "{part}: {ran:?}");
        }
        let account = self.impostor().await;
        let client = self
            .real_git()
            .client_of_account(&self.admin, &account)
            .await
            .unwrap();
        let machines: Api<TalosMachine> = Api::namespaced(client, NAMESPACE);
        let patch = Patch::Merge(json!({"metadata": {"labels": {"x": "y"}}}));
        let answer = until(
            SOON,
            "the account's rights to be known",
            async || match machines
                .patch(PENDING, &PatchParams::default(), &patch)
                .await
            {
                Err(kube::Error::Api(status)) if status.message.contains("admission webhook") => {
                    Ok(status)
                }
                other => Err(format!("{other:?}")),
            },
        )
        .await
        .unwrap();
        assert_eq!(answer.code, 403, "{answer:?}");
        assert!(answer.message.contains(self.manager_name()), "{answer:?}");
    }
}
