//! Runs commands against a mock API server, and checks their writes, output and exit codes.

use serde_json::{Value, json};

use crate::support::{self, Server, ichor, ichor_asked, status};

const ALLOW: &str = "ichor.maesh.dev/allow-delete";

fn demo() -> Server {
    let server = Server::start();
    server.with(support::State::demo);
    server
}

fn allowed(server: &Server) -> bool {
    server.machine("cp-1")["metadata"]["annotations"][ALLOW] == json!("true")
}

fn deleted(server: &Server) -> bool {
    server.machine("cp-1")["metadata"]["deletionTimestamp"].is_string()
}

#[test]
fn status_makes_only_five_lists_and_reads_the_election() {
    let server = demo();
    let ran = ichor(&server, "status");
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(
        ran.out
            .starts_with("demo: healthy, 4 control planes, 0 workers\n"),
        "{}",
        ran.out
    );
    assert_eq!(server.asked().len(), 6);
    assert!(ran.err.is_empty(), "{}", ran.err);
}

#[test]
fn paginated_lists_are_read_completely() {
    let server = demo();
    let mut page = 0;
    server.with(|s| {
        s.fault = Some(Box::new(move |asked| {
            if !asked.uri.contains("/talosmachines?") {
                return None;
            }
            page += 1;
            let machine = |name: &str| json!({"metadata": {"name": name, "namespace": "default"}, "spec": {"clusterRef": {"name": "demo"}, "role": "worker", "approved": true, "address": "192.0.2.1"}});
            Some(if page == 1 {
                (200, json!({"metadata": {"continue": "a b"}, "items": [machine("w-1")]}))
            } else {
                assert!(asked.uri.contains("continue=a%20b"), "{}", asked.uri);
                (200, json!({"metadata": {}, "items": [machine("w-2")]}))
            })
        }));
    });
    let ran = ichor(&server, "status -o name");
    assert!(
        ran.out.contains("/w-1\n") && ran.out.contains("/w-2\n"),
        "{ran:?}"
    );
}

#[test]
fn not_found_errors_name_the_namespace() {
    let server = demo();
    let ran = ichor(&server, "status other");
    assert_eq!(ran.code, 1);
    assert!(
        ran.err.contains("namespace default") && ran.err.contains("-n"),
        "{}",
        ran.err
    );
    let ran = ichor(&server, "plan remove cp-9");
    assert_eq!(ran.code, 1);
    assert!(
        ran.err.contains("TalosMachine cp-9") && ran.err.contains("namespace default"),
        "{}",
        ran.err
    );
}

#[test]
fn plan_exit_code_reports_the_verdict_without_writing() {
    let server = demo();
    let ran = ichor(&server, "plan remove cp-1 -o json");
    assert_eq!(ran.code, 0, "{ran:?}");
    let plan: Value = serde_json::from_str(&ran.out).unwrap();
    assert_eq!(plan["verdict"], "Proceed");
    server.with(|s| {
        s.lease = Some(json!({"metadata": {"name": "ichor-demo"}, "spec": {"holderIdentity": "removal of cp-4", "acquireTime": "2026-01-01T00:00:00.000000Z"}}));
    });
    let ran = ichor(&server, "plan remove cp-1");
    assert_eq!(ran.code, 4, "{ran:?}");
    assert!(ran.out.contains("removal of cp-4"), "{}", ran.out);
    server.with(|s| {
        s.machines.remove("cp-3");
        s.machines.remove("cp-4");
    });
    assert_eq!(ichor(&server, "plan remove cp-1").code, 3);
    assert!(server.writes().is_empty());
}

