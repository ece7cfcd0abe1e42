//! The operations behind the commands.
//!
//! They read and change the registry and the brokers, and return their results. They neither parse flags nor
//! print, so any command can use any of them.

pub(crate) mod backlog;
pub(crate) mod brokers;
pub(crate) mod doctor;
pub(crate) mod edits;
pub(crate) mod failure_topics;
pub(crate) mod inventory;
pub(crate) mod migration;
pub(crate) mod monitoring;
pub(crate) mod placement;
pub(crate) mod problem;
pub(crate) mod registry;
pub(crate) mod registry_file;
pub(crate) mod removal;
pub(crate) mod repair;

use std::time::Duration;

use zms_sdk_client::Outcome;

/// The number of entries that are read, checked or written at a time.
pub(crate) const CONCURRENCY: usize = 32;

/// Leaves a message uncommitted, for the partition's next consumer. Needs a retry policy that never gives
/// up.
pub(crate) const LEAVE_UNREAD: Outcome = Outcome::RetryAfter(Duration::from_secs(3600));
