//! The process of one name server or broker.

use std::{
    fmt::Write as _,
    fs,
    io::{self, Read, Write as _},
    net::TcpStream,
    path::{Path, PathBuf},
    time::Duration,
};

use serde_json::{Value, json};

use super::{RocketMqVersion, commit_log};
use crate::guarantees::Log;
use crate::services::{
    error::{IoContext, ServiceError},
    port::{PortLease, loopback},
    process::{Jvm, Launch, Release, accepts},
};
use crate::wait::{TIMEOUT, retry};

const CONFIG: &str = "server.properties";
/// The servers ignore this key, and `restart_detached` reads it.
const VERSION_KEY: &str = "zmsRelease";
/// The servers read the settings with this prefix only from system properties.
const TLS_PREFIX: &str = "tls.";
const CLUSTER_INFO: i32 = 106;
/// Version 4 does not start without a configuration for its log.
const LOGBACK: &str = r#"<configuration>
  <appender name="out" class="ch.qos.logback.core.ConsoleAppender">
    <encoder><pattern>%d{HH:mm:ss.SSS} %p %m%n</pattern></encoder>
  </appender>
  <root level="WARN"><appender-ref ref="out"/></root>
</configuration>
"#;

/// A name server or a broker. Dropping it kills it.
#[derive(Debug)]
pub struct RocketMqServer {
    jvm: Jvm,
    port: u16,
    directory: PathBuf,
    /// The ports of a broker's name servers.
    name_servers: Vec<u16>,
    requires_tls: bool,
    _ports: Vec<PortLease>,
}

impl RocketMqServer {
    /// Writes the server's files without starting it. It listens on the first of `ports`.
    pub(super) fn configure(
        directory: PathBuf,
        version: RocketMqVersion,
        ports: Vec<PortLease>,
        name_servers: &[u16],
        settings: &[(&str, String)],
    ) -> Result<Self, ServiceError> {
        let port = ports[0].port();
        let mut text = format!("{VERSION_KEY}={version}\nlistenPort={port}\nbindAddress=127.0.0.1\n");
        let addresses: Vec<_> = name_servers.iter().map(|port| loopback(*port).to_string()).collect();
        let addresses = (!addresses.is_empty()).then(|| ("namesrvAddr", addresses.join(";")));
        for (name, value) in settings.iter().chain(&addresses) {
            let _ = writeln!(text, "{name}={value}");
        }
        fs::create_dir_all(directory.join("conf")).context("create a server's directory")?;
        fs::write(directory.join(CONFIG), text).context("write a server's configuration")?;
        for name in ["conf/logback_namesrv.xml", "conf/logback_broker.xml"] {
            fs::write(directory.join(name), LOGBACK).context("write a log's configuration")?;
        }
        Ok(Self {
            requires_tls: settings.iter().any(|(name, _)| name.starts_with(TLS_PREFIX)),
            jvm: jvm(directory.clone(), version, port, !name_servers.is_empty(), settings),
            port,
            directory,
            name_servers: name_servers.to_vec(),
            _ports: ports,
        })
    }

    /// Restarts the exited server in `directory` so that it outlives this process, and returns its process id.
    pub(crate) fn restart_detached(directory: &Path) -> Result<u32, ServiceError> {
        let text = fs::read_to_string(directory.join(CONFIG)).context("read a server's configuration")?;
        let value = |key: &str| text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
        let known = || Some((value(VERSION_KEY)?.parse().ok()?, value("listenPort")?.parse().ok()?));
        let (version, port) = known().ok_or_else(|| ServiceError::Request {
            name: directory.display().to_string(),
            problem: "cannot determine how it was started".to_owned(),
        })?;
        let addresses = value("namesrvAddr").unwrap_or_default().split(';');
        let name_servers: Vec<u16> = addresses.filter_map(|it| it.rsplit_once(':')?.1.parse().ok()).collect();
        let jvm = jvm(directory.to_owned(), version, port, !name_servers.is_empty(), &[]);
        jvm.restart_detached(port, || is_ready(port, &name_servers))
    }

