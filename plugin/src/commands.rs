//! Lists the commands. Each has one module with its flags, its help and its body.
//!
//! The doc comments of the arguments are the help text and the source of `docs/reference/cli.md`.
//!
//! `dispatch` rejects an unsupported output format, and gives the session the flags `--dry-run`, `--yes`, `--override`
//! and `--watch`. The session's `create`, `patch` and `delete` apply the dry-run mode, and its `obtain` asks every
//! question. A command passes both its report and its text to `Io`, which knows the output format.

pub mod add;
pub mod approve;
pub mod backup;
pub mod cancel;
pub mod check;
pub mod completion;
pub mod config;
pub mod doctor;
pub mod drain;
pub mod export;
pub mod extensions;
pub mod history;
pub mod init;
pub mod override_;
pub mod pause;
pub mod plan;
pub mod reboot;
mod reject;
pub mod remove;
pub mod replace;
pub mod report;
pub mod reset;
pub mod resume;
pub mod rollback;
pub mod shutdown;
pub mod start;
pub mod status;
pub mod undo;
pub mod upgrade;
pub mod version;
pub mod where_;
pub mod why;
pub mod workstation;

use clap::Subcommand;

use self::config::ConfigAction;
use self::config::delete_patch::{self, DeletePatchArgs};
use self::config::update_patch::{self, UpdatePatchArgs};
use crate::args::parse::parse_object;
use crate::args::{complete, examples};
use crate::client::kinds::{self, Object};
use crate::client::session::Session;
use crate::ui::error::{Error, exit};
use crate::ui::io::{Env, Io};

/// The commands.
#[derive(Subcommand, Clone, Debug)]
pub enum Command {
    Init(init::InitArgs),
    Doctor(doctor::DoctorArgs),
    Status(status::StatusArgs),
    Why(why::WhyArgs),
    Plan(plan::PlanArgs),
    Add(add::AddArgs),
    Remove(remove::RemoveArgs),
    Replace(replace::ReplaceArgs),
    Reset(reset::ResetArgs),
    Reboot(reboot::RebootArgs),
    Shutdown(shutdown::ShutdownArgs),
    Upgrade(upgrade::UpgradeArgs),
    Undo(undo::UndoArgs),
    Rollback(rollback::RollbackArgs),
    Extensions(extensions::ExtensionsCommand),
    Backup(backup::BackupArgs),
    #[command(flatten)]
    Workstation(workstation::Task),
    Start(start::StartArgs),
    Cancel(cancel::CancelArgs),
    Pause(pause::PauseArgs),
    Resume(resume::ResumeArgs),
    Approve(approve::ApproveArgs),
    Reject(reject::RejectArgs),
    Config(config::ConfigArgs),
    /// Make, check and list changes that skip the review in Git
    ///
    /// The flag --override of a command changes a Git-managed object now, then opens its pull request. It skips no safety rule, and requires the RBAC verb override.
    Override {
        /// What is done.
        #[command(subcommand)]
        action: OverrideAction,
    },
    Check(check::CheckArgs),
    Where(where_::WhereArgs),
    Drain(drain::DrainArgs),
    History(history::HistoryArgs),
    Export(export::ExportArgs),
    Report(report::ReportArgs),
    /// List the flags that every command accepts
    ///
    /// Put these flags after `kubectl ichor`, because kubectl passes no earlier flag to a plugin.
    ///
    /// If `KUBECONFIG` lists several files, the first value wins. There is no in-cluster fallback. The kubeconfig's
    /// `proxy-url` (HTTP or SOCKS5) takes precedence over `HTTPS_PROXY`, and a static token or certificate over a
    /// credential plugin. A credential plugin with `interactiveMode: Always` requires a terminal. Suggested commands
    /// repeat your flags, and are quoted for bash and zsh. A duration is `90s`, `12h`, `7d` or seconds, but
    /// `--request-timeout` accepts no days.
    ///
    /// Name an object as NAME or KIND/NAME, where KIND is `tcl`, `tm`, `tcp`, `top` or the full name of the resource. To
    /// select a TalosCluster, use `--of`, because `--cluster` selects a cluster of the kubeconfig.
    #[command(after_help = examples!("options"))]
    Options,
    Completion(completion::CompletionArgs),
    Version(version::VersionArgs),
    /// Answers kubectl's completion protocol.
    #[command(name = "__complete", hide = true, disable_help_flag = true)]
    Complete {
        /// The words typed so far; the last one is being completed.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        words: Vec<std::ffi::OsString>,
    },
}

