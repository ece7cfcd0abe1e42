//! Detects `ZooKeeper` 3.4 in an ensemble. The client protocol carries no server version.

use std::{
    io::{self, Read, Write},
    net::{SocketAddr, TcpStream, ToSocketAddrs},
    time::Duration,
};

use futures_util::future::join_all;
use tokio::{sync::OnceCell, task::spawn_blocking, time::timeout};
use zookeeper_client::{Acls, Client, CreateMode, Error, MultiWriteError};

use super::{multi::NO_VERSION, options::ZooKeeperOptions};

/// The longest wait for a server's answer to `srvr`.
const SRVR_TIMEOUT: Duration = Duration::from_secs(1);

/// Detects the version on first use. The result holds for one connection, and an election closes all connections.
pub(super) struct VersionDetector {
    servers: Vec<String>,
    srvr_timeout: Duration,
    has_3_4: OnceCell<bool>,
}

impl VersionDetector {
    pub(super) fn new(options: &ZooKeeperOptions) -> Self {
        // 3.4 has no TLS port.
        let servers = options.connect.split('/').next().filter(|_| options.credentials.tls.is_none());
        Self {
            servers: servers.into_iter().flat_map(|servers| servers.split(',')).map(str::to_owned).collect(),
            srvr_timeout: SRVR_TIMEOUT.min(options.request_timeout / 4),
            has_3_4: OnceCell::new(),
        }
    }

    /// Returns whether the connected server, the leader or another server of the connect string runs 3.4.
    pub(super) async fn has_3_4(&self, client: &Client) -> Result<bool, Error> {
        self.has_3_4.get_or_try_init(|| self.detect(client)).await.copied()
    }

    async fn detect(&self, client: &Client) -> Result<bool, Error> {
        let root = client.clone().chroot("/").unwrap_or_else(|client| client);
        // From 3.5 this node lists the members. A 3.4 server can have a copy, from a newer leader or after a downgrade.
        let is_standalone = match root.check_stat("/zookeeper/config").await {
            Ok(None) => return Ok(true),
            Ok(Some(stat)) => stat.data_length == 0 && self.servers.len() == 1,
            Err(_) => false,
        };
        if !is_standalone && self.any_reports_3_4().await {
            return Ok(true);
        }
        leader_rejects_create2(&root).await
    }

    /// A 3.4 follower silently skips a transaction with `create2` that a 3.9 leader has accepted, so the leader's answer
    /// is not enough. `4lw.commands.whitelist` cannot disable `srvr`.
    async fn any_reports_3_4(&self) -> bool {
        let limit = self.srvr_timeout;
        let mut queries = Vec::new();
        for server in self.servers.clone() {
            // Blocking sockets, because the application's runtime may have no I/O driver.
            let query = spawn_blocking(move || {
                let mut addresses = server.to_socket_addrs().into_iter().flatten();
                addresses.any(|address| reports_3_4(address, limit).unwrap_or(false))
            });
            queries.push(timeout(limit, query));
        }
        join_all(queries).await.iter().any(|answer| matches!(answer, Ok(Ok(true))))
    }
}

fn reports_3_4(address: SocketAddr, limit: Duration) -> io::Result<bool> {
    let mut stream = TcpStream::connect_timeout(&address, limit)?;
    stream.set_read_timeout(Some(limit))?;
    stream.write_all(b"srvr")?;
    let mut answer = Vec::new();
    stream.take(4096).read_to_end(&mut answer)?;
    Ok(answer.starts_with(b"Zookeeper version: 3.4."))
}

/// Sends a transaction that cannot succeed. A 3.4 leader fails to decode it, logs that, and keeps the connection.
async fn leader_rejects_create2(root: &Client) -> Result<bool, Error> {
    let mut probe = root.new_multi_writer();
    probe.add_check_version("/zookeeper", NO_VERSION)?;
    probe.add_create("/zookeeper", &[], &CreateMode::Persistent.with_acls(Acls::anyone_all()))?;
    match probe.commit().await {
        Ok(_) | Err(MultiWriteError::OperationFailed { .. }) => Ok(false),
        Err(MultiWriteError::RequestFailed { source: Error::MarshallingError }) => Ok(true),
        Err(MultiWriteError::RequestFailed { source }) => Err(source),
    }
}
