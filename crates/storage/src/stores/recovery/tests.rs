//! Tests when each storage system counts as recovered.

use serde_json::json;

use super::{Recovery, Unrecovered};

fn verdict(add: impl FnOnce(&mut Recovery)) -> &'static str {
    let mut recovery = Recovery::default();
    add(&mut recovery);
    match recovery.problems.first().map(|problem| problem.state) {
        Some(Unrecovered::Faulted) => "faulted",
        Some(Unrecovered::Degraded) => "degraded",
        Some(Unrecovered::Unknown) => "unknown",
        None => {
            assert_eq!(Vec::from_iter(recovery.nodes), ["worker-1"]);
            "recovered"
        }
    }
}

#[test]
fn longhorn_volumes_decide_before_their_replicas() {
    for (state, healthy_at, failed_at, expected) in [
        (Some(("attached", "healthy")), "t", "t", "recovered"),
        (Some(("attached", "degraded")), "t", "", "degraded"),
        (Some(("attaching", "unknown")), "t", "", "unknown"),
        (Some(("detached", "unknown")), "", "", "recovered"),
        (Some(("detached", "faulted")), "t", "t", "faulted"),
        (None, "t", "", "recovered"),
        (None, "", "", "degraded"),
        (None, "t", "t", "degraded"),
    ] {
        let volume = state.map(|(state, robustness)| {
            json!({"metadata": {"name": "v"}, "status": {"state": state, "robustness": robustness}})
        });
        let replica = json!({"spec": {"volumeName": "v", "nodeID": "worker-1",
            "healthyAt": healthy_at, "failedAt": failed_at}});
        assert_eq!(
            verdict(|r| r.add_longhorn(
                &[("v", "work/db".into())],
                volume.as_slice(),
                &[replica],
                &[]
            )),
            expected,
            "{state:?}"
        );
    }
    assert_eq!(
        verdict(|r| r.add_longhorn(&[("v", "work/db".into())], &[], &[], &[])),
        "unknown"
    );
}

#[test]
fn the_replicas_of_a_longhorn_volume_decide_until_its_engine_has_reported() {
    for (state, robustness, failed_at, host, expected) in [
        ("attached", "healthy", "t", "True", "degraded"),
        ("attaching", "unknown", "", "True", "recovered"),
        ("attached", "unknown", "", "True", "recovered"),
        ("attached", "unknown", "t", "True", "degraded"),
        ("attached", "unknown", "", "False", "unknown"),
    ] {
        let status = json!({"state": state, "robustness": robustness, "currentNodeID": "user"});
        let volume =
            json!({"metadata": {"name": "v"}, "spec": {"numberOfReplicas": 2}, "status": status});
        let replicas = ["", failed_at].map(|at| {
            json!({"spec": {"volumeName": "v", "nodeID": "worker-1", "healthyAt": "t", "failedAt": at}})
        });
        let conditions = json!([{"type": "Ready", "status": host}]);
        let user = json!({"metadata": {"name": "user"}, "spec": {"disks": {"d": {}}}, "status": {"conditions": conditions}});
        let claims = [("v", "work/db".into())];
        assert_eq!(
            verdict(|r| r.add_longhorn(&claims, &[volume], &replicas, &[user])),
            expected,
            "{status} {failed_at} {host}"
        );
    }
}

#[test]
fn ceph_needs_ready_daemons_and_a_clean_status_from_after_their_start() {
    let at = |minute: u8| format!("2026-01-01T00:{minute}:00Z");
    for (warning, ready, checked, expected) in [
        ("RECENT_CRASH", "True", 29, "recovered"),
        ("PG_DEGRADED", "True", 29, "degraded"),
        ("RECENT_CRASH", "False", 29, "degraded"),
        ("RECENT_CRASH", "True", 28, "degraded"),
        ("RECENT_CRASH", "True", 27, "degraded"),
        ("RECENT_CRASH", "True", 10, "unknown"),
        ("error", "True", 29, "unknown"),
    ] {
        let cluster = json!({"metadata": {"namespace": "rook"}, "status": {"ceph":
            {"health": "HEALTH_WARN", "details": {warning: {}}, "lastChecked": at(checked)}}});
        let osd = serde_json::from_value(json!({
            "metadata": {"namespace": "rook", "labels": {"app": "rook-ceph-osd"}},
            "spec": {"nodeName": "worker-1", "containers": []},
            "status": {"conditions": [{"type": "Ready", "status": ready, "lastTransitionTime": at(28)}]},
        }))
        .unwrap();
        assert_eq!(
            verdict(|r| r.add_ceph(&cluster, &[osd], &[], at(30).parse().unwrap())),
            expected,
            "{cluster}"
        );
    }
}

