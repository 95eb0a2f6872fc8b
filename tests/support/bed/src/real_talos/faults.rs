//! Faults of one node. Each acts only on the processes or the firewall of that node's namespace.

use clap::{Subcommand, ValueEnum};
use rustix::process::Signal;

use super::{RealTalos, name, shell};
use crate::error::{BedError, Result};

/// A fault. All except a power cut also end when the node reboots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Subcommand)]
pub enum Fault {
    /// Cut the power.
    PowerCut,
    /// Suspend a process.
    Freeze {
        /// The process to suspend.
        program: Program,
    },
    /// Drop all IP packets.
    Partition {
        /// The packets to drop.
        direction: Direction,
    },
    /// Drop the TCP and UDP packets to one port.
    BlockPort {
        /// The destination port.
        port: u16,
        /// The packets to drop.
        direction: Direction,
    },
}

/// A process of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Program {
    /// kube-apiserver
    ApiServer,
    /// etcd
    Etcd,
    /// The kubelet
    Kubelet,
}

impl Program {
    fn name(self) -> &'static str {
        match self {
            Self::ApiServer => "kube-apiserver",
            Self::Etcd => "etcd",
            Self::Kubelet => "kubelet",
        }
    }
}

/// The direction of a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Direction {
    /// To the node and its pods
    In,
    /// From the node and its pods
    Out,
    /// Either way
    Both,
}

impl RealTalos {
    /// Begins a fault. Fails if the node is off, or if the program to freeze is not running.
    pub async fn inject(&self, node: usize, fault: Fault) -> Result<()> {
        match fault {
            Fault::PowerCut => self.power_off(node).await,
            Fault::Freeze { program } => match Self::signal(node, program.name(), Signal::STOP)? {
                0 => Err(BedError::Refused(format!(
                    "{} is not running on {}",
                    program.name(),
                    name(node)
                ))),
                _ => Ok(()),
            },
            Fault::Partition { direction } => self.drop_packets(node, direction, "").await,
            Fault::BlockPort { port, direction } => {
                self.drop_packets(
                    node,
                    direction,
                    &format!("meta l4proto {{ tcp, udp }} th dport {port}"),
                )
                .await
            }
        }
    }

    /// Ends every fault of a node, and powers it on if it is off.
    pub async fn heal(&self, node: usize) -> Result<()> {
        if !super::lock(&self.running).contains_key(&node) {
            return if self.is_going_down(node) {
                Ok(())
            } else {
                self.power_on(node).await
            };
        }
        for program in Program::value_variants() {
            Self::signal(node, program.name(), Signal::CONT)?;
        }
        self.firewall(node, "delete table ip fault").await
    }

    async fn drop_packets(&self, node: usize, direction: Direction, matching: &str) -> Result<()> {
        // These priorities see the packets as they are on the wire, without address translation.
        for (other, hook, priority, link) in [
            (Direction::Out, "prerouting", -300, "iifname"),
            (Direction::In, "postrouting", 300, "oifname"),
        ] {
            if direction != other {
                let chain = format!(
                    "add chain ip fault {hook} {{ type filter hook {hook} priority {priority}; }}"
                );
                self.firewall(
                    node,
                    &format!("{chain}\nadd rule ip fault {hook} {link} eth0 {matching} drop"),
                )
                .await?;
            }
        }
        Ok(())
    }

    async fn firewall(&self, node: usize, commands: &str) -> Result<()> {
        let kubernetes = self.kubernetes.as_ref().ok_or_else(|| {
            BedError::Refused("only a cluster with Kubernetes has nft".to_owned())
        })?;
        let nft = kubernetes.versions[0].join("bin/nft");
        shell(&format!(
            "ip netns exec {} '{}' 'add table ip fault\n{commands}'",
            name(node),
            nft.display()
        ))
        .await
    }
}
