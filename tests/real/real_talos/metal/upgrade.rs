//! Talos' own installer upgrades the emulated machine, which boots from its disk through UEFI.

use std::time::Instant;

use ichor_api::conditions::READY;
use ichor_api::operation::OperationPhase;
use ichor_api::{ConditionStatus, TalosOperation};
use ichor_bed::bed::objects::{CLUSTER, NAMESPACE};
use ichor_bed::real_talos::{self, RealTalos};
use ichor_talos::lifecycle::{InstallerRun, Namespace};
use ichor_talos::{CallError, ClientOptions, TalosClient, TalosConfig};
use kube::Api;
use kube::api::PostParams;
use serde_json::{Value, json};

use super::{LATE, managing};
use ichor_test_env::talos_api::Gate;
use ichor_test_env::{SOON, TestEnv};

#[test]
fn the_real_installer_upgrades_and_rolls_back_a_machine() {
    real_talos::isolated_test(upgrade).unwrap();
}

async fn upgrade() {
    let begun = Instant::now();
    let say = |what: &str| println!("proof: {:>4} s  {what}", begun.elapsed().as_secs());
    let real = RealTalos::start(2).await.unwrap();
    real.power_on_from_disk().await.unwrap();
    let repository = format!("factory.test/metal-installer/{}", "ab".repeat(32));
    for tag in ["v1.14.1", "v1.14.2", "fake"] {
        real.push_installer(&repository, tag).await.unwrap();
    }
    let env = managing(&real, 2).await;
    env.declare_real(4, true).await;
    env.until_condition("cp-4", READY, ConditionStatus::True, "Healthy")
        .await;
    real.voters(3).await.unwrap();
    let image = connect(&real).booted_image().await.unwrap();
    assert!(!image.secure_boot, "{image:?}");
    assert_eq!(image.factory.as_deref(), Some("factory.test"));
    say("cp-4 has booted v1.14.1 from its disk and joined");

    Box::pin(check_detached_installer(&real, &env, &repository)).await;
    say("an installer outlives its connection, excludes a second one, and logs its exit code");

    let target = json!({"machines": ["cp-4"]});
    let member = env.machine("cp-4").await.identity().etcd_member_id;
    let agents = env.bed.agents().unwrap();
    agents.failpoint("install-after-call", None).await.unwrap();
    agents.wait_ready(1, LATE).await.unwrap();
    create(
        &env,
        "upgrade",
        json!({"upgrade": {"talos": "v1.14.2", "target": target}}),
    )
    .await;
    env.until_stopped("install-after-call").await;
    let talos = connect(&real);
    let record = env.machine("cp-4").await.installation().cloned().unwrap();
    assert_eq!(
        talos
            .installer_log()
            .await
            .unwrap()
            .run_since(&record.log_cursor),
        InstallerRun::Started {
            image: record.resolved_image,
            exit_code: Some(0)
        }
    );
    assert_eq!(talos.version().await.unwrap().tag, "v1.14.1");
    say("the real installer has run, and the agent died before recording that");
    agents.start_again(None).await.unwrap();
    until_complete(&env, "upgrade").await;
    assert_eq!(connect(&real).version().await.unwrap().tag, "v1.14.2");
    let machine = env.machine("cp-4").await;
    assert_eq!(
        machine.installation().unwrap().log_cursor,
        record.log_cursor,
        "installed twice"
    );
    // With an older systemd stub, Talos detects the UKI only after an installer has run.
    assert!(connect(&real).booted_image().await.unwrap().uki);
    say("cp-4 has booted v1.14.2");

    create(&env, "rollback", json!({"rollback": {"target": target}})).await;
    until_complete(&env, "rollback").await;
    assert_eq!(connect(&real).version().await.unwrap().tag, "v1.14.1");
    assert_eq!(env.machine("cp-4").await.identity().etcd_member_id, member);
    say("cp-4 has rolled back to v1.14.1");
}

/// Checks the behavior on which the recovery from a lost response depends.
async fn check_detached_installer(real: &RealTalos, env: &TestEnv, repository: &str) {
    let talos = connect(real);
    let missing = talos
        .pull_image(&format!("{repository}:v1.14.99"), Namespace::System, LATE)
        .await;
    assert!(
        matches!(
            missing,
            Err(CallError::Refused {
                code: tonic::Code::NotFound,
                ..
            })
        ),
        "{missing:?}"
    );
    let image = talos
        .pull_image(&format!("{repository}:fake"), Namespace::System, LATE)
        .await
        .unwrap();
    let cursor = talos.installer_log().await.unwrap().cursor();
    let run = async || talos.installer_log().await.unwrap().run_since(&cursor);
    assert_eq!(run().await, InstallerRun::NotStarted);

    let until_installing = async |wanted: bool| {
        let check = async || {
            let found = talos.is_installing().await;
            (found == Ok(wanted))
                .then_some(())
                .ok_or(format!("{found:?}"))
        };
        env.wait("the installer's process", check).await;
    };
    {
        let (mut gate, connection) = (Gate::open().await, connect(real));
        let permit = gate.permit().await;
        tokio::select! {
            ended = connection.install(permit, &image, LATE) => panic!("the installer ended unobserved: {ended:?}"),
            () = until_installing(true) => {}
        }
    }
    let mut gate = Gate::open().await;
    let second = talos.install(gate.permit().await, &image, LATE).await;
    assert!(
        matches!(
            second,
            Err(CallError::Refused {
                code: tonic::Code::FailedPrecondition,
                ..
            })
        ),
        "{second:?}"
    );
    until_installing(false).await;
    assert_eq!(
        run().await,
        InstallerRun::Started {
            image,
            exit_code: Some(7)
        }
    );
}

/// The emulated machine responds slowly while it unpacks an image.
fn connect(real: &RealTalos) -> TalosClient {
    let config = TalosConfig::parse(&real.talosconfig().unwrap(), jiff::Timestamp::now()).unwrap();
    let options = ClientOptions {
        connect_timeout: SOON / 2,
        read_deadline: SOON,
    };
    TalosClient::connect_with(&config, &real_talos::address(4), options).unwrap()
}

async fn create(env: &TestEnv, name: &str, mut spec: Value) {
    spec["clusterRef"] = json!({"name": CLUSTER});
    let operation =
        serde_json::from_value(json!({"metadata": {"name": name}, "spec": spec})).unwrap();
    let api: Api<TalosOperation> = Api::namespaced(env.admin.clone(), NAMESPACE);
    api.create(&PostParams::default(), &operation)
        .await
        .unwrap();
}

async fn until_complete(env: &TestEnv, name: &str) {
    let has_stopped = |o: &TalosOperation| {
        (o.phase().is_over() || o.phase() == OperationPhase::Paused)
            .then(|| o.clone())
            .ok_or(format!("{:?}", o.status))
    };
    let ended = env
        .history
        .operations
        .until(env, name, "its end", has_stopped)
        .await;
    assert_eq!(
        ended.phase(),
        OperationPhase::Complete,
        "{:?}",
        ended.status
    );
}
