//! The fixture: a mock cluster with Argo CD or Flux objects, and the repository they refer to.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use ichor_api::names::OVERRIDE_RECEIPT;
use ichor_fake_kubernetes::objects::{self, object, patched};
use ichor_fake_kubernetes::resources::{self, APP_PROJECT, CONFIG_MAP, Resource};
use ichor_fake_kubernetes::text;
use ichor_git_hosts::{Kind, Reply, Server as GitServer};
use kubectl_ichor::internal::Env;
use serde_json::{Value, json};

use crate::support::cluster::DEMO;
use crate::support::server::PREFIX;
use crate::support::{self, Cluster, Ran, kubeconfig, status};

pub const TOKEN: &str = "tok_en-5up3rs3cr3t-0123456789";
pub const FILE: &str = "clusters/demo/machines.yaml";

/// Manifests of two machines, with YAML comments.
pub const MACHINES: &str = "\
# The machines of demo.
apiVersion: ichor.maesh.dev/v1alpha1
kind: TalosMachine
metadata:
  name: m1
  namespace: default
spec:
  clusterRef: {name: demo}
  role: worker
  approved: false # m1: wait for the rack
  address: 192.0.2.1
---
apiVersion: ichor.maesh.dev/v1alpha1
kind: TalosMachine
metadata:
  name: m2
  namespace: default
spec:
  clusterRef: {name: demo}
  role: worker
  approved: false # m2
  address: 192.0.2.2
";

pub const PATCHES_FILE: &str = "clusters/demo/patches.yaml";

/// Two patches, in one file.
pub const PATCHES: &str = "\
# The patches of demo.
apiVersion: ichor.maesh.dev/v1alpha1
kind: TalosConfigPatch
metadata:
  name: p1
  namespace: default
spec:
  clusterRef: {name: demo}
  target: {role: worker}
  patch: | # sysctls
    machine:
      sysctls:
        # more of them
        fs.file-max: \"1000\"

  priority: 5 # after the rest
---
# Not to be mistaken for the first.
apiVersion: ichor.maesh.dev/v1alpha1
kind: TalosConfigPatch
metadata: {name: p2, namespace: default}
spec:
  clusterRef: {name: demo}
  target: {role: worker}
  patch: |
    machine:
      sysctls:
        # more of them
        fs.file-max: \"1000\"
";

/// The `spec.patch` of both patches.
pub const TEXT: &str = "machine:\n  sysctls:\n    # more of them\n    fs.file-max: \"1000\"\n";

pub struct Setup {
    cluster: Cluster,
    pub git: GitServer,
    pub folder: tempfile::TempDir,
    /// Each write to the Git host, with the number of API requests before it.
    git_writes: Arc<Mutex<Vec<(usize, String)>>>,
    pub url: String,
    _runtime: tokio::runtime::Runtime,
}

