//! The replicas and the traffic of a topic or a cluster.

use std::ops::{Add, Sub};

/// The number of periods in which traffic is counted: each hour of the last day, and the last minute.
pub const WINDOWS: usize = 25;

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;

/// Returns the time at which each period starts, oldest first.
pub fn window_starts(now_ms: i64) -> [i64; WINDOWS] {
    let mut starts = [now_ms - MINUTE_MS; WINDOWS];
    for (hours, start) in (1..).zip(starts.iter_mut().rev().skip(1)) {
        *start = now_ms - hours * HOUR_MS;
    }
    starts
}

/// Partition replicas and traffic. Traffic is added period by period, so topics that peak at different hours
/// can share a cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// The number of partition replicas.
    pub replicas: u64,
    /// The messages per hour that brokers write or deliver, in each period.
    pub traffic: [u64; WINDOWS],
}

impl Usage {
    /// Derives a topic's usage from the number of its messages since each of [`window_starts`]. Brokers
    /// handle a message once for each replica and once for each group.
    pub fn of_topic(replicas: u64, messages_since: &[u64; WINDOWS], replication: u64, groups: u64) -> Self {
        let per_hour = |window: usize| match WINDOWS - window {
            1 => messages_since[window].saturating_mul(60),
            2 => messages_since[window],
            _ => messages_since[window].saturating_sub(messages_since[window + 1]),
        };
        let traffic = std::array::from_fn(|window| per_hour(window).saturating_mul(replication + groups));
        Self { replicas, traffic }
    }

    /// Returns the traffic of the busiest period, in messages per second.
    pub fn peak_rate(&self) -> f64 {
        self.traffic.iter().copied().max().unwrap_or(0) as f64 / 3600.0
    }
}

impl Add for Usage {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        let traffic = std::array::from_fn(|at| self.traffic[at].saturating_add(other.traffic[at]));
        Self { replicas: self.replicas.saturating_add(other.replicas), traffic }
    }
}

impl Sub for Usage {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        let traffic = std::array::from_fn(|at| self.traffic[at].saturating_sub(other.traffic[at]));
        Self { replicas: self.replicas.saturating_sub(other.replicas), traffic }
    }
}
