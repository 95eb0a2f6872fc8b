//! The fixture: a mock cluster with Argo CD or Flux objects, and the repository they refer to.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use ichor_api::names::OVERRIDE_RECEIPT;
use ichor_git_hosts::{Kind, Reply, Server as GitServer};
use kubectl_ichor::internal::{Env, Io};
use serde_json::{Value, json};

use crate::support::{Asked, Ran, Server, kubeconfig, refusal, status};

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

/// A hook that can replace the fake API server's response.
pub type Stand = Box<dyn FnMut(&Asked) -> Option<(u16, Value)> + Send>;

pub struct ServerState {
    /// Objects other than machines and patches, by API path.
    pub objects: BTreeMap<String, Value>,
    pub machines: BTreeMap<String, Value>,
    /// TalosConfigPatches.
    pub patches: BTreeMap<String, Value>,
    /// Whether the caller has the `override` permission.
    pub may: bool,
    /// Another RBAC verb that the caller lacks.
    pub lacks: &'static str,
    pub stand: Option<Stand>,
    /// Concurrent changes. One is applied to the object just before each of the next writes.
    pub meanwhile: Vec<fn(&mut Value)>,
}

/// `WHO METHOD path` for every request to either server, in order of arrival.
type Log = Arc<Mutex<Vec<String>>>;

pub struct Setup {
    pub api: Server,
    pub git: GitServer,
    pub world: Arc<Mutex<ServerState>>,
    pub folder: tempfile::TempDir,
    pub log: Log,
    pub url: String,
    _runtime: tokio::runtime::Runtime,
}

pub const APPLICATION: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd/applications/infra";
pub const KUSTOMIZATION: &str =
    "/apis/kustomize.toolkit.fluxcd.io/v1/namespaces/flux-system/kustomizations/infra";
pub const GIT_REPOSITORY: &str =
    "/apis/source.toolkit.fluxcd.io/v1/namespaces/flux-system/gitrepositories/infra";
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
const OWN: &str = "/apis/ichor.maesh.dev/v1alpha1/namespaces/default";

pub fn machine(name: &str) -> Value {
    json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosMachine",
        "metadata": {"name": name, "namespace": "default", "uid": format!("uid-{name}"), "resourceVersion": "7"},
        "spec": {"clusterRef": {"name": "demo"}, "role": "worker", "approved": false, "rejected": false, "address": "192.0.2.1"},
    })
}

