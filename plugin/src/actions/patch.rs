//! `kubectl ichor status` and `why` for a TalosConfigPatch.

use ichor_api::overrides::OverrideState;
use ichor_api::upgrade::Component;
use ichor_api::{TalosCluster, TalosConfigPatch, TalosMachine};
use ichor_diagnosis::Group;
use ichor_diagnosis::findings::reverted_override;
use ichor_gitops::overrides::is_followed;
use ichor_machine_config::ParsedPatch;
use ichor_text::shell::Command;
use serde_json::json;

use crate::client::objects::Objects;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::ui::error::{Error, exit};
use crate::ui::io::Io;
use crate::ui::output;
use crate::view::config::patch::Report;
use crate::watch::store::{Select, Store};
use crate::watch::{Frame, Watch};

pub async fn get(session: &Session, name: &str) -> Result<TalosConfigPatch, Error> {
    resources::object(session, "talosconfigpatches", "TalosConfigPatch", name).await
}

/// Without this warning, the rollout of the old value would look like that of the override.
fn warn_if_reverted(session: &Session, name: &str, group: &Group<'_>, io: &mut Io<'_>) -> bool {
    let status = group.cluster.iter().flat_map(|cluster| &cluster.status);
    let mut records = status.flat_map(|status| &status.overrides);
    let Some(record) = records.find(|record| {
        record.kind == "TalosConfigPatch"
            && record.name == name
            && record.state == OverrideState::Reverted
            && is_followed(record, session.clock().now)
    }) else {
        return false;
    };
    io.hint(
        format!(
            "Warning: {}. To see the next step:",
            ichor_text::printable(&reverted_override(record))
        ),
        Command::new("kubectl ichor override list"),
    );
    true
}

/// The command that shows a patch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum View {
    Status {
        watch: bool,
    },
    /// Exits with 4 if the patch needs attention or the agent has stopped reporting.
    Why,
}

pub async fn show(
    session: &Session,
    patch: &TalosConfigPatch,
    view: View,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let namespace = Some(session.namespace.as_str());
    let cluster = Some(patch.spec.cluster_ref.name.as_str());
    // The patch's own status is shown even if nothing else can be read.
    let stored = resources::histories(session, namespace, cluster).await;
    let objects = Objects::read(session, namespace, cluster).await;
    let mut objects = objects.unwrap_or_default();
    objects.histories = stored.unwrap_or_default();
    let group = objects.groups(cluster).pop().unwrap_or_default();
    let has_warned = warn_if_stale(session, &objects.machines, io).await
        | warn_if_reverted(session, name_of(&patch.metadata), &group, io);
    if view == (View::Status { watch: true }) {
        return Box::pin(watch(session, patch, objects, io)).await;
    }
    let format = session.format(io);
    let report = Report::new(patch, &objects.machines, &group, &format);
    let needs_attention = has_warned || report.needs_attention;
    let lines = report.lines(view != View::Why, &format);
    if view == View::Why {
        io.show(
            &json!({"needsAttention": needs_attention, "items": [report]}),
            lines,
        )?;
    } else if !io.names([patch]) {
        io.show(&report, lines)?;
    }
    Ok(exit::wait_if(view == View::Why && needs_attention))
}

async fn watch(
    session: &Session,
    patch: &TalosConfigPatch,
    objects: Objects,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let (name, cluster) = (name_of(&patch.metadata), &patch.spec.cluster_ref.name);
    io.require_format(&output::TABLES, "status --watch")?;
    let watch = Watch::new(session, objects)
        .required::<TalosConfigPatch>(Select::Name(name))
        .optional::<TalosCluster>(Select::Name(cluster))
        .optional::<TalosMachine>(Select::Cluster(cluster));
    let followed = watch.follow(io, |Store { objects, .. }, format| {
        let group = objects.cluster(Some(cluster));
        let current = objects
            .patches
            .iter()
            .find(|p| name_of(&p.metadata) == name);
        let report = current.map(|p| Report::new(p, &objects.machines, &group, format));
        let frame = match report {
            Some(report) => Frame::of(format, &report, report.lines(true, format)),
            None if format.document.is_some() => Frame::default(),
            None => Frame::lines([format!("TalosConfigPatch {name} was deleted.")]),
        };
        frame.ending(current.is_none().then_some(exit::DONE))
    });
    followed.await
}

/// The parsed patches of the session's namespace.
pub async fn parsed_patches(session: &Session) -> Result<Vec<ParsedPatch>, Error> {
    let namespace = &session.namespace;
    let (list, clusters) = tokio::join!(
        resources::patches(session, Some(namespace)),
        resources::clusters(session, Some(namespace), None)
    );
    // The rest works without permission to list clusters.
    Ok(parse(list?, &clusters.unwrap_or_default()))
}

/// Parses `list` as the agent does for these `clusters`.
pub fn parse(list: Vec<TalosConfigPatch>, clusters: &[TalosCluster]) -> Vec<ParsedPatch> {
    let parsed = list.into_iter().map(ParsedPatch::new).map(|mut said| {
        let name = &said.patch.spec.cluster_ref.name;
        if clusters
            .iter()
            .any(|cluster| name_of(&cluster.metadata) == name && manages_kubernetes(cluster))
        {
            said.entries = said.entries.map(|entries| entries.without_images(None));
        }
        said
    });
    parsed.collect()
}

/// Whether upgrades own the Kubernetes images, so that the agent ignores them in patches.
pub fn manages_kubernetes(cluster: &TalosCluster) -> bool {
    cluster.target_version(Component::Kubernetes).is_some()
}

/// Warns if the agent has stopped reporting on the cluster of one of `machines`, or cannot read them.
pub async fn warn_if_stale(session: &Session, machines: &[TalosMachine], io: &mut Io<'_>) -> bool {
    let clusters = resources::clusters(session, Some(&session.namespace), None)
        .await
        .unwrap_or_default();
    let mut is_stale = false;
    let leaderless_since = resources::leaderless_since(session).await;
    for mut group in ichor_diagnosis::group(&clusters, machines, None) {
        group.leaderless_since.clone_from(&leaderless_since);
        if let Some(lasting) = group.agents_silence(session.clock())
            && !group.machines.is_empty()
        {
            is_stale = true;
            io.note(&format!(
                "Warning: the agent has not reported on TalosCluster {}{lasting}, so this report may be stale.",
                group.name
            ));
        }
        if let Some(cause) = group.cluster.and_then(ichor_rules::mode::unknown_effect) {
            is_stale = true;
            io.note(&format!(
                "Warning: the values on the machines of TalosCluster {} are unknown, because {cause}.",
                group.name
            ));
        }
    }
    is_stale
}
