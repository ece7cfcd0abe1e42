//! Long-running servers for local development, behind `./dev services`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::error::{IoContext, ServiceError};
use super::install;
use super::kafka::{Broker, KafkaCluster};
use super::port::PortLease;
use super::rocketmq::{RocketMqCluster, RocketMqServer, RocketMqVersion};
use super::zookeeper::ZooKeeperServer;

const ZOOKEEPER_PORT: u16 = 2181;
/// Name and first port of each cluster, as in `docker-compose.yml`.
const CLUSTERS: [(&str, u16); 2] = [("a", 9092), ("b", 9192)];
/// The ports of the name server and the broker of cluster `r`, as in `docker-compose.yml`.
const ROCKETMQ_PORTS: [u16; 2] = [9876, 10911];
/// The prefix of the processes of cluster `r`, whose names are also their directories.
const ROCKETMQ: &str = "r/";
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// The running servers, as recorded in `target/services/state.json`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalServices {
    /// `ZooKeeper`'s connect string.
    pub zookeeper: String,
    /// Name and bootstrap addresses of each Kafka cluster.
    pub clusters: Vec<(String, String)>,
    /// The name server of the `RocketMQ` cluster `r`, if it was added.
    pub rocketmq: Option<String>,
    /// The processes, or none if docker runs the servers.
    pub processes: Vec<Process>,
}

/// A server's process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Process {
    /// The server's name.
    pub name: String,
    /// Its process id.
    pub pid: u32,
}

impl LocalServices {
    /// Returns the servers that were started and not yet stopped. Their processes may have exited.
    pub fn recorded() -> Option<Self> {
        let state: Value = serde_json::from_slice(&fs::read(state_file()).ok()?).ok()?;
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let clusters = state["clusters"].as_object()?.iter();
        let processes = state["processes"].as_object()?.iter();
        Some(Self {
            zookeeper: text(&state["zookeeper"])?,
            clusters: clusters.map(|(name, at)| Some((name.clone(), text(at)?))).collect::<Option<_>>()?,
            rocketmq: text(&state["rocketmq"]),
            processes: processes
                .map(|(name, pid)| {
                    Some(Process { name: name.clone(), pid: u32::try_from(pid.as_u64()?).ok()? })
                })
                .collect::<Option<_>>()?,
        })
    }

    /// Returns the addresses that `docker-compose.yml` publishes.
    pub fn in_docker() -> Self {
        let clusters = CLUSTERS.map(|(name, port)| (name.to_owned(), format!("127.0.0.1:{port}")));
        Self {
            zookeeper: format!("127.0.0.1:{ZOOKEEPER_PORT}"),
            clusters: clusters.into(),
            rocketmq: None,
            processes: Vec::new(),
        }
    }

    /// Adds the address that `docker-compose.yml` publishes for cluster `r`.
    pub fn add_rocketmq_in_docker(&mut self) {
        self.rocketmq = Some(format!("127.0.0.1:{}", ROCKETMQ_PORTS[0]));
    }

    /// Saves the state file.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn record(&self) -> Result<(), ServiceError> {
        let clusters: serde_json::Map<_, _> =
            self.clusters.iter().map(|(name, at)| (name.clone(), json!(at))).collect();
        let processes: serde_json::Map<_, _> =
            self.processes.iter().map(|process| (process.name.clone(), json!(process.pid))).collect();
        let state = json!({ "zookeeper": self.zookeeper, "clusters": clusters, "rocketmq": self.rocketmq, "processes": processes });
        fs::create_dir_all(install::root()).context("create target/services")?;
        fs::write(state_file(), format!("{state:#}\n")).context("write target/services/state.json")
    }

    /// Returns shell commands that export the addresses.
    pub fn exports(&self) -> String {
        let mut lines = vec![format!("export ZMS_ZK={}", self.zookeeper)];
        let cluster =
            |(name, at): &(String, String)| format!("export ZMS_KAFKA_{}={at}", name.to_uppercase());
        lines.extend(self.clusters.iter().map(cluster));
        lines.extend(self.rocketmq.iter().map(|at| format!("export ZMS_ROCKETMQ={at}")));
        // Snapshots of this registry are deleted together with it.
        lines.push(format!("export ZMS_STATE_DIR='{}'", directory().join("state").display()));
        lines.join("\n")
    }
}

