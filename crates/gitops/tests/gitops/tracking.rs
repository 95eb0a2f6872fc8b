//! Tests GitOps ownership: generated cases against an oracle, and reads against a mock API server.

use std::collections::BTreeMap;
use std::time::Duration;

use ichor_fake_kubernetes::objects::{object_in, patched};
use ichor_fake_kubernetes::resources::{self, CONFIG_MAP, KUSTOMIZATION, RESOURCE_SET, Resource};
use ichor_fake_kubernetes::{Api, RequestFault};
use ichor_gitops::tracking::{
    Answer, Answers, ArgoCdMark, FluxKind, FluxMark, INSTALLATION_ID, Next, Question, Subject,
    TRACKING_ID, Tracking, TrackingDecision, decide, track,
};
use ichor_k8s::DirectReader;
use serde_json::{Value, json};

use crate::support::oracle::{self, Expected};
use crate::support::world::{Case, Dice};

const ARGOCD: &str = "argocd";
const KUSTOMIZATIONS: &str =
    "/apis/kustomize.toolkit.fluxcd.io/v1/namespaces/flux-system/kustomizations/infra";
const CONFIG: &str = "/api/v1/namespaces/argocd/configmaps/argocd-cm";
const APPLICATION: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd/applications/infra";

/// Like `track`, but uses `answer` instead of reads. Also returns the questions in order.
fn decide_by(
    subject: &Subject,
    answer: impl Fn(&Question) -> Answer,
) -> (TrackingDecision, Vec<Question>) {
    let mut answers = Answers::new();
    let mut asked = Vec::new();
    loop {
        match decide(subject, ARGOCD, &answers) {
            Next::Decided(decision) => return (decision, asked),
            Next::Ask(questions) => {
                assert!(!questions.is_empty(), "nothing asked and nothing decided");
                for question in questions {
                    assert!(!asked.contains(&question), "{question} is asked twice");
                    answers.insert(question.clone(), answer(&question));
                    asked.push(question);
                }
            }
        }
    }
}

/// The category of an outcome, used to check that the cases cover every category.
fn word(expected: &Expected) -> String {
    match expected {
        Expected::NotTracked => "not tracked".to_owned(),
        Expected::CannotTell { .. } => "cannot tell".to_owned(),
        Expected::OneOf(owners) => format!("{:?}", owners[0])
            .split([' ', '('])
            .next()
            .unwrap()
            .to_owned(),
    }
}

#[test]
fn random_objects_match_the_oracle() {
    let mut dice = Dice::new(0x1c40_2026);
    let mut seen: BTreeMap<String, usize> = BTreeMap::new();
    for number in 0..100_000 {
        let case = Case::roll(&mut dice);
        let (decision, asked) = decide_by(&case.subject(), |question| case.answer(question));
        let expected = oracle::decide(&case);
        expected.check(&decision, || format!("case {number}: {case:#?}"));
        oracle::check_cost(&case, &asked, || format!("case {number}: {case:#?}"));
        *seen.entry(word(&expected)).or_default() += 1;
    }
    for kind in [
        "not tracked",
        "cannot tell",
        "Argo",
        "Kustomization",
        "HelmRelease",
    ] {
        let count = seen.get(kind).copied().unwrap_or_default();
        assert!(count > 2000, "only {count} cases of {kind}: {seen:?}");
    }
}

#[tokio::test]
async fn random_objects_match_the_oracle_over_http() {
    let mut dice = Dice::new(7);
    for number in 0..2000 {
        let case = Case::roll(&mut dice);
        let (decision, _) = tracked_on(&case.server(), &case.subject()).await;
        oracle::decide(&case).check(&decision, || format!("case {number}: {case:#?}"));
    }
}

// Individual cases.

fn machine() -> Subject {
    Subject {
        group: "ichor.maesh.dev".into(),
        kind: "TalosMachine".into(),
        namespace: "default".into(),
        name: "m1".into(),
        ..Subject::default()
    }
}

fn annotated(id: &str) -> Subject {
    let mut subject = machine();
    subject.annotations.insert(TRACKING_ID.into(), id.into());
    subject
}

fn labelled(labels: &[(&str, &str)]) -> Subject {
    let mut subject = machine();
    for (key, value) in labels {
        subject.labels.insert((*key).into(), (*value).into());
    }
    subject
}

