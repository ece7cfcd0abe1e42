//! A running `zmsctl serve`.

use std::{process::Command, time::Duration};

use serde_json::Value;
use zms_integration_tests::{
    cli::{Background, Operator},
    wait::{TIMEOUT, retry},
};

use super::http::{Response, send};

/// The pause between requests, which leaves the server time for its refreshes.
pub(super) const POLL: Duration = Duration::from_millis(50);
pub(super) const TABLES: [&str; 5] = ["topics", "groups", "clients", "migrations", "findings"];

pub(super) struct Server {
    pub(super) process: Background,
    pub(super) url: String,
    pub(super) port: u16,
}

impl Server {
    /// Listens on a free port, and refreshes quickly.
    pub(super) fn command(operator: &Operator) -> Command {
        operator.command(&[
            "serve",
            "-o",
            "json",
            "--listen",
            "127.0.0.1:0",
            "--every",
            "250ms",
            "--window",
            "1s",
        ])
    }

    pub(super) fn start(operator: &Operator) -> Self {
        Self::spawn(&mut Self::command(operator))
    }

    /// Waits for the URL, which `command` must print as JSON.
    pub(super) fn spawn(command: &mut Command) -> Self {
        let started = retry(TIMEOUT, POLL, || {
            let mut process = Background::start(command);
            match process.stdout_lines().read() {
                Some(line) => Ok((process, line)),
                // On a busy machine, connecting to the registry can take longer than a short `--wait`.
                None => Err(process.wait().expect(6)),
            }
        });
        let (process, line) = started.expect("the server starts");
        let url = serde_json::from_str::<Value>(&line).unwrap()["url"].as_str().unwrap().to_owned();
        let port = url.trim_end_matches('/').rsplit_once(':').unwrap().1.parse().unwrap();
        Self { process, url, port }
    }

    pub(super) fn request(&self, request: &str, host: &str) -> Response {
        send(self.port, request, host, "").unwrap()
    }

    #[track_caller]
    pub(super) fn get(&self, path: &str) -> Response {
        let response = self.request(&format!("GET {path}"), "localhost");
        assert_eq!(response.status, 200, "{path}: {response:?}");
        response
    }

    /// Returns the first JSON response that satisfies `holds`.
    #[track_caller]
    pub(super) fn await_json(&self, path: &str, holds: impl Fn(&Value) -> bool) -> Value {
        self.await_json_within(path, TIMEOUT, holds)
    }

    #[track_caller]
    pub(super) fn await_json_within(
        &self,
        path: &str,
        timeout: Duration,
        holds: impl Fn(&Value) -> bool,
    ) -> Value {
        let response = retry(timeout, POLL, || {
            let value = self.get(path).json();
            if holds(&value) { Ok(value) } else { Err(value) }
        });
        match response {
            Ok(value) => value,
            Err(last) => panic!("{path} is still {last:#}"),
        }
    }

    /// Returns the first metrics that contain `part`.
    #[track_caller]
    pub(super) fn await_metrics(&self, part: &str) -> String {
        let response = retry(TIMEOUT, POLL, || {
            let metrics = self.get("/metrics").body;
            if metrics.contains(part) { Ok(metrics) } else { Err(metrics) }
        });
        match response {
            Ok(metrics) => metrics,
            Err(last) => panic!("{part} is not among {last}"),
        }
    }

    /// Waits until every source is current, and returns the status.
    #[track_caller]
    pub(super) fn await_current(&self) -> Value {
        self.await_json("/api/status", |status| {
            status["freshness"].as_object().unwrap().values().all(|source| source["stale"] == false)
        })
    }
}
