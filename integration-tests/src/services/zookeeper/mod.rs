//! Real `ZooKeeper` servers.

mod ensemble;
mod version;

use std::fmt::Write as _;
use std::fs;
use std::io::{Read, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tempfile::TempDir;

pub use self::{ensemble::ZooKeeperEnsemble, version::ZooKeeperVersion};
use super::error::{IoContext, ServiceError};
use super::install;
use super::port::{PortLease, loopback};
use super::process::{Jvm, Launch, Release};

const CONFIG: &str = "zoo.cfg";
/// The JAAS configuration file for SASL.
const LOGINS: &str = "jaas.conf";

/// A `ZooKeeper` server on a loopback port. Clones share it; the last one to be dropped kills it.
///
/// Ticks are 200 ms, so that sessions may be as short as 400 ms.
#[derive(Clone, Debug)]
pub struct ZooKeeperServer {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    jvm: Jvm,
    data: PathBuf,
    port: PortLease,
    /// The TLS port.
    secure_port: Option<PortLease>,
}

/// Builder for a [`ZooKeeperServer`].
#[derive(Clone, Debug, Default)]
pub struct ZooKeeperBuilder {
    version: ZooKeeperVersion,
    /// The id within an ensemble.
    id: Option<u8>,
    properties: Vec<(&'static str, String)>,
    has_secure_port: bool,
    logins: Option<String>,
    max_request_bytes: Option<usize>,
}

impl ZooKeeperBuilder {
    /// Selects the release; the newest by default.
    #[must_use]
    pub fn version(mut self, version: ZooKeeperVersion) -> Self {
        self.version = version;
        self
    }

    /// Opens a second, TLS-only port that requires a client certificate from the trust store. Both stores are PKCS #12.
    #[must_use]
    pub fn tls(mut self, keys: &Path, trusted: &Path, password: &str) -> Self {
        self.has_secure_port = true;
        self.properties.extend([
            ("ssl.keyStore.location", keys.display().to_string()),
            ("ssl.keyStore.password", password.to_owned()),
            ("ssl.trustStore.location", trusted.display().to_string()),
            ("ssl.trustStore.password", password.to_owned()),
            ("ssl.clientAuth", "need".to_owned()),
        ]);
        self
    }

    /// Requires every client to authenticate as this user with SASL.
    #[must_use]
    pub fn sasl(mut self, user: &str, password: &str) -> Self {
        self.properties.extend([
            ("sessionRequireClientSASLAuth", "true".to_owned()),
            ("authProvider.1", "org.apache.zookeeper.server.auth.SASLAuthenticationProvider".to_owned()),
            // The manual requires this. The default of ZooKeeper 3.9.6 rules out DIGEST-MD5.
            ("fips-mode", "false".to_owned()),
        ]);
        let module = "org.apache.zookeeper.server.auth.DigestLoginModule";
        self.logins = Some(format!("Server {{ {module} required user_{user}=\"{password}\"; }};\n"));
        self
    }

    /// Sets `jute.maxbuffer`, the size of the largest request that the server accepts.
    #[must_use]
    pub fn max_request_bytes(mut self, bytes: usize) -> Self {
        self.max_request_bytes = Some(bytes);
        self
    }

    /// Starts the server and waits until it serves.
    ///
    /// # Errors
    /// As [`ZooKeeperServer::start`].
    pub fn start(self) -> Result<ZooKeeperServer, ServiceError> {
        ZooKeeperServer::launch_with(install::run_directory("zookeeper")?, PortLease::any()?, &self)
    }
}

impl ZooKeeperServer {
    /// Starts a server with an empty tree and waits until it serves.
    ///
    /// # Errors
    /// When Java or Maven is missing, or the server does not come up within two minutes: the error shows its log.
    pub fn start() -> Result<Self, ServiceError> {
        Self::builder().start()
    }

    /// Returns a builder for another release, or for TLS or SASL.
    pub fn builder() -> ZooKeeperBuilder {
        ZooKeeperBuilder::default()
    }

    pub(crate) fn launch(directory: PathBuf, port: PortLease) -> Result<Self, ServiceError> {
        Self::launch_with(directory, port, &Self::builder())
    }

    fn launch_with(
        directory: PathBuf,
        port: PortLease,
        builder: &ZooKeeperBuilder,
    ) -> Result<Self, ServiceError> {
        let server = Self::configure(directory, port, builder)?;
        server.restart()?;
        Ok(server)
    }

    /// Writes the server's files without starting it.
    fn configure(
        directory: PathBuf,
        port: PortLease,
        builder: &ZooKeeperBuilder,
    ) -> Result<Self, ServiceError> {
        let secure_port = builder.has_secure_port.then(PortLease::any).transpose()?;
        let mut text = configuration(&directory, port.port());
        if let Some(port) = &secure_port {
            text += "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory\n";
            let _ = writeln!(text, "secureClientPort={}", port.port());
            text += "secureClientPortAddress=127.0.0.1\n";
        }
        for (name, value) in &builder.properties {
            let _ = writeln!(text, "{name}={value}");
        }
        fs::write(directory.join(CONFIG), text).context("write zoo.cfg")?;
        if let Some(logins) = &builder.logins {
            fs::write(directory.join(LOGINS), logins).context("write the logins of SASL")?;
        }
        if let Some(id) = builder.id {
            fs::create_dir_all(directory.join("data")).context("create the data directory")?;
            fs::write(directory.join("data/myid"), id.to_string()).context("write myid")?;
        }
        let data = directory.join("data/version-2");
        let jvm = jvm(directory, port.port(), builder);
        Ok(Self { inner: Arc::new(Inner { jvm, data, port, secure_port }) })
    }

    /// Restarts the exited server in `directory` so that it outlives this process, and returns its process id.
    pub(crate) fn restart_detached(directory: &Path, port: u16) -> Result<u32, ServiceError> {
        jvm(directory.to_owned(), port, &Self::builder()).restart_detached(port, || serves(port))
    }

    /// Returns `127.0.0.1:<port>`.
    pub fn connect_string(&self) -> String {
        self.inner.port.address().to_string()
    }

    /// Returns the TLS address, if the server was built with [`ZooKeeperBuilder::tls`].
    pub fn secure_connect_string(&self) -> Option<String> {
        self.inner.secure_port.as_ref().map(|port| port.address().to_string())
    }

    /// Returns the client port, which survives restarts.
    pub fn port(&self) -> u16 {
        self.inner.port.port()
    }

    /// Returns the process id, or `None` after [`kill`](Self::kill) or [`stop`](Self::stop).
    pub fn pid(&self) -> Option<u32> {
        self.inner.jvm.pid()
    }

    /// Kills the process with SIGKILL. Acknowledged writes survive.
    pub fn kill(&self) {
        self.inner.jvm.kill();
    }

    /// Stops the process with SIGTERM.
    ///
    /// # Errors
    /// When the signal cannot be sent.
    pub fn stop(&self) -> Result<(), ServiceError> {
        self.inner.jvm.stop()
    }

    /// Pauses the process with SIGSTOP, and returns once it has stopped. Connections stay open but get no response.
    ///
    /// # Errors
    /// When it is not running.
    pub fn pause(&self) -> Result<(), ServiceError> {
        self.inner.jvm.pause()
    }

    /// Resumes a paused process with SIGCONT.
    ///
    /// # Errors
    /// When it is not running.
    pub fn resume(&self) -> Result<(), ServiceError> {
        self.inner.jvm.resume()
    }

    /// Restarts the process with the same port and data, and waits until it is ready. Does nothing if it is running.
    ///
    /// # Errors
    /// As [`start`](Self::start).
    pub fn restart(&self) -> Result<(), ServiceError> {
        let port = self.port();
        self.inner.jvm.start(|| serves(port))
    }

    /// Copies the data of the running server, as a snapshot of its volume does.
    ///
    /// # Errors
    /// When the files cannot be copied.
    pub fn back_up(&self) -> Result<TempDir, ServiceError> {
        let backup = tempfile::tempdir().context("create the backup")?;
        copy_files(&self.inner.data, backup.path()).context("copy the data")?;
        Ok(backup)
    }

    /// Restarts the server with the data of a [backup](Self::back_up), or without any.
    ///
    /// # Errors
    /// When the files cannot be replaced, and as [`start`](Self::start).
    pub fn restore(&self, backup: Option<&TempDir>) -> Result<(), ServiceError> {
        self.kill();
        fs::remove_dir_all(&self.inner.data).context("delete the data")?;
        if let Some(backup) = backup {
            copy_files(backup.path(), &self.inner.data).context("copy the backup")?;
        }
        self.restart()
    }

    /// Returns the total number of watches that clients have set.
    ///
    /// # Errors
    /// When the server does not respond.
    pub fn watches(&self) -> Result<usize, ServiceError> {
        let response = four_letter_command(self.port(), "wchs").context("ask for the watches")?;
        let total =
            response.lines().find_map(|line| line.strip_prefix("Total watches:")?.trim().parse().ok());
        total.ok_or_else(|| ServiceError::Request {
            name: format!("ZooKeeper on port {}", self.port()),
            problem: format!("no watch count in the response: {response:?}"),
        })
    }

    pub(crate) fn detach(&self) {
        self.inner.jvm.detach();
    }
}

fn jvm(directory: PathBuf, port: u16, builder: &ZooKeeperBuilder) -> Jvm {
    let config = directory.join(CONFIG);
    let mut jvm_options = vec!["-Xmx256m".into(), "-Dzookeeper.jmx.log4j.disable=true".into()];
    jvm_options.extend(builder.max_request_bytes.map(|bytes| format!("-Djute.maxbuffer={bytes}")));
    let logins = directory.join(LOGINS);
    if logins.exists() {
        jvm_options.push(format!("-Djava.security.auth.login.config={}", logins.display()));
    }
    Jvm::new(Launch {
        name: format!("ZooKeeper on port {port}"),
        directory,
        jvm_options,
        release: Release::ZooKeeper(builder.version),
        main_class: "org.apache.zookeeper.server.quorum.QuorumPeerMain",
        arguments: vec![config.display().to_string()],
        has_own_session: false,
    })
}

fn copy_files(from: &Path, to: &Path) -> std::io::Result<()> {
    fs::create_dir_all(to)?;
    for file in fs::read_dir(from)? {
        let file = file?;
        fs::copy(file.path(), to.join(file.file_name()))?;
    }
    Ok(())
}

fn configuration(directory: &Path, port: u16) -> String {
    let mut text = format!("dataDir={}\nclientPort={port}\n", directory.join("data").display());
    for (name, value) in [
        ("clientPortAddress", "127.0.0.1"),
        ("tickTime", "200"),
        ("minSessionTimeout", "400"),
        ("maxSessionTimeout", "60000"),
        ("maxClientCnxns", "0"),
        ("admin.enableServer", "false"),
        ("4lw.commands.whitelist", "*"),
        ("forceSync", "no"),
    ] {
        let _ = writeln!(text, "{name}={value}");
    }
    text
}

/// Returns `true` if the server reports that it is serving requests.
fn serves(port: u16) -> bool {
    four_letter_command(port, "srvr").is_ok_and(|response| response.contains("Mode:"))
}

/// Sends a four-letter command and returns the response.
fn four_letter_command(port: u16, word: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&loopback(port), Duration::from_secs(1))?;
    stream.set_read_timeout(Some(Duration::from_secs(2)))?;
    stream.write_all(word.as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}
