//! Helpers that run kubectl and the plugin as different users, and read the audit trail.

use ichor_api::cluster::OverrideRecord;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_bed::bed::objects::{CLUSTER, NAMESPACE};
use ichor_bed::gitops::real::RealGitOps;
use ichor_bed::gitops::{GitOps, Manager};
use ichor_bed::wait::until;
use k8s_openapi::api::authorization::v1::SubjectAccessReview;
use k8s_openapi::api::events::v1::Event;
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use kube::{Api, Client};
use serde_json::{Value, json};

use crate::{Ran, SOON, TestEnv};

/// The label on every binding that a test creates.
pub const MADE_HERE: &str = "made-by=test";

impl TestEnv {
    /// The simulated GitOps controller, with its Git host.
    pub fn git(&self) -> &'static GitOps {
        self.bed.gitops().unwrap()
    }

    /// The GitOps controller as it appears in denials and notices.
    pub fn manager_name(&self) -> &'static str {
        match self
            .bed
            .real_gitops()
            .map_or_else(|_| self.git().manager(), RealGitOps::manager)
        {
            Manager::ArgoCd => "Argo CD (Application argocd/infra)",
            Manager::Flux => "Flux (Kustomization flux-system/infra)",
            Manager::None => panic!("the bed has no GitOps controller"),
        }
    }

    fn git_token(&self) -> &str {
        self.bed
            .real_gitops()
            .map_or_else(|_| self.git().token(), |real| real.gitea().token())
    }

    /// Runs kubectl in `context`.
    pub async fn kubectl_as(&self, context: &str, args: &[&str]) -> Ran {
        self.run_kubectl(&["--context", context], args, None).await
    }

    /// Runs kubectl in `context` with `input` on stdin.
    pub async fn kubectl_with(&self, context: &str, args: &[&str], input: &str) -> Ran {
        self.run_kubectl(&["--context", context], args, Some(input))
            .await
    }

    /// Runs kubectl with the token of one of the bed's users.
    pub async fn as_user(&self, name: &str, args: &[&str]) -> Ran {
        self.run_kubectl(
            &["--context", "editor", "--token", &self.token(name)],
            args,
            None,
        )
        .await
    }

    pub fn token(&self, name: &str) -> String {
        let users = self.bed.control_plane().users();
        users.iter().find(|u| u.name == name).unwrap().token.clone()
    }

    /// Runs the plugin in `context` and asserts that it does not print the Git token.
    pub async fn ichor(&self, context: &str, args: &[&str]) -> Ran {
        let mut all = vec!["ichor"];
        all.extend(args);
        all.extend(["--context", context, "-v", "9"]);
        let ran = self.run_kubectl(&[], &all, None).await;
        let token = self.git_token();
        assert!(!ran.stdout.contains(token) && !ran.stderr.contains(token));
        ran
    }

    async fn run_kubectl(&self, first: &[&str], args: &[&str], input: Option<&str>) -> Ran {
        use tokio::io::AsyncWriteExt as _;
        let mut command = self.bed.kubectl();
        let path = crate::path(self.bed);
        command.env("PATH", path).current_dir(self.bed.state());
        // For `kubectl edit`: the editor adds a label, and the copy of a denied edit is saved in
        // the bed's directory.
        command.env("TMPDIR", self.bed.state());
        command.env("KUBE_EDITOR", r"sed -i 's/^  labels:$/&\n    x: edit/'");
        let mut child = tokio::process::Command::from(command)
            .args(first)
            .args(args)
            .stdin(std::process::Stdio::piped())
            .stdout(std::process::Stdio::piped())
            .stderr(std::process::Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let mut stdin = child.stdin.take().unwrap();
        // A command that does not read stdin may already have exited.
        let _ = stdin.write_all(input.unwrap_or_default().as_bytes()).await;
        drop(stdin);
        let output = child.wait_with_output().await.unwrap();
        Ran {
            code: output.status.code().unwrap_or(-1),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }

    /// Binds a ClusterRole in a namespace or cluster-wide. `whom` is `--user=…` or `--group=…`.
    pub async fn bind(&self, role: &str, whom: &str, namespace: Option<&str>) {
        let name = format!("{role}-{:08x}", rand::random::<u32>());
        let role = format!("--clusterrole={role}");
        let (kind, place) = match namespace {
            Some(namespace) => ("rolebinding", vec!["-n", namespace]),
            None => ("clusterrolebinding", Vec::new()),
        };
        let mut args = vec!["create", kind, &name, &role, whom];
        args.extend(&place);
        let ran = self.kubectl_as("admin", &args).await;
        assert_eq!(ran.code, 0, "{ran:?}");
        let mut args = vec!["label", kind, &name, MADE_HERE];
        args.extend(&place);
        let ran = self.kubectl_as("admin", &args).await;
        assert_eq!(ran.code, 0, "{ran:?}");
    }

    /// Grants `override` to `editor` in the machines' namespace and waits until it takes effect.
    pub async fn grant(&self) {
        let role = "ichor-override-role";
        self.bind(role, "--user=editor", Some(NAMESPACE)).await;
        self.until_holds("editor", &[], NAMESPACE, true).await;
    }

    /// Waits until the authorizer's decision on the user's `override` permission equals `holds`.
    pub async fn until_holds(&self, user: &str, groups: &[&str], namespace: &str, holds: bool) {
        let api: Api<SubjectAccessReview> = Api::all(self.admin.clone());
        let question: SubjectAccessReview = serde_json::from_value(json!({"spec": {
            "user": user, "groups": groups,
            "resourceAttributes": {"verb": "override", "group": "ichor.maesh.dev",
                "resource": "talosmachines", "namespace": namespace, "name": "m1"},
        }}))
        .unwrap();
        until(SOON, "the binding to be known", async || {
            let answer = api.create(&PostParams::default(), &question).await;
            let status = answer.map_err(|e| e.to_string())?.status.unwrap();
            if status.allowed == holds {
                Ok(())
            } else {
                Err(format!("{user}: {status:?}"))
            }
        })
        .await
        .unwrap();
    }

    /// The user-editable fields of a TalosMachine.
    pub async fn written(&self, name: &str) -> Value {
        let machine = self.machines().get(name).await.unwrap();
        json!({
            "labels": machine.metadata.labels, "annotations": machine.metadata.annotations,
            "deleted": machine.metadata.deletion_timestamp.is_some(),
            "spec": serde_json::to_value(&machine.spec).unwrap(),
        })
    }

    /// The overrides recorded in the cluster's status.
    pub async fn overrides(&self) -> Vec<OverrideRecord> {
        let api: Api<TalosCluster> = Api::namespaced(self.admin.clone(), NAMESPACE);
        let status = api.get(CLUSTER).await.unwrap().status.unwrap_or_default();
        status.overrides
    }

    /// Waits for at least `count` overrides after the first `before` and returns them.
    pub async fn new_overrides(&self, before: usize, count: usize) -> Vec<OverrideRecord> {
        until(SOON, "the overrides to be recorded", async || {
            let new = self.overrides().await.split_off(before);
            if new.len() >= count {
                Ok(new)
            } else {
                Err(format!("{new:?}"))
            }
        })
        .await
        .unwrap()
    }

    /// The notes of the Override Events of an object.
    pub async fn events(&self, name: &str) -> Vec<String> {
        let api: Api<Event> = Api::namespaced(self.admin.clone(), NAMESPACE);
        let all = api.list(&ListParams::default()).await.unwrap();
        let of = |event: &Event| {
            event.reason.as_deref() == Some("Override")
                && event.type_.as_deref() == Some("Warning")
                && event.regarding.as_ref().and_then(|r| r.name.as_deref()) == Some(name)
        };
        all.into_iter()
            .filter(of)
            .filter_map(|event| event.note)
            .collect()
    }

    /// Asserts that admission rejected `user` for lacking `override` on a managed machine.
    pub fn assert_needs_override(&self, ran: &Ran, user: &str, machine: &str) {
        assert_eq!(ran.code, 1, "{ran:?}");
        let permission = format!("override on talosmachines {machine}");
        for part in ["[rule: tracked]", self.manager_name(), &permission, user] {
            assert!(ran.stderr.contains(part), "{part}: {ran:?}");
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

/// Parses a command's stdout as JSON.
pub fn json_of(ran: &Ran) -> Value {
    serde_json::from_str(&ran.stdout).unwrap_or_else(|e| panic!("{e}: {ran:?}"))
}