impl Process {
    /// Returns `true` if the process is running and its id was not reused: its command line names our directory.
    pub fn is_ours(&self) -> bool {
        command_line(self.pid).is_some_and(|line| line.contains(&directory().display().to_string()))
    }

    /// Restarts the server with its data under `directory`.
    fn restart_detached(&mut self, directory: &Path, zookeeper: &str) -> Result<(), ServiceError> {
        let unknown = || ServiceError::Request {
            name: self.name.clone(),
            problem: "cannot determine how it was started".to_owned(),
        };
        self.pid = if self.name.starts_with(ROCKETMQ) {
            RocketMqServer::restart_detached(&directory.join(&self.name))?
        } else if let Some((cluster, id)) = self.name.rsplit_once('-') {
            let id: i32 = id.parse().map_err(|_| unknown())?;
            Broker::restart_detached(id, &directory.join(cluster).join(format!("broker-{id}")))?
        } else {
            let port = zookeeper.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
            ZooKeeperServer::restart_detached(&directory.join(&self.name), port.ok_or_else(unknown)?)?
        };
        Ok(())
    }

    /// Sends SIGTERM and then SIGKILL. Does nothing if the process is gone or its id was reused.
    fn stop(&self) {
        let Some(pid) = i32::try_from(self.pid).ok().and_then(Pid::from_raw) else { return };
        for signal in [Signal::TERM, Signal::KILL] {
            let deadline = Instant::now() + STOP_TIMEOUT;
            if self.is_ours() {
                let _ = kill_process(pid, signal);
            }
            while self.is_ours() && Instant::now() < deadline {
                std::thread::sleep(Duration::from_millis(20));
            }
        }
    }
}

/// Starts `ZooKeeper` and the clusters `a` and `b` with empty data, on their usual ports if those are free. The servers
/// outlive this process, unless one fails to start or this process is interrupted.
///
/// # Errors
/// When a server fails to start.
pub fn up(brokers: usize) -> Result<LocalServices, ServiceError> {
    clear()?;
    let at = |name: &str| -> Result<PathBuf, ServiceError> {
        let path = directory().join(name);
        fs::create_dir_all(&path).context(format_args!("create {}", path.display()))?;
        Ok(path)
    };
    let zookeeper = ZooKeeperServer::launch(at("zookeeper")?, PortLease::preferring(ZOOKEEPER_PORT)?)?;
    let clusters = CLUSTERS
        .iter()
        .map(|(name, port)| {
            Ok((*name, KafkaCluster::builder().brokers(brokers).at(&at(name)?, *port).start()?))
        })
        .collect::<Result<Vec<_>, ServiceError>>()?;

    let mut services = LocalServices {
        zookeeper: zookeeper.connect_string(),
        clusters: clusters.iter().map(|(name, cluster)| ((*name).to_owned(), cluster.bootstrap())).collect(),
        rocketmq: None,
        processes: Vec::new(),
    };
    let mut add =
        |name: String, pid: Option<u32>| services.processes.extend(pid.map(|pid| Process { name, pid }));
    add("zookeeper".into(), zookeeper.pid());
    for (name, cluster) in &clusters {
        cluster.brokers().iter().for_each(|broker| add(format!("{name}-{}", broker.id()), broker.pid()));
    }
    // Record the servers before detaching them, so that none runs unrecorded.
    services.record()?;
    zookeeper.detach();
    clusters.iter().flat_map(|(_, cluster)| cluster.brokers()).for_each(Broker::detach);
    Ok(services)
}

/// Starts the `RocketMQ` cluster `r` beside the recorded servers, on its usual ports if those are free.
///
/// # Errors
/// When a server fails to start.
pub fn add_rocketmq(services: &mut LocalServices, version: RocketMqVersion) -> Result<(), ServiceError> {
    let cluster = RocketMqCluster::builder(version).at(directory().join(ROCKETMQ), ROCKETMQ_PORTS).start()?;
    let servers = [("namesrv", cluster.name_server()), ("broker-a", &cluster.brokers()[0])];
    for (name, server) in servers {
        services.processes.extend(server.pid().map(|pid| Process { name: format!("{ROCKETMQ}{name}"), pid }));
    }
    services.rocketmq = Some(cluster.bootstrap());
    services.record()?;
    for (_, server) in servers {
        server.detach();
    }
    Ok(())
}

