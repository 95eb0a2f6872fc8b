//! Saves a whole cluster, and continues it in another simulation with new agent pods.

use std::sync::Arc;
use std::time::Duration;

use ichor_api::names::{AGENT_APP, AGENT_NAMESPACE};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::World;
use crate::api::resources::{ALL, CORE_EVENT, DEPLOYMENT, EVENT, POD, SECRET};
use crate::clock;

/// How long components take to restart with their loaded settings.
const RESTART: Duration = Duration::from_mins(1);

#[derive(Serialize, Deserialize)]
pub struct SavedWorld {
    elapsed: Duration,
    talos: ichor_fake_talos::Saved,
    objects: Vec<Value>,
}

impl World {
    /// Stops the agents as an upgrade does. Events and the cluster's credentials are not saved.
    pub async fn save(&self) -> SavedWorld {
        self.scale_agents(0);
        self.until(5, "the agents have stopped", || {
            self.api.list_in(POD, AGENT_NAMESPACE).is_empty()
        })
        .await;
        let objects = ALL.iter().flat_map(|resource| match *resource {
            EVENT | CORE_EVENT => Vec::new(),
            SECRET => self.api.list_in(SECRET, AGENT_NAMESPACE),
            other => self.api.list(other),
        });
        SavedWorld {
            elapsed: clock::elapsed(),
            talos: self.sim.save(),
            objects: objects.map(|object| Value::clone(&object)).collect(),
        }
    }

    /// Continues a saved cluster in a world from [`Self::without_objects`].
    pub async fn load(self: &Arc<Self>, saved: SavedWorld) {
        tokio::time::sleep(saved.elapsed.checked_sub(clock::elapsed()).unwrap()).await;
        self.sim.load(saved.talos).await.unwrap();
        tokio::time::sleep(RESTART).await;
        self.api.load(saved.objects);
        self.scale_agents(2);
        tokio::task::spawn_local(Arc::clone(self).run());
    }

    fn scale_agents(&self, replicas: usize) {
        let deployment = self
            .api
            .get(DEPLOYMENT, AGENT_NAMESPACE, AGENT_APP)
            .unwrap();
        self.api.patch(
            DEPLOYMENT,
            &deployment,
            &json!({"spec": {"replicas": replicas}}),
        );
    }
}
