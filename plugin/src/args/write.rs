//! The flags of every command that writes. `cli::parsed` passes their values to the session, so
//! that no command can ignore one.

use clap::Args;

use crate::client::session::DryRun;

#[derive(Args, Clone, Copy, Debug)]
pub struct WriteFlags {
    /// Skip confirmation prompts
    #[arg(short, long, display_order = 92)]
    pub yes: bool,
    /// Change nothing. MODE is client (if omitted), server or none

    #[arg(long, value_name = "MODE", num_args = 0..=1, require_equals = true, default_value = "none", default_missing_value = "client")]
    #[arg(
        hide_default_value = true,
        hide_possible_values = true,
        display_order = 93
    )]
    pub dry_run: DryRun,
}

/// For the commands whose bare `--dry-run` is a server dry run.
pub fn on_server(flag: clap::Arg) -> clap::Arg {
    flag.default_missing_value("server")
        .help("Change nothing. MODE is server (if omitted), client or none")
}

#[derive(Args, Clone, Copy, Debug)]
pub struct WatchFlag {
    /// Follow the work until it ends or stops
    #[arg(short, long, display_order = 90)]
    pub watch: bool,
}

#[derive(Args, Clone, Copy, Debug)]
pub struct OverrideFlag {
    /// Change a Git-managed object now, then open the pull request. Requires the RBAC verb override
    #[arg(long = "override", display_order = 91)]
    pub override_: bool,
}

/// The flags of a command whose change can go through Git, and whose work can be followed.
#[derive(Args, Clone, Copy, Debug)]
pub struct GatedFlags {
    #[command(flatten)]
    pub follow: WatchFlag,
    #[command(flatten)]
    pub git: OverrideFlag,
    #[command(flatten)]
    pub write: WriteFlags,
}

/// How soon an overridden patch reaches the machines.
#[derive(Args, Clone, Copy, Debug)]
pub struct UrgencyFlags {
    /// With --override, pass the settle time, the maintenance windows and spec.rollout.paused
    #[arg(long)]
    pub start: bool,
}
