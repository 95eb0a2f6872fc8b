//! `kubectl ichor status [CLUSTER|MACHINE]`: reads or watches the objects that the summary shows.

pub mod machine;
pub mod operation;

use clap::Args;
use futures::future::OptionFuture;
use ichor_api::{TalosCluster, TalosConfigPatch, TalosHistory, TalosMachine, TalosOperation};

use crate::actions::patch;
use crate::args::cluster::OfFlag;
use crate::args::{complete, examples, parse};
use crate::client::kinds::{self, Kind, Named};
use crate::client::objects::Objects;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::ui::error::{Error, exit};
use crate::ui::io::Io;
use crate::ui::output;
use crate::view::status;
use crate::watch::store::{Select, Store};
use crate::watch::{Frame, Watch};

/// Show the status of clusters, or of one object
///
/// Shows the state that the agent last reported. The first line says "needs action" exactly when why exits with 4.
///
/// The column ETCD is leader, voter, unhealthy, learner or unstarted. The table marks cordoned machines, and shows
/// versions while they differ. `-o wide` adds every worker and the full messages. `status OPERATION` lists all machines
/// of a rollout, also those that `-w` omits when there are more than 12 machines. In the JSON of a patch, `state` is
/// absent with `-w`, and when the change is done.
#[derive(Args, Clone, Debug)]
#[command(after_help = examples!("status", "status cp-1 -w", "status tcp/inotify"))]
#[command(mut_arg("of", |of| of.conflicts_with("name")))]
pub struct StatusArgs {
    /// A TalosCluster, TalosMachine, Node, TalosOperation (top/NAME) or TalosConfigPatch (tcp/NAME). Defaults to all clusters in the namespace
    #[arg(value_name = "NAME", value_parser = parse::named(kinds::STATUS), add = complete::typed(&[Kind::Cluster, Kind::Machine, Kind::Node], kinds::STATUS))]
    pub name: Option<Named>,
    #[command(flatten)]
    pub scope: OfFlag,
    /// Include all namespaces
    #[arg(short = 'A', long)]
    pub all_namespaces: bool,
    /// Watch for changes
    #[arg(short, long)]
    pub watch: bool,
}

const LEASE_INTERVAL: std::time::Duration = std::time::Duration::from_secs(10);

pub async fn run(session: &Session, args: &StatusArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let namespace = (!args.all_namespaces).then_some(session.namespace.as_str());
    let subject = args.scope.subject(args.name.as_ref());
    if let Some(named) = &subject
        && !is_cluster(session, named, namespace).await?
    {
        return Box::pin(show_object(session, named, args.watch, io)).await;
    }
    let only = subject.as_ref().map(|named| named.name.as_str());
    if args.watch {
        io.require_format(&output::TABLES, "status --watch")?;
        return Box::pin(watch(session, namespace, only, io)).await;
    }
    // List concurrently, so that the command takes one round trip.
    let (histories, objects) = tokio::join!(
        OptionFuture::from(io.for_text(histories(session, namespace, only))),
        Objects::read(session, namespace, only),
    );
    let objects = Objects {
        histories: histories.unwrap_or_default(),
        ..objects?
    };
    let groups = objects.groups(only);
    for group in &groups {
        io.names(group.cluster);
        io.names(group.machines.iter().copied());
    }
    let report = async { status::report(&groups, session.clock()) };
    if io.result(report, None::<&TalosCluster>).await? {
        return Ok(exit::DONE);
    }
    if groups.is_empty() {
        io.note(&none_found(namespace));
        if namespace.is_some()
            && let Some(elsewhere) = resources::elsewhere(session, "status").await
        {
            io.note(&elsewhere);
        }
    } else {
        io.out_lines(status::lines(&groups, &session.format(io), io.is_wide()));
    }
    Ok(exit::DONE)
}

/// The histories, which only text shows. The summary works without them.
async fn histories(
    session: &Session,
    namespace: Option<&str>,
    only: Option<&str>,
) -> Vec<TalosHistory> {
    let read = resources::histories(session, namespace, only);
    read.await.unwrap_or_default()
}

async fn is_cluster(
    session: &Session,
    named: &Named,
    namespace: Option<&str>,
) -> Result<bool, Error> {
    if named.kind.is_some_and(|kind| kind != Kind::Cluster) {
        return Ok(false);
    }
    let found = resources::clusters(session, namespace, Some(&named.name)).await?;
    Ok(found
        .iter()
        .any(|cluster| name_of(&cluster.metadata) == named.name))
}

/// A name without a type is a machine, else a patch, else an operation.
async fn show_object(
    session: &Session,
    Named { name, kind }: &Named,
    watch: bool,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let mut show = async |kind| match kind {
        Kind::Cluster => Err(resources::not_found(session, format!("TalosCluster {name}")).await),
        Kind::Machine | Kind::Node => machine::show(session, name, watch, io).await,
        Kind::Operation => operation::status(session, name, watch, io).await,
        Kind::Patch => {
            let found = patch::get(session, name).await?;
            patch::show(session, &found, patch::View::Status { watch }, io).await
        }
    };
    let shown = Box::pin(show(kind.unwrap_or(Kind::Machine))).await;
    if kind.is_some() || !shown.as_ref().is_err_and(Error::is_missing) {
        return shown;
    }
    match tokio::join!(
        patch::get(session, name),
        resources::operation(session, name)
    ) {
        (Ok(_), _) => Box::pin(show(Kind::Patch)).await,
        (_, Ok(_)) => Box::pin(show(Kind::Operation)).await,
        _ => shown,
    }
}

fn none_found(namespace: Option<&str>) -> String {
    match namespace {
        Some(namespace) => format!("No TalosClusters found in namespace {namespace}."),
        None => "No TalosClusters found in any namespace.".to_owned(),
    }
}

async fn watch(
    session: &Session,
    namespace: Option<&str>,
    only: Option<&str>,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    // The shipped roles can get the Lease, but not watch it.
    let (wide, mut objects) = (io.is_wide(), Objects::default());
    let read_histories = io.for_text(|| histories(session, namespace, only));
    let unwatched = async || {
        let histories = async {
            let read = OptionFuture::from(read_histories.map(|read| read()));
            read.await.unwrap_or_default()
        };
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
        let lines = match only {
            Some(name) if groups.is_empty() => vec![format!("TalosCluster {name} not found.")],
            None if groups.is_empty() => vec![none_found(namespace)],
            _ => status::lines(&groups, format, wide),
        };
        Frame::of(format, &status::report(&groups, session.clock()), lines)
    });
    followed.await
}
