//! Finds the control planes that cannot be relied on while another one is down.

use futures::future::join_all;
use ichor_api::{TalosMachine, names};
use ichor_k8s::DirectReader;
use ichor_rules::count::counts_as_approved;
use ichor_talos::config::TalosConfig;
use ichor_text::shell::Command;
use k8s_openapi::api::core::v1::Node;
use kube::{Client, ResourceExt as _};

use crate::probe::control_plane::{self, NotReady};
use crate::probe::facts::Answer;
use crate::probe::{node_name, who};
use crate::runtime::context::Context;

/// Why a control plane cannot be relied on.
enum Concern {
    /// Another tool may be about to reboot the machine.
    Maintenance(String),
    /// Its API server, controller manager or scheduler is not ready.
    Components { machine: String, cause: NotReady },
}

/// What the other control planes must have ready.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Needed {
    AllComponents,
    /// For a Kubernetes upgrade, whose later steps may repair the other components.
    ApiServer,
}

/// Describes each such control plane other than `target`. An unreachable one is left to the quorum check.
pub(crate) async fn leaving(
    ctx: &Context,
    client: &Client,
    config: &TalosConfig,
    machines: &[TalosMachine],
    target: &str,
    needed: Needed,
) -> Vec<String> {
    let is_target = |m: &&TalosMachine| m.metadata.name.as_deref() == Some(target);
    let peers = machines
        .iter()
        .filter(|m| counts_as_approved(m) && !m.is_being_deleted() && !is_target(m));
    let concerns = join_all(peers.map(|peer| concern(ctx, client, config, peer))).await;
    let mut concerns: Vec<Concern> = concerns.into_iter().flatten().collect();
    concerns.retain(|concern| match concern {
        Concern::Components { cause, .. } if needed == Needed::ApiServer => {
            cause.may_affect_api_server()
        }
        _ => true,
    });
    let is_components = |concern: &Concern| matches!(concern, Concern::Components { .. });
    // Otherwise no control plane could be repaired when the same fault affects several.
    if concerns.iter().any(is_components)
        && let Some(target) = machines.iter().find(is_target)
        && let Some(node) = node_name(target, None)
        && let Some(answer) = probe(ctx, config, target).await
        && let Err(own @ (NotReady::StaticPods(_) | NotReady::ApiServer(_))) =
            control_plane::check(client, &node, &answer).await
    {
        // The target may still run the only working API server.
        concerns.retain(|concern| match concern {
            Concern::Maintenance(_) => true,
            Concern::Components { cause, .. } => {
                cause.may_affect_api_server() && !own.may_affect_api_server()
            }
        });
    }
    let message = |concern| match concern {
        Concern::Maintenance(message) => message,
        Concern::Components { machine, cause } => format!("{machine} is not ready ({cause})"),
    };
    concerns.into_iter().map(message).collect()
}

/// Describes the maintenance of `machine` itself, if someone else has cordoned it.
pub(crate) async fn maintenance(client: &Client, machine: &TalosMachine) -> Option<String> {
    let node_name = node_name(machine, None)?;
    let reader = DirectReader::new(client.clone());
    let node = reader.get_cluster::<Node>(&node_name).await.ok()??;
    is_cordoned_externally(&node).then(|| {
        let cordoned = cordoned(&machine.name_any(), &node_name);
        format!("{cordoned}, so another tool may take down the next one")
    })
}

fn cordoned(machine: &str, node: &str) -> String {
    let uncordon = Command::new("kubectl uncordon").arg(node);
    format!("{machine} is cordoned (if no maintenance is planned: {uncordon})")
}

async fn probe(ctx: &Context, config: &TalosConfig, machine: &TalosMachine) -> Option<Answer> {
    let deadline = ctx.settings.etcd_deadline;
    let talos = ctx.connect(config, &machine.spec.address);
    who(&talos.ok()?, false, deadline).await.ok()
}

async fn concern(
    ctx: &Context,
    client: &Client,
    config: &TalosConfig,
    peer: &TalosMachine,
) -> Option<Concern> {
    let (name, answer) = (peer.name_any(), probe(ctx, config, peer).await);
    let node_name = node_name(peer, answer.as_ref().and_then(|a| a.node_name.as_deref()))?;
    let node = DirectReader::new(client.clone())
        .get_cluster::<Node>(&node_name)
        .await;
    Some(Concern::Maintenance(match (answer, node) {
        (Some(answer), _) if !answer.running => {
            format!("{name} is in the Talos stage {}", answer.stage)
        }
        (_, Err(error)) => format!("the Node of {name} cannot be read ({error})"),
        (_, Ok(Some(node))) if is_cordoned_externally(&node) => cordoned(&name, &node_name),
        (answer, Ok(_)) => {
            let cause = control_plane::check(client, &node_name, &answer?)
                .await
                .err()?;
            return Some(Concern::Components {
                machine: name,
                cause,
            });
        }
    }))
}

fn is_cordoned_externally(node: &Node) -> bool {
    node.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true)
        && !node.annotations().contains_key(names::CORDONED_BY)
}
