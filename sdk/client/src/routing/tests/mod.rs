//! Router tests against the in-memory registry, with injected faults.

mod adopting;
mod migration;
mod offline;
mod outage;
mod reading;
mod release;
mod restore;
mod support;
