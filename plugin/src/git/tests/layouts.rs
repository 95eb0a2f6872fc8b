//! One test for each common repository layout.

use std::collections::BTreeMap;

use super::*;

const ROOT: &str = "apps/kustomization.yaml";
const MANIFEST: &str = "apps/m.yaml";

/// A checked-out repository, on which changes to `m1` are tried.
struct Case {
    checkout: Checkout,
    files: BTreeMap<String, String>,
    sources: Vec<Source>,
    setup: Setup,
}

impl Case {
    async fn new(files: &[(&str, &str)]) -> Self {
        let setup = Setup::new(Kind::Gitea).await;
        Self {
            checkout: setup.checkout("main", files).await,
            files: files
                .iter()
                .map(|(path, text)| ((*path).to_owned(), (*text).to_owned()))
                .collect(),
            sources: vec![source("./apps/", Files::default())],
            setup,
        }
    }

    fn flux(
        &mut self,
        mut spec: Value,
        repository: Value,
        read: &[Option<BTreeMap<String, String>>],
    ) {
        spec["path"] = "./apps".into();
        spec["sourceRef"] = json!({"kind": "GitRepository", "name": "fleet"});
        let kustomization =
            json!({"metadata": {"name": "talos", "namespace": "flux"}, "spec": spec});
        self.sources =
            source::flux(&kustomization, Some(&json!({"spec": repository})), read).unwrap();
    }

    /// Asserts that exactly these replacements are made. An emptied file must be deleted.
    async fn edits(&self, work: Work, edits: &[(&str, &str, &str)]) -> Vec<String> {
        let prepared = self
            .checkout
            .prepare(&self.sources, &object("m1"), &work)
            .await;
        let prepared = prepared.unwrap_or_else(|error| panic!("{error}: {edits:?}"));
        assert_eq!(
            prepared.patch.matches("diff --git").count(),
            edits.len(),
            "{}",
            prepared.patch
        );
        for (file, old, new) in edits {
            let expected =
                Some(self.files[*file].replacen(old, new, 1)).filter(|text| !text.is_empty());
            assert_eq!(
                self.checkout.run(&["show", &format!(":{file}")]).await.ok(),
                expected
            );
        }
        self.checkout.reset("HEAD").await.unwrap();
        prepared.notes
    }

    async fn approves_in(&self, file: &str) -> Vec<String> {
        self.edits(approved(), &[(file, "false", "true")]).await
    }

    async fn refuses(&self, name: &str, work: Work, expected: &str) -> Error {
        let error = self
            .checkout
            .prepare(&self.sources, &object(name), &work)
            .await
            .expect_err(expected);
        assert!(
            reason(&error).starts_with(expected) && error.is_permanent(),
            "{expected}: {error:?}"
        );
        assert_eq!(
            self.checkout.run(&["status", "--porcelain"]).await.unwrap(),
            ""
        );
        error
    }

    /// Neither a deletion nor an addition may assume that the object is absent.
    async fn cannot_tell(&self, name: &str, part: &str) {
        for work in [Work::Remove, Work::Set(Vec::new(), Some(json!({})))] {
            let error = self.refuses(name, work, "CannotTell").await;
            assert!(error.to_string().contains(part), "{part}: {error}");
        }
    }
}

fn indented(text: &str) -> String {
    text.trim_end().replace('\n', "\n    ") + "\n"
}

#[tokio::test]
async fn names_from_post_build_variables_are_resolved_or_unknown() {
    let templated = machine("m${N}\n  namespace: ${NS:=default}");
    let mut case = Case::new(&[(MANIFEST, &templated), ("apps/x.yaml", &machine("x"))]).await;
    let data = |value: &str| Some(BTreeMap::from([("N".to_owned(), value.to_owned())]));
    let from = json!([{"kind": "ConfigMap", "name": "a"}, {"kind": "Secret", "name": "b"}]);
    let mut spec = json!({"postBuild": {"substituteFrom": from}});

    case.flux(spec.clone(), json!({}), &[data("2"), data("1\n")]);
    case.approves_in(MANIFEST).await;
    case.edits(Work::Remove, &[(MANIFEST, &templated, "")])
        .await;
    case.refuses("m2", approved(), "NotInGit").await;

    case.flux(spec.clone(), json!({}), &[data("1"), None]);
    case.cannot_tell("m1", "Secret flux/b").await;
    case.refuses("other", approved(), "NotInGit").await;

    case.flux(
        spec.clone(),
        json!({}),
        &[Some(BTreeMap::new()), Some(BTreeMap::new())],
    );
    case.cannot_tell("m1", MANIFEST).await;

    // The user cannot read the Kustomization, so only spec.gitops is known.
    case.sources = vec![source("apps", Files::Generated)];
    case.cannot_tell("m1", MANIFEST).await;

    spec["postBuild"]["substitute"] = json!({"N": "1", "NS": "default"});
    case.flux(spec, json!({}), &[None, data("2")]);
    case.approves_in(MANIFEST).await;
}

