//! Tests the agent with real Talos control planes, a real API server and the shipped manifests.

use ichor_api::conditions::{CONFIG_APPLIED, HEALTHY, JOINED, READY, REMOVAL};
use ichor_api::machine::ConfigurationEntry;
use ichor_api::{ConditionStatus, TalosConfigPatch, TalosMachine};
use ichor_bed::bed::objects::{CLUSTER, NAMESPACE};
use ichor_bed::bed::{Bed, BedOptions};
use ichor_bed::real_talos::{self, RealTalos};
use ichor_talos::ApplyMode;
use kube::Api;
use kube::api::{DeleteParams, PostParams};
use rustix::process::Signal;
use serde_json::json;

use ichor_test_env::TestEnv;
use ichor_test_env::talos_api::{Gate, SOON};

#[test]
fn agent_removes_a_containerized_control_plane_up_to_the_wipe() {
    real_talos::isolated_test(play).unwrap();
}

async fn play() {
    let real = RealTalos::start(3).await.unwrap();
    let mut declared = Vec::new();
    for node in 1..=3 {
        declared.push(real.info(node, real.with_uuid(node).await.unwrap()));
    }
    // Production durations, except for those set below.
    let options = BedOptions {
        control_planes: 0,
        workers: 0,
        real: Some((real.clone(), declared)),
        agent_args: [
            "--dead-after=60s",
            "--configuration-watch=20s",
            "--configuration-trial=30s",
            // A wrong route can also cut off the response to its own request.
            "--settle-after=20s",
        ]
        .map(str::to_owned)
        .to_vec(),
        ..BedOptions::default()
    };
    let bed: &'static Bed = Box::leak(Box::new(Bed::start(options).await.unwrap()));
    let env = TestEnv::of_real_nodes(bed).await;
    let healthy = async || {
        env.until_cluster(HEALTHY, ConditionStatus::True, "AllHealthy")
            .await;
    };
    healthy().await;
    let plan = async || env.kubectl(&["ichor", "plan", "remove", "cp-2"]).await;
    let status = env.kubectl(&["ichor", "status"]).await;
    assert!(
        status.code == 0 && status.stdout.contains("cp-3"),
        "{status:?}"
    );

    patched(&env, &real).await;
    // Use only routes, because removing a link's configuration would delete the container's link.
    let route = "apiVersion: v1alpha1\nkind: BlackholeRouteConfig\nname: ";
    tried(&env, "cp-2", &format!("{route}10.77.0.1/32"), "Refused").await;
    tried(&env, "cp-2", &format!("{route}192.0.2.0/24"), "Applied").await;
    healthy().await;

    real.signal_etcd(3, Signal::STOP).unwrap();
    env.until_cluster(HEALTHY, ConditionStatus::False, "EtcdUnhealthy")
        .await;
    let answer = plan().await;
    assert_ne!(answer.code, 0, "with a frozen member: {answer:?}");
    real.signal_etcd(2, Signal::STOP).unwrap();
    env.until_cluster(HEALTHY, ConditionStatus::False, "EtcdUnreachable")
        .await;
    real.signal_etcd(2, Signal::CONT).unwrap();
    real.signal_etcd(3, Signal::CONT).unwrap();
    healthy().await;
    real.etcd_stop(3);
    env.until_cluster(HEALTHY, ConditionStatus::False, "EtcdUnhealthy")
        .await;
    real.etcd_start(3);
    healthy().await;

    // The agent joins a fourth node, which reports no hardware UUID.
    real.power_on(4).await.unwrap();
    env.declare_real(4, true).await;
    real.voters(4).await.unwrap();
    env.until_condition("cp-4", READY, ConditionStatus::True, "NoHardwareUUID")
        .await;
    env.delete("cp-4").await;
    env.stands("cp-4", "NoHardwareUUID").await;
    env.stays(
        "a machine without a hardware UUID is sent nothing",
        async || {
            let members = real.client(1).unwrap().etcd_members(false).await;
            let members = members.map_err(|e| e.to_string())?;
            (members.len() == 4)
                .then_some(())
                .ok_or_else(|| format!("{members:?}"))
        },
    )
    .await;
    let ran = env.kubectl(&["ichor", "cancel", "cp-4"]).await;
    assert_eq!(ran.code, 0, "{ran:?}");
    // The machine does not count as a voter until its object is recreated.
    let voter = |machine: &TalosMachine| {
        let joined = machine.condition(JOINED).ok_or("new")?;
        let back = !machine.is_being_deleted() && joined.status == ConditionStatus::True;
        back.then_some(()).ok_or_else(|| joined.reason.to_string())
    };
    env.until_machine("cp-4", "be managed again", voter).await;

    env.run(env.pod("web", "web", "cp-2").await).await;
    // In a container, Talos shows no partitions and refuses a wipe, so the removal stops there.
    let ran = env.kubectl(&["ichor", "remove", "cp-2", "--yes"]).await;
    assert_eq!(ran.code, 0, "{ran:?}");
    real.voters(3).await.unwrap();
    let message = env
        .until_machine("cp-2", "stand still before its reset", |machine| {
            let removal = machine.condition(REMOVAL).ok_or("no condition")?;
            let done = removal.reason.as_str() == "NoPartitions";
            done.then(|| removal.message.clone())
                .ok_or_else(|| format!("{}: {}", removal.reason, removal.message))
        })
        .await;
    println!("cp-2 stands: {message}");
    assert_eq!(env.pods().get_opt("web").await.unwrap(), None);
    let etcd = real
        .client(2)
        .unwrap()
        .service("etcd")
        .await
        .unwrap()
        .unwrap();
    assert_eq!(etcd.state, "Finished");

    // A dead machine is removed from etcd before its replacement joins.
    real.power_off(3).await.unwrap();
    real.power_on(5).await.unwrap();
    env.declare_real(5, false).await;
    env.until_condition("cp-3", READY, ConditionStatus::False, "NodeUnreachable")
        .await;
    let seen = |machine: &TalosMachine| {
        let maintenance = machine.status.as_ref().and_then(|s| s.maintenance.clone());
        maintenance.ok_or_else(|| format!("{:?}", machine.status))
    };
    env.until_machine("cp-5", "be seen in maintenance mode", seen)
        .await;
    let replace = ["ichor", "replace", "cp-3", "--with=cp-5", "--yes"];
    let ran = env.kubectl(&replace).await;
    println!("{}", ran.stdout);
    assert_eq!(ran.code, 0, "{ran:?}");
    real.voters(3).await.unwrap();
    println!("proof: the agent against 4 real Talos nodes: passed");
}

