//! `kubectl ichor status` and `why` for a TalosConfigPatch.

use ichor_api::overrides::OverrideState;
use ichor_api::{TalosConfigPatch, TalosMachine};
use ichor_diagnosis::findings::reverted_override;
use ichor_gitops::overrides::is_followed;
use kube::api::Api;
use kube::runtime::watcher;
use serde_json::json;

use crate::cli::Output;
use crate::commands::status::Known;
use crate::error::{Error, exit};
use crate::follow::{self, Frame};
use crate::io::Io;
use crate::output;
use crate::resources::{self, PATCHES, name_of};
use crate::session::Session;
use crate::view::config::patch::Report;

pub async fn get(session: &Session, name: &str) -> Result<TalosConfigPatch, Error> {
    resources::object(session, "talosconfigpatches", "TalosConfigPatch", name).await
}

/// The machines of the patch's cluster, or none if they cannot be listed.
async fn machines(
    session: &Session,
    patch: &TalosConfigPatch,
    io: &mut Io<'_>,
) -> Vec<TalosMachine> {
    let machines = resources::machines(
        session,
        Some(&session.namespace),
        Some(&patch.spec.cluster_ref.name),
    )
    .await;
    session.tell(io);
    machines.unwrap_or_default()
}

/// Without this warning, the rollout of the old value would look like that of the override.
async fn warn_if_reverted(session: &Session, patch: &TalosConfigPatch, io: &mut Io<'_>) -> bool {
    let cluster = resources::cluster(session, &patch.spec.cluster_ref.name)
        .await
        .ok();
    let mut records = cluster
        .iter()
        .flat_map(|cluster| &cluster.status)
        .flat_map(|status| &status.overrides);
    let Some(record) = records.find(|record| {
        record.kind == "TalosConfigPatch"
            && record.name == name_of(&patch.metadata)
            && record.state == OverrideState::Reverted
            && is_followed(record, session.clock().now)
    }) else {
        return false;
    };
    io.note(&format!(
        "Warning: {}. To see the next step:\n  kubectl ichor override list{}",
        ichor_text::printable(&reverted_override(record)),
        session.given.at(&session.namespace)
    ));
    true
}

pub async fn status(
    session: &Session,
    patch: &TalosConfigPatch,
    watch: bool,
    output: Option<Output>,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let machines = machines(session, patch, io).await;
    super::warn_if_stale(session, &machines, io).await;
    warn_if_reverted(session, patch, io).await;
    let (name, namespace) = (name_of(&patch.metadata), &session.namespace);
    let here = session.given.at(namespace);
    if !watch {
        let report = Report::new(patch, &machines, &here);
        match output {
            Some(form @ (Output::Json | Output::Yaml)) => output::document(io, form, &report)?,
            Some(Output::Name) => output::name(io, patch),
            _ => io.out_lines(report.lines(true, &session.format(io))),
        }
        return Ok(exit::DONE);
    }
    output::only(
        output,
        &[Output::Json, Output::Yaml, Output::Wide],
        "status --watch",
    )?;
    let api: Api<TalosConfigPatch> = Api::namespaced(session.client(), namespace);
    let config = watcher::Config::default().fields(&format!("metadata.name={name}"));
    let changes = follow::changes(api, config, PATCHES, Some(namespace));
    let form = output.filter(|form| *form != Output::Wide);
    let mut known = Known(None);
    Box::pin(follow::run(session, io, changes, |change, format| {
        if let Some(change) = change {
            known.take(change);
        }
        let Some(found) = &known.0 else {
            return Frame::NotYet;
        };
        match (
            found
                .values()
                .next()
                .map(|patch| Report::new(patch, &machines, &here)),
            form,
        ) {
            (Some(report), Some(form)) => Frame::document(form, &report),
            (Some(report), None) => Frame::Show(report.lines(true, format)),
            (None, Some(_)) => Frame::End(Vec::new()),
            (None, None) => Frame::End(vec![format!("TalosConfigPatch {name} was deleted.")]),
        }
    }))
    .await?;
    Ok(exit::DONE)
}

/// Exits with 4 if the patch needs attention or the agent has stopped reporting.
pub async fn why(
    session: &Session,
    patch: &TalosConfigPatch,
    output: Option<Output>,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let machines = machines(session, patch, io).await;
    let report = Report::new(patch, &machines, &session.given.at(&session.namespace));
    let needs_attention = super::warn_if_stale(session, &machines, io).await
        | warn_if_reverted(session, patch, io).await
        || report.needs_attention;
    match output {
        Some(form) => output::document(
            io,
            form,
            &json!({"needsAttention": needs_attention, "items": [report]}),
        )?,
        None => io.out_lines(report.lines(false, &session.format(io))),
    }
    Ok(if needs_attention {
        exit::WAIT
    } else {
        exit::DONE
    })
}