#[tokio::test]
async fn a_multi_source_application_uses_the_declared_repository() {
    let (m1, m2) = (machine("m1"), machine("m2"));
    let mut case = Case::new(&[
        (MANIFEST, &m1),
        ("apps/n.yaml", &m2),
        ("copy/m.yaml", &m1),
        ("chart/Chart.yaml", "name: c\n"),
    ])
    .await;
    let url = case.setup.url();
    let other = url.replace("infra", "other");
    for (last, part) in [
        (json!({"repoURL": other, "chart": "machines"}), "machines"),
        (json!({"repoURL": other, "path": "elsewhere"}), "elsewhere"),
        (json!({"repoURL": url, "path": "chart"}), "Helm"),
    ] {
        let origin =
            source::argocd(&json!({"spec": {"sources": [{"repoURL": url, "path": "apps"}, last]}}));
        let plan = source::for_plan(&origin, Some(&url));
        assert_eq!(plan.unwrap().repository, url);
        case.sources = source::select(&origin.unwrap(), &url, None);
        assert!(case.approves_in(MANIFEST).await[0].contains(part));
        case.cannot_tell("m9", part).await;
    }
    // The last source wins, but deleting its manifest would only uncover the other one.
    case.sources = ["copy", "apps"]
        .map(|path| source(path, Files::default()))
        .into();
    case.approves_in(MANIFEST).await;
    case.refuses("m1", Work::Remove, "copy/m.yaml: StillReferenced")
        .await;
}

#[tokio::test]
async fn files_that_flux_or_argo_cd_excludes_are_not_rendered() {
    let m1 = machine("m1");
    let patches = json!({"patches": [{"target": {"kind": "Secret"}, "patch": "- {op: remove, path: /data}"}]});
    for (hidden, rules, ignore) in [
        ("apps/old/m.yaml", (".sourceignore", "/apps/old\n"), ""),
        ("apps/old/m.yaml", ("apps/.sourceignore", "/old/\n"), ""),
        (
            "apps/old/m.yaml",
            (".sourceignore", "m.yaml\n"),
            "/*\n!/apps/m.yaml",
        ),
        (
            "apps/.github/m.yaml",
            (
                "apps/.sops.yaml",
                "creation_rules: [{unencrypted_regex: kind}]\n",
            ),
            "",
        ),
    ] {
        let mut case = Case::new(&[(MANIFEST, &m1), (hidden, &m1), rules]).await;
        case.flux(patches.clone(), json!({"ignore": ignore}), &[]);
        case.approves_in(MANIFEST).await;
    }
    let skipped = format!("# +argocd:skip-file-rendering\n{m1}");
    let mut case = Case::new(&[
        (MANIFEST, &m1),
        ("apps/old/m.yaml", &m1),
        ("apps/s.yaml", &skipped),
    ])
    .await;
    case.sources[0].files = Files::Documents {
        recurse: true,
        include: "*.{yaml,yml}".into(),
        exclude: "old/*".into(),
    };
    case.approves_in(MANIFEST).await;
}

#[tokio::test]
async fn a_deleted_file_leaves_the_kustomization_that_lists_it() {
    let (m1, m2) = (machine("m1"), machine("m2"));
    for (list, old, new) in [
        ("resources: [./sub/m.yaml, n.yaml]\n", "./sub/m.yaml, ", ""),
        (
            "resources:\n  - ../apps/sub/m.yaml\n",
            "\n  - ../apps/sub/m.yaml",
            " []",
        ),
    ] {
        let case = Case::new(&[(ROOT, list), ("apps/sub/m.yaml", &m1), ("apps/n.yaml", &m2)]).await;
        case.edits(
            Work::Remove,
            &[(ROOT, old, new), ("apps/sub/m.yaml", &m1, "")],
        )
        .await;
    }
}

