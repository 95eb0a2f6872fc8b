//! Listening sockets for IPv4, IPv6 and dual-stack pods.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};

use socket2::{Domain, Socket, Type};

const BACKLOG: i32 = 1024;

/// Opens a non-blocking listener. `[::]` accepts IPv4 and IPv6, or only IPv4 on a host without IPv6.
pub fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    with_fallback(address, open)
}

fn with_fallback<T>(
    address: SocketAddr,
    open: impl Fn(SocketAddr) -> io::Result<T>,
) -> io::Result<T> {
    match open(address) {
        Err(error)
            if address.ip() == Ipv6Addr::UNSPECIFIED
                && error.kind() != io::ErrorKind::AddrInUse =>
        {
            tracing::info!(%address, %error, "IPv6 is unavailable; listening on IPv4 only");
            open((Ipv4Addr::UNSPECIFIED, address.port()).into())
        }
        result => result,
    }
}

fn open(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    if address.is_ipv6() {
        // The default depends on the sysctl net.ipv6.bindv6only.
        socket.set_only_v6(false)?;
    }
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use super::*;

    #[test]
    fn the_wildcard_accepts_every_family_that_the_host_has() {
        let listener = bind("[::]:0".parse().unwrap()).unwrap();
        let port = listener.local_addr().unwrap().port();
        TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap();
        let has_ipv6 = TcpListener::bind("[::1]:0").is_ok();
        assert_eq!(
            TcpStream::connect((Ipv6Addr::LOCALHOST, port)).is_ok(),
            has_ipv6
        );
    }

    #[test]
    fn only_the_wildcard_falls_back_and_not_when_the_port_is_taken() {
        let bound = |address: &str, failure: io::ErrorKind| {
            let open = |address| match address {
                SocketAddr::V4(address) => Ok(address.to_string()),
                SocketAddr::V6(_) => Err(failure.into()),
            };
            with_fallback(address.parse().unwrap(), open).ok()
        };
        assert_eq!(
            bound("[::]:80", io::ErrorKind::Unsupported).unwrap(),
            "0.0.0.0:80"
        );
        assert_eq!(bound("[::1]:80", io::ErrorKind::Unsupported), None);
        assert_eq!(bound("[::]:80", io::ErrorKind::AddrInUse), None);
    }
}
