//! A running `zmsctl serve`.

use std::{
    io::{BufRead, BufReader},
    process::Command,
    time::{Duration, Instant},
};

use serde_json::Value;
use zms_integration_tests::{
    cli::{Background, Operator},
    wait::TIMEOUT,
};

use super::http::{Response, send};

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
        let (deadline, mut line) = (Instant::now() + TIMEOUT, String::new());
        let process = loop {
            let mut process = Background(Some(command.spawn().unwrap()));
            if BufReader::new(process.child().stdout.as_mut().unwrap()).read_line(&mut line).unwrap() > 0 {
                break process;
            }
            // On a busy machine, connecting to the registry can take longer than a short `--wait`.
            let exited = process.wait().expect(6);
            assert!(Instant::now() < deadline, "{exited:?}");
        };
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
        let deadline = Instant::now() + timeout;
        loop {
            let value = self.get(path).json();
            if holds(&value) {
                return value;
            }
            assert!(Instant::now() < deadline, "{path} is still {value:#}");
            std::thread::sleep(Duration::from_millis(50));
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