/// Checks that a patch reaches the active and persistent configurations and is fully reverted.
async fn patched(env: &TestEnv, real: &RealTalos) {
    let settle = json!({"spec": {"configuration": {"settle": "1s"}}});
    env.patch_cluster(settle).await;
    let text = "machine: {sysctls: {vm.swappiness: \"10\"}, nodeLabels: {rack: a1}}\ncluster: {etcd: {extraArgs: {heartbeat-interval: \"200\"}}, scheduler: {extraArgs: {kube-api-qps: \"77\"}}}";
    let patch = json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosConfigPatch",
        "metadata": {"name": "real"},
        "spec": {"clusterRef": {"name": CLUSTER}, "target": {"role": "controlplane"}, "patch": text},
    });
    let patches: Api<TalosConfigPatch> = Api::namespaced(env.admin.clone(), NAMESPACE);
    let patch = serde_json::from_value(patch).unwrap();
    patches
        .create(&PostParams::default(), &patch)
        .await
        .unwrap();
    // Counts the nodes that have `part` in their active and in their persistent configuration.
    let has = async |part: &str| {
        let (mut now, mut booted) = (0, 0);
        for node in 1..=3 {
            let client = real.client(node).map_err(|e| e.to_string())?;
            let (active, persistent) = client.configurations().await.map_err(|e| e.to_string())?;
            now += usize::from(active.contains(part));
            booted += usize::from(persistent.unwrap_or(active).contains(part));
        }
        Ok::<_, String>((now, booted))
    };
    let until = async |what: &str, reached: [(usize, usize); 4]| {
        let all = async || {
            let parts = [
                "swappiness: \"10\"",
                "rack: a1",
                "heartbeat-interval: \"200\"",
                "kube-api-qps: \"77\"",
            ];
            for (part, reached) in parts.into_iter().zip(reached) {
                let now = has(part).await?;
                if now != reached {
                    let status = patches.get_opt("real").await.map_err(|e| e.to_string())?;
                    return Err(format!("{part}: {now:?}; {:?}", status.map(|p| p.status)));
                }
            }
            Ok(())
        };
        env.wait(what, all).await;
    };
    until(
        "the patch on three machines",
        [(3, 3), (3, 3), (0, 1), (3, 3)],
    )
    .await;
    let (_, persistent) = real.client(2).unwrap().configurations().await.unwrap();
    let is_canary = usize::from(persistent.unwrap().contains("heartbeat-interval"));
    // An external change to a patched field stays until a user requests an overwrite.
    write_by_hand(real, 2, "swappiness: \"10\"", "swappiness: \"30\"").await;
    let theirs = |machine: &TalosMachine| {
        let conflict = machine.conflict().map(drop);
        conflict.ok_or_else(|| format!("{:?}", machine.condition(CONFIG_APPLIED)))
    };
    env.until_machine("cp-2", "be in conflict", theirs).await;
    assert_eq!(has("swappiness: \"30\"").await, Ok((1, 1)));
    println!("cp-2 is in conflict");
    let ran = env.kubectl(&["ichor", "config", "apply", "cp-2"]).await;
    assert_eq!(ran.code, 0, "{ran:?}");
    // The immediate external apply also activated the change that was staged on that node.
    until("ours again", [(3, 3), (3, 3), (is_canary, 1), (3, 3)]).await;
    println!("ours is back");

    let deleted = patches.delete("real", &DeleteParams::default()).await;
    deleted.unwrap();
    // Make an external change while the agent updates the machines in sequence.
    let certain = "machine:\n    env:\n        THEIRS: \"1\"\n";
    write_by_hand(real, 3, "machine:\n", certain).await;
    // No machine has booted with the etcd argument, so it is removed without a reboot.
    until("all to be as before", [(0, 0); 4]).await;
    assert_eq!(has("THEIRS").await, Ok((1, 1)));
    println!("theirs stays");
}

