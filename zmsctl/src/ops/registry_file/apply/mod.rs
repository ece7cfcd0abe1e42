//! Brings the registry and the brokers in line with a [file](super::file).
//!
//! [`plan`] compares the file with the registry, and [`routes`] checks new routes against migration records
//! and brokers. Nothing is written before both have found the whole file valid.
//!
//! Entries are written through `Admin`, so every rule of `add` and `set` holds for them. A plan makes the
//! same calls on a [`DryRun`](crate::ops::registry::dry_run::DryRun).

mod entries;
mod links;
mod omissions;
pub(crate) mod plan;
pub(crate) mod pools;
mod routes;
mod standbys;
pub(crate) mod step;
