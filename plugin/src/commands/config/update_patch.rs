//! The `update-patch` command: replaces `spec.patch` of a TalosConfigPatch from a file or an editor.

mod editor;

use std::path::{Path, PathBuf};

use clap::Args;
use ichor_machine_config::{Consent, ParsedPatch, wait_for_boot};
use ichor_text::abridged;
use itertools::Itertools as _;
use regex::Regex;
use serde_json::Value;

use self::editor::{Draft, opened_with};
use crate::actions::patch;
use crate::actions::start::{self, WithPatch};
use crate::actions::write::Call;
use crate::actions::write::content::{self, Content};
use crate::actions::write::flow::GatedWrite;
use crate::actions::write::outcome::Ended;
use crate::args::write::{GatedFlags, UrgencyFlags, on_server};
use crate::args::{complete, examples, parse};
use crate::client::kinds;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::plan::write::Action;
use crate::ui::error::{Error, exit};
use crate::ui::io::Io;
use crate::watch::{wait, work};

/// Edit a configuration patch
///
/// Opens a pull request if the patch is managed from Git.
/// A manifest in -f may change only spec.patch. The editor reopens after an invalid edit, and an empty or unchanged file
/// cancels the edit.
#[derive(Args, Clone, Debug)]
#[command(
    name = "update-patch",
    after_help = examples!("config update-patch inotify", "config update-patch inotify -f inotify.yaml")
)]
#[command(mut_arg("dry_run", on_server))]
pub struct UpdatePatchArgs {
    /// Name of a TalosConfigPatch
    #[arg(value_name = "PATCH", value_parser = parse::name(kinds::PATCH), add = complete::of(kinds::PATCH))]
    pub name: String,
    /// File containing a Talos patch or the TalosConfigPatch, or - for stdin. If omitted, opens KUBE_EDITOR or EDITOR
    #[arg(short, long, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    pub filename: Option<PathBuf>,
    #[command(flatten)]
    pub urgency: UrgencyFlags,
    #[command(flatten)]
    pub flags: GatedFlags,
}

const ACTION: Action = Action::UpdatePatch;

/// The input limit in bytes. It fits the longest patch, indented and in multibyte characters.
const READ_AT_MOST: u64 = 4 * 1024 * 1024;

pub async fn run(session: &Session, args: &UpdatePatchArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    start::require_override(session, args.urgency.start)?;
    let update = Update {
        session,
        args,
        accepted: std::cell::OnceCell::new(),
    };
    let before = if session.follows() {
        Some(patch::get(session, &args.name).await?)
    } else {
        None
    };
    let code = match &args.filename {
        Some(file) => update.by_file(file, io).await,
        None if !(io.in_is_terminal && io.out_is_terminal) => Err(Error::usage(format!(
            "cannot edit TalosConfigPatch {} without a terminal; provide the new content with -f FILE, or -f - for standard input",
            args.name
        ))),
        None => update.in_editor(io).await,
    }?;
    let (Some(before), Some(text), exit::DONE) = (before, update.accepted.get(), code) else {
        return Ok(code);
    };
    let has_change = |object: &Value| {
        let live = content::text_of(object);
        live == text || (live != before.spec.patch && is_substitution(live, text))
    };
    wait::for_sync(session, ACTION, &args.name, has_change, io).await?;
    work::patches(session, &before.spec.cluster_ref.name, [&*args.name], io).await
}

/// Whether a sync can turn `template` into `live`, by substituting each `${VARIABLE}`.
fn is_substitution(live: &str, template: &str) -> bool {
    // The default of a variable can be another variable.
    let Ok(variable) = Regex::new(r"\$\{([^{}]|\{[^{}]*\})*\}") else {
        return false;
    };
    let pattern = format!(
        "^{}$",
        variable.split(template).map(regex::escape).join(".*")
    );
    Regex::new(&pattern).is_ok_and(|pattern| pattern.is_match(live))
}