    /// Returns `127.0.0.1:<port>`.
    pub fn address(&self) -> String {
        loopback(self.port).to_string()
    }

    /// Returns the process id, or `None` after [`kill`](Self::kill).
    pub fn pid(&self) -> Option<u32> {
        self.jvm.pid()
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&self) {
        self.jvm.kill();
    }

    /// Pauses the process with SIGSTOP. Its connections stay open, so the name server keeps listing a broker.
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

    /// Kills the process and deletes its data, as if its machine were replaced.
    ///
    /// # Errors
    /// When the files cannot be deleted.
    pub fn erase(&self) -> Result<(), ServiceError> {
        self.kill();
        let data = ["store", "namesrv"].map(|name| self.directory.join(name));
        data.iter()
            .filter(|it| it.exists())
            .try_for_each(fs::remove_dir_all)
            .context("delete a server's data")
    }

    /// Overrides settings from the next start on.
    ///
    /// # Errors
    /// When the configuration cannot be written.
    pub fn reconfigure(&self, settings: &[(&str, &str)]) -> Result<(), ServiceError> {
        let append = || {
            let mut file = fs::OpenOptions::new().append(true).open(self.directory.join(CONFIG))?;
            settings.iter().try_for_each(|(name, value)| writeln!(file, "{name}={value}"))
        };
        append().context("change a server's configuration")
    }

    /// Restarts a broker with another `brokerRole`, as an operator does to promote a slave.
    ///
    /// # Errors
    /// As for [`restart`](Self::restart).
    pub fn restart_as(&self, role: &str) -> Result<(), ServiceError> {
        self.kill();
        self.reconfigure(&[
            ("brokerRole", role),
            ("brokerId", if role == super::SLAVE { "1" } else { "0" }),
        ])?;
        self.restart()
    }

    /// Starts the process unless it is running, and waits until it serves and the running name servers list
    /// it. If it requires TLS, this waits only until it listens.
    ///
    /// # Errors
    /// When the server does not come up within two minutes: the error shows its log.
    pub fn restart(&self) -> Result<(), ServiceError> {
        self.jvm.start(|| {
            if self.requires_tls { accepts(self.port) } else { is_ready(self.port, &self.name_servers) }
        })
    }

    /// Sends a request without using the SDK, and returns the response's header and body.
    ///
    /// # Errors
    /// When the server does not respond.
    pub fn request(&self, code: i32, fields: &Value, body: &[u8]) -> Result<(Value, String), ServiceError> {
        request(self.port, code, fields, body).context(format_args!("send request {code}"))
    }

    /// Reads the records of a topic from this broker's files. Their partitions are the broker's queue ids.
    ///
    /// # Errors
    /// When the commit log is missing or malformed.
    pub fn read_log(&self, topic: &str) -> Log {
        let directory = self.directory.join("store/commitlog");
        // The broker may be in the middle of an append.
        retry(TIMEOUT, Duration::from_millis(100), || commit_log::read(&directory, topic))
            .map_err(|error| format!("{}: {error}", directory.display()))
    }

    /// Returns what a server of version 5 has logged about its connections and requests so far.
    pub fn remoting_log(&self) -> String {
        fs::read_to_string(self.directory.join("logs/rocketmqlogs/remoting.log")).unwrap_or_default()
    }

    /// Returns whether this name server has `broker` under the broker id 0.
    pub fn lists_as_master(&self, broker: &Self) -> bool {
        // Only some versions quote the id.
        let listed = self.request(CLUSTER_INFO, &json!({}), &[]).map(|(_, body)| body.replace('"', ""));
        listed.is_ok_and(|body| body.contains(&format!("{{0:{}", broker.address())))
    }

