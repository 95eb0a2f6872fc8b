//! Tests sources other than one plain directory: charts, OCI artifacts, version ranges,
//! ResourceSets, multi-source Applications and Flux variables.

use base64::Engine as _;
use ichor_fake_kubernetes::resources::{CONFIG_MAP, HELM_RELEASE, RESOURCE_SET, Resource, SECRET};
use serde_json::{Value, json};

use super::removing::adopted;
use super::setup::{
    APPLICATION, FILE, GIT_REPOSITORY, KUSTOMIZATION, MACHINES, PATCHES, PATCHES_FILE, PAUSE,
    Setup, TEXT, assert_reverts, json_of, placed,
};
use crate::support::status;

fn argocd() -> Setup {
    Setup::new().declares().argocd()
}

fn flux() -> Setup {
    Setup::new().declares().flux()
}

fn chart() -> Value {
    json!({"repoURL": "https://charts.example.com", "chart": "machines", "targetRevision": "1.x"})
}

fn directory(url: &str, path: &str) -> Value {
    json!({"repoURL": url, "path": path, "targetRevision": "main"})
}

fn owned_by(resource: Resource, label: &str) -> Setup {
    let setup = Setup::new().declares();
    setup
        .api
        .put(placed(resource, "flux-system", "infra", json!({})));
    let labels =
        json!({format!("{label}/name"): "infra", format!("{label}/namespace"): "flux-system"});
    setup.patch("tm/m1", json!({"metadata": {"labels": labels}}));
    setup
}

pub fn helm_release() -> Setup {
    owned_by(HELM_RELEASE, "helm.toolkit.fluxcd.io")
}

pub fn resource_set() -> Setup {
    owned_by(RESOURCE_SET, "resourceset.fluxcd.controlplane.io")
}

pub fn oci() -> Setup {
    flux().spec(
        KUSTOMIZATION,
        "sourceRef",
        json!({"kind": "OCIRepository", "name": "infra"}),
    )
}

/// An Application whose objects come from its chart, not from its directory.
pub fn from_a_chart() -> Setup {
    let setup = argocd();
    setup.commit(
        "extra/a.yaml",
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n",
    );
    let sources = json!([chart(), directory(&setup.url, "extra")]);
    setup.spec(APPLICATION, "sources", sources)
}

/// A Kustomization in which the names `m1` and `p1` end in the variable `N`.
fn with_variables(post_build: Value) -> Setup {
    let setup = flux().spec(KUSTOMIZATION, "postBuild", post_build);
    let machines = MACHINES.replace("name: m1", "name: m${N}");
    setup.commit(FILE, &machines.replace("192.0.2.1", "${PRIVATE}"));
    setup.commit(PATCHES_FILE, &PATCHES.replace("name: p1", "name: p${N}"));
    setup
}

fn with_an_unreadable_secret() -> Setup {
    let setup = with_variables(
        json!({"substituteFrom": [{"kind": "Secret", "name": "vars", "optional": true}]}),
    );
    unreadable(setup, "/secrets/")
}

#[test]
fn an_override_without_a_pull_request_still_warns_of_the_revert() {
    let suspend = "kubectl -n flux-system patch kustomizations.kustomize.toolkit.fluxcd.io infra";
    for (setup, when, pause) in [
        (oci(), "atNextInterval", suspend),
        (
            flux().spec(GIT_REPOSITORY, "ref", json!({"semver": ">=1"})),
            "atNextInterval",
            suspend,
        ),
        (
            helm_release(),
            "stays",
            "patch helmreleases.helm.toolkit.fluxcd.io infra",
        ),
        (
            resource_set(),
            "atNextInterval",
            "fluxcd.controlplane.io/reconcile=disabled",
        ),
        (
            argocd().spec(APPLICATION, "source", chart()),
            "revertedNow",
            PAUSE,
        ),
        (Setup::new().argocd(), "revertedNow", PAUSE),
    ] {
        let ran = setup.ichor("approve m1 --override --context one -o json");
        assert_eq!((ran.code, setup.approved("m1")), (0, true), "{ran:?}");
        let record = json_of(&ran);
        let command = record["notice"]
            .as_str()
            .unwrap()
            .lines()
            .skip_while(|line| *line != "To pause syncing:")
            .nth(1)
            .unwrap();
        assert!(
            command.contains(pause) && command.ends_with("--context one"),
            "{record}"
        );
        assert_eq!(record["revert"]["when"], when);
        assert_eq!(record["git"], "manual");
        let checked = json_of(&setup.ichor("override check m1 -o json"));
        assert_eq!(checked["revert"], record["revert"]);

        // Repeating the command reports the same file, which still holds the change.
        let again = json_of(&setup.ichor("approve m1 --override -o json"));
        assert_eq!(json!([again["savedChange"]]), json!(setup.patches()));
        let saved = std::fs::read_to_string(&setup.patches()[0]).unwrap();
        let saved: Value = serde_saphyr::from_str(&saved).unwrap();
        assert_eq!(saved["spec"]["approved"], true);
    }
}

