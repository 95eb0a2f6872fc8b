//! Tests prompts, results for scripts, and output on a terminal of 80 columns.

use ichor_fake_kubernetes::objects::condition;
use kubectl_ichor::internal::Size;
use serde_json::{Value, json};

use crate::support::cluster::DEMO;
use crate::support::{Cluster, env, ichor_asked, run};

/// Everything that the command writes to a terminal of 80 columns.
fn on_terminal(cluster: &Cluster, words: &str) -> String {
    let env = env(&[("KUBECONFIG", cluster.kubeconfig()), ("NO_COLOR", "1")]);
    let ran = run(&env, words, "", |io| {
        (io.out_is_terminal, io.err_is_terminal) = (true, true);
        io.size = || {
            Some(Size {
                height: 24,
                width: 80,
            })
        };
    });
    ran.out + &ran.err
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
            let ran = ichor_asked(cluster, words, Some("n"));
            ran.err.split_once(question).unwrap().0.to_owned()
        };
        assert!(!asked(&cluster).contains("blocked"), "{words}");
        cluster.protect_a_pod("web-1", "w-1");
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
    cluster.patch_status(
        DEMO,
        json!({"agentVersion": "v0.3.0", "conditions": [healthy], "rolloutHold": hold}),
    );
    for words in ["approve cp-new", "resume tcl/demo"] {
        let ran = ichor_asked(&cluster, words, Some("n"));
        let prompt = ran.err.split_once("[y/N]").unwrap().0;
        assert!(prompt.contains("cp-3 is down"), "{ran:?}");
    }
}

#[test]
fn a_blocked_command_prints_its_result_as_a_document() {
    let cluster = Cluster::start();
    cluster.power_off_cp_3();
    cluster.remove("talosmachines/w-2");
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
    cluster.forbid("GET");
    assert_eq!(cluster.exits(3, "history -o json").out, "");
}

#[test]
fn the_prompt_for_the_last_worker_names_the_override() {
    let cluster = Cluster::start();
    cluster.remove("talosmachines/w-2");
    let ran = ichor_asked(&cluster, "reboot w-1 -w", Some("n"));
    let command = ran
        .err
        .lines()
        .find_map(|l| l.strip_prefix("  kubectl ichor "));
    let ran = ichor_asked(&cluster, command.unwrap(), Some("y"));
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(!ran.err.contains("blocked"), "{ran:?}");
}

#[test]
fn a_cordoned_machine_is_shown_as_cordoned() {
    let cluster = Cluster::start();
    cluster.set_conditions(
        "tm/w-1",
        &[
            ["Ready", "True", "Healthy"],
            ["Schedulable", "False", "Cordoned"],
        ],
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
    cluster.patch_status("talosmachines/w-1", json!({"conditions": [ready]}));
    let machine = json!({"name": "w-1", "state": "Pending", "reason": "Waiting", "message": cause});
    let conditions = [condition("Ready", "False", "Pending")];
    cluster.patch_status(
        "talosconfigpatches/p1",
        json!({"conditions": conditions, "machines": [machine]}),
    );
    cluster.roll(json!({"phase": "Failed", "message": cause}));
    let user = "system:serviceaccount:flux-system:kustomize-controller";
    cluster.patch_status(
        "talosoperations/rolling",
        json!({"admission": {"machineUID": "", "requestedBy": user}}),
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
