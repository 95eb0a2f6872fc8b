//! Who may set each field, and what admission records, with a real API server and RBAC.

mod table;

use http::{Method, Request};
use ichor_api::audit::AuditAction;
use ichor_api::{TalosOperation, names};
use ichor_bed::backups::Backups;
use ichor_fake_kubernetes::merge;
use k8s_openapi::api::events::v1::Event;
use kube::api::{Api, ListParams};
use serde_json::{Value, json};

use self::table::{Needs, table};
use ichor_test_env::{TestEnv, with_env};

const WRITER: &str = "writer";
const HOLDER: &str = "writer-with-override";
const APPROVER: &str = "writer-with-approve";
const LISTER: &str = "writer-with-list";
const GIT: &str = "system:serviceaccount:flux-system:kustomize-controller";
const USERS: [&str; 5] = [WRITER, HOLDER, APPROVER, LISTER, GIT];

const OBJECTS: &str = "/apis/ichor.maesh.dev/v1alpha1/namespaces/default";
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/default";
const RECIPIENT: &str = "age14fls2wdatzdjc5r4yg4rhp4czeqk9czws42r26ezzgqgelq20vzq73ylql";

/// Sends a request as `user`, or as the administrator. Returns the message of a refusal.
async fn send(
    env: &TestEnv,
    user: Option<&str>,
    method: Method,
    path: &str,
    body: &Value,
) -> Result<Value, String> {
    let media = if method == Method::PATCH {
        "application/merge-patch+json"
    } else {
        "application/json"
    };
    let mut request = Request::builder().method(method).uri(path);
    if let Some(user) = user {
        request = request.header("Impersonate-User", user);
    }
    let request = request.header("Content-Type", media);
    let request = request.body(body.to_string().into_bytes()).unwrap();
    env.admin.request(request).await.map_err(|e| e.to_string())
}

/// Lets all `USERS` write Ichor's resources, and gives three of them one more permission.
async fn grant(env: &TestEnv) {
    let resources = [
        "talosclusters",
        "talosconfigpatches",
        "talosmachines",
        "talosoperations",
    ];
    let rule = |verbs: &[&str]| json!({"apiGroups": [names::GROUP], "resources": resources, "verbs": verbs});
    let pods = json!({"apiGroups": [""], "resources": ["pods"], "verbs": ["list"]});
    for (name, rule, users) in [
        (HOLDER, rule(&["override"]), &[HOLDER][..]),
        (APPROVER, rule(&["approve"]), &[APPROVER]),
        (LISTER, pods, &[LISTER]),
        (WRITER, rule(&["get", "create", "patch", "delete"]), &USERS),
    ] {
        let subjects = users
            .iter()
            .map(|user| json!({"kind": "User", "name": user}));
        let role = json!({"metadata": {"name": name}, "rules": [rule]});
        let binding = json!({"metadata": {"name": name}, "roleRef": {"kind": "Role", "name": name}, "subjects": subjects.collect::<Vec<_>>()});
        for (plural, object) in [("roles", role), ("rolebindings", binding)] {
            let created = send(
                env,
                None,
                Method::POST,
                &format!("{RBAC}/{plural}"),
                &object,
            )
            .await;
            assert!(
                created
                    .as_ref()
                    .err()
                    .is_none_or(|e| e.contains("already exists")),
                "{created:?}"
            );
        }
    }
    let cluster = format!("{OBJECTS}/talosclusters/demo");
    let is_bound = async || send(env, Some(WRITER), Method::GET, &cluster, &Value::Null).await;
    env.wait("the bindings to take effect", is_bound).await;
}

async fn revoke(env: &TestEnv) {
    let binding = format!("{RBAC}/rolebindings/{WRITER}");
    send(env, None, Method::DELETE, &binding, &json!({}))
        .await
        .unwrap();
}

/// A valid object that needs no further permission.
fn object(kind: &str) -> Value {
    let cluster = json!({"name": "powers"});
    let spec = match kind {
        "TalosCluster" => json!({
            "controlPlane": {"count": 3}, "talos": {"credentialsSecretRef": {"name": "none"}},
            "backup": {"recipients": [RECIPIENT], "s3": {"bucket": "backups", "credentialsSecretRef": {"name": "none"}}},
        }),
        "TalosMachine" => json!({"clusterRef": cluster, "role": "worker", "address": "192.0.2.1"}),
        "TalosConfigPatch" => {
            json!({"clusterRef": cluster, "target": {"role": "worker"}, "patch": "machine: {sysctls: {vm.swappiness: '1'}}"})
        }
        _ => {
            json!({"clusterRef": cluster, "node": {"machineRef": {"name": "a"}, "action": "Reboot"}})
        }
    };
    json!({"apiVersion": "ichor.maesh.dev/v1alpha1", "kind": kind, "metadata": {"name": "powers"}, "spec": spec})
}

