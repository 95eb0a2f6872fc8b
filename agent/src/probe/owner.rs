//! Decides which TalosMachine owns a machine that several objects refer to. Only the owner's
//! operations may send requests to the machine.

use std::sync::Arc;

use futures::future::join_all;
use ichor_api::machine::MachineIdentity;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_gitops::TrackingDecision;
use ichor_gitops::tracking::{ArgoCdMark, Subject, Tracking, track_all};
use ichor_k8s::reader::ReadError;
use ichor_rules::taken_back::with_taken_back;
use ichor_rules::unique::{Same, is_of_one_cluster, older, recorded_by};
use ichor_text::shell::Command;

use crate::runtime::context::Context;

/// Another TalosMachine that owns the machine which this one refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
    /// The names of the owner and its cluster.
    pub name: String,
    /// How the machine was matched.
    pub same: Same,
    /// The part of its recorded identity that this TalosMachine may keep.
    pub left: MachineIdentity,
}

/// The fields of `identity` that identify a machine across all clusters, plus its Node name.
pub fn marks(identity: &MachineIdentity) -> MachineIdentity {
    MachineIdentity {
        hardware_uuid: identity.hardware_uuid.clone(),
        node_id: identity.node_id.clone(),
        node_uid: identity.node_uid.clone(),
        node_name: identity.node_name.clone(),
        ..MachineIdentity::default()
    }
}

/// Whether another TalosMachine has also recorded the machine `seen`. Uses the watch cache and
/// makes no API requests.
pub fn is_doubtful(ctx: &Context, machine: &TalosMachine, seen: &MachineIdentity) -> bool {
    let others = ctx.watched();
    let records = recorded_by(machine, seen, others.iter().map(AsRef::as_ref));
    records.iter().any(|record| record.same == Same::Machine)
}

/// Finds the owner of the machine `seen` with direct reads. A Git-managed object wins, then the
/// first to record it. Unapproved machines have no recorded identity, so they are probed.
pub async fn read(
    ctx: &Context,
    machine: &TalosMachine,
    seen: &MachineIdentity,
) -> Result<Option<Owner>, ReadError> {
    Ok(read_all(ctx, machine, seen).await?.0)
}

/// Like [`read`], but also returns all clusters.
pub async fn read_all(
    ctx: &Context,
    machine: &TalosMachine,
    seen: &MachineIdentity,
) -> Result<(Option<Owner>, Vec<TalosCluster>), ReadError> {
    let mut others = ctx.reader.machines_recorded_as(seen).await?;
    let clusters = ctx.reader.list_all::<TalosCluster>().await?;
    // Add the other TalosMachines that are waiting to be recreated. They are saved in the cluster's
    // status before they are deleted, so the clusters are read last.
    for cluster in &clusters {
        others.extend(with_taken_back(cluster, std::slice::from_ref(machine)));
    }
    others.retain(|other| other.metadata.uid != machine.metadata.uid);
    for record in recorded_by(machine, seen, &others) {
        let keeps = match record.same {
            Same::Machine => comes_first(ctx, record.of, machine, record.first).await,
            Same::Hardware => {
                let recorded = record.of.identity().node_id;
                !answers_as(ctx, &clusters, record.of, recorded.as_ref()).await
            }
        };
        if keeps {
            let owner = owner(machine, record.of, record.same);
            return Ok((Some(owner), clusters));
        }
    }
    let unseen = unidentified_rivals(ctx, machine).await;
    let asked = unseen.iter().map(async |other| {
        let by_name = seen.node_name.is_some()
            && other.spec.node_name == seen.node_name
            && is_of_one_cluster(other, machine);
        (by_name || answers_as(ctx, &clusters, other, seen.node_id.as_ref()).await)
            && comes_first(ctx, other, machine, older(other, machine)).await
    });
    let first = join_all(asked).await.into_iter().position(|first| first);
    let owner = first.map(|at| owner(machine, &unseen[at], Same::Machine));
    Ok((owner, clusters))
}