struct Update<'a> {
    session: &'a Session,
    args: &'a UpdatePatchArgs,
    /// The text that was written or proposed.
    accepted: std::cell::OnceCell<String>,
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
        let content = match Content::read(&bytes, &Consent::default()) {
            // The stored patch may allow a kind or field that Ichor does not know.
            Err(wrong) if wrong.to_string().contains(": unknown ") => {
                let stored = patch::get(self.session, &self.args.name).await?;
                Content::read(&bytes, &Consent::of(&stored.spec))
            }
            content => content,
        };
        let content = content.map_err(|wrong| wrong.refusal(&whence))?;
        Ok(self.perform(&content, stdin, io).await?.code)
    }

    async fn perform(
        &self,
        content: &Content,
        is_piped: bool,
        io: &mut Io<'_>,
    ) -> Result<Ended, Error> {
        let (session, name) = (self.session, &self.args.name);
        let start = if self.args.urgency.start {
            let prepared = WithPatch::prepare(session, name, std::slice::from_ref(name), io);
            Some(Box::pin(prepared).await?)
        } else {
            None
        };
        let write = GatedWrite {
            start: start.as_ref(),
            ..GatedWrite::new(session, Call::UpdatePatch(content), name)
        };
        if !is_piped
            && !session.yes
            && let Some(reach) = self.reach(&content.text).await
        {
            io.note(&reach);
        }
        let ended = write.perform(io).await?;
        if ended.written.is_some() {
            self.accepted.get_or_init(|| content.text.clone());
        }
        Ok(ended)
    }

    /// Describes the machines that the patch would target with this text, if they can be read.
    async fn reach(&self, text: &str) -> Option<String> {
        let name = &self.args.name;
        let mut patch = patch::get(self.session, name).await.ok()?;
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
        let when = if wait_for_boot(said.entries.as_ref().ok()?) {
            "Some settings take effect only after a reboot"
        } else {
            "Changes are applied to one machine first, without a reboot"
        };
        Some(match &names[..] {
            [] => format!("TalosConfigPatch {name} targets no approved machines."),
            names => format!(
                "TalosConfigPatch {name} targets {}. {when}.",
                abridged(names, 10)
            ),
        })
    }

    /// Behaves like `kubectl edit`: a comment header explains the file, an unchanged file cancels,
    /// invalid content reopens the editor with the error, and the user's edits are never lost.
    async fn in_editor(&self, io: &mut Io<'_>) -> Result<u8, Error> {
        let name = &self.args.name;
        let object =
            resources::object(self.session, ACTION.resource(), ACTION.kind(), name).await?;
        let draft = Draft::new(self.session, name)?;
        let mut edit = Edit {
            shown: content::editable(&object),
            object,
            rejected: None,
        };
        loop {
            let outcome = self.round(&mut edit, &draft, io).await;
            // If the editor failed or its file could not be read, keep the user's edits.
            if let Some(code) = outcome.inspect_err(|_| edit.keep(&draft, io))? {
                return Ok(code);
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
        let reason = edit.rejected.as_deref();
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
        let live = content::text_of(&edit.object);
        let spec = serde_json::from_value(edit.object["spec"].clone());
        let consent = spec.map(|spec| Consent::of(&spec)).unwrap_or_default();
        let content = match Content::read(edited.as_bytes(), &consent).and_then(|content| {
            content.fits(&edit.object)?;
            Ok(content)
        }) {
            Ok(content) => content.made_from(live),
            Err(wrong) => {
                io.note(&format!("error: the edited patch is invalid: {wrong}"));
                edit.comes_back(edited, wrong.to_string());
                return Ok(None);
            }
        };
        if content.text == live {
            // Only the formatting changed, so there is nothing to write.
            return Ok(Some(edit.cancelled("no changes made", draft, io)));
        }
        let ended = match self.perform(&content, false, io).await {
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
        if ended.written.is_some() && !self.session.is_dry() {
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
    /// The patch when the editor first opened.
    object: Value,
    /// The text that the editor opens with, excluding the comment header.
    shown: String,
    /// Why that text was rejected, if the user wrote it.
    rejected: Option<String>,
}

impl Edit {
    fn comes_back(&mut self, edited: String, reason: String) {
        self.shown = edited;
        self.rejected = Some(reason);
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
        if self.rejected.is_none() {
            // The user has not edited yet, or the editor failed before the edits were read.
            if draft.read().is_ok_and(|there| there != self.shown) {
                io.note(&draft.kept());
            } else {
                draft.remove();
            }
            return;
        }
        match draft.write("", &self.shown) {
            Ok(()) => io.note(&draft.kept()),
            Err(error) => {
                io.note(&format!("{error}. Your edited version was:"));
                io.note_verbatim(&self.shown);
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

#[cfg(test)]
mod tests {
    use super::is_substitution;

    #[test]
    fn only_the_variables_of_a_synced_patch_can_differ() {
        let template = "a: {b: ${B:=${A}}}\nc: ${C}.local\n";
        assert!(is_substitution("a: {b: 7}\nc: m1.local\n", template));
        for another_edit in [
            "a: {b: 7}\nc: m1-local\n",
            "a: {b: 7}\nc: m1.local\nd: 1\n",
            "c: m1.local\n",
        ] {
            assert!(!is_substitution(another_edit, template), "{another_edit}");
        }
    }
}