impl std::ops::Deref for Setup {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

pub const APPLICATION: &str = "argocd/applications/infra";
pub const KUSTOMIZATION: &str = "flux-system/kustomizations/infra";
pub const GIT_REPOSITORY: &str = "flux-system/gitrepositories/infra";
/// The step of an access review.
pub const REVIEW: &str = "api POST /apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
/// The start of the command that pauses the Application.
pub const PAUSE: &str = "kubectl -n argocd patch applications.argoproj.io infra";
/// The API server's message for a failed precondition.
pub const CONFLICT: &str = "the object has been modified";

pub fn json_of(ran: &Ran) -> Value {
    serde_json::from_str(&ran.out).unwrap_or_else(|error| panic!("{error}: {ran:?}"))
}

/// Asserts the forecast for [`Setup::argocd`] or [`Setup::flux`].
pub fn assert_reverts(record: &Value) {
    let notice = record["notice"].as_str().unwrap();
    let when = if notice.contains(PAUSE) {
        "revertedNow"
    } else {
        "atNextInterval"
    };
    assert_eq!(record["revert"]["when"], when, "{record}");
}

pub const ALLOW: &str = "ichor.maesh.dev/allow-delete";

pub fn machine(name: &str) -> Value {
    let spec = json!({"approved": false, "rejected": false});
    patched(objects::machine(name, "worker", 1), json!({"spec": spec}))
}

pub fn patch(name: &str) -> Value {
    let spec = json!({"priority": if name == "p1" { 5 } else { 0 }, "patch": TEXT});
    let fields = json!({"metadata": {"generation": 3}, "spec": spec});
    patched(objects::config_patch(name), fields)
}

/// An object with `fields` in another namespace.
pub fn placed(resource: Resource, namespace: &str, name: &str, fields: Value) -> Value {
    patched(
        object(resource, name, fields),
        json!({"metadata": {"namespace": namespace}}),
    )
}

impl Setup {
    /// Creates untracked machines and a cluster with no `spec.gitops`.
    pub fn new() -> Self {
        let _ = rustls::crypto::ring::default_provider().install_default();
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let files = [
            (FILE, MACHINES),
            (PATCHES_FILE, PATCHES),
            ("README.md", "Hello.\n"),
        ];
        let git = runtime
            .block_on(GitServer::start(Kind::Gitea, &files))
            .unwrap();
        let url = format!("{}/acme/infra.git", git.url());
        let cluster = Cluster::empty();
        cluster.api.settings().warning = Some(OVERRIDE_RECEIPT.to_owned());
        for object in [
            objects::cluster("demo"),
            machine("m1"),
            machine("m2"),
            patch("p1"),
            patch("p2"),
        ] {
            cluster.api.put(object);
        }
        // A cluster that is old and has no status would be reported as stale.
        cluster.patch(DEMO, json!({"metadata": {"creationTimestamp": null}}));
        let git_writes = Arc::<Mutex<Vec<_>>>::default();
        let (api, log) = (cluster.api.clone(), Arc::clone(&git_writes));
        git.with(|state| {
            state.token = Some(TOKEN.to_owned());
            state.faults.push(Box::new(move |asked| {
                if asked.is_write() {
                    let line = format!("git {} {}", asked.method, asked.path);
                    log.lock().unwrap().push((api.requests().len(), line));
                }
                None
            }));
        });
        Self {
            cluster,
            git,
            folder: tempfile::tempdir().unwrap(),
            git_writes,
            url,
            _runtime: runtime,
        }
    }

    /// Sets the cluster's `spec.gitops` to the repository.
    pub fn declares(self) -> Self {
        let gitops = json!({"repository": self.url, "branch": "main", "path": "clusters/demo", "provider": "gitea"});
        self.patch_spec(DEMO, json!({"gitops": gitops}));
        self
    }

    /// Sets one field in the spec of an object.
    pub fn spec(self, key: &str, field: &str, value: Value) -> Self {
        self.edit(key, |object| object["spec"][field] = value);
        self
    }

    /// Commits a file to the deployed branch.
    pub fn commit(&self, path: &str, text: &str) {
        self.git
            .repository(|r| r.write("main", path, Some(text.as_bytes())));
    }

    pub fn cluster(&self, change: impl FnOnce(&mut Value)) {
        self.edit(DEMO, change);
    }

    /// Makes Argo CD manage the machines, with self-heal on.
    pub fn argocd(self) -> Self {
        let settings = json!({"data": {"application.resourceTrackingMethod": "annotation"}});
        let application = json!({"spec": {
            "project": "default", "destination": {"namespace": "default"},
            "source": {"repoURL": self.url, "path": "clusters/demo", "targetRevision": "main"},
            "syncPolicy": {"automated": {"selfHeal": true}},
        }});
        for (resource, name, fields) in [
            (CONFIG_MAP, "argocd-cm", settings),
            (resources::APPLICATION, "infra", application),
            (APP_PROJECT, "default", json!({"spec": {}})),
        ] {
            self.api.put(placed(resource, "argocd", name, fields));
        }
        for key in ["tm/m1", "tm/m2", "tcp/p1", "tcp/p2"] {
            self.track(key);
        }
        self
    }

