//! Finds the damage that waits for the next boot, pod or connection. It uses only Talos and Kubernetes.
//!
//! After each wrong patch and its correction, the judge starts a pod with a new image on each Node, and resolves a name
//! from it. The judge also reboots a control plane, and compares each Node's labels, taints and address, admission, and
//! new connections between Nodes with their earlier state.

use std::collections::BTreeMap;

use ichor_bed::cluster::Cluster;
use ichor_bed::real_talos::{address, name};
use serde_json::{Value, json};

use super::run;

#[derive(Debug, PartialEq, Eq)]
pub enum Damage {
    EtcdDoesNotRejoin(usize),
    ImageIsNotPulled(usize),
    NameIsNotResolved(usize),
    /// The fact with this name has another value than before.
    Changed(String),
}

/// Each Node's labels, taints and address, the new connections between Nodes, and admission.
pub struct Facts(BTreeMap<String, String>);

impl Facts {
    pub async fn of(cluster: &Cluster) -> Self {
        let mut facts = BTreeMap::new();
        assert!(
            succeeds(
                cluster,
                120,
                "kubectl get nodes --request-timeout 10s -o json >nodes.json"
            )
            .await
        );
        let nodes = std::fs::read(cluster.terminal.home().join("nodes.json")).unwrap();
        let nodes: Value = serde_json::from_slice(&nodes).unwrap();
        for node in nodes["items"].as_array().unwrap() {
            let name = node["metadata"]["name"].as_str().unwrap();
            for (fact, value) in [
                ("labels", &node["metadata"]["labels"]),
                ("taints", &node["spec"]["taints"]),
                ("address", &node["status"]["addresses"]),
            ] {
                facts.insert(format!("{fact} of {name}"), value.to_string());
            }
        }
        // The kubelet's and Talos' ports on a worker need to be open only to control planes.
        let servers = 1..=cluster.layout.control_planes;
        let mut script = Vec::new();
        for from in cluster.layout.nodes() {
            for to in cluster.layout.nodes().filter(|to| *to != from) {
                let ports = servers.contains(&to).then_some([6443, 50001]).into_iter();
                for port in ports
                    .chain(servers.contains(&from).then_some([10250, 50000]))
                    .flatten()
                {
                    let (from, address, to) = (name(from), address(to), name(to));
                    script.push(format!("(ip netns exec {from} timeout 5 bash -c '</dev/tcp/{address}/{port}' 2>/dev/null && r=open || r=closed; echo {from} to {to}:{port}=$r) &"));
                }
            }
        }
        let pod =
            "kubectl -n default run privileged --image none --privileged --dry-run=server 2>&1";
        script.push(format!(
            "echo admission=$({pod} | grep -o 'is forbidden: violates PodSecurity \"[a-z]*')"
        ));
        let anonymous = format!(
            "curl -sko /dev/null -w %{{http_code}} https://{}:6443/api",
            address(1)
        );
        script.push(format!("echo anonymous request=$({anonymous}); wait"));
        let results = run(cluster, &script.join("\n")).await;
        let results = results.lines().filter_map(|line| line.split_once('='));
        facts.extend(results.map(|(fact, value)| (fact.to_owned(), value.to_owned())));
        Self(facts)
    }

    /// The facts that have changed since these.
    pub async fn changes(&self, cluster: &Cluster) -> Vec<Damage> {
        let now = Self::of(cluster).await.0;
        let changed = self
            .0
            .iter()
            .filter(|(fact, value)| now.get(*fact) != Some(value));
        changed
            .inspect(|(fact, value)| {
                cluster
                    .terminal
                    .log(format_args!("{fact}: was {value}, is {:?}", now.get(*fact)));
            })
            .map(|(fact, _)| Damage::Changed(fact.clone()))
            .collect()
    }

    /// Those changes, and the damage to new pods.
    pub async fn damage(&self, cluster: &Cluster) -> Vec<Damage> {
        let mut found = new_pods(cluster).await;
        found.extend(self.changes(cluster).await);
        found
    }
}

/// Whether `command` succeeds within `seconds`.
async fn succeeds(cluster: &Cluster, seconds: u32, command: &str) -> bool {
    let script =
        format!("until ({command}) &>/dev/null; do [ $SECONDS -lt {seconds} ]; sleep 3; done");
    cluster.terminal.run(&script).await.is_ok()
}

pub async fn etcd(cluster: &Cluster, node: usize) -> Option<Damage> {
    let command = format!(
        "timeout 10 talosctl -n {} service etcd | grep 'HEALTH *OK'",
        address(node)
    );
    (!succeeds(cluster, 150, &command).await).then_some(Damage::EtcdDoesNotRejoin(node))
}

/// Reboots the control plane `node`, and then checks new pods.
pub async fn reboot(cluster: &Cluster, node: usize) -> Vec<Damage> {
    cluster.nodes.power_off(node).await.unwrap();
    cluster.nodes.power_on(node).await.unwrap();
    if let Some(damage) = etcd(cluster, node).await {
        return vec![damage];
    }
    // No firewall applies to this connection, so a closed port only means that the boot is unfinished.
    let listens = format!(
        "ip netns exec {} bash -c '</dev/tcp/127.0.0.1/6443'",
        name(node)
    );
    assert!(succeeds(cluster, 150, &listens).await);
    new_pods(cluster).await
}

/// Starts a pod with a new image on each Node, and resolves a name from it.
pub async fn new_pods(cluster: &Cluster) -> Vec<Damage> {
    let tag = format!("judge-{}", jiff::Timestamp::now().as_second());
    let manifests = "http://10.77.0.1:5000/v2/lab/probe/manifests";
    run(cluster, &format!("curl -fsS {manifests}/1 | curl -fsS -X PUT -H 'Content-Type: application/vnd.oci.image.manifest.v1+json' --data-binary @- {manifests}/{tag}")).await;
    let kubectl = "kubectl -n default --request-timeout 10s";
    for node in cluster.layout.nodes() {
        let probe = json!({"httpGet": {"path": "/dns", "port": 8099}, "periodSeconds": 3, "timeoutSeconds": 3});
        let container = json!({"name": "probe", "image": format!("ghcr.io/lab/probe:{tag}"), "readinessProbe": probe});
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": format!("{tag}-{node}")},
            "spec": {"nodeName": name(node), "containers": [container]},
        });
        assert!(succeeds(cluster, 240, &format!("{kubectl} apply -f - <<<'{pod}'")).await);
    }
    let mut found = Vec::new();
    for node in cluster.layout.nodes() {
        let pod = format!("{kubectl} get pod {tag}-{node}");
        assert!(
            succeeds(
                cluster,
                240,
                &format!("{pod} | grep -E 'Running|ImagePull'")
            )
            .await
        );
        if run(cluster, &pod).await.contains("ImagePull") {
            found.push(Damage::ImageIsNotPulled(node));
        } else if !succeeds(cluster, 90, &format!("{pod} | grep 1/1")).await {
            found.push(Damage::NameIsNotResolved(node));
        }
        run(
            cluster,
            &format!("{kubectl} delete pod {tag}-{node} --wait=false"),
        )
        .await;
    }
    found
}
