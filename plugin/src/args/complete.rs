//! Looks up the completion candidates of arguments in the cluster and the kubeconfig.

use std::cell::RefCell;
use std::ffi::{OsStr, OsString};
use std::time::Duration;

use clap::FromArgMatches as _;
use clap_complete::engine::{ArgValueCompleter, CompletionCandidate};
use futures::future::join_all;
use itertools::Itertools as _;

use crate::client::flags::{ConnectionFlags, Timeout};
use crate::client::kinds::{self, Kind};
use crate::client::kubeconfig;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::ui::error::Error;
use crate::ui::io::Env;
use ichor_k8s::json::text;

/// The timeout for a completion. A slower result is not useful.
const PATIENCE: Duration = Duration::from_secs(3);

thread_local! {
    // clap's completers are plain functions, so the connection flags and environment are stored
    // here while a completion runs.
    static ASKED: RefCell<(ConnectionFlags, Env)> = RefCell::default();
}

/// Stores the connection flags from an incomplete command line.
pub fn remember(root: clap::Command, line: &[OsString], env: &Env) {
    let before = line.get(..line.len().saturating_sub(1)).unwrap_or_default();
    let flags = root
        .ignore_errors(true)
        .try_get_matches_from(before)
        .ok()
        .and_then(|matches| ConnectionFlags::from_arg_matches(&matches).ok())
        .unwrap_or_default();
    ASKED.set((flags, env.clone()));
}

/// Queries the API server. Returns nothing on failure, because completion must not print errors.
fn ask<F, T>(question: F) -> Vec<T>
where
    F: AsyncFnOnce(&Session) -> Result<Vec<T>, Error>,
{
    let (flags, env) = ASKED.with_borrow(Clone::clone);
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
    let fits = |c: &CompletionCandidate| c.get_value().to_string_lossy().starts_with(&*current);
    all.into_iter().map(Into::into).filter(fits).collect()
}

/// The objects of one type in the namespace.
async fn objects(session: &Session, kind: Kind) -> Result<Vec<CompletionCandidate>, Error> {
    let namespace = Some(session.namespace.as_str());
    let candidate =
        |name: &str, help: String| CompletionCandidate::new(name).help(Some(help.into()));
    Ok(match kind {
        Kind::Cluster => resources::clusters(session, namespace, None)
            .await?
            .iter()
            .map(|cluster| CompletionCandidate::new(name_of(&cluster.metadata)))
            .collect(),
        Kind::Machine => resources::machines(session, namespace, None)
            .await?
            .iter()
            .map(|m| {
                let help = format!("{} of {}", m.spec.role, m.spec.cluster_ref.name);
                candidate(name_of(&m.metadata), help)
            })
            .collect(),
        Kind::Node => resources::machines(session, namespace, None)
            .await?
            .iter()
            .filter_map(|m| {
                let help = format!("Node of {}", name_of(&m.metadata));
                Some(candidate(&resources::node_of(m)?, help))
            })
            .collect(),
        Kind::Operation => resources::operations(session, namespace)
            .await?
            .iter()
            .map(|o| candidate(name_of(&o.metadata), o.phase().as_str().to_owned()))
            .collect(),
        Kind::Patch => resources::patches(session, namespace)
            .await?
            .iter()
            .map(|p| (name_of(&p.metadata), &p.spec.cluster_ref.name))
            .map(|(name, cluster)| candidate(name, format!("patch of {cluster}")))
            .collect(),
    })
}

/// The names of the `bare` types or, after `TYPE/`, of that type if it is one of `typed`.
fn names(current: &OsStr, bare: &[Kind], typed: &[Kind]) -> Vec<CompletionCandidate> {
    let text = current.to_string_lossy();
    let (prefix, kinds) = match text.split_once('/') {
        Some((kind, _)) => (format!("{kind}/"), Vec::from_iter(Kind::find(kind, typed))),
        None => (String::new(), bare.to_vec()),
    };
    let found = ask(async |session| {
        let lists = join_all(kinds.iter().map(|kind| objects(session, *kind))).await;
        Ok(lists.into_iter().flatten().flatten().collect::<Vec<_>>())
    });
    // A Node usually has the name of its machine.
    let found = found.into_iter().unique_by(|c| c.get_value().to_owned());
    matching(current, found.map(|c| c.add_prefix(&prefix)))
}

/// Completes the names of `kinds`, with or without `TYPE/`.
pub fn of(kinds: &'static [Kind]) -> ArgValueCompleter {
    typed(kinds, kinds)
}

/// Completes the names of the `bare` types or, after `TYPE/`, of one of the `accepted` types.
pub fn typed(bare: &'static [Kind], accepted: &'static [Kind]) -> ArgValueCompleter {
    ArgValueCompleter::new(move |current: &OsStr| names(current, bare, accepted))
}

/// Like [`typed`], followed by the unfinished rollouts.
pub fn with_rollouts(bare: &'static [Kind], accepted: &'static [Kind]) -> ArgValueCompleter {
    ArgValueCompleter::new(move |current: &OsStr| {
        let mut all = names(current, bare, accepted);
        all.extend(rollouts(current));
        all
    })
}

/// The argument of `start` and `cancel`.
pub fn change() -> ArgValueCompleter {
    ArgValueCompleter::new(|current: &OsStr| {
        let mut all = rollouts(current);
        all.extend(names(current, &[Kind::Patch, Kind::Machine], kinds::STATUS));
        all
    })
}

/// Names of the unfinished rollouts.
fn rollouts(current: &OsStr) -> Vec<CompletionCandidate> {
    let operations =
        ask(async |session| resources::operations(session, Some(&session.namespace)).await);
    let rollouts = operations
        .iter()
        .filter(|o| resources::is_active_rollout(o));
    matching(current, rollouts.map(|o| name_of(&o.metadata)))
}

/// Names of the namespaces.
pub fn complete_namespace(current: &OsStr) -> Vec<CompletionCandidate> {
    let found = ask(async |session| session.list("/api/v1/namespaces", "").await);
    matching(current, found.iter().map(|one| text(one, "/metadata/name")))
}

/// Names of the contexts. Does not contact the API server.
pub fn complete_context(current: &OsStr) -> Vec<CompletionCandidate> {
    let (flags, env) = ASKED.with_borrow(Clone::clone);
    matching(current, kubeconfig::context_names(&flags, &env))
}

/// Adds the completion of `--context` or `--namespace`.
pub fn connection_flag(flag: clap::Arg) -> clap::Arg {
    match flag.get_long() {
        Some("context") => flag.add(ArgValueCompleter::new(complete_context)),
        Some("namespace") => flag.add(ArgValueCompleter::new(complete_namespace)),
        _ => flag,
    }
}
