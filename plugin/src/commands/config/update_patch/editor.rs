//! Opens a temporary copy of a TalosConfigPatch in the user's editor.

use std::path::PathBuf;

use crate::client::session::Session;
use crate::git::patch_file;
use crate::ui::error::{Error, ichor};
use crate::ui::io::Env;

/// The editor to use if none is configured, as in kubectl.
const DEFAULT: &str = if cfg!(windows) { "notepad" } else { "vi" };

/// The comment header above the editable text.
pub(super) fn header(namespace: &str, name: &str, reason: Option<&str>) -> String {
    let mut lines = vec![
        format!(
            "Edit spec.patch of TalosConfigPatch {namespace}/{name} below. Other fields cannot be changed here."
        ),
        "This header is ignored. An unchanged or empty file cancels the edit. If the patch is"
            .to_owned(),
        "invalid, the editor reopens with the error.".to_owned(),
    ];
    if let Some(reason) = reason {
        lines.push(String::new());
        lines.push("The patch is invalid:".to_owned());
        lines.extend(reason.lines().map(|line| format!("  {line}")));
    }
    lines.push(String::new());
    let comment = |line: &String| format!("# {line}").trim_end().to_owned() + "\n";
    lines.iter().map(comment).collect()
}

/// The file being edited. Only its owner can read it, because a patch may contain secrets.
#[derive(Debug)]
pub(super) struct Draft {
    path: PathBuf,
    /// The command that submits the file.
    retry: String,
}

impl Draft {
    /// Creates an empty file in the temporary directory.
    pub fn new(session: &Session, name: &str) -> Result<Self, Error> {
        let namespace = &session.namespace;
        let folder = patch_file::temporary(&session.env);
        let stem = format!("ichor-edit-{namespace}-{name}");
        let path = patch_file::create(&folder, &stem, "yaml", "").map_err(|error| {
            failed(&format!(
                "failed to create a file in {} for the editor: {error}",
                folder.display()
            ))
        })?;
        let command = ichor("config update-patch", name).flag("-f", path.display());
        let retry = format!("{command}{}", session.given.at(namespace));
        Ok(Self { path, retry })
    }

    /// Overwrites the file.
    pub fn write(&self, header: &str, text: &str) -> Result<(), Error> {
        std::fs::write(&self.path, format!("{header}{text}"))
            .map_err(|error| failed(&format!("failed to write {}: {error}", self.path.display())))
    }

    /// Reads the file without its comment header.
    pub fn read(&self) -> Result<String, Error> {
        let text = std::fs::read_to_string(&self.path)
            .map_err(|error| failed(&format!("failed to read {}: {error}", self.path.display())))?;
        let text = text.replace("\r\n", "\n");
        let comments: usize = text
            .split_inclusive('\n')
            .take_while(|line| line.starts_with('#'))
            .map(str::len)
            .sum();
        Ok(text[comments..].to_owned())
    }

    /// Deletes the file.
    pub fn remove(&self) {
        // Ignore errors: the file may already be gone.
        let _ = std::fs::remove_file(&self.path);
    }

    /// The message that tells the user where the edits are saved.
    pub fn kept(&self) -> String {
        let path = self.path.display();
        format!(
            "Your changes are saved in {path}. To submit them:\n  {}",
            self.retry
        )
    }
}

fn failed(what: &str) -> Error {
    Error::failed(format!("{what}. The TalosConfigPatch was not changed"))
        .note("Provide the new content with -f FILE instead.")
}

/// Opens `draft` in `KUBE_EDITOR` or else `EDITOR`, and waits for the editor to exit. Either
/// variable may include arguments.
pub(super) async fn opened_with(env: &Env, draft: &Draft) -> Result<(), Error> {
    let editor = env
        .get("KUBE_EDITOR")
        .or_else(|| env.get("EDITOR"))
        .unwrap_or(DEFAULT);
    let mut command = if cfg!(windows) {
        let mut command = tokio::process::Command::new("cmd");
        command.arg("/C").arg(editor);
        command
    } else {
        let mut command = tokio::process::Command::new("/bin/sh");
        command.args(["-c", &format!("{editor} \"$@\""), editor]);
        command
    };
    let cause = match command.arg(&draft.path).status().await {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => format!("the editor {editor:?} failed with {status}"),
        Err(error) => format!("failed to start the editor {editor:?}: {error}"),
    };
    Err(failed(&cause))
}
