//! Tests the `playground` command and the manual's playground steps.
//!
//! Needs the playground: the subject is that program and its child processes.

use std::path::Path;

use ichor_test_env::bed_playground::{Playground, exit_code, wait_until};
use rustix::process::Signal;

fn runs(pid: i32) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    // A zombie counts as exited.
    stat.rsplit(") ")
        .next()
        .is_some_and(|rest| !rest.is_empty() && !rest.starts_with('Z'))
}

#[test]
fn killing_the_playground_stops_its_children() {
    let mut playground =
        Playground::up(&["--agents", "0", "--control-planes", "1", "--workers", "0"]);
    let children = playground.children();
    let names: Vec<_> = children
        .iter()
        .filter_map(|(path, _)| path.file_stem())
        .collect();
    // Two etcds, the API server, the controller manager.
    assert_eq!(children.len(), 4, "{names:?}");
    assert!(children.iter().all(|(_, pid)| runs(*pid)));
    playground.signal(Signal::KILL);
    playground.process.wait().unwrap();
    for (path, pid) in children {
        let what = format!("{} to end", path.display());
        wait_until(&what, || !runs(pid) && !path.exists());
    }
}

#[test]
fn playground_commands_match_their_help() {
    let mut playground = Playground::up(&["--etcd", "shared", "--workers", "1"]);
    says_what_there_is(&playground);
    knows_names(&playground);
    knows_no_git_where_there_is_none(&playground);
    guards_with_the_shipped_webhook(&playground);
    injects_faults_into_context_proxied_alone(&playground);
    runs_the_agents_pod(&playground);
    joins_the_spare(&playground);

    let children = playground.children();
    playground.signal(Signal::TERM);
    assert!(playground.process.wait().unwrap().success());
    for (path, pid) in children {
        wait_until(&format!("{} to end", path.display()), || !runs(pid));
    }
}

#[test]
fn a_playground_injects_image_and_workload_faults() {
    let playground = Playground::up(&["--divide-durations", "10"]);
    let until = |command: &str, part: &str| {
        let words: Vec<_> = command.split(' ').collect();
        wait_until(command, || {
            String::from_utf8_lossy(&playground.kubectl(&words).stdout).contains(part)
        });
    };
    playground.told(&["workload", "instance-manager", "worker-1"]);
    until("ichor plan reboot worker-1", "Longhorn");
    playground.told(&["workload", "returning", "worker-1"]);
    until(
        "get pods -A --field-selector spec.nodeName=worker-1",
        "operator-worker-1",
    );

    playground.told(&["image", "v1.14.2", "missing"]);
    until("ichor upgrade --talos v1.14.2 --yes", "updated");
    until("get top -o yaml", "InstallerUnavailable");
    playground.told(&["image", "v1.14.2", "installer-fails-late"]);
    until("get top -o yaml", "failed to write META");
    // The failed installer has already changed the next boot.
    for action in ["power-off", "power-on"] {
        for node in ["cp-1", "cp-2", "cp-3"] {
            playground.told(&["node", node, action]);
        }
    }
    until("get tm -o jsonpath={..talosVersion}", "v1.14.2");
}

