//! Rehearses a release on loopback, and installs Ichor from there with the manual's commands.

use std::process::Stdio;

use ichor_bed::assets::workspace_root;
use ichor_bed::bed::BedOptions;
use ichor_bed::docs;
use ichor_bed::sim::EtcdClient;
use ichor_test_env::bed_playground::{Playground, wait_until};
use tokio::net::TcpListener;
use tokio::process::{Child, Command};
use tokio::runtime::Runtime;

use super::{Person, tools};

const TAG: &str = concat!("v", env!("CARGO_PKG_VERSION"));

/// A published release, and a user whose shell trusts its servers.
struct Release {
    person: Person,
    registry: String,
    files: String,
    _registry: Child,
}

impl Release {
    async fn publish() -> Self {
        let person = Person::new().await;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let files = format!("http://{}", listener.local_addr().unwrap());
        let served = person.folder.path().join("served");
        let serve = async move |uri: http::Uri| {
            std::fs::read(served.join(&uri.path()[1..])).map_err(|_| http::StatusCode::NOT_FOUND)
        };
        tokio::spawn(
            async move { axum::serve(listener, axum::Router::new().fallback(serve)).await },
        );

        let free = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr();
        let registry = free.unwrap().to_string();
        person.types(
            "openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out ca.pem -subj /CN=registry -addext subjectAltName=IP:127.0.0.1
             htpasswd -Bbn ichor secret >users
             git init -q index; mkdir index/plugins; touch index/plugins/.keep; git -C index add .
             git -C index -c user.name=ichor -c user.email=ichor@localhost commit -qm 'Create the index'",
        );
        let settings = serde_json::json!({
            "version": "0.1",
            "storage": {"filesystem": {"rootdirectory": person.folder.path().join("registry")}},
            "auth": {"htpasswd": {"realm": "test", "path": "users"}},
            "http": {"addr": registry, "tls": {"certificate": "ca.pem", "key": "key.pem"}},
        });
        person.writes("registry.json", settings.to_string());
        let process = Command::new("docker-registry")
            .args(["serve", "registry.json"])
            .current_dir(&person.folder)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn();
        wait_until("the registry", || {
            std::net::TcpStream::connect(&registry).is_ok()
        });
        let exports = format!(
            "export PATH={}:$PATH SSL_CERT_FILE=$PWD/ca.pem KREW_ROOT=$PWD/krew KREW_DEFAULT_INDEX_URI=$PWD/index \
             REGISTRY_AUTH_FILE=$PWD/login.json HELM_REGISTRY_CONFIG=$PWD/login.json",
            tools()
        );
        let root = workspace_root();
        person.types(&format!("{}/deploy/image.sh amd64", root.display()));
        person.types(&format!(
            "{exports} GITHUB_REPOSITORY=maesh-dev/ichor RELEASE_REGISTRY={registry} GITHUB_SERVER_URL={files}; root={} tag={TAG}\n{}",
            root.display(),
            include_str!("publish.sh")
        ));
        person.writes("env", person.types(&format!("echo \"{exports}\"")));
        Self {
            person,
            registry,
            files,
            _registry: process.unwrap(),
        }
    }

    /// Directs a command for the public release to this one.
    fn local(&self, command: &str) -> String {
        let command = command.replace("https://github.com", &self.files);
        format!(
            ". ./env; {}",
            command.replace("oci://ghcr.io", &format!("oci://{}", self.registry))
        )
    }

    fn documented(&self, page: &str, heading: &str, program: &str) -> String {
        let commands = docs::section(page, heading).unwrap();
        self.local(commands.iter().find(|c| c.starts_with(program)).unwrap())
    }

    /// Runs the command that the plugin from krew advises for the check that prints `finding`.
    fn follows_doctor(&self, finding: &str) {
        let report = self
            .person
            .types("krew/bin/kubectl-ichor doctor --timeout=0 || true");
        let advice = report
            .lines()
            .skip_while(|line| !line.contains(finding))
            .nth(1);
        self.person
            .types(&self.local(advice.expect(&report).trim()));
    }
}

