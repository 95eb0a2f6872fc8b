//! The `override list` command: lists recorded overrides and the state of their pull requests.

use std::collections::BTreeMap;

use ichor_api::cluster::{Approval, OverrideRecord};
use ichor_api::{TalosCluster, names};
use ichor_gitops::repository::shown;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::Serialize;

use crate::cli::Output;
use crate::error::{Error, exit};
use crate::io::{Env, Io};
use crate::output;
use crate::propose::{self, Object, PullRequest};
use crate::resources::{self, name_of, namespace_of};
use crate::session::Session;
use crate::table::Table;
use crate::write::git;
use crate::write::plan::Action;

/// Shown when the state of a pull request is unknown.
const UNKNOWN: &str = "unknown";

/// One override.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Listed {
    namespace: String,
    cluster: String,
    verb: String,
    kind: String,
    name: String,
    changed: Vec<String>,
    user: String,
    time: Time,
    /// Whether Git and the object match again, according to the GitOps manager.
    settled: bool,
    /// The state of the newest pull request: `merged`, `open`, `closed`, `none`, or `unknown`.
    git: String,
    /// The pull request's URL.
    pull_request: Option<String>,
}

/// Runs `override list`.
pub(super) async fn run(
    session: &Session,
    all: bool,
    output: Option<Output>,
    env: &Env,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    output::only(output, &output::DOCUMENTS, "override list")?;
    let namespace = (!all).then(|| session.namespace.clone());
    let clusters = resources::clusters(session, namespace.as_deref(), None).await;
    session.tell(io);
    let mut listed = Vec::new();
    let interactive = io.in_is_terminal && io.err_is_terminal;
    for cluster in clusters? {
        listed.extend(of(session, env, interactive, &cluster, io).await);
    }
    listed.sort_by_key(|one| std::cmp::Reverse(one.time.0));
    if let Some(form) = output {
        output::document(io, form, &listed)?;
        return Ok(exit::DONE);
    }
    if listed.is_empty() {
        let none = "No overrides found.";
        io.note(&resources::or_elsewhere(session, all, none, "override list").await);
        return Ok(exit::DONE);
    }
    let clock = session.clock();
    let mut table = Table::new([
        "NAMESPACE",
        "OBJECT",
        "CHANGED",
        "USER",
        "AGE",
        "GIT",
        "PULL REQUEST",
    ]);
    for one in listed {
        table.row([
            one.namespace,
            format!("{}/{}", one.kind, one.name),
            match one.changed.as_slice() {
                [] => one.verb,
                changed => changed.join(", "),
            },
            one.user,
            clock.age(Some(&one.time)),
            if one.settled && one.kind != "TalosOperation" {
                "in sync".to_owned()
            } else {
                one.git
            },
            one.pull_request.unwrap_or_default(),
        ]);
    }
    io.out_lines(table.folded(session.format(io).width));
    Ok(exit::DONE)
}

fn can_have_pull_request(record: &OverrideRecord) -> bool {
    record.kind != "TalosOperation"
        && Action::ALL
            .iter()
            .any(|action| action.verb() == record.verb)
}

async fn of(
    session: &Session,
    env: &Env,
    interactive: bool,
    cluster: &TalosCluster,
    io: &mut Io<'_>,
) -> Vec<Listed> {
    let status = cluster.status.as_ref();
    let records = status
        .map(|status| status.overrides.as_slice())
        .unwrap_or_default();
    let gitops = cluster
        .spec
        .gitops
        .as_ref()
        .filter(|g| !g.repository.trim().is_empty());
    let mut host = match gitops {
        Some(gitops) if records.iter().any(can_have_pull_request) => {
            let namespace = namespace_of(&cluster.metadata);
            let repository = &gitops.repository;
            let access = git::access(
                session,
                env,
                interactive,
                namespace,
                Some(gitops),
                repository,
            )
            .await;
            let host = propose::requests(access, repository).await;
            match host {
                Ok(Some(host)) => Some(host),
                Ok(None) => {
                    io.note(&format!(
                        "Cannot look up pull requests: no API token is available for {}.",
                        shown(repository)
                    ));
                    None
                }
                Err(why) => {
                    io.note(&format!(
                        "Cannot look up pull requests: {why}\n{}",
                        why.next()
                    ));
                    None
                }
            }
        }
        _ => None,
    };
    let mut asked: BTreeMap<_, Option<PullRequest>> = BTreeMap::new();
    let mut listed = Vec::new();
    for record in records {
        // An entry is a path, or `PATH: VALUE`.
        let fields: Vec<&str> = record
            .changed
            .iter()
            .filter_map(|entry| entry.split(':').next())
            .collect();
        let key = (&record.verb, &record.kind, &record.name, fields.clone());
        if let Some(host_now) = &host
            && can_have_pull_request(record)
            && !asked.contains_key(&key)
        {
            let object = Object {
                group: names::GROUP.to_owned(),
                kind: record.kind.clone(),
                namespace: namespace_of(&cluster.metadata).to_owned(),
                name: record.name.clone(),
            };
            match propose::request_of(host_now, &record.verb, &object, &fields).await {
                Ok(found) => {
                    asked.insert(key.clone(), found);
                }
                Err(why) => {
                    io.note(&format!("Cannot look up pull requests: {why}"));
                    // After one failure, skip the remaining lookups on this host.
                    host = None;
                }
            }
        }
        let found = asked.get(&key);
        let git = match found {
            None if can_have_pull_request(record) => UNKNOWN.to_owned(),
            None | Some(None) => "none".to_owned(),
            Some(Some(request)) => request.state.to_owned(),
        };
        // A deleted object or a strictly approved one may have no GitOps owner to report drift.
        let needs_merge = can_have_pull_request(record)
            && (record.verb == "delete"
                || (record.verb == "approve" && cluster.spec.approval == Approval::Strict));
        listed.push(Listed {
            namespace: namespace_of(&cluster.metadata).to_owned(),
            cluster: name_of(&cluster.metadata).to_owned(),
            verb: record.verb.clone(),
            kind: record.kind.clone(),
            name: record.name.clone(),
            changed: record.changed.clone(),
            user: record.user.clone(),
            time: record.time.clone(),

            settled: record.settled && (!needs_merge || git == "merged"),
            git,
            pull_request: found
                .and_then(|f| f.as_ref())
                .map(|request| request.url.clone()),
        });
    }
    listed
}