#[test]
fn plan_names_a_blocking_pdb_after_one_dry_run_eviction() {
    let server = demo();
    let pod = |name: &str| json!({"metadata": {"namespace": "default", "name": name, "labels": {"app": "web"}, "ownerReferences": [{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "r", "uid": "r", "controller": true}]}, "spec": {"containers": []}, "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}});
    server.with(|s| {
        s.pods = vec![pod("web-1"), pod("web-2")];
        s.budgets = vec![json!({"metadata": {"namespace": "default", "name": "web", "generation": 1}, "spec": {"selector": {"matchLabels": {"app": "web"}}}, "status": {"observedGeneration": 1, "disruptionsAllowed": 0, "currentHealthy": 3, "desiredHealthy": 3, "expectedPods": 3}})];
    });
    let ran = ichor(&server, "plan remove cp-1 -o json");
    assert_eq!(ran.code, 4, "{ran:?}");
    let plan: Value = serde_json::from_str(&ran.out).unwrap();
    assert_eq!(plan["pods"][0]["blockedBy"], "web");
    let tries: Vec<_> = server
        .asked()
        .into_iter()
        .filter(|a| a.uri.contains("/eviction"))
        .collect();
    assert_eq!(tries.len(), 1);
    assert_eq!(tries[0].body["deleteOptions"]["dryRun"], json!(["All"]));
    assert!(
        server
            .asked()
            .iter()
            .any(|a| a.uri.contains("spec.nodeName%3Dnode-cp-1"))
    );
}

fn forbid(server: &Server, part: &'static str) {
    server.with(|s| {
        s.fault = Some(Box::new(move |asked| {
            let about = |kind: &str, status: Value| {
                let mut answer = asked.body.clone();
                answer["status"] = status;
                asked.uri.contains(kind).then_some((201, answer))
            };
            let who = json!({"userInfo": {"username": "eve"}});
            if let Some(review) = about("/selfsubjectaccessreviews", json!({"allowed": false}))
                .or_else(|| about("/selfsubjectreviews", who))
            {
                return Some(review);
            }
            asked
                .uri
                .contains(part)
                .then(|| (403, status(403, "Forbidden", "User \"eve\" cannot do that")))
        }));
    });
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
        let volume = json!({"metadata": {"name": "pv"}, "status": {"phase": "Bound"}, "spec": {
            "claimRef": {"namespace": "work", "name": "db"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": names_it}}}});
        server.with(|s| {
            s.volumes = vec![volume];
            s.objects.insert(
                "/api/v1/nodes".to_owned(),
                json!({"metadata": {}, "items": []}),
            );
        });
        server
    };
    let accepted = |server: &Server| {
        server.machine("cp-1")["metadata"]["annotations"]["ichor.maesh.dev/accept-data-loss"]
            .clone()
    };
    let server = keeps_data();
    let ran = ichor(&server, "remove cp-1 --yes");
    assert_eq!(ran.code, 4, "{ran:?}");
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
}

#[test]
fn missing_permission_is_named_and_exits_3() {
    let server = demo();
    forbid(&server, "/talosmachines");
    let ran = ichor(&server, "status");
    assert_eq!(ran.code, 3, "{ran:?}");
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
    let ran = ichor(&server, "remove cp-1");
    assert_eq!(ran.code, 2, "{ran:?}");
    assert!(server.asked().is_empty());
}

#[test]
fn remove_annotates_and_deletes_with_preconditions() {
    let server = demo();
    let ran = ichor(&server, "remove cp-1 --yes");
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(ran.out.starts_with("Yes: cp-1"), "{}", ran.out);
    assert!(allowed(&server) && deleted(&server));
    let asked = server.asked();
    let patch = asked.iter().find(|a| a.method == "PATCH").unwrap();
    assert_eq!(patch.body["metadata"]["resourceVersion"], "1");
    let delete = asked.iter().find(|a| a.method == "DELETE").unwrap();
    assert_eq!(delete.body["preconditions"]["uid"], "uid-cp-1");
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
    server.with(|s| {
        s.machines.remove("cp-4");
    });
    let ran = ichor(&server, "remove cp-1 --yes");
    assert_eq!(ran.code, 4, "{ran:?}");
    assert!(server.writes().is_empty());
    assert!(ran.out.starts_with("Not yet: "), "{}", ran.out);
    let next = "\n  kubectl ichor add NAME --address ADDRESS --role controlplane --of demo";
    assert!(ran.err.contains(next), "{}", ran.err);
    let ran = ichor(&server, "remove cp-1 --yes --wait");
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(deleted(&server));
}

#[test]
fn refused_removal_writes_nothing_even_with_wait() {
    let server = demo();
    server.with(|s| s.machines.retain(|name, _| name == "cp-1"));
    let ran = ichor(&server, "remove cp-1 --yes --wait");
    assert_eq!(ran.code, 3, "{ran:?}");
    assert!(server.writes().is_empty());
}

#[test]
fn denied_delete_leaves_the_machine_protected() {
    let server = demo();
    server.with(|s| {
        s.fault = Some(Box::new(|asked| {
            (asked.method == "DELETE").then(|| {
                (403, status(403, "Forbidden", "admission webhook \"talosmachine.ichor.maesh.dev\" denied the request: no [rule: quorum]"))
            })
        }));
    });
    let ran = ichor(&server, "remove cp-1 --yes");
    assert_eq!(ran.code, 3, "{ran:?}");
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
    let state = std::sync::Arc::clone(&server.state);
    let mut times = 0;
    server.with(|s| {
        s.fault = Some(Box::new(move |asked| {
            let _ = &state;
            times += usize::from(asked.method == "PATCH");
            (asked.method == "PATCH" && times == 1)
                .then(|| (409, status(409, "Conflict", "modified")))
        }));
    });
    let ran = ichor(&server, "remove cp-1 --yes");
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(deleted(&server));
}

#[test]
fn timed_out_delete_is_verified_by_a_read() {
    let server = demo();
    server.with(|s| {
        let mut machine = s.machines["cp-1"].clone();
        machine["metadata"]["deletionTimestamp"] = json!("2026-01-02T00:00:00Z");
        let mut applied = false;
        s.fault = Some(Box::new(move |asked| match asked.method.as_str() {
            "DELETE" => {
                applied = true;
                Some((504, status(504, "Timeout", "timed out")))
            }
            "GET" if applied && asked.uri.contains("/cp-1") => Some((200, machine.clone())),
            _ => None,
        }));
    });
    assert_eq!(ichor(&server, "remove cp-1 --yes").code, 0);

    let server = demo();
    server.with(|s| {
        s.fault = Some(Box::new(|asked| {
            (asked.method == "DELETE").then(|| (504, status(504, "Timeout", "timed out")))
        }));
    });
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
        let ran = ichor(&server, words);
        assert_eq!(ran.code, 0, "{ran:?}");
        assert!(!allowed(&server) && !deleted(&server), "{words}");
    }
    let server = demo();
    ichor(&server, "remove cp-1 --dry-run=server");
    assert!(
        server
            .asked()
            .iter()
            .any(|a| a.method == "PATCH" && a.uri.contains("dryRun=All"))
    );
}

fn removing(server: &Server, over: &Value) {
    server.with(|s| {
        let mut machine = s.machines["cp-1"].clone();
        machine["metadata"]["deletionTimestamp"] = json!("2026-01-02T00:00:00Z");
        machine["metadata"]["annotations"] = json!({ALLOW: "true"});
        for (key, value) in over.as_object().unwrap() {
            machine["status"][key] = value.clone();
        }
        s.touch("cp-1", machine);
    });
}

#[test]
fn repeating_remove_resumes_a_held_removal() {
    let server = demo();
    removing(
        &server,
        &json!({"removal": {"step": "Check", "hold": "token-1"}}),
    );
    let ran = ichor(&server, "remove cp-1 --yes");
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(
        server.machine("cp-1")["metadata"]["annotations"]["ichor.maesh.dev/continue-removal"],
        "token-1"
    );
    assert!(!server.writes().iter().any(|w| w.starts_with("DELETE")));
}

#[test]
fn repeating_remove_during_a_removal_writes_nothing() {
    let server = demo();
    removing(&server, &json!({"removal": {"step": "Drain"}}));
    let ran = ichor(&server, "remove cp-1 --yes");
    assert_eq!(ran.code, 0, "{ran:?}");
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
        ichor(&server, "remove cp-1 --cancel").code,
        1,
        "it is not being removed"
    );
    removing(&server, &json!({"removal": {"step": "Drain"}}));
    let ran = ichor(&server, "remove cp-1 --cancel");
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(
        server.machine("cp-1")["metadata"]["annotations"]["ichor.maesh.dev/cancel-removal"],
        "true"
    );
    let server = demo();
    removing(
        &server,
        &json!({"intent": {"step": "LeaveEtcd", "operation": "o", "instance": "i", "deadline": "2026-01-02T00:00:00Z"}}),
    );
    // Request the cancellation now. Otherwise the agent would retry the step before a user could.
    let ran = ichor(&server, "remove cp-1 --cancel");
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(ran.err.contains("step LeaveEtcd"), "{}", ran.err);
    assert_eq!(server.writes().len(), 1);
    let server = demo();
    removing(&server, &left());
    let ran = ichor(&server, "remove cp-1 --cancel");
    assert_eq!(ran.code, 3, "{ran:?}");
    assert!(ran.err.contains("step Reset"), "{}", ran.err);
    assert!(server.writes().is_empty());
}

#[test]
fn cancel_detects_a_concurrent_etcd_leave() {
    let server = demo();
    removing(&server, &json!({"removal": {"step": "Drain"}}));
    let mut late = server.machine("cp-1");
    late["status"] = left();
    late["metadata"]["resourceVersion"] = json!("999");
    let mut patched = false;
    server.with(|s| {
        s.fault = Some(Box::new(move |asked| match asked.method.as_str() {
            "PATCH" => {
                patched = true;
                Some((409, status(409, "Conflict", "modified")))
            }
            _ if patched => Some((200, late.clone())),
            _ => None,
        }));
    });
    let ran = ichor(&server, "remove cp-1 --cancel");
    assert_eq!(ran.code, 3, "{ran:?}");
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
        let ran = ichor(&server, &format!("drain status {name}"));
        assert_eq!(ran.code, 0, "{ran:?}");
        insta::allow_duplicates! { insta::assert_snapshot!("drain_status", ran.out); }
    }
    assert_eq!(ichor(&server, "drain status nobody").code, 1);
}

#[test]
fn removal_status_reports_a_machine_released_without_a_wipe() {
    let server = demo();
    server.with(|s| {
        let cluster = s.cluster.as_mut().unwrap();
        cluster["status"]["notWiped"] = json!([{"machine": "cp-0", "hardwareUUID": "u"}]);
    });
    let ran = ichor(&server, "removal status cp-0");
    assert_eq!(ran.code, 0);
    insta::assert_snapshot!(ran.out);
}

#[test]
fn api_server_warnings_are_printed_once() {
    let server = demo();
    server.with(|s| s.warning = Some("this delete will wait".into()));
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
        2,
        "{}",
        ran.err
    );
}

#[test]
fn version_works_with_and_without_a_server() {
    let server = demo();
    let ran = ichor(&server, "version -o json");
    assert_eq!(ran.code, 0, "{ran:?}");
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
        "remove cp-1 --cancel --wait",
        "status --request-timeout x",
        "status --as-uid 1",
    ] {
        assert_eq!(ichor(&server, words).code, 2, "{words}");
    }
    assert!(server.asked().is_empty());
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
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("config");
    std::fs::write(&file, support::kubeconfig(&server.url, "")).unwrap();
    let vars = [("KUBECONFIG", file.to_str().unwrap())];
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

/// Makes a watch of `cp-1` return `event` once, then only bookmarks.
fn watching(server: &Server, event: &'static str, last: Value) {
    let mut told = false;
    server.with(|s| {
        s.fault = Some(Box::new(move |asked| {
            if !asked.uri.contains("watch=true") {
                return None;
            }
            if asked.uri.contains("/talosclusters?") && asked.uri.contains("metadata.name%3Ddemo") {
return Some((403, status(403, "Forbidden", "cannot watch the cluster"))); }
assert!(asked.uri.contains("metadata.name%3Dcp-1"), "{}", asked.uri);
            let first = !std::mem::replace(&mut told, true);
            let bookmark = json!({"type": "BOOKMARK", "object": {"kind": "TalosMachine", "apiVersion": "ichor.maesh.dev/v1alpha1", "metadata": {"resourceVersion": "1", "annotations": {}}}});
            Some((200, if first { json!({"type": event, "object": last}) } else { bookmark }))
        }));
    });
}

#[test]
fn watching_a_removal_ends_when_the_machine_is_deleted() {
    let server = demo();
    removing(&server, &json!({"removal": {"step": "Finish"}}));
    watching(&server, "DELETED", server.machine("cp-1"));
    let ran = ichor(&server, "removal status cp-1 -w");
    assert_eq!(ran.code, 0, "{ran:?}");
    insta::assert_snapshot!(ran.out);
    assert!(!ran.out.contains('\x1b'), "no escapes on a pipe");
}

#[test]
fn watch_distinguishes_canceled_from_completed_removals() {
    let server = demo();
    removing(&server, &json!({"removal": {"step": "Drain"}}));
    let mut last = server.machine("cp-1");
    last["metadata"]["annotations"]["ichor.maesh.dev/cancel-removal"] = json!("true");
    watching(&server, "DELETED", last.clone());
    let ran = ichor(&server, "remove cp-1 --cancel --watch");
    assert_eq!(ran.code, 0, "{ran:?}");
    insta::assert_snapshot!(ran.out);
    watching(&server, "DELETED", last);
    let ran = ichor(&server, "remove cp-1 --watch --yes");
    assert_eq!(ran.code, 1, "{ran:?}");
}

#[test]
fn missing_watch_permission_is_reported() {
    let server = demo();
    removing(&server, &json!({"removal": {"step": "Drain"}}));
    forbid(&server, "watch=true");
    let ran = ichor(&server, "removal status cp-1 -w");
    assert_eq!(ran.code, 3, "{ran:?}");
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

fn nodes(server: &Server) {
    let node = |name: &str, labels: Value, address: &str| json!({"metadata": {"name": name, "labels": labels}, "status": {"addresses": [{"type": "InternalIP", "address": address}], "nodeInfo": {"osImage": "Talos (v1.14.1)"}}});
    let control_plane = json!({"node-role.kubernetes.io/control-plane": ""});
    let items = [
        node("cp-1", control_plane, "192.0.2.1"),
        node("worker-1", json!({}), "192.0.2.7"),
    ];
    let list = json!({"metadata": {}, "items": items});
    server.with(|s| drop(s.objects.insert("/api/v1/nodes".to_owned(), list)));
}

#[test]
fn init_prints_what_apply_creates_and_keeps_existing_objects() {
    let server = Server::start();
    nodes(&server);
    let ran = ichor(&server, "init prod");
    assert_eq!(ran.code, 0, "{ran:?}");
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

    let ran = ichor(&server, "init prod --apply");
    assert_eq!(ran.code, 0, "{ran:?}");
    let created: Vec<Value> = server
        .asked()
        .into_iter()
        .filter(|asked| asked.method == "POST" && !asked.uri.contains("accessreviews"))
        .map(|asked| asked.body)
        .collect();
    assert_eq!(created, printed);

    let ran = ichor(&server, "init prod");
    assert_eq!((ran.code, ran.out.as_str()), (0, ""), "{ran:?}");
    assert!(ran.err.contains("TalosMachine worker-1"), "{}", ran.err);
}

#[test]
fn init_supplies_the_missing_credentials_of_an_observed_cluster() {
    let server = Server::start();
    nodes(&server);
    let created = ichor(&server, "init prod --observe --apply -o json").out;
    let created: Value = serde_json::from_str(&created).unwrap();
    let clusters = json!({"metadata": {}, "items": [created["items"][3]]});
    let path = "/apis/ichor.maesh.dev/v1alpha1/talosclusters";
    server.with(|s| drop(s.objects.insert(path.to_owned(), clusters)));
    let advice = "--roles os:reader,os:etcd:backup";
    let ran = ichor(&server, "init prod --observe");
    assert!(ran.out.is_empty() && ran.err.contains(advice), "{ran:?}");
    assert!(!ichor(&server, "init prod").err.contains("talosctl"));

    let secret =
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "prod-talosconfig"}});
    let path = "/api/v1/namespaces/ichor-clusters/secrets/prod-talosconfig";
    server.with(|s| drop(s.objects.insert(path.to_owned(), secret)));
    let ran = ichor(&server, "init prod --observe");
    assert!(ran.code == 0 && !ran.err.contains(advice), "{ran:?}");
}