const OWN_ID: &str = "infra:ichor.maesh.dev/TalosMachine:default/m1";
const INSTANCE: &str = "app.kubernetes.io/instance";
const KUSTOMIZE: [(&str, &str); 2] = [
    ("kustomize.toolkit.fluxcd.io/name", "infra"),
    ("kustomize.toolkit.fluxcd.io/namespace", "flux-system"),
];

fn config(data: Value) -> Value {
    object_in(CONFIG_MAP, ARGOCD, "argocd-cm", json!({"data": data}))
}

fn application(namespace: &str) -> Value {
    object_in(resources::APPLICATION, namespace, "infra", json!({}))
}

/// `fields` are the target of the merge, so that their nulls stay.
fn kustomization(fields: Value) -> Value {
    let spec = json!({"spec": {"interval": "5m"}});
    patched(
        fields,
        object_in(KUSTOMIZATION, "flux-system", "infra", spec),
    )
}

fn inventory(ids: &[&str]) -> Value {
    let entries: Vec<Value> = ids
        .iter()
        .map(|id| json!({"id": id, "v": "v1alpha1"}))
        .collect();
    json!({"status": {"inventory": {"entries": entries}}})
}

/// A server without Flux, unless `objects` include one of its kinds.
fn server(objects: &[Value]) -> Api {
    let api = Api::default();
    api.uninstall(KUSTOMIZATION.group());
    for object in objects {
        api.put(object.clone());
    }
    api
}

async fn tracked(subject: &Subject, objects: &[Value]) -> (TrackingDecision, Vec<String>) {
    tracked_on(&server(objects), subject).await
}

/// The decision, and the paths that were read for it.
async fn tracked_on(api: &Api, subject: &Subject) -> (TrackingDecision, Vec<String>) {
    api.requests().clear();
    let reader = DirectReader::with_deadline(api.client(), Duration::from_secs(1));
    let decision = track(&reader, subject, ARGOCD).await;
    for request in api.requests().iter() {
        assert_eq!(request.method(), "GET");
        let query = request.uri().query();
        assert_eq!(query, None, "a direct read names no version");
    }
    (decision, api.paths())
}

/// The decision while the read of `path` fails.
async fn tracked_with_fault(
    subject: &Subject,
    objects: &[Value],
    path: &str,
    fault: &RequestFault,
) -> TrackingDecision {
    let api = server(objects);
    api.fail(path, fault.clone());
    tracked_on(&api, subject).await.0
}

fn argocd(decision: &TrackingDecision) -> (String, ArgoCdMark) {
    match decision {
        TrackingDecision::Known(Tracking::ArgoCd(owner)) => (
            format!("{}/{}", owner.namespace, owner.name),
            owner.mark.clone(),
        ),
        other => panic!("not Argo CD's: {other:?}"),
    }
}

fn flux(decision: &TrackingDecision) -> (FluxKind, String, FluxMark) {
    match decision {
        TrackingDecision::Known(Tracking::Flux(owner)) => (
            owner.kind,
            format!("{}/{}", owner.namespace, owner.name),
            owner.mark,
        ),
        other => panic!("not Flux's: {other:?}"),
    }
}

fn not_tracked(decision: &TrackingDecision) {
    let nobody = matches!(decision, TrackingDecision::Known(by) if !by.is_managed());
    assert!(nobody, "{decision:?}");
}

fn doubt(decision: &TrackingDecision, words: &[&str]) {
    let TrackingDecision::CannotTell(why) = decision else {
        panic!("it could be told: {decision:?}");
    };
    for word in words {
        assert!(why.to_string().contains(word), "{word:?} is not in: {why}");
    }
}

#[tokio::test]
async fn unmarked_object_reads_only_argocd_cm() {
    for served in [vec![], vec![config(json!({}))]] {
        let (decision, calls) = tracked(&machine(), &served).await;
        not_tracked(&decision);
        assert_eq!(calls, [CONFIG]);
    }
}

#[tokio::test]
async fn annotated_object_needs_one_read() {
    let served = [config(json!({}))];
    let (decision, calls) = tracked(&annotated(OWN_ID), &served).await;
    assert_eq!(
        argocd(&decision),
        ("argocd/infra".to_owned(), ArgoCdMark::Annotation)
    );
    assert_eq!(calls, [CONFIG]);
}

