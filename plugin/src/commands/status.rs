//! `kubectl ichor status [CLUSTER|MACHINE]`: reads or watches the objects that the summary shows.

use std::collections::BTreeMap;

use futures::StreamExt as _;
use futures::stream::{Stream, select};
use ichor_api::{TalosCluster, TalosHistory, TalosMachine, TalosOperation};
use kube::Resource;

use crate::cli::{Kind, Named, Output, StatusArgs};
use crate::commands::config::patch;
use crate::commands::removal;
use crate::error::{Error, exit};
use crate::follow::{self, Change, Frame};
use crate::io::Io;
use crate::objects::Objects;
use crate::output;
use crate::resources::{self, name_of, namespace_of};
use crate::session::Session;
use crate::view::status;

const LEASE_INTERVAL: std::time::Duration = std::time::Duration::from_secs(10);

/// Runs `status`.
pub async fn run(session: &Session, args: &StatusArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let namespace = (!args.all_namespaces).then(|| session.namespace.clone());
    let view = patch::View::Status { watch: args.watch };
    if let Some(Named {
        name,
        kind: Some(Kind::Patch),
    }) = &args.name
    {
        let found = patch::get(session, name).await?;
        return Box::pin(patch::show(session, &found, view, io)).await;
    }
    if let Some(Named { name, .. }) = &args.name
        && !is_cluster(session, name, namespace.as_deref()).await?
    {
        let shown = removal::show(session, name, args.watch, io).await;
        if matches!(shown, Err(Error::NotFound { .. }))
            && let Ok(found) = patch::get(session, name).await
        {
            return Box::pin(patch::show(session, &found, view, io)).await;
        }
        if matches!(shown, Err(Error::NotFound { .. }))
            && resources::operation(session, name).await.is_ok()
        {
            return Box::pin(super::operation::status(session, name, args.watch, io)).await;
        }
        return shown;
    }
    if args.watch {
        output::only(io.output, &output::TABLES, "status --watch")?;
        return Box::pin(watch(session, args, namespace.as_deref(), io)).await;
    }
    let only = args.name.as_ref().map(|named| named.name.as_str());
    // List concurrently, so that the command takes one round trip.
    let (histories, objects) = tokio::join!(
        histories(session, namespace.as_deref(), only, io.output),
        Objects::read(session, namespace.as_deref(), only),
    );
    session.tell(io);
    let objects = objects?;
    let groups = objects.groups(only);
    match io.output {
        Some(form @ (Output::Json | Output::Yaml)) => {
            output::document(io, form, &status::report(&groups, session.clock()))?;
        }
        Some(Output::Name) => io.out_lines(status::name_lines(&groups)),
        _ if groups.is_empty() => {
            io.note(&none_found(namespace.as_deref()));
            if namespace.is_some()
                && let Some(elsewhere) = resources::elsewhere(session, "status").await
            {
                io.note(&elsewhere);
            }
        }
        _ => {
            let wide = io.output == Some(Output::Wide);
            io.out_lines(status::lines(
                &groups,
                &histories,
                &session.format(io),
                wide,
            ));
        }
    }
    Ok(exit::DONE)
}

/// The histories, which only text shows. The summary works without them.
async fn histories(
    session: &Session,
    namespace: Option<&str>,
    only: Option<&str>,
    output: Option<Output>,
) -> Vec<TalosHistory> {
    match output {
        None | Some(Output::Wide) => resources::histories(session, namespace, only)
            .await
            .unwrap_or_default(),
        Some(_) => Vec::new(),
    }
}

/// Whether `name` is a TalosCluster. Otherwise it is treated as a machine's name.
async fn is_cluster(session: &Session, name: &str, namespace: Option<&str>) -> Result<bool, Error> {
    let found = resources::clusters(session, namespace, Some(name)).await?;
    Ok(found
        .iter()
        .any(|cluster| name_of(&cluster.metadata) == name))
}

fn none_found(namespace: Option<&str>) -> String {
    match namespace {
        Some(namespace) => format!("No TalosClusters found in namespace {namespace}."),
        None => "No TalosClusters found in any namespace.".to_owned(),
    }
}

type Key = (String, String);

fn key(object: &impl Resource) -> Key {
    (
        namespace_of(object.meta()).to_owned(),
        name_of(object.meta()).to_owned(),
    )
}

