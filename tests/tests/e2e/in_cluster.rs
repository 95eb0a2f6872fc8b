//! The agent runs on the machines that it manages and depends on their API servers.

mod api_server;
pub mod single_node;
pub mod three_nodes;

use ichor_api::machine::EntryState;
use ichor_api::{TalosMachine, names};
use ichor_tests::bed::objects::NAMESPACE;
use ichor_tests::bed::{AgentPlacement, BedOptions};
use k8s_openapi::api::events::v1::Event;
use kube::Api;
use kube::api::{DeleteParams, ListParams, PostParams};

use crate::common::patches::{patch, patches};
use crate::common::{self, SOON, Stage};

const EVENT_TTL: &str = "cluster: {apiServer: {extraArgs: {event-ttl: 2h}}}";

/// A cluster without workers, with both replicas of the agent on its control planes.
pub fn all_purpose(control_planes: usize) -> BedOptions {
    let mut options = BedOptions {
        control_planes,
        workers: 0,
        agents: 2,
        agent_placement: AgentPlacement::Nodes,
        ..common::options()
    };
    options
        .agent_args
        .retain(|arg| !arg.starts_with("--configuration-"));
    options
        .agent_args
        .push("--configuration-trial=40s".to_owned());
    options
}

async fn until_agents_are_ready(stage: &Stage) {
    stage
        .bed
        .agents()
        .unwrap()
        .wait_ready(2, SOON)
        .await
        .unwrap();
}

/// Creates a patch for cp-1.
async fn create_patch(stage: &Stage, name: &str, text: &str) {
    let mut patch = patch(name, "controlplane", text);
    patch.spec.target.role = None;
    patch.spec.target.machines = Some(vec!["cp-1".to_owned()]);
    patches(stage)
        .create(&PostParams::default(), &patch)
        .await
        .unwrap();
}

/// Deletes a patch, and waits until cp-1 has no record of it.
async fn delete_patch(stage: &Stage, name: &str) {
    until_agents_are_ready(stage).await;
    patches(stage)
        .delete(name, &DeleteParams::default())
        .await
        .unwrap();
    let is_forgotten = |machine: &TalosMachine| {
        let entries = &machine.status.as_ref().unwrap().configuration;
        let is_done = entries
            .iter()
            .all(|e| e.patch != name && e.state == EntryState::Applied);
        is_done.then_some(()).ok_or(format!("{entries:?}"))
    };
    stage
        .until_machine("cp-1", "forget the patch", is_forgotten)
        .await;
}

fn trials(stage: &Stage) -> usize {
    let calls = stage.calls_of("ApplyConfiguration");
    calls
        .iter()
        .filter(|call| call.request["mode"] == "TRY")
        .count()
}

/// The notes of all Events with `reason`.
async fn events(stage: &Stage, reason: &str) -> Vec<String> {
    let api: Api<Event> = Api::namespaced(stage.admin.clone(), NAMESPACE);
    let params = ListParams::default().fields(&format!("reason={reason}"));
    let events = api.list(&params).await.unwrap();
    events.into_iter().filter_map(|event| event.note).collect()
}

async fn kubectl(stage: &Stage, line: &str) -> String {
    let args: Vec<_> = line.split(' ').collect();
    let Ok(ran) = tokio::time::timeout(SOON, stage.kubectl(&args)).await else {
        panic!("kubectl {line} did not finish\n{}", stage.picture().await);
    };
    assert_eq!(ran.code, 0, "{line}: {ran:?}");
    ran.stdout
}

/// The phase of each agent pod on `node`.
async fn agent_phases(stage: &Stage, node: &str) -> String {
    let pods = format!(
        "get pods -n {} --field-selector=spec.nodeName={node}",
        names::AGENT_NAMESPACE
    );
    kubectl(stage, &(pods + " -o jsonpath={.items[*].status.phase}")).await
}