#[test]
fn an_object_of_a_resource_set_is_not_written_without_override() {
    let setup = resource_set();
    for (command, code) in [("approve m1", 3), ("where m1", 1)] {
        let ran = setup.exits(code, command);
        assert!(ran.err.contains("ResourceSet flux-system/infra"), "{ran:?}");
    }
    assert!(setup.steps().is_empty());
}

#[test]
fn a_partly_rendered_source_fails_and_saves_the_change() {
    for layout in [from_a_chart, with_an_unreadable_secret] {
        for command in [
            "config delete-patch p1",
            "remove m1 --yes",
            "approve m1",
            "config update-patch p1 -f -",
        ] {
            let setup = if command.starts_with("remove") {
                adopted(layout())
            } else {
                layout()
            };
            let run = |flags: &str| {
                let ran = setup.piped(&format!("{command} {flags}"), &TEXT.replace("1000", "2"));
                assert_eq!(
                    (ran.code, setup.requests()),
                    (1, 0),
                    "{command} {flags}: {ran:?}"
                );
                ran
            };
            let objects = || ["tm/m1", "tm/m2", "tcp/p1", "tcp/p2"].map(|key| setup.get(key));
            let before = objects();
            run("--dry-run=server");
            assert!(setup.patches().is_empty(), "{command}");

            let ran = run("");
            assert_eq!(objects(), before, "{command}");
            assert_eq!(setup.patches().len(), 1, "{command}: {ran:?}");
            assert!(
                ran.err.contains(setup.patches()[0].to_str().unwrap()),
                "{ran:?}"
            );

            let record = json_of(&run("--override -o json"));
            assert_ne!(objects(), before, "{command}");
            assert_eq!(record["git"], "cannotTell");
            assert_reverts(&record);
            let saved = std::fs::read_to_string(record["savedChange"].as_str().unwrap()).unwrap();
            if record["action"] == "update-override" {
                assert!(saved.ends_with("+    fs.file-max: \"2\"\n"), "{saved}");
                continue;
            }
            let saved: Value = serde_saphyr::from_str(&saved).unwrap();
            assert_eq!(saved["metadata"]["name"], record["object"]["name"]);
            assert_eq!(
                saved["$patch"] == "delete",
                record["action"] == "delete-override"
            );
        }
    }
}

#[test]
fn a_multi_source_application_uses_the_declared_repository() {
    let setup = argocd();
    let other = setup.url.replace("infra", "other");
    let sources = json!([
        chart(),
        directory(&setup.url, "clusters/demo"),
        directory(&other, "apps")
    ]);
    let setup = setup.spec(APPLICATION, "sources", sources);
    setup.exits(0, "approve m1");
    assert_eq!(setup.request().0.len(), 2);
    assert_eq!(json_of(&setup.ichor("where m1 -o json"))["file"], FILE);

    // An object that is missing from this repository may come from the other one.
    let sources = json!([
        directory(&other, "apps"),
        directory(&setup.url, "clusters/demo")
    ]);
    let setup = setup.spec(APPLICATION, "sources", sources);
    setup
        .git
        .repository(|r| r.write("main", PATCHES_FILE, None));
    let ran = setup.ichor("config delete-patch p1 --override -o json");
    assert_eq!(json_of(&ran)["git"], "cannotTell");
}