/// Sets a field in a dry run: on the existing TalosCluster, or on a new object of another kind.
async fn try_to_set(
    env: &TestEnv,
    user: &str,
    kind: &str,
    patches: [Value; 2],
) -> Result<Value, String> {
    let (method, path, mut body) = match kind {
        "TalosCluster" => (Method::PATCH, "talosclusters/powers".to_owned(), json!({})),
        "TalosConfigPatch" => (Method::POST, "talosconfigpatches".to_owned(), object(kind)),
        _ => (
            Method::POST,
            format!("{}s", kind.to_lowercase()),
            object(kind),
        ),
    };
    for patch in &patches {
        merge(&mut body, patch);
    }
    let path = format!("{OBJECTS}/{path}?dryRun=All&fieldValidation=Strict");
    send(env, Some(user), method, &path, &body).await
}

#[test]
fn admission_decides_as_the_table_says() {
    with_env(&crate::beds::SEPARATE_ETCD, async |env| {
        grant(env).await;
        let clusters = format!("{OBJECTS}/talosclusters");
        send(env, None, Method::POST, &clusters, &object("TalosCluster"))
            .await
            .unwrap();
        let certificate = rcgen::generate_simple_self_signed([]).unwrap().cert.pem();
        let mut wrong = Vec::new();
        for (kind, entries) in table() {
            for (entry, value) in entries
                .iter()
                .flat_map(|e| e.values.iter().map(move |v| (e, v)))
            {
                let (users, allowed): (&[&str], &[&str]) = match entry.needs {
                    Needs::Nothing => (&[WRITER], &[WRITER]),
                    Needs::Override => (&USERS, &[HOLDER]),
                    Needs::OverrideOrGit => (&USERS, &[HOLDER, GIT]),
                    Needs::Approve => (&USERS, &[APPROVER]),
                    Needs::List => (&USERS, &[LISTER]),
                    Needs::Agent | Needs::Refused => (&USERS, &[]),
                };
                let mut value = value.clone();
                if let Some(ca) = value.get_mut("ca") {
                    *ca = json!(certificate);
                }
                let with = json!({"spec": entry.with.clone().unwrap_or(json!({}))});
                for user in users {
                    let result =
                        try_to_set(env, user, &kind, [with.clone(), entry.patch(&value)]).await;
                    let refusal = result.err();
                    let is_right = match &refusal {
                        None => allowed.contains(user),
                        Some(message) => !allowed.contains(user) && message.contains("[rule: "),
                    };
                    if !is_right {
                        wrong.push(format!(
                            "{kind} {} = {value} as {user}: {refusal:?}",
                            entry.field
                        ));
                    }
                }
            }
        }
        let powers = format!("{clusters}/powers");
        let consent = json!({"metadata": {"annotations": {names::ALLOW_DELETE: "true"}}});
        send(env, None, Method::PATCH, &powers, &consent)
            .await
            .unwrap();
        send(env, None, Method::DELETE, &powers, &json!({}))
            .await
            .unwrap();
        let is_gone = async || match env.clusters().get_opt("powers").await.unwrap() {
            Some(_) => Err("it still exists".to_owned()),
            None => Ok(()),
        };
        env.wait("the TalosCluster to be deleted", is_gone).await;
        revoke(env).await;
        assert!(wrong.is_empty(), "{wrong:#?}");
    });
}

/// Waits until `status.audit` and an Event attribute `action` to `user`, and returns the detail.
async fn audited(env: &TestEnv, action: AuditAction, user: &str) -> String {
    let events: Api<Event> = Api::namespaced(env.admin.clone(), "default");
    let find = async || {
        let mut records = env.cluster().await.status.unwrap().audit.into_iter();
        let record = records.rfind(|record| record.action == action && record.user == user);
        let record = record.ok_or("no record")?;
        let selector = ListParams::default().fields("reason=Audit");
        let events = events.list(&selector).await.unwrap();
        let mut notes = events.iter().filter_map(|event| event.note.as_ref());
        let has_event = notes.any(|note| note.contains(&record.summary()));
        has_event
            .then_some(record.detail)
            .ok_or("no Event".to_owned())
    };
    env.wait(action.phrase(), find).await
}

