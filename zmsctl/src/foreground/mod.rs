//! Runs migrations in the foreground, for `topic migrate`, `topic grow`, `cluster drain`, `pool rebalance`
//! and `migrate`.
//!
//! The protocol and its coordinator are in [`zms_sdk_operator::migration`]. This module parses the
//! [`options`], runs the coordinator under a [`mod@monitor`] that shows its progress on a [`display`], and
//! prints the final [`report`].

mod display;
mod drain_display;
pub(crate) mod drain_monitor;
pub(crate) mod failure_topics;
pub(crate) mod fence;
mod follow;
pub(crate) mod monitor;
pub(crate) mod next_command;
pub(crate) mod options;
pub(crate) mod plain_groups;
pub(crate) mod plan;
pub(crate) mod report;
#[cfg(test)]
mod tests;
pub(crate) mod together;
pub(crate) mod verify;