    /// Marks an object as a part of the Application.
    pub fn track(&self, key: &str) {
        self.edit(key, |object| {
            let [kind, name] = [&object["kind"], &object["metadata"]["name"]].map(text);
            let id = format!("infra:ichor.maesh.dev/{kind}:default/{name}");
            object["metadata"]["annotations"] = json!({"argocd.argoproj.io/tracking-id": id});
        });
    }

    /// Makes Flux manage the machines.
    pub fn flux(self) -> Self {
        let kustomization = json!({
            "spec": {"interval": "10m", "prune": true, "path": "./clusters/demo", "sourceRef": {"kind": "GitRepository", "name": "infra"}},
            "status": {"inventory": {"entries": [
                {"id": "default_m1_ichor.maesh.dev_TalosMachine", "v": "v1alpha1"},
                {"id": "default_p1_ichor.maesh.dev_TalosConfigPatch", "v": "v1alpha1"}]}},
        });
        let source = json!({"spec": {"url": self.url, "ref": {"branch": "main"}}});
        for (resource, fields) in [
            (resources::KUSTOMIZATION, kustomization),
            (resources::GIT_REPOSITORY, source),
        ] {
            self.api
                .put(placed(resource, "flux-system", "infra", fields));
        }
        let labels = json!({"kustomize.toolkit.fluxcd.io/name": "infra", "kustomize.toolkit.fluxcd.io/namespace": "flux-system"});
        for key in ["tm/m1", "tcp/p1"] {
            self.patch(key, json!({"metadata": {"labels": labels}}));
        }
        self
    }

    /// Forbids reading `argocd-cm`, so that GitOps ownership is unknown.
    pub fn cannot_tell(self) -> Self {
        let message = "configmaps \"argocd-cm\" is forbidden";
        self.always("argocd-cm", status(403, "Forbidden", message));
        self
    }

    /// Responds to every Git write with this error.
    pub fn git_writes_answer(&self, code: u16, message: &'static str) {
        self.git.fault(
            ichor_git_hosts::Asked::is_write,
            Reply::message(code, message),
        );
    }

    /// Makes the Git host accept writes again.
    pub fn git_takes_writes(&self) {
        self.git.with(|state| state.faults.truncate(1));
    }

    pub fn env(&self) -> Env {
        let file = self.folder.path().join("config");
        std::fs::write(&file, kubeconfig(&self.listener.url, "")).unwrap();
        let path = std::env::var("PATH").unwrap_or_default();
        let folder = self.folder.path().display().to_string();
        let vars = [
            ("KUBECONFIG", file.display().to_string()),
            ("PATH", format!("{}:{path}", ichor_git_hosts::kubectl())),
            ("HOME", folder.clone()),
            // Garbage collection takes a third of a short run of kubectl.
            ("GOGC", "off".to_owned()),
            (
                "GIT_CONFIG_GLOBAL",
                self.git.git_config().display().to_string(),
            ),
            ("GITEA_TOKEN", TOKEN.to_owned()),
            ("GITEA_HOST", self.git.url()),
            ("ICHOR_FACTORY", "none".to_owned()),
            ("ICHOR_FLUX", "none".to_owned()),
            ("PWD", folder.clone()),
            ("TMPDIR", folder),
        ];
        Env {
            vars: vars.map(|(k, v)| (k.to_owned(), v)).into(),
        }
    }

    /// Runs the plugin without a terminal, at maximum verbosity.
    pub fn ichor(&self, words: &str) -> Ran {
        self.run(&format!("{words} -v 9"), None)
    }

    /// Like [`Self::ichor`], and checks the exit code.
    #[track_caller]
    pub fn exits(&self, code: u8, words: &str) -> Ran {
        let ran = self.ichor(words);
        assert_eq!(ran.code, code, "{words}: {ran:?}");
        ran
    }

    /// Runs the plugin on a terminal and enters `answer`.
    pub fn asked(&self, words: &str, answer: &str) -> Ran {
        self.run(words, Some(answer))
    }

