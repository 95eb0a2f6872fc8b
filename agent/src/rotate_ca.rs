//! `ichor-agent rotate-ca`: replaces the Talos CA from a workstation.
//!
//! The journal holds both CAs before any machine changes. Progress is read from the machines, so a
//! crash or a lost response needs no repair.

mod execute;
mod handover;
mod keys;
mod machines;
mod refusal;
mod stage;

use std::path::PathBuf;
use std::process::ExitCode;

use ichor_api::TalosCluster;
use ichor_api::cluster::Mode;
use ichor_backup::catalog::Owner;
use ichor_rules::roles::{Ability, needed_for};
use ichor_talos::CallError;
use ichor_text::count;
use kube::ResourceExt as _;
use serde::{Deserialize, Serialize};

use self::execute::{Execution, require_observing};
use self::keys::Keys;
use self::machines::{Inspector, Machine, Unavailable};
use self::refusal::Refusal;
use self::stage::{Settings, Stage};
use crate::restore::save_snapshot;
use crate::runtime::failpoint;
use crate::runtime::key::Key;
use crate::workstation::cluster::{Cluster, full_name, release};
use crate::workstation::error::{Error, Result};
use crate::workstation::output::{detail, line, note};
use crate::workstation::state::State;
use crate::workstation::{CommonArgs, connect};

const AFTER_HELP: &str = "\
Examples:
  # Switch every machine to a new CA, while the previous one stays accepted
  kubectl ichor rotate-ca

  # After updating Secrets and Git, revoke the previous CA
  kubectl ichor rotate-ca --finish

To continue after an interruption, run the same command again.";

/// The flags of a rotation.
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub struct RotateCaArgs {
    /// The TalosCluster, as NAME or NAMESPACE/NAME. Optional if there is only one.
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Remove the previous CA from every machine. This cannot be undone.
    #[arg(long)]
    finish: bool,
    /// Return every machine to the previous CA.
    #[arg(long, conflicts_with = "finish")]
    revert: bool,
    /// Continue without these TalosMachines, which failed during the rotation and which you will wipe.
    #[arg(long, value_delimiter = ',', value_name = "NAME")]
    offline: Vec<String>,
    /// Directory for the journal, the CAs and the new talosconfigs.
    ///
    /// Each new rotation needs a new or empty directory. The journal contains both CAs, and ca.yaml is the new CA with its key.
    ///
    /// talosconfig is your new talosconfig, which lasts one year. ichor.talosconfig is the agent's, which lasts five years.
    ///
    /// previous.talosconfig, previous-ichor.talosconfig and previous-ca.yaml are the earlier ones. After --revert, the command
    /// prints the steps that put them back.
    ///
    /// transition.talosconfig has the contexts previous and new. One of them always reaches a running machine, with
    /// talosctl -e ADDRESS -n ADDRESS.
    #[arg(long, default_value = "ichor-rotate-ca", value_name = "DIRECTORY")]
    state: PathBuf,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Plan {
    /// `NAMESPACE/NAME`.
    cluster: String,
    keys: Keys,
    /// The prefix of the backups that were taken with the previous CA.
    backups: Option<String>,
}

/// One line of the journal.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Entry {
    Rotation(Box<Plan>),
    /// The user has confirmed this goal.
    Goal(Stage),
    Intent {
        machine: String,
        stage: Stage,
    },
    Reached(Stage),
}

#[derive(Default)]
struct Progress {
    plan: Option<Plan>,
    goal: Option<Stage>,
    reached: Option<Stage>,
}

impl Progress {
    fn of(entries: Vec<Entry>) -> Self {
        let mut progress = Self::default();
        for entry in entries {
            match entry {
                Entry::Rotation(plan) => progress.plan = Some(*plan),
                Entry::Goal(goal) => progress.goal = Some(goal),
                Entry::Reached(stage) => progress.reached = Some(stage),
                Entry::Intent { .. } => {}
            }
        }
        progress
    }

