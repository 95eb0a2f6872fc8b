//! The image, `install.yaml` and the chart, used as an administrator would on a new cluster.

mod drift;
mod published;

use std::collections::BTreeMap;
use std::net::UdpSocket;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use ichor_bed::assets::{ControlPlanePrograms, workspace_root};
use ichor_bed::bed::{Bed, BedOptions};
use ichor_bed::docs;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::runtime::Runtime;

/// A user's shell in a directory with the output of `make package`.
struct Person {
    folder: TempDir,
    path: std::ffi::OsString,
    kubeconfig: PathBuf,
}

impl Person {
    async fn new() -> Self {
        let own = std::env::current_exe().unwrap();
        let programs = ControlPlanePrograms::find(|line| println!("{line}")).await;
        let path = std::env::var_os("PATH").unwrap();
        // The plugin is in the parent of the test binary's directory.
        let folders = [own.ancestors().nth(2).unwrap(), programs.unwrap().dir()].map(PathBuf::from);
        let folders = folders.into_iter().chain(std::env::split_paths(&path));
        let person = Self {
            folder: tempfile::tempdir().unwrap(),
            path: std::env::join_paths(folders).unwrap(),
            kubeconfig: PathBuf::new(),
        };
        let root = workspace_root();
        person.types(&format!("{}/deploy/package.sh $PWD", root.display()));
        person
    }

    /// Runs shell commands and returns their stdout.
    fn types(&self, lines: &str) -> String {
        let output = Command::new("bash")
            .args(["-euo", "pipefail", "-c", lines])
            .current_dir(&self.folder)
            .env("PATH", &self.path)
            .env("KUBECONFIG", &self.kubeconfig)
            .output()
            .unwrap();
        let printed = String::from_utf8(output.stdout).unwrap();
        let complaints = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success(), "{lines}\n{printed}{complaints}");
        printed
    }

    /// Starts a new cluster and installs Ichor with `line`.
    async fn install(&mut self, line: &str, options: BedOptions) -> Bed {
        let install = Some(format!("cd {}; {line}", self.folder.path().display()));
        let bed = Bed::start(BedOptions { install, ..options }).await.unwrap();
        bed.kubeconfig().clone_into(&mut self.kubeconfig);
        bed
    }

    fn writes(&self, name: &str, text: impl AsRef<[u8]>) {
        std::fs::write(self.folder.path().join(name), text).unwrap();
    }

    /// Unpacks the image and returns a wrapper that runs its entrypoint as a kubelet would.
    fn unpacks(&self, image: &Path) -> PathBuf {
        self.types(&format!(
            "mkdir -p image/files; tar -xf {} -C image",
            image.display()
        ));
        let folder = self.folder.path().join("image");
        let read = |path: &Value| -> Value {
            let text = std::fs::read(folder.join(path.as_str().unwrap())).unwrap();
            serde_json::from_slice(&text).unwrap()
        };
        let manifest = read(&json!("manifest.json"));
        let config = &read(&manifest[0]["Config"])["config"];
        assert_eq!(config["Entrypoint"], json!(["/ichor-agent"]));
        self.types(&format!(
            "tar -xf image/{} -C image/files",
            manifest[0]["Layers"][0]
        ));
        let program = folder.join("run");
        let script = include_str!("install/in-image.sh")
            .replace("IMAGE", folder.join("files").to_str().unwrap())
            .replace("DNS", DNS)
            .replace("USER", config["User"].as_str().unwrap());
        self.writes("image/run", script);
        std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();
        program
    }
}

/// The address of the cluster DNS server.
const DNS: &str = "127.0.53.10";

/// Starts a cluster DNS server that resolves only the `kubernetes` Service.
fn serve_names() {
    const NAME: &[u8] = b"\x0akubernetes\x07default\x03svc\x07cluster\x05local\0";
    let socket = UdpSocket::bind((DNS, 53)).unwrap();
    std::thread::spawn(move || {
        let mut buffer = [0; 512];
        while let Ok((length, from)) = socket.recv_from(&mut buffer) {
            let mut answer = buffer[..length].to_vec();
            let known = answer[12..].starts_with(NAME);
            let has_address = known && answer[12 + NAME.len()..].starts_with(&[0, 1]);
            answer[2..4].copy_from_slice(if known { &[0x81, 0x80] } else { &[0x81, 0x83] });
            answer[7] = u8::from(has_address);
            if has_address {
                answer.extend(b"\xc0\x0c\0\x01\0\x01\0\0\0\x05\0\x04\x7f\0\0\x01");
            }
            let _ = socket.send_to(&answer, from);
        }
    });
}

