//! Resolves the machines named on the command line into the spec of a TalosOperation.

use std::collections::BTreeMap;

use futures::future::join_all;
use ichor_api::operation::{NodeAction, NodeOperation, RebootMode, RebootOperation};
use ichor_api::target::{MachineSelector, MachineTarget, SelectorOperator, SelectorRequirement};
use ichor_api::{MachineRole, TalosCluster, TalosMachine, TalosOperation, TalosOperationSpec};
use ichor_rollout::{Change, Kind};
use ichor_rules::drain::workloads::{PRIMARIES, outline};
use ichor_text::shell::Command;
use itertools::Itertools as _;
use k8s_openapi::api::core::v1::Node;
use kube::api::{Api, ListParams};

use crate::client::resources::{self, name_of, node_of};
use crate::client::session::Session;
use crate::client::target::find;
use crate::ui::error::{Error, Request};

/// The API rejects an empty selector, so `--all` selects the machines without this label.
const UNUSED_LABEL: &str = "ichor.maesh.dev/unused";

/// The machines to operate on.
#[derive(Clone, Copy, Debug)]
pub enum Selection<'a> {
    /// Names of TalosMachines or Nodes.
    Names(&'a [String]),
    /// The approved machines that match every filter. `--all` sets none.
    Matching {
        /// `--role`.
        role: Option<MachineRole>,
        /// `--selector`.
        labels: Option<&'a str>,
        /// `--pending`.
        pending: bool,
        /// `--of`.
        cluster: Option<&'a str>,
    },
}