/// The objects that a watch has reported so far, or `None` before its initial list.
#[derive(Debug)]
pub(super) struct Known<K>(pub Option<BTreeMap<Key, K>>);

impl<K: Resource> Known<K> {
    pub fn take(&mut self, change: Change<K>) {
        match change {
            Change::All(all) => {
                self.0 = Some(
                    all.into_iter()
                        .map(|object| (key(&object), object))
                        .collect(),
                );
            }
            Change::Applied(object) => {
                self.0.get_or_insert_default().insert(key(&object), object);
            }
            Change::Gone(object) => {
                self.0.get_or_insert_default().remove(&key(&object));
            }
            Change::Finding(_) => {}
        }
    }
}

/// A change to any watched kind, so that the watches can be merged into one stream.
pub(super) enum Either {
    Clusters(Box<Change<TalosCluster>>),
    Machines(Box<Change<TalosMachine>>),
    Operations(Box<Change<TalosOperation>>),
}

impl Either {
    /// Wraps the change for the merged stream, passing watch errors on for the follower to report.
    pub fn change(self) -> Change<Self> {
        let trouble = match &self {
            Self::Clusters(change) => change.trouble(),
            Self::Machines(change) => change.trouble(),
            Self::Operations(_) => None,
        };
        match trouble {
            Some(why) => Change::Finding(why.to_owned()),
            None => Change::Applied(self),
        }
    }
}

/// Watches operations in one or all namespaces. Errors are dropped so that the rest is still shown.
pub(super) fn operations(
    session: &Session,
    namespace: Option<&str>,
) -> impl Stream<Item = Result<Either, Error>> + use<> {
    follow::changes(session.client(), namespace, "", None)
        .filter(|change| std::future::ready(change.is_ok()))
        .map(|change| change.map(|c| Either::Operations(Box::new(c))))
}

async fn watch(
    session: &Session,
    args: &StatusArgs,
    namespace: Option<&str>,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let only = args.name.as_ref().map(|named| named.name.as_str());
    let stream = select(
        select(
            follow::changes(session.client(), namespace, "metadata.name", only)
                .map(|c| c.map(|c| Either::Clusters(Box::new(c)))),
            follow::changes(session.client(), namespace, "spec.clusterRef.name", only)
                .map(|c| c.map(|c| Either::Machines(Box::new(c)))),
        ),
        operations(session, namespace),
    )
    .map(|change| change.map(Either::change));
    let mut known_clusters = Known(None);
    let mut known_machines = Known(None);
    let mut known_operations = Known(None);
    // The shipped roles can get the Lease, but not watch it.
    let output = io.output;
    let unwatched = || {
        let histories = histories(session, namespace, only, output);
        futures::future::join(resources::leaderless_since(session), histories)
    };
    let first = tokio::time::timeout(LEASE_INTERVAL / 5, unwatched()).await;
    let latest = tokio::sync::watch::Sender::new(first.unwrap_or_default());
    let poll = async {
        loop {
            tokio::time::sleep(LEASE_INTERVAL).await;
            latest.send_replace(unwatched().await);
        }
    };
    let shown = Box::pin(follow::run(session, io, stream, |change, format| {
        if let Some(Change::Applied(either)) = change {
            match either {
                Either::Clusters(change) => known_clusters.take(*change),
                Either::Machines(change) => known_machines.take(*change),
                Either::Operations(change) => known_operations.take(*change),
            }
        }
        let (Some(clusters), Some(machines)) = (&known_clusters.0, &known_machines.0) else {
            return Frame::NotYet;
        };
        let operations = known_operations.0.iter().flat_map(BTreeMap::values);
        let mut groups =
            ichor_diagnosis::group_all(clusters.values(), machines.values(), operations, only);
        let (leaderless_since, histories) = &*latest.borrow();
        for group in &mut groups {
            group.leaderless_since.clone_from(leaderless_since);
        }
        if let Some(form @ (Output::Json | Output::Yaml)) = output {
            return Frame::document(form, &status::report(&groups, session.clock()));
        }
        if groups.is_empty() {
            return Frame::Show(vec![match only {
                Some(name) => format!("TalosCluster {name} not found."),
                None => none_found(namespace),
            }]);
        }
        Frame::Show(status::lines(
            &groups,
            histories,
            format,
            output == Some(Output::Wide),
        ))
    }));
    tokio::select! {
        ended = shown => ended.map(|()| exit::DONE),
        never = poll => never,
    }
}
