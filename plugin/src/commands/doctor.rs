//! `kubectl ichor doctor`: reads the installation and runs the checks.

pub mod checks;
mod evidence;
mod health_checks;

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use futures::future::join_all;
use ichor_api::{TalosOperation, TalosOperationSpec, names};
use ichor_k8s::json::text;
use k8s_openapi::api::authorization::v1::{
    ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec,
};
use k8s_openapi::api::core::v1::ServiceAccount;
use serde_json::{Value, json};
use tokio::time::Instant;

use self::checks::{Check, Found, Seen, State};
use crate::args::examples;
use crate::args::parse::parse_duration;
use crate::client::resources::{self, namespace_of};
use crate::client::session::Session;
use crate::ui::error::{Error, exit};
use crate::ui::io::Io;
use crate::watch::wait;

/// Check the Ichor installation and suggest fixes
///
/// Exits with 4 if a check fails or its result is unknown. Warnings do not change the exit code.
///
/// Tests the webhook with a dry run, and compares the Talos CAs of the join Secret and the talosconfig if you may read
/// both. A check that you lack permission for is unknown. In JSON, `state` is `Ok`, `Warning`, `Wrong` or `Unknown`, and
/// `commands` is omitted if there are none.
#[derive(Args, Clone, Debug)]
#[command(after_help = examples!("doctor", "doctor --timeout 0"))]
pub struct DoctorArgs {
    /// How long to wait for components that are starting; 0 checks once
    #[arg(long, value_name = "TIME", default_value = "3m", value_parser = parse_duration)]
    pub timeout: Duration,
}

const POLL: Duration = Duration::from_secs(2);

/// Returns 0 if every check passes or only warns, else 4. Waits up to `timeout` for components that
/// are starting.
pub async fn run(session: &Session, args: &DoctorArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let timeout = args.timeout;
    let started = Instant::now();
    let mut announced = BTreeSet::new();
    // If the first read fails, the cause is rather the context than an outage.
    let mut first = Some(Box::pin(gather(session)).await?);
    let checks = wait::until(POLL, timeout.saturating_add(POLL), async || {
        let found = match first.take() {
            Some(found) => found,
            None => Box::pin(gather(session)).await?,
        };
        let (checks, waited) = (checks::checks(&found, session.clock()), started.elapsed());
        let Some(pending) = checks.iter().find(|c| waited < c.recheck.min(timeout)) else {
            return Ok(Some(checks));
        };
        if announced.insert(pending.check.clone()) {
            let cause = pending.message.lines().next().unwrap_or_default();
            io.note(&format!("Waiting for {}: {cause}", pending.check));
        }
        Ok(None)
    });
    let checks = Box::pin(checks)
        .await?
        .ok_or_else(|| Error::failed("the checks did not finish within --timeout"))?;
    io.show(&checks, checks::lines(&checks))?;
    let passes = |check: &Check| matches!(check.state, State::Ok | State::Warning);
    Ok(exit::wait_if(!checks.iter().all(passes)))
}

/// Treats not-found and forbidden errors as results. Any other error ends the command.
fn seen<T>(answer: Result<T, Error>) -> Result<Seen<T>, Error> {
    match answer {
        Ok(found) => Ok(Ok(Some(found))),
        Err(error) if error.is_not_found() => Ok(Ok(None)),
        Err(error) => match error.request() {
            Some(request) if error.is_forbidden() => {
                Ok(Err(format!("you do not have permission to {request}")))
            }
            _ => Err(error),
        },
    }
}

