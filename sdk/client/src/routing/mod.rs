//! Resolves topics and groups to clusters, and keeps their routes up to date.
//!
//! The `Router` has one entry per lease. A watch event marks the affected entries dirty. Each dirty entry runs a
//! reconciler task (`reconcile`), which registers the client (`registration`), reads the entry's nodes (`read`), checks
//! that they are not stale (`adoption`) or from a backup (`restore`), and pushes the new route to the producer
//! or subscription (`target`). Adopted nodes are saved to disk (`snapshot`), so that a process can start while
//! the registry is down.

mod address;
mod adoption;
mod config;
mod entry;
mod error;
mod fault;
mod first_route;
mod group_topics;
mod inspection;
mod interner;
mod lease;
mod links;
mod migration_writer;
mod peers;
#[cfg(feature = "testing")]
pub mod probe;
mod provenance;
mod read;
mod reconcile;
mod registration;
mod restore;
mod route;
mod router;
mod secrets;
pub(crate) mod sink;
mod snapshot;
mod standby;
mod target;
mod task_state;
#[cfg(test)]
mod tests;
mod watch_index;

pub(crate) use self::group_topics::TopicShare;
pub(crate) use config::RoutingConfig;
pub use error::ResolveError;
pub use inspection::RoutingCounters;
pub(crate) use inspection::{EntryInspection, RoutingInspection};
pub(crate) use lease::{GroupLease, TopicLease};
pub(crate) use links::{LinkWatch, LinkedTopics};
pub(crate) use migration_writer::MigrationWriter;
pub(crate) use peers::PeerReader;
pub(crate) use router::Router;
pub use secrets::Secrets;
pub(crate) use standby::StandbyClient;
