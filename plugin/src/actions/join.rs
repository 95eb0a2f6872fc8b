//! Confirms the fingerprint of a machine in maintenance mode.
//!
//! The machine configuration contains the cluster's secrets, so the user verifies the machine first.
//!
//! `approve` waits up to 45 seconds for the fingerprint of a machine that is still booting. After that, the machine
//! is only approved, and the command must be repeated to join it.

use std::time::Duration;

use ichor_api::conditions::{
    ClusterReason, JOINING, MachineReadyReason as Ready, PatchReason, READY,
};
use ichor_api::{TalosCluster, TalosMachine};
use ichor_diagnosis::age::seconds_between;
use ichor_diagnosis::findings;
use ichor_text::printable;
use ichor_text::shell::Command;

use crate::client::consent::Consent;
use crate::client::resources;
use crate::client::session::Session;
use crate::ui::error::{Error, ichor};
use crate::ui::io::Io;
use crate::view::config::base;
use crate::watch::wait;

/// Returns the fingerprint that the user confirmed, or `None` if the machine is not in maintenance
/// mode.
pub async fn confirmed(
    session: &Session,
    name: &str,
    io: &mut Io<'_>,
) -> Result<Option<String>, Error> {
    // The write that follows reports any problem with the name.
    let Ok(mut machine) = resources::machine(session, name).await else {
        return Ok(None);
    };
    // The agent is about to probe a newly created machine, so wait for the result.
    let created = machine.metadata.creation_timestamp.clone();
    let is_new = created.is_some_and(|at| seconds_between(&at, session.clock().now) < 30);
    if is_new && machine.condition(READY).is_none() {
        let probed = |m: TalosMachine| m.condition(READY).is_some().then_some(m);
        let probed = wait::for_machine(session, name, Duration::from_secs(5), probed).await?;
        machine = probed.unwrap_or(machine);
    }
    let Some(shown) = machine.maintenance() else {
        return Ok(None);
    };
    Box::pin(warn_of_patches(session, &machine, io)).await;
    let Some(cluster) = configuring_cluster(session, &machine).await else {
        let command = Command::new("talosctl")
            .flag("-n", &machine.spec.address)
            .words("apply-config --insecure --file")
            .arg(format_args!("{}.yaml", machine.spec.role.as_str()));
        io.note(&format!(
            "{name} is in maintenance mode, but Ichor cannot configure the machine because its TalosCluster does not set spec.talos.configSecretRef. After the approval, apply the machine configuration yourself:\n  {command}"
        ));
        return Ok(None);
    };
    let disks: Vec<_> = shown.disks.iter().map(|disk| printable(disk)).collect();
    io.note(&format!(
        "{name} is in maintenance mode at {}. Joining sends the secrets of cluster {} to this machine.\n  fingerprint    {}\n  hardware UUID  {}\n  disks          {}",
        printable(&machine.spec.address),
        machine.spec.cluster_ref.name,
        printable(&shown.fingerprint),
        printable(shown.hardware_uuid.as_deref().unwrap_or("none")),
        if disks.is_empty() { "none reported".to_owned() } else { disks.join("\n                 ") },
    ));
    Box::pin(warn_of_base(session, &cluster, &machine, io)).await;
    // An approved control plane that cannot join would block all other work.
    if machine.is_control_plane() {
        session.require_terminal(io)?;
    } else if !session.yes && !io.in_is_terminal {
        io.note(&format!("{name} will not join until its fingerprint is confirmed. Run the command in a terminal, or add --yes to accept this fingerprint."));
        return Ok(None);
    }
    let fingerprint = Ok(Some(shown.fingerprint.clone()));
    if !session.needs_consent() {
        return fingerprint;
    }
    for warning in findings::obstacles(&without_own_fault(cluster, name), session.clock()) {
        io.note(&warning);
    }
    let question = Consent::Required("Is this the fingerprint on the machine's console?");
    let declined = format!("fingerprint not confirmed; {name} will not join the cluster");
    session
        .obtain(question, io)
        .map_err(|_| Error::failed(declined))?;
    fingerprint
}

/// An unusable patch stops the join, and rules that list single addresses exclude every new machine.
async fn warn_of_patches(session: &Session, machine: &TalosMachine, io: &mut Io<'_>) {
    let (Ok(patches), Ok(all)) = tokio::join!(
        super::patch::parsed_patches(session),
        resources::machines(session, Some(&session.namespace), None)
    ) else {
        return;
    };
    for parsed in patches.iter().filter(|parsed| parsed.reaches(machine)) {
        // A join ignores a patch that no machine has ever received.
        if let Some(problem) = findings::patch::problem(&parsed.patch)
            && problem.reason != PatchReason::NotActedOn
        {
            let name = resources::name_of(&parsed.patch.metadata);
            let cause = printable(&problem.message);
            io.note(&format!("Warning: the join waits until TalosConfigPatch {name} is corrected or deleted: {cause}"));
        }
    }
    for warning in crate::plan::firewall::exclusions(machine, &patches, &all) {
        io.note(&format!("Warning: {}. Add the address to the patch with the NetworkRuleConfig before the machine joins.", printable(&warning)));
    }
}

