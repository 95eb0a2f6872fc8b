//! Mistakes whose paths look harmless, each with its correct counterpart.

use std::time::Instant;

use ichor_bed::assets::workspace_root;
use ichor_bed::cluster::{Cluster, Layout, MINUTE, VIRTUAL_IP};
use ichor_bed::real_talos::{FIRST_WORKER, address};
use serde_json::{Value, json};

use super::{
    document, is_caught, is_refused, keeping, mirror, one_node_with_previous_talos, until,
    why_names,
};
use crate::cluster::configuration::{create_patch, create_patch_for, prepare};
use crate::cluster::judge::{self, Damage, Facts};
use crate::cluster::talos_upgrade::until_up_to_date;
use crate::cluster::{apply, forms, report, run, scenario_with, until_machines};

const WORKERS: [usize; 2] = [FIRST_WORKER, FIRST_WORKER + 1];

pub fn addressed(address: &str) -> String {
    document(
        "LinkConfig",
        &format!("name: eth0, addresses: [{{address: {address}/24}}]"),
    )
}

fn two_workers() -> Layout {
    Layout {
        workers: 2,
        ..Layout::control_planes(1)
    }
}

async fn edit_cluster(cluster: &Cluster, spec: Value) {
    let patch = json!({"spec": spec});
    run(
        cluster,
        &format!("kubectl patch tcl main --type merge -p '{patch}'"),
    )
    .await;
}

/// The judge must notice each kind of damage that is made without Ichor.
async fn tests_the_judge(cluster: &Cluster, before: &Facts) {
    let enforce = "kubectl label namespace default pod-security.kubernetes.io/enforce";
    run(cluster, &format!("fault worker-1 block-port 6443 out; kubectl label node worker-1 a=b; kubectl taint node worker-2 a=b:PreferNoSchedule; {enforce}=privileged")).await;
    let expected = [
        "admission",
        "labels of worker-1",
        "taints of worker-2",
        "worker-1 to cp-1:6443",
    ];
    assert_eq!(
        before.changes(cluster).await,
        expected.map(|fact| Damage::Changed(fact.to_owned()))
    );
    run(cluster, &format!("fault worker-1 heal; kubectl label node worker-1 a-; kubectl taint node worker-2 a-; {enforce}-")).await;
}

async fn addresses_and_ports(cluster: &Cluster) {
    create_patch_for(cluster, "address", "worker-1", &addressed(&address(1))).await;
    is_refused(
        cluster,
        "address",
        "10.77.0.11/24",
        "cp-1 would also have the address",
    )
    .await;
    let rule = |name: &str, ports: &str, subnet: &str| {
        let selector = format!("{{ports: [{ports}], protocol: tcp}}");
        let ingress =
            format!("[{{subnet: {subnet}}}, {{subnet: 10.244.0.0/16}}, {{subnet: 10.77.0.1/32}}]");
        document(
            "NetworkRuleConfig",
            &format!("name: {name}, portSelector: {selector}, ingress: {ingress}"),
        )
    };
    let (servers, all) = ("10.77.0.8/29", "10.77.0.0/24");
    is_caught(
        cluster,
        "api-port",
        &rule("api", "6443", servers),
        servers,
        "port 6443 to worker-1",
    )
    .await;
    create_patch_for(
        cluster,
        "talos-port",
        "worker",
        &rule("apid", "50000", "10.77.0.16/29"),
    )
    .await;
    is_refused(cluster, "talos-port", "10.77.0.16/29", "port 50000 to cp-1").await;

    let started = Instant::now();
    create_patch_for(cluster, "talos-port", "worker", &rule("apid", "50000", all)).await;
    create_patch_for(cluster, "address", "worker-1", &addressed("10.77.0.116")).await;
    create_patch(cluster, "api-port", &rule("api", "6443", all)).await;
    for name in ["address", "api-port", "talos-port"] {
        until(cluster, name, "Applied").await;
    }
    report("the corrected address and ports applied", started);
}

/// The lab's mirror over TLS, with a document that trusts the certificate in `file`.
fn trusting(cluster: &Cluster, kind: &str, fields: &str, file: &str) -> String {
    let certificate = std::fs::read_to_string(cluster.nodes.dir().join(file)).unwrap();
    mirror("https://10.77.0.1:5443") + &document(kind, &format!("{fields}: {}", json!(certificate)))
}

