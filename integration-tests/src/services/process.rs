//! A server's JVM process, which never outlives its owner unless it is detached.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Write};
use std::net::TcpStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, test_kill_process, waitid};

use super::error::{IoContext, ServiceError};
use super::kafka::KafkaVersion;
use super::port::loopback;
use super::rocketmq::RocketMqVersion;
use super::zookeeper::ZooKeeperVersion;

/// The timeout for a start on a busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// The timeout for a graceful stop, after which the process is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(20);
const TAIL_LINES: usize = 40;

/// Delays the JVM until its watchdog is running. `exec` keeps the process id, and end of file means that the owner
/// died.
const WAIT_FOR_WATCHDOG: &str = r#"trap "" HUP; read -r go || exit 1; exec "$@" </dev/null"#;
/// Kills the server when standard input closes, which happens however the owner exits.
const WATCHDOG: &str = r#"read -r closed; kill -9 "$1" 2>/dev/null"#;

/// How to run a server.
#[derive(Debug)]
pub(crate) struct Launch {
    pub(crate) name: String,
    pub(crate) directory: PathBuf,
    pub(crate) jvm_options: Vec<String>,
    /// The release whose jars form the class path.
    pub(crate) release: Release,
    pub(crate) main_class: &'static str,
    pub(crate) arguments: Vec<String>,
    /// Needs the `setsid` program.
    pub(crate) has_own_session: bool,
}

/// A server product and its version.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Release {
    Kafka(KafkaVersion),
    RocketMq(RocketMqVersion),
    ZooKeeper(ZooKeeperVersion),
}

impl Release {
    fn class_path(self) -> Result<String, ServiceError> {
        match self {
            Self::Kafka(version) => version.class_path(),
            Self::RocketMq(version) => version.class_path(),
            Self::ZooKeeper(version) => version.class_path(),
        }
    }
}

/// A JVM process that can be restarted in the same directory.
#[derive(Debug)]
pub(crate) struct Jvm {
    launch: Launch,
    running: Mutex<Option<Running>>,
    detached: AtomicBool,
}

#[derive(Debug)]
struct Running {
    server: Child,
    watchdog: Child,
}

impl Jvm {
    pub(crate) fn new(launch: Launch) -> Self {
        Self { launch, running: Mutex::new(None), detached: AtomicBool::new(false) }
    }

    pub(crate) fn name(&self) -> &str {
        &self.launch.name
    }

    /// Starts the process unless it is running, and waits until `ready` returns `true`.
    pub(crate) fn start(&self, ready: impl Fn() -> bool) -> Result<(), ServiceError> {
        self.spawn()?;
        self.await_ready(ready)
    }

    /// Starts the process without waiting.
    pub(crate) fn spawn(&self) -> Result<(), ServiceError> {
        let mut running = self.running.lock();
        if running.as_mut().is_some_and(Running::is_alive) {
            return Ok(());
        }
        *running = Some(self.launch.run()?);
        Ok(())
    }