#[tokio::test]
async fn an_item_of_a_list_is_found_edited_and_deleted() {
    let item = |name| format!("  - {}", indented(&machine(name)));
    let (head, m1) = ("apiVersion: v1\nkind: List\nitems:\n", item("m1"));
    let case = Case::new(&[(MANIFEST, &format!("{head}{}{m1}", item("m2")))]).await;
    assert_eq!(
        case.checkout
            .find(&case.sources, &object("m1"))
            .await
            .unwrap()
            .line,
        10
    );
    case.edits(approved(), &[(MANIFEST, &m1, &m1.replace("false", "true"))])
        .await;
    case.edits(Work::Remove, &[(MANIFEST, &m1, "")]).await;
    let only = format!("{head}{m1}");
    let case = Case::new(&[(MANIFEST, &only), ("apps/README.md", "x")]).await;
    case.edits(Work::Remove, &[(MANIFEST, &only, "")]).await;
}

#[tokio::test]
async fn a_manifest_beside_helm_charts_or_ksops_is_edited() {
    let m1 = machine("m1");
    let ksops =
        "apiVersion: viaduct.ai/v1\nkind: ksops\nmetadata: {name: s}\nfiles: [s.enc.yaml]\n";
    // These refer to objects that only the omitted part produces.
    let dependent = "patches:\n- patch: '{apiVersion: v1, kind: Secret, metadata: {name: s}}'\n\
        configMapGenerator: [{name: c, behavior: merge, literals: [a=b]}]\n\
        replacements: [{source: {kind: Secret}, targets: [{select: {kind: Pod}}]}]\n";
    for (field, value) in [
        ("helmCharts", "[{name: x}]"),
        ("generators", "[ksops.yaml]"),
    ] {
        let root = format!("resources: [m.yaml]\n{field}: {value}\n{dependent}");
        let case = Case::new(&[(ROOT, &root), (MANIFEST, &m1), ("apps/ksops.yaml", ksops)]).await;
        assert!(case.approves_in(MANIFEST).await[0].contains(field));
        case.edits(Work::Remove, &[(ROOT, "m.yaml", ""), (MANIFEST, &m1, "")])
            .await;
        case.cannot_tell("m9", field).await;
    }
}

#[tokio::test]
async fn an_object_is_not_called_absent_while_anything_is_unrendered() {
    let m1 = machine("m1");
    for (file, content, part) in [
        ("apps/all.jsonnet", "[]", "all.jsonnet"),
        ("apps/s.yaml", "kind: ENC[x]\n", "s.yaml"),
        (
            "apps/.argocd-source.yaml",
            "kustomize: {nameSuffix: x}\n",
            ".argocd-source.yaml",
        ),
        (ROOT, "resources: [m.yaml, ../vendor]\n", "../vendor"),
        (
            ROOT,
            "resources: [m.yaml]\nunknown: 1\n",
            "kubectl kustomize",
        ),
        (ROOT, "resources: [m.yaml, .]\n", "kubectl kustomize"),
    ] {
        Case::new(&[(MANIFEST, &m1), (file, content)])
            .await
            .cannot_tell("m9", part)
            .await;
    }
    // A component can change any object, so even the plain manifest proves nothing.
    let case = Case::new(&[
        (MANIFEST, &m1),
        (ROOT, "resources: [m.yaml]\ncomponents: [../c]\n"),
    ])
    .await;
    case.cannot_tell("m1", "../c").await;

    let mut case = Case::new(&[("base/m.yaml", &m1)]).await;
    case.flux(
        json!({}),
        json!({"include": [{"toPath": "./apps/shared"}]}),
        &[],
    );
    case.cannot_tell("m1", "apps/shared").await;
    case.flux(json!({}), json!({}), &[]);
    case.setup
        .server
        .repository(|r| r.link("main", MANIFEST, "../base/m.yaml"));
    case.checkout.switch("main", "HEAD").await.unwrap();
    case.cannot_tell("m1", MANIFEST).await;
}

