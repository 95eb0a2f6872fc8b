//! How `check` reads files, kustomizations and revisions.

use super::{FILES, Repository, assert_prints, run};

const OVERLAY: &str = "namespace: talos
resources: [../base, https://example.com/remote]
patches:
  - target: {kind: TalosCluster}
    patch: '- {op: replace, path: /spec/talos/version, value: v1.14.1}'
";

#[test]
fn a_kustomization_is_built_in_both_revisions_and_no_file_changes() {
    let repository = Repository::new();
    repository.git("mv demo base");
    repository.write(
        "../base/kustomization.yaml",
        format!("resources: {FILES:?}"),
    );
    repository.write("kustomization.yaml", OVERLAY);
    repository.commit();
    repository.edit("kustomization.yaml", "v1.14.1", "v1.14.0");
    repository.edit("../base/machines.yaml", "approved: true", "aproved: true");
    let state = || {
        [
            repository.git("diff"),
            repository.git("status --short --ignored"),
        ]
    };
    let before = state();
    assert_prints(
        &repository.check("--from HEAD"),
        4,
        &[
            "  base/machines.yaml:10: ",
            "kubectl ichor undo -n talos",
            "example.com/remote",
        ],
    );
    assert_eq!(state(), before);

    repository.edit("../base/kustomization.yaml", "patches.yaml", "patch.yaml");
    assert_prints(
        &repository.check(""),
        1,
        &["patch.yaml is neither a file nor"],
    );
    repository.commit();
    repository.git("checkout HEAD^ -- .");
    assert_prints(
        &repository.check("--from HEAD"),
        0,
        &["the files of HEAD cannot be read"],
    );
}

#[test]
fn files_as_users_save_them_give_the_same_result() {
    let saved: [fn(&str) -> Vec<u8>; 4] = [
        |text| text.replace('\n', "\r\n").into(),
        |text| format!("\u{feff}{text}").into(),
        |text| {
            format!("\u{feff}{text}")
                .encode_utf16()
                .flat_map(u16::to_le_bytes)
                .collect()
        },
        |text| format!("{text}---\n\n# The end").into(),
    ];
    for is_kustomized in [false, true] {
        let repository = Repository::new();
        if is_kustomized {
            repository.write("kustomization.yaml", format!("resources: {FILES:?}\n"));
        }
        repository.edit("cluster.yaml", "v1.36.3", "v1.38.0");
        let (texts, expected) = (
            FILES.map(|file| repository.read(file)),
            repository.check("--from HEAD"),
        );
        assert_prints(&expected, 4, &["cluster.yaml:20: "]);
        for save in saved {
            for (file, text) in FILES.iter().zip(&texts) {
                repository.write(file, save(text));
            }
            assert_eq!(repository.check("--from HEAD").out, expected.out);
        }
    }
}

#[test]
fn other_projects_are_passed_over() {
    let repository = Repository::new();
    repository.write(
        "chart/templates/pod.yaml",
        "kind: Secret\n{{- if .Values.a }}: [",
    );
    repository.write(
        "other.yaml",
        "apiVersion: infrastructure.cluster.x-k8s.io/v1\nkind: TalosCluster\nmetadata: {name: a}\n",
    );
    assert_prints(&repository.check(""), 0, &["Checked 7 objects"]);
    assert_prints(
        &run(&repository.path("other.yaml").display().to_string(), None),
        1,
        &["found no TalosCluster"],
    );
}

#[test]
fn unreadable_input_gets_a_clear_error() {
    let repository = Repository::new();
    assert_prints(
        &repository.check("--from origin/main"),
        1,
        &["origin/main is not a commit", "git branch"],
    );
    assert_prints(&repository.check("--from=--all"), 1, &["is not a commit"]);
    assert_prints(
        &repository.check("missing"),
        1,
        &["failed to read missing: no such file"],
    );
    assert_prints(&repository.check("- --from HEAD"), 2, &["standard input"]);

    let aliases = (1..12).map(|n| format!("a{n}: &a{n} [{}]", format!("*a{}, ", n - 1).repeat(9)));
    let aliases = format!(
        "kind: TalosCluster\na0: &a0 x\n{}",
        aliases.collect::<Vec<_>>().join("\n")
    );
    for (content, cause) in [
        ("#".repeat(16 << 20), "must be smaller than 16 MiB"),
        (aliases, "counting expanded YAML aliases"),
        (
            "kind: TalosCluster\nspec: [\n".to_owned(),
            "invalid YAML at line",
        ),
    ] {
        repository.write("bad.yaml", content);
        assert_prints(
            &repository.check(""),
            1,
            &["failed to read demo/bad.yaml", cause],
        );
    }

    repository.commit();
    repository.git(&format!(
        "clone -q --depth=1 file://{} shallow",
        repository.0.path().display()
    ));
    let ran = run(
        &format!(
            "{} --from HEAD^",
            repository.0.path().join("shallow/demo").display()
        ),
        None,
    );
    assert_prints(&ran, 1, &["this clone is shallow", "git fetch --unshallow"]);
}

#[test]
fn an_error_of_kustomize_quotes_no_patch() {
    let repository = Repository::new();
    let patches = "patches: [{target: {kind: TalosConfigPatch}, patch: '[{value: hunter2'}]";
    repository.write(
        "kustomization.yaml",
        format!("resources: {FILES:?}\n{patches}"),
    );
    let ran = repository.check("");
    assert_prints(&ran, 1, &["PatchTransformer"]);
    assert!(!ran.err.contains("hunter2"), "{}", ran.err);
}

#[test]
fn a_mistake_in_an_overlay_is_reported_in_its_file() {
    let repository = Repository::new();
    let kustomization = format!("resources: {FILES:?}\npatches: [{{path: overlay.yaml}}]");
    repository.write("kustomization.yaml", kustomization);
    let head = "apiVersion: ichor.maesh.dev/v1alpha1\nkind: TalosCluster\nmetadata: {name: demo}";
    repository.write(
        "overlay.yaml",
        format!("{head}\nspec:\n  controlPlane: {{count: 2}}\n"),
    );
    assert_prints(&repository.check(""), 4, &["demo/overlay.yaml:5: "]);
    repository.edit("overlay.yaml", "count: 2", "count: 3");
    repository.edit("cluster.yaml", "delay: 2m", "dealy: 2m");
    assert_prints(&repository.check(""), 4, &["demo/cluster.yaml:39: "]);
}

#[test]
fn unreadable_input_is_reported_in_markdown_too() {
    let repository = Repository::new();
    repository.write("@all.yaml", "kind: [TalosCluster");
    let ran = repository.check("--markdown");
    assert_prints(&ran, 1, &["## This change could not be checked."]);
    assert!(ran.out.contains("`demo/@all.yaml"), "{}", ran.out);
}
