//! Routes: read with their watches, resolved, adopted whole, one reconciler per entry.

mod address;
mod adoption;
mod chance;
mod config;
mod counters;
mod entry;
mod error;
mod first;
mod interner;
mod lease;
mod migration_writer;
mod peers;
#[cfg(feature = "testing")]
#[doc(hidden)]
pub mod probe;
mod reconcile;
mod refusal;
mod registration;
mod route;
mod router;
mod secrets;
pub(crate) mod sink;
mod snapshot;
mod stale;
mod target;
#[cfg(test)]
mod tests;
mod view;
mod watch_index;
mod work;

pub(crate) use self::migration_writer::MigrationWriter;
pub(crate) use config::RoutingConfig;
pub use counters::RoutingCounters;
pub(crate) use counters::{EntryInspection, RoutingInspection};
pub use error::ResolveError;
pub(crate) use lease::{GroupLease, TopicLease};
pub(crate) use peers::PeerReader;
pub(crate) use router::Router;
pub(crate) use secrets::Secrets;
