//! `check` runs without a server, a kubeconfig or a home directory.

mod damage;
mod input;
mod merge;

use std::path::PathBuf;

use serde_json::Value;

use crate::support::{Ran, ichor_env};

const KEY: &str = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";
const FILES: [&str; 4] = ["cluster.yaml", "machines.yaml", "patches.yaml", "rbac.yaml"];

/// A Git repository whose first commit has the Argo CD example in `demo`.
struct Repository(tempfile::TempDir);

fn examples() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../deploy/examples")
}

fn run(words: &str, input: Option<&str>) -> Ran {
    let path = format!(
        "{}:{}",
        ichor_git_hosts::kubectl(),
        std::env::var("PATH").unwrap()
    );
    ichor_env(&[("PATH", &path)], &format!("check {words}"), input)
}

fn patch(name: &str, target: &str, text: &str) -> String {
    format!(
        "---\napiVersion: ichor.maesh.dev/v1alpha1\nkind: TalosConfigPatch\nmetadata: {{name: {name}}}\nspec:\n  clusterRef: {{name: demo}}\n  target: {{{target}}}\n  patch: {}\n",
        Value::from(text)
    )
}

#[track_caller]
fn assert_prints(ran: &Ran, code: u8, parts: &[&str]) {
    let text = format!("{}{}", ran.out, ran.err);
    assert_eq!(ran.code, code, "{text}");
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}

impl Repository {
    fn new() -> Self {
        let repository = Self(tempfile::tempdir().unwrap());
        for file in FILES {
            let text = std::fs::read_to_string(examples().join("argocd/talos/demo").join(file));
            repository.write(file, text.unwrap().replace("PUBLIC_KEY", KEY));
        }
        repository.git("init -qb main");
        repository.commit();
        repository
    }

    fn path(&self, file: &str) -> PathBuf {
        self.0.path().join("demo").join(file)
    }

    fn read(&self, file: &str) -> String {
        std::fs::read_to_string(self.path(file)).unwrap()
    }

    fn write(&self, file: &str, content: impl AsRef<[u8]>) {
        std::fs::create_dir_all(self.path(file).parent().unwrap()).unwrap();
        std::fs::write(self.path(file), content).unwrap();
    }

    #[track_caller]
    fn edit(&self, file: &str, from: &str, to: &str) {
        assert!(self.read(file).contains(from), "{from}");
        self.write(file, self.read(file).replacen(from, to, 1));
    }

    fn git(&self, words: &str) -> String {
        let mut git = std::process::Command::new("git");
        git.args(["-c", "user.name=a", "-c", "user.email=a@example.com"]);
        let output = git
            .args(words.split(' '))
            .env("GIT_CONFIG_GLOBAL", "/dev/null")
            .current_dir(&self.0)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn commit(&self) {
        self.git("add -A");
        self.git("commit -qm Change");
    }

    fn check(&self, flags: &str) -> Ran {
        let mut ran = run(
            &format!("{} {flags}", self.0.path().join("demo").display()),
            None,
        );
        let root = format!("{}/", self.0.path().display());
        (ran.out, ran.err) = (ran.out.replace(&root, ""), ran.err.replace(&root, ""));
        ran
    }

    /// Checks the working tree against `HEAD`, and then discards its changes.
    fn merge(&self) -> Ran {
        let ran = self.check("--from HEAD");
        self.git("add -A");
        self.git("reset -q --hard");
        ran
    }
}

#[test]
fn a_restore_is_refused_unless_git_already_has_it() {
    let repository = Repository::new();
    let restore = "apiVersion: ichor.maesh.dev/v1alpha1\nkind: TalosOperation\nmetadata: {name: old}\nspec:\n  clusterRef: {name: demo}\n  etcdRestore: {machineRef: {name: cp-1}, source: {file: a.db}}\n";
    repository.write("restore.yaml", restore);
    let refused = repository.check("--from HEAD");
    assert_prints(&refused, 4, &["spec.etcdRestore is not supported"]);
    repository.commit();
    assert_prints(&repository.check("--from HEAD"), 0, &[]);
}

#[test]
fn the_examples_pass_once_they_have_a_key() {
    for setup in ["argocd", "flux", "single-node"] {
        let directory = examples().join(setup).join("talos/demo");
        assert_prints(
            &run(&directory.display().to_string(), None),
            4,
            &["recipients[0] is not a native age public key"],
        );
        let files = directory
            .read_dir()
            .unwrap()
            .chain(examples().join("patches").read_dir().unwrap());
        let texts: Vec<_> = files
            .map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap())
            .collect();
        assert_prints(
            &run("-", Some(&texts.join("\n---\n").replace("PUBLIC_KEY", KEY))),
            0,
            &["found nothing"],
        );
    }
}