/// A base that was derived from another machine can name that machine's disk.
async fn warn_of_base(
    session: &Session,
    cluster: &TalosCluster,
    machine: &TalosMachine,
    io: &mut Io<'_>,
) {
    let Some(secret) = crate::plan::bases::audit(session, cluster, &[machine]).await else {
        return;
    };
    let source = format!("Secret {}", secret.name);
    match &secret.audit {
        Err(_) => io.note(&format!("Warning: the install disk was not checked, because {source} or a patch could not be read. If no patch names a disk, the join wipes the disk that the Secret names.")),
        Ok(audit) => {
            let doctor = format!("kubectl ichor doctor{}", session.given.flags());
            let stale = base::stale(audit, &source).map(|message| (message, doctor));
            for (message, command) in base::disks(audit).into_iter().chain(stale) {
                io.note(&format!("Warning: {}\n  {command}", printable(&message)));
            }
        }
    }
}

/// The ID of the etcd member that `--replace-member` removes.
pub async fn old_member(session: &Session, name: &str, io: &mut Io<'_>) -> Result<String, Error> {
    let machine = resources::machine(session, name).await?;
    let is_empty = machine.maintenance().is_some();
    let cluster = session
        .reader()
        .get::<TalosCluster>(&session.namespace, &machine.spec.cluster_ref.name)
        .await?;
    let cause = match machine.identity().etcd_member_id {
        _ if cluster.is_none_or(|c| c.spec.talos.config_secret_ref.is_none()) => {
            "its TalosCluster does not set spec.talos.configSecretRef, so the machine could not join"
        }
        Some(id) if is_empty => {
            io.note(&format!(
                "Before {name} joins, the agent removes its old etcd member {}.",
                printable(&id)
            ));
            return Ok(id);
        }
        Some(_) => "the agent does not report the machine in maintenance mode",
        None => "the machine has never had one, so omit --replace-member",
    };
    Err(Error::refused(format!(
        "cannot replace the etcd member of {name}: {cause}."
    ))
    .hint("To see its state:", ichor("why", name)))
}

/// How long to wait for a machine that is booting. The agent probes it at once and after 30 seconds.
const BOOT: Duration = Duration::from_secs(45);

/// After an approval without a fingerprint: whether the machine turns out to be in maintenance
/// mode and still needs one. Without `wait`, only reports that a second approval may be needed.
pub async fn needs_fingerprint(
    session: &Session,
    name: &str,
    wait: bool,
    io: &mut Io<'_>,
) -> Result<bool, Error> {
    let Ok(machine) = resources::machine(session, name).await else {
        return Ok(false);
    };
    // If Git manages the machine, the approval has only been proposed.
    if !machine.spec.approved
        || (machine.spec.join.as_deref() == Some("Any") && machine.identity().reset_by.is_none())
        || machine.identity().node_id.is_some()
        || configuring_cluster(session, &machine).await.is_none()
    {
        return Ok(false);
    }
    let address = printable(&machine.spec.address).into_owned();
    let unseen = format!(
        "{name} is approved, but the agent has not reached it at {address}. A machine in maintenance mode joins only after its fingerprint is confirmed. Once the machine has started, run:\n  {}",
        session.suggest("kubectl ichor approve", name, "")
    );
    let is_in_maintenance = |machine: TalosMachine| {
        let is_unseen = matches!(
            machine.ready_reason(),
            None | Some(Ready::NotApproved | Ready::Rejected | Ready::NodeUnreachable)
        );
        let is_known =
            machine.maintenance().is_some() || !is_unseen || machine.condition(JOINING).is_some();
        is_known.then_some(machine.maintenance().is_some())
    };
    let mut found = is_in_maintenance(machine);
    if found.is_none() && wait {
        io.note(&format!(
            "Waiting for {name} to become reachable at {address}."
        ));
        found = wait::for_machine(session, name, BOOT, is_in_maintenance).await?;
    }
    if found.is_none() {
        io.note(&unseen);
    }
    Ok(wait && found == Some(true))
}

/// If only this machine's etcd member is unhealthy, the join is the repair, and not blocked by that fault.
fn without_own_fault(mut cluster: TalosCluster, name: &str) -> TalosCluster {
    if let Some(status) = &mut cluster.status
        && let Some(etcd) = &status.etcd
        && etcd.alarms.is_empty()
        && etcd
            .members
            .iter()
            .all(|member| member.healthy != (member.machine.as_deref() == Some(name)))
        && etcd.healthy < etcd.voters
    {
        status
            .conditions
            .retain(|condition| condition.reason != ClusterReason::EtcdUnhealthy);
    }
    cluster
}

/// The cluster of `machine`, if Ichor sends new machines their configuration there.
pub async fn configuring_cluster(
    session: &Session,
    machine: &TalosMachine,
) -> Option<TalosCluster> {
    let cluster = resources::cluster(session, &machine.spec.cluster_ref.name).await;
    cluster
        .ok()
        .filter(|cluster| cluster.spec.talos.config_secret_ref.is_some())
}
