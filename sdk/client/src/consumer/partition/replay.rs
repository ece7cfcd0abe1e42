//! The part of a seek that lies on the topic's former clusters.

use std::time::Instant;

use zms_core::metadata::ConsumeFrom;

/// The older records that one seek has asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Replay {
    pub(crate) from: ConsumeFrom,
    /// The id of the stay in which the partition waits.
    pub(crate) until: String,
    /// Where the partition continues in that stay's log, at the earliest.
    pub(crate) floor: i64,
    pub(crate) asked_at: Instant,
}