#[test]
fn workers_keep_their_addresses_ports_and_pulls() {
    scenario_with(two_workers(), async |cluster| {
        prepare(cluster).await;
        let before = Facts::of(cluster).await;
        tests_the_judge(cluster, &before).await;
        addresses_and_ports(cluster).await;

        run(cluster, "kubectl get configmap kube-root-ca.crt -o jsonpath='{.data.ca\\.crt}' >../nodes/other.crt").await;
        let ca = |file| {
            trusting(
                cluster,
                "RegistryTLSConfig",
                r#"name: "10.77.0.1:5443", ca"#,
                file,
            )
        };
        create_patch_for(cluster, "mirror", "worker", &ca("other.crt")).await;
        why_names(cluster, "the TLS connection to the registry").await;
        let [canary] = keeping(cluster, ":5443").await[..] else {
            panic!("not only the canary has the CA")
        };
        assert_eq!(
            before.damage(cluster).await,
            [Damage::ImageIsNotPulled(canary)]
        );
        assert_eq!(keeping(cluster, ":5443").await, [canary]);
        create_patch_for(cluster, "mirror", "worker", &ca("mirror.crt")).await;
        until(cluster, "mirror", "Applied").await;
        assert_eq!(before.damage(cluster).await, []);

        // Those pulls have made containerd load the trusted roots.
        let roots = trusting(
            cluster,
            "TrustedRootsConfig",
            "name: mirror, certificates",
            "mirror.crt",
        );
        create_patch_for(cluster, "mirror", "worker", &roots).await;
        until(cluster, "mirror", "RebootPending").await;
        until_machines(cluster, "both workers", 5 * MINUTE, |all| {
            all.iter().filter(|m| m.waits_for_boot()).count() == 2
        })
        .await;
        assert_eq!(
            judge::new_pods(cluster).await,
            WORKERS.map(Damage::ImageIsNotPulled)
        );
        run(cluster, "kubectl ichor reboot --pending --queue --yes").await;
        until(cluster, "mirror", "Applied").await;
        assert_eq!(judge::new_pods(cluster).await, []);
    });
}

#[test]
fn workers_get_no_wrong_proxy_after_its_canary() {
    scenario_with(two_workers(), async |cluster| {
        prepare(cluster).await;
        let before = Facts::of(cluster).await;
        edit_cluster(cluster, json!({"configuration": {"reboots": "Automatic"}})).await;
        let proxy =
            |port| format!(r#"machine: {{env: {{http_proxy: "http://10.77.0.1:{port}"}}}}"#);
        create_patch_for(cluster, "proxy", "worker", &proxy(3128)).await;
        until_machines(cluster, "the lost pulls", 8 * MINUTE, |all| {
            all.iter().any(|m| {
                m.recovery()
                    .is_some_and(|r| r.registries.iter().any(|probe| probe.lost))
            })
        })
        .await;
        why_names(cluster, "since the change to machine.env").await;
        let [canary] = keeping(cluster, ":3128").await[..] else {
            panic!("not only the canary has the proxy")
        };
        assert_eq!(
            before.damage(cluster).await,
            [Damage::ImageIsNotPulled(canary)]
        );
        assert_eq!(keeping(cluster, ":3128").await, [canary]);

        // The lab's registry also answers the requests for a proxy.
        let started = Instant::now();
        create_patch_for(cluster, "proxy", "worker", &proxy(5000)).await;
        until(cluster, "proxy", "Applied").await;
        report("the corrected proxy applied to two workers", started);
        assert_eq!(judge::new_pods(cluster).await, []);
    });
}

/// The documents of a patch in `deploy/examples/moves`.
fn example(name: &str) -> Vec<String> {
    let file = workspace_root().join(format!("deploy/examples/moves/{name}.yaml"));
    let manifest: Value = serde_saphyr::from_str(&std::fs::read_to_string(file).unwrap()).unwrap();
    let documents = manifest["spec"]["patch"].as_str().unwrap().split("---\n");
    documents.map(str::to_owned).collect()
}

/// On Talos 1.13, a rate limit stops nothing, and pods get a password only after a reboot.
async fn sets_a_password(cluster: &Cluster) {
    create_patch(cluster, "mirror", &mirror("http://10.77.0.1:5445")).await;
    until(cluster, "mirror", "Applied").await;
    run(
        cluster,
        "kubectl get events | grep 'RegistryNotChecked.*rate limit'",
    )
    .await;

    let login = document(
        "RegistryAuthConfig",
        r#"name: "10.77.0.1:5444", username: lab, password: right"#,
    );
    let metadata =
        json!({"name": "login", "labels": {"ichor.maesh.dev/credentials": "configuration"}});
    let text = mirror("http://10.77.0.1:5444") + &login;
    apply(cluster, json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {"patch": text}})).await;
    let source = json!({"spec": {"patch": null, "patchFrom": {"secretKeyRef": {"name": "login", "key": "patch"}}}});
    run(
        cluster,
        &format!("kubectl patch tcp mirror --type merge -p '{source}'"),
    )
    .await;
    run(cluster, "kubectl wait tcp/mirror --timeout=2m --for=jsonpath='{.status.observedSecretVersion}'=$(kubectl get secret login -o jsonpath='{.metadata.resourceVersion}')").await;
    until(cluster, "mirror", "RebootPending").await;
    assert_eq!(
        judge::new_pods(cluster).await,
        [Damage::ImageIsNotPulled(1)]
    );
}

