//! Keeps a subscription's clients on the clusters that [`ConsumerCutover`] chooses.
//!
//! The machine in `zms-core` makes every decision about clusters. This module feeds it routes, offsets and the state of the
//! clients, and performs its effects:
//!
//! - [`CutoverDriver`] runs the machine and the primary client in the subscription's poll loop.
//! - [`ClientDriver`] opens, polls, replaces and closes one client on the cluster that it is given.
//! - `secondary` runs the second client of a migration in its own poll loop.
//! - `locate` finds a starting consumer's place in the topic's history, from the offsets that
//!   `position_lookup` reads.
//! - `catch_up` reads the former stays from there on, before the machine runs.
//! - `replay` reads them again for a seek.
//! - `log_end_wait` finds out when the reader has caught up with the newest log.
//! - `probe` reads the group's offsets in the background, on connections that `early_connections` opens
//!   before a cutover.
//!
//! [`ConsumerCutover`]: zms_core::routing::cutover::ConsumerCutover

mod catch_up;
mod client;
mod drain_lag;
mod driver;
mod early_connections;
mod gap_check;
mod locate;
mod log_end_wait;
mod position_lookup;
mod probe;
mod replay;
mod route_feed;
mod secondary;

pub(crate) use client::ClientDriver;
pub(crate) use driver::{CloseGuard, CutoverDriver, RegistrationHandle};