pub fn patch(name: &str) -> Value {
    json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosConfigPatch",
        "metadata": {"name": name, "namespace": "default", "uid": format!("uid-{name}"), "resourceVersion": "7", "generation": 3},
        "spec": {"clusterRef": {"name": "demo"}, "target": {"role": "worker"}, "priority": if name == "p1" { 5 } else { 0 }, "patch": TEXT},
    })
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
        let log = Log::default();
        let told = Arc::clone(&log);
        git.with(|state| {
            state.token = Some(TOKEN.to_owned());
            state.faults.push(Box::new(move |asked| {
                if asked.is_write() {
                    let line = format!("git {} {}", asked.method, asked.path);
                    told.lock().unwrap().push(line);
                }
                None
            }));
        });
        let cluster = json!({
            "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosCluster",
            "metadata": {"name": "demo", "namespace": "default", "uid": "uid-demo", "resourceVersion": "1"},
            "spec": {"controlPlane": {"count": 3}, "talos": {"credentialsSecretRef": {"name": "t"}}},
        });
        let world = Arc::new(Mutex::new(ServerState {
            objects: [(format!("{OWN}/talosclusters/demo"), cluster)].into(),
            machines: ["m1", "m2"].map(|n| (n.to_owned(), machine(n))).into(),
            patches: ["p1", "p2"].map(|n| (n.to_owned(), patch(n))).into(),
            may: true,
            lacks: "",
            stand: None,
            meanwhile: Vec::new(),
        }));
        let api = Server::start();
        let (shared, told) = (Arc::clone(&world), Arc::clone(&log));
        api.with(|state| {
            state.warning = Some(OVERRIDE_RECEIPT.to_owned());
            state.fault = Some(Box::new(move |asked| {
                let path = asked.uri.split('?').next().unwrap();
                let line = format!("api {} {path}", asked.method);
                told.lock().unwrap().push(line);
                let mut world = shared.lock().unwrap();
                let mut stand = world.stand.take();
                let stood = stand.as_mut().and_then(|stand| stand(asked));
                world.stand = stand;
                Some(stood.unwrap_or_else(|| world.answer(asked, path)))
            }));
        });
        Self {
            api,
            git,
            world,
            folder: tempfile::tempdir().unwrap(),
            log,
            url,
            _runtime: runtime,
        }
    }

    pub fn with<T>(&self, change: impl FnOnce(&mut ServerState) -> T) -> T {
        change(&mut self.world.lock().unwrap())
    }

    /// Sets the cluster's `spec.gitops` to the repository.
    pub fn declares(self) -> Self {
        let gitops = json!({"repository": self.url, "branch": "main", "path": "clusters/demo", "provider": "gitea"});
        self.cluster(|cluster| cluster["spec"]["gitops"] = gitops);
        self
    }

    /// Sets one field in the spec of the object at `path`.
    pub fn spec(self, path: &str, field: &str, value: Value) -> Self {
        self.with(|world| world.objects.get_mut(path).unwrap()["spec"][field] = value);
        self
    }

    /// Commits a file to the deployed branch.
    pub fn commit(&self, path: &str, text: &str) {
        self.git
            .repository(|r| r.write("main", path, Some(text.as_bytes())));
    }

    pub fn cluster(&self, change: impl FnOnce(&mut Value)) {
        self.with(|world| {
            change(
                world
                    .objects
                    .get_mut(&format!("{OWN}/talosclusters/demo"))
                    .unwrap(),
            );
        });
    }

    /// Makes Argo CD manage the machines, with self-heal on.
    pub fn argocd(self) -> Self {
        let (namespace, url) = ("/namespaces/argocd", self.url.clone());
        self.with(|world| {
            world.objects.insert(
                format!("/api/v1{namespace}/configmaps/argocd-cm"),
                json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "argocd-cm", "namespace": "argocd"}, "data": {"application.resourceTrackingMethod": "annotation"}}),
            );
            let group = "/apis/argoproj.io/v1alpha1";
            world.objects.insert(
                format!("{group}{namespace}/applications/infra"),
                json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": "infra", "namespace": "argocd"},
                    "spec": {"project": "default", "destination": {"namespace": "default"},
                        "source": {"repoURL": url, "path": "clusters/demo", "targetRevision": "main"},
                        "syncPolicy": {"automated": {"selfHeal": true}}}}),
            );
            world.objects.insert(
                format!("{group}{namespace}/appprojects/default"),
                json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject", "metadata": {"name": "default", "namespace": "argocd"}, "spec": {}}),
            );
            for object in world.machines.values_mut().chain(world.patches.values_mut()) {
                let (kind, name) = (object["kind"].as_str().unwrap(), object["metadata"]["name"].as_str().unwrap());
                let id = format!("infra:ichor.maesh.dev/{kind}:default/{name}");
                object["metadata"]["annotations"] = json!({"argocd.argoproj.io/tracking-id": id});
            }
        });
        self
    }

    /// Makes Flux manage the machines.
    pub fn flux(self) -> Self {
        let url = self.url.clone();
        self.with(|world| {
            world.objects.insert(
                "/apis/kustomize.toolkit.fluxcd.io/v1/namespaces/flux-system/kustomizations/infra".into(),
                json!({"apiVersion": "kustomize.toolkit.fluxcd.io/v1", "kind": "Kustomization", "metadata": {"name": "infra", "namespace": "flux-system"},
                    "spec": {"interval": "10m", "prune": true, "path": "./clusters/demo", "sourceRef": {"kind": "GitRepository", "name": "infra"}},
                    "status": {"inventory": {"entries": [
                        {"id": "default_m1_ichor.maesh.dev_TalosMachine", "v": "v1alpha1"},
                        {"id": "default_p1_ichor.maesh.dev_TalosConfigPatch", "v": "v1alpha1"}]}}}),
            );
            world.objects.insert(
                "/apis/source.toolkit.fluxcd.io/v1/namespaces/flux-system/gitrepositories/infra".into(),
                json!({"apiVersion": "source.toolkit.fluxcd.io/v1", "kind": "GitRepository", "metadata": {"name": "infra", "namespace": "flux-system"},
                    "spec": {"url": url, "ref": {"branch": "main"}}}),
            );
            let labels = json!({"kustomize.toolkit.fluxcd.io/name": "infra", "kustomize.toolkit.fluxcd.io/namespace": "flux-system"});
            world.machines.get_mut("m1").unwrap()["metadata"]["labels"] = labels.clone();
            world.patches.get_mut("p1").unwrap()["metadata"]["labels"] = labels;
        });
        self
    }

    /// Forbids reading `argocd-cm`, so that GitOps ownership is unknown.
    pub fn cannot_tell(self) -> Self {
        self.stand(|asked| {
            asked.uri.contains("argocd-cm").then(|| {
                (
                    403,
                    status(403, "Forbidden", "configmaps \"argocd-cm\" is forbidden"),
                )
            })
        });
        self
    }

    pub fn stand(&self, stand: impl FnMut(&Asked) -> Option<(u16, Value)> + Send + 'static) {
        self.with(|world| world.stand = Some(Box::new(stand)));
    }

    /// Responds to every PATCH with this status.
    pub fn patches_answer(&self, code: u16, reason: &'static str, message: &'static str) {
        self.stand(move |asked| {
            (asked.method == "PATCH").then(|| (code, status(code, reason, message)))
        });
    }

    /// Makes Ichor's webhook deny every PATCH with `rule`.
    pub fn patches_refused(&self, code: u16, rule: &'static str, message: &'static str) {
        self.stand(move |asked| {
            (asked.method == "PATCH").then(|| (code, refusal(code, rule, message)))
        });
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
        std::fs::write(&file, kubeconfig(&self.api.url, "")).unwrap();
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
        let args = std::iter::once("/usr/bin/kubectl-ichor")
            .chain(words.split_whitespace())
            .map(Into::into)
            .collect();
        let (mut out, mut err) = (Vec::new(), Vec::new());
        let run = || {
            let mut io = Io::new(&mut out, &mut err, input.as_bytes());
            io.in_is_terminal = terminal;
            io.err_is_terminal = terminal;
            io.out_is_terminal = terminal;
            kubectl_ichor::run(args, env, &mut io)
        };
        // The program's main thread has this stack. An unoptimized override exceeds a test's 2 MiB.
        let code = std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().stack_size(8 << 20);
            thread.spawn_scoped(scope, run).unwrap().join().unwrap()
        });
        let ran = Ran {
            code,
            out: String::from_utf8(out).unwrap(),
            err: String::from_utf8(err).unwrap(),
        };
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
        let told = self.log.lock().unwrap();
        let step =
            |line: &&String| !line.contains(" GET ") && !line.ends_with("/selfsubjectreviews");
        told.iter()
            .filter(step)
            .map(|line| line.replace(OWN, ""))
            .collect()
    }

    pub fn asked_git(&self) -> bool {
        !self.git.asked().is_empty()
    }

    pub fn approved(&self, name: &str) -> bool {
        self.with(|world| world.machines[name]["spec"]["approved"] == json!(true))
    }

    /// The text of `spec.patch` in the cluster.
    pub fn text(&self, name: &str) -> String {
        self.with(|world| {
            world.patches[name]["spec"]["patch"]
                .as_str()
                .unwrap()
                .to_owned()
        })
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

impl ServerState {
    fn answer(&mut self, asked: &Asked, path: &str) -> (u16, Value) {
        if path.ends_with("/selfsubjectreviews") {
            return (
                201,
                json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview", "metadata": {}, "status": {"userInfo": {"username": "alice"}}}),
            );
        }
        if path.ends_with("/selfsubjectaccessreviews") {
            let mut body = asked.body.clone();
            let verb = &body["spec"]["resourceAttributes"]["verb"];
            body["status"] =
                json!({"allowed": (self.may || verb != "override") && *verb != self.lacks});
            return (201, body);
        }
        if let Some(object) = self.objects.get(path) {
            return (200, object.clone());
        }
        let name = path.rsplit('/').next().unwrap();
        if asked.method == "GET" && !path.starts_with(&format!("{OWN}/talosmachines/")) {
            let list = |items: Vec<Value>| {
                (
                    200,
                    json!({"kind": "List", "apiVersion": "v1", "metadata": {"resourceVersion": "1"}, "items": items}),
                )
            };
            match path.strip_prefix(OWN).unwrap_or(path) {
                "/talosmachines" => return list(self.machines.values().cloned().collect()),
                "/talosconfigpatches" => return list(self.patches.values().cloned().collect()),
                "/api/v1/pods"
                | "/apis/policy/v1/poddisruptionbudgets"
                | "/api/v1/persistentvolumes" => return list(Vec::new()),
                _ => {}
            }
        }
        let kinds = [
            ("talosmachines", &mut self.machines),
            ("talosconfigpatches", &mut self.patches),
        ];
        let found = kinds.into_iter().find_map(|(plural, objects)| {
            let name = path.strip_prefix(&format!("{OWN}/{plural}/"))?;
            objects.contains_key(name).then_some(objects)
        });
        let Some(objects) = found else {
            let mut body = status(404, "NotFound", &format!("{name:?} not found"));
            body["details"] = json!({"name": name, "kind": "objects"});
            return (404, body);
        };
        let dry = asked.uri.contains("dryRun=All") || asked.body["dryRun"] == json!(["All"]);
        let object = objects.get_mut(name).unwrap();
        if asked.method != "GET"
            && let Some(meanwhile) = self.meanwhile.pop()
        {
            meanwhile(object);
        }
        match asked.method.as_str() {
            "PATCH" => {
                for precondition in ["resourceVersion", "uid"] {
                    let sent = &asked.body["metadata"][precondition];
                    if !sent.is_null() && *sent != object["metadata"][precondition] {
                        return (409, status(409, "Conflict", CONFLICT));
                    }
                }
                let mut patched = object.clone();
                for map in ["/spec", "/metadata/annotations"] {
                    let sent = asked.body.pointer(map).and_then(Value::as_object);
                    for (key, value) in sent.into_iter().flatten() {
                        let at = &mut patched[if map == "/spec" { "spec" } else { "metadata" }];
                        let at = if map == "/spec" {
                            at
                        } else {
                            &mut at["annotations"]
                        };
                        if value.is_null() {
                            at.as_object_mut().unwrap().remove(key);
                        } else {
                            at[key] = value.clone();
                        }
                    }
                }
                if !dry {
                    *object = patched.clone();
                }
                (200, patched)
            }
            "DELETE" => {
                if asked.body["preconditions"]["uid"] != object["metadata"]["uid"] {
                    return (409, status(409, "Conflict", "uid mismatch"));
                }
                let guarded = object["kind"] == json!("TalosMachine");
                if guarded && object["metadata"]["annotations"][ALLOW] != json!("true") {
                    return (
                        403,
                        status(
                            403,
                            "Forbidden",
                            "talosmachines.ichor.maesh.dev \"m1\" is forbidden: ValidatingAdmissionPolicy 'ichor' with binding 'ichor' denied request: allow-delete is not set",
                        ),
                    );
                }
                let mut gone = object.clone();
                gone["metadata"]["deletionTimestamp"] = json!("2026-01-02T00:00:00Z");
                if !dry {
                    if guarded {
                        *object = gone.clone();
                    } else {
                        objects.remove(name);
                    }
                }
                (200, gone)
            }
            _ => (200, object.clone()),
        }
    }
}
