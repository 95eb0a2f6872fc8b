//! Settings that Talos 1.14 accepts in only one of their two forms.

use ichor_fake_talos::TalosVersion::V1_14;

use super::fixture::on_cluster;
use super::{WORKERS, allow, create, delete, document, having, replace, until, until_unpatched};
use crate::clock;
use crate::world::Topology::Single;

#[test]
fn kubelet_mounts_are_refused_beside_the_document_and_applied_without_it() {
    on_cluster(Single, 1, V1_14, async |world| {
        let mounts = "machine: {kubelet: {extraMounts: [{destination: /var/a, type: bind, source: /var/a}]}}\n";
        create(world, "mounts", WORKERS[0], mounts);
        let message = until(world, "mounts", "Refused").await;
        assert!(
            message.contains("KubeletConfig") && message.contains("$patch: delete"),
            "{message}"
        );
        assert_eq!(having(world, "extraMounts"), [""; 0]);

        let deletion = document("KubeletConfig", "$patch: delete");
        replace(world, "mounts", &format!("{mounts}---\n{deletion}"));
        let lost = "machine.kubelet.defaultRuntimeSeccompProfileEnabled";
        clock::minutes(2).await;
        assert!(until(world, "mounts", "Refused").await.contains(lost));
        allow(world, "mounts", "machine.kubelet");
        until(world, "mounts", "Applied").await;
        let config = world.machine(WORKERS[0]).config();
        assert!(config.contains("extraMounts") && config.contains("kubelet:v1.36.3"));
        assert!(!config.contains("KubeletConfig"));

        delete(world, "mounts");
        until_unpatched(world).await;
        let config = world.machine(WORKERS[0]).config();
        assert!(config.contains("KubeletConfig") && !config.contains("extraMounts"));
    });
}
