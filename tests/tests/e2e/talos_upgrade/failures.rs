//! Images that do not boot, and requests that must not reach the installer.

use ichor_api::installation::InstallationState;
use ichor_api::operation::OperationPhase;
use ichor_tests::sim::installer::ImageFault;
use serde_json::json;

use super::{WORKER, new_version, on_bed, receivers, resume, set_fault, until_paused, upgrade};
use crate::common::SOON;
use crate::rollout::{kubectl, until, until_complete, until_reason};

/// talm#175 and talos#9369
#[test]
fn a_fallback_boot_pauses_and_only_a_resume_installs_again() {
    on_bed(async |stage| {
        let version = new_version(stage, WORKER);
        set_fault(stage, &version, Some(ImageFault::FallsBack));
        let name = upgrade(stage, &[WORKER, "worker-2"], &version).await;
        assert_eq!(
            until_paused(stage, &name, "FallbackBoot").await.state,
            InstallationState::FellBack
        );
        let is_paused = async || {
            (receivers(stage, "Upgrade") == [WORKER])
                .then_some(())
                .ok_or_else(|| "another installation".to_owned())
        };
        stage.stays("the rollout is paused", is_paused).await;

        set_fault(stage, &version, None);
        resume(stage, &name).await;
        until_complete(stage, &name).await;
        assert_eq!(receivers(stage, "Upgrade"), [WORKER, WORKER, "worker-2"]);
        assert_eq!(stage.machine_of(WORKER).system().version, version);
    });
}

/// Earlier releases admitted any image without `override`.
#[test]
fn an_upgrade_that_an_earlier_release_declined_never_starts() {
    on_bed(async |stage| {
        let (agents, version) = (stage.bed.agents().unwrap(), new_version(stage, WORKER));
        set_fault(stage, &version, Some(ImageFault::Missing));
        let name = upgrade(stage, &[WORKER], &version).await;
        until_reason(stage, &name, "InstallerUnavailable").await;
        agents.kill(None).await.unwrap();
        set_fault(stage, &version, None);
        let declined = json!([{"op": "replace", "path": "/status", "value": {"conditions": [{
            "type": "Progressing", "status": "False", "reason": "NotActedOn", "message": "recorded",
            "lastTransitionTime": "2026-01-01T00:00:00Z",
        }]}}]);
        kubectl(
            stage,
            &format!("patch talosoperation {name} --subresource=status --type=json -p {declined}"),
        )
        .await;
        agents.start_again(None).await.unwrap();
        agents.wait_ready(1, SOON).await.unwrap();
        let ended = until(stage, &name, "its end", |o| o.phase().is_over()).await;
        assert_eq!(ended.phase(), OperationPhase::Failed);
        assert_eq!(receivers(stage, "Upgrade"), [""; 0]);
    });
}
