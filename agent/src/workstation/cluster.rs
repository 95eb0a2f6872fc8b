//! Finds a TalosCluster with the user's kubeconfig, and takes its lock.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ichor_api::{TalosCluster, TalosMachine, names};
use ichor_k8s::reader::DirectReader;
use ichor_lock::{
    AcquireError, BootClock, DisruptiveLock, Durations, LockManager, Operation, UnsettledIntent,
    View, ViewError, acquire_disruptive,
};
use ichor_text::shell::Command;
use kube::api::ListParams;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Api, Client, Config, ResourceExt as _};

use super::CommonArgs;
use super::error::{Error, Result};
use super::output::note;
use super::pace::Pace;
use crate::engine::view::{blocks_others, unsettled};
use crate::runtime::credentials::Credentials;
use crate::runtime::lease::KubeLease;

pub struct Cluster {
    client: Client,
    reader: DirectReader,
    /// The object as it was found.
    pub object: TalosCluster,
    pub namespace: String,
    pub name: String,
    /// The `--kubeconfig` and `--context` that every printed command needs.
    pub flags: Command,
}

/// `NAMESPACE/NAME`.
pub fn full_name(cluster: &TalosCluster) -> String {
    let namespace = cluster.namespace().unwrap_or_default();
    format!("{namespace}/{}", cluster.name_any())
}

/// The flags that select this cluster, even in a later shell with another current context.
fn selection(args: &CommonArgs, file: &Kubeconfig) -> Command {
    // The variable can also list several files, which the flag cannot.
    let variable = std::env::var_os("KUBECONFIG").map(PathBuf::from);
    let variable = variable.filter(|path| path.is_file());
    let mut flags = Command::new("");
    if let Some(path) = args.kubeconfig.clone().or(variable) {
        flags = flags.flag("--kubeconfig", path.display());
    }
    if let Some(context) = args.context.as_ref().or(file.current_context.as_ref()) {
        flags = flags.flag("--context", context);
    }
    flags
}

impl Cluster {
    /// The only TalosCluster, in any namespace, that `matches`.
    pub async fn find(args: &CommonArgs, matches: impl Fn(&TalosCluster) -> bool) -> Result<Self> {
        let file = args
            .kubeconfig
            .as_ref()
            .map_or_else(Kubeconfig::read, Kubeconfig::read_from);
        let options = KubeConfigOptions {
            context: args.context.clone(),
            ..KubeConfigOptions::default()
        };
        // The parser's error could quote a key.
        let file = file.map_err(|_| Error::kubernetes("the kubeconfig is missing or malformed"))?;
        let flags = selection(args, &file);
        let config = Config::from_custom_kubeconfig(file, &options)
            .await
            .map_err(Error::kubernetes)?;
        let client = ichor_k8s::connect::client(config).map_err(Error::kubernetes)?;
        let all = Api::<TalosCluster>::all(client.clone());
        let listed =
            tokio::time::timeout(Duration::from_secs(15), all.list(&ListParams::default())).await;
        let mut clusters = listed
            .map_err(Error::kubernetes)?
            .map_err(Error::kubernetes)?
            .items;
        clusters.retain(matches);
        if clusters.len() > 1 {
            return Err(Error::SeveralClusters(
                clusters.iter().map(full_name).collect(),
            ));
        }
        let object = clusters.pop().ok_or(Error::NoCluster)?;
        Ok(Self {
            flags,
            reader: DirectReader::new(client.clone()),
            client,
            namespace: object.namespace().unwrap_or_default(),
            name: object.name_any(),
            object,
        })
    }

    pub async fn current(&self) -> Result<TalosCluster> {
        let read = self.reader.get(&self.namespace, &self.name).await;
        read.map_err(Error::kubernetes)?.ok_or(Error::NoCluster)
    }

    pub async fn machines(&self) -> Result<Vec<TalosMachine>> {
        let read = self.reader.machines_of(&self.namespace, &self.name).await;
        Ok(read.map_err(Error::kubernetes)?.iter().cloned().collect())
    }

    /// Reads the agent's Secrets with the user's permissions.
    pub fn credentials(&self) -> Credentials {
        Credentials::new(
            self.reader.clone(),
            self.client.clone(),
            Arc::new(BootClock),
        )
    }

    /// Waits for the cluster lock.
    pub async fn lock(
        &self,
        purpose: &str,
        instance: String,
        timeout: Duration,
    ) -> Result<DisruptiveLock> {
        let manager = LockManager::new(instance, Arc::new(BootClock), Durations::default());
        let name = names::lease_name(&self.name);
        let lease = KubeLease::new(self.client.clone(), &self.namespace, &name, &self.name);
        let operation = Operation {
            kind: "TalosCluster".to_owned(),
            name: self.name.clone(),
            namespace: self.namespace.clone(),
            uid: self.object.uid().unwrap_or_default(),
            purpose: purpose.to_owned(),
        };
        let mut pace = Pace::new(timeout);
        loop {
            match acquire_disruptive(&manager, Arc::new(lease.clone()), self, &operation, false)
                .await
            {
                Err(held @ (AcquireError::Held { .. } | AcquireError::Unsettled(_))) => {
                    pace.report(held.to_string());
                }
                result => return Ok(result.map_err(Box::new)?),
            }
            pace.pause().await?;
        }
    }
}

pub async fn release(lock: DisruptiveLock) {
    if let Err(error) = lock.release().await {
        note(format_args!(
            "Warning: the cluster lock was not released, and expires within five minutes: {error}"
        ));
    }
}

#[async_trait]
impl View for Cluster {
    /// The commands inspect every machine themselves before each step.
    async fn transitioning(&self) -> Result<Option<String>, ViewError> {
        Ok(None)
    }

    async fn unsettled_intents(
        &self,
        _: &Operation,
        _: bool,
    ) -> Result<Vec<UnsettledIntent>, ViewError> {
        let machines = self
            .machines()
            .await
            .map_err(|error| ViewError(error.to_string()))?;
        let intents = machines.iter().filter_map(|machine| {
            let intent = machine.intent()?;
            blocks_others(machine, intent).then(|| unsettled(machine, intent))
        });
        Ok(intents.collect())
    }

    /// The commands record their intents in a journal.
    async fn intents_of(&self, _: &Operation) -> Result<Vec<UnsettledIntent>, ViewError> {
        Ok(Vec::new())
    }
}
