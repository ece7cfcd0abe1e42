//! Real `RocketMQ` clusters.

mod commit_log;
mod namespace;
mod server;
mod version;

use std::{fs, path::PathBuf, thread};

pub use self::{namespace::confine_to_loopback, server::RocketMqServer, version::RocketMqVersion};
use super::{
    Shared,
    certificates::Authority,
    error::{IoContext, ServiceError},
    install,
    port::PortLease,
};
use crate::wait::await_some;

const SLAVE: &str = "SLAVE";

/// Name servers, their master brokers and their slaves. Dropping the cluster kills them.
///
/// As in ZMS's installation, the brokers create neither topics nor groups on demand. Their size limit and retention are
/// Kafka's defaults, so that a topic can migrate between the two without accepting a risk.
#[derive(Debug)]
pub struct RocketMqCluster {
    version: RocketMqVersion,
    brokers: Vec<RocketMqServer>,
    slaves: Vec<RocketMqServer>,
    name_servers: Vec<RocketMqServer>,
}

/// How a master replicates to its slave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replication {
    /// The master has the role `ASYNC_MASTER`.
    Async,
    /// The master has the role `SYNC_MASTER`. Version 5 waits for the slave only if `inSyncReplicas` is also set.
    Sync,
    /// The two form a `DLedger` group, so the master needs its slave for every write. Version 4.1 has none.
    DLedger,
    /// A controller in the first name server elects the master. It needs version 5.
    Controller,
}

/// Builder for a [`RocketMqCluster`].
#[derive(Clone, Debug)]
pub struct RocketMqBuilder {
    version: RocketMqVersion,
    brokers: u8,
    name_servers: u8,
    replication: Option<Replication>,
    settings: Vec<(&'static str, String)>,
    access_key: Option<(String, String)>,
    /// The directory, and the preferred ports of the name server and the first broker.
    place: Option<(PathBuf, [u16; 2])>,
}

impl RocketMqBuilder {
    /// Sets the number of brokers, which are named `broker-a`, `broker-b` and so on. The default is 1.
    #[must_use]
    pub fn brokers(mut self, count: u8) -> Self {
        self.brokers = count;
        self
    }

    /// Sets the number of name servers. The default is 1.
    #[must_use]
    pub fn name_servers(mut self, count: u8) -> Self {
        self.name_servers = count;
        self
    }

    /// Makes every server require TLS and a client certificate of `authority`. Version 4.1 has no TLS.
    #[must_use]
    pub fn tls(mut self, authority: &Authority) -> Self {
        let key = authority.key_pem(&Shared::unique("rocketmq")).display().to_string();
        for name in ["tls.server.keyPath", "tls.server.certPath", "tls.client.keyPath", "tls.client.certPath"]
        {
            self = self.setting(name, &key);
        }
        self.setting("tls.enable", "true")
            .setting("tls.test.mode.enable", "false")
            .setting("tls.server.mode", "enforcing")
            .setting("tls.server.need.client.auth", "require")
            .setting("tls.server.authClient", "true")
            .setting("tls.server.trustCertPath", &authority.pem().display().to_string())
    }

    /// Gives each master one slave.
    #[must_use]
    pub fn slaves(mut self, replication: Replication) -> Self {
        self.replication = Some(replication);
        self
    }

    /// Overrides a setting of every server.
    #[must_use]
    pub fn setting(mut self, name: &'static str, value: &str) -> Self {
        self.settings.push((name, value.to_owned()));
        self
    }

    /// Requires requests to be signed with this key. Version 4.1 has no access control.
    #[must_use]
    pub fn access_key(mut self, key: &str, secret: &str) -> Self {
        self.access_key = Some((key.to_owned(), secret.to_owned()));
        self
    }

    pub(crate) fn at(mut self, directory: PathBuf, ports: [u16; 2]) -> Self {
        self.place = Some((directory, ports));
        self
    }

