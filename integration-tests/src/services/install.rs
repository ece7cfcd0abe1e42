//! Finds Java and Maven, and fetches the servers' jars.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use rustix::fs::FlockOperation;

use super::current::{KAFKA, ZOOKEEPER};
use super::error::{IoContext, ServiceError};

/// How long the directories of exited test processes are kept, for their logs.
const KEEP_RUNS: Duration = Duration::from_secs(3600);

/// Whether real servers can be run on this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Availability {
    /// Java and Maven are installed.
    Ready,
    /// The named program is missing.
    Missing(&'static str),
}

/// Looks for the programs that run the servers.
pub fn availability() -> Availability {
    match ["java", "mvn"].into_iter().find(|tool| !runs(tool)) {
        Some(tool) => Availability::Missing(tool),
        None => Availability::Ready,
    }
}

/// Returns `target/services`, which holds jars, data and logs.
pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("target").join("services")
}

/// Creates a directory for one server of this process.
pub(crate) fn run_directory(server: &str) -> Result<PathBuf, ServiceError> {
    static SWEPT: OnceLock<()> = OnceLock::new();
    SWEPT.get_or_init(sweep);
    let runs = root().join("run").join(std::process::id().to_string());
    fs::create_dir_all(&runs).context(format_args!("create {}", runs.display()))?;
    for number in 0_u32.. {
        let path = runs.join(format!("{server}-{number}"));
        match fs::create_dir(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {}
            result => return result.context(format_args!("create {}", path.display())).map(|()| path),
        }
    }
    unreachable!("a free number is found first")
}

/// Returns the class path of the servers and the Java client. Fetches the jars on first use and when the pom changes.
///
/// Test processes run in parallel: the first one fetches under a file lock, the others wait for it.
///
/// # Errors
/// When Maven is missing or fails.
pub fn java_class_path() -> Result<String, ServiceError> {
    static FETCHED: OnceLock<String> = OnceLock::new();
    if let Some(class_path) = FETCHED.get() {
        return Ok(class_path.clone());
    }
    let pom = Path::new(env!("CARGO_MANIFEST_DIR")).join("services/pom.xml");
    let (kafka, zookeeper) = (KAFKA.version(), ZOOKEEPER.version());
    let name = format!("servers-{kafka}-{zookeeper}");
    let class_path = jars_with(&pom, &name, &[("kafka", &kafka), ("zookeeper", &zookeeper)])?;
    Ok(FETCHED.get_or_init(|| class_path).clone())
}

/// Returns the class path of Kafka Streams and Kafka's command line tools.
pub(crate) fn plain_client_class_path() -> Result<String, ServiceError> {
    let pom = Path::new(env!("CARGO_MANIFEST_DIR")).join("services/plain-clients.xml");
    let kafka = KAFKA.version();
    jars_with(&pom, &format!("plain-clients-{kafka}"), &[("kafka", &kafka)])
}

/// Returns the class path for another pom, whose jars are fetched and cached under `name`.
///
/// # Errors
/// When Maven is missing or fails.
pub fn jars(pom: &Path, name: &str) -> Result<String, ServiceError> {
    jars_with(pom, name, &[])
}

/// Like [`jars`], with values for the pom's properties. Each set of values needs its own `name`.
pub(super) fn jars_with(pom: &Path, name: &str, properties: &[(&str, &str)]) -> Result<String, ServiceError> {
    let lib = jar_directory(name);
    fetch(pom, &lib, properties)?;
    Ok(format!("{}/*", lib.display()))
}

/// Returns the directory of the jars or classes cached under `name`.
pub fn jar_directory(name: &str) -> PathBuf {
    root().join(name)
}

fn fetch(pom: &Path, lib: &Path, properties: &[(&str, &str)]) -> Result<(), ServiceError> {
    let wanted = fs::read(pom).context(format_args!("read {}", pom.display()))?;
    fs::create_dir_all(root()).context("create target/services")?;
    let lock = File::create(root().join("fetch.lock")).context("create target/services/fetch.lock")?;
    rustix::fs::flock(&lock, FlockOperation::LockExclusive).context("lock target/services/fetch.lock")?;

    // The stamp is a copy of the pom, written last, so an interrupted fetch is repeated.
    let stamp = lib.join("pom.xml");
    if fs::read(&stamp).is_ok_and(|found| found == wanted) {
        return Ok(());
    }
    if lib.exists() {
        fs::remove_dir_all(lib).context(format_args!("remove {}", lib.display()))?;
    }
    copy_dependencies(pom, lib, properties)?;
    fs::write(&stamp, wanted).context(format_args!("write {}", stamp.display()))
}

fn copy_dependencies(pom: &Path, lib: &Path, properties: &[(&str, &str)]) -> Result<(), ServiceError> {
    let output = Command::new("mvn")
        .args(["-q", "-B", "-f"])
        .arg(pom)
        .arg("dependency:copy-dependencies")
        .arg(format!("-DoutputDirectory={}", lib.display()))
        .arg("-DincludeScope=runtime")
        .args(properties.iter().map(|(name, value)| format!("-D{name}={value}")))
        .stdin(Stdio::null())
        .output();
    match output {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Err(ServiceError::MissingTool("mvn")),
        Err(source) => Err(ServiceError::Io { what: "run mvn".into(), source }),
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => {
            let text = [output.stdout, output.stderr].concat();
            Err(ServiceError::Fetch(String::from_utf8_lossy(&text).into_owned()))
        }
    }
}

/// Returns `true` if `tool` runs. The result is cached, since each check starts a JVM.
fn runs(tool: &'static str) -> bool {
    static KNOWN: Mutex<BTreeMap<&str, bool>> = Mutex::new(BTreeMap::new());
    let check = || {
        let status = Command::new(tool)
            .arg("-version")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status();
        status.is_ok_and(|status| status.success())
    };
    *KNOWN.lock().entry(tool).or_insert_with(check)
}

/// Deletes the directories of exited test processes. Errors are ignored, since two processes may sweep at once.
fn sweep() {
    let Ok(entries) = fs::read_dir(root().join("run")) else { return };
    for entry in entries.flatten() {
        let owner_gone = !entry.file_name().to_string_lossy().parse().is_ok_and(super::process_exists);
        let modified =
            entry.metadata().and_then(|data| data.modified()).unwrap_or_else(|_| SystemTime::now());
        if owner_gone && modified.elapsed().is_ok_and(|age| age > KEEP_RUNS) {
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}
