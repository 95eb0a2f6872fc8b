//! Tests of proposals against a mock Git host, with the real `git` and `kubectl`.

mod hosts;
mod layouts;
mod past;
mod random;

use ichor_api::cluster::GitProvider;
use ichor_git_hosts::{Kind, Server};
use serde_json::{Value, json};

use super::source::{Files, Source, Variables};
use super::*;

/// A test Git host, and the home directory of a user who can access it.
struct Setup {
    server: Server,
    home: tempfile::TempDir,
}

impl Setup {
    async fn new(kind: Kind) -> Self {
        let server = Server::start(kind, &[("README.md", "Hello.\n")])
            .await
            .unwrap();
        let home = tempfile::tempdir().unwrap();
        Self { server, home }
    }

    fn access(&self) -> Access {
        let path = std::env::var("PATH").unwrap_or_default();
        let path = format!("{}:{path}", ichor_git_hosts::kubectl());
        let home = self.home.path().display().to_string();
        let vars = [
            ("PATH", path),
            // Garbage collection takes a third of a short run of kubectl.
            ("GOGC", "off".to_owned()),
            ("HOME", home.clone()),
            ("TMPDIR", home),
            (
                "GIT_CONFIG_GLOBAL",
                self.server.git_config().display().to_string(),
            ),
        ];
        Access {
            env: Env {
                vars: vars.map(|(k, v)| (k.to_owned(), v)).into(),
            },
            interactive: false,
            provider: None,
            secret: Err(String::new()),
        }
    }

    fn url(&self) -> String {
        format!("{}/acme/infra.git", self.server.url())
    }

    /// Commits files to a new branch, and checks it out.
    async fn checkout(&self, branch: &str, files: &[(&str, &str)]) -> Checkout {
        let files: Vec<_> = files
            .iter()
            .map(|(p, t)| (*p, Some(t.as_bytes())))
            .collect();
        self.server.repository(|r| r.commit(branch, &files));
        Checkout::open(self.access(), &self.url(), Some(branch))
            .await
            .unwrap()
    }
}

fn object(name: &str) -> Object {
    Object {
        group: "ichor.maesh.dev".to_owned(),
        kind: "TalosMachine".to_owned(),
        namespace: "default".to_owned(),
        name: name.to_owned(),
    }
}

fn machine(name: &str) -> String {
    format!(
        "apiVersion: ichor.maesh.dev/v1alpha1\nkind: TalosMachine\nmetadata:\n  name: {name}\nspec:\n  approved: false # wait\n"
    )
}

fn approved() -> Work {
    let path = &["spec", "approved"];
    let value = true.into();
    Work::Set(vec![Change { path, value }], None)
}

fn source(path: &str, files: Files) -> Source {
    Source {
        path: path.to_owned(),
        files,
        default_namespace: "default".to_owned(),
        ..Source::default()
    }
}

/// The type of an error and the file that it names, without its wording.
fn reason(error: &Error) -> String {
    match error {
        Error::Manual { file, cause } => format!("{file}: {cause:?}"),
        other => format!("{other:?}"),
    }
}

/// Prepares `work` for `name`. Returns the changed lines, or the error.
async fn outcome(
    setup: &Setup,
    files: &[(&str, &str)],
    source: &Source,
    name: &str,
    work: &Work,
) -> Result<Vec<String>, String> {
    static NUMBER: std::sync::atomic::AtomicUsize = std::sync::atomic::AtomicUsize::new(0);
    let number = NUMBER.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
    let checkout = setup.checkout(&format!("case-{number}"), files).await;
    let prepared = checkout
        .prepare(std::slice::from_ref(source), &object(name), work)
        .await;
    let prepared = prepared.map_err(|error| reason(&error))?;
    let lines = prepared.patch.lines().filter(|line| {
        line.starts_with(['+', '-']) && !line.starts_with("+++") && !line.starts_with("---")
            || line.starts_with("+++ b/")
    });
    Ok(lines.map(str::to_owned).chain(prepared.notes).collect())
}

const APPROVED: [&str; 2] = ["-  approved: false # wait", "+  approved: true # wait"];

