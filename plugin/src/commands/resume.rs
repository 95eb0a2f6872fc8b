//! `kubectl ichor resume MACHINE|OPERATION`: resumes a paused TalosOperation, or retries a
//! configuration change that was reverted after a failed boot.

use std::fmt::Debug;

use ichor_api::operation::OperationPhase;
use ichor_api::{TalosOperation, names};
use k8s_openapi::NamespaceResourceScope;
use kube::Resource;
use kube::api::{Api, Patch, PatchParams};
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::cli::Output;
use crate::error::{Error, Request, exit};
use crate::io::Io;
use crate::output;
use crate::resources::{self, MACHINES, OPERATIONS, name_of};
use crate::session::Session;

/// Resumes the work of the machine or operation called `name`.
pub async fn run(
    session: &Session,
    name: &str,
    output: Option<Output>,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    output::only(output, &output::CHANGES, "resume")?;
    let here = session.given.at(&session.namespace);
    let operations = resources::operations(session, Some(&session.namespace)).await?;
    let paused_at_machine = operations.iter().find(|operation| {
        let mut machines = operation.status.iter().flat_map(|status| &status.machines);
        operation.phase() == OperationPhase::Paused && machines.any(|m| m.name == name)
    });
    let named = operations.iter().find(|o| name_of(&o.metadata) == name);
    let machine = match resources::machine(session, name).await {
        Err(error) if error.is_not_found() || named.is_some() => None,
        machine => Some(machine?),
    };
    if let Some(machine) = &machine
        && let Some(failure) = machine.boot_failure()
    {
        acknowledge(session, MACHINES, machine, &failure.boot_id).await?;
        // Resuming the reboot too would boot the next machine with the value that has just failed.
        let reboot = match paused_at_machine {
            Some(paused) => session.suggest("kubectl ichor resume", name_of(&paused.metadata), ""),
            None => format!("kubectl ichor reboot --pending{here}"),
        };
        let line = format!(
            "The configuration change that failed on {name} and was reverted will be tried again. To reboot machines with it:\n  {reboot}"
        );
        output::changed(session, output, "resume", machine, &line, io).await?;
        return Ok(exit::DONE);
    }
    if let Some(operation) = paused_at_machine.or(named)
        && let Some(hold) = operation.status.as_ref().and_then(|s| s.hold.as_ref())
    {
        acknowledge(session, OPERATIONS, operation, hold).await?;
        let line = format!(
            "talosoperation.{} {:?} resumed",
            names::GROUP,
            name_of(&operation.metadata)
        );
        output::changed(session, output, "resume", operation, &line, io).await?;

        return Ok(exit::DONE);
    }
    let what = match (named.map(TalosOperation::phase), machine) {
        (Some(phase), _) => format!(
            "cannot resume TalosOperation {name}: its phase is {}, not Paused",
            phase.as_str()
        ),
        (None, Some(_)) => format!(
            "nothing to resume: {name} has no paused operation and no reverted configuration"
        ),
        (None, None) => {
            let command = session.suggest("kubectl ichor resume", &format!("tcl/{name}"), "");
            return Err(Error::NotFound {
                what: format!("TalosMachine or TalosOperation {name}"),
                namespace: session.namespace.clone(),
                hint: Some(format!("If {name} is a TalosCluster, run:\n  {command}")),
            });
        }
    };
    Err(Error::Failed {
        what,
        next: format!("To list blocked operations:\n  kubectl ichor why{here}"),
    })
}

/// Sets the resume annotation. The token identifies one pause, so it cannot release a later one.
async fn acknowledge<K>(
    session: &Session,
    resource: &'static str,
    object: &K,
    token: &str,
) -> Result<(), Error>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
        + Clone
        + Debug
        + DeserializeOwned,
{
    let (name, namespace) = (name_of(object.meta()), &session.namespace);
    let patch = Patch::Merge(json!({"metadata": {
        "uid": object.meta().uid,
        "annotations": {names::RESUME: token},
    }}));
    let api: Api<K> = Api::namespaced(session.client(), namespace);
    let request = Request::one("patch", resource, namespace, name);
    session
        .bounded(request, api.patch(name, &PatchParams::default(), &patch))
        .await?;
    Ok(())
}
