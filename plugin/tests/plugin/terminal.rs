//! Tests prompts, results for scripts, and output on a terminal of 80 columns.

use kubectl_ichor::internal::{Env, Io, Size};
use serde_json::{Value, json};

use crate::support::cluster::{Cluster, condition};
use crate::support::{ichor_asked, kubeconfig};

const DEMO: &str = "talosclusters/demo";

/// Everything that the command writes to a terminal of 80 columns.
fn on_terminal(cluster: &Cluster, words: &str) -> String {
    let _ = rustls::crypto::ring::default_provider().install_default();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, kubeconfig(&cluster.server.url, "")).unwrap();
    let vars = [
        ("KUBECONFIG", file.path().to_str().unwrap()),
        ("NO_COLOR", "1"),
    ];
    let env = Env {
        vars: vars.map(|(k, v)| (k.to_owned(), v.to_owned())).into(),
    };
    let args = std::iter::once("kubectl-ichor").chain(words.split(' '));
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let mut io = Io::new(&mut out, &mut err, std::io::empty());
    (io.out_is_terminal, io.err_is_terminal) = (true, true);
    io.size = || {
        Some(Size {
            height: 24,
            width: 80,
        })
    };
    kubectl_ichor::run(args.map(Into::into).collect(), &env, &mut io);
    drop(io);
    String::from_utf8([out, err].concat()).unwrap()
}

/// Puts a pod that the PodDisruptionBudget `web` protects on every Node.
fn protect_a_pod(cluster: &Cluster) {
    let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "r", "uid": "r", "controller": true});
    cluster.server.with(|state| {
        state.pods = vec![json!({
            "metadata": {"namespace": "default", "name": "web-1", "labels": {"app": "web"}, "ownerReferences": [owner]},
            "spec": {"containers": []},
            "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
        })];
        state.budgets = vec![json!({
            "metadata": {"namespace": "default", "name": "web", "generation": 1},
            "spec": {"selector": {"matchLabels": {"app": "web"}}},
            "status": {"observedGeneration": 1, "disruptionsAllowed": 0, "currentHealthy": 3, "desiredHealthy": 3, "expectedPods": 3},
        })];
    });
}

#[test]
fn a_prompt_names_the_budget_that_blocks_the_drain() {
    for (words, question) in [
        ("reboot w-1 -w", "[y/N]"),
        ("reboot --all --queue", "[y/N]"),
        ("shutdown w-1 -w", "[y/N]"),
        ("replace w-1 --with w-new", "Type w-1"),
    ] {
        let cluster = Cluster::start();
        let asked = |cluster: &Cluster| {
            let ran = ichor_asked(&cluster.server, words, Some("n"));
            ran.err.split_once(question).unwrap().0.to_owned()
        };
        assert!(!asked(&cluster).contains("blocked"), "{words}");
        protect_a_pod(&cluster);
        let prompt = asked(&cluster);
        for part in ["is blocked", "default/web-1", "PodDisruptionBudget"] {
            assert!(prompt.contains(part), "{words}: {prompt}");
        }
        assert!(cluster.writes().is_empty());
    }
}

#[test]
fn the_prompts_to_join_and_to_resume_name_an_unhealthy_etcd() {
    let cluster = Cluster::start();
    let mut healthy = condition("Healthy", "False", "EtcdUnhealthy");
    healthy["message"] = json!("cp-3 is down");
    let hold = json!({"operation": "configuration-a", "cause": "c", "token": "t"});
    cluster.patch(
        DEMO,
        json!({"status": {"conditions": [healthy], "rolloutHold": hold}}),
    );
    for words in ["approve cp-new", "resume tcl/demo"] {
        let ran = ichor_asked(&cluster.server, words, Some("n"));
        let prompt = ran.err.split_once("[y/N]").unwrap().0;
        assert!(prompt.contains("cp-3 is down"), "{ran:?}");
    }
}

