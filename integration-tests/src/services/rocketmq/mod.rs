//! Real `RocketMQ` clusters.

mod namespace;
mod server;
mod version;

use std::{fs, path::PathBuf};

pub use self::{namespace::confine_to_loopback, server::RocketMqServer, version::RocketMqVersion};
use super::{
    error::{IoContext, ServiceError},
    install,
    port::PortLease,
};

const SLAVE: &str = "SLAVE";

/// A name server, its master brokers and their slaves. Dropping the cluster kills them.
///
/// As in ZMS's installation, the brokers create neither topics nor groups on demand. Their size limit and retention are
/// Kafka's defaults, so that a topic can migrate between the two without accepting a risk.
#[derive(Debug)]
pub struct RocketMqCluster {
    version: RocketMqVersion,
    brokers: Vec<RocketMqServer>,
    slaves: Vec<RocketMqServer>,
    name_server: RocketMqServer,
}

/// How a master replicates to its slave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replication {
    /// The master has the role `ASYNC_MASTER`.
    Async,
    /// The master has the role `SYNC_MASTER`. Version 5 waits for the slave only if `inSyncReplicas` is also set.
    Sync,
}

/// Builder for a [`RocketMqCluster`].
#[derive(Clone, Debug)]
pub struct RocketMqBuilder {
    version: RocketMqVersion,
    brokers: u8,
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

    /// Gives each master one slave.
    #[must_use]
    pub fn slaves(mut self, replication: Replication) -> Self {
        self.replication = Some(replication);
        self
    }

    /// Overrides a setting of every broker.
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
    pub fn start(self) -> Result<RocketMqCluster, ServiceError> {
        let preferred = self.place.as_ref().map(|(_, ports)| *ports);
        let port = preferred.map_or_else(PortLease::any, |[port, _]| PortLease::preferring(port))?;
        let (version, number) = (self.version, port.port());
        let name_server =
            RocketMqServer::configure(self.directory("namesrv")?, version, vec![port], None, &[])?;
        name_server.restart()?;
        let mut brokers = Vec::new();
        let mut slaves = Vec::new();
        for letter in ('a'..='z').take(self.brokers.into()) {
            let name = format!("broker-{letter}");
            let role =
                if self.replication == Some(Replication::Sync) { "SYNC_MASTER" } else { "ASYNC_MASTER" };
            brokers.push(self.start_broker(&name, role, number)?);
            if self.replication.is_some() {
                slaves.push(self.start_broker(&name, SLAVE, number)?);
            }
        }
        Ok(RocketMqCluster { version, brokers, slaves, name_server })
    }

    fn start_broker(&self, name: &str, role: &str, name_server: u16) -> Result<RocketMqServer, ServiceError> {
        let is_slave = role == SLAVE;
        let directory = self.directory(&format!("{name}{}", if is_slave { "-slave" } else { "" }))?;
        let ports = broker_ports(self.place.as_ref().map(|(_, [_, port])| *port))?;
        let mut settings = vec![
            ("brokerRole", role.to_owned()),
            ("brokerId", u8::from(is_slave).to_string()),
            ("haListenPort", (ports[0].port() + 1).to_string()),
        ];
        settings.extend(self.broker_settings(name.to_owned()));
        settings.extend(self.access_control(&directory)?);
        let broker = RocketMqServer::configure(directory, self.version, ports, Some(name_server), &settings)?;
        broker.restart()?;
        Ok(broker)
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
        if self.version == RocketMqVersion::V5_3 {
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

    /// Returns the name server's address.
    pub fn bootstrap(&self) -> String {
        self.name_server.address()
    }

    /// Returns the name server.
    pub fn name_server(&self) -> &RocketMqServer {
        &self.name_server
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
