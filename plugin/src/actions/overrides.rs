//! Follows recorded overrides to the machines, to their sync and to their pull requests.

pub mod machines;

use std::collections::BTreeMap;

use futures::future::join_all;
use ichor_api::cluster::Approval;
use ichor_api::overrides::OverrideState;
use ichor_api::{TalosCluster, names};
use ichor_gitops::forecast::{Owner, Switch, switches};
use ichor_gitops::overrides::{Live, is_followed};
use ichor_gitops::repository::shown;
use ichor_gitops::tracking::ARGOCD_NAMESPACE;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::Serialize;

use super::write::gitops;
use crate::client::resources::{self, name_of, namespace_of};
use crate::client::session::Session;
use crate::client::tracking::{self, ARGOCD_VARIABLE};
use crate::git::{self, Error, Object};
use crate::plan::write::declared;

/// The state of a pull request that has not been looked up.
const UNKNOWN: &str = "unknown";

/// Whether an object's owner syncs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, derive_more::Display)]
#[serde(rename_all = "camelCase")]
pub enum SyncState {
    #[display("active")]
    Active,
    /// The owner or one of its parents is paused.
    #[display("paused")]
    Paused,
    #[display("manual")]
    Manual,
    /// Nothing manages the object.
    #[display("none")]
    None,
    #[display("unknown")]
    Unknown,
}

impl SyncState {
    fn of(owner: &Owner, switches: &[Switch]) -> Self {
        match owner {
            Owner::Nobody => Self::None,
            _ if switches.iter().any(|switch| switch.is_paused) => Self::Paused,
            _ if owner.object().is_none() => Self::Unknown,
            _ if switches.iter().all(|switch| switch.is_parent) => Self::Manual,
            _ => Self::Active,
        }
    }
}

/// One override.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Row {
    pub namespace: String,
    pub cluster: String,
    pub verb: String,
    pub kind: String,
    pub name: String,
    pub changed: Vec<String>,
    pub user: String,
    pub time: Time,
    /// Whether Git and the object match again, according to the GitOps manager.
    settled: bool,
    /// The state of the pull request that makes the change: `merged`, `open`, `closed`, `none`, or `unknown`.
    pub git: &'static str,
    /// The pull request's URL.
    pub pull_request: Option<String>,
    pub state: OverrideState,
    /// How far the machines are, unless the object no longer has the change.
    pub machines: Option<String>,
    pub sync: SyncState,
    /// Whether the state can still change.
    #[serde(skip)]
    pub is_current: bool,
    #[serde(skip)]
    switches: Vec<Switch>,
    /// Whether a pause may be left from this override.
    #[serde(skip)]
    is_recent: bool,
    /// Whether a sync undoes the change unless Git has been updated.
    #[serde(skip)]
    needs_git: bool,
}

impl Row {
    pub fn paused(&self) -> impl Iterator<Item = &Switch> {
        self.switches
            .iter()
            .filter(|switch| switch.is_paused && self.is_recent)
    }

    pub fn pause_commands(&self, session: &Session) -> Vec<String> {
        let running = self
            .switches
            .iter()
            .rev()
            .filter(|switch| !switch.is_paused);
        running
            .map(|switch| format!("{}{}", switch.pause, session.given.flags()))
            .collect()
    }

    pub fn resume_commands(&self, session: &Session) -> Vec<String> {
        self.paused()
            .flat_map(|switch| &switch.resume)
            .map(|command| format!("{command}{}", session.given.flags()))
            .collect()
    }

    /// Whether resuming this row's sync may revert one of `all` overrides.
    pub fn awaits_merge(&self, all: &[Self]) -> bool {
        let shares_pause = |other: &Self| {
            other
                .paused()
                .any(|theirs| self.paused().any(|own| own.object == theirs.object))
        };
        all.iter()
            .any(|other| other.needs_git && other.git != "merged" && shares_pause(other))
    }
}

