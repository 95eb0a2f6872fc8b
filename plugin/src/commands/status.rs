//! `kubectl ichor status [CLUSTER|MACHINE]`: reads or watches the objects that the summary shows.

pub mod machine;
pub mod operation;

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use ichor_api::{TalosCluster, TalosConfigPatch, TalosHistory, TalosMachine, TalosOperation};

use crate::actions::patch;
use crate::args::complete::complete_status_target;
use crate::args::examples;
use crate::args::parse::parse_status_target;
use crate::client::kinds::{Kind, Named};
use crate::client::objects::Objects;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::ui::error::{Error, exit};
use crate::ui::format::Output;
use crate::ui::io::Io;
use crate::ui::output;
use crate::view::status;
use crate::watch::store::{Select, Store};
use crate::watch::{Frame, Watch};

/// Show the status of clusters, or of one object
#[derive(Args, Clone, Debug)]
#[command(after_help = examples!("status", "status cp-1 -w", "status tcp/inotify"))]
pub struct StatusArgs {
    /// A TalosCluster, TalosMachine, Node, TalosOperation (top/NAME) or TalosConfigPatch (tcp/NAME). Defaults to all clusters in the namespace
    #[arg(value_name = "NAME", value_parser = parse_status_target, add = ArgValueCompleter::new(complete_status_target))]
    pub name: Option<Named>,
    /// Include all namespaces
    #[arg(short = 'A', long)]
    pub all_namespaces: bool,
    /// Watch for changes
    #[arg(short, long)]
    pub watch: bool,
}

const LEASE_INTERVAL: std::time::Duration = std::time::Duration::from_secs(10);

pub async fn run(session: &Session, args: &StatusArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    if let Some(Named {
        name,
        kind: Some(Kind::Operation),
    }) = &args.name
    {
        return Box::pin(operation::status(session, name, args.watch, io)).await;
    }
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
        let shown = machine::show(session, name, args.watch, io).await;
        if shown.as_ref().is_err_and(Error::is_missing)
            && let Ok(found) = patch::get(session, name).await
        {
            return Box::pin(patch::show(session, &found, view, io)).await;
        }
        if shown.as_ref().is_err_and(Error::is_missing)
            && resources::operation(session, name).await.is_ok()
        {
            return Box::pin(crate::commands::status::operation::status(
                session, name, args.watch, io,
            ))
            .await;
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
    let objects = Objects {
        histories,
        ..objects?
    };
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
            io.out_lines(status::lines(&groups, &session.format(io), wide));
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

async fn watch(
    session: &Session,
    args: &StatusArgs,
    namespace: Option<&str>,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let only = args.name.as_ref().map(|named| named.name.as_str());
    // The shipped roles can get the Lease, but not watch it.
    let (output, mut objects) = (io.output, Objects::default());
    let unwatched = async || {
        let histories = histories(session, namespace, only, output);
        tokio::join!(resources::leaderless_since(session), histories)
    };
    let keep = |objects: &mut Objects, read| (objects.leaderless_since, objects.histories) = read;
    let first = tokio::time::timeout(LEASE_INTERVAL / 5, unwatched()).await;
    keep(&mut objects, first.unwrap_or_default());
    let watch = Watch::new(session, objects)
        .within(namespace)
        .required::<TalosCluster>(only.map_or(Select::All, Select::Name))
        .required::<TalosMachine>(only.map_or(Select::All, Select::Cluster))
        .optional::<TalosOperation>(Select::All)
        .optional::<TalosConfigPatch>(Select::All)
        .polling(LEASE_INTERVAL, unwatched, keep);
    let followed = watch.follow(io, |Store { objects, .. }, format| {
        let groups = objects.groups(only);
        if let Some(form @ (Output::Json | Output::Yaml)) = output {
            return Frame::document(form, &status::report(&groups, session.clock()));
        }
        Frame::lines(match only {
            Some(name) if groups.is_empty() => vec![format!("TalosCluster {name} not found.")],
            None if groups.is_empty() => vec![none_found(namespace)],
            _ => status::lines(&groups, format, output.is_some()),
        })
    });
    followed.await
}