    /// Runs the plugin with `input` piped to stdin.
    pub fn piped(&self, words: &str, input: &str) -> Ran {
        self.run_with(&self.env(), words, input, false)
    }

    /// Runs the plugin on a terminal. The editor is the shell `script`, with the file as `$1`.
    pub fn edited(&self, words: &str, script: &str, answer: &str) -> Ran {
        let editor = self.folder.path().join("editor");
        std::fs::write(&editor, format!("#!/bin/sh\n{script}\n")).unwrap();
        let mut env = self.env();
        let command = format!("/bin/sh {}", editor.display());
        env.vars.insert("KUBE_EDITOR".to_owned(), command);
        self.run_with(&env, words, &format!("{answer}\n"), true)
    }

    /// The remaining `ichor-edit-…` files.
    pub fn drafts(&self) -> Vec<PathBuf> {
        self.left("yaml")
    }

    /// Runs the plugin without a terminal and with one extra environment variable.
    pub fn with_variable(&self, name: &str, value: &str, words: &str) -> Ran {
        let mut env = self.env();
        env.vars.insert(name.to_owned(), value.to_owned());
        self.run_in(&env, words, None)
    }

    fn run(&self, words: &str, answer: Option<&str>) -> Ran {
        self.run_in(&self.env(), words, answer)
    }

    pub fn run_in(&self, env: &Env, words: &str, answer: Option<&str>) -> Ran {
        // Piped input must never be taken as the answer to a prompt.
        let input = format!("{}\n", answer.unwrap_or("y"));
        self.run_with(env, words, &input, answer.is_some())
    }

    fn run_with(&self, env: &Env, words: &str, input: &str, terminal: bool) -> Ran {
        let ran = support::run(env, words, input, |io| {
            [io.in_is_terminal, io.err_is_terminal, io.out_is_terminal] = [terminal; 3];
        });
        for secret in [TOKEN, "token-one"] {
            assert!(!ran.out.contains(secret) && !ran.err.contains(secret));
            for patch in self.patches() {
                assert!(!std::fs::read_to_string(patch).unwrap().contains(secret));
            }
        }
        ran
    }

    /// The write requests and access reviews.
    pub fn steps(&self) -> Vec<String> {
        let line = |r: &http::Request<_>| format!("api {} {}", r.method(), r.uri().path());
        let mut steps: Vec<_> = self.sent("").iter().map(line).collect();
        for (position, line) in self.git_writes.lock().unwrap().iter().rev() {
            steps.insert(*position, line.clone());
        }
        steps.retain(|step| !step.contains(" GET ") && !step.ends_with("/selfsubjectreviews"));
        steps.iter().map(|step| step.replace(PREFIX, "/")).collect()
    }

    pub fn asked_git(&self) -> bool {
        !self.git.asked().is_empty()
    }

    pub fn approved(&self, name: &str) -> bool {
        self.get(&format!("tm/{name}"))["spec"]["approved"] == true
    }

    /// The text of `spec.patch` in the cluster.
    pub fn text(&self, name: &str) -> String {
        text(&self.get(&format!("tcp/{name}"))["spec"]["patch"]).to_owned()
    }

    pub fn patches(&self) -> Vec<PathBuf> {
        [self.left("patch"), self.left("txt")].concat()
    }

    fn left(&self, ending: &str) -> Vec<PathBuf> {
        std::fs::read_dir(self.folder.path())
            .unwrap()
            .map(|entry| entry.unwrap().path())
            .filter(|path| path.extension().is_some_and(|e| e == ending))
            .collect()
    }

    /// The changed lines and the title of the only open pull request.
    pub fn request(&self) -> (Vec<String>, String) {
        self.git.repository(|repository| {
            let open = repository.open_pulls();
            assert_eq!(open.len(), 1, "{open:?}");
            let title = open[0].title.clone();
            (repository.changed(open[0]), title)
        })
    }

    pub fn requests(&self) -> usize {
        self.git.repository(|repository| repository.pulls.len())
    }
}
