//! Tests concurrent operations while the API server uses the managed etcd, so that a loss of quorum
//! fails the test.
//!
//! Needs etcd: kube-apiserver stores its data in the members that leave, reboot and freeze.

use std::time::Duration;

use ichor_api::conditions::REMOVAL;
use ichor_api::operation::OperationPhase;
use ichor_api::{TalosCluster, TalosConfigPatch, TalosMachine, TalosOperation, names};
use ichor_bed::bed::objects::NAMESPACE;
use ichor_bed::bed::{Bed, BedOptions, EtcdMode};
use ichor_bed::wait;
use ichor_bed::writes::Writes;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, DeleteParams, ListParams, ObjectMeta, Patch, PatchParams, PostParams};
use serde_json::json;

use ichor_test_env::SOON;

fn options(control_planes: usize, agents: usize) -> BedOptions {
    let mut options = BedOptions {
        etcd: EtcdMode::Shared,
        control_planes,
        workers: 1,
        agents,
        ..ichor_test_env::options()
    };
    if agents > 1 {
        // Both agents act as leader, so only the cluster lock serializes them.
        options.agent_args.push("--no-election".to_owned());
    }
    options
}

fn on_bed(options: BedOptions, test: impl AsyncFnOnce(&Bed)) {
    ichor_bed::shared::reserve_slot();
    let _ = rustls::crypto::ring::default_provider().install_default();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let bed = Bed::start(options).await.unwrap();
        test(&bed).await;
        bed.stop().await.unwrap();
    });
}

async fn start_writes(bed: &Bed) -> Writes {
    let client = bed.client("admin").await.unwrap();
    Writes::with_timeout(client, Duration::from_millis(20), Duration::from_secs(5))
}

/// Asserts that no write has failed twice in a row, and returns the number of writes.
async fn assert_no_failure(writes: Writes) -> usize {
    let tally = writes.finish().await.unwrap();
    assert!(tally.failed.is_empty(), "quorum was lost: {tally:?}");
    tally.total
}

async fn declare_three_control_planes(client: &kube::Client) {
    let clusters: Api<TalosCluster> = Api::namespaced(client.clone(), NAMESPACE);
    let three = Patch::Merge(json!({"spec": {"controlPlane": {"count": 3}}}));
    let params = PatchParams::default();
    clusters.patch("demo", &params, &three).await.unwrap();
}

fn machines(client: &kube::Client) -> Api<TalosMachine> {
    Api::namespaced(client.clone(), NAMESPACE)
}

/// Sets allow-delete, deletes the machines concurrently and returns those that were admitted.
async fn delete_all(client: &kube::Client, names: &[&str]) -> Vec<String> {
    let api = machines(client);
    for name in names {
        let patch = json!({"metadata": {"annotations": {names::ALLOW_DELETE: "true"}}});
        api.patch(name, &PatchParams::default(), &Patch::Merge(patch))
            .await
            .unwrap();
    }
    let params = DeleteParams::default();
    let answers =
        futures::future::join_all(names.iter().map(|name| api.delete(name, &params))).await;
    names
        .iter()
        .zip(answers)
        .filter(|(name, answer)| {
            if let Err(refused) = answer {
                println!("{name}: {refused}");
            }
            answer.is_ok()
        })
        .map(|(name, _)| (*name).to_owned())
        .collect()
}

/// The terminating machines, each with the reason of its Removal condition. The request can time
/// out or fail, because the test disrupts the API server's own etcd.
async fn reasons(client: &kube::Client) -> Result<Vec<(String, String)>, String> {
    let api = machines(client);
    let params = kube::api::ListParams::default();
    let list = tokio::time::timeout(Duration::from_secs(5), api.list(&params))
        .await
        .map_err(|e| e.to_string())?
        .map_err(|e| e.to_string())?;
    Ok(list
        .into_iter()
        .filter(TalosMachine::is_being_deleted)
        .map(|m| {
            let reason = m
                .condition(REMOVAL)
                .map(|c| c.reason.to_string())
                .unwrap_or_default();
            (m.metadata.name.unwrap_or_default(), reason)
        })
        .collect())
}

async fn until(client: &kube::Client, what: &str, holds: impl Fn(&[(String, String)]) -> bool) {
    wait::until(SOON * 3, what, || async {
        let now = reasons(client).await?;
        if holds(&now) {
            Ok(())
        } else {
            Err(format!("{now:?}"))
        }
    })
    .await
    .unwrap_or_else(|error| panic!("{error}"));
}

