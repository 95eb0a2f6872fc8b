//! Finds the object that a name on the command line refers to.

use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_diagnosis::operation::single_machine;

use crate::cli::{Kind, Named, Object};
use crate::error::Error;
use crate::resources::{self, name_of};
use crate::session::Session;

pub enum Found {
    Operation(Box<TalosOperation>),
    Machine(Box<TalosMachine>),
    Cluster(Box<TalosCluster>),
}

impl Found {
    /// A name without a type is an operation, else a machine, else a cluster.
    pub async fn named(session: &Session, Named { name, kind }: &Named) -> Result<Self, Error> {
        let get = async |kind| {
            Ok::<_, Error>(match kind {
                Kind::Operation => {
                    Self::Operation(resources::operation(session, name).await?.into())
                }
                Kind::Machine | Kind::Node => {
                    Self::Machine(resources::find_machine(session, name).await?.into())
                }
                Kind::Cluster => Self::Cluster(resources::cluster(session, name).await?.into()),
                Kind::Patch => {
                    return Err(Error::Usage(format!(
                        "this command does not apply to a TalosConfigPatch. To undo its change, edit the patch:\n  {}",
                        session.suggest("kubectl ichor config update-patch", name, "")
                    )));
                }
            })
        };
        if let Some(kind) = kind {
            return Box::pin(get(*kind)).await;
        }
        let mut hint = None;
        for kind in [Kind::Operation, Kind::Machine, Kind::Cluster] {
            match Box::pin(get(kind)).await {
                Err(Error::NotFound { hint: own, .. }) => hint = hint.or(own),
                found => return found,
            }
        }
        let what = format!("TalosOperation, TalosMachine or TalosCluster {name}");
        Err(Error::NotFound {
            what,
            namespace: session.namespace.clone(),
            hint,
        })
    }

    /// Whether this is the operation, its cluster or one of its machines.
    pub fn has_operation(&self, operation: &TalosOperation) -> bool {
        match self {
            Self::Operation(own) => own.metadata.name == operation.metadata.name,
            Self::Cluster(own) => name_of(&own.metadata) == operation.spec.cluster_ref.name,
            Self::Machine(own) => {
                let name = name_of(&own.metadata);
                operation.entry(name).is_some() || single_machine(operation) == Some(name)
            }
        }
    }

    /// Whether this is the machine or its cluster.
    pub fn has_machine(&self, machine: &TalosMachine) -> bool {
        match self {
            Self::Operation(_) => false,
            Self::Cluster(own) => name_of(&own.metadata) == machine.spec.cluster_ref.name,
            Self::Machine(own) => own.metadata.name == machine.metadata.name,
        }
    }
}

/// The only one of `candidates`, each with the argument that would select it for the subcommand `verb`.
pub async fn only<T>(
    session: &Session,
    verb: &'static str,
    mut candidates: Vec<(String, T)>,
) -> Result<T, Error> {
    let here = session.given.at(&session.namespace);
    if candidates.len() > 1 {
        let command = |name| {
            ichor_text::shell::Command::new("kubectl ichor")
                .words(verb)
                .arg(name)
        };
        let commands: Vec<_> = candidates
            .iter()
            .map(|(name, _)| format!("  {}{here}", command(name)))
            .collect();
        return Err(Error::Usage(format!(
            "several changes match, so nothing was changed. Name one:\n{}",
            commands.join("\n")
        )));
    }
    if let Some((_, only)) = candidates.pop() {
        return Ok(only);
    }
    if resources::clusters(session, Some(&session.namespace), None)
        .await?
        .is_empty()
    {
        return Err(resources::no_cluster(session, verb).await);
    }
    Err(Error::Failed {
        what: format!("found no matching change to {verb}"),
        next: format!("To see the unfinished work:\n  kubectl ichor why{here}"),
    })
}

/// The name of the machine at the address `name`. Any other name costs no request.
pub async fn machine_at(session: &Session, name: &str) -> Result<String, Error> {
    if ichor_rules::owners::host(name)
        .parse::<std::net::IpAddr>()
        .is_err()
    {
        return Ok(name.to_owned());
    }
    Ok(name_of(&resources::find_machine(session, name).await?.metadata).to_owned())
}

/// Replaces a Node name or an address. The command itself reports a machine that does not exist.
pub async fn declared(session: &Session, object: &Object) -> Object {
    let mut object = object.clone();
    if object.kind == "TalosMachine"
        && let Ok(machine) = resources::find_machine(session, &object.name).await
    {
        object.name = machine.metadata.name.unwrap_or_default();
    }
    object
}
