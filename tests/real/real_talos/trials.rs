//! Real Talos accepts some settings that it cannot use. Trials must detect them, and their repair.

use ichor_bed::real_talos::{self, RealTalos};
use ichor_bed::wait::until;
use ichor_talos::ApplyMode;
use ichor_yaml_edit::File;
use serde_json::json;

use ichor_test_env::SOON;
use ichor_test_env::talos_api::Gate;

const CONTROLLERS: [&str; 2] = [
    "k8s.KubeletSpecController",
    "k8s.RenderConfigsStaticPodController",
];

#[test]
fn a_wrong_node_ip_audit_policy_and_kubelet_field_are_detected() {
    real_talos::isolated_test(async || {
        let real = RealTalos::start(1).await.unwrap();
        let client = real.client(1).unwrap();
        let right = client.configuration().await.unwrap();
        let mut wrong = right.clone();
        for (kind, path, value) in [
            (
                "KubeNodeConfig",
                ["nodeIP", "validSubnets"],
                json!(["192.0.2.0/24"]),
            ),
            (
                "KubeAuditPolicyConfig",
                ["configuration", "rulez"],
                json!(1),
            ),
            (
                "KubeletConfig",
                ["config", "serializeImagePull"],
                json!(false),
            ),
        ] {
            let file = File::read(&wrong).unwrap();
            wrong = file
                .set(file.find(Some(kind)).unwrap(), &path, &value)
                .unwrap();
        }
        for (from, to, is_wrong) in [(&right, &wrong, true), (&wrong, &right, false)] {
            let mut gate = Gate::open().await;
            client
                .reconfigure(gate.permit().await, from, to, ApplyMode::Now, SOON)
                .await
                .unwrap();
            let detected = until(SOON, "the checks to follow the configuration", async || {
                let stale = client.stale_node_ip().await.unwrap();
                let failing = client.failing_controllers().await.unwrap();
                let agrees = stale.is_some() == is_wrong
                    && CONTROLLERS
                        .iter()
                        .all(|name| failing.contains(*name) == is_wrong);
                let seen = format!("{stale:?}, {failing:?}");
                if agrees { Ok(seen) } else { Err(seen) }
            });
            println!("wrong: {is_wrong}: {}", detected.await.unwrap());
        }
    })
    .unwrap();
}