/// Whether one of twelve writes succeeds. A single write can hang on a connection to a frozen
/// member even though the others have quorum.
async fn takes_writes(client: &kube::Client) -> bool {
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), NAMESPACE);
    for n in 0..12 {
        let map = ConfigMap {
            metadata: ObjectMeta {
                name: Some(format!("after-{n}")),
                ..ObjectMeta::default()
            },
            ..ConfigMap::default()
        };
        let params = PostParams::default();
        let create = maps.create(&params, &map);
        if let Ok(Ok(_)) = tokio::time::timeout(Duration::from_secs(3), create).await {
            return true;
        }
    }
    false
}

async fn voters(bed: &Bed) -> usize {
    bed.etcd_members()
        .await
        .unwrap()
        .iter()
        .filter(|m| m.started && !m.learner)
        .count()
}

/// Asserts at most one accepted reset and one successful member removal per machine.
fn once_each(bed: &Bed) {
    for node in bed.sim().nodes() {
        let calls = bed.calls(Some(&node.name)).unwrap();
        let accepted = |method: &str| {
            calls
                .iter()
                .filter(|c| c.method == method && c.code == "OK")
                .count()
        };
        assert!(
            accepted("Reset") <= 1,
            "{}: {} resets",
            node.name,
            accepted("Reset")
        );
        assert!(accepted("EtcdLeaveCluster") <= 1, "{}", node.name);
    }
}

async fn several(bed: &Bed, targets: &[&str], stays: usize, left: usize) {
    let client = bed.client("admin").await.unwrap();
    let writes = start_writes(bed).await;
    let admitted = delete_all(&client, targets).await;
    assert!(admitted.len() > stays, "{admitted:?}");
    // At most `stays` machines remain, each blocked with a reason.
    until(&client, "the end of those that may go", |now| {
        now.len() <= stays
            && now.iter().all(|(_, reason)| {
                reason == "BelowDeclaredCount"
                    || reason == "QuorumWouldBreak"
                    || reason == "EtcdUnhealthy"
            })
    })
    .await;
    let done = assert_no_failure(writes).await;
    assert!(done > 20, "only {done} writes were made");
    assert_eq!(voters(bed).await, left);
    once_each(bed);
}

#[test]
fn two_concurrent_removals_are_serialized_without_api_downtime() {
    on_bed(options(5, 1), async |bed| {
        // With 5 declared, add one and delete two. The second removal would leave 4.
        bed.node("cp-6").unwrap().join().await.unwrap();
        let client = bed.client("admin").await.unwrap();
        let approve = Patch::Merge(json!({"spec": {"approved": true}}));
        machines(&client)
            .patch("cp-6", &PatchParams::default(), &approve)
            .await
            .unwrap();
        wait_adopted(&client, "cp-6").await;
        several(bed, &["cp-1", "cp-2"], 1, 5).await;
    });
}

#[test]
fn three_concurrent_removals_with_two_leaders_keep_quorum() {
    on_bed(options(5, 2), async |bed| {
        let client = bed.client("admin").await.unwrap();
        declare_three_control_planes(&client).await;
        several(bed, &["cp-1", "cp-2", "cp-3"], 1, 3).await;
    });
}

/// Concurrent deletions can all pass admission, because each review sees the other machines unchanged.
/// Without the webhook, they always do.
async fn without_admission(client: &kube::Client) {
    let api = machines(client);
    let duplicate = TalosMachine::new("duplicate", api.get("worker-1").await.unwrap().spec);
    let params = PostParams {
        dry_run: true,
        ..PostParams::default()
    };
    let create = async || {
        api.create(&params, &duplicate)
            .await
            .map_err(|error| error.to_string())
    };
    assert!(create().await.unwrap_err().contains("admission webhook"));
    ichor_bed::bed::objects::remove_webhooks(client)
        .await
        .unwrap();
    wait::until(SOON, "the end of admission", create)
        .await
        .unwrap();
}

#[test]
fn five_concurrent_removals_keep_quorum() {
    for agents in [1, 2] {
        on_bed(options(5, agents), async |bed| {
            let client = bed.client("admin").await.unwrap();
            declare_three_control_planes(&client).await;
            without_admission(&client).await;
            several(bed, &["cp-1", "cp-2", "cp-3", "cp-4", "cp-5"], 3, 3).await;
        });
    }
}