    /// Starts the servers and waits until the name server lists every broker.
    ///
    /// # Errors
    /// When Java or Maven is missing, or a server does not come up within two minutes: the error shows its log.
    pub fn start(mut self) -> Result<RocketMqCluster, ServiceError> {
        let mut name_servers = Vec::new();
        let mut ports = Vec::new();
        for index in 0..self.name_servers {
            let (server, port) = self.start_name_server(index)?;
            name_servers.push(server);
            ports.push(port);
        }
        let mut brokers = Vec::new();
        let mut slaves = Vec::new();
        for letter in ('a'..='z').take(self.brokers.into()) {
            let name = format!("broker-{letter}");
            if self.replication == Some(Replication::DLedger) {
                let [leader, follower] = self.start_dledger(&name, &name_servers[0], &ports)?;
                brokers.push(leader);
                slaves.push(follower);
                continue;
            }
            let role =
                if self.replication == Some(Replication::Sync) { "SYNC_MASTER" } else { "ASYNC_MASTER" };
            brokers.push(self.start_broker(&name, role, &ports)?);
            if self.replication.is_some() {
                slaves.push(self.start_broker(&name, SLAVE, &ports)?);
            }
        }
        Ok(RocketMqCluster { version: self.version, brokers, slaves, name_servers })
    }

    /// Also returns the port. A controller's address is added to the brokers' settings.
    fn start_name_server(&mut self, index: u8) -> Result<(RocketMqServer, u16), ServiceError> {
        let preferred = self.place.as_ref().map(|(_, [port, _])| *port);
        let mut ports = vec![preferred.map_or_else(PortLease::any, PortLease::preferring)?];
        let number = ports[0].port();
        let directory =
            self.directory(&if index == 0 { "namesrv".to_owned() } else { format!("namesrv-{index}") })?;
        let mut settings = self.settings.clone();
        if index == 0 && self.replication == Some(Replication::Controller) {
            ports.push(PortLease::any()?);
            let controller = format!("127.0.0.1:{}", ports[1].port());
            settings.extend([
                ("enableControllerInNamesrv", "true".to_owned()),
                ("controllerDLegerGroup", "controller".to_owned()),
                ("controllerDLegerPeers", format!("n0-{controller}")),
                ("controllerDLegerSelfId", "n0".to_owned()),
                ("controllerStorePath", directory.join("controller").display().to_string()),
            ]);
            self.settings.extend([
                ("enableControllerMode", "true".to_owned()),
                ("controllerAddr", controller),
                ("brokerRole", SLAVE.to_owned()),
                ("brokerId", "-1".to_owned()),
            ]);
        }
        let server = RocketMqServer::configure(directory, self.version, ports, &[], &settings)?;
        server.restart()?;
        Ok((server, number))
    }

    fn start_broker(
        &self,
        name: &str,
        role: &str,
        name_servers: &[u16],
    ) -> Result<RocketMqServer, ServiceError> {
        let is_slave = role == SLAVE;
        let directory = self.directory(&format!("{name}{}", if is_slave { "-slave" } else { "" }))?;
        let ports = broker_ports(self.place.as_ref().map(|(_, [_, port])| *port))?;
        let settings = vec![
            ("brokerRole", role.to_owned()),
            ("brokerId", u8::from(is_slave).to_string()),
            ("haListenPort", (ports[0].port() + 1).to_string()),
        ];
        let broker = self.configure_broker(name, directory, ports, name_servers, settings)?;
        broker.restart()?;
        Ok(broker)
    }

