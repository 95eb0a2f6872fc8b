//! Upgrades real Talos from 1.13 to 1.14 under the agent's own pods.
//!
//! In `one_commit`, clients write to the API and to PostgreSQL throughout an upgrade of Talos and Kubernetes, and no
//! acknowledged write may be lost. The test prints the duration and the longest pauses. With `ICHOR_EXAMPLE_PATCH=1`, it
//! first adds the patch `api-server-shutdown`, and measures the idle CPU for a minute before and after that.

use std::time::Instant;

use ichor_api::conditions::{BACKED_UP, CONFIG_APPLIED};
use ichor_api::names::CLUSTERS_NAMESPACE;
use ichor_api::operation::OperationPhase::{Complete, Failed, Paused};
use ichor_api::{TalosCluster, TalosOperation};
use ichor_bed::assets::workspace_root;
use ichor_bed::backups::Backups;
use ichor_bed::cluster::{Cluster, Layout, MINUTE};
use ichor_bed::real_talos::FIRST_WORKER;
use ichor_bed::wait::until;
use kube::Api;
use kube::api::ListParams;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::clients::{Database, stored_in_api, write_to_api};
use super::timeline::{self, Lane, Timeline};
use super::{
    agents, apply, chart, install, message, probes, reason, report, run, scenario_with,
    until_machines, until_operations,
};

const OLD: &str = "v1.13.9";
pub const NEW: &str = "v1.14.1";
const KUBERNETES: &str = "v1.34.3";

pub fn old_talos(control_planes: usize) -> Layout {
    Layout {
        previous_talos: true,
        ..Layout::control_planes(control_planes)
    }
}

/// Changes the TalosCluster as a commit would: with one `kubectl apply` of its whole manifest.
pub async fn commit(cluster: &Cluster, edit: impl FnOnce(&mut Value)) {
    let api: Api<TalosCluster> = Api::namespaced(cluster.client.clone(), CLUSTERS_NAMESPACE);
    let mut spec = json!(api.get("main").await.unwrap().spec);
    edit(&mut spec);
    let manifest = json!({"apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosCluster", "metadata": {"name": "main"}, "spec": spec});
    apply(cluster, manifest).await;
}

/// Waits until `count` upgrades are complete, and the cluster reports that. None may stop.
pub async fn until_up_to_date(cluster: &Cluster, count: usize) {
    until_operations(cluster, "the upgrade", 45 * MINUTE, |operations| {
        let stopped = operations
            .iter()
            .find(|o| matches!(o.phase(), Paused | Failed));
        assert!(stopped.is_none(), "{stopped:?}");
        let upgrades = operations.iter().filter(|o| o.upgrade_request().is_some());
        upgrades.filter(|o| o.phase() == Complete).count() == count
    })
    .await;
    run(
        cluster,
        "kubectl wait tcl/main --for=condition=UpToDate --timeout=3m",
    )
    .await;
}

#[test]
fn one_commit_upgrades_three_nodes_under_a_database() {
    let layout = Layout {
        previous_kubernetes: true,
        ..old_talos(3)
    };
    scenario_with(layout, async |cluster| {
        install(cluster).await;
        probes::deploy(cluster).await;
        if std::env::var_os("ICHOR_EXAMPLE_PATCH").is_some() {
            report_idle_cpu("without the example patch").await;
            apply_example_patch(cluster).await;
            report_idle_cpu("with the example patch").await;
        }
        Box::pin(upgrade_under_a_database(cluster)).await;
        if std::env::var_os("UPDATE").is_some() {
            std::fs::copy(
                cluster.logs.join("chart.svg"),
                workspace_root().join("docs/reference/upgrade-clients.svg"),
            )
            .unwrap();
        }
    });
}

/// Prints the CPU use of all kubelets on this host, and of Talos, which serves their static pods.
async fn report_idle_cpu(when: &str) {
    let ticks = || -> u32 {
        let stats = std::fs::read_dir("/proc").unwrap().flatten();
        let stats =
            stats.filter_map(|entry| std::fs::read_to_string(entry.path().join("stat")).ok());
        stats
            .filter(|stat| stat.contains(" (kubelet) ") || stat.contains(" (init) "))
            .map(|stat| {
                let user_and_system = stat.split(' ').skip(13).take(2);
                user_and_system
                    .map(|n| n.parse::<u32>().unwrap())
                    .sum::<u32>()
            })
            .sum()
    };
    tokio::time::sleep(MINUTE / 4).await;
    let before = ticks();
    tokio::time::sleep(MINUTE).await;
    // A tick is 10 ms.
    let millicores = f64::from(ticks() - before) * 10.0 / 60.0 / 3.0;
    println!("proof: idle CPU of a node's kubelet and Talos, {when}: {millicores:.1} millicores");
}

