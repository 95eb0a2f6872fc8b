//! Runs `git` and `kubectl` without a shell, with limits on time and output.

use std::path::Path;
use std::process::{Output, Stdio};
use std::time::Duration;

use ichor_text::is_unprintable;
use itertools::Itertools as _;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::Command;

use super::Error;
use crate::ui::io::Env;

/// The timeout for an unresponsive host or a build that hangs.
const LIMIT: Duration = Duration::from_mins(3);

/// The most output that is read, in MiB.
const OUTPUT: u64 = 128;

/// The maximum length of a subprocess's error message to show.
const LONGEST: usize = 600;

/// Builds a command that runs `program` in `folder` with the user's environment.
pub(super) fn command(program: &str, env: &Env, folder: &Path) -> Command {
    // With a full path, the standard library starts the program without copying this process.
    let mut command = Command::new(env.program(program).unwrap_or_else(|| program.into()));
    command
        .env_clear()
        .envs(&env.vars)
        .current_dir(folder)
        .kill_on_drop(true)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

/// Environment variables that would point git at a different repository.
const NOT_OURS: [&str; 6] = [
    "GIT_DIR",
    "GIT_WORK_TREE",
    "GIT_INDEX_FILE",
    "GIT_COMMON_DIR",
    "GIT_OBJECT_DIRECTORY",
    "GIT_PREFIX",
];

/// Builds a git command that acts only on `folder`, uses only `protocols` and fetches no LFS objects.
pub(super) fn git_command(env: &Env, folder: &Path, protocols: &str) -> Command {
    let mut git = command("git", env, folder);
    for variable in NOT_OURS {
        git.env_remove(variable);
    }
    git.env("GIT_ALLOW_PROTOCOL", protocols)
        .env("GIT_LFS_SKIP_SMUDGE", "1");
    git
}

/// Runs the command to completion, whatever its exit status.
///
/// # Errors
/// If the command cannot start or times out.
pub(super) async fn ended(mut command: Command, input: &str) -> Result<Output, Error> {
    let program = Path::new(command.as_std().get_program()).file_stem();
    let program = program.unwrap_or_default().display().to_string();
    let failed = |what: String| Error::Failed {
        what,
        next: format!("Check that {program} is installed and works, then run the command again."),
    };
    if !input.is_empty() {
        command.stdin(Stdio::piped());
    }
    let mut child = command
        .spawn()
        .map_err(|error| failed(format!("cannot run {program}: {error}")))?;
    if let Some(mut stdin) = child.stdin.take() {
        // A process that exited early reads nothing. Its exit status reports the cause.
        let _ = stdin.write_all(input.as_bytes()).await;
    }
    let finished = async {
        let (stdout, stderr) =
            tokio::try_join!(read(child.stdout.take()), read(child.stderr.take()))?;
        let status = child.wait().await?;
        Ok::<_, std::io::Error>(Output {
            status,
            stdout,
            stderr,
        })
    };
    match tokio::time::timeout(LIMIT, finished).await {
        Ok(Err(error)) if error.kind() == std::io::ErrorKind::FileTooLarge => {
            Err(Error::CannotTell(format!(
                "cannot tell what the repository deploys: the output of {program} exceeds {OUTPUT} MiB"
            )))
        }
        Ok(output) => output.map_err(|error| failed(format!("{program} failed: {error}"))),
        Err(_) => Err(Error::Unavailable {
            what: format!("{program} timed out after {}s", LIMIT.as_secs()),
            next: "Run the command again, or make the change in Git manually.".to_owned(),
        }),
    }
}

async fn read(stream: Option<impl AsyncRead + Unpin>) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if let Some(stream) = stream {
        let mut stream = stream.take((OUTPUT << 20) + 1);
        stream.read_to_end(&mut bytes).await?;
        if stream.limit() == 0 {
            return Err(std::io::ErrorKind::FileTooLarge.into());
        }
    }
    Ok(bytes)
}

/// Sanitizes and truncates a program's stderr, which may contain untrusted text.
pub(super) fn said(stderr: &[u8]) -> String {
    let text = String::from_utf8_lossy(stderr);
    let text = text.replace(is_unprintable, " ");
    let text = text.split_whitespace().join(" ");
    match text.char_indices().nth(LONGEST) {
        Some((at, _)) => format!("{}…", &text[..at]),
        None => text,
    }
}
