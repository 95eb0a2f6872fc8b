//! Clients that write to the Kubernetes API and to PostgreSQL while the cluster changes.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use ichor_bed::cluster::{Cluster, VIRTUAL_IP};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{ListParams, PostParams};
use kube::{Api, ResourceExt as _};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::{apply, run};

const INTERVAL: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(3);
const DATABASE: &str = "database";
const NODE_PORT: u16 = 30432;

/// What a client has experienced.
pub struct Writes {
    pub acknowledged: BTreeSet<u32>,
    /// The longest time between two acknowledgments.
    pub longest_pause: Duration,
    /// The start and the end of each pause in which a write failed.
    pub outages: Vec<(Instant, Instant)>,
}

impl Writes {
    /// Numbers and sends writes until `stop` is canceled and one more has succeeded.
    async fn record(stop: &CancellationToken, write: impl AsyncFn(u32) -> bool) -> Self {
        let (mut acknowledged, mut longest_pause) = (BTreeSet::new(), Duration::ZERO);
        let (mut last, mut outages) = (Instant::now(), Vec::new());
        for number in 0.. {
            if tokio::time::timeout(TIMEOUT, write(number)).await == Ok(true) {
                if number > 0 && !acknowledged.contains(&(number - 1)) {
                    outages.push((last, Instant::now()));
                }
                acknowledged.insert(number);
                if last.elapsed() > 2 * TIMEOUT {
                    println!("a client resumed after {:.0?}", last.elapsed());
                }
                longest_pause = longest_pause.max(last.elapsed());
                last = Instant::now();
                if stop.is_cancelled() {
                    break;
                }
            }
            assert!(
                last.elapsed() < Duration::from_mins(5),
                "the writes have stopped"
            );
            tokio::time::sleep(INTERVAL).await;
        }
        Self {
            acknowledged,
            longest_pause,
            outages,
        }
    }

    /// Checks that `stored` has every acknowledged write, and prints the figures.
    pub fn verify(&self, client: &str, stored: &BTreeSet<u32>) {
        let lost: Vec<_> = self.acknowledged.difference(stored).collect();
        assert!(lost.is_empty(), "{client} lost {lost:?}");
        println!(
            "proof: {client}: {} acknowledged writes, none lost; longest pause {:.1} s",
            self.acknowledged.len(),
            self.longest_pause.as_secs_f64()
        );
    }
}

/// Creates ConfigMaps through the virtual IP.
pub async fn write_to_api(cluster: &Cluster, stop: &CancellationToken) -> Writes {
    let api: Api<ConfigMap> =
        Api::namespaced(cluster.client_of(VIRTUAL_IP).await.unwrap(), "default");
    let write = async |number| {
        let mut map = ConfigMap::default();
        map.metadata.name = Some(format!("row-{number}"));
        api.create(&PostParams::default(), &map).await.is_ok()
    };
    Writes::record(stop, write).await
}

pub async fn stored_in_api(cluster: &Cluster) -> BTreeSet<u32> {
    let api: Api<ConfigMap> = Api::namespaced(cluster.client.clone(), "default");
    let maps = api.list_metadata(&ListParams::default()).await.unwrap();
    let numbers = maps
        .iter()
        .filter_map(|map| map.name_any().strip_prefix("row-")?.parse().ok());
    numbers.collect()
}

/// A CloudNativePG cluster with one instance and one local volume on each of three nodes.
pub struct Database {
    psql: String,
    url: String,
}

impl Database {
    pub async fn start(cluster: &Cluster) -> Self {
        let addons = std::env::var("ICHOR_ADDONS").unwrap();
        let operator = format!(
            "kubectl apply --server-side -f '{addons}/cnpg.yaml' >/dev/null; kubectl create namespace {DATABASE}
             kubectl -n cnpg-system rollout status deployment/cnpg-controller-manager"
        );
        run(cluster, &operator).await;
        for node in ["cp-1", "cp-2", "cp-3"] {
            run(
                cluster,
                &format!("install -d -o 26 -g 26 ../nodes/{node}/var/postgresql"),
            )
            .await;
            let host = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [node]});
            let spec = json!({
                "storageClassName": "local", "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"},
                "hostPath": {"path": "/var/postgresql"},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [host]}]}},
            });
            apply(cluster, json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": node}, "spec": spec})).await;
        }
        let image = run(cluster, &format!("grep /postgresql: '{addons}/images'")).await;
        let service = json!({"metadata": {"name": "outside"}, "spec": {"type": "NodePort", "ports": [{"name": "postgres", "port": 5432, "nodePort": NODE_PORT}]}});
        let database = json!({
            "apiVersion": "postgresql.cnpg.io/v1", "kind": "Cluster",
            "metadata": {"name": "db", "namespace": DATABASE},
            "spec": {
                "instances": 3, "imageName": image.trim(),
                "storage": {"size": "1Gi", "storageClass": "local"},
                "postgresql": {"synchronous": {"method": "any", "number": 1}},
                "managed": {"services": {"additional": [{"selectorType": "rw", "serviceTemplate": service}]}},
            },
        });
        // The operator's webhook becomes reachable shortly after its pod is Ready.
        run(
            cluster,
            &format!("until kubectl apply -f - <<<'{database}'; do sleep 3; done"),
        )
        .await;
        Self::until_healthy(cluster).await;
        let secret = format!(
            "kubectl -n {DATABASE} get secret db-app -o jsonpath={{.data.password}} | base64 -d"
        );
        let password = run(cluster, &secret).await;
        let database = Self {
            psql: format!("{addons}/bin/psql"),
            url: format!("postgresql://app:{password}@{VIRTUAL_IP}:{NODE_PORT}/app"),
        };
        database
            .query("CREATE TABLE rows (number integer PRIMARY KEY)")
            .await
            .unwrap();
        database
    }

    pub async fn until_healthy(cluster: &Cluster) {
        let wait =
            format!("kubectl -n {DATABASE} wait clusters.postgresql.cnpg.io/db --timeout=9m");
        run(
            cluster,
            &format!(
                "{wait} --for=jsonpath={{.status.readyInstances}}=3; {wait} --for=condition=Ready"
            ),
        )
        .await;
    }

    /// The Node of the primary instance.
    pub async fn primary(cluster: &Cluster) -> String {
        let get = format!(
            "kubectl -n {DATABASE} get pods -l cnpg.io/instanceRole=primary -o jsonpath={{..nodeName}}"
        );
        run(cluster, &get).await
    }

    async fn query(&self, sql: &str) -> Result<String, String> {
        let mut psql = tokio::process::Command::new(&self.psql);
        psql.args([&self.url, "-XAtc", sql]).kill_on_drop(true);
        let output = psql.output().await.unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        // A warning means that a commit is not replicated.
        if output.status.success() && output.stderr.is_empty() {
            Ok(text(&output.stdout))
        } else {
            Err(text(&output.stderr))
        }
    }

    pub async fn write(&self, stop: &CancellationToken) -> Writes {
        let insert = async |number| {
            self.query(&format!("INSERT INTO rows VALUES ({number})"))
                .await
                .is_ok()
        };
        Writes::record(stop, insert).await
    }

    pub async fn stored(&self) -> BTreeSet<u32> {
        let rows = self.query("SELECT number FROM rows").await.unwrap();
        rows.lines().map(|row| row.parse().unwrap()).collect()
    }
}
