//! Small clusters, and ways to observe them.

use std::cell::RefCell;
use std::rc::Rc;

use futures::StreamExt as _;
use ichor_api::names::{AGENT_APP, AGENT_NAMESPACE};
use ichor_fake_talos::TalosVersion;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind};
use kube::runtime::{WatchStreamExt as _, watcher};
use serde_json::{Value, json};

use crate::api::resources::{DEPLOYMENT, LEASE, MACHINE, POD, Resource};
use crate::api::{Stored, text};
use crate::clock;
use crate::scenarios::scenario_with;
use crate::world::{Topology, World};

/// Runs `test` with this many workers and no spare machines. The agents run on the control planes.
pub fn on_cluster(
    topology: Topology,
    workers: usize,
    version: TalosVersion,
    test: impl AsyncFnOnce(&World) + Send,
) {
    scenario_with(
        topology,
        |options, _| {
            (options.workers, options.version, options.spare) = (workers, version, false);
            options.named.clear();
        },
        async |world| {
            if topology == Topology::Single && workers > 0 {
                pin_agents(world).await;
            }
            test(world).await;
        },
    );
}

fn agent_pods(world: &World) -> Vec<Stored> {
    let mut pods = world.api.list(POD);
    pods.retain(|pod| pod.namespace() == AGENT_NAMESPACE);
    pods
}

/// Moves both agents to `cp-1`.
pub async fn pin_agents(world: &World) {
    let agent = world.api.get(DEPLOYMENT, AGENT_NAMESPACE, AGENT_APP);
    let pod = json!({"spec": {"nodeSelector": {"kubernetes.io/hostname": "cp-1"}}});
    let patch = json!({"spec": {"template": pod}});
    world.api.patch(DEPLOYMENT, &agent.unwrap(), &patch);
    for pod in agent_pods(world) {
        if pod["spec"]["nodeName"] != "cp-1" {
            world.api.delete(POD, &pod, false);
        }
    }
    let has_moved = || {
        let leader = world.leader();
        leader.is_some_and(|pod| pod["spec"]["nodeName"] == "cp-1")
    };
    world.until(2, "the leader runs on cp-1", has_moved).await;
}

/// Kills all agents. They start again after 30 seconds.
pub fn crash_agents(world: &World) {
    world.note("the agents crash");
    for pod in agent_pods(world) {
        world.agents.crash(pod.uid());
    }
}

/// Lets the agent reconcile every object at least twice, and checks `holds` throughout.
pub async fn stays(world: &World, what: &str, holds: impl Fn() -> bool) {
    assert!(!world.within(2, || !holds()).await, "{what}");
    clock::seconds(10).await;
    assert!(holds(), "{what}");
}

pub async fn until_unlocked(world: &World) {
    let is_free = || {
        let lease = world.object(LEASE, "ichor-demo");
        lease.is_none_or(|lease| text(&lease["spec"]["holderIdentity"]).is_empty())
    };
    world.until(10, "the lock is released", is_free).await;
}

/// Waits until a condition has `reason` for the object's current spec, and returns the object.
pub async fn until_current(
    world: &World,
    (resource, name): (Resource, &str),
    condition: &str,
    reason: &str,
) -> Stored {
    let find = || {
        world.object(resource, name).filter(|object| {
            let observed = &object.condition(condition)["observedGeneration"];
            object.reason(condition) == reason && *observed == object["metadata"]["generation"]
        })
    };
    let what = format!("{condition} of {name} is {reason}");
    world.until(30, &what, || find().is_some()).await;
    find().unwrap()
}

pub fn status(world: &World, machine: &str) -> Value {
    world.object(MACHINE, machine).unwrap()["status"].clone()
}

/// The calls that changed a machine, as `MACHINE: call-METHOD` in order of arrival.
pub fn changes(world: &World) -> Vec<String> {
    let journal = world.journal();
    let calls = journal.lines().filter(|line| line.contains(": call-"));
    calls
        .map(|line| line.trim_start().split_once(' ').unwrap().1.to_owned())
        .collect()
}

/// Every version of the objects of one kind, oldest first.
pub struct History(Rc<RefCell<Vec<Value>>>);

impl History {
    pub async fn record(world: &World, resource: Resource) -> Self {
        let (group, version) = resource.api_version.split_once('/').unwrap();
        let kind = GroupVersionKind::gvk(group, version, resource.kind);
        let kind = ApiResource::from_gvk_with_plural(&kind, resource.plural);
        let api = kube::Api::<DynamicObject>::all_with(world.api.client(), &kind);
        let versions = Rc::new(RefCell::new(Vec::new()));
        let recorded = Rc::clone(&versions);
        let objects = watcher(api, watcher::Config::default()).touched_objects();
        tokio::task::spawn_local(objects.for_each(move |object| {
            recorded.borrow_mut().push(json!(object.unwrap()));
            std::future::ready(())
        }));
        clock::seconds(1).await;
        Self(versions)
    }

    pub fn versions(&self) -> Vec<Value> {
        self.0.borrow().clone()
    }
}
