//! Admission of writes to GitOps-managed objects.

use std::time::Duration;

use ichor_webhook::Limits;
use serde_json::{Value, json};

use crate::support::*;

/// The three tracked kinds.
fn kinds() -> [(&'static str, Value); 3] {
    [
        ("talosmachines", worker("m1", 31)),
        ("talosconfigpatches", config_patch("m1")),
        ("talosclusters", cluster("m1")),
    ]
}

fn relabelled(object: &Value) -> Value {
    labelled(object.clone(), &[("x", "y")])
}

async fn update(api: &FakeApi, resource: &str, user: &str, old: &Value, new: &Value) -> Value {
    api.ask(&review("UPDATE", resource, user, Some(old), Some(new)))
        .await
}

async fn delete(api: &FakeApi, resource: &str, user: &str, old: &Value) -> Value {
    api.ask(&review("DELETE", resource, user, Some(old), None))
        .await
}

/// The requested paths, sorted.
fn asked(api: &FakeApi) -> Vec<String> {
    let mut paths = api.paths();
    paths.sort();
    paths
}

type Mark = fn(Value) -> Value;
/// A tracking method: its name, cluster setup, tracking metadata and expected owner.
type Way = (&'static str, fn(&FakeApi), Mark, &'static str);

fn ways() -> [Way; 7] {
    [
        (
            "annotation",
            |api| api.argocd(&json!({"application.resourceTrackingMethod": "annotation"})),
            |o| tracked_by_argocd(o, "infra"),
            "Argo CD (Application argocd/infra)",
        ),
        (
            "annotation of an Application elsewhere",
            |api| api.argocd(&json!({"application.resourceTrackingMethod": "annotation+label"})),
            |o| tracked_by_argocd(o, "teams_infra"),
            "Argo CD (Application teams/infra)",
        ),
        (
            "label",
            |api| api.argocd(&json!({"application.resourceTrackingMethod": "label"})),
            |o| labelled(o, &[("app.kubernetes.io/instance", "infra")]),
            "Argo CD (Application argocd/infra)",
        ),
        (
            "custom label",
            |api| {
                api.argocd(&json!({"application.resourceTrackingMethod": "label", "application.instanceLabelKey": "team/app"}));
            },
            |o| labelled(o, &[("team/app", "infra")]),
            "Argo CD (Application argocd/infra)",
        ),
        (
            "label without a method",
            |api| {
                api.argocd(&json!({}));
                api.application("infra", &json!({}));
            },
            |o| labelled(o, &[("app.kubernetes.io/instance", "infra")]),
            "Argo CD (Application argocd/infra)",
        ),
        (
            "Kustomization",
            |api| api.kustomization("fleet", None),
            |o| tracked_by_flux(o, "fleet"),
            "Flux (Kustomization flux-system/fleet)",
        ),
        (
            "HelmRelease",
            |api| api.helm_release("talos"),
            |o| {
                labelled(
                    o,
                    &[
                        ("helm.toolkit.fluxcd.io/name", "talos"),
                        ("helm.toolkit.fluxcd.io/namespace", "apps"),
                    ],
                )
            },
            "Flux (HelmRelease apps/talos)",
        ),
    ]
}

#[tokio::test]
async fn denial_names_the_gitops_owner_and_the_missing_verb() {
    for (way, world, mark, manager) in ways() {
        let api = FakeApi::demo();
        world(&api);
        for (resource, object) in kinds() {
            let case = format!("{way}, {resource}");
            let old = mark(object);
            let singular = resource
                .strip_suffix("es")
                .filter(|s| s.ends_with("patch"))
                .unwrap_or_else(|| resource.trim_end_matches('s'));
            let parts = [
                manager.to_owned(),
                format!("override on {resource} m1 in namespace default"),
                format!("kubectl ichor where {singular}/m1"),
                "ichor-override-role".to_owned(),
                "[rule: tracked]".to_owned(),
            ];
            let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
            let updated = update(&api, resource, EVE, &old, &relabelled(&old)).await;
            assert_refused(&case, &updated, 403, &parts);
            let deleted = delete(&api, resource, EVE, &old).await;
            assert_refused(&case, &deleted, 403, &parts);
            for response in [updated, deleted] {
                let audit = &response["auditAnnotations"];
                assert_eq!(
                    *audit,
                    json!({"rule": "tracked", "user": "eve", "manager": manager}),
                    "{case}"
                );
            }
            assert_allowed(
                &case,
                &update(&api, resource, OTTO, &old, &relabelled(&old)).await,
            );
            assert_allowed(&case, &delete(&api, resource, OTTO, &old).await);
        }
    }
}

#[tokio::test]
async fn tracking_metadata_cannot_be_removed_or_forged() {
    let api = FakeApi::demo();
    api.argocd(&json!({}));
    for (resource, object) in kinds() {
        let marked = tracked_by_argocd(object.clone(), "infra");
        assert_refused(
            "marks taken off",
            &update(&api, resource, EVE, &marked, &object).await,
            403,
            &["[rule: tracked]"],
        );
        let put_on = update(&api, resource, EVE, &object, &marked).await;
        let mut unnamed = marked.clone();
        unnamed["metadata"]["name"] = Value::Null;
        unnamed["metadata"]["labels"] = json!({
            "kustomize.toolkit.fluxcd.io/name": "fleet",
            "kustomize.toolkit.fluxcd.io/namespace": "flux-system",
        });
        let mut create = review("CREATE", resource, EVE, None, Some(&unnamed));
        create["request"]["name"] = json!("");
        for response in [put_on, api.ask(&create).await] {
            assert_refused("marks put on", &response, 403, &["[rule: tracked]"]);
        }
        let by_holder = update(&api, resource, OTTO, &object, &marked).await;
        assert_allowed("marks put on by a holder", &by_holder);
    }
}

#[tokio::test]
async fn near_misses_are_not_tracked() {
    let api = FakeApi::demo();
    api.argocd(&json!({"application.resourceTrackingMethod": "annotation"}));
    api.kustomization(
        "fleet",
        Some(&["default_other_ichor.maesh.dev_TalosMachine"]),
    );
    let machine = worker("m1", 31);
    for (case, old) in [
        ("nothing", machine.clone()),
        ("a copied annotation", {
            let mut copied = tracked_by_argocd(worker("m2", 32), "infra");
            copied["metadata"]["name"] = json!("m1");
            copied
        }),
        (
            "a label that does not count",
            labelled(machine.clone(), &[("app.kubernetes.io/instance", "infra")]),
        ),
        (
            "an inventory without it",
            tracked_by_flux(machine.clone(), "fleet"),
        ),
    ] {
        assert_allowed(
            case,
            &update(&api, "talosmachines", EVE, &old, &relabelled(&old)).await,
        );
        assert_allowed(case, &delete(&api, "talosmachines", EVE, &old).await);
    }
}

#[tokio::test]
async fn objects_managed_from_another_cluster_are_tracked() {
    let api = FakeApi::demo();
    for (old, manager) in [
        (
            tracked_by_argocd(worker("m1", 31), "infra"),
            "Argo CD (Application argocd/infra)",
        ),
        (
            tracked_by_flux(worker("m1", 31), "fleet"),
            "Flux (Kustomization flux-system/fleet, which is not in this cluster)",
        ),
    ] {
        let response = delete(&api, "talosmachines", EVE, &old).await;
        assert_refused(manager, &response, 403, &[manager, "[rule: tracked]"]);
    }
    // Helm also sets this label.
    let old = labelled(worker("m1", 31), &[("app.kubernetes.io/instance", "infra")]);
    assert_allowed("label", &delete(&api, "talosmachines", EVE, &old).await);
}

#[tokio::test]
async fn operations_are_never_tracked() {
    let api = FakeApi::demo();
    api.argocd(&json!({}));
    let old = tracked_by_argocd(
        operation("o1", json!({"upgrade": {"image": "x:1"}})),
        "infra",
    );
    assert_allowed(
        "update",
        &update(&api, "talosoperations", EVE, &old, &relabelled(&old)).await,
    );
    assert_allowed("delete", &delete(&api, "talosoperations", EVE, &old).await);
    assert_eq!(asked(&api), Vec::<String>::new());
}

#[tokio::test]
async fn exemptions_require_an_exact_user_name() {
    let api = FakeApi::demo();
    api.argocd(&json!({}));
    let old = tracked_by_argocd(worker("m1", 31), "infra");
    let account = |namespace: &str, name: &str| format!("system:serviceaccount:{namespace}:{name}");
    let exempt = [
        account("argocd", "argocd-application-controller"),
        account("flux-system", "kustomize-controller"),
        account("flux-system", "helm-controller"),
        account("kube-system", "namespace-controller"),
        account("kube-system", "generic-garbage-collector"),
        "system:kube-controller-manager".to_owned(),
    ];
    for user in &exempt {
        for response in [
            update(&api, "talosmachines", user, &old, &relabelled(&old)).await,
            delete(&api, "talosmachines", user, &old).await,
        ] {
            assert_allowed(user, &response);
            assert_eq!(
                response["auditAnnotations"]["rule"], "exempt-user",
                "{user}"
            );
        }
    }
    assert!(!asked(&api).contains(&ARGOCD_CM.to_owned()));
    let near = [
        account("argocd", "argocd-server"),
        account("argocd", "argocd-applicationset-controller"),
        account("argocd2", "argocd-application-controller"),
        account("flux-system", "source-controller"),
        account("kube-system", "job-controller"),
        account("default", "ichor-agent"),
        "system:serviceaccounts:argocd".to_owned(),
        "system:kube-scheduler".to_owned(),
    ]
    .into_iter()
    .chain(
        exempt
            .iter()
            .flat_map(|user| [format!("{user}2"), format!(" {user}"), user.to_uppercase()]),
    );
    for user in near {
        assert_refused(
            &user,
            &update(&api, "talosmachines", &user, &old, &relabelled(&old)).await,
            403,
            &["[rule: tracked]", &user],
        );
    }
}

#[tokio::test]
async fn access_review_names_the_user_and_object() {
    let api = FakeApi::demo();
    let old = config_patch("p1");
    assert_allowed(
        "untracked",
        &delete(&api, "talosconfigpatches", EVE, &old).await,
    );
    assert_eq!(
        asked(&api),
        [ARGOCD_CM, REVIEWS],
        "one review and what tracking must know"
    );
    assert_eq!(
        api.last_access_review(),
        json!({
            "user": "eve", "uid": "u-1", "groups": ["people", "system:authenticated"],
            "extra": {"scopes.example/x": ["a", "b"]},
            "resourceAttributes": {"verb": "override", "group": "ichor.maesh.dev", "version": "v1alpha1",
                "resource": "talosconfigpatches", "name": "p1", "namespace": "default"},
        })
    );
}

#[tokio::test]
async fn failed_lookups_deny_with_503_except_with_override() {
    let marked = |mark: Mark| mark(worker("m1", 31));
    let flux = |o| tracked_by_flux(o, "fleet");
    let helm = |o| {
        labelled(
            o,
            &[
                ("helm.toolkit.fluxcd.io/name", "talos"),
                ("helm.toolkit.fluxcd.io/namespace", "apps"),
            ],
        )
    };
    let instance = |o| labelled(o, &[("app.kubernetes.io/instance", "infra")]);
    let cases: [(&str, &str, Value); 4] = [
        (
            "configmaps/argocd-cm",
            "ConfigMap argocd/argocd-cm",
            worker("m1", 31),
        ),
        (
            "applications/infra",
            "Application argocd/infra",
            marked(instance),
        ),
        (
            "kustomizations/fleet",
            "Kustomization flux-system/fleet",
            marked(flux),
        ),
        ("helmreleases/talos", "HelmRelease apps/talos", marked(helm)),
    ];
    for (path, text, old) in cases {
        for fault in [
            Fault::Status(500),
            Fault::Status(403),
            Fault::Status(429),
            Fault::Hang,
        ] {
            let api = FakeApi::demo();
            api.argocd(&json!({}));
            api.fail(path, fault.clone());
            let case = format!("{path}: {fault:?}");
            for response in [
                update(&api, "talosmachines", EVE, &old, &relabelled(&old)).await,
                delete(&api, "talosmachines", EVE, &old).await,
            ] {
                assert_refused(&case, &response, 503, &["TalosMachine m1", text]);
                assert_eq!(response["auditAnnotations"]["rule"], "cannot-tell");
            }
            assert_allowed(&case, &delete(&api, "talosmachines", OTTO, &old).await);
            assert_allowed(&case, &delete(&api, "talosmachines", ARGOCD, &old).await);
        }
    }
    for fault in [Fault::Status(500), Fault::Status(403), Fault::Hang] {
        let api = FakeApi::demo();
        api.fail("subjectaccessreviews", fault);
        for old in [
            worker("m1", 31),
            tracked_by_argocd(worker("m1", 31), "infra"),
        ] {
            for user in [EVE, OTTO] {
                let response = delete(&api, "talosmachines", user, &old).await;
                let text = "override on talosmachines m1";
                assert_refused(
                    "review",
                    &response,
                    503,
                    &["SubjectAccessReview", user, text],
                );
            }
        }
    }
}

#[tokio::test]
async fn invalid_argocd_cm_denies_with_503() {
    let api = FakeApi::demo();
    api.argocd(&json!({"application.resourceTrackingMethod": "magic"}));
    let old = tracked_by_argocd(worker("m1", 31), "infra");
    assert_refused(
        "a method that nobody knows",
        &delete(&api, "talosmachines", EVE, &old).await,
        503,
        &["argocd-cm", "magic"],
    );
}

#[tokio::test]
async fn override_does_not_wait_for_a_hanging_lookup() {
    let api = FakeApi::demo();
    let judge = api.judge_within(Limits {
        lookup: Duration::from_secs(600),
        review: Duration::from_secs(600),
        told_within: Duration::from_millis(20),
        persisted_within: Duration::from_millis(20),
        ..Limits::default()
    });
    api.fail("argocd-cm", Fault::Hang);
    let old = tracked_by_argocd(worker("m1", 31), "infra");
    let request = review("DELETE", "talosmachines", OTTO, Some(&old), None);
    let answer = tokio::time::timeout(Duration::from_secs(60), ask(&judge, &request))
        .await
        .expect("an answer, though the lookup never ends");
    assert_allowed("holder", &answer);
    assert_eq!(answer["warnings"], Value::Null);
    assert_eq!(
        answer["auditAnnotations"]["rule"],
        "override, perhaps of tracked"
    );
}

#[tokio::test]
async fn consent_during_deletion_needs_no_override() {
    let api = FakeApi::demo();
    api.argocd(&json!({}));
    let old = being_deleted(tracked_by_argocd(control_plane("m1", 31), "infra"));
    let consent = annotated(old.clone(), &[("skip-reset", "true")]);
    let response = update(&api, "talosmachines", EVE, &old, &consent).await;
    assert_allowed("consent", &response);
    assert_eq!(asked(&api), Vec::<String>::new());
    let more = relabelled(&consent);
    assert_refused(
        "consent beside another change",
        &update(&api, "talosmachines", EVE, &old, &more).await,
        403,
        &["[rule: tracked]"],
    );
    let alive = tracked_by_argocd(control_plane("m1", 31), "infra");
    assert_refused(
        "consent while nothing is being deleted is Git's to give",
        &update(
            &api,
            "talosmachines",
            EVE,
            &alive,
            &deletable(alive.clone()),
        )
        .await,
        403,
        &["[rule: tracked]"],
    );
}

#[tokio::test]
async fn adding_an_owner_is_denied_like_a_deletion() {
    let api = FakeApi::demo();
    api.argocd(&json!({}));
    for (resource, object) in kinds() {
        let old = tracked_by_argocd(object, "infra");
        let mut owned = old.clone();
        owned["metadata"]["ownerReferences"] =
            json!([{"apiVersion": "v1", "kind": "ConfigMap", "name": "a", "uid": "b"}]);
        assert_refused(
            resource,
            &update(&api, resource, EVE, &old, &owned).await,
            403,
            &["ownerReference", "[rule: tracked]"],
        );
        api.application(
            "infra",
            &json!({"syncPolicy": {"automated": {"selfHeal": true}}}),
        );
        let response = update(&api, resource, OTTO, &old, &owned).await;
        assert_allowed("holder", &response);
        let deleted = delete(&api, resource, OTTO, &old).await;
        let changed = update(&api, resource, OTTO, &old, &relabelled(&old)).await;
        assert_eq!(
            response["warnings"][1], deleted["warnings"][1],
            "the forecast of a deletion"
        );
        assert_ne!(response["warnings"][1], changed["warnings"][1]);
    }
}

#[tokio::test]
async fn override_warns_of_the_owner_and_its_reaction() {
    let api = FakeApi::demo();
    api.argocd(&json!({}));
    let old = tracked_by_argocd(worker("m1", 31), "infra");
    for (spec, reverts) in [
        (
            json!({"syncPolicy": {"automated": {"selfHeal": true}}}),
            true,
        ),
        (json!({}), false),
    ] {
        api.application("infra", &spec);
        let response = update(&api, "talosmachines", OTTO, &old, &relabelled(&old)).await;
        assert_allowed("holder", &response);
        let warnings: Vec<&str> = response["warnings"]
            .as_array()
            .expect("warnings")
            .iter()
            .filter_map(Value::as_str)
            .collect();
        assert!(
            warnings[0].contains("Argo CD (Application argocd/infra)"),
            "{warnings:?}"
        );
        assert!(warnings[1].contains("argocd/infra"), "{warnings:?}");
        let pauses = |line: &&str| line.starts_with("kubectl -n argocd patch");
        assert_eq!(warnings.iter().any(pauses), reverts, "{warnings:?}");
        assert_eq!(
            response["auditAnnotations"],
            json!({"rule": "override of tracked", "user": "otto", "manager": "Argo CD (Application argocd/infra)"})
        );
    }
    let plain = worker("m1", 31);
    let response = update(&api, "talosmachines", OTTO, &plain, &relabelled(&plain)).await;
    assert_eq!(response["warnings"], Value::Null, "nothing to warn of");
    assert_eq!(
        response["auditAnnotations"],
        json!({"user": "otto"}),
        "no gate was crossed"
    );
    api.fail("argocd-cm", Fault::Status(500));
    let response = update(&api, "talosmachines", OTTO, &old, &relabelled(&old)).await;
    let warnings = response["warnings"].to_string();
    assert!(
        warnings.contains("ConfigMap argocd/argocd-cm"),
        "{warnings}"
    );
}

/// The request that each kubectl verb produces on a tracked object, and the result for a user
/// without the verb `override`.
#[tokio::test]
async fn every_verb_is_denied_on_the_object_but_not_its_status() {
    let api = FakeApi::demo();
    api.argocd(&json!({}));
    let named = |mut request: Value, name: &str| {
        request["request"]["name"] = json!(name);
        request
    };
    for (resource, object) in kinds() {
        let old = tracked_by_argocd(object, "infra");
        let new = relabelled(&old);
        let create = review("CREATE", resource, EVE, None, Some(&new));
        let written = review("UPDATE", resource, EVE, Some(&old), Some(&new));
        let deleted = review("DELETE", resource, EVE, Some(&old), None);
        // A collection is deleted one object at a time, and its requests have no name.
        let one_of_many = named(deleted.clone(), "");
        let dry = {
            let mut request = written.clone();
            request["request"]["dryRun"] = json!(true);
            request
        };
        let matrix = [
            ("create, or apply to what is not there", create),
            ("update, patch, or apply to what is there", written),
            ("delete", deleted),
            ("deletecollection", one_of_many),
            ("patch, dry run", dry),
        ];
        for (verb, request) in matrix {
            let case = format!("{verb} {resource}");
            let response = api.ask(&request).await;
            assert_refused(
                &case,
                &response,
                403,
                &["Argo CD (Application argocd/infra)"],
            );
            // Only RBAC controls writes to the status, and it allows only the agent.
            let mut status = request.clone();
            status["request"]["subResource"] = json!("status");
            let response = api.ask(&status).await;
            assert_allowed(&format!("{case}/status"), &response);
            assert_eq!(response["auditAnnotations"]["rule"], "subresource");
        }
    }
}
