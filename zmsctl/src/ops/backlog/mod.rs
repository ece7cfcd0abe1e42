//! Reads offsets, and counts the messages that groups have yet to handle.
//!
//! [`lag`] counts them on a group's own clusters, [`stranded`] on the clusters that it has left, and
//! [`failures`] in its retry and dead-letter topics.

pub(crate) mod failures;
pub(crate) mod history;
pub(crate) mod lag;
pub(crate) mod offset_reader;
pub(crate) mod offsets;
pub(crate) mod rate;
pub(crate) mod stranded;
pub(crate) mod target;