#[tokio::test]
async fn oversized_files_never_reach_kustomize() {
    let level = |n: usize| format!("a{n}: &a{n} [{}]\n", format!("*a{}, ", n - 1).repeat(30));
    let aliases = format!(
        "{}a0: &a0 x\n{}",
        machine("m9"),
        [1, 2, 3, 4].map(level).concat()
    );
    let (m1, large) = (machine("m1"), "#".repeat(17 << 20));
    for (content, limit) in [(&aliases, "500000"), (&large, "16 MiB")] {
        let case = Case::new(&[
            (ROOT, "resources: [m.yaml, big.yaml]\n"),
            (MANIFEST, &m1),
            ("apps/big.yaml", content),
        ])
        .await;
        case.cannot_tell("m9", limit).await;
        case.approves_in(MANIFEST).await;
    }
    let root = format!(
        "resources: [m.yaml]\npatches:\n- patch: |\n    {}",
        indented(&aliases)
    );
    Case::new(&[(ROOT, &root), (MANIFEST, &m1)])
        .await
        .cannot_tell("m1", "500000")
        .await;
    let merges = format!("{}{{}}{}", "{<<: ".repeat(40), "}".repeat(40));
    Case::new(&[(ROOT, &merges)])
        .await
        .cannot_tell("m1", "32 levels")
        .await;
}

#[tokio::test]
async fn an_anchored_value_changes_alone() {
    let with = |spec| machine("m1").replace("approved: false", spec);
    for (old, new) in [
        (
            "approved: &no false\n  paused: *no",
            "approved: true\n  paused: false",
        ),
        (
            "paused: &no false\n  approved: *no",
            "paused: &no false\n  approved: true",
        ),
    ] {
        Case::new(&[(MANIFEST, &with(old))])
            .await
            .edits(approved(), &[(MANIFEST, old, new)])
            .await;
    }
    let shared = machine("m1").replace("spec:", "spec: &s") + "copy: *s\n";
    Case::new(&[(MANIFEST, &shared)])
        .await
        .refuses("m1", approved(), "apps/m.yaml: Formatting")
        .await;
}

#[tokio::test]
async fn a_patch_for_one_object_is_edited() {
    let m1 = machine("m1");
    let both = format!("{m1}---\n{}", machine("m2"));
    let target = "- target: {kind: TalosMachine, name: m1}\n ";
    for (patches, file, notes) in [
        ("patches: [{path: ./p.yaml}]\n".to_owned(), "apps/p.yaml", 0),
        (
            "patchesStrategicMerge: [p.yaml]\n".to_owned(),
            "apps/p.yaml",
            0,
        ),
        (
            format!(
                "patches:\n- path: p.yaml\n- patch: |\n    {}",
                indented(&m1)
            ),
            ROOT,
            0,
        ),
        (
            format!(
                "patches:\n{target} patch: |-\n    - {{op: add, path: /spec/approved, value: false}}\n"
            ),
            ROOT,
            0,
        ),
        (
            format!("patchesJson6902:\n{target} path: p.json\n"),
            "apps/p.json",
            0,
        ),
        (
            "patches: [{target: {name: 'm[1]'}, path: p.json}]\n".to_owned(),
            "apps/p.json",
            1,
        ),
    ] {
        let case = Case::new(&[
            (ROOT, &format!("resources: [m.yaml]\n{patches}")),
            (MANIFEST, &both),
            ("apps/p.yaml", &both),
            (
                "apps/p.json",
                r#"[{"op": "replace", "path": "/spec", "value": {"approved": false}}]"#,
            ),
        ])
        .await;
        assert_eq!(case.approves_in(file).await.len(), notes);
    }
    // Each field changes where it is set.
    let case = Case::new(&[
        (ROOT, "resources: [m.yaml]\npatches: [{path: p.yaml}]\n"),
        (MANIFEST, &both),
        ("apps/p.yaml", &m1),
    ])
    .await;
    let changes = vec![
        Change {
            path: &["spec", "approved"],
            value: true.into(),
        },
        Change {
            path: &["spec", "role"],
            value: "worker".into(),
        },
    ];
    case.edits(
        Work::Set(changes, None),
        &[
            ("apps/p.yaml", "false", "true"),
            (MANIFEST, "wait\n", "wait\n  role: worker\n"),
        ],
    )
    .await;
    case.refuses("m1", Work::Remove, "apps/p.yaml: StillReferenced")
        .await;
}