impl Selection<'_> {
    /// The reboot of this selection.
    pub(crate) fn reboot(self) -> Kind {
        match self {
            Self::Matching { pending: true, .. } => Kind::PendingReboot,
            _ => Kind::Reboot,
        }
    }

    /// The selected machines, in the order in which the agent will take them for a change of this `kind`.
    pub(crate) async fn machines(
        self,
        session: &Session,
        kind: Kind,
    ) -> Result<Vec<TalosMachine>, Error> {
        let (mut found, mut change) = (self.find(session).await?, Change::new(kind, false));
        change.named = matches!(self, Self::Names(_));
        // Any order is safe, and an operation needs fewer permissions than these reads.
        let (mut cluster, mut pods) = (None, Vec::new());
        if let ([first, _, ..], false) = (&found[..], change.named) {
            let (reader, params) = (session.reader(), ListParams::default().labels(PRIMARIES));
            let mut keep = |pod| pods.push(outline(pod));
            // Without the primaries, only the order differs.
            let (read, _) = tokio::join!(
                resources::cluster(session, &first.spec.cluster_ref.name),
                reader.scan(None, params, &mut keep),
            );
            cluster = read.ok();
        }
        let local = cluster.as_ref().filter(|cluster| cluster.is_local());
        pods.retain(|_| local.is_some());
        change.sort(&mut found, cluster.as_ref(), &pods);
        if (change.kind == Kind::Rollback || self.target(&found).machines.is_some())
            && let Some(zones) = zone_positions(session, local, &found).await
        {
            found.sort_by_key(|m| zones.get(name_of(&m.metadata)).copied());
            change.named = true;
            change.sort(&mut found, None, &[]);
        }
        Ok(found)
    }

    async fn find(self, session: &Session) -> Result<Vec<TalosMachine>, Error> {
        let namespace = &session.namespace;
        match self {
            Self::Names(names) => {
                let found = join_all(names.iter().map(|name| find(session, name))).await;
                let found = found.into_iter().collect::<Result<Vec<_>, _>>()?;
                let distinct = found.into_iter().unique_by(|m| m.metadata.name.clone());
                Ok(distinct.collect())
            }
            Self::Matching {
                role,
                labels,
                pending,
                cluster,
            } => {
                let mut found = match labels {
                    Some(labels) => resources::labelled(session, namespace, labels).await?,
                    None => resources::machines(session, Some(namespace), None).await?,
                };
                found.retain(|machine| {
                    machine.spec.approved
                        && cluster.is_none_or(|name| machine.spec.cluster_ref.name == name)
                        && role.is_none_or(|role| machine.spec.role == role)
                        && (!pending || machine.waits_for_boot())
                });
                if let Some(name) = cluster.filter(|_| found.is_empty()) {
                    resources::cluster(session, name).await?;
                }
                Ok(found)
            }
        }
    }

    /// The operation that the command creates.
    pub(crate) fn request(
        self,
        session: &Session,
        machines: &[TalosMachine],
        action: NodeAction,
        mode: Option<RebootMode>,
        overridden: bool,
    ) -> Result<TalosOperation, Error> {
        let Some((first, rest)) = machines.split_first() else {
            return Err(self.no_match(session));
        };
        let (name, cluster) = (name_of(&first.metadata), &first.spec.cluster_ref);
        if let Some(other) = rest.iter().find(|m| m.spec.cluster_ref != *cluster) {
            return Err(Error::usage(format!(
                "{name} and {} belong to different clusters; reboot one cluster at a time, by machine names or with --of",
                name_of(&other.metadata)
            )));
        }
        let mut spec = TalosOperationSpec {
            cluster_ref: cluster.clone(),
            ..TalosOperationSpec::default()
        };
        if rest.is_empty() {
            let request = spec.node.insert(NodeOperation::new(name, action, mode));
            request.override_rules = overridden;
        } else if overridden {
            return Err(Error::usage(format!(
                "--allow-downtime requires exactly one machine, but {} are selected",
                machines.len()
            )));
        } else {
            let target = self.target(machines);
            spec.reboot = Some(RebootOperation { target, mode });
        }
        let mut request = TalosOperation::new("", spec);
        if self.reboot() == Kind::PendingReboot {
            let only_pending = (ichor_api::names::ONLY_PENDING.to_owned(), "true".to_owned());
            request.metadata.annotations = Some([only_pending].into());
        }
        Ok(request)
    }

    /// The target of a rollout over `machines`, which this selection has found.
    pub(crate) fn target(self, machines: &[TalosMachine]) -> MachineTarget {
        let mut target = MachineTarget::default();
        if let Self::Matching {
            role,
            labels: None,
            pending: false,
            ..
        } = self
        {
            target.role = role;
            target.selector = role.is_none().then(|| MachineSelector {
                match_expressions: vec![SelectorRequirement {
                    key: UNUSED_LABEL.to_owned(),
                    operator: SelectorOperator::DoesNotExist,
                    values: Vec::new(),
                }],
                ..MachineSelector::default()
            });
        } else {
            let names = machines.iter().map(|m| name_of(&m.metadata).to_owned());
            target.machines = Some(names.collect());
        }
        target
    }

    /// Appends the arguments that repeat this selection.
    pub(crate) fn append_to(self, mut command: Command) -> Command {
        match self {
            Self::Names(names) => command.args(names),
            Self::Matching {
                role,
                labels,
                pending,
                cluster,
            } => {
                if let Some(name) = cluster {
                    command = command.flag("--of", name);
                }
                if let Some(role) = role {
                    command = command.flag("--role", role.as_str());
                }
                if let Some(labels) = labels {
                    command = command.flag("-l", labels);
                }
                if role.is_none() && labels.is_none() && !pending {
                    command = command.words("--all");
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
            Self::Matching { role: Some(_), .. } => "has that role",
            _ => "was found",
        };
        let next = match self {
            Self::Matching { pending: true, .. } => {
                "The agent acts on a new or edited patch only after spec.configuration.settle (two minutes by default). To see the state of the patches:\n  kubectl get tcp"
            }
            _ => "To list the machines:\n  kubectl get talosmachines --show-labels",
        };
        Error::failed(format!(
            "no approved TalosMachine in namespace {namespace} {filter}"
        ))
        .note(format!("{next}{}", session.given.at(namespace)))
    }
}

/// For each worker, the position of the first worker in its zone. A control plane keeps its own.
///
/// Only workers of one zone restart together, and the agent keeps the order of a list of names.
/// A list that alternates between zones would therefore restart one worker at a time.
async fn zone_positions(
    session: &Session,
    cluster: Option<&TalosCluster>,
    machines: &[TalosMachine],
) -> Option<BTreeMap<String, usize>> {
    cluster.filter(|cluster| cluster.max_unavailable(usize::MAX) > 1)?;
    let (api, params) = (Api::<Node>::all(session.client()), ListParams::default());
    let request = Request::many("list", "nodes", None);
    let nodes = session
        .bounded(request, api.list_metadata(&params))
        .await
        .ok()?;
    let zones = nodes.into_iter().filter_map(|node| {
        let mut labels = node.metadata.labels?;
        node.metadata
            .name
            .zip(labels.remove("topology.kubernetes.io/zone"))
    });
    let zones: BTreeMap<_, _> = zones.collect();
    let mut first = BTreeMap::new();
    let positions = machines.iter().enumerate().map(|(mut position, machine)| {
        if !machine.is_control_plane() {
            let zone = node_of(machine).and_then(|node| zones.get(&node));
            position = *first.entry(zone).or_insert(position);
        }
        (name_of(&machine.metadata).to_owned(), position)
    });
    Some(positions.collect())
}