#[test]
fn helm_and_krew_install_and_upgrade_a_published_release() {
    Runtime::new().unwrap().block_on(async {
        let mut release = Release::publish().await;
        let pulled = release.person.folder.path().join("pulled.tar");
        release.person.types("mkdir pulled; tar -xf pulled.tar -C pulled; tar -xf pulled/$(jq -r '.[0].Layers[0]' pulled/manifest.json) -C pulled");
        let options = BedOptions {
            agent_program: Some(pulled.with_extension("").join("ichor-agent")),
            ..BedOptions::default()
        };
        let helm = release.documented("docs/install.md", "A release with Helm", "helm install") + " --set clusterNamespaces={default}";
        let _bed = release.person.install(&helm, options).await;
        let person = &release.person;
        person.types(&release.documented("docs/install.md", "From a release", "kubectl krew"));
        let image = "kubectl get -n ichor-system deployment/ichor-agent -o jsonpath={..image}";
        let published = format!("{}/maesh-dev/ichor-agent:{TAG}", release.registry);
        assert_eq!(person.types(image), published);
        person.types("kubectl wait tcl/demo --for=condition=Healthy --timeout=2m; krew/bin/kubectl-ichor doctor");

        // The bed has scaled the Deployments.
        let select = |tag: &str| {
            let upgrade = helm.replace("helm install", "helm upgrade");
            person.types(&format!("{upgrade} --force-conflicts --set replicas=1,image=ghcr.io/maesh-dev/ichor-agent:{tag},podLabels.mine=kept"));
        };
        select("v0.2.0");
        release.follows_doctor("version mismatch");
        assert_eq!(person.types(image), published);
        person.types("kubectl get -n ichor-system deployment/ichor-agent -o yaml | grep 'mine: kept'");

        select("v99.0.0");
        person.types("cd krew/store/ichor/*; touch outdated");
        release.follows_doctor("version mismatch");
        person.types("cd krew/store/ichor/v*; [ ! -e outdated ]; ./kubectl-ichor version --client");
        let advice = person.types("rm krew/store/ichor/v*/ichor-agent; PATH= krew/bin/kubectl-ichor restore 2>&1 | tail -n 1 || true");
        person.types(&release.local(&advice));
        person.types("PATH= krew/bin/kubectl-ichor restore --help | grep 'Usage: kubectl ichor restore'");
        println!("proof: a published release, installed and upgraded by Helm and krew: passed");
    });
}

#[test]
fn the_krew_archive_restores_a_playground() {
    let runtime = Runtime::new().unwrap();
    let mut release = runtime.block_on(Release::publish());
    release
        .person
        .types(&release.documented("docs/install.md", "From a release", "kubectl krew"));
    let playground =
        Playground::start(&["--etcd", "shared", "--backups", "--divide-durations", "10"]);
    release.person.kubeconfig = playground.ready["kubeconfig"].as_str().unwrap().into();
    let person = &release.person;
    person.types("mkdir only; ln -s \"$(command -v kubectl)\" only/");
    let secrets = playground.ready["backups"]["envFile"].as_str().unwrap();
    let types = |line: &str| {
        person.types(&format!(
            ". {secrets}; export PATH=$PWD/only:$PWD/krew/bin; {line}"
        ))
    };

    types(
        "kubectl wait tcl/demo --for=condition=BackedUp --timeout=2m; kubectl create configmap survivor",
    );
    let addresses = types("kubectl get tm cp-1 cp-2 cp-3 -o jsonpath={.items[*].spec.address}");
    let (etcd, survivor) = (EtcdClient::default(), addresses.split(' ').next().unwrap());
    let survivor = format!("http://{survivor}:2379");
    // A linearizable read returns once cp-1 has the ConfigMap.
    wait_until("cp-1 to catch up", || {
        let read = etcd.kv(&survivor, "range", serde_json::json!({"key": "AA=="}));
        runtime.block_on(read).is_ok()
    });
    for name in ["cp-2", "cp-3"] {
        playground.told(&["node", name, "power-off"]);
    }
    // A member reports its leader until the election timeout, and a restore is refused meanwhile.
    wait_until("quorum to be lost", || {
        let status = runtime.block_on(etcd.status(&survivor));
        status.is_ok_and(|status| status.leader == 0)
    });
    let guide = std::fs::read_to_string(docs::root().join("docs/disaster-recovery.md")).unwrap();
    let mut steps = guide
        .lines()
        .map(str::trim)
        .filter(|line| line.starts_with("kubectl ichor restore"));
    let mut next = || {
        let examples = ["192.0.2.11", "192.0.2.12", "192.0.2.13"]
            .into_iter()
            .zip(addresses.split(' '));
        examples.fold(steps.next().unwrap().to_owned(), |step, (example, real)| {
            step.replace(example, real)
        })
    };
    let preview = types(&format!("{} 2>&1 || [ $? = 3 ]", next()));
    assert!(preview.contains("etcd has no leader"), "{preview}");
    assert!(preview.contains("--offline cp-2,cp-3"), "{preview}");
    types(&format!("{} --yes", next()));
    wait_until("the restored API", || {
        playground
            .kubectl(&["get", "configmap", "survivor"])
            .status
            .success()
    });
    types("kubectl ichor status");
    println!("proof: the recovery guide, with only the krew archive: passed");
}