#[test]
fn a_rolling_reboot_of_every_machine_fails_no_write() {
    let mut options = options(3, 1);
    options.workers = 5;
    on_bed(options, async |bed| {
        let client = bed.client("admin").await.unwrap();
        let writes = start_writes(bed).await;
        let api: Api<TalosOperation> = Api::namespaced(client, NAMESPACE);
        for role in ["worker", "controlplane"] {
            let operation = json!({
                "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosOperation",
                "metadata": {"name": role},
                "spec": {"clusterRef": {"name": "demo"}, "reboot": {"target": {"role": role}}},
            });
            let operation = serde_json::from_value(operation).unwrap();
            let params = PostParams::default();
            api.create(&params, &operation).await.unwrap();
        }
        wait::until(SOON * 5, "both to be done", async || {
            let all = api.list(&ListParams::default()).await;
            let all = all.map_err(|e| e.to_string())?.items;
            let done = |o: &TalosOperation| o.phase() == OperationPhase::Complete;
            let told: Vec<_> = all.iter().map(|o| &o.status).collect();
            all.iter()
                .all(done)
                .then_some(())
                .ok_or(format!("{told:?}"))
        })
        .await
        .unwrap();
        let done = assert_no_failure(writes).await;
        let mut rebooted = 0;
        for node in bed.nodes() {
            let calls = bed.calls(Some(&node.name)).unwrap();
            let told = calls.iter().filter(|c| c.method == "Reboot").count();
            assert_eq!(told, 1, "{}", node.name);
            rebooted += 1;
        }
        println!("proof: {rebooted} machines rebooted, {done} writes: 0 failed");
    });
}

#[test]
fn cluster_wide_patch_reboots_only_control_planes_and_fails_no_write() {
    let mut options = options(3, 1);
    options.workers = 5;
    on_bed(options, async |bed| {
        let client = bed.client("admin").await.unwrap();
        let writes = start_writes(bed).await;
        let by_itself =
            json!({"spec": {"configuration": {"settle": "1s", "reboots": "Automatic"}}});
        let clusters: Api<TalosCluster> = Api::namespaced(client.clone(), NAMESPACE);
        let params = PatchParams::default();
        let by_itself = Patch::Merge(by_itself);
        let patched = clusters.patch("demo", &params, &by_itself);
        patched.await.unwrap();
        let names: Vec<&str> = bed.nodes().iter().map(|node| node.name.as_str()).collect();
        let text = "machine: {sysctls: {vm.swappiness: 10}}\ncluster: {etcd: {extraArgs: {heartbeat-interval: 200}}}";
        let patch = json!({
            "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosConfigPatch",
            "metadata": {"name": "all"},
            "spec": {"clusterRef": {"name": "demo"}, "target": {"machines": names}, "patch": text},
        });
        let api: Api<TalosConfigPatch> = Api::namespaced(client, NAMESPACE);
        let patch = serde_json::from_value(patch).unwrap();
        api.create(&PostParams::default(), &patch).await.unwrap();
        wait::until(SOON * 5, "all to run with it", async || {
            let patch = api.get("all").await.map_err(|e| e.to_string())?;
            let status = patch.status.unwrap_or_default();
            let applied = status.applied == Some(8);
            applied.then_some(()).ok_or(format!("{status:?}"))
        })
        .await
        .unwrap();
        let done = assert_no_failure(writes).await;
        for node in bed.nodes() {
            let now = bed.node(&node.name).unwrap().active_config();
            assert!(
                now.contains("vm.swappiness: \"10\""),
                "{}: {now}",
                node.name
            );
            let calls = bed.calls(Some(&node.name)).unwrap();
            let reboots = calls.iter().filter(|c| c.method == "Reboot").count();
            let is_control_plane = node.name.starts_with("cp-");
            assert_eq!(reboots, usize::from(is_control_plane), "{}", node.name);
        }
        println!("proof: 8 machines configured, 3 of them rebooted, {done} writes: 0 failed");
    });
}

#[test]
fn replacing_every_control_plane_fails_no_write_and_never_leaves_fewer_than_three() {
    on_bed(options(3, 1), async |bed| {
        let client = bed.client("admin").await.unwrap();
        let api = machines(&client);
        let writes = start_writes(bed).await;
        // Each removed machine is declared again and replaces the next one.
        for (old, new) in [("cp-1", "cp-4"), ("cp-2", "cp-1"), ("cp-3", "cp-2")] {
            let waits = wait::until(SOON, "the new one to be seen", async || {
                let machine = api.get(new).await.map_err(|e| e.to_string())?;
                let seen = machine.status.and_then(|status| status.maintenance);
                seen.map(drop).ok_or_else(|| "not seen".to_owned())
            });
            waits.await.unwrap();
            let again = json!({"metadata": {"annotations": {names::JOIN_AGAIN: "true"}}});
            let params = PatchParams::default();
            api.patch(old, &params, &Patch::Merge(again)).await.unwrap();
            let with = format!("--with={new}");
            let mut replace = tokio::process::Command::from(bed.kubectl());
            replace.args(["ichor", "replace", old, &with, "--yes"]);
            replace.env("PATH", ichor_test_env::path(bed));
            let mut replace = std::pin::pin!(replace.output());
            let ran = loop {
                tokio::select! {
                    ran = &mut replace => break ran.unwrap(),
                    () = tokio::time::sleep(Duration::from_millis(100)) => {
                        let voters = voters(bed).await;
                        assert!(voters >= 3, "{voters} voters while {new} takes the place of {old}");
                    }
                }
            };
            assert!(ran.status.success(), "{ran:?}");
        }
        let done = assert_no_failure(writes).await;
        assert_eq!(voters(bed).await, 3);
        once_each(bed);
        println!("proof: 3 control planes replaced one after the other, {done} writes: 0 failed");
    });
}

