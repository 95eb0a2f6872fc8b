//! `kubectl ichor completion`: sets up shell completion and supplies the candidates.
//!
//! kubectl 1.26 and later runs `kubectl_complete-NAME` with the words typed so far. It expects one
//! candidate per line (`value<TAB>help`), followed by `:DIRECTIVE`.

use std::cell::RefCell;
use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::time::Duration;

use clap::{CommandFactory as _, FromArgMatches as _};
use clap_complete::engine::CompletionCandidate;
use clap_complete::env::{Bash, EnvCompleter, Fish, Powershell, Zsh};

use crate::cli::{Cli, CompletionArgs, ConnectionFlags, Shell, Timeout};
use crate::error::{Error, exit};
use crate::io::{Env, Io};
use crate::kubeconfig;
use crate::resources;
use crate::session::Session;

/// The name of the executable that kubectl runs for completions.
pub const COMPLETER: &str = "kubectl_complete-ichor";
/// The environment variable that the shell completion scripts set.
pub const SHELL_VARIABLE: &str = "_KUBECTL_ICHOR_COMPLETE";

/// cobra's `ShellCompDirectiveNoFileComp`: do not also complete file names.
const NO_FILES: u8 = 4;
/// cobra's `ShellCompDirectiveDefault`: also complete file names.
const DEFAULT: u8 = 0;

/// The timeout for a completion. A slower result is not useful.
const PATIENCE: Duration = Duration::from_secs(3);

thread_local! {
    // clap's completers are plain functions, so the connection flags and environment are stored
    // here while a completion runs.
    static ASKED: RefCell<Option<(ConnectionFlags, Env)>> = const { RefCell::new(None) };
}

fn shell(shell: Shell) -> &'static dyn EnvCompleter {
    match shell {
        Shell::Bash => &Bash,
        Shell::Zsh => &Zsh,
        Shell::Fish => &Fish,
        Shell::Powershell => &Powershell,
    }
}

/// Runs `completion`.
pub fn run(args: &CompletionArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    if let Some(folder) = &args.install {
        let file = install(folder)?;
        io.note(&format!(
            "Installed {}. Make sure that its directory is on your PATH.",
            file.display()
        ));
    }
    if let Some(chosen) = args.shell {
        let mut script = Vec::new();
        shell(chosen)
            .write_registration(
                SHELL_VARIABLE,
                "kubectl-ichor",
                "kubectl-ichor",
                "kubectl-ichor",
                &mut script,
            )
            .map_err(|error| Error::Failed {
                what: format!("failed to generate the completion script: {error}"),
                next: String::new(),
            })?;
        io.out(&String::from_utf8_lossy(&script));
    }
    Ok(exit::DONE)
}

/// Writes the wrapper script into `folder`. krew links only one executable, and kubectl looks for
/// completions under a different name.
fn install(folder: &Path) -> Result<std::path::PathBuf, Error> {
    let (name, text) = if cfg!(windows) {
        (
            format!("{COMPLETER}.cmd"),
            "@echo off\r\nkubectl-ichor __complete %*\r\n".to_owned(),
        )
    } else {
        (
            COMPLETER.to_owned(),
            "#!/bin/sh\n# Completes `kubectl ichor ...` for kubectl's own shell completion.\nexec kubectl-ichor __complete \"$@\"\n".to_owned(),
        )
    };
    let file = folder.join(name);
    let failed = |error: std::io::Error| Error::Failed {
        what: format!("failed to write {}: {error}", file.display()),
        next: "Pass a writable directory on your PATH to --install.".to_owned(),
    };
    std::fs::write(&file, text).map_err(failed)?;
    #[cfg(unix)]
    {
        use std::os::unix::fs::PermissionsExt as _;
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o755)).map_err(failed)?;
    }
    Ok(file)
}

/// Prints completions for kubectl. `words` follow `kubectl ichor`; the last one is being completed.
pub fn answer_kubectl(words: &[OsString], env: &Env, io: &mut Io<'_>) -> u8 {
    let current = words.last().cloned().unwrap_or_default();
    let mut line: Vec<OsString> = vec!["kubectl-ichor".into()];
    line.extend(words.iter().cloned());
    if words.is_empty() {
        line.push(OsString::new());
    }
    let candidates = candidates(line, env);
    // For an empty word, clap also offers every flag. Hide flags until the user types a dash.
    let only_words = !current.to_string_lossy().starts_with('-');
    let mut lines: Vec<String> = candidates
        .iter()
        .filter(|c| !(only_words && c.get_value().to_string_lossy().starts_with('-')))
        .map(|c| {
            let value = c.get_value().to_string_lossy();
            match c.get_help() {
                Some(help) => format!(
                    "{value}\t{}",
                    help.to_string().lines().next().unwrap_or_default()
                ),
                None => value.into_owned(),
            }
        })
        .collect();
    let files = wants_a_file(words);
    if files {
        lines.clear();
    }
    lines.push(format!(":{}", if files { DEFAULT } else { NO_FILES }));
    io.out_lines(lines);
    exit::DONE
}

