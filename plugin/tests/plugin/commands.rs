//! Runs commands against a mock API server, and checks their writes, output and exit codes.

use ichor_fake_kubernetes::RequestFault;
use ichor_fake_kubernetes::objects::object;
use ichor_fake_kubernetes::resources::{MACHINE, POD, SECRET, VOLUME};
use serde_json::{Value, json};

use crate::support::cluster::{DEMO, node};
use crate::support::server::identity;
use crate::support::{self, Cluster, ichor, ichor_asked, refusal, response, status};

const ALLOW: &str = "ichor.maesh.dev/allow-delete";

fn demo() -> Cluster {
    Cluster::with_control_planes(4)
}

fn allowed(server: &Cluster) -> bool {
    server.get("tm/cp-1")["metadata"]["annotations"][ALLOW] == json!("true")
}

fn deleted(server: &Cluster) -> bool {
    server.get("tm/cp-1")["metadata"]["deletionTimestamp"].is_string()
}

#[test]
fn status_makes_only_five_lists_and_reads_the_election() {
    let server = demo();
    let ran = server.exits(0, "status");
    assert!(
        ran.out
            .starts_with("demo: healthy, 4 control planes, 0 workers\n"),
        "{}",
        ran.out
    );
    assert_eq!(server.sent("").len(), 6);
    assert!(ran.err.is_empty(), "{}", ran.err);
}

#[test]
fn paginated_lists_are_read_completely() {
    let server = demo();
    server.once(
        "/talosmachines",
        response(json!({"metadata": {"continue": "a b"}, "items": []})),
    );
    server.exits(0, "status");
    assert_eq!(server.sent("continue=a%20b").len(), 1);
    server.api.settings().page_size = Some(1);
    let ran = server.exits(0, "status -o name");
    assert_eq!(ran.out.matches("/cp-").count(), 4, "{ran:?}");
}

#[test]
fn not_found_errors_name_the_namespace() {
    let server = demo();
    let ran = server.exits(1, "status other");
    assert!(
        ran.err.contains("namespace default") && ran.err.contains("-n"),
        "{}",
        ran.err
    );
    let ran = server.exits(1, "plan remove cp-9");
    assert!(
        ran.err.contains("TalosMachine cp-9") && ran.err.contains("namespace default"),
        "{}",
        ran.err
    );
}

#[test]
fn plan_exit_code_reports_the_verdict_without_writing() {
    let server = demo();
    let ran = server.exits(0, "plan remove cp-1 -o json");
    let plan: Value = serde_json::from_str(&ran.out).unwrap();
    assert_eq!(plan["verdict"], "Proceed");
    server.hold_lock("removal of cp-4");
    let ran = server.exits(4, "plan remove cp-1");
    assert!(ran.out.contains("removal of cp-4"), "{}", ran.out);
    server.remove("tm/cp-3");
    server.remove("tm/cp-4");
    assert_eq!(ichor(&server, "plan remove cp-1").code, 3);
    assert!(server.writes().is_empty());
}

#[test]
fn plan_names_a_blocking_pdb_after_one_dry_run_eviction() {
    let server = demo();
    server.protect_a_pod("web-1", "node-cp-1");
    server.protect_a_pod("web-2", "node-cp-1");
    let ran = server.exits(4, "plan remove cp-1 -o json");
    let plan: Value = serde_json::from_str(&ran.out).unwrap();
    assert_eq!(plan["pods"][0]["blockedBy"], "web");
    let tries = server.sent("/eviction");
    assert_eq!(tries.len(), 1);
    assert_eq!(tries[0].body()["deleteOptions"]["dryRun"], json!(["All"]));
    assert!(!server.sent("spec.nodeName%3Dnode-cp-1").is_empty());
}

/// Makes the caller `eve`, who passes no access review and may not send the matching requests.
fn forbid(server: &Cluster, pattern: &str) {
    let denied = json!({"spec": {}, "status": {"allowed": false}});
    server.always("/selfsubjectaccessreviews", response(denied));
    server.always("/selfsubjectreviews", identity("eve"));
    server.always(
        pattern,
        status(403, "Forbidden", "User \"eve\" cannot do that"),
    );
}

#[test]
fn plan_works_without_permission_to_read_pods_or_the_lock() {
    for part in [
        "/pods",
        "/poddisruptionbudgets",
        "/leases/",
        "/persistentvolumes",
    ] {
        let server = demo();
        forbid(&server, part);
        let ran = ichor(&server, "plan remove cp-1");
        assert_eq!(ran.code, 0, "{part}: {ran:?}");
        insta::assert_snapshot!(format!("plan_without_{}", part.trim_matches('/')), ran.out);
    }
}

