//! What clients and operators do about a registry that has gone back in time, as after a restore.
//!
//! A client that finds the registry older than its own route [keeps that route](may_follow) unless the two
//! agree, and publishes a [`KeptRoute`]. A repair [locates](locate) each topic from those routes and from the
//! brokers, and [rebuilds](rebuild()) its migration record. The record then has the time of the repair, which
//! tells every client to follow the registry again.

mod client;
mod evidence;
mod kept_route;
mod rebuild;
#[cfg(test)]
mod tests;

pub use self::{
    client::{NodeVersion, RouteView, is_older, may_follow},
    evidence::{Claim, CopyEvidence, CopyState, Doubt, Evidence, GroupEvidence, locate},
    kept_route::KeptRoute,
    rebuild::{Repair, rebuild},
};
