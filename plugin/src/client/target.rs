//! Finds the object that a name on the command line refers to.

use ichor_api::{TalosCluster, TalosMachine, TalosOperation};

use crate::client::kinds::{Kind, Named, Object};
use crate::client::removed::became;
use crate::client::resources;
use crate::client::session::Session;
use crate::ui::error::{Error, exit};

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
                    let text = "this command does not apply to a TalosConfigPatch";
                    return Err(Error::usage(text.to_owned()));
                }
            })
        };
        if let Some(kind) = kind {
            return Box::pin(get(*kind)).await;
        }
        let object = format!("TalosOperation, TalosMachine or TalosCluster {name}");
        let mut missing = Error::not_found(object, &session.namespace);
        for kind in [Kind::Operation, Kind::Machine, Kind::Cluster] {
            match Box::pin(get(kind)).await {
                Err(error) if error.is_missing() => missing.hints.extend(error.hints),
                // A role for machines need not include operations.
                Err(error)
                    if error.is_forbidden()
                        && kind == Kind::Operation
                        && get(Kind::Machine).await.is_ok() => {}
                found => return found,
            }
        }
        missing.hints.truncate(1);
        Err(missing)
    }
}

/// Replaces a Node name or an address. The command itself reports a machine that does not exist.
pub async fn machine_name(session: &Session, name: &str) -> Result<String, Error> {
    match resources::find_machine(session, name).await {
        Ok(machine) => Ok(machine.metadata.name.unwrap_or_default()),
        Err(ambiguous) if ambiguous.exit_code() == exit::USAGE => Err(ambiguous),
        Err(_) => Ok(name.to_owned()),
    }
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

/// Finds the machine that `name` refers to. If it was removed, the error describes the removal
/// instead of suggesting a similar name.
pub async fn find(session: &Session, name: &str) -> Result<TalosMachine, Error> {
    match resources::find_machine(session, name).await {
        Err(error) if error.is_missing() => Err(error.preferring(became(session, name).await)),
        other => other,
    }
}