/// Restarts the recorded processes that have exited, with their ports and data, and updates the state file. No data is
/// deleted, even if one fails to start.
///
/// # Errors
/// When a server fails to start, for example because its port is taken. The others may have started.
pub fn restart_exited(services: &mut LocalServices) -> Result<(), ServiceError> {
    let zookeeper = services.zookeeper.clone();
    // Start them in parallel, because the brokers of a cluster wait for one another.
    let outcomes: Vec<_> = std::thread::scope(|scope| {
        let exited = services.processes.iter_mut().filter(|process| !process.is_ours());
        let zookeeper = &zookeeper;
        let restarts: Vec<_> = exited
            .map(|process| scope.spawn(move || process.restart_detached(&directory(), zookeeper)))
            .collect();
        let joined = restarts.into_iter().map(std::thread::ScopedJoinHandle::join);
        joined.map(|outcome| outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
    });
    services.record()?;
    outcomes.into_iter().collect()
}

/// Stops the recorded processes that are still ours, and removes their data.
///
/// # Errors
/// When the data cannot be removed.
pub fn down(services: &LocalServices) -> Result<(), ServiceError> {
    std::thread::scope(|scope| {
        for process in &services.processes {
            scope.spawn(|| process.stop());
        }
    });
    clear()?;
    match fs::remove_file(state_file()) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error).context("remove state.json"),
        _ => Ok(()),
    }
}

fn clear() -> Result<(), ServiceError> {
    let directory = directory();
    if directory.exists() {
        fs::remove_dir_all(&directory).context(format_args!("remove {}", directory.display()))?;
    }
    Ok(())
}

/// Returns the directory of the servers' data and logs.
pub fn directory() -> PathBuf {
    install::root().join("up")
}

fn state_file() -> PathBuf {
    install::root().join("state.json")
}

/// Returns a process's command line, from `/proc` or else from `ps`.
fn command_line(pid: u32) -> Option<String> {
    if Path::new("/proc/self/cmdline").exists() {
        let bytes = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
        return Some(String::from_utf8_lossy(&bytes).into_owned());
    }
    let output = Command::new("ps").args(["-o", "command=", "-p", &pid.to_string()]).output().ok()?;
    Some(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Kills the server even if the test fails.
    struct KillOnDrop(Process);

    impl Drop for KillOnDrop {
        fn drop(&mut self) {
            if let Some(pid) = i32::try_from(self.0.pid).ok().and_then(Pid::from_raw) {
                let _ = kill_process(pid, Signal::KILL);
            }
        }
    }

    #[test]
    #[ignore = "needs Java: ./dev test long"]
    fn exited_server_restarts_with_its_data_and_only_on_its_port() {
        let directory = tempfile::tempdir().expect("a directory");
        let own = directory.path().join("zookeeper");
        fs::create_dir(&own).expect("a directory in it");
        let first = ZooKeeperServer::launch(own.clone(), PortLease::any().expect("a port")).expect("a start");
        let (zookeeper, data) = (first.connect_string(), own.join("data"));
        first.kill();
        first.detach();
        fs::write(data.join("marker"), "").expect("its data");

        let mut process = Process { name: "zookeeper".to_owned(), pid: 0 };
        process.restart_detached(directory.path(), &zookeeper).expect("a start");
        let mut services = KillOnDrop(process);
        assert!(command_line(services.0.pid).expect("a process").contains(&own.display().to_string()));
        assert!(std::net::TcpStream::connect(&zookeeper).is_ok());

        let taken =
            services.0.clone().restart_detached(directory.path(), &zookeeper).expect_err("its port is taken");
        assert!(taken.to_string().contains("another program listens"), "{taken}");
        services.0.name = "what-else".to_owned();
        let unknown =
            services.0.restart_detached(directory.path(), &zookeeper).expect_err("the server is unknown");
        assert!(unknown.to_string().contains("how it was started"), "{unknown}");
        assert!(data.join("marker").exists(), "a failed restart keeps the data");
    }
}