#[tokio::test]
async fn copied_annotation_is_ignored() {
    // Field reports R2 and R9.
    for id in [
        "infra:ichor.maesh.dev/TalosMachine:default/m2",
        "infra:ichor.maesh.dev/TalosMachine:other/m1",
        "infra:ichor.maesh.dev/TalosCluster:default/m1",
        "infra:apps/TalosMachine:default/m1",
        "infra:/TalosMachine:default/m1",
        "infra:ichor.maesh.dev/TalosMachine/x:default/m1",
        "infra:ichor.maesh.dev/TalosMachine:m1",
        "infra:ichor.maesh.dev/TalosMachine",
        ":ichor.maesh.dev/TalosMachine:default/m1",
        // Invalid Application names, which must not reach a suggested command.
        "x;reboot;:ichor.maesh.dev/TalosMachine:default/m1",
        "x\u{1b}[2J_infra:ichor.maesh.dev/TalosMachine:default/m1",
        "infra",
        "",
    ] {
        let (decision, _) = tracked(&annotated(id), &[config(json!({}))]).await;
        not_tracked(&decision);
    }
}

#[tokio::test]
async fn without_argocd_cm_only_the_annotation_counts() {
    let (decision, calls) = tracked(&annotated(OWN_ID), &[]).await;
    assert_eq!(argocd(&decision).1, ArgoCdMark::Annotation);
    assert_eq!(calls, [CONFIG]);
    let label = labelled(&[(INSTANCE, "infra")]);
    let (decision, calls) = tracked(&label, &[application(ARGOCD)]).await;
    not_tracked(&decision);
    assert_eq!(calls, [CONFIG]);
}

#[tokio::test]
async fn tracking_method_selects_the_mark_and_is_not_cached() {
    // Field reports R3 and R7.
    let label = labelled(&[(INSTANCE, "infra")]);
    let both = {
        let mut both = annotated(OWN_ID);
        both.labels.insert(INSTANCE.into(), "other".into());
        both
    };
    for (method, by_label) in [
        ("label", true),
        ("annotation", false),
        ("annotation+label", false),
    ] {
        let served = [config(
            json!({"application.resourceTrackingMethod": method}),
        )];
        let (decision, calls) = tracked(&label, &served).await;
        if by_label {
            let mark = ArgoCdMark::Label {
                key: INSTANCE.into(),
            };
            assert_eq!(argocd(&decision), ("argocd/infra".to_owned(), mark));
        } else {
            not_tracked(&decision);
        }
        assert_eq!(calls, [CONFIG], "{method}");

        let (decision, _) = tracked(&both, &served).await;
        let name = if by_label {
            "argocd/other"
        } else {
            "argocd/infra"
        };
        assert_eq!(argocd(&decision).0, name, "{method}");
    }
}

#[tokio::test]
async fn without_a_method_a_label_counts_if_its_application_exists() {
    let label = labelled(&[(INSTANCE, "infra")]);
    let none = [config(json!({}))];
    let (decision, calls) = tracked(&label, &none).await;
    not_tracked(&decision);
    assert_eq!(calls[..2], [CONFIG, APPLICATION]);
    let there = [config(json!({})), application(ARGOCD)];
    let (decision, calls) = tracked(&label, &there).await;
    assert_eq!(argocd(&decision).0, "argocd/infra");
    assert_eq!(calls, [CONFIG, APPLICATION]);
    // Invalid object names are never looked up.
    for value in ["Infra", "a_B", "..", "x_y_z"] {
        let (decision, calls) = tracked(&labelled(&[(INSTANCE, value)]), &there).await;
        not_tracked(&decision);
        assert_eq!(calls, [CONFIG], "{value}");
    }
}

#[tokio::test]
async fn custom_label_key_replaces_the_default() {
    let served = [config(json!({
        "application.resourceTrackingMethod": "label",
        "application.instanceLabelKey": "example.com/app",
    }))];
    let (decision, _) = tracked(&labelled(&[("example.com/app", "infra")]), &served).await;
    assert_eq!(argocd(&decision).0, "argocd/infra");
    let (decision, _) = tracked(&labelled(&[(INSTANCE, "infra")]), &served).await;
    not_tracked(&decision);
}

