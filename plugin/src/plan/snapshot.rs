//! Reads one cluster for its plans, and passes the facts to `ichor_fleet`.

use futures::future::OptionFuture;
use ichor_api::{TalosCluster, TalosOperation, names};
use ichor_fleet::storage::is_awaited_by;
use ichor_fleet::{Facts, Live, Objects, Request};
use ichor_k8s::reader::FreshMachines;
use ichor_rollout::Fact;
use ichor_rules::nodes::NodeSummary;
use ichor_storage::Recovery;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use tokio::sync::OnceCell;

use super::judge::Lock;
use super::storage::{self, Unchecked};
use crate::client::resources::name_of;
use crate::client::session::Session;
use crate::ui::error::Error;

/// The objects that the plans of all machines of a cluster share.
#[derive(Debug)]
pub struct Snapshot {
    /// The TalosCluster, if it exists.
    pub cluster: Option<TalosCluster>,
    /// All its machines.
    pub machines: FreshMachines,
    /// Its operations, if the caller can list them.
    pub operations: Vec<TalosOperation>,
    /// The cluster lock.
    pub lock: Lock,
    nodes: OnceCell<Option<Vec<NodeSummary>>>,
    budgets: OnceCell<Vec<PodDisruptionBudget>>,
    storage: OnceCell<Result<Recovery, Unchecked>>,
}

impl Snapshot {
    /// Reads the TalosCluster called `name`, its machines, its operations and its lock.
    pub async fn read(session: &Session, name: &str) -> Result<Self, Error> {
        let reader = session.reader();
        let of_cluster = format!("spec.clusterRef.name={name}");
        let (cluster, machines, operations, lock) = tokio::join!(
            Box::pin(reader.get::<TalosCluster>(&session.namespace, name)),
            Box::pin(reader.machines_of(&session.namespace, name)),
            Box::pin(reader.list(&session.namespace, Some(&of_cluster))),
            Box::pin(lock(session, name)),
        );
        let cluster = cluster?;
        cluster.iter().try_for_each(|c| session.check_agent(c))?;
        Ok(Self {
            cluster,
            machines: machines?,
            operations: match operations {
                Err(error) if error.is_forbidden() || error.is_undefined() => Vec::new(),
                listed => listed?,
            },
            lock: lock?,
            nodes: OnceCell::new(),
            budgets: OnceCell::new(),
            storage: OnceCell::new(),
        })
    }

    pub(super) async fn nodes(&self, session: &Session) -> Option<&[NodeSummary]> {
        let read = || super::nodes::read(session, self.cluster.as_ref());
        self.nodes.get_or_init(read).await.as_deref()
    }

    /// The PodDisruptionBudgets of all namespaces.
    pub(super) async fn budgets(
        &self,
        session: &Session,
    ) -> Result<&Vec<PodDisruptionBudget>, Error> {
        let read = || session.list("/apis/policy/v1/poddisruptionbudgets", "");
        self.budgets.get_or_try_init(read).await
    }

    pub(super) async fn storage(
        &self,
        session: &Session,
        cluster: &TalosCluster,
    ) -> &Result<Recovery, Unchecked> {
        self.storage
            .get_or_init(|| storage::read(session, cluster))
            .await
    }

    /// Reads the Nodes and the storage together, before a plan asks for one after the other. A
    /// request that does not wait for storage must not wait for that read either.
    pub(super) async fn read_shared(&self, session: &Session, request: Option<&TalosOperation>) {
        let is_awaited = request.is_none_or(|o| o.is_rollout() || is_awaited_by(o));
        let cluster = self.cluster.as_ref().filter(|_| is_awaited);
        let storage = cluster.map(|cluster| self.storage(session, cluster));
        tokio::join!(self.nodes(session), OptionFuture::from(storage));
    }

    /// Like [`Self::read`], for the plans of an upgrade to the versions of `cluster`.
    pub async fn for_upgrade(session: &Session, cluster: &TalosCluster) -> Result<Self, Error> {
        let (snapshot, nodes, storage) = tokio::join!(
            Self::read(session, name_of(&cluster.metadata)),
            super::nodes::read(session, Some(cluster)),
            storage::read(session, cluster),
        );
        Ok(Self {
            cluster: Some(cluster.clone()),
            nodes: nodes.into(),
            storage: storage.into(),
            ..snapshot?
        })
    }

    /// The facts for `request`. The first call reads the Nodes and the storage.
    pub async fn fleet(&self, session: &Session, request: Request<'_>) -> Facts {
        let (cluster, now) = (self.cluster.as_ref(), session.clock().now);
        let mut live = Live::default();
        if let Some(cluster) = cluster {
            let (nodes, storage) =
                tokio::join!(self.nodes(session), self.storage(session, cluster));
            live.nodes = nodes.map(|all| all.iter().map(|n| (n.name.clone(), n.clone())).collect());
            live.storage = storage.as_ref().ok().cloned();
            live.failing_checks = Live::reported_checks(cluster, now);
        }
        let objects = Objects {
            cluster,
            machines: self.machines.iter().collect(),
            operations: self.operations.iter().collect(),
            now,
        };
        objects.fleet(request, &live)
    }

    /// Describes a fact that [`Self::fleet`] lacks. The text follows "Not checked".
    pub fn unchecked(&self, fact: Fact) -> String {
        match fact {
            Fact::HealthChecks => "the health checks, which the agent has not evaluated recently",
            Fact::Storage if let Some(Err(cause)) = self.storage.get() => return cause.to_string(),
            Fact::Storage => "replicated storage",
            Fact::Workloads => "the workloads of recently changed machines",
            Fact::Nodes => "whether another Node accepts pods",
        }
        .to_owned()
    }

    /// The risks to the storage that [`Self::fleet`] has read, and that no wait covers.
    pub fn storage_warnings(&self) -> impl Iterator<Item = String> {
        let stores = self.storage.get().into_iter().flatten();
        stores.flat_map(storage::warnings)
    }
}

async fn lock(session: &Session, cluster: &str) -> Result<Lock, Error> {
    let lease = session
        .reader()
        .get::<Lease>(&session.namespace, &names::lease_name(cluster))
        .await;
    match lease {
        Ok(lease) => Ok(Lock::Lease(lease.map(Box::new))),
        Err(error) if error.is_forbidden() => Ok(Lock::Reported),
        Err(error) => Err(error.into()),
    }
}