    /// Returns the leader and the follower. They register only after their election, so they start together.
    fn start_dledger(
        &self,
        name: &str,
        name_server: &RocketMqServer,
        name_server_ports: &[u16],
    ) -> Result<[RocketMqServer; 2], ServiceError> {
        let [first, second] = [broker_ports(None)?, broker_ports(None)?];
        let peers = format!("n0-127.0.0.1:{};n1-127.0.0.1:{}", first[0].port() + 1, second[0].port() + 1);
        let configure = |id: &str, ports: Vec<PortLease>| {
            let settings = vec![
                ("enableDLegerCommitLog", "true".to_owned()),
                ("dLegerGroup", name.to_owned()),
                ("dLegerPeers", peers.clone()),
                ("dLegerSelfId", id.to_owned()),
            ];
            self.configure_broker(
                name,
                self.directory(&format!("{name}-{id}"))?,
                ports,
                name_server_ports,
                settings,
            )
        };
        let mut nodes = [configure("n0", first)?, configure("n1", second)?];
        thread::scope(|scope| {
            let other = scope.spawn(|| nodes[1].restart());
            nodes[0].restart().and(other.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
        })?;
        let leader = await_some("the name server lists a leader", || {
            nodes.iter().position(|node| name_server.lists_as_master(node))
        });
        nodes.swap(0, leader);
        Ok(nodes)
    }

    fn configure_broker(
        &self,
        name: &str,
        directory: PathBuf,
        ports: Vec<PortLease>,
        name_servers: &[u16],
        mut settings: Vec<(&'static str, String)>,
    ) -> Result<RocketMqServer, ServiceError> {
        settings.extend(self.broker_settings(name.to_owned()));
        settings.extend(self.access_control(&directory)?);
        RocketMqServer::configure(directory, self.version, ports, name_servers, &settings)
    }

    fn directory(&self, server: &str) -> Result<PathBuf, ServiceError> {
        match &self.place {
            Some((directory, _)) => Ok(directory.join(server)),
            None => install::run_directory(&format!("rocketmq-{server}")),
        }
    }

    fn broker_settings(&self, name: String) -> Vec<(&'static str, String)> {
        let defaults = [
            ("brokerIP1", "127.0.0.1"),
            ("brokerIP2", "127.0.0.1"),
            ("autoCreateTopicEnable", "false"),
            ("autoCreateSubscriptionGroup", "false"),
            ("maxMessageSize", "1048588"),
            ("fileReservedTime", "168"),
            // Small files. Version 4.1 misspells the first setting.
            ("mapedFileSizeCommitLog", "67108864"),
            ("mappedFileSizeCommitLog", "67108864"),
            ("maxHashSlotNum", "100000"),
            ("maxIndexNum", "2000000"),
            ("timerWheelEnable", "false"),
            // A disk that other programs have filled must not delete messages early.
            ("diskMaxUsedSpaceRatio", "95"),
        ];
        let defaults = defaults.into_iter().map(|(name, value)| (name, value.to_owned()));
        defaults.chain([("brokerName", name)]).chain(self.settings.clone()).collect()
    }

    fn access_control(
        &self,
        directory: &std::path::Path,
    ) -> Result<Vec<(&'static str, String)>, ServiceError> {
        let Some((key, secret)) = &self.access_key else { return Ok(Vec::new()) };
        if self.version >= RocketMqVersion::V5_3 {
            let provider =
                "org.apache.rocketmq.auth.authentication.provider.LocalAuthenticationMetadataProvider";
            return Ok(vec![
                ("authenticationEnabled", "true".to_owned()),
                ("authenticationMetadataProvider", provider.to_owned()),
                (
                    "initAuthenticationUser",
                    serde_json::json!({ "username": key, "password": secret }).to_string(),
                ),
            ]);
        }
        let accounts = format!("accounts:\n- accessKey: {key}\n  secretKey: {secret}\n  admin: true\n");
        fs::create_dir_all(directory.join("conf")).context("create a broker's directory")?;
        fs::write(directory.join("conf/plain_acl.yml"), accounts).context("write the accounts")?;
        Ok(vec![("aclEnable", "true".to_owned())])
    }
}

impl RocketMqCluster {
    /// Returns a builder for a cluster of this release.
    pub fn builder(version: RocketMqVersion) -> RocketMqBuilder {
        RocketMqBuilder {
            version,
            brokers: 1,
            name_servers: 1,
            replication: None,
            settings: Vec::new(),
            access_key: None,
            place: None,
        }
    }

    /// Returns the release.
    pub fn version(&self) -> RocketMqVersion {
        self.version
    }

    /// Returns the name servers' addresses, separated by semicolons.
    pub fn bootstrap(&self) -> String {
        self.name_servers.iter().map(RocketMqServer::address).collect::<Vec<_>>().join(";")
    }

    /// Returns the first name server.
    pub fn name_server(&self) -> &RocketMqServer {
        &self.name_servers[0]
    }

    /// Returns all name servers.
    pub fn name_servers(&self) -> &[RocketMqServer] {
        &self.name_servers
    }

    /// Returns the masters, in the order of their names.
    pub fn brokers(&self) -> &[RocketMqServer] {
        &self.brokers
    }

    /// Returns the slaves, in the order of their masters.
    pub fn slaves(&self) -> &[RocketMqServer] {
        &self.slaves
    }
}

/// A broker also listens two ports below its own, and one above.
fn broker_ports(mut preferred: Option<u16>) -> Result<Vec<PortLease>, ServiceError> {
    loop {
        let own = preferred.take().map_or_else(PortLease::any, PortLease::preferring)?;
        let others = [own.port() - 2, own.port() + 1].map(PortLease::try_take);
        if let [Some(below), Some(above)] = others {
            return Ok(vec![own, below, above]);
        }
    }
}
