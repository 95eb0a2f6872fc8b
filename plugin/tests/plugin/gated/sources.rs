//! Tests sources other than one plain directory: charts, OCI artifacts, version ranges,
//! ResourceSets, multi-source Applications and Flux variables.

use base64::Engine as _;
use serde_json::{Value, json};

use super::bed::{
    APPLICATION, Bed, FILE, GIT_REPOSITORY, KUSTOMIZATION, MACHINES, PATCHES, PATCHES_FILE, PAUSE,
    TEXT, assert_reverts, json_of,
};
use super::removing::adopted;
use crate::support::status;

fn argocd() -> Bed {
    Bed::new().declares().argocd()
}

fn flux() -> Bed {
    Bed::new().declares().flux()
}

fn chart() -> Value {
    json!({"repoURL": "https://charts.example.com", "chart": "machines", "targetRevision": "1.x"})
}

fn directory(url: &str, path: &str) -> Value {
    json!({"repoURL": url, "path": path, "targetRevision": "main"})
}

fn owned_by(kind: &str, api_version: &str, label: &str) -> Bed {
    let bed = Bed::new().declares();
    bed.with(|world| {
        world.objects.insert(
            format!("/apis/{api_version}/namespaces/flux-system/{}s/infra", kind.to_lowercase()),
            json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": "infra", "namespace": "flux-system"}}),
        );
        world.machines.get_mut("m1").unwrap()["metadata"]["labels"] =
            json!({format!("{label}/name"): "infra", format!("{label}/namespace"): "flux-system"});
    });
    bed
}

pub fn helm_release() -> Bed {
    owned_by(
        "HelmRelease",
        "helm.toolkit.fluxcd.io/v2",
        "helm.toolkit.fluxcd.io",
    )
}

pub fn resource_set() -> Bed {
    owned_by(
        "ResourceSet",
        "fluxcd.controlplane.io/v1",
        "resourceset.fluxcd.controlplane.io",
    )
}

pub fn oci() -> Bed {
    flux().spec(
        KUSTOMIZATION,
        "sourceRef",
        json!({"kind": "OCIRepository", "name": "infra"}),
    )
}

/// An Application whose objects come from its chart, not from its directory.
pub fn from_a_chart() -> Bed {
    let bed = argocd();
    bed.commit(
        "extra/a.yaml",
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n",
    );
    let sources = json!([chart(), directory(&bed.url, "extra")]);
    bed.spec(APPLICATION, "sources", sources)
}

/// A Kustomization in which the names `m1` and `p1` end in the variable `N`.
fn with_variables(post_build: Value) -> Bed {
    let bed = flux().spec(KUSTOMIZATION, "postBuild", post_build);
    let machines = MACHINES.replace("name: m1", "name: m${N}");
    bed.commit(FILE, &machines.replace("192.0.2.1", "${PRIVATE}"));
    bed.commit(PATCHES_FILE, &PATCHES.replace("name: p1", "name: p${N}"));
    bed
}

fn with_an_unreadable_secret() -> Bed {
    let bed = with_variables(
        json!({"substituteFrom": [{"kind": "Secret", "name": "vars", "optional": true}]}),
    );
    bed.stand(|asked| {
        asked
            .uri
            .contains("/secrets/")
            .then(|| (403, status(403, "Forbidden", "no")))
    });
    bed
}

#[test]
fn an_override_without_a_pull_request_still_warns_of_the_revert() {
    let suspend = "kubectl -n flux-system patch kustomizations.kustomize.toolkit.fluxcd.io infra";
    for (bed, when, pause) in [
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
        (Bed::new().argocd(), "revertedNow", PAUSE),
    ] {
        let ran = bed.ichor("approve m1 --override --context one -o json");
        assert_eq!((ran.code, bed.approved("m1")), (0, true), "{ran:?}");
        let record = json_of(&ran);
        let command = record["notice"].as_str().unwrap().lines().last().unwrap();
        assert!(
            command.contains(pause) && command.ends_with("--context one"),
            "{record}"
        );
        assert_eq!(record["revert"]["when"], when);
        assert_eq!(record["git"], "manual");
        let checked = json_of(&bed.ichor("override check m1 -o json"));
        assert_eq!(checked["revert"], record["revert"]);

        // Repeating the command reports the same file, which still holds the change.
        let again = json_of(&bed.ichor("approve m1 --override -o json"));
        assert_eq!(json!([again["savedChange"]]), json!(bed.patches()));
        let saved = std::fs::read_to_string(&bed.patches()[0]).unwrap();
        let saved: Value = serde_saphyr::from_str(&saved).unwrap();
        assert_eq!(saved["spec"]["approved"], true);
    }
}

#[test]
fn an_object_of_a_resource_set_is_not_written_without_override() {
    let bed = resource_set();
    for (command, code) in [("approve m1", 3), ("where m1", 1)] {
        let ran = bed.ichor(command);
        assert_eq!(ran.code, code, "{ran:?}");
        assert!(ran.err.contains("ResourceSet flux-system/infra"), "{ran:?}");
    }
    assert!(bed.steps().is_empty());
}