async fn apply_example_patch(cluster: &Cluster) {
    commit(cluster, |spec| {
        spec["configuration"] = json!({"settle": "1s"});
    })
    .await;
    let add = "kubectl ichor config add-patch api-server-shutdown --yes";
    run(cluster, add).await;
    until_machines(cluster, "the patch", 15 * MINUTE, |all| {
        all.iter()
            .all(|m| reason(m, CONFIG_APPLIED) == Some("Applied"))
    })
    .await;
}

/// Upgrades Talos and Kubernetes with one commit, and checks what the clients notice.
pub async fn upgrade_under_a_database(cluster: &Cluster) {
    let database = Database::start(cluster).await;
    let (client, home) = (cluster.client.clone(), cluster.terminal.home());
    let gateway = [10, 77, 0, 1].into();
    let _bucket = Backups::start(client, CLUSTERS_NAMESPACE, "main", home, gateway)
        .await
        .unwrap();
    let primary = Database::primary(cluster).await;
    let plan = run(cluster, &format!("kubectl ichor plan reboot {primary}")).await;
    assert!(plan.contains("CloudNativePG"), "{plan}");

    let plan = run(
        cluster,
        &format!("kubectl ichor plan upgrade --talos {NEW} --kubernetes {KUBERNETES}"),
    )
    .await;
    assert!(
        plan.contains("switchover: Cluster database/db")
            && !plan.contains("Warning")
            && !plan.contains("virtual IP"),
        "{plan}"
    );

    let (stop, started) = (CancellationToken::new(), Instant::now());
    let upgrade = async {
        commit(cluster, |spec| {
            spec["talos"]["version"] = json!(NEW);
            spec["kubernetes"]["version"] = json!(KUBERNETES);
        })
        .await;
        until_up_to_date(cluster, 2).await;
        report(
            "Talos 1.13 to 1.14 and Kubernetes 1.33 to 1.34 on three nodes",
            started,
        );
        Database::until_healthy(cluster).await;
        stop.cancel();
    };
    let timeline = Timeline::new(started);
    let (api, rows, violations, ()) = tokio::join!(
        write_to_api(cluster, &stop),
        database.write(&stop),
        probes::record(cluster, &timeline, &stop),
        upgrade
    );
    timeline.add_outages(Lane::VirtualIp, &api.outages);
    timeline.add_outages(Lane::Database, &rows.outages);
    let lanes = timeline.finish();
    timeline::report(&lanes);
    std::fs::write(cluster.logs.join("chart.svg"), chart::draw(&lanes)).unwrap();
    api.verify(
        "the API through the virtual IP",
        &stored_in_api(cluster).await,
    );
    rows.verify("PostgreSQL", &database.stored().await);

    for node in 1..=3 {
        assert_eq!(cluster.nodes.boots(node), [OLD, NEW]);
        let etcd = cluster
            .nodes
            .client(node)
            .unwrap()
            .etcd_status()
            .await
            .unwrap();
        assert_eq!(etcd.storage_version, "3.7.0");
    }
    let kubelets = run(cluster, "kubectl get nodes -o jsonpath={..kubeletVersion}").await;
    assert_eq!(kubelets, [KUBERNETES; 3].join(" "));
    assert_backup_came_first(cluster).await;
    agents(cluster).await;
    run(
        cluster,
        "kubectl ichor why; kubectl ichor doctor; kubectl ichor history",
    )
    .await;
    assert!(violations.is_empty(), "{violations:?}");
    assert_eq!(lanes[&Lane::Primary].len(), 2, "one switchover");
}

async fn assert_backup_came_first(cluster: &Cluster) {
    let api: Api<TalosOperation> = Api::namespaced(cluster.client.clone(), CLUSTERS_NAMESPACE);
    let operations = api.list(&ListParams::default()).await.unwrap().items;
    let statuses = || operations.iter().filter_map(|o| o.status.as_ref());
    let backups =
        statuses().filter(|status| status.backup.is_some() && status.phase == Some(Complete));
    let verified = backups
        .filter_map(|status| status.finished_at.clone())
        .min()
        .unwrap();
    let machines = statuses().flat_map(|status| &status.machines);
    assert!(
        machines
            .filter_map(|m| m.started_at.as_ref())
            .all(|at| *at >= verified)
    );
    run(
        cluster,
        &format!("kubectl wait tcl/main --for=condition={BACKED_UP}"),
    )
    .await;
}

