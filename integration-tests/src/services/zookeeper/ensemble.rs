//! A `ZooKeeper` ensemble of three servers.

use super::super::{error::ServiceError, install, port::PortLease};
use super::{ZooKeeperServer, ZooKeeperVersion, four_letter_command};

/// Three servers on loopback ports. Dropping the ensemble kills them.
#[derive(Debug)]
pub struct ZooKeeperEnsemble {
    servers: Vec<ZooKeeperServer>,
    _peer_ports: Vec<PortLease>,
}

impl ZooKeeperEnsemble {
    /// Starts one server of each version and waits until all serve. The last one is the first leader.
    ///
    /// # Errors
    /// As [`ZooKeeperServer::start`].
    pub fn start(versions: [ZooKeeperVersion; 3]) -> Result<Self, ServiceError> {
        let mut builder = ZooKeeperServer::builder();
        builder.properties.extend([("initLimit", "150".to_owned()), ("syncLimit", "100".to_owned())]);
        let mut peer_ports = Vec::new();
        for key in ["server.1", "server.2", "server.3"] {
            let (quorum, election) = (PortLease::any()?, PortLease::any()?);
            builder.properties.push((key, format!("{}:{}", quorum.address(), election.port())));
            peer_ports.extend([quorum, election]);
        }
        let mut servers = Vec::new();
        for (id, version) in (1..).zip(versions) {
            (builder.id, builder.version) = (Some(id), version);
            servers.push(ZooKeeperServer::configure(
                install::run_directory("zookeeper")?,
                PortLease::any()?,
                &builder,
            )?);
        }
        // Two servers are a quorum, and elect the one with the higher id.
        servers[2].inner.jvm.spawn()?;
        for index in [1, 2, 0] {
            servers[index].restart()?;
        }
        Ok(Self { servers, _peer_ports: peer_ports })
    }

    /// Returns the addresses of all servers, separated by commas.
    pub fn connect_string(&self) -> String {
        self.servers.iter().map(ZooKeeperServer::connect_string).collect::<Vec<_>>().join(",")
    }

    /// Returns the servers in the order of the versions given to [`start`](Self::start).
    pub fn servers(&self) -> &[ZooKeeperServer] {
        &self.servers
    }

    /// Returns the leader, or `None` during an election.
    pub fn leader(&self) -> Option<&ZooKeeperServer> {
        let leads = |server: &&ZooKeeperServer| {
            four_letter_command(server.port(), "srvr").is_ok_and(|it| it.contains("Mode: leader"))
        };
        self.servers.iter().find(leads)
    }
}