fn says_what_there_is(playground: &Playground) {
    let ready = &playground.ready;
    let nodes: Vec<_> = ready["nodes"]
        .as_array()
        .unwrap()
        .iter()
        .map(|n| (n["name"].as_str().unwrap(), n["role"].as_str().unwrap()))
        .collect();
    let expected = [
        ("cp-1", "controlplane"),
        ("cp-2", "controlplane"),
        ("cp-3", "controlplane"),
        ("worker-1", "worker"),
    ];
    assert_eq!(nodes, expected);
    assert!(
        Path::new(ready["path"].as_str().unwrap())
            .join("kubectl-ichor")
            .is_file()
    );
    for context in ["admin", "editor", "viewer", "proxied"] {
        let output = playground.kubectl(&["--context", context, "get", "tm", "-o", "name"]);
        let names = String::from_utf8_lossy(&output.stdout).lines().count();
        assert_eq!(
            names,
            5,
            "{context}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
    let plugin = playground.kubectl(&["ichor", "version", "--client"]);
    assert!(
        plugin.status.success(),
        "{}",
        String::from_utf8_lossy(&plugin.stderr)
    );
    let members = playground.asked(&["etcd", "members", "-o", "json"]);
    let members = members.as_array().unwrap();
    assert_eq!(members.len(), 3);
    for member in members {
        let id = member["id"].as_str().unwrap();
        assert!(
            id.len() == 16
                && id
                    .chars()
                    .all(|c| c.is_ascii_hexdigit() && !c.is_ascii_uppercase()),
            "{id}"
        );
        assert_eq!(
            (&member["started"], &member["learner"]),
            (&true.into(), &false.into())
        );
    }
}

fn knows_names(playground: &Playground) {
    for unknown in [
        &["node", "cp-9", "power-off"][..],
        &["calls", "--node", "nobody", "-o", "json"],
        &["agent", "--pod", "nobody", "kill"],
        &["agent", "failpoint", "nowhere"],
    ] {
        let output = playground.ctl(unknown);
        assert_eq!(exit_code(&output), Some(2), "{unknown:?}");
        assert!(!output.stderr.is_empty(), "{unknown:?}");
    }
    let refused = playground.ctl(&["api", "status", "409", "--match", "FETCH /"]);
    assert_eq!(exit_code(&refused), Some(1));
    let calls = playground.asked(&["calls", "--node", "cp-2", "-o", "json"]);
    let calls = calls.as_array().unwrap();
    assert!(!calls.is_empty(), "the agent has adopted it without a call");
    for call in calls {
        assert_eq!(call["node"], "cp-2");
        for field in ["time", "method", "request", "code"] {
            assert!(!call[field].is_null(), "{field} in {call}");
        }
    }
}

fn knows_no_git_where_there_is_none(playground: &Playground) {
    assert!(playground.ready["gitHost"].is_null());
    let refused = playground.ctl(&["git", "pulls"]);
    let text = String::from_utf8_lossy(&refused.stderr);
    assert!(
        exit_code(&refused) == Some(1) && text.contains("--gitops none"),
        "{text}"
    );
}

fn guards_with_the_shipped_webhook(playground: &Playground) {
    let refused = playground.kubectl(&["delete", "tm", "cp-1", "--wait=false"]);
    let text = String::from_utf8_lossy(&refused.stderr);
    assert!(
        !refused.status.success() && text.contains("allow-delete"),
        "{text}"
    );
}

fn injects_faults_into_context_proxied_alone(playground: &Playground) {
    let create = |context: &str, name: &str| {
        playground
            .kubectl(&["--context", context, "create", "configmap", name])
            .status
            .success()
    };
    playground.told(&["api", "status", "503", "--match", "POST /configmaps"]);
    assert!(!create("proxied", "a"));
    assert!(create("admin", "a"));
    playground.told(&["api", "clear"]);
    assert!(create("proxied", "b"));
}

fn runs_the_agents_pod(playground: &Playground) {
    let ready = |what: &str| wait_until(what, || playground.agent()["ready"] == true);
    let first = playground.agent();
    playground.told(&["agent", "kill"]);
    assert_eq!(playground.agent()["state"], "Stopped");
    playground.told(&["agent", "start"]);
    ready("the killed agent");
    let same = playground.agent();
    assert_eq!(same["uid"], first["uid"]);
    assert_ne!(same["pid"], first["pid"]);

    playground.told(&["agent", "freeze"]);
    // A finalizer keeps the pod in the otherwise brief terminating state.
    let old = first["pod"].as_str().unwrap();
    let hold = |finalizers: &str| {
        let patch = format!(r#"{{"metadata":{{"finalizers":{finalizers}}}}}"#);
        let held = playground.kubectl(&[
            "--namespace=ichor-system",
            "patch",
            "pod",
            old,
            "--type=merge",
            "--patch",
            &patch,
        ]);
        let text = String::from_utf8_lossy(&held.stderr);
        assert!(held.status.success(), "{text}");
    };
    hold(r#"["ichor.example/hold"]"#);
    playground.told(&["agent", "start", "--new-pod"]);
    ready("the agent in another pod");
    let other = playground.agent();
    assert_ne!(other["uid"], first["uid"]);
    let all = playground.asked(&["agent", "status", "-o", "json"]);
    assert!(
        all.as_array()
            .unwrap()
            .iter()
            .any(|a| a["state"] == "Frozen"),
        "{all}"
    );
    playground.told(&["agent", "thaw"]);
    hold("null");
    playground.told(&["agent", "--pod", old, "kill"]);

    // The agent exits once at the failpoint and stays down for inspection.
    playground.told(&["agent", "failpoint", "after-acquire"]);
    ready("the agent with a fail point");
    let annotate = [
        "annotate",
        "tm",
        "worker-1",
        "ichor.maesh.dev/allow-delete=true",
    ];
    assert!(playground.kubectl(&annotate).status.success());
    assert!(
        playground
            .kubectl(&["delete", "tm", "worker-1", "--wait=false"])
            .status
            .success()
    );
    wait_until("the agent to end at its fail point", || {
        playground.agent()["state"] == "Stopped"
    });
    let ended = playground.agent();
    assert_eq!(
        (&ended["uid"], &ended["crashes"]),
        (&other["uid"], &0.into())
    );
    playground.told(&["agent", "start"]);
    let gone = playground.kubectl(&["wait", "--for=delete", "tm/worker-1", "--timeout=60s"]);
    assert!(
        gone.status.success(),
        "{}",
        String::from_utf8_lossy(&gone.stderr)
    );
}

fn joins_the_spare(playground: &Playground) {
    playground.told(&["node", "cp-4", "join"]);
    let members = playground.asked(&["etcd", "members", "-o", "json"]);
    let joined = members
        .as_array()
        .unwrap()
        .iter()
        .find(|m| m["name"] == "cp-4")
        .unwrap();
    assert_eq!(joined["learner"], false);
    let node = playground.kubectl(&["get", "node", "cp-4", "-o", "name"]);
    assert!(node.status.success());
}
