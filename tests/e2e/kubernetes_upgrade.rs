//! Tests Kubernetes upgrades. Each test first resets the machines to their original version.

use ichor_api::kubernetes::{KubernetesStep, UnappliedReason};
use ichor_api::operation::OperationPhase;
use ichor_bed::sim::installer::ImageFault;
use ichor_talos::ApplyMode;
use ichor_test_env::kubernetes_upgrade::{
    MACHINES, OLD, configured, edit, on_old_version, request, system,
};
use ichor_test_env::rollout::{until, until_complete, until_reason};
use kube::Api;
use kube::api::PostParams;
use serde_json::json;

use crate::beds;

const NEW: &str = "v1.37.0";
/// The calls of a complete upgrade: one for each machine and step.
fn each_step_once() -> Vec<&'static str> {
    [&MACHINES[..3], &MACHINES].concat()
}

#[test]
fn checks_and_pulls_come_first_and_then_every_component_in_order() {
    on_old_version(&beds::SHARED_ETCD, async |env| {
        let [first, .., worker] = MACHINES.map(|name| env.machine_of(name));
        edit(
            worker,
            "ghcr.io/siderolabs/kubelet:v1.36.3",
            "mirror.example:5000/kubelet:v1.36.3-fat",
        );
        let inline = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "inline", "namespace": "kube-system"}, "data": {"by": "talos"}});
        let inline = format!(
            "---\napiVersion: v1alpha1\nkind: KubeInlineManifestConfig\nname: inline\nmanifest: '{inline}'\n"
        );
        first.reconfigure(first.config() + &inline, ApplyMode::Now);
        let before = MACHINES.map(|name| env.machine_of(name).config());
        let coredns = json!({
            "metadata": {"name": "coredns"},
            "spec": {"selector": {"matchLabels": {"k8s-app": "coredns"}}, "template": {
                "metadata": {"labels": {"k8s-app": "coredns"}},
                "spec": {"containers": [{"name": "coredns", "image": "coredns:old"}]},
            }},
        });
        let deployments = Api::<k8s_openapi::api::apps::v1::Deployment>::namespaced(
            env.admin.clone(),
            "kube-system",
        );
        deployments
            .create(
                &PostParams::default(),
                &serde_json::from_value(coredns).unwrap(),
            )
            .await
            .unwrap();
        for line in [
            "create configmap coredns --from-literal=Corefile=ours",
            "label configmap coredns kustomize.toolkit.fluxcd.io/name=dns",
            "create configmap inline --from-literal=by=user",
            "create configmap flannel",
            "create role cilium --verb=get --resource=pods",
            "label role cilium helm.toolkit.fluxcd.io/name=cilium",
            "create configmap talos-bootstrap-manifests-inventory --from-literal=kube-system_flannel__ConfigMap= --from-literal=kube-system_cilium_rbac.authorization.k8s.io_Role=",
        ] {
            system(env, line).await;
        }
        let foreign = "get configmap coredns inline flannel -o yaml";
        let untouched = system(env, foreign).await;

        edit(
            worker,
            "-fat\n",
            "-fat\nextraArgs: {feature-gates: SidecarContainers=true, containerd: /run/socket}\n",
        );
        env.bed
            .sim()
            .registry()
            .set_fault("v1.37.0-fat", Some(ImageFault::Missing));
        request(env, "minor", NEW).await;
        let message = until_reason(env, "minor", "RemovedFeatureInUse")
            .await
            .status
            .unwrap()
            .message;
        for name in ["worker-2", "SidecarContainers", "containerd"] {
            assert!(message.contains(name), "{message}");
        }
        worker.reconfigure(before[4].clone(), ApplyMode::Now);
        let blocked = until_reason(env, "minor", "ImageUnavailable").await;
        assert_eq!(blocked.kubernetes_step(), KubernetesStep::Preflight);
        assert!(env.changing_calls().is_empty());

        env.bed.sim().registry().set_fault("v1.37.0-fat", None);
        for step in [KubernetesStep::Kubelet, KubernetesStep::Manifests] {
            until(env, "minor", "the next step", |o| {
                o.kubernetes_step() >= step
            })
            .await;
        }
        assert!(until_complete(env, "minor").await.is_empty());
        assert_eq!(configured(env), each_step_once());
        assert_eq!(env.changing_calls().len(), each_step_once().len());
        for (name, before) in MACHINES.into_iter().zip(before) {
            assert_eq!(env.machine_of(name).config(), before.replace(OLD, NEW));
            let node = env.nodes().get(name).await.unwrap();
            assert_eq!(node.status.unwrap().node_info.unwrap().kubelet_version, NEW);
        }
        assert!(
            worker
                .pulled()
                .iter()
                .any(|image| image.ends_with("kube-proxy:v1.37.0"))
        );

        let images = system(env, "get deploy/coredns ds/kube-proxy -o jsonpath={.items[*].spec.template.spec.containers[0].image}").await;
        assert_eq!(
            images,
            "registry.example/coredns:v1.14.2 registry.k8s.io/kube-proxy:v1.37.0"
        );
        let managers = deployments
            .get("coredns")
            .await
            .unwrap()
            .metadata
            .managed_fields
            .unwrap();
        assert!(
            managers
                .iter()
                .any(|f| f.manager.as_deref() == Some("talos")
                    && f.operation.as_deref() == Some("Apply"))
        );
        assert_eq!(system(env, foreign).await, untouched);
        let ended = until(env, "minor", "the report", |o| {
            o.phase() == OperationPhase::Complete
        })
        .await;
        let report = ended
            .status
            .unwrap()
            .kubernetes
            .unwrap()
            .unapplied_manifests;
        assert_eq!(
            report
                .iter()
                .map(|m| (m.object.as_str(), m.reason))
                .collect::<Vec<_>>(),
            [
                (
                    "ConfigMap kube-system/inline",
                    UnappliedReason::UserManifest
                ),
                ("ConfigMap kube-system/coredns", UnappliedReason::Flux),
                ("Role kube-system/cilium", UnappliedReason::Flux),
                ("ConfigMap kube-system/flannel", UnappliedReason::Obsolete),
            ]
        );
    });
}
