//! How the pool is divided.

/// A percentage from 0 to 100.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Percent(u8);

impl Percent {
    /// Returns `None` above 100.
    pub const fn new(percent: u8) -> Option<Self> {
        if percent <= 100 { Some(Self(percent)) } else { None }
    }

    /// Returns this percentage of `whole`, rounded down.
    pub fn of(self, whole: usize) -> usize {
        let percent = usize::from(self.0);
        whole / 100 * percent + whole % 100 * percent / 100
    }

    /// Returns the percentage as a number.
    pub fn value(self) -> u8 {
        self.0
    }
}

/// The shares of the pool for one topic and for one cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shares {
    /// The most that one topic may use.
    pub topic_cap: Percent,
    /// The share that is reserved for each cluster in use. All floors together take at most half of the pool: with
    /// more clusters, each gets an equal part of that half.
    pub cluster_floor: Percent,
    /// The most that one cluster may use.
    pub cluster_ceiling: Percent,
}

/// [`Shares`] in bytes, for a given total and number of clusters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Limits {
    pub(super) total: usize,
    pub(super) cap: usize,
    pub(super) ceiling: usize,
    pub(super) floor: usize,
    /// The sum of all floors.
    pub(super) reserved: usize,
}

impl Limits {
    pub(super) fn new(shares: Shares, total: usize, clusters: usize) -> Self {
        let fair = (total / 2).checked_div(clusters).unwrap_or(0);
        let ceiling = shares.cluster_ceiling.of(total);
        let floor = shares.cluster_floor.of(total).min(fair).min(ceiling);
        Self { total, cap: shares.topic_cap.of(total), ceiling, floor, reserved: floor * clusters }
    }
}