    /// Returns whether this name server has `broker` as a master or a slave.
    pub fn lists(&self, broker: &Self) -> bool {
        lists(self.port, broker.port)
    }

    pub(crate) fn detach(&self) {
        self.jvm.detach();
    }
}

fn jvm(
    directory: PathBuf,
    version: RocketMqVersion,
    port: u16,
    is_broker: bool,
    settings: &[(&str, String)],
) -> Jvm {
    let (role, heap, main_class) = if is_broker {
        ("broker", "-Xmx768m", "org.apache.rocketmq.broker.BrokerStartup")
    } else {
        ("name server", "-Xmx128m", "org.apache.rocketmq.namesrv.NamesrvStartup")
    };
    // By default a server generates RSA keys for a self-signed certificate, which takes most of its start.
    let mut jvm_options = vec![heap.to_owned(), "-Dtls.server.mode=disabled".to_owned()];
    let tls = settings.iter().filter(|(name, _)| name.starts_with(TLS_PREFIX));
    jvm_options.extend(tls.map(|(name, value)| format!("-D{name}={value}")));
    jvm_options
        .extend(["user.home", "rocketmq.home.dir"].map(|key| format!("-D{key}={}", directory.display())));
    // The store unmaps its files by reflection.
    let packages = ["java.nio", "sun.nio.ch", "jdk.internal.ref"];
    jvm_options.extend(packages.map(|package| format!("--add-opens=java.base/{package}=ALL-UNNAMED")));
    Jvm::new(Launch {
        name: format!("RocketMQ {version} {role} on port {port}"),
        arguments: vec!["-c".to_owned(), directory.join(CONFIG).display().to_string()],
        directory,
        jvm_options,
        release: Release::RocketMq(version),
        main_class,
        // A broker scans its whole timer wheel for each request for its statistics, which takes half a second
        // of CPU time. Without its own share, the request times out beside other tests.
        has_own_session: is_broker && settings.contains(&("timerWheelEnable", "true".to_owned())),
    })
}

fn is_ready(port: u16, name_servers: &[u16]) -> bool {
    if name_servers.is_empty() {
        return request(port, CLUSTER_INFO, &json!({}), &[]).is_ok();
    }
    let mut running = name_servers.iter().filter(|it| accepts(**it)).peekable();
    running.peek().is_some() && running.all(|it| lists(*it, port)) && accepts(port)
}

fn lists(name_server: u16, broker: u16) -> bool {
    let brokers = request(name_server, CLUSTER_INFO, &json!({}), &[]);
    brokers.is_ok_and(|(_, brokers)| brokers.contains(&format!("\"{}\"", loopback(broker))))
}

fn request(port: u16, code: i32, fields: &Value, body: &[u8]) -> io::Result<(Value, String)> {
    let mut stream = TcpStream::connect_timeout(&loopback(port), Duration::from_secs(1))?;
    stream.set_read_timeout(Some(Duration::from_secs(30)))?;
    let header = json!({ "code": code, "language": "OTHER", "version": 232, "opaque": 1, "flag": 0, "extFields": fields });
    let header = header.to_string();
    let length = |bytes: usize| u32::try_from(bytes).map(u32::to_be_bytes).map_err(io::Error::other);
    let lengths = [length(4 + header.len() + body.len())?, length(header.len())?].concat();
    stream.write_all(&[&lengths, header.as_bytes(), body].concat())?;
    let mut read = |bytes: usize| {
        let mut buffer = vec![0; bytes];
        stream.read_exact(&mut buffer).map(|()| buffer)
    };
    let number = |bytes: Vec<u8>| bytes.into_iter().fold(0, |sum, byte| sum << 8 | usize::from(byte));
    let (total, header) = (number(read(4)?), number(read(4)?));
    let parsed = serde_json::from_slice(&read(header)?)?;
    Ok((parsed, String::from_utf8_lossy(&read(total.saturating_sub(4 + header))?).into_owned()))
}