/// The commands under `heading` in `page`, with release URLs replaced by local files.
fn documented(page: &str, heading: &str) -> Vec<String> {
    const RELEASE: &str = "https://github.com/maesh-dev/ichor/releases/latest/download/";
    let commands = docs::section(page, heading).unwrap();
    let local = commands.iter().map(|command| command.replace(RELEASE, ""));
    local.collect()
}

#[test]
fn image_and_manifest_install_and_uninstall_ichor() {
    assert!(
        rustix::process::geteuid().is_root(),
        "running the image requires root"
    );
    let architecture = if cfg!(target_arch = "aarch64") {
        "arm64"
    } else {
        "amd64"
    };
    let root = workspace_root();
    let image = root.join(format!("target/image/ichor-agent_linux_{architecture}.tar"));
    let built = Command::new(root.join("deploy/image.sh"))
        .arg(architecture)
        .status();
    assert!(built.unwrap().success());
    serve_names();
    Runtime::new().unwrap().block_on(async {
        let mut person = Person::new().await;
        let cluster = json!({
            "apiVersion": "ichor.maesh.dev/v1alpha1",
            "kind": "TalosCluster",
            "metadata": {"name": "demo", "namespace": "ichor-clusters"},
            "spec": {"controlPlane": {"count": 3}, "talos": {"credentialsSecretRef": {"name": "talos"}}},
        });
        person.writes("cluster.json", cluster.to_string());
        let options = BedOptions {
            agents: 2,
            agent_program: Some(person.unpacks(&image)),
            declare: false,
            ..BedOptions::default()
        };
        // Create the TalosCluster immediately, before any agent is running.
        let [install, _plugin] = &documented("docs/install.md", "From a release")[..] else {
            panic!("the manual installs in another way");
        };
        let line = &format!("touch begun; {install}; kubectl apply -f cluster.json");
        let bed = person.install(line, options).await;
        person.writes("talosconfig", bed.sim().talosconfig().unwrap());
        let status = person.types(
            "kubectl config set-context --current --namespace ichor-clusters >&2
             kubectl create secret generic talos --from-file=talosconfig >&2
             kubectl label secret talos ichor.maesh.dev/credentials=talos >&2
             kubectl ichor init --apply >&2
             kubectl wait tcl/demo --for=condition=Healthy --timeout=2m >&2 || { tail -n 30 ${KUBECONFIG%/*}/logs/ichor-agent*.log; false; }
             kubectl wait tm --all --for=condition=Ready --timeout=2m >&2
             kubectl ichor doctor
             kubectl ichor status",
        );
        let begun = person.folder.path().join("begun").metadata().unwrap();
        let took = begun.modified().unwrap().elapsed().unwrap().as_secs();
        println!("{status}\nproof: from the first command to a healthy cluster: {took} s");

        person.types(&format!("ln -s {}/deploy .", root.display()));
        person.types(&documented("docs/install.md", "Uninstall").join("\n"));
        let left = person.types("kubectl get crds,ns,clusterroles,validatingwebhookconfigurations -o name");
        assert!(!left.contains("ichor"), "{left}");
        println!("proof: the image's own program, installed by install.yaml and uninstalled: passed");
    });
}

/// The directory with Helm, the cert-manager CRDs, krew and actionlint.
fn tools() -> String {
    let script = workspace_root().join("tests/support/go/build-tools.sh");
    let output = Command::new(script)
        .stderr(std::process::Stdio::inherit())
        .output();
    String::from_utf8(output.unwrap().stdout)
        .unwrap()
        .trim()
        .to_owned()
}

/// The objects of a manifest, keyed by kind, namespace and name.
fn objects(manifest: &str) -> BTreeMap<String, Value> {
    let mut all: Vec<Value> = serde_saphyr::from_multiple(manifest).unwrap();
    all.retain(|object| !object.is_null());
    let key = |object: &Value| {
        let meta = &object["metadata"];
        format!("{} {} {}", object["kind"], meta["namespace"], meta["name"])
    };
    all.into_iter()
        .map(|object| (key(&object), object))
        .collect()
}

#[test]
fn chart_renders_the_same_objects_as_the_manifests() {
    let person = Runtime::new().unwrap().block_on(Person::new());
    let helm = tools();
    let template = |values: &str| {
        objects(&person.types(&format!(
            "{helm}/helm template ichor ichor-chart.tgz {values}"
        )))
    };
    let shipped = person.types("cat install.yaml");
    assert_eq!(template(""), objects(&shipped));
    let with_cert_manager = person.types("cat install-cert-manager.yaml");
    assert_eq!(
        template("--set certManager=true"),
        objects(&with_cert_manager)
    );

    // Each remaining value changes only its own setting.
    let mut changed = template(
        "--set image=here/agent:v9,replicas=3,clusterNamespaces={mine},gitopsAccounts={system:serviceaccount:a:b} --set 'extraArgs={--observe=10s,--argocd-namespace=a: b}' --set 'extraEnv[0].name=HTTPS_PROXY,extraEnv[0].value=http://proxy:3128'",
    );
    let image = format!(
        "ghcr.io/maesh-dev/ichor-agent:v{}",
        env!("CARGO_PKG_VERSION")
    );
    let expected = shipped
        .replace(&image, "here/agent:v9")
        .replacen(
            "image: here/",
            "- {name: HTTPS_PROXY, value: 'http://proxy:3128'}\n        image: here/",
            1,
        )
        .replace("\n  replicas: 2\n", "\n  replicas: 3\n")
        .replace(
            "- run\n",
            "- run\n        - --observe=10s\n        - '--argocd-namespace=a: b'\n",
        )
        .replace(ichor_webhook::users::GITOPS, "system:serviceaccount:a:b");
    let expected = objects(&expected);
    for (kind, field) in [("Role", "rules"), ("RoleBinding", "subjects")] {
        let key = |namespace| format!(r#""{kind}" "{namespace}" "ichor-agent-clusters""#);
        let listed = changed.remove(&key("mine")).unwrap();
        assert_eq!(listed[field], expected[&key("ichor-clusters")][field]);
    }
    assert_eq!(changed, expected);
    println!(
        "proof: the chart gives the {} objects of the manifests: passed",
        expected.len()
    );
}

#[test]
fn chart_accepts_the_usual_values() {
    let person = Runtime::new().unwrap().block_on(Person::new());
    let (helm, deploy) = (
        tools(),
        workspace_root().join("deploy").display().to_string(),
    );
    let template = |values: Value| {
        person.writes("values.json", values.to_string());
        objects(&person.types(&format!("{helm}/helm lint --strict {deploy}/chart -f values.json >&2; {helm}/helm template ichor {deploy}/chart -f values.json")))
    };
    let mut expected = objects(&person.types(&format!("cat install.yaml; echo ---; cat monitoring.yaml; echo ---; kubectl kustomize {deploy}/network-policy/cilium")));
    for object in expected.values_mut() {
        object["metadata"]["labels"]["app.kubernetes.io/part-of"] = "ichor".into();
    }
    assert_eq!(
        template(
            json!({"monitoring": {"enabled": true}, "networkPolicy": {"enabled": true, "cilium": true}})
        ),
        expected
    );

    let all = template(json!({
        "resources": {"limits": {"memory": "1Gi"}}, "imagePullSecrets": [{"name": "pull"}], "nodeSelector": {"a": "b"},
        "tolerations": [{"key": "c", "operator": "Exists"}], "priorityClassName": "high", "podAnnotations": {"d": "e"},
        "podLabels": {"f": "g", "app.kubernetes.io/name": "other"}, "commonLabels": {"h": "i"}, "commonAnnotations": {"j": "k"},
    }));
    assert!(
        all.values().all(
            |o| o["metadata"]["labels"]["h"] == "i" && o["metadata"]["annotations"]["j"] == "k"
        )
    );
    for (name, limit) in [("ichor-agent", "1Gi"), ("ichor-webhook-ca", "64Mi")] {
        let pod = &all[&format!(r#""Deployment" "ichor-system" "{name}""#)]["spec"]["template"];
        let spec = &pod["spec"];
        assert_eq!(
            pod["metadata"]["labels"],
            json!({"app.kubernetes.io/name": name, "f": "g", "h": "i"})
        );
        assert_eq!(
            [
                &pod["metadata"]["annotations"]["d"],
                &spec["imagePullSecrets"][0]["name"],
                &spec["nodeSelector"]["a"],
                &spec["priorityClassName"],
                &spec["containers"][0]["resources"]["limits"]["memory"],
                &spec["tolerations"].as_array().unwrap().last().unwrap()["key"]
            ],
            ["e", "pull", "b", "high", limit, "c"]
        );
    }
}

#[test]
fn scripts_work_without_gnu_tools() {
    let person = Runtime::new().unwrap().block_on(Person::new());
    let variables = format!("root={} tools={}\n", workspace_root().display(), tools());
    person.types(&(variables + include_str!("install/portable.sh")));
}

/// The release to upgrade from.
const BEFORE: &str = "e004a3ce";

#[test]
fn chart_upgrades_its_crds_and_keeps_resources_on_uninstall() {
    let helm = tools();
    Runtime::new().unwrap().block_on(async {
        let mut person = Person::new().await;
        person.types(&format!(
            "mkdir before; git -C {} archive {BEFORE} deploy Cargo.toml | tar -x -C before
             before/deploy/package.sh $PWD/before/out",
            workspace_root().display()
        ));
        let install = format!(
            "{helm}/helm install ichor before/out/ichor -n ichor-system --create-namespace --set clusterNamespaces={{default}}"
        );
        let bed = person.install(&install, BedOptions::default()).await;
        // `kubectl explain` lags behind a changed CRD.
        let new_field = "kubectl get crd talosclusters.ichor.maesh.dev -o jsonpath={.spec} | grep -c revertedAt";
        person.types(&format!("! {new_field}"));
        person.types(&format!(
            "{helm}/helm upgrade ichor ichor-chart.tgz -n ichor-system --reuse-values --force-conflicts
             {new_field}
             kubectl wait tcl/demo --for=condition=Healthy --timeout=2m"
        ));

        person.types(&format!(
            "kubectl apply --server-side -f {helm}/cert-manager
             kubectl wait crd --all --for=condition=Established
             kubectl apply --server-side --force-conflicts --dry-run=server --validate=strict -f install-cert-manager.yaml"
        ));

        // Uninstalling keeps existing resources and does not wait for the deleted agent.
        let living = "kubectl get tcl,tm -o 'jsonpath={.items[*].metadata.name} {.items[*].metadata.deletionTimestamp}'";
        let before = person.types(living);
        let secret = "secret/ichor-records -n ichor-system";
        person.types(&format!(r#"kubectl patch {secret} -p '{{"data":{{"key":"a2V5"}}}}'"#));
        person.types(&format!("{helm}/helm uninstall ichor -n ichor-system --wait"));
        assert!(before.contains("demo cp-1"), "{before}");
        assert_eq!(person.types(living), before);
        person.types(&format!("{helm}/helm install ichor ichor-chart.tgz -n ichor-system --create-namespace"));
        assert_eq!(person.types(&format!("kubectl get {secret} -o jsonpath={{.data.key}}")), "a2V5");
        let calls = bed.calls(None).unwrap();
        let changes = ["ApplyConfiguration", "Reboot", "Reset", "Shutdown", "Upgrade"];
        assert!(!calls.is_empty() && calls.iter().all(|call| !changes.contains(&call.method.as_str())));
        println!("proof: the chart, installed, upgraded, uninstalled and reinstalled by Helm: passed");
    });
}

#[test]
fn krew_installs_upgrades_and_removes_the_plugin() {
    Runtime::new().unwrap().block_on(async {
        let person = Person::new().await;
        // A local server in place of the release downloads.
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let releases = format!("http://{}", listener.local_addr().unwrap());
        let folder = person.folder.path().to_owned();
        let publish = async move |uri: http::Uri| {
            std::fs::read(folder.join(uri.path().rsplit('/').next().unwrap())).unwrap()
        };
        let router = axum::Router::new().fallback(publish);
        tokio::spawn(async move { axum::serve(listener, router).await });

        let script = include_str!("install/krew.sh");
        let variables = format!(
            "root={} tools={} releases={releases}\n",
            workspace_root().display(),
            tools()
        );
        println!("{}", person.types(&(variables + script)));
        println!("proof: the plugin, installed, upgraded and removed by krew: passed");
    });
}

#[test]
fn workflows_pass_actionlint() {
    let lint = Command::new(format!("{}/actionlint", tools()))
        .current_dir(workspace_root())
        .output()
        .unwrap();
    assert!(
        lint.status.success(),
        "{}",
        String::from_utf8_lossy(&lint.stdout)
    );
    println!("proof: the workflows, read by actionlint: passed");
}
