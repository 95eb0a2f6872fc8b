//! Finds the control planes that cannot be relied on while another one is down.

use futures::future::join_all;
use ichor_api::TalosMachine;
use ichor_k8s::DirectReader;
use ichor_k8s::reader::ReadError;
use ichor_rules::peers::{Concern, Outage, Peers, is_peer};
use ichor_talos::config::TalosConfig;
use k8s_openapi::api::core::v1::Node;
use kube::{Client, ResourceExt as _};

use crate::probe::api_server::ProbeError::{Rejected, Unreachable};
use crate::probe::api_server::{self, Serving};
use crate::probe::control_plane;
use crate::probe::facts::Answer;
use crate::probe::{node_name, who};
use crate::runtime::context::Context;

/// Reads the state of the control planes. An unreachable one is left to the quorum check.
pub(crate) async fn read(
    ctx: &Context,
    client: &Client,
    config: &TalosConfig,
    machines: &[TalosMachine],
    target: &str,
) -> Peers {
    let others = machines.iter().filter(|m| is_peer(m, target));
    let concerns = join_all(others.map(|peer| concern(ctx, client, config, peer))).await;
    let mut peers = Peers {
        concerns: concerns.into_iter().flatten().collect(),
        ..Peers::default()
    };
    if peers
        .concerns
        .iter()
        .any(|concern| concern.outage.is_some())
        && let Some(target) = machines.iter().find(|m| m.name_any() == target)
        && let Some(node) = node_name(target, None)
        && let Some((answer, serving)) = probe(ctx, config, target).await
        && let Err(own) = control_plane::check(client, &node, &answer, serving).await
    {
        peers.own = Some(own.outage());
        peers.is_own_doubtful = matches!(
            own,
            control_plane::NotReady::Probe(Unreachable(_) | Rejected(_))
        );
    }
    peers
}

/// Describes the maintenance of `machine` itself, if someone else has cordoned it or may have.
pub(crate) async fn maintenance(client: &Client, machine: &TalosMachine) -> Option<Concern> {
    let (name, reader) = (machine.name_any(), DirectReader::new(client.clone()));
    let mut concern = match reader.get_cluster::<Node>(&node_name(machine, None)?).await {
        Ok(node) => Concern::cordon(&name, &node?)?,
        Err(error) => return Some(unread_node(&name, &error)),
    };
    concern.message += ", so another tool may take down the next one";
    Some(concern)
}

fn unread_node(machine: &str, error: &ReadError) -> Concern {
    Concern::maintenance(format!("the Node of {machine} cannot be read ({error})"))
}

async fn probe(
    ctx: &Context,
    config: &TalosConfig,
    machine: &TalosMachine,
) -> Option<(Answer, Serving)> {
    let deadline = ctx.settings.etcd_deadline;
    let talos = ctx.connect(config, &machine.spec.address).ok()?;
    let answer = who(&talos, false, deadline).await.ok()?;
    let serving = Box::pin(api_server::serving(ctx, machine, &talos)).await;
    Some((answer, serving))
}

async fn concern(
    ctx: &Context,
    client: &Client,
    config: &TalosConfig,
    peer: &TalosMachine,
) -> Option<Concern> {
    let (name, (answer, serving)) = (peer.name_any(), probe(ctx, config, peer).await.unzip());
    let node_name = node_name(peer, answer.as_ref().and_then(|a| a.node_name.as_deref()))?;
    let node = DirectReader::new(client.clone())
        .get_cluster::<Node>(&node_name)
        .await;
    Some(match (answer, node) {
        (Some(answer), _) if !answer.running => {
            Concern::maintenance(format!("{name} is in the Talos stage {}", answer.stage))
        }
        (_, Err(error)) => unread_node(&name, &error),
        (_, Ok(Some(node))) if let Some(cordon) = Concern::cordon(&name, &node) => cordon,
        // The quorum check knows nothing of the API server.
        (None, Ok(Some(node)))
            if super::node::is_ready(&node) && peer.has_unresponsive_api_server() =>
        {
            Concern::components(
                &name,
                Outage::ApiServer,
                "its API server did not respond to the last request for /readyz",
            )
        }
        (answer, Ok(_)) => {
            let cause = control_plane::check(client, &node_name, &answer?, serving?)
                .await
                .err()?;
            Concern::components(&name, cause.outage(), cause)
        }
    })
}

#[cfg(test)]
mod tests {
    use ichor_fake_kubernetes::objects::{machine, object, typed};
    use ichor_fake_kubernetes::resources::NODE;
    use ichor_fake_kubernetes::{Api, RequestFault};
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn an_unreadable_node_may_be_in_maintenance() {
        let fields = json!({"spec": {"nodeName": "cp-1"}});
        let machine = typed(machine("cp-1", "controlplane", 1), fields);
        let api = Api::default();
        for (spec, waits) in [(json!({"unschedulable": true}), true), (json!({}), false)] {
            api.put(object(NODE, "cp-1", json!({"spec": spec})));
            assert_eq!(maintenance(&api.client(), &machine).await.is_some(), waits);
        }
        api.fail("/nodes", RequestFault::Status(500));
        assert!(maintenance(&api.client(), &machine).await.is_some());
    }
}