#[tokio::test]
async fn application_can_be_outside_the_argocd_namespace() {
    let id = "team-a_infra:ichor.maesh.dev/TalosMachine:default/m1";
    let (decision, _) = tracked(&annotated(id), &[config(json!({}))]).await;
    assert_eq!(argocd(&decision).0, "team-a/infra");
    let path = "/apis/argoproj.io/v1alpha1/namespaces/team-a/applications/infra";
    let served = [config(json!({})), application("team-a")];
    let (decision, calls) = tracked(&labelled(&[(INSTANCE, "team-a_infra")]), &served).await;
    assert_eq!(argocd(&decision).0, "team-a/infra");
    assert_eq!(calls[1], path);
}

#[tokio::test]
async fn different_installation_id_means_another_argocd() {
    let served = [config(json!({"installationID": "blue"}))];
    for (id, mark) in [
        (None, ArgoCdMark::Elsewhere),
        (Some("green"), ArgoCdMark::Elsewhere),
        (Some("blue"), ArgoCdMark::Annotation),
    ] {
        let mut subject = annotated(OWN_ID);
        if let Some(id) = id {
            subject
                .annotations
                .insert(INSTALLATION_ID.into(), id.into());
        }
        let (decision, _) = tracked(&subject, &served).await;
        assert_eq!(
            argocd(&decision),
            ("argocd/infra".to_owned(), mark),
            "{id:?}"
        );
    }
}

#[tokio::test]
async fn argocd_namespace_is_configurable() {
    let api = server(&[object_in(CONFIG_MAP, "gitops", "argocd-cm", json!({}))]);
    let reader = DirectReader::new(api.client());
    let decision = track(&reader, &annotated(OWN_ID), "gitops").await;
    assert_eq!(api.paths(), [CONFIG.replace("/argocd/", "/gitops/")]);
    assert_eq!(argocd(&decision).0, "gitops/infra");
}

#[tokio::test]
async fn flux_labels_identify_the_owner() {
    let (decision, calls) = tracked(&labelled(&KUSTOMIZE), &[kustomization(json!({}))]).await;
    let owner = "flux-system/infra".to_owned();
    assert_eq!(
        flux(&decision),
        (FluxKind::Kustomization, owner, FluxMark::Labels)
    );
    assert_eq!(calls, [CONFIG, KUSTOMIZATIONS]);

    // A missing owner is assumed to be in another cluster, even if Flux is installed here.
    let [absent, installed, unnamed] = [(); 3].map(|()| server(&[]));
    installed.serve(KUSTOMIZATION);
    unnamed.serve(KUSTOMIZATION);
    unnamed.fail(KUSTOMIZATIONS, RequestFault::Status(404));
    for api in [absent, installed, unnamed] {
        let (decision, _) = tracked_on(&api, &labelled(&KUSTOMIZE)).await;
        assert_eq!(flux(&decision).2, FluxMark::Elsewhere);
    }
    for half in KUSTOMIZE {
        let served = [kustomization(json!({}))];
        let (decision, calls) = tracked(&labelled(&[half]), &served).await;
        not_tracked(&decision);
        assert_eq!(calls, [CONFIG]);
    }
}

#[tokio::test]
async fn inventory_takes_precedence_over_labels() {
    let own = "default_m1_ichor.maesh.dev_TalosMachine";
    for (ids, counts) in [
        (vec![own], true),
        (vec!["default_m2_ichor.maesh.dev_TalosMachine", own], true),
        (vec!["default_m2_ichor.maesh.dev_TalosMachine"], false),
        (vec!["_m1_ichor.maesh.dev_TalosMachine"], false),
        (vec!["default_m1__TalosMachine"], false),
        (vec![], false),
    ] {
        let served = [kustomization(inventory(&ids))];
        let (decision, _) = tracked(&labelled(&KUSTOMIZE), &served).await;
        if counts {
            assert_eq!(flux(&decision).2, FluxMark::Inventory);
        } else {
            not_tracked(&decision);
            assert!(
                matches!(decision, TrackingDecision::Known(Tracking::Dropped(_))),
                "{decision}"
            );
        }
    }
}