#[test]
fn ceph_names_the_osds_whose_rebuild_rook_delays() {
    let now = "2026-01-01T00:00:00Z";
    for (checks, is_delayed) in [
        (&["PG_DEGRADED", "OSD_DOWN", "OSD_FLAGS"][..], true),
        (&["PG_DEGRADED", "OSD_FLAGS"], false),
        (&["PG_DEGRADED", "OSD_DOWN"], false),
    ] {
        let details: serde_json::Value = checks.iter().map(|check| (*check, json!({}))).collect();
        let cluster = json!({"metadata": {"namespace": "rook"}, "status": {"ceph":
            {"health": "HEALTH_WARN", "details": details, "lastChecked": now}}});
        let pods = ["3", "4"].map(|id| {
            let labels = json!({"app": "rook-ceph-osd", "osd": id});
            let pod = json!({"metadata": {"namespace": "rook", "labels": labels}});
            serde_json::from_value(pod).unwrap()
        });
        let mut recovery = Recovery::default();
        recovery.add_ceph(&cluster, &pods, &pods.each_ref(), now.parse().unwrap());
        let cause = &recovery.problems[0].cause;
        assert_eq!(cause.contains("`ceph osd out 3 4`"), is_delayed, "{cause}");
    }
}

#[test]
fn mayastor_needs_every_pool_online() {
    for (status, expected) in [
        (Some("Online"), "recovered"),
        (Some("Degraded"), "degraded"),
        (None, "unknown"),
    ] {
        let pool = json!({"spec": {"node": "worker-1"}, "status": {"pool_status": status}});
        assert_eq!(verdict(|r| r.add_mayastor(&[pool], &[])), expected);
    }
    assert_eq!(verdict(|r| r.add_mayastor(&[], &[])), "unknown");
}

#[test]
fn a_repair_ignores_ceph_only_if_all_failed_daemons_and_no_working_osd_are_on_its_node() {
    let now = "2026-01-01T00:00:00Z";
    for (osds, warning, is_ignored) in [
        (["a False", "b True", "c True"], "PG_DEGRADED", true),
        (["a False", "b True", "c True"], "PG_AVAILABILITY", false),
        (["a False", "b False", "c True"], "PG_DEGRADED", false),
        (["a False", "a True", "c True"], "PG_DEGRADED", false),
        (["a True", "b False", "c True"], "PG_DEGRADED", false),
    ] {
        let cluster = json!({"metadata": {"namespace": "rook"}, "status": {"ceph":
            {"health": "HEALTH_WARN", "details": {warning: {}}, "lastChecked": now}}});
        let pods = osds.map(|osd| {
            let (node, ready) = osd.split_once(' ').unwrap();
            serde_json::from_value(json!({
                "metadata": {"namespace": "rook", "labels": {"app": "rook-ceph-osd"}},
                "spec": {"nodeName": node, "containers": []},
                "status": {"conditions": [{"type": "Ready", "status": ready}]},
            }))
            .unwrap()
        });
        let mut recovery = Recovery::default();
        recovery.add_ceph(&cluster, &pods, &[], now.parse().unwrap());
        assert!(!recovery.beyond(None).is_empty());
        assert_eq!(
            recovery.beyond(Some("a")).is_empty(),
            is_ignored,
            "{osds:?} {warning}"
        );
    }
}

#[test]
fn a_degraded_longhorn_volume_passes_only_if_no_node_could_take_another_replica() {
    for (wanted, disks, healthy, passes) in [
        (3, "ab", "ab", true),
        (3, "a", "a", true),
        (3, "ab", "a", false),
        (3, "abc", "ab", false),
        (2, "ab", "ab", false),
        (3, "", "", false),
    ] {
        let volume = json!({"metadata": {"name": "v"}, "spec": {"numberOfReplicas": wanted}, "status": {"state": "attached", "robustness": "degraded"}});
        let host = |name| json!({"metadata": {"name": name}, "spec": {"allowScheduling": false, "disks": if disks.contains(name) { json!({"d": {}}) } else { json!({}) }}});
        let replica = |node| json!({"spec": {"volumeName": "v", "nodeID": node, "healthyAt": "t"}});
        let (mut recovery, replicas): (_, Vec<_>) =
            (Recovery::default(), healthy.chars().map(replica).collect());
        recovery.add_longhorn(
            &[("v", "work/db".into())],
            &[volume],
            &replicas,
            &['a', 'b', 'c'].map(host),
        );
        assert_eq!(
            recovery.problems.is_empty(),
            passes,
            "{wanted} {disks} {healthy}"
        );
        assert_eq!(recovery.warnings.len(), usize::from(disks == "a"));
    }
}

