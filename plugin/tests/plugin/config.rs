//! Tests `config plan`, and how `config diff`, `status`, `why` and `replace` treat patches.

use ichor_fake_kubernetes::objects::condition;
use ichor_machine_config::{Context, ParsedPatch, merge_all, wanted};
use serde_json::{Value, json};

use crate::support::{Cluster, Ran, ichor_asked};

const P1: &str = "talosconfigpatches/p1";

fn manifest(name: &str, mut spec: Value) -> Value {
    spec["clusterRef"] = json!({"name": "demo"});
    json!({"apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosConfigPatch", "metadata": {"name": name}, "spec": spec})
}

#[track_caller]
fn plan(cluster: &Cluster, code: u8, input: impl ToString, flags: &str) -> Ran {
    let ran = ichor_asked(
        cluster,
        &format!("config plan -f - {flags}"),
        Some(&input.to_string()),
    );
    assert_eq!(ran.code, code, "{ran:?}");
    assert_eq!(cluster.sent("^GET").len(), cluster.sent("").len());
    assert!(cluster.sent("secrets").is_empty());
    ran
}

/// The machines of the first group, and `field` of each of their changes.
fn planned(cluster: &Cluster, input: impl ToString, field: &str) -> Value {
    let report: Value = serde_json::from_str(&plan(cluster, 0, input, "-o json").out).unwrap();
    let group = &report["patches"][0]["groups"][0];
    let changes = group["changes"].as_array().unwrap();
    json!([
        group["machines"],
        changes
            .iter()
            .map(|change| &change[field])
            .collect::<Vec<_>>()
    ])
}

/// Gives `w-1` the record that the agent writes for `p1`.
fn record(cluster: &Cluster) {
    let patches = [ParsedPatch::new(
        serde_json::from_value(cluster.get(P1)).unwrap(),
    )];
    let machine = serde_json::from_value(cluster.get("talosmachines/w-1")).unwrap();
    let text =
        "version: v1alpha1\nmachine:\n  type: worker\n  sysctls:\n    vm.swappiness: \"10\"\n";
    let plan = merge_all(
        &Context::new(&patches, &machine),
        &[],
        &wanted(&patches, &machine),
        text,
    )
    .unwrap();
    cluster.patch_status("talosmachines/w-1", json!({"configuration": plan.entries}));
}

#[test]
fn the_plan_classifies_each_path_and_writes_nothing() {
    let cluster = Cluster::start();
    for (text, effect) in [
        ("machine: {sysctls: {a: b}}", "Live"),
        ("machine: {time: {servers: [a]}}", "Trial"),
        (
            "cluster: {etcd: {extraArgs: {election-timeout: 5000}}}",
            "Reboot",
        ),
        ("machine: {install: {disk: /dev/vda}}", "Install"),
        ("cluster: {proxy: {disabled: true}}", "ClusterWide"),
    ] {
        assert_eq!(
            planned(&cluster, text, "effect"),
            json!([["cp-1", "cp-2", "cp-3"], [effect]]),
            "{text}"
        );
    }
    let text = "machine: {network: {hostname: a}, sysctls: {vm.swappiness: 1, a: b}}";
    let patch = manifest(
        "low",
        json!({"target": {"machines": ["w-1", "w-9"]}, "patch": text}),
    );
    insta::assert_snapshot!(plan(&cluster, 0, patch, "").out);
    let refused = plan(&cluster, 3, "machine: {token: hidden, sysctl: {a: b}}", "").out;
    assert!(
        refused.contains("machine.token")
            && refused.contains("sysctls")
            && !refused.contains("hidden"),
        "{refused}"
    );
    plan(
        &cluster,
        1,
        manifest("a", json!({"target": {}, "patch": text})),
        "",
    );
}

#[test]
fn the_plan_shows_a_deletion_once_and_as_a_deletion() {
    let cluster = Cluster::start();
    for (text, path) in [
        (
            "machine: {sysctls: {a: {$patch: delete}}}",
            "machine.sysctls[a]",
        ),
        (
            "machine: {time: {servers: {$patch: delete}}}",
            "machine.time",
        ),
        (
            "{apiVersion: v1alpha1, kind: KubeletConfig, $patch: delete}",
            "KubeletConfig",
        ),
    ] {
        let patch = manifest("a", json!({"target": {"role": "worker"}, "patch": text}));
        assert_eq!(planned(&cluster, &patch, "path")[1], json!([path]));
        assert_eq!(planned(&cluster, &patch, "action")[1], json!(["Delete"]));
    }
}

#[test]
fn the_plan_predicts_that_a_running_worker_gets_no_no_execute_taint() {
    let cluster = Cluster::start();
    for (role, effect, action) in [
        ("worker", "NoExecute", "Held"),
        ("worker", "NoSchedule", "Set"),
        ("controlplane", "NoExecute", "Set"),
    ] {
        let text = format!("machine: {{nodeTaints: {{a: 'b:{effect}'}}}}");
        let patch = manifest("a", json!({"target": {"role": role}, "patch": text}));
        assert_eq!(planned(&cluster, &patch, "action")[1], json!([action]));
        let out = plan(&cluster, 0, patch, "").out;
        assert_eq!(out.contains("NoSchedule"), action == "Held", "{out}");
    }
}