#[tokio::test]
async fn empty_inventory_lists_nothing_and_missing_inventory_defers_to_labels() {
    for (status, counts) in [
        (json!({"inventory": {"entries": null}}), false),
        (json!({"inventory": {}}), false),
        (json!({"inventory": null}), true),
        (json!({}), true),
        (json!(null), true),
    ] {
        let served = [kustomization(json!({"status": status}))];
        let (decision, _) = tracked(&labelled(&KUSTOMIZE), &served).await;
        if counts {
            assert_eq!(flux(&decision).2, FluxMark::Labels);
        } else {
            not_tracked(&decision);
        }
    }
}

#[tokio::test]
async fn suspended_or_terminating_owner_still_counts() {
    for more in [
        json!({"spec": {"suspend": true}}),
        json!({"metadata": {"name": "infra", "deletionTimestamp": "2026-01-01T00:00:00Z"}}),
    ] {
        let served = [kustomization(more)];
        let (decision, _) = tracked(&labelled(&KUSTOMIZE), &served).await;
        assert_eq!(flux(&decision).0, FluxKind::Kustomization);
    }
}

#[tokio::test]
async fn owner_with_another_api_version_is_found() {
    let older = KUSTOMIZATIONS.replace("/v1/", "/v1beta2/");
    let group = "/apis/kustomize.toolkit.fluxcd.io";
    let api_version = "kustomize.toolkit.fluxcd.io/v1beta2";
    let resource = Resource {
        api_version,
        ..KUSTOMIZATION
    };
    let api = server(&[]);
    api.serve(resource);
    api.put(object_in(resource, "flux-system", "infra", json!({})));
    let (decision, calls) = tracked_on(&api, &labelled(&KUSTOMIZE)).await;
    assert_eq!(flux(&decision).0, FluxKind::Kustomization);
    assert_eq!(calls, [CONFIG, KUSTOMIZATIONS, group, older.as_str()]);

    api.clear(resource);
    let (decision, _) = tracked_on(&api, &labelled(&KUSTOMIZE)).await;
    assert_eq!(flux(&decision).2, FluxMark::Elsewhere);
    api.intercept(move |request| (request.uri() == group).then_some(RequestFault::Status(500)));
    let (decision, _) = tracked_on(&api, &labelled(&KUSTOMIZE)).await;
    doubt(&decision, &["Kustomization flux-system/infra", "500"]);
}

#[tokio::test(start_paused = true)]
async fn failed_read_reports_the_object_and_the_cause() {
    let body = |text: &str| RequestFault::Respond(200, text.into());
    let faults = [
        (RequestFault::Status(403), vec!["(403 Forbidden)"]),
        (RequestFault::Status(500), vec!["(500 InternalError)"]),
        (RequestFault::Hang, vec!["1s"]),
        (body("<html>"), vec!["expected value"]),
        (body("[1]"), vec!["metadata.name"]),
        (body("{}"), vec!["metadata.name"]),
    ];
    for (fault, words) in faults {
        let named = |read: &'static str| [vec![read], words.clone()].concat();
        for subject in [
            machine(),
            annotated(OWN_ID),
            labelled(&[(INSTANCE, "infra")]),
        ] {
            let decision = tracked_with_fault(&subject, &[], CONFIG, &fault).await;
            doubt(&decision, &named("ConfigMap argocd/argocd-cm"));
        }
        let (label, served) = (labelled(&[(INSTANCE, "infra")]), [config(json!({}))]);
        let decision = tracked_with_fault(&label, &served, APPLICATION, &fault).await;
        doubt(&decision, &named("Application argocd/infra"));
        let decision = tracked_with_fault(&labelled(&KUSTOMIZE), &[], KUSTOMIZATIONS, &fault).await;
        doubt(&decision, &named("Kustomization flux-system/infra"));
    }
}