#[tokio::test]
async fn approval_edits_only_an_unambiguous_machine() {
    let setup = Setup::new(Kind::Gitea).await;
    let (m1, m2) = (machine("m1"), machine("m2"));
    let both = format!("{m1}---\n{m2}");
    let sops = format!("{m1}sops: {{mac: x}}\n");
    let patch = "patches:\n- target: {kind: TalosMachine}\n  patch: |\n    - {op: add, path: /spec/approved, value: false}\n";
    let own = format!("resources: [m.yaml]\n{patch}");
    let shared = [
        ("apps/kustomization.yaml", "resources: [a, b]\n"),
        (
            "apps/a/kustomization.yaml",
            "namePrefix: a-\nresources: [../../base]\n",
        ),
        (
            "apps/b/kustomization.yaml",
            "namePrefix: b-\nresources: [../../base]\n",
        ),
        ("base/kustomization.yaml", "resources: [m.yaml]\n"),
        ("base/m.yaml", m1.as_str()),
    ];
    let component = [
        (
            "apps/kustomization.yaml",
            "resources: [m.yaml]\ncomponents: [../c]\n",
        ),
        ("apps/m.yaml", m1.as_str()),
        (
            "c/kustomization.yaml",
            &format!("apiVersion: kustomize.config.k8s.io/v1alpha1\nkind: Component\n{patch}"),
        ),
    ];
    let chart = [
        (
            "apps/kustomization.yaml",
            "resources: [m]\nhelmCharts: [{name: x, version: 1.0.0}]\n",
        ),
        ("apps/m/kustomization.yaml", "resources: [m.yaml]\n"),
        ("apps/m/m.yaml", m1.as_str()),
    ];
    let docs = || source("apps", Files::default());
    let one = |file: &str| {
        Ok::<_, &str>(
            [
                vec![format!("+++ b/{file}")],
                APPROVED.map(str::to_owned).to_vec(),
            ]
            .concat(),
        )
    };
    let remote = format!("resources: [m.yaml, '{}/base?ref=v1']\n", setup.url());
    for (files, name, expected) in [
        (
            &[("apps/m.yaml", both.as_str())][..],
            "m1",
            one("apps/m.yaml"),
        ),
        (&[("apps/x/m.yaml", &both)], "m2", one("apps/x/m.yaml")),
        (
            &[("apps/m.yaml", &m1), ("apps/n.yaml", &m1)],
            "m1",
            Err("CannotTell"),
        ),
        (&[("apps/m.yaml", &m1)], "m3", Err("NotInGit")),
        (
            &[("apps/m.yaml", &sops)],
            "m1",
            Err("apps/m.yaml: Encrypted"),
        ),
        (
            &[("apps/Chart.yaml", "name: x\n"), ("apps/m.yaml", &m1)],
            "m1",
            Err("Impossible"),
        ),
        (
            &[("apps/kustomization.yaml", &own), ("apps/m.yaml", &both)],
            "m1",
            Err(r#"apps/kustomization.yaml: OtherObjects(["TalosMachine m2"])"#),
        ),
        (&component, "m1", Err("c/kustomization.yaml: BroadPatch")),
        (
            &shared,
            "a-m1",
            Err(r#"base/m.yaml: OtherObjects(["TalosMachine b-m1"])"#),
        ),
        (&shared[1..], "a-m1", Err("NotInGit")),
        (&chart, "m1", one("apps/m/m.yaml")),
        (
            &[("apps/kustomization.yaml", &remote), ("apps/m.yaml", &m1)],
            "m1",
            one("apps/m.yaml"),
        ),
    ] {
        let told = outcome(&setup, files, &docs(), name, &approved()).await;
        match (told, expected) {
            (Ok(lines), Ok(wanted)) => assert_eq!(lines[..wanted.len()], wanted, "{files:?}"),
            (Err(why), Err(part)) => assert!(why.contains(part), "{part}: {why}"),
            other => panic!("{other:?}: {files:?}"),
        }
    }
    let overlay = [
        (
            "apps/kustomization.yaml",
            "namePrefix: a-\nresources: [../base]\n",
        ),
        shared[3],
        shared[4],
    ];
    let lines = outcome(&setup, &overlay, &docs(), "a-m1", &approved())
        .await
        .unwrap();
    assert_eq!(lines[1..3], APPROVED);
    assert!(lines[3].contains("base/m.yaml"), "{lines:?}");
}

#[tokio::test]
async fn overlay_from_the_gitops_object_is_applied() {
    let setup = Setup::new(Kind::Gitea).await;
    let m1 = machine("m1");
    let files = [
        ("apps/a/m.yaml", m1.as_str()),
        (
            "c/kustomization.yaml",
            "apiVersion: kustomize.config.k8s.io/v1alpha1\nkind: Component\npatches: [{target: {kind: TalosMachine}, patch: '- {op: add, path: /spec/approved, value: false}'}]\n",
        ),
    ];
    let flux = |overlay: Value| Source {
        overlay: overlay.as_object().cloned().unwrap(),
        ..source("apps", Files::Generated)
    };
    let named = flux(json!({"namePrefix": "x-"}));
    assert!(
        outcome(&setup, &files, &named, "x-m1", &approved())
            .await
            .is_ok()
    );
    assert!(
        outcome(&setup, &files, &named, "m1", &approved())
            .await
            .is_err()
    );
    let component = flux(json!({"components": ["../c"]}));
    let why = outcome(&setup, &files, &component, "m1", &approved())
        .await
        .unwrap_err();
    assert!(why.contains("c/kustomization.yaml: BroadPatch"), "{why}");
    let filled = m1.replace("false", "${approved}");
    let mut source = flux(json!({}));
    source.variables = Some(Variables::default());
    let why = outcome(
        &setup,
        &[("apps/m.yaml", &filled)],
        &source,
        "m1",
        &approved(),
    )
    .await;
    assert!(why.unwrap_err().contains("apps/m.yaml: Variable"));
}

#[tokio::test]
async fn removal_deletes_the_file_and_its_kustomization_entry_together() {
    let setup = Setup::new(Kind::Gitea).await;
    let (m1, m2) = (machine("m1"), machine("m2"));
    let docs = || source("apps", Files::default());
    let listed = "resources: # all\n- m1.yaml # the first\n- m2.yaml\n";
    let files = [
        ("apps/kustomization.yaml", listed),
        ("apps/m1.yaml", m1.as_str()),
        ("apps/m2.yaml", &m2),
    ];
    let lines = outcome(&setup, &files, &docs(), "m1", &Work::Remove)
        .await
        .unwrap();
    assert!(
        lines.contains(&"-- m1.yaml # the first".to_owned()),
        "{lines:?}"
    );
    assert!(!lines.iter().any(|line| line.contains("m2")), "{lines:?}");
    let alone = [
        ("apps/kustomization.yaml", "resources: [m1.yaml]\n"),
        files[1],
    ];
    let lines = outcome(&setup, &alone, &docs(), "m1", &Work::Remove)
        .await
        .unwrap();
    assert!(lines.contains(&"+resources: []".to_owned()), "{lines:?}");
    let why = outcome(&setup, &files[1..2], &docs(), "m1", &Work::Remove)
        .await
        .unwrap_err();
    assert_eq!(why, "apps/m1.yaml: LastFile");
    assert_eq!(
        outcome(&setup, &files, &docs(), "m9", &Work::Remove)
            .await
            .unwrap(),
        [""; 0]
    );
    // An object that is not in Git is added.
    let manifest = json!({"apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosMachine",
        "metadata": {"name": "m3", "namespace": "default"}, "spec": {"approved": true}});
    let add = Work::Set(Vec::new(), Some(manifest));
    let lines = outcome(&setup, &files, &docs(), "m3", &add).await.unwrap();
    assert!(
        lines.contains(&"+- talosmachine-m3.yaml".to_owned()),
        "{lines:?}"
    );
}

#[tokio::test]
async fn hostile_repository_cannot_run_read_or_fetch_anything() {
    let setup = Setup::new(Kind::Gitea).await;
    let marker = setup.home.path().join("ran");
    let touch = format!("#!/bin/sh\ntouch {}\n", marker.display());
    let attributes = "*.yaml filter=evil\n";
    let m1 = machine("m1");
    let outside = setup.home.path().join("outside.yaml");
    std::fs::write(&outside, &m1).unwrap();
    let link = format!("resources: [{}]\n", outside.display());
    // The user's hooks path points inside each repository.
    let mut access = setup.access();
    for (n, (key, value)) in [("core.hooksPath", ".githooks")].iter().enumerate() {
        access
            .env
            .vars
            .insert(format!("GIT_CONFIG_KEY_{n}"), (*key).to_owned());
        access
            .env
            .vars
            .insert(format!("GIT_CONFIG_VALUE_{n}"), (*value).to_owned());
    }
    access
        .env
        .vars
        .insert("GIT_CONFIG_COUNT".to_owned(), "1".to_owned());
    let files = [
        (".githooks/post-checkout", touch.as_str()),
        (".githooks/pre-commit", &touch),
        (".gitattributes", attributes),
        ("apps/kustomization.yaml", &link),
    ];
    let files: Vec<_> = files
        .iter()
        .map(|(p, t)| (*p, Some(t.as_bytes())))
        .collect();
    setup.server.repository(|r| r.commit("hostile", &files));
    let checkout = Checkout::open(access, &setup.url(), Some("hostile"))
        .await
        .unwrap();
    let sources = [source("apps", Files::default())];
    let refused = checkout.prepare(&sources, &object("m1"), &approved()).await;
    assert!(refused.is_err(), "{refused:?}");
    assert!(!marker.exists());
    // A symlink that points outside the repository.
    let outside_path = outside.display().to_string();
    setup.server.repository(|r| {
        r.write(
            "linked",
            "apps/kustomization.yaml",
            Some(b"resources: [m.yaml]\n"),
        );
        r.link("linked", "apps/m.yaml", &outside_path);
    });
    let linked = Checkout::open(setup.access(), &setup.url(), Some("linked"))
        .await
        .unwrap();
    let refused = linked.prepare(&sources, &object("m1"), &approved()).await;
    assert!(refused.is_err(), "{refused:?}");
    assert_eq!(std::fs::read_to_string(&outside).unwrap(), m1);
}

#[tokio::test]
async fn pull_requests_are_opened_found_and_renamed_on_each_provider() {
    for (kind, provider) in [
        (Kind::GitHub, GitProvider::Github),
        (Kind::GitLab, GitProvider::Gitlab),
        (Kind::Gitea, GitProvider::Gitea),
    ] {
        let setup = Setup::new(kind).await;
        setup
            .server
            .with(|state| state.token = Some("s3cret".to_owned()));
        let mut access = setup.access();
        access.provider = Some(provider);
        access.secret = Ok(Secret {
            host: setup.server.url(),
            token: "s3cret".to_owned(),
        });
        let m1 = machine("m1");
        setup
            .server
            .repository(|r| r.write("main", "apps/m.yaml", Some(m1.as_bytes())));
        let (sources, object) = ([source("apps", Files::default())], object("m1"));
        let propose = async |access: &Access, overridden: bool| {
            let checkout = Checkout::open(access.clone(), &setup.url(), None)
                .await
                .unwrap();
            let prepared = checkout
                .prepare(&sources, &object, &approved())
                .await
                .unwrap();
            let description = Description {
                is_undo: false,
                verb: "approve",
                title: "approve m1".to_owned(),
                body: "Why.".to_owned(),
                overridden,
            };
            checkout
                .propose(&prepared, &description)
                .await
                .unwrap()
                .outcome
        };
        assert!(
            matches!(propose(&access, false).await, Outcome::Opened(r) if r.branch == "ichor/approve-m1" && r.base == "main")
        );
        let again = propose(&access, true).await;
        assert!(
            matches!(&again, Outcome::AlreadyOpen(r) if r.number == 1),
            "{again:?}"
        );
        setup.server.repository(|r| {
            assert_eq!(r.pulls[0].title, "[override] approve m1");
            assert_eq!(r.changed(&r.pulls[0]), APPROVED);
            r.merge(1).unwrap();
            // After a revert, a new proposal must not reuse the merged branch.
            r.write("main", "apps/m.yaml", Some(m1.as_bytes()));
        });
        assert!(
            matches!(propose(&access, false).await, Outcome::Opened(r) if r.branch == "ichor/approve-m1-2")
        );
        // Without an API token, the branch is pushed and the user opens the pull request.
        access.secret = Err(String::new());
        setup.server.with(|state| state.token = None);
        setup.server.repository(|r| r.pulls.clear());
        for _ in 0..2 {
            let pushed = propose(&access, false).await;
            assert!(
                matches!(&pushed, Outcome::Pushed { branch, link: None } if branch == "ichor/approve-m1-2"),
                "{pushed:?}"
            );
        }
    }
}
