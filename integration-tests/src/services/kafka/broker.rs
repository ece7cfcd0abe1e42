//! One broker of a cluster.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::super::error::{IoContext, ServiceError};
use super::super::install;
use super::super::port::{PortLease, loopback};
use super::super::process::{Jvm, Launch, Release, accepts};
use super::{KafkaVersion, admin};
use crate::proxy::Proxy;

const CONFIG: &str = "server.properties";
/// A formatted storage, which holds a new cluster's feature levels in a file whose place depends on the
/// release. Brokers start without that file, but then take seconds to answer some commits.
const FORMATTED: &str = "formatted";
/// Keeps a busy machine from getting a single broker fenced. A new librdkafka client that then receives an
/// empty list of brokers never learns of the controller. A restart goes without this setting, because the
/// broker has to wait for its old session to expire.
pub(super) const FIRST_SESSION: (&str, &str) = ("broker.session.timeout.ms", "600000");

/// One broker of a [`KafkaCluster`](super::KafkaCluster).
#[derive(Debug)]
pub struct Broker {
    id: i32,
    jvm: Jvm,
    ports: Ports,
    log_directory: PathBuf,
}

/// A broker's listeners: for clients, for peers and direct access, and for the controller.
#[derive(Debug)]
pub(super) struct Ports {
    pub(super) client: PortLease,
    pub(super) direct: PortLease,
    pub(super) controller: PortLease,
    pub(super) proxy: Option<Proxy>,
}

impl Ports {
    /// Returns the port advertised to clients.
    pub(super) fn advertised(&self) -> u16 {
        self.proxy.as_ref().map_or(self.client.port(), Proxy::port)
    }
}

impl Broker {
    /// Writes the configuration and formats the storage, without starting the broker.
    pub(super) fn prepare(
        id: i32,
        ports: Ports,
        directory: &Path,
        storage: &Storage<'_>,
        has_own_session: bool,
        agent: Option<&str>,
    ) -> Result<Self, ServiceError> {
        let config = directory.join(CONFIG);
        fs::write(&config, storage.properties).context("write server.properties")?;
        if storage.version.uses_zookeeper() {
            assert!(storage.users.is_empty(), "SCRAM users need a KRaft cluster");
        } else if storage.users.is_empty() {
            storage.format_from_cache(id)?;
        } else {
            storage.format(&config)?;
        }
        let jvm = jvm(id, ports.client.port(), directory, storage.version, has_own_session, agent);
        Ok(Self { id, jvm, ports, log_directory: storage.log_directory.to_owned() })
    }

    /// Restarts the exited broker in `directory` so that it outlives this process, and returns its process id.
    pub(in super::super) fn restart_detached(id: i32, directory: &Path) -> Result<u32, ServiceError> {
        let config = fs::read_to_string(directory.join(CONFIG)).context("read server.properties")?;
        let port = |listener: &str| {
            port_of(&config, listener).ok_or_else(|| ServiceError::Request {
                name: format!("Kafka broker {id}"),
                problem: format!("no listener {listener} in {}", directory.join(CONFIG).display()),
            })
        };
        let (client, direct) = (port("CLIENT")?, port("DIRECT")?);
        jvm(id, client, directory, KafkaVersion::default(), false, None).restart_detached(client, || {
            accepts(client) && admin::lists_broker(&loopback(direct).to_string(), id)
        })
    }

    /// Returns the node id.
    pub fn id(&self) -> i32 {
        self.id
    }

    /// Returns the address for clients, which is the proxy's if there is one.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.ports.advertised())
    }

    /// Returns the address of the listener that bypasses the proxy.
    pub fn direct_address(&self) -> String {
        self.ports.direct.address().to_string()
    }

    /// Returns the broker's `log.dirs`, which holds one directory of segments per partition.
    pub fn log_directory(&self) -> &Path {
        &self.log_directory
    }

    /// Returns the broker's proxy, if the cluster was built with [`proxied`](super::KafkaBuilder::proxied).
    pub fn proxy(&self) -> Option<&Proxy> {
        self.ports.proxy.as_ref()
    }

    /// Returns the process id, or `None` after [`kill`](Self::kill) or [`stop`](Self::stop).
    pub fn pid(&self) -> Option<u32> {
        self.jvm.pid()
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&self) {
        self.jvm.kill();
    }

    /// Stops the process with SIGTERM. The broker first hands over leadership where it can.
    ///
    /// # Errors
    /// When the signal cannot be sent.
    pub fn stop(&self) -> Result<(), ServiceError> {
        self.jvm.stop()
    }

    /// Pauses the process with SIGSTOP, and returns once it has stopped. Connections stay open but get no response.
    ///
    /// # Errors
    /// When it is not running.
    pub fn pause(&self) -> Result<(), ServiceError> {
        self.jvm.pause()
    }

    /// Resumes a paused process with SIGCONT.
    ///
    /// # Errors
    /// When it is not running.
    pub fn resume(&self) -> Result<(), ServiceError> {
        self.jvm.resume()
    }

    /// Restarts the process with the same ports and data, and waits until it is ready. Does nothing if it is running.
    ///
    /// # Errors
    /// When the broker is not ready within two minutes, for example because the cluster has no quorum.
    pub fn restart(&self) -> Result<(), ServiceError> {
        self.jvm.start(|| {
            accepts(self.ports.client.port()) && admin::lists_broker(&self.direct_address(), self.id)
        })?;
        let (name, value) = FIRST_SESSION;
        let config = self.log_directory.with_file_name(CONFIG);
        let text = fs::read_to_string(&config).context("read server.properties")?;
        fs::write(config, text.replace(&format!("{name}={value}\n"), "")).context("write server.properties")
    }

    /// Deletes the data of a stopped broker, and formats its storage for the cluster `cluster_id`.
    pub(super) fn reformat(&self, cluster_id: &str) -> Result<(), ServiceError> {
        fs::remove_dir_all(&self.log_directory).context("delete the log directory")?;
        let storage = Storage {
            version: KafkaVersion::default(),
            cluster_id,
            properties: "",
            log_directory: &self.log_directory,
            users: &[],
        };
        storage.format_from_cache(self.id)
    }

    pub(crate) fn detach(&self) {
        self.jvm.detach();
    }
}