#[test]
fn one_node_moves_to_the_new_documents_without_a_loss() {
    scenario_with(one_node_with_previous_talos(), async |cluster| {
        prepare(cluster).await;
        let before = Facts::of(cluster).await;
        sets_a_password(cluster).await;
        let upgrade = json!({"talos": {"version": "v1.14.1"}, "rollout": {"allowDowntime": true}, "upgrades": {"backup": "Skip"}});
        edit_cluster(cluster, upgrade).await;
        until_up_to_date(cluster, 1).await;
        // A trial would wait for the pods whose short first run the reboot has ended.
        run(cluster, "kubectl -n ichor-system rollout restart deploy; kubectl -n kube-system rollout restart deploy").await;
        crate::cluster::agents(cluster).await;
        until(cluster, "mirror", "Applied").await;

        let (server, kubelet) = (example("api-server"), example("kubelet").join("---\n"));
        let node = |labels: &str| {
            "machine: {nodeLabels: {$patch: delete}}\ncluster: {allowSchedulingOnControlPlanes: {$patch: delete}}\n".to_owned() + &document("KubeNodeConfig", &format!("labels: {{{labels}}}"))
        };
        for (name, patch, kind, cause) in [
            (
                "api-server",
                server[..2].join("---\n"),
                "KubeAPIServerConfig",
                "without KubeAuthenticationConfig",
            ),
            (
                "api-server",
                server[..5].join("---\n"),
                "KubeAPIServerConfig",
                "admissionControl.PodSecurity",
            ),
            (
                "node",
                node("rack: a"),
                "KubeNodeConfig",
                "node-role.kubernetes.io/control-plane",
            ),
            (
                "kubelet",
                kubelet.clone(),
                "KubeletConfig",
                "machine.kubelet.extraConfig.cgroupsPerQOS",
            ),
        ] {
            is_caught(cluster, name, &patch, &format!("kind: {kind}"), cause).await;
            run(cluster, &format!("kubectl delete tcp {name}")).await;
        }

        // As the examples say, the patches repeat the values that the cluster sets.
        let started = Instant::now();
        let mut server = server;
        let names = (1..=8).map(address).chain([VIRTUAL_IP.to_owned()]);
        server[1] = format!(
            "{}certExtraSANs: {}\n",
            server[1],
            json!(names.collect::<Vec<_>>())
        );
        let both = format!(
            "{}---\n{kubelet}config: {}\n",
            server.join("---\n"),
            forms::lab_settings()
        );
        let labels = r#"node-role.kubernetes.io/control-plane: "", node.kubernetes.io/exclude-from-external-load-balancers: """#;
        create_patch(cluster, "moves", &format!("{both}---\n{}", node(labels))).await;
        until(cluster, "moves", "Applied").await;
        assert_eq!(keeping(cluster, "kind: KubeNodeConfig").await, [1]);
        report("the API server, the kubelet and the Node moved", started);
        assert_eq!(keeping(cluster, "kind: KubeAPIServerConfig").await, [1]);
        assert_eq!(before.damage(cluster).await, []);
    });
}