async fn wait_adopted(client: &kube::Client, name: &str) {
    let api = machines(client);
    wait::until(SOON, "its adoption", || async {
        let machine = api.get(name).await.map_err(|e| e.to_string())?;
        let ready = machine
            .condition("Ready")
            .is_some_and(|c| c.status == ichor_api::ConditionStatus::True);
        if ready {
            Ok(())
        } else {
            Err(format!("{:?}", machine.status))
        }
    })
    .await
    .unwrap();
}

/// Freezes two of five voters just before a removal's final live check. They are frozen, not
/// stopped, because etcd would then reject the removal itself. Three of five is a quorum, but two
/// of four is not. Returns whether the API still accepts writes afterwards.
async fn frozen_before_the_last_check(bed: &Bed) -> bool {
    let client = bed.client("admin").await.unwrap();
    declare_three_control_planes(&client).await;
    let leader = leader(bed).await;
    let mut others = ["cp-1", "cp-2", "cp-3", "cp-4", "cp-5"]
        .into_iter()
        .filter(|name| *name != leader);
    let (target, frozen) = (
        others.next().unwrap(),
        [others.next().unwrap(), others.next().unwrap()],
    );

    // The agent exits after the drain, so the members are frozen before its next check.
    let agents = bed.agents().unwrap();
    agents.failpoint("after-drain", None).await.unwrap();
    agents.wait_ready(1, SOON).await.unwrap();
    assert_eq!(delete_all(&client, &[target]).await, [target]);
    wait::until(SOON, "the agent's death", || async {
        if agents.status().await.iter().all(|a| a.state == "Stopped") {
            Ok(())
        } else {
            Err("it lives".to_owned())
        }
    })
    .await
    .unwrap();
    for name in frozen {
        bed.node(name).unwrap().etcd_freeze();
    }
    agents.start_again(None).await.unwrap();
    wait::until(SOON, "what becomes of it", || async {
        let left = bed
            .calls(Some(target))
            .unwrap()
            .iter()
            .any(|c| c.method == "EtcdLeaveCluster" && c.code == "OK");
        if left {
            return Ok(());
        }
        let now = reasons(&client).await?;
        if now.iter().any(|(_, reason)| reason == "EtcdUnhealthy") {
            Ok(())
        } else {
            Err(format!("{now:?}"))
        }
    })
    .await
    .unwrap();
    let lives = takes_writes(&client).await;
    for name in frozen {
        bed.node(name).unwrap().etcd_thaw();
    }
    lives
}

async fn leader(bed: &Bed) -> String {
    let statuses = bed.sim().etcd_statuses().await;
    let members = bed.etcd_members().await.unwrap();
    let leader = statuses
        .iter()
        .map(|(_, s)| s.leader)
        .find(|l| *l != 0)
        .unwrap();
    members
        .into_iter()
        .find(|m| m.id == names::format_etcd_id(leader))
        .unwrap()
        .name
}

/// Shortens the wait for frozen members, so that the permit stays valid and etcd does not notice.
fn quick(mut options: BedOptions) -> BedOptions {
    options
        .agent_args
        .extend(["--etcd-deadline=500ms", "--send-within=3s"].map(str::to_owned));
    options
}

#[test]
fn member_frozen_before_the_final_check_blocks_the_removal() {
    on_bed(quick(options(5, 1)), async |bed| {
        assert!(
            frozen_before_the_last_check(bed).await,
            "the API is gone although the rules were on"
        );
        for node in bed.sim().nodes() {
            let calls = bed.calls(Some(&node.name)).unwrap();
            assert!(
                !calls
                    .iter()
                    .any(|c| c.method == "Reset" || c.method == "EtcdLeaveCluster"),
                "{calls:?}"
            );
        }
    });
}

#[test]
fn frozen_members_take_down_the_api_without_the_live_etcd_rule() {
    let mut options = quick(options(5, 1));
    options.agent_env = vec![(ichor_failpoint::LIE_ABOUT_ETCD.to_owned(), "1".to_owned())];
    on_bed(options, async |bed| {
        assert!(
            !frozen_before_the_last_check(bed).await,
            "the API lives although the rule lied: then the test beside this one shows nothing"
        );
    });
}