/// One row for each record of `cluster`, in the same order. A failed read leaves its columns unknown.
pub async fn read(session: &Session, cluster: &TalosCluster) -> Vec<Row> {
    let Some(status) = cluster.status.as_ref().filter(|s| !s.overrides.is_empty()) else {
        return Vec::new();
    };
    let (reader, namespace) = (session.reader(), namespace_of(&cluster.metadata));
    let argocd = session.env.get(ARGOCD_VARIABLE).unwrap_or(ARGOCD_NAMESPACE);
    let last: BTreeMap<_, _> = status
        .overrides
        .iter()
        .map(|record| ((&record.kind, &record.name), record))
        .collect();
    let reads = join_all(
        last.values()
            .map(|record| Live::read(&reader, namespace, record, argocd)),
    );
    let fleet = resources::machines(session, Some(namespace), Some(name_of(&cluster.metadata)));
    let (results, fleet) = futures::join!(reads, fleet);
    let objects: BTreeMap<_, _> = last.into_keys().zip(results).collect();
    let now = session.clock().now;
    let rows = status.overrides.iter().enumerate().map(|(index, record)| {
        let live = objects[&(&record.kind, &record.name)].as_ref().ok();
        let state = live.map_or(record.state, |live| live.state(status, index, now));
        let mut switches = live.map(|live| switches(&live.owner)).unwrap_or_default();
        tracking::shorten(session, &mut switches);
        let sync = live.map_or(SyncState::Unknown, |live| {
            SyncState::of(&live.owner, &switches)
        });
        let belongs_in_git = record.kind != "TalosOperation"
            && (record.verb != "create" || !record.digests.is_empty());
        // A deleted object or a strictly approved one may have no GitOps owner to report drift.
        let needs_merge = belongs_in_git
            && (record.verb == "delete"
                || (record.verb == "approve" && cluster.spec.approval == Approval::Strict));
        Row {
            namespace: namespace.to_owned(),
            cluster: name_of(&cluster.metadata).to_owned(),
            verb: record.verb.clone(),
            kind: record.kind.clone(),
            name: record.name.clone(),
            changed: record.changed.clone(),
            user: record.user.clone(),
            time: record.time.clone(),
            settled: record.settled && !needs_merge,
            git: if belongs_in_git { UNKNOWN } else { "none" },
            pull_request: None,
            state,
            machines: live
                .zip(fleet.as_ref().ok())
                .filter(|_| matches!(state, OverrideState::Pending | OverrideState::Kept))
                .and_then(|(live, fleet)| machines::progress(cluster, fleet, record, &live.object)),
            sync,
            is_current: is_followed(record, now),
            switches,
            needs_git: match state {
                OverrideState::Pending | OverrideState::Reverted => is_followed(record, now),
                OverrideState::Unknown => !record.settled,
                _ => false,
            },
            is_recent: is_followed(record, now)
                || now.duration_since(record.time.0).as_hours() < 7 * 24,
        }
    });
    rows.collect()
}

/// Completes the `rows` that [`read`] returned, up to the first failure.
pub async fn add_pull_requests(
    session: &Session,
    interactive: bool,
    cluster: &TalosCluster,
    rows: &mut [Row],
) -> Result<(), Error> {
    let gitops = declared(cluster.spec.gitops.as_ref());
    let Some(gitops) = gitops.filter(|_| rows.iter().any(|row| row.git == UNKNOWN)) else {
        return Ok(());
    };
    let (namespace, repository) = (namespace_of(&cluster.metadata), &gitops.repository);
    let access = gitops::access(session, interactive, namespace, Some(gitops), repository).await;
    let host = git::requests(access, repository)
        .await?
        .ok_or_else(|| Error::Failed {
            what: format!("no API token is available for {}.", shown(repository)),
            next: "Set GITHUB_TOKEN, GITLAB_TOKEN or GITEA_TOKEN.".to_owned(),
        })?;
    let records = cluster
        .status
        .as_ref()
        .map_or(&[][..], |status| &status.overrides);
    let pairs = rows.iter_mut().zip(records);
    for (row, record) in pairs.filter(|(row, _)| row.git == UNKNOWN) {
        let object = Object {
            group: names::GROUP.to_owned(),
            kind: record.kind.clone(),
            namespace: namespace.to_owned(),
            name: record.name.clone(),
        };
        let found = git::request_of(&host, &object, record).await?;
        row.git = found.as_ref().map_or("none", |request| request.state);
        row.settled |= record.settled && row.git == "merged";
        row.pull_request = found.map(|request| request.url);
    }
    // Git already has the values of an override that undoes an unmerged one.
    for (index, record) in records.iter().enumerate() {
        if let Some(previous) = records[..index]
            .iter()
            .rposition(|other| other.uid == record.uid)
            && rows[index].git == "none"
            && matches!(rows[previous].git, "open" | "closed")
            && !record.digests.is_empty()
            && record.digests.iter().all(|new| {
                records[previous]
                    .digests
                    .iter()
                    .any(|old| old.before == new.after)
            })
        {
            rows[index].needs_git = false;
        }
    }
    Ok(())
}