#[test]
fn the_plan_repeats_a_reported_hold_until_the_patch_is_edited() {
    let cluster = Cluster::start();
    let held = json!({"map": "machine.sysctls", "key": "vm.swappiness", "value": "10",
        "patch": "p1", "reason": "Unsupported", "message": "too large"});
    let status = json!({"status": {"heldChanges": [held]}});
    cluster.patch("talosmachines/w-1", status);
    let mut patch = cluster.get(P1);
    assert_eq!(
        planned(&cluster, &patch, "action"),
        json!([["w-1"], ["Held"]])
    );
    patch["spec"]["priority"] = json!(7);
    assert_eq!(planned(&cluster, &patch, "action")[1], json!(["Set"]));
}

#[test]
fn the_plan_names_the_invalid_field_of_a_manifest() {
    let cluster = Cluster::start();
    let valid = json!({"target": {"role": "worker"}, "patch": "machine: {sysctls: {a: b}}"});
    for (field, value, words) in [
        (
            "priority",
            json!("hidden"),
            "spec.priority: expected an integer",
        ),
        (
            "target",
            json!({"role": "hidden"}),
            "spec.target.role: expected",
        ),
        ("target", json!({}), "spec.target: set exactly one"),
        (
            "patch",
            json!({"hidden": 1}),
            "spec.patch: expected a string",
        ),
        (
            "clusterRef",
            json!({}),
            "spec.clusterRef.name: the field is required",
        ),
    ] {
        let mut patch = manifest("a", valid.clone());
        patch["spec"][field] = value;
        let error = plan(&cluster, 1, patch, "").err;
        assert!(
            error.contains(words) && !error.contains("hidden"),
            "{error}"
        );
    }
    // The API server accepts an annotation without a value.
    let mut patch = manifest("a", valid);
    patch["metadata"]["annotations"] = json!({"note": null});
    plan(&cluster, 0, patch, "");
}

#[test]
fn the_plan_of_an_edit_shows_what_happens_to_dropped_values() {
    for (adopt, change, action) in [
        (false, json!({}), "Unchanged"),
        (false, json!({"patch": "machine: {}"}), "Revert"),
        (true, json!({"patch": "machine: {}"}), "Remove"),
        (true, json!({"target": {"machines": ["w-2"]}}), "Release"),
    ] {
        let cluster = Cluster::start();
        cluster.patch_spec(P1, json!({"adopt": adopt}));
        record(&cluster);
        let mut edited = cluster.get(P1);
        edited["spec"]
            .as_object_mut()
            .unwrap()
            .extend(change.as_object().unwrap().clone());
        assert_eq!(
            planned(&cluster, edited, "action"),
            json!([["w-1"], [action]])
        );
    }
}

#[test]
fn the_plan_warns_that_a_component_can_wait_for_a_new_file() {
    let cluster = Cluster::start();
    let kubelet = "kubelet: {extraArgs: {a: /var/a}}";
    let files = "files: [{path: /var/a, op: create, content: a}]";
    let warns = |fields: String| {
        let out = plan(&cluster, 0, format!("machine: {{{fields}}}"), "").out;
        out.contains("follows the reboot")
    };
    assert!(warns(format!("{kubelet}, {files}")) && !warns(kubelet.to_owned()));
}

#[test]
fn plans_and_diffs_show_no_secret() {
    let cluster = Cluster::start();
    let text = "machine: {files: [{path: /var/a, op: create, content: classified}]}";
    let patch = manifest(
        "a",
        json!({"target": {"role": "worker"}, "patchFrom": {"secretKeyRef": {"name": "s", "key": "k"}}}),
    );
    assert_eq!(
        planned(&cluster, &patch, "path"),
        json!([["w-1", "w-2"], []])
    );
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}, "stringData": {"k": text}});
    cluster.patch_spec(P1, json!({"patch": text}));
    for flags in ["", "-o json"] {
        for ran in [
            plan(&cluster, 0, format!("{secret}\n---\n{patch}"), flags),
            cluster.exits(4, &format!("config diff {flags}")),
        ] {
            assert!(
                ran.out.contains("machine.files") && !format!("{ran:?}").contains("classified"),
                "{ran:?}"
            );
        }
    }
    assert_eq!(
        cluster.json(4, "config diff")["machines"][0]["differences"][0]["redacted"],
        true
    );
    assert!(
        !plan(&cluster, 1, "a: [classified", "")
            .err
            .contains("classified")
    );
}

#[test]
fn the_diff_dates_the_values_of_an_unreachable_machine() {
    let cluster = Cluster::start();
    cluster.power_off_cp_3();
    assert_eq!(
        cluster.json(0, "config diff cp-3")["unchecked"],
        json!([{"name": "cp-3", "since": "2026-01-01T00:00:00Z"}])
    );
    assert!(cluster.exits(0, "config diff cp-3").err.contains("cp-3"));
}