/// Talos writes this file for a registry mirror.
const AWAITED_FILE: &str = "/etc/cri/conf.d/hosts/vpn.test/hosts.toml";

/// Gives the new Talos image an extension service that waits for a file. In a container, Talos
/// does not pass an ExtensionServiceConfig to its service, so the service cannot wait for that.
async fn add_waiting_service(cluster: &Cluster) {
    let service = json!({"name": "vpn", "container": {"entrypoint": "/probe"}, "depends": [{"path": AWAITED_FILE}], "restart": "always"});
    let script = format!(
        "root=../nodes/cp-1/{NEW}/usr/local; install -D \"$(command -v probe)\" $root/lib/containers/vpn/probe
         mkdir -p $root/etc/containers; echo '{service}' >$root/etc/containers/vpn.yaml"
    );
    run(cluster, &script).await;
}

/// Waits until the upgrade names that service, and then adds the patch that lets the boot finish.
async fn configure_waiting_service(cluster: &Cluster) {
    let wait = format!("service ext-vpn: Waiting for file {AWAITED_FILE:?} to exist");
    let names_it = |all: &[TalosOperation]| all.iter().any(|o| message(o).contains(&wait));
    until_operations(cluster, "the waiting service", 10 * MINUTE, names_it).await;
    commit(cluster, |spec| {
        spec["configuration"] = json!({"settle": "1s"});
    })
    .await;
    let document = "{apiVersion: v1alpha1, kind: RegistryMirrorConfig, name: vpn.test, endpoints: [{url: 'https://mirror.test'}]}";
    let metadata =
        json!({"name": "vpn", "labels": {"ichor.maesh.dev/credentials": "configuration"}});
    apply(cluster, json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {"patch": document}})).await;
    let spec = json!({"clusterRef": {"name": "main"}, "target": {"role": "controlplane"}, "patchFrom": {"secretKeyRef": {"name": "vpn", "key": "patch"}}});
    apply(cluster, json!({"apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosConfigPatch", "metadata": {"name": "vpn"}, "spec": spec})).await;
}

#[test]
fn a_single_node_upgrades_with_allow_downtime() {
    scenario_with(old_talos(1), async |cluster| {
        install(cluster).await;
        add_waiting_service(cluster).await;
        let started = Instant::now();
        commit(cluster, |spec| {
            spec["talos"]["version"] = json!(NEW);
            (spec["rollout"], spec["upgrades"]) =
                (json!({"allowDowntime": true}), json!({"backup": "Skip"}));
        })
        .await;
        configure_waiting_service(cluster).await;
        until_up_to_date(cluster, 1).await;
        report("Talos 1.13 to 1.14 on a single node", started);
        assert_eq!(cluster.nodes.boots(1), [OLD, NEW]);
        cluster.system_pods_ready().await.unwrap();
        agents(cluster).await;
        run(cluster, "kubectl ichor why; kubectl ichor doctor").await;
        super::forms::moves_the_kubelet_to_its_document(cluster).await;
    });
}

