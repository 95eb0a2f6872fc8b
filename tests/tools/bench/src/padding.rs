//! Enlarges a test cluster with unapproved TalosMachines.
//!
//! They are newer than the real machines.

use std::net::Ipv4Addr;

use futures::{StreamExt as _, TryStreamExt as _};
use ichor_api::TalosMachine;
use ichor_bed::bed::Bed;
use ichor_bed::bed::objects::{Machine, NAMESPACE};
use ichor_bed::error::{BedError, Result};
use kube::Api;
use serde_json::json;
use tokio::net::TcpSocket;

use crate::create;

pub struct Padding {
    machines: usize,
    port: u16,
    /// Bound but not listening, so that connections to the added machines are refused.
    _socket: TcpSocket,
}

impl Padding {
    /// For a cluster that already has this many `machines`.
    pub fn new(machines: usize) -> Result<Self> {
        let reserve = || {
            let socket = TcpSocket::new_v4()?;
            socket.bind((Ipv4Addr::UNSPECIFIED, 0).into())?;
            Ok(Self {
                machines,
                port: socket.local_addr()?.port(),
                _socket: socket,
            })
        };
        reserve().map_err(|e| BedError::io("failed to reserve a port", e))
    }

    /// Adds workers until the cluster has `total` machines.
    pub async fn fill(&mut self, bed: &Bed, total: usize) -> Result<()> {
        let api: Api<TalosMachine> = Api::namespaced(bed.client("admin").await?, NAMESPACE);
        let creations = futures::stream::iter(self.machines..total).map(|n| {
            let mut object = Machine {
                name: format!("more-{n}"),
                role: "worker",
                address: format!("127.0.{}.{}:{}", 2 + n / 250, n % 250 + 1, self.port),
                approved: false,
            }
            .object();
            // The agent has to find out whether Git manages a labeled object.
            object["metadata"]["labels"] = json!({"pool": "padding"});
            create(&api, object)
        });
        // Admission lists all machines for each creation, and would time out under more load.
        creations.buffer_unordered(4).try_collect::<()>().await?;
        self.machines = total;
        Ok(())
    }
}
