//! Resolves the machines named on the command line into the spec of a TalosOperation.

use ichor_api::operation::{MachineReference, NodeAction, NodeOperation, RebootOperation};
use ichor_api::target::MachineTarget;
use ichor_api::{MachineRole, TalosMachine, TalosOperationSpec};
use ichor_rules::shell::Command;

use crate::commands::removal::find;
use crate::error::Error;
use crate::resources::{self, name_of};
use crate::session::Session;

/// The machines to operate on.
#[derive(Clone, Copy, Debug)]
pub enum Selection<'a> {
    /// Names of TalosMachines or Nodes.
    Names(&'a [String]),
    /// The approved machines that match every filter.
    Matching {
        /// `--role`.
        role: Option<MachineRole>,
        /// `--selector`.
        labels: Option<&'a str>,
        /// `--pending`.
        pending: bool,
    },
}

impl Selection<'_> {
    pub(super) async fn machines(self, session: &Session) -> Result<Vec<TalosMachine>, Error> {
        let namespace = &session.namespace;
        match self {
            Self::Names(names) => {
                let mut found: Vec<TalosMachine> = Vec::new();
                for name in names {
                    let machine = find(session, name).await?;
                    if found
                        .iter()
                        .all(|m| m.metadata.name != machine.metadata.name)
                    {
                        found.push(machine);
                    }
                }
                Ok(found)
            }
            Self::Matching {
                role,
                labels,
                pending,
            } => {
                let mut found = match labels {
                    Some(labels) => resources::labelled(session, namespace, labels).await?,
                    None => resources::machines(session, Some(namespace), None).await?,
                };
                found.retain(|machine| {
                    machine.spec.approved
                        && role.is_none_or(|role| machine.spec.role == role)
                        && (!pending || machine.waits_for_boot())
                });
                found.sort_by_key(TalosMachine::is_control_plane);
                Ok(found)
            }
        }
    }

    pub(super) fn spec(
        self,
        session: &Session,
        machines: &[TalosMachine],
        action: NodeAction,
        overridden: bool,
    ) -> Result<TalosOperationSpec, Error> {
        let Some((first, rest)) = machines.split_first() else {
            return Err(self.no_match(session));
        };
        let (name, cluster) = (name_of(&first.metadata), &first.spec.cluster_ref);
        if let Some(other) = rest.iter().find(|m| m.spec.cluster_ref != *cluster) {
            return Err(Error::Usage(format!(
                "{name} and {} belong to different clusters; reboot one cluster at a time",
                name_of(&other.metadata)
            )));
        }
        let mut spec = TalosOperationSpec {
            cluster_ref: cluster.clone(),
            ..TalosOperationSpec::default()
        };
        if rest.is_empty() {
            spec.node = Some(NodeOperation {
                machine_ref: MachineReference {
                    name: name.to_owned(),
                },
                action,
                override_rules: overridden,
                override_reason: None,
                break_glass_reason: None,
            });
        } else if overridden {
            return Err(Error::Usage(format!(
                "--override requires exactly one machine, but {} are selected",
                machines.len()
            )));
        } else {
            let mut target = MachineTarget::default();
            if let Self::Matching {
                role: Some(role),
                labels: None,
                pending: false,
            } = self
            {
                target.role = Some(role);
            } else {
                let names = machines.iter().map(|m| name_of(&m.metadata).to_owned());
                target.machines = Some(names.collect());
            }
            spec.reboot = Some(RebootOperation { target });
        }
        Ok(spec)
    }

    /// Appends the arguments that repeat this selection.
    pub(super) fn append_to(self, mut command: Command) -> Command {
        match self {
            Self::Names(names) => command.args(names),
            Self::Matching {
                role,
                labels,
                pending,
            } => {
                if let Some(role) = role {
                    command = command.flag("--role", role.as_str());
                }
                if let Some(labels) = labels {
                    command = command.flag("-l", labels);
                }
                command.words(if pending { "--pending" } else { "" })
            }
        }
    }

    fn no_match(self, session: &Session) -> Error {
        let namespace = &session.namespace;
        let filter = match self {
            Self::Matching { pending: true, .. } => "has a pending reboot",
            Self::Matching {
                labels: Some(_), ..
            } => "matches the selector; Node labels are not used",
            _ => "has that role",
        };
        let next = match self {
            Self::Matching { pending: true, .. } => {
                "The agent acts on a new or edited patch only after spec.configuration.settle (two minutes by default). To see the state of the patches:\n  kubectl get tcp"
            }
            _ => "To list the machines:\n  kubectl get talosmachines --show-labels",
        };
        Error::Failed {
            what: format!("no approved TalosMachine in namespace {namespace} {filter}"),
            next: format!("{next}{}", session.given.at(namespace)),
        }
    }
}
