//! Reads the entries, registrations and migration records of the registry.

pub(crate) mod clients;
pub(crate) mod dry_run;
pub(crate) mod group_links;
pub(crate) mod java;
pub(crate) mod migration_nodes;
pub(crate) mod snapshot;