/// Changes a node's configuration as `talosctl edit machineconfig` does.
async fn write_by_hand(real: &RealTalos, node: usize, old: &str, new: &str) {
    let client = real.client(node).unwrap();
    let (active, persistent) = client.configurations().await.unwrap();
    let persistent = persistent.unwrap_or(active);
    assert!(persistent.contains(old), "{persistent}");
    let text = persistent.replacen(old, new, 1);
    let mut gate = Gate::open().await;
    let permit = gate.permit().await;
    let written = client.reconfigure(permit, &persistent, &text, ApplyMode::Now, SOON);
    written.await.unwrap();
}

/// Applies a document to a machine, waits for `reason` and then removes the patch.
pub async fn tried(env: &TestEnv, machine: &str, document: &str, reason: &str) {
    let patches: Api<TalosConfigPatch> = Api::namespaced(env.admin.clone(), NAMESPACE);
    let patch = json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosConfigPatch",
        "metadata": {"name": "network"},
        "spec": {"clusterRef": {"name": CLUSTER}, "target": {"machines": [machine]}, "patch": document},
    });
    let patch = serde_json::from_value(patch).unwrap();
    let created = patches.create(&PostParams::default(), &patch).await;
    created.unwrap();
    let reached = async || {
        let patch = patches.get("network").await.map_err(|e| e.to_string())?;
        let status = patch.status.unwrap_or_default();
        let mut all = status.conditions.iter();
        let is_so = all.any(|c| c.type_ == READY && c.reason.as_str() == reason);
        is_so.then_some(()).ok_or(format!("{status:?}"))
    };
    let what = format!("{document} to be {reason}");
    env.wait(&what, reached).await;
    let deleted = patches.delete("network", &DeleteParams::default()).await;
    deleted.unwrap();
    let forgotten = async || {
        let mut left = env.machine(machine).await.status.unwrap().configuration;
        left.retain(ConfigurationEntry::is_document);
        left.is_empty().then_some(()).ok_or(format!("{left:?}"))
    };
    env.wait("it to be taken back", forgotten).await;
}
