//! Looks up the completion candidates of arguments in the cluster and the kubeconfig.

use std::cell::RefCell;
use std::ffi::{OsStr, OsString};
use std::time::Duration;

use clap::{CommandFactory as _, FromArgMatches as _};
use clap_complete::engine::CompletionCandidate;

use super::{Cli, ConnectionFlags, Timeout};
use crate::error::{Error, Request};
use crate::io::Env;
use crate::kubeconfig;
use crate::resources;
use crate::session::Session;

/// The timeout for a completion. A slower result is not useful.
const PATIENCE: Duration = Duration::from_secs(3);

thread_local! {
    // clap's completers are plain functions, so the connection flags and environment are stored
    // here while a completion runs.
    static ASKED: RefCell<Option<(ConnectionFlags, Env)>> = const { RefCell::new(None) };
}

/// Stores the connection flags from an incomplete command line.
pub fn remember(line: &[OsString], env: &Env) {
    let before = line.get(..line.len().saturating_sub(1)).unwrap_or_default();
    let flags = Cli::command()
        .ignore_errors(true)
        .try_get_matches_from(before)
        .ok()
        .and_then(|matches| ConnectionFlags::from_arg_matches(&matches).ok())
        .unwrap_or_default();
    ASKED.with(|asked| *asked.borrow_mut() = Some((flags, env.clone())));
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
        .filter(|o| resources::is_active_rollout(o));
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
                Request::many("list", "namespaces", None),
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
