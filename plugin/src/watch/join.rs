//! Watches a machine until it has joined its cluster.

use std::time::Duration;

use ichor_api::conditions::{JOINING, JoiningReason, MachineReadyReason as Ready, READY};
use ichor_api::{ConditionStatus, TalosMachine};

use crate::client::objects::Objects;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::ui::error::{Error, exit, ichor};
use crate::ui::format::escaped;
use crate::ui::io::Io;
use crate::watch::explain::Topic;
use crate::watch::store::Select;
use crate::watch::{Frame, Watch, wait};

/// Watches the machine until it has joined or needs attention. For a Git-managed machine, the join
/// starts only after the merge.
pub async fn follow(
    session: &Session,
    name: &str,
    fingerprint: Option<&str>,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let machine = resources::machine(&wait::through_outages(session), name).await?;
    if fingerprint.is_some() && machine.spec.join.as_deref() != fingerprint {
        return Ok(exit::DONE);
    }
    let mut began = false;
    let watch =
        Watch::new(session, Objects::default()).required::<TalosMachine>(Select::Name(name));
    let followed = watch.follow(io, |store, _| {
        let Some(machine) = store.objects.machines.first() else {
            return Frame::lines([format!("TalosMachine {name} was deleted.")]).ending(exit::ERROR);
        };
        let Some((line, code)) = state(machine, &mut began) else {
            return Frame::default();
        };
        let topic = Topic::cluster(&machine.spec.cluster_ref.name);
        Frame::lines(escaped([line]))
            .explaining((code == Some(exit::WAIT)).then_some(topic))
            .ending(code)
    });
    let followed = followed.await;
    if followed.as_ref().is_err_and(Error::is_interrupted) {
        io.hint(
            format!("\nStopped watching. {name} continues to join. To watch again:"),
            ichor("status", name).words("-w"),
        );
    }
    let code = followed?;
    if code == exit::DONE && machine.is_control_plane() {
        is_counted(session, &machine).await;
    }
    Ok(code)
}

/// Waits until the cluster's status lists the machine's etcd member, which later commands rely on.
async fn is_counted(session: &Session, machine: &TalosMachine) {
    let (name, cluster) = (&machine.metadata.name, &machine.spec.cluster_ref.name);
    let _ = wait::until(
        Duration::from_millis(500),
        Duration::from_secs(30),
        async || {
            let status = resources::cluster(session, cluster).await?.status;
            let etcd = status.and_then(|status| status.etcd);
            let mut members = etcd.into_iter().flat_map(|etcd| etcd.members);
            Ok(members.find(|member| member.machine == *name && member.healthy))
        },
    )
    .await;
}

/// The line to show, and the exit code once the watch ends. `None` if the status has no news.
fn state(machine: &TalosMachine, began: &mut bool) -> Option<(String, Option<u8>)> {
    let (name, generation) = (name_of(&machine.metadata), machine.metadata.generation);
    if let Some(joining) = machine.condition(JOINING) {
        (joining.observed_generation >= generation).then(|| *began = true)?;
        let continues = joining.status == ConditionStatus::True
            || joining.reason == JoiningReason::ClusterLockHeld
            || joining.reason == JoiningReason::EtcdUnhealthy;
        let code = (!continues).then_some(exit::WAIT);
        return Some((format!("{name}: {}", joining.message), code));
    }
    let ready = machine.condition(READY)?;
    let (result, code) = match (machine.is(READY), machine.unready_control_plane()) {
        (true, Some(pods)) => {
            let result = "is an etcd voter, but its control plane is not ready";
            (format!("{result}: {}.", pods.message), exit::WAIT)
        }
        (true, None) if machine.is_control_plane() => (
            "has joined the cluster as an etcd voter.".into(),
            exit::DONE,
        ),
        (true, None) => ("has joined the cluster.".into(), exit::DONE),
        _ if ready.observed_generation < generation => return None,
        _ => match Ready::of(ready.reason) {
            // After a join, the agent reports the machine as ready on its next probe.
            Some(Ready::Maintenance | Ready::NodeNotReady | Ready::EtcdUnhealthy) | None => {
                let line = format!("{name}: waiting for the agent to start the join");
                return (!*began).then_some((line, None));
            }
            Some(_) => (format!("has not joined: {}", ready.message), exit::WAIT),
        },
    };
    Some((format!("{name} {result}"), Some(code)))
}