/// Whether the previous word is a flag that takes a path.
fn wants_a_file(words: &[OsString]) -> bool {
    let before = words.len().checked_sub(2).and_then(|i| words.get(i));
    before.is_some_and(|flag| {
        [
            "--kubeconfig",
            "--certificate-authority",
            "--client-certificate",
            "--client-key",
            "--install",
            "--filename",
            "-f",
        ]
        .iter()
        .any(|file_flag| flag == OsStr::new(file_flag))
    })
}

fn candidates(line: Vec<OsString>, env: &Env) -> Vec<CompletionCandidate> {
    let last = line.len().saturating_sub(1);
    remember(&line, env);
    clap_complete::engine::complete(&mut Cli::command(), line, last, None).unwrap_or_default()
}

/// Stores the connection flags from an incomplete command line.
fn remember(line: &[OsString], env: &Env) {
    let before = line.get(..line.len().saturating_sub(1)).unwrap_or_default();
    let flags = Cli::command()
        .ignore_errors(true)
        .try_get_matches_from(before)
        .ok()
        .and_then(|matches| ConnectionFlags::from_arg_matches(&matches).ok())
        .unwrap_or_default();
    ASKED.with(|asked| *asked.borrow_mut() = Some((flags, env.clone())));
}

/// Prints completions for a shell's script. Returns `None` if the caller is not such a script.
pub fn answer_shell(args: &[OsString], env: &Env, io: &mut Io<'_>) -> Option<u8> {
    let name = env.get(SHELL_VARIABLE)?;
    let stem = Path::new(name).file_stem()?.to_string_lossy().into_owned();
    let completer = [Shell::Bash, Shell::Zsh, Shell::Fish, Shell::Powershell]
        .into_iter()
        .map(shell)
        .find(|shell| shell.is(&stem))?;
    let line: Vec<OsString> = args
        .iter()
        .skip_while(|word| *word != OsStr::new("--"))
        .skip(1)
        .cloned()
        .collect();
    remember(&line, env);
    let mut answer = Vec::new();
    let written = completer.write_complete(&mut Cli::command(), line, None, &mut answer);
    if written.is_ok() {
        io.out(&String::from_utf8_lossy(&answer));
    }
    Some(exit::DONE)
}

/// Queries the API server. Returns nothing on failure, because completion must not print errors.
fn ask<F, T>(question: F) -> Vec<T>
where
    F: AsyncFnOnce(&Session) -> Result<Vec<T>, Error>,
{
    let Some((flags, env)) = ASKED.with(|asked| asked.borrow().clone()) else {
        return Vec::new();
    };
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
    else {
        return Vec::new();
    };
    let answered = runtime.block_on(async {
        let resolved = kubeconfig::resolve(&flags, &env, false).await?;
        let session = Session::connect(resolved, Timeout(Some(PATIENCE)), 0)?;
        question(&session).await
    });
    answered.unwrap_or_default()
}

fn matching<T: Into<CompletionCandidate>>(
    current: &OsStr,
    all: impl IntoIterator<Item = T>,
) -> Vec<CompletionCandidate> {
    let current = current.to_string_lossy();
    all.into_iter()
        .map(Into::into)
        .filter(|candidate: &CompletionCandidate| {
            candidate
                .get_value()
                .to_string_lossy()
                .starts_with(current.as_ref())
        })
        .collect()
}

fn machine_candidates(session_machines: Vec<ichor_api::TalosMachine>) -> Vec<CompletionCandidate> {
    session_machines
        .into_iter()
        .filter_map(|machine| {
            let help = format!("{} of {}", machine.spec.role, machine.spec.cluster_ref.name);
            Some(CompletionCandidate::new(machine.metadata.name?).help(Some(help.into())))
        })
        .collect()
}

/// Names of the TalosMachines.
pub fn complete_machine(current: &OsStr) -> Vec<CompletionCandidate> {
    let machines = ask(async |session| {
        let namespace = session.namespace.clone();
        resources::machines(session, Some(&namespace), None).await
    });
    matching(current, machine_candidates(machines))
}