    /// Waits until `ready` returns `true`. Fails early if the process exits.
    fn await_ready(&self, ready: impl Fn() -> bool) -> Result<(), ServiceError> {
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            if !self.is_running() {
                return Err(self.not_ready("exited while starting"));
            }
            if ready() {
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(self.not_ready(&format!("was not ready after {START_TIMEOUT:?}")));
            }
            std::thread::sleep(POLL);
        }
    }

    pub(crate) fn pid(&self) -> Option<u32> {
        self.running.lock().as_ref().map(|running| running.server.id())
    }

    pub(crate) fn is_running(&self) -> bool {
        self.running.lock().as_mut().is_some_and(Running::is_alive)
    }

    /// Sends SIGKILL and waits for the exit. Does nothing if the process is not running.
    pub(crate) fn kill(&self) {
        if let Some(running) = self.running.lock().take() {
            running.kill();
        }
    }

    /// Sends SIGTERM and waits for the exit. Kills the process if that takes too long.
    pub(crate) fn stop(&self) -> Result<(), ServiceError> {
        let mut guard = self.running.lock();
        let Some(running) = guard.as_mut() else { return Ok(()) };
        if running.is_alive() {
            running.signal(Signal::TERM).context(format_args!("stop {}", self.name()))?;
        }
        let deadline = Instant::now() + STOP_TIMEOUT;
        while running.is_alive() && Instant::now() < deadline {
            std::thread::sleep(POLL);
        }
        if let Some(running) = guard.take() {
            running.kill();
        }
        Ok(())
    }

    /// Sends SIGSTOP and waits until every thread has stopped, which takes a moment after the signal.
    pub(crate) fn pause(&self) -> Result<(), ServiceError> {
        let what = format!("pause {}", self.name());
        let pid = self.signal(Signal::STOP)?;
        // `NOWAIT` leaves the status in place, so pausing twice works.
        let stopped = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let deadline = Instant::now() + STOP_TIMEOUT;
        while waitid(WaitId::Pid(pid), stopped).context(&what)?.is_none() {
            if Instant::now() > deadline {
                return Err(self.not_ready(&format!("did not stop within {STOP_TIMEOUT:?}")));
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    }

    /// Sends SIGCONT.
    pub(crate) fn resume(&self) -> Result<(), ServiceError> {
        self.signal(Signal::CONT).map(drop)
    }

    fn signal(&self, signal: Signal) -> Result<Pid, ServiceError> {
        let mut guard = self.running.lock();
        let running = guard.as_mut().ok_or_else(|| ServiceError::NotRunning(self.name().to_owned()))?;
        if !running.is_alive() {
            return Err(ServiceError::NotRunning(self.name().to_owned()));
        }
        running.signal(signal).context(format_args!("signal {}", self.name()))?;
        Ok(Pid::from_child(&running.server))
    }

    /// Lets the process outlive this one and its handle, and gives up control over it.
    pub(crate) fn detach(&self) {
        self.detached.store(true, Ordering::Relaxed);
        if let Some(mut running) = self.running.lock().take() {
            running.release();
        }
    }

    /// Starts a detached process on an existing directory, waits until `ready` returns `true`, and returns its id. If
    /// `port` is taken or the start fails, the process is killed and the directory is kept.
    pub(crate) fn restart_detached(&self, port: u16, ready: impl Fn() -> bool) -> Result<u32, ServiceError> {
        self.detached.store(true, Ordering::Relaxed);
        if accepts(port) {
            let problem = format!("another program listens on port {port}");
            return Err(ServiceError::Request { name: self.name().to_owned(), problem });
        }
        let started = self.start(ready);
        let Some(pid) = self.pid().filter(|_| started.is_ok()) else {
            self.kill();
            return Err(started.err().unwrap_or_else(|| ServiceError::NotRunning(self.name().to_owned())));
        };
        self.detach();
        Ok(pid)
    }

    fn not_ready(&self, problem: &str) -> ServiceError {
        let log = self.launch.log();
        ServiceError::NotReady {
            name: self.name().to_owned(),
            problem: problem.to_owned(),
            tail: tail(&log),
            log: log.display().to_string(),
        }
    }
}

impl Drop for Jvm {
    /// Kills the server and deletes its directory. After a failed test the directory is kept for inspection.
    fn drop(&mut self) {
        if self.detached.load(Ordering::Relaxed) {
            return;
        }
        self.kill();
        if std::thread::panicking() {
            eprintln!("the log of {} is in {}", self.name(), self.launch.log().display());
        } else {
            let _ = fs::remove_dir_all(&self.launch.directory);
        }
    }
}

/// The subdirectory with a server's additional classes, if it has any.
pub(super) const PLUGINS: &str = "plugins";

/// Tests need servers that start quickly. Benchmarks, which are release builds, need fully optimised ones.
const COMPILERS: &str =
    if cfg!(debug_assertions) { "-XX:TieredStopAtLevel=1" } else { "-XX:+TieredCompilation" };

impl Launch {
    fn log(&self) -> PathBuf {
        self.directory.join("log.txt")
    }

    fn run(&self) -> Result<Running, ServiceError> {
        let mut server = self.command()?.spawn().context(format_args!("start {}", self.name))?;
        let watchdog = watch(server.id()).context("start a watchdog")?;
        let mut gate = server.stdin.take().ok_or_else(|| ServiceError::NotRunning(self.name.clone()))?;
        gate.write_all(b"go\n").context(format_args!("start {}", self.name))?;
        Ok(Running { server, watchdog })
    }

    fn command(&self) -> Result<Command, ServiceError> {
        let log_path = self.log();
        let log = File::options().create(true).append(true).open(&log_path).context("open a server's log")?;
        let errors = log.try_clone().context("open a server's log")?;
        // Either way Ctrl-C reaches only the test, whose exit then kills the servers.
        let mut command = if self.has_own_session { in_own_session("sh") } else { in_own_group("sh") };
        command
            .args(["-c", WAIT_FOR_WATCHDOG, "sh", "java"])
            .args(&self.jvm_options)
            .args(["-XX:+UseSerialGC", COMPILERS, "-XX:-UsePerfData"])
            .args(["-Djava.net.preferIPv4Stack=true", "-Dorg.slf4j.simpleLogger.showDateTime=true"])
            .args(["-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS", "-cp"])
            .arg(format!("{}:{}", self.release.class_path()?, self.directory.join(PLUGINS).display()))
            .arg(self.main_class)
            .args(&self.arguments)
            .stdin(Stdio::piped())
            .stdout(log)
            .stderr(errors);
        Ok(command)
    }
}

impl Running {
    fn is_alive(&mut self) -> bool {
        let alive = matches!(self.server.try_wait(), Ok(None));
        if !alive {
            // The process is reaped and its id may be reused, so the watchdog must not kill it.
            self.release();
        }
        alive
    }

    fn signal(&self, signal: Signal) -> io::Result<()> {
        let pid = Pid::from_child(&self.server);
        Ok(kill_process(pid, signal)?)
    }

    /// Stops only the watchdog.
    fn release(&mut self) {
        let _ = self.watchdog.kill();
        let _ = self.watchdog.wait();
    }

    fn kill(mut self) {
        // Stop the watchdog first: once the server is reaped, its process id may be reused.
        self.release();
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}

/// Returns `true` if a loopback port accepts connections.
pub(crate) fn accepts(port: u16) -> bool {
    TcpStream::connect_timeout(&loopback(port), Duration::from_secs(1)).is_ok()
}

/// Returns `true` if a process with this id exists, whichever user owns it.
pub fn process_exists(pid: u32) -> bool {
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
    pid.is_some_and(|pid| test_kill_process(pid) != Err(rustix::io::Errno::SRCH))
}

/// Starts a process that kills `pid` when this one exits. Kill it as soon as `pid` is reaped.
pub(crate) fn watch(pid: u32) -> io::Result<Child> {
    in_own_group("sh")
        .args(["-c", WATCHDOG, "sh", &pid.to_string()])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
}

fn in_own_group(program: &str) -> Command {
    let mut command = Command::new(program);
    command.process_group(0);
    command
}

/// Linux can share CPU time between sessions before it does between threads, so a program with its own session gets a
/// share that other programs' threads cannot take. `setsid` keeps the process id.
pub(crate) fn in_own_session(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new("setsid");
    command.arg(program);
    command
}

fn tail(log: &Path) -> String {
    let text = fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
}
