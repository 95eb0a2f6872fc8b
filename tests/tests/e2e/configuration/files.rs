//! One patch adds a file and tells the API server to read it, while the agent runs in the cluster.

use ichor_api::conditions::CONFIG_APPLIED;
use ichor_api::{ConditionStatus, TalosMachine};
use ichor_tests::bed::{AgentPlacement, BedOptions};
use ichor_tests::shared::SharedBed;

use super::{create, trials};
use crate::common::patches::{patch, until};
use crate::common::{SOON, Stage};

static ONE_NODE: SharedBed = SharedBed::slow(options);

const AUTHENTICATION: &str = "\
machine:
  files:
    - {path: /var/lib/oidc/config.yaml, op: create, permissions: 0o444, content: 'jwt: []'}
cluster:
  apiServer:
    extraArgs: {authentication-config: /etc/oidc/config.yaml}
    extraVolumes:
      - {hostPath: /var/lib/oidc, mountPath: /etc/oidc, readonly: true}
";

fn options() -> BedOptions {
    BedOptions {
        control_planes: 1,
        workers: 0,
        talos: "1.13".to_owned(),
        agent_placement: AgentPlacement::Nodes,
        ..super::options()
    }
}

async fn is_applied_with_one_reboot(stage: &Stage, names: &[&str], reboot: &str) {
    create(stage, &patch("oidc", "controlplane", AUTHENTICATION)).await;
    let message = until(stage, "oidc", "RebootPending").await;
    assert!(message.contains(reboot), "{message}");
    for name in names {
        let holds = |machine: &TalosMachine| {
            let held = &machine.status.as_ref().unwrap().held_changes;
            (held.len() == 2).then_some(()).ok_or(format!("{held:?}"))
        };
        stage.until_machine(name, "hold two changes", holds).await;
    }
    assert!(trials(stage).is_empty());

    for command in [&["why"][..], &["why", "tcp/oidc"], &["config", "diff"]] {
        let ran = stage.kubectl(&[&["ichor"], command].concat()).await;
        let last = ran
            .stdout
            .lines()
            .rfind(|line| line.contains("kubectl ichor reboot"));
        assert!(last.is_some_and(|line| line.contains(reboot)), "{ran:?}");
    }
    let ran = stage.kubectl(&reboot.split(' ').collect::<Vec<_>>()).await;
    assert_eq!(ran.code, 0, "{ran:?}");
    for name in names {
        stage
            .until_condition(name, CONFIG_APPLIED, ConditionStatus::True, "Applied")
            .await;
        let node = stage.machine_of(name);
        assert!(node.config().contains("authentication-config") && node.serves_api());
    }
    until(stage, "oidc", "Applied").await;
    let counts = (stage.calls_of("Reboot").len(), trials(stage).len());
    assert_eq!(counts, (names.len(), names.len()));
}

#[test]
fn one_node_tries_the_argument_after_it_has_booted_with_the_file() {
    ONE_NODE.run(async |bed| {
        let stage = &Stage::unrestored(bed).await;
        bed.agents().unwrap().wait_ready(1, SOON).await.unwrap();
        is_applied_with_one_reboot(stage, &["cp-1"], "ichor reboot cp-1 --override").await;
    });
}
