//! `kubectl ichor config delete-patch`.

use clap::Args;
use ichor_machine_config::data::removal_note;
use ichor_machine_config::{Entries, ParsedPatch};
use ichor_text::printable;
use serde_json::Value;

use crate::actions::gated::{self, Batch};
use crate::actions::patch;
use crate::actions::write::Call;
use crate::args::write::{GatedFlags, UrgencyFlags, on_server};
use crate::args::{complete, examples, parse};
use crate::client::kinds;
use crate::client::session::Session;
use crate::plan::write::Action;
use crate::ui::error::{Error, exit};
use crate::ui::io::Io;
use crate::watch::{wait, work};

/// Delete configuration patches
///
/// Opens a pull request if the patches are managed from Git.
#[derive(Args, Clone, Debug)]
#[command(name = "delete-patch")]
#[command(mut_arg("dry_run", on_server))]
#[command(after_help = examples!("config delete-patch inotify -w"))]
pub struct DeletePatchArgs {
    /// Names of TalosConfigPatches
    #[arg(value_name = "PATCH", required = true, value_parser = parse::name(kinds::PATCH), add = complete::of(kinds::PATCH))]
    pub names: Vec<String>,
    #[command(flatten)]
    pub urgency: UrgencyFlags,
    #[command(flatten)]
    pub flags: GatedFlags,
}

pub async fn run(session: &Session, args: &DeletePatchArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let batch = Batch {
        start: args.urgency.start,
        ..Batch::new(Call::DeletePatch, &args.names)
    };
    let mut followed = Vec::new();
    for name in &args.names {
        let stored = match patch::get(session, name).await {
            // The deletion reports any problem with the name.
            Err(_) if !session.follows() => continue,
            stored => stored?,
        };
        if session.follows() {
            followed.push((stored.spec.cluster_ref.name.clone(), name));
        }
        let parsed = ParsedPatch::new(stored);
        let entries = parsed.entries.iter().flat_map(Entries::keys);
        for note in entries.filter_map(removal_note) {
            io.note(&format!("Deleting {name} {}.", printable(&note)));
        }
    }
    let mut code = gated::run(session, batch, io).await?;
    while code == exit::DONE
        && let Some((cluster, name)) = followed.pop()
    {
        wait::for_sync(session, Action::DeletePatch, name, Value::is_null, io).await?;
        code = work::patches(session, &cluster, [&**name], io).await?;
    }
    Ok(code)
}