#[test]
fn a_blocked_command_prints_its_result_as_a_document() {
    let cluster = Cluster::start();
    cluster.power_off_cp_3();
    cluster.world().objects.remove("talosmachines/w-2");
    for (words, code, verdict, reason) in [
        ("reboot cp-1", 4, "Wait", Some("EtcdUnhealthy")),
        ("remove cp-1 -y", 4, "Wait", Some("EtcdUnhealthy")),
        ("shutdown w-1", 3, "Refuse", Some("LastWorker")),
        ("replace cp-1 --with w-new -y", 3, "Refuse", None),
        ("upgrade --talos v1.14.2", 4, "Wait", None),
    ] {
        let result = cluster.json(code, words);
        assert_eq!(result["verdict"], verdict, "{words}");
        let reasons = result["reasons"].as_array().unwrap();
        assert!(
            reason.is_none_or(|r| reasons.contains(&json!(r))),
            "{result}"
        );
        assert_ne!(result["message"].as_str().unwrap(), "");
        let yaml = cluster.exits(code, &format!("{words} -o yaml")).out;
        let yaml: Value = serde_saphyr::from_str(&yaml).unwrap();
        assert_eq!(yaml["verdict"], verdict, "{words}");
        assert_eq!(cluster.exits(code, &format!("{words} -o name")).out, "");
    }
    assert!(cluster.writes().is_empty());
}

#[test]
fn a_missing_permission_prints_no_document() {
    let cluster = Cluster::start();
    cluster.world().forbids = "GET";
    assert_eq!(cluster.exits(3, "history -o json").out, "");
}

#[test]
fn the_prompt_for_the_last_worker_names_the_override() {
    let cluster = Cluster::start();
    cluster.world().objects.remove("talosmachines/w-2");
    let ran = ichor_asked(&cluster.server, "reboot w-1 -w", Some("n"));
    let command = ran
        .err
        .lines()
        .find_map(|l| l.strip_prefix("  kubectl ichor "));
    let ran = ichor_asked(&cluster.server, command.unwrap(), Some("y"));
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(!ran.err.contains("blocked"), "{ran:?}");
}

#[test]
fn a_cordoned_machine_is_shown_as_cordoned() {
    let cluster = Cluster::start();
    let conditions = [
        condition("Ready", "True", "Healthy"),
        condition("Schedulable", "False", "Cordoned"),
    ];
    cluster.patch(
        "talosmachines/w-1",
        json!({"status": {"conditions": conditions}}),
    );
    let status = cluster.exits(0, "status").out;
    let row = status.lines().find(|line| line.starts_with("w-1 "));
    assert!(row.is_some_and(|row| row.contains("Cordoned")), "{status}");
    assert!(cluster.exits(0, "status w-1").out.contains("cordoned"));
    let report = cluster.json(0, "status");
    let machines = report["clusters"][0]["machines"].as_array().unwrap();
    let cordoned = machines.iter().filter(|m| m["cordoned"] == true);
    assert_eq!(cordoned.map(|m| &m["name"]).collect::<Vec<_>>(), ["w-1"]);
}

#[test]
fn reports_fit_80_columns_and_keep_the_whole_cause() {
    let cause = "the Talos API is unreachable, and this explanation is much longer than one line of a small terminal, up to its END";
    let cluster = Cluster::start();
    let mut ready = condition("Ready", "False", "NodeUnreachable");
    ready["message"] = json!(cause);
    cluster.patch(
        "talosmachines/w-1",
        json!({"status": {"conditions": [ready]}}),
    );
    let machine = json!({"name": "w-1", "state": "Pending", "reason": "Waiting", "message": cause});
    let conditions = [condition("Ready", "False", "Pending")];
    cluster.patch(
        "talosconfigpatches/p1",
        json!({"status": {"conditions": conditions, "machines": [machine]}}),
    );
    cluster.roll(json!({"phase": "Failed", "message": cause}));
    let user = "system:serviceaccount:flux-system:kustomize-controller";
    cluster.patch(
        "talosoperations/rolling",
        json!({"status": {"admission": {"machineUID": "", "requestedBy": user}}}),
    );
    for words in [
        "status",
        "status w-1",
        "status tcp/p1",
        "why",
        "history",
        "plan reboot --all",
        "plan reboot w-1 -o wide",
        "reboot w-1",
    ] {
        let text = on_terminal(&cluster, words);
        let fits = |line: &str| line.chars().count() <= 80;
        assert!(text.lines().all(fits), "{words}:\n{text}");
        let joined = text.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(joined.contains(cause), "{words}:\n{text}");
    }
}