/// Names of the TalosMachines, and of their Nodes where those differ.
pub fn complete_machine_or_node(current: &OsStr) -> Vec<CompletionCandidate> {
    let machines = ask(async |session| {
        let namespace = session.namespace.clone();
        resources::machines(session, Some(&namespace), None).await
    });
    let nodes: Vec<CompletionCandidate> = machines
        .iter()
        .filter_map(|machine| {
            let node = resources::node_of(machine)?;
            let name = machine.metadata.name.as_deref()?;
            (node != name).then(|| {
                CompletionCandidate::new(node).help(Some(format!("Node of {name}").into()))
            })
        })
        .collect();
    let mut all = machine_candidates(machines);
    all.extend(nodes);
    matching(current, all)
}

/// Names of the TalosClusters.
pub fn complete_cluster(current: &OsStr) -> Vec<CompletionCandidate> {
    let clusters = ask(async |session| {
        let namespace = session.namespace.clone();
        resources::clusters(session, Some(&namespace), None).await
    });
    let names = clusters
        .into_iter()
        .filter_map(|cluster| cluster.metadata.name);
    matching(current, names.map(CompletionCandidate::new))
}

/// Names of the TalosClusters, the TalosMachines and their Nodes.
pub fn complete_cluster_or_machine(current: &OsStr) -> Vec<CompletionCandidate> {
    let mut all = complete_cluster(current);
    all.extend(complete_machine_or_node(current));
    all
}

/// Names of the TalosConfigPatches.
pub fn complete_config_patch(current: &OsStr) -> Vec<CompletionCandidate> {
    matching(current, config_patch_candidates(""))
}

/// Names of the TalosMachines or, after `KIND/`, of the objects of that kind.
pub fn complete_object(current: &OsStr) -> Vec<CompletionCandidate> {
    let typed = current.to_string_lossy();
    let Some((kind, _)) = typed.split_once('/') else {
        return complete_machine(current);
    };
    let prefix = format!("{kind}/");
    let kind = kind.to_ascii_lowercase();
    match kind.strip_suffix(".ichor.maesh.dev").unwrap_or(&kind) {
        "talosconfigpatch" | "talosconfigpatches" | "tcp" => {
            matching(current, config_patch_candidates(&prefix))
        }
        "taloscluster" | "talosclusters" | "tcl" => {
            let found = complete_cluster(OsStr::new(""));
            matching(current, found.into_iter().map(|c| c.add_prefix(&prefix)))
        }
        "talosmachine" | "talosmachines" | "tm" => {
            let found = complete_machine(OsStr::new(""));
            matching(current, found.into_iter().map(|c| c.add_prefix(&prefix)))
        }
        _ => Vec::new(),
    }
}

/// The unfinished rollouts, or objects of the kind that has been typed.
pub fn complete_rollout(current: &OsStr) -> Vec<CompletionCandidate> {
    if current.to_string_lossy().contains('/') {
        return complete_object(current);
    }
    let operations =
        ask(async |session| resources::operations(session, Some(&session.namespace)).await);
    let rollouts = operations
        .iter()
        .filter(|o| crate::view::rollout::is_active(o));
    matching(
        current,
        rollouts.map(|o| CompletionCandidate::new(resources::name_of(&o.metadata))),
    )
}

fn config_patch_candidates(prefix: &str) -> Vec<CompletionCandidate> {
    let patches = ask(async |session| {
        let namespace = session.namespace.clone();
        resources::config_patches(session, &namespace).await
    });
    let candidate = |(name, cluster): (String, String)| {
        let help = format!("patch of {cluster}");
        CompletionCandidate::new(format!("{prefix}{name}")).help(Some(help.into()))
    };
    patches.into_iter().map(candidate).collect()
}

/// Names of the namespaces.
pub fn complete_namespace(current: &OsStr) -> Vec<CompletionCandidate> {
    #[derive(serde::Deserialize)]
    struct Named {
        metadata: Meta,
    }
    #[derive(serde::Deserialize)]
    struct Meta {
        name: String,
    }
    let found = ask(async |session| {
        session
            .list::<Named, Named>(
                crate::error::Request::many("list", "namespaces", None),
                "/api/v1/namespaces",
                "",
            )
            .await
    });
    matching(
        current,
        found
            .into_iter()
            .map(|n| CompletionCandidate::new(n.metadata.name)),
    )
}

/// Names of the contexts. Does not contact the API server.
pub fn complete_context(current: &OsStr) -> Vec<CompletionCandidate> {
    let Some((flags, env)) = ASKED.with(|asked| asked.borrow().clone()) else {
        return Vec::new();
    };
    matching(
        current,
        kubeconfig::context_names(&flags, &env)
            .into_iter()
            .map(CompletionCandidate::new),
    )
}
