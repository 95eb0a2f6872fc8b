//! Finds and undoes the last change of a patch in repositories with a history.

use super::*;

type Files<'a> = &'a [(&'a str, Option<&'a str>)];

fn patch(name: &str, value: &str) -> String {
    format!(
        "apiVersion: ichor.maesh.dev/v1alpha1\nkind: TalosConfigPatch\nmetadata:\n  name: {name}\nspec:\n  # Keep this comment.\n  patch: |\n    machine: {{sysctls: {{a: '{value}'}}}}\n"
    )
}

struct History {
    setup: Setup,
    branch: &'static str,
}

impl History {
    async fn new(commits: &[Files<'_>]) -> Self {
        let history = Self {
            setup: Setup::new(Kind::Gitea).await,
            branch: "main",
        };
        for files in commits {
            history.commit(files);
        }
        history
    }

    fn commit(&self, files: Files<'_>) {
        let files: Vec<_> = files
            .iter()
            .map(|(path, text)| (*path, text.map(str::as_bytes)))
            .collect();
        self.setup
            .server
            .repository(|r| r.commit(self.branch, &files));
    }

    async fn checkout(&self) -> Checkout {
        Checkout::open(self.setup.access(), &self.setup.url(), Some(self.branch))
            .await
            .unwrap()
    }

    /// The last change, and the checkout with its undo.
    async fn undo(&self, synced: &[String]) -> Result<(Past, Checkout), String> {
        let checkout = self.checkout().await;
        let object = Object {
            kind: "TalosConfigPatch".to_owned(),
            ..object("tune")
        };
        let sources = [Source {
            variables: Some(Variables::default()),
            ..source("apps", super::Files::Generated)
        }];
        let past = checkout
            .last_change(&sources, &object, synced)
            .await
            .map_err(|error| reason(&error))?;
        let work = if past.before.is_some() {
            Work::Restore(past.earlier.clone())
        } else {
            Work::Remove
        };
        checkout
            .prepare(&sources, &object, &work)
            .await
            .map_err(|error| reason(&error))?;
        Ok((past, checkout))
    }

    /// Checks the files after the undo.
    async fn restores(&self, expected: Files<'_>) -> Past {
        let (past, checkout) = self.undo(&[]).await.unwrap();
        for (file, text) in expected {
            assert_eq!(checkout.read(file).ok().as_deref(), *text, "{file}");
        }
        past
    }
}

const FILE: &str = "apps/tune.yaml";
const ROOT: &str = "apps/kustomization.yaml";

#[tokio::test]
async fn only_the_patch_returns_with_the_text_that_git_had() {
    let file =
        |tune: &str, other: &str| format!("{}---\n{}", patch("tune", tune), patch("other", other));
    let history = History::new(&[
        &[(FILE, Some(&file("${SIZE}", "1")))],
        &[
            (FILE, Some(&file("2", "2"))),
            ("apps/m.yaml", Some(&machine("m"))),
        ],
        // Neither a move nor a later change of another object is the last change.
        &[(FILE, None), ("apps/moved.yaml", Some(&file("2", "3")))],
        &[("README.md", Some("Changed.\n"))],
    ])
    .await;
    let expected = [
        ("apps/moved.yaml", Some(&*file("${SIZE}", "3"))),
        ("apps/m.yaml", Some(&*machine("m"))),
        (FILE, None),
    ];
    let past = history.restores(&expected).await;
    assert!(past.has_variables && !past.is_undo);
}

#[tokio::test]
async fn a_created_patch_is_deleted_and_a_deleted_one_is_restored() {
    let (empty, listed) = (
        "resources:\n  - m.yaml\n",
        "resources:\n  - m.yaml\n  - tune.yaml\n",
    );
    let (text, other) = (patch("tune", "1"), machine("m"));
    let without = [(ROOT, Some(empty)), (FILE, None)];
    let with = [(ROOT, Some(listed)), (FILE, Some(text.as_str()))];
    let history =
        History::new(&[&[(ROOT, Some(empty)), ("apps/m.yaml", Some(&other))], &with]).await;
    assert!(history.restores(&without).await.before.is_none());
    history.commit(&without);
    let past = history.restores(&with).await;
    assert!(past.after.is_none() && !past.is_undo);
    history.commit(&with);
    assert!(history.undo(&[]).await.unwrap().0.is_undo);
}

#[tokio::test]
async fn a_change_that_is_applied_again_after_its_undo_is_a_change() {
    let [good, bad] = ["1", "2"].map(|value| patch("tune", value));
    let history = History::new(&[&[(FILE, Some(&good))]]).await;
    for (text, is_undo) in [(&bad, false), (&good, true), (&bad, false), (&good, true)] {
        history.commit(&[(FILE, Some(text))]);
        assert_eq!(history.undo(&[]).await.unwrap().0.is_undo, is_undo);
    }
}

#[tokio::test]
async fn a_change_in_an_overlay_is_restored_there() {
    let (base, first, second) = (patch("tune", "0"), patch("tune", "1"), patch("tune", "2"));
    let root = "resources: [tune.yaml]\npatches: [{path: overlay.yaml}]\n";
    let overlay = "apps/overlay.yaml";
    let history = History::new(&[
        &[
            (ROOT, Some(root)),
            (FILE, Some(&base)),
            (overlay, Some(&first)),
        ],
        &[(overlay, Some(&second))],
    ])
    .await;
    history
        .restores(&[(overlay, Some(&first)), (FILE, Some(&base))])
        .await;
}

#[tokio::test]
async fn an_encrypted_secret_returns_whole_or_not_at_all() {
    let reference = "apiVersion: ichor.maesh.dev/v1alpha1\nkind: TalosConfigPatch\nmetadata: {name: tune}\nspec: {patchFrom: {secretKeyRef: {name: keys, key: patch}}}\n";
    let secret = |name: &str, data: &str| {
        format!(
            "apiVersion: v1\nkind: Secret\nmetadata: {{name: {name}}}\nstringData: {{patch: 'ENC[{data}]'}}\nsops: {{mac: {data}}}\n"
        )
    };
    let (file, first) = ("apps/keys.yaml", secret("keys", "one"));
    let history = History::new(&[
        &[(FILE, Some(reference)), (file, Some(&first))],
        &[(file, Some(&secret("keys", "two")))],
    ])
    .await;
    history.restores(&[(file, Some(&first))]).await;
    let shared = |data| format!("{}---\n{}", secret("keys", data), secret("others", data));
    history.commit(&[(file, Some(&shared("three")))]);
    history.commit(&[(file, Some(&shared("four")))]);
    assert_eq!(
        history.undo(&[]).await.err().unwrap(),
        "apps/keys.yaml: OtherObjects([\"Secret others\"])"
    );
}

#[tokio::test]
async fn the_search_starts_at_the_synced_revision() {
    let [first, second, third] = ["1", "2", "3"].map(|value| patch("tune", value));
    let history = History::new(&[&[(FILE, Some(&first))], &[(FILE, Some(&second))]]).await;
    let synced = [history.restores(&[(FILE, Some(&first))]).await.commit.id];
    history.commit(&[(FILE, Some(&third))]);
    assert!(
        history
            .undo(&synced)
            .await
            .err()
            .unwrap()
            .contains("not synced yet")
    );
    assert!(
        history
            .undo(&["0".repeat(40)])
            .await
            .err()
            .unwrap()
            .contains("not among the last 200 commits")
    );
    // The undo is merged, but not synced.
    history.commit(&[(FILE, Some(&first))]);
    let (past, checkout) = history.undo(&synced).await.unwrap();
    assert_eq!(
        (past.commit.id, checkout.staged_since("HEAD").await.unwrap()),
        (synced[0].clone(), String::new())
    );
}

#[tokio::test]
async fn updates_of_other_applications_cost_no_build() {
    let (old, new) = (patch("tune", "1"), patch("tune", "2"));
    let application = "other/kustomization.yaml";
    let release = |tag| format!("resources: []\nimages: [{{name: web, newTag: '{tag}'}}]\n");
    // The last change either creates or edits the patch.
    for first in [None, Some(old.as_str())] {
        let history = History::new(&[&[("apps/m.yaml", Some(&machine("m")))]]).await;
        if first.is_some() {
            history.commit(&[(FILE, first)]);
        }
        for tag in 1..20 {
            history.commit(&[(application, Some(&release(tag)))]);
            if tag == 10 {
                history.commit(&[(FILE, Some(&new))]);
            }
        }
        let (past, checkout) = history.undo(&[]).await.unwrap();
        assert_eq!(checkout.read(FILE).ok().as_deref(), first);
        assert!(!past.is_undo);
        let log = checkout.run(&["reflog", "HEAD"]).await.unwrap();
        // The last checkout returns to the head of the branch.
        let builds = log.matches("reset: moving to").count() - 1;
        assert!((2..=5).contains(&builds), "{log}");
    }
}

#[tokio::test]
async fn an_edit_of_any_kustomization_that_modifies_the_patch_is_its_last_change() {
    let priority = |value| {
        format!(
            "patches:\n  - target: {{kind: TalosConfigPatch}}\n    patch: |\n      - {{op: add, path: /spec/priority, value: {value}}}\n"
        )
    };
    let component = "apiVersion: kustomize.config.k8s.io/v1alpha1\nkind: Component\ncommonAnnotations: {a: b}\n";
    let kustomizations = [
        (ROOT, "resources: [../middle]\ncomponents: [../part]\n"),
        ("middle/kustomization.yaml", "resources: [../base]\n"),
        ("base/kustomization.yaml", "resources: [tune.yaml]\n"),
        ("part/kustomization.yaml", component),
    ];
    // After a removal, no entry of the kustomization shows that the file once modified the patch.
    let cases = [false, true].map(|is_removed| kustomizations.map(|entry| (entry, is_removed)));
    for ((file, text), is_removed) in cases.into_iter().flatten() {
        let history = History::new(&[
            &kustomizations.map(|(file, text)| (file, Some(text))),
            &[("base/tune.yaml", Some(&patch("tune", "1")))],
            &[(file, Some(&format!("{text}{}", priority(7))))],
        ])
        .await;
        let mut expected = [None, Some(7)];
        if is_removed {
            history.commit(&[(file, Some(text))]);
            expected.reverse();
        }
        history.commit(&[("README.md", Some("Changed.\n"))]);
        let object = Object {
            kind: "TalosConfigPatch".to_owned(),
            ..object("tune")
        };
        let sources = [source("apps", super::Files::Generated)];
        let checkout = history.checkout().await;
        let past = checkout.last_change(&sources, &object, &[]).await.unwrap();
        let priorities = [past.before, past.after].map(|p| p.unwrap()["spec"]["priority"].as_u64());
        assert_eq!(priorities, expected, "{file}");
    }
}