/// The TalosMachines without an identity that could take precedence over `machine`. Each costs a
/// connection attempt, so those that would lose to it anyway are left out.
async fn unidentified_rivals(ctx: &Context, machine: &TalosMachine) -> Vec<Arc<TalosMachine>> {
    let mut others = ctx.watched();
    others.retain(|other| {
        let identity = other.status.as_ref().and_then(|s| s.identity.as_ref());
        identity.is_none_or(|i| i.node_id.is_none()) && other.metadata.uid != machine.metadata.uid
    });
    let (mut rivals, mut newer): (Vec<_>, Vec<_>) =
        others.into_iter().partition(|other| older(other, machine));
    // A newer object takes precedence only through Git, which marks what it manages.
    newer.retain(|other| other.metadata.labels.is_some() || other.metadata.annotations.is_some());
    if !newer.is_empty() && in_git(ctx, &[machine]).await == [Some(false)] {
        let objects: Vec<&TalosMachine> = newer.iter().map(AsRef::as_ref).collect();
        let managed = in_git(ctx, &objects).await;
        let newer = newer.into_iter().zip(managed);
        rivals.extend(newer.filter_map(|(other, git)| (git != Some(false)).then_some(other)));
    }
    rivals
}

/// Whether Git manages each of `machines`; `None` if that cannot be determined.
async fn in_git(ctx: &Context, machines: &[&TalosMachine]) -> Vec<Option<bool>> {
    let subjects: Vec<Subject> = machines.iter().map(|m| Subject::of(*m)).collect();
    let decisions = track_all(&ctx.reader, &subjects, &ctx.instance.argocd_namespace).await;
    let is_managed = |decision| match decision {
        // The label may predate the Application of that name.
        TrackingDecision::Known(Tracking::ArgoCd(owner)) => {
            Some(!matches!(owner.mark, ArgoCdMark::Label { .. }))
        }
        TrackingDecision::Known(by) => Some(by.is_managed()),
        TrackingDecision::CannotTell(_) => None,
    };
    decisions.into_iter().map(is_managed).collect()
}

/// Whether `other` owns the machine that both refer to. If only one is managed by Git, that one
/// wins. Otherwise `first` decides.
async fn comes_first(
    ctx: &Context,
    other: &TalosMachine,
    machine: &TalosMachine,
    first: bool,
) -> bool {
    match in_git(ctx, &[other, machine]).await[..] {
        [Some(theirs), Some(own)] if theirs != own => theirs,
        _ => first,
    }
}

fn owner(machine: &TalosMachine, other: &TalosMachine, same: Same) -> Owner {
    let (mut left, theirs) = (machine.identity(), other.identity());
    if left.node_id == theirs.node_id {
        left = MachineIdentity::default();
    } else if left.node_uid == theirs.node_uid {
        left.node_uid = None;
    }
    Owner {
        name: format!(
            "{}/{} (TalosCluster {})",
            other.metadata.namespace.as_deref().unwrap_or_default(),
            other.metadata.name.as_deref().unwrap_or_default(),
            other.spec.cluster_ref.name
        ),
        same,
        left,
    }
}

/// Whether the Talos node `node_id` currently responds at `machine`'s address.
async fn answers_as(
    ctx: &Context,
    clusters: &[TalosCluster],
    machine: &TalosMachine,
    node_id: Option<&String>,
) -> bool {
    let answer = async {
        let cluster = clusters.iter().find(|cluster| {
            cluster.metadata.namespace == machine.metadata.namespace
                && cluster.metadata.name.as_ref() == Some(&machine.spec.cluster_ref.name)
        })?;
        let config = ctx.credentials.talos(cluster).await.ok()?;
        let client = ctx.connect(&config, &machine.spec.address).ok()?;
        client.identity().await.ok()
    };
    node_id.is_some() && answer.await.as_ref() == node_id
}

/// The command that assigns a hardware UUID to a machine whose board has none or shares one.
pub fn uuid_override(address: &str) -> String {
    Command::new("talosctl")
        .flag("-n", address)
        .words("meta write 0x0f \"$(uuidgen)\"")
        .into()
}