#[test]
fn flux_variables_identify_the_object_and_secret_values_stay_private() {
    let encode = |text: &str| base64::engine::general_purpose::STANDARD.encode(text);
    let from = json!([
        {"kind": "ConfigMap", "name": "vars"},
        {"kind": "Secret", "name": "vars"},
        {"kind": "Secret", "name": "absent", "optional": true},
    ]);
    // Later entries take precedence, and inline values over all of them.
    for (config_map, mut secret, inline) in [
        ("1", json!({}), json!({})),
        ("7", json!({"N": encode("1")}), json!({})),
        ("7", json!({"N": encode("8")}), json!({"N": "1"})),
    ] {
        let setup = with_variables(json!({"substitute": inline, "substituteFrom": from}));
        secret["PRIVATE"] = json!(encode("hunter2"));
        for (kind, data) in [(CONFIG_MAP, json!({"N": config_map})), (SECRET, secret)] {
            setup
                .api
                .put(placed(kind, "flux-system", "vars", json!({"data": data})));
        }
        let ran = setup.ichor("approve m1 --override");
        assert_eq!((ran.code, setup.requests()), (0, 1), "{ran:?}");
        let (lines, _) = setup.request();
        assert_eq!(lines[1..], ["+  approved: true # m1: wait for the rack"]);
        let published = setup.git.repository(|r| format!("{ran:?} {:?}", r.pulls));
        assert!(!published.contains("hunter2") && !published.contains(&encode("hunter2")));
    }
}

#[test]
fn a_copy_that_the_git_repository_ignores_is_not_edited() {
    let setup = flux().spec(GIT_REPOSITORY, "ignore", json!("archive/\n"));
    setup.commit("clusters/demo/archive/machines.yaml", MACHINES);
    setup.exits(0, "approve m1");
    assert_eq!(setup.request().0.len(), 2);
    assert_ne!(
        setup.git.repository(|r| r.text("ichor/approve-m1", FILE)),
        MACHINES
    );
}

#[test]
fn a_source_that_does_not_build_does_not_prevent_the_write() {
    let setup = flux();
    setup.commit(
        FILE,
        &format!("{MACHINES}---\napiVersion: v1\nkind: ConfigMap\n"),
    );
    let ran = setup.ichor("approve m1 --override -o json");
    assert_eq!((ran.code, setup.approved("m1")), (1, true), "{ran:?}");
    assert_eq!(json_of(&ran)["git"], "cannotTell");
    assert_reverts(&json_of(&ran));
}

fn unreadable(setup: Setup, path: &str) -> Setup {
    setup.always(path, status(403, "Forbidden", "no"));
    setup
}

#[test]
fn substituted_values_in_the_live_patch_are_not_printed_saved_or_proposed() {
    for setup in [flux(), unreadable(flux(), GIT_REPOSITORY), oci()] {
        let setup = setup.spec(
            KUSTOMIZATION,
            "postBuild",
            json!({"substitute": {"P": "hunter2"}}),
        );
        setup.commit(PATCHES_FILE, &PATCHES.replace("more of them", "${P}"));
        let live = TEXT.replace("more of them", "hunter2");
        setup.patch_spec("tcp/p1", json!({"patch": live}));
        let new = live.replace("1000", "2000");
        for flags in ["", "--override", "--override"] {
            let ran = setup.piped(&format!("config update-patch p1 -f - {flags}"), &new);
            assert!(!format!("{ran:?}").contains("hunter2"), "{ran:?}");
            assert_eq!(setup.requests(), 0, "{ran:?}");
        }
        assert_eq!(setup.text("p1"), new);
        let saved: String = setup
            .patches()
            .iter()
            .map(|path| std::fs::read_to_string(path).unwrap())
            .collect();
        assert!(
            saved.contains("+    fs.file-max: \"2000\"") && !saved.contains("hunter2"),
            "{saved}"
        );
    }
}

#[test]
fn an_unreadable_owner_leaves_it_unknown_whether_git_has_the_change() {
    let setup = unreadable(argocd(), APPLICATION);
    setup.commit(
        FILE,
        &MACHINES.replacen("approved: false", "approved: true", 1),
    );
    let ran = setup.ichor("approve m1");
    assert_eq!((ran.code, setup.patches().len()), (1, 1), "{ran:?}");
    let ran = setup.ichor("approve m1 --override -o json");
    assert_eq!(json_of(&ran)["git"], "cannotTell");
    // An actual edit is still proposed.
    let ran = setup.ichor("approve m2 -o json");
    assert_eq!(json_of(&ran)["git"], "proposed");
}
