//! Resource usage of a process, and a lock for the tests that use the most.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Held by the tests that start three brokers or keep two cores busy. Beside each other, they make the
/// brokers of every running test time out.
pub static HEAVY: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// A snapshot of a process's threads, sockets and memory.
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
    /// Open file descriptors of every kind.
    pub descriptors: usize,
    /// Resident memory in bytes.
    pub resident: usize,
    /// The CPU time of all threads so far.
    pub cpu_time: Duration,
}

impl Resources {
    /// Reads the current usage from `/proc`.
    ///
    /// # Panics
    /// If there is no `/proc`.
    pub fn now() -> Self {
        Self::of(std::process::id()).expect("Linux reports on this process")
    }

    /// Reads the usage of process `pid`. Returns `None` if it has exited.
    pub fn of(pid: u32) -> Option<Self> {
        let tasks = fs::read_dir(format!("/proc/{pid}/task")).ok()?;
        // A thread may exit between the listing and the read.
        let names: Vec<String> =
            tasks.flatten().filter_map(|task| fs::read_to_string(task.path().join("comm")).ok()).collect();
        let files = open_files(pid);
        Some(Self {
            threads: names.len(),
            kafka_threads: names.iter().filter(|name| name.starts_with("rdk:")).count(),
            kafka_clients: names.iter().filter(|name| name.trim() == "rdk:main").count(),
            sockets: files.iter().filter(|target| target.to_string_lossy().starts_with("socket:")).count(),
            descriptors: files.len(),
            resident: memory(pid, "VmRSS:")?,
            cpu_time: cpu_time(pid)?,
        })
    }
}

/// Returns the local ports of the IPv4 TCP sockets that process `pid` has open.
pub(crate) fn local_ports(pid: u32) -> Vec<u16> {
    let files = open_files(pid);
    let inodes: Vec<_> =
        files.iter().filter_map(|file| file.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')).collect();
    let port = |line: &str| {
        let mut fields = line.split_ascii_whitespace();
        let (address, inode) = (fields.nth(1)?, fields.nth(7)?);
        u16::from_str_radix(address.split_once(':')?.1, 16).ok().filter(|_| inodes.contains(&inode))
    };
    fs::read_to_string("/proc/net/tcp").unwrap_or_default().lines().filter_map(port).collect()
}

fn open_files(pid: u32) -> Vec<PathBuf> {
    let files = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    files.filter_map(|file| fs::read_link(file.path()).ok()).collect()
}

/// Returns the most resident memory that process `pid` has had, in bytes, if the system reports it.
pub fn peak_resident(pid: u32) -> Option<usize> {
    memory(pid, "VmHWM:")
}

fn memory(pid: u32, field: &str) -> Option<usize> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix(field))?;
    let kib: usize = line.trim_end_matches("kB").trim().parse().ok()?;
    Some(kib * 1024)
}

fn cpu_time(pid: u32) -> Option<Duration> {
    /// Linux reports these times in hundredths of a second.
    const TICK: Duration = Duration::from_millis(10);
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The program's name is in parentheses and may contain spaces. `utime` and `stime` are the 12th and 13th
    // field after it.
    let ticks = stat.rsplit_once(')')?.1.split_ascii_whitespace().skip(11).take(2);
    Some(TICK * ticks.map(str::parse::<u32>).sum::<Result<u32, _>>().ok()?)
}