#[test]
fn init_can_set_up_only_a_namespace_and_reads_no_secret() {
    let server = Server::start();
    nodes(&server);
    let ran = ichor(&server, "init --only-namespace --apply -n shop");
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(
        server.writes(),
        [
            "POST /api/v1/namespaces",
            "POST /apis/rbac.authorization.k8s.io/v1/namespaces/shop/roles",
            "POST /apis/rbac.authorization.k8s.io/v1/namespaces/shop/rolebindings"
        ]
    );
    ichor(&server, "init --apply");
    assert!(
        !server
            .asked()
            .iter()
            .any(|asked| asked.uri.contains("/secrets"))
    );
}

#[test]
fn doctor_persists_nothing_and_reports_forbidden_checks_as_unknown() {
    let server = demo();
    let ran = ichor(&server, "doctor");
    assert_eq!(ran.code, 4, "{ran:?}");
    assert!(ran.out.starts_with("WRONG    agent:"), "{}", ran.out);
    let written = server
        .asked()
        .into_iter()
        .filter(|asked| asked.method != "GET");
    for asked in written {
        assert!(
            asked.uri.contains("dryRun=All") || asked.uri.contains("reviews"),
            "{}",
            asked.uri
        );
    }
    forbid(&server, "/");
    let ran = ichor(&server, "doctor -o json");
    assert_eq!(ran.code, 4, "{ran:?}");
    let checks: Value = serde_json::from_str(&ran.out).unwrap();
    for check in checks.as_array().unwrap() {
        assert_eq!(check["state"], "Unknown", "{check}");
        assert!(
            check["message"].as_str().unwrap().contains("permission"),
            "{check}"
        );
    }
}