async fn backups_cannot_be_redirected_without_override(env: &TestEnv, backups: &Backups) {
    let cluster = format!("{OBJECTS}/talosclusters/demo");
    let set = async |user: &str, backup: &Value| {
        let patch = json!({"spec": {"backup": backup}});
        send(env, Some(user), Method::PATCH, &cluster, &patch).await
    };
    let original = json!(env.cluster().await.spec.backup);
    let redirected = json!({"recipients": [RECIPIENT], "s3": {"prefix": "a\u{202e}b"}});
    let refusal = set(WRITER, &redirected).await.unwrap_err();
    assert!(refusal.contains("[rule: backup-gate]"), "{refusal}");
    set(WRITER, &Value::Null).await.unwrap();
    audited(env, AuditAction::BackupsDisabled, WRITER).await;
    let refusal = set(WRITER, &original).await.unwrap_err();
    assert!(refusal.contains("[rule: backup-gate]"), "{refusal}");

    // A change is recorded although the next one undoes it at once.
    let mut elsewhere = original.clone();
    merge(&mut elsewhere, &redirected);
    set(HOLDER, &elsewhere).await.unwrap();
    let s3 = json!({"prefix": null});
    backups
        .patch(json!({"recipients": original["recipients"], "s3": s3}))
        .await
        .unwrap();
    let location = audited(env, AuditAction::BackupDestinationSet, HOLDER).await;
    assert!(
        location.starts_with(&backups.s3.endpoint) && location.ends_with(r"/a\u{202e}b"),
        "{location}"
    );
    let is_override = async || {
        let mut overrides = env.cluster().await.status.unwrap().overrides.into_iter();
        overrides
            .find(|record| record.user == HOLDER)
            .ok_or_else(String::new)
    };
    let changed = env.wait("the override", is_override).await.changed;
    assert!(
        changed.contains(&"spec.backup.recipients".to_owned()),
        "{changed:?}"
    );
}

/// Creates an operation, and claims in its status that someone else did.
async fn request(env: &TestEnv, user: &str, name: &str, annotations: Value, mut spec: Value) {
    spec["clusterRef"] = json!({"name": "demo"});
    let mut operation = object("TalosOperation");
    operation["metadata"] = json!({"name": name});
    operation["metadata"]["annotations"] = annotations;
    operation["spec"] = spec;
    operation["status"] = json!({"admission": {"machineUID": "", "requestedBy": "mallory"}});
    let operations = format!("{OBJECTS}/talosoperations");
    send(env, Some(user), Method::POST, &operations, &operation)
        .await
        .unwrap();
}

async fn history_of(env: &TestEnv, name: &str) -> Value {
    let find = async || {
        let ran = env.kubectl(&["ichor", "history", "-o", "json"]).await;
        let entries: Vec<Value> = serde_json::from_str(&ran.stdout).unwrap();
        let mut ended = entries.into_iter().filter(|entry| entry["outcome"] != "");
        let entry = ended.find(|entry| entry["operation"] == name);
        entry.ok_or(ran.stdout)
    };
    env.wait(&format!("{name} in the history"), find).await
}

#[test]
fn sensitive_writes_are_refused_or_attributed() {
    with_env(&crate::beds::SEPARATE_ETCD, async |env| {
        grant(env).await;
        let backups = Backups::enable(env.bed).await.unwrap();
        backups_cannot_be_redirected_without_override(env, &backups).await;

        backups.patch(json!({"keep": 1})).await.unwrap();
        let kept = backups.take().await.unwrap();
        request(env, WRITER, "saved", json!({}), json!({"etcdSnapshot": {}})).await;
        let entry = history_of(env, "saved").await;
        assert_eq!(
            [&entry["requestedBy"], &entry["outcome"]],
            [WRITER, "Complete"]
        );
        assert!(
            backups.s3.keys().contains(&kept.key),
            "another user's backup was pruned"
        );

        let upgrade =
            json!({"image": "registry.test/installer:v1.14.1", "target": {"role": "worker"}});
        request(
            env,
            HOLDER,
            "steered",
            json!({names::PAUSE: "true"}),
            json!({"upgrade": upgrade}),
        )
        .await;
        let operations: Api<TalosOperation> = Api::namespaced(env.admin.clone(), "default");
        let has_begun = async || {
            let status = operations.get("steered").await.unwrap().status;
            status
                .and_then(|status| status.phase)
                .ok_or_else(String::new)
        };
        env.wait("the agent to accept the upgrade", has_begun).await;
        let path = format!("{OBJECTS}/talosoperations/steered");
        let skip = json!({"metadata": {"annotations": {names::SKIP_STORAGE_WAIT: "true"}}});
        send(env, Some(WRITER), Method::PATCH, &path, &skip)
            .await
            .unwrap();
        audited(env, AuditAction::StorageWaitSkipped, WRITER).await;
        send(env, Some(WRITER), Method::DELETE, &path, &json!({}))
            .await
            .unwrap();
        audited(env, AuditAction::Canceled, WRITER).await;
        let entry = history_of(env, "steered").await;
        assert_eq!(
            [&entry["requestedBy"], &entry["audit"][1]["user"]],
            [HOLDER, WRITER]
        );

        let saved = format!("{OBJECTS}/talosoperations/saved");
        send(env, None, Method::DELETE, &saved, &json!({}))
            .await
            .unwrap();
        backups.disable().await.unwrap();
        revoke(env).await;
    });
}
