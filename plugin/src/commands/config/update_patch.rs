//! The `update-patch` command: replaces `spec.patch` of a TalosConfigPatch from a file or an editor.

mod editor;

use std::path::{Path, PathBuf};

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use ichor_api::TalosConfigPatch;
use ichor_machine_config::{ParsedPatch, wait_for_boot};
use serde_json::Value;

use self::editor::{Draft, opened_with};
use crate::actions::start::WithPatch;
use crate::actions::write::content::{self, Content};
use crate::actions::write::flow::Call;
use crate::actions::write::outcome::Ended;
use crate::args::complete::complete_config_patch;
use crate::args::parse::{parse_config_patch, parse_server_dry_run};
use crate::client::resources::{self, name_of};
use crate::client::session::{DryRun, Session};
use crate::plan::write::Action;
use crate::ui::error::{Error, exit};
use crate::ui::io::Io;
use crate::ui::{interrupt, output};

/// Edit a configuration patch
///
/// Opens a pull request if the patch is managed from Git. Also available as kubectl ichor update-patch.
#[derive(Args, Clone, Debug)]
#[command(
    name = "update-patch",
    after_help = "Examples:\n  kubectl ichor config update-patch inotify\n  kubectl ichor config update-patch inotify -f inotify.yaml"
)]
pub struct UpdatePatchArgs {
    #[command(flatten)]
    pub write: UpdatePatchWriteArgs,
    /// Change a Git-managed object immediately, then open the pull request. Requires the RBAC verb override
    #[arg(long = "override")]
    pub override_: bool,
}

/// A configuration patch and its new content.
#[derive(Args, Clone, Debug)]
pub struct UpdatePatchWriteArgs {
    /// Name of a TalosConfigPatch
    #[arg(value_name = "PATCH", value_parser = parse_config_patch, add = ArgValueCompleter::new(complete_config_patch))]
    pub name: String,
    /// File containing a Talos patch or the TalosConfigPatch, or - for stdin. If omitted, opens KUBE_EDITOR or EDITOR
    #[arg(short, long, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    pub filename: Option<PathBuf>,
    /// With an override, start on the machines without waiting for spec.configuration.settle
    #[arg(long)]
    pub now: bool,
    /// With an override, also pass the maintenance windows and spec.rollout.paused, as the command start does
    #[arg(long)]
    pub start: bool,
    /// Skip prompts. Does not imply --override
    #[arg(short, long)]
    pub yes: bool,
    /// Run admission and show the Git change without persisting anything. MODE is "server" or "none"
    #[arg(long, value_name = "MODE", value_parser = parse_server_dry_run, num_args = 0..=1, default_value = "none", default_missing_value = "server")]
    pub dry_run: DryRun,
}

const ACTION: Action = Action::UpdatePatch;

/// The input limit in bytes. It fits the longest patch, indented and in multibyte characters.
const READ_AT_MOST: u64 = 4 * 1024 * 1024;

pub async fn run(
    session: &Session,
    args: &UpdatePatchWriteArgs,
    overridden: bool,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    output::only(io.output, &output::CHANGES, "update-patch")?;
    crate::actions::write::flow::check_now(args.now, args.start, overridden)?;
    let update = Update {
        session,
        args,
        overridden,
    };
    match &args.filename {
        Some(file) => update.by_file(file, io).await,
        None if !(io.in_is_terminal && io.out_is_terminal) => Err(Error::usage(format!(
            "cannot edit TalosConfigPatch {} without a terminal; provide the new content with -f FILE, or -f - for standard input",
            args.name
        ))),
        None => update.in_editor(io).await,
    }
}

struct Update<'a> {
    session: &'a Session,
    args: &'a UpdatePatchWriteArgs,
    overridden: bool,
}

