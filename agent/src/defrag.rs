//! `ichor-agent defrag`: shrinks etcd's databases from a workstation, because a full etcd stops the agent.
//!
//! The leader is defragmented last. `NOSPACE` is disarmed once all members that respond are below 95% of their quota.
//! Without `NOSPACE`, the command requires healthy members and takes the cluster lock, which expires five minutes after an
//! interruption. It never runs during a `CORRUPT` alarm.

mod members;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::ExitCode;

use ichor_api::TalosCluster;
use ichor_api::names::parse_etcd_id;
use ichor_lock::DisruptiveLock;
use ichor_talos::TalosConfig;
use ichor_talos::address::NodeAddress;
use serde::{Deserialize, Serialize};

use self::members::{Etcd, Member, Refusal};
use crate::restore::save_snapshot;
use crate::runtime::failpoint;
use crate::runtime::key::Key;
use crate::workstation::cluster::{Cluster, release};
use crate::workstation::error::{Error, Result};
use crate::workstation::output::{detail, line, note};
use crate::workstation::pace::Pace;
use crate::workstation::state::{self, State};
use crate::workstation::{CommonArgs, connect};

const COMMAND: &str = "defrag";
const AFTER_HELP: &str = "\
Examples:
  # Show how much space each member would free
  kubectl ichor defrag --nodes 10.0.0.1,10.0.0.2,10.0.0.3 --dry-run

After an interruption, run the same command again. Every member has another turn.";

/// The flags of a defragmentation.
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub struct DefragArgs {
    /// Addresses of all control planes.
    #[arg(long, short, required = true, value_delimiter = ',', value_name = "ADDRESS", value_parser = NodeAddress::parse)]
    nodes: Vec<NodeAddress>,
    /// Directory for the journal and for an unencrypted snapshot.
    #[arg(long, default_value = "ichor-defrag", value_name = "DIRECTORY")]
    state: PathBuf,
    #[command(flatten)]
    common: CommonArgs,
}

/// One line of the journal, with the ID of a member.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Entry {
    Defragmenting(u64),
    Defragmented(u64),
}

/// Defragments every member. It blocks on files and on the terminal, so it must not be spawned.
pub async fn defrag(args: DefragArgs) -> ExitCode {
    Box::pin(run(&args))
        .await
        .map_or_else(Error::report, |()| ExitCode::SUCCESS)
}

async fn run(args: &DefragArgs) -> Result<()> {
    state::check(&args.state, COMMAND)?;
    let config = args.common.talosconfig()?;
    let etcd = Etcd::read(&config, &args.nodes).await?;
    etcd.check()?;
    show_plan(&etcd);
    let cluster = match Cluster::find(&args.common, |cluster| has_member(cluster, &etcd)).await {
        Ok(cluster) if !etcd.is_full() || !cluster.object.is_local() => Some(cluster),
        Err(error) if !etcd.is_full() => return Err(error),
        Err(error) => {
            note(format_args!(
                "Warning: continuing without the cluster lock, because etcd rejects writes: {error}"
            ));
            None
        }
        // The Lease is stored in the etcd that rejects writes.
        Ok(_) => None,
    };
    if args.common.dry_run {
        line("Dry run: nothing was changed.");
        return Ok(());
    }
    args.common.confirm("Each member pauses during its turn.")?;
    let (state, entries) = State::open(&args.state, COMMAND)?;
    let lock = match cluster {
        Some(cluster) => Some(
            cluster
                .lock(Key::DEFRAG, state.instance()?, args.common.timeout)
                .await?,
        ),
        None => None,
    };
    let unconfirmed = match entries.last() {
        Some(Entry::Defragmenting(id)) => Some(*id),
        _ => None,
    };
    let mut run = Run {
        args,
        config,
        state,
        lock,
        unconfirmed,
        done: BTreeSet::new(),
    };
    let result = run.finish(&etcd).await;
    // While a member may still be paused, the lock is left to expire.
    if let (Some(lock), None) = (run.lock, run.unconfirmed) {
        release(lock).await;
    }
    result
}

fn has_member(cluster: &TalosCluster, etcd: &Etcd) -> bool {
    let recorded = cluster.status.iter().flat_map(|s| &s.etcd);
    recorded
        .flat_map(|etcd| &etcd.members)
        .filter_map(|member| parse_etcd_id(&member.id))
        .any(|id| etcd.members.iter().any(|m| m.id == id))
}

