//! Starts `zmsctl serve`, and reads its controller's status.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::Value;
use zms_core::migration::failover::mark_as_controller;
use zms_core::migration::{Mode, Record};

use super::site::{CLUSTERS, Site, Topic};
use super::{PATIENCE, ensure, until};
use crate::multiprocess::Process;
use crate::services::Shared;

/// Starts a controller under a new name. One that cannot start, as during a registry outage, is tried again.
pub(super) fn start_controller(site: &Site, flags: &[&str]) -> Process {
    until(PATIENCE, || {
        let name = Shared::unique("controller");
        let mut process = site.zmsctl(&name, &[&["serve", "--listen", "127.0.0.1:0"], flags].concat());
        site.await_start(&mut process, || address(site, &name).map(drop))?;
        Ok(process)
    })
}

fn address(site: &Site, controller: &str) -> Result<String, String> {
    let output = site.output(controller);
    let address =
        output.lines().find_map(|line| line.strip_prefix("listening on http://")?.strip_suffix('/'));
    address.map(str::to_owned).ok_or_else(|| format!("{controller} does not listen"))
}

fn get(site: &Site, controller: &str, path: &str) -> Result<String, String> {
    let address = address(site, controller)?;
    let get = || {
        let mut stream = TcpStream::connect(&address)?;
        stream.set_read_timeout(Some(Duration::from_secs(10)))?;
        stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes())?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        std::io::Result::Ok(response.split_once("\r\n\r\n").unwrap_or_default().1.to_owned())
    };
    get().map_err(|error| format!("{path} of {controller} is unreadable: {error}"))
}

fn status(site: &Site, controller: &Process) -> Result<Value, String> {
    serde_json::from_str(&get(site, controller.name(), "/api/status")?).map_err(|error| error.to_string())
}

/// Returns those of `topics` that a controller's metrics call protected on a cluster.
pub(super) fn protected_on<'a>(
    site: &Site,
    controller: &str,
    topics: &'a [Topic],
    cluster: usize,
) -> Result<Vec<&'a Topic>, String> {
    let metrics = get(site, controller, "/metrics")?;
    let [cluster, standby] = [CLUSTERS[cluster], CLUSTERS[1 - cluster]];
    let is_protected = |topic: &&Topic| {
        let name = &topic.name;
        metrics.contains(&format!(
            r#"{{topic="{name}",cluster="{cluster}",standby="{standby}",state="protected"}}"#
        ))
    };
    Ok(topics.iter().filter(is_protected).collect())
}

/// Returns the index and the status of the controller that leads.
pub(super) fn leader(site: &Site, controllers: &[Process]) -> Result<(usize, Value), String> {
    for (index, controller) in controllers.iter().enumerate() {
        let status = status(site, controller)?;
        if status["controller"]["isLeader"] == true {
            return Ok((index, status));
        }
    }
    Err("no controller leads".to_owned())
}

/// Waits until the leader would fail over as many topics as there are in `topics`.
pub(super) fn await_protection(site: &Site, controllers: &[Process], topics: &[Topic]) {
    until(PATIENCE, || {
        let states = &leader(site, controllers)?.1["failover"];
        let is_protected = states["protected"].as_u64() >= topics.len().try_into().ok();
        ensure(is_protected, || format!("the controller does not protect {} topics: {states}", topics.len()))
    });
}

/// Waits until the leader has seen a cluster respond.
pub(super) fn await_up(site: &Site, controllers: &[Process], cluster: usize) {
    until(PATIENCE, || {
        let clusters = &leader(site, controllers)?.1["controller"]["clusters"];
        let is_up = |found: &Value| found["name"] == CLUSTERS[cluster] && found["state"] == "up";
        ensure(clusters.as_array().into_iter().flatten().any(is_up), || {
            format!("the controller sees {clusters}")
        })
    });
}

/// Returns `true` for a migration that a controller has started or forced.
pub(super) fn is_of_controller(record: &Record) -> bool {
    record.mode == Mode::Forced || record.coordinator.starts_with(&mark_as_controller(""))
}