impl Update<'_> {
    async fn by_file(&self, file: &Path, io: &mut Io<'_>) -> Result<u8, Error> {
        let stdin = file == Path::new("-");
        let (whence, read) = if stdin {
            ("standard input".to_owned(), io.read_all(READ_AT_MOST))
        } else {
            (file.display().to_string(), read(file))
        };
        let bytes = read.map_err(|error| {
            Error::failed(format!("failed to read {whence}: {error}"))
                .note("Specify a file that contains the patch text or a TalosConfigPatch manifest.")
        })?;
        if bytes.len() as u64 > READ_AT_MOST {
            return Err(Error::refused(format!(
                "cannot update the TalosConfigPatch from {whence}: the input exceeds {READ_AT_MOST} bytes"
            )));
        }
        let content = Content::read(&bytes).map_err(|wrong| wrong.refusal(&whence))?;
        // If the content came from stdin, prompts cannot be answered.
        Ok(self.perform(&content, stdin, io).await?.code)
    }

    async fn perform(
        &self,
        content: &Content,
        silent: bool,
        io: &mut Io<'_>,
    ) -> Result<Ended, Error> {
        let (silent, dry_run) = (silent || self.args.yes, self.args.dry_run != DryRun::None);
        let (name, asks) = (&self.args.name, !self.args.yes && !dry_run);
        let start = if self.args.start {
            Some(
                Box::pin(WithPatch::prepare(
                    self.session,
                    name,
                    std::slice::from_ref(name),
                    asks,
                    io,
                ))
                .await?,
            )
        } else {
            None
        };
        let mut call = Call {
            start: start.as_ref(),
            now: self.args.now,
            content: Some(content),
            override_asked: self.overridden,
            dry_run,
            silent,
            interactive: io.is_interactive(),
            ..Call::new(self.session, ACTION, &self.args.name)
        };
        if !silent && let Some(reach) = self.reach(&content.text).await {
            io.note(&reach);
        }
        let mut interrupt = std::pin::pin!(interrupt::pressed());
        call.perform(io, interrupt.as_mut()).await
    }

    /// Describes the machines that the patch would target with this text, if they can be read.
    async fn reach(&self, text: &str) -> Option<String> {
        let (kind, name) = (ACTION.kind(), &self.args.name);
        let object = resources::object(self.session, ACTION.resource(), kind, name).await;
        let mut patch: TalosConfigPatch = serde_json::from_value(object.ok()?).ok()?;
        text.clone_into(&mut patch.spec.patch);
        patch.status = None;
        let said = ParsedPatch::new(patch);
        let namespace = Some(self.session.namespace.as_str());
        let machines = resources::machines(self.session, namespace, None).await;
        let machines = machines.ok()?;
        let reached = machines
            .iter()
            .filter(|m| m.spec.approved && said.reaches(m));
        let names: Vec<&str> = reached.map(|m| name_of(&m.metadata)).collect();
        let more = match names.len().saturating_sub(10) {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        let when = if wait_for_boot(said.entries.as_ref().ok()?) {
            "Some settings take effect only after a reboot"
        } else {
            "Changes are applied to one machine first, without a reboot"
        };
        Some(match &names[..] {
            [] => format!("TalosConfigPatch {name} targets no approved machines."),
            names => format!(
                "TalosConfigPatch {name} targets {}{more}. {when}.",
                names[..names.len().min(10)].join(", ")
            ),
        })
    }

    /// Behaves like `kubectl edit`: a comment header explains the file, an unchanged file cancels,
    /// invalid content reopens the editor with the error, and the user's edits are never lost.
    async fn in_editor(&self, io: &mut Io<'_>) -> Result<u8, Error> {
        let name = &self.args.name;
        let object = resources::object(self.session, ACTION.resource(), ACTION.kind(), name).await;
        self.session.tell(io);
        let object = object?;
        let draft = Draft::new(self.session, name)?;
        let mut edit = Edit {
            shown: content::editable(&object),
            live: content::text_of(&object).to_owned(),
            object,
            rejected: None,
        };
        loop {
            let outcome = self.round(&mut edit, &draft, io).await;
            match outcome {
                Ok(None) => {}
                Ok(Some(code)) => return Ok(code),
                Err(error) => {
                    // The editor failed or its file could not be read. Keep the user's edits.
                    edit.keep(&draft, io);
                    return Err(error);
                }
            }
        }
    }

    /// Runs the editor once. Returns `None` if the editor must reopen.
    async fn round(
        &self,
        edit: &mut Edit,
        draft: &Draft,
        io: &mut Io<'_>,
    ) -> Result<Option<u8>, Error> {
        let name = &self.args.name;
        let reason = edit.rejected.as_ref().map(|(_, reason)| reason.as_str());
        draft.write(
            &editor::header(&self.session.namespace, name, reason),
            &edit.shown,
        )?;
        opened_with(&self.session.env, draft).await?;
        let edited = draft.read()?;
        if edited.trim().is_empty() {
            return Ok(Some(edit.cancelled("saved file was empty", draft, io)));
        }
        if edited == edit.shown {
            return Ok(Some(edit.cancelled("no changes made", draft, io)));
        }
        let content = match Content::read(edited.as_bytes()).and_then(|content| {
            content.fits(&edit.object)?;
            Ok(content)
        }) {
            Ok(content) => content.made_from(&edit.live),
            Err(wrong) => {
                io.note(&format!("error: the edited patch is invalid: {wrong}"));
                edit.comes_back(edited, wrong.to_string());
                return Ok(None);
            }
        };
        if content.text == edit.live {
            // Only the formatting changed, so there is nothing to write.
            return Ok(Some(edit.cancelled("no changes made", draft, io)));
        }
        let ended = self.perform(&content, false, io).await;
        let ended = match ended {
            Ok(ended) => ended,
            Err(error) => {
                edit.comes_back(edited, error.to_string());
                return Err(error);
            }
        };
        if let Some(said) = ended.content_refused {
            edit.comes_back(edited, said);
            return Ok(None);
        }
        if ended.completed && self.args.dry_run == DryRun::None {
            draft.remove();
        } else {
            edit.comes_back(edited, String::new());
            edit.keep(draft, io);
        }
        Ok(Some(ended.code))
    }
}

