//! The operations behind the commands.
//!
//! They read and change the registry and the brokers, and return their results. They neither parse flags nor
//! print, so any command can use any of them.

pub(crate) mod alteration;
pub(crate) mod apply;
pub(crate) mod brokers;
pub(crate) mod clients;
pub(crate) mod clusters;
pub(crate) mod configs;
pub(crate) mod description;
pub(crate) mod doctor;
pub(crate) mod dry_run;
pub(crate) mod export;
pub(crate) mod failover;
pub(crate) mod file;
pub(crate) mod group_creation;
pub(crate) mod group_edit;
pub(crate) mod group_links;
pub(crate) mod import;
pub(crate) mod inventory;
pub(crate) mod java;
pub(crate) mod lag;
pub(crate) mod letters;
pub(crate) mod links;
pub(crate) mod metrics;
pub(crate) mod migration;
pub(crate) mod monitoring;
pub(crate) mod offsets;
pub(crate) mod ownership;
pub(crate) mod placement;
pub(crate) mod probes;
pub(crate) mod problem;
pub(crate) mod removal;
pub(crate) mod reset;
pub(crate) mod snapshot;
pub(crate) mod standby;
pub(crate) mod topic_creation;
pub(crate) mod topic_edit;
pub(crate) mod unhandled;
pub(crate) mod unread;
pub(crate) mod watch;

use std::time::Duration;

use zms_sdk::Outcome;

/// The number of entries that are read, checked or written at a time.
pub(crate) const CONCURRENCY: usize = 32;

/// Leaves a message uncommitted, for the partition's next consumer. Needs a retry policy that never gives
/// up.
pub(crate) const LEAVE_UNREAD: Outcome = Outcome::RetryAfter(Duration::from_secs(3600));