#[test]
fn a_partly_rendered_source_fails_and_saves_the_change() {
    for layout in [from_a_chart, with_an_unreadable_secret] {
        for command in [
            "delete-patch p1",
            "remove m1 --yes",
            "approve m1",
            "update-patch p1 -f -",
        ] {
            let bed = if command.starts_with("remove") {
                adopted(layout())
            } else {
                layout()
            };
            let run = |flags: &str| {
                let ran = bed.piped(&format!("{command} {flags}"), &TEXT.replace("1000", "2"));
                assert_eq!(
                    (ran.code, bed.requests()),
                    (1, 0),
                    "{command} {flags}: {ran:?}"
                );
                ran
            };
            let objects = || bed.with(|world| json!([world.machines, world.patches]));
            let before = objects();
            run("--dry-run=server");
            assert!(bed.patches().is_empty(), "{command}");

            let ran = run("");
            assert_eq!(objects(), before, "{command}");
            assert_eq!(bed.patches().len(), 1, "{command}: {ran:?}");
            assert!(
                ran.err.contains(bed.patches()[0].to_str().unwrap()),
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
    let bed = argocd();
    let other = bed.url.replace("infra", "other");
    let sources = json!([
        chart(),
        directory(&bed.url, "clusters/demo"),
        directory(&other, "apps")
    ]);
    let bed = bed.spec(APPLICATION, "sources", sources);
    let ran = bed.ichor("approve m1");
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(bed.request().0.len(), 2);
    assert_eq!(json_of(&bed.ichor("where m1 -o json"))["file"], FILE);

    // An object that is missing from this repository may come from the other one.
    let sources = json!([
        directory(&other, "apps"),
        directory(&bed.url, "clusters/demo")
    ]);
    let bed = bed.spec(APPLICATION, "sources", sources);
    bed.git.repository(|r| r.write("main", PATCHES_FILE, None));
    let ran = bed.ichor("delete-patch p1 --override -o json");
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
        let bed = with_variables(json!({"substitute": inline, "substituteFrom": from}));
        secret["PRIVATE"] = json!(encode("hunter2"));
        for (kind, data) in [("ConfigMap", json!({"N": config_map})), ("Secret", secret)] {
            let path = format!(
                "/api/v1/namespaces/flux-system/{}s/vars",
                kind.to_lowercase()
            );
            let object = json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": "vars"}, "data": data});
            bed.with(|world| world.objects.insert(path, object));
        }
        let ran = bed.ichor("approve m1 --override");
        assert_eq!((ran.code, bed.requests()), (0, 1), "{ran:?}");
        let (lines, _) = bed.request();
        assert_eq!(lines[1..], ["+  approved: true # m1: wait for the rack"]);
        let published = bed.git.repository(|r| format!("{ran:?} {:?}", r.pulls));
        assert!(!published.contains("hunter2") && !published.contains(&encode("hunter2")));
    }
}

#[test]
fn a_copy_that_the_git_repository_ignores_is_not_edited() {
    let bed = flux().spec(GIT_REPOSITORY, "ignore", json!("archive/\n"));
    bed.commit("clusters/demo/archive/machines.yaml", MACHINES);
    let ran = bed.ichor("approve m1");
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(bed.request().0.len(), 2);
    assert_ne!(
        bed.git.repository(|r| r.text("ichor/approve-m1", FILE)),
        MACHINES
    );
}

#[test]
fn a_source_that_does_not_build_does_not_prevent_the_write() {
    let bed = flux();
    bed.commit(
        FILE,
        &format!("{MACHINES}---\napiVersion: v1\nkind: ConfigMap\n"),
    );
    let ran = bed.ichor("approve m1 --override -o json");
    assert_eq!((ran.code, bed.approved("m1")), (1, true), "{ran:?}");
    assert_eq!(json_of(&ran)["git"], "cannotTell");
    assert_reverts(&json_of(&ran));
}

fn unreadable(bed: Bed, path: &'static str) -> Bed {
    bed.stand(move |asked| (asked.uri == path).then(|| (403, status(403, "Forbidden", "no"))));
    bed
}

#[test]
fn substituted_values_in_the_live_patch_are_not_printed_saved_or_proposed() {
    for bed in [flux(), unreadable(flux(), GIT_REPOSITORY), oci()] {
        let bed = bed.spec(
            KUSTOMIZATION,
            "postBuild",
            json!({"substitute": {"P": "hunter2"}}),
        );
        bed.commit(PATCHES_FILE, &PATCHES.replace("more of them", "${P}"));
        let live = TEXT.replace("more of them", "hunter2");
        bed.with(|world| world.patches.get_mut("p1").unwrap()["spec"]["patch"] = json!(live));
        let new = live.replace("1000", "2000");
        for flags in ["", "--override", "--override"] {
            let ran = bed.piped(&format!("update-patch p1 -f - {flags}"), &new);
            assert!(!format!("{ran:?}").contains("hunter2"), "{ran:?}");
            assert_eq!(bed.requests(), 0, "{ran:?}");
        }
        assert_eq!(bed.text("p1"), new);
        let saved: String = bed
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
    let bed = unreadable(argocd(), APPLICATION);
    bed.commit(
        FILE,
        &MACHINES.replacen("approved: false", "approved: true", 1),
    );
    let ran = bed.ichor("approve m1");
    assert_eq!((ran.code, bed.patches().len()), (1, 1), "{ran:?}");
    let ran = bed.ichor("approve m1 --override -o json");
    assert_eq!(json_of(&ran)["git"], "cannotTell");
    // An actual edit is still proposed.
    let ran = bed.ichor("approve m2 -o json");
    assert_eq!(json_of(&ran)["git"], "proposed");
}