#[tokio::test]
async fn a_refusal_names_the_file_to_edit() {
    let (m1, mut messages) = (machine("m1"), Vec::new());
    let both = format!("{m1}---\n{}", machine("m2"));
    let replacement = "source: {name: m2, fieldPath: spec.approved}\ntargets: [{select: {name: m1}, fieldPaths: [spec.approved]}]\n";
    for (entry, content, cause) in [
        (
            "patches: [{path: p.yaml, target: {kind: TalosMachine}}]",
            m1.as_str(),
            "OtherObjects",
        ),
        (
            "patches: [{path: p.yaml, target: {name: m1}}]",
            "- {op: remove, path: /spec/approved}\n",
            "Overridden",
        ),
        (
            "patches: [{path: p.yaml, target: {name: '.*1'}}]\nhelmCharts: [{name: x}]",
            &m1,
            "BroadPatch",
        ),
        (
            "patches: [{path: p.yaml}]",
            &format!("{m1}sops: {{mac: x}}\n"),
            "Encrypted",
        ),
        ("replacements: [{path: p.yaml}]", replacement, "Overridden"),
    ] {
        let case = Case::new(&[
            (ROOT, &format!("resources: [m.yaml]\n{entry}\n")),
            (MANIFEST, &both),
            ("apps/p.yaml", content),
        ])
        .await;
        messages.push(
            case.refuses("m1", approved(), &format!("apps/p.yaml: {cause}"))
                .await
                .to_string(),
        );
    }
    let mut case = Case::new(&[
        (MANIFEST, &m1),
        (
            "flux/ks.yaml",
            "kind: Kustomization\nmetadata: {name: talos}\n",
        ),
    ])
    .await;
    case.flux(json!({"patches": [{"patch": m1}]}), json!({}), &[]);
    case.refuses("m1", approved(), "flux/ks.yaml: Overridden")
        .await;
    insta::assert_snapshot!(messages.join("\n"));
}

#[tokio::test]
async fn deleting_the_only_resource_is_still_checked_by_a_build() {
    let m1 = machine("m1");
    let root = "resources: [m.yaml]\npatches: [{path: p.yaml}]\n";
    let case = Case::new(&[(ROOT, root), (MANIFEST, &m1), ("apps/p.yaml", &m1)]).await;
    case.refuses("m1", Work::Remove, "apps/p.yaml: StillReferenced")
        .await;
    let root = "resources: [m.yaml]\nsecretGenerator: [{name: s, literals: [a=b]}]\n";
    let case = Case::new(&[(ROOT, root), (MANIFEST, &m1)]).await;
    case.edits(Work::Remove, &[(ROOT, "m.yaml", ""), (MANIFEST, &m1, "")])
        .await;
}

#[tokio::test]
async fn a_missing_directory_proves_nothing_but_can_be_created() {
    let m1 = machine("m1");
    let mut case = Case::new(&[(MANIFEST, &m1)]).await;
    case.flux(json!({}), json!({"ignore": "/apps"}), &[]);
    case.refuses("m1", Work::Remove, "CannotTell").await;
    case.sources = vec![source("new", Files::default())];
    case.refuses("m1", Work::Remove, "CannotTell").await;
    let add = Work::Set(Vec::new(), serde_saphyr::from_str(&m1).unwrap());
    let prepared = case
        .checkout
        .prepare(&case.sources, &object("m1"), &add)
        .await;
    assert!(
        prepared
            .unwrap()
            .patch
            .contains("+++ b/new/talosmachine-m1.yaml")
    );
}

#[tokio::test]
async fn argo_cd_parameter_files_prevent_edits_unless_they_only_set_images() {
    let (m1, file) = (machine("m1"), "apps/.argocd-source-talos.yaml");
    let case = Case::new(&[(MANIFEST, &m1), (file, "kustomize: {namespace: x}\n")]).await;
    case.cannot_tell("m1", file).await;
    let case = Case::new(&[(MANIFEST, &m1), (file, "kustomize: {images: [a]}\n")]).await;
    assert!(case.approves_in(MANIFEST).await.is_empty());
}
