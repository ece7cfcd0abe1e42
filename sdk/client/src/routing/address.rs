//! Detects the local IP address, which gray release and registrations use unless one is configured.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs, UdpSocket};

/// Returns the local address that routes to the first usable server in `connect`, or the loopback address.
///
/// Blocks while it resolves host names.
pub(crate) fn own_address(connect: &str) -> IpAddr {
    servers(connect).find_map(source_address).unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST))
}

/// Splits a connect string such as `h1:2181,h2:2181/chroot`, with or without a scheme.
fn servers(connect: &str) -> impl Iterator<Item = &str> {
    let hosts = connect.split_once("://").map_or(connect, |(_, rest)| rest);
    let hosts = hosts.split_once('/').map_or(hosts, |(hosts, _)| hosts);
    hosts.split(',').map(str::trim).filter(|host| !host.is_empty())
}

/// Connecting a UDP socket sends nothing. It only makes the kernel choose a route, and with it the source address.
fn source_address(server: &str) -> Option<IpAddr> {
    let target = match server.parse::<IpAddr>() {
        Ok(address) => SocketAddr::new(address, ZOOKEEPER_PORT),
        Err(_) => resolve(server)?,
    };
    let any: SocketAddr = if target.is_ipv4() { ([0; 4], 0).into() } else { ([0; 16], 0).into() };
    let socket = UdpSocket::bind(any).ok()?;
    socket.connect(target).ok()?;
    Some(socket.local_addr().ok()?.ip()).filter(|address| !address.is_unspecified())
}

fn resolve(server: &str) -> Option<SocketAddr> {
    let with_port = server.to_socket_addrs().ok().and_then(|mut found| found.next());
    with_port.or_else(|| (server, ZOOKEEPER_PORT).to_socket_addrs().ok()?.next())
}

const ZOOKEEPER_PORT: u16 = 2181;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_address_that_routes_to_the_registry() {
        for connect in ["127.0.0.1:2181/prod", "zk://127.0.0.1", ",127.0.0.1:1,10.0.0.1:2"] {
            assert_eq!(own_address(connect), IpAddr::V4(Ipv4Addr::LOCALHOST), "{connect}");
        }
    }

    #[test]
    fn falls_back_to_loopback_without_a_usable_server() {
        assert_eq!(own_address(" , "), IpAddr::V4(Ipv4Addr::LOCALHOST));
    }
}
