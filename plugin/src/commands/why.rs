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
#[derive(Args, Clone, Debug)]
#[command(after_help = examples!("why", "why cp-1"))]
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
