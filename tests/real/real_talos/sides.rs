//! Four real nodes and four simulated nodes that tests put into the same states.

use std::sync::Arc;

use ichor_bed::real_talos::{self, RealTalos};
use ichor_talos::TalosClient;
use rustix::process::Signal;

use ichor_test_env::talos_api::Sim;

/// `cp-1` to `cp-3` are voters, and `cp-4` is in maintenance mode.
pub enum Side {
    Real(Arc<RealTalos>),
    Simulated(Box<Sim>),
}

impl Side {
    pub async fn both() -> [Self; 2] {
        let (real, sim) = tokio::join!(
            async {
                let real = RealTalos::start(3).await.unwrap();
                real.power_on(4).await.unwrap();
                real
            },
            Sim::start(|options| options.spare = true)
        );
        [Self::Real(real), Self::Simulated(Box::new(sim))]
    }

    pub fn address(&self, node: usize) -> String {
        match self {
            Self::Real(_) => real_talos::address(node),
            Self::Simulated(sim) => sim.node(&name(node)).address().to_string(),
        }
    }

    pub fn client(&self, node: usize) -> TalosClient {
        match self {
            Self::Real(real) => real.client(node).unwrap(),
            Self::Simulated(sim) => sim.client(&name(node)),
        }
    }

    /// Configures a node in maintenance mode and waits until there are `voters` voters.
    pub async fn join(&self, node: usize, voters: usize) {
        match self {
            Self::Real(real) => {
                real.configure(node).await.unwrap();
                real.voters(voters).await.unwrap();
            }
            Self::Simulated(sim) => sim.node(&name(node)).join().await.unwrap(),
        }
    }

    pub async fn restart(&self, node: usize, voters: usize) {
        match self {
            Self::Real(real) => {
                real.power_off(node).await.unwrap();
                real.power_on(node).await.unwrap();
                real.voters(voters).await.unwrap();
            }
            Self::Simulated(sim) => {
                sim.node(&name(node)).power_cycle().await;
                sim.until_voters(voters).await;
            }
        }
    }

    pub fn stop_etcd(&self, node: usize, stop: bool) {
        match (self, stop) {
            (Self::Real(real), true) => real.etcd_stop(node),
            (Self::Real(real), false) => real.etcd_start(node),
            (Self::Simulated(sim), true) => sim.node(&name(node)).etcd_stop(),
            (Self::Simulated(sim), false) => sim.node(&name(node)).etcd_start(),
        }
    }

    pub fn freeze_etcd(&self, node: usize, freeze: bool) {
        match (self, freeze) {
            (Self::Real(real), true) => {
                assert_eq!(real.signal_etcd(node, Signal::STOP).unwrap(), 1);
            }
            (Self::Real(real), false) => drop(real.signal_etcd(node, Signal::CONT)),
            (Self::Simulated(sim), true) => sim.node(&name(node)).etcd_freeze(),
            (Self::Simulated(sim), false) => sim.node(&name(node)).etcd_thaw(),
        }
    }
}

pub fn name(node: usize) -> String {
    format!("cp-{node}")
}
