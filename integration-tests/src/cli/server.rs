//! A running `zmsctl serve`.

use std::{process::Command, time::Duration};

use serde_json::Value;

use super::{
    Background, Operator,
    http::{POLL, Response, send},
};
use crate::wait::{TIMEOUT, retry};

/// A server on a loopback port, which is killed when it is dropped.
pub struct Server {
    /// The running command.
    pub process: Background,
    /// The URL that the server has printed.
    pub url: String,
    /// The port in that URL.
    pub port: u16,
}

impl Server {
    /// Listens on a free port, and refreshes quickly.
    pub fn command(operator: &Operator) -> Command {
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

    /// Starts [`command`](Self::command) without further options.
    pub fn start(operator: &Operator) -> Self {
        Self::spawn(&mut Self::command(operator))
    }

    /// Waits for the URL, which `command` must print as JSON.
    pub fn spawn(command: &mut Command) -> Self {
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

    /// Sends a request such as `GET /metrics`, with `host` as its `Host` header.
    pub fn request(&self, request: &str, host: &str) -> Response {
        send(self.port, request, host, "").unwrap()
    }

    /// Requests a path, and expects status 200.
    #[track_caller]
    pub fn get(&self, path: &str) -> Response {
        let response = self.request(&format!("GET {path}"), "localhost");
        assert_eq!(response.status, 200, "{path}: {response:?}");
        response
    }

    /// Returns the first JSON response that satisfies `holds`.
    #[track_caller]
    pub fn await_json(&self, path: &str, holds: impl Fn(&Value) -> bool) -> Value {
        self.await_json_within(path, TIMEOUT, holds)
    }

    /// Like [`await_json`](Self::await_json), with another timeout.
    #[track_caller]
    pub fn await_json_within(&self, path: &str, timeout: Duration, holds: impl Fn(&Value) -> bool) -> Value {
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
    pub fn await_metrics(&self, part: &str) -> String {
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
    pub fn await_current(&self) -> Value {
        self.await_json("/api/status", |status| {
            status["freshness"].as_object().unwrap().values().all(|source| source["stale"] == false)
        })
    }
}