    /// The stage that the flags request, if the journal allows it.
    fn requested(&self, args: &RotateCaArgs) -> Result<Stage, Refusal> {
        let goal = match (args.finish, args.revert) {
            (true, _) => Stage::New,
            (_, true) => Stage::Previous,
            _ => Stage::Issuing,
        };
        match self.goal {
            Some(same) if same == goal => Ok(goal),
            None if goal != Stage::Issuing || !args.offline.is_empty() => Err(Refusal::NotStarted),
            Some(end @ (Stage::New | Stage::Previous)) if self.reached == self.goal => {
                Err(Refusal::Ended(end.describe()))
            }
            Some(Stage::New) => Err(Refusal::Committed("--finish")),
            Some(Stage::Previous) => Err(Refusal::Committed("--revert")),
            _ if goal == Stage::New && self.reached.is_none() => Err(Refusal::TooEarly),
            _ => Ok(goal),
        }
    }
}

/// Runs or resumes a rotation. It blocks on files and on the terminal, so it must not be spawned.
pub async fn rotate_ca(args: RotateCaArgs) -> ExitCode {
    Box::pin(run(&args))
        .await
        .map_or_else(Error::report, |()| ExitCode::SUCCESS)
}

async fn run(args: &RotateCaArgs) -> Result<()> {
    let (mut state, entries) = State::open(&args.state, "rotate-ca")?;
    let progress = Progress::of(entries);
    let goal = progress.requested(args)?;
    let matches = |cluster: &TalosCluster| {
        let planned = progress.plan.as_ref().map(|plan| &plan.cluster);
        let mut names = args.cluster.iter().chain(planned);
        names.all(|name| [cluster.name_any(), full_name(cluster)].contains(name))
    };
    let cluster = Cluster::find(&args.common, matches).await?;
    let mut machines = machines::list(&cluster).await?;
    let plan = match &progress.plan {
        Some(plan) => plan.clone(),
        None => prepare(args, &cluster, &machines).await?,
    };
    leave_out(&args.offline, &mut machines, &plan.keys).await?;
    line(format_args!(
        "{}: each of {} will be configured so that it {}. No machine reboots.",
        cluster.name,
        count(machines.len(), "machine"),
        goal.describe()
    ));
    if args.common.dry_run {
        show(&machines, &plan.keys).await?;
    }
    require_observing(&cluster).await?;
    check_credentials(&cluster, &plan.keys, goal, progress.goal).await?;
    if args.common.dry_run {
        line("Dry run: no machine was changed.");
        return Ok(());
    }
    if progress.goal != Some(goal) {
        args.common.confirm(match goal {
            Stage::New => "This cannot be undone.",
            Stage::Previous => "The new talosconfigs will stop working.",
            Stage::Accepting | Stage::Issuing => "Every talosconfig will need replacing.",
        })?;
        if progress.plan.is_none() {
            let client = connect(&args.common.talosconfig()?, &machines[0].address)?;
            save_snapshot(&client, &args.state).await?;
            state.record(&Entry::Rotation(Box::new(plan.clone())))?;
            failpoint::hit("rotate-after-plan");
        }
        state.record(&Entry::Goal(goal))?;
    }
    handover::save(&state, &plan, &cluster.name)?;
    line(format_args!(
        "Keep {} until the rotation has ended, because it has both CAs. After an interruption, run the same command again.",
        args.state.display()
    ));
    let timeout = args.common.timeout;
    let mut lock = cluster
        .lock(Key::ROTATE_CA, state.instance()?, timeout)
        .await?;
    let mut execution = Execution {
        cluster: &cluster,
        keys: &plan.keys,
        machines: &machines,
        state: &mut state,
        lock: &mut lock,
        timeout,
    };
    let result = Box::pin(execution.reach(goal)).await;
    release(lock).await;
    result?;
    state.record(&Entry::Reached(goal))?;
    handover::summarize(goal, &plan, &cluster, args);
    for name in &args.offline {
        note(format_args!(
            "Warning: {name} was left out. Wipe it before you reconnect it."
        ));
    }
    Ok(())
}

