//! `kubectl ichor why`.

use clap::Args;
use ichor_diagnosis::advice;

use crate::actions::why;
use crate::args::cluster::OfFlag;
use crate::args::{complete, examples, parse};
use crate::client::kinds::{self, Named};
use crate::client::session::Session;
use crate::ui::error::Error;
use crate::ui::io::Io;
use crate::watch::wait;

/// Explain why operations are blocked and suggest fixes
///
/// Exits with 4 if something needs attention, or if the named patch waits for a reboot.
///
/// Besides the reasons of conditions, the command reports these for a cluster:
/// - `AgentNotReporting`: the agent has not updated the status for two minutes, or its election Lease for 30 seconds.
///   You see the Lease only with one of Ichor's roles in `ichor-system`.
/// - `NoProgress`: all work is queued, and nothing is running.
/// - `ControlPlaneMissing`: fewer control planes are approved than declared.
/// - `OverrideReverted`: a sync overwrote an override.
/// - `Teardown`: the TalosCluster is being deleted.
/// - `Restored`, `AllControlPlanesRebooted` and `ControlPlanesUnreachable`: all work is held. Only the first means
///   that Ichor saw an etcd restore.
///
/// For an operation:
/// - `Pending`: the operation has not started.
/// - `RolloutHeld`: an automatic rollout was canceled.
/// - `RolloutCanceled`: a rollout was canceled partway within the last day.
/// - `Failed`: reported for a day. A rollout or an automatic operation is reported until it is deleted or replaced.
///
/// For a machine:
/// - `Deleting`: the removal has not started.
/// - `AwaitingPowerOn`: the machine has not booted since its reset.
/// - `PoweredOff`: an operation shut the machine down, or a worker with `may-be-off` is off.
/// - `ForeignFinalizer`: another controller's finalizer blocks the deletion.
/// - `NotWiped`: a removed machine still has its data. With `SeenAgain`, the machine is also running.
/// - `Abandoned`: a finalizer was removed during the removal.
///
/// In JSON, `advice` has an optional `command`, safer `steps` to try first, and `alternatives`. A choice that can spread
/// damage has `risky: true`. To explain a drain, the command needs `get` on the pod, its controller and its
/// PodDisruptionBudget.
#[derive(Args, Clone, Debug)]
#[command(after_help = examples!("why", "why cp-1"), verbatim_doc_comment)]
#[command(mut_arg("of", |of| of.conflicts_with("machine")))]
pub struct WhyArgs {
    /// A TalosCluster, TalosOperation or TalosConfigPatch, or a machine by name, Node or address. Defaults to everything in the namespace
    #[arg(value_name = "NAME", value_parser = parse::named(kinds::STATUS), add = complete::typed(kinds::MACHINE_OR_NODE, kinds::STATUS))]
    pub machine: Option<Named>,
    #[command(flatten)]
    pub scope: OfFlag,
    /// Include all namespaces
    #[arg(short = 'A', long, conflicts_with = "machine")]
    pub all_namespaces: bool,
}

pub async fn run(session: &Session, args: &WhyArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let subject = args.scope.subject(args.machine.as_ref());
    let explain = async || why::run(session, subject.as_ref(), args.all_namespaces, io).await;
    wait::retry_briefly(explain).await.map_err(suggest_restore)
}

/// A cluster that has lost quorum cannot report `QuorumLost`, because its API server is down.
fn suggest_restore(error: Error) -> Error {
    if !error.is_outage() {
        return error;
    }
    let restore = advice::restore_command(&[], None);
    error.note(format!(
        "If etcd may have lost quorum, check it and preview a restore:\n  {restore}"
    ))
}
