//! Installations of earlier versions keep working, and the names in `deploy/released` still exist.

use std::sync::Arc;

use ichor_fake_kubernetes::resources::{POLICY_BINDING, WEBHOOKS};
use ichor_webhook::metrics::{Metrics, ReviewLabels};
use ichor_webhook::users::GITOPS;
use ichor_webhook::{Judge, Users, WebhookConfig};
use serde_json::{Value, json};

use crate::deploy::{deploy, read};
use crate::support::*;

const FLUX: &str = "system:serviceaccount:flux-system:kustomize-controller";
const MOVED_ARGOCD: &str = "system:serviceaccount:gitops:argocd-application-controller";

fn released(list: &str) -> Vec<String> {
    let text = std::fs::read_to_string(deploy().join(format!("released/{list}.txt"))).unwrap();
    let lines: Vec<String> = text
        .lines()
        .filter(|l| !l.starts_with('#'))
        .map(str::to_owned)
        .collect();
    assert!(!lines.is_empty());
    lines
}

/// An installation with these accounts in the webhook configuration.
fn installed(accounts: &str) -> FakeApi {
    let api = FakeApi::demo();
    let configuration = read("base/webhook.yaml")
        .to_string()
        .replace(GITOPS, accounts);
    api.put(serde_json::from_str(&configuration).unwrap());
    api.put(object(POLICY_BINDING, "ichor", json!({})));
    api
}

/// An agent with `--argocd-namespace=gitops --override-exempt-users=pipeline`.
fn agent(api: &FakeApi, metrics: Metrics) -> Arc<Judge> {
    let users = Users::new("ichor-system", "ichor-agent", "gitops", "pipeline");
    Judge::new(
        &WebhookConfig::new("ichor-system", "pod", users),
        api.client(),
        metrics,
    )
}

/// The rule that decides the user's deletion of a managed patch.
async fn prune(api: &FakeApi, user: &str) -> Value {
    let old = tracked_by_argocd(config_patch("p1"), "infra");
    let request = review("DELETE", "talosconfigpatches", user, Some(&old), None);
    ask(&agent(api, Metrics::default()), &request).await["auditAnnotations"]["rule"].clone()
}

async fn ask_path(judge: &Arc<Judge>, path: &str, request: &Value) -> Value {
    let (code, body) = post(judge, path, request.to_string()).await;
    assert_eq!(code, 200, "{path}");
    serde_json::from_slice::<Value>(&body).unwrap()["response"].clone()
}

#[tokio::test]
async fn flags_on_the_agent_alone_add_to_the_default_accounts() {
    let api = installed(GITOPS);
    for user in ["pipeline", FLUX, MOVED_ARGOCD] {
        assert_eq!(prune(&api, user).await, "exempt-user", "{user}");
    }
    for user in [
        EVE,
        "system:serviceaccount:gitops:argocd-server",
        "system:serviceaccount:other:argocd-application-controller",
    ] {
        assert_eq!(prune(&api, user).await, "tracked", "{user}");
    }
    api.fail(WEBHOOKS.plural, Fault::Status(500));
    assert_eq!(prune(&api, FLUX).await, "cannot-tell");
    assert_eq!(prune(&api, "pipeline").await, "exempt-user");
}

#[tokio::test]
async fn a_list_from_the_chart_or_overlay_replaces_the_default_accounts() {
    let api = installed("pipeline");
    assert_eq!(prune(&api, "pipeline").await, "exempt-user");
    for user in [FLUX, ARGOCD, MOVED_ARGOCD] {
        assert_eq!(prune(&api, user).await, "tracked", "{user}");
    }
    api.fail(WEBHOOKS.plural, Fault::Status(403));
    assert_eq!(prune(&api, FLUX).await, "tracked", "with the earlier RBAC");
}

#[tokio::test]
async fn released_webhook_paths_enforce_their_rules_under_their_metric_labels() {
    let namespace =
        json!({"metadata": {"name": "default", "labels": {"ichor.maesh.dev/guard": "true"}}});
    let patch = patched(config_patch("p1"), json!({"spec": {"patch": "nonsense"}}));
    let managed = tracked_by_argocd(cluster("demo"), "infra");
    let upgrade = operation("o1", json!({"upgrade": {"image": "x:1"}}));
    let create = |resource, new| review("CREATE", resource, EVE, None, Some(new));
    let delete = |resource, old| review("DELETE", resource, EVE, Some(old), None);
    let twin = worker("twin", 21);
    for line in released("webhook-paths") {
        let (path, label) = line.leak().split_once(' ').unwrap();
        let (request, rule) = match label {
            "namespace" => (delete("namespaces", &namespace), "namespace-guard"),
            "override" | "taloscluster" => (delete("talosclusters", &managed), "tracked"),
            "talosconfigpatch" => (create("talosconfigpatches", &patch), "patch"),
            "talosoperation" => (create("talosoperations", &upgrade), "upgrade-gate"),
            _ => (create("talosmachines", &twin), "unique"),
        };
        let metrics = Metrics::default();
        let response = ask_path(&agent(&installed(GITOPS), metrics.clone()), path, &request).await;
        assert_refused(path, &response, 403, &[&format!("[rule: {rule}]")]);
        let labels = ReviewLabels {
            path: label,
            answer: rule,
        };
        assert_eq!(metrics.reviews.get_or_create(&labels).get(), 1, "{path}");
    }
}

#[tokio::test]
async fn a_former_path_checks_the_verb_itself_and_requires_the_policy() {
    let path = "/validate-ichor-maesh-dev-v1alpha1-override";
    let api = installed(GITOPS);
    let judge = agent(&api, Metrics::default());
    let old = tracked_by_argocd(config_patch("p1"), "infra");
    let new = labelled(old.clone(), &[("a", "b")]);
    let update = |user| review("UPDATE", "talosconfigpatches", user, Some(&old), Some(&new));
    for (user, allowed) in [
        (EVE, false),
        (OTTO, true),
        (FLUX, true),
        (MOVED_ARGOCD, true),
    ] {
        assert_eq!(
            ask_path(&judge, path, &update(user)).await["allowed"],
            allowed,
            "{user}"
        );
    }
    api.clear(POLICY_BINDING);
    let response = ask_path(&judge, path, &update(OTTO)).await;
    assert_refused(
        "no policy",
        &response,
        503,
        &["ValidatingAdmissionPolicyBinding"],
    );
}

#[test]
fn released_alerts_still_exist() {
    let rules = read("monitoring/rules.yaml");
    let rules = rules["spec"]["groups"][0]["rules"].as_array().unwrap();
    for alert in released("alerts") {
        assert!(rules.iter().any(|rule| rule["alert"] == alert), "{alert}");
    }
}

#[test]
fn released_chart_values_are_still_accepted_and_used() {
    let (values, schema) = (read("chart/values.yaml"), read("chart/values.schema.json"));
    let templates = ["_helpers.tpl", "ichor.yaml", "monitoring.yaml"]
        .map(|name| std::fs::read_to_string(deploy().join("chart/templates").join(name)).unwrap())
        .concat();
    let picked = templates
        .lines()
        .find(|line| line.contains("pick .Values "));
    for value in released("chart-values") {
        assert!(values.get(&value).is_some(), "{value} has no default");
        assert!(
            schema["properties"].get(&value).is_some(),
            "{value} is rejected"
        );
        assert!(
            [' ', '.']
                .iter()
                .any(|end| templates.contains(&format!(".Values.{value}{end}")))
                || picked.is_some_and(|line| line.contains(&format!("{value:?}"))),
            "{value} is unused"
        );
    }
}