/// What can be done under override.
#[derive(Subcommand, Clone, Debug)]
pub enum OverrideAction {
    /// Same as approve --override
    Approve(approve::ApproveArgs),
    /// Same as reject --override
    Reject(reject::RejectArgs),
    /// Same as config update-patch --override
    UpdatePatch(UpdatePatchArgs),
    /// Same as config delete-patch --override
    DeletePatch(DeletePatchArgs),
    /// Same as remove --override
    Remove(remove::RemoveArgs),
    /// Same as upgrade --override
    Upgrade(upgrade::UpgradeArgs),
    /// Check whether you have permission to override, and when a GitOps sync would revert the change
    ///
    /// Exits with 3 if you lack the verb override. Run this first, because pause, resume and commands with --yes only
    /// warn that a sync will overwrite the change.
    ///
    /// In JSON, `may` covers only the verb `override`, and `missing` lists the other verbs that you lack.
    #[command(after_help = examples!("override check tcp/kubelet"))]
    Check {
        /// The object to check. KIND defaults to talosmachine. If omitted, checks the permission for all TalosMachines in the namespace
        #[arg(value_name = "KIND/NAME", value_parser = parse_object, add = complete::typed(kinds::MACHINE, kinds::DECLARED))]
        object: Option<Object>,
    },
    /// List recent overrides, whether the machines and Git have them, and whether the sync is paused
    ///
    /// MACHINES counts the machines that have the change, or still have a deleted patch. For a TalosMachine, it is its
    /// state. GIT is the state of the pull request, or none if you used kubectl or edited Git yourself. SYNC is active, paused
    /// or manual. It is none until a sync adopts a new object, and unknown without the role ichor-gitops-reader.
    ///
    /// In JSON, `git` is `open`, `merged`, `closed`, `none` or `unknown`. `settled` is also true after a sync has
    /// overwritten the override, so read `state`.
    #[command(after_help = examples!("override list -A"))]
    List {
        /// Include all namespaces
        #[arg(short = 'A', long)]
        all_namespaces: bool,
    },
}

/// Creates the future in a frame of its own. Unoptimized code would otherwise reserve stack space
/// for the futures of all commands together.
fn boxed<F>(create: impl FnOnce() -> F) -> std::pin::Pin<Box<F>> {
    Box::pin(create())
}

impl Command {
    /// Runs a command that needs no cluster. Returns `None` for any other command.
    pub async fn run_offline(
        &self,
        namespace: Option<&str>,
        env: &Env,
        io: &mut Io<'_>,
    ) -> Option<Result<u8, Error>> {
        Some(match self {
            Self::Check(args) => Box::pin(check::run(args, env, io)).await,
            Self::Completion(args) => completion::run(args, io),
            Self::Version(args) if args.client => version::client_only(io),
            Self::Config(args) => match &args.action {
                ConfigAction::Import(args) => config::import::run(args, namespace, env, io),
                ConfigAction::Render(args) => Box::pin(config::render::run(args, env, io)).await,
                ConfigAction::CleanBase(args) => config::clean_base::run(args, io),
                _ => return None,
            },
            _ => return None,
        })
    }

    /// Runs the command, and returns its exit code.
    pub async fn run(&self, session: &Session, io: &mut Io<'_>) -> Result<u8, Error> {
        macro_rules! start {
            ($run:path, $($argument:expr),*) => {
                boxed(|| $run(session, $($argument,)* io)).await
            };
        }
        match self {
            Self::Init(args) => start!(init::run, args),
            Self::Doctor(args) => start!(doctor::run, args),
            Self::Status(args) => start!(status::run, args),
            Self::Why(args) => start!(why::run, args),
            Self::Plan(args) => start!(plan::run, args),
            Self::Add(args) => start!(add::run, args),
            Self::Remove(args) => start!(remove::run, args),
            Self::Replace(args) => start!(replace::run, args),
            Self::Reset(args) => start!(reset::run, args),
            Self::Reboot(args) => start!(reboot::run, args),
            Self::Shutdown(args) => start!(shutdown::run, args),
            Self::Undo(args) => start!(undo::run, args),
            Self::Rollback(args) => start!(rollback::run, args),
            Self::Extensions(args) => start!(extensions::run, args),
            Self::Backup(args) => start!(backup::run, args),
            Self::Start(args) => start!(start::run, args),
            Self::Cancel(args) => start!(cancel::run, args),
            Self::Pause(args) => start!(pause::run, args),
            Self::Resume(args) => start!(resume::run, args),
            Self::Approve(args) => start!(approve::run, args),
            Self::Reject(args) => start!(reject::run, args),
            Self::Config(args) => start!(config::run, args),
            Self::Where(args) => start!(where_::run, args),
            Self::Drain(args) => start!(drain::run, args),
            Self::History(args) => start!(history::run, args),
            Self::Export(args) => start!(export::run, args),
            Self::Report(args) => start!(report::run, args),
            Self::Upgrade(args) => start!(upgrade::run, args),
            Self::Override { action } => match action {
                OverrideAction::Approve(args) => start!(approve::run, args),
                OverrideAction::Reject(args) => start!(reject::run, args),
                OverrideAction::UpdatePatch(args) => start!(update_patch::run, args),
                OverrideAction::DeletePatch(args) => start!(delete_patch::run, args),
                OverrideAction::Remove(args) => start!(remove::run, args),
                OverrideAction::Upgrade(args) => start!(upgrade::run, args),

                OverrideAction::Check { object } => start!(override_::check::run, object.as_ref()),
                OverrideAction::List { all_namespaces } => {
                    start!(override_::list::run, *all_namespaces)
                }
            },
            Self::Check(args) => boxed(|| check::run(args, &session.env, io)).await,
            Self::Version(_) => version::run(session, io).await,
            Self::Completion(args) => completion::run(args, io),
            // These need the command line itself, so the entry point answers them.
            Self::Options | Self::Complete { .. } | Self::Workstation(_) => Ok(exit::DONE),
        }
    }
}