#[test]
fn status_and_why_accept_a_patch() {
    let cluster = Cluster::start();
    let mut ready = condition("Ready", "False", "RebootPending");
    ready["observedGeneration"] = json!(1);
    ready["message"] = json!("staged on 1/2");
    let machines = json!([{"name": "w-1", "state": "Staged", "reason": "RebootPending", "message": "a\u{1b}b"}, {"name": "w-2", "state": "Applied"}]);
    cluster.patch(P1, json!({"metadata": {"generation": 1}, "status": {"conditions": [ready], "machines": machines}}));
    for name in ["p1", "tcp/p1"] {
        assert_eq!(
            cluster.json(0, &format!("status {name}"))["machines"],
            machines
        );
        assert_eq!(
            cluster.json(4, &format!("why {name}"))["items"][0]["reason"],
            "RebootPending"
        );
    }
    insta::assert_snapshot!(cluster.exits(0, "status p1").out);
    cluster.exits(1, "status tcp/w-1");
    cluster.patch(P1, json!({"metadata": {"generation": 2}}));
    assert_eq!(cluster.json(0, "why p1")["items"][0]["reason"], "Pending");
}

#[test]
fn why_names_an_unusable_patch() {
    let cluster = Cluster::start();
    cluster.exits(0, "why");
    let mut ready = condition("Ready", "False", "Unusable");
    ready["message"] = json!("unknown field");
    cluster.patch_status(P1, json!({"conditions": [ready]}));
    let out = cluster.exits(4, "why").out;
    assert!(out.contains("p1 is not applied: unknown field"), "{out}");
    cluster.exits(0, "why w-1");

    let report = cluster.json(4, "why");
    let item = &report["items"][0];
    assert_eq!([&item["kind"], &item["name"]], ["TalosConfigPatch", "p1"]);
    let command = item["advice"]["command"].as_str().unwrap();
    let words = format!("{} -f -", command.trim_start_matches("kubectl ichor "));
    let corrected = "machine: {sysctls: {vm.swappiness: \"20\"}}";
    let ran = ichor_asked(&cluster, &words, Some(corrected));
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(cluster.writes().last().unwrap(), &format!("PATCH {P1}"));
}

#[test]
fn replace_keeps_the_old_machine_until_the_new_one_has_its_patches() {
    let cluster = Cluster::start();
    cluster.add_worker("w-new");
    let report = |other| cluster.set_conditions("tm/w-new", &[["Ready", "True", "Healthy"], other]);
    let words = "replace w-1 --with w-new --yes";
    report(["ConfigApplied", "False", "Refused"]);
    cluster.exits(4, words);
    report(["Schedulable", "True", "AcceptsPods"]);
    cluster.api.requests().clear();
    std::thread::scope(|scope| {
        let replacing = scope.spawn(|| cluster.exits(0, words));
        let wait_for = |count, pattern| {
            while cluster.sent(pattern).len() < count && !replacing.is_finished() {
                std::thread::sleep(std::time::Duration::from_millis(20));
            }
        };
        wait_for(2, "talosconfigpatches");
        let early = cluster.sent("DELETE");
        report(["ConfigApplied", "True", "Applied"]);
        wait_for(1, "talosmachines.*watch=true.*w-1");
        cluster.remove("tm/w-1");
        assert!(early.is_empty());
    });
    assert_eq!(cluster.sent("DELETE").len(), 1);
    assert_eq!(cluster.sent("DELETE .*/talosmachines/w-1").len(), 1);
}

#[test]
fn plan_refuses_both_forms_of_a_setting_and_warns_about_one() {
    let cluster = Cluster::start();
    let dns = "{apiVersion: v1alpha1, kind: KubeletConfig, clusterDNS: [10.96.0.10]}\n---\n";
    let mounts = format!("{dns}machine: {{kubelet: {{extraMounts: [{{source: /var/a}}]}}}}");
    let lossy = format!("{dns}machine: {{kubelet: {{$patch: delete}}}}");
    let moved = lossy.replace(
        "clusterDNS",
        "defaultRuntimeSeccompProfileEnabled: true, clusterDNS",
    );
    let alone = dns.trim_end_matches("---\n").to_owned();
    for (patch, code, counts) in [
        (mounts, 3, [1, 0]),
        (alone, 0, [0, 1]),
        (lossy, 0, [0, 1]),
        (moved, 0, [0, 0]),
    ] {
        let input = manifest("p", json!({"target": {"role": "worker"}, "patch": patch}));
        let report: Value =
            serde_json::from_str(&plan(&cluster, code, input, "-o json").out).unwrap();
        let found = ["refusals", "warnings"]
            .map(|list| report["patches"][0][list].as_array().unwrap().len());
        assert_eq!(found, counts, "{report}");
    }
}