#[test]
fn a_broken_pod_network_stops_at_the_first_worker_until_its_rollback() {
    let layout = Layout {
        workers: 2,
        ..old_talos(1)
    };
    scenario_with(layout, async |cluster| {
        // Flannel cannot create its VXLAN device beside this one, as on a kernel without VXLAN.
        for worker in layout.nodes().skip(1) {
            cluster.nodes.add_defect(
                worker,
                NEW,
                "ip link add taken type vxlan id 1 dstport 4789",
            );
        }
        install(cluster).await;
        let operation = |name: &str, mut spec: Value| {
            spec["clusterRef"] = json!({"name": "main"});
            json!({"apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosOperation", "metadata": {"name": name}, "spec": spec})
        };
        commit(cluster, |spec| spec["upgrades"] = json!({"backup": "Skip"})).await;
        apply(
            cluster,
            operation(
                "upgrade",
                json!({"upgrade": {"talos": NEW, "target": {"role": "worker"}}}),
            ),
        )
        .await;
        let waits = |all: &[TalosOperation]| {
            all.iter()
                .any(|o| message(o).contains("DaemonSet kube-system/kube-flannel"))
        };
        until_operations(cluster, "the wait for Flannel", 10 * MINUTE, waits).await;

        // The pod is briefly Ready after each restart.
        let crashes = "kubectl -n kube-system get pods -l k8s-app=flannel --field-selector spec.nodeName=worker-1,status.phase=Running -o jsonpath={..containerStatuses[0].restartCount}";
        run(
            cluster,
            &format!("until [ \"$({crashes})\" -ge 4 ]; do sleep 5; done 2>/dev/null"),
        )
        .await;
        until_operations(cluster, "the wait to continue", MINUTE, waits).await;
        assert_eq!(cluster.nodes.boots(FIRST_WORKER + 1), [OLD]);
        let node = run(cluster, "kubectl get node worker-1 --no-headers").await;
        assert_eq!(node.split_whitespace().nth(1), Some("Ready"));

        let started = Instant::now();
        apply(
            cluster,
            operation(
                "rollback",
                json!({"rollback": {"target": {"machines": ["worker-1"]}}}),
            ),
        )
        .await;
        let is_done = |all: &[TalosOperation]| {
            all.iter()
                .any(|o| o.spec.rollback.is_some() && o.phase() == Complete)
        };
        until_operations(cluster, "the rollback", 10 * MINUTE, is_done).await;
        cluster.system_pods_ready().await.unwrap();
        report("a worker with a broken pod network rolled back", started);
        let has_stopped = |all: &[TalosOperation]| {
            all.iter()
                .any(|o| o.spec.upgrade.is_some() && o.phase() == Paused)
        };
        until_operations(cluster, "the upgrade to pause", 2 * MINUTE, has_stopped).await;
        assert_eq!(cluster.nodes.boots(FIRST_WORKER), [OLD, NEW, OLD]);
        assert_eq!(cluster.nodes.boots(FIRST_WORKER + 1), [OLD]);
        shuts_down_and_returns(cluster).await;
    });
}

async fn shuts_down_and_returns(cluster: &Cluster) {
    run(
        cluster,
        "kubectl delete top upgrade; kubectl ichor shutdown worker-2 -w",
    )
    .await;
    let is_off = async || {
        let is_going_down = cluster.nodes.is_going_down(FIRST_WORKER + 1);
        (!is_going_down).then_some(()).ok_or_else(String::new)
    };
    until(5 * MINUTE, "worker-2 to power off", is_off)
        .await
        .unwrap();
    cluster.nodes.power_on(FIRST_WORKER + 1).await.unwrap();
    let uncordoned = "until [ -z \"$(kubectl get node worker-2 -o jsonpath={.spec.unschedulable})\" ]; do sleep 2; done";
    run(cluster, uncordoned).await;
    assert_eq!(cluster.nodes.boots(FIRST_WORKER + 1), [OLD, OLD]);
}

#[test]
fn an_application_that_fails_on_the_new_version_stops_the_upgrade_until_the_rollback() {
    scenario_with(old_talos(3), async |cluster| {
        // Only the application uses this address.
        for node in 1..=3 {
            cluster.nodes.add_defect(
                node,
                NEW,
                "ip route add unreachable 127.0.0.99/32 table local",
            );
        }
        install(cluster).await;
        run(cluster, "kubectl create namespace shop; kubectl label namespace shop pod-security.kubernetes.io/enforce=privileged").await;
        let probe = json!({"tcpSocket": {"host": "127.0.0.99", "port": 8099}});
        let container = json!({
            "name": "photos", "image": "ghcr.io/lab/probe:1", "ports": [{"containerPort": 8099}],
            "readinessProbe": probe, "livenessProbe": probe,
        });
        let labels = json!({"app": "photos"});
        let template = json!({"metadata": {"labels": labels}, "spec": {"hostNetwork": true, "containers": [container]}});
        let spec = json!({"replicas": 3, "podManagementPolicy": "Parallel", "selector": {"matchLabels": labels}, "template": template});
        apply(cluster, json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "photos", "namespace": "shop"}, "spec": spec})).await;
        let runs = "kubectl -n shop wait statefulset/photos --for=jsonpath={.status.readyReplicas}=3 --timeout=3m";
        run(cluster, runs).await;

        let started = Instant::now();
        commit(cluster, |spec| {
            (spec["talos"]["version"], spec["upgrades"]) = (json!(NEW), json!({"backup": "Skip"}));
        })
        .await;
        let has_stopped = |all: &[TalosOperation]| {
            all.iter()
                .any(|o| message(o).contains("last change: StatefulSet shop/photos"))
        };
        until_operations(cluster, "the upgrade to stop", 15 * MINUTE, has_stopped).await;
        report("an application stopped the upgrade", started);
        let why = run(cluster, "kubectl ichor why || echo exit $?").await;
        assert!(
            why.contains("shop/photos") && why.contains("exit 4"),
            "{why}"
        );
        let rollback = why
            .lines()
            .find(|line| line.trim().starts_with("kubectl ichor undo"))
            .unwrap();
        run(cluster, &format!("{rollback} --yes")).await;
        let is_done = |all: &[TalosOperation]| {
            all.iter()
                .any(|o| o.spec.rollback.is_some() && o.phase() == Complete)
        };
        until_operations(cluster, "the rollback", 10 * MINUTE, is_done).await;
        run(cluster, runs).await;
        until_machines(cluster, "the loss to end", 2 * MINUTE, |all| {
            all.iter().all(|m| m.workload_losses().is_empty())
        })
        .await;
        let mut boots = [1, 2, 3].map(|node| cluster.nodes.boots(node));
        boots.sort();
        assert_eq!(boots, [vec![OLD], vec![OLD], vec![OLD, NEW, OLD]]);
    });
}