fn show_plan(etcd: &Etcd) {
    line(if etcd.is_full() {
        "etcd has raised NOSPACE and rejects writes. The members are defragmented in this order:"
    } else {
        "The members are defragmented in this order:"
    });
    etcd.members.iter().for_each(detail);
    for absent in etcd.absent.values() {
        line(format_args!(
            "Warning: skipping {absent}. It can raise NOSPACE again when it returns."
        ));
    }
    if etcd.members.len() < 3 {
        line("Warning: the Kubernetes API pauses during each turn.");
    } else if let Some(holder) = etcd.members.iter().find(|m| m.holds_virtual_ip) {
        line(format_args!(
            "Warning: {} has the virtual IP, so Kubernetes clients pause during its turn.",
            holder.name
        ));
    }
}

struct Run<'a> {
    args: &'a DefragArgs,
    config: TalosConfig,
    state: State<Entry>,
    lock: Option<DisruptiveLock>,
    /// The member whose last call has no response.
    unconfirmed: Option<u64>,
    done: BTreeSet<u64>,
}

impl Run<'_> {
    async fn finish(&mut self, before: &Etcd) -> Result<()> {
        let mut is_saved = false;
        let mut pace = Pace::new(self.args.common.timeout);
        let etcd = loop {
            match Etcd::read(&self.config, &self.args.nodes)
                .await
                .and_then(|etcd| etcd.check().map(|()| etcd))
            {
                Err(alarm @ Refusal::OtherAlarm) => return Err(alarm.into()),
                Err(cause) => pace.report(format!("Waiting: {cause}")),
                Ok(etcd) if let Some(lost) = etcd.lost_since(before) => {
                    pace.report(format!("Waiting for {} to respond again", lost.name));
                }
                Ok(ref etcd)
                    if let Some(busy) = self.unconfirmed.and_then(|id| etcd.absent.get(&id)) =>
                {
                    let advice = "If it is dead, choose another --state";
                    pace.report(format!(
                        "Waiting for {busy}. It may still be defragmenting. {advice}"
                    ));
                }
                Ok(etcd) => {
                    if !is_saved {
                        let client = connect(&self.config, &etcd.members[0].address)?;
                        save_snapshot(&client, &self.args.state).await?;
                        is_saved = true;
                        pace.advance();
                        // The snapshot can take minutes, so the members are read again.
                        continue;
                    }
                    let Some(member) = etcd.next(self.unconfirmed, &self.done) else {
                        break etcd;
                    };
                    pace.report(format!("Defragmenting {}", member.name));
                    match self.defragment(member).await {
                        Err(error) if error.is_passing() => {
                            pace.report(format!("Retrying: {error}"));
                        }
                        result => result.map(|()| pace.advance())?,
                    }
                }
            }
            pace.pause().await?;
        };
        line("The members are defragmented:");
        etcd.members.iter().for_each(detail);
        if etcd.is_full() {
            etcd.check_room()?;
            connect(&self.config, &etcd.members[0].address)?
                .disarm_etcd_alarms()
                .await?;
            line(
                "NOSPACE is disarmed, so etcd accepts writes again. A virtual IP can take a minute to return.",
            );
        }
        line(format_args!(
            "Delete {} once the cluster is healthy.",
            self.args.state.display()
        ));
        Ok(())
    }

    async fn defragment(&mut self, member: &Member) -> Result<()> {
        let client = connect(&self.config, &member.address)?;
        let intent = self.lock.as_ref().map(DisruptiveLock::mark_intent);
        self.state.record(&Entry::Defragmenting(member.id))?;
        let _sending = match self.lock.as_mut().zip(intent) {
            Some((lock, intent)) => Some(
                lock.permit("Defragment", &BTreeMap::new(), intent)
                    .await?
                    .begin()?,
            ),
            None => None,
        };
        self.unconfirmed = Some(member.id);
        client.defragment_etcd(self.args.common.timeout).await.inspect_err(|_| {
            note(format_args!("{} may still be paused, or lack free disk space. To continue, run the same command again.", member.name));
        })?;
        failpoint::hit("defrag-after-call");
        self.state.record(&Entry::Defragmented(member.id))?;
        self.unconfirmed = None;
        self.done.insert(member.id);
        Ok(())
    }
}
