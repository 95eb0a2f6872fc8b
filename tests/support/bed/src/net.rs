//! Allocates loopback ports, so that several test clusters can run on one machine.

use std::net::{Ipv4Addr, TcpListener};

use crate::error::{BedError, Result};

/// Finds a free TCP port on 127.0.0.1.
///
/// The port is random and below the ephemeral range, so that outgoing connections and concurrent
/// test beds are unlikely to take it before the intended program binds it.
pub fn free_port() -> Result<u16> {
    let mut last = None;
    for _ in 0..100 {
        let port = rand::random_range(20_000..32_000);
        match TcpListener::bind((Ipv4Addr::LOCALHOST, port)) {
            Ok(_) => return Ok(port),
            Err(error) => last = Some(error),
        }
    }
    Err(BedError::io(
        "failed to find a free port on 127.0.0.1",
        last.unwrap_or_else(|| std::io::ErrorKind::AddrInUse.into()),
    ))
}
