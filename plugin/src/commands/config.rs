//! `kubectl ichor config`: the commands for configuration patches.

pub mod add_patch;
pub mod apply;
pub(crate) mod clean_base;
pub mod delete_patch;
pub mod diff;
mod files;
pub mod import;
pub(crate) mod plan;
mod proposed;
pub mod render;
pub mod update_patch;

use clap::{Args, Subcommand};

use crate::client::session::Session;
use crate::ui::error::Error;
use crate::ui::io::Io;

/// Preview, edit, compare, import and render configuration patches
#[derive(Args, Clone, Debug)]
pub struct ConfigArgs {
    #[command(subcommand)]
    pub action: ConfigAction,
}

/// What can be done about configuration.
#[derive(Subcommand, Clone, Debug)]
pub enum ConfigAction {
    Diff(diff::DiffArgs),
    AddPatch(add_patch::AddPatchArgs),
    UpdatePatch(update_patch::UpdatePatchArgs),
    DeletePatch(delete_patch::DeletePatchArgs),
    Apply(apply::ApplyArgs),
    Plan(plan::ConfigPlanArgs),
    Import(Box<import::ImportArgs>),
    Render(render::RenderArgs),
    CleanBase(clean_base::CleanBaseArgs),
}

pub async fn run(session: &Session, args: &ConfigArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    match &args.action {
        ConfigAction::Diff(args) => Box::pin(diff::run(session, args, io)).await,
        ConfigAction::Apply(args) => Box::pin(apply::run(session, args, io)).await,
        ConfigAction::Plan(args) => Box::pin(plan::run(session, args, io)).await,
        ConfigAction::AddPatch(args) => Box::pin(add_patch::run(session, args, io)).await,
        ConfigAction::UpdatePatch(args) => Box::pin(update_patch::run(session, args, io)).await,
        ConfigAction::DeletePatch(args) => Box::pin(delete_patch::run(session, args, io)).await,
        ConfigAction::Import(args) => import::run(args, None, &session.env, io),
        ConfigAction::Render(args) => Box::pin(render::run(args, &session.env, io)).await,
        ConfigAction::CleanBase(args) => clean_base::run(args, io),
    }
}