/// Each Node is written as its name, the state of Longhorn's Node, and the state of its replica.
#[test]
fn longhorn_protects_the_last_replica_that_can_start() {
    for (status, nodes, blocked) in [
        ("attaching unknown", "a wiped healthy,b ready healthy", "b"),
        ("detached unknown", "a wiped healthy,b ready healthy", "b"),
        ("detached unknown", "a ready failed,b wiped healthy", "b"),
        ("detached unknown", "a gone healthy,b ready healthy", "b"),
        ("attached degraded", "a gone failed,b ready healthy", "b"),
        (
            "attached degraded",
            "a gone failed,b ready failed,c ready healthy",
            "ac",
        ),
        (
            "attached degraded",
            "a gone failed,b ready healthy,c ready healthy",
            "",
        ),
    ] {
        let (mut hosts, mut replicas, mut names) = (Vec::new(), Vec::new(), Vec::new());
        for node in nodes.split(',') {
            let [name, host, replica] = node.split(' ').collect::<Vec<_>>().try_into().unwrap();
            let reason = (host == "gone").then_some("KubernetesNodeGone");
            let ready = if host == "ready" { "True" } else { "False" };
            let disk =
                json!({"diskUUID": name, "conditions": [{"type": "Ready", "status": ready}]});
            let conditions = json!([{"type": "Ready", "reason": reason}]);
            hosts.push(json!({"metadata": {"name": name}, "status": {"conditions": conditions, "diskStatus": {"d": disk}}}));
            let failed_at = (replica == "failed").then_some("t");
            replicas.push(json!({"spec": {"volumeName": "v", "nodeID": name, "diskID": name, "healthyAt": "t", "failedAt": failed_at}}));
            names.push(name);
        }
        let (state, robustness) = status.split_once(' ').unwrap();
        let volume = json!({"metadata": {"name": "v"}, "spec": {"numberOfReplicas": names.len()},
            "status": {"state": state, "robustness": robustness}});
        let mut recovery = Recovery::default();
        recovery.add_longhorn(&[("v", "work/db".into())], &[volume], &replicas, &hosts);
        names.retain(|name| !recovery.endangered_by(name).is_empty());
        assert_eq!(names.concat(), blocked, "{status}: {nodes}");
    }
}

#[test]
fn an_error_of_ceph_passes_only_if_no_check_concerns_data() {
    let now = "2026-01-01T00:00:00Z";
    for (errors, warning, blocker) in [
        (
            &["AUTH_INSECURE_SERVICE_KEY_TYPE", "MGR_MODULE_ERROR"][..],
            "RECENT_CRASH",
            None,
        ),
        (
            &["AUTH_INSECURE_SERVICE_KEY_TYPE", "OSD_FULL"],
            "RECENT_CRASH",
            Some("OSD_FULL"),
        ),
        (&["MGR_MODULE_ERROR"], "PG_DEGRADED", Some("PG_DEGRADED")),
        (&[], "RECENT_CRASH", Some("HEALTH_ERR")),
    ] {
        let mut details = json!({warning: {"severity": "HEALTH_WARN"}});
        for error in errors {
            details[error] = json!({"severity": "HEALTH_ERR"});
        }
        let cluster = json!({"status": {"ceph": {"health": "HEALTH_ERR", "details": details, "lastChecked": now}}});
        let mut recovery = Recovery::default();
        recovery.add_ceph(&cluster, &[], &[], now.parse().unwrap());
        let problem = recovery.problems.first();
        assert_eq!(problem.and_then(|p| p.cause.rsplit(' ').next()), blocker);
    }
}

#[test]
fn the_mayastor_pool_of_a_removed_node_needs_action() {
    let pool = json!({"spec": {"node": "gone"}, "status": {"pool_status": "Unknown"}});
    assert_eq!(verdict(|r| r.add_mayastor(&[pool], &["gone"])), "faulted");
}