#[tokio::test]
async fn unexpected_content_makes_ownership_unknown() {
    for (data, word) in [
        (json!("text"), "data"),
        (json!({"installationID": 7}), "installationID"),
        (
            json!({"application.resourceTrackingMethod": "guess"}),
            "\"guess\"",
        ),
    ] {
        let (decision, _) = tracked(&annotated(OWN_ID), &[config(data)]).await;
        doubt(&decision, &["ConfigMap argocd/argocd-cm", word]);
    }
    for status in [
        json!({"inventory": 7}),
        json!({"inventory": {"entries": {}}}),
        json!({"inventory": {"entries": [{"v": "v1"}]}}),
    ] {
        let served = [kustomization(json!({"status": status}))];
        let (decision, _) = tracked(&labelled(&KUSTOMIZE), &served).await;
        doubt(&decision, &["Kustomization flux-system/infra", "inventory"]);
    }
    // An object with no tracking label or annotation is untracked under any method.
    let strange = config(json!({"application.resourceTrackingMethod": "guess"}));
    let (decision, _) = tracked(&machine(), &[strange]).await;
    not_tracked(&decision);
}

#[tokio::test]
async fn known_owner_takes_precedence_over_a_failed_read() {
    let (served, fault) = ([kustomization(json!({}))], RequestFault::Status(403));
    let decision = tracked_with_fault(&labelled(&KUSTOMIZE), &served, CONFIG, &fault).await;
    assert_eq!(flux(&decision).0, FluxKind::Kustomization);
}

#[tokio::test]
async fn reads_run_concurrently_with_separate_deadlines() {
    // All three reads hang. Run in sequence, they would exceed the time limit.
    let mut subject = labelled(&KUSTOMIZE);
    for (key, value) in [("name", "infra"), ("namespace", "flux-system")] {
        let key = format!("helm.toolkit.fluxcd.io/{key}");
        subject.labels.insert(key, value.into());
    }
    tokio::time::pause();
    let before = tokio::time::Instant::now();
    let api = server(&[]);
    api.fail("/", RequestFault::Hang);
    let (decision, calls) = tracked_on(&api, &subject).await;
    doubt(&decision, &["ConfigMap argocd/argocd-cm", "1s"]);
    assert_eq!(calls.len(), 3);
    assert_eq!(before.elapsed().as_secs(), Duration::from_secs(1).as_secs());
}

#[test]
fn json_and_typed_objects_yield_the_same_subject() {
    let object = json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosMachine",
        "metadata": {"name": "m1", "namespace": "default",
            "labels": {"a": "b"}, "annotations": {"c": "d"}},
        "spec": {"clusterRef": {"name": "demo"}, "role": "worker", "address": "192.0.2.1"},
    });
    let typed: ichor_api::TalosMachine = serde_json::from_value(object.clone()).unwrap();
    let read = Subject::from_json(&object).unwrap();
    assert_eq!(read, Subject::of(&typed));
    assert_eq!(read.labels["a"], "b");
    let mut broken = object.clone();
    broken["metadata"]["labels"] = json!({"a": 1});
    assert!(
        Subject::from_json(&broken).is_err(),
        "a label that cannot be read is no absent label"
    );
    let core = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "x"}});
    assert_eq!(Subject::from_json(&core).unwrap().group, "");
}

#[tokio::test]
async fn a_resource_set_owns_the_objects_in_its_inventory() {
    let path = "/apis/fluxcd.controlplane.io/v1/namespaces/flux-system/resourcesets/infra";
    let subject = labelled(&[
        ("resourceset.fluxcd.controlplane.io/name", "infra"),
        (
            "resourceset.fluxcd.controlplane.io/namespace",
            "flux-system",
        ),
    ]);
    let listing = |ids| {
        [object_in(
            RESOURCE_SET,
            "flux-system",
            "infra",
            inventory(ids),
        )]
    };
    let served = listing(&["default_m1_ichor.maesh.dev_TalosMachine"]);
    let (decision, calls) = tracked(&subject, &served).await;
    let owner = "flux-system/infra".to_owned();
    assert_eq!(
        flux(&decision),
        (FluxKind::ResourceSet, owner, FluxMark::Inventory)
    );
    assert_eq!(calls, [CONFIG, path]);

    let (decision, _) = tracked(&subject, &listing(&[])).await;
    not_tracked(&decision);
    assert!(
        decision
            .to_string()
            .contains("resourceset.fluxcd.controlplane.io/name")
    );

    let decision = tracked_with_fault(&subject, &[], path, &RequestFault::Status(403)).await;
    doubt(&decision, &["ResourceSet flux-system/infra", "403"]);
}