/// The state of an editing session.
struct Edit {
    object: Value,
    /// The patch's text when the editor first opened.
    live: String,
    /// The text that the editor opens with, excluding the comment header.
    shown: String,
    /// The last rejected text, and the reason.
    rejected: Option<(String, String)>,
}

impl Edit {
    fn comes_back(&mut self, edited: String, reason: String) {
        self.shown.clone_from(&edited);
        self.rejected = Some((edited, reason));
    }

    /// Cancels the edit and returns the exit code. Keeps any text that was rejected earlier.
    fn cancelled(&self, why: &str, draft: &Draft, io: &mut Io<'_>) -> u8 {
        if self.rejected.is_none() {
            draft.remove();
            io.note(&format!("Edit canceled, {why}."));
            return exit::DONE;
        }
        io.note("error: Edit canceled, no valid changes were saved.");
        self.keep(draft, io);
        exit::ERROR
    }

    /// Keeps the user's edits in the file and prints its path. If the file cannot be written,
    /// prints the edits instead.
    fn keep(&self, draft: &Draft, io: &mut Io<'_>) {
        let Some((typed, _)) = &self.rejected else {
            // The user has not edited yet, or the editor failed before the edits were read.
            if draft.read().is_ok_and(|there| there != self.shown) {
                io.note(&draft.kept());
            } else {
                draft.remove();
            }
            return;
        };
        match draft.write("", typed) {
            Ok(()) => io.note(&draft.kept()),
            Err(error) => {
                io.note(&format!("{error}. Your edited version was:"));
                io.note_verbatim(typed);
            }
        }
    }
}

fn read(file: &Path) -> std::io::Result<Vec<u8>> {
    use std::io::Read as _;
    let mut bytes = Vec::new();
    std::fs::File::open(file)?
        .take(READ_AT_MOST + 1)
        .read_to_end(&mut bytes)?;
    Ok(bytes)
}
