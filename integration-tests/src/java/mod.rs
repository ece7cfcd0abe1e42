//! Runs the Java programs of `integration-tests/java`, including the stand-ins for ZMS's client and console.

mod console;
mod service;

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{FlockOperation, flock};

use crate::services::{
    KafkaVersion, RocketMqVersion, jar_directory, jars, plain_client_class_path, run_directory,
};

pub use console::ZmsConsole;
pub use service::{Event, RunningService, ZmsService};

/// Returns a command that runs `class` with the Java client of a Kafka release. Compiles the class on first use.
///
/// # Panics
/// When the jars cannot be fetched or the class does not compile.
pub fn command(version: KafkaVersion, class: &str) -> Command {
    command_with_properties(version, class, &[])
}

/// Like [`command`], with the Java client of a `RocketMQ` release.
///
/// # Panics
/// As [`command`].
pub fn rocketmq_command(version: RocketMqVersion, class: &str) -> Command {
    // The client writes its log and a broadcast consumer's offsets under the home directory.
    let home = run_directory("rocketmq-client").expect("a directory for the client");
    let jars = version.class_path().expect("the jars can be fetched");
    command_with_jars(&jars, class, &[format!("user.home={}", home.display())])
}

/// Like [`command`], with Kafka Connect.
///
/// # Panics
/// As [`command`].
pub fn connect_command(class: &str) -> Command {
    let pom = Path::new(env!("CARGO_MANIFEST_DIR")).join("services/connect.xml");
    command_with_jars(&jars(&pom, "connect").expect("the jars can be fetched"), class, &[])
}

/// Like [`command`], with Kafka Streams.
///
/// # Panics
/// As [`command`].
pub fn plain_client_command(class: &str) -> Command {
    command_with_jars(&plain_client_jars(), class, &[])
}

/// Returns the class path of Kafka Streams and Kafka's command line tools.
///
/// # Panics
/// If the jars cannot be fetched.
pub fn plain_client_jars() -> String {
    plain_client_class_path().expect("the jars can be fetched")
}

fn command_with_properties(version: KafkaVersion, class: &str, properties: &[String]) -> Command {
    command_with_jars(&version.class_path().expect("the jars can be fetched"), class, properties)
}

fn command_with_jars(jars: &str, class: &str, properties: &[String]) -> Command {
    let classes = compile(class, jars).unwrap_or_else(|error| panic!("cannot compile {class}: {error}"));
    let mut java = Command::new("java");
    java.args(["-Xmx400m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"])
        .arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=error")
        .args(properties.iter().map(|property| format!("-D{property}")))
        .args(["-cp", &format!("{}:{jars}", classes.display()), class]);
    java
}

/// Returns the directory of the compiled classes, which test processes share until a source changes.
pub(crate) fn compile(class: &str, jars: &str) -> io::Result<PathBuf> {
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("java");
    let source = sources.join(class.replace('.', "/")).with_extension("java");
    let mut hasher = DefaultHasher::new();
    jars.hash(&mut hasher);
    for sibling in fs::read_dir(source.parent().unwrap_or(&sources))? {
        let path = sibling?.path();
        if path.is_file() {
            fs::read(path)?.hash(&mut hasher);
        }
    }
    let classes = jar_directory("classes").join(format!("{class}-{:x}", hasher.finish()));
    fs::create_dir_all(&classes)?;
    let lock = File::create(classes.join("lock"))?;
    flock(&lock, FlockOperation::LockExclusive)?;
    let stamp = classes.join("complete");
    if !stamp.exists() {
        let output = Command::new("javac")
            .args([
                "-J-XX:TieredStopAtLevel=1",
                "-proc:none",
                "-Xlint:all,-path,-classfile",
                "-Werror",
                "-cp",
                jars,
            ])
            .arg("-sourcepath")
            .arg(sources)
            .arg("-d")
            .args([&classes, &source])
            .output()?;
        if !output.status.success() {
            return Err(io::Error::other(String::from_utf8_lossy(&output.stderr)));
        }
        File::create(stamp)?;
    }
    Ok(classes)
}