#[test]
fn yes_does_not_accept_data_loss() {
    let keeps_data = || {
        let server = demo();
        let names_it = json!([{"matchExpressions": [
            {"key": "topology.topolvm.io/node", "operator": "In", "values": ["node-cp-1"]}]}]);
        let volume = json!({"status": {"phase": "Bound"}, "spec": {
            "claimRef": {"namespace": "work", "name": "db"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": names_it}}}});
        server.api.put(object(VOLUME, "pv", volume));
        server
    };
    let accepted = |server: &Cluster| {
        server.get("tm/cp-1")["metadata"]["annotations"]["ichor.maesh.dev/accept-data-loss"].clone()
    };
    let server = keeps_data();
    let ran = server.exits(4, "remove cp-1 --yes");
    assert!(ran.err.contains("--accept-data-loss=work/db"), "{ran:?}");
    assert!(server.writes().is_empty());
    let ran = ichor_asked(&server, "remove cp-1", Some("no"));
    assert_eq!(ran.code, 1, "{ran:?}");
    assert!(server.writes().is_empty());
    let ran = ichor(&server, "remove cp-1 --yes --accept-data-loss work/db");
    assert_eq!(
        (ran.code, accepted(&server)),
        (0, json!("work/db")),
        "{ran:?}"
    );
    let server = keeps_data();
    let ran = ichor_asked(&server, "remove cp-1", Some("lose it\ncp-1"));
    assert_eq!(
        (ran.code, accepted(&server)),
        (0, json!("work/db")),
        "{ran:?}"
    );
    assert!(ran.err.contains("LOST: work/db"), "{ran:?}");

    // A queued removal waits for the data to move, so the only question is the machine's name.
    let server = keeps_data();
    let ran = ichor_asked(&server, "remove cp-1 --queue", Some("cp-1"));
    assert_eq!((ran.code, accepted(&server)), (0, json!(null)), "{ran:?}");
    assert!(!server.writes().is_empty());
    let again = ichor_asked(&server, "remove cp-1 --queue", Some("cp-1"));
    assert_eq!(
        (again.code, accepted(&server)),
        (0, json!(null)),
        "{again:?}"
    );

    // The plan's command for accepting the loss still asks for it.
    let server = keeps_data();
    let plan = server.exits(4, "plan remove cp-1").out;
    let (_, advice) = plan.split_once("at the prompt:").expect(&plan);
    let command = advice.trim().lines().next().unwrap();
    let command = command.strip_prefix("kubectl ichor ").unwrap();
    let ran = ichor_asked(&server, command, Some("lose it\ncp-1"));
    assert_eq!(accepted(&server), json!("work/db"), "{ran:?}");
}

#[test]
fn missing_permission_is_named_and_exits_3() {
    let server = demo();
    forbid(&server, "/talosmachines");
    let ran = server.exits(3, "status");
    assert!(
        ran.err.contains(
            "list talosmachines.ichor.maesh.dev in namespace default") && ran.err.contains("\n  kubectl create rolebinding ichor-viewer-eve --clusterrole=ichor-viewer --user=eve -n default"
        ),
        "{}",
        ran.err
    );
}

#[test]
fn remove_without_a_terminal_and_without_yes_writes_nothing_and_exits_2() {
    let server = demo();
    server.exits(2, "remove cp-1");
    assert!(server.sent("").is_empty());
}

#[test]
fn remove_annotates_and_deletes_with_preconditions() {
    let server = demo();
    let version = server.get("tm/cp-1")["metadata"]["resourceVersion"].take();
    let ran = server.exits(0, "remove cp-1 --yes");
    assert!(ran.out.starts_with("Yes: cp-1"), "{}", ran.out);
    assert!(allowed(&server) && deleted(&server));
    let (patch, delete) = (&server.sent("PATCH")[0], &server.sent("DELETE")[0]);
    assert_eq!(patch.body()["metadata"]["resourceVersion"], version);
    assert_eq!(delete.body()["preconditions"]["uid"], "uid-cp-1");
}

#[test]
fn interactive_remove_requires_typing_the_machine_name() {
    let server = demo();
    let ran = ichor_asked(&server, "remove cp-1", Some("yes"));
    assert_eq!(ran.code, 1, "{ran:?}");
    assert!(server.writes().is_empty());
    let ran = ichor_asked(&server, "remove cp-1", Some("cp-1"));
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(deleted(&server));
}

#[test]
fn blocked_removal_writes_nothing_without_wait() {
    let server = demo();
    server.remove("tm/cp-4");
    let ran = server.exits(4, "remove cp-1 --yes");
    assert!(server.writes().is_empty());
    assert!(ran.out.starts_with("Not yet: "), "{}", ran.out);
    let next = "\n  kubectl ichor add NAME --address ADDRESS --role controlplane --of demo";
    assert!(ran.err.contains(next), "{}", ran.err);
    server.exits(0, "remove cp-1 --yes --queue");
    assert!(deleted(&server));
}

#[test]
fn refused_removal_writes_nothing_even_with_wait() {
    let server = demo();
    for key in ["tm/cp-2", "tm/cp-3", "tm/cp-4"] {
        server.remove(key);
    }
    server.exits(3, "remove cp-1 --yes --queue");
    assert!(server.writes().is_empty());
}

#[test]
fn denied_delete_leaves_the_machine_protected() {
    let server = demo();
    server.always("DELETE", refusal(403, "quorum", "no [rule: quorum]"));
    let ran = server.exits(3, "remove cp-1 --yes");
    assert!(
        ran.err.contains("denied the request: no [rule: quorum]"),
        "{}",
        ran.err
    );
    assert!(!allowed(&server) && !deleted(&server));
}

#[test]
fn remove_retries_the_annotation_after_a_conflict() {
    let server = demo();
    server.once("PATCH", RequestFault::Status(409));
    server.exits(0, "remove cp-1 --yes");
    assert!(deleted(&server));
}

#[test]
fn timed_out_delete_is_verified_by_a_read() {
    let server = demo();
    server.always("DELETE", RequestFault::StatusAfterEffect(504));
    assert_eq!(ichor(&server, "remove cp-1 --yes").code, 0);

    let server = demo();
    server.always("DELETE", RequestFault::Status(504));
    let ran = ichor(&server, "remove cp-1 --yes");
    assert_eq!(ran.code, 1, "it still stands there: {ran:?}");
    assert!(!allowed(&server));
}

#[test]
fn dry_run_persists_nothing() {
    for words in [
        "remove cp-1 --dry-run=server",
        "remove cp-1 --dry-run=client",
    ] {
        let server = demo();
        server.exits(0, words);
        assert!(!allowed(&server) && !deleted(&server), "{words}");
    }
    let server = demo();
    ichor(&server, "remove cp-1 --dry-run=server");
    assert!(!server.sent("PATCH .*dryRun=All").is_empty());
}

fn removing(server: &Cluster, over: &Value) {
    let metadata =
        json!({"deletionTimestamp": "2026-01-02T00:00:00Z", "annotations": {ALLOW: "true"}});
    server.patch("tm/cp-1", json!({"metadata": metadata, "status": over}));
}

#[test]
fn repeating_remove_resumes_a_held_removal() {
    let server = demo();
    removing(
        &server,
        &json!({"removal": {"step": "Check", "hold": "token-1"}}),
    );
    server.exits(0, "remove cp-1 --yes");
    assert_eq!(
        server.get("tm/cp-1")["metadata"]["annotations"]["ichor.maesh.dev/continue-removal"],
        "token-1"
    );
    assert!(!server.writes().iter().any(|w| w.starts_with("DELETE")));
}

#[test]
fn repeating_remove_during_a_removal_writes_nothing() {
    let server = demo();
    removing(&server, &json!({"removal": {"step": "Drain"}}));
    let ran = server.exits(0, "remove cp-1 --yes");
    assert!(server.writes().is_empty());
    assert_eq!(ran.out, ichor(&server, "status cp-1").out);
}

/// The status of a machine that has left etcd.
fn left() -> Value {
    let at = "2026-01-02T00:00:00Z";
    let step = json!({"name": "LeaveEtcd", "startedAt": at, "finishedAt": at});
    json!({"removal": {"step": "Reset", "steps": [step]}})
}

#[test]
fn removal_can_be_canceled_until_the_machine_leaves_etcd() {
    let server = demo();
    assert_eq!(
        ichor(&server, "cancel cp-1").code,
        1,
        "it is not being removed"
    );
    removing(&server, &json!({"removal": {"step": "Drain"}}));
    server.exits(0, "cancel cp-1");
    assert_eq!(
        server.get("tm/cp-1")["metadata"]["annotations"]["ichor.maesh.dev/cancel-removal"],
        "true"
    );
    let server = demo();
    removing(
        &server,
        &json!({"intent": {"step": "LeaveEtcd", "operation": "o", "instance": "i", "deadline": "2026-01-02T00:00:00Z"}}),
    );
    // Request the cancellation now. Otherwise the agent would retry the step before a user could.
    let ran = server.exits(0, "cancel cp-1");
    assert!(ran.err.contains("step LeaveEtcd"), "{}", ran.err);
    assert_eq!(server.writes().len(), 1);
    let server = demo();
    removing(&server, &left());
    let ran = server.exits(3, "cancel cp-1");
    assert!(ran.err.contains("step Reset"), "{}", ran.err);
    assert!(server.writes().is_empty());
}

#[test]
fn cancel_detects_a_concurrent_etcd_leave() {
    let server = demo();
    removing(&server, &json!({"removal": {"step": "Drain"}}));
    server.race("PATCH", 1, "tm/cp-1", json!({"status": left()}));
    server.exits(3, "cancel cp-1");
    assert_eq!(server.writes().len(), 1);
}

#[test]
fn drain_status_accepts_a_machine_or_its_node() {
    let server = demo();
    removing(
        &server,
        &json!({"drain": {"total": 3, "evicted": 1, "remaining": 2, "pods": [{"namespace": "default", "name": "web-1", "reason": "Budget", "budget": {"name": "web", "allowed": 0, "current": 3, "desired": 3}}]}}),
    );
    for name in ["cp-1", "node-cp-1", "node/node-cp-1"] {
        let ran = server.exits(0, &format!("drain status {name}"));
        insta::allow_duplicates! { insta::assert_snapshot!("drain_status", ran.out); }
    }
    assert_eq!(ichor(&server, "drain status nobody").code, 1);
}

#[test]
fn removal_status_reports_a_machine_released_without_a_wipe() {
    let server = demo();
    let released = json!({"machine": "cp-0", "hardwareUUID": "u"});
    server.patch_status(DEMO, json!({"notWiped": [released]}));
    let ran = server.exits(0, "status cp-0");
    insta::assert_snapshot!(ran.out);
}

#[test]
fn api_server_warnings_are_printed_once() {
    let server = demo();
    server.api.settings().warning = Some("this delete will wait".into());
    let ran = ichor(&server, "remove cp-1 --yes");
    assert!(
        ran.err.contains("Warning: this delete will wait"),
        "{}",
        ran.err
    );
    assert_eq!(ran.err.matches("Warning:").count(), 1, "{}", ran.err);
}

#[test]
fn requests_are_shown_at_verbosity_six() {
    let server = demo();
    let ran = ichor(&server, "status -v 6");
    assert_eq!(
        ran.err
            .lines()
            .filter(|l| l.starts_with("GET ") && l.contains("200 OK"))
            .count(),
        5,
        "{}",
        ran.err
    );
}

#[test]
fn version_works_with_and_without_a_server() {
    let server = demo();
    let ran = server.exits(0, "version -o json");
    let versions: Value = serde_json::from_str(&ran.out).unwrap();
    assert_eq!(versions["serverVersion"]["gitVersion"], "v1.36.3");
    let ran = support::ichor_env(&[], "version --client", None);
    assert_eq!(
        (ran.code, ran.out.starts_with("Client Version: v")),
        (0, true)
    );
}

#[test]
fn usage_errors_exit_2() {
    let server = demo();
    for words in [
        "",
        "nonsense",
        "plan remove",
        "plan remove cp-1 -o name",
        "status --request-timeout x",
        "status --as-uid 1",
    ] {
        assert_eq!(ichor(&server, words).code, 2, "{words}");
    }
    assert!(server.sent("").is_empty());
    assert_eq!(ichor(&server, "--help").code, 0);
}

#[test]
fn request_timeout_applies_to_an_unresponsive_api_server() {
    // Accepts connections and never responds.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let ran = support::ichor_env(
        &[],
        &format!("status --server {url} --request-timeout 200ms"),
        None,
    );
    assert_eq!(ran.code, 1, "{ran:?}");
    assert!(
        ran.err.contains("200ms") && ran.err.contains("--request-timeout"),
        "{}",
        ran.err
    );
}

#[test]
fn completion_offers_live_names_and_no_files() {
    let server = demo();
    let vars = [("KUBECONFIG", server.kubeconfig())];
    let ran = support::ichor_env(&vars, "__complete plan remove cp", None);
    assert_eq!(
        ran.out.lines().next(),
        Some("cp-1\tcontrol plane of demo"),
        "{}",
        ran.out
    );
    assert_eq!(ran.out.lines().last(), Some(":4"));
    let ran = support::ichor_env(&vars, "__complete re", None);
    let words: Vec<_> = ran
        .out
        .lines()
        .filter_map(|l| l.split('\t').next())
        .collect();
    assert_eq!(
        words,
        [
            "remove", "replace", "reset", "reboot", "restore", "resume", "reject", "report", ":4"
        ]
    );
    // Names complete in any position, and also after `override`.
    for line in [
        "approve cp-2 cp-1",
        "override reject cp-1",
        "override check cp-1",
        "where cp-1",
    ] {
        let ran = support::ichor_env(&vars, &format!("__complete {line}"), None);
        assert!(ran.out.starts_with("cp-1\t"), "{line}: {}", ran.out);
    }
    let ran = support::ichor_env(&vars, "__complete status --context o", None);
    assert!(ran.out.starts_with("one\n"), "{}", ran.out);
    // An unreachable API server produces no error.
    let ran = support::ichor_env(
        &[],
        "__complete plan remove --server http://127.0.0.1:1 c",
        None,
    );
    assert_eq!(
        (ran.out.as_str(), ran.err.as_str(), ran.code),
        (":4\n", "", 0)
    );
}

#[test]
fn completion_wrapper_is_installed_in_the_given_directory() {
    let folder = tempfile::tempdir().unwrap();
    let ran = support::ichor_env(
        &[],
        &format!("completion --install {}/new", folder.path().display()),
        None,
    );
    assert_eq!(ran.code, 0, "{ran:?}");
    let text = std::fs::read_to_string(folder.path().join("new/kubectl_complete-ichor")).unwrap();
    assert!(text.contains("exec kubectl-ichor __complete \"$@\""));
    assert_eq!(
        support::ichor_env(&[], "completion --install /dev/null/x", None).code,
        1
    );
    let ran = support::ichor_env(&[], "completion bash", None);
    assert!(ran.out.contains("kubectl-ichor"), "{}", ran.out);
}

/// Deletes `cp-1` when its next watch begins. The caller may not watch the cluster.
fn delete_when_watched(server: &Cluster) {
    server.forbid("/talosclusters.*watch=true");
    let (api, mut once) = (server.api.clone(), 0..1);
    server.on("watch=true.*metadata.name%3Dcp-1", move |_| {
        once.next()?;
        api.remove(MACHINE, "default", "cp-1");
        None
    });
}

#[test]
fn watching_a_removal_ends_when_the_machine_is_deleted() {
    let server = demo();
    removing(&server, &json!({"removal": {"step": "Finish"}}));
    delete_when_watched(&server);
    let ran = server.exits(0, "status cp-1 -w");
    insta::assert_snapshot!(ran.out);
    assert!(!ran.out.contains('\x1b'), "no escapes on a pipe");
}

#[test]
fn watch_distinguishes_canceled_from_completed_removals() {
    let server = demo();
    removing(&server, &json!({"removal": {"step": "Drain"}}));
    let mut last = server.get("tm/cp-1");
    last["metadata"]["annotations"]["ichor.maesh.dev/cancel-removal"] = json!("true");
    server.exits(0, "cancel cp-1");
    delete_when_watched(&server);
    let ran = server.exits(0, "status cp-1 -w");
    insta::assert_snapshot!(ran.out);
    server.api.put(last);
    delete_when_watched(&server);
    server.exits(1, "remove cp-1 --watch --yes");
}

#[test]
fn missing_watch_permission_is_reported() {
    let server = demo();
    removing(&server, &json!({"removal": {"step": "Drain"}}));
    forbid(&server, "watch=true");
    let ran = server.exits(3, "status cp-1 -w");
    assert!(
        ran.err.contains("watch talosmachines") && ran.err.contains("--user=eve"),
        "{}",
        ran.err
    );
}

#[test]
fn failure_to_write_stdout_is_an_error() {
    let full = std::fs::File::options()
        .write(true)
        .open("/dev/full")
        .unwrap();
    let output = std::process::Command::new(env!("CARGO_BIN_EXE_kubectl-ichor"))
        .args(["completion", "bash"])
        .stdout(full)
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(
        said.contains("stdout") && said.contains("os error 28"),
        "{said}"
    );
}

/// A Kubernetes cluster without Ichor's objects.
fn with_nodes() -> Cluster {
    let server = Cluster::empty();
    server.api.put(node("cp-1", true, 1));
    server.api.put(node("worker-1", false, 7));
    server
}

#[test]
fn init_prints_what_apply_creates_and_keeps_existing_objects() {
    let server = with_nodes();
    let ran = server.exits(0, "init prod");
    assert!(server.writes().is_empty());
    let printed: Vec<Value> = serde_saphyr::from_multiple(&ran.out).unwrap();
    let kinds: Vec<_> = printed
        .iter()
        .map(|o| o["kind"].as_str().unwrap())
        .collect();
    assert_eq!(
        kinds,
        [
            "Namespace",
            "Role",
            "RoleBinding",
            "TalosCluster",
            "TalosMachine",
            "TalosMachine"
        ]
    );
    let secret = "kubectl create secret generic prod-talosconfig -n ichor-clusters";
    assert!(ran.err.contains(secret), "{}", ran.err);

    server.exits(0, "init prod --apply");
    let mut created = server.sent("POST");
    created.retain(|request| !request.uri().path().ends_with("reviews"));
    let created: Vec<Value> = created.into_iter().map(http::Request::into_body).collect();
    assert_eq!(created, printed);

    let ran = ichor(&server, "init prod");
    assert_eq!((ran.code, ran.out.as_str()), (0, ""), "{ran:?}");
    assert!(ran.err.contains("TalosMachine worker-1"), "{}", ran.err);
}

#[test]
fn init_offers_quick_restarts_to_a_managed_cluster_that_lacks_them() {
    for (flag, mode, is_offered) in [
        ("--v=2", "", true),
        ("--v=2", " --observe", false),
        ("--shutdown-watch-termination-grace-period=2s", "", false),
    ] {
        let server = with_nodes();
        let metadata = json!({"namespace": "kube-system", "labels": {"k8s-app": "kube-apiserver"}});
        let spec = json!({"containers": [{"name": "server", "command": ["kube-apiserver", flag]}]});
        let pod = json!({"metadata": metadata, "spec": spec});
        server.api.put(object(POD, "kube-apiserver-cp-1", pod));
        let ran = server.exits(0, &format!("init prod --apply{mode}"));
        let offer =
            "kubectl ichor config add-patch api-server-shutdown --of prod -n ichor-clusters";
        assert_eq!(ran.err.contains(offer), is_offered, "{ran:?}");
        assert!(server.sent("talosconfigpatches").is_empty());
    }
}

#[test]
fn init_supplies_the_missing_credentials_of_an_observed_cluster() {
    let server = with_nodes();
    server.exits(0, "init prod --observe --apply -o json");
    let advice = "--roles os:reader,os:etcd:backup";
    let ran = ichor(&server, "init prod --observe");
    assert!(ran.out.is_empty() && ran.err.contains(advice), "{ran:?}");
    assert!(!ichor(&server, "init prod").err.contains("talosctl"));

    let secret = json!({"metadata": {"namespace": "ichor-clusters"}});
    server.api.put(object(SECRET, "prod-talosconfig", secret));
    let ran = ichor(&server, "init prod --observe");
    assert!(ran.code == 0 && !ran.err.contains(advice), "{ran:?}");
}

#[test]
fn init_can_set_up_only_a_namespace_and_reads_no_secret() {
    let server = with_nodes();
    server.exits(0, "init --only-namespace --apply -n shop");
    assert_eq!(
        server.writes(),
        [
            "POST /api/v1/namespaces",
            "POST /apis/rbac.authorization.k8s.io/v1/namespaces/shop/roles",
            "POST /apis/rbac.authorization.k8s.io/v1/namespaces/shop/rolebindings"
        ]
    );
    ichor(&server, "init --apply");
    assert!(server.sent("/secrets").is_empty());
}

#[test]
fn doctor_persists_nothing_and_reports_forbidden_checks_as_unknown() {
    let server = demo();
    let ran = server.exits(4, "doctor");
    assert!(ran.out.starts_with("WRONG    agent:"), "{}", ran.out);
    assert_eq!(server.writes().len(), server.sent("dryRun=All").len());
    forbid(&server, "/");
    let ran = server.exits(4, "doctor -o json");
    let checks: Value = serde_json::from_str(&ran.out).unwrap();
    for check in checks.as_array().unwrap() {
        assert_eq!(check["state"], "Unknown", "{check}");
        assert!(
            check["message"].as_str().unwrap().contains("permission"),
            "{check}"
        );
    }
}