async fn gather(session: &Session) -> Result<Found, Error> {
    const TALOS: &str = "/apis/talos.dev/v1alpha1/serviceaccounts";
    let shipped = checks::shipped().into_iter().map(async |shipped| {
        let path = match text(&shipped, "/kind") {
            "ClusterRole" => "/apis/rbac.authorization.k8s.io/v1/clusterroles",
            _ => "/apis/apiextensions.k8s.io/v1/customresourcedefinitions",
        };
        let path = format!("{path}/{}", text(&shipped, "/metadata/name"));
        let there = seen(session.get::<Value>(&path).await)?;
        Ok::<_, Error>((shipped, there))
    });
    let (agent, shipped, webhook, silence, gitops, talos, clusters, machines) = tokio::join!(
        resources::agent(session),
        join_all(shipped),
        session.get("/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations/ichor",),
        silence(session),
        session.list::<ServiceAccount>("/api/v1/serviceaccounts", ""),
        session.list::<Value>(TALOS, ""),
        resources::clusters(session, None, None),
        resources::machines(session, None, None),
    );
    // A user whose role is bound in one namespace still gets the checks of that namespace.
    let (clusters, machines) = if clusters.as_ref().is_err_and(Error::is_forbidden) {
        let namespace = Some(session.namespace.as_str());
        tokio::join!(
            resources::clusters(session, namespace, None),
            resources::machines(session, namespace, None)
        )
    } else {
        (clusters, machines)
    };
    let clusters = seen(clusters)?;
    let known = checks::items(&clusters);
    let namespaces: BTreeSet<_> = known.iter().map(|c| namespace_of(&c.metadata)).collect();
    let listed = join_all(namespaces.into_iter().map(async |namespace| {
        // An agent that can read Secrets in a namespace was granted access there.
        let attributes = ResourceAttributes {
            verb: Some("get".to_owned()),
            resource: Some("secrets".to_owned()),
            namespace: Some(namespace.to_owned()),
            ..ResourceAttributes::default()
        };
        let listed = agent_may(session, attributes).await;
        let listed = seen(listed)?.map(|listed| listed.filter(|listed| *listed).map(|_| ()));
        Ok::<_, Error>((namespace.to_owned(), listed))
    }));
    let machines = seen(machines)?;
    let storage = async {
        let local = known.iter().find(|c| c.is_local())?;
        let mut stores = crate::plan::storage::read(session, local).await;
        if let Ok(stores) = &mut stores {
            stores.waive(local, None);
        }
        Some(stores)
    };
    let (listed, mut evidence, storage, health_checks) = tokio::join!(
        listed,
        Box::pin(evidence::gather(session, known, checks::items(&machines))),
        Box::pin(storage),
        Box::pin(health_checks::gather(session, known)),
    );
    evidence.storage = storage;
    Ok(Found {
        evidence,
        health_checks,
        agent: seen(agent)?,
        shipped: shipped.into_iter().collect::<Result<_, _>>()?,
        webhook: seen(webhook)?,
        silence: silence?,
        gitops: seen(gitops)?,
        talos_accounts: seen(talos)?,
        listed: listed.into_iter().collect::<Result<_, _>>()?,
        clusters,
        machines,
        given: session.given.clone(),
    })
}

/// Tests whether the API server can call the webhook. Every TalosOperation goes through the
/// webhook, even in a dry run.
async fn silence(session: &Session) -> Result<Seen<String>, Error> {
    let mut probe = TalosOperation::new("ichor-doctor", TalosOperationSpec::default());
    "none".clone_into(&mut probe.spec.cluster_ref.name);
    probe.spec.reboot = serde_json::from_value(json!({"target": {"role": "worker"}})).ok();
    let mut session = session.probing();
    names::AGENT_NAMESPACE.clone_into(&mut session.namespace);
    match session.create(&probe, None).await {
        Ok(_) => Ok(Ok(None)),
        Err(error) if error.is_forbidden() => Ok(Err(error.to_string())),
        Err(error) => Ok(Ok(Some(error.to_string()))),
    }
}

async fn agent_may(session: &Session, attributes: ResourceAttributes) -> Result<bool, Error> {
    let agent = (names::AGENT_NAMESPACE, names::AGENT_SERVICE_ACCOUNT);
    let question = SubjectAccessReview {
        spec: SubjectAccessReviewSpec {
            user: Some(format!("system:serviceaccount:{}:{}", agent.0, agent.1)),
            groups: Some(vec![
                "system:authenticated".to_owned(),
                "system:serviceaccounts".to_owned(),
                format!("system:serviceaccounts:{}", agent.0),
            ]),
            resource_attributes: Some(attributes),
            ..SubjectAccessReviewSpec::default()
        },
        ..SubjectAccessReview::default()
    };
    let answer = session.review(&question).await?;
    Ok(answer.status.is_some_and(|status| status.allowed))
}