#[test]
fn undo_returns_a_running_upgrade_and_a_complete_one() {
    scenario_with(old_talos(3), async |cluster| {
        install(cluster).await;
        let upgrade = async || {
            commit(cluster, |spec| {
                (spec["talos"]["version"], spec["upgrades"]) =
                    (json!(NEW), json!({"backup": "Skip"}));
            })
            .await;
        };
        let undo = "kubectl ichor undo $(kubectl get tcl main -o jsonpath='{.status.upgrade.history[-1].operation}') --yes";
        let returned = async |count| {
            let is_done = |all: &[TalosOperation]| {
                let rollbacks = all.iter().filter(|o| o.spec.rollback.is_some());
                rollbacks.filter(|o| o.phase() == Complete).count() == count
            };
            until_operations(cluster, "the return", 20 * MINUTE, is_done).await;
            run(cluster, "kubectl wait tcl/main --for=condition=UpToDate --timeout=3m; kubectl ichor history").await;
            assert_eq!(
                run(
                    cluster,
                    "kubectl get tcl main -o jsonpath={.spec.talos.version}"
                )
                .await,
                OLD
            );
            let mut boots = [1, 2, 3].map(|node| cluster.nodes.boots(node));
            boots.sort();
            boots
        };

        upgrade().await;
        until_machines(cluster, "the second installation", 15 * MINUTE, |all| {
            all.iter().filter(|m| m.installation().is_some()).count() == 2
        })
        .await;
        run(cluster, undo).await;
        assert_eq!(
            returned(1).await,
            [vec![OLD], vec![OLD, NEW, OLD], vec![OLD, NEW, OLD]]
        );

        let (client, home) = (cluster.client.clone(), cluster.terminal.home());
        upgrade().await;
        until_machines(cluster, "the upgrade", 20 * MINUTE, |all| {
            let mut facts = all.iter().map(ichor_api::TalosMachine::installer_facts);
            facts.all(|own| {
                own.is_some_and(|own| own.etcd_storage_version.as_deref() == Some("3.7.0"))
            })
        })
        .await;
        run(
            cluster,
            "kubectl wait tcl/main --for=condition=UpToDate --timeout=5m",
        )
        .await;
        let _bucket = Backups::start(
            client,
            CLUSTERS_NAMESPACE,
            "main",
            home,
            [10, 77, 0, 1].into(),
        )
        .await
        .unwrap();
        let refusal = run(cluster, &format!("{undo} 2>&1 || echo exit $?")).await;
        let printed: Vec<_> = refusal
            .lines()
            .filter_map(|line| line.strip_prefix("  "))
            .collect();
        assert!(
            refusal.ends_with("exit 3\n") && printed[1].contains("etcd downgrade"),
            "{refusal}"
        );
        run(
            cluster,
            &format!(
                "{}; {}; sleep 60; {} --yes",
                printed[0], printed[1], printed[2]
            ),
        )
        .await;
        let twice = vec![OLD, NEW, OLD, NEW, OLD];
        assert_eq!(
            returned(2).await,
            [vec![OLD, NEW, OLD], twice.clone(), twice]
        );
        let etcd = cluster
            .nodes
            .client(1)
            .unwrap()
            .etcd_status()
            .await
            .unwrap();
        assert_eq!(etcd.storage_version, "3.6.0");
        run(cluster, "kubectl ichor why").await;
    });
}