/// Generates the keys, and checks that every machine can take every pass.
async fn prepare(args: &RotateCaArgs, cluster: &Cluster, machines: &[Machine]) -> Result<Plan> {
    if handover::FILES
        .iter()
        .any(|name| args.state.join(name).exists())
    {
        return Err(Refusal::Occupied.into());
    }
    let (admin, object) = (args.common.talosconfig()?, &cluster.object);
    let configuration = connect(&admin, &machines[0].address)?.configuration().await;
    let configuration = configuration
        .map_err(|cause| Refusal::Unavailable(machines[0].name.clone(), cause.into()))?;
    let settings = Settings::read(&configuration)
        .filter(Settings::has_key)
        .ok_or(Refusal::NoControlPlane)?;
    let agent = cluster.credentials().talos(object).await.ok();
    // The agent gains no role.
    let reported = object.status.as_ref().map(|s| &s.talosconfig_roles);
    let mode = match agent.as_ref().map(|agent| &agent.roles).or(reported) {
        Some(roles) if Ability::Manage.is_granted_by(roles) => Mode::Manage,
        _ => Mode::Observe,
    };
    let keys = Keys::generate(settings.ca, &admin, agent.as_deref(), needed_for(mode))?;
    for (Machine { name, .. }, seen) in Inspector::new(&keys)?.all(machines).await {
        let seen = seen.map_err(|cause| Refusal::Unavailable(name.clone(), cause))?;
        seen.stage
            .ok_or_else(|| Refusal::ForeignAuthority(name.clone()))?;
        Stage::Issuing
            .apply(&seen.configuration, &keys)
            .ok_or_else(|| Refusal::Uneditable(name.clone()))?;
    }
    let authority = &agent.as_deref().unwrap_or(&admin).ca_pem;
    let owner = Owner::new(object.backup_prefix(), object.name_any(), authority);
    let backups = object
        .spec
        .backup
        .as_ref()
        .map(|backup| format!("s3://{}/{}", backup.s3.bucket, owner.stem()));
    Ok(Plan {
        cluster: full_name(object),
        keys,
        backups,
    })
}

async fn leave_out(offline: &[String], machines: &mut Vec<Machine>, keys: &Keys) -> Result<()> {
    for name in offline {
        let refusal = || Refusal::NotOffline(name.clone());
        let machine = machines
            .extract_if(.., |m| m.name == *name)
            .next()
            .ok_or_else(refusal)?;
        // A machine that was wiped has another certificate.
        let seen = Inspector::new(keys)?.one(&machine).await;
        let is_offline = matches!(
            seen,
            Err(Unavailable::Call(
                CallError::Unreachable(_) | CallError::Credentials(_)
            ))
        );
        if machines.is_empty() || !is_offline {
            return Err(refusal().into());
        }
    }
    Ok(())
}

async fn show(machines: &[Machine], keys: &Keys) -> Result<()> {
    for (Machine { name, .. }, seen) in Inspector::new(keys)?.all(machines).await {
        match seen {
            Ok(seen) => detail(format_args!(
                "{name} now {}",
                seen.stage.map_or("has another CA", Stage::describe)
            )),
            Err(cause) => detail(format_args!("{name} is not ready: {cause}")),
        }
    }
    Ok(())
}

/// Checks that the user and the agent keep their access on the way to `goal`.
async fn check_credentials(
    cluster: &Cluster,
    keys: &Keys,
    goal: Stage,
    confirmed: Option<Stage>,
) -> Result<()> {
    if !keys.previous_is_valid() {
        if goal == Stage::Previous || confirmed.is_none() {
            return Err(Refusal::Expiring.into());
        }
        note(
            "Warning: the previous certificate expires within an hour or has expired, so its rejection proves nothing.",
        );
    }
    if goal == Stage::New {
        let agent = cluster
            .credentials()
            .talos(&cluster.object)
            .await
            .map_err(Error::kubernetes)?;
        if !keys.has_issued(&agent) {
            return Err(Refusal::AgentOutdated.into());
        }
    }
    Ok(())
}
