//! A topic as a sequence of logs, and a reader's position in that sequence.
//!
//! Each migration, failover or manual switch ends the topic's *stay* on one cluster, and begins a stay on
//! another. [`TopicHistory`] lists the stays. [`TopicHistory::locate`] finds the stay that a reader is in,
//! and returns a [`Cursor`], which leads the reader through each later stay to the one on its route's
//! cluster.
//!
//! The SDK's consumers, the lag and `group reset-offsets` all use these functions, so they agree on what a
//! reader has yet to read.

mod cursor;
mod locate;
#[cfg(test)]
#[cfg(not(loom))]
mod model;
mod reset;
mod stay;
#[cfg(test)]
mod tests;

pub use cursor::{Cursor, Gap, Next, Visit};
pub use locate::{LogFacts, MustRead, OffsetStore, Reader};
pub use reset::{HistoryReset, ResetFacts};
pub use stay::{Arrival, End, Loss, Stay, TopicHistory};

/// Returns the offset of `partition`. A partition that was added later starts and ends at 0.
pub fn offset_of(offsets: &[i64], partition: i32) -> i64 {
    usize::try_from(partition).ok().and_then(|index| offsets.get(index)).copied().unwrap_or(0)
}
