//! Loopback ports that stay reserved while their server is down.

use std::fs::File;

use std::net::{Ipv4Addr, SocketAddr};

use rustix::fs::FlockOperation;
use tokio::net::TcpSocket;

use super::error::ServiceError;

/// Below Linux's ephemeral port range, which starts at 32768.
///
/// A restarted server must find its port free. In the ephemeral range, a client that keeps reconnecting could be given
/// that port as its own, and even connect to itself.
const FIRST: u16 = 18_000;
const COUNT: u16 = 14_000;

/// A port that is reserved among all test processes on this machine until it is dropped.
#[derive(Debug)]
pub(crate) struct PortLease {
    port: u16,
    _lock: Option<File>,
}

impl PortLease {
    /// Takes any free port.
    pub(crate) fn any() -> Result<Self, ServiceError> {
        let start = fastrand::u16(..COUNT);
        let candidates = (0..COUNT).map(|step| FIRST + (start + step) % COUNT);
        candidates.into_iter().find_map(Self::try_take).ok_or_else(|| ServiceError::Request {
            name: "loopback".into(),
            problem: format!("no free port in {FIRST}..{}", FIRST + COUNT),
        })
    }

    /// Takes `port` if it is free, else any.
    pub(crate) fn preferring(port: u16) -> Result<Self, ServiceError> {
        Self::try_take(port).map_or_else(Self::any, Ok)
    }

    pub(crate) fn port(&self) -> u16 {
        self.port
    }

    pub(crate) fn address(&self) -> SocketAddr {
        loopback(self.port)
    }

    pub(crate) fn try_take(port: u16) -> Option<Self> {
        let lock = lock_file(port).ok();
        if let Some(file) = &lock {
            rustix::fs::flock(file, FlockOperation::NonBlockingLockExclusive).ok()?;
        }
        probe(port).ok()?;
        Some(Self { port, _lock: lock })
    }
}

pub(crate) fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// Fails if a server listens on the port. The socket does not listen itself, because a child process that
/// another thread is starting can hold it for a moment, and would then keep the port's server from starting.
fn probe(port: u16) -> std::io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(loopback(port))?;
    Ok(socket)
}

/// Lock files are shared by all checkouts on this machine. If one cannot be created, only the bind is checked.
fn lock_file(port: u16) -> std::io::Result<File> {
    let directory = std::env::temp_dir().join("zms-test-ports");
    std::fs::create_dir_all(&directory)?;
    File::options().create(true).append(true).open(directory.join(port.to_string()))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_probe_finds_a_server_and_keeps_none_from_starting() {
        let lease = PortLease::any().unwrap();
        let _inherited = probe(lease.port()).unwrap();
        let _server = TcpListener::bind(lease.address()).unwrap();
        assert!(probe(lease.port()).is_err());
    }
}
