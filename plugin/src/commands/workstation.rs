//! `kubectl ichor restore`, `defrag` and `rotate-ca`, which start the program `ichor-agent`. That
//! program calls the Talos API, so the plugin needs no Talos client.

use std::ffi::OsString;

use clap::Subcommand;
use ichor_text::shell::Command;

use crate::args::examples;
use crate::client::flags::{ConnectionFlags, given};
use crate::client::location;
use crate::ui::error::Error;
use crate::ui::io::Env;

const PROGRAM: &str = "ichor-agent";

/// A command of the program `ichor-agent`.
#[derive(Subcommand, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Task {
    /// Restore etcd after a loss of quorum
    ///
    /// Starts the program ichor-agent, which calls the Talos API with your talosconfig. All later arguments go to that program, for which -n means --nodes.
    #[command(after_help = examples!("restore --nodes 10.0.0.1 --dry-run", "restore --help"))]
    Restore,
    /// Shrink etcd's databases, and end a NOSPACE alarm
    ///
    /// Starts the program ichor-agent, which calls the Talos API with your talosconfig. All later arguments go to that program, for which -n means --nodes.
    #[command(after_help = examples!("defrag --nodes 10.0.0.1,10.0.0.2,10.0.0.3 --dry-run", "defrag --help"))]
    Defrag,
    /// Replace the Talos CA
    ///
    /// Starts the program ichor-agent, which calls the Talos API with your talosconfig. All later arguments go to that program.
    #[command(after_help = examples!("rotate-ca --dry-run", "rotate-ca --help"))]
    RotateCa,
}

impl Task {
    /// Every task.
    pub const ALL: [Self; 3] = [Self::Restore, Self::Defrag, Self::RotateCa];

    /// The name of the command, in both programs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Restore => "restore",
            Self::Defrag => "defrag",
            Self::RotateCa => "rotate-ca",
        }
    }

    /// The command's name, and the connection flags that preceded it. A flag that `ichor-agent`
    /// lacks is refused, because without it the command could reach another cluster.
    fn arguments(self, flags: &ConnectionFlags) -> Result<Vec<OsString>, Error> {
        let (mut others, mut words) = (flags.clone(), vec![self.name().into()]);
        if self != Self::Restore {
            if let Some(file) = others.kubeconfig.take() {
                words.extend(["--kubeconfig".into(), file.into()]);
            }
            if let Some(context) = others.context.take() {
                words.extend(["--context".into(), context.into()]);
            }
        }
        let mut refused = given(&others, "").flags();
        for (flag, is_given) in [
            (" --namespace", others.namespace.is_some()),
            (" --token", others.token.is_some()),
            (" --request-timeout", others.request_timeout.is_some()),
        ] {
            refused.extend(is_given.then_some(flag));
        }
        if refused.is_empty() {
            return Ok(words);
        }
        let cause = match self {
            Self::Restore => "uses only the Talos API",
            Self::Defrag | Self::RotateCa => {
                "accepts no connection flags other than --kubeconfig and --context"
            }
        };
        let name = self.name();
        let error = Error::usage(format!("{name} {cause}. Remove{refused}"));
        Err(error.hint(
            "To list its flags:",
            Command::new("kubectl ichor").words(name).words("--help"),
        ))
    }
}

/// Replaces this process, so that signals, the terminal and the exit code belong to the task.
pub fn run(task: Task, flags: &ConnectionFlags, later: &[OsString], env: &Env) -> Error {
    let earlier = match task.arguments(flags) {
        Ok(words) => words,
        Err(error) => return error,
    };
    if cfg!(windows) {
        return Error::failed(format!("{} runs only on Linux and macOS", task.name()))
            .note("On Windows, install kubectl and this plugin in WSL, and run the command there. To set up WSL:\n  wsl --install");
    }
    // The program beside the plugin comes first, because it has the plugin's version.
    let beside = location::program().map(|plugin| plugin.with_file_name(PROGRAM));
    let beside = beside.filter(|program| program.is_file());
    let Some(program) = beside.or_else(|| env.program(PROGRAM)) else {
        return Error::failed(format!(
            "{} needs the program {PROGRAM}, which is neither beside the plugin nor on the PATH",
            task.name()
        ))
        .note(format!("In a checkout, make install provides it. To download it from the release instead:\n  {}", download()));
    };
    let mut command = std::process::Command::new(&program);
    command.args(earlier).args(later);
    Error::failed(format!(
        "failed to start {}: {}",
        program.display(),
        replace(command)
    ))
}

/// The command that unpacks this version's program beside the plugin.
fn download() -> String {
    let os = if cfg!(target_os = "macos") {
        "darwin"
    } else {
        "linux"
    };
    let architecture = if cfg!(target_arch = "aarch64") {
        "arm64"
    } else {
        "amd64"
    };
    let version = env!("CARGO_PKG_VERSION");
    let directory = location::program().unwrap_or_default().with_file_name(".");
    let unpack = Command::new("tar -xzf -")
        .flag("-C", directory.display())
        .words(PROGRAM);
    format!(
        "curl -fsSL https://github.com/maesh-dev/ichor/releases/download/v{version}/kubectl-ichor_{os}_{architecture}.tar.gz | {unpack}"
    )
}

#[cfg(unix)]
fn replace(mut command: std::process::Command) -> std::io::Error {
    use std::os::unix::process::CommandExt as _;
    // The program's usage lines start with this name.
    command.arg0("kubectl ichor").exec()
}

#[cfg(not(unix))]
fn replace(_: std::process::Command) -> std::io::Error {
    std::io::ErrorKind::Unsupported.into()
}
