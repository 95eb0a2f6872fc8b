//! A crash never causes a second installation.

use ichor_agent::failpoint::POINTS;
use ichor_tests::sim::installer::ImageFault;

use super::{
    WORKER, assert_upgraded_once, new_version, omit_kubelet_image, on_bed, set_fault, upgrade,
};
use crate::common::{SOON, Stage};
use crate::rollout::until_complete;

/// Starts an upgrade whose agent dies at `point`. Returns the operation's name and the version.
async fn crash_at(stage: &Stage, machine: &str, point: &str) -> (String, String) {
    let (agents, version) = (stage.bed.agents().unwrap(), new_version(stage, machine));
    agents.failpoint(point, None).await.unwrap();
    agents.wait_ready(1, SOON).await.unwrap();
    let name = upgrade(stage, &[machine], &version).await;
    stage.until_stopped(point).await;
    (name, version)
}

async fn restart(stage: &Stage) {
    let agents = stage.bed.agents().unwrap();
    agents.start_again(None).await.unwrap();
    agents.wait_ready(1, SOON).await.unwrap();
}

async fn until_installing(stage: &Stage) {
    let check = async || {
        stage
            .machine_of(WORKER)
            .is_installing()
            .then_some(())
            .ok_or_else(String::new)
    };
    stage.wait("the installer to start", check).await;
}

#[test]
fn an_agent_that_dies_during_the_installation_finds_its_result_in_the_log() {
    on_bed(async |stage| {
        let version = new_version(stage, WORKER);
        let (agents, worker) = (stage.bed.agents().unwrap(), stage.machine_of(WORKER));
        set_fault(stage, &version, Some(ImageFault::InstallerHangs));
        let name = upgrade(stage, &[WORKER], &version).await;
        until_installing(stage).await;
        agents.kill(None).await.unwrap();
        assert!(worker.is_installing());
        set_fault(stage, &version, None);
        restart(stage).await;
        until_complete(stage, &name).await;
        assert_upgraded_once(stage, WORKER, &version).await;
    });
}

#[test]
#[ignore = "make proof: every named point takes minutes"]
fn killed_at_every_named_point_a_machine_is_installed_once() {
    let points: Vec<_> = POINTS
        .iter()
        .filter(|p| p.starts_with("install") || p.starts_with("reboot"))
        .collect();
    for (index, point) in points.iter().enumerate() {
        on_bed(async |stage| {
            println!("-- {point}");
            let machine = if index.is_multiple_of(3) {
                "cp-2"
            } else {
                WORKER
            };
            if point.contains("-pin-") {
                omit_kubelet_image(stage, machine);
            }
            let (name, version) = crash_at(stage, machine, point).await;
            if index.is_multiple_of(4) {
                stage
                    .bed
                    .agents()
                    .unwrap()
                    .start_new_pods(None, SOON)
                    .await
                    .unwrap();
            } else {
                restart(stage).await;
            }
            until_complete(stage, &name).await;
            assert_upgraded_once(stage, machine, &version).await;
        });
    }
    println!(
        "proof: killed at {} points of a Talos upgrade: 0 installed twice",
        points.len()
    );
}
