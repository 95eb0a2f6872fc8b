//! Tests leader election and failover between two agents.

use std::net::SocketAddr;

use ichor_agent::election::LEASE;
use ichor_api::names;
use ichor_tests::agents::AgentStatus;
use ichor_tests::bed::BedOptions;
use ichor_tests::shared::SharedBed;
use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use kube::api::{Patch, PatchParams};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::common;
use crate::common::{SOON, Stage, on_stage};

static BED: SharedBed = SharedBed::new(|| BedOptions {
    agents: 2,
    workers: 3,
    ..common::options()
});

fn leases(stage: &Stage) -> Api<Lease> {
    Api::namespaced(stage.admin.clone(), names::AGENT_NAMESPACE)
}

/// Whether the agent's metrics report that it is the leader.
async fn believes(agent: &AgentStatus) -> Result<bool, String> {
    let text = get(agent.http, "/metrics")
        .await
        .map_err(|e| e.to_string())?;
    match text.lines().find_map(|l| l.strip_prefix("ichor_leader ")) {
        Some("1") => Ok(true),
        Some("0") => Ok(false),
        other => Err(format!("{}: {other:?} in {text}", agent.pod)),
    }
}

async fn get(address: SocketAddr, path: &str) -> std::io::Result<String> {
    let mut stream = tokio::net::TcpStream::connect(address).await?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut text = String::new();
    stream.read_to_string(&mut text).await?;
    Ok(text)
}

/// Waits until the agent's reported leadership is `wanted`.
async fn until_believes(stage: &Stage, agent: &AgentStatus, wanted: bool) {
    let what = format!("{} to lead: {wanted}", agent.pod);
    stage
        .wait(&what, async || match believes(agent).await? {
            is if is == wanted => Ok(()),
            is => Err(format!("it leads: {is}")),
        })
        .await;
}

/// Waits until both agents are ready and returns the leader and the follower.
async fn leader_and_other(stage: &Stage) -> (AgentStatus, AgentStatus) {
    let agents = stage.bed.agents().unwrap();
    agents.wait_ready(2, SOON).await.unwrap();
    stage
        .wait("one of two to lead", async || {
            let holder = holder(stage).await;
            let all = agents.status().await;
            let (mut leads, mut others) = (Vec::new(), Vec::new());
            for agent in all {
                if believes(&agent).await? {
                    leads.push(agent);
                } else {
                    others.push(agent);
                }
            }
            match (leads.as_slice(), others.as_slice()) {
                ([one], [other]) if holder.as_ref() == Some(&one.uid) => {
                    Ok((one.clone(), other.clone()))
                }
                _ => Err(format!("{leads:?} lead, the Lease is held by {holder:?}")),
            }
        })
        .await
}

async fn holder(stage: &Stage) -> Option<String> {
    let lease = leases(stage).get_opt(LEASE).await.unwrap()?;
    lease.spec?.holder_identity
}

/// Asserts that the agent's process has not restarted or crashed.
async fn is_the_same(stage: &Stage, agent: &AgentStatus) {
    let now = stage.bed.agents().unwrap().status().await;
    let now = now.into_iter().find(|a| a.uid == agent.uid).unwrap();
    assert_eq!(
        (now.pid, now.restarts, now.crashes),
        (agent.pid, agent.restarts, agent.crashes),
        "{now:?}"
    );
}

/// Waits until this agent holds the lock for the removal of `name`.
async fn until_works(stage: &Stage, agent: &AgentStatus, name: &str) {
    let machine = stage.machine(name).await.metadata.uid.unwrap();
    let wanted = format!("removal/TalosMachine/{name}/{machine}@{}", agent.uid);
    stage
        .wait(
            &format!("the lock to be held as {wanted}"),
            async || match stage.lock_holder().await {
                Some(holder) if holder == wanted => Ok(()),
                other => Err(format!("{other:?}")),
            },
        )
        .await;
}

#[test]
fn agent_can_regain_lost_leadership() {
    on_stage(&BED, async |stage| {
        let (first, second) = leader_and_other(stage).await;
        stage.blocked_pod("worker-1").await;
        stage.delete("worker-1").await;
        stage.stands("worker-1", "DrainFailed").await;
        until_works(stage, &first, "worker-1").await;

        // Reassign the Lease. The first agent stops and the second takes over.
        let taken = json!({"spec": {"holderIdentity": second.uid}});
        leases(stage)
            .patch(LEASE, &PatchParams::default(), &Patch::Merge(taken))
            .await
            .unwrap();
        until_believes(stage, &first, false).await;
        until_believes(stage, &second, true).await;
        until_works(stage, &second, "worker-1").await;
        stage
            .stays("the first one leaves all to the second", async || {
                match (stage.lock_holder().await, believes(&first).await?) {
                    (Some(holder), false) if holder.ends_with(&second.uid) => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            })
            .await;

        // Kill the second agent. The first leads again without a restart and finishes the removal.
        let agents = stage.bed.agents().unwrap();
        agents.kill(Some(&second.pod)).await.unwrap();
        until_believes(stage, &first, true).await;
        assert_eq!(holder(stage).await.as_ref(), Some(&first.uid));
        until_works(stage, &first, "worker-1").await;
        stage.free("worker-1").await;
        stage.gone("worker-1").await;
        assert_eq!(stage.changing_calls(), ["Reset of worker-1"]);
        is_the_same(stage, &first).await;
    });
}
