//! Compares the result of applying and removing patches with Talos' own merge library.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Stdio;

use ichor_api::TalosMachine;
use ichor_machine_config::{Said, Wanted, plan, wanted};
use ichor_yaml_edit::item;
use rand::prelude::*;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;

use crate::conformance::{conformance, program};

/// Where a map stands, the document that has it in newer configurations, and some of its keys.
type Map = (
    &'static [&'static str],
    (&'static str, &'static [&'static str]),
    [&'static str; 3],
);

const MAPS: [Map; 16] = [
    (
        &["machine", "kubelet", "extraMounts"],
        ("-", &[]),
        [
            r#"{"destination":"/a","options":["bind","rw"],"source":"/a","type":"bind"}"#,
            r#"{"destination":"/b","source":"/b","type":"bind"}"#,
            r#"{"destination":"/c","type":"tmpfs"}"#,
        ],
    ),
    (
        &["machine", "kernel", "modules"],
        ("-", &[]),
        [
            r#"{"name":"nbd","parameters":["nbds_max=4","max_part=8"]}"#,
            r#"{"name":"br_netfilter"}"#,
            r#"{"name":"iscsi_tcp"}"#,
        ],
    ),
    (
        &["machine", "certSANs"],
        ("-", &[]),
        ["192.0.2.7", "a.example", "*.b.example"],
    ),
    (
        &["cluster", "apiServer", "certSANs"],
        ("KubeAPIServerConfig", &["certExtraSANs"]),
        ["192.0.2.9", "a.example", "b.example"],
    ),
    (
        &["machine", "sysctls"],
        ("SysctlConfig", &["params"]),
        ["vm.swappiness", "net.core.somaxconn", "kernel.panic"],
    ),
    (
        &["machine", "sysfs"],
        ("SysfsConfig", &["params"]),
        ["a.b", "class.net", "devices.x"],
    ),
    (
        &["machine", "nodeLabels"],
        ("KubeNodeConfig", &["labels"]),
        ["rack", "example.com/zone", "node.kubernetes.io/speed"],
    ),
    (
        &["machine", "nodeAnnotations"],
        ("KubeNodeConfig", &["annotations"]),
        ["note", "example.com/by", "example.com/of"],
    ),
    (
        &["machine", "kubelet", "extraArgs"],
        ("KubeletConfig", &["extraArgs"]),
        ["v", "feature-gates", "max-pods"],
    ),
    (
        &["machine", "kubelet", "extraConfig"],
        ("KubeletConfig", &["config"]),
        ["maxPods", "podPidsLimit", "podsPerCore"],
    ),
    (
        &["machine", "kubelet", "extraConfig", "evictionHard"],
        ("KubeletConfig", &["config", "evictionHard"]),
        ["memory.available", "nodefs.available", "imagefs.available"],
    ),
    (
        &["machine", "kubelet", "extraConfig", "featureGates"],
        ("KubeletConfig", &["config", "featureGates"]),
        ["A", "B", "C"],
    ),
    (
        &["cluster", "apiServer", "extraArgs"],
        ("KubeAPIServerConfig", &["extraArgs"]),
        ["v", "feature-gates", "event-ttl"],
    ),
    (
        &["cluster", "controllerManager", "extraArgs"],
        ("KubeControllerManagerConfig", &["extraArgs"]),
        ["v", "bind-address", "node-monitor-period"],
    ),
    (
        &["cluster", "scheduler", "extraArgs"],
        ("KubeSchedulerConfig", &["extraArgs"]),
        ["v", "bind-address", "kube-api-qps"],
    ),
    (
        &["cluster", "etcd", "extraArgs"],
        ("-", &[]),
        ["heartbeat-interval", "election-timeout", "max-wals"],
    ),
];

/// Without a value it is an item of a list.
fn set(at: &mut Value, key: &str, value: &Value) {
    if value.is_null() {
        *at = json!([item(key)]);
    } else {
        at[key] = value.clone();
    }
}

/// A patch that sets `entries`: those in documents of their own for which `moved` says so.
fn text(entries: &[(Map, &str, Value)], moved: impl Fn(&Map) -> bool) -> String {
    let mut first = json!({"machine": {}});
    let mut others: BTreeMap<&str, Value> = BTreeMap::new();
    for (map, key, value) in entries {
        let (path, (kind, way), _) = map;
        if moved(map) {
            let new = || json!({"apiVersion": "v1alpha1", "kind": kind});
            let document = others.entry(kind).or_insert_with(new);
            set(
                way.iter().fold(document, |at, part| &mut at[part]),
                key,
                value,
            );
        } else {
            set(
                path.iter().fold(&mut first, |at, part| &mut at[part]),
                key,
                value,
            );
        }
    }
    let all = std::iter::once(first).chain(others.into_values());
    let all: Vec<String> = all.map(|document| document.to_string()).collect();
    all.join("\n---\n")
}

/// A document that sets `number` somewhere. None says `accept`: laid over `block` Talos takes that for nothing.
fn document(random: &mut StdRng, number: usize) -> Value {
    let all = [
        json!({"kind": "LinkConfig", "name": "eth0", "mtu": 1500 + number, "addresses": [{"address": format!("10.{number}.0.2/24")}]}),
        json!({"kind": "VLANConfig", "name": "eth0.9", "parent": "eth0", "vlanID": 9, "routes": [{"gateway": format!("10.{number}.0.1")}]}),
        json!({"kind": "ResolverConfig", "nameservers": [{"address": format!("10.{number}.0.53")}], "searchDomains": {"domains": [format!("{number}.example")]}}),
        json!({"kind": "TimeSyncConfig", "ntp": {"servers": [format!("{number}.example")]}, "bootTimeout": "1m0s"}),
        json!({"kind": "NetworkRuleConfig", "name": "a", "portSelector": {"ports": [80 + number, "90-99"], "protocol": "tcp"}, "ingress": [{"subnet": format!("10.{number}.0.0/24")}]}),
        json!({"kind": "NetworkDefaultActionConfig", "ingress": "block"}),
        json!({"kind": "RegistryMirrorConfig", "name": "docker.io", "endpoints": [{"url": format!("https://{number}.example")}]}),
        json!({"kind": "UserVolumeConfig", "name": "data", "provisioning": {"diskSelector": {"match": "!system_disk"}, "minSize": format!("{number}GB")}}),
        json!({"kind": "RawVolumeConfig", "name": "raw", "provisioning": {"diskSelector": {"match": "!system_disk"}, "maxSize": format!("{number}GB")}}),
        json!({"kind": "ExistingVolumeConfig", "name": "old", "discovery": {"volumeSelector": {"match": format!("volume.partition_label == '{number}'")}}}),
        json!({"kind": "SwapVolumeConfig", "name": "swap", "provisioning": {"diskSelector": {"match": "!system_disk"}, "minSize": format!("{number}GB"), "maxSize": "9GB"}}),
        json!({"kind": "KernelModuleConfig", "name": "nbd", "parameters": [format!("nbds_max={number}")]}),
        json!({"kind": "UdevRulesConfig", "rules": [format!("A=\"{number}\"")]}),
        json!({"kind": "OOMConfig", "sampleInterval": format!("{number}s")}),
        json!({"kind": "Layer2VIPConfig", "name": "10.0.0.7", "link": format!("eth{number}")}),
        json!({"kind": "StaticHostConfig", "name": "10.0.0.9", "hostnames": [format!("{number}.example")]}),
    ];
    let mut document = all.choose(random).unwrap().clone();
    document["apiVersion"] = json!("v1alpha1");
    document
}

fn said(name: usize, text: &str) -> Said {
    Said::by(
        serde_json::from_value(json!({
            "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosConfigPatch",
            "metadata": {"name": name.to_string()},
            "spec": {"clusterRef": {"name": "demo"}, "target": {"machines": ["m"]}, "patch": text},
        }))
        .unwrap(),
    )
}

async fn held_against_talos(seed: u64, stacks: usize) {
    let configurations: BTreeMap<String, Vec<String>> = conformance(&["configurations"]).await;
    let mut random = StdRng::seed_from_u64(seed);
    let mut all = Vec::new();
    for _ in 0..stacks {
        let role = ["controlplane", "worker"].choose(&mut random).unwrap();
        let before = configurations[*role].choose(&mut random).unwrap();
        let has = |(_, (kind, _), _): &Map| before.contains(&format!("kind: {kind}\n"));
        let (mut theirs, mut ours) = (Vec::new(), Vec::new());
        // Talos adds an item again that is there already.
        let mut lists = BTreeSet::new();
        for name in 0..random.random_range(1..4) {
            let mut entries = Vec::new();
            for _ in 0..random.random_range(1..5) {
                let map = MAPS.choose(&mut random).unwrap();
                // Beside the kubelet's own document Talos takes nothing of `machine.kubelet`.
                let is_refused = map.0.last() == Some(&"extraMounts")
                    && before.contains("kind: KubeletConfig\n");
                if !is_refused && (map.0[0] == "machine" || *role == "controlplane") {
                    let key = map.2.choose(&mut random).unwrap();
                    let value = match map.0.last() {
                        Some(&"extraConfig") => json!(random.random_range(1..4)),
                        Some(&"featureGates") => json!(random.random::<bool>()),
                        Some(&"certSANs" | &"extraMounts" | &"modules") => {
                            if !lists.insert(map.0) {
                                continue;
                            }
                            Value::Null
                        }
                        _ if map.0[1] == "etcd" => json!(random.random_range(5..9).to_string()),
                        _ => json!(["1", "0x1f", "true", "a"].choose(&mut random)),
                    };
                    entries.push((*map, *key, value));
                }
            }
            let other = format!("\n---\n{}", document(&mut random, name + 1));
            theirs.push(text(&entries, has) + &other);
            let is_moved = random.random();
            let own = text(&entries, |map| is_moved && map.1.0 != "-");
            let said = said(name, &(own + &other));
            said.entries.as_ref().unwrap();
            ours.push(said);
        }
        let machine: TalosMachine = serde_json::from_value(json!({
            "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosMachine",
            "metadata": {"name": "m"},
            "spec": {"clusterRef": {"name": "demo"}, "role": role, "address": "192.0.2.1"},
        }))
        .unwrap();
        let (mut now, mut record) = (before.clone(), Vec::new());
        for (wanted, patches) in [(wanted(&ours, &machine), theirs), (Wanted::new(), vec![])] {
            loop {
                let next = plan(&record, &wanted, &now, &now, "boot").unwrap();
                record = next.entries;
                match next.text {
                    Some(text) => now = text,
                    None => break,
                }
            }
            all.push(json!({"config": before, "patches": patches, "ours": now}));
        }
    }
    let mut program = program(&["merge"]).await;
    let mut program = program
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut input = program.stdin.take().unwrap();
    let sent = tokio::spawn(async move {
        input
            .write_all(&serde_json::to_vec(&all).unwrap())
            .await
            .unwrap();
    });
    let output = program.wait_with_output().await.unwrap();
    sent.await.unwrap();
    let wrong: Vec<String> = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(wrong.len(), 2 * stacks);
    let first = wrong.iter().find(|wrong| !wrong.is_empty());
    let count = wrong.iter().filter(|wrong| !wrong.is_empty()).count();
    assert!(first.is_none(), "{count} differ; one: {}", first.unwrap());
}

#[tokio::test]
async fn stacks_of_patches_give_what_talos_makes_of_them_and_go_without_a_trace() {
    held_against_talos(7, 2_000).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make proof: 50,000 stacks take minutes"]
async fn fifty_thousand_stacks_of_patches_give_what_talos_makes_of_them() {
    // All at once are more than fits into memory.
    for seed in 10..20 {
        let [one, other] =
            [seed, 100 + seed].map(|seed| tokio::spawn(held_against_talos(seed, 2_500)));
        let (one, other) = tokio::join!(one, other);
        one.and(other).unwrap();
    }
    println!("proof: 50000 stacks of patches against Talos' library: 0 differ");
}