fn jvm(
    id: i32,
    port: u16,
    directory: &Path,
    release: KafkaVersion,
    has_own_session: bool,
    agent: Option<&str>,
) -> Jvm {
    Jvm::new(Launch {
        name: format!("Kafka broker {id} on port {port}"),
        directory: directory.to_owned(),
        jvm_options: ["-Xmx400m"].into_iter().chain(agent).map(str::to_owned).collect(),
        release: Release::Kafka(release),
        main_class: "kafka.Kafka",
        arguments: vec![directory.join(CONFIG).display().to_string()],
        has_own_session,
    })
}

/// Returns a listener's port from a broker's configuration.
fn port_of(config: &str, listener: &str) -> Option<u16> {
    let listeners = config.lines().find_map(|line| line.strip_prefix("listeners="))?;
    let address = listeners.split(',').find_map(|one| one.strip_prefix(listener)?.strip_prefix("://"))?;
    address.rsplit_once(':')?.1.parse().ok()
}

/// The inputs for formatting a broker's storage.
pub(super) struct Storage<'a> {
    pub(super) version: KafkaVersion,
    pub(super) cluster_id: &'a str,
    pub(super) properties: &'a str,
    pub(super) log_directory: &'a Path,
    /// SCRAM users in the storage tool's syntax: `SCRAM-SHA-256=[name=..,password=..]`.
    pub(super) users: &'a [String],
}

impl Storage<'_> {
    /// Formats the storage without starting a JVM for each broker. The storage tool's output differs only in the node
    /// and cluster ids, so it is cached beside the jars of its release.
    fn format_from_cache(&self, id: i32) -> Result<(), ServiceError> {
        let cached = Path::new(self.version.class_path()?.trim_end_matches('*')).join(FORMATTED);
        if !cached.exists() {
            let directory = install::run_directory("format")?;
            let (config, log_directory) = (directory.join(CONFIG), directory.join("data"));
            let properties = format!(
                "node.id=1\nprocess.roles=broker,controller\nlisteners=CONTROLLER://127.0.0.1:1,CLIENT://127.0.0.1:2\n\
                 controller.listener.names=CONTROLLER\ncontroller.quorum.voters=1@127.0.0.1:1\n\
                 listener.security.protocol.map=CLIENT:PLAINTEXT,CONTROLLER:PLAINTEXT\n\
                 inter.broker.listener.name=CLIENT\nlog.dirs={}\n",
                log_directory.display()
            );
            fs::write(&config, &properties).context("write server.properties")?;
            let first = Storage { properties: &properties, log_directory: &log_directory, ..*self };
            first.format(&config)?;
            // Other processes may do this concurrently, and the rename is atomic.
            let renamed = fs::rename(&log_directory, &cached);
            if !cached.exists() {
                renamed.context("cache the formatted storage")?;
            }
            let _ = fs::remove_dir_all(&directory);
        }
        let ids = format!("version=1\nnode.id={id}\ncluster.id={}\n", self.cluster_id);
        copy_directory(&cached, self.log_directory).context("format a storage")?;
        fs::write(self.log_directory.join("meta.properties"), ids).context("format a storage")
    }

    fn format(&self, config: &Path) -> Result<(), ServiceError> {
        let output = Command::new("java")
            .args(["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp"])
            .arg(self.version.class_path()?)
            .args(["kafka.tools.StorageTool", "format", "--cluster-id", self.cluster_id, "--config"])
            .arg(config)
            .args(self.users.iter().flat_map(|user| ["--add-scram", user]))
            .stdin(Stdio::null())
            .output()
            .context("run java")?;
        if output.status.success() {
            return Ok(());
        }
        let text = [output.stdout, output.stderr].concat();
        Err(ServiceError::Request {
            name: "Kafka's storage tool".into(),
            problem: String::from_utf8_lossy(&text).into_owned(),
        })
    }
}

fn copy_directory(from: &Path, to: &Path) -> std::io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let copy = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_directory(&entry.path(), &copy)?;
        } else {
            fs::copy(entry.path(), copy)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_read_back_from_the_configuration() {
        let config = "node.id=1\nlisteners=CLIENT://127.0.0.1:9092,DIRECT://127.0.0.1:18001,CONTROLLER://127.0.0.1:18002\n\
                      advertised.listeners=CLIENT://127.0.0.1:7\n";
        assert_eq!((port_of(config, "CLIENT"), port_of(config, "DIRECT")), (Some(9092), Some(18001)));
        assert_eq!((port_of(config, "OTHER"), port_of("listeners=CLIENT", "CLIENT")), (None, None));
    }
}
