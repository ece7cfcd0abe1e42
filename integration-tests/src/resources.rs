//! Resource usage of this process.

use std::fs;

use serde::{Deserialize, Serialize};

/// A snapshot of this process's threads, sockets and memory.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Resources {
    /// All threads.
    pub threads: usize,
    /// librdkafka's threads.
    pub kafka_threads: usize,
    /// librdkafka's main threads, one per client.
    pub kafka_clients: usize,
    /// Open sockets.
    pub sockets: usize,
    /// Resident memory in bytes.
    pub resident: usize,
}

impl Resources {
    /// Reads the current usage from `/proc`.
    ///
    /// # Panics
    /// If there is no `/proc`.
    pub fn now() -> Self {
        let tasks = fs::read_dir("/proc/self/task").expect("Linux lists threads");
        // A thread may exit between the listing and the read.
        let names: Vec<String> =
            tasks.flatten().filter_map(|task| fs::read_to_string(task.path().join("comm")).ok()).collect();
        let files = fs::read_dir("/proc/self/fd").expect("Linux lists open files").flatten();
        let sockets = files
            .filter_map(|file| fs::read_link(file.path()).ok())
            .filter(|target| target.to_string_lossy().starts_with("socket:"))
            .count();
        Self {
            threads: names.len(),
            kafka_threads: names.iter().filter(|name| name.starts_with("rdk:")).count(),
            kafka_clients: names.iter().filter(|name| name.trim() == "rdk:main").count(),
            sockets,
            resident: resident(),
        }
    }
}

fn resident() -> usize {
    let status = fs::read_to_string("/proc/self/status").expect("Linux reports memory usage");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("VmRSS is listed");
    let kib: usize = line.trim_end_matches("kB").trim().parse().expect("VmRSS is a number");
    kib * 1024
}
