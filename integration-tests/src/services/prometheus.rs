//! A Prometheus server with the shipped alert rules, and the JMX exporter for a broker.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::{
    error::{IoContext, ServiceError},
    install::{jar_directory, jars},
    port::PortLease,
};
use crate::{child::Background, documents::project};

/// A running server. Dropping it kills the process.
#[derive(Debug)]
pub struct Prometheus {
    _process: Background,
    _directory: TempDir,
    port: PortLease,
    alerts: BTreeSet<String>,
}

impl Prometheus {
    /// Scrapes `targets` every second. The rules differ from the shipped ones only in that a condition has to
    /// hold for 3 s instead of minutes.
    ///
    /// # Errors
    /// When its files cannot be written.
    pub fn start(targets: &[String]) -> Result<Self, ServiceError> {
        let directory = TempDir::new().context("create a directory for Prometheus")?;
        let shipped = fs::read_to_string(deployed("alerts.yml")).context("read the alert rules")?;
        let shorten = |line: &str| match line.split_once("for: ") {
            Some((indent, _)) if indent.trim().is_empty() => format!("{indent}for: 3s\n"),
            _ => format!("{line}\n"),
        };
        let config = json!({
            "global": { "scrape_interval": "1s", "evaluation_interval": "1s" },
            "rule_files": ["alerts.yml"],
            "scrape_configs": [{ "job_name": "test", "static_configs": [{ "targets": targets }] }],
        });
        let rules = shipped.lines().map(shorten).collect();
        for (name, text) in [("alerts.yml", rules), ("prometheus.yml", config.to_string())] {
            fs::write(directory.path().join(name), text).context(format_args!("write {name}"))?;
        }
        let port = PortLease::any()?;
        let mut command = tool("prometheus");
        command.current_dir(&directory).arg("--config.file=prometheus.yml").arg("--storage.tsdb.path=data");
        command.arg(format!("--web.listen-address={}", port.address())).arg("--log.level=warn");
        let alerts = shipped.lines().filter_map(|line| Some(line.split_once("- alert: ")?.1.to_owned()));
        let process = Background::start(command.stdin(Stdio::null()));
        Ok(Self { _process: process, _directory: directory, port, alerts: alerts.collect() })
    }

    /// Returns the names of all alerts.
    pub fn alerts(&self) -> &BTreeSet<String> {
        &self.alerts
    }

    /// Returns whether an expression has a result. It has none while the server starts.
    pub fn holds(&self, expression: &str) -> bool {
        let server = format!("http://{}", self.port.address());
        let output =
            tool("promtool").args(["query", "instant", "--format=json", &server, expression]).output();
        let series = output.ok().and_then(|output| serde_json::from_slice::<Vec<Value>>(&output.stdout).ok());
        series.is_some_and(|series| !series.is_empty())
    }
}

/// Prometheus's JMX exporter with the shipped configuration, on a port of its own.
#[derive(Debug)]
pub struct JmxExporter(PortLease);

impl JmxExporter {
    /// Fetches the agent.
    ///
    /// # Errors
    /// When Maven is missing or fails.
    pub fn new() -> Result<Self, ServiceError> {
        jars(&project().join("integration-tests/services/jmx-exporter.xml"), "jmx-exporter")?;
        PortLease::any().map(Self)
    }

    /// Returns the address that Prometheus scrapes.
    pub fn address(&self) -> String {
        self.0.address().to_string()
    }

    pub(super) fn jvm_option(&self) -> String {
        let jar = jar_directory("jmx-exporter").join("jmx_prometheus_javaagent-1.0.1.jar");
        format!("-javaagent:{}={}:{}", jar.display(), self.address(), deployed("kafka-jmx.yml").display())
    }
}

fn deployed(name: &str) -> PathBuf {
    project().join("deploy/prometheus").join(name)
}

/// Prefers the program that `.ci/install` has unpacked.
fn tool(name: &str) -> Command {
    let unpacked = project().join("target/tools/bin").join(name);
    Command::new(if unpacked.exists() { &unpacked } else { Path::new(name) })
}