#[test]
fn a_refusal_names_its_file_line_and_field() {
    let repository = Repository::new();
    for (file, from, to, expected) in [
        (
            "cluster.yaml",
            "count: 3",
            "count: 2",
            "cluster.yaml:10: TalosCluster demo: spec.controlPlane.count: ",
        ),
        (
            "cluster.yaml",
            "delay: 2m",
            "dealy: 2m",
            "cluster.yaml:39: TalosCluster demo: spec.rollout.dealy: unknown field (did you mean delay?)",
        ),
        (
            "cluster.yaml",
            "mode: Manage",
            "mode: manage",
            "spec.mode: must be ",
        ),
        (
            "cluster.yaml",
            "25%",
            "125%",
            "spec.workers.maxUnavailable: ",
        ),
        (
            "cluster.yaml",
            "Europe/Berlin",
            "Europe/Bonn",
            "cluster.yaml:41: TalosCluster demo: spec.rollout.windows[0].timeZone",
        ),
        (
            "cluster.yaml",
            ">= spec.replicas",
            ">= replicas",
            "spec.rollout.healthChecks[0].expression uses the unknown name",
        ),
        (
            "cluster.yaml",
            "https://s3",
            "s3",
            "spec.backup.s3.endpoint must be",
        ),
        (
            "cluster.yaml",
            "name: demo\n",
            "name: demo\n  finalizers: [ichor.maesh.dev/x]\n",
            "[rule: finalizer]",
        ),
        (
            "machines.yaml",
            "192.0.2.12",
            "192.0.2.11:50000",
            "TalosMachine cp-2: spec.address \"192.0.2.11:50000\" is already used by TalosMachine cp-1",
        ),
        (
            "machines.yaml",
            "role: worker",
            "role: controlplane",
            "spec.role: ",
        ),
        ("machines.yaml", "name: cp-2", "name: cp-1", "defined twice"),
        ("patches.yaml", "sysctls", "sysctl", "the patch is invalid"),
        (
            "patches.yaml",
            "maesh.dev",
            "maesh.io",
            "apiVersion: must be ichor.maesh.dev/v1alpha1",
        ),
        (
            "patches.yaml",
            "TalosConfigPatch",
            "TalosConfigPath",
            "(did you mean TalosConfigPatch?)",
        ),
    ] {
        repository.edit(file, from, to);
        assert_prints(
            &repository.merge(),
            4,
            &["This change would be refused.", expected],
        );
    }
}

#[test]
fn what_the_files_do_not_tell_is_listed_and_passes() {
    let repository = Repository::new();
    repository.edit("cluster.yaml", KEY, "'${AGE_KEY}'");
    repository.edit("cluster.yaml", "v1.14.1", "${TALOS}");
    repository.edit("machines.yaml", "192.0.2.11", "${FIRST}");
    repository.edit("patches.yaml", "spec:", "sops: {mac: x}\nspec:");
    let secret = patch("hidden", "role: worker", "").replace(
        "patch: \"\"",
        "patchFrom: {secretKeyRef: {name: s, key: k}}",
    );
    repository.write("secret.yaml", secret);
    let ran = repository.check("--from HEAD");
    assert_prints(
        &ran,
        0,
        &[
            "${variables}",
            "inotify-worker: the manifest is encrypted",
            "the patch in Secret s",
            "whether the machines run this Talos version",
        ],
    );
    assert!(!ran.out.contains("delete"), "{}", ran.out);

    repository.edit("cluster.yaml", "delay: 2m", "dealy: ${DELAY}");
    assert_prints(&repository.check(""), 4, &["dealy: unknown field"]);
}

#[test]
fn no_format_has_a_value_of_a_patch_or_active_markup() {
    let repository = Repository::new();
    let texts = [
        "machine: {sysctls: {'@all <img>': hunter2}}",
        "machine: {token: hunter2}",
        "machine: {kubelet: hunter2}",
        "[hunter2",
    ];
    let patches = texts
        .iter()
        .enumerate()
        .map(|(n, text)| patch(&format!("p{n}"), "role: worker", text));
    repository.write("new.yaml", patches.collect::<String>());
    repository.edit(
        "cluster.yaml",
        "delay: 2m",
        "'[a](https://example.com)': hunter2",
    );
    for flags in ["", "-o json", "-o yaml", "--markdown"] {
        let ran = repository.check(&format!("--from HEAD {flags}"));
        assert_prints(&ran, 4, &["p1", "p2", "p3"]);
        assert!(!ran.out.contains("hunter2"), "{}", ran.out);
    }
    let markdown = repository.check("--from HEAD --markdown").out;
    let outside: String = markdown.split('`').step_by(2).collect();
    assert!(
        markdown.contains("example.com") && !outside.contains(['@', '<', '[']),
        "{markdown}"
    );
}

#[test]
fn config_plan_reads_a_directory_and_names_the_other_objects() {
    let (repository, cluster) = (Repository::new(), crate::support::Cluster::start());
    let ran = crate::support::ichor(
        &cluster,
        &format!("config plan -f {}", repository.path("").display()),
    );
    assert_prints(
        &ran,
        0,
        &[
            "inotify-worker",
            "Not checked: TalosCluster demo, TalosMachine cp-1",
            "kubectl ichor check",
        ],
    );
}

/// The health checks list the reasons that are no failure.
#[test]
fn the_optional_health_checks_fail_for_exactly_the_reasons_that_need_action() {
    use ichor_api::conditions::UpgradeReason;
    for file in ["flux/optional/health.yaml", "argocd/optional/health.yaml"] {
        let text = std::fs::read_to_string(examples().join(file)).unwrap();
        let list = text
            .lines()
            .find(|line| line.contains("VersionsMatch"))
            .unwrap();
        let words: Vec<_> = list.split(|c: char| !c.is_alphabetic()).collect();
        for reason in UpgradeReason::ALL.iter().map(|own| own.as_str()) {
            assert_eq!(
                words.contains(&reason),
                !ichor_api::reason::Reason::named(reason).is_obstacle(),
                "{file}: {reason}"
            );
        }
    }
}
